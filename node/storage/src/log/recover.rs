//! Recovers the log from its segments at startup.
//!
//! A batch is written only after the previous one is durable, so a crash can tear only the last
//! batch. That batch was never acknowledged and is discarded. Any other invalid data is corruption,
//! and the log is never truncated to hide it.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use quorate_simpoint::{Bug, planted};

use super::batch::{Chain, Found, Window};
use super::head::Head;
use super::index::Index;
use super::live::Live;
use super::open_files::OpenFiles;
use super::record::{self, corrupt_record_error};
use super::segment::Segment;
use super::summary::{self, Summary};
use super::survey::{Survey, survey};
use super::types::{ShardId, is_stray};
use crate::error::Error;

/// The result of recovery.
pub(crate) struct Recovered {
    pub live: Live,
    pub free: Vec<Arc<Segment>>,
    /// The highest number in a segment file's name.
    pub named: u64,
    pub chain: Chain,
    pub head: Head,
    pub index: Index,
    /// Where a torn batch begins.
    pub torn: Option<(Arc<Segment>, u64)>,
}

/// Recovers the log of `shard` from the segments in `dir`.
///
/// # Errors
/// [`Error::OtherShard`], [`Error::Corrupt`], [`Error::NewerFormat`], [`Error::Disk`].
pub(crate) fn recover(
    dir: &Path,
    shard: ShardId,
    seed: u64,
    open: &OpenFiles,
) -> Result<Recovered, Error> {
    let Survey {
        used: mut numbered,
        mut free,
        named,
    } = survey(dir, shard, seed, open)?;
    let last = numbered.last_key_value().map_or(0, |(number, _)| *number);
    let first = (0..=last)
        .rev()
        .take_while(|number| numbered.contains_key(number))
        .last()
        .unwrap_or(last);
    let run = numbered.split_off(&first);
    let mut scan = Scan::new(dir, shard, seed);
    let mut run = run.into_iter().peekable();
    while let Some((number, used)) = run.next() {
        let follows = scan.first || used.begins == scan.chain.link();
        let fits = follows
            && run
                .peek()
                .is_some_and(|(_, then)| used.leads_to(then.begins));
        match used.summary {
            Some(summary) if fits => {
                let end = scan.accept_summary(summary)?;
                scan.add_segment(used.segment, end);
            }
            Some(summary) if follows && is_continued_within(&summary, number, &used.segment)? => {
                let end = scan.accept_summary(summary)?;
                scan.scan_batches(number, used.segment, end)?;
            }
            _ => scan.scan_batches(number, used.segment, 0)?,
        }
    }
    let torn = scan.finish_last_batch()?;
    // The segments still in `numbered` lie before a gap in the segment numbers. They are no longer
    // part of the log: their records were purged.
    let released: Vec<_> = numbered.into_values().map(|used| used.segment).collect();
    scan.check_no_later_batch(&free, &released)?;
    check_records_match_head(
        shard,
        &mut scan.head,
        &mut scan.index,
        &scan.segments,
        first,
    )?;
    free.extend(released);
    let Scan {
        mut segments,
        chain,
        head,
        index,
        ends,
        dropped,
        ..
    } = scan;
    free.extend(dropped);
    let mut live = Live::begin(first);
    for (segment, end) in segments.drain(..).zip(ends) {
        live.push(segment);
        live.set_write_offset(end);
    }
    let chain = if planted(Bug::NumbersBeginAgain) {
        Chain { number: 1, ..chain }
    } else {
        chain
    };
    Ok(Recovered {
        live,
        free,
        named,
        chain,
        head,
        index,
        torn,
    })
}

/// Whether `segment` holds the next batch after those that `summary` covers. `number` is the
/// segment's number.
fn is_continued_within(summary: &Summary, number: u32, segment: &Segment) -> Result<bool, Error> {
    let batch = Window::new(segment).batch(summary.end, summary.next.seed)?;
    let follows =
        |batch: Found| batch.segment == number && (batch.number, batch.prev) == summary.next.link();
    Ok(batch.is_some_and(follows))
}

struct Scan<'a> {
    dir: &'a Path,
    shard: ShardId,
    chain: Chain,
    segments: VecDeque<Arc<Segment>>,
    /// The offset at which each segment's batches end.
    ends: Vec<u64>,
    head: Head,
    index: Index,
    /// The last batch read and its offset. This batch may be torn, so it is accepted only once
    /// another batch follows it or its payloads are verified.
    last: Option<(Found, u64)>,
    /// A segment dropped because its only batch was torn.
    dropped: Option<Arc<Segment>>,
    first: bool,
}

impl<'a> Scan<'a> {
    fn new(dir: &'a Path, shard: ShardId, seed: u64) -> Scan<'a> {
        Scan {
            dir,
            shard,
            chain: Chain {
                number: 1,
                prev: 0,
                seed,
            },
            segments: VecDeque::new(),
            ends: Vec::new(),
            head: Head::default(),
            index: Index::default(),
            last: None,
            dropped: None,
            first: true,
        }
    }

    /// Indexes the records that a segment summary lists, without reading them. Returns the offset
    /// at which the last summarized batch ends.
    fn accept_summary(&mut self, summary: Summary) -> Result<u64, Error> {
        self.first = false;
        if let Some((before, _)) = self.last.take() {
            self.accept_batch(before)?;
        }
        for (id, place) in summary.records {
            self.index.push(id, place);
        }
        self.accept_head(summary.head);
        self.chain = summary.next;
        Ok(summary.end)
    }

    fn add_segment(&mut self, segment: Arc<Segment>, end: u64) {
        self.segments.push_back(segment);
        self.ends.push(end);
    }

    /// Reads a segment's batches, starting at offset `at`.
    fn scan_batches(
        &mut self,
        number: u32,
        segment: Arc<Segment>,
        mut at: u64,
    ) -> Result<(), Error> {
        let mut window = Window::new(&segment);
        let past = planted(Bug::PastCounted);
        while let Some(batch) = window
            .batch(at, self.chain.seed)?
            .filter(|batch| batch.segment == number || past)
        {
            let follows = past || (batch.number, batch.prev) == self.chain.link();
            if !follows && at > 0 {
                break; // a leftover from the segment's earlier use
            }
            if !follows && !self.first {
                let what = "the last batches of the previous segment are corrupt";
                return Err(Error::corrupt(segment.path().display().to_string(), what));
            }
            self.first = false;
            self.chain = Chain {
                number: batch.number + 1,
                prev: batch.checksum,
                ..self.chain
            };
            let from = at;
            let end = batch.end;
            if let Some((before, _)) = self.last.replace((batch, from)) {
                self.accept_batch(before)?;
            }
            at = end;
        }
        self.add_segment(segment, at);
        Ok(())
    }

    fn accept_batch(&mut self, batch: Found) -> Result<(), Error> {
        for (header, place) in batch.records {
            if header.shard == self.shard {
                self.index.push(header.id, place);
            } else {
                self.reject_other_shard_data(header.shard)?;
            }
        }
        for (shard, head) in batch.heads {
            if shard == self.shard {
                self.accept_head(head);
            } else if !head.is_blank() {
                self.reject_other_shard_data(shard)?;
            }
        }
        Ok(())
    }

    fn accept_head(&mut self, head: Head) {
        self.index.trim_to_head(&head);
        self.head = head;
    }

    /// Fails if the log holds data of another shard. Opening the log would destroy that data,
    /// because segments are reused.
    fn reject_other_shard_data(&self, found: ShardId) -> Result<(), Error> {
        if is_stray(found, self.shard) {
            return Ok(());
        }
        Err(Error::OtherShard {
            path: self.dir.to_owned(),
            found,
            expected: self.shard,
        })
    }

    /// Accepts the last batch if it is intact. Otherwise discards it and returns its location.
    fn finish_last_batch(&mut self) -> Result<Option<(Arc<Segment>, u64)>, Error> {
        let (Some((last, from)), Some(segment)) = (self.last.take(), self.segments.back()) else {
            return Ok(None);
        };
        if Window::new(segment).is_whole(&last)? {
            self.accept_batch(last)?;
            return Ok(None);
        }
        tracing::warn!(path = %segment.path().display(), from, "discarding a torn final log batch");
        self.chain = Chain {
            number: last.number,
            prev: last.prev,
            ..self.chain
        };
        let torn = (Arc::clone(segment), from);
        if from > 0 {
            self.ends.pop();
            self.ends.push(if planted(Bug::TornTailKept) {
                last.end
            } else {
                from
            });
        } else {
            self.ends.pop();
            self.dropped = self.segments.pop_back();
        }
        Ok(Some(torn))
    }

    /// Whether the last segment found has a final summary. A final summary is written only when the
    /// log moves on to another segment.
    fn last_segment_has_final_summary(&self) -> Result<bool, Error> {
        let Some(last) = self.segments.back() else {
            return Ok(false);
        };
        Ok(summary::read(last, self.shard, 0, self.chain.seed)?
            .is_some_and(|summary| summary.is_final && summary.next.number >= self.chain.number))
    }

    /// Fails if a valid batch with a later number exists beyond the recovered end of the log. Such
    /// a batch shows that the log was cut short by corruption, not by a torn write.
    fn check_no_later_batch(
        &self,
        free: &[Arc<Segment>],
        released: &[Arc<Segment>],
    ) -> Result<(), Error> {
        if planted(Bug::CutAtDamage) {
            return Ok(());
        }
        let last = self
            .segments
            .back()
            .zip(self.ends.last())
            .map(|(segment, end)| (segment, *end));
        let mut others: Vec<_> = self.dropped.iter().chain(free).collect();
        if self.dropped.is_none()
            && self.last_segment_has_final_summary()?
            && !planted(Bug::ContinuationIgnored)
        {
            // The log moved on to a segment that recovery did not find. That may be a reused
            // segment whose first new writes the disk lost, so that it still starts with an old
            // batch. Search the old segments too.
            others.extend(released.iter().chain(self.segments.iter().rev().skip(1)));
        }
        for (segment, end) in last
            .into_iter()
            .chain(others.into_iter().map(|other| (other, 0)))
        {
            if let Some(at) = Window::new(segment).find_later_batch(end, self.chain)? {
                let what = format!(
                    "the batch at byte {end} is invalid, but a valid batch follows at byte {at}"
                );
                return Err(Error::corrupt(segment.path().display().to_string(), what));
            }
        }
        Ok(())
    }
}

/// Checks that the recovered records match the log's persisted metadata, `head`.
fn check_records_match_head(
    shard: ShardId,
    head: &mut Head,
    records: &mut Index,
    segments: &VecDeque<Arc<Segment>>,
    first: u32,
) -> Result<(), Error> {
    let (Some(last), true) = (head.last, head.has_records()) else {
        return Ok(());
    };
    let read = |index: u64| {
        let place = records
            .get(index)
            .ok_or_else(|| corrupt_record_error(shard, index, "it is missing"))?;
        let segment = place
            .segment
            .checked_sub(first)
            .and_then(|at| segments.get(at as usize));
        let segment = segment
            .ok_or_else(|| corrupt_record_error(shard, index, "its log segment is missing"))?;
        let value = segment.read(u64::from(place.at), place.bytes as usize)?;
        record::decode(shard, index, &value.into())
    };
    if planted(Bug::CutAtDamage) {
        let whole = (head.start..=last.index)
            .take_while(|index| read(*index).is_ok())
            .last();
        let end = whole.and_then(|index| Some((records.id(index)?, records.get(index)?.checksum)));
        let (last, last_sum) =
            end.map_or((head.purged, head.purged_sum), |(id, sum)| (Some(id), sum));
        head.last = last;
        head.last_sum = last_sum;
        records.trim_to_head(head);
        return Ok(());
    }
    if records.last() != Some(last)
        || records.get(last.index).map(|place| place.checksum) != Some(head.last_sum)
    {
        let what = format!(
            "the log metadata says this is the last record, but the log ends at {:?}",
            records.last()
        );
        return Err(corrupt_record_error(shard, last.index, what));
    }
    if records.first().map(|(start, _)| start) != Some(head.start) {
        return Err(corrupt_record_error(
            shard,
            head.start,
            "the first record is missing",
        ));
    }
    if head
        .purged
        .is_some_and(|purged| head.start != purged.index + 1)
    {
        return Err(corrupt_record_error(
            shard,
            head.start,
            "the log metadata has an invalid first index",
        ));
    }
    if read(head.start)?.1.prev != head.purged_sum {
        return Err(corrupt_record_error(
            shard,
            head.start,
            "it does not follow the last purged record",
        ));
    }
    Ok(())
}
