//! The argument passed to a worker's handler.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;

use super::handled::Handled;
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
}

impl<T> Job<T> {
    pub(crate) fn new(delivery: Arc<Delivery<T>>, core: Core) -> Self {
        Self { delivery, core, forgotten: Arc::default() }
    }

    /// Turns the acknowledgement into a failure if the handler dropped a transaction of this job.
    pub(super) fn checked(&self, handled: Handled) -> Handled {
        match handled {
            Handled::Settle(Outcome::Ack) if self.forgotten.load(Ordering::Relaxed) => Handled::Fail(
                "the handler built a transaction but did not return, commit or abandon it".into(),
            ),
            handled => handled,
        }
    }

    /// Builds a transaction that acknowledges this message with a result, for the handler to return. See
    /// [`Transaction::ack_with_result`].
    pub fn result(&self, result: &impl Serialize) -> Transaction {
        self.transaction().ack_with_result(&self.delivery, result)
    }

    /// Reports how far the handler is; see [`Client::report_progress`](crate::Client::report_progress).
    ///
    /// # Errors
    /// The same as there.
    pub async fn progress(&self, progress: &impl Serialize) -> Result<(), Error> {
        self.client().report_progress(&self.delivery, progress).await
    }

    /// Starts building a transaction. If the handler returns it, it commits together with this message's
    /// acknowledgement.
    pub fn transaction(&self) -> Transaction {
        let mut transaction = Transaction::new(self.core.clone());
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
}

impl<T> Deref for Job<T> {
    type Target = Delivery<T>;

    fn deref(&self) -> &Delivery<T> {
        &self.delivery
    }
}

impl<T> Clone for Job<T> {
    fn clone(&self) -> Self {
        Self { delivery: self.delivery.clone(), core: self.core.clone(), forgotten: self.forgotten.clone() }
    }
}

impl<T: fmt::Debug> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.delivery.fmt(f)
    }
}
