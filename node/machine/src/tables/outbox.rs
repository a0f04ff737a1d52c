//! Row types for dead letters and other copies that wait at their source queue until their target
//! accepts them.

use bytes::Bytes;

/// The dead letters or other copies from one queue that wait for one target to accept them. See
/// [`super::Table::Outbox`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Outbox {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The target, formatted for display: `queue name` or `exchange "name"`.
    #[prost(string, tag = "2")]
    pub to: String,
    /// The sequence number for the next row of copies that is added to this outbox, in
    /// [`super::Table::Pending`].
    #[prost(uint64, tag = "3")]
    pub next: u64,
    #[prost(uint64, tag = "4")]
    pub messages: u64,
    /// Why the last attempt to deliver the copies failed, as a `Blocked`. Unspecified if it only
    /// ran out of work budget.
    #[prost(enumeration = "Blocked", tag = "5")]
    pub blocked: i32,
    /// When the outbox last made progress: it was created, or one of its copies left it.
    #[prost(uint64, tag = "6")]
    pub since_ms: u64,
    /// When the outbox's retry timer in [`super::Table::Deadline`] fires.
    #[prost(uint64, tag = "7")]
    pub due_ms: u64,
    /// A sequence number in [`super::Table::Pending`]. The copies in earlier rows have already
    /// waited for a missing exchange or route, and so are never dropped as unroutable.
    #[prost(uint64, tag = "8")]
    pub waited_below: u64,
}

/// A reference count that keeps a message body stored while it is shared or waits to be copied. See
/// [`super::Table::Pin`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Pin {
    /// The number of references to the body: from rows of pending copies, from chunks that link to
    /// it, and from other shared rows.
    #[prost(uint64, tag = "1")]
    pub rows: u64,
    /// The body's length, set only if no chunk owns the body. Such a body is deleted when its last
    /// reference is removed.
    #[prost(uint64, optional, tag = "2")]
    pub orphan_bytes: Option<u64>,
    /// For a shared body: its xxh3-64 hash. The state's digest covers the body through this hash.
    #[prost(fixed64, tag = "3")]
    pub hash: u64,
    /// If the row holds the messages of an unfinished fan-out: the ids of the shared bodies that
    /// they refer to.
    #[prost(uint64, repeated, tag = "4")]
    pub holds: Vec<u64>,
}

/// A chunk's reference to a message body that several queues share. See [`super::Table::Link`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Link {
    #[prost(uint64, tag = "1")]
    pub shared: u64,
    /// Length of the body.
    #[prost(uint32, tag = "2")]
    pub bytes: u32,
}

impl Link {
    /// How much shorter the encoded message is without its body.
    pub(crate) fn omitted_bytes(self) -> u32 {
        1 + prost::length_delimiter_len(self.bytes as usize) as u32 + self.bytes
    }
}

/// The messages of a fan-out that have not reached all their queues yet.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Staged {
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<StagedMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StagedMessage {
    /// The encoded message. Its body is omitted if the body is shared.
    #[prost(bytes = "bytes", tag = "1")]
    pub encoded: Bytes,
    #[prost(message, optional, tag = "2")]
    pub link: Option<Link>,
}

/// Why a dead letter or other copy cannot be stored in its target queue now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Blocked {
    /// No attempt to store the copy was made yet.
    Unspecified = 0,
    /// None of the owners of the forward rule or binding has the required permissions.
    NotPermitted = 1,
    /// The target queue does not exist.
    NoQueue = 2,
    /// The target queue or its namespace is full.
    Full = 3,
    /// The target queue requires something that the message lacks, such as a key.
    Unsuitable = 4,
    /// The target exchange does not exist, or none of its permitted bindings matches the message.
    Unroutable = 5,
}

impl Blocked {
    /// The reason as it is written to a trace. Traces are stored, so these words are frozen.
    pub fn as_reason(self) -> &'static str {
        match self {
            Self::Unspecified => "",
            Self::NotPermitted => "the rule's owner lacks permission",
            Self::NoQueue => "there is no such queue",
            Self::Full => "it has no room",
            Self::Unsuitable => "it does not take such messages",
            Self::Unroutable => "it cannot be routed",
        }
    }
}
