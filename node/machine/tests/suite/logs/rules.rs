//! Examples of the rules for log queues.

use std::assert_matches;

use quorate_machine::command::{
    Append, BeginEpoch, CreateQueue, DeleteQueue, LogSettings, Marker, QueueSettings, Sequence,
    Start, UpdateQueue,
};
use quorate_machine::limits::{APPENDER_TTL_MS, LOST_OFFSETS_MS};
use quorate_machine::read::{self, ReadError, Wanted};
use quorate_machine::reply::{Appended, Refusal, Reply};
use quorate_machine::tables::Table;

use super::{
    LAG_MS, LOG, PARTITION, append, compacted_settings, create, mark, record, subscribe, trim,
};
use crate::common::World;

fn stored_offset(appended: Appended) -> u64 {
    let Appended::Stored { offset, .. } = appended else {
        panic!("{appended:?}")
    };
    offset
}

fn stored_bytes(world: &World) -> u64 {
    read::namespace(&world.store, "default")
        .expect("it exists")
        .bytes
}

#[test]
fn recreated_log_starts_at_offset_0_and_leaves_no_rows_behind() {
    let mut world = World::with_log(compacted_settings());
    for _ in 0..2 {
        assert_eq!(
            stored_offset(world.append(&[record("a", "1")], Some(Sequence::default()))),
            0
        );
        world.advance_and_tick(LAG_MS);
        world.ok(DeleteQueue {
            name: LOG.into(),
            ..DeleteQueue::default()
        });
        world.advance_and_tick(APPENDER_TTL_MS);
        assert!(
            world
                .store
                .rows()
                .all(|(key, _)| ![Table::Log as u8, Table::Deadline as u8].contains(&key[0]))
        );
        world.ok(BeginEpoch { numbers_from: 5000 });
        world.ok(create(compacted_settings()));
    }
}

#[test]
fn log_created_soon_after_a_data_loss_does_not_reuse_offsets() {
    for (age_ms, is_skipped) in [(LOST_OFFSETS_MS - 1, true), (LOST_OFFSETS_MS, false)] {
        let mut world = World::new();
        world.advance_and_tick(1 << 40);
        let numbers_from =
            read::numbers_after_loss(&world.store, world.clock_ms).expect("it is read");
        world.ok(BeginEpoch { numbers_from });
        world.advance(age_ms).ok(create(compacted_settings()));
        let first = if is_skipped { numbers_from - 1 } else { 0 };
        assert_eq!([world.bounds().start, world.bounds().end], [0; 2]);
        assert_eq!(
            stored_offset(world.append(&[record("a", "1"), record("b", "1")], None)),
            first
        );

        assert_eq!(world.bounds().start, 0);
        let stale = read::Wanted {
            offset: 1,
            bytes_max: 100,
            ..read::Wanted::default()
        };
        let found =
            read::records(&world.store, PARTITION, LOG, stale).expect("nothing was deleted");
        assert_eq!(found.stretches[0].offset, first.max(1));
        world.ok(super::trim(first + 2));
        assert!(read::records(&world.store, PARTITION, LOG, stale).is_err());
    }
}

#[test]
fn ordinary_queue_that_is_created_again_after_a_data_loss_does_not_reuse_offsets() {
    let mut world = World::new();
    world.advance_and_tick(1 << 40);
    let numbers_from = read::numbers_after_loss(&world.store, world.clock_ms).expect("it is read");
    world.ok(BeginEpoch { numbers_from });
    for first in [numbers_from - 1, numbers_from] {
        world.ok(CreateQueue {
            name: LOG.into(),
            ..CreateQueue::default()
        });
        assert_eq!(
            stored_offset(world.append(&[record("a", "1")], None)),
            first
        );
        assert_eq!(world.bounds().start, 0);
        world.ok(DeleteQueue {
            name: LOG.into(),
            ..DeleteQueue::default()
        });
    }
}

#[test]
fn offset_of_a_caught_up_consumer_stays_in_range_before_a_gap() {
    let mut world = World::with_log(LogSettings::default());
    world.append(&[record("a", "read")], None);
    world.ok(BeginEpoch { numbers_from: 5001 });
    world.append(&[record("a", "unread")], None);
    assert_eq!(world.ok(trim(5000)), Reply::Sought { position: 1 });
    assert_eq!(world.bounds().start, 1);
    assert_eq!(world.records(true), [(5000, record("a", "unread"))]);
}

#[test]
fn producer_sequence_number_wraps_around_and_idle_producer_state_expires() {
    let mut world = World::with_log(LogSettings::default());
    let two = [record("a", "1"), record("a", "2")];
    let at = |first| {
        Some(Sequence {
            first,
            ..Sequence::default()
        })
    };
    assert_eq!(stored_offset(world.append(&two, at(i32::MAX as u32))), 0);
    assert_eq!(world.append(&two, at(0)), Appended::OutOfOrder);
    assert_eq!(stored_offset(world.append(&two, at(1))), 2);
    world.advance_and_tick(APPENDER_TTL_MS);
    assert_eq!(
        read::appenders(&world.store, PARTITION, LOG, None).expect("it exists"),
        []
    );
    assert_eq!(
        world.append(
            &two,
            Some(Sequence {
                first: 9,
                follows: true,
                ..Sequence::default()
            })
        ),
        Appended::OutOfOrder
    );
    assert_eq!(stored_offset(world.append(&two, at(9))), 4);
}

#[test]
fn compaction_frees_superseded_messages_even_if_their_batch_still_has_a_live_message() {
    let mut world = World::with_log(compacted_settings());
    let large = "x".repeat(1000);
    world.append(
        &[
            record("a", &large),
            record("kept", "1"),
            record("b", &large),
            record("c", &large),
        ],
        None,
    );
    world.append(
        &[record("a", "2"), record("b", "2"), record("c", "2")],
        None,
    );
    world.advance_and_tick(LAG_MS - 1);
    assert!(stored_bytes(&world) > 3000 && world.records(true).len() == 7);
    world.advance_and_tick(1);
    assert!(stored_bytes(&world) < 100);
    assert_eq!(
        Vec::from_iter(world.records(true).into_iter().map(|it| it.0)),
        [1, 4, 5, 6]
    );
    world.ok(subscribe("late"));
    assert_eq!(
        read::stat(&world.store, "", LOG, "late")
            .expect("it exists")
            .length,
        4
    );
    let keyless = Append {
        lacks_keys: true,
        ..append(&[record("", "1")], None)
    };
    assert_matches!(
        world.run(keyless.into()),
        Err(Refusal::Invalid { field: "key", .. })
    );
}

#[test]
fn retention_and_trimming_advance_the_log_start_offset() {
    let mut world = World::with_log(LogSettings {
        retention_ms: 5000,
        ..LogSettings::default()
    });
    world.append(&[record("a", "1"), record("b", "2")], None);
    world.advance_and_tick(5000);
    assert_eq!((world.bounds().start, stored_bytes(&world)), (2, 0));
    world.append(&[record("c", "3"), record("d", "4")], None);
    world.ok(subscribe("workers"));
    world.ok(trim(3));
    assert_eq!(world.records(true), [(3, record("d", "4"))]);
    let native = read::messages(&world.store, "", LOG, &Start::default(), 10).expect("it exists");
    assert_eq!(
        (
            native.messages.len(),
            read::stat(&world.store, "", LOG, "workers")
                .expect("it")
                .length
        ),
        (1, 2)
    );
    for offset in [2, 5] {
        let read = read::records(
            &world.store,
            PARTITION,
            LOG,
            Wanted {
                offset,
                ..Wanted::default()
            },
        );
        assert_matches!(
            read,
            Err(ReadError::Refused(Refusal::OutOfRange {
                first: 3,
                next: 4,
                ..
            }))
        );
    }
    assert_matches!(world.run(trim(5).into()), Err(Refusal::OutOfRange { .. }));
    let forgetful = UpdateQueue {
        name: LOG.into(),
        queue: QueueSettings::default(),
        ..UpdateQueue::default()
    };
    assert_matches!(
        world.run(forgetful.into()),
        Err(Refusal::Invalid {
            field: "retain",
            ..
        })
    );
}

#[test]
fn offset_lookup_by_time_finds_the_first_batch_at_or_after_the_timestamp() {
    let mut world = World::with_log(LogSettings::default());
    for time_ms in [100, 300, 200, 400] {
        world.ok(Append {
            time_ms: Some(time_ms),
            ..append(&[record("a", "1")], None)
        });
    }
    let found = [0, 100, 101, 250, 301, 401]
        .map(|time| read::offset_at(&world.store, PARTITION, LOG, time).ok());
    assert_eq!(found, [0, 0, 1, 1, 3, 4].map(Some));
}

#[test]
fn late_markers_of_a_finished_transaction_are_ignored() {
    let mut world = World::with_log(LogSettings::default());
    let batch = |first| {
        Some(Sequence {
            first,
            is_transactional: true,
            ..Sequence::default()
        })
    };
    world.ok(mark(0, 0, 1, Marker::Abort));
    world.ok(mark(0, 0, 1, Marker::Begin));
    assert_eq!(
        world.append(&[record("a", "1")], batch(0)),
        Appended::NotInTransaction
    );
    world.ok(mark(0, 0, 2, Marker::Begin));
    world.append(&[record("a", "2")], batch(0));
    world.ok(mark(0, 0, 1, Marker::Commit));
    assert_eq!((world.bounds().stable, world.bounds().end), (0, 1));
    // A coordinator that has lost data does not know about the open transaction.
    world.ok(mark(0, 0, 3, Marker::Commit));
    assert_eq!((world.bounds().stable, world.records(true)), (1, vec![]));
}
