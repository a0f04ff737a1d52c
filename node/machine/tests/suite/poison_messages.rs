//! Tests that a message that crashes its consumers is parked, and that no other is (guarantee P9).

use crate::common::{Delivery, LEASE_MS, World, attach, range};
use prost::Message as _;
use quorate_machine::command::{
    Away, Credit, Detach, Op, Order, Outcome, Publish, Settings, SettleRange,
};
use quorate_machine::limits::DEATHS_DEFAULT;
use quorate_machine::message::Message;
use quorate_machine::read::{self, State};
use quorate_machine::reply::{Attached, Reply};

const MESSAGES: u64 = 400;
const POISON: u64 = 40;

/// A queue with messages of ten keys. The message at `POISON` crashes every consumer.
fn world(order: Order, per_key_inflight: u32) -> World {
    let mut world = World::new();
    let settings = Settings {
        order: order.into(),
        lease_ms: LEASE_MS,
        per_key_inflight,
        max_attempts: 3,
        ..Settings::default()
    };
    world
        .create_with("jobs", settings)
        .expect("the name is free");
    let keyed = |at: u64| {
        Message {
            key: format!("k{}", at % 10).into(),
            ..Message::default()
        }
        .encode_to_vec()
    };
    let (lengths, messages) = Publish::pack(&(1..=MESSAGES).map(keyed).collect::<Vec<_>>());
    let publish = crate::common::publish("jobs", (0, 0), 0, &[]);
    world
        .run(Op::Publish(Publish {
            lengths,
            messages,
            ..publish
        }))
        .expect("there is room");
    world
}

/// The messages that a worker is processing: its first `concurrency` leases.
fn in_progress(world: &World, worker: &Attached, concurrency: usize) -> Vec<Delivery> {
    let held = read::held(&world.store, worker.consumer).expect("memory works");
    let each = held.leases.iter().flat_map(|lease| {
        (0..u64::from(lease.count)).map(|at| Delivery {
            consumer: worker.consumer,
            position: lease.first_position + at,
            token: lease.first_token + at,
            attempt: lease.attempt,
        })
    });
    each.take(concurrency).collect()
}

fn attach_worker(world: &mut World, name: u8, credit: u32) -> Attached {
    match world.run(attach("jobs", name, credit)) {
        Ok(Reply::Attached(attached)) => attached,
        other => panic!("{other:?}"),
    }
}

/// Runs two workers until only parked messages remain. A worker dies when it starts the poison
/// message. With `by_lease`, its leases then expire; otherwise its session ends. Returns the number
/// of deaths.
fn run_workers(world: &mut World, credit: u32, concurrency: usize, by_lease: bool) -> u32 {
    let mut deaths = 0;
    let mut steps = 0;
    let mut workers = [
        attach_worker(world, 1, credit),
        attach_worker(world, 2, credit),
    ];
    while world.stat().length > world.stat().parked {
        steps += 1;
        assert!(steps < 5000, "it does not get on: {:?}", world.stat());
        for at in 0..workers.len() {
            let consumer = workers[at].consumer;
            let generation = workers[at].generation;
            let in_progress = in_progress(world, &workers[at], concurrency);
            assert!(
                in_progress.iter().all(|got| got.attempt == 1),
                "nothing failed"
            );
            if !in_progress.iter().any(|got| got.position == POISON) {
                let done = in_progress
                    .iter()
                    .map(|got| range(*got, 1, Outcome::Ack))
                    .collect();
                assert_eq!(world.settle(consumer, done), vec![]);
                continue;
            }
            deaths += 1;
            if by_lease {
                // The other worker is healthy, so it extends its leases.
                let other = workers[1 - at].consumer;
                let held =
                    crate::common::single_lease_ranges(&world.store, other, Outcome::Extend, 0);
                let longer = held.into_iter().map(|range| SettleRange {
                    delay_ms: 3 * LEASE_MS,
                    ..range
                });
                assert_eq!(world.settle(other, longer.collect()), vec![]);
                world
                    .run(Op::Credit(Credit {
                        consumer,
                        generation,
                        credit: 0,
                        away: Away::Lost.into(),
                    }))
                    .expect("known");
                world.advance(LEASE_MS).tick();
            }
            world
                .run(Op::Detach(Detach {
                    consumer,
                    generation,
                    died: true,
                }))
                .expect("it is known");
            workers[at] = attach_worker(world, 10 + deaths as u8, credit);
        }
    }
    deaths
}

#[test]
fn only_the_message_that_crashes_consumers_is_parked() {
    let orders = [
        (Order::None, 0),
        (Order::Key, 1),
        (Order::Key, 8),
        (Order::Total, 0),
    ];
    for (order, per_key_inflight) in orders {
        for (credit, concurrency) in [(1, 1), (2, 1), (32, 32), (256, 1), (256, 32)] {
            for by_lease in [false, true] {
                let what =
                    format!("{order:?} {per_key_inflight}, {credit} {concurrency} {by_lease}");
                let mut world = world(order, per_key_inflight);
                let deaths = run_workers(&mut world, credit, concurrency, by_lease);
                assert_eq!(deaths, DEATHS_DEFAULT, "{what}");
                let parked = read::peek(
                    &world.store,
                    "default",
                    "jobs",
                    "",
                    0,
                    9,
                    Some(State::Parked),
                );
                let parked = parked.expect("the queue is there").0;
                assert_eq!(
                    parked.iter().map(|row| row.position).collect::<Vec<_>>(),
                    [POISON],
                    "{what}"
                );
                let reasons: Vec<&str> = parked[0]
                    .failures
                    .iter()
                    .map(|one| one.reason.as_str())
                    .collect();
                assert_eq!(reasons, ["its consumer died"; 3], "{what}");
                let counts = world.stat().counts;
                assert_eq!(
                    (counts.acknowledged, counts.failed),
                    (MESSAGES - 1, 0),
                    "{what}"
                );
            }
        }
    }
}

#[test]
fn explicitly_retried_message_is_not_parked_as_poison_when_its_consumer_then_crashes() {
    let mut world = world(Order::None, 0);
    for name in 1..=DEATHS_DEFAULT - 1 {
        let worker = attach_worker(&mut world, name as u8, 1);
        let consumer = worker.consumer;
        let generation = worker.generation;
        world
            .run(Op::Detach(Detach {
                consumer,
                generation,
                died: true,
            }))
            .expect("it is known");
    }
    let worker = attach_worker(&mut world, 20, 5);
    let got = world.deliveries();
    assert_eq!(crate::common::positions(&got), [1], "it goes out alone");
    world.settle_one(got[0], Outcome::Retry);
    let consumer = worker.consumer;
    let generation = worker.generation;
    world
        .run(Op::Detach(Detach {
            consumer,
            generation,
            died: true,
        }))
        .expect("it is known");
    assert_eq!(world.stat().parked, 0, "a failure is no death");
}
