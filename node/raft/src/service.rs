//! The inbound peer API: verifies the sender's identity and dispatches to the shard's replica.

mod convert;
mod in_batches;
mod low_disk_pause;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::async_runtime::watch::WatchReceiver as _;
use parking_lot::RwLock;
use prost::Message as _;
use quorate_machine::Versions;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::append_response::Result as Answer;
use quorate_proto::peer::v1::peer_server::{Peer, PeerServer};
use quorate_proto::peer::v1::snapshot_request::Part;
use quorate_simpoint::{Bug, buggify, planted};
use quorate_terms::limits::FRAME_BYTES_MAX;
use tokio::sync::{mpsc, oneshot};
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::addresses::Place;
use crate::peers::{CONNECTION_WINDOW_BYTES, Me, PEER_MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES};
use crate::replica::Replica;
use crate::reports::report_to_wire;
use crate::state_machine::Raft;
use crate::types::{Peer as NewNode, Types, log_id_from_wire, versions_to_wire, vote_from_wire};
use crate::{digest_check, snapshot, unanswered};
use convert::{append_answer, append_request, incomplete, new_node, vote_request, vote_response};
use in_batches::InBatches;
use low_disk_pause::LowDiskPause;

/// What the peer API answers from. It serves from the moment the node starts: a node without an identity says
/// so, which is how a cluster forms.
#[derive(Clone)]
pub struct PeerApi(Arc<Shared>);

/// What a node knows of itself before it has a cluster.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// Its name.
    pub name: String,
    /// Its data directory.
    pub incarnation: [u8; 16],
    /// Where it is reached.
    pub place: Place,
    /// What its program reads and writes.
    pub versions: Versions,
}

struct Shared {
    node: LocalNode,
    me: RwLock<Option<Me>>,
    replicas: RwLock<BTreeMap<u32, Replica>>,
    adoptions: mpsc::Sender<wire::AdoptRequest>,
    joins: mpsc::Sender<Join>,
}

/// A new node that asks for membership. Dropping `answer` tells it to ask again.
#[derive(Debug)]
pub struct Join {
    /// Who asks.
    pub new: NewNode,
    /// What becomes of it.
    pub answer: oneshot::Sender<Result<Joined, NotJoined>>,
}

/// What a node that asks for membership is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joined {
    /// It is a member.
    Member {
        /// Its id.
        id: u64,
        /// Index of a membership that it is in.
        joined_at: u64,
    },
    /// Another node leads, which serves its peers there, if one is known.
    Elsewhere(Option<String>),
}

/// Why a node is not taken in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotJoined {
    /// Not as it is.
    #[error("{0}")]
    Refused(String),
    /// Not now.
    #[error("{0}")]
    Later(String),
}

impl PeerApi {
    /// An API for a node that has a name and a data directory. `me` is `None` only if that directory is new:
    /// the others found a cluster on that word. Adoptions by the node that forms the cluster arrive at
    /// `adoptions`, and new nodes that ask for membership at `joins`.
    pub fn new(
        node: LocalNode,
        me: Option<Me>,
        adoptions: mpsc::Sender<wire::AdoptRequest>,
        joins: mpsc::Sender<Join>,
    ) -> Self {
        let (me, replicas) = (RwLock::new(me), RwLock::default());
        Self(Arc::new(Shared { node, me, replicas, adoptions, joins }))
    }

    /// From now on the node is a member.
    pub fn set_identity(&self, me: Me) {
        *self.0.me.write() = Some(me);
    }

    /// From now on the shard is served.
    pub fn add_replica(&self, shard: u32, replica: Replica) {
        self.0.replicas.write().insert(shard, replica);
    }

    /// Lets go of the replicas, so that they can be shut down.
    pub fn clear(&self) {
        self.0.replicas.write().clear();
    }

    /// The gRPC service.
    pub fn into_service(self) -> PeerServer<Self> {
        PeerServer::new(self)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }

    /// The replica that a request is meant for, if it is meant for this node at all.
    fn replica(&self, route: Option<wire::Route>) -> Result<Replica, Status> {
        let route = route.ok_or_else(|| Status::invalid_argument("the request has no route"))?;
        let me = self.0.me.read();
        let me = me.as_ref().ok_or_else(|| Status::failed_precondition("this node has no cluster yet"))?;
        if route.cluster_id.as_ref() != me.cluster_id || route.to != me.node_id {
            let to = route.to;
            return Err(Status::failed_precondition(format!(
                "the request for node {to} reached the wrong node or cluster; this is {} (id {})",
                me.name, me.node_id
            )));
        }
        let replicas = self.0.replicas.read();
        let replica = replicas.get(&route.shard);
        let replica = replica.ok_or_else(|| Status::unavailable("the shard is not available here yet"))?;
        match replica.incarnation_of(route.from) {
            Some(known) if known != route.from_incarnation.as_ref() && !planted(Bug::AmnesiaAccepted) => {
                Err(Status::failed_precondition(
                    "the sender lost its data: its data directory is not the member's",
                ))
            }
            _ => Ok(replica.clone()),
        }
    }

    /// Whether the asking node, which was a member, is none any more. An id that has left never comes back.
    fn has_removed(&self, asking: &wire::HelloRequest) -> bool {
        let me = self.0.me.read();
        let of_this_cluster = me.as_ref().is_some_and(|me| me.cluster_id == asking.cluster_id.as_ref());
        let replicas = self.0.replicas.read();
        let Some(replica) = replicas.get(&0).filter(|_| of_this_cluster) else { return false };
        let (index, members) = replica.applied_membership();
        index >= asking.joined_at && !members.is_empty() && !members.contains(&asking.node_id)
    }

    /// A leader says which version is active, and this program does not read it: it must not take part any
    /// more.
    fn leave_if_unfit(&self, asking: &wire::HelloRequest) {
        if asking.active_version == 0 || self.0.node.versions.read(asking.active_version) {
            return;
        }
        let of_this_cluster =
            self.0.me.read().as_ref().is_some_and(|me| me.cluster_id == asking.cluster_id.as_ref());
        for replica in self.0.replicas.read().values().filter(|_| of_this_cluster) {
            if replica.incarnation_of(asking.node_id).is_some_and(|known| known == asking.incarnation[..]) {
                // What it returns is said at the gate.
                let _ = replica.gate().check(asking.active_version, "the cluster's data");
            }
        }
    }

    fn raft(&self, route: Option<wire::Route>) -> Result<Raft, Status> {
        Ok(self.replica(route)?.raft().clone())
    }
}

fn fatal(e: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the replica has stopped: {e}"))
}

/// Calls that are open on one connection of a peer: one stream, and a few questions beside it.
const STREAMS_PER_CONNECTION_MAX: u32 = 64;

/// The peer API on a router, with windows that let a stream fill a fast link.
pub fn router(api: PeerApi) -> Router {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .add_service(api.into_service())
}

#[tonic::async_trait]
impl Peer for PeerApi {
    async fn hello(
        &self,
        request: Request<wire::HelloRequest>,
    ) -> Result<Response<wire::HelloResponse>, Status> {
        let request = request.into_inner();
        self.leave_if_unfit(&request);
        let removed = self.has_removed(&request);
        let me = self.0.me.read().clone();
        let replicas = self.0.replicas.read();
        if let Some(replica) = replicas.get(&0)
            && me.as_ref().is_some_and(|me| me.cluster_id == request.cluster_id.as_ref())
        {
            let place = Place { peer_addr: request.peer_addr, client_addr: request.client_addr };
            replica.claim(request.node_id, &request.incarnation, place);
            replica.beat_now();
        }
        let tails =
            replicas.iter().map(|(shard, r)| wire::ShardTail { shard: *shard, last: r.durable_tail() });
        Ok(Response::new(wire::HelloResponse {
            name: self.0.node.name.clone(),
            cluster_id: me.as_ref().map_or_else(Bytes::new, |me| Bytes::copy_from_slice(&me.cluster_id)),
            node_id: me.map_or(0, |me| me.node_id),
            incarnation: Bytes::copy_from_slice(&self.0.node.incarnation),
            tails: tails.collect(),
            members: replicas.get(&0).map(Replica::members).unwrap_or_default(),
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
            return Err(Status::failed_precondition("the identity assignment is for another data directory"));
        }
        if let Some(me) = self.0.me.read().as_ref() {
            let same = me.cluster_id == request.cluster_id.as_ref() && me.node_id == request.node_id;
            let refusal = || Status::already_exists("this node is a member of another cluster");
            return if same { Ok(Response::new(wire::AdoptResponse {})) } else { Err(refusal()) };
        }
        // Answered before the identity is on disk: the former asks again until a hello shows the identity.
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
        let me = self.0.me.read().clone();
        let me = me.ok_or_else(|| Status::unavailable("this node is not a member yet"))?;
        let new = new_node(request.into_inner())?;
        let (answer, answered) = oneshot::channel();
        let join = Join { new, answer };
        self.0.joins.try_send(join).map_err(|_| Status::unavailable("membership change in progress"))?;
        let answer = answered.await.map_err(|_| Status::unavailable("this node is stopping"))?;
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
        let replica = self.replica(request.route.take())?;
        let own = replica.raft().server_metrics().borrow_watched().vote;
        let answer = replica.raft().vote(vote_request(request, Some(own))?).await.map_err(fatal)?;
        Ok(Response::new(vote_response(answer, replica.wall_ms())))
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let mut request = request.into_inner();
        let replica = self.replica(request.route.take())?;
        let answer = replica.raft().pre_vote(vote_request(request, None)?).await.map_err(fatal)?;
        Ok(Response::new(vote_response(answer, replica.wall_ms())))
    }

    type AppendStream = Pin<Box<dyn Stream<Item = Result<wire::AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let mut requests = request.into_inner();
        let Some(mut first) = requests.message().await? else {
            return Ok(Response::new(futures::stream::empty().boxed()));
        };
        let replica = self.replica(first.route.take())?;
        let log = replica.log().clone();
        if buggify("raft/service/refuse_append") {
            return Err(Status::unavailable("stream rejected (injected fault)"));
        }
        let gate = replica.gate().clone();
        let (taken, answers) = unanswered::sides(log.queue_bytes_max() / 4);
        let pause = LowDiskPause::new(replica.clone());
        pause.pass(first.encoded_len()).await;
        taken.take(first.encoded_len()).await;
        let first = append_request(first, &gate)?;
        replica.heard().note(&first.vote);
        // A request that cannot be read ends the stream: the leader opens a new one from what was confirmed.
        // If the program is too old for it, the gate has ended the replica. What a disk that hangs has not
        // taken stays with the leader, or on its way here.
        let rest = requests
            .then(move |request| {
                let (log, gate, taken, pause) = (log.clone(), gate.clone(), taken.clone(), pause.clone());
                async move {
                    let request = request?;
                    let bytes = request.encoded_len();
                    log.ready().await;
                    pause.pass(bytes).await;
                    match taken.take(bytes).await {
                        true => append_request(request, &gate),
                        false => Err(Status::cancelled("the leader disconnected")),
                    }
                }
            })
            .inspect(|request| {
                let broken = |status: &Status| matches!(status.code(), Code::Cancelled | Code::Unknown);
                if let Err(status) = request.as_ref().map_err(|status| status.clone())
                    && !broken(&status)
                {
                    tracing::warn!("replication stream from the leader ended: {}", status.message());
                }
            })
            .take_while(|request| futures::future::ready(request.is_ok()))
            .filter_map(|request| futures::future::ready(request.ok()));
        let mut batches = InBatches::default();
        let rest = rest.map(move |request| batches.pass(request));
        let input = futures::stream::once(futures::future::ready(first)).chain(rest);
        let answers = replica.raft().stream_append(input).map(move |answer| {
            answers.answered();
            answer.map(append_answer).map_err(fatal)
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<wire::AppendRequest>,
    ) -> Result<Response<wire::AppendResponse>, Status> {
        let mut request = request.into_inner();
        let replica = self.replica(request.route.take())?;
        let asked = digest_check::from_wire(request.checkpoint.as_ref());
        let differs = digest_check::from_wire(request.differs.as_ref());
        let request = append_request(request, replica.gate())?;
        replica.heard().note(&request.vote);
        // The leader waits for one interval, and needs the report even if Raft is blocked on the disk.
        let patience = Duration::from_millis(replica.settings().heartbeat_ms) * 3 / 4;
        let answered = tokio::time::timeout(patience, replica.raft().append_entries(request)).await;
        replica.health().core_answered(answered.is_ok());
        let report = replica.health().report();
        let mut response = match answered.ok().transpose().map_err(fatal)? {
            // A replica with a stalled disk does not count towards the leader's quorum.
            Some(Ok(_)) if report.is_stalled(replica.settings().log_stall_after) => {
                wire::AppendResponse::default()
            }
            answer => answer.map(append_answer).unwrap_or_default(),
        };
        if buggify("raft/service/lose_heartbeat") {
            return Err(Status::unavailable("heartbeat response dropped (injected fault)"));
        }
        response.report = Some(report_to_wire(&report, replica.wall_ms()));
        // Only who leads is answered; what it says is for this replica if that has another digest there.
        if !matches!(response.result, Some(Answer::HigherVote(_))) {
            let now = digest_check::now(replica.state());
            response.checkpoint = replica.checkpoints().answer(asked, now).map(Into::into);
            if let Some(why) = differs.and_then(|theirs| replica.checkpoints().against(theirs, now)) {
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
            return Err(incomplete("head"));
        };
        let replica = self.replica(head.route.take())?;
        let answer = snapshot::receive(&replica, head, parts).await?;
        Ok(Response::new(answer))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let mut request = request.into_inner();
        let raft = self.raft(request.route.take())?;
        let vote = request.vote.map(vote_from_wire).ok_or_else(|| incomplete("vote"))?;
        let request =
            TransferLeaderRequest::<Types>::new(vote, request.to, request.last.map(log_id_from_wire));
        match raft.handle_transfer_leader(request).await.map_err(fatal)? {
            Ok(()) => Ok(Response::new(wire::TransferLeaderResponse {})),
            Err(refused) => Err(Status::failed_precondition(refused.to_string())),
        }
    }

    async fn status(
        &self,
        request: Request<wire::PeerStatusRequest>,
    ) -> Result<Response<wire::PeerStatusResponse>, Status> {
        let mut route = request.into_inner().route.ok_or_else(|| incomplete("route"))?;
        route.shard = 0;
        self.replica(Some(route))?;
        let replicas: Vec<Replica> = self.0.replicas.read().values().cloned().collect();
        let replicas = replicas.iter().map(Replica::status).collect::<Result<_, _>>();
        Ok(Response::new(wire::PeerStatusResponse { replicas: replicas.map_err(fatal)? }))
    }

    async fn drain(
        &self,
        request: Request<wire::PeerDrainRequest>,
    ) -> Result<Response<wire::PeerDrainResponse>, Status> {
        let wire::PeerDrainRequest { route, drained } = request.into_inner();
        self.replica(route)?.drain(drained).await;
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
        let outcome = self.replica(request.into_inner().route)?.upkeep(asked).await;
        Ok(Response::new(crate::upkeep::answer(outcome)))
    }
}
