//! The state of a producer session in the reference model.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::reply::{Span, Transacted};

/// A producer session.
#[derive(Clone, Debug, Default)]
pub struct Producer {
    /// The id of the producer session's namespace.
    pub namespace: u32,
    /// The producer session's name.
    pub name: String,
    /// The id of the client that last opened the session.
    pub holder: Bytes,
    /// How many times the session was opened.
    pub epoch: u64,
    /// The highest sequence number that the session has used.
    pub last_seq: u64,
    /// The producer has acknowledged the receipts up to this sequence number.
    pub acked_seq: u64,
    /// How long the session may be idle before it expires.
    pub ttl_ms: u64,
    /// When the session was last used.
    pub used_at_ms: u64,
    /// When a tick next checks whether the session has been idle for too long.
    pub look_at_ms: u64,
    /// The queue id and position of every message that the session published, by sequence number.
    pub receipts: BTreeMap<u64, (u64, u64)>,
    /// Maps the sequence number of each message that was relayed to another partition to the range
    /// of relay numbers that its command used.
    pub relayed: BTreeMap<u64, Span>,
    /// The producer has acknowledged the transaction receipts up to this sequence number.
    pub transactions_acked: u64,
    /// The result of every transaction that the session committed, by sequence number.
    pub transactions: BTreeMap<u64, Transacted>,
}
