//! Operator changes to the layout: replica moves, balancing, node removal and lost shards.

use std::time::Duration;

use quorate_machine::command::{Layout, NodeEntry, ShardEntry};
use quorate_machine::versions::JOINS;
use quorate_raft::directory::ReplicaReport;
use tokio::time::timeout;

use super::{CatalogueError, Directory};
use crate::cluster::planner::{Blocked, View, replace_node};
use crate::cluster::settings::REPLICAS_PER_NODE_MAX;
use crate::shards::ShardId;

/// How long to wait for a recovered replica to become leader. The recovery call returns before the
/// election.
const RECOVERY_WAIT: Duration = Duration::from_secs(3);

impl Directory {
    /// Starts moving a replica, and pins the shard's replicas. If a replica is already moving to
    /// `from`, that move is redirected to `to`.
    pub async fn move_shard(
        &self,
        id: ShardId,
        from: &str,
        to: &str,
    ) -> Result<(), CatalogueError> {
        let change = |layout: &mut Layout| {
            let view = View::from_reports(self, layout, None);
            let entry = layout
                .shard(id)
                .filter(|it| it.is_active)
                .ok_or(CatalogueError::UnknownShard(id))?;
            if entry.from == from && entry.to == to && entry.is_moving() {
                return Ok(()); // a repeated request
            }
            if !entry.wants(from) {
                find_node(layout, from)?;
                return Err(CatalogueError::unfit(
                    from,
                    format!("has no replica of shard {id}"),
                ));
            }
            if entry.is_moving() && entry.to != from {
                return Err(CatalogueError::unfit(
                    from,
                    format!("cannot be moved yet: shard {id} is already moving"),
                ));
            }
            check_target(layout, &view, to)?;
            if entry.wants(to) {
                return Err(CatalogueError::unfit(
                    to,
                    format!("already has a replica of shard {id}"),
                ));
            }
            if !view.has_space(to, id) {
                return Err(CatalogueError::unfit(
                    to,
                    format!("has too little disk space for shard {id}"),
                ));
            }
            let can_pin = layout.version >= JOINS;
            if let Some(entry) = layout.shard_mut(id) {
                replace_node(entry, from, to);
                entry.is_pinned = can_pin;
            }
            Ok(())
        };
        self.edit_layout(change).await
    }

    /// Pins a shard's leadership to the named node. An empty name unpins both the leadership and
    /// the replicas, so that the planner may move them again.
    pub async fn pin_leader(&self, id: ShardId, name: &str) -> Result<(), CatalogueError> {
        let change = |layout: &mut Layout| {
            if !name.is_empty() {
                find_node(layout, name)?;
                if layout.version < JOINS {
                    return Err(CatalogueError::NeedsVersion(JOINS));
                }
            }
            let entry = layout
                .shard_mut(id)
                .ok_or(CatalogueError::UnknownShard(id))?;
            if name.is_empty() {
                entry.is_pinned = false;
            } else if !entry.wants(name) {
                let problem = format!("has no replica of shard {id}");
                return Err(CatalogueError::unfit(name, problem));
            }
            entry.pinned_leader = name.into();
            Ok(())
        };
        self.edit_layout(change).await
    }

    /// Pauses or resumes balancing.
    pub async fn set_paused(&self, is_paused: bool) -> Result<(), CatalogueError> {
        let change = |layout: &mut Layout| {
            layout.is_paused = is_paused;
            Ok(())
        };
        self.edit_layout(change).await
    }

    /// Sets the number of voters that the planner keeps in shard 0.
    pub async fn set_voters(&self, count: u32) -> Result<(), CatalogueError> {
        let change = |layout: &mut Layout| {
            if layout.version < JOINS {
                return Err(CatalogueError::NeedsVersion(JOINS));
            }
            let limit = self.settings().voters(count);
            if limit != count {
                let problem =
                    format!("runs with --voters-max {limit}; lower that on all nodes first");
                return Err(CatalogueError::unfit(&self.me()?.name, problem));
            }
            layout.voters = count;
            Ok(())
        };
        self.edit_layout(change).await
    }

    /// Starts or stops moving all replicas off a node. Returns how many shards may still need the
    /// node.
    pub async fn set_leaving(&self, name: &str, is_leaving: bool) -> Result<usize, CatalogueError> {
        let change = |layout: &mut Layout| {
            let mut entry = find_node(layout, name)?.clone();
            entry.is_leaving = is_leaving;
            entry.changes_role &= !is_leaving;
            layout.put_node(entry);
            if layout
                .nodes
                .iter()
                .all(|node| node.is_leaving || node.is_data_node)
            {
                return Err(CatalogueError::unfit(
                    name,
                    "cannot leave: it is the last voting member",
                ));
            }
            // Check the node's own report as well as the layout. The layout names only one source
            // node per move, but a repair during the move can replace more voters.
            let view = View::from_reports(self, layout, None);
            let may_need = |entry: &&ShardEntry| {
                entry.uses(name)
                    || entry.is_moving() && view.leader(entry.id).is_none()
                    || self
                        .reported_group_ids(name, entry.id)
                        .contains(&entry.cluster_id)
            };
            Ok(layout.shards.iter().filter(may_need).count())
        };
        self.edit_layout(change).await
    }

    /// Finds a shard whose replica cannot move off the named node, and the reason. Always `None`
    /// unless this node leads shard 0.
    pub fn obstacle_to_leaving(&self, name: &str) -> Option<(ShardId, Blocked)> {
        let layout = &self.catalogue().layout;
        let mut all = View::of_leader(self, layout)?.blocked(layout).into_iter();
        all.find(|(id, _)| layout.shard(*id).is_some_and(|entry| entry.uses(name)))
    }

    /// Removes a data node that has no replicas. Returns false for a member of shard 0.
    pub async fn remove_data_node(&self, name: &str) -> Result<bool, CatalogueError> {
        let change = |layout: &mut Layout| {
            if layout.shards.iter().any(|entry| entry.uses(name)) {
                return Err(CatalogueError::Busy(format!("{name} still has replicas")));
            }
            let is_data_node = find_node(layout, name)?.is_data_node;
            layout
                .nodes
                .retain(|node| node.name != name || !is_data_node);
            Ok(is_data_node)
        };
        self.edit_layout(change).await
    }

    /// Lets a node bootstrap a new Raft group for a shard that has lost all its replicas.
    pub async fn refound(&self, id: ShardId, name: &str) -> Result<(), CatalogueError> {
        // Ask the nodes directly, because a new leader has no reports yet.
        let alive = match self.replica(id).filter(|_| self.is_wanted(id)) {
            Some(_) => Some(self.me()?.name.clone()),
            None => self.ask_hosts(id).await.map(|host| host.name),
        };
        let is_unrecovered = alive.is_none() && self.has_unrecovered_replica(name, id).await;
        let change = |layout: &mut Layout| {
            check_target(layout, &View::from_reports(self, layout, None), name)?;
            let names: Vec<String> = layout.nodes.iter().map(|node| node.name.clone()).collect();
            let entry = layout
                .shard_mut(id)
                .filter(|it| it.has_served())
                .ok_or(CatalogueError::UnknownShard(id))?;
            if let Some(alive) = alive {
                let problem = format!(
                    "still has a replica of shard {id}; use `quorate cluster recover --shard {id}`"
                );
                return Err(CatalogueError::unfit(&alive, problem));
            }
            let is_restored = |node: &&String| {
                self.reported_group_ids(node, id)
                    .iter()
                    .any(|group| *group != entry.cluster_id)
            };
            if let Some(other) = names
                .iter()
                .find(is_restored)
                .filter(|_| !is_restored(&&name.to_owned()))
            {
                let problem = format!(
                    "has a restored copy of shard {id}, and on {name} the shard would be empty"
                );
                return Err(CatalogueError::unfit(other, problem));
            }
            let was_replaced = |node: &&String| {
                !entry.wants(node)
                    && self
                        .reported_group_ids(node, id)
                        .contains(&entry.cluster_id)
            };
            let is_usable = !is_unrecovered && !self.reported_group_ids(name, id).is_empty();
            if let Some(other) = names.iter().find(was_replaced).filter(|_| !is_usable) {
                let problem = format!(
                    "still has a former replica of shard {id}; see `quorate cluster recover plan --shard {id}`"
                );
                return Err(CatalogueError::unfit(other, problem));
            }
            *entry = ShardEntry {
                id,
                nodes: vec![name.into()],
                was_lost: true,
                ..ShardEntry::default()
            };
            Ok(())
        };
        self.edit_layout(change).await
    }

    /// Whether the named node still has a replica in the shard's lost Raft group, without leading
    /// that group. Such a replica would wait forever for the lost members.
    async fn has_unrecovered_replica(&self, name: &str, id: ShardId) -> bool {
        let group = self
            .catalogue()
            .layout
            .shard(id)
            .map(|entry| entry.cluster_id.clone());
        let waits = |it: &ReplicaReport| {
            it.shard == id && group.as_ref() == Some(&it.cluster_id) && it.leads_in == 0
        };
        let mut reports = self.reports();
        let recovered = reports.wait_for(|all| {
            all.get(name)
                .is_none_or(|one| !one.report.replicas.iter().any(waits))
        });
        timeout(RECOVERY_WAIT, recovered).await.is_err()
    }

    /// The ids of the Raft groups in which the named node reports a replica of this shard. Empty if
    /// the node is down.
    fn reported_group_ids(&self, name: &str, id: ShardId) -> Vec<bytes::Bytes> {
        let reports = self
            .reports()
            .borrow()
            .get(name)
            .filter(|one| one.is_up())
            .cloned();
        let replicas = reports.into_iter().flat_map(|one| one.report.replicas);
        replicas
            .filter(|replica| replica.shard == id)
            .map(|replica| replica.cluster_id)
            .collect()
    }
}

fn find_node<'a>(layout: &'a Layout, name: &str) -> Result<&'a NodeEntry, CatalogueError> {
    layout
        .node(name)
        .ok_or_else(|| CatalogueError::UnknownNode(name.into()))
}

pub(super) fn check_target(layout: &Layout, view: &View, name: &str) -> Result<(), CatalogueError> {
    let problem = if find_node(layout, name)?.is_leaving {
        "is leaving the cluster"
    } else if !view.nodes.get(name).is_some_and(|node| node.is_up) {
        "is unreachable"
    } else if layout
        .shards
        .iter()
        .filter(|entry| entry.uses(name))
        .count()
        >= REPLICAS_PER_NODE_MAX
    {
        "has reached the limit of replicas"
    } else {
        return Ok(());
    };
    Err(CatalogueError::unfit(name, problem))
}
