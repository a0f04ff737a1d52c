//! The contents of a log entry: a batch of commands, stamped with the leader's time.
//!
//! The encoding is protobuf, written by prost from the types below: fields are found by their tags, and byte
//! fields of a decoded batch are slices of the entry. Tags are frozen. Prost skips unknown ones, so what is
//! added belongs to a new version: see [`crate::versions`].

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
mod settings;
mod size;
mod subscription;
mod table;
mod topology;
mod transact;
mod user;
mod version;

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
pub use namespace::{IDEMPOTENCY_PREFIX, PutNamespace, Quotas, REFUSED_TOPIC_PREFIX};
pub use partition::{
    AvoidPartitions, Cargo, Definition, ExchangeRoute, Parcel, PartitionQueue, Relay,
    SubDefinition, SubjectRoute, TrimRelayed,
};
pub use producer::{CloseProducer, OpenProducer, Publish};
pub use queue::{CreateQueue, DeleteQueue, Purge, UpdateQueue};
pub use settings::{Compression, OnExhausted, OnFull, Order, QueueSettings, Retain, Settings};
pub use size::Measured;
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

/// One entry of the log. Read it with [`crate::versions::read`]: its messages may be stored behind it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// Which version it takes to read it. The first field, also in time to come: see
    /// [`crate::versions::of_entry`].
    #[prost(uint32, tag = "1")]
    pub format_version: u32,
    /// The leader's clock when it proposed the entry, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// Applied in this order; each one takes effect whole or not at all.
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
    /// A batch of the newest version that this program writes. A leader writes what is active.
    pub fn new(time_ms: u64, commands: Vec<Command>) -> Self {
        Self {
            format_version: crate::FORMAT_VERSION,
            time_ms,
            commands,
        }
    }

    /// The bytes of the entry. Done once, on the leader: network, log and apply share them.
    pub fn encode(&self) -> Bytes {
        prost::Message::encode_to_vec(self).into()
    }
}

/// See [`Op::Tick`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Tick {}

/// See [`Op::GiveNodeIds`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GiveNodeIds {
    /// The highest id among the members: the first ones got theirs before there was a log.
    #[prost(uint64, tag = "1")]
    pub above: u64,
    /// How many; with 0 only `above` is noted.
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// See [`Op::BeginEpoch`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BeginEpoch {
    /// Positions, tokens, versions of keys and ids of sessions are at least this from then on: above all that
    /// the lost part may have given out.
    #[prost(uint64, tag = "1")]
    pub numbers_from: u64,
}

/// See [`Op::RaiseVersion`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RaiseVersion {
    /// The version that is active from then on, if it is above the one that is.
    #[prost(uint32, tag = "1")]
    pub to: u32,
}
