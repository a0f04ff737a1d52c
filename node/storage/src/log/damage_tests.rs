//! Tests that a torn final write is discarded, and that any other damage is reported as corruption.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use proptest::prelude::*;

use super::segment::BLOCK;
use super::*;
use crate::testing::{member, record, runner, runtime, wait_until_closed};

const ALL: u64 = u64::MAX;
/// The offset of the first record's payload within a batch.
const PAYLOAD: usize = batch::BATCH_HEADER_BYTES + head::BYTES + record::HEADER_BYTES;

fn options() -> LogOptions {
    let segment = SegmentSize {
        min_bytes: 256 << 10,
        max_bytes: 256 << 10,
    };
    LogOptions {
        segment,
        ..LogOptions::default()
    }
}

/// A log with one batch per append, starting in block 1; block 0 holds the log's initial batch.
/// Closing the log adds one more batch.
struct Written {
    tmp: tempfile::TempDir,
    file: PathBuf,
    bytes: Vec<u8>,
}

impl Written {
    fn new(appends: &[Vec<Record>], close: bool) -> Written {
        let tmp = tempfile::tempdir().unwrap();
        runtime().block_on(async {
            let log = Log::open(&member(tmp.path()), 0, options(), &runner(false)).unwrap();
            for records in appends {
                log.append(records.clone(), Box::new(|result| result.unwrap()))
                    .unwrap();
                log.wait_durable(records.last().unwrap().id.index)
                    .await
                    .unwrap();
            }
            if close {
                log.close().await;
            }
        });
        let file = tmp.path().join("log/segment-1");
        let bytes = fs::read(&file).unwrap();
        Written { tmp, file, bytes }
    }

    /// Replaces the segment file with `bytes`, reopens the log and reads all records.
    fn reopen_with(&self, bytes: &[u8]) -> Result<Vec<Record>, Error> {
        fs::write(&self.file, bytes).unwrap();
        runtime().block_on(async {
            let log = Log::open(&member(self.tmp.path()), 0, options(), &runner(false))?;
            log.read(0, ALL, ALL)
        })
    }
}

fn single_record_batches(count: u64, bytes: usize) -> Vec<Vec<Record>> {
    (0..count)
        .map(|index| vec![record(1, index, bytes)])
        .collect()
}

fn block(number: usize) -> std::ops::Range<usize> {
    number * BLOCK as usize..(number + 1) * BLOCK as usize
}

#[test]
fn corruption_returns_an_error_instead_of_wrong_data() {
    let log = Written::new(&single_record_batches(20, 500), true);
    assert_eq!(log.reopen_with(&log.bytes).unwrap().len(), 20);
    type Damage = fn(&mut Vec<u8>);
    let cases: [(&str, Damage); 8] = [
        ("a flipped bit of a payload", |bytes| {
            bytes[block(10).start + PAYLOAD + 9] ^= 4
        }),
        ("a flipped bit of a header", |bytes| {
            bytes[block(10).start + PAYLOAD - 9] ^= 4
        }),
        ("a batch in another place", |bytes| {
            bytes.copy_within(block(9), block(10).start)
        }),
        ("a missing batch", |bytes| bytes[block(10)].fill(0)),
        ("a missing last record", |bytes| bytes[block(20)].fill(0)),
        ("a missing beginning", |bytes| bytes[block(0)].fill(0)),
        ("a shorter file", |bytes| {
            bytes.truncate(bytes.len() - BLOCK as usize)
        }),
        ("a file of half a block", |bytes| bytes.truncate(2000)),
    ];
    for (what, damage) in cases {
        let mut bytes = log.bytes.clone();
        damage(&mut bytes);
        let found = log.reopen_with(&bytes);
        assert_matches!(found, Err(Error::Corrupt { .. }), "{what}: {found:?}");
    }
    let mut nothing = log.bytes.clone();
    let end = nothing.len() - BLOCK as usize;
    nothing[..end].fill(0);
    assert_matches!(log.reopen_with(&nothing), Err(Error::Amnesia { .. }));
}

/// A lost range may be a hole in a sparse file. Recovery must find the valid batches beyond it.
#[test]
fn log_with_a_sparse_hole_before_later_batches_is_reported_as_corrupt() {
    let log = Written::new(&single_record_batches(20, 500), true);
    let sparse = fs::File::create(&log.file).unwrap();
    for number in (0..10).chain([21, 64]) {
        sparse
            .write_all_at(&log.bytes[block(number)], block(number).start as u64)
            .unwrap();
    }
    let opened = Log::open(&member(log.tmp.path()), 0, options(), &runner(true));
    assert_matches!(opened.map(drop), Err(Error::Corrupt { .. }));
}

/// Corrupts each used byte of the last three batches in turn.
#[test]
fn single_corrupt_byte_loses_at_most_the_in_flight_write() {
    let appends = single_record_batches(5, 40);
    let log = Written::new(&appends, false);
    let all: Vec<Record> = appends.concat();
    let used = PAYLOAD + 40;
    for number in [3, 4, 5] {
        for at in (0..used).chain([used, BLOCK as usize - 1]) {
            let mut bytes = log.bytes.clone();
            bytes[block(number).start + at] ^= 0x10;
            let found = log.reopen_with(&bytes);
            match (at >= used, number) {
                // The padding between batches is ignored.
                (true, _) => assert_eq!(found.unwrap(), all),
                (false, 5) => assert_eq!(found.unwrap(), all[..4], "byte {at} of the last batch"),
                _ => assert!(
                    matches!(found, Err(Error::Corrupt { .. })),
                    "byte {at} of {number}: {found:?}"
                ),
            }
        }
    }
}

/// The first batch after recovery may go to a different segment, so it does not always overwrite
/// the torn batch.
#[test]
fn torn_batch_does_not_reappear_after_later_appends() {
    let mut wrong = Vec::new();
    for (torn, next) in [
        (9000, 200_000),
        (200_000, 100),
        (200_000, 200_000),
        (200_000, 300_000),
    ] {
        let all = [record(1, 0, 100_000), record(2, 1, next)];
        let log = Written::new(&[vec![all[0].clone()], vec![record(1, 1, torn)]], false);
        let file = log.tmp.path().join(if torn == 9000 {
            "log/segment-1"
        } else {
            "log/segment-2"
        });
        let mut bytes = fs::read(&file).unwrap();
        let payload = bytes
            .windows(100)
            .position(|here| here == [1; 100])
            .unwrap();
        bytes[payload + 5000] = 0;
        fs::write(&file, bytes).unwrap();
        // Files are reused, so their names do not imply their order.
        fs::rename(
            log.tmp.path().join("log/segment-2"),
            log.tmp.path().join("log/segment-9"),
        )
        .unwrap();
        runtime().block_on(async {
            let opened = Log::open(&member(log.tmp.path()), 0, options(), &runner(false)).unwrap();
            opened
                .append(vec![all[1].clone()], Box::new(|result| result.unwrap()))
                .unwrap();
            opened.wait_durable(1).await.unwrap();
        });
        // Simulate a second crash before the first segment's summary was written.
        let mut bytes = fs::read(&log.file).unwrap();
        bytes[block(63)].fill(0);
        match log.reopen_with(&bytes) {
            Ok(found) if found == all => {}
            found => wrong.push((torn, next, found.map(|found| found.len()))),
        }
    }
    assert_eq!(wrong, []);
}

/// Appending after a torn batch leaves a valid log.
#[test]
fn appends_after_recovery_overwrite_a_torn_write() {
    let log = Written::new(
        &[
            single_record_batches(3, 40),
            vec![vec![record(1, 3, 9000), record(1, 4, 9000)]],
        ]
        .concat(),
        false,
    );
    let mut bytes = log.bytes.clone();
    bytes[block(5)].fill(0);
    assert_eq!(log.reopen_with(&bytes).unwrap().len(), 3);
    runtime().block_on(async {
        for index in 3..6 {
            let opened = Log::open(&member(log.tmp.path()), 0, options(), &runner(false)).unwrap();
            assert_eq!(opened.read(0, ALL, ALL).unwrap().len() as u64, index);
            opened
                .append(
                    vec![record(2, index, 100)],
                    Box::new(|result| result.unwrap()),
                )
                .unwrap();
            opened.wait_durable(index).await.unwrap();
            if index == 4 {
                opened.close().await;
            } else {
                drop(opened);
            }
            wait_until_closed(&log.tmp.path().join("log")).await;
        }
    });
}

#[test]
fn corrupt_vote_is_not_mistaken_for_a_torn_write() {
    let tmp = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let log = Log::open(&member(tmp.path()), 0, options(), &runner(false)).unwrap();
        log.save_vote(Vote {
            term: 7,
            node: 2,
            committed: false,
        })
        .await
        .unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    });
    let file = tmp.path().join("log/segment-1");
    let mut bytes = fs::read(&file).unwrap();
    bytes[block(1).start + 100] ^= 1;
    fs::write(&file, bytes).unwrap();
    let opened = Log::open(&member(tmp.path()), 0, options(), &runner(false));
    assert_matches!(opened.map(drop), Err(Error::Corrupt { .. }));
}

proptest! {
    /// Each sector of the last write either reached the disk or still has the reused segment's old
    /// contents.
    #[test]
    fn torn_write_is_recovered_fully_or_not_at_all(
        sizes in prop::collection::vec(0..6000usize, 1..5), kept in prop::collection::vec(any::<bool>(), 64), old: u8,
    ) {
        let last: Vec<Record> = sizes.iter().zip(2..).map(|(bytes, index)| record(1, index, *bytes)).collect();
        let log = Written::new(&[single_record_batches(2, 100), vec![last.clone()]].concat(), false);
        let mut bytes = log.bytes.clone();
        let mut torn = false;
        for (at, kept) in (block(3).start..).step_by(512).zip(kept) {
            if !kept {
                torn |= bytes[at..at + 512].iter().any(|byte| *byte != old);
                bytes[at..at + 512].fill(old);
            }
        }
        let found = log.reopen_with(&bytes).unwrap();
        let all = [single_record_batches(2, 100).concat(), last].concat();
        prop_assert!(found == all || torn && found == all[..2], "{} records", found.len());
    }
}
