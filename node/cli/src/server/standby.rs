//! A quiet node works on one thread; the others stand by (ADR 14).
//!
//! An entry passes a dozen short tasks. Tokio wakes a second worker whenever two of them are ready, which
//! costs more than they do. It has no call that puts a worker aside, but it does not wake one that is in a
//! task. So each spare worker gets a task that blocks. A thread outside the runtime ends these tasks when the
//! remaining worker is busy, or hangs in a read of the disk.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_storage::disk::{DiskRunner as _, Threads};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::Instant;

/// How often the load is measured. A worker that hangs has help after two looks at most.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// A node is busy once its workers together were awake for this part of an interval.
const BUSY_LOAD: f64 = 0.95;
/// It is quiet again below this part,
const QUIET_LOAD: f64 = 0.8;
/// in so many intervals in a row.
const QUIET_LOOKS: u32 = 5;
/// A worker returns to the runtime after this in any case, and notices there if the runtime has ended.
const STAND_BY_MAX: Duration = Duration::from_secs(1);

thread_local! {
    /// Tasks that this worker has begun to poll since it last had nothing to do.
    static POLLS: Cell<u32> = const { Cell::new(0) };
}

/// A runtime of several workers, of which all but one stand by while it is quiet.
pub(super) fn runtime(builder: &mut Builder) -> io::Result<Runtime> {
    let workers = Workers::of(builder);
    let runtime = builder.build()?;
    if runtime.metrics().num_workers() > 1 {
        let watch = watch(workers, runtime.handle().clone());
        drop(Threads.run("quorate-standby", Box::pin(watch)));
    }
    Ok(runtime)
}

/// Measures the load, and has workers stand by or return. It ends with the process.
async fn watch(workers: Arc<Workers>, runtime: Handle) {
    let count = runtime.metrics().num_workers();
    let (mut trend, mut looked) = (Trend::default(), Instant::now());
    loop {
        Threads.pause(LOOK_INTERVAL).await;
        let (rested, now) = workers.state.lock().take_rested();
        let load = count as f64 - rested.div_duration_f64(now - looked);
        looked = now;
        workers.spare(if trend.is_quiet(load) { count - 1 } else { 0 }, &runtime);
    }
}

/// Whether a node is quiet, by the loads so far.
#[derive(Default)]
struct Trend {
    quiet_looks: u32,
}

impl Trend {
    /// `load`: how many workers were awake in the last interval, on average.
    fn is_quiet(&mut self, load: f64) -> bool {
        let bound = if self.quiet_looks == QUIET_LOOKS { BUSY_LOAD } else { QUIET_LOAD };
        self.quiet_looks = if load < bound { QUIET_LOOKS.min(self.quiet_looks + 1) } else { 0 };
        self.quiet_looks == QUIET_LOOKS
    }
}

/// The workers of one runtime.
struct Workers {
    state: Mutex<State>,
    needed: Condvar,
}

struct State {
    /// So many workers have nothing to do.
    parked: usize,
    standing_by: usize,
    /// So many may stand by.
    spare: usize,
    /// The time that workers were parked or stood by, together, up to `counted`.
    rested: Duration,
    counted: Instant,
}

impl State {
    /// Counts the rest up to now; to be called before a worker begins or ends one.
    fn count(&mut self) -> &mut Self {
        let now = Instant::now();
        self.rested += (now - self.counted) * (self.parked + self.standing_by) as u32;
        self.counted = now;
        self
    }

    /// The rest since the last call, and the time.
    fn take_rested(&mut self) -> (Duration, Instant) {
        (std::mem::take(&mut self.count().rested), self.counted)
    }
}

impl Workers {
    /// Follows the workers of the runtime that is to be built.
    fn of(builder: &mut Builder) -> Arc<Self> {
        let state =
            State { parked: 0, standing_by: 0, spare: 0, rested: Duration::ZERO, counted: Instant::now() };
        let workers = Arc::new(Self { state: Mutex::new(state), needed: Condvar::new() });
        let (parks, unparks) = (Arc::clone(&workers), Arc::clone(&workers));
        builder.on_thread_park(move || {
            POLLS.set(0);
            parks.state.lock().count().parked += 1;
        });
        builder.on_thread_unpark(move || unparks.state.lock().count().parked -= 1);
        // No other worker could take a task from the LIFO slot of one that stands by, or hangs. Without these
        // two calls no poll is counted, and nobody stands by.
        #[cfg(tokio_unstable)]
        builder.disable_lifo_slot().on_before_task_poll(|_| POLLS.set(POLLS.get().saturating_add(1)));
        workers
    }

    /// Asks for so many workers to stand by. Those that cannot just now are asked again by the next call.
    fn spare(self: &Arc<Self>, spare: usize, runtime: &Handle) {
        let mut state = self.state.lock();
        state.spare = spare;
        let standing_by = state.standing_by;
        drop(state);
        if standing_by > spare {
            self.needed.notify_all();
        }
        for _ in standing_by..spare {
            let workers = Arc::clone(self);
            runtime.spawn(async move { workers.stand_by() });
        }
    }

    /// Blocks the worker that calls it for as long as it is spare, and keeps no other task waiting.
    fn stand_by(&self) {
        // A task that has yielded on this worker would be woken by no other one.
        if POLLS.get() != 1 {
            return;
        }
        // This wakes another worker, which takes this one's queue and watches the sockets and timers.
        tokio::spawn(async {});
        let mut state = self.state.lock();
        state.count().standing_by += 1;
        self.needed.wait_while_for(&mut state, |state| state.standing_by <= state.spare, STAND_BY_MAX);
        state.count().standing_by -= 1;
    }
}

#[cfg(test)]
mod tests;
