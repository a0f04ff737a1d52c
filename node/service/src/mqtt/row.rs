//! The stored form of an MQTT session. The protobuf tags must never change.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The expiry interval of a session that never expires.
const FOREVER: u32 = u32::MAX;

/// A topic filter that a session receives.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Subscription {
    /// The filter, with any prefix `$share/GROUP/`.
    #[prost(string, tag = "1")]
    pub filter: String,
    /// The options byte of MQTT 5, which only the gateway reads.
    #[prost(uint32, tag = "2")]
    pub options: u32,
    /// The subscription identifier; 0 if there is none.
    #[prost(uint32, tag = "3")]
    pub identifier: u32,
    /// Whether delivery is suspended on the current connection, for example for lack of a
    /// permission.
    #[prost(bool, tag = "4")]
    pub is_withheld: bool,
}

/// The message that is published if a connection fails.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Will {
    /// Its topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The encoded message.
    #[prost(bytes = "bytes", tag = "2")]
    pub message: Bytes,
    /// Whether it becomes the topic's retained message.
    #[prost(bool, tag = "3")]
    pub retain: bool,
    /// How long the client has to reconnect before the will is published.
    #[prost(uint32, tag = "4")]
    pub delay_seconds: u32,
}

/// The subscriptions whose retained messages are still being copied. Their cursors have a KV key of
/// their own. A connection's transactions fail if the session's key changes while they are in
/// flight, so the cursors cannot be stored in that key.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Copies {
    /// The copy's progress for each topic filter.
    #[prost(btree_map = "string, message", tag = "1")]
    pub(super) cursors: BTreeMap<String, Cursor>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Cursor {
    /// The KV key of the last retained message that was read.
    #[prost(string, tag = "1")]
    pub(super) after: String,
    /// The highest KV version of a retained message to copy. Newer messages are skipped, because
    /// the subscription's binding has already delivered them. 0 means the version of the KV key
    /// that stores this cursor.
    #[prost(uint64, tag = "2")]
    pub(super) newest_version: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Row {
    /// The connection that holds the session; 0 after it has ended.
    #[prost(fixed64, tag = "1")]
    pub(super) connection: u64,
    /// The user of the last connection; 0 if the cluster had no users.
    #[prost(uint64, tag = "2")]
    pub(super) owner: u64,
    #[prost(uint32, tag = "3")]
    pub(super) expiry_seconds: u32,
    /// When the last connection ended, by replicated time.
    #[prost(uint64, tag = "4")]
    pub(super) closed_ms: u64,
    #[prost(message, optional, tag = "5")]
    pub(super) will: Option<Will>,
    #[prost(message, repeated, tag = "6")]
    pub(super) subscriptions: Vec<Subscription>,
    /// Whether the session's queue may exist.
    #[prost(bool, tag = "7")]
    pub(super) has_queue: bool,
    /// Whether the session existed before its current connection. It is stored so that a retried
    /// open gets the same answer.
    #[prost(bool, tag = "8")]
    pub(super) was_present: bool,
    /// The latest replicated time at which the last connection's `CONNECT` may have arrived.
    #[prost(uint64, tag = "9")]
    pub(super) connected_ms: u64,
}

impl Row {
    /// Records the end of the connection, unless it is already recorded.
    pub(super) fn close(&mut self, now_ms: u64) {
        if std::mem::take(&mut self.connection) != 0 {
            self.closed_ms = now_ms;
        }
    }

    /// When the closed session ends.
    pub(super) fn ends_ms(&self) -> Option<u64> {
        (self.expiry_seconds != FOREVER).then(|| self.ms_after_close(self.expiry_seconds))
    }

    /// When the closed session's will is published.
    pub(super) fn will_ms(&self) -> Option<u64> {
        let delay_seconds = self.will.as_ref()?.delay_seconds;
        Some(self.ms_after_close(delay_seconds.min(self.expiry_seconds)))
    }

    /// When the closed session's will or expiry is next due.
    pub(super) fn deadline_ms(&self) -> Option<u64> {
        self.will_ms().or_else(|| self.ends_ms())
    }

    fn ms_after_close(&self, seconds: u32) -> u64 {
        self.closed_ms + u64::from(seconds) * 1000
    }
}
