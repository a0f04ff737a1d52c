//! Translates writer jobs into updated shard heads and the records to write.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::head::Head;
use super::job::Job;
use super::record::{self, HEADER_BYTES, damaged};
use super::shared::Shard;
use super::types::{LogId, Record, ShardId};
use crate::error::Error;

/// A shard that this batch changes.
pub(crate) struct Touched {
    pub shard: Arc<Shard>,
    pub head: Head,
    /// The records in this batch, with their checksums.
    new: Vec<(LogId, u64)>,
}

/// The heads and records of one batch.
#[derive(Default)]
pub(crate) struct Work<'a> {
    pub touched: BTreeMap<ShardId, Touched>,
    pub records: Vec<([u8; HEADER_BYTES], &'a Record)>,
    /// The shard and the checksum of each record.
    pub of: Vec<(ShardId, u64)>,
    /// Whether records are purged or truncated, which may free segments.
    pub frees: bool,
}

impl<'a> Work<'a> {
    /// # Errors
    /// [`Error::Corrupt`] if a job is inconsistent with the log on disk, which the API's checks
    /// should prevent.
    pub fn of(jobs: &'a [Job]) -> Result<Work<'a>, Error> {
        let mut work = Work::default();
        for job in jobs {
            match job {
                Job::Append { shard, records, .. } => work.append(shard, records)?,
                Job::Vote { shard, vote, .. } => work.touch(shard).head.vote = Some(*vote),
                Job::Truncate { shard, last, .. } => {
                    work.touch(shard).truncate(*last)?;
                    work.frees = true;
                }
                Job::Purge { shard, upto } => {
                    work.touch(shard).purge(*upto)?;
                    work.frees = true;
                }
                Job::Seal | Job::Close => {}
            }
        }
        Ok(work)
    }

    /// Includes the shard's head in this batch.
    pub fn touch(&mut self, shard: &Arc<Shard>) -> &mut Touched {
        self.touched.entry(shard.id).or_insert_with(|| Touched {
            shard: Arc::clone(shard),
            head: *shard.head.lock(),
            new: Vec::new(),
        })
    }

    fn append(&mut self, shard: &Arc<Shard>, records: &'a [Record]) -> Result<(), Error> {
        for record in records {
            let touched = self.touch(shard);
            let head = &mut touched.head;
            let index = record.id.index;
            if head.next().is_some_and(|next| next != index) {
                let what = format!(
                    "it does not directly follow the last entry, {:?}",
                    head.last
                );
                return Err(damaged(shard.id, index, what));
            }
            if !head.has_records() {
                head.start = index;
            }
            let (header, checksum) = record::header(shard.id, record, head.last_sum);
            head.last = Some(record.id);
            head.last_sum = checksum;
            touched.new.push((record.id, checksum));
            self.records.push((header, record));
            self.of.push((shard.id, checksum));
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

    /// The heads to write.
    pub fn heads(&mut self) -> Vec<(ShardId, Head)> {
        let heads = self.touched.iter_mut().map(|(id, touched)| {
            touched.note_committed();
            (*id, touched.head)
        });
        heads.collect()
    }
}

impl Touched {
    /// The checksum of a record of the log.
    fn checksum_of(&self, id: LogId) -> Result<u64, Error> {
        if let Some((new, sum)) = self.new.iter().rev().find(|(new, _)| new.index == id.index) {
            return self.check_id(*new, id).map(|()| *sum);
        }
        let memory = self.shard.memory.read();
        let found = memory.index.id(id.index).zip(memory.index.get(id.index));
        let (found, place) = found
            .ok_or_else(|| damaged(self.shard.id, id.index, "it is indexed but not on disk"))?;
        self.check_id(found, id).map(|()| place.checksum)
    }

    fn check_id(&self, found: LogId, id: LogId) -> Result<(), Error> {
        let what = || format!("{id:?} does not match {found:?} in the log");
        if found == id {
            Ok(())
        } else {
            Err(Error::misuse(self.shard.id, what()))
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
    fn note_committed(&mut self) {
        let committed = self.shard.memory.read().committed;
        let head = &mut self.head;
        let within = |c: &LogId| Some(c.index) <= head.last.map(|l| l.index);
        head.committed = committed
            .filter(within)
            .or_else(|| head.committed.filter(within));
    }
}
