//! Measures the heap usage of the simulator process.

/// Bytes in use in the whole process: nodes, clients, and the simulated disks.
pub(crate) fn heap_bytes() -> u64 {
    // Safety: `mallinfo2` has no preconditions.
    let heap = unsafe { libc::mallinfo2() };
    (heap.uordblks + heap.hblkhd) as u64
}
