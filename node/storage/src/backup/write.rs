//! Creates a backup of a live state.

use bytes::Bytes;
use quorate_machine::read;
use quorate_machine::store::StoreError;
use quorate_simpoint::{Bug, planted};
use twox_hash::XxHash3_128;

use super::frame;
use super::head::Head;
use crate::error::Error;
use crate::state::{Chunks, State};

/// A backup that is being read from the state. While it exists, LMDB cannot reuse pages, and the
/// log records that its rows point to cannot be purged.
pub struct Backup {
    /// The metadata for the backup's first frame; `None` once that frame has been returned.
    head: Option<Head>,
    /// The source of the rows; `None` once the backup's final frame has been returned.
    chunks: Option<Chunks>,
    hash: XxHash3_128,
}

impl Backup {
    /// Begins a backup of everything that was applied before the call.
    ///
    /// # Errors
    /// As [`State::snapshot`]; [`Error::Misuse`] if nothing was ever applied.
    pub async fn of(state: &State, cluster_id: [u8; 16]) -> Result<Backup, Error> {
        let snapshot = if planted(Bug::BackupOfFlushed) {
            state.as_flushed()?
        } else {
            state.snapshot().await?
        };
        let shard = state.shard();
        let unreadable = |e: StoreError| Error::corrupt(format!("the state of shard {shard}"), e.0);
        let head = Head {
            cluster_id,
            shard,
            last: snapshot
                .applied()
                .ok_or_else(|| Error::misuse(shard, "there is no state yet"))?,
            time_ms: read::now_ms(&snapshot).map_err(unreadable)?,
            version: read::active_version(&snapshot).map_err(unreadable)?,
            digest: read::digest(&snapshot).map_err(unreadable)?,
            state_bytes: snapshot.bytes(),
            program: env!("CARGO_PKG_VERSION").into(),
        };
        Ok(Backup {
            head: Some(head),
            chunks: Some(snapshot.read_ahead()),
            hash: XxHash3_128::new(),
        })
    }

    /// The next bytes of the backup, or `None` at its end.
    ///
    /// # Errors
    /// As [`Chunks::next`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(chunks) = &mut self.chunks else {
            return Ok(None);
        };
        let bytes = if let Some(head) = self.head.take() {
            [frame::MAGIC, &frame::encode(frame::HEAD, &head.encode())].concat()
        } else if let Some(chunk) = chunks.next().await? {
            frame::encode(frame::CHUNK, &chunk.bytes)
        } else {
            self.chunks = None;
            frame::encode(frame::END, &self.hash.finish_128().to_le_bytes())
        };
        self.hash.write(&bytes);
        Ok(Some(bytes.into()))
    }
}
