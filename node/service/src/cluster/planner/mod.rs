//! Decides where the replicas and leaders of data shards are. It runs on the leader of shard 0
//! (`task`).
//!
//! The decisions are pure functions of the layout and a [`View`] of the nodes. By priority, the
//! planner replaces replicas of lost and leaving nodes, adds missing ones, keeps any zone from
//! holding a majority, evens out replica counts (`replicas`), and then evens out leader counts
//! (`leaders`). It relieves nodes with too much traffic or data (`load`), and `propose` finds the
//! splits that would help. `voters` chooses the members of shard 0, and `blocked` explains the
//! moves that it cannot make.

mod blocked;
mod leaders;
mod load;
#[cfg(test)]
mod load_test;
mod propose;
mod replicas;
mod split;
mod task;
#[cfg(test)]
mod tests;
mod voters;

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::command::{Layout, ShardEntry};

use crate::shards::ShardId;

pub use blocked::{Blocked, Cause, LACKS_KAFKA};
pub use load::NodeLoad;
pub use propose::{Part, Proposal};
pub use task::keep_planning;

/// The weight of a data shard's replica or leadership when they are counted per node. Shard 0 has
/// weight 1. With these weights, the counts of balanced nodes differ by at most one, whether or not
/// shard 0 is counted.
const WEIGHT: usize = 2;

/// A plan is cut off after about this many moves, which bounds the work for one request.
const PLANNED_MAX: usize = 100;

/// What is known of the nodes and shards besides the layout.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The nodes of the layout.
    pub nodes: BTreeMap<String, NodeView>,
    /// The shards that have a leader, including shard 0.
    pub shards: BTreeMap<ShardId, ShardView>,
    /// The number of voters that a data shard should have.
    pub replicas: usize,
    /// The nodes that have been overloaded for long enough to be relieved.
    pub overloaded: BTreeSet<String>,
}

/// A node's condition.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeView {
    /// The node responds.
    pub is_up: bool,
    /// The node has been silent for so long that its replicas are replaced.
    pub is_lost: bool,
    /// The node may be given leaderships.
    pub can_lead: bool,
    /// The node runs a replica of shard 0.
    pub is_member: bool,
    /// The node has no Kafka listener, although other nodes do. Kafka clients could not reach a
    /// shard that it leads, so it gets replicas only if no other node can take them.
    pub lacks_kafka: bool,
    /// Disk space above its reserve.
    pub free_bytes: u64,
}

/// A shard, as its leader reports it.
#[derive(Clone, Debug, Default)]
pub struct ShardView {
    /// The node that leads it.
    pub leader: String,
    /// The disk space that a new replica needs.
    pub bytes: u64,
    /// The work that its commands cause, in bytes per second.
    pub traffic: u64,
    /// The shard's traffic during the last sustained overload of any node. 0 means that no overload
    /// has occurred since the last shard split.
    pub overload_traffic: u64,
}

/// The free disk space and shard sizes in a [`View`]. Only the leader of shard 0 receives these
/// figures from all nodes.
#[derive(Clone, Debug, Default)]
pub struct Sizes {
    /// [`NodeView::free_bytes`] of the nodes that are up.
    pub free_bytes: BTreeMap<String, u64>,
    /// The nodes that are up and have [`NodeView::lacks_kafka`] set.
    pub lacks_kafka: BTreeSet<String>,
    /// [`ShardView::bytes`] of the shards that have a leader.
    pub shard_bytes: BTreeMap<ShardId, u64>,
    /// [`ShardView::traffic`] of the shards that have a leader.
    pub shard_traffic: BTreeMap<ShardId, u64>,
    /// [`ShardView::overload_traffic`] of the shards that have a leader.
    pub overload_traffic: BTreeMap<ShardId, u64>,
}

/// The move of a replica or a leadership between nodes. `from` is empty if the shard grows, and
/// `to` is empty if it shrinks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The shard.
    pub shard: ShardId,
    /// The node that gives up the replica or leadership.
    pub from: String,
    /// The node that receives the replica or leadership.
    pub to: String,
    /// Only the leadership moves.
    pub is_leadership: bool,
}

impl Move {
    fn of_replica(entry: &ShardEntry, from: &str, to: &str) -> Self {
        Self {
            shard: entry.id,
            from: from.into(),
            to: to.into(),
            is_leadership: false,
        }
    }

    fn of_leader(entry: &ShardEntry, from: &str, to: &str) -> Self {
        Self {
            is_leadership: true,
            ..Self::of_replica(entry, from, to)
        }
    }
}

impl View {
    /// The node that leads a shard.
    pub fn leader(&self, id: ShardId) -> Option<&str> {
        self.shards.get(&id).map(|shard| shard.leader.as_str())
    }

    /// The sizes that another node needs to compute the same plan.
    pub fn sizes(&self) -> Sizes {
        let up = self.nodes.iter().filter(|(_, node)| node.is_up);
        let lacking = up.clone().filter(|(_, node)| node.lacks_kafka);
        Sizes {
            lacks_kafka: lacking.map(|(name, _)| name.clone()).collect(),
            free_bytes: up
                .map(|(name, node)| (name.clone(), node.free_bytes))
                .collect(),
            shard_traffic: self.by_shard(|shard| shard.traffic),
            overload_traffic: self.by_shard(|shard| shard.overload_traffic),
            shard_bytes: self.by_shard(|shard| shard.bytes),
        }
    }

    /// The same cluster with a Kafka listener on every node.
    fn with_kafka_everywhere(&self) -> Self {
        let mut view = self.clone();
        for node in view.nodes.values_mut() {
            node.lacks_kafka = false;
        }
        view
    }

    fn by_shard(&self, measure: fn(&ShardView) -> u64) -> BTreeMap<ShardId, u64> {
        let shards = self.shards.iter();
        shards.map(|(id, shard)| (*id, measure(shard))).collect()
    }

    /// Predicts the moves that follow the current ones, assuming that nothing fails and balancing
    /// is not paused.
    pub fn plan(mut self, mut layout: Layout) -> Vec<Move> {
        let roles = self.clone().plan_roles(&mut layout);
        [roles, self.simulate_balancing(&mut layout)].concat()
    }

    /// Simulates the moves that balancing would make, by applying them to `layout`, and returns
    /// them.
    fn simulate_balancing(&mut self, layout: &mut Layout) -> Vec<Move> {
        let mut all = Vec::new();
        layout.is_paused = false;
        loop {
            layout
                .shards
                .iter_mut()
                .for_each(|entry| self.complete_move(entry));
            let mut next = self.start_moves(layout);
            if next.is_empty() {
                next = self.hand_overs(layout);
                for step in &next {
                    self.shards
                        .entry(step.shard)
                        .or_default()
                        .leader
                        .clone_from(&step.to);
                }
            }
            if next.is_empty() || all.len() >= PLANNED_MAX {
                return all;
            }
            all.append(&mut next);
        }
    }

    /// Simulates the completion of a shard's move.
    fn complete_move(&mut self, entry: &mut ShardEntry) {
        let bytes = self.shards.get(&entry.id).map_or(0, |shard| shard.bytes);
        self.transfer_bytes(&entry.from, &entry.to, bytes);
        (entry.from, entry.to) = Default::default();
        if let Some(shard) = self
            .shards
            .get_mut(&entry.id)
            .filter(|shard| !entry.wants(&shard.leader))
        {
            shard.leader = entry.nodes.first().cloned().unwrap_or_default();
        }
    }

    /// Simulates the disk space that a move frees and takes. Either name may be empty.
    fn transfer_bytes(&mut self, from: &str, to: &str, bytes: u64) {
        if let Some(node) = self.nodes.get_mut(from) {
            node.free_bytes = node.free_bytes.saturating_add(bytes);
        }
        if let Some(node) = self.nodes.get_mut(to) {
            node.free_bytes = node.free_bytes.saturating_sub(bytes);
        }
    }

    fn node(&self, name: &str) -> NodeView {
        self.nodes.get(name).copied().unwrap_or_else(|| NodeView {
            is_lost: true,
            ..NodeView::default()
        })
    }
}

/// Replaces `from` with `to` among the nodes assigned to a shard, and records the move. Either name
/// may be empty.
pub(super) fn replace_node(entry: &mut ShardEntry, from: &str, to: &str) {
    entry.nodes.retain(|name| name != from);
    if entry.pinned_leader == from {
        entry.pinned_leader.clear();
    }
    entry.nodes.extend((!to.is_empty()).then(|| to.to_owned()));
    if !entry.is_moving() {
        entry.from = from.into();
        entry.to = to.into();
    } else if entry.to == from {
        // The node being replaced is the target of the move under way, so redirect or reverse that
        // move.
        if entry.from == to {
            entry.from = from.into();
        }
        entry.to = to.into();
    }
}
