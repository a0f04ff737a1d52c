//! Forwards requests to their shard's leader, so that clients can use any node.
//!
//! The node opens one connection to the leader's peer port per client connection and shard, on
//! demand. After a [`handshake`], the leader serves that connection like a client's own, so the
//! leader's limits and quotas apply unchanged. See `docs/adr/015-forwarding.md`.

pub mod handshake;
mod link;

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response};
use quorate_raft::transport::Transport;
use quorate_service::Service;
use quorate_service::leader::{Host, MemberId};
use quorate_simpoint::{Bug, planted};
use tokio::sync::Semaphore;
use tonic::body::Body;

use super::listen::Connection;
use super::listen::slots::Slots;
use link::Link;

pub use link::{Lost, Relayed, Upstream};

/// The timeout for finding the leader and connecting to it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a new leader after a failed attempt to connect to the current leader.
const SUCCESSOR_WAIT: Duration = Duration::from_millis(250);
/// The limit on concurrent forwarding handshakes. Each handshake takes a connection slot on the
/// leader's peer port, so a burst could evict Raft's connections there.
const HANDSHAKES_MAX: usize = 16;
/// Marks a request that was forwarded by a node without a replica of the shard. Such a node can
/// only guess the leader, so the request may be forwarded once more.
const GUESSED_HEADER: &str = "x-quorate-leader-guessed";

/// Forwards requests to a shard's leader. Clones share the same limits.
#[derive(Clone)]
pub struct Forwarder(Arc<ForwardingResources>, Protocol);

/// Which of the leader's servers a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// The gRPC API.
    Grpc,
    /// The HTTP API.
    Http,
}

struct ForwardingResources {
    service: Service,
    peers: Arc<dyn Transport>,
    slots: Slots,
    handshakes: Semaphore,
}

/// The outcome of forwarding a request.
pub enum Forwarded {
    /// The leader responded.
    Answered(Response<Relayed>),
    /// The request was not sent. This node must respond, usually with `NOT_LEADER`.
    Kept(Request<Body>),
    /// The request was sent, and may have taken effect.
    Lost(Lost),
}

impl Forwarded {
    /// The outcome for an HTTP request that its caller has decided not to send.
    pub fn kept(request: Request<axum::body::Body>) -> Self {
        Self::Kept(request.map(Body::new))
    }
}

impl Forwarder {
    /// Creates a forwarder for gRPC, which connects to other members through `peers`. Each
    /// connection to the leader takes one of the clients' `slots`.
    pub fn new(service: Service, peers: Arc<dyn Transport>, slots: Slots) -> Self {
        let handshakes = Semaphore::new(HANDSHAKES_MAX);
        Self(
            Arc::new(ForwardingResources {
                service,
                peers,
                slots,
                handshakes,
            }),
            Protocol::Grpc,
        )
    }

    /// A forwarder for the HTTP API that shares this one's limits.
    pub fn for_http(&self) -> Self {
        Self(Arc::clone(&self.0), Protocol::Http)
    }

    /// Whether requests for a shard may have to be forwarded at the moment.
    pub fn is_needed(&self, shard: u32) -> bool {
        self.0.service.is_follower(shard) && !planted(Bug::FollowerNeverForwards)
    }

    /// Whether the cluster has data shards.
    pub fn has_data_shards(&self) -> bool {
        self.0.service.has_data_shards()
    }

    /// Whether this node has a replica of the shard.
    pub fn has_replica(&self, shard: u32) -> bool {
        self.0.service.has_replica(shard)
    }

    /// Sends a request to a shard's leader. If `only_to` is set, the request is sent only if the
    /// leader's client address equals `only_to`.
    pub async fn forward(
        &self,
        mut request: Request<Body>,
        shard: u32,
        only_to: Option<String>,
    ) -> Forwarded {
        // Two nodes that each believe the other leads must not loop. So a request is forwarded only
        // once, or twice if the first node had no replica and guessed the leader.
        let was_guessed = request.headers_mut().remove(GUESSED_HEADER).is_some();
        let connection = request
            .extensions()
            .get::<Connection>()
            .filter(|it| !it.is_forwarded || was_guessed);
        let Some(connection) = connection.cloned() else {
            return Forwarded::Kept(request);
        };
        let link = tokio::time::timeout(
            CONNECT_TIMEOUT,
            self.link_to_leader(&connection, shard, only_to),
        )
        .await;
        let Ok(Some(link)) = link else {
            return Forwarded::Kept(request);
        };
        if !connection.is_forwarded && !self.has_replica(shard) {
            request
                .headers_mut()
                .insert(GUESSED_HEADER, HeaderValue::from_static("true"));
        }
        self.0.service.meters().forwarded_call();
        link.send(request, self.0.service.until_stopping()).await
    }

    async fn link_to_leader(
        &self,
        connection: &Connection,
        shard: u32,
        only_to: Option<String>,
    ) -> Option<Link> {
        let is_wanted = |leader: &Host| {
            only_to
                .as_ref()
                .is_none_or(|addr| *addr == leader.client_addr)
        };
        loop {
            let leader = self.0.service.other_leader(shard).await.filter(is_wanted)?;
            let id = MemberId {
                node_id: leader.id,
                ..self.0.service.member_id()?
            };
            let connected = async {
                let link = connection
                    .upstream
                    .link_to(shard, id, self.connect(connection, &leader, id))
                    .await;
                if let Err(error) = &link {
                    tracing::debug!(
                        "cannot forward to the leader at {}: {error}",
                        leader.peer_addr
                    );
                    tokio::time::sleep(SUCCESSOR_WAIT).await;
                }
                link.ok()
            };
            tokio::select! {
                biased;
                () = self.0.service.leader_replaced(shard, &leader) => {}
                link = connected => return link,
            }
        }
    }

    async fn connect(
        &self,
        connection: &Connection,
        leader: &Host,
        id: MemberId,
    ) -> std::io::Result<Link> {
        let _permit = self
            .0
            .handshakes
            .acquire()
            .await
            .map_err(std::io::Error::other)?;
        let slot = self
            .0
            .slots
            .take()
            .ok_or_else(|| std::io::Error::other("connection limit reached"))?;
        // Mark the slot as busy, or it could be evicted as idle during the handshake.
        let _call = slot.begin_call();
        let mut io = self.0.peers.connect(leader.peer_addr.clone()).await?;
        handshake::request_forwarding(&mut io, self.1, id, connection.user.as_deref()).await?;
        Link::establish(io, slot, id).await
    }
}
