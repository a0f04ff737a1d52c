//! The single log writer: collects pending jobs, writes them as one batch, then completes them in
//! order.
//!
//! A corrupt final batch is indistinguishable from a torn write. An extra batch is therefore
//! written after a vote, after a state flush and when the log is closed, so that later corruption
//! of the preceding batch is detected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use super::batch::{self, Buffer, Chain};
use super::files::Files;
use super::head::Head;
use super::index::Place;
use super::job::Job;
use super::record;
use super::segment::{Cache, Segment};
use super::shared::Core;
use super::summary::{self, Summary};
use super::work::Work;
use crate::disk::DiskRunner;
use crate::error::Error;
use crate::map::Failure;

/// The delay that a simulation injects before writes and callbacks.
const LATE: Duration = Duration::from_millis(30);
/// Batches up to this size bypass the page cache even on the leader, because the copy into the
/// cache would delay the confirmation of a publish.
const UNCACHED_BYTES_MAX: u64 = 64 << 10;

pub(crate) struct Writer {
    /// The id of this node.
    node: u64,
    core: Arc<Core>,
    files: Files,
    chain: Chain,
    /// The log metadata as last written to disk.
    head: Head,
    buffer: Buffer,
    /// An encoded segment summary that is waiting to be written, and its segment.
    summary: Option<(Arc<Segment>, Vec<u8>)>,
    /// The number of records in the last segment that no summary covers.
    unsummarized: u64,
    /// Whether the last batch only repeats the log metadata. Losing such a batch would be harmless.
    sealed: bool,
    queue: mpsc::UnboundedReceiver<Job>,
    /// Jobs that were taken from the queue and are not in a batch yet.
    waiting: VecDeque<Job>,
    runner: Arc<dyn DiskRunner>,
}

/// Runs until the log is closed, all handles are dropped, or it fails.
pub(crate) async fn run(mut writer: Writer) {
    let end = writer.serve().await;
    writer.core.stop(end.clone());
    writer.queue.close();
    // Use `recv`, not `try_recv`: a job that the queue accepted before it was closed may still be
    // on its way.
    while let Some(job) = unconstrained(writer.queue.recv()).await {
        writer.waiting.push_back(job);
    }
    writer
        .waiting
        .drain(..)
        .for_each(|job| job.finish(Err(end.clone())));
}

impl Writer {
    pub fn new(
        node: u64,
        core: Arc<Core>,
        files: Files,
        chain: Chain,
        head: Head,
        queue: mpsc::UnboundedReceiver<Job>,
        runner: Arc<dyn DiskRunner>,
    ) -> Writer {
        let (buffer, waiting, summary) = Default::default();
        // If the last segment has data, write its summary right after the first batch. Otherwise a
        // node that keeps restarting might never write a summary.
        let unsummarized =
            core.options.summary_records * u64::from(files.live.read().write_offset() > 0);
        Writer {
            node,
            core,
            files,
            chain,
            head,
            buffer,
            summary,
            unsummarized,
            sealed: false,
            queue,
            waiting,
            runner,
        }
    }

    /// Writes the first batch of a new log.
    ///
    /// # Errors
    /// [`Error::Disk`], including when the disk is full.
    pub fn begin(&mut self) -> Result<(), Error> {
        let core = Arc::clone(&self.core);
        let mut work = Work::empty(&core, self.head);
        // The log may already hold data although the identity file says that the node is new. In
        // that case, repeat the log metadata, because this batch may start a new segment.
        work.writes_head = !self.head.is_blank();
        self.write_batch(&mut work)
            .map_err(|failure| match failure {
                Failure::Fatal(error) => error,
                Failure::Full | Failure::DiskFull => Error::io(
                    "making",
                    &self.files.dir,
                    &std::io::ErrorKind::StorageFull.into(),
                ),
            })
    }

    /// Processes jobs until the log stops, and returns the reason.
    async fn serve(&mut self) -> Error {
        loop {
            if self.waiting.is_empty() {
                match self.queue.recv().await {
                    Some(job) => self.waiting.push_back(job),
                    None => return Error::Closed,
                }
            }
            self.drain_queue();
            if self.waiting.is_empty() && self.queue.is_closed() {
                return Error::Closed;
            }
            let batch = self.next_batch();
            let closing = matches!(batch.last(), Some(Job::Close));
            if let Err(error) = self.write_and_complete_jobs(batch).await {
                return error;
            }
            if closing {
                return Error::Closed;
            }
        }
    }

    fn drain_queue(&mut self) {
        while let Ok(job) = self.queue.try_recv() {
            self.waiting.push_back(job);
        }
    }

    fn next_batch(&mut self) -> Vec<Job> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let jobs_max = if buggify("storage/writer/one_job") {
            1
        } else {
            self.core.options.batch_jobs.max(1)
        };
        while batch.len() < jobs_max
            && bytes < self.core.options.batch_bytes
            && !matches!(batch.last(), Some(Job::Close))
            && let Some(job) = self.waiting.pop_front()
        {
            bytes += job.bytes();
            batch.push(job);
        }
        batch
    }

    async fn write_and_complete_jobs(&mut self, batch: Vec<Job>) -> Result<(), Error> {
        let bytes = batch.iter().map(Job::bytes).sum();
        self.core.writing.store(bytes, Ordering::Relaxed);
        if buggify("storage/writer/late_write") {
            self.runner.pause(LATE).await;
        }
        let began = Instant::now();
        let appends = batch.iter().filter(|job| job.bytes() > 0).count() as u64;
        while let Err(failure) = self.write_jobs(&batch) {
            let is_believed = match failure {
                Failure::Fatal(_) => planted(Bug::SyncErrorIgnored),
                Failure::Full | Failure::DiskFull => planted(Bug::FullWriteBelieved),
            };
            if is_believed {
                break;
            }
            let mut result = self.core.room.recover(failure).await;
            if result.is_ok() {
                result = self.run_queued_purges();
            }
            if let Err(error) = result {
                let end = self.stop(error);
                batch
                    .into_iter()
                    .for_each(|job| job.finish(Err(end.clone())));
                return Err(end);
            }
        }
        if appends > 0 {
            let us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.core.meters.synced.note(us);
            self.core.meters.grouped.note(appends);
        }
        self.core.writing.store(0, Ordering::Relaxed);
        self.core.queued.send_modify(|queued| *queued -= bytes);
        if buggify("storage/writer/late_callbacks") {
            self.runner.pause(LATE).await;
        }
        // Complete all jobs in one tight loop: a pause between two completions would wake Raft's
        // task twice.
        let votes = batch.iter().any(|job| matches!(job, Job::Vote { .. }));
        let finish = || batch.into_iter().for_each(|job| job.finish(Ok(())));
        quorate_chain::lend_thread(finish, || self.waiting.is_empty() && self.queue.is_empty());
        // The jobs are complete, so the housekeeping below delays none of them. Running out of disk
        // space here is ignored: the next batch will wait for space.
        if votes && let Err(Failure::Fatal(error)) = self.seal() {
            return Err(self.stop(error));
        }
        self.write_summary();
        self.write_interim_summary();
        self.files.preallocate_ahead(bytes, &mut self.buffer);
        Ok(())
    }

    /// Writes one batch and updates the readers' view of the disk.
    fn write_jobs(&mut self, jobs: &[Job]) -> Result<(), Failure> {
        let core = Arc::clone(&self.core);
        let mut work = Work::of(&core, self.head, jobs).map_err(Failure::Fatal)?;
        let seals = jobs.iter().any(|job| matches!(job, Job::Seal | Job::Close));
        if work.writes_head {
            self.write_batch(&mut work)?;
            self.sealed = false;
        } else if seals
            && !self.sealed
            && let Err(Failure::Fatal(error)) = self.seal()
        {
            return Err(Failure::Fatal(error));
        }
        Ok(())
    }

    /// Writes an extra batch that only repeats the log metadata, so that corruption of the batch
    /// before it is not mistaken for a torn write.
    fn seal(&mut self) -> Result<(), Failure> {
        let core = Arc::clone(&self.core);
        let mut work = Work::empty(&core, self.head);
        work.writes_head = true;
        self.write_batch(&mut work)?;
        self.sealed = true;
        Ok(())
    }

    /// The number of the last segment, and where its batches end.
    fn end_of_log(&self) -> (u32, u64) {
        let live = self.core.live.read();
        (live.last_number(), live.write_offset())
    }

    /// Writes `work` as one batch. `work` must include the log metadata unless that is blank,
    /// because the segments that hold earlier copies of the metadata may be reused.
    fn write_batch(&mut self, work: &mut Work) -> Result<(), Failure> {
        let bytes = batch::padded_len(usize::from(work.writes_head), work.record_bytes());
        let before = self.end_of_log();
        let within = self.core.memory.read().index.count_within(before.0);
        let summary = summary::padded_len(within + work.records.len() as u64);
        self.files
            .ensure_space(bytes, summary, work.records.is_empty())?;
        let (segment, at) = self.end_of_log();
        if segment > before.0 {
            self.prepare_summary(before.0, before.1, true);
        }
        work.note_committed();
        let head = work.writes_head.then(|| work.head.encode(self.core.shard));
        let (offsets, checksum) = self.buffer.fill(segment, self.chain, head, &work.records);
        self.files
            .write(self.buffer.bytes(), self.cache_policy(work))?;
        self.buffer.shrink();
        self.unsummarized += work.records.len() as u64;
        self.chain = Chain {
            number: self.chain.number + 1,
            prev: checksum,
            ..self.chain
        };
        self.core.room.retry.record_success(&self.files.dir);
        let mut written = Vec::new();
        for ((offset, checksum), (_, record)) in
            offsets.iter().zip(&work.checksums).zip(&work.records)
        {
            let at = at as u32 + *offset as u32;
            let bytes = record::encoded_bytes(record) as u32;
            let place = Place {
                segment,
                at,
                bytes,
                checksum: *checksum,
            };
            written.push((record.id, place));
        }
        self.head = work.head;
        self.core
            .memory
            .write()
            .record_flush(&self.head, written, self.core.options.tail_bytes);
        self.core
            .durable
            .send_replace(self.head.last.map(|id| id.index));
        if work.frees {
            self.release_purged_segments()?;
        }
        Ok(())
    }

    /// Decides whether a batch goes through the page cache. Consumers read backlogs from the
    /// leader, so only large batches that this node writes as the leader are worth caching.
    fn cache_policy(&self, work: &Work) -> Cache {
        let leads = work
            .records
            .iter()
            .any(|(_, record)| record.id.node == self.node);
        if leads && work.record_bytes() > UNCACHED_BYTES_MAX {
            Cache::Keep
        } else {
            Cache::Bypass
        }
    }

    /// Prepares the summary of segment `number`, whose batches end at offset `end`.
    fn prepare_summary(&mut self, number: u32, end: u64, is_final: bool) {
        self.unsummarized = 0;
        let Some(segment) = self.core.live.read().get(number).cloned() else {
            return;
        };
        let records = self
            .core
            .memory
            .read()
            .index
            .records_in_segment(number)
            .collect();
        let summary = Summary {
            is_final,
            end,
            next: self.chain,
            head: self.head,
            records,
        }
        .encode(self.core.shard);
        self.summary = Some((segment, summary))
            .filter(|(segment, summary)| end + summary.len() as u64 <= segment.len);
    }

    /// Writes an interim summary of the last segment, if one is due.
    fn write_interim_summary(&mut self) {
        if self.unsummarized >= self.core.options.summary_records
            || buggify("storage/writer/early_summary")
        {
            let (number, end) = self.end_of_log();
            self.prepare_summary(number, end, false);
            self.write_summary();
        }
    }

    /// Writes the prepared segment summary, off the critical path.
    fn write_summary(&mut self) {
        let Some((segment, summary)) = self.summary.take() else {
            return;
        };
        match segment.write_end(&summary) {
            Ok(()) => self.core.room.count_housekeeping_write(),
            // Harmless: startup scans the segment's batches instead.
            Err(error) => {
                tracing::warn!(%error, path = %segment.path().display(), "segment summary write failed");
            }
        }
    }

    /// Releases for reuse the segments that hold only purged records.
    fn release_purged_segments(&mut self) -> Result<(), Failure> {
        let last = self.core.live.read().last_number();
        let first = self.core.memory.read().index.first();
        let needed = first.map_or(last, |(_, place)| place.segment);
        let needed = needed + u32::from(planted(Bug::NeededSegmentReleased) && needed < last);
        self.files.release(needed).map_err(Failure::Fatal)
    }

    /// Runs the queued purges ahead of a batch that is waiting for space. Otherwise the purges
    /// would wait for that batch, and nothing would free space for it. The reordering is safe,
    /// because purging durable records does not affect pending appends.
    fn run_queued_purges(&mut self) -> Result<(), Error> {
        self.drain_queue();
        let (purges, rest): (Vec<Job>, Vec<Job>) =
            self.waiting.drain(..).partition(|job| match job {
                Job::Purge { upto } => self.head.last.is_some_and(|last| upto.index <= last.index),
                _ => false,
            });
        self.waiting.extend(rest);
        let mut jobs = purges;
        while !jobs.is_empty() {
            match self.write_jobs(&jobs) {
                Ok(()) => jobs.clear(),
                Err(Failure::Fatal(error)) => return Err(error),
                Err(Failure::Full | Failure::DiskFull) => {
                    self.waiting.extend(jobs);
                    break;
                }
            }
        }
        // Write any pending segment summary now. A segment cannot be reused while its summary is
        // pending, and that segment may be the only free space.
        self.write_summary();
        Ok(())
    }

    /// Stops the log and returns the error for the pending jobs. [`Error::Closed`] is not reported
    /// as fatal: it only means that the log was closed while a write waited for space.
    fn stop(&self, error: Error) -> Error {
        let end = match error {
            Error::Closed => Error::Closed,
            ref failed => Error::Poisoned(failed.to_string()),
        };
        self.core.stop(end.clone());
        if end != Error::Closed {
            (self.core.options.on_fatal)(&error);
        }
        end
    }
}
