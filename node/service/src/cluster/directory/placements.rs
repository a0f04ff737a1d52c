//! Namespaces in data shards: choosing a shard, querying their usage, and completing their
//! deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_machine::command::{
    ClosePlacement, Floor, Layout, NodeEntry, Op, Placement, ShardEntry,
};
use quorate_machine::read::{self, ReadError};
use quorate_machine::store::Read;
use quorate_raft::directory::{NamespaceUsage, RelayRequest, RelayResponse};
use tokio::time::timeout;

use super::edit::propose;
use super::report::LastReport;
use super::{CatalogueError, Directory};
use crate::cluster::planner::View;
use crate::shards::{Shard, ShardId};

/// How long a request waits for a new shard.
const FORM_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a request waits for the nodes' first reports. Placing a shard needs the zones in those
/// reports.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(2);

impl Directory {
    /// Chooses an active data shard for a new namespace. Other callers wait until the returned
    /// guard is dropped.
    pub async fn choose_shard(
        &self,
    ) -> Result<(ShardId, tokio::sync::MutexGuard<'_, ()>), CatalogueError> {
        let chosen = async {
            let placing = self.0.placing.lock().await;
            self.await_first_reports().await?;
            let id = self
                .edit_layout(|layout| self.find_or_add_shard(layout))
                .await?;
            let is_forming =
                |layout: &Layout| layout.shard(id).is_some_and(|entry| !entry.is_active);
            drop(
                self.subscribe()
                    .wait_for(|known| !is_forming(&known.layout))
                    .await,
            );
            match self.catalogue().layout.shard(id) {
                Some(_) => Ok((id, placing)),
                None => Err(CatalogueError::Busy(
                    "a new data shard failed to form".into(),
                )),
            }
        };
        let late = |_| CatalogueError::Busy("a new data shard is still forming".into());
        timeout(FORM_TIMEOUT, chosen).await.map_err(late)?
    }

    /// Stores the first catalogue if there is none yet, and waits briefly until every node has
    /// reported.
    pub(super) async fn await_first_reports(&self) -> Result<(), CatalogueError> {
        let nodes = self.edit_layout(|layout| Ok(layout.nodes.clone())).await?;
        let mut reports = self.reports();
        let replicas = self.settings().replicas;
        let reported = reports.wait_for(|all| has_reports_to_place(&nodes, all, replicas));
        drop(timeout(REPORTS_TIMEOUT, reported).await);
        Ok(())
    }

    fn find_or_add_shard(&self, layout: &mut Layout) -> Result<ShardId, CatalogueError> {
        let catalogue = self.adopt_newest_local_catalogue();
        let view = View::from_reports(self, layout, None);
        let namespaces = |id: ShardId| {
            catalogue
                .placements
                .iter()
                .filter(|it| it.shards.contains(&id))
                .count()
        };
        let usable = layout
            .shards
            .iter()
            .filter(|entry| !layout.is_split_target(entry.id))
            .filter(|entry| !entry.has_served() || view.leader(entry.id).is_some());
        let emptiest = usable.map(|entry| (namespaces(entry.id), entry.id)).min();
        let nodes = layout.nodes.iter().filter(|node| !node.is_leaving).count();
        let may_add = layout.shards.len() < nodes * self.settings().shards_per_node;
        match (emptiest, view.place(layout).filter(|_| may_add)) {
            (Some((0, id)), _) | (Some((_, id)), None) => Ok(id),
            (_, Some(nodes)) => {
                layout.last_shard += 1;
                tracing::info!(
                    shard = layout.last_shard,
                    "creating a data shard on {}",
                    nodes.join(", ")
                );
                layout.shards.push(ShardEntry {
                    id: layout.last_shard,
                    nodes,
                    ..ShardEntry::default()
                });
                Ok(layout.last_shard)
            }
            (None, None) => Err(CatalogueError::Busy(
                "too few nodes are up and have space for a data shard".into(),
            )),
        }
    }

    /// Fetches the usage of these namespaces from a data shard's leader. `None` if it does not
    /// respond.
    pub async fn usage(&self, id: ShardId, names: Vec<String>) -> Option<Vec<NamespaceUsage>> {
        if self.replica(id).is_some_and(|shard| shard.leads()) {
            return self.local_usage(id, &names).await;
        }
        let leader = self.find_host(id).await?;
        self.0
            .links
            .usage(&leader.peer_addr, self.shard_request(id, names))
            .await
            .ok()
    }

    /// Like [`Self::usage`], for a shard that this node leads.
    pub async fn local_usage(&self, id: ShardId, names: &[String]) -> Option<Vec<NamespaceUsage>> {
        let shard = self.replica(id)?;
        let found = shard
            .read(|state| {
                names
                    .iter()
                    .map(|name| {
                        Some(NamespaceUsage {
                            traffic: shard.traffic_of(name),
                            ..usage_of(state, name).ok()?
                        })
                    })
                    .collect()
            })
            .await;
        found.ok()?.0
    }

    /// Records in shard 0 the outcome of deleting a namespace: whether its data shard deleted it or
    /// kept it. Does nothing until the data shard has attempted the deletion.
    pub async fn close_placement(&self, first: &Shard, placement: &Placement) -> Option<()> {
        let Placement {
            name,
            revision,
            shards,
            ..
        } = placement.clone();
        let usage = self
            .usage(*shards.first()?, vec![name.clone()])
            .await?
            .pop();
        let usage = usage.filter(|usage| usage.revision == revision)?;
        let floor = Floor {
            position: usage.last_position,
            token: usage.last_token,
            version: usage.last_version,
        };
        let command = ClosePlacement {
            name,
            revision,
            ended_at: (!usage.exists).then_some(floor),
        };
        propose(first, Op::ClosePlacement(command)).await.ok()?;
        self.catalogue_with(first);
        Some(())
    }

    /// Streams a shard's part of a backup from the shard's leader on another node. Each `true` in
    /// `steps` asks the leader to continue, and each `false` is a keepalive.
    pub async fn backup_of(
        &self,
        id: ShardId,
        steps: BoxStream<'static, bool>,
    ) -> Result<BoxStream<'static, Result<Bytes, String>>, String> {
        let leader = self
            .find_host(id)
            .await
            .filter(|host| host.leads)
            .ok_or("it has no leader")?;
        let step = self.shard_request(id, Vec::new());
        let keepalive = self.shard_request(id, vec![String::new()]);
        let request = move |is_step| {
            if is_step {
                step.clone()
            } else {
                keepalive.clone()
            }
        };
        let requests = futures::stream::iter([true]).chain(steps).map(request);
        self.0
            .links
            .backup(&leader.peer_addr, requests.boxed())
            .await
    }

    /// Sends an encoded relay command to a shard's leader on another node.
    pub async fn relay(&self, id: ShardId, request: RelayRequest) -> Result<RelayResponse, String> {
        let leader = self.find_host(id).await.filter(|host| host.leads);
        let leader = leader.ok_or_else(|| format!("shard {id} has no leader"))?;
        self.relay_to(&leader.peer_addr, request).await
    }

    /// Like [`Self::relay`], to the node with this peer address.
    pub async fn relay_to(
        &self,
        addr: &str,
        request: RelayRequest,
    ) -> Result<RelayResponse, String> {
        let request = RelayRequest {
            cluster_id: self.cluster_id(),
            ..request
        };
        self.0.relay_links.relay(addr, request).await
    }
}

/// Whether there are enough node reports to place a new shard. Every node must have reported, and
/// at least `replicas` nodes (or all, if there are fewer) must have done so recently. Old reports
/// are not enough, because a re-elected leader still has the reports from its earlier term.
fn has_reports_to_place(
    nodes: &[NodeEntry],
    reports: &BTreeMap<String, LastReport>,
    replicas: usize,
) -> bool {
    let known = Vec::from_iter(nodes.iter().filter_map(|node| reports.get(&node.name)));
    let up = known.iter().filter(|report| report.is_up()).count();
    known.len() == nodes.len() && up >= replicas.min(nodes.len())
}

fn usage_of(state: &impl Read, name: &str) -> Result<NamespaceUsage, ReadError> {
    let revision = read::placement(state, name)?.map_or(0, |placement| placement.revision);
    let known = NamespaceUsage {
        name: name.into(),
        revision,
        ..NamespaceUsage::default()
    };
    match read::namespace(state, name) {
        Ok(info) => Ok(NamespaceUsage {
            exists: true,
            queues: info.queues,
            subscriptions: info.subscriptions,
            consumers: info.consumers,
            producers: info.producers,
            keys: read::kept_keys(state, &info)?,
            kv_bytes: info.kv_bytes,
            idempotency_keys: info.idempotency_keys,
            bytes: info.bytes,
            in_transit: read::outboxes(state, Some(name))?
                .iter()
                .map(|outbox| outbox.messages)
                .sum(),
            awaited_queue: read::awaited_queue(state, name)?.unwrap_or_default(),
            ..known
        }),
        Err(ReadError::Refused(_)) => {
            let Floor {
                position,
                token,
                version,
            } = read::namespace_floor(state, name)?;
            Ok(NamespaceUsage {
                last_position: position,
                last_token: token,
                last_version: version,
                ..known
            })
        }
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn placement_waits_for_recent_reports_from_enough_nodes() {
        let nodes = ["n1", "n2", "n3", "n4"].map(|name| NodeEntry {
            name: name.into(),
            ..NodeEntry::default()
        });
        let report = |node: &NodeEntry| {
            let last = LastReport {
                report: Default::default(),
                at: Instant::now(),
            };
            (node.name.clone(), last)
        };
        let mut reports = BTreeMap::from_iter(nodes[..3].iter().map(report));
        assert!(!has_reports_to_place(&nodes, &reports, 3));
        reports.extend([report(&nodes[3])]);
        assert!(has_reports_to_place(&nodes, &reports, 5));

        advance(Duration::from_secs(10)).await;
        reports.extend(nodes[..2].iter().map(report));
        assert!(!has_reports_to_place(&nodes, &reports, 3));
        reports.extend([report(&nodes[2])]);
        assert!(has_reports_to_place(&nodes, &reports, 3));
    }
}
