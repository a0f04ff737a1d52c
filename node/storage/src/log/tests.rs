use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::sync::watch;

use super::job::{Done, Job};
use super::*;
use crate::disk::{Inline, Threads};
use crate::testing::{
    Held, Quick, counting_on_fatal, id, member, open_log, record, runner, runtime,
    wait_until_closed,
};

const ALL: u64 = u64::MAX;

fn expect_success() -> Done {
    Box::new(|result| result.unwrap())
}

#[derive(Debug, Clone)]
enum Op {
    Append { count: u64, bytes: usize },
    Truncate { keep: u64 },
    Purge { upto: u64, beyond: bool },
    Vote { term: u64 },
    Commit,
    Reopen { close: bool },
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let op = prop_oneof![
        6 => (1..8u64, 0..3000usize).prop_map(|(count, bytes)| Op::Append { count, bytes }),
        2 => (0..6u64).prop_map(|keep| Op::Truncate { keep }),
        2 => (0..9u64, prop::bool::weighted(0.2)).prop_map(|(upto, beyond)| Op::Purge { upto, beyond }),
        1 => (1..99u64).prop_map(|term| Op::Vote { term }),
        1 => Just(Op::Commit),
        2 => any::<bool>().prop_map(|close| Op::Reopen { close }),
    ];
    prop::collection::vec(op, 1..40)
}

/// A simple reference model of the log.
#[derive(Default, Clone)]
struct Model {
    records: Vec<Record>,
    purged: Option<LogId>,
    vote: Option<Vote>,
}

impl Model {
    fn last(&self) -> Option<LogId> {
        self.records.last().map(|r| r.id).or(self.purged)
    }

    fn check(&self, log: &Log) {
        assert_eq!(log.last(), self.last());
        assert_eq!(log.purged(), self.purged);
        assert_eq!(log.vote(), self.vote);
        let bytes: u64 = self.records.iter().map(record::encoded_bytes).sum();
        assert!(
            log.bytes() >= bytes && (log.bytes() > 0) == (bytes > 0),
            "{} of {bytes}",
            log.bytes()
        );
        let first = self
            .records
            .first()
            .map_or_else(|| self.purged.map_or(0, |id| id.index + 1), |r| r.id.index);
        assert_eq!(log.read(first, ALL, ALL).unwrap(), self.records);
        let half = self.records.len() / 2;
        assert_eq!(
            log.read(first + half as u64, ALL, 0).unwrap(),
            self.records
                .iter()
                .skip(half)
                .take(1)
                .cloned()
                .collect::<Vec<_>>()
        );
        if let Some(purged) = self.purged {
            assert_matches!(log.read(purged.index, ALL, ALL), Err(Error::Purged { .. }));
        }
    }
}

async fn run_model(threads: bool, tail_bytes: u64, ops: Vec<Op>) {
    let tmp = tempfile::tempdir().unwrap();
    let dir = member(tmp.path());
    let segment = SegmentSize {
        min_bytes: 16 << 10,
        max_bytes: 64 << 10,
    };
    let options = LogOptions {
        tail_bytes,
        batch_jobs: 3,
        segment,
        summary_records: 2,
        ..LogOptions::default()
    };
    let mut log = Log::open(&dir, 0, options.clone(), &runner(threads)).unwrap();
    let mut model = Model::default();
    let mut term = 1;
    for op in ops {
        match op {
            Op::Append { count, bytes } => {
                let next = model.last().map_or(0, |id| id.index + 1);
                let records: Vec<_> = (next..next + count)
                    .map(|i| record(term, i, bytes + i as usize))
                    .collect();
                log.append(records.clone(), expect_success()).unwrap();
                model.records.extend(records);
            }
            Op::Truncate { keep } => {
                model.records.truncate(keep as usize);
                log.truncate_after(model.last()).await.unwrap();
                term += 1;
            }
            Op::Purge { upto, beyond } => {
                let target = if beyond {
                    id(term, model.last().map_or(5, |last| last.index + 5))
                } else if let Some(record) = model.records.get(upto as usize) {
                    record.id
                } else {
                    continue;
                };
                log.purge(target).unwrap();
                model.records.retain(|r| r.id.index > target.index);
                model.purged = Some(target);
            }
            Op::Vote { term } => {
                let vote = Vote {
                    term,
                    node: 2,
                    committed: term % 2 == 0,
                };
                log.save_vote(vote).await.unwrap();
                model.vote = Some(vote);
            }
            Op::Commit => {
                if let Some(last) = model.last() {
                    log.save_committed(last);
                    assert_eq!(log.committed(), Some(last));
                }
            }
            Op::Reopen { close } => {
                if close {
                    log.close().await
                } else {
                    drop(log)
                }
                wait_until_closed(&dir.log_path()).await;
                log = Log::open(&dir, 0, options.clone(), &runner(threads)).unwrap();
                assert_eq!(log.durable(), model.last());
                assert!(log.committed().map(|c| c.index) <= log.last().map(|l| l.index));
            }
        }
        model.check(&log);
    }
    log.close().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 16, ..ProptestConfig::default() })]

    #[test]
    fn log_matches_a_list_model_with_inline_io(ops in ops(), tail in prop_oneof![Just(0), Just(5000), Just(1 << 20)]) {
        runtime().block_on(run_model(false, tail, ops));
    }

    #[test]
    fn log_matches_a_list_model_with_threaded_io(ops in ops(), tail in prop_oneof![Just(0), Just(5000), Just(1 << 20)]) {
        runtime().block_on(run_model(true, tail, ops));
    }
}

#[test]
fn append_callbacks_run_in_order_and_only_once_the_write_is_durable() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let held = Arc::new(Held(watch::Sender::new(false)));
        let runner: Arc<dyn DiskRunner> = held.clone();
        let log = Log::open(
            &dir,
            0,
            LogOptions {
                batch_jobs: 7,
                ..LogOptions::default()
            },
            &runner,
        )
        .unwrap();
        let order = Arc::new(Mutex::new(Vec::new()));
        for index in 0..60 {
            let order = Arc::clone(&order);
            let seen = log.clone();
            let done = Box::new(move |result: Result<(), Error>| {
                result.unwrap();
                assert!(seen.durable().unwrap().index >= index);
                order.lock().push(index);
            });
            log.append(vec![record(1, index, 100)], done).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(order.lock().is_empty());
        assert_eq!(log.durable(), None);
        assert_eq!(log.read(0, ALL, ALL).unwrap().len(), 60);
        held.0.send_replace(true);
        log.wait_durable(59).await.unwrap();
        log.clone().close().await;
        let expected: Vec<_> = (0..60).collect();
        assert_eq!(*order.lock(), expected);
        assert_eq!(
            log.append(vec![record(1, 60, 1)], expect_success()),
            Err(Error::Closed)
        );
        assert_eq!(log.wait_durable(99).await, Err(Error::Closed));
    });
}

#[test]
fn append_with_an_index_gap_is_rejected_without_effect() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let log = open_log(&member(tmp.path()), 0, true);
        log.append(vec![record(1, 4, 10), record(1, 5, 10)], expect_success())
            .unwrap();
        assert_eq!(log.first(), 4);
        let gap = vec![record(1, 6, 10), record(1, 8, 10)];
        assert_matches!(log.append(gap, expect_success()), Err(Error::Misuse { .. }));
        assert_matches!(
            log.append(vec![record(1, 5, 10)], expect_success()),
            Err(Error::Misuse { .. })
        );
        assert_matches!(log.purge(id(9, 5)), Err(Error::Misuse { .. }));
        assert_eq!(log.last(), Some(id(1, 5)));
        log.append(vec![record(1, 6, 10)], expect_success())
            .unwrap();
        log.wait_durable(6).await.unwrap();
        log.close().await;
    });
}

#[test]
fn size_based_purge_retains_the_requested_bytes_rounded_up_to_whole_entries() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let log = Log::open(
            &dir,
            0,
            LogOptions {
                tail_bytes: 0,
                ..LogOptions::default()
            },
            &runner(true),
        )
        .unwrap();
        for index in 0..100 {
            log.append(vec![record(1, index, 1000)], expect_success())
                .unwrap();
            log.wait_durable(index).await.unwrap();
        }
        while log.queued_bytes() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // Each record occupies its own block.
        let each = 4096;
        assert_eq!(log.bytes(), 100 * each);
        assert_eq!(log.index_leaving(10 * each), Some(id(1, 89)));
        assert_eq!(log.index_leaving(10 * each - 1), Some(id(1, 89)));
        assert_eq!(log.index_leaving(10 * each + 1), Some(id(1, 88)));
        assert_eq!(log.index_leaving(0), Some(id(1, 99)));
        assert_eq!(log.index_leaving(100 * each), None);
        log.purge(id(1, 89)).unwrap();
        assert_eq!(log.bytes(), 10 * each);
        log.close().await;
    });
}

fn small_log_options(max_bytes: u64, fatal: crate::OnFatal) -> LogOptions {
    let segment = SegmentSize {
        min_bytes: 64 << 10,
        max_bytes: 256 << 10,
    };
    let tail_bytes = 0;
    let batch_bytes = 1 << 15;
    LogOptions {
        max_bytes,
        segment,
        tail_bytes,
        batch_bytes,
        on_fatal: fatal,
        ..LogOptions::default()
    }
}

fn files(dir: &DataDir) -> u64 {
    let names = std::fs::read_dir(dir.log_path()).unwrap();
    names
        .map(|entry| entry.unwrap().metadata().unwrap().len())
        .sum()
}

#[test]
fn purged_segments_are_reused_and_surplus_ones_deleted() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let (fatal, count) = counting_on_fatal();
        let log = Log::open(&dir, 0, small_log_options(1 << 30, fatal), &runner(true)).unwrap();
        let mut most = 0;
        for index in 0..3000 {
            log.append(vec![record(1, index, 10_000)], expect_success())
                .unwrap();
            if index % 50 == 49 {
                log.wait_durable(index).await.unwrap();
                assert_eq!(log.read(index - 40, index - 38, ALL).unwrap().len(), 2);
            }
            if index < 1000 || index % 100 > 0 {
                continue;
            }
            log.purge(id(1, index - 100)).unwrap();
            if index > 1500 {
                most = most.max(files(&dir));
            }
        }
        assert!(most < 8 << 20, "{most} bytes for 2 MB");
        log.wait_durable(2999).await.unwrap();
        log.close().await;
        let log = Log::open(
            &dir,
            0,
            small_log_options(1 << 30, counting_on_fatal().0),
            &runner(true),
        )
        .unwrap();
        let records = log.read(2801, ALL, ALL).unwrap();
        assert_eq!(
            (records.len(), records[0].clone()),
            (199, record(1, 2801, 10_000))
        );
        assert_eq!(count.load(Ordering::SeqCst), 0);
    });
}

#[test]
fn full_log_blocks_until_space_is_freed() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let (fatal, count) = counting_on_fatal();
        let runner: Arc<dyn DiskRunner> = Arc::new(Quick);
        let log = Log::open(
            &member(tmp.path()),
            0,
            small_log_options(1 << 20, fatal),
            &runner,
        )
        .unwrap();
        let done = Arc::new(AtomicUsize::new(0));
        for index in 0..300 {
            let done = Arc::clone(&done);
            let done = Box::new(move |result: Result<(), Error>| {
                result.unwrap();
                done.fetch_add(1, Ordering::SeqCst);
            });
            log.append(vec![record(1, index, 8000)], done).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        let before = done.load(Ordering::SeqCst);
        assert!((50..300).contains(&before), "{before} of 300 fit");
        assert_eq!(log.durable().unwrap().index + 1, before as u64);
        // Nothing is lost, and pending records are readable.
        assert_eq!(log.read(0, ALL, ALL).unwrap().len(), 300);
        while done.load(Ordering::SeqCst) < 300 {
            log.purge(log.durable().unwrap()).unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(count.load(Ordering::SeqCst), 0);
        assert_eq!(log.last(), Some(id(1, 299)));
        log.close().await;
    });
}

#[test]
fn all_operations_fail_after_a_fatal_error() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let (on_fatal, count) = counting_on_fatal();
        let options = LogOptions {
            on_fatal,
            ..LogOptions::default()
        };
        let log = Log::open(&member(tmp.path()), 0, options, &runner(true)).unwrap();
        log.append(vec![record(1, 0, 10)], expect_success())
            .unwrap();
        log.wait_durable(0).await.unwrap();
        // Bypass the API's checks, so that the writer itself detects the index gap.
        #[expect(clippy::disallowed_methods, reason = "one call, one answer")]
        let (tell, told) = std::sync::mpsc::channel();
        let done = Box::new(move |result| tell.send(result).unwrap());
        assert!(
            log.jobs
                .send(Job::Append {
                    records: vec![record(1, 7, 1)],
                    bytes: 65,
                    done
                })
                .is_ok()
        );
        let failed = log
            .save_vote(Vote {
                term: 2,
                node: 1,
                committed: false,
            })
            .await;
        assert_matches!(failed, Err(Error::Poisoned(_)));
        assert_matches!(told.recv().unwrap(), Err(Error::Poisoned(_)));
        assert_eq!(count.load(Ordering::SeqCst), 1);
        assert_matches!(
            log.append(vec![record(1, 1, 1)], expect_success()),
            Err(Error::Poisoned(_))
        );
        assert_matches!(log.wait_durable(5).await, Err(Error::Poisoned(_)));
        log.ready().await;
        assert_eq!(log.durable(), Some(id(1, 0)));
    });
}

#[test]
fn joining_a_disk_task_waits_for_it_to_finish() {
    runtime().block_on(async {
        for runner in [Arc::new(Threads) as Arc<dyn DiskRunner>, Arc::new(Inline)] {
            let ran = Arc::new(AtomicUsize::new(0));
            let seen = Arc::clone(&ran);
            let pausing = Arc::clone(&runner);
            let actor = async move {
                pausing.pause(Duration::from_millis(2)).await;
                seen.fetch_add(1, Ordering::SeqCst);
            };
            runner.run("a test", Box::pin(actor)).join().await;
            assert_eq!(ran.load(Ordering::SeqCst), 1);
        }
    });
}
