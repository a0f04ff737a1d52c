//! The state of a producer session in the reference model.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::reply::{Span, Transacted};

/// A producer session.
#[derive(Clone, Debug, Default)]
pub struct Producer {
    /// Id of its namespace.
    pub namespace: u32,
    /// Its name.
    pub name: String,
    /// The id of the client that last opened the session.
    pub holder: Bytes,
    /// How many times it was opened.
    pub epoch: u64,
    /// The last sequence number.
    pub last_seq: u64,
    /// The producer has acknowledged the receipts up to this sequence number.
    pub acked_seq: u64,
    /// How long it is remembered without use.
    pub ttl_ms: u64,
    /// When it was used last.
    pub used_at_ms: u64,
    /// When a tick next checks whether it is idle.
    pub look_at_ms: u64,
    /// The queue id and position of every message that it published, by sequence number.
    pub receipts: BTreeMap<u64, (u64, u64)>,
    /// For each sequence number whose message was relayed: the relay numbers that its command used.
    pub relayed: BTreeMap<u64, Span>,
    /// The producer has acknowledged the transaction receipts up to this sequence number.
    pub transactions_acked: u64,
    /// The result of every transaction that it committed, by sequence number.
    pub transactions: BTreeMap<u64, Transacted>,
}
