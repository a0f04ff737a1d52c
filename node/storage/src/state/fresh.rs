//! Builds a new LMDB environment from a snapshot, next to the live one, and then swaps it in.
//!
//! Rows are written as they arrive, in transactions of a few MiB and mostly without syncing; after
//! a crash the partial environment is discarded. At the end it is synced and renamed to the next
//! generation, for example `state-0.1` after `state-0`. The rename is the atomic switch: startup
//! opens the highest generation and removes everything else. A crash therefore leaves either the
//! old state or the new one, never a mixture.
//!
//! Only one transaction is in memory at a time. LMDB keeps the memory of its largest transaction
//! for reuse, so the environment is closed and reopened before it goes live to free that memory.

use std::path::PathBuf;

use bytes::Bytes;
use heed::{PutFlags, RwTxn};
use quorate_machine::tables::Table;
use quorate_simpoint::{Bug, planted};

use super::job::FinalGroup;
use super::shared::Core;
use super::{applied, chunk, row};
use crate::error::Error;
use crate::log::ShardId;
use crate::map::{self, Failure, FillError, Map};

/// Sync after this many bytes, so that the final sync is short.
const SYNC_BYTES: u64 = 64 << 20;

/// A new LMDB environment that a snapshot or a compaction is filling.
pub(crate) struct Fresh {
    /// The sequence number that tells this incoming snapshot from earlier ones.
    pub number: u64,
    generation: u64,
    map: Map,
    announced_bytes: u64,
    rows: u64,
    unsynced_bytes: u64,
}

impl Fresh {
    /// Creates an LMDB environment for a snapshot of about `bytes`, if it fits next to the current
    /// state.
    pub fn begin(core: &Core, number: u64, bytes: u64) -> Result<Fresh, Error> {
        let generation = core.dir.state_generation(core.shard)? + 1;
        let path = PathBuf::from(format!(
            "{}.new",
            core.dir.state_path(core.shard, generation).display()
        ));
        let free_bytes = core.map().disk_free_bytes().min(core.options.map.max_bytes);
        if bytes > free_bytes {
            return Err(Error::NoSpaceForSnapshot {
                shard: core.shard,
                path,
                needed_bytes: bytes,
                free_bytes,
            });
        }
        let map = Map::begin(&path, &core.dir.owner()?, core.options.map, &core.runner)?;
        Ok(Fresh {
            number,
            generation,
            map,
            announced_bytes: bytes,
            rows: 0,
            unsynced_bytes: 0,
        })
    }

    /// The error for a snapshot that ran out of space midway.
    pub fn no_space_error(&self, shard: ShardId) -> Error {
        let quota = self.map.quota(0);
        Error::NoSpaceForSnapshot {
            shard,
            path: self.map.path().to_owned(),
            needed_bytes: self.announced_bytes.saturating_sub(quota.used_bytes),
            free_bytes: self
                .map
                .disk_free_bytes()
                .min(quota.limit_bytes.saturating_sub(quota.used_bytes)),
        }
    }

    /// The environment that is being filled.
    pub fn map(&self) -> &Map {
        &self.map
    }

    /// Writes the snapshot's next chunks in one transaction.
    pub fn put(&mut self, shard: ShardId, group: &[Bytes]) -> Result<(), Failure> {
        let bytes = group.iter().map(|chunk| chunk.len() as u64).sum();
        let mut rows = 0;
        let mut fill = |map: &Map, txn: &mut RwTxn| {
            rows = group.iter().try_fold(0, |sum, chunk| {
                Ok::<_, FillError>(sum + put_rows(shard, map, txn, chunk)?)
            })?;
            Ok(())
        };
        self.write(bytes, &mut fill)?;
        self.rows += rows;
        Ok(())
    }

    /// Runs one transaction that adds about `bytes`.
    pub fn write(
        &mut self,
        bytes: u64,
        fill: &mut dyn FnMut(&Map, &mut RwTxn) -> Result<(), FillError>,
    ) -> Result<(), Failure> {
        self.map.write(Some(bytes), fill, || ())?;
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.map.sync()?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    /// Checks the row count, writes the last applied entry and syncs. `early` is set only by the
    /// injected bug [`Bug::SwitchBeforeRows`], and skips the check.
    pub fn complete(&self, shard: ShardId, last: &FinalGroup, early: bool) -> Result<(), Failure> {
        if self.rows != last.rows && !early {
            let what = format!("wrote {} records, expected {}", self.rows, last.rows);
            return Err(Failure::Fatal(Error::BadChunk { shard, what }));
        }
        self.map.write(
            None,
            &mut |map, txn| Ok(applied::save(map, txn, &last.applied)?),
            || (),
        )?;
        if planted(Bug::SwitchWithoutSync) {
            Ok(())
        } else {
            self.map.sync()
        }
    }

    /// Switches to this environment on disk by renaming it. Returns the reopened environment and
    /// its row count.
    pub fn switch_over(self, core: &Core) -> Result<(Map, u64), Error> {
        let from = self.map.path().to_owned();
        let to = core.dir.state_path(core.shard, self.generation);
        drop(self.map);
        map::rename_durably(&from, &to)?;
        Ok((
            Map::open(&to, &core.dir.owner()?, core.options.map, &core.runner)?,
            self.rows,
        ))
    }

    /// For [`Bug::SwitchBeforeRows`]: writes the last rows after the environment has gone live.
    pub fn write_late_rows(map: &Map, shard: ShardId, group: &[Bytes]) -> u64 {
        let mut rows = 0;
        let mut fill = |map: &Map, txn: &mut RwTxn| {
            rows = group.iter().try_fold(0, |sum, chunk| {
                Ok::<_, FillError>(sum + put_rows(shard, map, txn, chunk)?)
            })?;
            Ok(())
        };
        let _ = map.write(None, &mut fill, || ());
        rows
    }

    /// Deletes this unfinished LMDB environment from disk.
    pub fn discard(self) {
        let path = self.map.path().to_owned();
        drop(self.map);
        if let Err(error) = std::fs::remove_dir_all(&path) {
            tracing::warn!(%error, path = %path.display(), "failed to remove a partial snapshot");
        }
    }
}

/// Writes the rows of an already verified snapshot chunk, and returns their number.
fn put_rows(shard: ShardId, map: &Map, txn: &mut RwTxn, chunk: &[u8]) -> Result<u64, FillError> {
    let mut lmdb = None;
    let mut stored = Vec::new();
    let rows = chunk::for_each_row(shard, chunk, |key, value| {
        if planted(Bug::ReceiptsNotInstalled) && key.first() == Some(&(Table::ProducerRun as u8)) {
            return Ok(());
        }
        stored.clear();
        stored.extend_from_slice(&row::inline_header(key, value));
        stored.extend_from_slice(value);
        map.rows
            .put_with_flags(txn, PutFlags::APPEND, key, &stored)
            .map_err(|e| {
                let error = Error::lmdb("writing", map.path(), &e);
                lmdb = Some(e); // only this error shows whether the map is full
                error
            })
    });
    match lmdb {
        Some(error) => Err(error.into()),
        None => Ok(u64::from(rows?)),
    }
}
