//! Segment management for the writer: the next write position, preallocation and segment reuse.
//!
//! A larger log uses larger segments. One spare segment is always allocated in advance. A full
//! volume is therefore detected while creating a segment, where a failure is harmless. On a full
//! volume, only operations that free space, such as a purge, may use the spare.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_simpoint::{Bug, planted};

use super::batch::Buffer;
use super::free_space::LogSpace;
use super::live::Live;
use super::open_files::OpenFiles;
use super::segment::{BLOCK, Cache, Segment};
use crate::error::Error;
use crate::map::Failure;
use crate::preallocate::is_full;

/// A new segment's size is the log's size divided by this.
const SEGMENT_SIZE_DIVISOR: u64 = 8;
/// The number of segments by which the log's files can exceed the log's size limit. One each is for
/// the purged part of the first segment, the unused part of the last, the spare segment, and the
/// appends before the next purge.
const OVERSHOOT_SEGMENTS: u64 = 4;
/// Segments allocated ahead of need may use at most the volume's free space divided by this.
const VOLUME_SHARE_DIVISOR: u64 = 16;
/// If there is no spare segment, this many bytes at the end of the last segment are reserved for
/// operations that free space.
const RESERVED_TAIL_BYTES: u64 = 256 << 10;
/// After a batch of up to this size, the next unwritten blocks are zero-filled. A later write to
/// those blocks then needs no update of file system metadata. For larger batches, that saving is
/// negligible.
const SHORT_BYTES: u64 = 16 << 10;
/// A segment created for a batch of at least `LONG_BYTES` has space for `LONG_BATCHES` such
/// batches.
const LONG_BYTES: u64 = 8 << 20;
const LONG_BATCHES: u64 = 4;

/// The range of segment sizes, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct SegmentSize {
    /// The segment size of a small log.
    pub min_bytes: u64,
    /// The segment size of a large log. A batch that exceeds this size gets a larger segment.
    pub max_bytes: u64,
}

impl SegmentSize {
    /// Suitable sizes for a log that is kept at about `log_bytes`.
    pub fn of(log_bytes: u64) -> SegmentSize {
        let at_most = |bytes: u64, most: u64| bytes.clamp(64 << 10, most).next_multiple_of(BLOCK);
        SegmentSize {
            min_bytes: at_most(log_bytes / 128, 4 << 20),
            // Keep segments small, because startup may have to read the whole last one.
            max_bytes: at_most(log_bytes / 8, 32 << 20),
        }
    }

    /// The steady-state size of the files of a log that is purged whenever it reaches `log_bytes`.
    pub fn steady_bytes(self, log_bytes: u64) -> u64 {
        log_bytes.saturating_add(OVERSHOOT_SEGMENTS * self.max_bytes)
    }
}

/// The writer's live and free segment files.
pub(crate) struct Files {
    pub dir: PathBuf,
    pub open: OpenFiles,
    pub live: Arc<RwLock<Live>>,
    pub room: Arc<LogSpace>,
    /// Segments that hold no live records.
    pub free: Vec<Arc<Segment>>,
    /// The highest number in a segment file's name.
    pub named: u64,
    pub size: SegmentSize,
    /// The location of an invalid batch, torn by a crash or a failed write.
    pub torn: Option<(Arc<Segment>, u64)>,
    /// See [`LogOptions::steady_bytes`](super::LogOptions::steady_bytes).
    pub steady_bytes: u64,
    /// How many more segments to create to reach `steady_bytes`.
    pub lacking: u64,
}

impl Files {
    /// Starts with no segments.
    pub fn new(
        dir: PathBuf,
        live: Arc<RwLock<Live>>,
        room: Arc<LogSpace>,
        size: SegmentSize,
    ) -> Files {
        Files {
            dir,
            open: OpenFiles::default(),
            live,
            room,
            size,
            free: Vec::new(),
            named: 0,
            torn: None,
            steady_bytes: 0,
            lacking: 0,
        }
    }

    /// Ensures that the last segment has space for a batch of `bytes` and a segment summary of
    /// `summary` bytes, moving to another segment if necessary. If `frees` is set, the batch has no
    /// records (a purge, for example) and may use the reserved space.
    pub fn ensure_space(&mut self, bytes: u64, summary: u64, frees: bool) -> Result<(), Failure> {
        self.erase_torn()?;
        {
            let live = self.live.read();
            let len = live.last().map_or(0, |last| last.len);
            // If there is no spare segment, reserve the end of the last segment for operations that
            // free space.
            let kept = if self.free.is_empty() {
                RESERVED_TAIL_BYTES.min(len / 4)
            } else {
                0
            };
            if live.write_offset() + bytes + if frees { 0 } else { kept.max(summary) } <= len {
                return Ok(());
            }
        }
        while self.usable_free_segments(bytes).next().is_none() {
            match self.create_segment(bytes.max(self.multi_batch_segment_len(bytes))) {
                Err(Failure::Full | Failure::DiskFull)
                    if self.remove_undersized_segment(bytes)? => {}
                made => made?,
            }
        }
        if !frees && self.usable_free_segments(0).count() == 1 {
            self.create_segment(self.multi_batch_segment_len(bytes))?;
        }
        let Some(next) = self.usable_free_segments(bytes).next() else {
            return Err(Failure::Full);
        };
        erase_first_batch(&self.free[next])?;
        let next = self.free.swap_remove(next);
        {
            let mut live = self.live.write();
            self.free.extend(live.pop_empty());
            live.push(next);
        }
        self.publish_usage();
        Ok(())
    }

    /// Deletes a free segment that is too small for a batch of `bytes`, to make space for a larger
    /// segment. The last free segment is kept as the spare. Returns whether a segment was deleted.
    fn remove_undersized_segment(&mut self, bytes: u64) -> Result<bool, Failure> {
        let shorter = self
            .usable_free_segments(0)
            .find(|at| self.free[*at].len < bytes);
        let Some(at) = shorter.filter(|_| self.usable_free_segments(0).count() > 1) else {
            return Ok(false);
        };
        self.free.remove(at).remove().map_err(Failure::Fatal)?;
        self.publish_usage();
        Ok(true)
    }

    /// Erases the torn batch, if any. The next batch reuses the torn batch's number but may go to
    /// another segment. Unless the torn one is erased, recovery would find two batches with that
    /// number.
    fn erase_torn(&mut self) -> Result<(), Failure> {
        if let Some((segment, at)) = self.torn.as_ref().filter(|_| !planted(Bug::TornBatchStays)) {
            segment
                .erase(*at)
                .map_err(|e| classify_write_error(segment, &e))?;
        }
        self.torn = None;
        Ok(())
    }

    /// The indexes of the free segments that hold at least `bytes`. A segment that was just freed
    /// is skipped while a reader still uses it.
    fn usable_free_segments(&self, bytes: u64) -> impl Iterator<Item = usize> {
        let fits = move |(_, segment): &(usize, &Arc<Segment>)| {
            segment.len >= bytes && Arc::strong_count(segment) == 1
        };
        self.free.iter().enumerate().filter(fits).map(|(at, _)| at)
    }

    /// Appends blocks to the last segment, after [`ensure_space`](Files::ensure_space) has found
    /// space for them.
    pub fn write(&mut self, blocks: &[u8], cache: Cache) -> Result<(), Failure> {
        let (last, at) = {
            let live = self.live.read();
            (live.last().cloned(), live.write_offset())
        };
        let Some(last) = last else {
            return Err(Failure::Full);
        };
        // A copy-on-write file system can still run out of space here.
        if let Err(error) = last.write(at, blocks, cache) {
            self.torn = Some((Arc::clone(&last), at));
            return Err(classify_write_error(&last, &error));
        }
        self.live.write().set_write_offset(at + blocks.len() as u64);
        self.publish_usage();
        Ok(())
    }

    /// Frees the segments before `number`, which hold no live records.
    pub fn release(&mut self, number: u32) -> Result<(), Error> {
        let released = self.live.write().release(number);
        if released.is_empty() {
            return Ok(());
        }
        self.free.extend(released);
        let most = self.free_bytes_max();
        while self.free.len() > 2 && self.free_bytes() > most {
            self.free.remove(0).remove()?;
        }
        // Count the segments to preallocate, so that the files reach their steady-state size now.
        // Otherwise disk usage would grow unexpectedly each time the log exceeds its limit by more
        // than ever before.
        let wanted = self
            .steady_bytes
            .saturating_sub(self.live.read().bytes())
            .min(most);
        let lacking = wanted.saturating_sub(self.free_bytes());
        let is_ample = lacking <= self.room.disk_free_bytes() / VOLUME_SHARE_DIVISOR;
        self.lacking = if is_ample {
            lacking / self.size.max_bytes
        } else {
            0
        };
        self.publish_usage();
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        self.free.iter().map(|free| free.len).sum()
    }

    /// How many bytes of free segments to keep: enough for the log to grow until the next purge. A
    /// purge halves the log, so the log will double again. It may also overshoot its limit by a few
    /// segments. Space for the overshoot is kept only if the volume has plenty.
    fn free_bytes_max(&self) -> u64 {
        let held = self.live.read().bytes();
        let spare = self.room.disk_free_bytes() / VOLUME_SHARE_DIVISOR;
        let beyond = (OVERSHOOT_SEGMENTS * self.size.max_bytes)
            .min(held)
            .min(spare);
        (held + beyond).max(2 * self.size.min_bytes)
    }

    /// Prepares for the next batches: creates a spare segment if one is needed, and zero-fills the
    /// next blocks. `written` is the size of the batch just written, in bytes. Called after that
    /// batch was acknowledged.
    pub fn preallocate_ahead(&mut self, written: u64, buffer: &mut Buffer) {
        if (self.free.is_empty() || self.lacking > 0)
            && let Err(Failure::Fatal(error)) = self.create_segment(0)
        {
            // The write that needs the segment will retry and report the error.
            tracing::warn!(%error, "failed to create the next log segment");
        }
        let live = self.live.read();
        if let (Some(last), 1..=SHORT_BYTES) = (live.last(), written)
            && let Some((at, bytes)) = last.unwritten_ahead(live.write_offset())
            && let Err(error) = last.write(at, buffer.zeros(bytes), Cache::Bypass)
        {
            tracing::warn!(%error, path = %last.path().display(), "failed to zero-fill the log segment");
        }
    }

    /// Creates a free segment of at least `bytes`.
    fn create_segment(&mut self, bytes: u64) -> Result<(), Failure> {
        self.lacking = self.lacking.saturating_sub(1);
        let len = self.next_segment_len()?.max(bytes);
        self.named += 1;
        let segment =
            Segment::create(&self.dir, self.named, len, &self.open).map_err(|error| match error
                .kind()
            {
                _ if is_full(&error) => Failure::DiskFull,
                ErrorKind::NotFound => Failure::Fatal(Error::Gone {
                    path: self.dir.clone(),
                    what: "it is missing".into(),
                }),
                _ => Failure::Fatal(Error::io("creating a segment in", &self.dir, &error)),
            })?;
        self.free.push(Arc::new(segment));
        self.room.count_housekeeping_write();
        self.publish_usage();
        Ok(())
    }

    /// The size of a segment that holds several batches of `bytes` each; 0 unless the batches are
    /// large and disk space is ample. Sharing a segment pays off because creating a segment and
    /// writing its summary take three syncs.
    fn multi_batch_segment_len(&self, bytes: u64) -> u64 {
        let taken = self.live.read().bytes() + self.free_bytes();
        let room = self
            .room
            .disk_free_bytes()
            .min(self.room.max_bytes.saturating_sub(taken));
        let shared = LONG_BATCHES * bytes + RESERVED_TAIL_BYTES;
        if bytes >= LONG_BYTES && shared <= room / VOLUME_SHARE_DIVISOR {
            shared
        } else {
            0
        }
    }

    /// The size of the next segment, if the quota and the volume allow one.
    fn next_segment_len(&self) -> Result<u64, Failure> {
        let held = self.live.read().bytes();
        let size = self.size;
        let len = (held / SEGMENT_SIZE_DIVISOR)
            .next_power_of_two()
            .clamp(size.min_bytes, size.max_bytes);
        let fits = |len: u64, room: u64| if len <= room { Some(len) } else { None };
        let below = |room: u64| fits(len, room).or_else(|| fits(size.min_bytes, room));
        let taken = held + self.free_bytes();
        let in_quota = below(self.room.max_bytes.saturating_sub(taken)).ok_or(Failure::Full)?;
        let on_volume = below(self.room.refresh_volume().free_bytes.saturating_sub(BLOCK))
            .ok_or(Failure::DiskFull)?;
        Ok(in_quota.min(on_volume))
    }

    /// Reports the bytes in live segments and the unused preallocated bytes to [`LogSpace`].
    pub fn publish_usage(&self) {
        let live = self.live.read();
        let rest = live.last().map_or(0, |last| last.len - live.write_offset());
        // One free segment is reserved for operations that free space.
        let free: u64 = self.free.iter().skip(1).map(|free| free.len).sum();
        self.room.set_usage(live.bytes(), rest + free);
    }
}

/// Erases the first batch of a segment before the segment is reused. If the old batch stayed and
/// the next write were torn or lost, recovery would take the segment's old contents for current.
fn erase_first_batch(segment: &Segment) -> Result<(), Failure> {
    if segment.read(0, 4).map_err(Failure::Fatal)? == [0; 4] || planted(Bug::FormerUseStays) {
        return Ok(());
    }
    segment
        .erase(0)
        .map_err(|e| classify_write_error(segment, &e))
}

fn classify_write_error(segment: &Segment, error: &std::io::Error) -> Failure {
    if is_full(error) {
        return Failure::DiskFull;
    }
    Failure::Fatal(segment.error("writing", error))
}
