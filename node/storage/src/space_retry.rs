//! Retries a write that ran out of space until space is available.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::disk::DiskRunner;
use crate::error::Error;

/// The pause before a write that ran out of space is retried.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// Tracks whether the log or the state is waiting for disk space.
#[derive(Debug, Default)]
pub(crate) struct SpaceRetry {
    /// A write is waiting for space.
    waiting: AtomicBool,
    /// Set when the node is stopping: writes then fail instead of waiting for space.
    lost: AtomicBool,
}

impl SpaceRetry {
    /// Pauses before a write that ran out of space is retried. Logs `what` at the first wait.
    ///
    /// # Errors
    /// [`Error::Closed`] after [`cancel`](Self::cancel).
    pub async fn wait(
        &self,
        runner: &dyn DiskRunner,
        path: &Path,
        what: &str,
    ) -> Result<(), Error> {
        if self.is_cancelled() {
            return Err(Error::Closed);
        }
        if !self.waiting.swap(true, Ordering::Relaxed) {
            let free_bytes = runner.volume(path).free_bytes;
            tracing::warn!(path = %path.display(), free_bytes, "{what}");
        }
        runner.pause(FULL_PAUSE).await;
        Ok(())
    }

    /// Records a successful write, which ends the wait.
    pub fn record_success(&self, path: &Path) {
        if self.waiting.swap(false, Ordering::Relaxed) {
            tracing::info!(path = %path.display(), "disk space is available again");
        }
    }

    /// Whether a write is waiting for disk space.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    pub fn is_cancelled(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    /// Stops waiting for space. From now on, a write that lacks space fails with [`Error::Closed`].
    pub fn cancel(&self) {
        self.lost.store(true, Ordering::Relaxed);
    }
}
