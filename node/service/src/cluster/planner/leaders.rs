//! Evens out the number of shards that each node leads. Only a node with a replica can take over a
//! shard, so this may need a chain of transfers: A hands one shard to B, and B hands another to C.

use std::collections::{BTreeMap, VecDeque};

use quorate_machine::command::{Layout, ShardEntry};

use super::load::Loads;
use super::{Move, View, WEIGHT};
use crate::shards::FIRST;

impl View {
    /// Plans the next leadership transfers, at most one per shard.
    pub fn hand_overs(&self, layout: &Layout) -> Vec<Move> {
        let mut loads = self.weighted_leader_counts(layout);
        let mut all = Vec::new();
        // First move leaderships to nodes that Kafka clients can reach. Those clients are cut off
        // until then, so these transfers run even if they abort a shard split. Transfers for
        // balance wait until the split has ended.
        all.extend(self.move_shard_zero_leader_for_kafka(layout));
        let shards = layout.shards.iter();
        all.extend(shards.filter_map(|it| self.move_leader_for_kafka(layout, it)));
        if !all.is_empty() || layout.is_paused || layout.open_split().is_some() {
            return all;
        }
        all.extend(
            layout
                .shards
                .iter()
                .filter_map(|it| self.restore_pinned_leader(layout, it)),
        );
        if !all.is_empty() {
            return all;
        }
        let mut measured = Loads::new(self, layout);
        loop {
            let mut busiest: Vec<&str> = loads.keys().copied().collect();
            busiest.sort_by_key(|name| std::cmp::Reverse(loads[name]));
            let Some(mut chain) = busiest
                .into_iter()
                .find_map(|from| self.find_chain(layout, &loads, &measured, from, &all))
            else {
                break;
            };
            for step in &chain {
                loads
                    .get_mut(step.to.as_str())
                    .into_iter()
                    .for_each(|load| *load += WEIGHT);
            }
            for step in &chain {
                loads
                    .get_mut(step.from.as_str())
                    .into_iter()
                    .for_each(|load| *load -= WEIGHT);
            }
            for step in &chain {
                layout
                    .shard(step.shard)
                    .inspect(|entry| measured.apply(entry, step));
            }
            all.append(&mut chain);
        }
        if all.is_empty() {
            all.extend(
                self.next_move_for_load(layout)
                    .filter(|step| step.is_leadership),
            );
        }
        all
    }

    pub(super) fn may_lead(&self, layout: &Layout, name: &str) -> bool {
        let node = self.node(name);
        node.can_lead && !node.lacks_kafka && layout.node(name).is_some_and(|it| !it.is_leaving)
    }

    /// Plans a leadership transfer away from a leader that Kafka clients cannot reach, unless the
    /// shard is pinned.
    fn move_leader_for_kafka(&self, layout: &Layout, entry: &ShardEntry) -> Option<Move> {
        let from = self
            .leader(entry.id)
            .filter(|it| self.node(it).lacks_kafka)?;
        self.leader_options(layout, from)
            .find(|step| step.shard == entry.id)
    }

    /// Like [`Self::move_leader_for_kafka`], for shard 0.
    fn move_shard_zero_leader_for_kafka(&self, layout: &Layout) -> Option<Move> {
        let from = self.leader(FIRST).filter(|it| self.node(it).lacks_kafka)?;
        let to = layout.nodes.iter().find(|node| {
            !node.is_data_node && !node.changes_role && self.may_lead(layout, &node.name)
        })?;
        Some(Move {
            shard: FIRST,
            from: from.into(),
            to: to.name.clone(),
            is_leadership: true,
        })
    }

    /// Plans a leadership transfer back to the shard's pinned leader, if an election chose another
    /// node.
    fn restore_pinned_leader(&self, layout: &Layout, entry: &ShardEntry) -> Option<Move> {
        let to = &entry.pinned_leader;
        let from = self.leader(entry.id).filter(|from| from != to)?;
        (!entry.is_moving() && self.may_lead(layout, to)).then(|| Move::of_leader(entry, from, to))
    }

    /// The leadership transfers away from the node `from` that balancing may choose from.
    pub(super) fn leader_options<'a>(
        &'a self,
        layout: &'a Layout,
        from: &'a str,
    ) -> impl Iterator<Item = Move> {
        let is_free = move |entry: &&ShardEntry| {
            let is_steady = entry.is_active && !entry.is_moving();
            is_steady && self.leader(entry.id) == Some(from) && entry.pinned_leader != from
        };
        layout.shards.iter().filter(is_free).flat_map(move |entry| {
            let others = entry.nodes.iter().filter(move |to| *to != from);
            others
                .filter(|to| self.may_lead(layout, to))
                .map(move |to| Move::of_leader(entry, from, to))
        })
    }

    pub(super) fn weighted_leader_counts<'a>(
        &self,
        layout: &'a Layout,
    ) -> BTreeMap<&'a str, usize> {
        let mut loads: BTreeMap<&str, usize> = layout
            .nodes
            .iter()
            .map(|node| (node.name.as_str(), 0))
            .collect();
        for (id, shard) in &self.shards {
            loads
                .get_mut(shard.leader.as_str())
                .into_iter()
                .for_each(|load| *load += if *id == FIRST { 1 } else { WEIGHT });
        }
        loads
    }

    /// Finds the shortest chain of leadership transfers from `start` to a node that leads at least
    /// two fewer shards.
    fn find_chain(
        &self,
        layout: &Layout,
        loads: &BTreeMap<&str, usize>,
        measured: &Loads<'_>,
        start: &str,
        taken: &[Move],
    ) -> Option<Vec<Move>> {
        let is_allowed = |step: &Move| {
            taken.iter().all(|other| other.shard != step.shard)
                && layout
                    .shard(step.shard)
                    .is_some_and(|entry| measured.keeps_balance(entry, step))
        };
        let mut seen = vec![start.to_owned()];
        let mut open = VecDeque::from([(start.to_owned(), Vec::new())]);
        while let Some((from, chain)) = open.pop_front() {
            if loads.get(from.as_str())? + WEIGHT < loads[start] {
                return Some(chain);
            }
            for step in self.leader_options(layout, &from) {
                if !seen.contains(&step.to) && is_allowed(&step) {
                    seen.push(step.to.clone());
                    open.push_back((step.to.clone(), [chain.clone(), vec![step]].concat()));
                }
            }
        }
        None
    }
}
