//! Segment management for the writer: the next write position, preallocation and segment reuse.
//!
//! A larger log uses larger segments. One spare segment is kept ready, so that a full volume is detected
//! while creating a segment, where failure is harmless. Operations that free space may use that spare.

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

/// A segment gets one part in so many of what the log holds.
const PARTS: u64 = 8;
/// The files of a log at its bound are longer than that: by the purged part of the first segment, the rest of
/// the last one, the one that is kept ready, and what arrives until the purge.
const BEYOND_SEGMENTS: u64 = 4;
/// Segments that are not needed yet take at most one part in so many of what the volume has left.
const VOLUME_PARTS: u64 = 16;
/// So much of the last segment is left for what makes room, where there is no other.
const KEPT_BYTES: u64 = 256 << 10;
/// A batch that is longer takes no notice of what the file system writes besides.
const SHORT_BYTES: u64 = 16 << 10;
/// A segment that is made for a batch of this length holds so many of them.
const LONG_BYTES: u64 = 8 << 20;
const LONG_BATCHES: u64 = 4;

/// How long a segment is, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct SegmentSize {
    /// That of a log that holds little.
    pub min_bytes: u64,
    /// That of one that holds much. A batch that is longer gets a segment of its own.
    pub max_bytes: u64,
}

impl SegmentSize {
    /// What fits a log that is kept at about so many bytes.
    pub fn of(log_bytes: u64) -> SegmentSize {
        let at_most = |bytes: u64, most: u64| bytes.clamp(64 << 10, most).next_multiple_of(BLOCK);
        SegmentSize {
            min_bytes: at_most(log_bytes / 128, 4 << 20),
            // A start may have to read the whole of the last one.
            max_bytes: at_most(log_bytes / 8, 32 << 20),
        }
    }

    /// What the files of a log take that is purged whenever it holds so many bytes.
    pub fn steady_bytes(self, log_bytes: u64) -> u64 {
        log_bytes.saturating_add(BEYOND_SEGMENTS * self.max_bytes)
    }
}

/// See the module.
pub(crate) struct Files {
    pub dir: PathBuf,
    pub open: OpenFiles,
    pub live: Arc<RwLock<Live>>,
    pub room: Arc<LogSpace>,
    /// Segments without anything that is needed.
    pub free: Vec<Arc<Segment>>,
    /// The highest number of a file.
    pub named: u64,
    pub size: SegmentSize,
    /// Where a batch begins that does not count: a crash tore it, or the volume refused a part of it.
    pub torn: Option<(Arc<Segment>, u64)>,
    /// See [`LogOptions::steady_bytes`](super::LogOptions::steady_bytes).
    pub steady_bytes: u64,
    /// So many segments are still to be made until the files have that size.
    pub lacking: u64,
}

impl Files {
    /// Without any segment.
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

    /// Sees to it that so many bytes fit behind what is written, and the segment's summary behind them. What
    /// `frees` some may take what is kept for it.
    pub fn place(&mut self, bytes: u64, summary: u64, frees: bool) -> Result<(), Failure> {
        self.erase_torn()?;
        {
            let live = self.live.read();
            let len = live.last().map_or(0, |last| last.len);
            // Without another segment, the end of this one is for what makes room.
            let kept = if self.free.is_empty() {
                KEPT_BYTES.min(len / 4)
            } else {
                0
            };
            if live.at() + bytes + if frees { 0 } else { kept.max(summary) } <= len {
                return Ok(());
            }
        }
        while self.ready(bytes).next().is_none() {
            match self.make(bytes.max(self.shared_len(bytes))) {
                Err(Failure::Full | Failure::DiskFull) if self.remove_shorter(bytes)? => {}
                made => made?,
            }
        }
        if !frees && self.ready(0).count() == 1 {
            self.make(self.shared_len(bytes))?;
        }
        let Some(next) = self.ready(bytes).next() else {
            return Err(Failure::Full);
        };
        end_former_use(&self.free[next])?;
        let next = self.free.swap_remove(next);
        {
            let mut live = self.live.write();
            self.free.extend(live.pop_empty());
            live.push(next);
        }
        self.note();
        Ok(())
    }

    /// Removes a free segment that is too short for a batch, so that a longer one can have its room.
    /// False if there is none but the one that is kept for what makes room.
    fn remove_shorter(&mut self, bytes: u64) -> Result<bool, Failure> {
        let shorter = self.ready(0).find(|at| self.free[*at].len < bytes);
        let Some(at) = shorter.filter(|_| self.ready(0).count() > 1) else {
            return Ok(false);
        };
        self.free.remove(at).remove().map_err(Failure::Fatal)?;
        self.note();
        Ok(true)
    }

    /// The next batch gets the number of the torn one, but may go to another segment. Then the next start
    /// would find two of that number.
    fn erase_torn(&mut self) -> Result<(), Failure> {
        if let Some((segment, at)) = self.torn.as_ref().filter(|_| !planted(Bug::TornBatchStays)) {
            segment.erase(*at).map_err(|e| failure(segment, &e))?;
        }
        self.torn = None;
        Ok(())
    }

    /// Which free segments have so much room. A reader may still have one that was let go a moment ago.
    fn ready(&self, bytes: u64) -> impl Iterator<Item = usize> {
        let fits = move |(_, segment): &(usize, &Arc<Segment>)| {
            segment.len >= bytes && Arc::strong_count(segment) == 1
        };
        self.free.iter().enumerate().filter(fits).map(|(at, _)| at)
    }

    /// Writes blocks behind what is written, for which there is a [`place`](Files::place).
    pub fn write(&mut self, blocks: &[u8], cache: Cache) -> Result<(), Failure> {
        let (last, at) = {
            let live = self.live.read();
            (live.last().cloned(), live.at())
        };
        let Some(last) = last else {
            return Err(Failure::Full);
        };
        // A file system that writes elsewhere each time may be full all the same.
        if let Err(error) = last.write(at, blocks, cache) {
            self.torn = Some((Arc::clone(&last), at));
            return Err(failure(&last, &error));
        }
        self.live.write().set_at(at + blocks.len() as u64);
        self.note();
        Ok(())
    }

    /// The segments before this number hold nothing that is needed.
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
        // How far the log passes its bound differs from purge to purge. Its files take the room for that now,
        // or they would grow on some later day.
        let wanted = self
            .steady_bytes
            .saturating_sub(self.live.read().bytes())
            .min(most);
        let lacking = wanted.saturating_sub(self.free_bytes());
        let is_ample = lacking <= self.room.disk_free_bytes() / VOLUME_PARTS;
        self.lacking = if is_ample {
            lacking / self.size.max_bytes
        } else {
            0
        };
        self.note();
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        self.free.iter().map(|free| free.len).sum()
    }

    /// As much as the log needs again before it is purged the next time. A purge leaves half of it, and it
    /// passes its bound by some segments. These are kept, too, unless the volume has a better use for them.
    fn free_bytes_max(&self) -> u64 {
        let held = self.live.read().bytes();
        let spare = self.room.disk_free_bytes() / VOLUME_PARTS;
        let beyond = (BEYOND_SEGMENTS * self.size.max_bytes).min(held).min(spare);
        (held + beyond).max(2 * self.size.min_bytes)
    }

    /// What the next batches need, while nobody waits for it.
    pub fn prepare(&mut self, written: u64, buffer: &mut Buffer) {
        if (self.free.is_empty() || self.lacking > 0)
            && let Err(Failure::Fatal(error)) = self.make(0)
        {
            // Whoever needs it finds out again.
            tracing::warn!(%error, "failed to create the next log segment");
        }
        let live = self.live.read();
        if let (Some(last), 1..=SHORT_BYTES) = (live.last(), written)
            && let Some((at, bytes)) = last.unwritten_ahead(live.at())
            && let Err(error) = last.write(at, buffer.zeros(bytes), Cache::Bypass)
        {
            tracing::warn!(%error, path = %last.path().display(), "failed to zero-fill the log segment");
        }
    }

    /// Makes a segment with so much room.
    fn make(&mut self, bytes: u64) -> Result<(), Failure> {
        self.lacking = self.lacking.saturating_sub(1);
        let len = self.next_len()?.max(bytes);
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
        self.room.note_chore();
        self.note();
        Ok(())
    }

    /// The length of a segment that several batches of so many bytes share; 0 unless they are long and there
    /// is ample room. Making a segment and summing it up take three syncs.
    fn shared_len(&self, bytes: u64) -> u64 {
        let taken = self.live.read().bytes() + self.free_bytes();
        let room = self
            .room
            .disk_free_bytes()
            .min(self.room.max_bytes.saturating_sub(taken));
        let shared = LONG_BATCHES * bytes + KEPT_BYTES;
        if bytes >= LONG_BYTES && shared <= room / VOLUME_PARTS {
            shared
        } else {
            0
        }
    }

    /// How long the next segment is to be, if there is room for it.
    fn next_len(&self) -> Result<u64, Failure> {
        let held = self.live.read().bytes();
        let size = self.size;
        let len = (held / PARTS)
            .next_power_of_two()
            .clamp(size.min_bytes, size.max_bytes);
        let fits = |len: u64, room: u64| if len <= room { Some(len) } else { None };
        let below = |room: u64| fits(len, room).or_else(|| fits(size.min_bytes, room));
        let taken = held + self.free_bytes();
        let in_quota = below(self.room.max_bytes.saturating_sub(taken)).ok_or(Failure::Full)?;
        let on_volume =
            below(self.room.look().free_bytes.saturating_sub(BLOCK)).ok_or(Failure::DiskFull)?;
        Ok(in_quota.min(on_volume))
    }

    /// Has others know.
    pub fn note(&self) {
        let live = self.live.read();
        let rest = live.last().map_or(0, |last| last.len - live.at());
        // One is kept for what makes room.
        let free: u64 = self.free.iter().skip(1).map(|free| free.len).sum();
        self.room.note(live.bytes(), rest + free);
    }
}

/// Erases the first batch of a segment that is used again. If the next write is torn or lost, the segment
/// would otherwise pass for the earlier one that it was.
fn end_former_use(segment: &Segment) -> Result<(), Failure> {
    if segment.read(0, 4).map_err(Failure::Fatal)? == [0; 4] || planted(Bug::FormerUseStays) {
        return Ok(());
    }
    segment.erase(0).map_err(|e| failure(segment, &e))
}

fn failure(segment: &Segment, error: &std::io::Error) -> Failure {
    if is_full(error) {
        return Failure::DiskFull;
    }
    Failure::Fatal(segment.error("writing", error))
}
