//! What counts towards a log's retention, its compaction and its namespace's quota.

use std::assert_matches;

use quorate_machine::command::{
    Batch, CreateQueue, DeleteQueue, OnFull, Outcome, PutNamespace, QueueSettings, Quotas, Retain,
};
use quorate_machine::limits::{
    APPEND_INDEXED_MESSAGES_MAX, APPENDER_BYTES, APPENDER_TTL_MS, APPENDERS_RESERVE_BYTES,
    KV_RESERVE_BYTES, RETAIN_RECHECK_MS, SPARED_NEAR_QUOTA_MS, TOMBSTONES_RESERVE_BYTES,
};
use quorate_machine::reply::Refusal;
use quorate_machine::tables::Table;
use quorate_machine::versions::OUTBOXES;

use super::*;
use crate::bounded_ops::ROWS_MAX;
use crate::common::attach;

const SEGMENT_MS: u64 = 10 * LAG_MS;

pub(super) fn large_record(key: &str) -> [Record; 1] {
    [record(key, &"x".repeat(1000))]
}

pub(super) fn offsets(world: &World) -> Vec<u64> {
    world.records(true).into_iter().map(|it| it.0).collect()
}

pub(super) fn chunk_count(world: &World) -> usize {
    world
        .store
        .rows()
        .filter(|(key, _)| key[0] == Table::Chunk as u8)
        .count()
}

fn with_segment(bytes: u64, retention_bytes: u64) -> LogSettings {
    let config = |(name, value): (&str, u64)| LogConfig {
        name: name.into(),
        value: value.to_string(),
    };
    let configs = [("segment.bytes", bytes), ("segment.ms", SEGMENT_MS)]
        .map(config)
        .into();
    LogSettings {
        configs,
        retention_bytes,
        ..compacted_settings()
    }
}

pub(super) fn set_quota(world: &mut World, bytes: u64) {
    let quotas = Some(Quotas {
        bytes,
        ..Quotas::default()
    });
    world.ok(PutNamespace {
        name: "default".into(),
        revision: 1,
        quotas,
    });
}

#[test]
fn retention_counts_batches_as_they_were_sent() {
    let mut world = World::with_log(LogSettings {
        retention_bytes: 450,
        ..LogSettings::default()
    });
    for _ in 0..8 {
        world.ok(Append {
            sent_bytes: Some(100),
            ..append(&large_record("a"), None)
        });
    }
    assert_eq!(offsets(&world), [3, 4, 5, 6, 7]);
}

#[test]
fn retention_counts_the_records_of_version_6_as_before() {
    let mut world = World::new();
    let ops = [create(LogSettings {
        retention_bytes: 2500,
        ..LogSettings::default()
    })
    .into()];
    let ops = ops
        .into_iter()
        .chain(vec![Op::from(append(&large_record("a"), None)); 4]);
    let entry = Batch {
        format_version: OUTBOXES,
        ..Batch::new(world.clock_ms, ops.map(Into::into).collect())
    };
    quorate_machine::apply(&mut world.store, &entry.encode_to_vec().into()).expect("it is valid");
    for start in [1, 2, 2] {
        world.ok(Append {
            sent_bytes: Some(300),
            ..append(&large_record("a"), None)
        });
        assert_eq!(world.bounds().start, start);
    }
}

#[test]
fn retention_does_not_count_what_compaction_removes_or_still_spares() {
    let mut world = World::with_log(with_segment(1 << 20, 2500));
    world.append(&large_record("quiet"), None);
    for _ in 0..3 {
        (0..5).for_each(|_| _ = world.append(&large_record("busy"), None));
        world.advance_and_tick(SEGMENT_MS);
    }
    assert_eq!(offsets(&world), [0, 15]);
    ["b", "c"]
        .into_iter()
        .for_each(|key| _ = world.append(&large_record(key), None));
    world.advance_and_tick(SEGMENT_MS);
    assert_eq!(offsets(&world), [15, 16, 17]);
}

#[test]
fn compaction_spares_a_segment_by_size_and_by_age() {
    let mut world = World::with_log(with_segment(2000, 0));
    (0..5).for_each(|_| _ = world.append(&large_record("a"), None));
    world.advance_and_tick(SEGMENT_MS - 1);
    assert_eq!(offsets(&world), [2, 3, 4]);
    world.advance_and_tick(1);
    assert_eq!(offsets(&world), [4]);
}

#[test]
fn last_tombstone_stays_until_a_record_follows() {
    let mut world = World::with_log(compacted_settings());
    for (record, left) in [(("a".into(), None), 0), (record("b", "1"), 1)] {
        world.append(&[record], None);
        (0..2).for_each(|_| world.advance_and_tick(TOMBSTONE_MS));
        assert_eq!(offsets(&world), [left]);
    }
}

#[test]
fn event_time_in_the_future_extends_the_retention() {
    let mut world = World::with_log(LogSettings {
        retention_ms: 1000,
        ..LogSettings::default()
    });
    let ahead_ms = 3 * RETAIN_RECHECK_MS;
    world.ok(Append {
        time_ms: Some(world.clock_ms + ahead_ms),
        ..append(&large_record("a"), None)
    });
    world.advance_and_tick(ahead_ms + 999);
    assert_eq!(world.bounds().start, 0);
    world.advance_and_tick(1);
    assert_eq!(world.bounds().start, 1);
}

#[test]
fn producers_count_against_the_quota_until_they_expire_or_their_queue_is_deleted() {
    let mut world = World::with_log(LogSettings::default());
    set_quota(&mut world, 3 * APPENDER_BYTES);
    let by = |producer| {
        append(
            &[record("a", "1")],
            Some(Sequence {
                producer,
                ..Sequence::default()
            }),
        )
    };
    (0..2).for_each(|producer| drop(world.ok(by(producer))));
    assert_matches!(
        world.run(by(2).into()),
        Err(Refusal::QuotaReached { what: "bytes", .. })
    );
    world.advance_and_tick(APPENDER_TTL_MS);
    world.ok(by(2));
    world.ok(DeleteQueue {
        name: LOG.into(),
        ..DeleteQueue::default()
    });
    world.advance_and_tick(0);
    assert_eq!(
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes,
        0
    );
}

#[test]
fn coordinators_have_a_bounded_reserve_and_can_always_finish() {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    set_quota(&mut world, 1);
    let mut fits = |nth: u64, quota_use: QuotaUse| {
        let put = vec![Put {
            key: format!("{nth:04}"),
            value: vec![0; (32 << 10) - 4].into(),
            ..Put::default()
        }];
        world
            .run(
                Transact {
                    put,
                    quota_use: quota_use.into(),
                    ..Transact::default()
                }
                .into(),
            )
            .is_ok()
    };
    assert!(!fits(0, QuotaUse::Normal));
    assert_eq!(
        (0..999).find(|nth| !fits(*nth, QuotaUse::Reserve)),
        Some(KV_RESERVE_BYTES >> 15)
    );
    assert!(fits(999, QuotaUse::Exempt));
}

#[test]
fn largest_batch_for_an_indexed_queue_stays_within_the_bound_of_every_entry() {
    let count = APPEND_INDEXED_MESSAGES_MAX as u64;
    let retain = Retain {
        latest_per_key: true,
        ..Retain::default()
    };
    for queue in [
        QueueSettings {
            retain,
            ..QueueSettings::default()
        },
        QueueSettings {
            max_length: count,
            on_full: OnFull::DropOldest.into(),
            ..QueueSettings::default()
        },
    ] {
        let mut world = World {
            unchecked: true,
            ..World::new()
        };
        world.ok(CreateQueue {
            name: LOG.into(),
            queue,
            ..CreateQueue::default()
        });
        let batch = |keys: std::ops::Range<u64>| {
            append(
                &Vec::from_iter(keys.map(|key| record(&key.to_string(), "v"))),
                None,
            )
        };
        // Give each key its own chunk, so that the next batch replaces a record in every chunk.
        (0..count).for_each(|key| drop(world.ok(batch(key..key + 1))));
        world.ok(batch(0..count));
        assert!(
            world.rows() <= ROWS_MAX,
            "{} rows with {queue:?}",
            world.rows()
        );
        while world.is_due() {
            world.ok(Tick {});
            assert!(
                world.rows() <= ROWS_MAX,
                "{} rows in a tick with {queue:?}",
                world.rows()
            );
        }
        quorate_machine::check::check(&world.store).unwrap();
        assert_eq!(offsets(&world).len() as u64, count);
        assert!(world.run(batch(0..count + 1).into()).is_err());
    }
}

#[test]
fn retention_does_not_count_what_waits_for_the_compaction_lag() {
    let mut world = World::with_log(with_segment(1000, 2500));
    world.append(&large_record("quiet"), None);
    (0..9).for_each(|_| _ = world.append(&large_record("busy"), None));
    world.advance_and_tick(SEGMENT_MS);
    assert_eq!(offsets(&world), [0, 9]);
}

#[test]
fn compaction_spares_little_once_the_largest_batch_would_exceed_the_quota() {
    let configs = vec![LogConfig {
        name: "cleanup.policy".into(),
        value: "compact".into(),
    }];
    let mut world = World::with_log(LogSettings {
        configs,
        ..compacted_settings()
    });
    (0..3).for_each(|_| _ = world.append(&large_record("a"), None));
    world.advance_and_tick(RETAIN_RECHECK_MS);
    assert_eq!(offsets(&world), [0, 1, 2]);
    set_quota(&mut world, 1 << 20);
    world.advance_and_tick(RETAIN_RECHECK_MS);
    assert_eq!(offsets(&world), [2]);

    world.append(&large_record("a"), None);
    world.advance_and_tick(SPARED_NEAR_QUOTA_MS - 1);
    assert_eq!(offsets(&world), [2, 3]);
    world.advance_and_tick(1);
    assert_eq!(offsets(&world), [3]);
}

#[test]
fn compaction_spares_little_once_half_of_the_quota_is_used() {
    let configs = vec![LogConfig {
        name: "cleanup.policy".into(),
        value: "compact".into(),
    }];
    let value = "x".repeat(1 << 20);
    // Both quotas leave space for the largest batch. The log uses more than half of the lower
    // quota, but less than half of the higher one.
    for (quota_mib, kept) in [(41, 20), (39, 19)] {
        let mut world = World::with_log(LogSettings {
            configs: configs.clone(),
            ..compacted_settings()
        });
        (0..20).for_each(|_| _ = world.append(&[record("a", &value)], None));
        set_quota(&mut world, quota_mib << 20);
        world.advance_and_tick(RETAIN_RECHECK_MS);
        assert_eq!(offsets(&world).len(), kept);
    }
}

#[test]
fn transactions_begin_within_a_reserve_and_always_end() {
    let mut world = World {
        unchecked: true,
        ..World::with_log(LogSettings::default())
    };
    set_quota(&mut world, 1);
    let refused = (0..999).find(|producer| {
        world
            .run(mark(*producer, 0, 1, Marker::Begin).into())
            .is_err()
    });
    assert_eq!(refused, Some(APPENDERS_RESERVE_BYTES / APPENDER_BYTES));
    (0..999).for_each(|producer| drop(world.ok(mark(producer, 0, 1, Marker::Abort))));
    assert_eq!(
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes,
        APPENDERS_RESERVE_BYTES
    );
}

#[test]
fn last_aborted_batch_stays_until_a_record_follows() {
    let mut world = World::with_log(compacted_settings());
    world.ok(mark(1, 0, 1, Marker::Begin));
    world.append(
        &large_record("a"),
        Some(Sequence {
            producer: 1,
            is_transactional: true,
            ..Sequence::default()
        }),
    );
    world.ok(mark(1, 0, 1, Marker::Abort));
    for first in [0, 1] {
        world.advance_and_tick(LAG_MS);
        assert_eq!(world.records(false)[0].0, first);
        world.append(&large_record("b"), None);
    }
}

fn with_latest_per_key() -> World {
    let mut world = World::new();
    let retain = Retain {
        latest_per_key: true,
        ..Retain::default()
    };
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    world.ok(CreateQueue {
        name: LOG.into(),
        queue,
        ..CreateQueue::default()
    });
    world
}

#[test]
fn sweep_deletes_the_chunk_of_a_superseded_message_that_was_already_acknowledged() {
    let mut world = World {
        unchecked: true,
        ..with_latest_per_key()
    };
    let records = Vec::from_iter((0..2000).map(|key| record(&key.to_string(), "v")));
    records
        .chunks(1)
        .for_each(|one| drop(world.ok(append(one, None))));
    world.ok(attach(LOG, 1, 1));
    world.settle_one(world.deliveries()[0], Outcome::Ack);
    world.append(&records, None);
    world.advance_and_tick(0);
    assert_eq!(chunk_count(&world), 1);
}

#[test]
fn sweep_gets_through_a_chunk_that_is_larger_than_a_tick() {
    let mut world = with_latest_per_key();
    world.append(&vec![record("k", "v"); 10_000], None);
    (0..30).for_each(|_| drop(world.ok(Tick {})));
    assert!(!world.is_due());
    assert_eq!(chunk_count(&world), 1);
}

#[test]
fn large_batches_supersede_each_other_before_a_tick_has_run() {
    let mut world = with_latest_per_key();
    for count in [5001, 5000, 5000] {
        world.append(
            &Vec::from_iter((0..count).map(|key| record(&key.to_string(), "v"))),
            None,
        );
    }
    world.advance_and_tick(0);
    assert_eq!(
        chunk_count(&world),
        3,
        "a batch has two chunks, and the first keeps one for its last key"
    );
}

#[test]
fn replaced_message_stays_in_range() {
    let mut world = with_latest_per_key();
    (0..3).for_each(|_| _ = world.append(&large_record("a"), None));
    assert_eq!(world.bounds().start, 0);
    assert_eq!(offsets(&world), [2]);
}

#[test]
fn compaction_frees_replaced_messages_that_have_ids_delays_and_expiries() {
    let mut world = World::with_log(compacted_settings());
    let message = |number: u64| Message {
        key: "k".into(),
        id: number.to_string(),
        body: vec![0; 1000].into(),
        delay_ms: 5 * LAG_MS,
        ttl_ms: LAG_MS + number,
        ..Message::default()
    };
    let publish = |numbers: std::ops::Range<u64>| {
        let (lengths, messages) = Publish::pack(&Vec::from_iter(
            numbers.map(|it| message(it).encode_to_vec()),
        ));
        let attributes = quorate_machine::message::attributes(&message(0));
        Publish {
            queue: LOG.into(),
            lengths,
            messages,
            attributes,
            ..Publish::default()
        }
    };
    world.ok(publish(0..10));
    world.advance_and_tick(LAG_MS);
    assert_eq!(
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes
            / 1000,
        1
    );

    world.ok(subscribe("default"));
    world.ok(publish(9..10));
    let stat = |world: &World| read::stat(&world.store, "", LOG, "").expect("it exists");
    assert_eq!(stat(&world).delayed, 1, "it keeps its delay, and its id");
    world.advance_and_tick(6 * LAG_MS);
    assert_eq!(stat(&world).length, 0);
}

#[test]
fn unprocessed_messages_beyond_a_count_limit_stay_in_range() {
    let mut world = World::new();
    let retain = Retain {
        latest_per_key: true,
        until_done: true,
        count: 1,
        ..Retain::default()
    };
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    world.ok(CreateQueue {
        name: LOG.into(),
        queue,
        ..CreateQueue::default()
    });
    for key in ["a", "b", "c"] {
        world.append(&large_record(key), None);
    }
    assert_eq!(offsets(&world), [0, 1, 2]);
}

#[test]
fn compaction_frees_a_large_record_among_small_ones() {
    let mut world = World::with_log(compacted_settings());
    world.append(
        &[[record("a", "1")], large_record("big"), [record("b", "1")]].concat(),
        None,
    );
    world.append(&[record("big", "small now")], None);
    world.advance_and_tick(LAG_MS);
    assert_eq!(offsets(&world), [0, 2, 3]);
    assert!(
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes
            < 1000
    );
}

#[test]
fn large_record_that_version_6_has_only_marked_is_freed_by_the_upgrade() {
    let mut world = World::new();
    let mixed = [[record("a", "1")], large_record("big"), [record("b", "1")]].concat();
    let appends = [
        append(&mixed, None),
        append(&[record("big", "small now")], None),
    ]
    .map(Op::from);
    let tick = Op::Tick(quorate_machine::command::Tick {});
    for op in [create(compacted_settings()).into()]
        .into_iter()
        .chain(appends)
        .chain([tick])
    {
        world.clock_ms += LAG_MS;
        let entry = Batch {
            format_version: OUTBOXES,
            ..Batch::new(world.clock_ms, vec![op.into()])
        };
        quorate_machine::apply(&mut world.store, &entry.encode_to_vec().into())
            .expect("it is valid");
    }
    let bytes = |world: &World| {
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes
    };
    assert_eq!(offsets(&world), [0, 2, 3]);
    assert!(bytes(&world) > 1000);
    world.ok(quorate_machine::command::RaiseVersion {
        to: quorate_machine::versions::JOINS,
        voters: 0,
    });
    world.advance_and_tick(0);
    assert!(bytes(&world) < 1000);
}

#[test]
fn tombstones_shrink_a_compacted_log_at_the_quota_within_a_reserve() {
    let mut world = World::with_log(compacted_settings());
    ["a", "b"]
        .into_iter()
        .for_each(|key| _ = world.append(&large_record(key), None));
    set_quota(&mut world, 1500);
    let is_refused = |world: &mut World, records: &[Record]| {
        let refusal = world.run(append(records, None).into()).err();
        refusal
            == Some(Refusal::QuotaReached {
                what: "bytes",
                limit: 1500,
            })
    };
    assert!(is_refused(
        &mut world,
        &[("a".into(), None), record("b", "")]
    ));
    assert!(is_refused(
        &mut world,
        &vec![("k".repeat(1000), None); TOMBSTONES_RESERVE_BYTES as usize / 1000]
    ));

    world.append(
        &[("a".into(), None)],
        Some(Sequence {
            producer: 1,
            ..Sequence::default()
        }),
    );
    world.advance_and_tick(LAG_MS);
    assert!(!is_refused(&mut world, &[record("c", "fits")]));
}
