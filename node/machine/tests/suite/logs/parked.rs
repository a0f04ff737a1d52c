//! Compaction and retention around records that a subscription has parked.

use quorate_machine::command::{
    Action, Attach, Batch, CreateQueue, DeleteSub, Forward, OnExhausted, Order, Outcome, Purge,
    QueueSettings, RaiseVersion, Settings, Unpark,
};
use quorate_machine::versions::{JOINS, OUTBOXES};

use super::limits::{chunk_count, large_record, offsets, set_quota};
use super::*;
use crate::common::attach;

/// Creates a subscription, and settles its records one by one.
fn consume(world: &mut World, number: u8, outcomes: impl IntoIterator<Item = Outcome>) {
    let subscription = format!("s{number}");
    let settings = Settings {
        order: Order::None.into(),
        ..Settings::default()
    };
    world.ok(CreateSub {
        settings,
        ..subscribe(&subscription)
    });
    let session = vec![number; 16].into();
    world.ok(Attach {
        queue: LOG.into(),
        subscription,
        session,
        credit: 1,
        ..Attach::default()
    });
    for outcome in outcomes {
        world.settle_one(world.deliveries()[0], outcome);
    }
}

#[test]
fn compaction_passes_an_unfinished_record_which_its_subscription_keeps() {
    let mut world = World::with_log(compacted_settings());
    let settings = Settings {
        order: Order::None.into(),
        ..Settings::default()
    };
    world.ok(CreateSub {
        settings,
        ..subscribe("default")
    });
    (0..4).for_each(|_| drop(world.ok(append(&large_record("a"), None))));
    world.ok(attach(LOG, 1, 4));
    let got = world.deliveries();
    got[1..]
        .iter()
        .for_each(|one| world.settle_one(*one, Outcome::Ack));
    world.advance_and_tick(LAG_MS);
    assert_eq!((offsets(&world), chunk_count(&world)), (vec![3], 2));

    world.settle_one(got[0], Outcome::Release);
    world.settle_one(world.deliveries()[0], Outcome::Park);
    world.advance_and_tick(TOMBSTONE_MS);
    assert_eq!((offsets(&world), chunk_count(&world)), (vec![3], 2));
    let (parked, _) = read::peek(&world.store, "", LOG, "", 0, 9, None).expect("it exists");
    assert!(
        parked
            .into_iter()
            .map(|it| decode(it.message))
            .eq(large_record("a"))
    );

    world.ok(DeleteSub {
        queue: LOG.into(),
        name: "default".into(),
        ..DeleteSub::default()
    });
    world.advance_and_tick(0);
    assert_eq!(chunk_count(&world), 1);
}

#[test]
fn compaction_passes_a_parked_key_and_keeps_its_tombstone() {
    for on_exhausted in [OnExhausted::ParkKey, OnExhausted::Block].map(i32::from) {
        let mut world = World::with_log(compacted_settings());
        let settings = Settings {
            order: Order::Key.into(),
            max_attempts: 1,
            on_exhausted,
            ..Settings::default()
        };
        world.ok(CreateSub {
            settings,
            ..subscribe("default")
        });
        for one in [
            record("a", "bad"),
            ("a".into(), None),
            record("b", "old"),
            record("b", "new"),
        ] {
            world.append(&[one], None);
        }
        world.ok(attach(LOG, 1, 1));
        for outcome in [Outcome::Retry, Outcome::Ack, Outcome::Ack] {
            world.settle_one(world.deliveries()[0], outcome);
        }
        (0..2).for_each(|_| world.advance_and_tick(TOMBSTONE_MS));
        assert_eq!(offsets(&world), [1, 3]);
    }
}

#[test]
fn parked_tombstone_keeps_no_later_one_and_is_purged_once_released() {
    let mut world = World::with_log(compacted_settings());
    world.append(
        &[("a".into(), None), record("b", "1"), record("c", "1")],
        None,
    );
    world.append(&[("d".into(), None)], None);
    world.append(&[record("e", "1")], None);
    consume(
        &mut world,
        1,
        [Outcome::Park].into_iter().chain([Outcome::Ack; 4]),
    );
    (0..2).for_each(|_| world.advance_and_tick(TOMBSTONE_MS));
    assert_eq!(offsets(&world), [0, 1, 2, 4]);

    world.ok(DeleteSub {
        queue: LOG.into(),
        name: "s1".into(),
        ..DeleteSub::default()
    });
    world.advance_and_tick(0);
    assert_eq!(offsets(&world), [1, 2, 4]);
}

#[test]
fn retention_does_not_revive_keys_in_a_batch_that_is_kept_for_a_parked_record() {
    let retention_ms = LAG_MS / 2;
    let mut world = World::with_log(LogSettings {
        retention_ms,
        ..compacted_settings()
    });
    world.append(
        &[
            record("p", "bad"),
            record("a", "replaced"),
            record("b", "deleted"),
        ],
        None,
    );
    world.append(&[record("a", "new"), ("b".into(), None)], None);
    consume(
        &mut world,
        1,
        [Outcome::Park].into_iter().chain([Outcome::Ack; 4]),
    );
    world.advance_and_tick(retention_ms);
    assert_eq!(chunk_count(&world), 1);

    world.ok(subscribe("new"));
    let (found, _) = read::peek(&world.store, "", LOG, "new", 0, 9, None).expect("it exists");
    assert_eq!(
        Vec::from_iter(found.into_iter().map(|it| decode(it.message))),
        [record("p", "bad")]
    );
}

#[test]
fn compaction_passes_many_parked_records_in_many_subscriptions() {
    let mut world = World {
        unchecked: true,
        ..World::with_log(compacted_settings())
    };
    world.append(&vec![record("k", "v"); 256], None);
    for number in 1..=40 {
        consume(
            &mut world,
            number,
            [Outcome::Park, Outcome::Ack].repeat(128),
        );
    }
    world.advance_and_tick(LAG_MS);
    assert_eq!(offsets(&world), [255]);
}

#[test]
fn pending_copy_delays_only_the_rewrite_of_its_own_batch() {
    let mut world = World::with_log(compacted_settings());
    let queue = QueueSettings {
        max_length: 1,
        ..QueueSettings::default()
    };
    world.ok(CreateQueue {
        name: "dead".into(),
        queue,
        ..CreateQueue::default()
    });
    world.ok(Append {
        queue: "dead".into(),
        ..append(&[record("fills", "it")], None)
    });
    let forward = Forward {
        parked: "dead".into(),
        ..Forward::default()
    };
    let settings = Settings {
        order: Order::None.into(),
        ..Settings::default()
    };
    world.ok(CreateSub {
        settings,
        forward,
        ..subscribe("default")
    });
    for key in ["a", "b", "c"] {
        world.append(
            &[record(key, "1"), record("busy", &"x".repeat(2_000_000))],
            None,
        );
    }
    world.ok(attach(LOG, 1, 1));
    for outcome in [Outcome::Park].into_iter().chain([Outcome::Ack; 5]) {
        world.settle_one(world.deliveries()[0], outcome);
    }
    world.ok(Unpark {
        queue: LOG.into(),
        action: Action::Discard.into(),
        ..Unpark::default()
    });
    let large_records = |world: &World| {
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes
            / 2_000_000
    };
    world.advance_and_tick(LAG_MS);
    assert_eq!(large_records(&world), 2);

    // The forwarded copy fits only by using the quota's reserve and the space that compaction will
    // free.
    world.ok(Purge {
        name: "dead".into(),
        ..Purge::default()
    });
    set_quota(&mut world, 1_500_000);
    world.advance_and_tick(TOMBSTONE_MS);
    assert_eq!(large_records(&world), 1);
}

#[test]
fn unfinished_record_does_not_stop_retention_and_stays_in_its_subscription() {
    let retention_ms = LAG_MS / 2;
    let mut world = World::with_log(LogSettings {
        retention_ms,
        ..compacted_settings()
    });
    let settings = Settings {
        order: Order::None.into(),
        ..Settings::default()
    };
    world.ok(CreateSub {
        settings,
        ..subscribe("default")
    });
    (0..4).for_each(|_| _ = world.append(&large_record("a"), None));
    world.ok(attach(LOG, 1, 4));
    let got = world.deliveries();
    got[1..]
        .iter()
        .for_each(|one| world.settle_one(*one, Outcome::Ack));
    world.advance_and_tick(retention_ms);
    assert_eq!(chunk_count(&world), 1);

    world.settle_one(got[0], Outcome::Release);
    world.settle_one(world.deliveries()[0], Outcome::Ack);
    assert_eq!(chunk_count(&world), 0);
}

#[test]
fn copies_at_the_quota_may_use_what_compaction_will_free_in_later_batches_of_version_6() {
    let mut world = World::new();
    let large = |key| record(key, &"x".repeat(2_000_000));
    let batches = [
        vec![record("a", "1")],
        vec![record("b", "1"), large("busy")],
        vec![large("busy")],
    ];
    let appends = batches.map(|batch| Op::from(append(&batch, None)));
    for op in [create(compacted_settings()).into()]
        .into_iter()
        .chain(appends)
    {
        let entry = Batch {
            format_version: OUTBOXES,
            ..Batch::new(world.clock_ms, vec![op.into()])
        };
        quorate_machine::apply(&mut world.store, &entry.encode_to_vec().into())
            .expect("it is valid");
    }
    world.ok(RaiseVersion {
        to: JOINS,
        voters: 0,
    });
    let queue = QueueSettings {
        max_length: 2,
        ..QueueSettings::default()
    };
    world.ok(CreateQueue {
        name: "dead".into(),
        queue,
        ..CreateQueue::default()
    });
    world.ok(Append {
        queue: "dead".into(),
        ..append(&vec![record("fills", "it"); 2], None)
    });
    let forward = Forward {
        parked: "dead".into(),
        ..Forward::default()
    };
    let settings = Settings {
        order: Order::None.into(),
        ..Settings::default()
    };
    world.ok(CreateSub {
        settings,
        forward,
        ..subscribe("default")
    });
    world.ok(attach(LOG, 1, 1));
    for outcome in [Outcome::Park, Outcome::Park, Outcome::Ack, Outcome::Ack] {
        world.settle_one(world.deliveries()[0], outcome);
    }
    world.advance_and_tick(LAG_MS);
    set_quota(&mut world, 1_500_000);
    world.ok(Purge {
        name: "dead".into(),
        ..Purge::default()
    });
    world.advance_and_tick(TOMBSTONE_MS);
    assert_eq!(
        read::stat(&world.store, "", "dead", "")
            .expect("it exists")
            .length,
        2
    );
}
