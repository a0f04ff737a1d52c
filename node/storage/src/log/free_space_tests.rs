//! Tests of the log on a volume that fills up, as simulated by its runner.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;

use super::*;
use crate::disk::{DiskRunner, Inline, Running, Volume};
use crate::space::Bound;
use crate::testing::{counting_on_fatal, id, member, record, runtime};

const MIB: u64 = 1 << 20;

/// A volume with adjustable free space and shortened pauses.
#[derive(Clone, Default)]
struct Small(Arc<AtomicU64>);

impl DiskRunner for Small {
    fn run(&self, name: &str, actor: BoxFuture<'static, ()>) -> Running {
        Inline.run(name, actor)
    }

    fn pause(&self, d: Duration) -> BoxFuture<'static, ()> {
        Inline.pause(d / 100)
    }

    fn volume(&self, _path: &Path) -> Volume {
        let free_bytes = self.0.load(Ordering::Relaxed);
        Volume {
            free_bytes,
            total_bytes: 1 << 40,
            writes_in_place: true,
            ..Volume::default()
        }
    }
}

fn open(dir: &DataDir, volume: &Small) -> (Log, Arc<AtomicUsize>) {
    let (on_fatal, failures) = counting_on_fatal();
    let segment = SegmentSize {
        min_bytes: 4 * MIB,
        max_bytes: 4 * MIB,
    };
    let options = LogOptions {
        reserve_bytes: MIB,
        segment,
        on_fatal,
        ..LogOptions::default()
    };
    let runner: Arc<dyn DiskRunner> = Arc::new(volume.clone());
    (Log::open(dir, 0, options, &runner).unwrap(), failures)
}

/// Appends 100 KB records until one does not become durable in time. Returns the last durable
/// index.
async fn fill(log: &Log, mut next: u64) -> u64 {
    loop {
        log.append(vec![record(1, next, 100_000)], Box::new(drop))
            .unwrap();
        let durable = tokio::time::timeout(Duration::from_millis(500), log.wait_durable(next));
        if durable.await.is_err() {
            return next - 1;
        }
        next += 1;
    }
}

#[test]
fn append_on_a_full_disk_waits_until_space_is_freed_or_the_log_is_purged() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let volume = Small::default();
        volume.0.store(1 << 40, Ordering::Relaxed);
        let dir = member(tmp.path());
        let (log, failures) = open(&dir, &volume);
        for index in 0..6 {
            log.append(vec![record(1, index, 100_000)], Box::new(|r| r.unwrap()))
                .unwrap();
            log.wait_durable(index).await.unwrap();
        }
        volume.0.store(0, Ordering::Relaxed);
        log.look();
        let room = log.room();
        assert!(
            room.free_bytes > 3 * MIB && room.admits(0) && room.bound == Bound::Volume,
            "{room:?}"
        );
        let last = fill(&log, 6).await;
        assert!(last > 35, "the segment is used to its end: {last}");
        let room = log.room();
        assert!(
            room.waiting && !room.admits(0) && room.free_bytes < MIB,
            "{room:?}"
        );
        assert!(
            (100_000..=log.queued_bytes()).contains(&log.writing_bytes()),
            "that write is under way"
        );
        volume.0.store(64 * MIB, Ordering::Relaxed);
        tokio::time::timeout(Duration::from_secs(20), log.wait_durable(last + 1))
            .await
            .unwrap()
            .unwrap();
        assert!(!log.room().waiting);
        volume.0.store(0, Ordering::Relaxed);
        let last = fill(&log, last + 2).await;
        assert!(log.room().waiting);
        // The volume is full, so the last append is blocked. The purge overtakes that append and
        // frees segments for it.
        log.purge(id(1, last - 5)).unwrap();
        tokio::time::timeout(Duration::from_secs(20), log.wait_durable(last + 1))
            .await
            .unwrap()
            .unwrap();
        let room = log.room();
        assert!(
            !room.waiting && room.free_bytes > 3 * MIB && room.admits(0),
            "{room:?}"
        );
        assert_eq!(
            (failures.load(Ordering::SeqCst), log.queued_bytes()),
            (0, 0)
        );
    });
}

/// Repeatedly fills and purges a log, overshooting its 16 MiB limit further each time. Returns the
/// total size of the segments in MiB after each purge.
async fn sizes_after_purges(volume_bytes: u64) -> Vec<u64> {
    let tmp = tempfile::tempdir().unwrap();
    let volume = Small(Arc::new(volume_bytes.into()));
    let dir = member(tmp.path());
    let segment = SegmentSize {
        min_bytes: MIB,
        max_bytes: MIB,
    };
    let options = LogOptions {
        segment,
        steady_bytes: segment.steady_bytes(16 * MIB),
        ..LogOptions::default()
    };
    let log = Log::open(&dir, 0, options, &(Arc::new(volume) as Arc<dyn DiskRunner>)).unwrap();
    let mut sizes = Vec::new();
    let mut passes = 0;
    for index in 0.. {
        log.append(vec![record(1, index, 100_000)], Box::new(drop))
            .unwrap();
        log.wait_durable(index).await.unwrap();
        if log.bytes() > 16 * MIB + passes * MIB / 2 {
            log.purge(log.index_leaving(8 * MIB).unwrap()).unwrap();
            passes += 1;
        } else if sizes.len() < passes as usize && log.bytes() > 12 * MIB {
            let files = std::fs::read_dir(dir.log_path())
                .unwrap()
                .map(|file| file.unwrap().metadata().unwrap().len());
            sizes.push(files.sum::<u64>() / MIB);
        }
        if sizes.len() == 5 {
            break;
        }
    }
    log.close().await;
    sizes
}

#[test]
fn log_disk_usage_stays_constant_across_purges_when_free_space_is_ample() {
    runtime().block_on(async {
        assert_eq!(sizes_after_purges(1 << 40).await, [20; 5]);
        assert!(sizes_after_purges(8 * MIB).await[0] < 20);
    });
}

#[test]
fn closing_a_log_that_waits_for_space_is_not_a_failure() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let volume = Small::default();
        let dir = member(tmp.path());
        volume.0.store(5 * MIB, Ordering::Relaxed);
        let (log, failures) = open(&dir, &volume);
        volume.0.store(0, Ordering::Relaxed);
        let told = Arc::new(Mutex::new(Vec::new()));
        for index in 0..2 {
            let told = Arc::clone(&told);
            let done = move |result: Result<(), Error>| told.lock().push(result);
            log.append(vec![record(1, index, 3_500_000)], Box::new(done))
                .unwrap();
            let durable =
                tokio::time::timeout(Duration::from_millis(200), log.wait_durable(index)).await;
            assert_eq!(durable.is_ok(), index == 0, "there is room for one");
        }
        assert!(log.room().waiting);
        log.stop_waiting_for_space();
        tokio::time::timeout(Duration::from_secs(5), log.close())
            .await
            .expect("nobody waits for room any more");
        assert_eq!(*told.lock(), [Ok(()), Err(Error::Closed)]);
        assert_eq!(failures.load(Ordering::SeqCst), 0);
    });
}

#[test]
fn pending_writes_count_against_free_disk_space_and_the_log_size_limit() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let volume = Small::default();
        volume.0.store(100 * MIB, Ordering::Relaxed);
        let dir = member(tmp.path());
        let runner: Arc<dyn DiskRunner> = Arc::new(volume.clone());
        let options = LogOptions {
            max_bytes: 20 * MIB,
            reserve_bytes: 99 * MIB,
            ..LogOptions::default()
        };
        let log = Log::open(&dir, 0, options, &runner).unwrap();
        let room = log.room();
        assert_eq!((room.bound, room.reserve_bytes), (Bound::Volume, 99 * MIB));
        let before = room.free_bytes;
        log.append(vec![record(1, 0, 1_000_000)], Box::new(|r| r.unwrap()))
            .unwrap();
        let owed = before - log.room().free_bytes;
        assert!((1_000_000..1_001_000).contains(&owed), "{owed}");
        volume.0.store(500 * MIB, Ordering::Relaxed);
        log.look();
        let room = log.room();
        assert_eq!((room.bound, room.reserve_bytes), (Bound::Quota, 2 * MIB));
        assert!(room.free_bytes < 20 * MIB - 1_000_000);
    });
}
