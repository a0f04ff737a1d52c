//! A shard's membership and step-by-step membership changes, without openraft's generics.
//!
//! Each change names the membership that it is based on. The change is rejected if that membership
//! is no longer current, so one change never undoes another. Voters change by joint consensus
//! (Ongaro's thesis, 4.3): a change commits when majorities of both the old and the new voters have
//! it. If the leader fails midway, the next leader completes the change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Precondition};

use crate::addresses::Place;
use crate::replica::Replica;
use crate::types::{LogId, Node, Peer, Types};

/// The timeout of a membership change. A change that times out may still take effect later.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// A member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's id, which the cluster assigns and never reuses.
    pub id: u64,
    /// The member's identity and addresses.
    pub peer: Peer,
}

/// A shard's members, as one replica knows them.
#[derive(Debug, Clone, Default)]
pub struct Membership {
    /// Voters and learners, in the order of their ids.
    pub members: Vec<Member>,
    /// One set of voters, or two during joint consensus, of which the last is the target.
    pub voters: Vec<BTreeSet<u64>>,
    /// Whether this membership is committed.
    pub committed: bool,
    /// Members whose recorded addresses are outdated. `members` has their actual addresses.
    pub moved: BTreeSet<u64>,
    /// The log id of the entry that set this membership.
    log_id: Option<LogId>,
}

impl Membership {
    /// Index of the entry that set this membership.
    pub fn index(&self) -> u64 {
        self.log_id.as_ref().map_or(0, |id| id.index)
    }

    /// The voters once any change in progress completes.
    pub fn target(&self) -> BTreeSet<u64> {
        self.voters.last().cloned().unwrap_or_default()
    }

    /// The highest id among the members.
    pub fn highest_id(&self) -> u64 {
        self.members
            .iter()
            .map(|member| member.id)
            .max()
            .unwrap_or(0)
    }

    /// Whether voters are being changed.
    pub fn is_joint(&self) -> bool {
        self.voters.len() > 1
    }

    /// Whether the member votes.
    pub fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// Whether node `id` is a member.
    pub fn has(&self, id: u64) -> bool {
        self.members.iter().any(|member| member.id == id)
    }

    /// The non-voting members.
    pub fn learners(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| !self.is_voter(member.id))
    }

    /// The learners that were replaced by a newer member with the same name. An interrupted join
    /// can leave such learners behind. They never catch up, because their nodes were already gone
    /// when the newer member was admitted.
    pub fn leftovers(&self) -> BTreeSet<u64> {
        let later = |one: &Member| self.named(&one.peer.name).any(|other| other.id > one.id);
        self.learners()
            .filter(|one| later(one))
            .map(|one| one.id)
            .collect()
    }

    /// The members with this name. There are two while one replaces the other.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Member> {
        self.members
            .iter()
            .filter(move |member| member.peer.name == name)
    }
}

/// Why a membership change failed or has an unknown outcome.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum NotChanged {
    /// Another node leads.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's id, if known.
        leader: Option<u64>,
    },
    /// Nothing was changed: another change is under way, or the membership is not the expected one
    /// any more.
    #[error("another membership change is in progress: {0}")]
    Busy(String),
    /// The change timed out or leadership was lost. Read the membership later to learn whether the
    /// change took effect.
    #[error("the outcome of the membership change is not known yet")]
    Unknown,
}

/// Combines the removal of the learners in `gone` with `change`, into one membership change.
fn with_learners_removed(
    gone: BTreeSet<u64>,
    change: ChangeMembers<u64, Node>,
) -> ChangeMembers<u64, Node> {
    match gone.is_empty() {
        true => change,
        false => ChangeMembers::Batch(vec![ChangeMembers::RemoveNodes(gone), change]),
    }
}

impl Replica {
    /// The effective membership.
    pub fn membership(&self) -> Membership {
        let metrics = self.raft().server_metrics().borrow_watched().clone();
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let mut moved = BTreeSet::new();
        let member = |(id, peer): (&u64, &Node)| {
            let id = *id;
            let mut peer = Peer::clone(peer);
            if self.addresses().update_addresses(id, &mut peer) {
                moved.insert(id);
            }
            Member { id, peer }
        };
        Membership {
            members: membership.nodes().map(member).collect(),
            voters: membership.get_joint_config().clone(),
            committed: metrics.committed_membership_config.log_id() == stored.log_id(),
            log_id: *stored.log_id(),
            moved,
        }
    }

    /// Records the addresses that a member announces in its handshake, for later verification.
    pub fn claim(&self, id: u64, incarnation: &[u8], place: Place) {
        if let Some(written) = self
            .recorded_peer(id)
            .filter(|written| written.incarnation == incarnation)
        {
            self.addresses().record_claimed_address(id, &written, place);
        }
    }

    /// Takes the new addresses that members have announced. The caller must verify that each member
    /// responds there.
    pub fn take_claims(&self) -> BTreeMap<u64, Place> {
        self.addresses().take_claims()
    }

    /// Records that member `id` responds at the addresses in `place`. New connections then use
    /// them.
    pub fn found(&self, id: u64, place: Place) {
        if let Some(written) = self.recorded_peer(id) {
            self.addresses()
                .record_verified_address(id, &written, place);
        }
    }

    /// A member's record in the membership.
    fn recorded_peer(&self, id: u64) -> Option<Node> {
        let metrics = self.raft().server_metrics().borrow_watched().clone();
        metrics
            .membership_config
            .membership()
            .get_node(&id)
            .cloned()
    }

    /// Adds a learner and removes the learners in `gone`, in one step. Returns the index of the new
    /// membership entry.
    ///
    /// # Errors
    /// See [`NotChanged`].
    pub async fn add_learner(
        &self,
        new: Member,
        gone: BTreeSet<u64>,
        based_on: &Membership,
    ) -> Result<u64, NotChanged> {
        let new = ChangeMembers::AddNodes(BTreeMap::from([(new.id, new.peer.into())]));
        self.propose_change(with_learners_removed(gone, new), based_on)
            .await
    }

    /// Updates the members' records. Their identities must not change.
    ///
    /// # Errors
    /// See [`NotChanged`].
    pub async fn describe(
        &self,
        members: Vec<Member>,
        based_on: &Membership,
    ) -> Result<(), NotChanged> {
        let nodes = members
            .into_iter()
            .map(|member| (member.id, member.peer.into()))
            .collect();
        self.propose_change(ChangeMembers::SetNodes(nodes), based_on)
            .await
            .map(drop)
    }

    /// Removes learners.
    ///
    /// # Errors
    /// See [`NotChanged`].
    pub async fn drop_learners(
        &self,
        ids: BTreeSet<u64>,
        based_on: &Membership,
    ) -> Result<(), NotChanged> {
        self.propose_change(ChangeMembers::RemoveNodes(ids), based_on)
            .await
            .map(drop)
    }

    /// Makes `ids` the voters, removing all other voters and the learners in `gone`. Completes an
    /// interrupted change that has the same target.
    ///
    /// # Errors
    /// See [`NotChanged`].
    pub async fn change_voters(
        &self,
        ids: BTreeSet<u64>,
        gone: BTreeSet<u64>,
        based_on: &Membership,
    ) -> Result<(), NotChanged> {
        let voters = ChangeMembers::ReplaceAllVoters(ids);
        self.propose_change(with_learners_removed(gone, voters), based_on)
            .await
            .map(drop)
    }

    async fn propose_change(
        &self,
        change: ChangeMembers<u64, Node>,
        based_on: &Membership,
    ) -> Result<u64, NotChanged> {
        // A leader whose own removal is committed may not have stepped down yet, but openraft no
        // longer treats it as the leader.
        if !based_on.has(self.node_id()) {
            return Err(NotChanged::NotLeader { leader: None });
        }
        let unchanged = Precondition::<Types>::LastMembershipLogId {
            last_membership_log_id: based_on.log_id,
        };
        let changing = self.raft().change_membership_if(change, false, [unchanged]);
        // Fault injection: a timeout between the two steps of a voter change leaves a joint
        // membership.
        let timeout = if quorate_simpoint::buggify("raft/membership/time_out") {
            Duration::ZERO
        } else {
            CHANGE_TIMEOUT
        };
        match tokio::time::timeout(timeout, changing).await {
            Ok(Ok(written)) => Ok(written.log_id.index),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                Err(NotChanged::NotLeader {
                    leader: to.leader_id,
                })
            }
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                Err(NotChanged::Unknown)
            }
            Ok(Err(RaftError::APIError(e))) => Err(NotChanged::Busy(e.to_string())),
            Ok(Err(RaftError::Fatal(_))) | Err(_) => Err(NotChanged::Unknown),
        }
    }

    /// A member's match index, if this node leads and the member has responded.
    pub fn matched(&self, id: u64) -> Option<u64> {
        let metrics = self.raft().data_metrics().borrow_watched().clone();
        metrics.replication?.get(&id)?.as_ref().map(|id| id.index)
    }

    /// Index of the last entry of this node's log.
    pub fn last_index(&self) -> u64 {
        self.log().last().map_or(0, |id| id.index)
    }

    /// The index and member ids of the last applied membership, which is known to be committed.
    pub fn applied_membership(&self) -> (u64, BTreeSet<u64>) {
        let applied = self.state().applied().membership;
        let Ok(members) = crate::types::members_from_bytes(&applied) else {
            return Default::default();
        };
        let ids = members.membership().nodes().map(|(id, _)| *id).collect();
        (members.log_id().as_ref().map_or(0, |id| id.index), ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(members: &[(u64, &str)], voters: &[u64]) -> Membership {
        let peer = |name: &str| Peer {
            name: name.into(),
            ..Peer::default()
        };
        let members = members.iter().map(|(id, name)| Member {
            id: *id,
            peer: peer(name),
        });
        Membership {
            members: members.collect(),
            voters: vec![voters.iter().copied().collect()],
            ..Membership::default()
        }
    }

    #[test]
    fn non_voter_is_obsolete_once_a_newer_member_has_its_name() {
        let n3_came_back_twice = [
            (1, "n1"),
            (2, "n2"),
            (3, "n3"),
            (4, "n3"),
            (5, "n3"),
            (6, "n6"),
        ];
        let leftovers =
            |voters: &[u64]| Vec::from_iter(membership(&n3_came_back_twice, voters).leftovers());
        assert_eq!(
            leftovers(&[1, 2, 3]),
            [4],
            "3 keeps its vote until 5 has it, and 6 is only new"
        );
        assert_eq!(leftovers(&[1, 2, 5]), [3, 4]);
        assert!(leftovers(&[1, 2, 3, 4, 5]).is_empty());
    }
}
