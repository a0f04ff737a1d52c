//! Receives a snapshot: verifies chunks as they arrive and passes them in groups to the flush
//! actor, which builds a new environment ([`super::fresh`]).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_machine::limits::KEY_BYTES_MAX;
use tokio::sync::oneshot;

use super::applied::Applied;
use super::job::{FinalGroup, Job};
use super::{State, chunk};
use crate::error::Error;
use crate::log::LogId;

/// Chunks are written in groups of about this size, or singly if larger. This bounds a
/// transaction's memory use.
const GROUP_BYTES: usize = 4 << 20;

impl State {
    /// Starts receiving a snapshot of about `bytes`, replacing any partial one. The state is
    /// unchanged until [`Arrived::install`].
    ///
    /// # Errors
    /// [`Error::NoSpaceForSnapshot`], [`Error::SnapshotWaits`], [`Error::Disk`], or why the state
    /// stopped.
    pub async fn install(&self, bytes: u64) -> Result<Installer, Error> {
        let number = self.core.arrivals.fetch_add(1, Ordering::Relaxed);
        Installer::new(self.clone(), number, bytes).await
    }
}

/// An incoming snapshot. Dropping it discards what was received.
pub struct Installer {
    state: State,
    /// Distinguishes successive incoming snapshots.
    number: u64,
    group: Vec<Bytes>,
    group_bytes: usize,
    rows: u64,
    last_key: Vec<u8>,
    /// The result of the last request to the flush actor, until it has been awaited.
    pending: Option<oneshot::Receiver<Result<(), Error>>>,
}

impl Drop for Installer {
    fn drop(&mut self) {
        // If the flush actor has stopped, the next startup deletes the partial snapshot.
        let _ = self.state.jobs.send(Job::GiveUp {
            number: self.number,
        });
    }
}

impl Installer {
    pub(crate) async fn new(state: State, number: u64, bytes: u64) -> Result<Installer, Error> {
        let (group, last_key) = Default::default();
        let mut installer = Installer {
            state,
            number,
            group,
            group_bytes: 0,
            rows: 0,
            last_key,
            pending: None,
        };
        installer
            .submit(|done| Job::Begin {
                number,
                bytes,
                done,
            })
            .await?;
        Ok(installer)
    }

    /// Accepts the next chunk, and returns once it is buffered or written, but not yet synced. At
    /// most one group of chunks is buffered and one is being written. If this future is dropped
    /// after its first poll, the chunk is still accepted, and [`end`](Installer::end) reports any
    /// write error.
    ///
    /// # Errors
    /// The installer is unusable after any of these:
    /// - [`Error::BadChunk`] if the chunk is corrupt or its keys are out of order.
    /// - [`Error::NoSpaceForSnapshot`], [`Error::SnapshotReplaced`].
    /// - The error that stopped the state.
    pub async fn chunk(&mut self, bytes: Bytes) -> Result<(), Error> {
        let shard = self.state.core.shard;
        let last_key = &mut self.last_key;
        let rows = chunk::for_each_row(shard, &bytes, |key, _| {
            if key <= last_key.as_slice() || key.len() > KEY_BYTES_MAX {
                return Err(Error::BadChunk {
                    shard,
                    what: "its keys are not in order".into(),
                });
            }
            last_key.clear();
            last_key.extend_from_slice(key);
            Ok(())
        })?;
        self.rows += u64::from(rows);
        self.group_bytes += bytes.len();
        self.group.push(bytes);
        if self.group_bytes < GROUP_BYTES {
            return Ok(());
        }
        let number = self.number;
        let group = self.take_group();
        self.submit(|done| Job::Rows {
            number,
            group,
            done,
        })
        .await
    }

    /// Waits for the write that a cancelled call to [`chunk`](Installer::chunk) left in progress,
    /// if any. Cancel safe.
    async fn wait_for_write(&mut self) -> Result<(), Error> {
        let Some(pending) = &mut self.pending else {
            return Ok(());
        };
        let outcome = pending.await;
        self.pending = None;
        outcome.unwrap_or_else(|_| Err(self.state.stop_reason()))
    }

    /// Finishes receiving. `rows` is the sender's row count.
    ///
    /// # Errors
    /// [`Error::BadChunk`] if rows are missing, or as [`chunk`](Installer::chunk). The state is
    /// unchanged.
    pub async fn end(mut self, rows: u64) -> Result<Arrived, Error> {
        // A cancelled `chunk` call may have left a write in progress, whose error must not be lost.
        self.wait_for_write().await?;
        if rows != self.rows {
            let what = format!("received {} records, expected {rows}", self.rows);
            return Err(Error::BadChunk {
                shard: self.state.core.shard,
                what,
            });
        }
        let number = self.number;
        self.submit(|done| Job::Keep { number, done }).await?;
        Ok(Arrived(self))
    }

    fn take_group(&mut self) -> Vec<Bytes> {
        self.group_bytes = 0;
        std::mem::take(&mut self.group)
    }

    async fn submit(
        &mut self,
        job: impl FnOnce(oneshot::Sender<Result<(), Error>>) -> Job,
    ) -> Result<(), Error> {
        let (done, wait) = oneshot::channel();
        self.state.send(job(done))?;
        self.pending = Some(wait);
        self.wait_for_write().await
    }
}

/// A completely received snapshot. No other snapshot can start until this one is installed or
/// dropped. The reason is that Raft changes its log before it installs a snapshot. If the snapshot
/// were gone by then, Raft would have to stop.
pub struct Arrived(Installer);

impl Arrived {
    /// Durably replaces the whole state with the snapshot. Nothing may be applied meanwhile. Once
    /// started, it continues even if the future is dropped.
    ///
    /// # Errors
    /// Why the state stopped.
    pub async fn install(self, applied: LogId, membership: Bytes) -> Result<(), Error> {
        let Self(mut installer) = self;
        let applied = Applied {
            last: Some(applied),
            membership,
        };
        let number = installer.number;
        let rows = installer.rows;
        let last = FinalGroup {
            group: installer.take_group(),
            rows,
            applied,
        };
        installer
            .submit(|done| Job::Install { number, last, done })
            .await
    }
}
