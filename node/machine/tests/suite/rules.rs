//! Tests that a queue with a schema accepts only messages that the leader has validated against
//! that schema.

use std::assert_matches;

use prost::Message as _;
use quorate_machine::command::{
    CreateQueue, DeleteQueue, Join, Op, PREFIX_RULE, Publish, PublishTo, QueueSettings, Transact,
    UpdateQueue, Validated,
};
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::{Outcome, Refusal, Reply};

use crate::both::Both;
use crate::exchanges::bind;
use crate::fan_out::send;
use crate::outbox::{declare, jobs_with_forward_rule, target};

fn with_schema(id: u64) -> QueueSettings {
    QueueSettings {
        schema_id: Some(id),
        ..QueueSettings::default()
    }
}

fn update(name: &str, queue: QueueSettings) -> Op {
    Op::UpdateQueue(UpdateQueue {
        name: name.into(),
        queue,
        ..UpdateQueue::default()
    })
}

/// A state in which the queue `q` has schema 7, a route and a binding.
fn with_schema_queue() -> Both {
    let create = CreateQueue {
        name: "q".into(),
        queue: with_schema(7),
        routes: vec!["a".into()],
        ..CreateQueue::default()
    };
    Both::with([Op::CreateQueue(create), bind("amq.fanout", "q", "")])
}

fn message() -> Vec<u8> {
    let message = Message {
        subject: "a".into(),
        ..Message::default()
    };
    message.encode_to_vec()
}

fn publish(rule: u32) -> Op {
    let (lengths, messages) = Publish::pack(&[message()]);
    Op::Publish(Publish {
        queue: "q".into(),
        lengths,
        messages,
        rule,
        ..Publish::default()
    })
}

/// A transaction with two messages.
fn transaction(queue: &str) -> Transact {
    let (lengths, messages) = Publish::pack(&[message(), message()]);
    let batch = PublishTo {
        queue: queue.into(),
        lengths,
        messages,
        attributes: 0,
    };
    Transact {
        publish: vec![batch],
        ..Transact::default()
    }
}

fn through_exchange() -> Transact {
    let Op::Transact(command) = send("amq.fanout", &["a", "b"]) else {
        panic!("it is a transaction");
    };
    command
}

fn mark_validated(mut command: Transact, rule: u32, routed: &[u32]) -> Op {
    command.validated = vec![Validated {
        queue: "q".into(),
        rule,
        routed: routed.to_vec(),
        invalid: Vec::new(),
    }];
    Op::Transact(command)
}

fn unvalidated_refusal() -> Outcome {
    Err(Refusal::Unvalidated("q".into()))
}

fn queue_length(both: &Both) -> u64 {
    let stat = read::stat(&both.store, "default", "q", "");
    stat.expect("the queue exists").length
}

#[test]
fn batch_must_have_passed_the_current_rule() {
    let mut both = with_schema_queue();
    for rule in [0, 6, PREFIX_RULE] {
        assert_eq!(both.try_run(publish(rule)), unvalidated_refusal());
    }
    both.run(publish(7));
    // An update that omits the schema keeps it.
    both.run(update("q", QueueSettings::default()));
    assert_eq!(both.try_run(publish(0)), unvalidated_refusal());
    both.run(update("q", with_schema(8)));
    assert_eq!(both.try_run(publish(7)), unvalidated_refusal());
    both.run(update("q", with_schema(0)));
    both.run(publish(7));
    assert_eq!(queue_length(&both), 2);
}

#[test]
fn transaction_must_list_the_rule_of_a_named_queue() {
    let join = Join {
        key: "fan-in/a".into(),
        of: 1,
        queue: "q".into(),
        message: message().into(),
        ..Join::default()
    };
    let joining = Transact {
        joins: vec![join],
        ..Transact::default()
    };
    for (command, stored) in [(transaction("q"), 2), (joining, 1)] {
        let mut both = with_schema_queue();
        assert_eq!(
            both.try_run(Op::Transact(command.clone())),
            unvalidated_refusal()
        );
        assert_eq!(
            both.try_run(mark_validated(command.clone(), 6, &[])),
            unvalidated_refusal()
        );
        both.run(mark_validated(command, 7, &[]));
        assert_eq!(queue_length(&both), stored);
    }
}

#[test]
fn transaction_must_list_each_routed_message() {
    for command in [transaction(""), through_exchange()] {
        let mut both = with_schema_queue();
        assert_eq!(
            both.try_run(Op::Transact(command.clone())),
            unvalidated_refusal()
        );
        assert_eq!(
            both.try_run(mark_validated(command.clone(), 7, &[1])),
            unvalidated_refusal()
        );
        both.run(mark_validated(command, 7, &[0, 1]));
        assert_eq!(queue_length(&both), 2);
    }
}

#[test]
fn invalid_message_for_an_exchange_is_rejected_only_by_its_queue() {
    let mut both = with_schema_queue();
    both.run(target("other", 9));
    both.run(bind("amq.fanout", "other", ""));
    let mut command = through_exchange();
    command.validated = vec![Validated {
        queue: "q".into(),
        rule: 7,
        routed: vec![0, 1],
        invalid: vec![0],
    }];
    let reply = both.try_run(Op::Transact(command));
    assert_matches!(reply, Ok(Reply::Transacted(done)) if done.rejected == [0]);
    assert_eq!((queue_length(&both), both.bodies("other").len()), (1, 2));
}

#[test]
fn partition_remembers_that_it_has_heard_of_a_rule() {
    let mut both = Both::with([target("q", 9)]);
    assert_matches!(read::has_rules(&both.store, "default"), Ok(false));
    both.run(mark_validated(transaction("q"), 0, &[]));
    assert_matches!(read::has_rules(&both.store, "default"), Ok(true));
}

#[test]
fn dead_letters_wait_at_their_source_while_the_target_has_a_rule() {
    let source = declare("jobs", "", &[]);
    let mut both = Both::with([target("dead", 9), update("dead", with_schema(7)), source]);
    both.publish("abc");
    both.wait();
    assert_eq!(
        (both.bodies("dead").as_str(), both.counts()),
        ("", [2, 0, 0])
    );
    both.run(update("dead", with_schema(0)));
    both.wait();
    assert_eq!(
        (both.bodies("dead").as_str(), both.counts()),
        ("ab", [0, 2, 0])
    );
}

#[test]
fn queue_with_a_rule_cannot_be_the_target_of_a_forward_rule() {
    let refused_field = |outcome| match outcome {
        Err(Refusal::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    let mut both = Both::with([target("dead", 9), update("dead", with_schema(7))]);
    assert_eq!(
        refused_field(both.try_run(jobs_with_forward_rule())),
        "forward"
    );

    let mut both = Both::with([target("dead", 9), jobs_with_forward_rule()]);
    let refused = both.try_run(update("dead", with_schema(7)));
    assert_eq!(refused_field(refused), "schema_id");

    // Delete the forward rule's target queue. The rule remains, so the queue cannot be recreated
    // with a schema.
    both.run(Op::DeleteQueue(DeleteQueue {
        name: "dead".into(),
        ..DeleteQueue::default()
    }));
    let refused = both.try_run(Op::CreateQueue(CreateQueue {
        name: "dead".into(),
        queue: with_schema(7),
        ..CreateQueue::default()
    }));
    assert_eq!(refused_field(refused), "schema_id");
}

#[test]
fn conflicting_settings_are_refused() {
    let both_kinds = QueueSettings {
        schema_prefix: Some(true),
        ..QueueSettings::default()
    };
    for queue in [both_kinds, with_schema(1 << 31)] {
        let refused = with_schema_queue().try_run(update("q", queue));
        assert_matches!(
            refused,
            Err(Refusal::Invalid {
                field: "schema_id",
                ..
            })
        );
    }
}
