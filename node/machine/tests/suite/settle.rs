//! Tests leases, fencing tokens, acknowledgements and retries in unordered queues (guarantees P4
//! and P9).

use std::assert_matches;

use crate::common::{
    BACKOFF_MS, Delivery, LEASE_MS, World, attach, positions, publish, range, reasons,
};
use quorate_machine::command::{Op, Order, Outcome, Settle, SettleRange};
use quorate_machine::limits::SETTLE_RANGES_MAX;
use quorate_machine::read::{self, State};
use quorate_machine::reply::{Refusal, Reply};

fn held_by(got: &[Delivery], consumer: u64) -> Vec<u64> {
    got.iter()
        .filter(|got| got.consumer == consumer)
        .map(|got| got.position)
        .collect()
}

#[test]
fn stale_lease_token_is_rejected() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a"]);
    let slow = world.attach(1, 1);
    let lost = world.deliveries()[0];
    world.credit(&slow, 0).expect("it is attached");
    world.advance(LEASE_MS).tick();
    assert_eq!(world.revoked(), [lost]);
    let fast = world.attach(2, 1);
    let current = world.deliveries()[0];
    assert_eq!((current.position, current.attempt), (1, 2));
    assert!(current.token > lost.token);
    for outcome in [
        Outcome::Ack,
        Outcome::Retry,
        Outcome::Release,
        Outcome::Extend,
    ] {
        let refused = world.settle(slow.consumer, vec![range(lost, 1, outcome)]);
        assert_eq!(reasons(&refused), [(1, Refusal::StaleLease)]);
        let stolen = Delivery {
            consumer: fast.consumer,
            ..lost
        };
        let refused = world.settle(fast.consumer, vec![range(stolen, 1, outcome)]);
        assert_eq!(reasons(&refused), [(1, Refusal::StaleLease)]);
    }
    assert_eq!(world.stat().leased, 1);
    world.settle_one(current, Outcome::Ack);
    assert_eq!(world.stat().length, 0);
}

#[test]
fn acking_a_range_validates_the_lease_of_each_message_separately() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c", "d", "e"]);
    let session = world.attach(1, 4);
    let got = world.deliveries();
    world.settle_one(got[1], Outcome::Ack);
    let refused = world.settle(session.consumer, vec![range(got[0], 6, Outcome::Ack)]);
    // Position 5 has since been leased with token 5, so it is acknowledged too. Position 6 does not
    // exist.
    assert_eq!(
        reasons(&refused),
        [(2, Refusal::StaleLease), (6, Refusal::NeverLeased)]
    );
    assert_eq!(world.stat().length, 0);
    let odd = vec![
        SettleRange {
            count: 0,
            ..range(got[0], 1, Outcome::Ack)
        },
        SettleRange {
            outcome: 77,
            ..range(got[0], 1, Outcome::Ack)
        },
        SettleRange {
            first_position: u64::MAX,
            ..range(got[0], 2, Outcome::Ack)
        },
        SettleRange {
            first_position: 0,
            first_token: 0,
            ..range(got[0], 2, Outcome::Ack)
        },
    ];
    let refused = world.settle(session.consumer, odd);
    let fields: Vec<_> = refused
        .iter()
        .map(|part| match &part.refusal {
            Refusal::Invalid { field, .. } => *field,
            Refusal::NeverLeased => "never leased",
            Refusal::StaleLease => "stale",
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(
        fields,
        [
            "count",
            "outcome",
            "first_position",
            "never leased",
            "stale"
        ]
    );
}

#[test]
fn retry_backoff_doubles_up_to_its_maximum_unless_a_delay_is_given() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a"]);
    world.attach(1, 1);
    for (attempt, wait_ms) in
        [(1, 1), (2, 2), (3, 4), (4, 4), (5, 4)].map(|(a, times)| (a, times * BACKOFF_MS))
    {
        let got = world.deliveries()[0];
        assert_eq!(got.attempt, attempt);
        world.settle_one(got, Outcome::Retry);
        assert_eq!(
            world.last.as_ref().unwrap().next_deadline_ms,
            Some(world.clock_ms + wait_ms)
        );
        world.advance(wait_ms - 1).tick();
        assert_eq!(world.deliveries(), []);
        world.advance(1).tick();
    }
    let got = world.deliveries()[0];
    let delayed = SettleRange {
        delay_ms: 7,
        ..range(got, 1, Outcome::Retry)
    };
    assert_eq!(world.settle(got.consumer, vec![delayed]), []);
    world.advance(7).tick();
    assert_eq!(world.deliveries()[0].attempt, 7);
}

#[test]
fn message_retried_with_a_1_ms_delay_is_redelivered_before_later_messages() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b"]);
    world.attach(1, 1);
    let first = world.deliveries()[0];
    world.settle(
        first.consumer,
        vec![SettleRange {
            delay_ms: 1,
            ..range(first, 1, Outcome::Retry)
        }],
    );
    let again = world.deliveries()[0];
    assert_eq!((again.position, again.attempt), (first.position, 2));
}

#[test]
fn lease_extension_changes_only_the_deadline() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c"]);
    let session = world.attach(1, 3);
    let got = world.deliveries();
    world.advance(LEASE_MS - 1);
    world.settle_one(got[1], Outcome::Extend);
    world.advance(1).tick();
    assert_eq!(positions(&world.revoked()), [1, 3]);
    let long = SettleRange {
        delay_ms: 1,
        ..range(got[1], 1, Outcome::Extend)
    };
    let refused = world.settle(session.consumer, vec![long]);
    assert_matches!(
        refused[0].refusal,
        Refusal::Invalid {
            field: "delay_ms",
            ..
        }
    );
    world.advance(LEASE_MS - 2).tick();
    assert_eq!(world.revoked(), []);
    world.settle_one(got[1], Outcome::Ack);
}

#[test]
fn waiting_consumers_take_turns() {
    let mut world = World::with_queue(Order::None);
    let first = world.attach(1, 10).consumer;
    let second = world.attach(2, 10).consumer;
    let mut turns = Vec::new();
    for _ in 0..4 {
        world.publish(&["a"]);
        turns.push(world.deliveries()[0].consumer);
    }
    assert_eq!(turns, [first, second, first, second]);
}

#[test]
fn consumer_with_large_credit_does_not_starve_others() {
    let mut world = World::with_queue(Order::None);
    let greedy = world.attach(1, 60_000).consumer;
    let modest = world.attach(2, 1).consumer;
    let third = world.attach(3, 100).consumer;
    world.publish(&["x"; 9]);
    let got = world.deliveries();
    assert_eq!(held_by(&got, modest).len(), 1, "all that it can hold");
    assert_eq!(held_by(&got, greedy).len() + held_by(&got, third).len(), 8);
    assert!(held_by(&got, third).len() >= 3, "its share of the nine");
}

#[test]
fn released_messages_are_redelivered_before_new_messages() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c", "d"]);
    let first = world.attach(1, 3);
    let got = world.deliveries();
    world.credit(&first, 0).expect("it is attached");
    world.settle_one(got[2], Outcome::Release);
    world.settle_one(got[0], Outcome::Release);
    world.attach(2, 3);
    assert_eq!(positions(&world.deliveries()), [1, 3, 4]);
}

#[test]
fn a_resumed_session_gets_its_leases_again_with_the_same_tokens() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c"]);
    let old = world.attach(1, 2);
    let got = world.deliveries();
    let new = world.attach(1, 3);
    assert!(new.resumed && new.consumer == old.consumer && new.generation > old.generation);
    assert_eq!(new.leases.len(), 1);
    assert_eq!(
        (
            new.leases[0].first_position,
            new.leases[0].count,
            new.leases[0].first_token
        ),
        (1, 2, got[0].token)
    );
    assert_eq!(
        positions(&world.deliveries()),
        [3],
        "the new lease comes as an effect"
    );
    let fenced = Refusal::ConsumerFenced {
        given: old.generation,
        current: new.generation,
    };
    assert_eq!(
        world.detach(&old),
        Err(fenced.clone()),
        "a late end of the old stream ends nothing"
    );
    assert_eq!(world.credit(&old, 9), Err(fenced));
    world
        .create("other", Order::None)
        .expect("the name is free");
    let elsewhere = world.run(attach("other", 1, 1));
    assert_matches!(
        elsewhere,
        Err(Refusal::Invalid {
            field: "session",
            ..
        })
    );
}

#[test]
fn messages_published_in_one_log_entry_are_delivered_under_one_lease() {
    let mut world = World::with_queue(Order::None);
    world.attach(1, 100);
    let one = || Op::Publish(publish("jobs", (0, 0), 0, &["x"]));
    world.entry(vec![one(), one(), one()]);
    assert_eq!(positions(&world.deliveries()), [1, 2, 3]);
    assert_eq!(world.last.as_ref().unwrap().effects.len(), 1, "one lease");
}

#[test]
fn acked_message_stays_stored_until_its_whole_publish_batch_is_acked() {
    let mut world = World::with_queue(Order::None);
    let empty = world.store.len();
    world.publish(&["a", "bb", "ccc"]);
    assert_eq!(world.store.len(), empty + 2, "a chunk and its body");
    let session = world.attach(1, 3);
    let got = world.deliveries();
    let whole = world.stat().bytes;
    assert_eq!(
        world.settle(session.consumer, vec![range(got[0], 2, Outcome::Ack)]),
        []
    );
    assert!(world.stat().bytes < whole && world.stat().bytes > 0);
    let peek = |world: &World, state| {
        read::peek(&world.store, "default", "jobs", "", 0, 0, state)
            .unwrap()
            .0
    };
    assert_eq!(
        peek(&world, None)
            .iter()
            .map(|row| row.position)
            .collect::<Vec<_>>(),
        [3]
    );
    let done = peek(&world, Some(State::Done));
    assert_eq!(
        done.iter().map(|row| row.position).collect::<Vec<_>>(),
        [1, 2],
        "their bytes are still there"
    );
    world.settle_one(got[2], Outcome::Ack);
    assert_eq!(
        (
            world.stat().length,
            world.stat().bytes,
            world.stat().first_position
        ),
        (0, 0, 0)
    );
    assert_eq!(peek(&world, Some(State::Done)), []);
    world.detach(&session).expect("it is attached");
    // No extra row remains. The consumer id counter shares a row that was written when the queue
    // was created.
    assert_eq!(world.store.len(), empty);
}

#[test]
fn settle_request_size_is_limited() {
    let mut world = World::with_queue(Order::None);
    let session = world.attach(1, 1);
    let got = Delivery {
        consumer: session.consumer,
        position: 1,
        token: 1,
        attempt: 1,
    };
    let settle = |ranges| {
        Op::Settle(Settle {
            consumer: session.consumer,
            ranges,
            ..Settle::default()
        })
    };
    let many = world.run(settle(vec![
        range(got, 1, Outcome::Ack);
        SETTLE_RANGES_MAX + 1
    ]));
    assert_matches!(
        many,
        Err(Refusal::Invalid {
            field: "ranges",
            ..
        })
    );
    let wide = world.run(settle(vec![range(got, u32::MAX, Outcome::Ack); 2]));
    assert_matches!(
        wide,
        Err(Refusal::Invalid {
            field: "ranges",
            ..
        })
    );
    assert_eq!(
        world.run(settle(vec![])),
        Ok(Reply::Settled(Default::default()))
    );
    let nobody = world.run(Op::Settle(Settle {
        consumer: 99,
        ranges: vec![],
        ..Settle::default()
    }));
    assert_eq!(nobody, Err(Refusal::UnknownConsumer));
}
