//! Keeps a relayed step (a change to a fan-in or an event) in order with the other messages from
//! the same source partition.
//!
//! A step may trigger a message, which travels through partition 0 instead of directly to its
//! target. So the step waits until earlier messages are relayed. Later transactions in turn wait
//! for the step, if they publish with the same queue and key. If the earlier messages are stuck,
//! the step goes ahead, because other fan-ins and events would stall behind it; see
//! [`super::hold`].

use std::ops::Range;
use std::time::Duration;

use quorate_machine::command::Cargo;
use quorate_machine::read::{self, Outbound};
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::bind;
use tokio::time::{Instant, timeout};

use super::probe;
use super::send::RETRY_MIN;
use crate::error::CommandError;
use crate::messages::transactions::Transaction;
use crate::served::Served;

/// A relay without progress for this long counts as stuck. Without this limit, a wait for an
/// unresponsive target partition would last until its outbox is marked as blocked.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// How long a transaction waits for earlier changes to fan-ins and events to be relayed. The wait
/// is short, because it also delays the other transactions on the same stream.
const JOIN_WAIT: Duration = Duration::from_millis(50);

impl Served {
    /// Waits until the source partition of the outbox `joins` has relayed its message batches with
    /// sequence numbers in `numbers`. Ignores blocked outboxes, and gives up if nothing moves for
    /// [`STUCK_AFTER`].
    pub(super) async fn await_earlier_parcels(&self, joins: &Outbound, numbers: Range<u64>) {
        let namespace = bind(&joins.namespace, joins.source);
        let mut changes = self.shard.hub.transit_changes();
        let mut left = self.unsent_parcels(&namespace, &numbers);
        let mut moved_at = Instant::now();
        while !left.is_empty() && moved_at.elapsed() < STUCK_AFTER {
            // Also poll, because an outbox can become blocked without a state change.
            drop(timeout(RETRY_MIN, changes.changed()).await);
            if std::mem::replace(&mut left, self.unsent_parcels(&namespace, &numbers)) != left {
                moved_at = Instant::now();
            }
        }
    }

    fn unsent_parcels(&self, namespace: &str, numbers: &Range<u64>) -> Vec<u64> {
        let state = self.shard.state().read();
        let mut outboxes = read::outboxes(&state, Some(namespace)).unwrap_or_default();
        outboxes.retain(|outbox| {
            matches!(outbox.cargo, Cargo::Placed | Cargo::Unplaced)
                && !self
                    .relays
                    .blocked
                    .lock()
                    .contains_key(&(outbox.key.clone(), outbox.target))
        });
        // Skip the batches that partition 0 has already accepted. The fan-in's or event's message
        // will queue behind them in partition 0, so it cannot overtake them.
        let each = |outbox: &Outbound| {
            let first = self
                .accepted_below(outbox)
                .max(numbers.start)
                .min(numbers.end);
            read::parcel_numbers(&state, &outbox.key, first..numbers.end)
        };
        outboxes.iter().flat_map(each).flatten().collect()
    }

    /// Waits for relayed changes to fan-ins and events that a transaction's messages would
    /// otherwise overtake. If the wait times out, fails with `Postponed`, and the client resends
    /// the transaction. If the changes are stuck, fails with `BehindStep`, and a worker sets the
    /// transaction aside to continue with other keys.
    pub(super) async fn await_joins(
        &self,
        namespace: &str,
        all: &Transaction,
    ) -> Result<(), CommandError> {
        // Ignore a failed lookup: an unknown namespace is refused later.
        let ahead = {
            // Skip queues in which this transaction settles a lease. Waiting could deadlock there,
            // because the earlier message may need the capacity that this settle frees.
            let is_settled =
                |queue: &String| all.settle.iter().any(|(settled, ..)| settled == queue);
            let keys = all
                .publish
                .iter()
                .filter(|(queue, _)| !is_settled(queue))
                .flat_map(|(queue, messages)| {
                    messages
                        .iter()
                        .map(|encoded| (queue.as_str(), probe::decode(encoded).key))
                });
            read::joins_ahead(&self.shard.state().read(), namespace, keys).unwrap_or_default()
        };
        let deadline = Instant::now() + JOIN_WAIT;
        for span in ahead {
            if self
                .await_relayed(span, deadline.saturating_duration_since(Instant::now()))
                .await
                .is_err()
            {
                let is_stuck = self.relays.awaited.age(span.last) >= STUCK_AFTER;
                let refusal = if is_stuck {
                    Refusal::BehindStep
                } else {
                    Refusal::Postponed
                };
                return probe::fail_unless_committed(&self.shard, all, refusal.into()).await;
            }
        }
        Ok(())
    }
}
