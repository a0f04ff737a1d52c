//! The flush actor: the only writer of a shard's LMDB environments, both the live one and that of
//! an incoming snapshot (`arrive.rs`).

use std::sync::Arc;
use std::time::Duration;

use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::mpsc;

use super::applied::{self, Applied};
use super::fresh::Fresh;
use super::in_log::{self, Needed};
use super::job::Job;
use super::key::Key;
use super::overlay::Overlay;
use super::row::{self, Stored, Value};
use super::shared::{Core, Levels};
use crate::disk::DiskRunner;
use crate::error::Error;
use crate::log::{LogId, ShardId};
use crate::map::{Failure, FillError, Map};

/// The delay that a simulation injects before a flush.
pub(super) const LATE: Duration = Duration::from_millis(30);

/// The bytes of message bodies copied from the log into the state per transaction; the last body
/// may exceed it.
const BRING_IN_BYTES: u64 = 16 << 20;

pub(super) struct Flusher {
    pub(super) core: Arc<Core>,
    pub(super) runner: Arc<dyn DiskRunner>,
    /// The LMDB environment being built from an incoming snapshot.
    pub(super) fresh: Option<Fresh>,
    /// Whether the incoming snapshot has fully arrived. From then on, its installation must not
    /// fail.
    pub(super) is_complete: bool,
}

/// Runs until the state is closed, all handles are dropped, or it fails.
pub(crate) async fn run(
    core: Arc<Core>,
    mut queue: mpsc::UnboundedReceiver<Job>,
    runner: Arc<dyn DiskRunner>,
) {
    let mut flusher = Flusher {
        core,
        runner,
        fresh: None,
        is_complete: false,
    };
    while let Some(job) = queue.recv().await {
        match job {
            Job::Flush(done) => {
                let result = flusher.flush().await;
                if let Some(done) = done {
                    let _ = done.send(result); // the caller may no longer be waiting
                }
            }
            Job::BringIn { upto, done } => {
                drop(done.send(flusher.try_move_bodies_from_log(upto).await))
            }
            Job::Begin {
                number,
                bytes,
                done,
            } => drop(done.send(flusher.begin_snapshot(number, bytes))),
            Job::Rows {
                number,
                group,
                done,
            } => drop(done.send(flusher.write_snapshot_rows(number, &group).await)),
            Job::Keep { number, done } => drop(done.send(flusher.mark_snapshot_complete(number))),
            Job::Install { number, last, done } => {
                drop(done.send(flusher.install(number, last).await))
            }
            Job::GiveUp { number } => flusher.abandon_snapshot(number),
            Job::Compact(done) => drop(done.send(flusher.compact().await)),
            Job::Scrub { so_far, done } => drop(done.send(so_far.step(&flusher.core))),
            Job::Close => break,
        }
        if flusher.core.stopped.get().is_some() {
            break;
        }
    }
    if let Some(fresh) = flusher.fresh.take() {
        fresh.discard();
    }
    flusher.core.stop(Error::Closed);
    // Drain the queue: just dropping it could miss a job that another thread is sending, whose
    // caller would then wait forever.
    queue.close();
    while queue.recv().await.is_some() {}
}

impl Flusher {
    async fn flush(&self) -> Result<Option<LogId>, Error> {
        let Some((overlay, applied_state)) = self.core.levels.write().freeze() else {
            return Ok(self.core.levels.read().flushed);
        };
        if let Some(last) = applied_state.last
            && !planted(Bug::FlushAheadOfLog)
        {
            // Wait for the log, because the state on disk must never be ahead of it. If the log
            // fails, the log reports the error itself. The unflushed rows then stay readable in the
            // frozen overlay.
            self.core
                .log
                .wait_durable(last.index)
                .await
                .inspect_err(|e| self.core.stop(e.clone()))?;
        }
        if buggify("storage/flush/late") {
            self.runner.pause(LATE).await;
        }
        if planted(Bug::AppliedAheadOfRows) || planted(Bug::HalfAFlush) {
            self.write_partial_flush(&overlay, &applied_state);
            self.runner.pause(LATE).await;
        }
        while let Err(failure) = self.write_overlay(&overlay, &applied_state) {
            self.recover(failure).await?;
        }
        self.core.flushes.send_modify(|n| *n += 1);
        self.core.log.seal();
        Ok(applied_state.last)
    }

    fn write_overlay(&self, overlay: &Overlay, applied_state: &Applied) -> Result<(), Failure> {
        let shard = self.core.shard;
        let mut disk_rows = 0;
        let mut needed = Needed::default();
        let before = self.core.levels.read().needed.bytes;
        self.core
            .map()
            .preallocate_ignoring_quota(overlay.memory_bytes())?;
        let mut fill = |map: &Map, txn: &mut heed::RwTxn| {
            needed.bytes = put_rows(shard, map, txn, overlay.iter(), before)?;
            applied::save(map, txn, applied_state)?;
            disk_rows = map.rows.len(txn)?;
            needed.from = in_log::first_referenced_index(map, txn)?;
            Ok(())
        };
        // A flush is exempt from the quota: the server stops accepting data well before the quota
        // is reached, and a flush also carries the deletes that free pages.
        self.core.map().write(None, &mut fill, || ())?;
        let mut levels = self.core.levels.write();
        levels.frozen = None;
        levels.flushed = applied_state.last;
        levels.needed = needed;
        levels.disk_rows = disk_rows;
        self.core.update_unflushed_bytes(&levels);
        Ok(())
    }

    /// Copies some message bodies from the log into their rows, and returns whether more remain. If
    /// space runs out, this gives up instead of waiting. Waiting would block the next flush, and
    /// that flush may free space.
    async fn try_move_bodies_from_log(&self, upto: u64) -> Result<bool, Error> {
        match self.move_bodies_from_log(upto) {
            Ok(more) => Ok(more),
            Err(Failure::Full | Failure::DiskFull) => {
                tracing::warn!(
                    path = %self.core.map().path().display(),
                    "no disk space to move message bodies out of the log"
                );
                Ok(false)
            }
            Err(failure) => self.recover(failure).await.map(|()| false),
        }
    }

    fn move_bodies_from_log(&self, upto: u64) -> Result<bool, Failure> {
        let core = &*self.core;
        let mut needed = Needed::default();
        let before = core.levels.read().needed.bytes;
        // A transaction needs its new pages before it frees the old ones, so use small transactions
        // in a small map.
        let bytes_max = BRING_IN_BYTES.min(core.map().quota(0).limit_bytes / 32);
        let mut fill = |map: &Map, txn: &mut heed::RwTxn| {
            needed.bytes = before;
            for (index, key) in in_log::oldest_references(map, txn, upto, bytes_max)? {
                let stored = map
                    .rows
                    .get(txn, &key)?
                    .map(|row| row::read(core.shard, &key, row))
                    .transpose()?;
                let place = match stored {
                    Some(Stored::InLog(place)) if place.index == index => place,
                    _ => {
                        let what = format!(
                            "record {} has a stale reference to log entry {index}",
                            key.escape_ascii()
                        );
                        return Err(Error::corrupt(map.path().display().to_string(), what).into());
                    }
                };
                put_row(map, txn, &key, &Value::Inline(core.body(place)?))?;
                in_log::remove_reference(map, txn, &key, index)?;
                needed.bytes -= u64::from(place.len);
            }
            needed.from = in_log::first_referenced_index(map, txn)?;
            Ok(())
        };
        core.map().write(None, &mut fill, || ())?;
        // Taking the write lock waits for current readers, which may still see rows that point into
        // the log. The log may purge the copied bodies only after those readers finish.
        let mut levels = core.levels.write();
        levels.needed = needed;
        core.update_unflushed_bytes(&levels);
        Ok(needed.from.is_some_and(|from| from <= upto))
    }

    /// Writes part of a flush early, for [`Bug::AppliedAheadOfRows`] and [`Bug::HalfAFlush`].
    fn write_partial_flush(&self, overlay: &Overlay, applied_state: &Applied) {
        let shard = self.core.shard;
        let half = overlay.iter().count() / 2;
        let mut fill = |map: &Map, txn: &mut heed::RwTxn| match planted(Bug::HalfAFlush) {
            true => put_rows(shard, map, txn, overlay.iter().take(half), 0).map(drop),
            false => Ok(applied::save(map, txn, applied_state)?),
        };
        let _ = self.core.map().write(None, &mut fill, || ()); // the full flush hits the same error
    }

    pub(super) async fn recover(&self, failure: Failure) -> Result<(), Error> {
        let alone = || self.core.levels.write();
        let Err(error) = self.core.map().recover(failure, &*self.runner, alone).await else {
            return Ok(());
        };
        if error == Error::Closed {
            self.core.stop(Error::Closed); // closed while waiting for space, which is not a failure
            return Err(error);
        }
        Err(self.fail(error))
    }

    /// Stops the state permanently.
    pub(super) fn fail(&self, error: Error) -> Error {
        let error = self.core.handle_read_error(error);
        let poisoned = Error::Poisoned(error.to_string());
        self.core.stop(poisoned.clone());
        (self.core.options.on_fatal)(&error);
        poisoned
    }
}

/// Writes changed rows to LMDB. `in_log` is the total size of the message bodies that rows
/// reference in the log. Returns the new total.
fn put_rows<'a>(
    shard: ShardId,
    map: &Map,
    txn: &mut heed::RwTxn,
    rows: impl Iterator<Item = (&'a Key, &'a Option<Value>)>,
    mut in_log: u64,
) -> Result<u64, FillError> {
    for (key, value) in rows {
        if in_log::is_body(key)
            && let Some(old) = map.rows.get(txn, key)?
            && let Stored::InLog(place) = row::read(shard, key, old)?
        {
            in_log::remove_reference(map, txn, key, place.index)?;
            in_log -= u64::from(place.len);
        }
        let Some(value) = value else {
            map.rows.delete(txn, key)?;
            continue;
        };
        put_row(map, txn, key, value)?;
        if let Value::InLog(place) = value {
            in_log::add_reference(map, txn, key, *place)?;
            in_log += u64::from(place.len);
        }
    }
    Ok(in_log)
}

fn put_row(map: &Map, txn: &mut heed::RwTxn, key: &[u8], value: &Value) -> Result<(), heed::Error> {
    use std::io::Write;
    match value {
        Value::Inline(value) => {
            let header = row::inline_header(key, value);
            map.rows
                .put_reserved(txn, key, header.len() + value.len(), |space| {
                    space.write_all(&header)?;
                    space.write_all(value)
                })
        }
        Value::InLog(place) => {
            let place = place.encode();
            map.rows.put(
                txn,
                key,
                &[&row::place_header(key, &place)[..], &place].concat(),
            )
        }
    }
}

impl Levels {
    /// Freezes the active overlay (the unflushed writes) for flushing, and starts a new one. `None`
    /// if everything is already on disk.
    fn freeze(&mut self) -> Option<(Arc<Overlay>, Applied)> {
        self.flush_asked = false;
        self.active_entries = 0;
        if self.flushed == self.applied.last {
            return None;
        }
        let frozen = (
            Arc::new(std::mem::take(&mut self.active)),
            self.applied.clone(),
        );
        self.frozen = Some(frozen.clone());
        Some(frozen)
    }
}
