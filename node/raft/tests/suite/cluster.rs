//! Runs three replicas in one process over TCP, with controllable disk stalls and free space.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_machine::Versions;
use quorate_machine::command::{Batch, Op, Publish};
use quorate_raft::peers::Me;
use quorate_raft::service::{LocalNode, PeerApi, Port};
use quorate_raft::transport::{Tcp, Transport};
use quorate_raft::types::Peer;
use quorate_raft::{Gate, Leadership, NotDone, Parts, Place, Replica, Settings};
use quorate_storage::disk::{DiskRunner, Running, Threads, Volume};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::log::{Log, LogOptions};
use quorate_storage::state::{State, StateOptions};
use quorate_storage::{DataDir, Error, OnFatal, Watch, abort_process};
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// The disk space that each node reserves for operations that free space, in bytes.
pub const RESERVE: u64 = 64 << 20;
/// The size of each node's log write buffer, in bytes.
const QUEUE: u64 = 4 << 20;
/// Ample free space, in bytes.
pub const ROOMY: u64 = 1 << 40;

/// Short intervals, to keep the tests fast.
pub fn settings() -> Settings {
    Settings {
        retention_interval: Duration::from_millis(100),
        log_stall_after: Duration::from_secs(1),
        ..Settings::default()
    }
}

/// A disk that can suspend the log actor, to simulate a sync that never returns.
#[derive(Default)]
pub struct Disk {
    hangs: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
    free_bytes: AtomicU64,
}

impl Disk {
    /// Suspends or resumes the log writer. This first waits until the writer is idle. A busy writer
    /// would finish its queued writes before it noticed the suspension.
    pub fn hang(&self, hangs: bool) {
        let mut waiting = self.waiting.lock();
        self.hangs.store(hangs, Ordering::SeqCst);
        if !hangs {
            waiting.drain(..).for_each(Waker::wake);
        }
    }

    pub fn has(&self, free_bytes: u64) {
        self.free_bytes.store(free_bytes, Ordering::SeqCst);
    }
}

struct Runner(Arc<Disk>);

impl DiskRunner for Runner {
    fn run(&self, name: &str, mut actor: BoxFuture<'static, ()>) -> Running {
        if name != "quorate-log" {
            return Threads.run(name, actor);
        }
        let disk = self.0.clone();
        let gated = poll_fn(move |cx| {
            let mut waiting = disk.waiting.lock();
            if disk.hangs.load(Ordering::SeqCst) {
                waiting.push(cx.waker().clone());
                return Poll::Pending;
            }
            actor.as_mut().poll(cx)
        });
        Threads.run(name, Box::pin(gated))
    }

    fn pause(&self, d: Duration) -> BoxFuture<'static, ()> {
        Threads.pause(d)
    }

    fn volume(&self, _path: &Path) -> Volume {
        let free_bytes = self.0.free_bytes.load(Ordering::SeqCst);
        Volume {
            free_bytes,
            total_bytes: 2 * ROOMY,
            ..Volume::default()
        }
    }
}

/// A fatal-error handler that aborts, as in production. It ignores a missing directory, because a
/// disk actor may outlive its test.
fn on_fatal() -> OnFatal {
    let abort = abort_process();
    Arc::new(move |error| {
        if !matches!(error, Error::Gone { .. }) {
            abort(error);
        }
    })
}

fn log_options() -> LogOptions {
    let reserve_bytes = RESERVE;
    let queue_bytes = QUEUE;
    LogOptions {
        reserve_bytes,
        queue_bytes,
        on_fatal: on_fatal(),
        ..LogOptions::default()
    }
}

fn state_options() -> StateOptions {
    StateOptions {
        reserve_bytes: RESERVE,
        on_fatal: on_fatal(),
        ..StateOptions::default()
    }
}

/// A replica and its resources. The directory is dropped last.
pub struct Node {
    pub id: u64,
    pub replica: Replica,
    pub disk: Arc<Disk>,
    server: JoinHandle<()>,
    monitor: JoinHandle<()>,
    _dir: TempDir,
}

impl Node {
    async fn start(id: u64, settings: Settings) -> (Self, Peer) {
        let disk = Arc::<Disk>::default();
        let dir = TempDir::new().expect("a directory");
        disk.has(ROOMY);
        let data = DataDir::open(dir.path()).expect("a new data directory");
        let name = format!("n{id}");
        let incarnation = [id as u8; 16];
        let identity = Identity {
            format_version: FORMAT,
            cluster_id: [9; 16],
            node_id: id,
            name: name.clone(),
            incarnation,
            joined_at: 0,
            voted: false,
        };
        data.create(identity).expect("an identity");
        let runner: Arc<dyn DiskRunner> = Arc::new(Runner(disk.clone()));
        let log = Log::open(&data, 0, log_options(), &runner).expect("a log");
        let state = State::open(&data, &log, state_options(), &runner).expect("a state");
        let watch = Watch::start(&data, &log, &state, &runner).expect("a watch");
        let monitor = tokio::spawn(async move {
            while watch.look().await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
        let versions = Versions::OWN;
        let listener = Tcp.listen("127.0.0.1:0".into()).await.expect("a port");
        let addr = listener.local_addr().expect("an address").to_string();
        let place = Place {
            peer_addr: addr.clone(),
            client_addr: addr.clone(),
        };
        let me = Me {
            shard: 0,
            cluster_id: [9; 16],
            node_id: id,
            incarnation,
            name: name.clone(),
            joined_at: 0,
            versions,
            place: place.clone(),
        };
        #[expect(
            clippy::disallowed_methods,
            reason = "a test proposes a bounded number of entries"
        )]
        let (applied, mut receiver) = mpsc::unbounded_channel();
        tokio::spawn(async move { while receiver.recv().await.is_some() {} });
        let transport: Arc<dyn Transport> = Arc::new(Tcp);
        let replica = Replica::start(Parts {
            me: me.clone(),
            settings,
            log,
            state,
            transport,
            applied,
            gate: Gate::new(versions),
            wall_ms: Arc::new(|| 0),
        });
        let replica = replica.await.expect("a replica");
        let local = LocalNode {
            name: name.clone(),
            incarnation,
            place,
            versions,
        };
        let api = PeerApi::new(local, Some(me), mpsc::channel(1).0, mpsc::channel(1).0);
        api.add_replica(replica.clone());
        let incoming = futures::stream::unfold(listener, |mut listener| async move {
            Some((listener.accept().await.expect("a connection"), listener))
        });
        let server = tokio::spawn(
            Port::new(api, Default::default()).serve(Box::pin(incoming), Default::default()),
        );
        let peer = Peer {
            name,
            peer_addr: addr.clone(),
            client_addr: addr,
            incarnation,
            versions,
        };
        (
            Self {
                id,
                replica,
                disk,
                server,
                monitor,
                _dir: dir,
            },
            peer,
        )
    }

    pub fn leads(&self) -> bool {
        self.leadership().mine
    }

    pub fn leadership(&self) -> Leadership {
        self.replica.leadership().borrow().clone()
    }

    /// Proposes an entry of about `bytes` bytes. The state machine rejects the entry's command, so
    /// only the log grows.
    pub async fn propose(&self, bytes: usize) -> oneshot::Receiver<Result<(), NotDone>> {
        let publish = Publish {
            queue: "nowhere".into(),
            messages: vec![7; bytes].into(),
            ..Publish::default()
        };
        let entry: Bytes = Batch::new(1, vec![Op::Publish(publish).into()]).encode();
        let (sender, receiver) = oneshot::channel();
        self.replica
            .propose(entry, 1, |done| drop(sender.send(done.map(drop))))
            .await;
        receiver
    }

    /// Proposes an entry and waits for the result.
    pub async fn commit(&self, bytes: usize) -> Result<(), NotDone> {
        let receiver = self.propose(bytes).await;
        let answer = tokio::time::timeout(Duration::from_secs(5), receiver).await;
        answer
            .map_err(|_| NotDone::Unknown)?
            .unwrap_or(Err(NotDone::Unknown))
    }

    /// Retries a small commit until it succeeds, since a new leader must first hear from a
    /// majority.
    pub async fn serves(&self) {
        for _ in 0..500 {
            match self.commit(100).await {
                Ok(()) => return,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
        panic!("n{} does not serve", self.id);
    }

    /// Simulates killing the process, except that queued writes may still complete.
    pub async fn kill(self) {
        self.server.abort();
        self.monitor.abort();
        self.replica.shutdown().await;
    }
}

/// Forms a cluster of three nodes and waits for a leader.
pub async fn cluster(settings: Settings) -> Vec<Node> {
    let mut nodes = Vec::new();
    let mut peers = BTreeMap::new();
    for id in 1..=3 {
        let (node, peer) = Node::start(id, settings.clone()).await;
        nodes.push(node);
        peers.insert(id, peer);
    }
    nodes[0].replica.initialize(peers).await.expect("a cluster");
    leader(&nodes).await;
    nodes
}

/// Waits for a leader that all nodes know, and returns its index in `nodes`.
pub async fn leader(nodes: &[Node]) -> usize {
    let mut found = None;
    until("there is a leader", || {
        found = nodes.iter().position(Node::leads).filter(|at| {
            nodes
                .iter()
                .all(|node| node.leadership().leader == Some(nodes[*at].id))
        });
        found.is_some()
    })
    .await;
    found.expect("just found")
}

/// Polls until the condition holds, and panics after about 15 s.
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..1500 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it did not come to pass that {what}");
}
