//! The stored form of a message. Its encoding is frozen, like that of commands.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_terms::routing::{EXCHANGE_HEADER, ROUTING_KEY_HEADER};

/// A message as its producer published it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    /// An optional id chosen by the producer. It is unique in the queue until every subscription
    /// has finished the message.
    #[prost(string, tag = "1")]
    pub id: String,
    /// An optional key that groups related messages.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The routing subject, such as `orders.eu.created`; may be empty.
    #[prost(string, tag = "3")]
    pub subject: String,
    /// The message's headers, in the order that the producer gave them.
    #[prost(message, repeated, tag = "4")]
    pub headers: Vec<Header>,
    /// The payload.
    #[prost(bytes = "bytes", tag = "5")]
    pub body: Bytes,
    /// MIME type of the body; may be empty.
    #[prost(string, tag = "6")]
    pub content_type: String,
    /// The delay from publishing to delivery, in milliseconds. 0 means no delay.
    #[prost(uint64, tag = "7")]
    pub delay_ms: u64,
    /// The delivery time, in milliseconds since 1970. 0 means immediately.
    #[prost(uint64, tag = "8")]
    pub deliver_at_ms: u64,
    /// The message's time to live after it becomes due, in milliseconds. 0 means that the queue's
    /// setting applies.
    #[prost(uint64, tag = "9")]
    pub ttl_ms: u64,
    /// The priority, from 0 to 127. The highest is delivered first.
    #[prost(uint32, tag = "10")]
    pub priority: u32,
    /// The message's partition, if the producer chose one. Since version 6.
    #[prost(uint32, optional, tag = "11")]
    pub partition: Option<u32>,
}

impl Message {
    /// The values of all headers with this name.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Bytes> {
        self.headers
            .iter()
            .filter(move |header| header.name == name)
            .map(|header| &header.value)
    }

    /// The exchange named in the message's headers. If it is empty, the routing keys are queue
    /// names.
    pub fn exchange(&self) -> Cow<'_, str> {
        self.values(EXCHANGE_HEADER)
            .next()
            .map(|name| String::from_utf8_lossy(name))
            .unwrap_or_default()
    }

    /// The message's routing keys, or its subject if it has none.
    pub fn routing_keys(&self) -> Vec<Cow<'_, str>> {
        let keys: Vec<_> = self
            .values(ROUTING_KEY_HEADER)
            .map(|key| String::from_utf8_lossy(key))
            .collect();
        if keys.is_empty() {
            vec![Cow::from(&self.subject)]
        } else {
            keys
        }
    }
}

/// What a Kafka record has beyond a [`Message`], encoded in the same bytes. Other readers skip
/// these fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RecordFields {
    /// The Kafka record's key: the same field as [`Message::key`].
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The record's event time. If absent, the publish time is used.
    #[prost(sint64, optional, tag = "100")]
    pub time_ms: Option<i64>,
    /// Set if the Kafka record's key is empty rather than null.
    #[prost(bool, tag = "101")]
    pub has_empty_key: bool,
    /// Set if the Kafka record's value is null rather than empty. In a compacted log, such a record
    /// deletes its key.
    #[prost(bool, tag = "102")]
    pub has_null_body: bool,
    /// The indexes of the headers whose values are null.
    #[prost(uint32, repeated, packed = "false", tag = "103")]
    pub null_headers: Vec<u32>,
}

impl RecordFields {
    /// Decodes the fields of an encoded message. Returns the defaults if it cannot be decoded.
    pub fn of(encoded: Bytes) -> Self {
        prost::Message::decode(encoded).unwrap_or_default()
    }

    /// Whether the record has a key, even an empty one.
    pub fn has_key(&self) -> bool {
        self.has_empty_key || !self.key.is_empty()
    }
}

/// The encoding of a message without content. It has an explicit empty body, so that it is not zero
/// bytes long and still counts against quotas and limits.
pub const EMPTY_MESSAGE: &[u8] = &[5 << 3 | 2, 0];

/// One header of a message.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Header {
    /// The header's name, which need not be unique.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The header's value, which may be any bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Attribute flag: the message has a key.
pub const KEYED: u32 = 1;
/// Attribute flag: the message has a delay or a delivery time.
pub const DELAYED: u32 = 2;
/// Attribute flag: the message has its own time to live.
pub const EXPIRES: u32 = 4;
/// Attribute flag: the message has a nonzero priority.
pub const PRIORITISED: u32 = 8;
/// Attribute flag: the message has an id.
pub const IDENTIFIED: u32 = 32;
/// Attribute flag: the producer chose the message's partition.
pub const ASSIGNED: u32 = 64;

/// The attribute flags of a message: which optional fields, such as a key or a delay, a queue must
/// act on. See [`crate::command::Publish::attributes`].
pub fn attributes(message: &Message) -> u32 {
    let flag = |is: bool, flag: u32| if is { flag } else { 0 };
    flag(!message.key.is_empty(), KEYED)
        | flag(message.delay_ms != 0 || message.deliver_at_ms != 0, DELAYED)
        | flag(message.ttl_ms != 0, EXPIRES)
        | flag(message.priority != 0, PRIORITISED)
        | flag(!message.id.is_empty(), IDENTIFIED)
        | flag(message.partition.is_some(), ASSIGNED)
}
