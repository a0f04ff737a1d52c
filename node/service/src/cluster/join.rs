//! Handles join requests: validates a new node and adds it as a learner (a non-voting member), or
//! as a data node if shard 0 is full.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_machine::command::{GiveNodeIds, Layout, NodeEntry, Op};
use quorate_machine::read;
use quorate_machine::reply::Reply;
use quorate_machine::versions::OUTBOXES;
use quorate_raft::service::{Join, Joined, NotJoined};
use quorate_raft::types::Peer;
use quorate_raft::{Member, Membership, NotChanged, peers};
use quorate_simpoint::{Bug, planted};
use quorate_storage::identity::DATA_NODE;
use quorate_terms::limits::NODE_NAME_BYTES_MAX;

use super::directory::{CatalogueError, Directory, entry_of, peer_of};
use super::members::Inbox;
use super::parts::{Parts, to_membership_error};
use super::wanted::Wanted;
use crate::cluster::settings::split_addr;
use crate::shards::FIRST;

/// A host name has at most 253 bytes (RFC 1035), and a port at most 5 digits.
const ADDR_BYTES_MAX: usize = 253 + 1 + 5;
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

impl Parts {
    /// Handles a new node's join request.
    pub(super) async fn join(&self, new: Peer) -> Result<Joined, NotJoined> {
        if !self.is_leader() {
            return Ok(self.redirect_to(self.leader()));
        }
        validate_peer(&new)?;
        match self.add_node(new).await {
            Ok(result) => result,
            Err(NotChanged::NotLeader { leader }) => Ok(self.redirect_to(leader)),
            Err(e) => Err(NotJoined::Later(e.to_string())),
        }
    }

    fn redirect_to(&self, leader: Option<u64>) -> Joined {
        let members = self.replica.membership().members;
        let leader = members.into_iter().find(|member| Some(member.id) == leader);
        Joined::Elsewhere(leader.map(|member| member.peer.peer_addr))
    }

    async fn add_node(&self, new: Peer) -> Result<Result<Joined, NotJoined>, NotChanged> {
        let membership = self.stable_membership().await?;
        let known = membership
            .members
            .iter()
            .find(|member| member.peer.incarnation == new.incarnation);
        if let Some(known) = known {
            // The node is already a member, so this is a retry after a lost response.
            return Ok(Ok(Joined::Member {
                id: known.id,
                joined_at: membership.index(),
            }));
        }
        let is_wanted =
            || Wanted::of(&self.replica, &membership).is_some_and(|it| it.has(&new.name));
        if self.me.shard != FIRST && !is_wanted() {
            return Ok(Err(NotJoined::Later(
                "the shard's catalogue does not list the node yet".into(),
            )));
        }
        let layout = self.current_layout().await?;
        let data_nodes = data_nodes_of(&layout);
        if let Some(known) = data_nodes
            .iter()
            .find(|node| node.peer.incarnation == new.incarnation)
        {
            let id = known.id;
            if !layout.node(&new.name).is_some_and(|node| node.changes_role) {
                let joined_at = DATA_NODE;
                return Ok(Ok(Joined::Member { id, joined_at }));
            }
            tracing::info!("adding the data node {} as a member", new.name);
            let member = Member { id, peer: new };
            let added = self
                .replica
                .add_learner(member, BTreeSet::new(), &membership);
            let joined_at = added.await?;
            return Ok(Ok(Joined::Member { id, joined_at }));
        }
        // Look for a data node with this name only if no member has it. The layout lags behind the
        // membership, so it may still list that member as a data node.
        let same_data_node = data_nodes.iter().find(|node| {
            node.peer.name == new.name && membership.named(&new.name).next().is_none()
        });
        for Member { id, peer } in membership.named(&new.name).chain(same_data_node) {
            if self.is_alive(peer).await {
                return Ok(Err(NotJoined::Refused(format!(
                    "node name {} is already in use by a running member (id {id}) at {}; choose a different \
                     name",
                    peer.name, peer.peer_addr
                ))));
            }
        }
        if let Some(version_rejection) = self.version_rejection(&new) {
            return Ok(Err(version_rejection));
        }
        // The new member replaces earlier members with the same name. A learner is removed
        // immediately, since nothing depends on it. A voter is removed when the new member is
        // promoted.
        let former = membership.named(&new.name).map(|member| member.id);
        let replaced_learners: BTreeSet<u64> =
            former.filter(|id| !membership.is_voter(*id)).collect();
        if let Err(problem) = self.verify_reachable(&new).await {
            return Ok(Err(NotJoined::Later(problem)));
        }
        let id = self.allocate_node_id(&membership).await?;
        // Check the format version again, because it may have been raised before the id was
        // allocated. This node has now applied any such raise, even one by a former leader.
        if let Some(version_rejection) = self.version_rejection(&new) {
            return Ok(Err(version_rejection));
        }
        if same_data_node.is_some() || self.is_full(&membership, &new.name) {
            return Ok(self.add_data_node(id, &new).await);
        }
        tracing::info!(
            "adding {} at {} as a new member with id {id}",
            new.name,
            new.peer_addr
        );
        let joined_at = self
            .replica
            .add_learner(Member { id, peer: new }, replaced_learners, &membership)
            .await?;
        Ok(Ok(Joined::Member { id, joined_at }))
    }

    /// The cluster's layout, or an empty one if this task belongs to a data shard.
    pub(super) async fn current_layout(&self) -> Result<Layout, NotChanged> {
        if self.me.shard != FIRST || self.replica.written_version() < OUTBOXES {
            return Ok(Layout::default());
        }
        self.replica
            .read_barrier(BARRIER_TIMEOUT)
            .await
            .map_err(to_membership_error)?;
        read::layout(&self.replica.state().read()).map_err(|e| NotChanged::Busy(e.to_string()))
    }

    /// Whether shard 0 has enough members, counting pending promotions. Returns false if the node
    /// `name` would replace an existing member.
    fn is_full(&self, membership: &Membership, name: &str) -> bool {
        let layout = read::layout(&self.replica.state().read()).unwrap_or_default();
        let members = membership.members.iter().map(|it| it.peer.name.as_str());
        let mut names = BTreeSet::from_iter(members);
        let awaited = layout
            .nodes
            .iter()
            .filter(|it| it.is_data_node && it.changes_role);
        names.extend(awaited.map(|it| it.name.as_str()));
        let settings = self.directory.settings();
        let limit = settings.voters_max.max(layout.voters as usize);
        self.me.shard == FIRST && limit > 0 && names.len() >= limit && !names.contains(name)
    }

    async fn add_data_node(&self, id: u64, new: &Peer) -> Result<Joined, NotJoined> {
        let add = |layout: &mut Layout| {
            layout.put_node(NodeEntry {
                is_data_node: true,
                ..entry_of(id, new)
            });
            Ok(())
        };
        match self.directory.edit_layout(add).await {
            Ok(()) => {
                tracing::info!(
                    "added {} at {} as a data node with id {id}",
                    new.name,
                    new.peer_addr
                );
                Ok(Joined::Member {
                    id,
                    joined_at: DATA_NODE,
                })
            }
            Err(CatalogueError::NeedsUpgrade) => Err(NotJoined::Later(
                "data nodes need format version 6: run `quorate cluster upgrade finalize`".into(),
            )),
            Err(_) => Err(NotJoined::Later(
                "the catalogue cannot be changed at the moment".into(),
            )),
        }
    }

    /// The rejection for a node that cannot read the cluster's active format version.
    fn version_rejection(&self, new: &Peer) -> Option<NotJoined> {
        let active = self.replica.active_version();
        if new.versions.read(active) {
            return None;
        }
        let why = format!(
            "the node supports {}, but the cluster is at version {active}",
            new.versions
        );
        tracing::warn!(
            "rejected join request from {} at {}: {why}",
            new.name,
            new.peer_addr
        );
        Some(NotJoined::Refused(format!(
            "{why}; run a release that supports the cluster's version"
        )))
    }

    /// Whether the peer responds, and still has the same data directory (incarnation).
    pub(super) async fn is_alive(&self, peer: &Peer) -> bool {
        let answer = peers::ask(&self.transport, &self.me, &peer.peer_addr).await;
        answer.is_ok_and(|status| status.incarnation == peer.incarnation[..])
    }

    /// Checks that the new node responds at the address that it advertises to all members.
    async fn verify_reachable(&self, new: &Peer) -> Result<(), String> {
        let name = &new.name;
        let addr = &new.peer_addr;
        let answer = peers::ask(&self.transport, &self.me, addr).await;
        let status = answer.map_err(|problem| {
            format!("{name} is unreachable at {addr}: {problem}; check --peer-addr")
        })?;
        if status.incarnation == new.incarnation[..] && status.name == *name {
            return Ok(());
        }
        Err(format!(
            "the node at {addr} is {:?}, not the joining node {name:?}; check --peer-addr",
            status.name
        ))
    }

    async fn allocate_node_id(&self, membership: &Membership) -> Result<u64, NotChanged> {
        if planted(Bug::NodeIdUsedAgain) {
            return Ok(membership.highest_id() + 1);
        }
        self.allocate_node_ids(membership.highest_id(), 1).await
    }

    /// Allocates `count` node ids greater than `above`, and returns the highest id allocated so
    /// far.
    pub(super) async fn allocate_node_ids(
        &self,
        above: u64,
        count: u64,
    ) -> Result<u64, NotChanged> {
        match self
            .proposer
            .propose(Op::GiveNodeIds(GiveNodeIds { above, count }))
            .await
        {
            Ok(Ok(Reply::NodeIdsGiven(id))) => Ok(id),
            Ok(Ok(_)) => Err(NotChanged::Busy(
                "unexpected reply type from the state machine".into(),
            )),
            Ok(Err(refusal)) => Err(NotChanged::Busy(refusal.to_string())),
            Err(e) => Err(to_membership_error(e)),
        }
    }
}

pub(super) fn data_nodes_of(layout: &Layout) -> Vec<Member> {
    let member = |node: &NodeEntry| Member {
        id: node.id,
        peer: peer_of(node),
    };
    let data_nodes = layout.nodes.iter().filter(|node| node.is_data_node);
    data_nodes.map(member).collect()
}

/// On a data node, redirects join requests to shard 0.
pub async fn redirect_joins(directory: &Directory, inbox: &mut Inbox) {
    while let Some(Join { answer, .. }) = inbox.joins.recv().await {
        let host = directory.find_host(FIRST).await;
        let _ = answer.send(Ok(Joined::Elsewhere(host.map(|host| host.peer_addr))));
    }
}

fn validate_peer(new: &Peer) -> Result<(), NotJoined> {
    if new.name.is_empty() || new.name.len() > NODE_NAME_BYTES_MAX {
        return Err(NotJoined::Refused(format!(
            "a node name must be 1 to {NODE_NAME_BYTES_MAX} bytes long"
        )));
    }
    match [&new.peer_addr, &new.client_addr]
        .into_iter()
        .find(|addr| !is_valid_addr(addr))
    {
        Some(addr) => Err(NotJoined::Refused(format!(
            "invalid address {addr:?}: expected host:port"
        ))),
        None => Ok(()),
    }
}

/// Whether `addr` is a `host:port` with a nonzero port, within the length limit.
pub(super) fn is_valid_addr(addr: &str) -> bool {
    addr.len() <= ADDR_BYTES_MAX && split_addr(addr).is_some_and(|(_, port)| port != 0)
}
