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

/// See the module.
pub(crate) struct LogSpace {
    path: PathBuf,
    runner: Arc<dyn DiskRunner>,
    /// The volume, as of the last look at it.
    volume: Mutex<Volume>,
    /// Bytes of the segments that have records.
    live: AtomicU64,
    /// Of those that have none, and what is left of the last one.
    inside: AtomicU64,
    /// See [`ShardLog::chores`](super::ShardLog::chores).
    pub chores: AtomicU64,
    /// What all segments may take together.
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

    /// Takes note of what the segments have.
    pub fn note(&self, live: u64, inside: u64) {
        self.live.store(live, Ordering::Relaxed);
        self.inside.store(inside, Ordering::Relaxed);
    }

    /// Something else than a batch has reached the disk.
    pub fn note_chore(&self) {
        self.chores.fetch_add(1, Ordering::Relaxed);
    }

    /// Asks the volume how full it is. It may block, so it is for disk actors.
    pub fn look(&self) -> Volume {
        let volume = self.runner.volume(&self.path);
        *self.volume.lock() = volume;
        volume
    }

    /// Bytes that the volume still gave at the last look; 0 if it did not answer.
    pub fn disk_free_bytes(&self) -> u64 {
        self.volume.lock().free_bytes
    }

    /// How full the log is, and will be when so many bytes are in it.
    pub fn quota(&self, owed_bytes: u64) -> Quota {
        Quota {
            used_bytes: self.live.load(Ordering::Relaxed),
            owed_bytes,
            limit_bytes: self.max_bytes,
        }
    }

    /// How much room there is when the bytes on their way are stored.
    pub fn room(&self, queued: u64, reserve_bytes: u64) -> FreeSpace {
        let volume = *self.volume.lock();
        // What was written before helps only where it can be written in place.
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

    /// Waits for room after a [`Failure`] that is not the end; the batch is then tried again.
    ///
    /// # Errors
    /// What is fatal; [`Error::Closed`] instead of a wait once there is no patience.
    pub async fn recover(&self, failure: Failure) -> Result<(), Error> {
        let what = match failure {
            Failure::Fatal(error) => return Err(error),
            Failure::Full => "--map-bytes-max reached; log writes are waiting for space",
            Failure::DiskFull => "the disk is full; log writes are waiting for space",
        };
        self.retry.wait(&*self.runner, &self.path, what).await
    }
}
