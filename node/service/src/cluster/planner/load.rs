//! Balances the measured traffic and data. ADR 31 has the design.
//!
//! A node's *excess* is how far its load exceeds the mean plus a margin. The *imbalance* is the sum
//! of the nodes' squared excesses. Disk use takes precedence over traffic.
//!
//! The planner makes two kinds of moves, which must not undo each other:
//!
//! * A move that relieves an overloaded node must lower the imbalance.
//! * A move that evens out replica or leader counts must not raise the imbalance. This is also
//!   checked with the traffic of the last overload, so that a quiet period does not undo the
//!   relief.

use std::collections::BTreeMap;

use quorate_machine::command::{Layout, ShardEntry};
use quorate_simpoint::{Bug, planted};

use super::{Move, ShardView, View};
use crate::cluster::directory::hosts;
use crate::shards::FIRST;

/// A shard's traffic counts this many times on its leader. The leader receives, replicates and
/// delivers each message, while a follower only receives it.
pub(super) const LEADER_FACTOR: u64 = 3;
/// A node is overloaded when its load exceeds this multiple of the mean.
const OVERLOAD: f64 = 1.25;
/// Moves try to reduce any load above this fraction of the overload threshold. The gap to the
/// threshold keeps noise from causing moves.
const COMFORT: f64 = 0.88;
/// The lowest overload thresholds: `TRAFFIC_MIN` in bytes per second, and `DISK_MIN` as a fraction
/// of a node's disk. A node below them never counts as overloaded.
const TRAFFIC_MIN: f64 = (1 << 20) as f64;
const DISK_MIN: f64 = 0.5;
/// After a move, each receiving node must stay within this fraction of the load that the source
/// node had before.
const GAIN: f64 = 0.9;
/// A move is worthwhile only if it removes at least this fraction of the source node's load.
const SHARE_MIN: f64 = 0.02;
/// A change in the imbalance that is smaller than this counts as 0. Such a change is a rounding
/// error, as when two nodes only swap their loads.
const COST_MIN: f64 = 1e-9;

/// The use of one resource (disk or traffic) on each node that is up and not leaving.
#[derive(Clone)]
pub(super) struct Resource {
    /// By node name: the used amount and the capacity.
    nodes: BTreeMap<String, (f64, f64)>,
    /// The ratio of use to capacity above which a node is overloaded.
    limit: f64,
}

/// A transfer of load: (source node, target node, amount).
type Shift<'a> = (&'a str, &'a str, f64);

impl Resource {
    fn new(nodes: BTreeMap<String, (f64, f64)>, limit_min: f64) -> Self {
        let used: f64 = nodes.values().map(|(used, _)| used).sum();
        let capacity: f64 = nodes.values().map(|(_, capacity)| capacity).sum();
        let limit = limit_min.max(OVERLOAD * used / capacity.max(1.0));
        Self { nodes, limit }
    }

    pub(super) fn used(&self, name: &str) -> f64 {
        self.nodes.get(name).map_or(0.0, |(used, _)| *used)
    }

    /// A node's load plus the extra load `more`, divided by the overload threshold. Above 1 means
    /// overloaded.
    pub(super) fn relative_load(&self, name: &str, more: f64) -> f64 {
        let level = |(used, capacity): &(f64, f64)| (used + more) / capacity;
        self.nodes.get(name).map_or(0.0, level) / self.limit
    }

    /// The overloaded nodes, the worst first.
    pub(super) fn overloaded(&self) -> Vec<&str> {
        let names = self.nodes.keys().map(String::as_str);
        let mut found = Vec::from_iter(names.filter(|name| self.relative_load(name, 0.0) > 1.0));
        found.sort_by(|one, other| {
            self.relative_load(other, 0.0)
                .total_cmp(&self.relative_load(one, 0.0))
        });
        found
    }

    /// By how much these load transfers change the sum of the nodes' squared excess loads. Negative
    /// means better balance.
    fn imbalance_change(&self, shifts: &[Shift<'_>]) -> f64 {
        let mut changes = BTreeMap::<&str, f64>::new();
        for (from, to, amount) in shifts {
            *changes.entry(from).or_default() -= amount;
            *changes.entry(to).or_default() += amount;
        }
        let squared = |name, more| (self.relative_load(name, more) - COMFORT).max(0.0).powi(2);
        let cost = |(name, more)| squared(name, more) - squared(name, 0.0);
        let sum: f64 = changes.into_iter().map(cost).sum();
        if sum.abs() < COST_MIN { 0.0 } else { sum }
    }

    /// Whether these load transfers, all from one node, improve the balance enough to justify a
    /// move.
    fn is_worth_moving(&self, shifts: &[Shift<'_>]) -> bool {
        let Some((from, _, amount)) = shifts.first() else {
            return false;
        };
        let level_max = GAIN * self.relative_load(from, 0.0);
        let stays_below = |(_, to, _): &Shift<'_>| {
            let gains = shifts.iter().filter(|(_, other, _)| other == to);
            self.relative_load(to, gains.map(|(.., amount)| amount).sum()) <= level_max
        };
        *amount >= SHARE_MIN * self.used(from)
            && shifts.iter().all(stays_below)
            && self.imbalance_change(shifts) < 0.0
    }

    fn apply(&mut self, shifts: &[Shift<'_>]) {
        for (from, to, amount) in shifts {
            for (name, change) in [(from, -amount), (to, *amount)] {
                if let Some((used, _)) = self.nodes.get_mut(*name) {
                    *used += change;
                }
            }
        }
    }
}

/// The load of the nodes, as if the moves under way were done.
#[derive(Clone)]
pub(super) struct Loads<'a> {
    view: &'a View,
    pub(super) disk: Resource,
    pub(super) traffic: Resource,
    /// Each node's traffic if the shards were as busy as during the last overload.
    recalled: Resource,
}

/// A node's load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    /// The node.
    pub name: String,
    /// The traffic of the node's replicas. A replica that leads counts three times.
    pub traffic: u64,
    /// The total size of the node's replicas.
    pub bytes: u64,
    /// Whether the node has much more traffic than the others.
    pub is_busy: bool,
    /// Whether the node's disk is much fuller than those of the others.
    pub is_full: bool,
}

impl<'a> Loads<'a> {
    pub(super) fn new(view: &'a View, layout: &Layout) -> Self {
        let traffic = |of: fn(&ShardView) -> u64| {
            let sums = view.sum_by_node(layout, of, LEADER_FACTOR);
            let nodes = sums.map(|(name, rate)| (name.clone(), (rate as f64, 1.0)));
            Resource::new(nodes.collect(), TRAFFIC_MIN)
        };
        let disk = |(name, bytes): (&String, u64)| {
            let capacity = bytes.saturating_add(view.node(name).free_bytes).max(1);
            (name.clone(), (bytes as f64, capacity as f64))
        };
        let sizes = view.sum_by_node(layout, |shard| shard.bytes, 1);
        Self {
            view,
            disk: Resource::new(sizes.map(disk).collect(), DISK_MIN),
            traffic: traffic(|shard| shard.traffic),
            recalled: traffic(|shard| shard.overload_traffic),
        }
    }

    /// The load that a move transfers between nodes, in this order: disk bytes, current traffic,
    /// and the traffic of the last overload.
    fn load_shifts<'m>(&self, entry: &'m ShardEntry, step: &'m Move) -> [Vec<Shift<'m>>; 3] {
        let shard = self.view.shards.get(&entry.id).cloned().unwrap_or_default();
        let shift = |to: &'m str, amount: u64| (step.from.as_str(), to, amount as f64);
        let traffic = |resource: &Resource, amount: u64| {
            let leading = amount.saturating_mul(LEADER_FACTOR - 1);
            if step.is_leadership {
                return vec![shift(&step.to, leading)];
            }
            let mut shifts = vec![shift(&step.to, amount)];
            if shard.leader == step.from {
                // The leader's replica moves away, so any other replica may become leader. Assume
                // the worst case, in which the busiest node becomes leader.
                let others = entry.nodes.iter().filter(|name| **name != step.from);
                let gain = |name: &String| if *name == step.to { amount } else { 0 };
                let used = |name: &&String| (resource.used(name) as u64).saturating_add(gain(name));
                let heir = others.chain([&step.to]).max_by_key(used);
                shifts.extend(heir.map(|heir| shift(heir, leading)));
            }
            shifts
        };
        [
            Vec::from_iter((!step.is_leadership).then(|| shift(&step.to, shard.bytes))),
            traffic(&self.traffic, shard.traffic),
            traffic(&self.recalled, shard.overload_traffic),
        ]
    }

    /// Whether a move that evens out replica or leader counts leaves the load at least as balanced
    /// as before.
    pub(super) fn keeps_balance(&self, entry: &ShardEntry, step: &Move) -> bool {
        let [disk, traffic, recalled] = self.load_shifts(entry, step);
        let traffic_cost = self.traffic.imbalance_change(&traffic);
        let recalled_cost = self.recalled.imbalance_change(&recalled);
        let cost = (
            self.disk.imbalance_change(&disk),
            traffic_cost.max(recalled_cost),
        );
        cost <= (0.0, 0.0) || planted(Bug::CountsIgnoreLoad)
    }

    pub(super) fn apply(&mut self, entry: &ShardEntry, step: &Move) {
        let [disk, traffic, recalled] = self.load_shifts(entry, step);
        self.disk.apply(&disk);
        self.traffic.apply(&traffic);
        self.recalled.apply(&recalled);
    }

    /// Picks the move among `options` that best relieves an overloaded node. It relieves disk use
    /// if `is_for_disk` is set, and traffic otherwise.
    fn best_move(&self, layout: &Layout, options: Vec<Move>, is_for_disk: bool) -> Option<Move> {
        let rate = |step: Move| {
            let [disk, traffic, _] = self.load_shifts(layout.shard(step.shard)?, &step);
            let disk_cost = self.disk.imbalance_change(&disk);
            let cost = match is_for_disk {
                true => self.disk.is_worth_moving(&disk).then_some(disk_cost),
                false => (disk_cost <= 0.0 && self.traffic.is_worth_moving(&traffic))
                    .then(|| self.traffic.imbalance_change(&traffic)),
            };
            Some((cost?, step))
        };
        let rated = options.into_iter().filter_map(rate);
        Some(rated.min_by(|one, other| one.0.total_cmp(&other.0))?.1)
    }
}

impl View {
    /// Sums `measure` over the replicas of each node that is up and not leaving. A replica that
    /// leads counts `leader_factor` times.
    fn sum_by_node<'l>(
        &self,
        layout: &'l Layout,
        measure: fn(&ShardView) -> u64,
        leader_factor: u64,
    ) -> impl Iterator<Item = (&'l String, u64)> {
        let staying = layout.nodes.iter().filter(|node| !node.is_leaving);
        let up = staying.filter(|node| self.node(&node.name).is_up);
        let mut sums = BTreeMap::from_iter(up.map(|node| (&node.name, 0u64)));
        let first = hosts(layout, FIRST).map(|node| (FIRST, &node.name));
        let others = layout
            .shards
            .iter()
            .flat_map(|entry| entry.nodes.iter().map(|name| (entry.id, name)));
        for (id, name) in first.chain(others) {
            if let Some((shard, sum)) = self.shards.get(&id).zip(sums.get_mut(name)) {
                let factor = if shard.leader == *name {
                    leader_factor
                } else {
                    1
                };
                *sum = sum.saturating_add(measure(shard).saturating_mul(factor));
            }
        }
        sums.into_iter()
    }

    /// The load of each node that is up and not leaving.
    pub fn node_loads(&self, layout: &Layout) -> Vec<NodeLoad> {
        let Loads { disk, traffic, .. } = Loads::new(self, layout);
        let load = |name: &String| NodeLoad {
            name: name.clone(),
            traffic: traffic.used(name) as u64,
            bytes: disk.used(name) as u64,
            is_busy: traffic.relative_load(name, 0.0) > 1.0,
            is_full: disk.relative_load(name, 0.0) > 1.0,
        };
        disk.nodes.keys().map(load).collect()
    }

    /// The traffic above which one namespace or partition overloads any node that leads it.
    pub fn hot_traffic(&self, layout: &Layout) -> u64 {
        Loads::new(self, layout).traffic.limit as u64 / LEADER_FACTOR
    }

    /// Chooses the next move off a node in [`View::overloaded`]. Only one such move runs at a time.
    /// A leadership transfer is preferred to a replica move, because it copies no data.
    pub(super) fn next_move_for_load(&self, layout: &Layout) -> Option<Move> {
        let is_waiting = layout.is_paused
            || layout.open_split().is_some()
            || layout.shards.iter().any(ShardEntry::is_moving);
        if is_waiting || self.overloaded.is_empty() {
            return None;
        }
        let loads = Loads::new(self, layout);
        let is_due = |name: &&str| self.overloaded.contains(*name);
        let mut full = loads.disk.overloaded().into_iter().filter(is_due);
        let mut busy = loads.traffic.overloaded().into_iter().filter(is_due);
        full.find_map(|from| loads.best_move(layout, self.replica_options(layout, from), true))
            .or_else(|| {
                busy.find_map(|from| {
                    loads
                        .best_move(layout, self.leader_options(layout, from).collect(), false)
                        .or_else(|| {
                            loads.best_move(layout, self.replica_options(layout, from), false)
                        })
                })
            })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Cluster;
    use super::*;

    /// Builds a cluster in which one leader and one follower have this traffic, and the other nodes
    /// are idle.
    fn cluster_with_traffic(leader: f64, follower: f64) -> Resource {
        let busy = [("leader", leader), ("follower", follower)];
        let idle = ["target", "w", "x", "y", "z"].map(|name| (name, 0.0));
        let nodes = busy.into_iter().chain(idle);
        let nodes = nodes.map(|(name, used)| (name.to_owned(), (used, 1.0)));
        Resource::new(nodes.collect(), 0.0)
    }

    /// The leader's replica moves to the target, and the follower becomes the leader.
    fn leader_moves(amount: f64) -> [Shift<'static>; 2] {
        [
            ("leader", "target", amount),
            ("leader", "follower", 2.0 * amount),
        ]
    }

    #[test]
    fn nodes_that_exchange_their_levels_cost_exactly_nothing() {
        for limit in (1..100).map(f64::from) {
            let resource = Resource {
                limit,
                ..cluster_with_traffic(300.0, 100.0)
            };
            assert_eq!(
                resource.imbalance_change(&leader_moves(100.0)),
                0.0,
                "limit {limit}"
            );
        }
    }

    #[test]
    fn replica_stays_if_the_next_leader_would_be_almost_as_busy() {
        let shifts = leader_moves(100.0);
        assert!(cluster_with_traffic(310.0, 100.0).imbalance_change(&shifts) < 0.0);
        assert!(!cluster_with_traffic(310.0, 100.0).is_worth_moving(&shifts));
        assert!(cluster_with_traffic(400.0, 100.0).is_worth_moving(&shifts));
    }

    #[test]
    fn target_is_the_worst_next_leader_if_the_replica_makes_it_the_busiest() {
        let mut cluster = Cluster::new(6, 0, 3, 2);
        for (shard, traffic) in cluster.view.shards.values_mut().zip([3, 2]) {
            shard.traffic = traffic;
        }
        let entry = &cluster.layout.shards[0];
        let target = &cluster.layout.shards[1].nodes[1];
        let step = Move::of_replica(entry, &entry.nodes[0], target);
        let loads = Loads::new(&cluster.view, &cluster.layout);
        assert_eq!(loads.traffic.used(target), 2.0);

        let [_, shifts, _] = loads.load_shifts(entry, &step);
        assert_eq!(shifts[1], (step.from.as_str(), target.as_str(), 6.0));
    }
}
