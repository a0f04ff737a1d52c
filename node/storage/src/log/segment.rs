//! A segment file of the log. It is fully allocated before it gets its final name and never grows,
//! so writing a batch cannot hit a full volume. Overwriting a previously written block changes no
//! file metadata, and so costs a single disk write.
//!
//! ```text
//! <data directory>/log/segment-<n>   batches, each from the beginning of a block | the last block:
//!     0 magic "QSEG" | 4 version u16 | 6 zero u16 | 8 length of the file u64 | 16 xxh3-64 of bytes 0..16
//! ```

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_simpoint::{Bug, planted};
use twox_hash::XxHash3_64;

use super::open_files::{FileId, Handles, OpenFiles, open_synchronous};
use crate::error::Error;
use crate::preallocate::reserve;

/// Batches are aligned to this size and never share a block, so a torn write cannot damage another
/// batch.
pub(crate) const BLOCK: u64 = 4096;
const VERSION: u16 = 1;
const MAGIC: &[u8; 4] = b"QSEG";
const PREFIX: &str = "segment-";
/// The suffix of a segment file that is still being created.
const NEW: &str = ".new";
/// How many bytes are zero-filled ahead of the log's end in one write. Kept small, because the next
/// batch has to wait for that write.
const AHEAD_BYTES: u64 = 256 << 10;

/// Whether the page cache keeps what is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cache {
    /// Writes through the page cache. This costs a copy, but saves readers a disk read.
    Keep,
    /// Uses direct I/O if the file system supports it.
    Bypass,
}

/// One segment file.
#[derive(Debug)]
pub(crate) struct Segment {
    path: PathBuf,
    id: FileId,
    open: OpenFiles,
    /// The open descriptors of a deleted file, kept for readers that still hold the segment.
    removed: Mutex<Option<Arc<Handles>>>,
    /// The bytes available for batches.
    pub len: u64,
    /// Every block before this offset has been written at least once.
    written: AtomicU64,
}

impl Segment {
    /// Opens an existing segment.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if its length differs from the recorded one, [`Error::NewerFormat`],
    /// [`Error::Disk`].
    pub fn open(path: &Path, open: &OpenFiles) -> Result<Segment, Error> {
        let failed = |e: io::Error| Error::io("opening", path, &e);
        let handles = open.open(path).map_err(failed)?;
        let file = &handles.file;
        let whole = file.metadata().map_err(failed)?.len();
        let bad = || {
            Error::corrupt(
                path.display().to_string(),
                "its length differs from the recorded length",
            )
        };
        let len = whole
            .checked_sub(BLOCK)
            .filter(|len| len.is_multiple_of(BLOCK))
            .ok_or_else(bad)?;
        let mut end = [0; 24];
        file.read_exact_at(&mut end, len).map_err(failed)?;
        let version = u16::from_le_bytes([end[4], end[5]]);
        if end[16..] != XxHash3_64::oneshot(&end[..16]).to_le_bytes() || end[..4] != *MAGIC {
            return Err(bad());
        }
        if version > VERSION {
            let what = path.display().to_string();
            return Err(Error::NewerFormat {
                what,
                found: version,
                supported: VERSION,
            });
        }
        if end[8..16] != whole.to_le_bytes() {
            return Err(bad());
        }
        Ok(Self::new(path.to_owned(), handles.id, len, open))
    }

    fn new(path: PathBuf, id: FileId, len: u64, open: &OpenFiles) -> Segment {
        Segment {
            path,
            id,
            open: open.clone(),
            removed: Mutex::default(),
            len,
            written: AtomicU64::new(0),
        }
    }

    fn handles(&self) -> io::Result<Arc<Handles>> {
        // Hold the lock while opening the file, so that the file cannot be deleted meanwhile.
        let removed = self.removed.lock();
        removed
            .clone()
            .map_or_else(|| self.open.get(&self.path, self.id), Ok)
    }

    /// The error for a failed operation on the file.
    pub fn error(&self, what: &str, error: &io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::NotFound => Error::Gone {
                path: self.path.parent().unwrap_or(&self.path).into(),
                what: format!("{}: {error}", self.path.display()),
            },
            _ => Error::io(what, &self.path, error),
        }
    }

    /// Creates segment file `number` in `dir`, with `len` bytes for batches. Either all its blocks
    /// are allocated, or the file is removed.
    pub fn create(dir: &Path, number: u64, len: u64, open: &OpenFiles) -> io::Result<Segment> {
        let path = dir.join(format!("{PREFIX}{number}"));
        let new = dir.join(format!("{PREFIX}{number}{NEW}"));
        File::create(&new)?;
        Self::allocate_file(&new, len).and_then(|()| fs::rename(&new, &path)).inspect_err(|_| {
            if let Err(error) = fs::remove_file(&new) {
                tracing::warn!(%error, path = %new.display(), "failed to remove an incomplete segment");
            }
        })?;
        if !planted(Bug::SegmentNameNotSynced) {
            File::open(dir)?.sync_all()?;
        }
        let id = open.open(&path)?.id;
        Ok(Self::new(path, id, len, open))
    }

    fn allocate_file(new: &Path, len: u64) -> io::Result<()> {
        let file = open_synchronous(new, 0)?;
        reserve(&file, 0, len + BLOCK).or_else(|error| match error.kind() {
            io::ErrorKind::Unsupported => {
                let zeros = vec![0; AHEAD_BYTES as usize];
                let parts = (0..len).step_by(zeros.len());
                let write =
                    |at: u64| file.write_all_at(&zeros[..AHEAD_BYTES.min(len - at) as usize], at);
                parts.into_iter().try_for_each(write)
            }
            _ => Err(error),
        })?;
        let mut end = [0; BLOCK as usize];
        end[..4].copy_from_slice(MAGIC);
        end[4..6].copy_from_slice(&VERSION.to_le_bytes());
        end[8..16].copy_from_slice(&(len + BLOCK).to_le_bytes());
        let sum = XxHash3_64::oneshot(&end[..16]);
        end[16..24].copy_from_slice(&sum.to_le_bytes());
        file.write_all_at(&end, len)
    }

    /// The offset and length of the never-written range after `at` to zero-fill now, if any. The
    /// first write to a block also updates file metadata, which takes longer than writing a small
    /// batch. Zero-filling in advance spares later batches that delay.
    pub fn unwritten_ahead(&self, at: u64) -> Option<(u64, usize)> {
        let written = self.written.load(Ordering::Relaxed).max(at);
        if written >= self.len || written > at + AHEAD_BYTES / 4 {
            return None;
        }
        let from = if planted(Bug::ZerosOverBatch) {
            written.saturating_sub(BLOCK)
        } else {
            written
        };
        Some((from, AHEAD_BYTES.min(self.len - written) as usize))
    }

    /// Writes whole blocks; they are on disk when this returns.
    pub fn write(&self, at: u64, blocks: &[u8], cache: Cache) -> io::Result<()> {
        self.written
            .fetch_max(at + blocks.len() as u64, Ordering::Relaxed);
        let handles = self.handles()?;
        if let Some(direct) = handles.direct.as_ref().filter(|_| cache == Cache::Bypass) {
            match direct.write_all_at(blocks, at) {
                // Some file systems accept `O_DIRECT` on open but reject direct writes.
                Err(e) if e.kind() == io::ErrorKind::InvalidInput => {}
                done => return done,
            }
        }
        handles.file.write_all_at(blocks, at)
    }

    /// Durably zeroes the block at `at`, invalidating any batch that starts there.
    pub fn erase(&self, at: u64) -> io::Result<()> {
        self.handles()?.file.write_all_at(&[0; BLOCK as usize], at)
    }

    /// Writes blocks at the end of the segment. They are on disk when this returns.
    pub fn write_end(&self, blocks: &[u8]) -> io::Result<()> {
        self.handles()?
            .file
            .write_all_at(blocks, self.len - blocks.len() as u64)
    }

    /// Reads `len` bytes.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn read(&self, at: u64, len: usize) -> Result<Vec<u8>, Error> {
        let _blocking = quorate_chain::blocking();
        let mut bytes = vec![0; len];
        self.handles()
            .and_then(|open| open.file.read_exact_at(&mut bytes, at))
            .map_err(|e| self.error("reading", &e))?;
        Ok(bytes)
    }

    /// Reads whole blocks into aligned memory, bypassing the page cache where the file system
    /// allows it.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn read_blocks(&self, at: u64, blocks: &mut [u8]) -> Result<(), Error> {
        let handles = self.handles().map_err(|e| self.error("opening", &e))?;
        if handles
            .direct
            .as_ref()
            .is_some_and(|direct| direct.read_exact_at(blocks, at).is_ok())
        {
            return Ok(());
        }
        handles
            .file
            .read_exact_at(blocks, at)
            .map_err(|e| Error::io("reading", &self.path, &e))
    }

    /// The offset of the first block at or after `from` that may hold data. Skipped blocks read as
    /// zeros.
    pub fn next_written(&self, from: u64) -> Option<u64> {
        let seek = |open: Arc<Handles>| {
            Ok(rustix::fs::seek(
                &open.file,
                rustix::fs::SeekFrom::Data(from),
            )?)
        };
        let data = self.handles().and_then(seek).unwrap_or(from);
        Some(data.max(from) / BLOCK * BLOCK).filter(|at| *at < self.len)
    }

    /// Evicts the file from the page cache, so that the next read hits the disk.
    pub fn evict_from_page_cache(&self) {
        #[cfg(target_os = "linux")]
        if let Ok(open) = self.handles()
            && let Err(error) =
                rustix::fs::fadvise(&open.file, 0, None, rustix::fs::Advice::DontNeed)
        {
            tracing::debug!(%error, path = %self.path.display(), "failed to drop the page cache");
        }
    }

    /// Deletes the file to free its disk space.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn remove(&self) -> Result<(), Error> {
        let handles = self.handles().map_err(|e| self.error("removing", &e))?;
        *self.removed.lock() = Some(handles);
        self.open.close(self.id);
        fs::remove_file(&self.path).map_err(|e| Error::io("removing", &self.path, &e))
    }

    /// Whether writes can bypass the page cache.
    pub fn is_direct(&self) -> bool {
        self.handles().is_ok_and(|open| open.direct.is_some())
    }

    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The segment files in `dir`, sorted by number. Removes unfinished ones.
///
/// # Errors
/// [`Error::Disk`].
pub(crate) fn list(dir: &Path) -> Result<Vec<(u64, PathBuf)>, Error> {
    let failed = |e: io::Error| Error::io("listing", dir, &e);
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry
            .map_err(failed)?
            .file_name()
            .to_string_lossy()
            .into_owned();
        let Some(number) = name.strip_prefix(PREFIX) else {
            continue;
        };
        let path = dir.join(&name);
        match number.parse() {
            Ok(number) => found.push((number, path)),
            Err(_) if number.ends_with(NEW) => fs::remove_file(&path).map_err(failed)?,
            Err(_) => {}
        }
    }
    found.sort_unstable();
    Ok(found)
}
