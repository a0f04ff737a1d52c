//! Keeps a relayed step of a fan-in or an event in order with the other messages of its partition.
//!
//! Its message takes a detour through partition 0. So the step waits for earlier messages, and
//! later steps with its queue and key wait for it. If earlier messages are stuck, the step goes
//! ahead, because other names would stall behind it; see [`super::hold`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::Cargo;
use quorate_machine::read::{self, Outbound};
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::bind;
use tokio::time::{Instant, timeout};

use super::probe;
use super::send::RETRY_MIN;
use crate::service::error::CommandError;
use crate::service::served::Served;
use crate::service::transactions::Transaction;

/// Bounds the wait for a silent target, whose outbox is marked as blocked only later.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// Short, because the other transactions on the same stream wait too.
const JOIN_WAIT: Duration = Duration::from_millis(50);
const AWAITED_MAX: usize = 4096;

/// When a transaction was first postponed for a relayed step, by the step's number.
#[derive(Default)]
pub(super) struct Awaited(Mutex<BTreeMap<u64, Instant>>);

impl Awaited {
    fn age(&self, step: u64) -> Duration {
        let mut all = self.0.lock();
        let age = all.entry(step).or_insert_with(Instant::now).elapsed();
        if all.len() > AWAITED_MAX {
            all.clear();
        }
        age
    }
}

impl Served {
    /// Waits for the messages with these numbers that the partition of `joins` sends to working
    /// targets.
    pub(super) async fn await_earlier(&self, joins: &Outbound, numbers: Range<u64>) {
        let namespace = bind(&joins.namespace, joins.source);
        let mut changes = self.shard.hub.transit_changes();
        let mut left = self.unsent(&namespace, &numbers);
        let mut moved_at = Instant::now();
        while !left.is_empty() && moved_at.elapsed() < STUCK_AFTER {
            // An outbox becomes blocked without a change of the state.
            drop(timeout(RETRY_MIN, changes.changed()).await);
            if std::mem::replace(&mut left, self.unsent(&namespace, &numbers)) != left {
                moved_at = Instant::now();
            }
        }
    }

    fn unsent(&self, namespace: &str, numbers: &Range<u64>) -> Vec<u64> {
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
        // In partition 0, the step's message queues behind those that are passed on.
        let each = |outbox: &Outbound| {
            let first = self.taken(outbox).max(numbers.start).min(numbers.end);
            read::parcel_numbers(&state, &outbox.key, first..numbers.end)
        };
        outboxes.iter().flat_map(each).flatten().collect()
    }

    /// Waits for the relayed steps that a transaction's messages would overtake. If they take long,
    /// the client has to send it again. Once they are stuck, a worker sets it aside and goes on
    /// with other keys.
    pub(super) async fn await_joins(
        &self,
        namespace: &str,
        all: &Transaction,
    ) -> Result<(), CommandError> {
        // An unknown namespace is refused later.
        let ahead = {
            // The earlier message may be waiting for the capacity that this step frees.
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
                .arrived(span, deadline.saturating_duration_since(Instant::now()))
                .await
                .is_err()
            {
                let is_stuck = self.relays.awaited.age(span.last) >= STUCK_AFTER;
                let refusal = if is_stuck {
                    Refusal::BehindStep
                } else {
                    Refusal::Postponed
                };
                return probe::unless_committed(&self.shard, all, refusal.into()).await;
            }
        }
        Ok(())
    }
}
