//! Tests that the Raft log recovers from torn writes and detects missing ones. Each scenario must
//! pass normally, and fail when a deliberate recovery bug is enabled. Random simulations rarely
//! find these bugs.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use libtest_mimic::Trial;
use quorate_simpoint::{Applied, Bug, Component, Probe};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::log::{Kind, Log, LogId, LogOptions, Record, SegmentSize};
use quorate_storage::{DataDir, Error, disk};

use crate::child::test;

const SEGMENT_BYTES: u64 = 256 << 10;
const BLOCK: usize = 4096;

/// A test scenario. Returns whether the log was recovered correctly.
type Scenario = fn(&Path) -> bool;

pub const SCENARIOS: [(Bug, Scenario); 4] = [
    (Bug::CutAtDamage, a_missing_batch_is_corruption),
    (Bug::TornTailBelieved, a_torn_batch_is_discarded),
    (Bug::TornTailKept, |dir| {
        the_log_goes_on_after_a_torn_batch(dir, 100)
    }),
    (Bug::TornBatchStays, |dir| {
        the_log_goes_on_after_a_torn_batch(dir, 200_000)
    }),
];

pub fn tests() -> Vec<Trial> {
    let trial = |(bug, scenario): (Bug, Scenario)| {
        test(
            format!(
                "torn::log_recovery_is_correct_except_with_injected_bug_{}",
                bug.name()
            ),
            move || {
                let is_right = || scenario(tempfile::tempdir().expect("a directory").path());
                assert!(is_right(), "without the bug");
                let _scope = quorate_simpoint::install(Rc::new(Planted(bug)));
                assert!(!is_right(), "the bug is not caught");
            },
        )
    };
    SCENARIOS.map(trial).into()
}

fn a_missing_batch_is_corruption(dir: &Path) -> bool {
    open_and_append(dir, &[record(0, 500), record(1, 500), record(2, 500)]).expect("a new log");
    edit_first_segment(dir, |bytes| {
        let start = payload_offset(bytes, 1) / BLOCK * BLOCK;
        bytes[start..start + BLOCK].fill(0);
    });
    matches!(open_and_append(dir, &[]), Err(Error::Corrupt { .. }))
}

fn a_torn_batch_is_discarded(dir: &Path) -> bool {
    tear_second_batch(dir);
    open_and_append(dir, &[]).is_ok_and(|found| found == [record(0, 100_000)])
}

/// Whether the log accepts and recovers new records after a torn batch. If `next_bytes` is large,
/// the next batch goes to another segment.
fn the_log_goes_on_after_a_torn_batch(dir: &Path, next_bytes: usize) -> bool {
    tear_second_batch(dir);
    let went_on = open_and_append(dir, &[record(1, next_bytes)]).is_ok();
    // Simulate a second crash, before the first segment's summary is written.
    edit_first_segment(dir, |bytes| {
        bytes[SEGMENT_BYTES as usize - BLOCK..SEGMENT_BYTES as usize].fill(0)
    });
    went_on
        && open_and_append(dir, &[])
            .is_ok_and(|found| found == [record(0, 100_000), record(1, next_bytes)])
}

fn tear_second_batch(dir: &Path) {
    open_and_append(dir, &[record(0, 100_000), record(1, 9000)]).expect("a new log");
    edit_first_segment(dir, |bytes| bytes[payload_offset(bytes, 1) + 5000] = 0);
}

fn record(index: u64, bytes: usize) -> Record {
    let payload = vec![index as u8 + 1; bytes].into();
    Record {
        id: LogId {
            term: 1,
            node: 1,
            index,
        },
        kind: Kind::Commands,
        payload,
    }
}

/// Where the payload of a [`record`] begins.
fn payload_offset(bytes: &[u8], index: u8) -> usize {
    bytes
        .windows(100)
        .position(|here| here == [index + 1; 100])
        .expect("the record is in the segment")
}

fn edit_first_segment(dir: &Path, change: impl FnOnce(&mut [u8])) {
    let file = dir.join("log/segment-1");
    let mut bytes = fs::read(&file).expect("the first segment");
    change(&mut bytes);
    fs::write(&file, bytes).expect("it can be written");
}

/// Opens the log, appends each record as a batch, and crashes. Returns the records that the log
/// held when it was opened.
fn open_and_append(dir: &Path, appends: &[Record]) -> Result<Vec<Record>, Error> {
    let dir = DataDir::open(dir)?;
    if dir.identity().is_none() {
        dir.create(Identity {
            format_version: FORMAT,
            cluster_id: [1; 16],
            node_id: 1,
            name: "n1".into(),
            incarnation: [2; 16],
            joined_at: 0,
            voted: false,
        })?;
    }
    let segment = SegmentSize {
        min_bytes: SEGMENT_BYTES,
        max_bytes: SEGMENT_BYTES,
    };
    let runner: Arc<dyn disk::DiskRunner> = Arc::new(disk::Inline);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let log = Log::open(
            &dir,
            0,
            LogOptions {
                segment,
                ..LogOptions::default()
            },
            &runner,
        )?;
        let found = log.read(0, u64::MAX, u64::MAX)?;
        for record in appends {
            log.append(vec![record.clone()], Box::new(drop))?;
            log.wait_durable(record.id.index).await?;
        }
        Ok(found)
    })
}

/// A probe that enables one deliberate bug and no other hooks.
struct Planted(Bug);

impl Probe for Planted {
    fn planted(&self, bug: Bug) -> bool {
        bug == self.0
    }

    fn buggify(&self, _: &'static str) -> bool {
        false
    }

    fn local_clock_ms(&self) -> u64 {
        0
    }

    fn applied(&self, _: Applied<'_>) {}

    fn touched(&self, _: u64, _: usize) {}

    fn rows_touched(&self) -> u64 {
        0
    }

    fn spend(&self) -> Duration {
        Duration::ZERO
    }

    fn holds(&self, _: Component, _: u64) -> u64 {
        0
    }

    fn lets_go(&self, _: Component, _: u64, _: u64) {}
}
