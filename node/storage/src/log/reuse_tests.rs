//! Tests of segment reuse.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use proptest::prelude::*;

use super::open_files::{OPEN_SEGMENTS_MAX, OpenFiles};
use super::segment::BLOCK;
use super::*;
use crate::testing::{Quick, id, member, record, runtime};

const ALL: u64 = u64::MAX;
const SEGMENT_BYTES: u64 = 128 << 10;

/// Opens the log, runs `work`, then drops the log without closing it, as in a crash.
fn run_then_crash<T>(dir: &Path, work: impl AsyncFnOnce(&Log) -> T) -> Result<T, Error> {
    runtime().block_on(async {
        let segment = SegmentSize {
            min_bytes: SEGMENT_BYTES,
            max_bytes: SEGMENT_BYTES,
        };
        let runner: Arc<dyn DiskRunner> = Arc::new(Quick);
        let options = LogOptions {
            segment,
            summary_records: 2,
            ..LogOptions::default()
        };
        let log = Log::open(&member(dir), 0, options, &runner)?;
        Ok(work(&log).await)
    })
}

async fn append(log: &Log, record: Record) {
    let index = record.id.index;
    log.append(vec![record], Box::new(|result| result.unwrap()))
        .unwrap();
    log.wait_durable(index).await.unwrap();
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = segment::list(&dir.join("log")).unwrap().into_iter();
    paths
        .map(|(_, path)| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

#[test]
fn log_at_its_size_limit_reuses_its_files() {
    let tmp = tempfile::tempdir().unwrap();
    let names = run_then_crash(tmp.path(), async |log| {
        let mut names = Vec::new();
        for index in 0..300 {
            append(log, record(1, index, 20_000)).await;
            if log.bytes() > 10 * SEGMENT_BYTES {
                log.purge(log.index_leaving(4 * SEGMENT_BYTES).unwrap())
                    .unwrap();
            }
            names.push(segment::list(&tmp.path().join("log")).unwrap());
        }
        names
    })
    .unwrap();
    assert!(
        names.windows(2).all(|pair| pair[1].starts_with(&pair[0])),
        "one was removed"
    );
    assert!(names.iter().all(|names| names.len() <= 14));
}

/// If the first write to a reused segment is lost, the segment keeps its old first block and looks
/// like a released segment.
#[test]
fn lost_write_at_segment_start_is_reported_as_corruption() {
    let tmp = tempfile::tempdir().unwrap();
    let first = ..BLOCK as usize;
    let (path, stale) = run_then_crash(tmp.path(), async |log| {
        for index in 0..100 {
            let before = files(tmp.path());
            append(log, record(1, index, 20_000)).await;
            let is_reused = |(path, old): &(PathBuf, Vec<u8>)| {
                old[0] != 0 && fs::read(path).is_ok_and(|new| new[first] != old[first])
            };
            if let Some(reused) = before.into_iter().find(is_reused) {
                append(log, record(1, index + 1, 100)).await;
                return reused;
            }
            if index == 20 {
                log.purge(id(1, 15)).unwrap();
            }
        }
        panic!("no segment is used again");
    })
    .unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[first].copy_from_slice(&stale[first]);
    fs::write(&path, bytes).unwrap();
    let found = run_then_crash(tmp.path(), async |log| log.last());
    assert_matches!(found, Err(Error::Corrupt { .. }));
}

#[test]
fn first_batch_is_erased_before_a_segment_is_reused() {
    let tmp = tempfile::tempdir().unwrap();
    let used = Arc::new(
        segment::Segment::create(tmp.path(), 1, SEGMENT_BYTES, &OpenFiles::default()).unwrap(),
    );
    used.write(0, &[7; BLOCK as usize], segment::Cache::Keep)
        .unwrap();
    let runner: Arc<dyn DiskRunner> = Arc::new(Quick);
    let dir = tmp.path().to_owned();
    let size = SegmentSize::of(0);
    let room = Arc::new(LogSpace::new(dir.clone(), ALL, &runner));
    let mut files = Files {
        free: vec![used],
        named: 1,
        ..Files::new(dir, Arc::default(), room, size)
    };
    assert!(files.ensure_space(BLOCK, 0, true).is_ok());
    assert_eq!(
        fs::read(tmp.path().join("segment-1")).unwrap()[..64],
        [0; 64]
    );
}

#[test]
fn small_free_segments_are_replaced_by_a_larger_segment_to_fit_a_large_batch() {
    let tmp = tempfile::tempdir().unwrap();
    let short = |number| {
        Arc::new(
            segment::Segment::create(tmp.path(), number, SEGMENT_BYTES, &OpenFiles::default())
                .unwrap(),
        )
    };
    let runner: Arc<dyn DiskRunner> = Arc::new(Quick);
    let dir = tmp.path().to_owned();
    let size = SegmentSize::of(0);
    let free = (1..=3).map(short).collect();
    let room = Arc::new(LogSpace::new(dir.clone(), 3 * SEGMENT_BYTES, &runner));
    let mut files = Files {
        free,
        named: 3,
        ..Files::new(dir, Arc::default(), room, size)
    };
    assert!(files.ensure_space(2 * SEGMENT_BYTES, 0, false).is_ok());
    assert_eq!(files.live.read().last().unwrap().len, 2 * SEGMENT_BYTES);

    files.room = Arc::new(LogSpace::new(files.dir.clone(), 0, &runner));
    assert!(files.ensure_space(3 * SEGMENT_BYTES, 0, false).is_err());
    assert_eq!(files.free.len(), 1, "one stays for a purge");
}

#[test]
fn large_batches_share_a_segment_when_disk_space_is_plentiful() {
    const LONG: u64 = 9 << 20;
    for (max_bytes, batches) in [(ALL, 4), (20 * LONG, 1)] {
        let tmp = tempfile::tempdir().unwrap();
        let runner: Arc<dyn DiskRunner> = Arc::new(Quick);
        let room = Arc::new(LogSpace::new(tmp.path().to_owned(), max_bytes, &runner));
        let mut files = Files::new(
            tmp.path().to_owned(),
            Arc::default(),
            room,
            SegmentSize::of(0),
        );
        assert!(files.ensure_space(LONG, 0, false).is_ok());
        assert_eq!(files.live.read().bytes() / LONG, batches);
        assert_eq!(
            files.room.chores.load(std::sync::atomic::Ordering::Relaxed),
            2,
            "one is kept ready"
        );
    }
}

/// Corrupts the only payload that is filled with the byte `of`.
fn corrupt_payload(dir: &Path, of: u8) {
    for (path, mut bytes) in files(dir) {
        if let Some(at) = bytes.chunks(64).position(|chunk| chunk == [of; 64]) {
            bytes[at * 64] = 0;
            return fs::write(path, bytes).unwrap();
        }
    }
    panic!("no payload of {of}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Between two crashes, the node appends records as leader or follower. It may also purge, and
    /// its last write may be torn.
    #[test]
    fn repeated_crashes_lose_only_torn_batches(
        lives in prop::collection::vec((prop::collection::vec(200..150_000usize, 1..4), 1..3u64, any::<(bool, bool)>()), 2..12),
    ) {
        let tmp = tempfile::tempdir().unwrap();
        let mut kept = Vec::<Record>::new();
        let mut next = 0;
        let mut mark = 0;
        for ((sizes, node, (purges, tears)), term) in lives.into_iter().zip(1..) {
            run_then_crash(tmp.path(), async |log| {
                if let (true, Some(last)) = (purges, kept.last()) {
                    log.purge(last.id).unwrap();
                    log.save_vote(Vote { term, node, committed: true }).await.unwrap();
                    kept.clear();
                }
                for bytes in sizes {
                    mark += 1;
                    let id = LogId { term, node, index: next };
                    kept.push(Record { id, kind: Kind::Commands, payload: vec![mark; bytes].into() });
                    append(log, kept[kept.len() - 1].clone()).await;
                    next += 1;
                }
            })
            .unwrap();
            if tears {
                corrupt_payload(tmp.path(), mark);
                kept.pop();
                next -= 1;
            }
            let found = run_then_crash(tmp.path(), async |log| log.read(log.first(), ALL, ALL).unwrap()).unwrap();
            prop_assert!(found == kept, "{} of {} records in term {term}", found.len(), kept.len());
        }
    }
}

fn descriptors_in(dir: &Path) -> usize {
    let targets = fs::read_dir("/proc/self/fd")
        .unwrap()
        .filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
    targets
        .filter(|path| path.starts_with(dir) && path.to_string_lossy().contains("segment-"))
        .count()
}

#[test]
fn log_with_many_segments_keeps_a_bounded_number_of_files_open() {
    let tmp = tempfile::tempdir().unwrap();
    let count = 3 * OPEN_SEGMENTS_MAX as u64;
    let write = async |log: &Log| {
        for index in 0..count {
            append(log, record(1, index, 80_000)).await;
        }
        descriptors_in(tmp.path())
    };
    let read = async |log: &Log| {
        assert!(
            log.read(0, count, ALL)
                .unwrap()
                .into_iter()
                .eq((0..count).map(|index| record(1, index, 80_000)))
        );
        descriptors_in(tmp.path())
    };
    for open in [
        run_then_crash(tmp.path(), write).unwrap(),
        run_then_crash(tmp.path(), read).unwrap(),
    ] {
        assert!((1..=2 * OPEN_SEGMENTS_MAX).contains(&open), "{open}");
    }
    assert!(files(tmp.path()).len() as u64 >= count);
}

#[test]
fn closed_segment_stays_readable_after_removal_but_not_if_its_file_is_replaced() {
    let tmp = tempfile::tempdir().unwrap();
    let open = OpenFiles::default();
    let create = |number| segment::Segment::create(tmp.path(), number, BLOCK, &open).unwrap();
    let segments: Vec<_> = (0..3 + OPEN_SEGMENTS_MAX as u64).map(create).collect();
    segments[0].remove().unwrap();
    assert_eq!(segments[0].read(BLOCK, 4).unwrap(), b"QSEG");
    fs::rename(segments[2].path(), segments[1].path()).unwrap();
    for segment in &segments[1..3] {
        assert_matches!(segment.read(0, 4), Err(Error::Gone { .. }));
    }
}
