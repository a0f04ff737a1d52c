//! Row types for consumer sessions.

use bytes::Bytes;
use prost::Message;
use quorate_simpoint::{Bug, planted};

use crate::command::Away;

use super::key::{QueueId, SubId};

/// See [`super::Table::Consumer`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Consumer {
    #[prost(uint32, tag = "1")]
    pub namespace: u32,
    #[prost(uint64, tag = "2")]
    pub queue: u64,
    /// The subscription id under which the consumer holds its leases. After the subscription gets a
    /// new id, this is the old id until the consumer is moved.
    #[prost(uint32, tag = "3")]
    pub sub: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub session: Bytes,
    #[prost(uint64, tag = "5")]
    pub generation: u64,
    #[prost(uint32, tag = "6")]
    pub credit: u32,
    /// The number of messages it holds. This may exceed the credit after the credit was lowered.
    #[prost(uint64, tag = "7")]
    pub outstanding: u64,
    #[prost(uint64, tag = "8")]
    pub session_timeout_ms: u64,
    #[prost(string, tag = "9")]
    pub label: String,
    /// Its subscription's permanent id; see [`Sub::seat`](super::row::Sub::seat).
    #[prost(uint32, tag = "10")]
    pub seat: u32,
    /// Deliveries pause while it holds this many bytes.
    #[prost(uint64, tag = "11")]
    pub credit_bytes: u64,
    /// Bytes of the messages that it holds.
    #[prost(uint64, tag = "12")]
    pub outstanding_bytes: u64,
    /// Whether the consumer holds a suspected poison message. It gets no other messages meanwhile.
    #[prost(bool, tag = "13")]
    pub alone: bool,
    /// Whether and how the consumer was disconnected; an `Away`.
    #[prost(enumeration = "Away", tag = "14")]
    pub away: i32,
    /// The consumer's role. Since version 5.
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
    /// Its subscription, identified by the permanent id, which survives seeks and purges.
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

    /// Its remaining credit in messages; 0 if it may not get any now.
    pub(crate) fn free_credit(&self) -> u64 {
        let credit = u64::from(self.credit);
        match planted(Bug::CreditIgnored) {
            true => credit,
            false if self.alone || self.standby || self.free_bytes() == 0 => 0,
            false => credit.saturating_sub(self.outstanding),
        }
    }

    /// Its remaining credit in bytes. The last message may exceed it.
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
