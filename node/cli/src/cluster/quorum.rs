//! Computes whether a cluster has a quorum and how many more voter failures it tolerates.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_client::{ReplicaStatus, Role};

/// The state of a shard's voters, as seen by a node that polled them all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Quorum {
    /// The shard, if the cluster has data shards.
    pub(crate) shard: Option<u32>,
    voters: usize,
    /// Names of the unreachable voters.
    away: Vec<String>,
    leader: Option<String>,
}

impl Quorum {
    /// The quorum of the shard that is closest to being unavailable.
    pub(crate) fn of(replicas: &[ReplicaStatus]) -> Self {
        let ids: BTreeSet<u32> = replicas.iter().map(|replica| replica.shard).collect();
        let is_sharded = ids.iter().any(|id| *id != 0);
        let of_shard = |id: u32| {
            let own: Vec<_> = replicas
                .iter()
                .filter(|replica| replica.shard == id)
                .cloned()
                .collect();
            Self {
                shard: is_sharded.then_some(id),
                ..Self::of_single_shard(&own)
            }
        };
        let weakest = ids.into_iter().map(of_shard).min_by_key(|it| {
            (
                it.failure_tolerance().is_some(),
                it.is_available(),
                it.failure_tolerance(),
            )
        });
        weakest.unwrap_or_else(|| Self::of_single_shard(&[]))
    }

    fn of_single_shard(replicas: &[ReplicaStatus]) -> Self {
        let voters: BTreeMap<u64, &ReplicaStatus> = replicas
            .iter()
            .filter(|replica| replica.voter)
            .map(|replica| (replica.id, replica))
            .collect();
        let away = voters
            .values()
            .filter(|voter| voter.role == Role::Unreachable);
        let leader = replicas.iter().find(|replica| replica.role == Role::Leader);
        Self {
            shard: None,
            voters: voters.len(),
            away: away.map(|voter| voter.name.clone()).collect(),
            leader: leader.map(|leader| leader.name.clone()),
        }
    }

    /// How many more voters may fail; `None` if the quorum is already lost.
    pub(crate) fn failure_tolerance(&self) -> Option<usize> {
        (self.voters - self.away.len()).checked_sub(self.voters / 2 + 1)
    }

    /// Whether a leader has a majority.
    pub(crate) fn is_available(&self) -> bool {
        self.failure_tolerance().is_some() && self.leader.is_some()
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answering = self.voters - self.away.len();
        let away = match self.away.is_empty() {
            true => String::new(),
            false => format!(" (unreachable: {})", self.away.join(", ")),
        };
        let voters = format!("{answering} of {} voters reachable{away}", self.voters);
        if let Some(id) = self.shard {
            write!(f, "shard {id}: ")?;
        }
        match (self.failure_tolerance(), &self.leader) {
            (None, _) => write!(
                f,
                "NO quorum: {voters}; nothing can be published or acknowledged"
            ),
            (Some(_), None) => write!(f, "no leader: {voters}; an election is in progress"),
            (Some(0), Some(leader)) => {
                write!(f, "quorum: {voters}, leader {leader}; failure tolerance 0")
            }
            (Some(more), Some(leader)) => {
                write!(
                    f,
                    "quorum: {voters}, leader {leader}; failure tolerance {more}"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorum_of(roles: &[Role]) -> Quorum {
        let replica = |(id, role): (u64, &Role)| ReplicaStatus {
            name: format!("n{id}"),
            id,
            role: *role,
            voter: *role != Role::Learner,
            ..ReplicaStatus::default()
        };
        Quorum::of(&(1..).zip(roles).map(replica).collect::<Vec<_>>())
    }

    #[test]
    fn status_headline_shows_fault_tolerance() {
        use Role::{Candidate, Follower, Leader, Learner, Unreachable};
        let cases: [(&[Role], &str); 7] = [
            (
                &[Leader, Follower, Follower],
                "quorum: 3 of 3 voters reachable, leader n1; failure tolerance 1",
            ),
            (
                &[Follower, Leader, Unreachable],
                "quorum: 2 of 3 voters reachable (unreachable: n3), leader n2; failure tolerance 0",
            ),
            (
                &[Leader],
                "quorum: 1 of 1 voters reachable, leader n1; failure tolerance 0",
            ),
            (
                &[Leader, Learner],
                "quorum: 1 of 1 voters reachable, leader n1; failure tolerance 0",
            ),
            (
                &[Follower, Candidate, Follower],
                "no leader: 3 of 3 voters reachable; an election is in progress",
            ),
            (
                &[Follower, Unreachable, Unreachable],
                "NO quorum: 1 of 3 voters reachable (unreachable: n2, n3); nothing can be published or \
                 acknowledged",
            ),
            (
                &[Leader, Follower, Follower, Follower, Unreachable],
                "quorum: 4 of 5 voters reachable (unreachable: n5), leader n1; failure tolerance 1",
            ),
        ];
        for (roles, line) in cases {
            assert_eq!(quorum_of(roles).to_string(), line);
        }
        assert!(
            !quorum_of(&[Follower, Unreachable, Unreachable]).is_available()
                && quorum_of(&[Leader]).is_available()
        );
    }
}
