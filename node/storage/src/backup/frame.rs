//! The framing of a backup stream.

/// The first bytes of each section.
pub(crate) const MAGIC: &[u8] = b"quorate backup\n";
/// The size of a frame's kind and length fields.
pub(crate) const HEADER_BYTES: usize = 5;
/// The frame size limit, which bounds a reader's memory. Even a chunk that holds the largest
/// possible row fits in one frame.
pub(crate) const BYTES_MAX: usize = 2 * quorate_machine::limits::ENTRY_BYTES_MAX;

pub(crate) const HEAD: u8 = 1;
pub(crate) const CHUNK: u8 = 2;
pub(crate) const END: u8 = 3;

pub(crate) fn encode(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind][..], &(payload.len() as u32).to_le_bytes(), payload].concat()
}
