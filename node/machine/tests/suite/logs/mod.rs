//! Tests of log queues: appends by sequence, transactions, retention and compaction.

mod limits;
mod model;
mod parked;
mod rules;
mod workers;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Append, Compaction, CreateLog, CreateSub, LogConfig, LogSettings, Mark, Marker, Op, Publish,
    Put, QuotaUse, Sequence, Tick, Transact, TrimLog, UpdateLog,
};
use quorate_machine::limits::{APPEND_MESSAGES_MAX, SUBSCRIPTIONS_MAX};
use quorate_machine::message::{Message, RecordFields};
use quorate_machine::read::{self, LogBounds, Wanted};
use quorate_machine::reply::{Appended, Reply};

use crate::common::World;

const PARTITION: &str = "default@0";
const LOG: &str = "events";
const LAG_MS: u64 = 1000;
const TOMBSTONE_MS: u64 = 50_000;

/// A key, and a value or a tombstone.
type Record = (String, Option<String>);

fn record(key: &str, value: &str) -> Record {
    (key.into(), Some(value.into()))
}

fn compacted_settings() -> LogSettings {
    let compaction = Some(Compaction {
        lag_ms: LAG_MS,
        tombstone_ms: TOMBSTONE_MS,
    });
    LogSettings {
        compaction,
        ..LogSettings::default()
    }
}

fn create(settings: LogSettings) -> CreateLog {
    CreateLog {
        name: LOG.into(),
        partitions: 1,
        settings,
        ..CreateLog::default()
    }
}

fn update(settings: LogSettings) -> UpdateLog {
    UpdateLog {
        name: LOG.into(),
        settings,
        ..UpdateLog::default()
    }
}

fn append(records: &[Record], sequence: Option<Sequence>) -> Append {
    let encode = |(key, value): &Record| {
        let key = key.clone().into();
        let body = value.clone().unwrap_or_default().into();
        let fields = RecordFields {
            has_null_body: value.is_none(),
            ..RecordFields::default()
        };
        [
            Message {
                key,
                body,
                ..Message::default()
            }
            .encode_to_vec(),
            fields.encode_to_vec(),
        ]
        .concat()
    };
    let (lengths, messages) = Publish::pack(&Vec::from_iter(records.iter().map(encode)));
    let namespace = PARTITION.into();
    let queue = LOG.into();
    Append {
        namespace,
        queue,
        lengths,
        messages,
        has_keys: true,
        sequence,
        ..Append::default()
    }
}

fn mark(producer: u64, epoch: u32, serial: u64, marker: Marker) -> Mark {
    let namespace = PARTITION.into();
    let queue = LOG.into();
    let marker = marker.into();
    Mark {
        namespace,
        queue,
        producer,
        epoch,
        serial,
        marker,
        owner: 0,
    }
}

fn trim(offset: u64) -> TrimLog {
    TrimLog {
        namespace: PARTITION.into(),
        queue: LOG.into(),
        offset: Some(offset),
    }
}

fn subscribe(name: &str) -> CreateSub {
    CreateSub {
        queue: LOG.into(),
        name: name.into(),
        ..CreateSub::default()
    }
}

fn decode(encoded: Bytes) -> Record {
    let message = Message::decode(encoded.clone()).expect("a message");
    let fields = RecordFields::of(encoded);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        text(&message.key),
        (!fields.has_null_body).then(|| text(&message.body)),
    )
}

impl World {
    fn with_log(settings: LogSettings) -> Self {
        let mut world = Self::new();
        world.ok(create(settings));
        world
    }

    #[track_caller]
    fn ok(&mut self, op: impl Into<Op>) -> Reply {
        self.run(op.into()).expect("it is accepted")
    }

    #[track_caller]
    fn append(&mut self, records: &[Record], sequence: Option<Sequence>) -> Appended {
        let Reply::Appended(appended) = self.ok(append(records, sequence)) else {
            panic!("another reply")
        };
        appended
    }

    fn bounds(&self) -> LogBounds {
        read::log(&self.store, PARTITION, LOG)
            .expect("it exists")
            .bounds
    }

    /// Advances the clock, and ticks until nothing is due.
    fn advance_and_tick(&mut self, ms: u64) {
        self.advance(ms).ok(Tick {});
        while self.is_due() {
            self.ok(Tick {});
        }
    }

    /// Reads the whole log in small parts.
    fn records(&self, is_committed: bool) -> Vec<(u64, Record)> {
        let mut found = Vec::new();
        let mut offset = self.bounds().start;
        loop {
            let wanted = Wanted {
                offset,
                bytes_max: 30,
                needs_one: true,
                is_committed,
                from_time_ms: 0,
            };
            let part = read::records(&self.store, PARTITION, LOG, wanted).expect("it is in range");
            for mut stretch in part.stretches {
                let each = stretch
                    .lengths
                    .iter()
                    .map(|length| decode(stretch.messages.split_to(*length as usize)));
                found.extend((stretch.offset..).zip(each));
            }
            if std::mem::replace(&mut offset, part.next) == part.next {
                return found;
            }
        }
    }
}

/// Sample log queue commands, for the golden files and the mutation tests.
pub fn sample_ops() -> Vec<Op> {
    let sequence = Sequence {
        producer: 7,
        owner: 9,
        epoch: 1,
        is_transactional: true,
        ..Sequence::default()
    };
    let configs = vec![LogConfig {
        name: "cleanup.policy".into(),
        value: "compact".into(),
    }];
    vec![
        create(LogSettings {
            retention_ms: 1 << 30,
            retention_bytes: 1 << 30,
            ..LogSettings::default()
        })
        .into(),
        update(LogSettings {
            configs,
            ..compacted_settings()
        })
        .into(),
        Append {
            time_ms: Some(5),
            ..append(&[record("a", "1"), ("b".into(), None)], None)
        }
        .into(),
        Mark {
            owner: 9,
            ..mark(7, 1, 1, Marker::Begin)
        }
        .into(),
        append(&[record("a", "2")], Some(sequence)).into(),
        Mark {
            owner: 9,
            ..mark(7, 1, 1, Marker::Abort)
        }
        .into(),
        trim(1).into(),
    ]
}

/// Sample log queue commands with the fields added in format version 7. Apply them after
/// [`sample_ops`].
pub fn version_7_sample_ops() -> Vec<Op> {
    let write = |key: &str, quota_use: QuotaUse| {
        let put = vec![Put {
            key: key.into(),
            value: "1".into(),
            ..Put::default()
        }];
        Transact {
            put,
            quota_use: quota_use.into(),
            ..Transact::default()
        }
    };
    vec![
        Append {
            sent_bytes: Some(20),
            ..append(&[record("c", &"3".repeat(40))], None)
        }
        .into(),
        CreateSub {
            is_share_group: true,
            ..subscribe("shared")
        }
        .into(),
        write("$kafka/reserved", QuotaUse::Reserve).into(),
        write("$kafka/exempt", QuotaUse::Exempt).into(),
    ]
}

/// Applies the worst case of each log queue operation, and calls `each` with its name and the
/// number of rows that it touched.
pub fn apply_largest(mut each: impl FnMut(&'static str, u64)) {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    let mut run = |world: &mut World, op: Op| {
        let name = op.name();
        world.ok(op);
        each(name, world.rows());
        while world.is_due() {
            world.ok(Tick {});
            each("Tick", world.rows());
        }
    };
    run(&mut world, create(compacted_settings()).into());
    for step in [1, 2] {
        let keys = (0..APPEND_MESSAGES_MAX).step_by(step);
        run(
            &mut world,
            append(
                &Vec::from_iter(keys.map(|key| record(&key.to_string(), "v"))),
                None,
            )
            .into(),
        );
        run(world.advance(LAG_MS), Tick {}.into());
    }
    run(
        &mut world,
        update(LogSettings {
            retention_bytes: 200_000,
            ..compacted_settings()
        })
        .into(),
    );
    let end = world.bounds().end;
    run(&mut world, trim(end).into());
    (0..SUBSCRIPTIONS_MAX).for_each(|number| drop(world.ok(subscribe(&format!("s{number}")))));
    run(&mut world, mark(1, 0, 1, Marker::Begin).into());
    let sequence = Sequence {
        producer: 1,
        is_transactional: true,
        ..Sequence::default()
    };
    run(
        &mut world,
        append(&vec![record("k", "v"); APPEND_MESSAGES_MAX], Some(sequence)).into(),
    );
    run(&mut world, mark(1, 0, 1, Marker::Commit).into());
}
