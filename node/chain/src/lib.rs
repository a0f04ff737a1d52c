//! Tokio tasks that run on the thread that woke them.
//!
//! A Raft log entry passes through a dozen short tasks, and Tokio wakes another thread for most of
//! these steps. Tasks started with [`spawn`] are *chained*: when one wakes another, the same thread
//! polls the woken task next, without the scheduler. Code that may wait for the disk calls
//! [`blocking`] first, which hands the tasks queued on the thread back to Tokio. See
//! `docs/adr/014-standby.md`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::task::{JoinHandle, coop};

/// A thread polls at most this many chained tasks in a row. It then hands the rest back to Tokio,
/// so that other tasks get their turn.
const POLLS_MAX: usize = 32;

thread_local! {
    static CHAIN: RefCell<Chain> = const {
        RefCell::new(Chain { accepts: Accepts::Nothing, ready: VecDeque::new(), blockers: 0, has_blocked: false })
    };
}

struct Chain {
    accepts: Accepts,
    /// The woken tasks that this thread will poll next. Each is queued at most once.
    ready: VecDeque<Arc<Task>>,
    /// The number of [`Blocking`] guards on this thread.
    blockers: u32,
    /// Whether the task being polled has called [`blocking`] during this poll.
    has_blocked: bool,
}

/// The tasks that may join this thread's chain.
#[derive(Clone, Copy)]
enum Accepts {
    Nothing,
    /// The thread is a worker of this runtime, and accepts that runtime's tasks.
    Runtime(runtime::Id),
    /// The thread is inside [`lend_thread`], and accepts only tasks that have never blocked.
    NonBlocking,
}

struct Task {
    runtime: Handle,
    /// Wakes the ordinary Tokio task that wraps this chained task, so that Tokio schedules it.
    owner: AtomicWaker,
    /// The task is queued in a chain, or its owning Tokio task was woken.
    is_scheduled: AtomicBool,
    /// The task has called [`blocking`] in some poll.
    may_block: AtomicBool,
    slot: Mutex<Slot>,
    /// Held while the future is polled, so that dropping the task can wait for that poll to end.
    polling: Mutex<()>,
}

#[derive(Default)]
struct Slot {
    /// `None` during a poll and after completion.
    future: Option<BoxFuture<'static, ()>>,
    /// A second thread tried to poll the task while a poll was running. The task must be woken
    /// again when the running poll ends.
    missed_turn: bool,
    is_cancelled: bool,
}

/// Drops the future when Tokio drops the task.
struct Owner(Arc<Task>);

/// Like [`tokio::spawn`], for a task whose polls are short and that does not use Tokio's task id.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let (done, mut output) = oneshot::channel();
    let owner = Owner::new(Box::pin(async move {
        // Catch a panic, so that it reaches this task's `JoinHandle` and does not fail the
        // unrelated task that happens to be polling it.
        let result = AssertUnwindSafe(future).catch_unwind().await;
        drop(done.send(result));
    }));
    tokio::spawn(poll_fn(move |cx| {
        owner.poll(cx);
        output.poll_unpin(cx).map(|result| {
            match result.expect("the owner keeps the sender alive") {
                Ok(output) => output,
                Err(panic) => resume_unwind(panic),
            }
        })
    }))
}

/// Calls `wake`, then polls the woken tasks on this thread for as long as `is_idle` holds. Tasks
/// that have ever blocked are left to Tokio. Use this on threads outside the runtime: a normal
/// wake-up from there would unpark two Tokio workers.
pub fn lend_thread(wake: impl FnOnce(), is_idle: impl Fn() -> bool) {
    run_chain(Accepts::NonBlocking, wake, is_idle);
}

/// Call this before code that may block the thread. Hands the tasks queued on this thread back to
/// Tokio, and keeps others from being queued here until the guard is dropped.
pub fn blocking() -> Blocking {
    CHAIN.with_borrow_mut(|chain| (chain.blockers, chain.has_blocked) = (chain.blockers + 1, true));
    return_tasks_to_tokio();
    Blocking(PhantomData)
}

/// A guard that keeps tasks from being queued on a thread that may block. See [`blocking`].
#[must_use]
pub struct Blocking(PhantomData<*const ()>);

impl Drop for Blocking {
    fn drop(&mut self) {
        CHAIN.with_borrow_mut(|chain| chain.blockers -= 1);
    }
}

/// Calls `start`, then polls on this thread the tasks that `start` woke, and any tasks that those
/// wake in turn.
fn run_chain(accepts: Accepts, start: impl FnOnce(), may_continue: impl Fn() -> bool) {
    CHAIN.with_borrow_mut(|chain| chain.accepts = accepts);
    start();
    // On a Tokio worker, all tasks of the chain share one task's cooperative budget. Stop once the
    // budget is spent, because Tokio's resources would only return `Pending`.
    for _ in (0..POLLS_MAX).take_while(|_| may_continue() && coop::has_budget_remaining()) {
        let Some(task) = pop_ready_task() else { break };
        let _entered = matches!(accepts, Accepts::NonBlocking).then(|| task.runtime.enter());
        task.poll();
    }
    CHAIN.with_borrow_mut(|chain| chain.accepts = Accepts::Nothing);
    return_tasks_to_tokio();
}

fn pop_ready_task() -> Option<Arc<Task>> {
    CHAIN.with_borrow_mut(|chain| chain.ready.pop_front())
}

/// Hands the tasks queued on this thread back to Tokio's scheduler.
fn return_tasks_to_tokio() {
    while let Some(task) = pop_ready_task() {
        task.owner.wake();
    }
}

impl Owner {
    fn new(future: BoxFuture<'static, ()>) -> Self {
        Self(Arc::new(Task {
            runtime: Handle::current(),
            owner: AtomicWaker::new(),
            is_scheduled: AtomicBool::new(true),
            slot: Mutex::new(Slot {
                future: Some(future),
                ..Slot::default()
            }),
            may_block: AtomicBool::new(false),
            polling: Mutex::new(()),
        }))
    }

    /// Polls the owned task, and then the chained tasks that it wakes.
    fn poll(&self, cx: &Context<'_>) {
        let first = &self.0;
        first.owner.register(cx.waker());
        if first.is_scheduled.load(Ordering::Acquire) {
            run_chain(
                Accepts::Runtime(first.runtime.id()),
                || first.poll(),
                || true,
            );
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let mut slot = self.0.slot.lock();
        slot.is_cancelled = true;
        let future = slot.future.take();
        drop(slot);
        drop(future);
        // Wait for any poll on another thread to end. The runtime may be shutting down, and must
        // not stop its timers during that poll.
        drop(self.0.polling.lock());
    }
}

impl Task {
    fn poll(self: &Arc<Self>) {
        // Clear `is_scheduled` with a swap, not a store. A waker that found the flag set has
        // scheduled no further poll, so this poll must see that waker's writes. The swap's acquire
        // ordering ensures that.
        self.is_scheduled.swap(false, Ordering::AcqRel);
        let mut slot = self.slot.lock();
        let Some(mut future) = slot.future.take() else {
            slot.missed_turn = true;
            return;
        };
        let _polling = self.polling.lock();
        drop(slot);
        let waker = Waker::from(self.clone());
        CHAIN.with_borrow_mut(|chain| chain.has_blocked = false);
        let is_ready = future
            .poll_unpin(&mut Context::from_waker(&waker))
            .is_ready();
        if CHAIN.with_borrow(|chain| chain.has_blocked) {
            self.may_block.store(true, Ordering::Relaxed);
        }
        let mut slot = self.slot.lock();
        if is_ready || slot.is_cancelled {
            drop(slot);
            return drop(future);
        }
        slot.future = Some(future);
        if std::mem::take(&mut slot.missed_turn) {
            drop(slot);
            waker.wake();
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        // `try_with`, because a thread that is exiting may still wake a task.
        let is_chained = CHAIN.try_with(|chain| {
            let chain = &mut *chain.borrow_mut();
            let is_open = chain.blockers == 0
                && match chain.accepts {
                    Accepts::Nothing => false,
                    Accepts::Runtime(id) => id == self.runtime.id(),
                    Accepts::NonBlocking => !self.may_block.load(Ordering::Relaxed),
                };
            if is_open {
                chain.ready.push_back(self.clone());
            }
            is_open
        });
        if is_chained != Ok(true) {
            self.owner.wake();
        }
    }
}

#[cfg(test)]
mod tests;
