//! The backup format: a shard's rows as of one log entry, as a byte stream. Numbers are
//! little-endian.
//!
//! ```text
//! "quorate backup\n" | head | chunk … | end
//! each frame:    kind u8 | length u32 | payload
//! head (1)       backup metadata: see `head.rs`
//! chunk (2)      rows in key order, in snapshot format
//! end (3)        xxh3-128 of all bytes before this frame
//! ```
//!
//! A cluster with data shards writes one such section per shard. The section of shard 0 comes last,
//! and ends the backup.
//!
//! Two checksums protect each section. The end frame has a checksum of the section's bytes, and the
//! head frame has a digest of the rows. The state machine updates that digest with each entry, so
//! the digest also reveals rows that the disk lost before the backup was taken.

pub(crate) mod frame;
mod head;
mod read;
mod write;

#[cfg(test)]
mod tests;

pub use head::Head;
pub use read::{Piece, Reader, Summary};
pub use write::Backup;
