//! An in-process Quorate cluster for testing applications. It runs real nodes on free ports, with a
//! clock that the test can advance, and faults that it can cause.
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
mod idle;
mod network;
mod nodes;
mod producers;

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_client::Client;
use quorate_node::Components;
use tokio::runtime::Runtime;

/// Exported only for `quorate chaos`. It is not a stable interface.
#[doc(hidden)]
pub use nodes::Nodes;

/// How long the nodes get to shut down cleanly. Their data is deleted anyway.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// A temporary cluster. Dropping it stops its nodes and deletes their data.
///
/// The nodes run on their own threads, so a test may block, pause Tokio's time or use a
/// single-threaded runtime. They are named `n1`, `n2` and so on.
pub struct TestCluster {
    endpoints: Vec<String>,
    nodes: Arc<Nodes>,
    runtime: Option<Runtime>,
}

impl TestCluster {
    /// Starts a single-node cluster and waits until it accepts requests.
    ///
    /// # Panics
    /// If ports, threads or space in the temporary directory are unavailable.
    pub async fn start() -> Self {
        Self::of(1).await
    }

    /// Starts a cluster of 1 to 9 nodes. Use three to test leader changes and partitions.
    ///
    /// # Panics
    /// If `nodes` is not between 1 and 9, and in the same cases as [`TestCluster::start`].
    pub async fn of(nodes: usize) -> Self {
        assert!(
            (1..=9).contains(&nodes),
            "a test cluster must have 1 to 9 nodes"
        );
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build();
        let runtime = runtime.expect("failed to start the test cluster's runtime");
        let starting = runtime.spawn(Nodes::start(
            nodes,
            Components::system(),
            std::env::temp_dir(),
        ));
        let nodes = starting
            .await
            .expect("node startup panicked")
            .expect("failed to start the nodes");
        Self {
            endpoints: nodes.endpoints(),
            nodes: Arc::new(nodes),
            runtime: Some(runtime),
        }
    }

    /// Returns the nodes' client URLs, such as `http://127.0.0.1:40123`. Join them with commas to
    /// set `QUORATE_ENDPOINT`.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Returns a new client for this cluster.
    ///
    /// # Panics
    /// Never: the endpoints are always valid.
    pub fn client(&self) -> Client {
        Client::builder()
            .endpoints(self.endpoints.clone())
            .build()
            .expect("the endpoints are valid")
    }

    /// Returns the cluster's current time: the system time plus all [`TestCluster::advance`]
    /// offsets.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.nodes.now_ms())
    }

    /// Advances the cluster's clock and waits until the cluster has applied the new time. Delays,
    /// retries, leases, sessions, expiry and schedules behave as if that much time had passed. A
    /// handler loses its lease on a message if the lease ends within `by`. Producers without a
    /// session name stay open.
    ///
    /// # Panics
    /// If the cluster has no leader for 20 s.
    pub async fn advance(&self, by: Duration) {
        self.run(move |nodes| async move { nodes.advance(by).await })
            .await;
    }

    /// Runs `work`, such as [`Workflow::result`](quorate_client::Workflow::result). Meanwhile,
    /// whenever no worker holds a message, the clock jumps to the end of the next sleep, timeout or
    /// backoff. Send a workflow run's signals before this call. Otherwise the clock jumps to the
    /// end of the run's wait, and the wait times out.
    ///
    /// # Panics
    /// If the cluster has no leader for 20 s.
    pub async fn skipping_time<T>(&self, work: impl Future<Output = T>) -> T {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let skipping =
            self.run(|nodes| async move { nodes.skipping_time(stopped).await.map(drop) });
        let work = async move {
            let _stop = stop;
            work.await
        };
        futures::future::join(skipping, work).await.1
    }

    /// Returns the name of the leader, and waits for one if necessary.
    ///
    /// # Panics
    /// If the cluster has no leader for 20 s.
    pub async fn leader(&self) -> String {
        Nodes::name(
            self.run(|nodes| async move { nodes.await_leader().await })
                .await,
        )
    }

    /// Kills the leader without warning, waits until another node leads, and restarts the killed
    /// node. In a single-node cluster the node is restarted at once. Returns the killed node's
    /// name.
    ///
    /// # Panics
    /// If the cluster has no leader for 20 s.
    pub async fn kill_leader(&self) -> String {
        Nodes::name(
            self.run(|nodes| async move { nodes.kill_leader().await })
                .await,
        )
    }

    /// Separates these nodes from the others until [`TestCluster::heal`], replacing any earlier
    /// network partition. Clients still reach all nodes.
    ///
    /// # Panics
    /// If there is no node with one of these names.
    pub fn partition(&self, nodes: &[&str]) {
        let isolated = nodes.iter().map(|name| {
            self.nodes
                .find(name)
                .unwrap_or_else(|error| panic!("{error}"))
        });
        self.nodes.partition(isolated.collect());
    }

    /// Ends a partition.
    pub fn heal(&self) {
        self.partition(&[]);
    }

    /// Ends every lease as if its time had run out. That counts as a failed attempt, so the message
    /// returns after its backoff. The clock moves by about 100 ms.
    ///
    /// # Panics
    /// If the cluster has no leader for 20 s.
    pub async fn expire_leases(&self) {
        self.run(|nodes| async move { nodes.expire_leases().await })
            .await;
    }

    /// Runs `work` on the nodes' runtime, because the test's own runtime may have paused time.
    async fn run<T: Send + 'static, F>(&self, work: impl FnOnce(Arc<Nodes>) -> F) -> T
    where
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let runtime = self.runtime.as_ref().expect("it runs until it is dropped");
        let done = runtime
            .spawn(work(Arc::clone(&self.nodes)))
            .await
            .expect("the test cluster panicked");
        done.unwrap_or_else(|error| panic!("{error}"))
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };
        let (ended, end) = std::sync::mpsc::sync_channel(1);
        let nodes = Arc::clone(&self.nodes);
        runtime.spawn(async move {
            nodes.stop().await;
            drop(nodes);
            let _ = ended.send(()); // the receiver may have timed out
        });
        let _ = end.recv_timeout(SHUTDOWN_TIMEOUT); // remaining tasks end with the runtime
        runtime.shutdown_background();
        self.nodes.delete_data();
    }
}
