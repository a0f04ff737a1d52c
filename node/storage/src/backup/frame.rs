//! The framing of a backup stream.

/// The first bytes.
pub(crate) const MAGIC: &[u8] = b"quorate backup\n";
/// Kind and length.
pub(crate) const HEADER_BYTES: usize = 5;
/// More than a chunk with the longest row, and the bound on a reader's memory.
pub(crate) const BYTES_MAX: usize = 2 * quorate_machine::limits::ENTRY_BYTES_MAX;

pub(crate) const HEAD: u8 = 1;
pub(crate) const CHUNK: u8 = 2;
pub(crate) const END: u8 = 3;

pub(crate) fn encode(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind][..], &(payload.len() as u32).to_le_bytes(), payload].concat()
}
