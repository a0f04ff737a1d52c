//! The workload: simulated clients that exercise every API operation and record the results.
//!
//! `plan.rs` configures the clients, `actors/` implements their behaviour, and `operations/` wraps
//! each call. Each simulated process runs several clients, and occasionally crashes and restarts.
//! `outbox.rs` holds the producer state that survives a crash. `site.rs` assigns the clients to
//! namespaces and partitions. `flows/` runs chains of transactions, and `runs/` durable workflows.

mod actors;
mod body;
mod context;
pub(crate) mod flows;
mod operations;
mod outbox;
mod peekable_random;
mod plan;
mod profile;
pub(crate) mod runs;
mod settle;
mod site;
mod stats;
pub mod trial;

pub(crate) use actors::{COPIED, COPIES};
pub(crate) use plan::WorkloadPlan;
pub(crate) use stats::WorkloadStats;

use std::future::Future;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures::future::join_all;

use context::{Cx, WorkloadState};
use peekable_random::PeekableRandom;
use plan::HostPlan;
use site::Site;

use crate::history::{History, Who};
use crate::seed::Rng;
use crate::world::{ClientHost, GUEST, ROOT, Seeded, World};

/// How long actors get to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The call timeout of the client that drains the queues.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Working,
    /// The actors were asked to stop at this time.
    Stopping(Duration),
    Draining,
}

/// A client process.
struct Host {
    plan: HostPlan,
    rng: Rng,
    up: bool,
    /// When the process is next killed or restarted.
    next: Option<Duration>,
}

impl Host {
    fn random_time_after(&mut self, now: Duration, bounds_ms: (u64, u64)) -> Duration {
        now + Duration::from_millis(self.rng.between(bounds_ms.0, bounds_ms.1))
    }
}

/// Runs the client processes and their actors.
pub(crate) struct Workload {
    shared: Rc<WorkloadState>,
    hosts: Vec<Host>,
    phase: Phase,
}

impl Workload {
    /// How many client hosts the simulation needs: those in the plan, plus one for the operator and
    /// the final drain.
    pub(crate) fn client_host_count(plan: &WorkloadPlan) -> usize {
        plan.hosts.len() + 1
    }

    /// Creates the workload without starting its clients.
    pub(crate) fn new(plan: WorkloadPlan, history: &Rc<History>) -> Self {
        let mut rng = Rng::new(plan.seed, "client processes");
        let shared = WorkloadState::new(plan, history);
        let host = |plan: &HostPlan| Host {
            plan: plan.clone(),
            rng: rng.fork(),
            up: false,
            next: None,
        };
        let hosts = shared.plan.hosts.iter().map(host).collect();
        Workload {
            shared,
            hosts,
            phase: Phase::Working,
        }
    }

    /// Starts the clients.
    pub(crate) fn start(&mut self, world: &mut World) {
        for id in 0..self.hosts.len() {
            let host = &mut self.hosts[id];
            host.next = host
                .plan
                .lives_ms
                .map(|bounds| host.random_time_after(world.elapsed(), bounds));
            self.launch(world, id);
        }
    }

    /// Stops killing client processes, so that all of them run from now on.
    pub(crate) fn stop_killing(&mut self, world: &mut World) {
        for id in 0..self.hosts.len() {
            self.hosts[id].next = None;
            if !self.hosts[id].up {
                self.launch(world, id);
            }
        }
    }

    /// The record of the workflows' work items and their outcomes.
    pub(crate) fn book(&self) -> flows::Book {
        self.shared.book.clone()
    }

    /// Kills and restarts client processes. After [`Workload::quiesce`], it advances the workload's
    /// shutdown instead. Call it once per tick.
    pub(crate) fn step(&mut self, world: &mut World) {
        match self.phase {
            Phase::Working => {
                for id in 0..self.hosts.len() {
                    self.kill_or_start(world, id);
                }
            }
            Phase::Stopping(since) => {
                let ended = (0..self.hosts.len()).all(|id| self.shared.has_ended(id));
                if ended || world.elapsed() > since + STOP_TIMEOUT {
                    self.start_draining(world);
                }
            }
            Phase::Draining => {}
        }
    }

    /// Stops the workload: producers wait for their receipts, other actors exit, and the remaining
    /// messages are then acknowledged. Call it once the cluster is healed; [`Workload::step`] does
    /// the rest.
    pub(crate) fn quiesce(&mut self, world: &mut World) {
        if self.phase != Phase::Working {
            return;
        }
        self.shared.history.note("the clients are stopping");
        self.shared.stop();
        self.phase = Phase::Stopping(world.elapsed());
        self.stop_killing(world);
    }

    /// Whether all actors have ended and every queue was seen empty.
    pub(crate) fn is_drained(&self) -> bool {
        self.shared.is_drained()
    }

    /// Statistics of the calls so far.
    pub(crate) fn stats(&self) -> WorkloadStats {
        self.shared
            .history
            .look(|events| WorkloadStats::of(events, self.shared.hung_call_count()))
    }

    fn kill_or_start(&mut self, world: &mut World, id: usize) {
        let now = world.elapsed();
        let host = &mut self.hosts[id];
        if host.next.is_none_or(|next| now < next) {
            return;
        }
        if host.up {
            let back = host.random_time_after(now, host.plan.down_ms);
            self.shared
                .history
                .note(format!("{} is killed", world.clients[id].name()));
            if back > now {
                host.up = false;
                host.next = Some(back);
                world.kill_client(id);
                return;
            }
        }
        host.next = host
            .plan
            .lives_ms
            .map(|bounds| host.random_time_after(now, bounds));
        self.launch(world, id);
    }

    /// Starts a client's process, and drops any earlier one.
    fn launch(&mut self, world: &mut World, id: usize) {
        self.hosts[id].up = true;
        self.shared.set_ended(id, false);
        let host = Rc::downgrade(&world.clients[id]);
        let shared = Rc::clone(&self.shared);
        world.clients[id].assign(move || run_client_process(&host, Rc::clone(&shared), id));
        world.start_client(id);
    }

    fn start_draining(&mut self, world: &mut World) {
        self.phase = Phase::Draining;
        for id in 0..self.hosts.len() {
            if !self.shared.has_ended(id) {
                self.shared.history.note(format!(
                    "{} did not stop and is killed",
                    world.clients[id].name()
                ));
                self.shared.record_hung_call();
            }
            self.hosts[id].up = false;
            world.kill_client(id);
        }
        self.shared.history.note("draining the remaining messages");
        let id = self.hosts.len();
        let host = Rc::downgrade(&world.clients[id]);
        let shared = Rc::clone(&self.shared);
        world.clients[id].assign(move || {
            actors::drain::run(new_cx(
                &upgrade_host(&host),
                Rc::clone(&shared),
                id,
                0,
                DRAIN_TIMEOUT,
                None,
            ))
        });
        world.start_client(id);
    }
}

/// Upgrades the weak reference to a client host. The upgrade cannot fail, because the caller is
/// running on that host.
fn upgrade_host(host: &Weak<ClientHost>) -> Rc<ClientHost> {
    host.upgrade().expect("a host outlives its work")
}

/// Runs all actors of one client process.
fn run_client_process(
    host: &Weak<ClientHost>,
    shared: Rc<WorkloadState>,
    id: usize,
) -> impl Future<Output = ()> + use<> {
    let host = upgrade_host(host);
    let life = host.start_count();
    let mut lives = Vec::new();
    for (n, plan) in shared
        .plan
        .actors
        .iter()
        .enumerate()
        .filter(|(_, plan)| plan.host == id)
    {
        let site = shared.plan.site_of_actor(n);
        let mut cx = new_cx(
            &host,
            Rc::clone(&shared),
            id,
            lives.len() as u32,
            plan.timeout,
            plan.quiet,
        )
        .at(site);
        if matches!(plan.role, plan::Role::Users(_)) {
            let guest = host.connect_with(plan.timeout, Seeded::new(host.rng()), GUEST);
            cx.guest = Some(site.client(guest.expect("the node addresses are valid")));
        }
        let rng = Rng::new(shared.plan.seed, &format!("actor {n}, life {life}"));
        lives.push(actors::run_actor(
            cx,
            plan.role.clone(),
            Rc::clone(&shared.outboxes[n]),
            rng,
        ));
    }
    async move {
        join_all(lives).await;
        shared.set_ended(id, true);
    }
}

fn new_cx(
    host: &ClientHost,
    shared: Rc<WorkloadState>,
    client: usize,
    actor: u32,
    timeout: Duration,
    quiet: Option<plan::Quiet>,
) -> Cx {
    let random = PeekableRandom::new(host.rng());
    let connected = host
        .connect_with(timeout, random.clone(), ROOT)
        .expect("the node addresses are valid");
    Cx {
        who: Who {
            client,
            life: host.start_count(),
            actor,
        },
        shared,
        site: Site::whole("default"),
        client: connected.clone(),
        root: connected,
        guest: None,
        random,
        quiet,
    }
}
