//! The nodes of a temporary cluster, and the faults that a test can cause in them.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use quorate_machine::command::{Op, OpenProducer, Outcome, Settle, SettleRange, Tick};
use quorate_machine::effect::Lease;
use quorate_machine::limits::{LEASE_MS_MIN, PRODUCER_TTL_MS_MAX};
use quorate_machine::read;
use quorate_node::clock::Clock as _;
use quorate_node::shards::{FIRST, Shard};
use quorate_node::{Components, Config, Node, StartError, config};
use quorate_storage::Error::InUse;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::clock::SkippableClock;
use crate::network::{Network, Service};
use crate::producers::Producers;

/// The address space mapped for each state file. It also limits how much a test can store. With the
/// server's default size, a process with many clusters would run out of address space.
const MAP_BYTES_MAX: u64 = 8 << 30;
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// The cluster counts as formed once it has this many voters. In a smaller cluster, all nodes must
/// be voters.
const VOTERS_MIN: usize = 3;
/// The most times that one clock advance stops to publish due schedules. After this many stops, the
/// clock jumps the remaining time at once. This bounds the real time that an advance takes.
const SCHEDULE_STOPS_MAX: usize = 5000;
const POLL: Duration = Duration::from_millis(10);

/// The nodes `n1`, `n2` and so on, on the caller's runtime. Their indexes start at 0.
pub struct Nodes {
    configs: Vec<Config>,
    parts: Components,
    clock: Arc<SkippableClock>,
    network: Arc<Network>,
    producers: Producers,
    running: Mutex<Vec<Option<Node>>>,
    data: TempDir,
}

impl Nodes {
    /// Starts the nodes with these components, except for clock and transport, and waits for a
    /// leader. Their data is in a new directory below `parent`.
    pub async fn start(count: usize, parts: Components, parent: PathBuf) -> io::Result<Self> {
        let data = tempfile::Builder::new()
            .prefix("quorate-test-")
            .tempdir_in(parent)?;
        let network = Arc::<Network>::default();
        let clock = Arc::<SkippableClock>::default();
        let mut configs = Vec::new();
        for node in 0..count {
            let mut config = Config::new(Self::name(node), data.path().join(Self::name(node)));
            config.client_addr = network.bind(node, Service::Clients).await?;
            config.peer_addr = network.bind(node, Service::Peers).await?;
            config.http_addr = network.bind(node, Service::Http).await?;
            config.map_bytes_max = MAP_BYTES_MAX;
            config.disk_reserve_bytes = config::DISK_RESERVE_BYTES_MIN;
            configs.push(config);
        }
        let bootstrap: Vec<_> = configs
            .iter()
            .map(|c| (c.name.clone(), c.peer_addr.clone()))
            .collect();
        configs
            .iter_mut()
            .for_each(|config| config.bootstrap.clone_from(&bootstrap));
        // On a storage failure, print the error instead of aborting the test's process. Only the
        // calls that need the failed store then fail.
        let on_fatal = Arc::new(|error: &_| eprintln!("test cluster storage failed: {error}"));
        let producers = Producers::default();
        let interceptor = parts
            .interceptor
            .clone()
            .or_else(|| Some(Arc::new(producers.clone())));
        let parts = Components {
            clock: clock.clone(),
            on_fatal,
            interceptor,
            ..parts
        };
        let running = Mutex::new((0..count).map(|_| None).collect());
        let nodes = Self {
            configs,
            parts,
            clock,
            network,
            producers,
            running,
            data,
        };
        futures::future::try_join_all((0..count).map(|node| nodes.launch(node))).await?;
        retry_until_some(|| std::future::ready(nodes.has_formed().then_some(()))).await?;
        Ok(nodes)
    }

    /// Whether there is a leader, and every node knows enough of the membership to elect a new
    /// leader.
    fn has_formed(&self) -> bool {
        let is_voter = |node: &Node| {
            let shard = node.shard();
            let membership = node.shard().replica.membership();
            shard.leadership.borrow().leader.is_some()
                && membership.committed
                && membership
                    .voters
                    .iter()
                    .all(|voters| voters.len() >= self.configs.len().min(VOTERS_MIN))
                && shard.state().applied().last.is_some()
        };
        self.leader().is_some() && self.running.lock().iter().flatten().all(is_voter)
    }

    /// The name of a node.
    pub fn name(node: usize) -> String {
        format!("n{}", node + 1)
    }

    /// The index of a node.
    pub fn find(&self, name: &str) -> io::Result<usize> {
        let found = self.configs.iter().position(|it| it.name == name);
        let count = self.configs.len();
        found.ok_or_else(|| {
            io::Error::other(format!(
                "there is no node {name:?}; the nodes are n1 to n{count}"
            ))
        })
    }

    /// The nodes' client URLs.
    pub fn endpoints(&self) -> Vec<String> {
        self.configs
            .iter()
            .map(|config| format!("http://{}", config.client_addr))
            .collect()
    }

    /// The URL of the HTTP API, which any running node may serve.
    pub fn http_url(&self) -> String {
        format!("http://{}", self.configs[0].http_addr)
    }

    /// The cluster's time, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    async fn launch(&self, node: usize) -> io::Result<()> {
        let parts = Components {
            transport: self.network.transport(node),
            ..self.parts.clone()
        };
        let deadline = Instant::now() + UNLOCK_TIMEOUT;
        let started = loop {
            match Node::start(self.configs[node].clone(), parts.clone()).await {
                // A task of the killed node may still hold its directory.
                Err(StartError::Storage(InUse { .. })) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL).await;
                }
                started => break started.map_err(io::Error::other)?,
            }
        };
        self.running.lock()[node] = Some(started);
        Ok(())
    }

    /// The replicas that lead their shards and reach a majority of the nodes, each with its node.
    pub fn leaders(&self) -> Vec<(usize, Shard)> {
        let running = self.running.lock();
        let count = self.configs.len();
        let has_quorum = |node| {
            !self.network.is_down(node)
                && 2 * self.network.reachable_node_count(node, count) > count
        };
        let with_quorum = running
            .iter()
            .enumerate()
            .filter(|(node, _)| has_quorum(*node));
        let replicas = with_quorum.flat_map(|(node, running)| {
            running
                .iter()
                .flat_map(|it| it.service().directory().replicas())
                .map(move |shard| (node, shard))
        });
        replicas.filter(|(_, shard)| shard.leads()).collect()
    }

    /// The node that leads shard 0.
    pub fn leader(&self) -> Option<usize> {
        self.leaders()
            .into_iter()
            .find(|(_, shard)| shard.id() == FIRST)
            .map(|(node, _)| node)
    }

    /// Waits until a node leads shard 0.
    pub async fn await_leader(&self) -> io::Result<usize> {
        retry_until_some(|| std::future::ready(self.leader())).await
    }

    /// Simulates a crash by cutting all the node's connections. Its tasks keep running until it is
    /// restarted.
    pub fn kill(&self, node: usize) {
        self.network.disconnect(node);
    }

    /// Starts a killed node again on its data directory.
    pub async fn restart(&self, node: usize) -> io::Result<()> {
        let killed = self.running.lock()[node].take();
        if let Some(killed) = killed {
            killed.shutdown().await;
        }
        self.launch(node).await
    }

    /// Kills the leader, waits for a new leader if the remaining nodes can elect one, and restarts
    /// the killed node. Returns the killed node.
    pub async fn kill_leader(&self) -> io::Result<usize> {
        let node = self.await_leader().await?;
        let count = self.configs.len();
        self.kill(node);
        if 2 * self.network.reachable_node_count(node, count) > count {
            self.await_leader().await?;
        }
        self.restart(node).await?;
        self.await_leader().await.map(|_| node)
    }

    /// Separates these nodes from the others. An empty set heals the network.
    pub fn partition(&self, isolated: BTreeSet<usize>) {
        self.network.partition(isolated);
    }

    /// Resets the connections to the gRPC ports, and with `http` also those to the HTTP ports.
    pub fn reset_clients(&self, http: bool) {
        self.network.reset(Service::Clients);
        if http {
            self.network.reset(Service::Http);
        }
    }

    /// Moves the clock forward, and waits until every shard has applied the new time. The clock
    /// pauses whenever a schedule is due, so that each occurrence is published.
    pub async fn advance(&self, by: Duration) -> io::Result<()> {
        let mut left = by;
        for _ in 0..SCHEDULE_STOPS_MAX {
            let Some(step) = self.run_schedules().await?.filter(|step| *step < left) else {
                break;
            };
            self.skip(step).await?;
            left -= step;
        }
        self.skip(left).await?;
        self.run_schedules().await.map(drop)
    }

    /// Publishes the due schedules in all shards. Returns the time until the next one is due.
    async fn run_schedules(&self) -> io::Result<Option<Duration>> {
        let waits = &Mutex::new(Vec::new());
        self.on_each_shard(|shard| async move {
            let node = self
                .leaders()
                .into_iter()
                .find(|(_, it)| it.id() == shard.id())?
                .0;
            let service = self.running.lock()[node].as_ref()?.service().clone();
            // Wait for a linearizable read, because the leader may not have applied every committed
            // schedule yet.
            shard.read(|_| ()).await.ok()?;
            let next_ms = service.run_schedules(shard.id()).await.ok()?;
            waits
                .lock()
                .extend(next_ms.map(|at| at.saturating_sub(shard.time.now_ms())));
            Some(())
        })
        .await?;
        Ok(waits
            .lock()
            .iter()
            .min()
            .map(|ms| Duration::from_millis(*ms)))
    }

    async fn skip(&self, by: Duration) -> io::Result<()> {
        let producers = self.producers.at_risk_of_expiry(by);
        let mut left = by;
        // Advance in steps, so that producer sessions do not expire. Before each step, the sessions
        // are renewed with the maximum TTL, which outlasts the step. Their own TTLs are restored
        // after the last step.
        let step_max = if producers.is_empty() {
            by
        } else {
            Duration::from_millis(PRODUCER_TTL_MS_MAX / 2)
        };
        loop {
            let longest = producers.iter().map(|it| OpenProducer {
                ttl_ms: PRODUCER_TTL_MS_MAX,
                ..it.clone()
            });
            self.propose_everywhere(&Vec::from_iter(longest.map(Op::from)))
                .await?;
            self.clock.skip(left.min(step_max));
            left = left.saturating_sub(step_max);
            self.propose_everywhere(&[Tick {}.into()]).await?;
            if left.is_zero() {
                return self
                    .propose_everywhere(&Vec::from_iter(producers.into_iter().map(Op::from)))
                    .await;
            }
        }
    }

    /// Proposes the commands to every shard. A shard rejects commands for namespaces that it does
    /// not store, so each takes effect only where it belongs.
    async fn propose_everywhere(&self, ops: &[Op]) -> io::Result<()> {
        self.on_each_shard(|shard| async move {
            let answers =
                futures::future::join_all(ops.iter().map(|op| propose(&shard, op.clone()))).await;
            answers.into_iter().collect()
        })
        .await
    }

    /// Ends all leases as if their time had run out. Moves the clock by the shortest possible
    /// lease.
    pub async fn expire_leases(&self) -> io::Result<()> {
        self.on_each_shard(|shard| self.expire_leases_in_shard(shard))
            .await
    }

    async fn expire_leases_in_shard(&self, shard: Shard) -> Option<()> {
        let (mut left, _) = shard.read(|state| leases(state)).await.ok()?;
        // Repeat, because a worker can extend its lease again before the expiry is applied.
        while !left.is_empty() {
            for (
                consumer,
                Lease {
                    first_position,
                    count,
                    first_token,
                    ..
                },
            ) in left.iter().copied()
            {
                let outcome = Outcome::Extend.into();
                let delay_ms = LEASE_MS_MIN;
                let range = SettleRange {
                    first_position,
                    count,
                    first_token,
                    outcome,
                    delay_ms,
                    reason: 0,
                };
                propose(
                    &shard,
                    Settle {
                        consumer,
                        ranges: vec![range],
                        reasons: Vec::new(),
                    }
                    .into(),
                )
                .await?;
            }
            self.clock.skip(Duration::from_millis(LEASE_MS_MIN));
            propose(&shard, Op::Tick(Tick {})).await?;
            let tokens = |it: &Lease| it.first_token..it.first_token + u64::from(it.count);
            let is_old = |(consumer, lease): &(u64, Lease)| {
                left.iter()
                    .any(|(own, old)| own == consumer && tokens(old).contains(&lease.first_token))
            };
            left = leases(&shard.state().read())
                .into_iter()
                .filter(is_old)
                .collect();
        }
        Some(())
    }

    /// Repeats the work on each shard's leader until it succeeds.
    async fn on_each_shard<F: Future<Output = Option<()>>>(
        &self,
        work: impl Fn(Shard) -> F,
    ) -> io::Result<()> {
        let replicas = |node: &Node| node.service().directory().replicas();
        let all: BTreeSet<_> = self
            .running
            .lock()
            .iter()
            .flatten()
            .flat_map(replicas)
            .map(|it| it.id())
            .collect();
        for id in all {
            let leader = || {
                self.leaders()
                    .into_iter()
                    .find(|(_, it)| it.id() == id)
                    .map(|(_, shard)| work(shard))
            };
            retry_until_some(|| OptionFuture::from(leader()).map(Option::flatten)).await?;
        }
        Ok(())
    }

    /// Deletes the nodes' data now instead of on drop, because a task that is still ending may keep
    /// `self` alive.
    pub(crate) fn delete_data(&self) {
        drop(std::fs::remove_dir_all(self.data.path()));
    }

    /// Stops the nodes. Dropping `Nodes` deletes their data.
    pub async fn stop(&self) {
        (0..self.configs.len()).for_each(|node| self.kill(node));
        let running: Vec<Node> = self
            .running
            .lock()
            .iter_mut()
            .filter_map(Option::take)
            .collect();
        futures::future::join_all(running.into_iter().map(Node::shutdown)).await;
    }
}

/// Every lease, with its consumer.
pub(crate) fn leases(state: &impl quorate_machine::store::Read) -> Vec<(u64, Lease)> {
    let consumers = read::consumers(state)
        .unwrap_or_default()
        .into_iter()
        .map(|it| it.consumer);
    let held = |consumer| read::held(state, consumer).unwrap_or_default().leases;
    consumers
        .flat_map(|consumer| {
            held(consumer)
                .into_iter()
                .map(move |lease| (consumer, lease))
        })
        .collect()
}

/// Proposes a command. Returns `None` if the outcome is unknown.
async fn propose(shard: &Shard, op: Op) -> Option<()> {
    shard.proposer.propose(op).await.ok().map(drop)
}

async fn retry_until_some<T, F: Future<Output = Option<T>>>(
    attempt: impl Fn() -> F,
) -> io::Result<T> {
    let trying = async {
        loop {
            match attempt().await {
                Some(done) => return done,
                None => tokio::time::sleep(POLL).await,
            }
        }
    };
    tokio::time::timeout(LEADER_TIMEOUT, trying).await.map_err(|_| {
        io::Error::other(
            "the test cluster had no leader for 20 s; a majority of its nodes must reach each other",
        )
    })
}
