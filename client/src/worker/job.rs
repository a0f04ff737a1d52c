//! The argument passed to a worker's handler.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::Serialize;

use crate::consumer::Delivery;
use crate::core::Core;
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
}

impl<T> Job<T> {
    pub(crate) fn new(delivery: Arc<Delivery<T>>, core: Core) -> Self {
        Self { delivery, core }
    }

    /// Starts building a transaction. If the handler returns it, it commits together with this message's
    /// acknowledgement.
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.core.clone())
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
        Self { delivery: self.delivery.clone(), core: self.core.clone() }
    }
}

impl<T: fmt::Debug> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.delivery.fmt(f)
    }
}
