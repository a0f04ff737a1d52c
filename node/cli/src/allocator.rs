//! The global allocator: mimalloc for small objects, the system's for buffers
//! (docs/adr/018-allocator.md).

use std::alloc::{GlobalAlloc, Layout, System};

use mimalloc::MiMalloc;

const SMALL_BYTES_MAX: usize = 8 * 1024;

#[global_allocator]
static ALLOCATOR: BySize = BySize;

struct BySize;

fn is_small(bytes: usize) -> bool {
    bytes <= SMALL_BYTES_MAX
}

// SAFETY: callers pass a block with the layout that it was allocated with, so its size always
// selects the allocator that owns it. Both allocators have the same contract as this one.
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe {
            if is_small(layout.size()) {
                MiMalloc.alloc(layout)
            } else {
                System.alloc(layout)
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe {
            if is_small(layout.size()) {
                MiMalloc.alloc_zeroed(layout)
            } else {
                System.alloc_zeroed(layout)
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe {
            if is_small(layout.size()) {
                MiMalloc.dealloc(block, layout)
            } else {
                System.dealloc(block, layout)
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        match (is_small(layout.size()), is_small(bytes)) {
            (true, true) => unsafe { MiMalloc.realloc(block, layout, bytes) },
            (false, false) => unsafe { System.realloc(block, layout, bytes) },
            // SAFETY: the caller guarantees that the new size forms a layout with the old
            // alignment.
            _ => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(bytes));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reallocation_across_allocators_preserves_contents() {
        let mut block = vec![7_u8; SMALL_BYTES_MAX];
        block.reserve_exact(1);
        assert!(block.iter().all(|byte| *byte == 7));
        block.truncate(100);
        block.shrink_to_fit();
        assert_eq!(block, [7; 100]);
    }
}
