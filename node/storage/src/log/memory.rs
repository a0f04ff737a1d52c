//! The in-memory view of the log that readers see. It is ahead of the disk and holds the recent
//! records.

use std::collections::VecDeque;

use quorate_simpoint::{Bug, planted};

use super::head::Head;
use super::index::{Index, Place};
use super::types::{LogId, Record, Vote};

/// The log as readers see it, including appends that are not on disk yet.
pub(crate) struct Memory {
    pub last: Option<LogId>,
    pub purged: Option<LogId>,
    /// The index of the first record, if there are records.
    pub start: u64,
    pub committed: Option<LogId>,
    pub vote: Option<Vote>,
    /// The last record on disk.
    pub flushed: Option<LogId>,
    /// The locations of the records on disk. Only the writer updates this index, so it may briefly
    /// include truncated or purged records.
    pub index: Index,
    /// Recent records without a gap, up to `last`.
    pub tail: VecDeque<Record>,
    tail_bytes: u64,
}

impl Memory {
    pub fn new(head: &Head, index: Index) -> Memory {
        Memory {
            last: head.last,
            purged: head.purged,
            start: head.start,
            committed: head.committed,
            vote: head.vote,
            flushed: head.last,
            index,
            tail: VecDeque::new(),
            tail_bytes: 0,
        }
    }

    /// Whether the log has any record after the purged ones.
    pub fn has_records(&self) -> bool {
        self.last.is_some() && self.last.map(|id| id.index) != self.purged.map(|id| id.index)
    }

    pub fn push(&mut self, record: Record) {
        if !self.has_records() {
            self.start = record.id.index;
        }
        self.tail_bytes += record.payload.len() as u64;
        self.last = Some(record.id);
        self.tail.push_back(record);
    }

    /// The record at `index`, if it is cached in memory.
    pub fn recent(&self, index: u64) -> Option<&Record> {
        let first = self.tail.front()?.id.index;
        self.tail
            .get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// The log id at `index`, which may be the last purged one.
    pub fn id(&self, index: u64) -> Option<LogId> {
        if self.purged.is_some_and(|purged| purged.index == index) {
            return self.purged;
        }
        let inside = self.has_records()
            && index >= self.start
            && Some(index) <= self.last.map(|id| id.index);
        if !inside {
            return None;
        }
        self.recent(index)
            .map(|recent| recent.id)
            .or_else(|| self.index.id(index))
    }

    pub fn truncate_after(&mut self, last: Option<LogId>) {
        let keep = last.map_or(0, |id| id.index + 1);
        while !planted(Bug::CutRecordsKept)
            && let Some(recent) = self.tail.pop_back_if(|recent| recent.id.index >= keep)
        {
            self.tail_bytes -= recent.payload.len() as u64;
        }
        self.last = last;
    }

    /// Drops everything up to `upto`.
    pub fn purge(&mut self, upto: LogId) {
        while let Some(recent) = self
            .tail
            .pop_front_if(|recent| recent.id.index <= upto.index)
        {
            self.tail_bytes -= recent.payload.len() as u64;
        }
        self.purged = Some(upto);
        self.start = upto.index + 1;
        if self.last.is_none_or(|last| last.index <= upto.index) {
            self.last = Some(upto);
        }
    }

    /// Indexes the `new` records of a completed write. Then evicts durable records from the
    /// in-memory tail until it fits `tail_bytes_max`.
    pub fn record_flush(&mut self, head: &Head, new: Vec<(LogId, Place)>, tail_bytes_max: u64) {
        new.into_iter()
            .for_each(|(id, place)| self.index.push(id, place));
        self.index.trim_to_head(head);
        self.flushed = head.last;
        self.vote = head.vote;
        let durable = head.last.map_or(0, |id| id.index);
        while self.tail_bytes > tail_bytes_max
            && let Some(recent) = self
                .tail
                .pop_front_if(|r| r.id.index <= durable && head.last.is_some())
        {
            self.tail_bytes -= recent.payload.len() as u64;
        }
    }
}
