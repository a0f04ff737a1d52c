//! Row types for copies that wait at their source queue until their target accepts them.

/// The pending copies from one queue to one target. See [`super::Table::Outbox`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Outbox {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The target as people read it: `queue name` or `exchange "name"`.
    #[prost(string, tag = "2")]
    pub to: String,
    /// Number of its next row in [`super::Table::Pending`].
    #[prost(uint64, tag = "3")]
    pub next: u64,
    #[prost(uint64, tag = "4")]
    pub messages: u64,
    /// Why the last attempt failed; unspecified if only the work budget ran out.
    #[prost(enumeration = "Blocked", tag = "5")]
    pub blocked: i32,
    /// When it was created, or a copy last left it.
    #[prost(uint64, tag = "6")]
    pub since_ms: u64,
    /// The time of its row in [`super::Table::Deadline`].
    #[prost(uint64, tag = "7")]
    pub due_ms: u64,
}

/// Keeps the body of a chunk for pending copies. See [`super::Table::Pin`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Pin {
    /// Rows of [`super::Table::Pending`] that refer to the body.
    #[prost(uint64, tag = "1")]
    pub rows: u64,
    /// The body's length once its chunk is deleted. The last pending copy then deletes the body.
    #[prost(uint64, optional, tag = "2")]
    pub orphan_bytes: Option<u64>,
}

/// Why a copy cannot be stored now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Blocked {
    /// It was not tried yet.
    Unspecified = 0,
    /// No owner of the rule has the permissions for it.
    NotPermitted = 1,
    /// The target queue does not exist.
    NoQueue = 2,
    /// The target queue or its namespace is full.
    Full = 3,
    /// The target queue requires something that the message lacks, such as a key.
    Unsuitable = 4,
    /// The exchange does not exist, or no working binding matches.
    Unroutable = 5,
}

impl Blocked {
    /// The reason in a trace. Traces are stored, so these words are frozen.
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
