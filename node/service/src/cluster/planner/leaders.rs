//! Evens out leader counts. A leadership can only go to a node with a replica, so an overloaded
//! node may have to hand a shard to a second node, which hands a different shard to a third.

use std::collections::{BTreeMap, VecDeque};

use quorate_machine::command::Layout;

use super::{Move, View, WEIGHT};
use crate::shards::FIRST;

impl View {
    /// Plans the next leadership transfers, at most one per shard.
    pub fn hand_overs(&self, layout: &Layout) -> Vec<Move> {
        let mut loads = self.leader_loads(layout);
        let mut all = Vec::new();
        if layout.is_paused || layout.open_split().is_some() {
            return all;
        }
        loop {
            let mut busiest: Vec<&str> = loads.keys().copied().collect();
            busiest.sort_by_key(|name| std::cmp::Reverse(loads[name]));
            let Some(mut chain) = busiest
                .into_iter()
                .find_map(|from| self.find_chain(layout, &loads, from, &all))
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
            all.append(&mut chain);
        }
        all
    }

    pub(super) fn leader_loads<'a>(&self, layout: &'a Layout) -> BTreeMap<&'a str, usize> {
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
        start: &str,
        taken: &[Move],
    ) -> Option<Vec<Move>> {
        let may_lead = |name: &&String| {
            self.node(name).can_lead && layout.node(name).is_some_and(|it| !it.is_leaving)
        };
        let mut seen = vec![start];
        let mut open = VecDeque::from([(start, Vec::new())]);
        while let Some((from, chain)) = open.pop_front() {
            if loads.get(from)? + WEIGHT < loads[start] {
                return Some(chain);
            }
            let led = layout
                .shards
                .iter()
                .filter(|entry| self.leader(entry.id) == Some(from));
            for entry in led.filter(|it| {
                it.is_active && !it.is_moving() && taken.iter().all(|step| step.shard != it.id)
            }) {
                for to in entry.nodes.iter().filter(may_lead) {
                    if !seen.contains(&to.as_str()) {
                        let step = Move {
                            shard: entry.id,
                            from: from.into(),
                            to: to.clone(),
                            is_leadership: true,
                        };
                        seen.push(to);
                        open.push_back((to, [chain.clone(), vec![step]].concat()));
                    }
                }
            }
        }
        None
    }
}
