//! The members that the catalogue assigns to a data shard. The shard's leader changes the Raft
//! membership to match this assignment. The leader reads the assignment from the shard's own copy
//! of the catalogue, because that copy never goes back to an older revision.

use std::collections::BTreeSet;

use quorate_machine::command::ShardEntry;
use quorate_machine::read;
use quorate_raft::{HAND_OVER_TIMEOUT, Membership, Replica};
use quorate_simpoint::{Bug, planted};

use super::parts::Parts;

pub(super) struct Wanted {
    /// The layout's revision.
    pub(super) revision: u64,
    entry: ShardEntry,
    was_recovered: bool,
}

impl Wanted {
    /// Reads the wanted members from the replica's state. Returns `None` for shard 0, before the
    /// catalogue is first copied into the shard, and while the state is older than `membership`.
    pub(super) fn of(replica: &Replica, membership: &Membership) -> Option<Self> {
        let me = replica.me();
        if replica.applied_membership().0 < membership.index() {
            return None;
        }
        let layout = read::layout(&replica.state().read()).ok()?;
        let entry = layout
            .shard(me.shard)
            .filter(|entry| entry.cluster_id == me.cluster_id[..])?
            .clone();
        let was_recovered = read::data_loss_epoch(&replica.state().read()).ok()? > 0;
        Some(Self {
            revision: layout.revision,
            entry,
            was_recovered,
        })
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.entry.wants(name)
    }

    /// Whether the members are exactly the wanted nodes, and all vote.
    pub(super) fn is_met(&self, membership: &Membership) -> bool {
        let is_settled = membership.committed && !membership.is_joint();
        let voting = self
            .entry
            .nodes
            .iter()
            .filter(|name| is_voter_named(membership, name));
        is_settled && membership.members.len() == voting.count() && self.are_all_voters(membership)
    }

    /// The unwanted voters if `voters` is set, and otherwise the unwanted learners.
    pub(super) fn surplus(&self, membership: &Membership, voters: bool) -> BTreeSet<u64> {
        let surplus = membership
            .members
            .iter()
            .filter(|member| !self.has(&member.peer.name));
        surplus
            .map(|member| member.id)
            .filter(|id| membership.is_voter(*id) == voters)
            .collect()
    }

    /// Whether all nodes assigned to the shard are voters. Nodes that were lost in a forced
    /// recovery are ignored, so that a replica move does not wait for them.
    fn are_all_voters(&self, membership: &Membership) -> bool {
        let is_lost = |name: &String| {
            self.was_recovered
                && self.entry.is_active
                && *name != self.entry.to
                && membership.named(name).next().is_none()
        };
        self.entry
            .nodes
            .iter()
            .all(|name| is_voter_named(membership, name) || is_lost(name))
    }
}

fn is_voter_named(membership: &Membership, name: &str) -> bool {
    membership
        .named(name)
        .any(|member| membership.is_voter(member.id))
}

impl Parts {
    /// Removes voters that are not wanted, once all wanted nodes vote. Returns whether a removal
    /// was due, even if it did not succeed.
    pub(super) async fn drop_surplus(&self, wanted: &Wanted, membership: &Membership) -> bool {
        let surplus = wanted.surplus(membership, true);
        if surplus.is_empty()
            || !wanted.are_all_voters(membership) && !planted(Bug::VoterRemovedFirst)
        {
            return false;
        }
        self.drop_voters(surplus, membership).await;
        true
    }

    /// Removes the `surplus` voters if the remaining voters have a quorum. If this leader is in
    /// `surplus`, it only transfers its leadership.
    pub(super) async fn drop_voters(&self, surplus: BTreeSet<u64>, membership: &Membership) {
        let rest: BTreeSet<u64> = membership.target().difference(&surplus).copied().collect();
        if surplus.contains(&self.me.node_id) {
            let fit = self
                .replica
                .followers()
                .into_iter()
                .filter(|it| rest.contains(&it.id) && it.report.is_some());
            let order = |it: &quorate_raft::Follower| {
                (it.report.is_some_and(|it| it.drained), it.lag_entries)
            };
            if let Some(successor) = fit.min_by_key(order) {
                self.replica
                    .hand_over_to(successor.id, HAND_OVER_TIMEOUT)
                    .await;
            }
        } else if self.check_quorum("", &rest, membership).await.is_ok() {
            match self
                .replica
                .change_voters(rest, BTreeSet::new(), membership)
                .await
            {
                Ok(()) => tracing::info!("removed voters {surplus:?}: their replicas have moved"),
                Err(e) => tracing::info!("failed to remove voters {surplus:?}, will retry: {e}"),
            }
        }
    }
}
