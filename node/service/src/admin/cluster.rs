//! Cluster administration: list members, collect their status, remove a member and raise the format
//! version.

use std::time::Duration;

use quorate_machine::command::Act;
use quorate_raft::peers::Me;
use quorate_raft::{Member, Membership, ReplicaStatus, fetch_status};

use crate::access::Need;
use crate::cluster::RemoveError;
use crate::cluster::directory::{hosts, peer_of};
use crate::error::{CatalogueError, RaiseVersionError, RemoveMemberError, Unavailable};
use crate::served::Served;
use crate::shards::proposal::first_version;
use crate::shards::{FIRST, Shard, ShardId};
use crate::{Context, Service};

/// A member that does not answer within this time is listed as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_millis(700);

/// The cluster's membership.
#[derive(Debug, Clone)]
pub struct Members {
    /// The cluster's id.
    pub cluster_id: [u8; 16],
    /// The members.
    pub membership: Membership,
    /// The leader's id; 0 if this node knows of none.
    pub leader: u64,
}

/// A member and the replica status that it reports.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// The member's id.
    pub id: u64,
    /// The member's name.
    pub name: String,
    /// `host:port` of its client API.
    pub client_addr: String,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Whether the node is a data node, which has no replica of shard 0.
    pub is_data_node: bool,
    /// A lower bound on how far the member's wall clock is ahead of replicated time, in
    /// milliseconds. It is 0 if the difference is within the request's round trip. A node that has
    /// just started uses its own wall clock in place of replicated time.
    pub clock_ahead_ms: i64,
    /// The status of the member's replicas; `None` if the member does not answer.
    pub replicas: Option<Vec<ReplicaStatus>>,
}

impl Service {
    /// The members of a shard. The list for shard 0 also includes the data nodes, as non-voters.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn members(&self, _admitted: &Context, id: ShardId) -> Result<Members, Unavailable> {
        let directory = &self.0.directory;
        let cluster_id = self.me()?.cluster_id;
        let Some(shard) = directory.replica(id) else {
            let leader = directory
                .ask_hosts(id)
                .await
                .filter(|host| host.leads)
                .map_or(0, |host| host.id);
            let mut membership = self.nodes();
            let voters = hosts(&directory.catalogue().layout, id)
                .map(|node| node.id)
                .collect();
            membership.voters = vec![voters];
            return Ok(Members {
                cluster_id,
                membership,
                leader,
            });
        };
        let leader = shard.leadership.borrow().leader;
        let leader = leader.filter(|_| !shard.replica.is_cut_off()).unwrap_or(0);
        let membership = if id == FIRST {
            self.nodes()
        } else {
            shard.replica.membership()
        };
        Ok(Members {
            cluster_id,
            membership,
            leader,
        })
    }

    /// The members of shard 0, and the data nodes.
    pub(crate) fn nodes(&self) -> Membership {
        let catalogue = self.0.directory.catalogue();
        let first = self.0.directory.replica(FIRST);
        let listed = catalogue
            .layout
            .nodes
            .iter()
            .filter(|node| node.is_data_node || first.is_none());
        let mut all = first
            .as_ref()
            .map(|first| first.replica.membership())
            .unwrap_or_default();
        all.members.extend(listed.map(|node| Member {
            id: node.id,
            peer: peer_of(node),
        }));
        all.members.sort_by_key(|member| member.id);
        all.members.dedup_by_key(|member| member.id);
        if first.is_none() {
            all.voters = vec![
                hosts(&catalogue.layout, FIRST)
                    .map(|node| node.id)
                    .collect(),
            ];
        }
        all
    }

    /// Collects the replica status of every node.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub async fn accounts(&self, _admitted: &Context) -> Result<Vec<NodeStatus>, Unavailable> {
        let me = self.me()?;
        let membership = self.nodes();
        let directory = &self.0.directory;
        // A new member's view of the membership is empty or outdated until it has applied the entry
        // that added it.
        let joined_at = directory.replica(FIRST).map(|it| it.replica.me().joined_at);
        let is_starting = joined_at.is_none() && !directory.is_data_node();
        if membership.members.is_empty() || is_starting || Some(membership.index()) < joined_at {
            return Err(Unavailable::Forming);
        }
        // A member restored from a backup has no address until this node applies the entry that
        // records the address.
        let has_no_address =
            |member: &Member| member.id != me.node_id && member.peer.peer_addr.is_empty();
        if !directory.is_caught_up() && membership.members.iter().any(has_no_address) {
            return Err(Unavailable::Forming);
        }
        Ok(self.fetch_all_statuses(me, &membership).await)
    }

    pub(crate) async fn fetch_all_statuses(
        &self,
        me: &Me,
        membership: &Membership,
    ) -> Vec<NodeStatus> {
        let catalogue = self.0.directory.catalogue();
        let shard = self.0.directory.replica(me.shard);
        let now_ms = |shard: &Shard| {
            shard
                .time
                .known_ms()
                .unwrap_or_else(|| shard.replica.wall_ms())
        };
        let asked = membership.members.iter().map(async |Member { id, peer }| {
            let asked_ms = shard
                .as_ref()
                .map_or_else(|| self.0.directory.now_ms(), now_ms);
            let asked_at = tokio::time::Instant::now();
            let answer = self.fetch_replica_statuses(me, *id, &peer.peer_addr).await;
            let answered_ms = asked_ms.saturating_add(asked_at.elapsed().as_millis() as u64);
            let replicas = answer.inspect_err(|why| {
                tracing::debug!("failed to get the status of {}: {why}", peer.name)
            });
            let first = replicas.as_ref().ok().and_then(|all| all.first());
            let reported_ms = first.map(|one| one.clock_ms).filter(|ms| *ms > 0);
            NodeStatus {
                id: *id,
                name: peer.name.clone(),
                client_addr: peer.client_addr.clone(),
                voter: membership.is_voter(*id),
                is_data_node: catalogue
                    .layout
                    .node(&peer.name)
                    .is_some_and(|node| node.is_data_node),
                clock_ahead_ms: reported_ms.map_or(0, |reported| {
                    clock_offset_ms(reported, asked_ms, answered_ms)
                }),
                replicas: replicas.ok(),
            }
        });
        futures::future::join_all(asked).await
    }

    /// Removes a node. A node with replicas of data shards is marked as leaving, and the call is
    /// refused as busy until those replicas have moved.
    ///
    /// # Errors
    /// See [`RemoveMemberError`].
    pub async fn remove_member(
        &self,
        context: &Context,
        name: String,
    ) -> Result<(), RemoveMemberError> {
        context.permit(Need::Admin)?;
        let Served { shard, members, .. } = &**context.served()?;
        let done = match self.evacuate_node(context, &name).await {
            Ok(true) => Ok(()),
            Ok(false) => members
                .remove(name.clone())
                .await
                .map_err(|e| RemoveMemberError::of(e, |leader| shard.not_leader(leader))),
            Err(e) => Err(e),
        };
        if matches!(done, Ok(()) | Err(RemoveMemberError::Refused(_))) {
            self.record_audit(context, Act::RemoveMember, name, done.is_ok())
                .await;
        }
        done
    }

    /// Moves a node's data shard replicas away. If the node is a data node, also removes it from
    /// the cluster and returns true.
    async fn evacuate_node(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<bool, RemoveMemberError> {
        let directory = &self.0.directory;
        if directory.catalogue_with(self.shard(context)?).revision == 0 {
            return Ok(false);
        }
        let vacated = async {
            match directory.set_leaving(name, true).await? {
                0 => directory.remove_data_node(name).await,
                left => {
                    let reason = directory.obstacle_to_leaving(name);
                    let reason = reason
                        .map(|(id, it)| format!("; shard {id} is blocked: {}", it.reason))
                        .unwrap_or_default();
                    Err(CatalogueError::Busy(format!(
                        "{name} is leaving, but {left} shards may still need it{reason}"
                    )))
                }
            }
        };
        vacated.await.map_err(|e| match e {
            CatalogueError::UnknownNode(name) => {
                RemoveMemberError::Refused(RemoveError::UnknownMember(name))
            }
            CatalogueError::Unfit { name, .. } => {
                RemoveMemberError::Refused(RemoveError::Last(name))
            }
            e => RemoveMemberError::Catalogue(e),
        })
    }

    /// This node's estimate of the replicated time, in milliseconds since 1970.
    pub fn now_ms(&self, context: &Context) -> u64 {
        self.shard(context).map_or_else(
            |_| self.0.directory.now_ms(),
            |shard| shard.time.likely_ms(),
        )
    }

    /// The format version that is active, or that the first entry of a new cluster will activate.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub fn active_version(&self, context: &Context) -> Result<u32, Unavailable> {
        let Ok(shard) = self.shard(context) else {
            return Ok(self.0.directory.catalogue().layout.version);
        };
        Ok(first_version(&shard.replica).unwrap_or_else(|| shard.replica.active_version()))
    }

    /// Raises the active version to `to`; 0 means the highest that all members can read. Returns
    /// the new active version.
    ///
    /// # Errors
    /// See [`RaiseVersionError`].
    pub async fn raise_version(
        &self,
        context: &Context,
        to: u32,
    ) -> Result<u32, RaiseVersionError> {
        context.permit(Need::Admin)?;
        let Served { shard, members, .. } = &**context.served()?;
        let done = members.raise(to).await;
        let done = done.map_err(|e| RaiseVersionError::of(e, |leader| shard.not_leader(leader)));
        if matches!(done, Ok(_) | Err(RaiseVersionError::Refused(_))) {
            let subject = done.as_ref().map_or(to, |active| *active).to_string();
            self.record_audit(context, Act::RaiseVersion, subject, done.is_ok())
                .await;
        }
        if done.is_ok() && self.has_data_shards() {
            self.0.directory.spread_version(shard).await;
        }
        done
    }

    async fn fetch_replica_statuses(
        &self,
        me: &Me,
        id: u64,
        peer_addr: &str,
    ) -> Result<Vec<ReplicaStatus>, String> {
        if id == me.node_id {
            let status = |shard: &Shard| {
                shard
                    .replica
                    .status()
                    .map(Into::into)
                    .map_err(|e| e.to_string())
            };
            return self.0.directory.replicas().iter().map(status).collect();
        }
        fetch_status(&self.0.transport, me, (id, peer_addr), STATUS_TIMEOUT).await
    }
}

/// Estimates how far a remote clock is ahead of the local one. The result is 0 if the remote
/// reading lies between the local times of the request and the response. Otherwise it is the signed
/// distance to the nearer of those two times.
fn clock_offset_ms(reported_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    let difference =
        |one: u64, other: u64| i64::try_from(i128::from(one) - i128::from(other)).unwrap_or(0);
    match (
        difference(reported_ms, answered_ms),
        difference(reported_ms, asked_ms),
    ) {
        (late @ 1.., _) => late,
        (_, early @ ..0) => early,
        _ => 0,
    }
}
