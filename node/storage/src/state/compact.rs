//! Compacts the state. LMDB reuses free pages but never returns them to the file system, so the
//! tables are copied to a new environment, which replaces the old one in the same way as a snapshot
//! ([`super::fresh`]).
//!
//! Compaction runs in the flush actor, so no flush changes the rows on disk meanwhile. The
//! overlays, which hold the unflushed rows in memory, therefore apply equally to the old and the
//! new environment.

use std::sync::Arc;

use heed::PutFlags;
use quorate_simpoint::{Bug, planted};

use super::flush::Flusher;
use super::fresh::Fresh;
use super::{applied, row};
use crate::error::Error;
use crate::map::{Map, Table};

/// The bytes copied per transaction; the last row may exceed it.
const GROUP_BYTES: u64 = 4 << 20;

/// The LMDB tables that a compaction copies.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Rows,
    InLog,
}

impl Part {
    fn of(self, map: &Map) -> Table {
        match self {
            Part::Rows => map.rows,
            Part::InLog => map.in_log,
        }
    }
}

impl Flusher {
    pub(super) async fn compact(&mut self) -> Result<(), Error> {
        let old = self.core.map();
        let refused = |why: String| Error::NotCompacted { why };
        if self.fresh.is_some() {
            return Err(refused(
                "it is receiving a snapshot, which also compacts the state".into(),
            ));
        }
        // The compacted copy must not use the disk space that is reserved for settling messages.
        let needed = old.quota(0).used_bytes;
        let free = old
            .refresh_volume()
            .free_bytes
            .saturating_sub(self.core.log.reserve_bytes());
        let no_space = || {
            refused(format!(
                "the copy needs about {needed} bytes, but the disk has only {free} above the reserve"
            ))
        };
        if needed > free {
            return Err(no_space());
        }
        let mut fresh = Fresh::begin(&self.core, 0, 0)?;
        if let Err(error) = self.copy(&old, &mut fresh).await {
            fresh.discard();
            return Err(if matches!(error, Error::NoSpaceForSnapshot { .. }) {
                no_space()
            } else {
                error
            });
        }
        let (map, _) = fresh
            .switch_over(&self.core)
            .map_err(|error| self.fail(error))?;
        self.core.levels.write().map = Arc::new(map);
        if old.is_stopping() {
            self.core.map().stop_waiting_for_space();
        }
        self.remove_old_environment();
        Ok(())
    }

    /// Copies the state into `fresh` and syncs it.
    async fn copy(&self, old: &Map, fresh: &mut Fresh) -> Result<(), Error> {
        self.copy_part(Part::Rows, old, fresh).await?;
        if !planted(Bug::CompactionForgetsLog) {
            self.copy_part(Part::InLog, old, fresh).await?;
        }
        let applied =
            applied::load(old, old.view()?.txn()).map_err(|e| self.core.handle_read_error(e))?;
        let complete = |fresh: &mut Fresh| {
            fresh.write(0, &mut |map, txn| Ok(applied::save(map, txn, &applied)?))?;
            if planted(Bug::CompactionWithoutSync) {
                Ok(())
            } else {
                fresh.map().sync()
            }
        };
        self.write_with_retries(fresh, false, complete).await
    }

    async fn copy_part(&self, part: Part, old: &Map, fresh: &mut Fresh) -> Result<(), Error> {
        // A transaction needs space for everything that it adds, so use small transactions in a
        // small map.
        let bytes_max = GROUP_BYTES.min(old.quota(0).limit_bytes / 32);
        let mut after = Vec::new();
        while !old.is_stopping() {
            let mut group = Vec::new();
            let bytes = old.walk(part.of(old), &mut after, bytes_max, |key, value| {
                if part == Part::Rows {
                    row::read(self.core.shard, key, value)?;
                }
                group.push((key.to_vec(), value.to_vec()));
                Ok(())
            });
            let bytes = bytes.map_err(|e| self.core.handle_read_error(e))?;
            if group.is_empty() {
                return Ok(());
            }
            let append = |fresh: &mut Fresh| {
                fresh.write(bytes, &mut |map, txn| {
                    for (key, value) in &group {
                        part.of(map)
                            .put_with_flags(txn, PutFlags::APPEND, key, value)?;
                    }
                    Ok(())
                })
            };
            self.write_with_retries(fresh, false, append).await?;
        }
        Err(Error::Closed)
    }
}
