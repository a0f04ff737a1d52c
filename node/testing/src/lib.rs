//! An in-process Quorate cluster for testing applications. It runs real nodes on free ports, with a clock
//! that the test can advance.
//!
//! ```
//! use std::time::Duration;
//!
//! use quorate_client::{Message, QueueSettings};
//! use quorate_testing::TestCluster;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = TestCluster::start().await;
//! let client = cluster.client();
//! client.queues().create("reminders", QueueSettings::default()).await?;
//! let reminders = client.queue::<String>("reminders");
//! let producer = reminders.producer().open().await?;
//! producer.publish(Message::new("pay".to_owned()).delay(Duration::from_secs(24 * 3600))).await?;
//!
//! let mut consumer = reminders.consumer().attach().await?;
//! cluster.advance(Duration::from_secs(24 * 3600)).await; // returns without waiting a day
//! let delivery = consumer.next().await.expect("it is due")?;
//! assert_eq!(delivery.value, "pay");
//! delivery.ack().await?;
//! # Ok(())
//! # }
//! ```
//!
//! To unit-test a handler without a cluster, build a [`Job`](quorate_client::Job) with
//! [`Job::by_hand`](quorate_client::Job::by_hand).
#![warn(missing_docs)]

mod clock;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_client::Client;
use quorate_machine::command::{Op, Tick};
use quorate_node::clock::Clock as _;
use quorate_node::shards::Shard;
use quorate_node::{Components, Config, Node, StartError, config};
use quorate_raft::transport::{Reserved, Tcp};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use clock::Movable;

/// The map of each file in address space, of which a process with many clusters has not enough for the
/// default; also the most that a test can store.
const MAP_BYTES_MAX: u64 = 8 << 30;
/// Nodes get so long for an orderly end. One with clients may need longer, since those may be on the thread
/// that waits for it; but nobody needs what it would save.
const END: Duration = Duration::from_millis(100);

/// A temporary cluster. Dropping it stops its nodes and deletes their data.
///
/// The nodes run on their own threads, so a test may block, pause Tokio's time or use a single-threaded
/// runtime.
pub struct TestCluster {
    endpoints: Vec<String>,
    clock: Arc<Movable>,
    shards: Vec<Shard>,
    running: Option<Running>,
}

/// What is taken apart at the end, in this order.
struct Running {
    nodes: Vec<Node>,
    runtime: Runtime,
    _data: TempDir,
}

impl TestCluster {
    /// Starts a single-node cluster and waits until it accepts requests.
    ///
    /// # Panics
    /// If ports, threads or space in the temporary directory are unavailable.
    pub async fn start() -> Self {
        Self::of(1).await
    }

    /// Starts a cluster of 1 to 9 nodes. Use several nodes to test leader changes with
    /// [`Cluster::transfer_leader`](quorate_client::Cluster::transfer_leader).
    ///
    /// # Panics
    /// If `nodes` is not between 1 and 9, and in the same cases as [`TestCluster::start`].
    pub async fn of(nodes: usize) -> Self {
        assert!((1..=9).contains(&nodes), "a test cluster must have 1 to 9 nodes");
        let data = tempfile::tempdir().expect("failed to create a temporary data directory");
        let runtime = runtime().expect("failed to start the test cluster's runtime");
        let clock = Arc::new(Movable::default());
        let starting = runtime.spawn(start(nodes, data.path().to_owned(), clock.clone()));
        let nodes = starting.await.expect("node startup panicked").expect("failed to start the nodes");
        Self {
            endpoints: nodes.iter().map(|node| format!("http://{}", node.client_addr())).collect(),
            clock,
            shards: nodes.iter().map(|node| node.shard().clone()).collect(),
            running: Some(Running { nodes, runtime, _data: data }),
        }
    }

    /// Returns the nodes' client URLs, such as `http://127.0.0.1:40123`. Join them with commas to set
    /// `QUORATE_ENDPOINT`.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Returns a new client for this cluster.
    ///
    /// # Panics
    /// Never: the endpoints are always valid.
    pub fn client(&self) -> Client {
        Client::builder().endpoints(self.endpoints.clone()).build().expect("the endpoints are valid")
    }

    /// Returns the cluster's current time: the system time plus all [`TestCluster::advance`] offsets.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.clock.now_ms())
    }

    /// Advances the cluster's clock and waits until the cluster has applied the new time. Delays, retries,
    /// leases, sessions, expiry and schedules behave as if that much time had passed. A handler loses its
    /// lease on a message if the lease ends within `by`.
    ///
    /// # Panics
    /// If the cluster has no leader for 10 s.
    pub async fn advance(&self, by: Duration) {
        self.clock.skip(by);
        let Some(running) = &self.running else { return };
        let shards = self.shards.clone();
        // Where the nodes run: the time of the test's own runtime may be paused.
        let told = running.runtime.spawn(async move {
            let told = tokio::time::timeout(Duration::from_secs(10), async {
                while !tell(&shards).await {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            });
            told.await.is_ok()
        });
        assert!(told.await.unwrap_or(false), "the test cluster had no leader for 10 s");
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.shards.clear();
        let Some(Running { nodes, runtime, _data: data }) = self.running.take() else { return };
        let (ended, end) = std::sync::mpsc::sync_channel(1);
        runtime.spawn(async move {
            futures::future::join_all(nodes.into_iter().map(Node::shutdown)).await;
            let _ = ended.send(()); // nobody may be waiting any more
        });
        let _ = end.recv_timeout(END); // what is left goes with the runtime
        runtime.shutdown_background();
        drop(data);
    }
}

/// Stamps the time into the log. False if there is no leader.
async fn tell(shards: &[Shard]) -> bool {
    for shard in shards.iter().filter(|shard| shard.check_leader().is_ok()) {
        if matches!(shard.proposer.propose(Op::Tick(Tick {})).await, Ok(Ok(_))) {
            return true;
        }
    }
    false
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()
}

async fn start(count: usize, dir: std::path::PathBuf, clock: Arc<Movable>) -> Result<Vec<Node>, StartError> {
    let ports = Reserved::new(Arc::new(Tcp));
    let mut configs = Vec::with_capacity(count);
    for number in 1..=count {
        configs.push(
            configure(&format!("n{number}"), &dir, &ports).await.map_err(|source| StartError::Listen {
                addr: "127.0.0.1:0".into(),
                what: "clients",
                source,
            })?,
        );
    }
    let bootstrap: Vec<_> = configs.iter().map(|c| (c.name.clone(), c.peer_addr.clone())).collect();
    let parts = Components {
        clock,
        transport: Arc::new(ports),
        // The process is the test's: a store that fails fails the calls that need it.
        on_fatal: Arc::new(|error| eprintln!("test cluster storage failed: {error}")),
        ..Components::system()
    };
    let starting = configs.into_iter().map(|mut config| {
        config.bootstrap.clone_from(&bootstrap);
        Node::start(config, parts.clone())
    });
    let nodes = futures::future::try_join_all(starting).await?;
    for node in &nodes {
        let mut leadership = node.shard().leadership.clone();
        let _ = leadership.wait_for(|now| now.leader.is_some()).await; // ends only with the node
    }
    Ok(nodes)
}

async fn configure(name: &str, dir: &Path, ports: &Reserved) -> io::Result<Config> {
    let mut config = Config::new(name, dir.join(name));
    config.client_addr = ports.reserve().await?.to_string();
    config.peer_addr = ports.reserve().await?.to_string();
    config.http_addr = ports.reserve().await?.to_string();
    config.map_bytes_max = MAP_BYTES_MAX;
    config.disk_reserve_bytes = config::DISK_RESERVE_BYTES_MIN;
    Ok(config)
}
