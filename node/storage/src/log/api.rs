//! The calls that read and change an open log.

use std::sync::atomic::Ordering;

use quorate_simpoint::{Bug, planted};
use tokio::sync::oneshot;

use super::job::{Done, Job};
use super::record::encoded_bytes;
use super::shared::Meters;
use super::types::{LogId, Record, ShardId, Vote};
use super::{Log, read};
use crate::disk::Volume;
use crate::error::Error;
use crate::space::{FreeSpace, Quota};

/// The maximum record size, including the header.
const RECORD_BYTES_MAX: u64 = 1 << 30;

impl Log {
    /// The shard that the log belongs to.
    pub fn shard(&self) -> ShardId {
        self.core.shard
    }

    /// The index of the first record that can be read. If the log is empty, the index that the next
    /// record will have.
    pub fn first(&self) -> u64 {
        let memory = self.core.memory.read();
        if memory.has_records() {
            memory.start
        } else {
            memory.last.map_or(0, |id| id.index + 1)
        }
    }

    /// The last record that was purged.
    pub fn purged(&self) -> Option<LogId> {
        self.core.memory.read().purged
    }

    /// The last appended record, or the last purged one if the log is empty.
    pub fn last(&self) -> Option<LogId> {
        self.core.memory.read().last
    }

    /// The last durable record, which may be the last purged one. Never above
    /// [`last`](Log::last).
    pub fn durable(&self) -> Option<LogId> {
        let memory = self.core.memory.read();
        // While a truncation is queued, `flushed` may be a record that was already cut off.
        if memory.flushed.map(|id| id.index) > memory.last.map(|id| id.index) {
            memory.last
        } else {
            memory.flushed
        }
    }

    /// The last committed log id, as passed to [`save_committed`](Log::save_committed). After a
    /// restart, it is the id that was last written to disk.
    pub fn committed(&self) -> Option<LogId> {
        self.core.memory.read().committed
    }

    /// The vote on disk.
    pub fn vote(&self) -> Option<Vote> {
        self.core.memory.read().vote
    }

    /// The log's disk usage and its size limit.
    pub fn quota(&self) -> Quota {
        self.core.room.quota(self.queued_bytes())
    }

    /// The log's free space as of the last [`look`](Log::look).
    pub fn room(&self) -> FreeSpace {
        self.core
            .room
            .free_space(self.queued_bytes(), self.core.options.reserve_bytes)
    }

    /// Refreshes the volume's status. May block, so only disk actors may call it.
    pub fn look(&self) -> Volume {
        self.core.room.refresh_volume()
    }

    /// Encoded bytes that were appended and are not on disk yet.
    pub fn queued_bytes(&self) -> u64 {
        *self.core.queued.borrow()
    }

    /// The part of the [queued bytes](Log::queued_bytes) that is being written now.
    pub fn writing_bytes(&self) -> u64 {
        self.core.writing.load(Ordering::Relaxed)
    }

    /// The number of segment files created and segment summaries written. While this count grows,
    /// the disk is making progress even if [`durable`](Log::durable) does not advance.
    pub fn chores(&self) -> u64 {
        self.core.room.chores.load(Ordering::Relaxed)
    }

    /// See [`LogOptions::queue_bytes`](super::LogOptions::queue_bytes).
    pub fn queue_bytes_max(&self) -> u64 {
        self.core.options.queue_bytes
    }

    /// The disk's available bytes at the last check; 0 if the check failed.
    pub fn disk_free_bytes(&self) -> u64 {
        self.core.room.disk_free_bytes()
    }

    /// The write metrics.
    pub fn meters(&self) -> &Meters {
        &self.core.meters
    }

    /// The size of the log on disk plus the queued bytes.
    pub fn bytes(&self) -> u64 {
        let memory = self.core.memory.read();
        if !memory.has_records() {
            return 0;
        }
        let stored = memory
            .index
            .get(memory.start)
            .map_or(0, |first| self.core.live.read().bytes_from(&first));
        stored + self.queued_bytes()
    }

    /// Waits until at most [`LogOptions::queue_bytes`](super::LogOptions::queue_bytes) are queued
    /// for the disk. `append` never waits, so call this first for backpressure. Returns at once if
    /// the log has stopped.
    pub async fn ready(&self) {
        if planted(Bug::ReadyIgnored) {
            return;
        }
        let mut queued = self.core.queued.subscribe();
        let limit = self.core.options.queue_bytes;
        // Cannot fail: this handle owns the sender.
        let _ = queued
            .wait_for(|bytes| *bytes <= limit || self.core.stopped.get().is_some())
            .await;
    }

    /// Appends `records`, which can be read as soon as this returns. They must follow the last
    /// record without a gap. The first record of an empty log may have any index.
    ///
    /// The log writer calls `done` with `Ok` once the records are synced. Callbacks run in the
    /// order of the appends, and must be quick. If this method returns an error, nothing was
    /// appended and `done` is not called.
    ///
    /// # Errors
    /// [`Error::Misuse`] for a gap or a record of more than 1 GiB, or why the log stopped.
    pub fn append(&self, records: Vec<Record>, mut done: Done) -> Result<(), Error> {
        self.core.check()?;
        let mut memory = self.core.memory.write();
        let mut next = memory.last.map(|id| id.index + 1);
        for record in &records {
            if next.is_some_and(|next| next != record.id.index) {
                let what = format!("cannot append index {}: expected {next:?}", record.id.index);
                return Err(Error::misuse(self.core.shard, what));
            }
            if encoded_bytes(record) > RECORD_BYTES_MAX {
                return Err(Error::misuse(
                    self.core.shard,
                    "cannot append a record larger than 1 GiB",
                ));
            }
            next = Some(record.id.index + 1);
        }
        if planted(Bug::AckBeforeSync) {
            std::mem::replace(&mut done, Box::new(drop))(Ok(()));
        }
        let bytes: u64 = records.iter().map(encoded_bytes).sum();
        let job = Job::Append {
            records: records.clone(),
            bytes,
            done,
        };
        // Sent under the lock, so that the writer and the readers see appends in the same order.
        self.jobs.send(job).map_err(|_| self.stop_reason())?;
        records.into_iter().for_each(|record| memory.push(record));
        self.core.queued.send_modify(|queued| *queued += bytes);
        Ok(())
    }

    /// Saves the vote. It is on disk, and seen by [`vote`](Log::vote), when this returns.
    ///
    /// # Errors
    /// Why the log stopped; the vote may or may not be on disk then.
    pub async fn save_vote(&self, vote: Vote) -> Result<(), Error> {
        if planted(Bug::ForgetVote) {
            return self.core.check();
        }
        let (done, wait) = oneshot::channel();
        self.send(Job::Vote { vote, done })?;
        wait.await.unwrap_or_else(|_| Err(self.stop_reason()))
    }

    /// Records the commit index. It is persisted with the next batch, so after a crash it may be
    /// stale, but is never ahead of the log.
    pub fn save_committed(&self, id: LogId) {
        self.core.memory.write().committed = Some(id);
    }

    /// Removes every record after `last` (`None`: all of them). They cannot be read from the moment
    /// of the call, and are gone from the disk when it returns. Appends wait until then.
    ///
    /// # Errors
    /// [`Error::Misuse`] if `last` is not in the log, [`Error::Corrupt`], or why the log stopped.
    pub async fn truncate_after(&self, last: Option<LogId>) -> Result<(), Error> {
        self.core.check()?;
        let (done, wait) = oneshot::channel();
        {
            let mut memory = self.core.memory.write();
            if memory.last.map(|id| id.index) <= last.map(|id| id.index) {
                return Ok(());
            }
            if last.map(|id| id.index) < memory.purged.map(|id| id.index) {
                return Err(Error::misuse(
                    self.core.shard,
                    "cannot truncate below the purged index",
                ));
            }
            if let Some(last) = last {
                self.check_id(memory.id(last.index), last)?;
            }
            self.send(Job::Truncate { last, done })?;
            memory.truncate_after(last);
        }
        wait.await.unwrap_or_else(|_| Err(self.stop_reason()))
    }

    /// Removes every record up to `upto`. After a snapshot install, `upto` may be beyond the last
    /// record; the log is then empty and continues after it. Returns before the change is on disk.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the log has another record at that index, [`Error::Corrupt`], or why
    /// the log stopped.
    pub fn purge(&self, upto: LogId) -> Result<(), Error> {
        self.core.check()?;
        let mut memory = self.core.memory.write();
        if memory
            .purged
            .is_some_and(|purged| purged.index >= upto.index)
        {
            return Ok(());
        }
        let inside =
            memory.last.is_some_and(|last| upto.index <= last.index) && upto.index >= memory.start;
        if inside {
            self.check_id(memory.id(upto.index), upto)?;
        }
        self.send(Job::Purge { upto })?;
        memory.purge(upto);
        Ok(())
    }

    /// The records with `from <= index < to`, limited to `max_bytes` of payload but at least one if
    /// any exists. Every record read from disk is verified.
    ///
    /// # Errors
    /// [`Error::Purged`], [`Error::Corrupt`], [`Error::NewerFormat`], [`Error::Disk`].
    pub fn read(&self, from: u64, to_exclusive: u64, max_bytes: u64) -> Result<Vec<Record>, Error> {
        read::read_records(&self.core, from, to_exclusive, max_bytes)
    }

    /// Reads about `max_bytes` of the records in `[from, to)` from disk, bypassing all caches, and
    /// verifies them. Returns the next index to verify and the number of bytes verified.
    pub(crate) fn verify_on_disk(
        &self,
        from: u64,
        to: u64,
        max_bytes: u64,
    ) -> Result<(u64, u64), Error> {
        read::verify_on_disk(&self.core, from, to, max_bytes)
    }

    /// See [`LogOptions::reserve_bytes`](super::LogOptions::reserve_bytes).
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.core.options.reserve_bytes
    }

    /// The log id at `index`, which may be the last purged one; `None` if the log has no such
    /// record.
    pub fn id_at(&self, index: u64) -> Option<LogId> {
        self.core.memory.read().id(index)
    }

    /// The payload of the record at `index`, if it is still cached in memory.
    pub fn recent(&self, index: u64) -> Option<bytes::Bytes> {
        self.core
            .memory
            .read()
            .recent(index)
            .map(|recent| recent.payload.clone())
    }

    /// Waits until `index` is on disk.
    ///
    /// # Errors
    /// Why the log stopped.
    pub async fn wait_durable(&self, index: u64) -> Result<(), Error> {
        let mut durable = self.core.durable.subscribe();
        let stopped = &self.core.stopped;
        let _ = durable
            .wait_for(|at| *at >= Some(index) || stopped.get().is_some())
            .await;
        if *durable.borrow() >= Some(index) {
            Ok(())
        } else {
            self.core.check()
        }
    }

    /// The last record that can be purged while leaving at least `keep_bytes` of log on disk.
    /// `None` if nothing can be purged. Only durable records are candidates.
    pub fn index_leaving(&self, keep_bytes: u64) -> Option<LogId> {
        let memory = self.core.memory.read();
        let queued = self.queued_bytes();
        let (first, _) = memory.index.first().filter(|_| memory.has_records())?;
        let flushed = memory
            .flushed
            .map(|id| id.index)
            .min(memory.last.map(|id| id.index))?;
        // Count the records that have at least `keep_bytes` between them and the end of the log.
        // Everything before the last such record can be purged.
        let live = self.core.live.read();
        let enough = memory
            .index
            .count_while(|place| live.bytes_from(place) + queued >= keep_bytes);
        let last = match keep_bytes <= queued {
            true => flushed,
            false => flushed.min((first + enough).checked_sub(2)?),
        };
        if last < memory.start {
            None
        } else {
            memory.id(last)
        }
    }

    /// Writes an extra batch after the last one, unless that was already done. Recovery can then
    /// tell corruption of the last real batch from a torn write. Does not wait for the disk.
    pub fn seal(&self) {
        // Ignore the error, which only means that the log has already stopped.
        let _ = self.send(Job::Seal);
    }

    fn check_id(&self, found: Option<LogId>, id: LogId) -> Result<(), Error> {
        if found == Some(id) {
            return Ok(());
        }
        Err(Error::misuse(
            self.core.shard,
            format!("{id:?} does not match {found:?} in the log"),
        ))
    }

    fn send(&self, job: Job) -> Result<(), Error> {
        self.core.check()?;
        self.jobs.send(job).map_err(|_| self.stop_reason())
    }

    fn stop_reason(&self) -> Error {
        self.core.check().err().unwrap_or(Error::Closed)
    }
}
