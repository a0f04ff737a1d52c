//! Cluster administration: list members, collect their status, remove a member and raise the format version.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_machine::command::Act;
use quorate_raft::{Member, Membership, ReplicaStatus, fetch_status};

use super::access::Need;
use super::error::{RaiseVersionError, RemoveMemberError, Unavailable};
use super::{Context, Service};

/// A member that does not answer within this is listed as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_millis(700);

/// Who belongs to the cluster.
#[derive(Debug, Clone)]
pub struct Members {
    /// The cluster's id.
    pub cluster_id: [u8; 16],
    /// The members.
    pub membership: Membership,
    /// Who leads; 0: nobody, as far as this node knows.
    pub leader: u64,
}

/// A member, and what it says of its replicas.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` of its client API.
    pub client_addr: String,
    /// Whether it votes.
    pub voter: bool,
    /// How far its wall clock is ahead of replicated time at least, in milliseconds; 0 where the difference
    /// is less than the time that it took to ask. A node that has just started compares with its own clock.
    pub clock_ahead_ms: i64,
    /// Its replicas; `None` if it does not answer.
    pub replicas: Option<Vec<ReplicaStatus>>,
}

impl Service {
    /// The members.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub fn members(&self, context: &Context) -> Result<Members, Unavailable> {
        let ((me, _), shard) = (self.member()?, self.shard(context)?);
        let leader = shard.leadership.borrow().leader.unwrap_or(0);
        Ok(Members { cluster_id: me.cluster_id, membership: shard.replica.membership(), leader })
    }

    /// What each member says of its replicas.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn accounts(&self, context: &Context) -> Result<Vec<NodeStatus>, Unavailable> {
        let shard = self.shard(context)?;
        let membership = shard.replica.membership();
        // A new member that has not heard of itself yet knows no members, or those of long ago.
        let me = &self.member()?.0;
        if membership.members.is_empty() || membership.index() < me.joined_at {
            return Err(Unavailable::Forming);
        }
        // A restored member has no address until a later entry gives it one.
        let has_no_address = |member: &Member| member.id != me.node_id && member.peer.peer_addr.is_empty();
        if !self.0.caught_up.load(Ordering::Relaxed) && membership.members.iter().any(has_no_address) {
            return Err(Unavailable::Forming);
        }
        let asked = membership.members.iter().map(async |Member { id, peer }| {
            let asked_ms = shard.time.known_ms().unwrap_or_else(|| shard.replica.wall_ms());
            let asked_at = tokio::time::Instant::now();
            let answer = self.ask(context, (*id, &peer.peer_addr)).await;
            let answered_ms = asked_ms.saturating_add(asked_at.elapsed().as_millis() as u64);
            let replicas =
                answer.inspect_err(|why| tracing::debug!("failed to get the status of {}: {why}", peer.name));
            let said_ms = replicas
                .as_ref()
                .ok()
                .and_then(|all| all.first())
                .map(|one| one.clock_ms)
                .filter(|ms| *ms > 0);
            NodeStatus {
                id: *id,
                name: peer.name.clone(),
                client_addr: peer.client_addr.clone(),
                voter: membership.is_voter(*id),
                clock_ahead_ms: said_ms.map_or(0, |said| ahead(said, asked_ms, answered_ms)),
                replicas: replicas.ok(),
            }
        });
        Ok(futures::future::join_all(asked).await)
    }

    /// Removes a member.
    ///
    /// # Errors
    /// See [`RemoveMemberError`].
    pub async fn remove_member(&self, context: &Context, name: String) -> Result<(), RemoveMemberError> {
        context.permit(Need::Admin)?;
        let ((_, members), shard) = (self.member()?, self.shard(context)?);
        let done = members.remove(name.clone()).await;
        let done = done.map_err(|e| RemoveMemberError::of(e, |leader| shard.not_leader(leader)));
        if matches!(done, Ok(()) | Err(RemoveMemberError::Refused(_))) {
            self.note(context, Act::RemoveMember, name, done.is_ok()).await;
        }
        done
    }

    /// This node's estimate of the replicated time, in milliseconds since 1970.
    pub fn now_ms(&self, context: &Context) -> u64 {
        self.shard(context).map_or(0, |shard| shard.time.likely_ms())
    }

    /// The version that is active.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub fn active_version(&self, context: &Context) -> Result<u32, Unavailable> {
        Ok(self.shard(context)?.replica.active_version())
    }

    /// Raises the active version; to 0: the highest that all members read. Returns what is active now.
    ///
    /// # Errors
    /// See [`RaiseVersionError`].
    pub async fn raise_version(&self, context: &Context, to: u32) -> Result<u32, RaiseVersionError> {
        context.permit(Need::Admin)?;
        let ((_, members), shard) = (self.member()?, self.shard(context)?);
        let done = members.raise(to).await;
        let done = done.map_err(|e| RaiseVersionError::of(e, |leader| shard.not_leader(leader)));
        if matches!(done, Ok(_) | Err(RaiseVersionError::Refused(_))) {
            let subject = done.as_ref().map_or(to, |active| *active).to_string();
            self.note(context, Act::RaiseVersion, subject, done.is_ok()).await;
        }
        done
    }

    async fn ask(
        &self,
        context: &Context,
        (id, peer_addr): (u64, &str),
    ) -> Result<Vec<ReplicaStatus>, String> {
        let (me, _) = self.member().map_err(|_| "not a cluster member yet")?;
        if id == me.node_id {
            let shard = self.shard(context).map_err(|_| "shutting down")?;
            return Ok(vec![shard.replica.status().map_err(|e| e.to_string())?.into()]);
        }
        fetch_status(&self.0.transport, me, (id, peer_addr), context.shard(), STATUS_TIMEOUT).await
    }
}

/// How far a clock that said this is ahead of the one that saw the question leave and the answer come.
fn ahead(said_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    let difference = |one: u64, other: u64| i64::try_from(i128::from(one) - i128::from(other)).unwrap_or(0);
    match (difference(said_ms, answered_ms), difference(said_ms, asked_ms)) {
        (late @ 1.., _) => late,
        (_, early @ ..0) => early,
        _ => 0,
    }
}
