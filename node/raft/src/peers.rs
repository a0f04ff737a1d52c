//! Connects to other nodes and verifies their identities.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_machine::Versions;
use quorate_machine::limits::{ENTRY_BYTES_MAX, PUBLISH_BYTES_MAX};
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::peer_client::PeerClient;
use quorate_simpoint::{Bug, buggify, planted};
use tonic::transport::{Channel, Endpoint};

use crate::addresses::Place;
use crate::log_store::READ_BYTES_MAX;
use crate::runtime::Executor;
use crate::transport::Transport;
use crate::types::{LogId, Peer, log_id_from_wire, versions_from_wire, versions_to_wire};

/// The maximum number of entries in one replication request.
pub(crate) const READ_ENTRIES_MAX: u64 = 300;
/// The allowance in a peer message for entry headers and future fields.
const MESSAGE_HEAD_BYTES_MAX: usize = 1024 * 1024;
/// The largest message between peers, in bytes. It has room for the headers, for one read from the
/// log, and for one more entry of maximum size, because a read may exceed its byte limit by one
/// entry.
pub const PEER_MESSAGE_BYTES_MAX: usize =
    READ_BYTES_MAX as usize + ENTRY_BYTES_MAX + MESSAGE_HEAD_BYTES_MAX;

const _: () = assert!(READ_ENTRIES_MAX as usize * ENTRY_HEAD_BYTES <= MESSAGE_HEAD_BYTES_MAX);
// Snapshots send whole rows in chunks of 256 KiB. The largest row is a batch of messages.
const _: () = assert!(PUBLISH_BYTES_MAX + MESSAGE_HEAD_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
/// The timeout of a hello handshake, and of opening a connection.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// How long, and how often, to repeat the hello handshake with a member that is still opening its
/// log. The interval is short, because a restarted member is not ready until it receives entries.
const START_TIMEOUT: Duration = Duration::from_millis(200);
const START_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The overhead of one entry in a message, in bytes.
pub(crate) const ENTRY_HEAD_BYTES: usize = 64;

/// The HTTP/2 frame size limit. Most entries are at most half this size, and an entry that arrives
/// in a single frame is not copied.
pub(crate) const FRAME_BYTES_MAX: u32 = 1024 * 1024;
pub(crate) const STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 64 * 1024 * 1024;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// This node's identity, as sent to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Me {
    /// The cluster.
    pub cluster_id: [u8; 16],
    /// This node.
    pub node_id: u64,
    /// The unique id of its data directory.
    pub incarnation: [u8; 16],
    /// Its name.
    pub name: String,
    /// The index of a membership entry that included this node.
    pub joined_at: u64,
    /// The format versions that its build reads and writes.
    pub versions: Versions,
    /// Its addresses.
    pub place: Place,
    /// The shard that this identity is for. A node has a separate identity in each shard.
    pub shard: u32,
}

impl Me {
    /// Builds the routing header of a request to the peer `to`.
    pub fn route(&self, to: u64) -> wire::Route {
        wire::Route {
            cluster_id: Bytes::copy_from_slice(&self.cluster_id),
            from: self.node_id,
            from_incarnation: Bytes::copy_from_slice(&self.incarnation),
            to,
            shard: self.shard,
        }
    }

    /// Builds this node's hello request. `active_version` is 0 unless this node leads.
    fn hello_request(&self, active_version: u32) -> wire::HelloRequest {
        wire::HelloRequest {
            versions: Some(versions_to_wire(self.versions)),
            active_version,
            shard: self.shard,
            joined_at: self.joined_at,
            name: self.name.clone(),
            cluster_id: Bytes::copy_from_slice(&self.cluster_id),
            node_id: self.node_id,
            incarnation: Bytes::copy_from_slice(&self.incarnation),
            peer_addr: self.place.peer_addr.clone(),
            client_addr: self.place.client_addr.clone(),
        }
    }
}

/// A client of the peer API at `host:port`. It connects at the first call and again after a
/// failure.
pub fn client(transport: &Arc<dyn Transport>, addr: &str) -> PeerClient<Channel> {
    let addr = addr.to_owned();
    client_for_channel(channel(transport, Arc::new(move || addr.clone())))
}

pub(crate) fn client_for_channel(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

/// A connection to another node's peer port, which is opened at the first call and again after a
/// failure.
pub fn channel(
    transport: &Arc<dyn Transport>,
    addr: Arc<dyn Fn() -> String + Send + Sync>,
) -> Channel {
    let transport = transport.clone();
    let connector = tower::service_fn(move |_: http::Uri| {
        let connecting = transport.connect(addr());
        async move { connecting.await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://peer")
        .executor(Executor)
        .connect_timeout(HELLO_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

/// A node's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its id; 0 while it is new.
    pub node_id: u64,
    /// Its name.
    pub name: String,
    /// The unique id of its data directory.
    pub incarnation: Bytes,
    /// The format versions that its build reads and writes.
    pub versions: Versions,
    /// Whether the responding node belongs to the same cluster and knows that the calling node was
    /// removed.
    pub removed: bool,
    /// Its addresses.
    pub place: Place,
    /// The members' peer addresses as the responding node knows them; empty if it belongs to
    /// another cluster.
    pub members: Vec<String>,
    /// Term and index of the last entry of its log.
    pub tail: (u64, u64),
}

/// Fetches a node's identity and status.
///
/// # Errors
/// Why the node did not respond.
pub async fn ask(
    transport: &Arc<dyn Transport>,
    me: &Me,
    addr: &str,
) -> Result<NodeStatus, String> {
    let answer = greet(transport, addr, me.hello_request(0)).await?;
    let is_ours = answer.cluster_id == me.cluster_id[..];
    let removed = answer.removed && is_ours;
    let versions = versions_from_wire(answer.versions).map_err(|why| why.to_string())?;
    let place = Place {
        peer_addr: answer.peer_addr,
        client_addr: answer.client_addr,
    };
    let members = answer
        .members
        .into_iter()
        .filter(|_| is_ours)
        .map(|member| member.peer_addr)
        .collect();
    let tail = answer
        .tails
        .into_iter()
        .find_map(|tail| tail.last)
        .map_or((0, 0), |id| (id.term, id.index));
    let node_id = answer.node_id;
    let name = answer.name;
    let incarnation = answer.incarnation;
    Ok(NodeStatus {
        node_id,
        name,
        incarnation,
        versions,
        removed,
        place,
        members,
        tail,
    })
}

/// Sends a hello on a new connection.
pub(crate) async fn greet(
    transport: &Arc<dyn Transport>,
    addr: &str,
    request: wire::HelloRequest,
) -> Result<wire::HelloResponse, String> {
    let mut client = client(transport, addr);
    let answer = tokio::time::timeout(HELLO_TIMEOUT, client.hello(request)).await;
    let answer = answer.map_err(|_| "timed out after 1 s".to_owned())?;
    Ok(answer
        .map_err(|status| status.message().to_owned())?
        .into_inner())
}

/// Why the handshake with a peer failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HelloError {
    /// The peer did not respond.
    #[error("{name} at {addr} is unreachable: {problem}")]
    Silent {
        /// The peer.
        name: String,
        /// Its address.
        addr: String,
        /// What happened.
        problem: String,
    },
    /// A different node responds at the peer's address.
    #[error(
        "expected {name} (id {id}) at {addr}, but found {found}: check the addresses and the data \
         directories"
    )]
    Stranger {
        /// The address.
        addr: String,
        /// The node that responded.
        found: String,
        /// The expected name.
        name: String,
        /// The expected id.
        id: u64,
    },
    /// The peer's build cannot read the active version.
    #[error(
        "{name} (id {id}) supports {versions}, but the cluster is at version {active}: upgrade it"
    )]
    Unfit {
        /// The peer's name.
        name: String,
        /// The peer's id.
        id: u64,
        /// The versions that it supports.
        versions: Versions,
        /// The active version.
        active: u32,
    },
    /// The peer lost entries that it had acknowledged.
    #[error(
        "{name} (id {id}) acknowledged the log up to {confirmed}, but its log now ends at {found}: its disk \
         lost data; remove it, keep its directory, and add it with a new one"
    )]
    WentBack {
        /// The peer's name.
        name: String,
        /// The peer's id.
        id: u64,
        /// The last index that it had acknowledged.
        confirmed: u64,
        /// Its current last index.
        found: u64,
    },
}

/// What each follower has acknowledged to this node in its term as leader. Used to detect a
/// follower that loses acknowledged entries; openraft checks for that only in debug builds.
#[derive(Default)]
pub struct Confirmed {
    by_peer: Mutex<BTreeMap<(u64, u32), (u64, LogId)>>,
    /// The format versions that each follower supports.
    versions: Mutex<BTreeMap<u64, Versions>>,
}

impl Confirmed {
    /// Records that the peer acknowledged the log up to `last` in `term`.
    pub fn note(&self, peer: u64, shard: u32, term: u64, last: LogId) {
        self.by_peer.lock().insert((peer, shard), (term, last));
    }

    /// The format versions that a peer last declared.
    pub fn declared(&self, peer: u64) -> Option<Versions> {
        self.versions.lock().get(&peer).copied()
    }

    fn last_acknowledged(&self, peer: u64, shard: u32, term: u64) -> Option<LogId> {
        let by_peer = self.by_peer.lock();
        by_peer
            .get(&(peer, shard))
            .filter(|(noted, _)| *noted == term)
            .map(|(_, last)| *last)
    }
}

/// Performs the hello handshake. Rejects a peer that has the wrong identity, cannot read the active
/// version or has lost acknowledged entries. Returns the addresses that the peer announces.
pub async fn hello(
    client: &mut PeerClient<Channel>,
    (me, active): (&Me, u32),
    (id, peer): (u64, &Peer),
    (shard, term): (u32, u64),
    confirmed: &Confirmed,
) -> Result<Place, HelloError> {
    let silent = |problem: String| HelloError::Silent {
        name: peer.name.clone(),
        addr: peer.peer_addr.clone(),
        problem,
    };
    if buggify("raft/peers/hello_twice") {
        // Fault injection: send a duplicate hello and ignore its response.
        let _ = tokio::time::timeout(HELLO_TIMEOUT, client.hello(me.hello_request(active))).await;
    }
    // Read the acknowledged log id before the call: an acknowledgement that arrives during the call
    // may be newer than the hello response.
    let acknowledged = confirmed.last_acknowledged(id, shard, term);
    let starts_until = tokio::time::Instant::now() + START_TIMEOUT;
    let answer = loop {
        let answer = tokio::time::timeout(HELLO_TIMEOUT, client.hello(me.hello_request(active)))
            .await
            .map_err(|_| silent("timed out after 1 s".into()))?
            .map_err(|status| silent(status.message().to_owned()))?
            .into_inner();
        let is_starting = answer.incarnation == peer.incarnation[..] && answer.tails.is_empty();
        if !is_starting || tokio::time::Instant::now() >= starts_until {
            break answer;
        }
        tokio::time::sleep(START_POLL_INTERVAL).await;
    };
    if answer.cluster_id.is_empty() && answer.incarnation == peer.incarnation[..] {
        return Err(silent(
            "it has joined but has not stored its identity yet".into(),
        ));
    }
    let same = answer.cluster_id.as_ref() == me.cluster_id
        && answer.node_id == id
        && (answer.incarnation.as_ref() == peer.incarnation || planted(Bug::AmnesiaAccepted));
    if !same {
        let found = match answer.cluster_id.is_empty() {
            true => format!("{:?}, a new node without data", answer.name),
            false => format!(
                "{:?} (id {}) with a different identity",
                answer.name, answer.node_id
            ),
        };
        let name = peer.name.clone();
        return Err(HelloError::Stranger {
            addr: peer.peer_addr.clone(),
            found,
            name,
            id,
        });
    }
    let versions = versions_from_wire(answer.versions).map_err(|why| silent(why.to_string()))?;
    confirmed.versions.lock().insert(id, versions);
    if !versions.read(active) {
        return Err(HelloError::Unfit {
            name: peer.name.clone(),
            id,
            versions,
            active,
        });
    }
    // A node that is starting or stopping has no open log, which does not imply data loss.
    let tail = answer.tails.iter().find(|t| t.shard == shard);
    let tail = tail.ok_or_else(|| silent(format!("it is not serving shard {shard}")))?;
    let last = tail.last.map(log_id_from_wire);
    match acknowledged {
        Some(noted) if last.as_ref() < Some(&noted) => Err(HelloError::WentBack {
            name: peer.name.clone(),
            id,
            confirmed: noted.index,
            found: last.map_or(0, |id| id.index),
        }),
        _ => Ok(Place {
            peer_addr: answer.peer_addr,
            client_addr: answer.client_addr,
        }),
    }
}
