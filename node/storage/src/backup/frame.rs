//! The framing of a backup stream.

/// The first bytes.
pub(super) const MAGIC: &[u8] = b"quorate backup\n";
/// Kind and length.
pub(super) const HEADER_BYTES: usize = 5;
/// More than a chunk with the longest row, and the bound on a reader's memory.
pub(super) const BYTES_MAX: usize = 2 * quorate_machine::limits::ENTRY_BYTES_MAX;

pub(super) const HEAD: u8 = 1;
pub(super) const CHUNK: u8 = 2;
pub(super) const END: u8 = 3;

pub(super) fn encode(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind][..], &(payload.len() as u32).to_le_bytes(), payload].concat()
}
