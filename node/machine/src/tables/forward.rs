//! Row types for forward rules and pending forwards.

use super::QueueId;
use super::user::Owner;
use crate::command::{Forward, ForwardOn};

/// See [`super::Table::Forward`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Forwarding {
    #[prost(message, required, tag = "1")]
    pub rules: Forward,
    /// The names of the queue and of the subscription, which copies say.
    #[prost(string, tag = "2")]
    pub queue: String,
    #[prost(string, tag = "3")]
    pub subscription: String,
    #[prost(message, optional, tag = "4")]
    pub owner: Option<Owner>,
}

/// Messages at consecutive positions of one chunk, of which copies are to be published. See
/// [`super::Table::Garbage`] and [`super::Table::Pending`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Unsent {
    #[prost(uint32, tag = "1")]
    pub namespace: u32,
    #[prost(uint64, tag = "2")]
    pub queue: u64,
    #[prost(uint32, tag = "3")]
    pub sub: u32,
    #[prost(enumeration = "ForwardOn", tag = "4")]
    pub on: i32,
    #[prost(uint64, tag = "5")]
    pub first_position: u64,
    /// Of each message, in bytes.
    #[prost(uint32, repeated, tag = "6")]
    pub lengths: Vec<u32>,
    /// Position of the first message of their chunk, by which its body is found. The chunk may be deleted.
    #[prost(uint64, tag = "7")]
    pub chunk: u64,
    /// Where the first of them begins in the body.
    #[prost(uint32, tag = "8")]
    pub offset: u32,
    #[prost(uint32, tag = "9")]
    pub attempt: u32,
    #[prost(uint32, tag = "10")]
    pub deaths: u32,
    #[prost(string, tag = "11")]
    pub reason: String,
    /// The names that copies say they came from.
    #[prost(string, tag = "12")]
    pub from_queue: String,
    #[prost(string, tag = "13")]
    pub from_subscription: String,
    /// Name of the queue that gets them.
    #[prost(string, tag = "14")]
    pub to: String,
    /// Of the rule.
    #[prost(message, optional, tag = "15")]
    pub owner: Option<Owner>,
    /// The messages were forwarded to their queue, not published by a client.
    #[prost(bool, tag = "16")]
    pub were_forwarded: bool,
    /// They go to this exchange instead of a queue.
    #[prost(message, optional, tag = "17")]
    pub dead_letter: Option<crate::command::DeadLetter>,
    /// The exchange has routed them already, and only this queue lacks its copies.
    #[prost(string, tag = "18")]
    pub only: String,
    /// The source's number of purges when they entered their outbox.
    #[prost(uint64, tag = "19")]
    pub purges: u64,
}

impl Unsent {
    pub(crate) fn source(&self) -> QueueId {
        QueueId { namespace: self.namespace, queue: self.queue }
    }

    /// The target as people read it.
    pub(crate) fn target(&self) -> String {
        match (&self.dead_letter, self.only.as_str()) {
            (Some(_), "") => self.to.clone(),
            (Some(_), queue) => format!("queue {queue}"),
            (None, _) => format!("queue {}", self.to),
        }
    }

    /// Size of the first `count`.
    pub(crate) fn bytes(&self, count: usize) -> u64 {
        self.lengths.iter().take(count).copied().map(u64::from).sum()
    }

    /// One of them, for one of the queues that the exchange routes it to.
    pub(crate) fn only_for(&self, number: usize, queue: &str) -> Self {
        let mut one = Self { only: queue.into(), ..self.clone() }.behind(number);
        one.lengths = one.lengths[..1].to_vec();
        one
    }

    /// Those behind the first `sent`.
    pub(crate) fn behind(mut self, sent: usize) -> Self {
        let rest = self.lengths.split_off(sent.min(self.lengths.len()));
        self.first_position += self.lengths.len() as u64;
        self.offset += self.lengths.iter().sum::<u32>();
        Self { lengths: rest, ..self }
    }
}
