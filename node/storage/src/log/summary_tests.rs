//! Tests that the log opens correctly both with and without segment summaries.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::segment::BLOCK;
use super::*;
use crate::testing::{id, member, record, runner, runtime, wait_until_closed};

const ALL: u64 = u64::MAX;

fn open(dir: &Path) -> Result<Log, Error> {
    let segment = SegmentSize {
        min_bytes: 64 << 10,
        max_bytes: 64 << 10,
    };
    Log::open(
        &member(dir),
        0,
        LogOptions {
            segment,
            tail_bytes: 0,
            ..LogOptions::default()
        },
        &runner(false),
    )
}

/// Appends records one by one, periodically purging all but the last 40.
async fn write(dir: &Path, indexes: std::ops::Range<u64>) {
    let log = open(dir).unwrap();
    for index in indexes {
        log.append(
            vec![record(1, index, 1000)],
            Box::new(|result| result.unwrap()),
        )
        .unwrap();
        log.wait_durable(index).await.unwrap();
        if index % 20 == 0 && index > 60 {
            log.purge(id(1, index - 40)).unwrap();
        }
    }
    log.close().await;
    wait_until_closed(&dir.join("log")).await;
}

fn read(dir: &Path) -> Result<Vec<Record>, Error> {
    runtime().block_on(async {
        let log = open(dir)?;
        let first = log.purged().map_or(0, |purged| purged.index + 1);
        let records = log.read(first, ALL, ALL);
        drop(log);
        wait_until_closed(&dir.join("log")).await;
        records
    })
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = segment::list(&dir.join("log"))
        .unwrap()
        .into_iter()
        .map(|(_, path)| path);
    paths
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

/// The byte range of a one-block summary.
fn summary_range(bytes: &[u8]) -> std::ops::Range<usize> {
    bytes.len() - 2 * BLOCK as usize..bytes.len() - BLOCK as usize
}

#[test]
fn full_segment_is_scanned_only_if_it_has_no_summary() {
    let tmp = tempfile::tempdir().unwrap();
    runtime().block_on(write(tmp.path(), 0..50));
    let all = read(tmp.path()).unwrap();
    assert_eq!(all.len(), 50);
    let path = tmp.path().join("log/segment-1");
    let mut bytes = fs::read(&path).unwrap();
    // Corrupts a batch header, which is not part of any record.
    bytes[5 * BLOCK as usize] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_eq!(read(tmp.path()).unwrap(), all);
    let at = summary_range(&bytes).end - 9;
    bytes[at] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_matches!(read(tmp.path()), Err(Error::Corrupt { .. }));
    bytes[5 * BLOCK as usize] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_eq!(read(tmp.path()).unwrap(), all);
}

/// The log fills three segments and part of a fourth. Startup skips a segment's batch checksums
/// only if both that segment and the one before it have a summary. That holds for the second and
/// the third.
#[test]
fn startup_skips_batch_checksums_in_segments_with_consistent_summaries() {
    let tmp = tempfile::tempdir().unwrap();
    runtime().block_on(write(tmp.path(), 0..50));
    let all = read(tmp.path()).unwrap();
    let with_flip = |name: &str, at: usize| {
        let path = tmp.path().join("log").join(name);
        let whole = fs::read(&path).unwrap();
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        fs::write(&path, bytes).unwrap();
        let found = read(tmp.path());
        fs::write(&path, whole).unwrap();
        found
    };
    let segment = 8;
    let number = 24;
    let prev = 32;
    let checksum = 40;
    assert_eq!(
        with_flip("segment-2", checksum).unwrap(),
        all,
        "the batch is not checked"
    );
    for name in ["segment-1", "segment-4"] {
        assert_matches!(
            with_flip(name, checksum),
            Err(Error::Corrupt { .. }),
            "{name}"
        );
    }
    for at in [segment, segment + 1, number, prev] {
        for name in ["segment-2", "segment-3"] {
            assert_matches!(
                with_flip(name, at),
                Err(Error::Corrupt { .. }),
                "{name}, byte {at}"
            );
        }
    }
    assert_eq!(read(tmp.path()).unwrap(), all);
}

/// Simulates a crash before a reused segment file got its new summary. The file then still has the
/// summary from its earlier use.
#[test]
fn stale_segment_summary_is_ignored() {
    let tmp = tempfile::tempdir().unwrap();
    runtime().block_on(write(tmp.path(), 0..150));
    let past = files(tmp.path());
    runtime().block_on(write(tmp.path(), 150..300));
    let all = read(tmp.path()).unwrap();
    assert_eq!(all.last().unwrap().id, id(1, 299));
    let mut older = 0;
    for (path, mut bytes) in files(tmp.path()) {
        let Some(past) = past.get(&path) else {
            continue;
        };
        older += usize::from(bytes[summary_range(&bytes)] != past[summary_range(past)]);
        let at = summary_range(&bytes);
        bytes[at].copy_from_slice(&past[summary_range(past)]);
        fs::write(path, bytes).unwrap();
    }
    assert!(older > 1, "{older} segments were used again");
    assert_eq!(read(tmp.path()).unwrap(), all);
}

/// Opens a log in which one segment holds all records, with an interim summary every eight records.
fn open_long(dir: &Path) -> Result<Log, Error> {
    let segment = SegmentSize {
        min_bytes: 1 << 20,
        max_bytes: 1 << 20,
    };
    let options = LogOptions {
        segment,
        summary_records: 8,
        ..LogOptions::default()
    };
    Log::open(&member(dir), 0, options, &runner(false))
}

/// Writes a one-block batch per record. The log's first block is a batch without records.
fn write_long(dir: &Path, indexes: std::ops::Range<u64>) {
    runtime().block_on(async {
        let log = open_long(dir).unwrap();
        for index in indexes {
            log.append(
                vec![record(1, index, 1000)],
                Box::new(|result| result.unwrap()),
            )
            .unwrap();
            log.wait_durable(index).await.unwrap();
        }
        log.close().await;
        wait_until_closed(&dir.join("log")).await;
    });
}

/// Flips one bit at each of the offsets `flips` in the first segment, and counts the records that
/// can then be read.
fn count_with_flips(dir: &Path, flips: &[usize]) -> Result<usize, Error> {
    let path = dir.join("log/segment-1");
    let whole = fs::read(&path).unwrap();
    let mut bytes = whole.clone();
    flips.iter().for_each(|at| bytes[*at] ^= 1);
    fs::write(&path, bytes).unwrap();
    let found = read(dir);
    fs::write(&path, whole).unwrap();
    found.map(|records| records.len())
}

#[test]
fn startup_scans_only_the_log_batches_that_are_not_indexed_yet() {
    let tmp = tempfile::tempdir().unwrap();
    write_long(tmp.path(), 0..20);
    let batch_of = |index: usize| (index + 1) * BLOCK as usize;
    let is_damaged = |flips: &[usize]| {
        matches!(
            count_with_flips(tmp.path(), flips),
            Err(Error::Corrupt { .. })
        )
    };
    let summary = (1 << 20) - 9;
    assert_eq!(count_with_flips(tmp.path(), &[batch_of(15)]).unwrap(), 20);
    assert_eq!(count_with_flips(tmp.path(), &[summary]).unwrap(), 20);
    assert!(is_damaged(&[batch_of(15), summary]));
    assert!(is_damaged(&[batch_of(16)]) && is_damaged(&[batch_of(17)]));

    // The first write after startup triggers a summary of the recovered records.
    write_long(tmp.path(), 20..22);
    assert_eq!(count_with_flips(tmp.path(), &[batch_of(17)]).unwrap(), 22);
}

/// Simulates a disk that kept a segment summary but lost some of the batches that it lists.
#[test]
fn segment_summary_that_lists_lost_batches_is_ignored() {
    let tmp = tempfile::tempdir().unwrap();
    write_long(tmp.path(), 0..20);
    let path = tmp.path().join("log/segment-1");
    let mut bytes = fs::read(&path).unwrap();
    bytes[11 * BLOCK as usize..30 * BLOCK as usize].fill(0);
    fs::write(&path, bytes).unwrap();
    assert_eq!(read(tmp.path()).unwrap().len(), 10);
}
