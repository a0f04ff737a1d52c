//! The requests and events of a consumer stream.

use bytes::Bytes;
use quorate_machine::command;
use quorate_machine::effect::Lease;
use quorate_machine::reply::Settled;

use crate::messages::settle::Range;
use crate::shards::proposal::Urgency;

/// A consumer's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Settles leases.
    Settle {
        /// Chosen by the client, and echoed in the response.
        id: u64,
        /// The leases to settle; if empty, the request only asks for the time.
        ranges: Vec<Range>,
        /// [`Urgency::AtOnce`] if the client waits for the response. Settles of an ordered
        /// subscription are always urgent, because later messages may be waiting for them.
        urgency: Urgency,
    },
    /// Replaces the credit.
    Credit(u32),
    /// Ends the session.
    Detach,
}

/// A message that was leased to the consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The message's position.
    pub position: u64,
    /// The lease token.
    pub token: u64,
    /// The delivery attempt, counted from 1.
    pub attempt: u32,
    /// Whether the message was leased before.
    pub redelivered: bool,
    /// When the message was published, by replicated time in milliseconds.
    pub published_at_ms: u64,
    /// How long the lease lasts, in milliseconds.
    pub lease_left_ms: u64,
    /// The message, encoded.
    pub message: Bytes,
}

/// An event sent to a consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The session is open.
    Attached {
        /// Whether the session already existed.
        resumed: bool,
        /// Settings of the subscription.
        settings: command::Settings,
        /// The replicated time at which the attach was requested, in milliseconds.
        now_ms: u64,
        /// Whether the other partitions deliver nothing until this one has finished older messages.
        holds_others: bool,
    },
    /// Messages that the consumer holds now.
    Deliveries {
        /// The messages.
        deliveries: Vec<Delivery>,
        /// The replicated time, in milliseconds.
        now_ms: u64,
    },
    /// The response to a settle.
    Settled {
        /// The client's request id.
        id: u64,
        /// The result.
        settled: Settled,
        /// The replicated time at which the settle was read, in milliseconds.
        now_ms: u64,
    },
    /// The credit in force.
    Credit(u32),
    /// A lease that the consumer no longer holds.
    Revoked {
        /// The lease.
        lease: Lease,
        /// Whether the messages were cancelled or dropped. In that case, the consumer's leases on
        /// later messages stay valid.
        is_removed: bool,
    },
    /// The session is over.
    Detached,
}
