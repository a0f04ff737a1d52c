//! Adapts [`Log`] to openraft's log storage interface.
//!
//! openraft awaits these calls in its single core task, which is blocked meanwhile. Only
//! `save_vote` and `truncate_after` therefore wait for the disk; Raft's safety requires those two
//! waits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};

use futures::future::ready;
use futures::{Stream, stream};
use openraft::alias::VoteOf;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use quorate_simpoint::buggify;
use quorate_storage::log::{Log, Record};

use crate::gate::Gate;
use crate::types::{
    Entry, LogId, Types, entry_from_record, entry_to_record, log_id_from_store, log_id_to_store,
    vote_from_store, vote_to_store,
};

/// The byte limit of one replication request, and of one read for applying entries.
pub(crate) const READ_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The byte limit of a replication request that does not continue the previous one. A new leader
/// sends such requests as probes, to binary-search for the end of each follower's log. Probes are
/// kept small, because the leader commits nothing meanwhile and a follower drops the entries of a
/// probe that does not match. A probe always carries at least one entry.
const PROBE_BYTES_MAX: u64 = 16 * 1024;

/// The log of one shard, for openraft.
#[derive(Clone)]
pub struct LogStore {
    log: Log,
    gate: Gate,
    /// The index after the last entry that was read for replication. Each follower's replication
    /// task has its own clone of the store.
    sent_to: u64,
}

impl LogStore {
    /// Wraps a shard's log. Unreadable entries are reported to `gate`.
    pub fn new(log: Log, gate: Gate) -> Self {
        Self {
            log,
            gate,
            sent_to: 0,
        }
    }

    /// The underlying log.
    pub fn shard_log(&self) -> &Log {
        &self.log
    }

    /// The byte limit of one read from the log: at most an eighth of the log's write buffer. The
    /// last entry of a read may exceed the limit.
    fn read_byte_limit(&self) -> u64 {
        if buggify("raft/log_store/tiny_reads") {
            return 1;
        }
        READ_BYTES_MAX.min(self.log.queue_bytes_max() / 8)
    }

    fn read(&self, from: u64, to: u64, bytes_max: u64) -> io::Result<Vec<Entry>> {
        self.decode_records(self.log.read(from, to, bytes_max))
    }

    /// The id of the last entry in `from..to` that was written by the same leader as the entry at
    /// `from`.
    fn last_of_leader(&self, from: u64, mut to: u64) -> io::Result<LogId> {
        let missing = |index| io::Error::other(format!("the log has no entry {index}"));
        let id = |index| {
            self.log
                .id_at(index)
                .map(log_id_from_store)
                .ok_or_else(|| missing(index))
        };
        let mut last = id(from)?;
        while last.index + 1 < to {
            let middle = id(last.index.midpoint(to))?;
            if middle.leader_id == last.leader_id {
                last = middle
            } else {
                to = middle.index
            }
        }
        Ok(last)
    }

    fn decode_records(
        &self,
        read: Result<Vec<Record>, quorate_storage::Error>,
    ) -> io::Result<Vec<Entry>> {
        let entry = |record: Record| {
            let index = record.id.index;
            entry_from_record(record).map_err(|why| self.gate.stop_on_unreadable_entry(index, why))
        };
        self.gate
            .check_storage_result(read)?
            .into_iter()
            .map(entry)
            .collect()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = half_open_bounds(&range);
        // openraft expects the available part of the range, even if its start was purged.
        self.read(from.max(self.log.first()), to, u64::MAX)
    }

    /// Streams the entries in `range` for applying, reading a limited number of bytes at a time.
    /// Fails if the start of the range was purged.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = half_open_bounds(&range);
        let store = self.clone();
        stream::unfold(
            (from, Vec::new().into_iter()),
            move |(mut next, mut read)| {
                if read.len() == 0 && next < to {
                    read = match store.read(next, to, store.read_byte_limit()) {
                        Ok(entries) => entries.into_iter(),
                        Err(e) => return ready(Some((Err(e), (to, read)))),
                    };
                }
                ready(read.next().map(|entry| {
                    next += 1;
                    (Ok(entry), (next, read))
                }))
            },
        )
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let bytes_max = self.read_byte_limit().min(if start == self.sent_to {
            u64::MAX
        } else {
            PROBE_BYTES_MAX
        });
        // Only replication calls this method, and the requested range may have been purged in the
        // meantime. An error would stop the leader, so return no entries instead. `network.rs` then
        // ends the replication stream.
        let entries = match self.log.read(start, end, bytes_max) {
            Err(quorate_storage::Error::Purged { .. }) => Vec::new(),
            read => self.decode_records(read)?,
        };
        self.sent_to = start + entries.len() as u64;
        Ok(entries)
    }

    /// Returns the id of each leader's last entry. The trait's documentation says the first entry,
    /// but openraft expects the last at startup. This overrides openraft's default search, which
    /// would read about ten entries from disk per leader.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let mut from = range.start().index;
        let to = range.end().index + 1;
        let mut lasts = Vec::new();
        while from < to {
            let last = self.last_of_leader(from, to)?;
            from = last.index + 1;
            lasts.push(last);
        }
        Ok(lasts)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.log.vote().map(vote_from_store))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let purged = self.log.purged().map(log_id_from_store);
        let last = self.log.last().map(log_id_from_store);
        Ok(LogState {
            last_log_id: last.or(purged),
            last_purged_log_id: purged,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.log
            .save_vote(vote_to_store(vote))
            .await
            .map_err(io::Error::other)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            self.log.save_committed(log_id_to_store(&id));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().map(log_id_from_store))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(entry_to_record).collect();
        let done = Box::new(move |result: Result<(), quorate_storage::Error>| {
            flushed.io_completed(result.map_err(io::Error::other));
        });
        self.log.append(records, done).map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let last = last.as_ref().map(log_id_to_store);
        self.log
            .truncate_after(last)
            .await
            .map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.log
            .purge(log_id_to_store(&upto))
            .map_err(io::Error::other)
    }
}

/// Converts a range to half-open bounds: `from <= index < to`.
fn half_open_bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}
