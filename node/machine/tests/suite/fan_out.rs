//! Tests publishes to more queues than one Raft entry can serve. Also tests message bodies that are
//! stored once and shared by several queues.

use std::assert_matches;

use prost::Message as _;
use quorate_machine::check;
use quorate_machine::command::{
    CreateQueue, Op, Publish, PublishTo, PutNamespace, Quotas, Tick, Tolerance, Transact,
};
use quorate_machine::limits::{
    BODY_BYTES_MAX, COMMAND_ROWS_MAX, ENTRY_ROWS, FAN_OUT_MAX, OUTBOX_RETRY_MS_MAX,
    ROUTING_ROWS_MAX, TRANSACTION_REACH_MAX,
};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, Warning};
use quorate_machine::reply::{Refusal, Reply, Transacted};
use quorate_machine::tables::{Blocked, Table};
use quorate_terms::routing::{EXCHANGE_HEADER, EXCHANGES};

use crate::both::Both;
use crate::common::{World, publish};
use crate::exchanges::bind;
use crate::outbox::{delete, set_limit, target};

/// Publishes these bodies through an exchange.
pub fn send(exchange: &str, bodies: &[&str]) -> Op {
    let headers = vec![Header {
        name: EXCHANGE_HEADER.into(),
        value: exchange.to_owned().into(),
    }];
    let message = |body: &&str| {
        Message {
            body: (*body).to_owned().into(),
            headers: headers.clone(),
            ..Message::default()
        }
        .encode_to_vec()
    };
    let (lengths, messages) = Publish::pack(&bodies.iter().map(message).collect::<Vec<_>>());
    let publish = vec![PublishTo {
        queue: EXCHANGES.into(),
        lengths,
        messages,
        attributes: 0,
    }];
    Op::Transact(Transact {
        publish,
        tolerance: Tolerance::Rejected.into(),
        ..Transact::default()
    })
}

fn create_and_bind(name: &str) -> [Op; 2] {
    [
        Op::CreateQueue(CreateQueue {
            name: name.into(),
            ..CreateQueue::default()
        }),
        bind("amq.fanout", name, ""),
    ]
}

fn world(queues: u64) -> World {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    assert!(
        world
            .entry(
                (0..queues)
                    .flat_map(|number| create_and_bind(&format!("q{number}")))
                    .collect()
            )
            .iter()
            .all(Result::is_ok)
    );
    world
}

fn send_to_all(world: &mut World, bodies: &[&str]) -> Transacted {
    let reply = world.run(send("amq.fanout", bodies));
    let Ok(Reply::Transacted(done)) = reply else {
        panic!("{reply:?}")
    };
    assert!(
        world.rows() < COMMAND_ROWS_MAX + ROUTING_ROWS_MAX,
        "{} rows",
        world.rows()
    );
    done
}

/// Ticks until the fan-out is complete.
fn finish_fan_out(world: &mut World, done: &Transacted) {
    while read::is_fanning_out(&world.store, "default", done.fan_out).expect("it exists") {
        world.advance(1).tick();
        assert!(world.rows() < 2 * ENTRY_ROWS, "{} rows", world.rows());
    }
}

fn queue_length(world: &World, queue: &str) -> u64 {
    read::stat(&world.store, "default", queue, "")
        .expect("it exists")
        .length
}

#[test]
fn largest_message_body_at_maximum_fan_out_reaches_every_queue_and_is_stored_once() {
    let world = &mut world(FAN_OUT_MAX);
    let body = "x".repeat(BODY_BYTES_MAX);
    let refused = world.entry(create_and_bind("one more").into()).pop();
    assert_matches!(
        refused,
        Some(Err(Refusal::LimitReached {
            limit: FAN_OUT_MAX,
            ..
        }))
    );
    let quotas = Some(Quotas {
        bytes: 20 << 20,
        ..Quotas::default()
    });
    world
        .run(Op::PutNamespace(PutNamespace {
            name: "default".into(),
            revision: 1,
            quotas,
        }))
        .expect("a quota");
    let done = send_to_all(world, &[&body]);
    assert!(done.fan_out != 0 && done.rejected.is_empty());
    finish_fan_out(world, &done);
    assert!((0..FAN_OUT_MAX).all(|number| queue_length(world, &format!("q{number}")) == 1));
    let (last, _) =
        read::peek(&world.store, "default", "q9999", "", 0, 0, None).expect("it exists");
    assert!(
        Message::decode(last[0].message.clone())
            .expect("a message")
            .body
            == body
    );
}

#[test]
fn small_fan_out_completes_within_a_single_log_entry() {
    let done = send_to_all(&mut world(TRANSACTION_REACH_MAX), &["a"]);
    assert_eq!(
        (done.published.len() as u64, done.fan_out),
        (TRANSACTION_REACH_MAX, 0)
    );
}

#[test]
fn queue_rejects_publishes_while_messages_from_an_earlier_fan_out_are_pending() {
    let world = &mut world(TRANSACTION_REACH_MAX);
    world.entry(vec![target("z", 1), bind("amq.fanout", "z", "")]);
    let done = send_to_all(world, &["a", "b", "c"]);
    finish_fan_out(world, &done);
    let warnings = read::warnings(&world.store, "default", "z").expect("it exists");
    assert_eq!(
        warnings,
        [Warning::CopiesBlocked("queue z".into(), 2, Blocked::Full)]
    );
    world.run(set_limit("z", 9)).expect("it exists");
    assert_eq!(send_to_all(world, &["d"]).rejected, [0]);
    assert_matches!(
        world.run(Op::Publish(publish("z", (0, 0), 0, &["e"]))),
        Err(Refusal::CopiesPending { .. })
    );
    world.advance(OUTBOX_RETRY_MS_MAX).tick();
    assert_eq!(
        (queue_length(world, "q0"), queue_length(world, "z")),
        (4, 3)
    );
    check::check(&world.store).expect("the state is sound");
}

#[test]
fn body_shared_by_several_queues_is_freed_when_the_last_of_them_is_deleted() {
    let mut both = Both::with(["a", "b"].into_iter().flat_map(create_and_bind));
    let body = "x".repeat(100_000);
    both.run(send("amq.fanout", &["1", &body, "2"]));
    assert!(
        read::namespace(&both.store, "default")
            .expect("it exists")
            .bytes
            < 101_000
    );
    both.run(delete("a"));
    both.run(Op::Tick(Tick {}));
    assert_eq!(both.bodies("b"), format!("1{body}2"));
    both.run(delete("b"));
    both.run(Op::Tick(Tick {}));
    assert!(
        [Table::Body, Table::Link, Table::Pin]
            .iter()
            .all(|table| both.is_empty(*table))
    );
}

#[test]
fn exchange_publishes_are_postponed_once_a_log_entrys_work_budget_is_spent() {
    let world = &mut world(TRANSACTION_REACH_MAX);
    let plain = Op::Publish(publish("q0", (0, 0), 0, &["x"]));
    let mut replies = world.entry(
        vec![send("amq.fanout", &["a"]); 40]
            .into_iter()
            .chain([plain])
            .collect(),
    );
    assert!(
        world.rows() < COMMAND_ROWS_MAX + ENTRY_ROWS,
        "{} rows",
        world.rows()
    );
    assert!(replies.pop().is_some_and(|reply| reply.is_ok()) && replies[0].is_ok());
    assert_eq!(replies[39], Err(Refusal::Postponed));
}
