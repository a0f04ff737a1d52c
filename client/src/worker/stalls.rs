//! Keeps a partition that is full or down from occupying all of a worker's handlers.
//!
//! While a message's commit is slow, messages of other partitions may use its handler slot. The
//! slow message keeps its lease, and still blocks its key. It also still counts towards the
//! concurrency in its own partition, because it may be about to write that partition's KV keys.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_simpoint::{Bug, planted};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

use crate::consumer::{Delivery, Stalled};

const STALLED_AFTER: Duration = Duration::from_millis(500);

/// Counts stalled commits. Clones share the count.
#[derive(Clone)]
pub(super) struct Stalls {
    count: watch::Sender<usize>,
    concurrency: usize,
    /// One permit per handler that may run concurrently. A workflow run reacquires one after a
    /// stall; see [`Slot`].
    permits: Arc<Semaphore>,
}

/// A guard that counts one commit as stalled until it is dropped.
pub(super) struct Stall {
    count: watch::Sender<usize>,
    _leases: Stalled,
}

impl Stalls {
    pub(super) fn new(concurrency: usize) -> Self {
        Self {
            count: watch::Sender::new(0),
            permits: Arc::new(Semaphore::new(concurrency)),
            concurrency,
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    /// Awaits the commit of a batch. If the commit was slow, also returns a `Stall` guard. Drop the
    /// guard once the messages are settled.
    pub(super) async fn await_tracking_stall<T, F: Future>(
        &self,
        batch: &[Arc<Delivery<T>>],
        commit: Pin<&mut F>,
    ) -> (F::Output, Option<Stall>) {
        self.await_tracking_stall_after(batch, Duration::ZERO, || {}, commit)
            .await
    }

    /// Like [`Self::await_tracking_stall`], but for a request that normally takes the time
    /// `expected`. Only time beyond that counts towards a stall. Calls `on_stall` if it stalls.
    async fn await_tracking_stall_after<T, F: Future>(
        &self,
        batch: &[Arc<Delivery<T>>],
        expected: Duration,
        on_stall: impl FnOnce(),
        mut commit: Pin<&mut F>,
    ) -> (F::Output, Option<Stall>) {
        let first = &batch[0];
        if first.partition().is_none()
            || first.renewal().is_none()
            || planted(Bug::TransitHoldsHandler)
        {
            return (commit.await, None);
        }
        if let Ok(result) = tokio::time::timeout(expected + STALLED_AFTER, &mut commit).await {
            return (result, None);
        }
        on_stall();
        let stall = Stall {
            count: self.count.clone(),
            _leases: first.mark_stalled(batch.len(), self.concurrency),
        };
        self.count.send_modify(|count| *count += 1);
        (commit.await, Some(stall))
    }
}

/// The concurrency slot of a workflow run. Unlike other handlers, a run continues after a stalled
/// request, so it must reacquire the slot that it gave up.
pub(super) struct Slot {
    stalls: Stalls,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Slot {
    pub(super) fn new(stalls: &Stalls) -> Arc<Self> {
        Arc::new(Self {
            stalls: stalls.clone(),
            permit: Mutex::default(),
        })
    }

    /// Awaits a request that normally takes the time `expected`. If it takes much longer, gives up
    /// the concurrency slot, and reacquires one afterwards.
    pub(super) async fn await_tracking_stall<T, F: Future>(
        &self,
        delivery: &Arc<Delivery<T>>,
        expected: Duration,
        request: Pin<&mut F>,
    ) -> F::Output {
        let batch = std::slice::from_ref(delivery);
        let lend = || drop(self.permit.lock().take());
        let (output, _) = self
            .stalls
            .await_tracking_stall_after(batch, expected, lend, request)
            .await;
        if self.permit.lock().is_none() {
            let permit = self.stalls.permits.clone().acquire_owned().await;
            *self.permit.lock() = permit.ok();
        }
        output
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.count.send_modify(|count| *count -= 1);
    }
}

/// The stalled commits of a batch worker, at most one for each partition.
#[derive(Default)]
pub(super) struct Background(Mutex<JoinSet<()>>);

impl Background {
    /// Returns the result of `work`, or `None` if it stalls and continues in the background.
    /// `stalls` must not be shared with other work, because any stall that it counts is attributed
    /// to `work`.
    pub(super) async fn unless_stalled<F>(
        &self,
        stalls: &Stalls,
        mut work: Pin<Box<F>>,
    ) -> Option<F::Output>
    where
        F: Future + Send + 'static,
    {
        let result = poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Pending if *stalls.count.borrow() > 0 => Poll::Ready(None),
            polled => polled.map(Some),
        });
        let result = result.await;
        if result.is_none() {
            self.0.lock().spawn(async { drop(work.await) });
        }
        result
    }

    pub(super) fn is_empty(&self) -> bool {
        let mut tasks = self.0.lock();
        while tasks.try_join_next().is_some() {}
        tasks.is_empty()
    }

    /// Waits for all stalled commits. Dropping the future cancels them.
    pub(super) async fn finish(&self) {
        let mut tasks = std::mem::take(&mut *self.0.lock());
        while tasks.join_next().await.is_some() {}
    }
}
