//! Preallocates an LMDB file beyond its used pages. A full volume is then detected while extending
//! the file, where failure is harmless, and not in the middle of a write.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Error;

/// How many extra bytes are preallocated. This margin lets operations that free space find pages
/// even on a full volume.
const AHEAD: u64 = 8 << 20;
/// The file grows in steps of a quarter of its size, clamped to this range in bytes.
const STEP_MIN: u64 = 4 << 20;
const STEP_MAX: u64 = 64 << 20;
/// The smallest extension worth making, in bytes.
const EXTEND_MIN: u64 = 64 << 10;
/// The size of each write of zeros if the file system does not support `fallocate`.
const ZEROS: usize = 1 << 20;

/// The result of a preallocation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Allocated {
    /// The number of bytes allocated.
    pub bytes: u64,
    /// Whether the whole request was allocated, including the extra margin `AHEAD`.
    pub is_whole: bool,
}

/// Preallocates one LMDB file. Only the environment's writer extends it.
pub(crate) struct Preallocation {
    file: File,
    len: AtomicU64,
    /// The total size of the file's holes. The file can be sparse if it was created elsewhere or by
    /// another program.
    hole_bytes: u64,
}

impl Preallocation {
    /// Opens the file at `path`. `claimed` is the number of bytes that LMDB uses in it. If the file
    /// is sparse and the volume has space, this allocates the holes.
    pub fn open(path: &Path, claimed: u64) -> Result<Preallocation, Error> {
        let failed = |e: io::Error| Error::io("opening", path, &e);
        let file = File::options().write(true).open(path).map_err(failed)?;
        let meta = file.metadata().map_err(failed)?;
        let there = (meta.blocks() * 512).max(claimed);
        let hole_bytes = match meta.len().saturating_sub(there) {
            0 => 0,
            _ if reserve(&file, 0, meta.len()).is_ok() => 0,
            hole_bytes => hole_bytes,
        };
        Ok(Preallocation {
            file,
            len: AtomicU64::new(meta.len()),
            hole_bytes,
        })
    }

    /// The bytes allocated to the file on the volume.
    pub fn allocated_bytes(&self) -> u64 {
        self.len
            .load(Ordering::Relaxed)
            .saturating_sub(self.hole_bytes)
    }

    /// Extends the file to `needed` bytes plus a margin. The margin never takes the file beyond
    /// `limit` bytes, and shrinks on a nearly full volume so that some space remains. `free`
    /// returns the volume's free bytes.
    ///
    /// # Errors
    /// An [`is_full`] error if `needed` bytes cannot be allocated. Any other error means a failing
    /// disk.
    pub fn allocate(
        &self,
        needed: u64,
        limit: u64,
        free: impl Fn() -> u64,
    ) -> io::Result<Allocated> {
        let wanted = (needed + AHEAD).min(limit.max(needed));
        let mut len = self.len.load(Ordering::Relaxed);
        if wanted <= len {
            return Ok(Allocated {
                bytes: 0,
                is_whole: true,
            });
        }
        // Re-read the file's length, because LMDB may have extended the file itself.
        len = len.max(self.file.metadata()?.len());
        self.len.store(len, Ordering::Relaxed);
        if wanted <= len {
            return Ok(Allocated {
                bytes: 0,
                is_whole: true,
            });
        }
        let step = (len / 4).clamp(STEP_MIN, STEP_MAX);
        let mut to = wanted.next_multiple_of(step).min(limit.max(wanted));
        let free = free();
        if free < to - len {
            // Take half of the free space, or more if needed, but always leave an eighth.
            let limit = free / 8 * 7 / EXTEND_MIN * EXTEND_MIN;
            to = len
                + (free / 2 / EXTEND_MIN * EXTEND_MIN).max(needed.saturating_sub(len).min(limit));
        }
        if to < needed {
            return Err(ErrorKind::StorageFull.into());
        }
        if to > len {
            self.extend(len, to)?;
        }
        Ok(Allocated {
            bytes: to - len,
            is_whole: to >= wanted,
        })
    }

    fn extend(&self, len: u64, to: u64) -> io::Result<()> {
        let taken = reserve(&self.file, len, to - len).or_else(|error| match error.kind() {
            ErrorKind::Unsupported => self.append_zeros(len, to),
            _ => Err(error),
        });
        if let Err(error) = taken {
            // Re-read the length, because the failed call may have allocated part of the range.
            self.len
                .store(self.file.metadata()?.len(), Ordering::Relaxed);
            return Err(error);
        }
        // The new length need not be synced, although a too-short file counts as corrupt on open.
        // Nothing refers to the new range until LMDB writes to it. LMDB then syncs the data and the
        // file's length before it writes the meta page that refers to them.
        self.len.store(to, Ordering::Relaxed);
        Ok(())
    }

    /// Appends zeros. The file ends at `from`, so no data is overwritten.
    fn append_zeros(&self, mut from: u64, to: u64) -> io::Result<()> {
        let zeros = vec![0; ZEROS.min((to - from) as usize)];
        while from < to {
            let part = zeros.len().min((to - from) as usize);
            self.file.write_all_at(&zeros[..part], from)?;
            from += part as u64;
        }
        Ok(())
    }

    /// Whether the volume is too full to extend the file at all.
    pub fn is_unable_to_extend(&self) -> bool {
        let more = self
            .file
            .metadata()
            .and_then(|meta| self.extend(meta.len(), meta.len() + EXTEND_MIN));
        more.is_err_and(|error| is_full(&error))
    }
}

/// Whether the error means that the volume, or this user's disk quota, is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// Allocates this range of the file, keeping existing data. Fails with [`ErrorKind::Unsupported`]
/// if the file system cannot. Calls libc, so that the simulator can intercept it.
#[cfg(target_os = "linux")]
pub(crate) fn reserve(file: &File, from: u64, bytes: u64) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    loop {
        // SAFETY: takes no pointer, and the file is open.
        let done = unsafe {
            libc::fallocate(
                file.as_raw_fd(),
                0,
                from as libc::off_t,
                bytes as libc::off_t,
            )
        };
        match (done, io::Error::last_os_error()) {
            (0, _) => return Ok(()),
            (_, error) if error.kind() == ErrorKind::Interrupted => {}
            (_, error) => return Err(error),
        }
    }
}

/// Always fails as unsupported outside Linux, so that the caller writes zeros instead.
#[cfg(not(target_os = "linux"))]
pub(crate) fn reserve(_: &File, _: u64, _: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: u64 = 1 << 40;

    fn open(bytes: u64) -> (tempfile::TempDir, Preallocation) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        File::create(&path).unwrap().set_len(bytes).unwrap();
        let preallocation = Preallocation::open(&path, 0).unwrap();
        (dir, preallocation)
    }

    fn allocated_bytes(dir: &tempfile::TempDir) -> u64 {
        dir.path().join("file").metadata().unwrap().blocks() * 512
    }

    #[test]
    fn preallocation_allocates_real_disk_blocks() {
        let (dir, preallocation) = open(0);
        let taken = preallocation.allocate(1000, MANY, || MANY).unwrap();
        assert!(
            taken.is_whole
                && taken.bytes >= AHEAD
                && preallocation.allocated_bytes() == taken.bytes
        );
        assert!(
            allocated_bytes(&dir) >= taken.bytes,
            "no hole: {} of {}",
            allocated_bytes(&dir),
            taken.bytes
        );
        assert_eq!(
            preallocation.allocate(2000, MANY, || 0).unwrap(),
            Allocated {
                bytes: 0,
                is_whole: true
            }
        );
    }

    #[test]
    fn preallocation_fills_existing_holes() {
        let (dir, preallocation) = open(32 << 20);
        assert_eq!(preallocation.allocated_bytes(), 32 << 20);
        assert!(allocated_bytes(&dir) >= 32 << 20);
    }

    #[test]
    fn preallocation_on_a_nearly_full_volume_takes_half_of_the_free_space() {
        let (_dir, preallocation) = open(0);
        let taken = preallocation.allocate(1 << 20, MANY, || 4 << 20).unwrap();
        assert_eq!(
            taken,
            Allocated {
                bytes: 2 << 20,
                is_whole: false
            }
        );
        let full = preallocation
            .allocate(3 << 20, MANY, || 1 << 20)
            .unwrap_err();
        assert!(is_full(&full));
        assert_eq!(preallocation.allocated_bytes(), 2 << 20);
        assert!(
            !preallocation
                .allocate(2 << 20, MANY, || 0)
                .unwrap()
                .is_whole,
            "what is needed is there"
        );
        let more = preallocation
            .allocate((2 << 20) + (700 << 10), MANY, || 1 << 20)
            .unwrap();
        assert_eq!(
            more,
            Allocated {
                bytes: 700 << 10,
                is_whole: false
            },
            "more than half, since it is needed"
        );
    }

    #[test]
    fn unsupported_preallocation_falls_back_to_appending_zeros() {
        let (dir, preallocation) = open(0);
        preallocation.file.write_all_at(b"abc", 0).unwrap();
        preallocation.append_zeros(3, (2 << 20) + 5).unwrap();
        let bytes = std::fs::read(dir.path().join("file")).unwrap();
        assert_eq!((bytes.len(), &bytes[..3]), ((2 << 20) + 5, &b"abc"[..]));
        assert!(bytes[3..].iter().all(|byte| *byte == 0));
    }
}
