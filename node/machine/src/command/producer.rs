//! Commands for producer sessions and publishing.

use bytes::{Bytes, BytesMut};

/// Opens or resumes a producer session, fencing its previous holder.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpenProducer {
    /// Namespace of the session.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the session.
    #[prost(string, tag = "2")]
    pub session: String,
    /// How long an idle session is kept, in milliseconds.
    #[prost(uint64, tag = "3")]
    pub ttl_ms: u64,
    /// Identifies the client that opens the session: 16 random bytes.
    #[prost(bytes = "bytes", tag = "4")]
    pub holder: Bytes,
    /// The session to resume, as returned in [`crate::reply::ProducerOpened`]. The command is
    /// refused if that session has ended or now has another holder. 0 means to take over the
    /// session by name, or to create it.
    #[prost(uint64, tag = "5")]
    pub resume: u64,
}

/// Ends a producer session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CloseProducer {
    /// The session, as returned in [`crate::reply::ProducerOpened`].
    #[prost(uint64, tag = "1")]
    pub producer: u64,
    /// The producer session's epoch, which grows each time it is opened. A stale value is refused.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// Appends messages to a queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Publish {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// The producer session, as returned in [`crate::reply::ProducerOpened`].
    #[prost(uint64, tag = "3")]
    pub producer: u64,
    /// The producer session's epoch, which grows each time it is opened. A stale value is refused.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// Sequence number of the first message.
    #[prost(uint64, tag = "5")]
    pub first_seq: u64,
    /// The producer has received the receipts up to this sequence number.
    #[prost(uint64, tag = "6")]
    pub acked_seq: u64,
    /// Encoded length of each message in `messages`.
    #[prost(uint32, repeated, tag = "7")]
    pub lengths: Vec<u32>,
    /// The messages, each an encoded [`crate::message::Message`], back to back. The leader may have
    /// [compressed](crate::compression) them.
    #[prost(bytes = "bytes", tag = "8")]
    pub messages: Bytes,
    /// The bitwise OR of all the messages' [`crate::message::attributes`]. The leader computes it
    /// while validating the publish, which saves the state machine from parsing the messages.
    #[prost(uint32, tag = "9")]
    pub attributes: u32,
    /// Identifies the schema against which the leader validated the new messages. It must be the
    /// queue's current [schema rule](super::QueueSettings::rule). Since version 7.
    #[prost(uint32, tag = "10")]
    pub rule: u32,
}

impl Publish {
    /// Packs encoded messages for [`Publish::lengths`] and [`Publish::messages`]. The messages
    /// should have passed [`crate::admit`], which rejects any length that would saturate a `u32`
    /// here.
    pub fn pack(messages: &[impl AsRef<[u8]>]) -> (Vec<u32>, Bytes) {
        let mut packed = BytesMut::with_capacity(messages.iter().map(|m| m.as_ref().len()).sum());
        let mut lengths = Vec::with_capacity(messages.len());
        for message in messages.iter().map(AsRef::as_ref) {
            lengths.push(u32::try_from(message.len()).unwrap_or(u32::MAX));
            packed.extend_from_slice(message);
        }
        (lengths, packed.freeze())
    }
}
