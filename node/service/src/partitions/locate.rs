//! Finds the shards of a namespace, and which of them have no leader.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_machine::read;
use quorate_terms::partitions::{PARTITIONS_MAX, bind, split};

use crate::error::CommandError;
use crate::shards::ShardId;
use crate::{Context, Service, or_default};

/// How often a waiting call checks for shards without a leader. The call must respond within one
/// second, because clients retry it after that time.
const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(400);

impl Service {
    /// The shard of a namespace, and the client address of its leader if that is known.
    pub async fn locate(&self, namespace: &str) -> (ShardId, Option<String>) {
        let id = self.0.directory.catalogue().shard_of(namespace);
        (id, self.leader_addr(id).await)
    }

    /// The shards of a namespace's partitions that have no known leader. Empty without data shards.
    pub async fn leaderless(&self, namespace: &str) -> Vec<ShardId> {
        if !self.has_data_shards() {
            return Vec::new();
        }
        let catalogue = self.0.directory.catalogue();
        let name = or_default(split(namespace).0.into());
        let placed = catalogue
            .placements
            .iter()
            .filter(|it| split(&it.name).0 == name);
        let mut ids: BTreeSet<ShardId> = placed.flat_map(|it| it.shards.iter().copied()).collect();
        ids.insert(catalogue.shard_of(&name));
        let asked = ids
            .into_iter()
            .map(async |id| self.is_leaderless(id).await.then_some(id));
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Waits until a queue's changes have reached all partitions, like [`Self::await_definitions`].
    /// Gives up early if a partition's shard has no leader. Otherwise the client would abandon the
    /// call without learning that its change is committed.
    pub(crate) async fn await_defined(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<(), CommandError> {
        let outage = async {
            loop {
                tokio::time::sleep(OUTAGE_CHECK_INTERVAL).await;
                let count = read::partitions(
                    &self.shard(context)?.state().read(),
                    context.namespace(),
                    queue,
                );
                let down = self.leaderless(context.namespace()).await;
                let catalogue = self.0.directory.catalogue();
                let shard_of = |k| catalogue.shard_of(&bind(split(context.namespace()).0, k));
                // A deleted queue no longer has a partition count, so check all possible
                // partitions.
                if let Some(k) =
                    (1..count.unwrap_or(PARTITIONS_MAX)).find(|k| down.contains(&shard_of(*k)))
                {
                    let why = format!(
                        "partition {k} has not taken it yet: shard {} has no leader",
                        shard_of(k)
                    );
                    return Err(CommandError::InTransit(why));
                }
            }
        };
        tokio::select! {
            biased;
            arrived = self.await_definitions(context, queue) => arrived,
            down = Box::pin(outage) => down,
        }
    }

    async fn is_leaderless(&self, id: ShardId) -> bool {
        match self.served(id).filter(|served| served.shard.leads()) {
            Some(served) => !served.shard.replica.is_in_touch(),
            // Also ask the shard's hosts, because a follower cannot tell that its leader has lost
            // the majority.
            None => {
                self.leader_addr(id).await.is_none()
                    || !self
                        .0
                        .directory
                        .ask_hosts(id)
                        .await
                        .is_some_and(|host| host.leads)
            }
        }
    }

    async fn leader_addr(&self, id: ShardId) -> Option<String> {
        match self.is_follower(id) {
            true => self
                .other_leader(id)
                .await
                .filter(|host| host.leads)
                .map(|host| host.client_addr),
            false => self.me().ok().map(|me| me.place.client_addr.clone()),
        }
    }
}
