//! Commands that manage queues.

use super::{Filter, Forward, QueueSettings, Settings};

/// Creates a queue with its `default` subscription. Does nothing if an identical queue exists.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateQueue {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The settings of the queue's `default` subscription.
    #[prost(message, required, tag = "3")]
    pub settings: Settings,
    /// Settings of the queue itself.
    #[prost(message, required, tag = "4")]
    pub queue: QueueSettings,
    /// The filter of the queue's `default` subscription. `None` matches every message.
    #[prost(message, optional, tag = "5")]
    pub filter: Option<Filter>,
    /// Subject patterns. The queue gets each message that is published to a matching subject.
    #[prost(string, repeated, tag = "6")]
    pub routes: Vec<String>,
    /// The forward rules (dead-letter queues) of the queue's `default` subscription.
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
    /// The complete new settings.
    #[prost(message, required, tag = "3")]
    pub queue: QueueSettings,
    /// The current revision of the settings. Any other value is refused, except 0, which skips the
    /// check.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
    /// The complete new list of subject patterns whose messages the queue gets.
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

/// Marks every message that is not leased as done, in all subscriptions of a queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Purge {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
}
