//! Chooses the nodes of a new shard, and the next moves of replicas.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::command::{Layout, NodeEntry, ShardEntry};
use quorate_simpoint::{Bug, planted};

use super::load::Loads;
use super::{Move, View, WEIGHT, replace_node};
use crate::cluster::settings::REPLICAS_PER_NODE_MAX;
use crate::shards::ShardId;

/// With fewer zones than this, some zone always holds a majority of a shard's replicas.
const ZONES_MIN: usize = 3;

/// The working state of one planning pass over the shards.
struct Round<'a> {
    view: &'a View,
    /// The nodes that are neither lost nor leaving.
    staying: BTreeMap<String, NodeEntry>,
    /// The zone of each node that is not lost. Empty unless the staying nodes span at least
    /// [`ZONES_MIN`] zones.
    zones: BTreeMap<String, String>,
    loads: BTreeMap<String, usize>,
    measured: Loads<'a>,
    /// The nodes that send or receive a replica.
    busy: BTreeSet<String>,
    started: Vec<Move>,
}

impl View {
    /// Chooses the nodes of a new shard, starting with the one that bootstraps it. Returns `None`
    /// if too few nodes are available to form a majority.
    pub fn place(&self, layout: &Layout) -> Option<Vec<String>> {
        let mut round = Round::new(self, layout);
        round.busy.clear();
        let size = self.replicas.min(round.staying.len());
        let mut entry = ShardEntry::default();
        while entry.nodes.len() < size
            && let Some(next) = round.ranked_targets(&entry, "").into_iter().next()
        {
            entry.nodes.push(next);
        }
        let leaders = self.weighted_leader_counts(layout);
        entry.nodes.sort_by_key(|name| {
            (
                !self.may_lead(layout, name),
                leaders.get(name.as_str()).copied(),
            )
        });
        (entry.nodes.len() > size / 2).then_some(entry.nodes)
    }

    /// Starts the next moves in `layout`: at most one for each shard and node.
    pub fn start_moves(&self, layout: &mut Layout) -> Vec<Move> {
        let mut round = Round::new(self, layout);
        // Pause balancing during a shard split. A leader change in the source shard would abort the
        // split.
        let is_paused = layout.is_paused || layout.open_split().is_some();
        let nodes = layout.nodes.clone();
        // Skip shards without a leader, because only a leader can change a shard's members.
        let mut led: Vec<_> = layout
            .shards
            .iter_mut()
            .filter(|it| it.is_active && self.leader(it.id).is_some())
            .collect();
        led.iter_mut().for_each(|entry| round.cancel_shrink(entry));
        led.iter_mut().for_each(|entry| round.repair(entry, &nodes));
        led.iter_mut()
            .for_each(|entry| round.add_missing_replica(entry));
        led.iter_mut()
            .for_each(|entry| round.ensure_kafka_replica(entry));
        if !is_paused {
            led.iter_mut().for_each(|entry| round.spread_zones(entry));
            while round.balance_replicas(&mut led) {}
        }
        if round.started.is_empty()
            && let Some(step) = self
                .next_move_for_load(layout)
                .filter(|step| !step.is_leadership)
            && let Some(entry) = layout.shard_mut(step.shard)
        {
            round.start_move(entry, &step.from, &step.to);
        }
        round.started
    }

    /// Like [`Self::place`], for the new shard of a split. That shard needs all its replicas, each
    /// with `bytes` of disk space.
    ///
    /// This may choose a node without a Kafka listener, and the split is then refused. Skipping
    /// such nodes could put the new shard on the busy nodes, which is worse than a refusal.
    pub fn place_split(&self, layout: &Layout, bytes: u64) -> Option<Vec<String>> {
        let mut view = self.with_kafka_everywhere();
        for node in view.nodes.values_mut() {
            node.free_bytes = node.free_bytes.saturating_sub(bytes + bytes / 2);
        }
        let staying = layout.nodes.iter().filter(|node| !node.is_leaving).count();
        view.place(layout)
            .filter(|nodes| nodes.len() == self.replicas.min(staying))
    }

    /// The replica moves away from the node `from` that balancing may choose from.
    pub(super) fn replica_options(&self, layout: &Layout, from: &str) -> Vec<Move> {
        let round = Round::new(self, layout);
        let mut all = Vec::new();
        for entry in &layout.shards {
            let is_led = entry.is_active && self.leader(entry.id).is_some();
            if is_led
                && entry.wants(from)
                && round.can_rebalance(entry)
                && entry.pinned_leader != from
            {
                let keeps_zones = |to: &String| {
                    round.zone_excess(entry, from, to) <= round.zone_excess(entry, "", "")
                };
                let targets = round.ranked_targets(entry, from).into_iter();
                all.extend(
                    targets
                        .filter(keeps_zones)
                        .filter(|to| !self.node(to).lacks_kafka)
                        .map(|to| Move::of_replica(entry, from, &to)),
                );
            }
        }
        all
    }

    /// Whether a node has disk space for a replica of a shard, with a margin of 50%.
    pub fn has_space(&self, name: &str, id: ShardId) -> bool {
        self.node(name).free_bytes > self.needed_bytes(id)
    }

    pub(super) fn needed_bytes(&self, id: ShardId) -> u64 {
        let bytes = self
            .shards
            .get(&id)
            .filter(|_| id != 0)
            .map_or(0, |shard| shard.bytes);
        bytes + bytes / 2
    }
}

impl<'a> Round<'a> {
    fn new(view: &'a View, layout: &Layout) -> Self {
        let staying = layout
            .nodes
            .iter()
            .filter(|node| !node.is_leaving && !view.node(&node.name).is_lost);
        let staying: BTreeMap<_, _> = staying
            .map(|node| (node.name.clone(), node.clone()))
            .collect();
        let zones: BTreeSet<_> = staying
            .values()
            .map(|node| &node.zone)
            .filter(|zone| !zone.is_empty())
            .collect();
        let has_zones = zones.len() >= ZONES_MIN && !planted(Bug::ZoneIgnored);
        let in_zones = layout
            .nodes
            .iter()
            .filter(|it| has_zones && !it.zone.is_empty() && !view.node(&it.name).is_lost);
        let zones = in_zones
            .map(|node| (node.name.clone(), node.zone.clone()))
            .collect();
        let mut loads: BTreeMap<_, _> = layout
            .nodes
            .iter()
            .map(|node| (node.name.clone(), usize::from(!node.is_data_node)))
            .collect();
        for name in layout.shards.iter().flat_map(|entry| &entry.nodes) {
            *loads.entry(name.clone()).or_default() += WEIGHT;
        }
        // The nodes of a blocked move do not count as busy, so that they can take part in other
        // moves.
        let advancing = layout.shards.iter().filter(|entry| {
            view.leader(entry.id).is_some() && (entry.to.is_empty() || view.node(&entry.to).is_up)
        });
        let busy = advancing
            .flat_map(|entry| [&entry.from, &entry.to])
            .filter(|name| view.node(name).is_up);
        Self {
            view,
            staying,
            zones,
            loads,
            measured: Loads::new(view, layout),
            busy: busy.cloned().collect(),
            started: Vec::new(),
        }
    }

    /// Stops shrinking a shard once the leaving node's removal is cancelled. Otherwise the shrink
    /// might never finish, because the remaining voters may have no quorum.
    fn cancel_shrink(&mut self, entry: &mut ShardEntry) {
        let is_back = self.staying.contains_key(&entry.from) && self.view.node(&entry.from).is_up;
        if is_back
            && entry.to.is_empty()
            && !entry.wants(&entry.from)
            && entry.nodes.len() < self.view.replicas
        {
            let name = std::mem::take(&mut entry.from);
            self.start_move(entry, "", &name);
        }
    }

    /// Replaces a shard's replica on a node that is lost or leaving. If that node is down, this
    /// does not wait for the shard's current move, because the move might itself be waiting for the
    /// node.
    fn repair(&mut self, entry: &mut ShardEntry, nodes: &[NodeEntry]) {
        let going = entry
            .nodes
            .iter()
            .filter(|name| !self.staying.contains_key(*name));
        let can_go = |name: &&String| {
            !self.view.node(name).is_up || !entry.is_moving() && !self.busy.contains(*name)
        };
        let Some(from) = going
            .filter(can_go)
            .min_by_key(|name| self.view.node(name).is_up)
            .cloned()
        else {
            return;
        };
        let is_leaving = nodes
            .iter()
            .any(|node| node.name == from && node.is_leaving);
        if let Some(to) = self.best_target(entry, &from) {
            self.start_move(entry, &from, &to);
        } else if (is_leaving || entry.to == from && entry.from.is_empty())
            && self.staying.keys().all(|name| entry.wants(name))
            && entry
                .nodes
                .iter()
                .any(|name| self.staying.contains_key(name))
        {
            self.start_move(entry, &from, "");
        }
    }

    fn add_missing_replica(&mut self, entry: &mut ShardEntry) {
        if entry.nodes.len() < self.view.replicas
            && !entry.is_moving()
            && let Some(to) = self.best_target(entry, "")
        {
            self.start_move(entry, "", &to);
        }
    }

    /// Moves a replica to a node with a Kafka listener, if repairs have left the shard with no
    /// replica on such a node.
    fn ensure_kafka_replica(&mut self, entry: &mut ShardEntry) {
        let lacks_kafka = |name: &String| self.view.node(name).lacks_kafka;
        if !entry.nodes.iter().all(lacks_kafka) || !self.can_rebalance(entry) {
            return;
        }
        let is_follower = |name: &&String| self.view.leader(entry.id) != Some(name);
        let sources = entry.nodes.iter();
        let from = sources.max_by_key(|name| (!self.busy.contains(*name), is_follower(name)));
        if let Some(from) = from.filter(|name| !self.busy.contains(*name)).cloned()
            && let Some(to) = self.best_target(entry, &from).filter(|to| !lacks_kafka(to))
        {
            self.start_move(entry, &from, &to);
        }
    }

    fn spread_zones(&mut self, entry: &mut ShardEntry) {
        let zone_excess = self.zone_excess(entry, "", "");
        if zone_excess == 0 || !self.can_rebalance(entry) {
            return;
        }
        let can_go = |name: &&String| !self.busy.contains(*name) && entry.pinned_leader != **name;
        let sources = entry.nodes.iter().filter(can_go);
        let moves = sources.filter_map(|from| Some((from.clone(), self.best_target(entry, from)?)));
        let better = moves.filter(|(from, to)| {
            self.zone_excess(entry, from, to) < zone_excess && !self.view.node(to).lacks_kafka
        });
        if let Some((from, to)) = better.max_by_key(|(from, _)| self.load(from)) {
            self.start_move(entry, &from, &to);
        }
    }

    /// Starts the move that narrows the widest gap in load between two nodes. Returns whether it
    /// started a move.
    fn balance_replicas(&mut self, shards: &mut [&mut ShardEntry]) -> bool {
        let loads = || {
            self.staying
                .keys()
                .filter(|name| self.view.node(name).is_up)
                .map(|name| self.load(name))
        };
        let min_load = loads().min().unwrap_or(0);
        let max_load = loads().max().unwrap_or(0);
        let steady = shards
            .iter()
            .enumerate()
            .filter(|(_, entry)| max_load > min_load + WEIGHT && self.can_rebalance(entry));
        let sources = steady.flat_map(|(at, entry)| entry.nodes.iter().map(move |from| (at, from)));
        // Among equal candidates, prefer to move a follower, because that interrupts no client.
        let rank = |(at, from): (usize, &String)| {
            (
                self.load(from),
                !self.busy.contains(from),
                self.view.leader(shards[at].id) != Some(from),
                at,
                from.clone(),
            )
        };
        let mut sources: Vec<_> = sources
            .map(rank)
            .filter(|(load, ..)| *load > min_load + WEIGHT)
            .collect();
        sources.sort_unstable();
        let mut best: Option<(usize, bool, bool, usize, String, String)> = None;
        for (load, is_idle, is_follower, at, from) in sources.into_iter().rev() {
            if best
                .as_ref()
                .is_some_and(|(gap, was_idle, ..)| (*gap, *was_idle) >= (load - min_load, is_idle))
            {
                break;
            }
            let entry = &*shards[at];
            let is_allowed = |to: &String| {
                let step = Move::of_replica(entry, &from, to);
                entry.pinned_leader != from
                    && !self.view.node(to).lacks_kafka
                    && self.measured.keeps_balance(entry, &step)
            };
            let Some(to) = self
                .ranked_targets(entry, &from)
                .into_iter()
                .find(is_allowed)
            else {
                continue;
            };
            let gap = load.saturating_sub(self.load(&to));
            if gap > WEIGHT
                && self.zone_excess(entry, &from, &to) <= self.zone_excess(entry, "", "")
            {
                best = best.max(Some((
                    gap,
                    is_idle && !self.busy.contains(&to),
                    is_follower,
                    at,
                    from,
                    to,
                )));
            }
        }
        // If the best move involves a node that is busy with another move, wait. Settling for a
        // worse move could mean moving a replica twice.
        let Some((_, true, _, at, from, to)) = best else {
            return false;
        };
        self.start_move(shards[at], &from, &to);
        true
    }

    /// The best node to take over the replica on `from`. Returns `None` if that node is busy with
    /// another move.
    fn best_target(&self, entry: &ShardEntry, from: &str) -> Option<String> {
        self.ranked_targets(entry, from)
            .into_iter()
            .next()
            .filter(|to| !self.busy.contains(to))
    }

    /// The nodes that could take the place of `from`, best first.
    fn ranked_targets(&self, entry: &ShardEntry, from: &str) -> Vec<String> {
        let fits = |name: &&String| {
            self.view.node(name).is_up
                && !entry.wants(name)
                && self.load(name) + WEIGHT <= REPLICAS_PER_NODE_MAX * WEIGHT
                && self.view.has_space(name, entry.id)
        };
        let mut found: Vec<String> = self.staying.keys().filter(fits).cloned().collect();
        found.sort_by_cached_key(|to| {
            (
                self.view.node(to).lacks_kafka,
                self.zone_excess(entry, from, to),
                self.load(to),
                self.busy.contains(to),
            )
        });
        found
    }

    /// How many replicas would exceed the per-zone limit (a minority) if `to` replaced `from`.
    fn zone_excess(&self, entry: &ShardEntry, from: &str, to: &str) -> usize {
        if self.zones.is_empty() {
            return 0;
        }
        let names = entry
            .nodes
            .iter()
            .map(String::as_str)
            .filter(|name| *name != from)
            .chain([to]);
        let mut zones = BTreeMap::<&str, usize>::new();
        for zone in names.filter_map(|name| self.zones.get(name)) {
            *zones.entry(zone).or_default() += 1;
        }
        let minority = (self.view.replicas.min(self.staying.len()) - 1) / 2;
        zones
            .values()
            .map(|count| count.saturating_sub(minority))
            .sum()
    }

    /// Whether a shard may be moved for balance. It must have all its replicas on healthy nodes,
    /// and be neither pinned nor already moving. As a result, a node restart triggers no moves, and
    /// missing replicas are added before any balancing.
    fn can_rebalance(&self, entry: &ShardEntry) -> bool {
        let is_healthy =
            |name: &String| self.view.node(name).is_up && self.staying.contains_key(name);
        let is_complete = entry.nodes.len() >= self.view.replicas.min(self.staying.len());
        is_complete && !entry.is_pinned && !entry.is_moving() && entry.nodes.iter().all(is_healthy)
    }

    fn load(&self, name: &str) -> usize {
        self.loads.get(name).copied().unwrap_or(0)
    }

    fn start_move(&mut self, entry: &mut ShardEntry, from: &str, to: &str) {
        let step = Move::of_replica(entry, from, to);
        self.measured.apply(entry, &step);
        replace_node(entry, from, to);
        self.loads
            .entry(from.into())
            .and_modify(|load| *load -= WEIGHT);
        self.loads
            .entry(to.into())
            .and_modify(|load| *load += WEIGHT);
        self.busy.extend(
            [from, to]
                .into_iter()
                .filter(|name| self.view.node(name).is_up)
                .map(String::from),
        );
        self.started.push(step);
    }
}
