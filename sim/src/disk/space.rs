//! Free-space accounting for a simulated disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_storage::disk::Volume;

/// The free space of a disk that is not limited. Writes never reduce it.
const PLENTY_BYTES: u64 = 1 << 40;
/// A short write ends on a block boundary.
const BLOCK: u64 = 4096;

/// A disk's free space. It persists across restarts of the node.
#[derive(Debug)]
pub(crate) struct Space {
    /// While set, the disk has no free space.
    full: AtomicBool,
    /// The free bytes.
    left: AtomicU64,
    /// Thin provisioning: space is used only when written, so preallocation reserves nothing.
    thin: bool,
}

impl Default for Space {
    fn default() -> Self {
        Space::new(false)
    }
}

impl Space {
    pub(crate) fn new(thin: bool) -> Self {
        Space {
            full: AtomicBool::new(false),
            left: AtomicU64::new(PLENTY_BYTES),
            thin,
        }
    }

    pub(crate) fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::Relaxed);
    }

    /// Limits the free space to at most `bytes`.
    pub(crate) fn limit_free_bytes(&self, bytes: u64) {
        self.left.fetch_min(bytes, Ordering::Relaxed);
    }

    /// Removes the limit on free space.
    pub(crate) fn remove_limit(&self) {
        self.left.store(PLENTY_BYTES, Ordering::Relaxed);
    }

    pub(crate) fn is_thin(&self) -> bool {
        self.thin
    }

    pub(crate) fn left_bytes(&self) -> u64 {
        if self.full.load(Ordering::Relaxed) {
            0
        } else {
            self.left.load(Ordering::Relaxed)
        }
    }

    pub(crate) fn volume(&self) -> Volume {
        Volume {
            free_bytes: self.left_bytes(),
            total_bytes: 2 * PLENTY_BYTES,
            is_read_only: false,
            writes_in_place: !self.thin,
            is_in_memory: false,
            is_remote: false,
        }
    }

    /// Uses up `bytes`, or returns `false` and uses nothing if they do not fit.
    pub(super) fn take(&self, bytes: u64) -> bool {
        let is_there = bytes <= self.left_bytes();
        if is_there && self.left.load(Ordering::Relaxed) < PLENTY_BYTES {
            self.left.fetch_sub(bytes, Ordering::Relaxed);
        }
        is_there
    }

    /// Charges a write of `len` bytes at `offset` to a file that has `held` bytes allocated.
    /// Returns how many bytes fit.
    pub(super) fn charge_write(&self, offset: u64, len: u64, held: u64) -> u64 {
        let new = (offset + len).saturating_sub(held.max(offset));
        if self.take(new) {
            return len;
        }
        let most = offset + (len - new) + self.left_bytes();
        let cut = (most - most % BLOCK).saturating_sub(offset);
        self.take(cut.saturating_sub(len - new));
        cut
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_simulated_disk_limits_file_growth_but_allows_overwrites() {
        let space = Space::default();
        assert_eq!(space.charge_write(0, 1 << 30, 0), 1 << 30);
        space.limit_free_bytes(10_000);
        assert_eq!(
            space.charge_write(0, 8192, 8192),
            8192,
            "an overwrite needs no space"
        );
        assert_eq!(
            (space.charge_write(4096, 8192, 8192), space.left_bytes()),
            (8192, 10_000 - 4096)
        );
        assert_eq!(
            space.charge_write(8192, 16_384, 12_288),
            8192,
            "a short write"
        );
        assert_eq!(space.charge_write(16_384, 4096, 16_384), 0);
        space.remove_limit();
        assert_eq!(space.charge_write(16_384, 4096, 16_384), 4096);
        space.set_full(true);
        assert!(
            space.charge_write(0, 4096, 4096) == 4096 && space.charge_write(4096, 1, 4096) == 0
        );
    }
}
