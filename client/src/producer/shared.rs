//! State shared by a producer and its task: the in-flight window and the fatal error.

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::error::Error;

/// See the module.
pub(super) struct Shared {
    /// Room in the window. Permits are forgotten when taken and given back with the receipts.
    pub(super) messages: Semaphore,
    pub(super) bytes: Semaphore,
    /// Why the producer came to its end.
    pub(super) failed: Mutex<Option<Error>>,
}

impl Shared {
    pub(super) fn failure(&self) -> Error {
        self.failed.lock().clone().unwrap_or(Error::Closed("producer"))
    }
}
