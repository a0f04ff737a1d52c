//! Discovers the addresses of the nodes' gateways, and the shard leaders, by polling the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use crate::Service;
use crate::shards::ShardId;

/// How long responses are cached.
const FRESH_FOR: Duration = Duration::from_millis(25);
/// How long to wait for responses. For a slower node, its previous response is used.
const ANSWER_WAIT: Duration = Duration::from_millis(250);
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an unresponsive node stays in the list of brokers. Some clients forget their connection
/// to a broker that is no longer listed.
const LISTED_FOR: Duration = Duration::from_secs(30);
/// How often the nodes are polled in the background. That way, a node's address is already known
/// when the node fails.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for a leader election. Waiting here is faster than the client's own
/// retry.
const ELECTION_WAIT: Duration = Duration::from_millis(300);

/// A node's response to a poll for its listeners and leaderships. The protobuf tags must not
/// change, because nodes of different releases exchange this message.
#[derive(Clone, prost::Message)]
pub struct Hello {
    /// The advertised address of each listener.
    #[prost(string, repeated, tag = "1")]
    listeners: Vec<String>,
    /// The shards that the node leads, each with its term.
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    leads: BTreeMap<u32, u64>,
}

/// What this node knows about the gateways of all nodes.
pub struct Brokers {
    service: Service,
    listeners: Vec<String>,
    call: Bytes,
    read_answer: fn(Bytes) -> Option<Hello>,
    /// When the nodes were last polled. The lock lets one caller poll on behalf of all.
    asked_at: tokio::sync::Mutex<Option<Instant>>,
    peers: parking_lot::Mutex<BTreeMap<u64, PeerStatus>>,
}

#[derive(Default)]
struct PeerStatus {
    hello: Hello,
    at: Option<Instant>,
    is_down: bool,
    is_asked: bool,
}

/// A node, as clients of one listener reach it.
pub struct Broker {
    /// The node's id in the cluster.
    pub node: u64,
    /// The advertised host, without the brackets of an IPv6 address.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// Whether it answered the last poll.
    pub is_up: bool,
}

/// An approximate snapshot of the brokers and shard leaders.
#[derive(Default)]
pub struct View {
    /// The brokers, sorted by node id.
    pub brokers: Vec<Broker>,
    /// The term and the node id of each shard's leader.
    leaders: BTreeMap<ShardId, (u64, u64)>,
}

impl View {
    /// The shard's leader, if one is known.
    pub fn leader(&self, shard: ShardId) -> Option<&Broker> {
        let (_, node) = self.leaders.get(&shard)?;
        self.brokers.iter().find(|broker| broker.node == *node)
    }

    fn add(&mut self, node: u64, peer: &PeerStatus, listener: usize) {
        let is_listed = |at: Instant| !peer.is_down || at.elapsed() < LISTED_FOR;
        let addr = peer.hello.listeners.get(listener);
        let addr = addr.filter(|_| peer.at.is_some_and(is_listed));
        let Some((host, port)) = addr.and_then(|addr| addr.rsplit_once(':')) else {
            return;
        };
        self.brokers.push(Broker {
            node,
            host: host.trim_matches(['[', ']']).into(),
            port: port.parse().unwrap_or(0),
            is_up: !peer.is_down,
        });
        for (shard, term) in peer.hello.leads.iter().filter(|_| !peer.is_down) {
            let known = self.leaders.entry(*shard).or_default();
            *known = (*term, node).max(*known);
        }
    }
}

impl PeerStatus {
    fn up(hello: Hello) -> Self {
        Self {
            hello,
            at: Some(Instant::now()),
            ..Self::default()
        }
    }
}

impl Brokers {
    /// Creates the view of the cluster's gateways. `call` is the encoded request for another
    /// gateway's [`Self::hello`], and `read_answer` decodes the answer.
    pub fn new(
        service: Service,
        listeners: Vec<String>,
        call: Bytes,
        read_answer: fn(Bytes) -> Option<Hello>,
    ) -> Arc<Self> {
        Arc::new(Self {
            service,
            listeners,
            call,
            read_answer,
            asked_at: Default::default(),
            peers: Default::default(),
        })
    }

    /// This node's response to a poll.
    pub fn hello(&self) -> Hello {
        Hello {
            listeners: self.listeners.clone(),
            leads: self.service.led_shards().into_iter().collect(),
        }
    }

    /// Returns the current view, waiting briefly if one of these shards has no leader.
    pub async fn view(self: &Arc<Self>, listener: usize, shards: &[ShardId]) -> View {
        let deadline = Instant::now() + ELECTION_WAIT;
        loop {
            self.poll_nodes_if_stale().await;
            let mut view = View::default();
            for (node, peer) in &*self.peers.lock() {
                view.add(*node, peer, listener);
            }
            let is_led = |shard| view.leaders.contains_key(shard);
            if shards.iter().all(is_led) || Instant::now() >= deadline {
                return view;
            }
            sleep(FRESH_FOR).await;
        }
    }

    /// Polls the nodes in the background.
    pub async fn poll_forever(self: Arc<Self>) {
        let mut interval = FRESH_FOR;
        loop {
            self.poll_nodes_if_stale().await;
            sleep(interval).await;
            // Poll often at first, while the cluster forms.
            interval = (interval * 5 / 4).min(ASK_INTERVAL);
        }
    }

    async fn poll_nodes_if_stale(self: &Arc<Self>) {
        let mut asked_at = self.asked_at.lock().await;
        if asked_at.is_some_and(|at| at.elapsed() < FRESH_FOR) {
            return;
        }
        let service = &self.service;
        let nodes = service.nodes().members;
        let me = service.member_id().map_or(0, |it| it.node_id);
        let (running, mut finished) = tokio::sync::mpsc::channel::<()>(1);
        {
            let mut peers = self.peers.lock();
            peers.retain(|id, _| nodes.iter().any(|node| node.id == *id));
            peers.insert(me, PeerStatus::up(self.hello()));
            for node in nodes.into_iter().filter(|node| node.id != me) {
                // Skip a node whose previous poll is still in flight.
                if !std::mem::replace(&mut peers.entry(node.id).or_default().is_asked, true) {
                    let brokers = Arc::clone(self);
                    let running = running.clone();
                    let poll = async move {
                        brokers.poll_node(node.id, &node.peer.peer_addr).await;
                        drop(running);
                    };
                    let stop = service.0.stopping.clone();
                    service.spawn_for_gateway(stop.run_until_cancelled_owned(Box::pin(poll)));
                }
            }
        }
        drop(running);
        let _ = timeout(ANSWER_WAIT, finished.recv()).await;
        *asked_at = Some(Instant::now());
    }

    async fn poll_node(&self, node: u64, peer_addr: &str) {
        let directory = &self.service.0.directory;
        let answer = directory.call_gateway(peer_addr, self.call.clone(), HELLO_TIMEOUT);
        let hello = answer.await.ok().and_then(self.read_answer);
        let mut peers = self.peers.lock();
        let peer = peers.entry(node).or_default();
        match hello {
            Some(hello) => *peer = PeerStatus::up(hello),
            None => {
                peer.is_down = true;
                peer.is_asked = false;
            }
        }
    }
}
