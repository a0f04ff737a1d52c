//! Retries a write that ran out of space until space is available.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::disk::DiskRunner;
use crate::error::Error;

/// How long a full store waits before it tries again.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct SpaceRetry {
    /// A write waits for room.
    waiting: AtomicBool,
    /// Nobody is to wait for room any more.
    lost: AtomicBool,
}

impl SpaceRetry {
    /// Waits a while before `what` found no room is tried again.
    ///
    /// # Errors
    /// [`Error::Closed`] once it is [`lost`](Patience::lose).
    pub async fn wait(
        &self,
        runner: &dyn DiskRunner,
        path: &Path,
        what: &str,
    ) -> Result<(), Error> {
        if self.is_lost() {
            return Err(Error::Closed);
        }
        if !self.waiting.swap(true, Ordering::Relaxed) {
            let free_bytes = runner.volume(path).free_bytes;
            tracing::warn!(path = %path.display(), free_bytes, "{what}");
        }
        runner.pause(FULL_PAUSE).await;
        Ok(())
    }

    /// Something was written.
    pub fn relieved(&self, path: &Path) {
        if self.waiting.swap(false, Ordering::Relaxed) {
            tracing::info!(path = %path.display(), "disk space is available again");
        }
    }

    /// Whether a write waits.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether it was [lost](Patience::lose).
    pub fn is_lost(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    /// From now on nobody waits for room: what finds none was not written, and whoever asked is told that the
    /// store is closed.
    pub fn lose(&self) {
        self.lost.store(true, Ordering::Relaxed);
    }
}
