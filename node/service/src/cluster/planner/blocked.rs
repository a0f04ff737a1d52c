//! Explains why a necessary replica move is blocked.

use std::collections::BTreeMap;

use quorate_machine::command::{Layout, NodeEntry, ShardEntry};

use super::{Move, View};
use crate::cluster::settings::REPLICAS_PER_NODE_MAX;
use crate::shards::ShardId;

/// The most nodes that the explanation of a blocked move names.
const NAMED_MAX: usize = 3;

/// Explains why a node with [`super::NodeView::lacks_kafka`] is unfit. The text is phrased to
/// follow the node's name.
pub const LACKS_KAFKA: &str =
    "was started without --kafka-addr, so Kafka clients could not reach a shard that it leads";

/// Why a shard's move is blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The kind of the first obstacle.
    pub cause: Cause,
    /// A human-readable explanation.
    pub reason: String,
}

/// The kinds of [`Blocked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The shard has no leader, so it cannot change its members.
    NoLeader,
    /// The target lacks disk space.
    NoSpace,
    /// The target has no Kafka listener, unlike other nodes.
    NoKafka,
    /// The target is at the per-node replica limit.
    ReplicaLimit,
    /// A node does not respond.
    Unreachable,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 5] = [
        Self::NoLeader,
        Self::NoSpace,
        Self::NoKafka,
        Self::ReplicaLimit,
        Self::Unreachable,
    ];

    /// Its label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoLeader => "no_leader",
            Self::NoSpace => "no_space",
            Self::NoKafka => "no_kafka",
            Self::ReplicaLimit => "replica_limit",
            Self::Unreachable => "unreachable",
        }
    }
}

impl Blocked {
    fn with_context(self, subject: &str) -> Self {
        Self {
            reason: format!("{subject}: {}", self.reason),
            ..self
        }
    }
}

impl View {
    /// The shards whose removal, repair, move or balancing is blocked.
    pub fn blocked(&self, layout: &Layout) -> BTreeMap<ShardId, Blocked> {
        let active = layout.shards.iter().filter(|entry| entry.is_active);
        let mut all: BTreeMap<_, _> = active
            .filter_map(|entry| Some((entry.id, self.obstacle(layout, entry)?)))
            .collect();
        let is_busy = layout
            .shards
            .iter()
            .any(|entry| entry.is_moving() && !all.contains_key(&entry.id));
        if !is_busy && self.start_moves(&mut layout.clone()).is_empty() {
            for step in self.with_ideal_nodes().start_moves(&mut layout.clone()) {
                if let Some(blocked) = self.obstacle_to_planned_move(layout, &step) {
                    all.entry(step.shard).or_insert(blocked);
                }
            }
        }
        all
    }

    /// What blocks a move in progress, or the replacement of a node that is leaving or down.
    fn obstacle(&self, layout: &Layout, entry: &ShardEntry) -> Option<Blocked> {
        let is_leaving = |name: &&String| layout.node(name).is_some_and(|node| node.is_leaving);
        let leaving = entry.nodes.iter().find(is_leaving);
        if self.leader(entry.id).is_none() {
            let reason = "it has no leader, so its replicas cannot move".to_owned();
            return (leaving.is_some() || entry.is_moving()).then_some(Blocked {
                cause: Cause::NoLeader,
                reason,
            });
        }
        if entry.is_moving() {
            // The target node counts as full only once it is down to its disk reserve, because the
            // arriving replica itself uses up free space.
            let is_stuck =
                |name: &&String| !self.node(name).is_up || self.node(name).free_bytes == 0;
            let target = Some(&entry.to)
                .filter(|name| !name.is_empty())
                .filter(is_stuck)?;
            return Some(
                self.target_obstacle(layout, target, entry.id)?
                    .with_context("its move cannot finish"),
            );
        }
        let from = leaving.or_else(|| entry.nodes.iter().find(|name| !self.node(name).is_up))?;
        let others = layout
            .nodes
            .iter()
            .filter(|node| !node.is_leaving && !entry.wants(&node.name));
        let target_obstacle = |node: &NodeEntry| self.target_obstacle(layout, &node.name, entry.id);
        let mut problems: Vec<Blocked> = others.map(target_obstacle).collect::<Option<_>>()?;
        problems.sort_by_key(|problem| problem.cause);
        // Do not report a repair that is blocked only by unreachable nodes, because those nodes
        // have their own alerts. Report it anyway if a node is waiting to leave.
        let cause = Some(problems.first()?.cause)
            .filter(|it| leaving.is_some() || *it != Cause::Unreachable)?;
        let named: Vec<String> = problems
            .into_iter()
            .take(NAMED_MAX)
            .map(|it| it.reason)
            .collect();
        Some(Blocked {
            cause,
            reason: format!(
                "no node can take the replica of {from}: {}",
                named.join("; ")
            ),
        })
    }

    /// What blocks a move that the planner would make if all nodes were healthy.
    fn obstacle_to_planned_move(&self, layout: &Layout, step: &Move) -> Option<Blocked> {
        let down = || {
            layout
                .shard(step.shard)?
                .nodes
                .iter()
                .find(|name| !self.node(name).is_up)
        };
        let to = Some(&step.to).filter(|name| !name.is_empty())?;
        let problem = self
            .target_obstacle(layout, to, step.shard)
            .or_else(|| self.target_obstacle(layout, down()?, step.shard))
            .or_else(|| {
                self.node(to).lacks_kafka.then(|| Blocked {
                    cause: Cause::NoKafka,
                    reason: format!("{to} {LACKS_KAFKA}"),
                })
            })?;
        Some(problem.with_context(&format!("{to} should get a replica")))
    }

    /// Why a node cannot take a replica of a shard.
    fn target_obstacle(&self, layout: &Layout, name: &str, id: ShardId) -> Option<Blocked> {
        let (cause, problem) = if !self.node(name).is_up {
            (Cause::Unreachable, "is unreachable".to_owned())
        } else if !self.has_space(name, id) {
            let free = self.node(name).free_bytes >> 20;
            let needed = (self.needed_bytes(id) >> 20) + 1;
            (
                Cause::NoSpace,
                format!("has {free} MiB of disk space above its reserve, and needs {needed} MiB"),
            )
        } else if replicas_of(layout, name) >= REPLICAS_PER_NODE_MAX {
            (
                Cause::ReplicaLimit,
                format!("has the limit of {REPLICAS_PER_NODE_MAX} replicas"),
            )
        } else {
            return None;
        };
        Some(Blocked {
            cause,
            reason: format!("{name} {problem}"),
        })
    }

    /// The same cluster with every node up, and with unlimited disk space and a Kafka listener.
    fn with_ideal_nodes(&self) -> Self {
        let mut ideal = self.with_kafka_everywhere();
        for node in ideal.nodes.values_mut() {
            node.is_up = true;
            node.free_bytes = u64::MAX;
        }
        ideal
    }
}

fn replicas_of(layout: &Layout, name: &str) -> usize {
    let of_first = layout.node(name).is_some_and(|node| !node.is_data_node);
    usize::from(of_first)
        + layout
            .shards
            .iter()
            .filter(|entry| entry.wants(name))
            .count()
}
