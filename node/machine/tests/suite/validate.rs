//! Tests that commands that are invalid in any state are rejected without effect (guarantees P11
//! and P12).

use std::assert_matches;

use crate::common::{World, holder, publish};
use bytes::Bytes;
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    Condition, CreateQueue, CreateSub, DeleteQueue, DeleteSub, Filter, LeaseRange, Op,
    OpenProducer, Order, Outcome, Pause, Publish, PublishTo, Purge, Put, Require, Reschedule, Seek,
    Settle, SettleLease, SettleRange, Start, Transact, Unpark, UpdateQueue, UpdateSub,
};
use quorate_machine::message::Header;
use quorate_machine::reply::Refusal;

/// All rows except the replicated time and the digest.
fn rows(store: &MemoryStore) -> Vec<(Vec<u8>, Bytes)> {
    let kept = store
        .rows()
        .filter(|(key, _)| *key != [1, 1] && *key != [1, 3]);
    kept.map(|(key, value)| (key.to_vec(), value.clone()))
        .collect()
}

/// Commands that are invalid in any state, each with the offending field.
#[allow(clippy::too_many_lines)] // a table of cases
fn invalid_ops() -> Vec<(Op, &'static str)> {
    let long = || "x".repeat(20_000);
    let queue = || "jobs".to_owned();
    let wide = Filter {
        headers: vec![Header {
            name: "h".into(),
            value: vec![0; 5000].into(),
        }],
        ..Filter::default()
    };
    let transact = |part: Transact| Op::Transact(part);
    let lease = |reason| SettleLease {
        queue: queue(),
        range: SettleRange {
            count: 1,
            outcome: Outcome::Retry.into(),
            reason,
            ..SettleRange::default()
        },
        ..SettleLease::default()
    };
    let put = |key: String, value: usize| Put {
        key,
        value: vec![0; value].into(),
        ..Put::default()
    };
    let settle = |ranges: usize, reasons: Vec<String>| {
        Op::Settle(Settle {
            consumer: 1,
            ranges: vec![SettleRange::default(); ranges],
            reasons,
        })
    };
    let held = |count| {
        let leases = LeaseRange {
            queue: queue(),
            first_position: 1,
            count,
            first_token: 1,
            ..LeaseRange::default()
        };
        Require {
            condition: Some(Condition::Held(leases)),
        }
    };
    let batch = |messages| PublishTo {
        queue: queue(),
        lengths: vec![0; messages],
        ..PublishTo::default()
    };
    let sub = || CreateSub {
        queue: queue(),
        name: "s".into(),
        ..CreateSub::default()
    };
    vec![
        (
            Op::CreateQueue(CreateQueue {
                name: long(),
                ..CreateQueue::default()
            }),
            "name",
        ),
        (
            Op::CreateQueue(CreateQueue {
                namespace: long(),
                name: queue(),
                ..CreateQueue::default()
            }),
            "namespace",
        ),
        (
            Op::CreateQueue(CreateQueue {
                name: queue(),
                filter: Some(wide.clone()),
                ..CreateQueue::default()
            }),
            "filter",
        ),
        (
            Op::UpdateQueue(UpdateQueue {
                name: queue(),
                routes: vec![long()],
                ..UpdateQueue::default()
            }),
            "routes",
        ),
        (
            Op::DeleteQueue(DeleteQueue {
                namespace: String::new(),
                name: long(),
            }),
            "name",
        ),
        (
            Op::Purge(Purge {
                namespace: String::new(),
                name: long(),
            }),
            "name",
        ),
        (
            Op::CreateSub(CreateSub {
                filter: Some(wide),
                ..sub()
            }),
            "filter",
        ),
        (
            Op::CreateSub(CreateSub {
                start: Start { kind: 77, at: 0 },
                ..sub()
            }),
            "start",
        ),
        (
            Op::UpdateSub(UpdateSub {
                queue: queue(),
                name: long(),
                ..UpdateSub::default()
            }),
            "name",
        ),
        (
            Op::DeleteSub(DeleteSub {
                queue: long(),
                ..DeleteSub::default()
            }),
            "queue",
        ),
        (
            Op::Pause(Pause {
                queue: queue(),
                name: long(),
                ..Pause::default()
            }),
            "name",
        ),
        (
            Op::Seek(Seek {
                queue: queue(),
                to: Start { kind: -1, at: 0 },
                ..Seek::default()
            }),
            "start",
        ),
        (
            Op::Reschedule(Reschedule {
                queue: queue(),
                id: long(),
                ..Reschedule::default()
            }),
            "id",
        ),
        (
            Op::Reschedule(Reschedule {
                queue: queue(),
                position: 1,
                id: "a".into(),
                ..Reschedule::default()
            }),
            "id",
        ),
        (
            Op::Unpark(Unpark {
                queue: queue(),
                ..Unpark::default()
            }),
            "action",
        ),
        (
            Op::OpenProducer(OpenProducer {
                session: long(),
                holder: holder(1),
                ..OpenProducer::default()
            }),
            "session",
        ),
        (
            Op::OpenProducer(OpenProducer {
                session: queue(),
                ..OpenProducer::default()
            }),
            "holder",
        ),
        (
            Op::Publish(Publish {
                queue: long(),
                ..publish("jobs", (0, 0), 0, &["x"])
            }),
            "queue",
        ),
        (
            Op::Publish(Publish {
                lengths: vec![0; 4097],
                ..publish("jobs", (0, 0), 0, &["x"])
            }),
            "messages",
        ),
        (Op::Publish(publish("jobs", (1, 1), 0, &["x"])), "first_seq"),
        (settle(513, vec![]), "ranges"),
        (settle(1, vec![String::new(); 513]), "reasons"),
        (settle(1, vec!["r".repeat(257)]), "reason"),
        (
            transact(Transact {
                producer: 1,
                ..Transact::default()
            }),
            "seq",
        ),
        (transact(Transact::default()), "transaction"),
        (
            transact(Transact {
                put: vec![put(long(), 0)],
                ..Transact::default()
            }),
            "key",
        ),
        (
            transact(Transact {
                put: vec![put(queue(), 65_537)],
                ..Transact::default()
            }),
            "value",
        ),
        (
            transact(Transact {
                put: vec![put(queue(), 0); 257],
                ..Transact::default()
            }),
            "put",
        ),
        (
            transact(Transact {
                settle: vec![lease(1)],
                ..Transact::default()
            }),
            "reason",
        ),
        (
            transact(Transact {
                settle: vec![lease(0); 513],
                ..Transact::default()
            }),
            "settle",
        ),
        (
            transact(Transact {
                require: vec![Require { condition: None }],
                ..Transact::default()
            }),
            "require",
        ),
        (
            transact(Transact {
                require: vec![held(256), held(257)],
                ..Transact::default()
            }),
            "require",
        ),
        (
            transact(Transact {
                publish: vec![batch(512), batch(513)],
                ..Transact::default()
            }),
            "publish",
        ),
    ]
}

/// The leader's validation and the machine return the same refusal, and its message is short.
#[test]
fn invalid_commands_are_rejected_by_both_validate_and_apply() {
    for (op, expected) in invalid_ops() {
        let refusal = op.validate().expect_err("unlawful");
        assert_matches!(refusal, Refusal::Invalid { field, .. } if field == expected,
            "{refusal} of {expected}");
        assert!(refusal.to_string().len() < 300, "{refusal}");
        let mut world = World::with_queue(Order::None);
        let before = rows(&world.store);
        assert_eq!(world.run(op.clone()), Err(refusal), "{op:?}");
        assert!(rows(&world.store) == before, "{op:?} changed something");
    }
}
