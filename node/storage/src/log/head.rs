//! The head of the log: its metadata, such as the vote and the last, purged and committed ids. It
//! is written with every batch except the first of a new log. Little-endian:
//!
//! ```text
//!   0 magic "QHED" | 4 version u16 | 6 flags u16 (last, purged, committed, vote, vote committed)
//!   8 shard u32 | 12 zero
//!  16 last: term, node, index | 40 its checksum
//!  48 purged: term, node, index | 72 its checksum
//!  80 committed: term, node, index | 104 vote: term, node
//! 120 start u64: the index of the first record | 128 xxh3-64 of bytes 0..128
//! ```

use twox_hash::XxHash3_64;

use super::types::{LogId, ShardId, Vote};
use crate::error::Error;

/// The format version of the log metadata that this build writes, and the newest that it reads.
pub const VERSION: u16 = 1;
const MAGIC: &[u8; 4] = b"QHED";
pub(crate) const BYTES: usize = 136;
const CHECKSUMMED_BYTES: usize = 128;

/// The persisted metadata of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Head {
    /// The last record, or the last purged one if the log is empty.
    pub last: Option<LogId>,
    /// The checksum of `last`.
    pub last_sum: u64,
    pub purged: Option<LogId>,
    /// The checksum of the last purged record. The first remaining record links to it in its
    /// header.
    pub purged_sum: u64,
    pub committed: Option<LogId>,
    pub vote: Option<Vote>,
    /// The index of the first record, if there are records.
    pub start: u64,
}

impl Head {
    /// The index that the next record must have; `None` if the log is new and may start at any
    /// index.
    pub fn next(&self) -> Option<u64> {
        self.last.map(|id| id.index + 1)
    }

    /// Whether the log has any record after the purged ones.
    pub fn has_records(&self) -> bool {
        self.last.is_some() && self.last.map(|id| id.index) != self.purged.map(|id| id.index)
    }

    /// Whether this is the metadata of a log that never stored anything, not even a vote.
    pub fn is_blank(&self) -> bool {
        *self == Head::default()
    }

    pub fn encode(&self, shard: ShardId) -> [u8; BYTES] {
        let mut row = [0; BYTES];
        row[..4].copy_from_slice(MAGIC);
        row[4..6].copy_from_slice(&VERSION.to_le_bytes());
        let vote = self.vote.unwrap_or_default();
        let flags = u16::from(self.last.is_some())
            | u16::from(self.purged.is_some()) << 1
            | u16::from(self.committed.is_some()) << 2
            | u16::from(self.vote.is_some()) << 3
            | u16::from(vote.committed) << 4;
        row[6..8].copy_from_slice(&flags.to_le_bytes());
        row[8..12].copy_from_slice(&shard.to_le_bytes());
        let words = id_words(self.last)
            .into_iter()
            .chain([self.last_sum])
            .chain(id_words(self.purged))
            .chain([self.purged_sum])
            .chain(id_words(self.committed))
            .chain([vote.term, vote.node, self.start]);
        let (slots, _) = row[16..CHECKSUMMED_BYTES].as_chunks_mut();
        for (slot, word) in slots.iter_mut().zip(words) {
            *slot = word.to_le_bytes();
        }
        let sum = XxHash3_64::oneshot(&row[..CHECKSUMMED_BYTES]);
        row[CHECKSUMMED_BYTES..].copy_from_slice(&sum.to_le_bytes());
        row
    }

    /// Decodes the log metadata in `row`, and the shard that it belongs to.
    pub fn read(row: &[u8; BYTES]) -> Result<(ShardId, Head), Error> {
        let shard = u32::from_le_bytes([row[8], row[9], row[10], row[11]]);
        Ok((shard, Head::decode(shard, row)?))
    }

    pub fn decode(shard: ShardId, row: &[u8]) -> Result<Head, Error> {
        let place = || format!("the log metadata of shard {shard}");
        let bad = |what: &str| Error::corrupt(place(), what);
        let Some((row, sum)) = row.split_last_chunk::<8>() else {
            return Err(bad("it is too short"));
        };
        if row.len() < 12 || &row[..4] != MAGIC || XxHash3_64::oneshot(row).to_le_bytes() != *sum {
            return Err(bad("checksum mismatch"));
        }
        let version = u16::from_le_bytes([row[4], row[5]]);
        if version > VERSION {
            return Err(Error::NewerFormat {
                what: place(),
                found: version,
                supported: VERSION,
            });
        }
        if row.len() + 8 != BYTES || row[8..12] != shard.to_le_bytes() {
            return Err(bad("it belongs to another shard"));
        }
        let flags = u16::from_le_bytes([row[6], row[7]]);
        let word = |i: usize| {
            row[16 + i * 8..24 + i * 8]
                .iter()
                .rev()
                .fold(0u64, |n, b| n << 8 | u64::from(*b))
        };
        let id = |i: usize| LogId {
            term: word(i),
            node: word(i + 1),
            index: word(i + 2),
        };
        let has = |bit: u16| flags & 1 << bit != 0;
        Ok(Head {
            last: has(0).then(|| id(0)),
            last_sum: word(3),
            purged: has(1).then(|| id(4)),
            purged_sum: word(7),
            committed: has(2).then(|| id(8)),
            vote: has(3).then(|| Vote {
                term: word(11),
                node: word(12),
                committed: has(4),
            }),
            start: word(13),
        })
    }
}

fn id_words(id: Option<LogId>) -> [u64; 3] {
    id.map_or([0; 3], |id| [id.term, id.node, id.index])
}
