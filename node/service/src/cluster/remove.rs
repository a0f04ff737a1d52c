//! Removes a member, after checking that the remaining voters still have a quorum.

use std::collections::BTreeSet;

use quorate_raft::{Membership, NotChanged};

use super::members::RemoveError;
use super::parts::Parts;

impl Parts {
    pub(super) async fn remove(&self, name: &str) -> Result<(), RemoveError> {
        if !self.is_leader() {
            return Err(NotChanged::NotLeader {
                leader: self.leader(),
            }
            .into());
        }
        let membership = self.stable_membership().await?;
        let removed: BTreeSet<u64> = membership.named(name).map(|member| member.id).collect();
        if removed.is_empty() {
            return Err(RemoveError::UnknownMember(name.into()));
        }
        let (voters, learners): (BTreeSet<u64>, _) =
            removed.iter().partition(|id| membership.is_voter(**id));
        if voters.is_empty() {
            return Ok(self.replica.drop_learners(learners, &membership).await?);
        }
        let rest: BTreeSet<u64> = membership.target().difference(&voters).copied().collect();
        self.check_quorum(name, &rest, &membership).await?;
        if removed.contains(&self.me.node_id) {
            self.replica
                .hand_over(quorate_raft::HAND_OVER_TIMEOUT)
                .await;
            return Err(NotChanged::NotLeader {
                leader: self.leader(),
            }
            .into());
        }
        // Reserve all current member ids first, so that the removed id is not reused. The bootstrap
        // members' ids never went through the id allocator.
        self.allocate_node_ids(membership.highest_id(), 0).await?;
        // The same change drops any learner that joined to replace this voter.
        self.replica
            .change_voters(rest, learners, &membership)
            .await?;
        tracing::info!("removed member {name} (ids {voters:?})");
        Ok(())
    }

    /// Checks that a majority of the remaining voters responds. The voters are polled now, because
    /// one may have failed since the last contact.
    pub(super) async fn check_quorum(
        &self,
        name: &str,
        rest: &BTreeSet<u64>,
        membership: &Membership,
    ) -> Result<(), RemoveError> {
        if rest.is_empty() {
            return Err(RemoveError::Last(name.into()));
        }
        let others = membership
            .members
            .iter()
            .filter(|member| rest.contains(&member.id));
        let asked = others.map(|member| async move {
            member.id == self.me.node_id || self.is_alive(&member.peer).await
        });
        let answering = futures::future::join_all(asked)
            .await
            .into_iter()
            .filter(|is_alive| *is_alive)
            .count();
        if answering <= rest.len() / 2 {
            return Err(RemoveError::QuorumAtRisk {
                name: name.into(),
                rest: rest.len(),
                answering,
            });
        }
        Ok(())
    }
}
