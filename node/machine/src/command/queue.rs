//! Commands that manage queues.

use super::{Filter, Forward, QueueSettings, Settings};

/// Creates a queue with its `default` subscription. Does nothing if the same queue is there already.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateQueue {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Settings of its `default` subscription.
    #[prost(message, required, tag = "3")]
    pub settings: Settings,
    /// Settings of the queue itself.
    #[prost(message, required, tag = "4")]
    pub queue: QueueSettings,
    /// What of the queue its `default` subscription takes; none: everything.
    #[prost(message, optional, tag = "5")]
    pub filter: Option<Filter>,
    /// Patterns of subjects: messages that are published to a subject get into the queue if one of them
    /// matches.
    #[prost(string, repeated, tag = "6")]
    pub routes: Vec<String>,
    /// What its `default` subscription forwards.
    #[prost(message, required, tag = "7")]
    pub forward: Forward,
}

/// Replaces a queue's settings.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateQueue {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
    /// All of them.
    #[prost(message, required, tag = "3")]
    pub queue: QueueSettings,
    /// Refused unless it is the settings' revision; 0 replaces any.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
    /// All of its routes.
    #[prost(string, repeated, tag = "5")]
    pub routes: Vec<String>,
}

/// Deletes a queue and what it holds.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteQueue {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// In every subscription, whatever no consumer holds is done.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Purge {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
}
