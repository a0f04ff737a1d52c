//! Installs incoming snapshots in the flush actor.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::applied::Applied;
use super::flush::Flusher;
use super::fresh::Fresh;
use super::job::FinalGroup;
use super::shared::Levels;
use crate::error::Error;
use crate::map::{Failure, Map};

/// The delay with which the injected bug [`Bug::SwitchBeforeRows`] writes a snapshot's last rows.
const LATER: Duration = Duration::from_secs(2);

impl Flusher {
    /// Creates the LMDB environment for the incoming snapshot `number`, of about `bytes`. An
    /// earlier snapshot that arrived only in part is discarded, because its sender has given up.
    /// Fails if a complete snapshot awaits installation.
    pub(super) fn begin_snapshot(&mut self, number: u64, bytes: u64) -> Result<(), Error> {
        if self.is_complete {
            return Err(Error::SnapshotWaits {
                shard: self.core.shard,
            });
        }
        if let Some(before) = self.fresh.take() {
            before.discard();
        }
        self.fresh = Some(Fresh::begin(&self.core, number, bytes)?);
        Ok(())
    }

    /// Writes the snapshot's next chunks.
    pub(super) async fn write_snapshot_rows(
        &mut self,
        number: u64,
        group: &[Bytes],
    ) -> Result<(), Error> {
        let mut fresh = self.take_incoming(number)?;
        let shard = self.core.shard;
        match self
            .write_with_retries(&mut fresh, false, |fresh| fresh.put(shard, group))
            .await
        {
            Ok(()) => {
                self.fresh = Some(fresh);
                Ok(())
            }
            Err(error) => {
                fresh.discard();
                Err(error)
            }
        }
    }

    /// Marks the incoming snapshot `number` as complete. No other snapshot can start until this one
    /// is installed or abandoned.
    pub(super) fn mark_snapshot_complete(&mut self, number: u64) -> Result<(), Error> {
        self.fresh = Some(self.take_incoming(number)?);
        self.is_complete = true;
        Ok(())
    }

    /// Discards the snapshot, unless it was already installed or replaced.
    pub(super) fn abandon_snapshot(&mut self, number: u64) {
        if let Ok(fresh) = self.take_incoming(number) {
            fresh.discard();
        }
    }

    /// Replaces the state with the incoming snapshot `number`. The old state stays valid until the
    /// snapshot's directory is renamed into place.
    pub(super) async fn install(&mut self, number: u64, last: FinalGroup) -> Result<(), Error> {
        let mut fresh = self.take_incoming(number)?;
        let shard = self.core.shard;
        let early = planted(Bug::SwitchBeforeRows);
        // Waits for space if necessary, because an error here would stop the Raft core.
        let written = async {
            if !early {
                self.write_with_retries(&mut fresh, true, |fresh| fresh.put(shard, &last.group))
                    .await?;
            }
            self.write_with_retries(&mut fresh, true, |fresh| {
                fresh.complete(shard, &last, early)
            })
            .await
        };
        if let Err(error) = written.await {
            fresh.discard();
            return Err(error);
        }
        // A failure from here on is fatal, since it is unknown which of the two states is on disk.
        let (map, mut rows) = fresh
            .switch_over(&self.core)
            .map_err(|error| self.fail(error))?;
        if early {
            self.runner.pause(LATER).await;
            rows += Fresh::write_late_rows(&map, self.core.shard, &last.group);
        }
        self.switch_environment(map, rows, last.applied);
        self.remove_old_environment();
        self.core.flushes.send_modify(|n| *n += 1);
        Ok(())
    }

    /// Deletes the LMDB environment that a snapshot or a compaction has replaced.
    pub(super) fn remove_old_environment(&self) {
        let generation = self.core.dir.state_generation(self.core.shard);
        let removed =
            generation.and_then(|now| self.core.dir.remove_other_states(self.core.shard, now));
        if let Err(error) = removed {
            tracing::warn!(%error, "failed to remove the old state; will retry at next start");
        }
    }

    /// Switches reads to the new LMDB environment, after current readers finish. An outgoing
    /// snapshot keeps reading the old one.
    fn switch_environment(&self, map: Map, disk_rows: u64, applied: Applied) {
        let flushed = applied.last;
        let mut levels = self.core.levels.write();
        self.core
            .changes
            .lock()
            .upgrade()
            .inspect(|it| it.invalidate());
        self.core.gaps.lock().clear();
        if levels.map.is_stopping() {
            map.stop_waiting_for_space();
        }
        *levels = Levels {
            applied,
            flushed,
            disk_rows,
            ..Levels::new(Arc::new(map))
        };
        self.core.update_unflushed_bytes(&levels);
    }

    fn take_incoming(&mut self, number: u64) -> Result<Fresh, Error> {
        let replaced = Error::SnapshotReplaced {
            shard: self.core.shard,
        };
        let fresh = self
            .fresh
            .take_if(|fresh| fresh.number == number)
            .ok_or(replaced)?;
        self.is_complete = false;
        Ok(fresh)
    }

    /// Retries `write` until it succeeds, growing the LMDB map as needed. If space runs out, this
    /// fails, unless `at_the_end` is set: the final writes of a snapshot wait for space.
    pub(super) async fn write_with_retries(
        &self,
        fresh: &mut Fresh,
        at_the_end: bool,
        write: impl Fn(&mut Fresh) -> Result<(), Failure>,
    ) -> Result<(), Error> {
        while let Err(failure) = write(fresh) {
            match failure {
                Failure::Full if fresh.map().can_grow() => {
                    let grown = fresh.map().recover(failure, &*self.runner, || ()).await;
                    grown.map_err(|error| self.fail(error))?;
                }
                // Call `recover` on the live environment, not on the new one. The wait then shows
                // in the node's status, and is cancelled when the node stops.
                Failure::Full | Failure::DiskFull if at_the_end => {
                    self.core
                        .map()
                        .recover(Failure::DiskFull, &*self.runner, || ())
                        .await?;
                }
                failure => return Err(self.handle_failure(fresh, failure)),
            }
        }
        Ok(())
    }

    /// Converts a failure to write a snapshot into an error. A disk failure also stops the state
    /// store. A lack of space only aborts the snapshot, since the leader can resend it.
    fn handle_failure(&self, fresh: &Fresh, failure: Failure) -> Error {
        match failure {
            Failure::Fatal(error @ Error::BadChunk { .. }) => error,
            Failure::Fatal(error) => self.fail(error),
            Failure::Full | Failure::DiskFull => fresh.no_space_error(self.core.shard),
        }
    }
}
