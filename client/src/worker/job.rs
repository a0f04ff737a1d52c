//! The argument passed to a worker's handler.

use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::oneshot;

use super::handled::Handled;
use super::stalls::Slot;
use crate::consumer::{Delivery, Outcome};
use crate::core::Core;
use crate::error::Error;
use crate::transaction::Transaction;

/// A delivery passed to a handler. The handler's return value settles it. Cheap to clone.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Job};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let worker = client.queue::<u64>("orders").worker().start(|job: Job<u64>| async move {
///     println!("{} at {}, attempt {}", job.value, job.position, job.attempt);
/// });
/// worker.stop().await?;
/// # Ok(())
/// # }
/// ```
pub struct Job<T> {
    delivery: Arc<Delivery<T>>,
    core: Core,
    forgotten: Arc<AtomicBool>,
    /// Dropping this sender signals that the handler has exited. It is dropped when the handler
    /// returns or, for a cancelled handler, with the job's last clone.
    running: Arc<Mutex<Option<oneshot::Sender<()>>>>,
    /// The handler's concurrency slot. Set only for a run of a partitioned workflow, while its
    /// handler runs.
    slot: Weak<Slot>,
}

/// Resolves when a handler has ended. A cancelled handler may continue on another thread, and
/// counts as running while that thread holds the job.
pub(crate) struct HandlerExit(oneshot::Receiver<()>);

impl HandlerExit {
    pub(super) fn has_exited(&mut self) -> bool {
        self.0.try_recv() != Err(oneshot::error::TryRecvError::Empty)
    }

    pub(super) async fn wait(self) {
        let _ = self.0.await; // nothing is ever sent
    }
}

impl<T> Job<T> {
    pub(crate) fn new(delivery: Arc<Delivery<T>>, core: Core) -> (Self, HandlerExit) {
        let (running, ending) = oneshot::channel();
        let running = Arc::new(Mutex::new(Some(running)));
        (
            Self {
                delivery,
                core,
                forgotten: Arc::default(),
                running,
                slot: Weak::new(),
            },
            HandlerExit(ending),
        )
    }

    /// Marks the handler as finished. If the handler dropped one of this job's transactions without
    /// committing it, an acknowledgement becomes a failure.
    pub(super) fn on_handler_return(&self, handled: Handled) -> Handled {
        self.running.lock().take();
        match handled {
            Handled::Settle(Outcome::Ack) if self.forgotten.load(Ordering::Relaxed) => {
                Handled::Fail(
                    "the handler built a transaction but did not return, commit or abandon it"
                        .into(),
                )
            }
            handled => handled,
        }
    }

    /// Builds a transaction that acknowledges this message with a result, for the handler to
    /// return. See [`Transaction::ack_with_result`].
    pub fn result(&self, result: &impl Serialize) -> Transaction {
        self.transaction().ack_with_result(&self.delivery, result)
    }

    /// Builds a transaction that fails this message for good, for the handler to return. See
    /// [`Transaction::fail`].
    pub fn fail(&self, error: &str) -> Transaction {
        self.transaction().fail(&self.delivery, error)
    }

    /// Reports the handler's progress; see
    /// [`Client::report_progress`](crate::Client::report_progress).
    ///
    /// # Errors
    /// Same as that method.
    pub async fn progress(&self, progress: &impl Serialize) -> Result<(), Error> {
        self.client()
            .report_progress(&self.delivery, progress)
            .await
    }

    /// Starts building a transaction. A transaction that the handler returns commits together with
    /// this message's acknowledgement. One that the handler commits itself succeeds only while the
    /// message's lease is held.
    pub fn transaction(&self) -> Transaction {
        let mut transaction = Transaction::new(self.core.clone()).of_job(&self.delivery);
        transaction.forgotten = Some(self.forgotten.clone());
        transaction
    }

    /// Builds a transaction that replies to this message, for the handler to return. See
    /// [`Transaction::reply`].
    pub fn reply(&self, answer: &impl Serialize) -> Transaction {
        self.transaction().reply(&self.delivery, answer)
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    pub(super) fn with_slot(mut self, slot: Option<&Arc<Slot>>) -> Self {
        self.slot = slot.map_or_else(Weak::new, Arc::downgrade);
        self
    }

    /// Awaits a request to the job's partition that normally takes the time `expected`. If it takes
    /// much longer, messages of other partitions may use this handler's concurrency slot meanwhile.
    pub(crate) async fn await_partition<F: Future>(
        &self,
        expected: Duration,
        request: Pin<&mut F>,
    ) -> F::Output {
        match self.slot.upgrade() {
            Some(slot) => {
                slot.await_tracking_stall(&self.delivery, expected, request)
                    .await
            }
            None => request.await,
        }
    }
}

impl<T> Deref for Job<T> {
    type Target = Delivery<T>;

    fn deref(&self) -> &Delivery<T> {
        &self.delivery
    }
}

impl<T> Clone for Job<T> {
    fn clone(&self) -> Self {
        Self {
            delivery: self.delivery.clone(),
            core: self.core.clone(),
            forgotten: self.forgotten.clone(),
            running: self.running.clone(),
            slot: self.slot.clone(),
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.delivery.fmt(f)
    }
}
