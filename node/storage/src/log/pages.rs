//! Aligned buffers for direct I/O.

use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut, Range};

use memmap2::MmapMut;

/// A huge page of x86-64, and of AArch64 with pages of 4 KiB.
const HUGE_BYTES: usize = 2 << 20;
/// Up to this length a buffer has ordinary pages.
const SMALL_BYTES: usize = 64 << 10;

/// A buffer that begins at a page. A long one has huge pages where the system offers them: the disk then gets
/// one piece of memory instead of one for each 4 KiB, which doubled the rate of a virtual disk (ADR 13).
pub(crate) struct Pages {
    map: MmapMut,
    used: Range<usize>,
}

impl Pages {
    /// At least so many zeros. Without memory the process ends, as with any other allocation.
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
