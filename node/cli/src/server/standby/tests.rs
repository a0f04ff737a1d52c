//! Real runtimes: standing by rests on how Tokio schedules, and another version may do it otherwise.
#![cfg(tokio_unstable)]
#![expect(clippy::disallowed_methods, reason = "the threads are real, and nothing replays them")]

use std::sync::mpsc::sync_channel;
use std::thread;

use super::*;

/// A runtime whose workers are all parked. Nobody watches it yet.
fn parked(count: usize) -> (Runtime, Arc<Workers>) {
    let mut builder = Builder::new_multi_thread();
    let workers = Workers::of(builder.worker_threads(count).enable_all());
    let runtime = builder.build().unwrap();
    until(&workers, |state| state.parked == count);
    (runtime, workers)
}

/// The same with its watch, once all workers but one stand by.
fn quiet(count: usize) -> (Runtime, Arc<Workers>) {
    let (runtime, workers) = parked(count);
    drop(Threads.run("watch", Box::pin(watch(Arc::clone(&workers), runtime.handle().clone()))));
    until(&workers, |state| state.standing_by == count - 1);
    (runtime, workers)
}

fn until(workers: &Workers, holds: impl Fn(&State) -> bool) {
    let began = Instant::now();
    while !holds(&workers.state.lock()) {
        assert!(began.elapsed() < Duration::from_secs(30), "it never came to that");
        thread::sleep(Duration::from_millis(1));
    }
}

/// Fails if `work` gets done only when a worker that stands by returns by itself.
fn promptly(work: impl FnOnce()) {
    let began = Instant::now();
    work();
    assert!(began.elapsed() < STAND_BY_MAX * 3 / 4, "it took {:?}", began.elapsed());
}

#[test]
fn a_node_is_busy_at_once_and_quiet_after_a_while() {
    let mut trend = Trend::default();
    let mut quiet_in = |looks, load| (0..looks).filter(|_| trend.is_quiet(load)).count();
    let between = QUIET_LOAD.midpoint(BUSY_LOAD);
    assert_eq!(quiet_in(99, between), 0);
    assert_eq!(quiet_in(QUIET_LOOKS, 0.1), 1);
    assert_eq!(quiet_in(99, between), 99);
    assert_eq!(quiet_in(1, 1.0), 0);
    assert_eq!(quiet_in(QUIET_LOOKS - 1, 0.1), 0);
}

#[test]
fn all_workers_return_while_one_hangs_and_stand_by_again_afterwards() {
    let (runtime, workers) = quiet(4);
    let all = Arc::new(std::sync::Barrier::new(5));
    for all in vec![Arc::clone(&all); 4] {
        runtime.spawn(async move { all.wait() });
    }
    promptly(|| _ = all.wait());
    until(&workers, |state| state.standing_by == 3);
}

#[test]
fn the_last_worker_never_stands_by() {
    let (runtime, workers) = quiet(3);
    promptly(|| runtime.block_on(runtime.spawn(async move { workers.stand_by() })).unwrap());
}

#[test]
fn a_task_that_has_yielded_is_not_left_behind() {
    let (runtime, workers) = parked(2);
    workers.state.lock().spare = 1;
    let yields = async move {
        tokio::spawn(async move { workers.stand_by() });
        tokio::task::yield_now().await;
    };
    promptly(|| runtime.block_on(runtime.spawn(yields)).unwrap());
}

#[test]
fn the_task_that_was_woken_last_is_not_left_behind() {
    let (runtime, workers) = parked(2);
    workers.state.lock().spare = 1;
    let (tell, told) = sync_channel(1);
    runtime.spawn(async move {
        tokio::spawn(async move { tell.send(()) });
        workers.stand_by();
    });
    promptly(|| told.recv().unwrap());
}

#[test]
fn timers_go_on_when_the_worker_that_watched_them_stands_by() {
    let (runtime, workers) = parked(2);
    workers.state.lock().spare = 1;
    runtime.spawn(async move {
        tokio::time::sleep(LOOK_INTERVAL).await;
        workers.stand_by();
    });
    promptly(|| runtime.block_on(async { tokio::time::sleep(3 * LOOK_INTERVAL).await }));
}
