//! Empties a shard's outboxes, which hold parcels: batches of messages for other partitions. To
//! keep its parcels in order, an outbox has at most one relay in flight to each target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_machine::command::{Cargo, Parcel, Relay};
use quorate_machine::limits::RELAY_PARCELS_MAX;
use quorate_machine::read::{self, Outbound, Waiting};
use quorate_raft::directory::RelayResponse;
use quorate_simpoint::{Bug, buggify, planted};
use quorate_terms::partitions::bind;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::Purpose;
use crate::Service;
use crate::error::describe::Describe as _;
use crate::served::Served;

/// The maximum number of relays in flight from one shard to another.
const IN_FLIGHT_MAX: usize = 32;
/// The bounds on a blocked outbox's retry delay. Within these bounds, the delay equals the time for
/// which the outbox has been blocked.
pub(super) const RETRY_MIN: Duration = Duration::from_millis(20);
pub(super) const RETRY_MAX: Duration = Duration::from_secs(1);

/// The result of one attempt to relay batches from an outbox to a target partition.
pub(super) struct Sent {
    target: u32,
    /// The target partition has accepted every batch below this relay sequence number.
    pub(super) next: u64,
    /// The sequence numbers of accepted batches whose messages the target still has to pass on to
    /// other partitions.
    pub(super) pending: Vec<u64>,
}

impl Served {
    pub(super) fn is_outbox_empty(&self, outbox: &Outbound) -> bool {
        !read::has_outbox(&self.shard.state().read(), &outbox.key).unwrap_or(false)
    }
}

impl Service {
    /// Sends the contents of the shard's outboxes to other partitions, whenever this node leads the
    /// shard.
    pub(crate) async fn keep_relaying(self, served: Arc<Served>) {
        let mut leadership = served.shard.leadership.clone();
        while leadership.wait_for(|now| now.mine).await.is_ok() {
            tokio::select! {
                biased;
                _ = served.shard.lost_leadership() => {}
                () = self.drain_all(&served) => {}
                () = self.watch_partitions(&served) => {}
            }
            served.relays.blocked.lock().clear();
            served.relays.at_quota.lock().clear();
            served.relays.taken.lock().clear();
            served.relays.overtaking.lock().clear();
            // Drop the cached schema rules. This node no longer leads, and only the leader is told
            // when they change.
            served.relays.probed.lock().clear();
            served.validators.mark_stale();
        }
    }

    async fn drain_all(&self, served: &Served) {
        let mut changes = served.shard.hub.transit_changes();
        let mut draining = FuturesUnordered::new();
        let mut keys = BTreeSet::new();
        loop {
            // A read error can be ignored here, because an unreadable state stops the replica.
            let all = read::outboxes(&served.shard.state().read(), None).unwrap_or_default();
            let new = all
                .into_iter()
                .filter(|outbox| keys.insert(outbox.key.clone()));
            draining.extend(new.map(|outbox| self.drain_outbox(served, outbox)));
            loop {
                tokio::select! {
                    biased;
                    Some(key) = draining.next() => drop(keys.remove(&key)),
                    _ = changes.changed() => break,
                }
            }
        }
    }

    /// Relays an outbox's contents to other partitions until it is empty, then returns the outbox's
    /// key.
    async fn drain_outbox(&self, served: &Served, outbox: Outbound) -> Bytes {
        match outbox.cargo.is_passed_on() {
            true => self.drain_multi_hop_outbox(served, &outbox).await,
            false => self.drain_direct_outbox(served, &outbox).await,
        }
        served
            .relays
            .blocked
            .lock()
            .retain(|(key, _), _| *key != outbox.key);
        served.relays.at_quota.lock().remove(&outbox.key);
        served.relays.taken.lock().remove(&outbox.key);
        served.relays.overtaking.lock().remove(&outbox.key);
        outbox.key
    }

    /// Empties an outbox whose target partitions store the relayed items themselves, instead of
    /// passing them on.
    async fn drain_direct_outbox(&self, served: &Served, outbox: &Outbound) {
        let mut changes = served.shard.hub.transit_changes();
        let mut next = BTreeMap::new();
        let mut busy = BTreeSet::new();
        let mut sending = FuturesUnordered::new();
        loop {
            changes.mark_unchanged();
            let waiting =
                read::waiting(&served.shard.state().read(), &outbox.key).unwrap_or_default();
            if waiting.is_empty() {
                return;
            }
            let (arrived, lacking) = split_by_arrival(&waiting, &next);
            if !arrived.is_empty() {
                served.trim_delivered(&arrived).await;
                continue;
            }
            let idle = lacking
                .into_iter()
                .filter(|(target, _)| busy.insert(*target));
            sending.extend(
                idle.map(|(target, numbers)| self.send_relay(served, outbox, target, numbers)),
            );
            let mut sent = tokio::select! {
                biased;
                sent = sending.next() => sent,
                // Also wake up when new queue definitions are added. Otherwise one target partition
                // that is down would delay the definitions for all other partitions.
                _ = changes.changed(), if outbox.cargo == Cargo::Definitions => None,
            };
            while let Some(Sent {
                target,
                next: reached,
                ..
            }) = sent
            {
                busy.remove(&target);
                next.entry(target)
                    .and_modify(|next| *next = reached.max(*next))
                    .or_insert(reached);
                sent = sending.next().now_or_never().flatten();
            }
        }
    }

    /// Returns the semaphore that limits the relays in flight to the target partition's shard.
    /// First waits while this replica is fenced off after a forced recovery.
    pub(super) async fn await_relay_limit(
        &self,
        served: &Served,
        outbox: &Outbound,
        target: u32,
    ) -> Arc<Semaphore> {
        let directory = &self.0.directory;
        let shard = directory
            .catalogue()
            .shard_of(&bind(&outbox.namespace, target));
        while directory.is_fenced(&served.shard) {
            sleep(RETRY_MAX).await;
        }
        let new = || Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        let mut turns = served.relays.turns.lock();
        turns.entry(shard).or_insert_with(new).clone()
    }

    /// Sends one relay command to partition `target`. The command carries the outbox's batches with
    /// sequence numbers in `numbers`, from the first, as far as they fit.
    pub(super) async fn send_relay(
        &self,
        served: &Served,
        outbox: &Outbound,
        target: u32,
        numbers: Vec<u64>,
    ) -> Sent {
        let turns = self.await_relay_limit(served, outbox, target).await;
        let mut turn = turns.acquire().await;
        if buggify("node/send/late") {
            sleep(10 * RETRY_MIN).await;
        }
        let mut command = served.build_relay(outbox, target, &numbers);
        let mut ready = Ok(());
        if outbox.cargo == Cargo::Joins {
            served.flag_overtaking_join_steps(outbox, &mut command.parcels);
        } else if command.parcels.iter().any(|parcel| parcel.is_behind) {
            drop(turn);
            ready = self
                .truncate_at_held_message(served, outbox, &mut command.parcels)
                .await;
            turn = turns.acquire().await;
        }
        let end = command.parcels.last().map_or(0, Parcel::end);
        let key = (outbox.key.clone(), target);
        let is_blocked = served.relays.blocked.lock().contains_key(&key);
        let mut answer = match ready {
            Ok(()) => {
                self.deliver_with_detour(served, command, Purpose::Store, is_blocked)
                    .await
            }
            Err(why) => Err(why),
        };
        drop(turn);
        if buggify("node/send/lose_answer") {
            answer = Err("the answer was lost (injected fault)".into());
        }
        let RelayResponse {
            next,
            blocked,
            pending,
            limit,
            overtaken,
            allows_overtaking,
            ..
        } = answer.unwrap_or_else(|blocked| RelayResponse {
            blocked,
            ..RelayResponse::default()
        });
        served.trim_overtaken(outbox, &overtaken).await;
        if limit == 0 {
            served.relays.at_quota.lock().remove(&outbox.key);
        } else {
            served.relays.at_quota.lock().insert(outbox.key.clone());
        }
        if blocked.is_empty() || numbers.get(1).is_some_and(|second| next >= *second) {
            served.relays.blocked.lock().remove(&key);
        } else {
            let since = {
                let mut all = served.relays.blocked.lock();
                let since = all.get(&key).map_or_else(Instant::now, |(since, _)| *since);
                all.insert(key, (since, blocked));
                since
            };
            if allows_overtaking {
                Box::pin(self.relay_past_refused(served, outbox, next)).await;
            }
            sleep(since.elapsed().clamp(RETRY_MIN, RETRY_MAX)).await;
        }
        Sent {
            target,
            next: if planted(Bug::OutboxTrimmedEarly) {
                end
            } else {
                next
            },
            pending,
        }
    }

    /// Hands a relay command to the leader of its target partition, on this node or another.
    pub(super) async fn deliver(
        &self,
        command: Relay,
        purpose: Purpose,
    ) -> Result<RelayResponse, String> {
        let id = self.0.directory.catalogue().shard_of(&command.namespace);
        if self.served(id).is_some_and(|served| served.shard.leads()) {
            return self
                .answer_relay(command, purpose)
                .await
                .map_err(|e| e.describe().message);
        }
        self.0.directory.relay(id, purpose.request(&command)).await
    }
}

/// Splits an outbox's waiting items by whether they have arrived. Returns the numbers of the items
/// that have reached all their target partitions, and for each target the numbers that it still
/// lacks.
fn split_by_arrival(
    waiting: &[Waiting],
    next: &BTreeMap<u32, u64>,
) -> (Vec<u64>, BTreeMap<u32, Vec<u64>>) {
    let mut arrived = Vec::new();
    let mut lacking = BTreeMap::<u32, Vec<u64>>::new();
    for Waiting {
        numbers, targets, ..
    } in waiting
    {
        let mut lack = targets
            .clone()
            .filter(|it| next.get(it).is_none_or(|next| *next < numbers.end))
            .peekable();
        if lack.peek().is_none() && arrived.len() < RELAY_PARCELS_MAX {
            arrived.push(numbers.start);
        }
        lack.for_each(|target| lacking.entry(target).or_default().push(numbers.start));
    }
    (arrived, lacking)
}
