//! Aligned buffers for direct I/O.

use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut, Range};

use memmap2::MmapMut;

/// The size of a huge page on x86-64, and on AArch64 with 4 KiB pages.
const HUGE_BYTES: usize = 2 << 20;
/// Buffers up to this size use ordinary pages.
const SMALL_BYTES: usize = 64 << 10;

/// A page-aligned buffer. A large buffer uses huge pages if available, so that the disk reads it as
/// contiguous memory instead of as scattered 4 KiB pages. Huge pages doubled a virtual disk's
/// throughput (ADR 13).
pub(crate) struct Pages {
    map: MmapMut,
    used: Range<usize>,
}

impl Pages {
    /// Allocates at least `bytes` zeroed bytes. Aborts if out of memory, like any other allocation.
    pub fn new(bytes: usize) -> Pages {
        let map = |len| {
            MmapMut::map_anon(len).unwrap_or_else(|_| handle_alloc_error(Layout::new::<Pages>()))
        };
        if bytes <= SMALL_BYTES {
            return Pages {
                map: map(SMALL_BYTES),
                used: 0..SMALL_BYTES,
            };
        }
        let bytes = bytes.next_multiple_of(HUGE_BYTES);
        let map = map(bytes + HUGE_BYTES);
        #[cfg(target_os = "linux")]
        let _ = map.advise(memmap2::Advice::HugePage); // ordinary pages work, too
        let start = map.as_ptr().align_offset(HUGE_BYTES);
        Pages {
            map,
            used: start..start + bytes,
        }
    }
}

impl Default for Pages {
    fn default() -> Self {
        Pages::new(0)
    }
}

impl Deref for Pages {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.map[self.used.clone()]
    }
}

impl DerefMut for Pages {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.map[self.used.clone()]
    }
}
