//! The limits on the work of one transaction.

use std::collections::BTreeSet;

use crate::error::Stop;
use crate::limits::{COMMAND_ROWS_MAX, ROUTING_ROWS_MAX, TRANSACTION_REACH_MAX};
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::QueueId;
use crate::tx::Tx;

/// Tracks the limits of a transaction that depend on the state, and so cannot be validated in
/// advance.
pub(super) struct Bounds {
    /// How many rows the Raft entry had touched before the transaction began.
    pub(super) begun: u64,
    rows_max: u64,
    /// The total number of subscriptions in the queues that the transaction has published to.
    reached: u64,
    /// The queues that get this transaction's routed messages only in later Raft entries.
    pub(super) deferred: BTreeSet<QueueId>,
}

impl Bounds {
    pub(super) fn new(begun: u64) -> Self {
        Self {
            begun,
            rows_max: COMMAND_ROWS_MAX,
            reached: 0,
            deferred: BTreeSet::new(),
        }
    }

    /// Raises the transaction's limit on rows touched, to cover routing through exchanges. Routing
    /// must finish in this Raft entry; only storing the routed messages can be left to later
    /// entries.
    pub(super) fn allow_routing(&mut self) {
        self.rows_max = COMMAND_ROWS_MAX + ROUTING_ROWS_MAX;
    }

    pub(super) fn check_rows<S: Store>(&self, tx: &Tx<'_, S>) -> Result<(), Stop> {
        if tx.rows.touched() - self.begun <= self.rows_max {
            return Ok(());
        }
        let what = "rows that a transaction touches (settle, publish or put less in it)";
        Err(Refusal::LimitReached {
            what,
            limit: self.rows_max,
        }
        .into())
    }

    /// Whether the transaction has enough budget left to store a queue's routed messages in this
    /// Raft entry.
    pub(super) fn has_capacity<S: Store>(
        &self,
        tx: &mut Tx<'_, S>,
        queue: QueueId,
    ) -> Result<bool, StoreError> {
        Ok(self.deferred.is_empty()
            && tx.rows.touched() - self.begun <= COMMAND_ROWS_MAX
            && self.reached + tx.queue(queue)?.subs.len() as u64 <= TRANSACTION_REACH_MAX)
    }

    /// Adds a target queue's subscriptions to the transaction's total, and refuses the transaction
    /// if that total exceeds the limit.
    pub(super) fn charge_queue_subs<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        queue: QueueId,
    ) -> Result<(), Stop> {
        self.reached += tx.queue(queue)?.subs.len() as u64;
        // Refuse a batch if earlier routed messages for the same queue were left to later Raft
        // entries. The batch would overtake those messages.
        if self.reached <= TRANSACTION_REACH_MAX && !self.deferred.contains(&queue) {
            return Ok(());
        }
        let what = "subscriptions that the publishes of a transaction reach";
        Err(Refusal::LimitReached {
            what,
            limit: TRANSACTION_REACH_MAX,
        }
        .into())
    }
}
