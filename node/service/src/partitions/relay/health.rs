//! Records which partitions are down, so that messages without a key go to the others.
//!
//! Only partition 0 distributes such messages round-robin, so the leader of its shard monitors the
//! namespace's other shards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::{AvoidPartitions, Cargo, Relay};
use quorate_machine::read;
use quorate_machine::versions::JOINS;
use quorate_terms::partitions::{bind, split};
use tokio::time::{sleep, timeout};

use super::Purpose;
use crate::Service;
use crate::served::Served;
use crate::shards::ShardId;

const INTERVAL: Duration = Duration::from_secs(1);
/// A shard that cannot serve a read in this time counts as down.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// For each namespace, maps its partitions in other shards to those shards.
type Remote = BTreeMap<String, BTreeMap<u32, ShardId>>;

impl Service {
    /// Monitors the partitions in other shards, and records which are down. Never returns.
    pub(super) async fn watch_partitions(&self, served: &Served) {
        let mut catalogues = self.0.directory.subscribe();
        loop {
            let catalogue = catalogues.borrow_and_update().clone();
            let remote = remote_partitions(&catalogue, served.shard.id());
            tokio::select! {
                biased;
                Ok(()) = catalogues.changed() => {}
                () = self.watch_remote(served, &remote) => {}
            }
        }
    }

    async fn watch_remote(&self, served: &Served, remote: &Remote) {
        // Checking one partition per shard is enough.
        let mut shards = BTreeMap::new();
        for (namespace, partitions) in remote {
            shards.extend(
                partitions
                    .iter()
                    .map(|(partition, shard)| (*shard, bind(namespace, *partition))),
            );
        }
        if shards.is_empty() {
            return std::future::pending().await;
        }
        let mut recorded = None;
        loop {
            sleep(INTERVAL).await;
            if served.shard.replica.written_version() < JOINS {
                continue;
            }
            let checks = shards
                .iter()
                .map(async |(id, partition)| (!self.is_up(partition).await).then_some(*id));
            let down: BTreeSet<ShardId> = futures::future::join_all(checks)
                .await
                .into_iter()
                .flatten()
                .collect();
            if recorded.as_ref() != Some(&down) {
                recorded = store_down_lists(served, remote, &down)
                    .await
                    .then_some(down);
            }
        }
    }

    /// Whether the partition's shard serves a linearizable read in time. Asking who leads would not
    /// be enough, because a leader that has lost its majority still reports itself as leader.
    async fn is_up(&self, partition: &str) -> bool {
        let question = Relay {
            namespace: partition.into(),
            cargo: Cargo::Joins.into(),
            ..Relay::default()
        };
        matches!(
            timeout(
                READ_TIMEOUT,
                self.deliver(question, Purpose::Follow(vec![0]))
            )
            .await,
            Ok(Ok(_))
        )
    }
}

/// Stores each namespace's list of partitions that are down. Returns whether all lists are now up
/// to date.
async fn store_down_lists(served: &Served, remote: &Remote, down: &BTreeSet<ShardId>) -> bool {
    let shard = &served.shard;
    // Wait for a read barrier, because a new leader may not have applied its predecessor's lists
    // yet.
    if shard.read(|_| ()).await.is_err() {
        return false;
    }
    for (namespace, shards) in remote {
        let partitions = Vec::from_iter(
            shards
                .iter()
                .filter(|(_, id)| down.contains(id))
                .map(|(at, _)| *at),
        );
        if read::avoided(&shard.state().read(), namespace).is_ok_and(|known| known != partitions) {
            let command = AvoidPartitions {
                namespace: namespace.clone(),
                partitions,
            };
            if shard.proposer.propose(command.into()).await.is_err() {
                return false;
            }
        }
    }
    true
}

fn remote_partitions(catalogue: &Catalogue, own: ShardId) -> Remote {
    let mut remote = Remote::new();
    for placement in &catalogue.placements {
        if let (namespace, Some(partition)) = split(&placement.name)
            && let Some(shard) = placement.shards.first().filter(|shard| **shard != own)
            && catalogue.shard_of(namespace) == own
        {
            remote
                .entry(namespace.into())
                .or_default()
                .insert(partition, *shard);
        }
    }
    remote
}
