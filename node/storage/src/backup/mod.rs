//! A backup: the rows of a shard after one entry, as a stream of bytes. Numbers are little-endian.
//!
//! ```text
//! "quorate backup\n" | head | chunk … | end
//! each of them:  kind u8 | length u32 | that many bytes
//! head (1)       what it is a backup of: see `head.rs`
//! chunk (2)      rows in key order, as a snapshot has them
//! end (3)        xxh3-128 of all bytes before this frame
//! ```
//!
//! Two sums guard it. The one at the end covers the bytes. The digest in the head covers the rows: the
//! machine kept it up entry by entry, so it also notices a row that the disk lost before the backup was made.

mod frame;
mod head;
mod read;
mod write;

#[cfg(test)]
mod tests;

pub use head::Head;
pub use read::{Reader, Summary};
pub use write::Backup;
