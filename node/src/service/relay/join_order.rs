//! Keeps a relayed step of a fan-in or an event in order with the other messages of its partition.
//!
//! Its message takes a detour through partition 0. So the step waits for earlier messages, and later steps
//! with its queue and key wait for it. If earlier messages are stuck, the step goes ahead, because other
//! names would stall behind it. Partition 0 then holds back only its message.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_machine::command::{Cargo, Join, JoinKind, Parcel, Relay};
use quorate_machine::read::{self, Outbound};
use quorate_machine::reply::Refusal;
use quorate_raft::directory::RelayResponse;
use quorate_terms::partitions::bind;
use tokio::time::{Instant, timeout};

use super::send::RETRY_MIN;
use super::{Purpose, probe};
use crate::service::Service;
use crate::service::error::CommandError;
use crate::service::served::Served;
use crate::service::transactions::Transaction;

/// An outbox whose target is silent is marked as blocked only later.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// Short, because the other transactions on the same stream wait too.
const JOIN_WAIT: Duration = Duration::from_millis(50);
const AWAITED_MAX: usize = 4096;
/// In a question about waiting messages: those for any partition count.
const ANY_TARGET: u32 = u32::MAX;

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
    /// Waits for the messages with these numbers that the partition of `joins` sends to working targets.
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

    /// The outboxes of a partition's messages, each with the first parcel that its target has not taken.
    fn oldest_unsent(&self, namespace: &str) -> Vec<(Outbound, u64)> {
        let state = self.shard.state().read();
        let mut outboxes = read::outboxes(&state, Some(namespace)).unwrap_or_default();
        outboxes.retain(|outbox| matches!(outbox.cargo, Cargo::Placed | Cargo::Unplaced));
        let oldest = |outbox: Outbound| {
            let number = read::first_parcel(&state, &outbox.key, self.taken(&outbox)).ok()??;
            Some((outbox, number))
        };
        outboxes.into_iter().filter_map(oldest).collect()
    }

    /// Marks the steps whose messages could overtake earlier ones.
    pub(super) fn mark_behind(&self, joins: &Outbound, steps: &mut [Parcel]) {
        let unsent = self.oldest_unsent(&bind(&joins.namespace, joins.source));
        for step in steps.iter_mut().filter(|_| !unsent.is_empty()) {
            let join = Join::decode(step.messages.clone()).unwrap_or_default();
            // A signal does not know its waiter's queue.
            let concerns =
                |outbox: &Outbound| join.kind() == JoinKind::Signal || outbox.queue == join.queue;
            step.is_behind = !join.removes
                && unsent
                    .iter()
                    .any(|(outbox, oldest)| *oldest < step.number && concerns(outbox));
        }
    }

    /// Tells the oldest parcel that this partition still has for a queue. The question's `source` is the
    /// partition that it would go to.
    pub(super) async fn answer_oldest(
        &self,
        question: &Relay,
    ) -> Result<RelayResponse, CommandError> {
        // A new leader may not have applied the parcel yet.
        self.shard.read(|_| ()).await?;
        let mut unsent = self.oldest_unsent(&question.namespace);
        unsent.retain(|(outbox, _)| {
            outbox.queue == question.queue
                && (outbox.cargo == Cargo::Unplaced
                    || [outbox.target, ANY_TARGET].contains(&question.source))
        });
        let next = unsent
            .iter()
            .map(|(_, oldest)| *oldest)
            .min()
            .unwrap_or(u64::MAX);
        Ok(RelayResponse {
            next,
            ..RelayResponse::default()
        })
    }

    /// Waits for the relayed steps that a transaction's messages would overtake. If they take long, the
    /// client has to send it again. Once they are stuck, a worker sets it aside and goes on with other keys.
    pub(super) async fn await_joins(
        &self,
        namespace: &str,
        all: &Transaction,
    ) -> Result<(), CommandError> {
        // An unknown namespace is refused later.
        let ahead = {
            // The earlier message may be waiting for the place that this step frees.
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

impl Service {
    /// Cuts a relay off before the first message of a step whose source still has earlier ones. Fails with
    /// the reason if nothing is left.
    pub(super) async fn hold_back(
        &self,
        served: &Served,
        outbox: &Outbound,
        parcels: &mut Vec<Parcel>,
    ) -> Result<(), String> {
        let mut answers = BTreeMap::new();
        for at in 0..parcels.len() {
            if !std::mem::take(&mut parcels[at].is_behind) {
                continue;
            }
            let step = read::made_of(&served.shard.state().read(), parcels[at].number);
            let Some((source, number)) = step.map_err(|e| e.to_string())? else {
                continue;
            };
            if let Entry::Vacant(unknown) = answers.entry(source) {
                unknown.insert(self.ask_oldest(outbox, source).await);
            }
            let cause = match &answers[&source] {
                Ok(oldest) if *oldest > number => continue,
                Ok(_) => "which has not relayed them yet".to_owned(),
                Err(why) => format!("which does not answer: {why}"),
            };
            parcels.truncate(at);
            let why = format!(
                "a fan-in or an event waits for earlier messages of partition {source}, {cause}"
            );
            return if at == 0 { Err(why) } else { Ok(()) };
        }
        Ok(())
    }

    async fn ask_oldest(&self, outbox: &Outbound, source: u32) -> Result<u64, String> {
        let question = Relay {
            namespace: bind(&outbox.namespace, source),
            source: if outbox.cargo == Cargo::Placed {
                outbox.target
            } else {
                ANY_TARGET
            },
            cargo: Cargo::Placed.into(),
            queue: outbox.queue.clone(),
            ..Relay::default()
        };
        Ok(self.deliver(question, Purpose::Probe).await?.next)
    }
}
