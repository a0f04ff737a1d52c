//! Reads a point-in-time snapshot of the on-disk rows as chunks in key order.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::store::{Read, StoreError};
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::mpsc;

use super::applied::{self, Applied};
use super::chunk::Filling;
use super::row::{self, Stored};
use super::shared::Core;
use super::{State, in_log};
use crate::disk::Running;
use crate::error::Error;
use crate::log::LogId;
use crate::map::LongView;

/// A chunk is finished when it has at least this many bytes.
const CHUNK_BYTES: usize = 256 << 10;

impl State {
    /// Flushes, and returns a snapshot of the rows on disk that later flushes do not affect.
    ///
    /// # Errors
    /// As [`flush`](State::flush), and [`Error::Corrupt`].
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        if !planted(Bug::PurgeAboveFlushed) {
            self.flush().await?;
        }
        self.as_flushed()
    }

    /// Returns a snapshot of the rows that are on disk now, without flushing first.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    pub fn as_flushed(&self) -> Result<Snapshot, Error> {
        Snapshot::new(&self.core)
    }
}

/// A part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The input for [`Installer::chunk`](super::Installer::chunk): about 256 KiB, or more with a
    /// large row.
    pub bytes: Bytes,
    /// The number of rows in it.
    pub rows: u64,
    /// Where the next chunk begins.
    pub next: Cursor,
}

/// A position between two chunks. The default is the start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The last key returned.
    after: Option<Vec<u8>>,
    ended: bool,
}

/// The rows on disk at one moment. While it lives LMDB cannot reuse pages, so it must not be kept
/// for long.
pub struct Snapshot {
    core: Arc<Core>,
    view: LongView,
    applied: Applied,
    bytes: u64,
    /// The first log index that the snapshot's rows reference. The log is retained from there until
    /// the snapshot is dropped.
    holds: Option<u64>,
    at: Cursor,
}

impl Snapshot {
    pub(crate) fn new(core: &Arc<Core>) -> Result<Snapshot, Error> {
        // Hold the lock until this snapshot is registered, so that the log records that it
        // references cannot be purged meanwhile.
        let mut held = core.held.lock();
        let (map, in_log_bytes) = {
            let levels = core.levels.read();
            (Arc::clone(&levels.map), levels.needed.bytes)
        };
        let view = map.long_view()?;
        let applied = applied::load(&map, view.txn())?;
        let holds = in_log::first_referenced_index(&map, view.txn())
            .map_err(|e| core.handle_read_error(e))?;
        let bytes = map.quota(0).used_bytes + in_log_bytes + in_log_bytes / 4;
        if let Some(index) = holds {
            *held.entry(index).or_default() += 1;
        }
        drop(held);
        Ok(Snapshot {
            core: Arc::clone(core),
            view,
            applied,
            bytes,
            holds,
            at: Cursor::default(),
        })
    }

    /// The last entry in the snapshot; `None` if nothing was ever applied.
    pub fn applied(&self) -> Option<LogId> {
        self.applied.last
    }

    /// The snapshot's membership; empty if there was none.
    pub fn membership(&self) -> Bytes {
        self.applied.membership.clone()
    }

    /// The approximate space that the snapshot's rows need in LMDB, including the message bodies
    /// that are still in the log.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The next rows, or `None` after the last. Each row is checked.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Disk`].
    pub fn next_chunk(&mut self) -> Result<Option<Chunk>, Error> {
        if self.at.ended {
            return Ok(None);
        }
        let map = &self.view.map;
        let failed = |e: heed::Error| Error::lmdb("reading", map.path(), &e);
        let from = self.at.after.as_deref().map_or(Unbounded, Excluded);
        let mut filling = Filling::new(CHUNK_BYTES + CHUNK_BYTES / 4);
        let mut after = None;
        self.at.ended = true;
        for stored in map
            .rows
            .range(self.view.txn(), &(from, Unbounded))
            .map_err(failed)?
        {
            let (key, stored) = stored.map_err(failed)?;
            let lost =
                planted(Bug::SnapshotMissesRows) && stored.first().is_some_and(|sum| sum % 16 == 0);
            if !lost {
                match row::read(self.core.shard, key, stored)
                    .map_err(|e| self.core.handle_read_error(e))?
                {
                    Stored::Inline(value) => filling.push(key, value),
                    Stored::InLog(place) => filling.push(key, &self.core.body(place)?),
                }
            }
            if filling.len() >= CHUNK_BYTES || buggify("storage/snapshot/small_chunk") {
                after = Some(key.to_vec());
                self.at.ended = false;
                break;
            }
        }
        self.at.after = after;
        let (bytes, rows) = filling.finish();
        Ok((rows > 0).then(|| Chunk {
            bytes: bytes.into(),
            rows: u64::from(rows),
            next: self.at.clone(),
        }))
    }

    /// Moves the reading to a disk actor, which stays one chunk ahead of the caller. Page faults in
    /// LMDB's memory map then block no other task.
    pub fn read_ahead(mut self) -> Chunks {
        let runner = Arc::clone(&self.core.runner);
        let (sender, read) = mpsc::channel(1);
        let (passes, mut further) = mpsc::channel(1);
        let actor = async move {
            self.read_into(sender).await;
            while let Some((from, sender)) = further.recv().await {
                self.at = from;
                self.read_into(sender).await;
            }
        };
        Chunks {
            read,
            passes,
            _actor: runner.run("quorate-snapshot", Box::pin(actor)),
        }
    }

    async fn read_into(&mut self, sender: mpsc::Sender<Next>) {
        while let Ok(slot) = sender.reserve().await {
            let chunk = self.next_chunk();
            let is_last = !matches!(chunk, Ok(Some(_)));
            slot.send(chunk);
            if is_last {
                break;
            }
        }
    }

    /// Verifies and decodes a row that LMDB returned.
    fn decode_row(
        &self,
        found: heed::Result<Option<(&[u8], &[u8])>>,
    ) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let found = found.map_err(|e| Error::lmdb("reading", self.view.map.path(), &e))?;
        let Some((key, stored)) = found else {
            return Ok(None);
        };
        let value = match row::read(self.core.shard, key, stored)
            .map_err(|e| self.core.handle_read_error(e))?
        {
            Stored::Inline(value) => Bytes::copy_from_slice(value),
            Stored::InLog(place) => self.core.body(place)?,
        };
        Ok(Some((Bytes::copy_from_slice(key), value)))
    }
}

impl Read for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let found = self.view.map.rows.get(self.view.txn(), key);
        Ok(self
            .decode_row(found.map(|found| Some(key).zip(found)))?
            .map(|(_, value)| value))
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let rows = self
            .view
            .map
            .rows
            .range(self.view.txn(), &(Included(from), Excluded(to)));
        self.decode_row(rows.and_then(|mut rows| rows.next().transpose()))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let rows = self
            .view
            .map
            .rows
            .rev_range(self.view.txn(), &(Included(from), Excluded(to)));
        self.decode_row(rows.and_then(|mut rows| rows.next().transpose()))
    }
}

/// The chunks of a snapshot. Dropping this stops its actor and releases the snapshot.
pub struct Chunks {
    read: mpsc::Receiver<Next>,
    passes: mpsc::Sender<(Cursor, mpsc::Sender<Next>)>,
    _actor: Running,
}

type Next = Result<Option<Chunk>, Error>;

impl Chunks {
    /// Resumes after a chunk that was returned earlier.
    ///
    /// # Errors
    /// [`Error::Closed`] if the actor has ended.
    pub async fn rewind(&mut self, to: Cursor) -> Result<(), Error> {
        let (sender, read) = mpsc::channel(1);
        self.read = read;
        self.passes
            .send((to, sender))
            .await
            .map_err(|_| Error::Closed)
    }

    /// The next chunk, or `None` at the end. `None` is returned only once. Cancel safe.
    ///
    /// # Errors
    /// As [`Snapshot::next_chunk`]; [`Error::Closed`] if the actor has ended.
    pub async fn next(&mut self) -> Result<Option<Chunk>, Error> {
        self.read.recv().await.unwrap_or(Err(Error::Closed))
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let Some(index) = self.holds else { return };
        let mut held = self.core.held.lock();
        if let Some(count) = held.get_mut(&index) {
            *count -= 1;
            if *count == 0 {
                held.remove(&index);
            }
        }
    }
}
