//! Commands for namespaces and their quotas.

/// Creates, changes or deletes a namespace.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct PutNamespace {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Refused unless it is the namespace's revision; 0: there is no such namespace yet.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// What it may have; none: the namespace is deleted.
    #[prost(message, optional, tag = "3")]
    pub quotas: Option<Quotas>,
}

/// What a namespace may have; 0 of something: as much as there may be in any.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Quotas {
    /// Queues.
    #[prost(uint64, tag = "1")]
    pub queues: u64,
    /// Subscriptions of all its queues.
    #[prost(uint64, tag = "2")]
    pub subscriptions: u64,
    /// Consumer sessions.
    #[prost(uint64, tag = "3")]
    pub consumers: u64,
    /// What is stored: messages, and keys and values of the KV.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// Messages that are published in a second. The leader sees to it.
    #[prost(uint64, tag = "5")]
    pub messages_per_second: u64,
    /// Connections on which producers or consumers are open. The leader sees to it.
    #[prost(uint64, tag = "6")]
    pub connections: u64,
}
