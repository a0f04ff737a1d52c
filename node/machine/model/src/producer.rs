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
    /// Who opened it last.
    pub holder: Bytes,
    /// Counts its openings.
    pub epoch: u64,
    /// The last sequence number.
    pub last_seq: u64,
    /// Receipts up to here are with the producer.
    pub acked_seq: u64,
    /// How long it is remembered without use.
    pub ttl_ms: u64,
    /// When it was used last.
    pub used_at_ms: u64,
    /// When a tick looks whether it is idle.
    pub look_at_ms: u64,
    /// Sequence number to queue and position, of everything it ever published.
    pub receipts: BTreeMap<u64, (u64, u64)>,
    /// For each sequence number whose message was relayed: what its command sent.
    pub relayed: BTreeMap<u64, Span>,
    /// Receipts of transactions up to here are with the producer.
    pub transactions_acked: u64,
    /// By their numbers, all that it ever carried out.
    pub transactions: BTreeMap<u64, Transacted>,
}
