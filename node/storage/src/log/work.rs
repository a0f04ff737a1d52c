//! Turns the log writer's queued jobs into the records and updated log metadata of one batch.

use super::head::Head;
use super::job::Job;
use super::record::{self, HEADER_BYTES, corrupt_record_error};
use super::shared::Core;
use super::types::{LogId, Record};
use crate::error::Error;

/// The contents of one batch: its records, and the log's metadata (`head`) after them.
pub(crate) struct Work<'a> {
    core: &'a Core,
    pub head: Head,
    /// Whether `head` is written with the batch. Every job that changes the log sets this.
    pub writes_head: bool,
    pub records: Vec<([u8; HEADER_BYTES], &'a Record)>,
    /// The checksum of each record.
    pub checksums: Vec<u64>,
    /// The ids and checksums of the records that this batch adds. Records that a later job in the
    /// same batch truncates are removed.
    new: Vec<(LogId, u64)>,
    /// Whether records are purged or truncated, which may free segments.
    pub frees: bool,
}

impl<'a> Work<'a> {
    /// Builds a batch by applying `jobs` to `head`, the log metadata that is on disk.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a job is inconsistent with the log on disk, which the API's checks
    /// should prevent.
    pub fn of(core: &'a Core, head: Head, jobs: &'a [Job]) -> Result<Work<'a>, Error> {
        let mut work = Work::empty(core, head);
        for job in jobs {
            match job {
                Job::Append { records, .. } if records.is_empty() => continue,
                Job::Append { records, .. } => work.append(records)?,
                Job::Vote { vote, .. } => work.head.vote = Some(*vote),
                Job::Truncate { last, .. } => {
                    work.truncate(*last)?;
                    work.frees = true;
                }
                Job::Purge { upto } => {
                    work.purge(*upto)?;
                    work.frees = true;
                }
                Job::Seal | Job::Close => continue,
            }
            work.writes_head = true;
        }
        Ok(work)
    }

    /// A batch that changes nothing.
    pub fn empty(core: &'a Core, head: Head) -> Work<'a> {
        Work {
            core,
            head,
            writes_head: false,
            records: Vec::new(),
            checksums: Vec::new(),
            new: Vec::new(),
            frees: false,
        }
    }

    fn append(&mut self, records: &'a [Record]) -> Result<(), Error> {
        let head = &mut self.head;
        for record in records {
            let index = record.id.index;
            if head.next().is_some_and(|next| next != index) {
                let what = format!(
                    "it does not directly follow the last entry, {:?}",
                    head.last
                );
                return Err(corrupt_record_error(self.core.shard, index, what));
            }
            if !head.has_records() {
                head.start = index;
            }
            let (header, checksum) = record::encode_header(self.core.shard, record, head.last_sum);
            head.last = Some(record.id);
            head.last_sum = checksum;
            self.new.push((record.id, checksum));
            self.records.push((header, record));
            self.checksums.push(checksum);
        }
        Ok(())
    }

    /// Bytes of all records.
    pub fn record_bytes(&self) -> u64 {
        self.records
            .iter()
            .map(|(_, record)| record::encoded_bytes(record))
            .sum()
    }

    /// The checksum of a record of the log.
    fn checksum_of(&self, id: LogId) -> Result<u64, Error> {
        if let Some((new, sum)) = self.new.iter().rev().find(|(new, _)| new.index == id.index) {
            return self.check_id(*new, id).map(|()| *sum);
        }
        let memory = self.core.memory.read();
        let found = memory.index.id(id.index).zip(memory.index.get(id.index));
        let (found, place) = found.ok_or_else(|| {
            corrupt_record_error(self.core.shard, id.index, "it is indexed but not on disk")
        })?;
        self.check_id(found, id).map(|()| place.checksum)
    }

    fn check_id(&self, found: LogId, id: LogId) -> Result<(), Error> {
        let what = || format!("{id:?} does not match {found:?} in the log");
        if found == id {
            Ok(())
        } else {
            Err(Error::misuse(self.core.shard, what()))
        }
    }

    fn truncate(&mut self, last: Option<LogId>) -> Result<(), Error> {
        self.head.last_sum = match last {
            None => 0,
            Some(id) if self.head.purged == Some(id) => self.head.purged_sum,
            Some(id) => self.checksum_of(id)?,
        };
        self.head.last = last;
        self.new
            .retain(|(new, _)| Some(new.index) <= last.map(|last| last.index));
        Ok(())
    }

    fn purge(&mut self, upto: LogId) -> Result<(), Error> {
        let head = &self.head;
        if head.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        let inside = head.has_records()
            && head.start <= upto.index
            && head.last.is_some_and(|last| upto.index <= last.index);
        // A purge beyond the end of the log restarts the checksum chain at 0.
        let sum = if inside { self.checksum_of(upto)? } else { 0 };
        let head = &mut self.head;
        head.purged = Some(upto);
        head.purged_sum = sum;
        head.start = upto.index + 1;
        if head.last.is_none_or(|last| last.index <= upto.index) {
            head.last = Some(upto);
            head.last_sum = sum;
        }
        Ok(())
    }

    /// Updates the persisted commit index, but never beyond the log's end: after a crash, every
    /// committed entry must be available to apply.
    pub fn note_committed(&mut self) {
        let committed = self.core.memory.read().committed;
        let head = &mut self.head;
        let within = |c: &LogId| Some(c.index) <= head.last.map(|l| l.index);
        head.committed = committed
            .filter(within)
            .or_else(|| head.committed.filter(within));
    }
}
