//! Reports the disk space available to the log.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::disk::{DiskRunner, Volume};
use crate::error::Error;
use crate::map::Failure;
use crate::space::{FreeSpace, Owed, Quota};
use crate::space_retry::SpaceRetry;

/// The log's space accounting.
pub(crate) struct LogSpace {
    path: PathBuf,
    runner: Arc<dyn DiskRunner>,
    /// The volume's status at the last check.
    volume: Mutex<Volume>,
    /// The total size of the live segments.
    live: AtomicU64,
    /// The unused bytes in free segments and at the end of the last live one.
    inside: AtomicU64,
    /// See [`Log::chores`](super::Log::chores).
    pub chores: AtomicU64,
    /// The size limit of all segments together.
    pub max_bytes: u64,
    pub retry: SpaceRetry,
}

impl LogSpace {
    pub fn new(path: PathBuf, max_bytes: u64, runner: &Arc<dyn DiskRunner>) -> LogSpace {
        LogSpace {
            volume: Mutex::new(runner.volume(&path)),
            path,
            runner: Arc::clone(runner),
            live: AtomicU64::new(0),
            inside: AtomicU64::new(0),
            chores: AtomicU64::new(0),
            max_bytes,
            retry: SpaceRetry::default(),
        }
    }

    /// Records the current segment usage.
    pub fn set_usage(&self, live: u64, inside: u64) {
        self.live.store(live, Ordering::Relaxed);
        self.inside.store(inside, Ordering::Relaxed);
    }

    /// Counts a created segment or a written summary, as evidence that the disk is not stalled.
    pub fn count_housekeeping_write(&self) {
        self.chores.fetch_add(1, Ordering::Relaxed);
    }

    /// Refreshes the volume's status. May block, so only disk actors may call it.
    pub fn refresh_volume(&self) -> Volume {
        let volume = self.runner.volume(&self.path);
        *self.volume.lock() = volume;
        volume
    }

    /// The volume's free bytes at the last check; 0 if the check failed.
    pub fn disk_free_bytes(&self) -> u64 {
        self.volume.lock().free_bytes
    }

    /// The log's quota usage, with `owed_bytes` still to be written.
    pub fn quota(&self, owed_bytes: u64) -> Quota {
        Quota {
            used_bytes: self.live.load(Ordering::Relaxed),
            owed_bytes,
            limit_bytes: self.max_bytes,
        }
    }

    /// The free space once the `queued` bytes are written.
    pub fn free_space(&self, queued: u64, reserve_bytes: u64) -> FreeSpace {
        let volume = *self.volume.lock();
        // Preallocated space is usable only if the file system overwrites in place.
        let inside = if volume.writes_in_place {
            self.inside.load(Ordering::Relaxed)
        } else {
            0
        };
        let used = self.live.load(Ordering::Relaxed);
        let owed = Owed {
            volume_bytes: queued,
            quota_bytes: queued,
        };
        let on_volume = volume.free_bytes.saturating_add(inside);
        FreeSpace::of(
            on_volume,
            used,
            self.max_bytes,
            owed,
            reserve_bytes,
            self.retry.is_waiting(),
        )
    }

    /// Waits for space after a non-fatal [`Failure`], so that the caller can retry the batch.
    ///
    /// # Errors
    /// The fatal error, or [`Error::Closed`] instead of waiting if the node is stopping.
    pub async fn recover(&self, failure: Failure) -> Result<(), Error> {
        let what = match failure {
            Failure::Fatal(error) => return Err(error),
            Failure::Full => "--map-bytes-max reached; log writes are waiting for space",
            Failure::DiskFull => "the disk is full; log writes are waiting for space",
        };
        self.retry.wait(&*self.runner, &self.path, what).await
    }
}
