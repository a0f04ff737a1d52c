//! The inbound peer API: verifies the sender's identity and dispatches to the shard's replica.

mod convert;
mod in_batches;
mod low_disk_pause;
mod port;
mod replicate;
mod seats;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::async_runtime::watch::WatchReceiver as _;
use quorate_machine::Versions;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::append_response::Result as Answer;
use quorate_proto::peer::v1::peer_server::Peer;
use quorate_proto::peer::v1::snapshot_request::Part;
use quorate_simpoint::buggify;
use quorate_storage::identity::DATA_NODE;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status, Streaming};

use crate::addresses::Place;
use crate::replica::Replica;
use crate::reports::report_to_wire;
use crate::types::{Peer as NewNode, Types, log_id_from_wire, versions_to_wire, vote_from_wire};
use crate::{digest_check, snapshot};
use convert::{
    append_request_from_wire, append_response_to_wire, missing_field_error, new_node_from_wire,
    vote_request_from_wire, vote_response_to_wire,
};
use seats::{PeerApiState, Seat};

pub use port::Port;

/// The peer API's handler. It serves from startup, even before the node has an identity, because
/// cluster formation needs the hello responses of new nodes.
#[derive(Clone)]
pub struct PeerApi(Arc<PeerApiState>);

/// What a node knows of itself before it has a cluster.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// Its name.
    pub name: String,
    /// The unique id of its data directory.
    pub incarnation: [u8; 16],
    /// Its addresses.
    pub place: Place,
    /// The format versions that its build reads and writes.
    pub versions: Versions,
}

/// A new node's join request. If `answer` is dropped without a reply, the new node retries.
#[derive(Debug)]
pub struct Join {
    /// The joining node.
    pub new: NewNode,
    /// The reply channel.
    pub answer: oneshot::Sender<Result<Joined, NotJoined>>,
}

/// The response to a join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joined {
    /// The joining node is now a member.
    Member {
        /// Its id.
        id: u64,
        /// The index of a membership entry that includes it.
        joined_at: u64,
    },
    /// Another node leads. Holds the leader's peer address, if known.
    Elsewhere(Option<String>),
}

/// Why a join request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotJoined {
    /// Rejected permanently.
    #[error("{0}")]
    Refused(String),
    /// Rejected for now; the node should retry.
    #[error("{0}")]
    Later(String),
}

/// Whether the node that sent the hello request `asking` was removed from the cluster. Node ids are
/// never reused, so it is enough to look for its id in a membership from after it joined.
fn is_caller_removed(replica: &Replica, asking: &wire::HelloRequest) -> bool {
    let (index, members) = replica.applied_membership();
    index >= asking.joined_at && !members.is_empty() && !members.contains(&asking.node_id)
}

/// Stops the replica if a leader announces an active format version that this build cannot read.
fn stop_if_incompatible(replica: &Replica, asking: &wire::HelloRequest) {
    let is_member = replica
        .incarnation_of(asking.node_id)
        .is_some_and(|it| it == asking.incarnation[..]);
    if asking.active_version != 0 && is_member {
        // On failure, `check` itself logs the reason and stops the replica.
        let _ = replica
            .gate()
            .check(asking.active_version, "the cluster's data");
    }
}

fn replica_stopped_status(e: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the replica has stopped: {e}"))
}

#[tonic::async_trait]
impl Peer for PeerApi {
    async fn hello(
        &self,
        request: Request<wire::HelloRequest>,
    ) -> Result<Response<wire::HelloResponse>, Status> {
        let request = request.into_inner();
        let Seat {
            incarnation,
            me,
            replica,
            ..
        } = self.seat(request.shard)?;
        let mut removed = false;
        if let Some(replica) = replica
            .as_ref()
            .filter(|it| it.me().cluster_id == request.cluster_id[..])
        {
            stop_if_incompatible(replica, &request);
            removed = is_caller_removed(replica, &request);
            let place = Place {
                peer_addr: request.peer_addr,
                client_addr: request.client_addr,
            };
            replica.claim(request.node_id, &request.incarnation, place);
            replica.send_heartbeat_now();
        }
        let tails = replica.iter().map(|it| wire::ShardTail {
            shard: request.shard,
            last: it.durable_tail(),
        });
        Ok(Response::new(wire::HelloResponse {
            name: self.0.node.name.clone(),
            cluster_id: me
                .as_ref()
                .map_or_else(Bytes::new, |me| Bytes::copy_from_slice(&me.cluster_id)),
            is_data_node: me.as_ref().is_some_and(|me| me.joined_at == DATA_NODE),
            node_id: me.map_or(0, |me| me.node_id),
            incarnation: Bytes::copy_from_slice(&incarnation),
            tails: tails.collect(),
            members: replica.as_ref().map(Replica::members).unwrap_or_default(),
            client_addr: self.0.node.place.client_addr.clone(),
            peer_addr: self.0.node.place.peer_addr.clone(),
            removed,
            versions: Some(versions_to_wire(self.0.node.versions)),
        }))
    }

    async fn adopt(
        &self,
        request: Request<wire::AdoptRequest>,
    ) -> Result<Response<wire::AdoptResponse>, Status> {
        let request = request.into_inner();
        if request.incarnation.as_ref() != self.0.node.incarnation {
            return Err(Status::failed_precondition(
                "the identity assignment is for another data directory",
            ));
        }
        if let Some(me) = self.seat(0)?.me {
            let same =
                me.cluster_id == request.cluster_id.as_ref() && me.node_id == request.node_id;
            let refusal = || Status::already_exists("this node is a member of another cluster");
            return if same {
                Ok(Response::new(wire::AdoptResponse {}))
            } else {
                Err(refusal())
            };
        }
        // Respond without waiting for the assigned identity to be persisted. The founding node
        // repeats its request until this node reports the identity in a hello response.
        self.0
            .adoptions
            .try_send(request)
            .map_err(|_| Status::unavailable("identity assignment in progress"))?;
        Ok(Response::new(wire::AdoptResponse {}))
    }

    async fn join(
        &self,
        request: Request<wire::JoinRequest>,
    ) -> Result<Response<wire::JoinResponse>, Status> {
        let request = request.into_inner();
        let Seat { me, joins, .. } = self.seat(request.shard)?;
        let me = match request.shard {
            0 => me.ok_or_else(|| Status::unavailable("this node is not a member yet"))?,
            _ => me
                .filter(|me| me.cluster_id == request.cluster_id[..])
                .ok_or_else(seats::no_replica_status)?,
        };
        let new = new_node_from_wire(request)?;
        let (answer, answered) = oneshot::channel();
        let join = Join { new, answer };
        joins
            .try_send(join)
            .map_err(|_| Status::unavailable("membership change in progress"))?;
        let answer = answered
            .await
            .map_err(|_| Status::unavailable("this node is stopping"))?;
        let mut response = wire::JoinResponse::default();
        match answer {
            Ok(Joined::Member { id, joined_at }) => {
                response.cluster_id = Bytes::copy_from_slice(&me.cluster_id);
                response.node_id = id;
                response.joined_at = joined_at;
            }
            Ok(Joined::Elsewhere(leader)) => response.leader_addr = leader.unwrap_or_default(),
            Err(NotJoined::Refused(why)) => return Err(Status::failed_precondition(why)),
            Err(NotJoined::Later(why)) => return Err(Status::unavailable(why)),
        }
        Ok(Response::new(response))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let mut request = request.into_inner();
        let replica = self.replica_for_raft_message(request.route.take())?;
        let own = replica.raft().server_metrics().borrow_watched().vote;
        let answer = replica
            .raft()
            .vote(vote_request_from_wire(request, Some(own))?)
            .await
            .map_err(replica_stopped_status)?;
        Ok(Response::new(vote_response_to_wire(
            answer,
            replica.wall_ms(),
        )))
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let mut request = request.into_inner();
        let replica = self.replica_for_raft_message(request.route.take())?;
        let answer = replica
            .raft()
            .pre_vote(vote_request_from_wire(request, None)?)
            .await
            .map_err(replica_stopped_status)?;
        Ok(Response::new(vote_response_to_wire(
            answer,
            replica.wall_ms(),
        )))
    }

    type AppendStream = replicate::Answers;

    /// Opens a replication stream. Only tonic's own server uses this method; [`Port`] calls
    /// `replicate` directly.
    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.replicate(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn heartbeat(
        &self,
        request: Request<wire::AppendRequest>,
    ) -> Result<Response<wire::AppendResponse>, Status> {
        let mut request = request.into_inner();
        let replica = self.replica_for_raft_message(request.route.take())?;
        let asked = digest_check::from_wire(request.checkpoint.as_ref());
        let differs = digest_check::from_wire(request.differs.as_ref());
        let request = append_request_from_wire(request, replica.gate())?;
        replica.heard().record_leader_message(&request.vote);
        // The leader waits only one heartbeat interval for the response. Respond within that time
        // even if Raft is blocked on the disk, because the leader needs this node's disk report.
        let timeout = Duration::from_millis(replica.settings().heartbeat_ms) * 3 / 4;
        let answered = tokio::time::timeout(timeout, replica.raft().append_entries(request)).await;
        replica.health().record_core_response(answered.is_ok());
        let report = replica.health().report();
        let mut response = match answered.ok().transpose().map_err(replica_stopped_status)? {
            // A replica with a stalled disk does not count towards the leader's quorum.
            Some(Ok(_)) if report.is_stalled(replica.settings().log_stall_after) => {
                wire::AppendResponse::default()
            }
            answer => answer.map(append_response_to_wire).unwrap_or_default(),
        };
        if buggify("raft/service/lose_heartbeat") {
            return Err(Status::unavailable(
                "heartbeat response dropped (injected fault)",
            ));
        }
        response.report = Some(report_to_wire(&report, replica.wall_ms()));
        // Exchange state digests only with a current leader. Stop if the leader reports that this
        // replica has diverged.
        if !matches!(response.result, Some(Answer::HigherVote(_))) {
            let now = digest_check::current_checkpoint(replica.state());
            response.checkpoint = replica
                .checkpoints()
                .checkpoint_for_response(asked, now)
                .map(Into::into);
            if let Some(why) =
                differs.and_then(|theirs| replica.checkpoints().check_divergence(theirs, now))
            {
                replica.gate().end().because(why);
            }
        }
        Ok(Response::new(response))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotRequest>>,
    ) -> Result<Response<wire::SnapshotResponse>, Status> {
        let mut parts = request.into_inner();
        let Some(Part::Head(mut head)) = parts.message().await?.and_then(|m| m.part) else {
            return Err(missing_field_error("head"));
        };
        let replica = self.replica_for_raft_message(head.route.take())?;
        tokio::select! {
            biased;
            answer = snapshot::receive(&replica, head, parts) => answer.map(Response::new),
            () = replica.wait_for_shutdown() => Err(Status::unavailable("the replica has stopped")),
        }
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let mut request = request.into_inner();
        let raft = self
            .replica_for_raft_message(request.route.take())?
            .raft()
            .clone();
        let vote = request
            .vote
            .map(vote_from_wire)
            .ok_or_else(|| missing_field_error("vote"))?;
        let request = TransferLeaderRequest::<Types>::new(
            vote,
            request.to,
            request.last.map(log_id_from_wire),
        );
        match raft
            .handle_transfer_leader(request)
            .await
            .map_err(replica_stopped_status)?
        {
            Ok(()) => Ok(Response::new(wire::TransferLeaderResponse {})),
            Err(refused) => Err(Status::failed_precondition(refused.to_string())),
        }
    }

    async fn status(
        &self,
        request: Request<wire::PeerStatusRequest>,
    ) -> Result<Response<wire::PeerStatusResponse>, Status> {
        let route = request
            .into_inner()
            .route
            .ok_or_else(|| missing_field_error("route"))?;
        let replicas = match route.shard {
            0 => self.check_node_route(route).map(|()| self.replicas())?,
            _ => vec![self.replica(Some(route))?],
        };
        let replicas = replicas
            .iter()
            .map(Replica::status)
            .collect::<Result<_, _>>();
        Ok(Response::new(wire::PeerStatusResponse {
            replicas: replicas.map_err(replica_stopped_status)?,
        }))
    }

    async fn drain(
        &self,
        request: Request<wire::PeerDrainRequest>,
    ) -> Result<Response<wire::PeerDrainResponse>, Status> {
        let wire::PeerDrainRequest { route, drained } = request.into_inner();
        self.check_node_route(route.ok_or_else(|| missing_field_error("route"))?)?;
        self.drain_all(drained).await;
        Ok(Response::new(wire::PeerDrainResponse {}))
    }

    async fn recover(
        &self,
        request: Request<wire::PeerRecoverRequest>,
    ) -> Result<Response<wire::PeerRecoverResponse>, Status> {
        self.replica(request.into_inner().route)?.end_to_recover();
        Ok(Response::new(wire::PeerRecoverResponse {}))
    }

    async fn upkeep(
        &self,
        request: Request<wire::UpkeepRequest>,
    ) -> Result<Response<wire::UpkeepResponse>, Status> {
        let asked = request.get_ref().into();
        let outcome = self
            .replica(request.into_inner().route)?
            .upkeep(asked)
            .await;
        Ok(Response::new(crate::upkeep::to_response(outcome)))
    }
}
