//! Promotes a learner to voter once it has caught up.
//!
//! Catch-up is measured in rounds (Ongaro's Raft thesis, section 4.2.1). Each round replicates the
//! log as it was when the round started. A short round means that the promotion will not delay
//! commits for long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_raft::Membership;
use quorate_simpoint::{Bug, planted};
use tokio::time::Instant;

use super::parts::Parts;
use super::roles::Demotions;
use super::wanted::Wanted;
use crate::shards::FIRST;

/// A learner has caught up once it completes a round within this time.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// The current catch-up round of each learner.
#[derive(Default)]
pub(super) struct Rounds(BTreeMap<u64, Round>);

struct Round {
    /// The last log index when the round began.
    target: u64,
    began: Instant,
}

impl Rounds {
    /// Returns the first of the learners in `new` that has caught up. An unreachable learner does
    /// not block the others. `last` is the last log index, and `matched` gives a learner's match
    /// index.
    fn find_caught_up(
        &mut self,
        now: Instant,
        new: &[u64],
        last: u64,
        matched: impl Fn(u64) -> Option<u64>,
    ) -> Option<u64> {
        self.0.retain(|id, _| new.contains(id));
        let begin = || Round {
            target: last,
            began: now,
        };
        new.iter().copied().find(|id| {
            let round = self.0.entry(*id).or_insert_with(begin);
            if matched(*id).is_none_or(|matched| matched < round.target) {
                return false;
            }
            let was_short = now - round.began <= ROUND_MAX;
            *round = begin();
            was_short
        })
    }

    /// Discards the learners' catch-up rounds, which are valid only while this node stays leader.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Takes the next step: completes an interrupted change, removes a surplus member, or promotes
    /// a learner that has caught up.
    pub(super) async fn advance_membership(&mut self, parts: &Parts) {
        let membership = parts.replica.membership();
        if membership.is_joint() {
            if planted(Bug::ChangeLeftHalfDone) {
                return;
            }
            if parts.stable_membership().await.is_ok() {
                tracing::info!("completed an interrupted membership change");
            }
            return;
        }
        let wanted = Wanted::of(&parts.replica, &membership);
        if wanted.is_none() && parts.me.shard != FIRST {
            return;
        }
        let demotions = Demotions::of(parts, &membership);
        let mut leftovers = membership.leftovers();
        leftovers.extend(&demotions.learners);
        leftovers.extend(
            wanted
                .iter()
                .flat_map(|wanted| wanted.surplus(&membership, false)),
        );
        if membership.committed && !leftovers.is_empty() {
            match parts
                .replica
                .drop_learners(leftovers.clone(), &membership)
                .await
            {
                Ok(()) => tracing::info!("removed learners {leftovers:?}: they were replaced"),
                Err(e) => {
                    tracing::info!("failed to remove replaced learners {leftovers:?}: {e}")
                }
            }
            return;
        }
        if let Some(wanted) = wanted.as_ref().filter(|_| membership.committed)
            && parts.drop_surplus(wanted, &membership).await
        {
            return;
        }
        let voters = membership.target().len();
        if let Some(id) = demotions.surplus(voters).filter(|_| membership.committed) {
            // Reserve all current member ids first, so that the removed id is not reused. The
            // bootstrap members' ids never went through the id allocator.
            let reserved = parts.allocate_node_ids(membership.highest_id(), 0).await;
            if reserved.is_ok() {
                parts.drop_voters([id].into(), &membership).await;
            }
            return;
        }
        let new: Vec<u64> = membership.learners().map(|member| member.id).collect();
        let replica = &parts.replica;
        let now = Instant::now();
        let last = replica.last_index();
        if membership.committed
            && let Some(id) = self.find_caught_up(now, &new, last, |id| replica.matched(id))
        {
            let moving = wanted.map(|wanted| wanted.surplus(&membership, true));
            let outgoing =
                moving.unwrap_or_else(|| demotions.surplus(voters + 1).into_iter().collect());
            parts.promote_to_voter(id, &membership, outgoing).await;
        }
    }
}

impl Parts {
    /// Promotes a learner. The same change removes the voter that it replaces: a voter with the
    /// same name, or else one of `outgoing`.
    async fn promote_to_voter(&self, id: u64, membership: &Membership, outgoing: BTreeSet<u64>) {
        let Some(new) = membership.members.iter().find(|member| member.id == id) else {
            return;
        };
        let name = &new.peer.name;
        let mut voters = membership.target();
        let mut former: Vec<u64> = membership
            .named(name)
            .map(|m| m.id)
            .filter(|other| *other != id)
            .collect();
        if former.is_empty() {
            // Never remove the leader itself here. If it must leave, it transfers its leadership
            // after the promotion.
            former.extend(outgoing.into_iter().find(|id| *id != self.me.node_id));
        }
        let without_vote = former
            .iter()
            .copied()
            .filter(|id| !membership.is_voter(*id))
            .collect();
        voters.retain(|voter| planted(Bug::FormerKeepsItsVote) || !former.contains(voter));
        voters.insert(id);
        match self
            .replica
            .change_voters(voters, without_vote, membership)
            .await
        {
            Ok(()) if former.is_empty() => tracing::info!("promoted {name} (id {id}) to voter"),
            Ok(()) => tracing::info!("promoted {name} (id {id}) to voter, replacing {former:?}"),
            Err(e) => {
                tracing::info!("failed to promote {name} (id {id}) to voter, will retry: {e}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_is_promoted_only_after_finishing_a_catch_up_round_within_the_time_limit() {
        let mut rounds = Rounds::default();
        let start = Instant::now();
        let mut look = |at: Duration, last, fifth| {
            rounds.find_caught_up(start + at, &[4, 5], last, |id| (id == 5).then_some(fifth))
        };
        assert_eq!(look(Duration::ZERO, 100, 10), None);
        assert_eq!(look(ROUND_MAX * 2, 200, 100), None, "it took too long");
        assert_eq!(
            look(ROUND_MAX * 2 + ROUND_MAX / 2, 210, 199),
            None,
            "it is not there yet"
        );
        assert_eq!(look(ROUND_MAX * 3, 220, 200), Some(5));
    }
}
