//! Receives a snapshot: verifies chunks as they arrive and passes them in groups to the flush actor, which
//! builds a new environment ([`super::fresh`]).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_machine::limits::KEY_BYTES_MAX;
use tokio::sync::oneshot;

use super::applied::Applied;
use super::job::{Job, Last};
use super::{State, chunk};
use crate::error::Error;
use crate::log::LogId;

/// Chunks are written in groups of so many bytes, or of one chunk that is larger: what a transaction takes of
/// memory.
const GROUP_BYTES: usize = 4 << 20;

impl State {
    /// Begins to receive a snapshot that takes about so many bytes, in the place of one that is still
    /// arriving. The state stays as it is until [`Arrived::install`].
    ///
    /// # Errors
    /// [`Error::NoSpaceForSnapshot`], [`Error::SnapshotWaits`], [`Error::Disk`], or why the state stopped.
    pub async fn install(&self, bytes: u64) -> Result<Installer, Error> {
        let number = self.core.arrivals.fetch_add(1, Ordering::Relaxed);
        Installer::new(self.clone(), number, bytes).await
    }
}

/// A snapshot on its way in. Dropped, it leaves nothing behind.
pub struct Installer {
    state: State,
    /// Tells the snapshots apart that begin to arrive one after the other.
    number: u64,
    group: Vec<Bytes>,
    group_bytes: usize,
    rows: u64,
    last_key: Vec<u8>,
    /// The outcome of the last job, until somebody has seen it.
    pending: Option<oneshot::Receiver<Result<(), Error>>>,
}

impl Drop for Installer {
    fn drop(&mut self) {
        // An actor that has ended leaves what there is to the next start.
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
            .ask(|done| Job::Begin {
                number,
                bytes,
                done,
            })
            .await?;
        Ok(installer)
    }

    /// Takes the next chunk, and returns when it is in memory or written; nothing is synced yet. At most one
    /// group of chunks is in memory and one on its way. A future that is dropped after its first poll has
    /// taken the chunk; then [`end`](Installer::end) has the outcome.
    ///
    /// # Errors
    /// [`Error::BadChunk`] if it is damaged or its keys do not follow those before,
    /// [`Error::NoSpaceForSnapshot`], [`Error::SnapshotReplaced`], or why the state stopped. The installer is
    /// of no use then.
    pub async fn chunk(&mut self, bytes: Bytes) -> Result<(), Error> {
        let shard = self.state.core.shard;
        let last_key = &mut self.last_key;
        let rows = chunk::rows(shard, &bytes, |key, _| {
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
        self.ask(|done| Job::Rows {
            number,
            group,
            done,
        })
        .await
    }

    /// Waits for the write that a dropped [`chunk`](Installer::chunk) has begun, if any. Cancel safe.
    async fn written(&mut self) -> Result<(), Error> {
        let Some(pending) = &mut self.pending else {
            return Ok(());
        };
        let outcome = pending.await;
        self.pending = None;
        outcome.unwrap_or_else(|_| Err(self.state.closed()))
    }

    /// All chunks have arrived. `rows` is how many rows the sender says there are.
    ///
    /// # Errors
    /// [`Error::BadChunk`] if rows are missing, or as [`chunk`](Installer::chunk); the state is as it was.
    pub async fn end(mut self, rows: u64) -> Result<Arrived, Error> {
        // The future of a chunk may have been dropped before it saw its error.
        self.written().await?;
        if rows != self.rows {
            let what = format!("received {} records, expected {rows}", self.rows);
            return Err(Error::BadChunk {
                shard: self.state.core.shard,
                what,
            });
        }
        let number = self.number;
        self.ask(|done| Job::Keep { number, done }).await?;
        Ok(Arrived(self))
    }

    fn take_group(&mut self) -> Vec<Bytes> {
        self.group_bytes = 0;
        std::mem::take(&mut self.group)
    }

    async fn ask(
        &mut self,
        job: impl FnOnce(oneshot::Sender<Result<(), Error>>) -> Job,
    ) -> Result<(), Error> {
        let (done, wait) = oneshot::channel();
        self.state.send(job(done))?;
        self.pending = Some(wait);
        self.written().await
    }
}

/// A snapshot of which everything has arrived. No other one begins until it is installed or dropped: Raft
/// changes its log for a snapshot before the installation, and ends if that fails.
pub struct Arrived(Installer);

impl Arrived {
    /// Replaces the whole state by the snapshot. It is on disk when this returns. Nothing may be applied
    /// meanwhile. Dropping the future does not undo it once it was asked for.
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
        let last = Last {
            group: installer.take_group(),
            rows,
            applied,
        };
        installer
            .ask(|done| Job::Install { number, last, done })
            .await
    }
}
