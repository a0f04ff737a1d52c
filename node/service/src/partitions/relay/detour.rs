//! Relays to another partition through a third node, when this node cannot reach that partition's
//! leader.
//!
//! One broken link between two leaders causes no election, so their partitions would otherwise
//! stall until it is repaired.

use std::time::Duration;

use quorate_machine::command::Relay;
use quorate_raft::directory::{RelayRequest, RelayResponse};
use quorate_simpoint::{Bug, planted};
use quorate_terms::partitions::bind;
use tokio::time::Instant;

use super::Purpose;
use crate::Service;
use crate::served::Served;
use crate::shards::ShardId;

/// How long relays keep going through another node before they try the target's leader directly
/// again.
const DETOUR_TTL: Duration = Duration::from_secs(5);

impl Service {
    /// Delivers a relay command like [`Self::deliver`], but may send it through a third node. A new
    /// third node is searched for only if `may_search` is set. Searching would delay the first
    /// report that a target is down.
    pub(super) async fn deliver_with_detour(
        &self,
        served: &Served,
        command: Relay,
        purpose: Purpose,
        may_search: bool,
    ) -> Result<RelayResponse, String> {
        let directory = &self.0.directory;
        let target = directory.catalogue().shard_of(&command.namespace);
        let detours = &served.relays.detours;
        let known = detours.lock().get(&target).cloned();
        if !may_search && known.is_none() || planted(Bug::NoDetour) {
            return self.deliver(command, purpose).await;
        }
        let request = || RelayRequest {
            is_detour: true,
            ..purpose.clone().request(&command)
        };
        if let Some((addr, since)) = known
            && since.elapsed() < DETOUR_TTL
            && let Ok(response) = directory.relay_to(&addr, request()).await
        {
            return Ok(response);
        }
        detours.lock().remove(&target);
        let direct = self.deliver(command.clone(), purpose.clone()).await;
        if direct.is_err() {
            for addr in self.detour_candidates(&command.namespace, target).await {
                if let Ok(response) = directory.relay_to(&addr, request()).await {
                    detours.lock().insert(target, (addr, Instant::now()));
                    return Ok(response);
                }
            }
        }
        direct
    }

    /// The nodes to relay through if the target shard's leader is unreachable: one of that shard's
    /// followers, and the leader of partition 0. Partition 0 may be [holding back](super::hold) its
    /// own messages until these arrive.
    async fn detour_candidates(&self, namespace: &str, target: ShardId) -> Vec<String> {
        let directory = &self.0.directory;
        if !self.is_follower(target) {
            return Vec::new();
        }
        let follower = directory.ask_hosts(target).await;
        if follower.as_ref().is_some_and(|host| host.leads) {
            return Vec::new();
        }
        let first = directory.catalogue().shard_of(&bind(namespace, 0));
        let mut hosts = Vec::from_iter(follower);
        if first != target && self.is_follower(first) {
            hosts.extend(directory.ask_hosts(first).await.filter(|host| host.leads));
        }
        hosts.dedup_by_key(|host| host.id);
        hosts.into_iter().map(|host| host.peer_addr).collect()
    }

    /// Forwards another node's relay command directly to its target partition.
    ///
    /// # Errors
    /// Why the target has not taken it.
    pub async fn serve_detour(
        &self,
        command: Relay,
        purpose: Purpose,
    ) -> Result<RelayResponse, String> {
        self.deliver(command, purpose).await
    }
}
