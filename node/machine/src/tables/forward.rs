//! Row types for forward rules and pending forwards.

use super::QueueId;
use super::user::Owner;
use crate::command::{Forward, ForwardOn};

/// A subscription's forward rules, which copy failed, expired or dropped messages to other queues.
/// See [`super::Table::Forward`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Forwarding {
    #[prost(message, required, tag = "1")]
    pub rules: Forward,
    /// The name of the source queue. Forwarded copies carry it in a header, as they do the
    /// subscription's name.
    #[prost(string, tag = "2")]
    pub queue: String,
    #[prost(string, tag = "3")]
    pub subscription: String,
    #[prost(message, optional, tag = "4")]
    pub owner: Option<Owner>,
}

/// Dead letters or other copies that are waiting to be published. The originals are either the
/// stored messages of an unfinished fan-out, or messages at consecutive positions of one chunk. See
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
    /// The length of each message, in bytes.
    #[prost(uint32, repeated, tag = "6")]
    pub lengths: Vec<u32>,
    /// The first position of the chunk that stored the original messages. This position is the key
    /// of the body row, which may outlive the chunk row.
    #[prost(uint64, tag = "7")]
    pub chunk: u64,
    /// The offset of the first message in the body row.
    #[prost(uint32, tag = "8")]
    pub offset: u32,
    #[prost(uint32, tag = "9")]
    pub attempt: u32,
    #[prost(uint32, tag = "10")]
    pub deaths: u32,
    #[prost(string, tag = "11")]
    pub reason: String,
    /// The names of the source queue and subscription, for the headers of copies.
    #[prost(string, tag = "12")]
    pub from_queue: String,
    #[prost(string, tag = "13")]
    pub from_subscription: String,
    /// The name of the queue that gets the copies.
    #[prost(string, tag = "14")]
    pub to: String,
    /// The user who set the forward rule, and whose permissions apply to the copies.
    #[prost(message, optional, tag = "15")]
    pub owner: Option<Owner>,
    /// Whether the original messages were themselves forwarded copies, and not published by a
    /// client.
    #[prost(bool, tag = "16")]
    pub were_forwarded: bool,
    /// If set, the dead letters go to this exchange instead of a queue.
    #[prost(message, optional, tag = "17")]
    pub dead_letter: Option<crate::command::DeadLetter>,
    /// For a fan-out: the name of a queue that refused these messages at the first attempt. If set,
    /// that queue is the only target of this row.
    #[prost(string, tag = "18")]
    pub only: String,
    /// How many times the source queue had been purged when these copies began to wait. If the
    /// queue's count differs now, it has been purged since.
    #[prost(uint64, tag = "19")]
    pub purges: u64,
    /// The id of the shared body that holds the messages, if an exchange has already routed them;
    /// otherwise 0.
    #[prost(uint64, tag = "20")]
    pub staged: u64,
    /// For each target queue of a fan-out, the messages that it has not received yet. Each target
    /// counts as one copy.
    #[prost(message, repeated, tag = "21")]
    pub targets: Vec<Target>,
    /// If set, these blocked copies wait in a separate outbox for their routing class, so that they
    /// do not hold up copies that can be delivered.
    #[prost(message, optional, tag = "22")]
    pub class: Option<Class>,
    /// Set if every binding that led to the dead letter's target queues was stopped, because its
    /// owners lack permission. Each attempt then has to route the dead letter again.
    #[prost(bool, tag = "23")]
    pub stopped: bool,
}

/// A routing class: a group of dead letters or forwarded copies that are blocked by their own
/// content, such as their routing keys. Each class waits in its own outbox, so that it does not
/// hold up other classes. `Class::default()` holds the copies that lack something their target
/// queue requires, such as a key.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Class {
    /// The hash of a dead letter's routing keys and of the headers that bindings match on.
    #[prost(fixed64, tag = "1")]
    pub hash: u64,
    #[prost(string, optional, tag = "2")]
    pub routing_key: Option<String>,
}

/// The messages of an unfinished fan-out that one queue has yet to receive.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Target {
    /// The target queue's name. Empty if [`Unsent::only`] already names it.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The indexes, within the fan-out's batch, of the messages that this queue still needs,
    /// ascending.
    #[prost(uint32, repeated, tag = "2")]
    pub numbers: Vec<u32>,
}

impl Unsent {
    pub(crate) fn source(&self) -> QueueId {
        QueueId {
            namespace: self.namespace,
            queue: self.queue,
        }
    }

    /// The key of the body row that the messages are in.
    pub(crate) fn body_key(&self) -> (QueueId, u64) {
        match self.staged {
            0 => (self.source(), self.chunk),
            staged => (QueueId::shared(self.namespace), staged),
        }
    }

    /// Whether these messages come straight from a client's publish. If so, they have no source
    /// queue.
    pub(crate) fn is_published(&self) -> bool {
        self.staged != 0 && self.dead_letter.is_none()
    }

    /// Whether the messages are waiting for space in the queue that they were published to.
    pub(crate) fn is_inbound(&self) -> bool {
        self.is_published() && !self.only.is_empty() && self.class.is_none()
    }

    /// The target queue or exchange, formatted for display.
    pub(crate) fn describe_target(&self) -> String {
        match (&self.dead_letter, self.only.as_str()) {
            (Some(_), "") => match self
                .class
                .as_ref()
                .and_then(|class| class.routing_key.as_ref())
            {
                Some(key) => format!("{} with the routing key {key:?}", self.to),
                None => self.to.clone(),
            },
            (None, "") => format!("queue {}", self.to),
            (_, queue) => format!("queue {queue}"),
        }
    }

    pub(crate) fn count(&self) -> usize {
        if self.staged == 0 {
            self.lengths.len()
        } else {
            self.targets.len()
        }
    }

    /// The encoded size of the messages that the first `count` pending copies are made from. This
    /// is 0 for a fan-out, which stores its messages only once for all copies.
    pub(crate) fn bytes(&self, count: usize) -> u64 {
        self.lengths
            .iter()
            .take(count)
            .copied()
            .map(u64::from)
            .sum()
    }

    /// Removes the first `sent` pending copies, and returns the rest.
    pub(crate) fn skip_first(mut self, sent: usize) -> Self {
        self.targets.drain(..sent.min(self.targets.len()));
        let rest = self.lengths.split_off(sent.min(self.lengths.len()));
        self.first_position += self.lengths.len() as u64;
        self.offset += self.lengths.iter().sum::<u32>();
        Self {
            lengths: rest,
            ..self
        }
    }

    /// Returns a row with only the pending copy at index `number`, assigned to the routing class
    /// `class`.
    pub(crate) fn single_copy_in_class(&self, number: usize, class: Class) -> Self {
        let mut one = self.clone().skip_first(number);
        one.lengths.truncate(1);
        one.targets.truncate(1);
        Self {
            class: Some(class),
            ..one
        }
    }

    /// For the pending copy at index `number`: the position of its original in the source queue.
    pub(crate) fn position(&self, number: usize) -> u64 {
        self.first_position + if self.staged == 0 { number as u64 } else { 0 }
    }
}
