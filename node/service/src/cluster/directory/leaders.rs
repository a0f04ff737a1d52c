//! Finds a shard's leader. A node with a replica knows the leader from Raft; any other node asks
//! the nodes that have a replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_machine::command::{Layout, NodeEntry};
use quorate_raft::HAND_OVER_TIMEOUT;
use tokio::time::Instant;

use super::Directory;
use crate::shards::error::Unavailable;
use crate::shards::{FIRST, Shard, ShardId};

/// How long a leader lookup is cached. A lookup that found no leader is cached for a quarter of
/// this.
const CACHE_TTL: Duration = Duration::from_millis(400);

/// Caches the last leader lookup of each shard. Concurrent callers share one lookup through the
/// inner lock.
#[derive(Default)]
pub(super) struct Cache(Mutex<BTreeMap<ShardId, Arc<tokio::sync::Mutex<Lookup>>>>);

type Lookup = Option<(Instant, Option<Host>)>;

/// Another node, which has a replica of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Its id in the cluster.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` for other nodes.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
    /// Whether the host leads the shard. False if the lookup found no leader, and returned another
    /// node with a replica instead.
    pub leads: bool,
}

impl Directory {
    /// Finds the shard's leader, if that is another node. If this node has no replica and finds no
    /// leader, returns any responding node that has a replica.
    pub async fn find_host(&self, id: ShardId) -> Option<Host> {
        let Some(shard) = self.replica(id) else {
            return self.ask_hosts(id).await;
        };
        shard.await_leader().await.err()?;
        match self.followed_leader(&shard) {
            // A replica that was moved off this node no longer hears from the leader, so ask the
            // shard's other nodes.
            None if id != FIRST && !self.is_wanted(id) => self.ask_hosts(id).await,
            None if is_joining(&shard) => self.ask_hosts(id).await.filter(|host| host.leads),
            leader => leader,
        }
    }

    /// Waits until [`Self::find_host`] would no longer return `host`.
    pub async fn host_replaced(&self, id: ShardId, host: &Host) {
        if let Some(shard) = self.replica(id) {
            let mut leadership = shard.leadership.clone();
            leadership.mark_unchanged();
            while self
                .followed_leader(&shard)
                .is_some_and(|leader| leader.id == host.id)
            {
                if leadership.changed().await.is_err() {
                    return std::future::pending().await; // the replica has stopped
                }
            }
            if id == FIRST || self.is_wanted(id) && !is_joining(&shard) {
                return;
            }
        }
        while self
            .ask_hosts(id)
            .await
            .is_some_and(|found| found.id == host.id)
        {
            tokio::time::sleep(CACHE_TTL).await;
        }
    }

    /// The error that redirects a client to a node with the shard.
    pub async fn redirect(&self, id: ShardId) -> Unavailable {
        match self.find_host(id).await {
            Some(Host {
                name, client_addr, ..
            }) => Unavailable::NotLeader { name, client_addr },
            None => Unavailable::NoQuorum,
        }
    }

    /// Like [`Shard::await_leader`], but a replica that is still joining asks the shard's other
    /// nodes who leads.
    pub(crate) async fn await_leader(&self, shard: &Shard) -> Result<(), Unavailable> {
        match shard.await_leader().await {
            Err(Unavailable::NoQuorum) if is_joining(shard) => {
                Err(Box::pin(self.redirect(shard.id())).await)
            }
            known => known,
        }
    }

    /// Asks the shard's other nodes which of them leads. If none does, returns any node that
    /// responded.
    pub async fn ask_hosts(&self, id: ShardId) -> Option<Host> {
        let catalogue = self.catalogue();
        let me = self.me().ok()?;
        let others: Vec<&NodeEntry> = hosts(&catalogue.layout, id)
            .filter(|node| node.name != me.name)
            .collect();
        others.first()?;
        let slot = self.0.leaders.0.lock().entry(id).or_default().clone();
        let mut last = slot.lock().await;
        if let Some((_, host)) = last.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return host.clone();
        }
        let ask = |node| self.ask_if_leader(id, node);
        let mut asked = others.into_iter().map(ask).collect::<FuturesUnordered<_>>();
        let mut found = None;
        while !found.as_ref().is_some_and(|host: &Host| host.leads)
            && let Some(answer) = asked.next().await
        {
            found = answer
                .filter(|host| host.leads || found.is_none())
                .or(found);
        }
        let ttl = if found.as_ref().is_some_and(|host| host.leads) {
            CACHE_TTL
        } else {
            CACHE_TTL / 4
        };
        *last = Some((Instant::now() + ttl, found.clone()));
        found
    }

    /// Whether a majority of a shard's nodes are up and run their replicas.
    pub async fn has_majority(&self, id: ShardId) -> bool {
        let catalogue = self.catalogue();
        let mut asked: FuturesUnordered<_> = hosts(&catalogue.layout, id)
            .map(|node| self.ask_if_leader(id, node))
            .collect();
        let mut needed = asked.len() / 2 + 1;
        while needed > 0
            && let Some(answer) = asked.next().await
        {
            needed -= usize::from(answer.is_some());
        }
        needed == 0
    }

    async fn ask_if_leader(&self, id: ShardId, node: &NodeEntry) -> Option<Host> {
        let leads = self
            .0
            .links
            .leads(&node.peer_addr, self.shard_request(id, Vec::new()))
            .await
            .ok()?;
        let NodeEntry {
            id,
            name,
            peer_addr,
            client_addr,
            ..
        } = node.clone();
        Some(Host {
            id,
            name,
            peer_addr,
            client_addr,
            leads,
        })
    }

    /// Peer addresses at which members of a shard may be found.
    pub fn seeds(&self, id: ShardId) -> Vec<String> {
        let catalogue = self.catalogue();
        let me = self.me().map(|me| me.name.as_str()).unwrap_or_default();
        let listed = hosts(&catalogue.layout, id)
            .filter(|node| node.name != me)
            .map(|node| &node.peer_addr);
        listed
            .chain(self.0.setup.seeds.iter().filter(|_| id == FIRST))
            .cloned()
            .collect()
    }

    /// Whether the catalogue assigns a replica of this data shard to this node.
    pub fn is_wanted(&self, id: ShardId) -> bool {
        self.me().is_ok_and(|me| {
            self.catalogue()
                .layout
                .shard(id)
                .is_some_and(|entry| entry.wants(&me.name))
        })
    }

    /// Transfers this node's leadership of a shard to the node `to`, if `to` has caught up.
    pub async fn hand_over(&self, id: ShardId, to: &str) {
        let Some(shard) = self.replica(id) else {
            return;
        };
        let membership = shard.replica.membership();
        let is_fit = |follower: &quorate_raft::Follower| {
            follower.name == to
                && membership.is_voter(follower.id)
                && follower.report.is_some_and(|report| !report.drained)
                && follower.lag_entries <= quorate_raft::LAG_ENTRIES_MAX
        };
        if let Some(follower) = shard.replica.followers().into_iter().find(is_fit) {
            shard
                .replica
                .hand_over_to(follower.id, HAND_OVER_TIMEOUT)
                .await;
        }
    }

    /// Runs [`Self::hand_over`] on the node `from`, which may be this node.
    pub(in crate::cluster) async fn ask_to_hand_over(&self, id: ShardId, from: &str, to: &str) {
        if self.me().is_ok_and(|me| me.name == from) {
            return self.hand_over(id, to).await;
        }
        if let Some(node) = self.catalogue().layout.node(from)
            && let Err(why) = self
                .0
                .links
                .hand_over(&node.peer_addr, self.shard_request(id, vec![to.into()]))
                .await
        {
            tracing::info!(
                shard = id,
                "failed to move the leadership from {from} to {to}: {why}"
            );
        }
    }

    /// Calls the Kafka gateway of another node.
    pub async fn call_gateway(
        &self,
        addr: &str,
        call: bytes::Bytes,
        timeout: Duration,
    ) -> Result<bytes::Bytes, String> {
        self.0
            .gateway_links
            .gateway(addr, self.cluster_id(), call, timeout)
            .await
    }

    /// The node that the local replica follows as its leader, if there is one.
    fn followed_leader(&self, shard: &Shard) -> Option<Host> {
        let quorate_raft::Member { id, peer } = shard.other_leader()?;
        let id = if shard.id() == FIRST {
            id
        } else {
            self.catalogue().layout.node(&peer.name)?.id
        };
        Some(Host {
            id,
            name: peer.name,
            peer_addr: peer.peer_addr,
            client_addr: peer.client_addr,
            leads: true,
        })
    }
}

/// Whether this is a data shard's replica that does not vote yet. Such a replica may not know the
/// leader's address until it receives the log or a snapshot.
fn is_joining(shard: &Shard) -> bool {
    shard.id() != FIRST && !shard.replica.membership().is_voter(shard.replica.node_id())
}

/// The nodes that have, or are assigned, a replica of a shard.
pub fn hosts(layout: &Layout, id: ShardId) -> impl Iterator<Item = &NodeEntry> {
    let entry = layout.shard(id);
    layout.nodes.iter().filter(move |node| match entry {
        Some(entry) => entry.uses(&node.name),
        None => id == FIRST && !node.is_data_node,
    })
}
