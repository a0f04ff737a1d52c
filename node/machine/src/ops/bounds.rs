//! The limits on the work of one transaction.

use crate::error::Stop;
use crate::limits::{COMMAND_ROWS_MAX, TRANSACTION_REACH_MAX};
use crate::reply::Refusal;
use crate::store::Store;
use crate::tables::QueueId;
use crate::tx::Tx;

/// What a transaction is bounded by that only the state tells: nothing of it can be left to the next entry.
pub(super) struct Bounds {
    /// Rows that were touched before it.
    pub(super) begun: u64,
    /// Subscriptions of the queues that it published to.
    pub(super) reached: u64,
}

impl Bounds {
    pub(super) fn check<S: Store>(&self, tx: &Tx<'_, S>) -> Result<(), Stop> {
        if tx.rows.touched() - self.begun <= COMMAND_ROWS_MAX {
            return Ok(());
        }
        let what = "rows that a transaction touches (settle, publish or put less in it)";
        Err(Refusal::LimitReached { what, limit: COMMAND_ROWS_MAX }.into())
    }

    pub(super) fn reach<S: Store>(&mut self, tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), Stop> {
        self.reached += tx.queue(queue)?.subs.len() as u64;
        if self.reached <= TRANSACTION_REACH_MAX {
            return Ok(());
        }
        let what = "subscriptions that the publishes of a transaction reach";
        Err(Refusal::LimitReached { what, limit: TRANSACTION_REACH_MAX }.into())
    }
}
