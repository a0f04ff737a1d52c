//! The header frame of a backup. Little-endian:
//!
//! ```text
//!  0 format u16 | 2 cluster id | 18 shard u32 | 22 term | 30 node | 38 index | 46 time u64 | 54 version u32
//! 58 digest | 74 state bytes u64 | 82 version of the program | xxh3-64 of all before
//! ```

use bytes::{Buf as _, BufMut as _};
use twox_hash::XxHash3_64;

use crate::error::Error;
use crate::log::LogId;

const FORMAT: u16 = 1;
const FIXED: usize = 82;

/// A backup's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The cluster.
    pub cluster_id: [u8; 16],
    /// The shard.
    pub shard: u32,
    /// The last entry whose effects the backup includes.
    pub last: LogId,
    /// Replicated time at the entry `last`, in milliseconds since 1970.
    pub time_ms: u64,
    /// The shard's active format version. A build must support it to restore the backup.
    pub version: u32,
    /// The digest of the rows.
    pub digest: [u8; 16],
    /// The approximate disk space that the rows need, in bytes.
    pub state_bytes: u64,
    /// The version of the build that created the backup.
    pub program: String,
}

impl Head {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u16_le(FORMAT);
        out.put_slice(&self.cluster_id);
        out.put_u32_le(self.shard);
        for word in [
            self.last.term,
            self.last.node,
            self.last.index,
            self.time_ms,
        ] {
            out.put_u64_le(word);
        }
        out.put_u32_le(self.version);
        out.put_slice(&self.digest);
        out.put_u64_le(self.state_bytes);
        out.put_slice(self.program.as_bytes());
        out.put_u64_le(XxHash3_64::oneshot(&out));
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Head, Error> {
        let damaged = || Error::bad_backup("its header is corrupt");
        let (mut rest, sum) = bytes.split_last_chunk::<8>().ok_or_else(damaged)?;
        if rest.len() < FIXED || XxHash3_64::oneshot(rest).to_le_bytes() != *sum {
            return Err(damaged());
        }
        let found = rest.get_u16_le();
        if found > FORMAT {
            return Err(Error::NewerFormat {
                what: "the backup".into(),
                found,
                supported: FORMAT,
            });
        }
        Ok(Head {
            cluster_id: rest.get_u128().to_be_bytes(),
            shard: rest.get_u32_le(),
            last: LogId {
                term: rest.get_u64_le(),
                node: rest.get_u64_le(),
                index: rest.get_u64_le(),
            },
            time_ms: rest.get_u64_le(),
            version: rest.get_u32_le(),
            digest: rest.get_u128().to_be_bytes(),
            state_bytes: rest.get_u64_le(),
            program: String::from_utf8_lossy(rest).into_owned(),
        })
    }
}
