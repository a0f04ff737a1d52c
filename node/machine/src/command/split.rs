//! The records and commands with which a shard hands some of its namespaces to a new one.

use bytes::Bytes;

use super::Placement;

/// The cluster's latest split, as the catalogue records it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Split {
    /// The shard that gives up the namespaces.
    #[prost(uint32, tag = "1")]
    pub source: u32,
    /// The new shard. Its id also identifies the split.
    #[prost(uint32, tag = "2")]
    pub target: u32,
    /// The moving namespaces, with the placements that they have afterwards.
    #[prost(message, repeated, tag = "3")]
    pub placements: Vec<Placement>,
    /// How far it has got.
    #[prost(enumeration = "SplitState", tag = "4")]
    pub state: i32,
    /// Why it is cancelled or has failed.
    #[prost(string, tag = "5")]
    pub reason: String,
    /// The size of the namespaces when the split began.
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
}

/// The progress of a [`Split`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum SplitState {
    /// The target's Raft group is forming.
    Forming = 0,
    /// The source sends its rows to the target.
    Copying = 1,
    /// The source is asked to abort. It may have released the namespaces already.
    Cancelling = 2,
    /// The namespaces are placed in the target.
    Done = 3,
    /// The source has aborted, and the target is deleted.
    Failed = 4,
}

impl Split {
    /// Whether the catalogue has yet to record its outcome.
    pub fn is_open(&self) -> bool {
        !matches!(self.state(), SplitState::Done | SplitState::Failed)
    }

    /// The names of the moving namespaces.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.placements.iter().map(|it| it.name.as_str())
    }
}

/// Stores rows of the source in the target of a split.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Import {
    /// Identifies the sender. Only that leader knows which rows have changed since it sent them.
    #[prost(uint64, tag = "1")]
    pub sender: u64,
    /// Counts from 0. A repeat is skipped, and a gap is refused.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The source's replicated time.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// The source's row of id counters.
    #[prost(bytes = "bytes", tag = "4")]
    pub counters: Bytes,
    /// The rows to write or delete.
    #[prost(message, repeated, tag = "5")]
    pub rows: Vec<ImportedRow>,
}

/// A row of an [`Import`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportedRow {
    /// Its key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Absent if the row is deleted.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// Releases the namespaces of a split, or aborts it. This is the split's only commit point.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EndSplit {
    /// What the source records.
    #[prost(message, required, tag = "1")]
    pub outcome: SplitOutcome,
    /// For a release: the digest of the state that the target has copied. The command must be alone
    /// in its entry.
    #[prost(bytes = "bytes", tag = "2")]
    pub digest: Bytes,
}

/// How a shard's latest split has ended. Stored as a row of the source.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitOutcome {
    /// See [`Split::target`].
    #[prost(uint32, tag = "1")]
    pub target: u32,
    /// The number of [`Import`] commands that make up the copy; 0 if the split was aborted.
    #[prost(uint64, tag = "2")]
    pub imports: u64,
    /// Why it was aborted.
    #[prost(string, tag = "3")]
    pub reason: String,
}
