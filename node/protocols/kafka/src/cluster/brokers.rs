//! Discovers the nodes' Kafka addresses and the shard leaders by polling the nodes on demand.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_service::logs::GatewayNode;
use tokio::time::{Instant, sleep, timeout};

use super::calls::{Answer, Call, Hello, Kind};
use crate::fault::Fault;
use crate::gateway::GatewayState;

/// How long responses are cached.
const FRESH_FOR: Duration = Duration::from_millis(25);
/// How long to wait for responses. For a slower node, its previous response is used.
const ANSWER_WAIT: Duration = Duration::from_millis(250);
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// An unresponsive node stays listed for this long, since some clients would otherwise forget its
/// connection.
const LISTED_FOR: Duration = Duration::from_secs(30);
/// Nodes are also polled in the background, so that a failed node's address is already known.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for an election. A client's own retry would take longer.
const ELECTION_WAIT: Duration = Duration::from_millis(300);

#[derive(Default)]
pub(crate) struct Brokers {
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
#[derive(Clone)]
pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) is_up: bool,
}

/// An approximate snapshot of the brokers and shard leaders.
pub(crate) struct View {
    pub(crate) brokers: Vec<Broker>,
    leaders: BTreeMap<u32, (u64, i32)>,
}

impl View {
    pub(crate) fn leader(&self, shard: u32) -> Option<&Broker> {
        self.leaders
            .get(&shard)
            .and_then(|(_, id)| self.brokers.iter().find(|broker| broker.id == *id))
    }
}

pub(crate) fn broker_id(node: u64) -> i32 {
    node as i32 & i32::MAX
}

pub(super) fn local_hello(gateway: &GatewayState) -> Hello {
    Hello {
        listeners: gateway.listeners.clone(),
        leads: gateway.service.led_shards().into_iter().collect(),
    }
}

/// Returns the current view, waiting briefly if one of these shards has no leader.
pub(crate) async fn view(gateway: &Arc<GatewayState>, listener: usize, shards: &[u32]) -> View {
    let deadline = Instant::now() + ELECTION_WAIT;
    loop {
        refresh(gateway).await;
        let mut view = View {
            brokers: Vec::new(),
            leaders: BTreeMap::new(),
        };
        for (node, peer) in &*gateway.brokers.peers.lock() {
            let addr = peer
                .hello
                .listeners
                .get(listener)
                .and_then(|addr| addr.rsplit_once(':'));
            let Some((host, port)) = addr.filter(|_| {
                peer.at
                    .is_some_and(|at| !peer.is_down || at.elapsed() < LISTED_FOR)
            }) else {
                continue;
            };
            let id = broker_id(*node);
            let host = host.trim_matches(['[', ']']).into();
            view.brokers.push(Broker {
                id,
                host,
                port: port.parse().unwrap_or(0),
                is_up: !peer.is_down,
            });
            for (shard, term) in peer.hello.leads.iter().filter(|_| !peer.is_down) {
                view.leaders
                    .entry(*shard)
                    .and_modify(|known| *known = (*term, id).max(*known))
                    .or_insert((*term, id));
            }
        }
        if shards.iter().all(|shard| view.leaders.contains_key(shard)) || Instant::now() >= deadline
        {
            return view;
        }
        sleep(FRESH_FOR).await;
    }
}

pub(crate) async fn poll_loop(gateway: Arc<GatewayState>) {
    let mut interval = FRESH_FOR;
    loop {
        refresh(&gateway).await;
        sleep(interval).await;
        // Poll often at first, while the cluster forms.
        interval = (interval * 5 / 4).min(ASK_INTERVAL);
    }
}

async fn refresh(gateway: &Arc<GatewayState>) {
    let mut asked_at = gateway.brokers.asked_at.lock().await;
    if asked_at.is_some_and(|at| at.elapsed() < FRESH_FOR) {
        return;
    }
    let nodes = gateway.service.gateway_nodes();
    let me = gateway.service.member_id().map_or(0, |it| it.node_id);
    let (running, mut finished) = tokio::sync::mpsc::channel::<()>(1);
    {
        let mut peers = gateway.brokers.peers.lock();
        peers.retain(|id, _| nodes.iter().any(|node| node.id == *id));
        peers.insert(
            me,
            PeerStatus {
                hello: local_hello(gateway),
                at: Some(Instant::now()),
                ..PeerStatus::default()
            },
        );
        for node in nodes.into_iter().filter(|node| node.id != me) {
            // Skip a node whose previous poll is still in flight.
            if !std::mem::replace(&mut peers.entry(node.id).or_default().is_asked, true) {
                let own = Arc::clone(gateway);
                let running = running.clone();
                gateway.spawn(async move {
                    poll_node(&own, node).await;
                    drop(running);
                });
            }
        }
    }
    drop(running);
    let _ = timeout(ANSWER_WAIT, finished.recv()).await;
    *asked_at = Some(Instant::now());
}

async fn poll_node(gateway: &GatewayState, node: GatewayNode) {
    let call = Call::from_node("", Kind::Hello(())).encode_to_vec().into();
    let answer = gateway
        .service
        .call_gateway(&node.peer_addr, call, HELLO_TIMEOUT)
        .await
        .ok();
    let data =
        answer.and_then(|answer| Result::<Bytes, Fault>::from(Answer::decode(answer).ok()?).ok());
    let mut all = gateway.brokers.peers.lock();
    let peer = all.entry(node.id).or_default();
    match data.and_then(|data| Hello::decode(data).ok()) {
        Some(hello) => {
            *peer = PeerStatus {
                hello,
                at: Some(Instant::now()),
                ..PeerStatus::default()
            }
        }
        None => (peer.is_down, peer.is_asked) = (true, false),
    }
}
