//! Proposes shard splits for overloaded nodes that no replica or leadership move can relieve.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::command::{Layout, ShardEntry};
use quorate_machine::limits::SPLIT_NAMESPACES_MAX;

use super::load::{LEADER_FACTOR, Loads};
use super::{ShardView, View};
use crate::shards::{FIRST, ShardId};

/// The most splits that one request proposes. The limit bounds the request's work, and repeating
/// the request proposes further splits.
const SPLITS_MAX: usize = 16;
/// Splits are proposed only if they cut the load of the busiest node to this fraction.
const GAIN: f64 = 0.9;

/// A namespace or partition: the smallest unit that a shard split can move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// The stored name, such as `shop` or `shop@3`.
    pub name: String,
    /// The shard that holds it.
    pub shard: ShardId,
    /// Its traffic, in bytes per second.
    pub traffic: u64,
    /// Its size, in bytes.
    pub bytes: u64,
}

/// A shard split that would even out the load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The shard to split.
    pub source: ShardId,
    /// The namespaces and partitions that move to the new shard.
    pub namespaces: Vec<String>,
    /// The total traffic of the moved namespaces, in bytes per second.
    pub traffic: u64,
    /// The total size of the moved namespaces.
    pub bytes: u64,
}

/// A simulated cluster for trying out splits, in which splits and moves take no time.
struct Trial {
    view: View,
    layout: Layout,
    parts: Vec<Part>,
    /// The namespaces whose partition 0 must stay in shard 0.
    staying: BTreeSet<String>,
}

impl View {
    /// Proposes the shard splits that, after rebalancing, would clearly relieve the most loaded
    /// node. The cluster gets at most `shards_max` data shards. A shard that holds more than half
    /// of `bytes_max` is split regardless of load.
    pub fn propose_splits(
        self,
        layout: Layout,
        parts: &[Part],
        shards_max: usize,
        bytes_max: u64,
    ) -> Vec<Proposal> {
        let in_first = parts.iter().filter(|part| part.shard == FIRST);
        let partitioned = in_first.filter_map(|part| Some(part.name.split_once('@')?.0));
        let mut trial = Trial {
            staying: partitioned.chain(["default"]).map(String::from).collect(),
            view: self.with_kafka_everywhere(),
            layout,
            parts: parts.into(),
        };
        let mut best = (trial.simulate_peak_load(), parts.to_vec());
        // Keep going after a split that gains nothing: if several nodes are equally loaded, only a
        // later split lowers the peak.
        for _ in 0..SPLITS_MAX.min(shards_max.saturating_sub(trial.layout.shards.len())) {
            let was_large = trial.split_large(bytes_max / 2).is_some();
            if !was_large && trial.split_for_overload().is_none() {
                break;
            }
            let strain = trial.simulate_peak_load();
            if was_large || strain <= GAIN * best.0 {
                best = (strain, trial.parts.clone());
            }
        }
        // The simulation may split a new shard again. Propose only each namespace's final shard, so
        // that the namespace moves just once.
        let mut proposals = BTreeMap::<ShardId, Proposal>::new();
        for (part, after) in parts.iter().zip(best.1) {
            if after.shard != part.shard {
                let proposal = proposals.entry(after.shard).or_default();
                proposal.source = part.shard;
                proposal.namespaces.push(after.name);
                proposal.traffic += part.traffic;
                proposal.bytes += part.bytes;
            }
        }
        proposals.into_values().collect()
    }
}

impl Trial {
    /// Balances the cluster, and returns the load of the worst node relative to its limit.
    fn simulate_peak_load(&mut self) -> f64 {
        self.view.overloaded = self.view.nodes.keys().cloned().collect();
        self.view.simulate_balancing(&mut self.layout);
        let Loads { disk, traffic, .. } = Loads::new(&self.view, &self.layout);
        let strain = |name: &String| {
            disk.relative_load(name, 0.0)
                .max(traffic.relative_load(name, 0.0))
        };
        self.view.nodes.keys().map(strain).fold(0.0, f64::max)
    }

    /// Simulates splitting in half the shard that adds the most load to an overloaded node.
    fn split_for_overload(&mut self) -> Option<()> {
        let Loads { disk, traffic, .. } = Loads::new(&self.view, &self.layout);
        let full = disk.overloaded().into_iter().map(|name| (name, true));
        let busy = traffic.overloaded().into_iter().map(|name| (name, false));
        let (source, moving) = full.chain(busy).find_map(|(name, is_for_disk)| {
            let burden = |(id, shard): &(&ShardId, &ShardView)| match is_for_disk {
                true => (shard.bytes, **id),
                false if shard.leader == name => (shard.traffic * LEADER_FACTOR, **id),
                false => (shard.traffic, **id),
            };
            let mut own = Vec::from_iter(self.view.shards.iter());
            own.retain(|(id, _)| self.hosts(**id).any(|host| host == name));
            own.sort_by_key(|shard| Reverse(burden(shard)));
            own.into_iter()
                .find_map(|(id, _)| Some((*id, self.parts_to_split_off(*id, is_for_disk)?)))
        })?;
        self.move_parts(source, &moving)
    }

    /// Simulates splitting in half a shard that holds more than `limit` bytes.
    fn split_large(&mut self, limit: u64) -> Option<()> {
        let mut sizes = BTreeMap::<ShardId, u64>::new();
        for part in &self.parts {
            *sizes.entry(part.shard).or_default() += part.bytes;
        }
        let mut large = sizes.into_iter().filter(|(_, bytes)| *bytes > limit);
        let (source, moving) =
            large.find_map(|(id, _)| Some((id, self.parts_to_split_off(id, true)?)))?;
        self.move_parts(source, &moving)
    }

    fn hosts(&self, id: ShardId) -> impl Iterator<Item = &str> {
        crate::cluster::directory::hosts(&self.layout, id).map(|node| node.name.as_str())
    }

    /// Chooses the namespaces that carry about half of a shard's load, as indexes into `parts`.
    /// Idle namespaces are never chosen. Returns `None` if the shard cannot be divided.
    fn parts_to_split_off(&self, id: ShardId, is_for_disk: bool) -> Option<Vec<usize>> {
        let size = |part: &Part| {
            if is_for_disk {
                part.bytes
            } else {
                part.traffic
            }
        };
        let mut own = Vec::from_iter(self.parts.iter().enumerate());
        own.retain(|(_, part)| part.shard == id && size(part) > 0);
        let may_move = |part: &Part| !self.staying.contains(&part.name);
        own.sort_by_key(|(_, part)| (may_move(part), Reverse(size(part))));
        let mut staying = 0;
        let mut moved = 0;
        let mut moving = Vec::new();
        for (index, part) in own {
            if may_move(part) && moved < staying && moving.len() < SPLIT_NAMESPACES_MAX {
                moved += size(part);
                moving.push(index);
            } else {
                staying += size(part);
            }
        }
        // A new shard is permanent, so split only if the smaller half is at least a tenth of the
        // larger.
        (moved > 0 && 10 * moved.min(staying) >= moved.max(staying)).then_some(moving)
    }

    fn move_parts(&mut self, source: ShardId, moving: &[usize]) -> Option<()> {
        let sum = |of: fn(&Part) -> u64| moving.iter().map(|at| of(&self.parts[*at])).sum::<u64>();
        let bytes = sum(|part| part.bytes);
        let traffic = sum(|part| part.traffic);
        let nodes = self.view.place_split(&self.layout, bytes)?;
        for name in Vec::from_iter(self.hosts(source).map(String::from)) {
            self.view.transfer_bytes(&name, "", bytes);
        }
        for name in &nodes {
            self.view.transfer_bytes("", name, bytes);
        }
        let old = self.view.shards.get_mut(&source)?;
        old.bytes = old.bytes.saturating_sub(bytes);
        old.traffic = old.traffic.saturating_sub(traffic);
        self.layout.last_shard += 1;
        let id = self.layout.last_shard;
        let shard = ShardView {
            leader: nodes.first()?.clone(),
            bytes,
            traffic,
            ..ShardView::default()
        };
        self.view.shards.insert(id, shard);
        // Like the real planner, forget the traffic of the last overload after a split.
        for shard in self.view.shards.values_mut() {
            shard.overload_traffic = 0;
        }
        self.layout.shards.push(ShardEntry {
            id,
            is_active: true,
            nodes,
            ..ShardEntry::default()
        });
        moving.iter().for_each(|at| self.parts[*at].shard = id);
        Some(())
    }
}
