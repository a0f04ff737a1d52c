//! Turns members of shard 0 into data nodes, once the planner has marked them. A data node that is
//! marked for promotion sends its own join request.

use std::collections::BTreeSet;

use quorate_machine::read;
use quorate_raft::Membership;

use super::parts::Parts;
use crate::shards::FIRST;

/// The members that are to become data nodes.
#[derive(Default)]
pub(super) struct Demotions {
    pub(super) learners: BTreeSet<u64>,
    voters: BTreeSet<u64>,
    /// The number of voters that must remain.
    wanted: usize,
}

impl Demotions {
    pub(super) fn of(parts: &Parts, membership: &Membership) -> Self {
        if parts.me.shard != FIRST {
            return Self::default();
        }
        let layout = read::layout(&parts.replica.state().read()).unwrap_or_default();
        let marked = layout.nodes.iter().filter(|node| {
            node.changes_role
                && !node.is_data_node
                && membership.members.iter().any(|it| it.id == node.id)
        });
        let (voters, learners) = marked
            .map(|node| node.id)
            .partition(|id| membership.is_voter(*id));
        Self {
            learners,
            voters,
            wanted: layout.voters as usize,
        }
    }

    /// A voter that is marked for demotion, if the current number of `voters` is more than shard 0
    /// needs.
    pub(super) fn surplus(&self, voters: usize) -> Option<u64> {
        self.voters.last().copied().filter(|_| voters > self.wanted)
    }
}

impl Parts {
    /// Whether this node was demoted rather than removed. Asks the member at `addr`, which reported
    /// the removal, whether it lists this node as a current or future data node.
    pub(super) async fn is_demoted(&self, addr: &str) -> Result<bool, String> {
        if self.me.shard != FIRST {
            return Ok(false);
        }
        let layout = self.directory.fetch_catalogue(addr).await?.layout;
        let own = layout.node(&self.me.name);
        Ok(own.is_some_and(|it| it.id == self.me.node_id && (it.is_data_node || it.changes_role)))
    }
}
