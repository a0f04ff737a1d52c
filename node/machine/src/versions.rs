//! Format versions: the entries and rows that a build can read, and the version that the cluster
//! writes.
//!
//! A version covers everything in an entry or a row: operations, fields, enum values and their
//! meaning. Prost silently drops unknown fields, so every entry states the version needed to read
//! it. A build that does not support that version stops at the entry, because continuing would make
//! its state diverge.
//!
//! The *active* version is a row of the state. A leader writes entries of that version or an
//! earlier one. A command raises it once every member supports the next version
//! ([`crate::command::RaiseVersion`]). Any addition to the commands belongs to a new version.
//! `tests/golden/` lists the fields of each version, and a new field may be proposed only when its
//! version is active (`Replica::active_version`). An entry keeps the meaning of its own version,
//! whichever is active when it is applied.

use std::fmt;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::FORMAT_VERSION;
use crate::command::{Batch, Bodies, Op};
use crate::store::{Read, StoreError};
use crate::tables::{key, row};

/// The oldest format version. It is active until the first `RaiseVersion`.
pub const FIRST: u32 = 1;
/// Format version 2 records the users who own forward rules, routes and schedules. It also adds
/// audit records of schedules, and user names of any printable characters. A forwarded copy keeps
/// its publisher's `forwarded-…` headers. Loop detection trusts those headers only if the message
/// was really forwarded.
pub const OWNERS: u32 = 2;

/// Format version 3 combines the writes of a Raft entry's commands: acknowledgements are applied as
/// ranges, publishes to a queue are stored as one batch, and transaction receipts share pages.
/// Leasing a message no longer rewrites its key's ordering state.
pub const BATCHED: u32 = 3;

/// Format version 4 stores the per-key state of subscriptions with order `key` in shared pages. The
/// publishes of a Raft entry look their queue up only once.
pub const PAGED_LANES: u32 = 4;
/// Format version 5 adds exchanges, queue options, consumer roles, wider queue names, priorities
/// above 9, and the flag that marks a redelivery.
pub const EXCHANGES: u32 = 5;
/// Format version 6 no longer drops dead letters and other copies that their target cannot accept.
/// They wait in an outbox at their source. Bindings and dead-letter exchanges have several owners,
/// and a deleted owner is succeeded by the user who deleted it. A large fan-out takes several Raft
/// entries and stores a large body once. Exchanges and bindings count against the byte quota. Adds
/// limits on ready messages, single active consumers, consumer priorities, delaying exchanges,
/// quotas for KV keys, the catalogue of shards, partitioned queues, and compression.
pub const OUTBOXES: u32 = 6;
/// Format version 7 adds workflows, and makes fan-ins and events parts of a transaction. Partition
/// 0 passes relayed messages on without waiting for their target partitions. It also recognizes a
/// repeated relay after the queue is deleted. Messages without a key avoid partitions that are down
/// or full. A publish is refused if it would miss a queue because the owner of a binding or route
/// lacks permission. A log queue's size is counted in compressed bytes, and compaction skips its
/// newest records. Producer state and failure reasons count against the byte quota.
pub const JOINS: u32 = 7;

/// The versions of entries and rows that a build reads and writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The oldest version that the build reads.
    pub reads_from: u32,
    /// The newest version that the build reads.
    pub reads_to: u32,
    /// The newest version that the build writes.
    pub writes: u32,
}

impl Versions {
    /// The versions of this build.
    pub const OWN: Self = Self {
        reads_from: FIRST,
        reads_to: FORMAT_VERSION,
        writes: FORMAT_VERSION,
    };

    /// Whether the build can read `version`.
    pub fn read(&self, version: u32) -> bool {
        (self.reads_from..=self.reads_to).contains(&version)
    }

    /// The format version that this build writes as leader while the cluster's active version is
    /// `active`.
    pub fn write(&self, active: u32) -> u32 {
        self.writes.min(active)
    }

    /// The range of versions that the build reads, such as `1-5`.
    pub fn range(&self) -> String {
        format!("{}-{}", self.reads_from, self.reads_to)
    }

    /// The highest version that the build both reads and writes.
    pub fn highest(&self) -> u32 {
        self.reads_to.min(self.writes)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reads_from == self.reads_to {
            true => write!(f, "version {}", self.reads_to),
            false => write!(f, "versions {} to {}", self.reads_from, self.reads_to),
        }
    }
}

/// Why a build cannot read an entry. The entry may still be valid, and other nodes may have applied
/// it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// The entry has an unsupported version.
    #[error("it has format version {found}, but this build supports {reads}")]
    Version {
        /// The format version of the Raft entry.
        found: u32,
        /// The format versions that this build supports.
        reads: Versions,
    },
    /// The entry raises the cluster to a version that this build cannot read.
    #[error("it raises the cluster to format version {to}, but this build supports {reads}")]
    Raised {
        /// The format version that the entry makes active.
        to: u32,
        /// The format versions that this build supports.
        reads: Versions,
    },
    /// The entry is not a batch of commands.
    #[error("it cannot be decoded: {0}")]
    Undecodable(String),
    /// A command has no operation that this build knows.
    #[error("its command {nth} has no operation known to this build")]
    UnknownOp {
        /// The command's index, from 0.
        nth: usize,
    },
    /// The Raft entry has a field that this build does not know.
    #[error("it has {bytes} bytes of fields unknown to this build")]
    UnknownFields {
        /// The total size of the unknown fields.
        bytes: usize,
    },
}

/// Why an entry was not applied.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApplyError {
    /// The store failed and holds a part of the entry. It must not be used again.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// This build cannot read the entry. Nothing was changed, and no later entry may be applied.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// Reads an entry's format version from its first bytes, if they can be decoded.
pub fn of_entry(mut entry: &[u8]) -> Option<u32> {
    let (tag, wire_type) = decode_key(&mut entry).ok()?;
    if (tag, wire_type) != (1, WireType::Varint) {
        return None;
    }
    u32::try_from(decode_varint(&mut entry).ok()?).ok()
}

/// The active version of a state. Fails if the store does.
pub fn active(store: &impl Read) -> Result<u32, StoreError> {
    Ok(row::get_u32(store, &key::version())?.unwrap_or(FIRST))
}

/// Decodes a whole entry, and decompresses its messages.
///
/// # Errors
/// A build that supports `versions` cannot read the entry.
pub fn read(versions: Versions, entry: &Bytes) -> Result<Batch, Unreadable> {
    let mut batch = read_stored(versions, entry)?;
    for part in batch
        .commands
        .iter_mut()
        .filter_map(|command| command.op.as_mut())
        .flat_map(Op::batches)
    {
        let plain = crate::compression::decompress(part.messages);
        *part.messages = plain.map_err(|error| Unreadable::Undecodable(error.0))?;
    }
    Ok(batch)
}

/// Decodes a Raft entry without decompressing its messages.
pub(crate) fn read_stored(versions: Versions, entry: &Bytes) -> Result<Batch, Unreadable> {
    // Check the version first: in another version, no other field can be trusted.
    if let Some(found) = of_entry(entry).filter(|version| !versions.read(*version)) {
        return Err(Unreadable::Version {
            found,
            reads: versions,
        });
    }
    // Cloning `Bytes` shares the buffer, so the decoded message bodies are slices of the Raft
    // entry.
    let mut batch = Batch {
        commands: Vec::with_capacity(estimate_command_count(entry)),
        ..Batch::default()
    };
    batch
        .merge(entry.clone())
        .map_err(|error| Unreadable::Undecodable(error.to_string()))?;
    let found = batch.format_version;
    if !versions.read(found) {
        return Err(Unreadable::Version {
            found,
            reads: versions,
        });
    }
    for (nth, command) in batch.commands.iter().enumerate() {
        match &command.op {
            None => return Err(Unreadable::UnknownOp { nth }),
            Some(Op::RaiseVersion(raise)) if raise.to > versions.reads_to => {
                return Err(Unreadable::Raised {
                    to: raise.to,
                    reads: versions,
                });
            }
            Some(_) => {}
        }
    }
    // If prost dropped unknown fields, the batch re-encodes shorter than the entry. Comparing
    // lengths is reliable: this same code writes the entries, and it has only one encoding for each
    // batch.
    let bodies = if found >= BATCHED {
        Bodies::of(entry)?
    } else {
        Bodies::default()
    };
    match entry
        .len()
        .checked_sub(batch.encoded_len() + bodies.encoded_len())
    {
        Some(0) => bodies.restore(batch),
        Some(bytes) => Err(Unreadable::UnknownFields { bytes }),
        None => Err(Unreadable::Undecodable(
            "its encoding is not canonical".into(),
        )),
    }
}

/// Estimates the number of commands in an entry, to preallocate the list of commands. Growing that
/// list is expensive, because each command is large.
fn estimate_command_count(mut entry: &[u8]) -> usize {
    let skip = || {
        let (tag, wire_type) = decode_key(&mut entry).ok()?;
        skip_field(wire_type, tag, &mut entry, DecodeContext::default()).ok()
    };
    std::iter::from_fn(skip).take(1024).count()
}
