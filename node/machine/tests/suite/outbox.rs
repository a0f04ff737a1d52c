//! Tests that dead letters and forwarded copies wait at their source until their target accepts
//! them. The reference model checks every Raft entry.

use std::assert_matches;

use prost::Message as _;
use quorate_machine::command::{
    Attach, Bind, Binding, CreateQueue, DeadLetter, DeclareExchange, DeclareQueue, DeleteQueue,
    Detach, Exchange, Forward, Grant, Label, OnFull, Op, Permission, Publish, Purge, PutUser,
    QueueOptions, QueueSettings, ReadyLimit, RemoveQueue, Tolerance, Transact, UpdateQueue,
    UpdateSub, User,
};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, Stat, Warning};
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::tables::{Blocked, Table};

use crate::both::Both;
use crate::common::{holder, publish};
use crate::exchanges::{bind, publish_via};
use crate::fan_out::send;

impl Both {
    /// Publishes to `jobs`. It holds one message, so each new message dead-letters the previous
    /// one.
    pub fn publish(&mut self, bodies: &str) {
        bodies.chars().for_each(|body| {
            self.run(Op::Publish(publish(
                "jobs",
                (0, 0),
                0,
                &[&body.to_string()],
            )))
        });
    }

    /// How many copies of messages from `jobs` are pending, forwarded and dropped.
    pub fn counts(&self) -> [u64; 3] {
        let Stat {
            pending_copies,
            counts,
            ..
        } = read::stat(&self.store, "default", "jobs", "").expect("it exists");
        [pending_copies, counts.forwarded, counts.not_forwarded]
    }
}

pub fn limited(name: &str, max_length: u64, on_full: OnFull) -> CreateQueue {
    let queue = QueueSettings {
        max_length,
        on_full: on_full.into(),
        ..QueueSettings::default()
    };
    CreateQueue {
        name: name.into(),
        queue,
        ..CreateQueue::default()
    }
}

pub fn target(name: &str, max_length: u64) -> Op {
    Op::CreateQueue(limited(name, max_length, OnFull::Reject))
}

pub fn set_limit(name: &str, max_length: u64) -> Op {
    let queue = limited(name, max_length, OnFull::Reject).queue;
    Op::UpdateQueue(UpdateQueue {
        name: name.into(),
        queue,
        ..UpdateQueue::default()
    })
}

pub fn delete(name: &str) -> Op {
    Op::DeleteQueue(DeleteQueue {
        namespace: String::new(),
        name: name.into(),
    })
}

fn forward_to_dead() -> Forward {
    Forward {
        dropped: "dead".into(),
        ..Forward::default()
    }
}

pub fn jobs_with_forward_rule() -> Op {
    Op::CreateQueue(CreateQueue {
        forward: forward_to_dead(),
        ..limited("jobs", 1, OnFull::DropOldest)
    })
}

pub fn declare(name: &str, exchange: &str, labels: &[(&str, &str)]) -> Op {
    let dead_letter = Some(DeadLetter {
        exchange: exchange.into(),
        routing_key: Some("dead".into()),
    });
    let labels = labels.iter().map(|(name, value)| Label {
        name: (*name).into(),
        value: (*value).into(),
    });
    let options = QueueOptions {
        dead_letter,
        labels: labels.collect(),
        ..QueueOptions::default()
    };
    Op::DeclareQueue(DeclareQueue {
        create: limited(name, 1, OnFull::DropOldest),
        options,
        replace: false,
    })
}

pub const AMQP: (&str, &str) = ("amqp.durable", "true");

/// Sample commands for the golden files. They leave a row in each table that format version 6
/// added.
pub fn sample_ops() -> Vec<Op> {
    let ready_limit = Some(ReadyLimit {
        zero_length: true,
        zero_bytes: true,
    });
    let options = QueueOptions {
        ready_limit,
        single_active: true,
        normal_priority: 4,
        ..QueueOptions::default()
    };
    let mut create = limited("sized", 9, OnFull::DropOldest);
    create.queue.max_bytes = 1 << 20;
    let declare_sized = |replace| {
        Op::DeclareQueue(DeclareQueue {
            create: create.clone(),
            options: options.clone(),
            replace,
        })
    };
    let exchange = Exchange {
        delays: true,
        ..Exchange::default()
    };
    let later = |replace| {
        Op::DeclareExchange(DeclareExchange {
            name: "later".into(),
            exchange: exchange.clone(),
            replace,
            ..DeclareExchange::default()
        })
    };
    let labels = vec![Label {
        name: "x-owner".into(),
        value: "shop".into(),
    }];
    let binding = Binding {
        source: "later".into(),
        target: "sized".into(),
        labels,
        ..Binding::default()
    };
    let attach = Attach {
        queue: "sized".into(),
        session: holder(50),
        priority: -3,
        discards: true,
        ..Attach::default()
    };
    let mut all = vec![
        declare("blocked", "missing", &[]),
        publish_via("", ["blocked"]),
        publish_via("", ["blocked"]),
    ];
    all.extend([
        declare_sized(false),
        declare_sized(true),
        later(false),
        later(true),
        Op::Attach(attach),
    ]);
    all.push(Op::Bind(Bind {
        binding,
        ..Bind::default()
    }));
    all.extend((0..32).map(|key| bind("later", "blocked", &"k".repeat(key))));
    let user = |revision, user| {
        Op::PutUser(PutUser {
            name: "gone".into(),
            revision,
            user,
        })
    };
    all.extend([
        user(
            0,
            Some(User {
                password: "$".into(),
                ..User::default()
            }),
        ),
        user(1, None),
    ]);
    all.push(send("later", &[&"x".repeat(16 << 10)]));
    all
}

#[test]
fn dead_letters_for_a_full_queue_arrive_in_order_once_it_has_space() {
    for source in [
        jobs_with_forward_rule(),
        declare("jobs", "", &[]),
        declare("jobs", "", &[AMQP]),
    ] {
        let mut both = Both::with([target("dead", 1), source]);
        both.publish("abcde");
        both.wait();
        assert_eq!(
            (both.bodies("dead").as_str(), both.counts()),
            ("a", [3, 1, 0])
        );
        assert_eq!(
            both.warnings("jobs"),
            [Warning::CopiesBlocked(
                "queue dead".into(),
                3,
                Blocked::Full
            )]
        );
        both.run(set_limit("dead", 2));
        both.publish("f"); // the new copy must not take the free place
        both.wait();
        assert_eq!(
            (both.bodies("dead").as_str(), both.counts()),
            ("ab", [3, 2, 0])
        );
        both.run(set_limit("dead", 9));
        both.wait();
        assert_eq!(
            (both.bodies("dead").as_str(), both.counts()),
            ("abcde", [0, 5, 0])
        );
        assert!(
            [Table::Outbox, Table::Pending, Table::Pin]
                .iter()
                .all(|table| both.is_empty(*table))
        );
    }
}

#[test]
fn dead_letters_for_a_deleted_queue_arrive_once_it_is_recreated() {
    let mut both = Both::with([target("dead", 9), jobs_with_forward_rule(), delete("dead")]);
    both.publish("abc");
    both.wait();
    both.run(target("dead", 9));
    both.wait();
    assert_eq!(both.bodies("dead"), "ab");
}

#[test]
fn unused_queue_is_not_deleted_while_it_has_pending_dead_letters() {
    for (auto_delete, expires_ms) in [(true, 0), (false, 100)] {
        let Op::DeclareQueue(mut jobs) = declare("jobs", "late", &[]) else {
            unreachable!()
        };
        jobs.options.auto_delete = auto_delete;
        jobs.options.expires_ms = expires_ms;
        let mut both = Both::with([target("dead", 9), Op::DeclareQueue(jobs)]);
        both.publish("abc");
        both.run(Op::Attach(Attach {
            queue: "jobs".into(),
            session: holder(1),
            credit: 1,
            ..Attach::default()
        }));
        let remove = RemoveQueue {
            name: "jobs".into(),
            if_empty: true,
            ..RemoveQueue::default()
        };
        assert_matches!(
            both.try_run(Op::RemoveQueue(remove)),
            Err(Refusal::InUse { .. })
        );
        let (&consumer, session) = both.naive.consumers.first_key_value().unwrap();
        both.run(Op::Detach(Detach {
            consumer,
            generation: session.generation,
            ..Detach::default()
        }));
        both.wait();
        assert_eq!(both.counts(), [2, 0, 0]);
        both.run(Op::DeclareExchange(DeclareExchange {
            name: "late".into(),
            ..DeclareExchange::default()
        }));
        both.run(bind("late", "dead", "dead"));
        both.wait();
        assert_eq!(both.bodies("dead"), "ab");
        assert!(read::stat(&both.store, "default", "jobs", "").is_err());
    }
}

#[test]
fn dead_letters_wait_for_a_missing_exchange_and_binding() {
    let strategy = "x-dead-letter-strategy";
    let policy = "amqp.policy.x-dead-letter-strategy";
    for labels in [
        &[][..],
        &[AMQP, (strategy, "at-least-once")],
        &[AMQP, (policy, "at-least-once")],
    ] {
        let mut both = Both::with([target("dead", 9), declare("jobs", "late", labels)]);
        both.publish("ab");
        both.run(Op::DeclareExchange(DeclareExchange {
            name: "late".into(),
            ..DeclareExchange::default()
        }));
        both.publish("c");
        both.wait();
        assert_eq!(
            both.warnings("jobs"),
            [Warning::CopiesBlocked(
                "exchange \"late\"".into(),
                2,
                Blocked::Unroutable
            )]
        );
        both.run(bind("late", "dead", "dead"));
        both.wait();
        assert_eq!(both.bodies("dead"), "ab");
    }
}

#[test]
fn at_most_once_amqp_queue_drops_a_dead_letter_that_matches_no_binding() {
    let mut both = Both::with([declare("jobs", "amq.direct", &[AMQP])]);
    both.publish("ab");
    assert_eq!(
        (both.counts(), both.warnings("jobs")),
        ([0, 0, 1], vec![Warning::CopiesDropped(1)])
    );
}

#[test]
fn one_full_queue_in_a_fan_out_neither_delays_nor_duplicates_dead_letters_for_the_others() {
    let binds = ["full", "free"].map(|queue| bind("amq.fanout", queue, ""));
    let mut both = Both::with(
        [
            target("full", 1),
            target("free", 9),
            declare("jobs", "amq.fanout", &[]),
        ]
        .into_iter()
        .chain(binds),
    );
    both.publish("abcd");
    assert_eq!([both.bodies("full"), both.bodies("free")], ["a", "abc"]);
    both.run(set_limit("full", 9));
    both.wait();
    assert_eq!([both.bodies("full"), both.bodies("free")], ["abc", "abc"]);
}

#[test]
fn forwarding_resumes_when_another_user_recreates_a_deleted_users_rule() {
    let update = |forward| {
        Op::UpdateSub(UpdateSub {
            queue: "jobs".into(),
            forward,
            ..UpdateSub::default()
        })
    };
    let mut both = Both::with([target("dead", 9)]);
    ["old", "new"]
        .into_iter()
        .for_each(|name| both.set_user(name, true));
    both.run_as("old", jobs_with_forward_rule());
    both.set_user("old", false);
    both.publish("abc");
    both.wait();
    assert_eq!(both.counts(), [2, 0, 0]);
    [Forward::default(), forward_to_dead()]
        .into_iter()
        .for_each(|rule| both.run_as("new", update(rule)));
    both.wait();
    assert_eq!(both.bodies("dead"), "ab");
}

#[test]
fn dead_lettering_resumes_when_an_authorized_user_redeclares_the_queue_or_binding() {
    for (again, warning) in [
        (
            declare("jobs", "amq.fanout", &[AMQP]),
            ("jobs", Warning::DeadLetterStopped("amq.fanout".into())),
        ),
        (
            bind("amq.fanout", "dead", ""),
            ("dead", Warning::BindingStopped("amq.fanout".into())),
        ),
    ] {
        let mut both = Both::with([target("dead", 9), bind("amq.fanout", "dead", "")]);
        ["old", "new"]
            .into_iter()
            .for_each(|name| both.set_user(name, true));
        both.run_as("old", again.clone());
        both.run(declare("jobs", "amq.fanout", &[AMQP])); // no effect if it exists
        both.run(both.put_user("old", Some(Vec::new())));
        assert_eq!(both.warnings(warning.0), [warning.1]);
        both.run_as("new", both.put_user("old", None)); // this must not revive it
        both.publish("abc");
        both.wait();
        assert_eq!(both.counts(), [2, 0, 0]);
        both.run_as("new", again);
        both.wait();
        assert_eq!(both.bodies("dead"), "ab");
    }
}

#[test]
fn admin_who_deletes_a_user_becomes_the_owner_of_that_users_bindings() {
    let raise = quorate_machine::command::RaiseVersion {
        to: quorate_machine::FORMAT_VERSION,
        voters: 0,
    };
    let mut both = Both::with([Op::RaiseVersion(raise), target("dead", 9)]);
    ["app", "first", "second", "root"]
        .into_iter()
        .for_each(|name| both.set_user(name, true));
    both.run_as("app", declare("jobs", "amq.fanout", &[]));
    both.run_as("app", bind("amq.fanout", "dead", ""));
    both.run_as("first", both.put_user("app", None));
    both.publish("ab");
    both.run_as("second", both.put_user("first", None));
    both.publish("c");
    assert_eq!(
        (both.bodies("dead").as_str(), both.warnings("dead")),
        ("ab", vec![])
    );
    both.run(both.put_user("second", Some(Vec::new())));
    both.publish("d");
    assert_eq!(both.counts(), [1, 2, 0]);
}

#[test]
fn publish_is_refused_while_a_binding_is_stopped_because_its_owner_lost_permission() {
    let grant = |pattern: &str, permission: Permission| Grant {
        namespace: "default".into(),
        resource: 0,
        pattern: pattern.into(),
        permissions: vec![permission.into()],
    };
    let mut both = Both::with([target("pay", 9)]);
    both.set_user("root", true);
    both.run(both.put_user(
        "ops",
        Some(vec![
            grant("amq.*", Permission::Consume),
            grant("pay", Permission::Manage),
        ]),
    ));
    both.run_as("ops", bind("amq.fanout", "pay", ""));
    both.run(send("amq.fanout", &["a"]));
    both.run(both.put_user("ops", Some(vec![grant("*", Permission::Consume)])));
    let Op::Transact(tolerant) = send("amq.fanout", &["b"]) else {
        panic!("a publish is a transaction")
    };
    let strict = Op::from(Transact {
        tolerance: Tolerance::Unroutable.into(),
        ..tolerant.clone()
    });
    assert_eq!(
        both.try_run(strict.clone()),
        Err(Refusal::Stopped("pay".into()))
    );
    both.run(target("other", 9));
    both.run(bind("amq.fanout", "other", ""));
    assert_eq!(both.try_run(strict), Err(Refusal::Stopped("pay".into())));
    assert_eq!([both.bodies("pay"), both.bodies("other")], ["a", ""]);

    let Ok(Reply::Transacted(done)) = both.try_run(Op::from(tolerant)) else {
        panic!("it commits")
    };
    assert_eq!(done.rejected, [0]);
    assert_eq!([both.bodies("pay"), both.bodies("other")], ["a", "b"]);
}

#[test]
fn dead_letter_routing_works_while_any_user_who_declared_it_still_has_permission() {
    for deleted in ["first", "second"] {
        let mut both = Both::with([target("dead", 9)]);
        for name in ["first", "second"] {
            both.set_user(name, true);
            both.run_as(name, declare("jobs", "amq.fanout", &[]));
            both.run_as(name, bind("amq.fanout", "dead", ""));
        }
        both.run(both.put_user(deleted, Some(Vec::new())));
        both.publish("ab");
        assert_eq!(both.bodies("dead"), "a");
    }
}

#[test]
fn purging_a_queue_discards_its_pending_dead_letters_but_not_later_ones() {
    let mut both = Both::with([declare("jobs", "", &[])]);
    both.publish("abc");
    both.run(Op::Purge(Purge {
        namespace: String::new(),
        name: "jobs".into(),
    }));
    both.publish("de");
    both.wait();
    both.run(target("dead", 9));
    both.wait();
    assert_eq!(both.bodies("dead"), "d");
}

#[test]
fn deleting_a_queue_forwards_pending_dead_letters_that_fit_the_target_and_drops_the_others() {
    let mut both = Both::with([declare("jobs", "", &[])]);
    both.publish("abcd");
    both.run(target("dead", 2));
    both.run(delete("jobs"));
    both.wait();
    assert_eq!(both.bodies("dead"), "ab");
    both.run(delete("dead"));
    both.wait();
    assert!(
        [Table::Outbox, Table::Pin, Table::Body]
            .iter()
            .all(|table| both.is_empty(*table))
    );
}

#[test]
fn retargeting_a_deleted_users_forwarding_rule_does_not_redirect_pending_dead_letters() {
    let mut both = Both::with([target("dead", 9), target("other", 9)]);
    ["new", "old"]
        .into_iter()
        .for_each(|name| both.set_user(name, true));
    both.run_as("old", jobs_with_forward_rule());
    both.set_user("old", false);
    both.publish("ab");
    let forward = Forward {
        dropped: "other".into(),
        ..Forward::default()
    };
    both.run_as(
        "new",
        Op::UpdateSub(UpdateSub {
            queue: "jobs".into(),
            forward,
            ..UpdateSub::default()
        }),
    );
    both.publish("c");
    both.wait();
    assert_eq!([both.bodies("dead"), both.bodies("other")], ["", "b"]);
    assert_eq!(both.counts(), [1, 1, 0]);
}

#[test]
fn redeclaring_a_queue_changes_its_dead_letter_exchange_only_with_the_replace_flag() {
    let mut both = Both::with([target("dead", 9), declare("jobs", "amq.direct", &[AMQP])]);
    both.publish("ab");
    let Op::DeclareQueue(other) = declare("jobs", "", &[AMQP]) else {
        unreachable!()
    };
    both.run(Op::DeclareQueue(other.clone()));
    both.publish("c");
    both.run(Op::DeclareQueue(DeclareQueue {
        replace: true,
        ..other
    }));
    both.publish("d");
    assert_eq!(
        (both.bodies("dead").as_str(), both.counts()),
        ("c", [0, 1, 2])
    );
}

#[test]
fn dead_letter_with_an_oversized_routing_key_does_not_block_later_ones() {
    let dead_letter = Some(DeadLetter {
        exchange: "amq.fanout".into(),
        routing_key: None,
    });
    let options = QueueOptions {
        dead_letter,
        ..QueueOptions::default()
    };
    let jobs = Op::DeclareQueue(DeclareQueue {
        create: limited("jobs", 1, OnFull::DropOldest),
        options,
        replace: false,
    });
    let mut both = Both::with([target("dead", 9), bind("amq.fanout", "dead", ""), jobs]);
    let headers = vec![Header {
        name: "quorate-routing-key".into(),
        value: "é".repeat(200).into(),
    }];
    let (lengths, messages) = Publish::pack(&[Message {
        headers,
        body: "a".into(),
        ..Message::default()
    }
    .encode_to_vec()]);
    both.run(Op::Publish(Publish {
        queue: "jobs".into(),
        lengths,
        messages,
        ..Publish::default()
    }));
    both.publish("bc");
    assert_eq!(both.bodies("dead"), "ab");
}
