//! Decides where the replicas and leaders of data shards are. It runs on the leader of shard 0
//! (`task`).
//!
//! The decisions are pure functions of the layout and a [`View`] of the nodes. By priority, the
//! planner replaces replicas of lost and leaving nodes, adds missing ones, keeps any zone from
//! holding a majority, evens out replica counts (`replicas`), and then evens out leader counts
//! (`leaders`). `voters` chooses the members of shard 0, and `blocked` explains the moves that it
//! cannot make.

mod blocked;
mod leaders;
mod replicas;
mod split;
mod task;
#[cfg(test)]
mod tests;
mod voters;

use std::collections::BTreeMap;

use quorate_machine::command::{Layout, ShardEntry};

use crate::shards::ShardId;

pub use blocked::{Blocked, Cause};
pub use task::keep_planning;

/// The load that a data shard's replica or leadership adds to a node; shard 0 adds 1. With these
/// weights, the counts of balanced nodes differ by at most one, whether or not shard 0 is counted.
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
}

/// The free disk space and shard sizes in a [`View`]. Only the leader of shard 0 receives them from
/// all nodes.
#[derive(Clone, Debug, Default)]
pub struct Sizes {
    /// [`NodeView::free_bytes`] of the nodes that are up.
    pub free_bytes: BTreeMap<String, u64>,
    /// [`ShardView::bytes`] of the shards that have a leader.
    pub shard_bytes: BTreeMap<ShardId, u64>,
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

impl View {
    /// The node that leads a shard.
    pub fn leader(&self, id: ShardId) -> Option<&str> {
        self.shards.get(&id).map(|shard| shard.leader.as_str())
    }

    /// The sizes that another node needs to compute the same plan.
    pub fn sizes(&self) -> Sizes {
        let up = self.nodes.iter().filter(|(_, node)| node.is_up);
        Sizes {
            free_bytes: up
                .map(|(name, node)| (name.clone(), node.free_bytes))
                .collect(),
            shard_bytes: self
                .shards
                .iter()
                .map(|(id, shard)| (*id, shard.bytes))
                .collect(),
        }
    }

    /// Predicts the moves that follow the current ones, assuming that nothing fails and balancing
    /// is not paused.
    pub fn plan(mut self, mut layout: Layout) -> Vec<Move> {
        let mut all = self.clone().plan_roles(&mut layout);
        layout.is_paused = false;
        loop {
            layout
                .shards
                .iter_mut()
                .for_each(|entry| self.complete_move(entry));
            let mut next = self.start_moves(&mut layout);
            if next.is_empty() {
                next = self.hand_overs(&layout);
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
        (entry.from, entry.to) = Default::default();
        if let Some(shard) = self
            .shards
            .get_mut(&entry.id)
            .filter(|shard| !entry.wants(&shard.leader))
        {
            shard.leader = entry.nodes.first().cloned().unwrap_or_default();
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
    entry.nodes.extend((!to.is_empty()).then(|| to.to_owned()));
    if !entry.is_moving() {
        entry.from = from.into();
        entry.to = to.into();
    } else if entry.to == from {
        // The move is redirected or reversed.
        if entry.from == to {
            entry.from = from.into();
        }
        entry.to = to.into();
    }
}
