//! The requests and events of a consumer stream.

use bytes::Bytes;
use quorate_machine::command;
use quorate_machine::effect::Lease;
use quorate_machine::reply::Settled;

use crate::service::settle::Range;
use crate::shards::proposal::Urgency;

/// What a consumer asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Settles leases.
    Settle {
        /// Chosen by the client, and repeated in the answer.
        id: u64,
        /// The leases; none: only the time is asked for.
        ranges: Vec<Range>,
        /// [`Urgency::AtOnce`] if anybody waits for the answer. So it is in an order, where other messages
        /// may wait for these.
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
    /// Its position.
    pub position: u64,
    /// Names the lease.
    pub token: u64,
    /// Counted from 1.
    pub attempt: u32,
    /// It was leased before.
    pub redelivered: bool,
    /// When it was published, by replicated time in milliseconds.
    pub published_at_ms: u64,
    /// How long the lease lasts, in milliseconds.
    pub lease_left_ms: u64,
    /// The message, encoded.
    pub message: Bytes,
}

/// What a consumer is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The session is open.
    Attached {
        /// Whether it was there already.
        resumed: bool,
        /// Settings of the subscription.
        settings: command::Settings,
        /// The time here when it was asked for, in milliseconds.
        now_ms: u64,
    },
    /// Messages that the consumer holds now.
    Deliveries {
        /// The messages.
        deliveries: Vec<Delivery>,
        /// The time here, in milliseconds.
        now_ms: u64,
    },
    /// The answer to a settle.
    Settled {
        /// The client's.
        id: u64,
        /// What came of it.
        settled: Settled,
        /// The time here when the settle was read, in milliseconds.
        now_ms: u64,
    },
    /// The credit in force.
    Credit(u32),
    /// A lease that the consumer no longer holds.
    Revoked(Lease),
    /// The session is over.
    Detached,
}
