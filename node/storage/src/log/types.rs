//! The basic types of the log.

use bytes::Bytes;

/// A shard: one Raft group.
pub type ShardId = u32;

/// Identifies a record by its leader and its index. Sorts in Raft's log order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogId {
    /// The leader's term.
    pub term: u64,
    /// The leader's node id.
    pub node: u64,
    /// The index in the shard's log.
    pub index: u64,
}

/// What a record holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Nothing: a new leader's first record.
    Blank = 0,
    /// Commands for the machine.
    Commands = 1,
    /// A membership change.
    Membership = 2,
}

impl Kind {
    pub(super) fn from_byte(byte: u8) -> Option<Kind> {
        [Kind::Blank, Kind::Commands, Kind::Membership]
            .into_iter()
            .find(|k| *k as u8 == byte)
    }
}

/// A log entry. The payload is shared by reference, never copied in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Its log id.
    pub id: LogId,
    /// What it holds.
    pub kind: Kind,
    /// The record's contents, which the log does not interpret. Less than 4 GiB.
    pub payload: Bytes,
}

/// Whom the node voted for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Vote {
    /// The term voted in.
    pub term: u64,
    /// The node voted for.
    pub node: u64,
    /// Whether a majority granted it.
    pub committed: bool,
}

/// Whether data of the shard `owner` may be ignored in the log of `shard`. Older releases could
/// write data of shard 0 into a data shard's log. That happened when a node was started with the
/// shard's subdirectory as its data directory.
pub(crate) fn is_stray(owner: ShardId, shard: ShardId) -> bool {
    owner == 0 && shard != 0
}
