//! Keeps shard 0 at its target number of voters, by promoting data nodes and demoting members.
//!
//! A demotion is normally never withdrawn, because the membership task may already be removing the
//! member. It is withdrawn only if the member is up and no node can replace it. That is safe,
//! because the membership task never removes such a member.

use quorate_machine::command::{Layout, NodeEntry};

use super::{Move, View};
use crate::shards::FIRST;

impl View {
    /// Marks the next data node to promote and the next member to demote, as needed.
    pub fn start_role_change(&self, layout: &mut Layout) -> Option<Move> {
        let wanted = Some(layout.voters as usize).filter(|count| *count > 0)?;
        for node in layout.nodes.iter_mut().filter(|node| node.is_data_node) {
            node.changes_role &= self.node(&node.name).is_up;
        }
        let staying = Vec::from_iter(layout.nodes.iter().filter(|node| will_vote(node)));
        let (lost, present): (Vec<_>, Vec<_>) = staying
            .iter()
            .copied()
            .partition(|node| self.node(&node.name).is_lost);
        let to = match present.len() < wanted {
            true => Some(self.node_to_promote(layout, &present)?),
            false => None,
        };
        let is_surplus = staying.len() + usize::from(to.is_some()) > wanted;
        let from = match lost.first() {
            _ if !is_surplus => None,
            Some(node) => Some(*node),
            None => self.node_to_demote(layout, &present),
        };
        let [from, to] = [from, to].map(|node| node.map(|node| node.name.clone()));
        for node in &mut layout.nodes {
            node.changes_role |= from.iter().chain(&to).any(|name| *name == node.name);
        }
        (from.is_some() || to.is_some()).then(|| Move {
            shard: FIRST,
            from: from.unwrap_or_default(),
            to: to.unwrap_or_default(),
            is_leadership: false,
        })
    }

    /// The live members that are marked for demotion, although no node is available to replace
    /// them.
    pub(super) fn needless_demotions<'a>(
        &self,
        layout: &'a Layout,
    ) -> impl Iterator<Item = &'a NodeEntry> {
        let is_counted = |node: &&NodeEntry| !node.is_data_node || node.changes_role;
        let has_surplus = layout.nodes.iter().filter(is_counted).count() > layout.voters as usize;
        layout.nodes.iter().filter(move |node| {
            !has_surplus && !node.is_data_node && node.changes_role && self.node(&node.name).is_up
        })
    }

    /// Chooses the data node to promote to a member of shard 0. Returns `None` while a promotion is
    /// under way.
    fn node_to_promote<'a>(
        &self,
        layout: &'a Layout,
        present: &[&NodeEntry],
    ) -> Option<&'a NodeEntry> {
        if present.iter().any(|node| node.is_data_node) {
            return None;
        }
        let bytes = self.shards.get(&FIRST).map_or(0, |shard| shard.bytes);
        let fits = |node: &&NodeEntry| {
            let view = self.node(&node.name);
            node.is_data_node
                && !node.is_leaving
                && view.is_up
                && !view.is_member
                && view.free_bytes > bytes + bytes / 2
        };
        let rank = |node: &&NodeEntry| {
            let replicas = layout.shards.iter().filter(|it| it.wants(&node.name));
            let lacks_kafka = self.node(&node.name).lacks_kafka;
            (
                lacks_kafka,
                count_in_zone(node, present),
                replicas.count(),
                node.id,
            )
        };
        layout.nodes.iter().filter(fits).min_by_key(rank)
    }

    /// Chooses the live member to demote to a data node. A demotion restarts that node. So none is
    /// chosen until every node that is not lost is ready, and has no role change pending.
    fn node_to_demote<'a>(
        &self,
        layout: &Layout,
        present: &[&'a NodeEntry],
    ) -> Option<&'a NodeEntry> {
        let is_settled = |node: &NodeEntry| {
            let view = self.node(&node.name);
            view.is_lost
                || view.can_lead && !node.changes_role && view.is_member != node.is_data_node
        };
        let rank = |node: &&NodeEntry| {
            let lacks_kafka = self.node(&node.name).lacks_kafka;
            (lacks_kafka, count_in_zone(node, present), node.id)
        };
        let last = present.iter().copied().max_by_key(rank);
        last.filter(|_| layout.nodes.iter().all(is_settled))
    }

    /// Predicts the changes of roles once all nodes are ready, and applies them to `layout`.
    pub(super) fn plan_roles(mut self, layout: &mut Layout) -> Vec<Move> {
        let mut all = Vec::new();
        loop {
            for node in &mut layout.nodes {
                node.is_data_node ^= std::mem::take(&mut node.changes_role);
                let view = self.nodes.entry(node.name.clone()).or_default();
                view.is_member = !node.is_data_node;
                view.can_lead = true;
            }
            match self.start_role_change(layout) {
                Some(next) => all.push(next),
                None => return all,
            }
        }
    }
}

/// Whether the node will be a member of shard 0 once its pending role change, if any, is done.
fn will_vote(node: &NodeEntry) -> bool {
    node.is_data_node == node.changes_role && !node.is_leaving
}

/// How many of `members` are in the node's zone.
fn count_in_zone(node: &NodeEntry, members: &[&NodeEntry]) -> usize {
    let shares = |other: &&&NodeEntry| !node.zone.is_empty() && other.zone == node.zone;
    members.iter().filter(shares).count()
}

#[cfg(test)]
#[path = "voters_test.rs"]
mod tests;
