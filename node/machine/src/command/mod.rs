//! The contents of a log entry: a batch of commands, stamped with the leader's time.
//!
//! The encoding is protobuf, written by prost from the types below: fields are found by their tags,
//! and byte fields of a decoded batch are slices of the entry. Tags are frozen. Prost skips unknown
//! tags, so any new field needs a new format version: see [`crate::versions`].

use bytes::Bytes;

mod access;
mod act;
mod bodies;
mod catalogue;
mod consumer;
mod declare;
mod forward;
mod join;
mod log;
mod message;
mod namespace;
mod partition;
mod producer;
mod queue;
mod rule;
mod settings;
mod size;
mod split;
mod subscription;
mod table;
mod topology;
mod transact;
mod user;
mod version;
mod workflow;

pub use access::Access;
pub use act::{Act, Actor, RecordAudit, Recorded};
pub(crate) use bodies::Bodies;
pub use catalogue::{
    ClosePlacement, Floor, HeirCopy, Layout, NodeEntry, PlaceNamespace, Placement, PutLayout,
    ShardEntry, SyncCatalogue, UserCopy,
};
pub use consumer::{Attach, Away, Credit, Detach, Outcome, Settle, SettleRange};
pub use forward::{Forward, ForwardOn};
pub use join::{Join, JoinKind, JoinOutcome};
pub use log::{
    Append, Compaction, CreateLog, LogConfig, LogSettings, Mark, Marker, Sequence, TrimLog,
    UNLIMITED_COUNT, UpdateLog,
};
pub use message::{Action, Reschedule, Selector, Unpark};
pub use namespace::{
    IDEMPOTENCY_PREFIX, PutNamespace, Quotas, REFUSED_TOPIC_PREFIX, SCHEMA_STATE_KEY,
};
pub use partition::{
    AvoidPartitions, Cargo, Definition, ExchangeRoute, Parcel, PartitionQueue, Relay,
    SubDefinition, SubjectRoute, TrimRelayed,
};
pub use producer::{CloseProducer, OpenProducer, Publish};
pub use queue::{CreateQueue, DeleteQueue, Purge, UpdateQueue};
pub use rule::{PREFIX_RULE, Validated};
pub use settings::{Compression, OnExhausted, OnFull, Order, QueueSettings, Retain, Settings};
pub use size::Measured;
pub use split::{EndSplit, Import, ImportedRow, Split, SplitOutcome, SplitState};
pub use subscription::{
    CreateSub, DeleteSub, Filter, Pause, Seek, SetSubOptions, Start, StartKind, SubOptions,
    UpdateSub,
};
pub use table::{Ask, Command, Op};
pub use topology::{
    Bind, Binding, DeadLetter, DeclareExchange, DeclareQueue, Exchange, ExchangeKind, HeaderRule,
    Label, QueueOptions, ReadyLimit, RemoveExchange, RemoveQueue, RenewQueue, Role, Tolerance,
};
pub use transact::{
    Cancel, Condition, LeaseRange, PublishTo, Put, QuotaUse, Report, Require, RequireLengthBelow,
    RequireTail, RequireVersion, SCHEDULE_PREFIX, SettleLease, TakeParked, Transact,
};
pub use user::{ApiToken, Caller, Grant, Permission, PutUser, Resource, Scram, Subject, User};
pub use workflow::{Address, AddressKind, Entry, EntryKind, Record, RunRef, StepOutcome, Then};

/// One Raft entry: a batch of commands. Decode it with [`crate::versions::read`], since the
/// commands' message bytes may be stored after them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// The format version needed to read the entry. This must always be the first field: see
    /// [`crate::versions::of_entry`].
    #[prost(uint32, tag = "1")]
    pub format_version: u32,
    /// The leader's clock when it proposed the entry, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// The commands, applied in order. Each one is atomic.
    #[prost(message, repeated, tag = "3")]
    pub commands: Vec<Command>,
}

impl From<Op> for Command {
    fn from(op: Op) -> Self {
        Self {
            op: Some(op),
            caller: None,
            by: None,
        }
    }
}

impl Batch {
    /// A batch in the newest version that this program can write. A leader uses the active version
    /// instead.
    pub fn new(time_ms: u64, commands: Vec<Command>) -> Self {
        Self {
            format_version: crate::FORMAT_VERSION,
            time_ms,
            commands,
        }
    }

    /// Encodes the batch as a Raft entry. The leader does this once, and replication, the log and
    /// the state machine share the bytes.
    pub fn encode(&self) -> Bytes {
        prost::Message::encode_to_vec(self).into()
    }
}

/// Advances time, which expires leases and runs other timers. See [`Op::Tick`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Tick {}

/// Allocates node ids for new members. See [`Op::GiveNodeIds`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GiveNodeIds {
    /// The highest node id among the current members. New ids start above it. The state machine
    /// cannot know this id, because the founding members got their ids before the log existed.
    #[prost(uint64, tag = "1")]
    pub above: u64,
    /// How many node ids to allocate. With 0, the command only records `above`.
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// After a data loss, skips the positions, tokens and ids that the lost log may have issued. See
/// [`Op::BeginEpoch`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BeginEpoch {
    /// The new minimum for positions, tokens, key versions and session ids. It is above any number
    /// that the lost history may have issued.
    #[prost(uint64, tag = "1")]
    pub numbers_from: u64,
}

/// Raises the cluster's active format version. See [`Op::RaiseVersion`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RaiseVersion {
    /// The new active version. Ignored unless it is higher than the current one.
    #[prost(uint32, tag = "1")]
    pub to: u32,
    /// Only in a new cluster's first Raft entry: how many voters shard 0 should have
    /// ([`Layout::voters`]). Since version 7.
    #[prost(uint32, tag = "2")]
    pub voters: u32,
}
