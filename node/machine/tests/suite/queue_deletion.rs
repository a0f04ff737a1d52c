//! Tests queue deletion: the name is freed and sessions end at once, and ticks remove the data
//! incrementally.

use crate::common::{LEASE_MS, World, attach, positions, range};
use bytes::Bytes;
use quorate_machine::command::{
    Attach, CreateQueue, DeclareQueue, Op, Order, Outcome, QueueOptions, RaiseVersion, Role, Settle,
};
use quorate_machine::effect::Effect;
use quorate_machine::read;
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::store::Read;
use quorate_machine::tables::Table;

#[test]
fn deleting_a_queue_ends_its_consumer_sessions_and_frees_its_name() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c"]);
    let session = world.attach(1, 2);
    let got = world.deliveries();
    world.settle_one(got[0], Outcome::Retry);
    assert_eq!(world.delete("jobs"), Ok(Reply::Done));
    let applied = world.last.clone().unwrap();
    assert_eq!(
        applied.effects,
        [Effect::Ended {
            consumer: session.consumer
        }]
    );
    assert_eq!(
        applied.next_deadline_ms,
        Some(world.clock_ms),
        "there is something to sweep"
    );
    let late = Settle {
        consumer: session.consumer,
        ranges: vec![range(got[1], 1, Outcome::Ack)],
        ..Settle::default()
    };
    assert_eq!(world.run(Op::Settle(late)), Err(Refusal::UnknownConsumer));
    assert_eq!(
        world.delete("jobs"),
        Err(Refusal::UnknownQueue("jobs".into()))
    );

    world
        .create("jobs", Order::Total)
        .expect("the name is free");
    let nothing = read::Stat {
        last_position: 3,
        published: 3,
        ..read::Stat::default()
    };
    assert_eq!(
        world.stat(),
        nothing,
        "nothing of the old queue shows in the new one, and no position is used again"
    );
    assert_eq!(world.publish(&["x"])[0].first_position, 4);
    assert!(
        world.run(attach("jobs", 1, 5)).is_ok(),
        "the session's name is free too"
    );
    assert_eq!(positions(&world.deliveries()), [4]);
}

/// Each round of garbage collection resumes where the last one stopped, so it does not rescan
/// deleted rows.
#[test]
fn rows_of_a_deleted_queue_are_removed_in_bounded_steps() {
    let mut world = World::new();
    world.create("jobs", Order::None).expect("the name is free");
    world.delete("jobs").expect("it is there");
    world.tick();
    let clean = world.store.len();

    world.create("jobs", Order::None).expect("the name is free");
    world.unchecked = true;
    for _ in 0..1024 {
        world.publish(&["a", "b", "c"]);
    }
    world.attach(1, 1000);
    let got = world.deliveries();
    for at in (0..300).step_by(3) {
        world.settle_one(
            got[at],
            if at % 2 == 0 {
                Outcome::Retry
            } else {
                Outcome::Release
            },
        );
    }
    world.unchecked = false;
    world.advance(LEASE_MS * 10);
    world.delete("jobs").expect("it is there");
    world.rows_max = Some(2048);
    let mut ticks = 0;
    let mut progress = Vec::new();
    while world.last.as_ref().unwrap().next_deadline_ms.is_some() {
        world.tick();
        assert_eq!(
            world.revoked(),
            [],
            "leases of a deleted queue do not expire, they are gone"
        );
        assert!(
            world.rows() < 2048 + 256,
            "{} rows in one tick",
            world.rows()
        );
        ticks += 1;
        // The garbage collector's cursor must advance, so that it never rescans what it has
        // removed.
        let is_garbage = |(key, _): &(&[u8], &Bytes)| key[0] == Table::Garbage as u8;
        if let Some((_, at)) = world.store.rows().find(is_garbage) {
            assert!(at[..] > progress[..], "tick {ticks} went on from {at:?}");
            progress = at.to_vec();
        }
    }
    assert!(ticks > 2, "{ticks}");
    // The last consumer id needs no new row, because it shares an existing one. The only extra rows
    // hold the deleted queue's tombstone and the count of tombstones.
    assert_eq!(world.store.len(), clean + 3);
}

#[test]
fn many_expired_leases_are_processed_in_bounded_steps() {
    let mut world = World::with_queue(Order::None);
    world.unchecked = true;
    const MESSAGES: usize = 300;
    for _ in 0..MESSAGES {
        world.publish(&["a"]);
    }
    // Lease to two consumers in turns, so that each lease is stored in a row of its own.
    let sessions = [world.attach(1, 0), world.attach(2, 0)];
    for at in 0..MESSAGES {
        for (index, session) in sessions.iter().enumerate() {
            let credit = if index == at % 2 {
                (at / 2 + 1) as u32
            } else {
                0
            };
            world.credit(session, credit).expect("it is attached");
        }
    }
    world.unchecked = false;
    assert_eq!(world.stat().leased, MESSAGES as u64);
    for session in &sessions {
        world.credit(session, 0).expect("it is attached");
    }
    world.rows_max = Some(1000);
    world.advance(LEASE_MS);
    let mut lost = Vec::new();
    let mut ticks = 0;
    while lost.len() < MESSAGES {
        world.tick();
        assert!(world.rows() < 1300, "{} rows", world.rows());
        let some = positions(&world.revoked());
        assert!(!some.is_empty(), "a tick gets on");
        lost.extend(some);
        ticks += 1;
    }
    assert!(ticks > 3, "{ticks}");
    assert_eq!(
        lost,
        (1..=MESSAGES as u64).collect::<Vec<u64>>(),
        "in their order"
    );
    assert_eq!(world.last.as_ref().unwrap().next_deadline_ms, None);
}

#[test]
fn message_bodies_are_stored_without_copying_the_log_entry() {
    use quorate_machine::command::{Batch, Command};
    let mut world = World::with_queue(Order::None);
    let publish = Op::Publish(crate::common::publish(
        "jobs",
        (0, 0),
        0,
        &["some body", "another"],
    ));
    let entry: Bytes = Batch::new(world.clock_ms, vec![Command::from(publish)]).encode();
    quorate_machine::apply(&mut world.store, &entry).expect("memory works");
    let within = entry.as_ptr_range();
    let (_, body) = world
        .store
        .rows()
        .find(|(key, _)| key[0] == 8)
        .expect("the body's row is there");
    assert!(within.contains(&body.as_ptr()), "the body was copied");
    assert!(world.store.get(&[9, 9]).expect("memory works").is_none());
}

#[test]
fn expired_queue_keeps_its_leases_until_its_consumers_have_ended() {
    for (version, active, keeps) in [(6, 6, false), (6, 7, true), (7, 7, true)] {
        let mut world = World {
            version: Some(version),
            ..World::new()
        };
        world
            .run(
                RaiseVersion {
                    to: active,
                    voters: 0,
                }
                .into(),
            )
            .expect("it is known");
        let create = CreateQueue {
            name: "jobs".into(),
            ..CreateQueue::default()
        };
        let options = QueueOptions {
            expires_ms: 100,
            ..QueueOptions::default()
        };
        world
            .run(
                DeclareQueue {
                    create,
                    options,
                    replace: false,
                }
                .into(),
            )
            .expect("the name is free");
        world.publish(&["a"]);
        let Op::Attach(consumer) = attach("jobs", 1, 1) else {
            panic!("another operation")
        };
        world
            .run(
                Attach {
                    role: Role::Passive.into(),
                    ..consumer
                }
                .into(),
            )
            .expect("it attaches");
        let has = |world: &World, table| world.store.rows().any(|(key, _)| key[0] == table);

        world.rows_max = Some(1);
        world.advance(100).tick();
        assert!(has(&world, Table::Consumer as u8));
        assert_eq!(has(&world, Table::Held as u8), keeps);
        world.tick();
        assert!(!has(&world, Table::Consumer as u8) && !has(&world, Table::Held as u8));
    }
}
