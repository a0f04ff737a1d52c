//! Shared setup for scripted scenarios (drills), such as a restore or an upgrade: a simulated
//! three-node cluster under load, with helpers for operator actions.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use quorate_client::{Client, Error};
use quorate_machine::Versions;
use tokio::sync::Notify;

use super::orders::{self, OrderLedger};
use super::shards::{Invariants, Tenant};
use crate::disk::{Failure, Image, Loss};
use crate::faults::leader;
use crate::plan::Plan;
use crate::seed::Rng;
use crate::world::{Cause, ClientHost, DiskSpeed, Phase, World, WorldOptions};

/// The members of shard 0.
pub(super) const NODES: Range<usize> = 0..3;
/// The indexes of the two client hosts: one for the workload and one for the operator.
pub(super) const LOAD: usize = 0;
pub(super) const OPERATOR: usize = 1;
/// The timeout whenever a drill waits for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The Raft log's size limit. About twenty of the workload's orders fill it.
const LOG_BYTES: u64 = 128 << 10;

/// A result whose error is a human-readable description.
pub(super) type Outcome<T = ()> = Result<T, String>;

pub(super) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The nodes and settings of a drill's cluster.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    /// The number of nodes in addition to [`NODES`]. They stay down until the drill starts them.
    pub data_nodes: usize,
    /// The format version that the members of shard 0 begin with.
    pub format: u32,
    /// Whether the nodes have zones, and only [`NODES`] are members of shard 0.
    pub is_sharded: bool,
    /// Whether data nodes automatically replace lost members of shard 0.
    pub keeps_voters: bool,
}

impl Shape {
    pub const ONE_SHARD: Self = Self {
        data_nodes: 0,
        format: Versions::OWN.writes,
        is_sharded: false,
        keeps_voters: false,
    };
}

/// The cluster, workload and operator client of a drill.
pub(super) struct Stage {
    pub world: World,
    pub books: Rc<OrderLedger>,
    pub rng: Rng,
    /// The nodes that must stay down. All others are restarted automatically.
    pub kept_down: BTreeSet<usize>,
    /// How many power failures have occurred.
    pub power_failures: u64,
    /// The namespaces in data shards.
    pub tenants: Vec<Tenant>,
    pub invariants: Option<Invariants>,
    loads: Rc<Loads>,
}

type Load = Box<dyn Fn(Client) -> LocalBoxFuture<'static, ()>>;

/// Additional clients on the host [`LOAD`]. They share one host, because each extra host slows down
/// the simulation.
#[derive(Default)]
struct Loads {
    all: RefCell<Vec<Load>>,
    added: Notify,
}

impl Loads {
    async fn run(self: Rc<Self>, host: Rc<ClientHost>) {
        let mut started = 0;
        loop {
            for load in &self.all.borrow()[started..] {
                tokio::task::spawn_local(load(
                    host.connect_to_all(CALL_TIMEOUT).expect("valid settings"),
                ));
                started += 1;
            }
            self.added.notified().await;
        }
    }
}

impl Stage {
    pub fn new(seed: u64, snapshot_rate: u64, shape: Shape, dir: &Path) -> Outcome<Self> {
        let plan = Plan::of_kinds(seed, NODES.len(), &[], Duration::ZERO);
        let world = World::new(&WorldOptions {
            raft: quorate_raft::Settings {
                log_bytes_max: LOG_BYTES,
                snapshot_bytes_per_second: snapshot_rate,
                ..Default::default()
            },
            latency: (ms(1), ms(3)),
            disk: DiskSpeed {
                latency: (ms(1), ms(3)),
            },
            // Disable automatic rejoining. A node that finds damage would otherwise set its data
            // aside and rejoin, which would hide the damage.
            rejoin: false,
            nodes_move: true,
            program: Versions::OWN,
            nodes: NODES.len() + shape.data_nodes,
            voters_max: shape.is_sharded.then_some(NODES.len()),
            keeps_voters: shape.keeps_voters,
            ..plan.world_options(dir, 2)
        });
        let first = Versions {
            reads_to: shape.format,
            writes: shape.format,
            ..Versions::OWN
        };
        world.nodes[NODES]
            .iter()
            .for_each(|node| node.install(first));
        let (books, power_failures, tenants, loads) = Default::default();
        let kept_down = (NODES.end..world.nodes.len()).collect();
        let rng = Rng::new(seed, "drill");
        let invariants = shape.is_sharded.then(Invariants::default);
        let mut stage = Self {
            world,
            books,
            rng,
            kept_down,
            power_failures,
            tenants,
            invariants,
            loads,
        };
        stage.operator_call("create the queues", orders::create_queues)?;
        let books = Rc::clone(&stage.books);
        let loads = Rc::clone(&stage.loads);
        let host = Rc::clone(&stage.world.clients[LOAD]);
        stage.assign(LOAD, move |client| {
            let others = Rc::clone(&loads).run(Rc::clone(&host));
            futures::future::join(Rc::clone(&books).work(client), others).map(drop)
        });
        stage.work(10)?;
        Ok(stage)
    }

    /// Starts another client beside the order workload.
    pub fn add_load<F: Future<Output = ()> + 'static>(&self, work: impl Fn(Client) -> F + 'static) {
        self.loads
            .all
            .borrow_mut()
            .push(Box::new(move |client| Box::pin(work(client))));
        self.loads.added.notify_one();
    }

    pub fn assign<F: Future<Output = ()> + 'static>(
        &mut self,
        host: usize,
        work: impl Fn(Client) -> F + 'static,
    ) {
        let here = Rc::clone(&self.world.clients[host]);
        self.world.clients[host]
            .assign(move || work(here.connect_to_all(CALL_TIMEOUT).expect("valid settings")));
        self.world.start_client(host);
    }

    fn step(&mut self) -> Outcome {
        for node in 0..self.world.nodes.len() {
            let host = &self.world.nodes[node];
            match host.phase() {
                // Any exit is a failure, unless the node is a data node that the drill removed. The
                // drill clears such a node's disk.
                Phase::Ended(ended) if ended.cause != Cause::Removed || NODES.contains(&node) => {
                    return Err(format!("{} exited: {}", host.name(), ended.says));
                }
                Phase::Down | Phase::Ended(_)
                    if !self.kept_down.contains(&node) && self.rng.percent(1) =>
                {
                    self.world.start(node)
                }
                _ => {}
            }
        }
        let armed: Vec<_> = self
            .world
            .nodes
            .iter()
            .filter(|host| host.is_up())
            .map(|host| host.medium())
            .collect();
        self.world.step()?;
        let has_failed = |loss: &Loss| *loss != Loss::Nothing;
        self.power_failures += armed
            .iter()
            .filter_map(|disk| disk.borrow().power_loss())
            .filter(has_failed)
            .count() as u64;
        self.invariants
            .iter_mut()
            .try_for_each(|invariants| invariants.check_if_due(&self.world))?;
        let of_tenant = |it: &Tenant| {
            it.books
                .broken
                .take()
                .map(|what| format!("in {}: {what}", it.name))
        };
        self.books
            .broken
            .take()
            .or_else(|| self.tenants.iter().find_map(of_tenant))
            .map_or(Ok(()), Err)
    }

    pub fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> Outcome {
        let end = self.world.elapsed() + WAIT_TIMEOUT;
        while !condition(self) {
            self.step()?;
            if self.world.elapsed() > end {
                let phases: Vec<Phase> = self.world.nodes.iter().map(|node| node.phase()).collect();
                return Err(format!(
                    "timed out on \"{what}\" at {end:?}; node phases: {phases:?}"
                ));
            }
        }
        Ok(())
    }

    pub fn wait(&mut self, time: Duration) -> Outcome {
        let end = self.world.elapsed() + time;
        self.until("a fixed delay", |stage| stage.world.elapsed() >= end)
    }

    /// Waits until the workload has processed `orders` more orders.
    pub fn work(&mut self, orders: u64) -> Outcome {
        let goal = self.books.published.get() + orders;
        self.until("more orders are settled", |stage| {
            stage.books.settled.get() >= goal
        })
    }

    /// Retries an operator call until it succeeds.
    pub fn operator_call<T: 'static, F>(
        &mut self,
        what: &str,
        call: impl Fn(Client) -> F + Clone + 'static,
    ) -> Outcome<T>
    where
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let last = Rc::new(RefCell::new(None));
        let answer = Rc::clone(&last);
        self.assign(OPERATOR, move |client| {
            let call = call.clone();
            let answer = Rc::clone(&answer);
            async move {
                while !matches!(*answer.borrow(), Some(Ok(_))) {
                    let outcome = call(client.clone()).await;
                    *answer.borrow_mut() = Some(outcome);
                    tokio::time::sleep(ms(100)).await;
                }
            }
        });
        let waited = self.until(what, |_| matches!(*last.borrow(), Some(Ok(_))));
        self.world.kill_client(OPERATOR);
        match (waited, last.take()) {
            (Ok(()), Some(Ok(answer))) => Ok(answer),
            (waited, last) => Err(format!(
                "{}; last error: {:?}",
                waited.err().unwrap_or_default(),
                last.and_then(Result::err)
            )),
        }
    }

    /// Retries an operator call that takes a node's name.
    pub fn operator_call_for<T: 'static, F>(
        &mut self,
        node: usize,
        what: &str,
        call: impl Fn(Client, String) -> F + Clone + 'static,
    ) -> Outcome<T>
    where
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let name = self.world.nodes[node].name();
        self.operator_call(what, move |client| call(client, name.clone()))
    }

    pub fn leader(&mut self) -> Outcome<usize> {
        self.until("a leader", |stage| leader(&stage.world).is_some())?;
        Ok(leader(&self.world).expect("the wait above found a leader"))
    }

    pub fn any_node(&mut self) -> usize {
        self.rng.below(NODES.len() as u64) as usize
    }

    /// Schedules a power failure at one of the node's next `ops` disk operations.
    pub fn fail_power_within(&mut self, node: usize, ops: u64) {
        let disk = self.world.nodes[node].medium();
        let op = disk.borrow().ops() + self.rng.below(ops);
        let (after, loss) = [
            (false, Loss::Torn),
            (false, Loss::Unsynced),
            (true, Loss::Unsynced),
        ][self.rng.below(3) as usize];
        disk.borrow_mut().trouble.failure = Some(Failure { op, after, loss });
    }

    /// Stops a node gracefully, and schedules a power failure that may interrupt the shutdown. The
    /// node restarts soon afterwards.
    pub fn stop(&mut self, node: usize) -> Outcome {
        self.fail_power_within(node, 20);
        self.world.nodes[node].ask_to_stop();
        self.until("a node stops", |stage| !stage.world.nodes[node].is_up())
    }

    pub fn lose_disk(&mut self, node: usize) {
        self.world.crash(node, Loss::Unsynced);
        self.world.nodes[node].with_image(|image| *image = Image::default());
    }

    /// The running nodes that have a replica of shard 0.
    pub fn members(&self) -> Vec<usize> {
        let nodes = &self.world.nodes;
        Vec::from_iter((0..nodes.len()).filter(|node| nodes[*node].shard().is_some()))
    }

    /// Whether all members of shard 0 are running, and each has a committed membership that lists
    /// exactly these nodes, all as voters.
    pub fn are_all_voters_up(&self) -> bool {
        let shards: Vec<_> = self
            .world
            .nodes
            .iter()
            .filter_map(|node| node.shard())
            .collect();
        shards.len() == NODES.len()
            && shards.iter().all(|shard| {
                let membership = shard.replica.membership();
                let all_vote = shards
                    .iter()
                    .all(|other| membership.is_voter(other.replica.node_id()));
                all_vote && membership.committed && membership.members.len() == NODES.len()
            })
    }

    /// Waits until all members are voters, the workload progresses, and no node lags.
    pub fn heal(&mut self) -> Outcome {
        self.world
            .nodes
            .iter()
            .for_each(|node| node.medium().borrow_mut().trouble.failure = None);
        self.until("three voters", Self::are_all_voters_up)?;
        self.work(3)?;
        self.until("all nodes have the same state", |stage| {
            let digest = |node: usize| {
                stage.world.nodes[node]
                    .shard()?
                    .replica
                    .status()
                    .ok()
                    .map(|s| s.digest)
            };
            let digests = Vec::from_iter(stage.members().into_iter().map(digest));
            digests.len() == NODES.len()
                && digests.iter().all(|it| it.is_some() && *it == digests[0])
        })
    }

    /// Scrubs each node in turn, makes it the leader, and checks the order workload's data through
    /// it.
    pub fn audit(&mut self) -> Outcome {
        self.heal()?;
        self.books.is_closed.set(true);
        for node in self.members() {
            self.operator_call_for(
                node,
                "scrub and transfer leadership",
                async |client, name| {
                    client.cluster().scrub(&name, None).await?;
                    client.cluster().transfer_leader(Some(&name)).await
                },
            )?;
            let books = Rc::clone(&self.books);
            self.operator_call("verify the order counts", move |client| {
                let books = Rc::clone(&books);
                async move {
                    books
                        .balance(client)
                        .await?
                        .ok_or(Error::Closed("some orders are not settled"))
                }
            })?;
        }
        self.books.is_closed.set(false);
        Ok(())
    }
}
