//! Row types for consumer sessions.

use bytes::Bytes;
use prost::Message;
use quorate_simpoint::{Bug, planted};

use crate::command::Away;

use super::key::{QueueId, SubId};

/// The stored state of a consumer session. See [`super::Table::Consumer`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Consumer {
    #[prost(uint32, tag = "1")]
    pub namespace: u32,
    #[prost(uint64, tag = "2")]
    pub queue: u64,
    /// The subscription id under which the consumer holds its leases. A seek or purge gives the
    /// subscription a new id, but this field keeps the old one until the consumer is migrated.
    #[prost(uint32, tag = "3")]
    pub sub: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub session: Bytes,
    #[prost(uint64, tag = "5")]
    pub generation: u64,
    #[prost(uint32, tag = "6")]
    pub credit: u32,
    /// The number of messages leased to the consumer. This may exceed its credit after the credit
    /// was lowered.
    #[prost(uint64, tag = "7")]
    pub outstanding: u64,
    #[prost(uint64, tag = "8")]
    pub session_timeout_ms: u64,
    #[prost(string, tag = "9")]
    pub label: String,
    /// The permanent id of the consumer's subscription, which survives seeks and purges; see
    /// [`Sub::seat`](super::row::Sub::seat).
    #[prost(uint32, tag = "10")]
    pub seat: u32,
    /// The consumer's credit in bytes: deliveries pause while it holds this many.
    #[prost(uint64, tag = "11")]
    pub credit_bytes: u64,
    /// The size of the messages leased to the consumer.
    #[prost(uint64, tag = "12")]
    pub outstanding_bytes: u64,
    /// Whether the consumer holds a suspected poison message. It gets no other messages meanwhile.
    #[prost(bool, tag = "13")]
    pub alone: bool,
    /// Whether and how the consumer was disconnected, as a value of the enum `Away`.
    #[prost(enumeration = "Away", tag = "14")]
    pub away: i32,
    /// The consumer's `Role`, such as passive or exclusive. Since version 5.
    #[prost(enumeration = "crate::command::Role", tag = "15")]
    pub role: i32,
    #[prost(sint32, tag = "16")]
    pub priority: i32,
    #[prost(bool, tag = "17")]
    pub discards: bool,
    /// Whether the consumer is on standby, because another consumer is the single active one.
    #[prost(bool, tag = "18")]
    pub standby: bool,
}

impl Consumer {
    /// The consumer's subscription, identified by its permanent id, which survives seeks and
    /// purges.
    pub(crate) fn seat_id(&self) -> SubId {
        SubId {
            sub: self.seat,
            ..self.sub_id()
        }
    }

    pub(crate) fn sub_id(&self) -> SubId {
        SubId {
            queue: QueueId {
                namespace: self.namespace,
                queue: self.queue,
            },
            sub: self.sub,
        }
    }

    /// How many more messages the consumer may be given; 0 if it may not get any now.
    pub(crate) fn free_credit(&self) -> u64 {
        let credit = u64::from(self.credit);
        match planted(Bug::CreditIgnored) {
            true => credit,
            false if self.alone || self.standby || self.free_bytes() == 0 => 0,
            false => credit.saturating_sub(self.outstanding),
        }
    }

    /// How many more bytes the consumer may be given. The last delivered message may exceed this.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.credit_bytes.saturating_sub(self.outstanding_bytes)
    }

    /// Moves the consumer to another subscription id, under which it holds nothing yet.
    pub(crate) fn move_to_sub(&mut self, sub: u32) {
        self.sub = sub;
        self.outstanding = 0;
        self.outstanding_bytes = 0;
        self.alone = false;
    }
}
