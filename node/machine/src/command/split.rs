//! Shard splits: the records and commands with which a shard hands some of its namespaces to a new
//! shard.

use bytes::Bytes;

use super::Placement;

/// The cluster's latest shard split, which moves namespaces to a new shard, as the catalogue
/// records it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Split {
    /// The shard that gives up the namespaces.
    #[prost(uint32, tag = "1")]
    pub source: u32,
    /// The new shard. Its id also identifies the split.
    #[prost(uint32, tag = "2")]
    pub target: u32,
    /// The namespaces that move to the new shard, each with its placement after the split.
    #[prost(message, repeated, tag = "3")]
    pub placements: Vec<Placement>,
    /// The split's progress; a `SplitState`.
    #[prost(enumeration = "SplitState", tag = "4")]
    pub state: i32,
    /// Why the split is being cancelled or has failed.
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
    /// The new shard's Raft group is forming.
    Forming = 0,
    /// The source shard sends the namespaces' rows to the target shard.
    Copying = 1,
    /// The source shard is asked to abort the split. The request has no effect if that shard has
    /// already handed over the namespaces.
    Cancelling = 2,
    /// The catalogue now places the namespaces in the target shard.
    Done = 3,
    /// The source shard has aborted the split, and the target shard is deleted.
    Failed = 4,
}

impl Split {
    /// Whether the split is still under way: the catalogue has not recorded its outcome yet.
    pub fn is_open(&self) -> bool {
        !matches!(self.state(), SplitState::Done | SplitState::Failed)
    }

    /// The names of the namespaces that the split moves.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.placements.iter().map(|it| it.name.as_str())
    }
}

/// During a shard split, stores rows copied from the source shard in the target shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Import {
    /// Identifies the source shard's leader, which sent these rows. Only the sender knows which
    /// rows have changed since they were sent, so another leader cannot continue the import.
    #[prost(uint64, tag = "1")]
    pub sender: u64,
    /// The import's sequence number, from 0. A repeated number is skipped, and a gap is refused.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The source shard's replicated time.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// The source shard's id counters, encoded as it stores them.
    #[prost(bytes = "bytes", tag = "4")]
    pub counters: Bytes,
    /// The rows to write or delete.
    #[prost(message, repeated, tag = "5")]
    pub rows: Vec<ImportedRow>,
}

/// A row of an [`Import`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportedRow {
    /// The row's key in the state store.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The row's value. Absent if the row is to be deleted.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// Ends a split in its source shard, which either hands over the namespaces or aborts. This is the
/// split's only commit point.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EndSplit {
    /// The outcome that the source shard stores.
    #[prost(message, required, tag = "1")]
    pub outcome: SplitOutcome,
    /// The digest of the state that the target shard has copied. Set only when the namespaces are
    /// handed over, and the command must then be alone in its Raft entry.
    #[prost(bytes = "bytes", tag = "2")]
    pub digest: Bytes,
}

/// How a shard's latest split has ended. The source shard stores this in its state.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitOutcome {
    /// The id of the new shard, which also identifies the split. See [`Split::target`].
    #[prost(uint32, tag = "1")]
    pub target: u32,
    /// How many [`Import`] commands copied the namespaces to the new shard. 0 means that the split
    /// was aborted.
    #[prost(uint64, tag = "2")]
    pub imports: u64,
    /// Why the split was aborted.
    #[prost(string, tag = "3")]
    pub reason: String,
}
