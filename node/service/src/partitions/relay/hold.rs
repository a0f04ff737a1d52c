//! Keeps a fan-in's or event's message from overtaking earlier messages. A relayed join step (a
//! change to a fan-in or an event) may publish a message in partition 0. That message is held back
//! until the step's source partition has relayed its earlier messages.
//!
//! Holding a message also delays the rest of its outbox. So a message is held only if the obstacle
//! to the earlier messages would block that outbox anyway. It is not held in two cases:
//!
//! * The source partition is down.
//! * The earlier messages are blocked by the byte quota, which does not apply to this message.
//!
//! A source that cannot reach the target sends its earlier messages on a [detour](super::detour).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use prost::Message as _;
use quorate_machine::command::{Cargo, Join, JoinKind, Parcel, Relay};
use quorate_machine::read::{self, Outbound};
use quorate_raft::directory::RelayResponse;
use quorate_terms::partitions::bind;
use tokio::time::timeout;

use super::Purpose;
use crate::Service;
use crate::error::CommandError;
use crate::served::Served;
use crate::served::silence::Silence;

/// The target partition to name in a probe about a held-back message that is not assigned to a
/// partition yet. Such a message waits only for other unassigned messages.
const UNPLACED: u32 = u32::MAX;
/// The timeout for probing a source partition: enough for a direct call to time out and for a retry
/// through another node.
const ASK_TIMEOUT: Duration = Duration::from_secs(7);

impl Served {
    /// Lists a partition's message outboxes to other partitions. Each comes with the sequence
    /// number of its oldest batch that the target has not accepted. Skips outboxes that are blocked
    /// by a quota.
    fn oldest_unsent_per_outbox(&self, namespace: &str) -> Vec<(Outbound, u64)> {
        let state = self.shard.state().read();
        let mut outboxes = read::outboxes(&state, Some(namespace)).unwrap_or_default();
        outboxes.retain(|outbox| {
            matches!(outbox.cargo, Cargo::Placed | Cargo::Unplaced)
                && !self.relays.at_quota.lock().contains(&outbox.key)
        });
        let oldest = |outbox: Outbound| {
            let number =
                read::first_parcel(&state, &outbox.key, self.accepted_below(&outbox)).ok()??;
            Some((outbox, number))
        };
        outboxes.into_iter().filter_map(oldest).collect()
    }

    /// Sets `is_behind` on relayed changes to fan-ins and events. A change is flagged if the
    /// message that it triggers could overtake this partition's unsent messages for the same queue.
    pub(super) fn flag_overtaking_join_steps(&self, joins: &Outbound, steps: &mut [Parcel]) {
        let unsent = self.oldest_unsent_per_outbox(&bind(&joins.namespace, joins.source));
        if unsent.is_empty() {
            return;
        }
        for step in steps {
            let join = Join::decode(step.messages.clone()).unwrap_or_default();
            // A signal does not name the queue of the message that it triggers. So for a signal, an
            // unsent message for any queue counts as earlier. Partition 0 knows the queue, and
            // later probes only for that queue.
            let is_earlier = |(outbox, oldest): &(Outbound, u64)| {
                *oldest < step.number
                    && (join.kind() == JoinKind::Signal || outbox.queue == join.queue)
            };
            step.is_behind = !join.removes && unsent.iter().any(is_earlier);
        }
    }

    /// Answers partition 0's probe for this partition's oldest unrelayed batch for a queue.
    /// Partition 0 holds back a message until that batch is relayed. The probe's `source` field
    /// carries the held message's target partition, and the response's `next` is the batch's
    /// sequence number.
    pub(super) async fn answer_oldest_unsent_probe(
        &self,
        question: &Relay,
    ) -> Result<RelayResponse, CommandError> {
        // Wait for a read barrier, because a new leader may not have applied the batch yet.
        self.shard.read(|_| ()).await?;
        let mut unsent = self.oldest_unsent_per_outbox(&question.namespace);
        unsent.retain(|(outbox, _)| {
            outbox.queue == question.queue
                && (outbox.cargo == Cargo::Unplaced || outbox.target == question.source)
        });
        let oldest = unsent.iter().map(|(_, oldest)| *oldest).min();
        Ok(RelayResponse {
            next: oldest.unwrap_or(u64::MAX),
            ..RelayResponse::default()
        })
    }
}

impl Service {
    /// Truncates a relay command before the first message that must wait for another partition's
    /// earlier messages. Fails with the reason if nothing is left to send.
    pub(super) async fn truncate_at_held_message(
        &self,
        served: &Served,
        outbox: &Outbound,
        parcels: &mut Vec<Parcel>,
    ) -> Result<(), String> {
        let mut oldest_by_source = BTreeMap::new();
        for at in 0..parcels.len() {
            if !std::mem::take(&mut parcels[at].is_behind) {
                continue;
            }
            let step = read::made_of(&served.shard.state().read(), parcels[at].number);
            let Some((source, number)) = step.map_err(|e| e.to_string())? else {
                continue;
            };
            if let Entry::Vacant(unknown) = oldest_by_source.entry(source) {
                unknown.insert(self.probe_oldest_unsent(served, outbox, source).await);
            }
            if oldest_by_source[&source] < number {
                parcels.truncate(at);
                let why = format!(
                    "a fan-in or an event waits for earlier messages of partition {source}"
                );
                return if at == 0 { Err(why) } else { Ok(()) };
            }
        }
        Ok(())
    }

    /// Asks partition `source` for the sequence number of its oldest unrelayed batch for the
    /// outbox's queue and target. Returns `u64::MAX` if there is no such batch or the source is
    /// down, so that nothing is held back. Returns 0 during a brief outage, so that the wait
    /// continues.
    async fn probe_oldest_unsent(&self, served: &Served, outbox: &Outbound, source: u32) -> u64 {
        let question = Relay {
            namespace: bind(&outbox.namespace, source),
            source: if outbox.cargo == Cargo::Placed {
                outbox.target
            } else {
                UNPLACED
            },
            cargo: Cargo::Placed.into(),
            queue: outbox.queue.clone(),
            ..Relay::default()
        };
        // Probe the source partition even if it missed earlier probes. It may have recovered, and
        // just have sent this change to a fan-in or event.
        let directory = &self.0.directory;
        let shard = directory.catalogue().shard_of(&question.namespace);
        let asked = self.deliver_with_detour(served, question, Purpose::Probe, true);
        let sources = &served.relays.silent_sources;
        if let Ok(Ok(answer)) = timeout(ASK_TIMEOUT, asked).await {
            sources.record_answer(shard);
            return answer.next;
        }
        match sources.record_failure(shard, directory.has_majority(shard).await) {
            Silence::Transient => 0,
            Silence::Down => u64::MAX,
        }
    }
}
