//! Injects network, disk, clock and process faults, on a schedule generated from the simulation's
//! seed.
//!
//! Like a process supervisor, this module also restarts a stopped node once no fault keeps that
//! node down. Only nodes with damaged disks may fail to come back.
//!
//! No fault corrupts LMDB's B-tree structure, because that would crash the simulator. No fault
//! forces a log purge either, because small log size limits already cause frequent purges.

mod clock;
mod disk;
pub mod disk_faults;
pub mod divergence;
mod network;
mod operate;
mod outages;
mod process;
mod raft;
pub mod reuse;
pub mod smoke;
pub mod spared;
pub mod unanswered;

// Earlier releases exported these modules as `ill` and `astray`. Those names must keep working.
#[doc(hidden)]
pub use {disk_faults as ill, divergence as astray};

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use operate::{Request, majority_of};
pub(crate) use outages::Outages;

use crate::history::History;
use crate::plan::{Action, Fault, Kind, Plan, Scheduled, Target};
use crate::seed::Rng;
use crate::violation::Violation;
use crate::world::{DiskSpeed, Phase, World};

/// The context in which a fault runs.
pub(crate) struct FaultContext<'a> {
    pub(crate) world: &'a mut World,
    pub(crate) ledger: &'a mut Outages,
    /// Pending requests for the operator.
    pub(crate) requests: &'a mut Vec<Request>,
    /// The fault's own random number generator.
    pub(crate) rng: &'a mut Rng,
    /// The fault's number in the plan.
    pub(crate) number: usize,
    /// The plan, which holds the normal settings to restore.
    pub(crate) plan: &'a Plan,
}

impl FaultContext<'_> {
    /// Picks a random shard.
    fn any_shard(&mut self) -> u32 {
        if self.plan.layout.is_sharded() {
            *self.rng.pick(&self.world.shard_ids())
        } else {
            0
        }
    }

    /// Picks the node that `whom` refers to. Leader and follower are relative to a random shard.
    fn pick_node(&mut self, whom: Target) -> usize {
        let nodes = self.world.nodes.len();
        let shard = self.any_shard();
        let leader = self.world.leader_of(shard);
        match (whom, leader) {
            (Target::Node(node), _) => node,
            (Target::Leader, Some(leader)) => leader,
            (Target::Follower, Some(leader)) if nodes > 1 => {
                let others: Vec<usize> = (0..nodes).filter(|node| *node != leader).collect();
                *self.rng.pick(&others)
            }
            _ => self.rng.below(nodes as u64) as usize,
        }
    }

    fn elapsed(&self) -> Duration {
        self.world.elapsed()
    }

    fn normal_speed(&self) -> DiskSpeed {
        self.plan.disk
    }
}

/// Whether the cluster has applied its initial membership.
fn has_formed(world: &World) -> bool {
    world
        .nodes
        .iter()
        .filter_map(|node| node.shard())
        .any(|shard| shard.state().applied().last.is_some())
}

/// Which node leads shard 0.
pub(crate) fn leader(world: &World) -> Option<usize> {
    world.leader_of(0)
}

/// The behaviour of an injected fault.
pub(crate) trait Injector {
    /// Starts the fault. Returns a description for the history.
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String;

    /// Called once per tick while the fault lasts.
    fn tick(&mut self, _site: &mut FaultContext<'_>) {}

    /// Ends the fault and undoes its effects.
    fn end(&mut self, site: &mut FaultContext<'_>);
}

fn create_injector(fault: &Fault) -> Box<dyn Injector> {
    match fault.clone() {
        Fault::Loss { per_million } => Box::new(network::Loss::new(per_million)),
        Fault::Slow { whom, latency } => Box::new(network::Slow::new(whom, latency)),
        Fault::Spread { greatest } => Box::new(network::Spread::new(greatest)),
        Fault::Partition(shape) => Box::new(network::Partition::new(shape)),
        Fault::Flap { shape, every } => Box::new(network::Flap::new(shape, every)),
        Fault::Hold(whom) => Box::new(network::Hold::new(whom)),
        Fault::Crash {
            whom,
            ops,
            after,
            loss,
        } => Box::new(process::Crash::new(whom, ops, after, loss)),
        Fault::CrashAll { ops_max, loss } => Box::new(process::CrashAll::new(ops_max, loss)),
        Fault::CrashAtStart {
            whom,
            ops_max,
            loss,
        } => Box::new(process::CrashAtStart::new(whom, ops_max, loss)),
        Fault::CrashInstalling {
            whom,
            away,
            ops_max,
            loss,
        } => Box::new(process::CrashInstalling::new(whom, away, ops_max, loss)),
        Fault::Rolling { apart } => Box::new(process::Rolling::new(apart)),
        Fault::Upgrade { apart } => Box::new(process::Rolling::upgrade(apart)),
        Fault::Pause(whom) => Box::new(process::Pause::new(whom)),
        Fault::Clock { node, what } => Box::new(clock::Clock::new(node, what)),
        Fault::HandOver { every } => Box::new(raft::HandOver::new(every)),
        Fault::Snapshots { every } => Box::new(raft::Snapshots::new(every)),
        Fault::FailSync(whom) => Box::new(disk::FailSync::new(whom)),
        Fault::Full(whom) => Box::new(disk::Full::new(whom)),
        Fault::SlowDisk { whom, latency } => Box::new(disk::SlowDisk::new(whom, latency)),
        Fault::AtRest {
            node,
            victim,
            damage,
            loss,
        } => Box::new(disk::AtRest::new(node, victim, damage, loss)),
        Fault::Rot { node, victim, bits } => Box::new(disk::Rot::new(node, victim, bits)),
        Fault::Lies {
            node,
            lost,
            misdirected,
        } => Box::new(disk::Lies::new(node, lost, misdirected)),
        Fault::LogStalls { whom, loss } => Box::new(disk::LogStalls::new(whom, loss)),
        Fault::Remove { whom, dead } => Box::new(process::Remove::new(whom, dead)),
        Fault::Depose { loss } => Box::new(process::Depose::new(loss)),
        Fault::Scarce { left } => Box::new(disk::Scarce::new(left)),
        Fault::Hang(whom) => Box::new(disk::Hang::new(whom)),
        Fault::Gone { node } => Box::new(disk::Gone::new(node)),
        Fault::LostDisk { node, behind, loss } => Box::new(disk::Lost::new(node, behind, loss)),
        Fault::PauseClient { nth } => Box::new(process::PauseClient::new(nth)),
        Fault::Move { whom, loss } => Box::new(process::Move::new(whom, loss)),
        Fault::Operate(Action::StopShard) => Box::<operate::StopShard>::default(),
        Fault::Operate(action) => Box::new(operate::Operate(action)),
    }
}

struct Active {
    scheduled: Scheduled,
    rng: Rng,
    injector: Box<dyn Injector>,
}

/// Starts and ends the faults of a plan.
pub(crate) struct Faults {
    plan: Plan,
    began: Option<Duration>,
    /// Index of the next fault in the plan.
    next: usize,
    active: Vec<Active>,
    ledger: Outages,
    requests: Vec<Request>,
    counts: BTreeMap<&'static str, u64>,
    healed: bool,
}

impl Faults {
    pub(crate) fn new(plan: &Plan) -> Self {
        Faults {
            plan: plan.clone(),
            began: None,
            next: 0,
            active: Vec::new(),
            ledger: Outages::new(plan.nodes),
            requests: Vec::new(),
            counts: BTreeMap::new(),
            healed: false,
        }
    }

    /// Advances by one tick. The plan's time starts with the first call. Keep calling it after
    /// [`Faults::heal`], so that a process that is still shutting down gets restarted.
    pub(crate) fn step(&mut self, world: &mut World, history: &History) {
        let now = world.elapsed();
        let began = match self.began {
            Some(began) => began,
            None => {
                self.reset_clocks(world);
                *self.began.insert(now)
            }
        };
        if !self.healed {
            self.end(world, history, |scheduled| began + scheduled.until <= now);
            self.begin(world, history, now - began);
            let Faults {
                active,
                ledger,
                requests,
                plan,
                ..
            } = self;
            for Active {
                scheduled,
                rng,
                injector,
            } in active
            {
                injector.tick(&mut FaultContext {
                    world,
                    ledger,
                    requests,
                    rng,
                    number: scheduled.number,
                    plan,
                });
            }
        }
        self.ledger.supervise(world, history);
    }

    fn begin(&mut self, world: &mut World, history: &History, now: Duration) {
        let Faults {
            plan,
            ledger,
            requests,
            active,
            counts,
            next,
            ..
        } = self;
        while let Some(scheduled) = plan
            .faults
            .get(*next)
            .filter(|scheduled| scheduled.at <= now)
        {
            *next += 1;
            let name = scheduled.fault.name();
            let number = scheduled.number;
            if scheduled.fault.kind().is_ok_and(Kind::can_destroy_data) && !has_formed(world) {
                history.note(format!(
                    "fault {number} is skipped: a cluster that has not formed needs every node"
                ));
                continue;
            }
            *counts.entry(name).or_default() += 1;
            let mut rng = Rng::new(plan.seed, &format!("fault {}", scheduled.number));
            let mut injector = create_injector(&scheduled.fault);
            let description = injector.begin(&mut FaultContext {
                world,
                ledger,
                requests,
                rng: &mut rng,
                number,
                plan,
            });
            history.note(format!("fault {number} begins: {name}: {description}"));
            active.push(Active {
                scheduled: scheduled.clone(),
                rng,
                injector,
            });
        }
    }

    fn end(&mut self, world: &mut World, history: &History, is_over: impl Fn(&Scheduled) -> bool) {
        let (over, active) = std::mem::take(&mut self.active)
            .into_iter()
            .partition(|a| is_over(&a.scheduled));
        self.active = active;
        for Active {
            scheduled,
            mut rng,
            mut injector,
        } in over
        {
            let number = scheduled.number;
            history.note(format!("fault {number} ends: {}", scheduled.fault.name()));
            let Faults {
                plan,
                ledger,
                requests,
                ..
            } = self;
            injector.end(&mut FaultContext {
                world,
                ledger,
                requests,
                rng: &mut rng,
                number,
                plan,
            });
        }
    }

    /// Ends all faults: repairs links and disks, resets clocks to their initial offsets, and starts
    /// every node that can recover.
    pub(crate) fn heal(&mut self, world: &mut World, history: &History) {
        history.note("all faults end");
        let is_stranded = Vec::from_iter(
            world
                .nodes
                .iter()
                .map(|node| node.has_only_stale_peer_addresses()),
        );
        self.end(world, history, |_| true);
        for node in (0..world.nodes.len()).filter(|node| is_stranded[*node]) {
            history.note(format!(
                "{} is restarted with the new addresses",
                world.nodes[node].name()
            ));
            self.ledger.keep_down(node);
            world.crash(node, crate::disk::Loss::Nothing);
            self.ledger.allow_restart(world, node);
        }
        self.healed = true;
        assert!(
            world.net.is_fault_free(),
            "a fault did not restore a network link"
        );
        for node in &world.nodes {
            node.medium().borrow_mut().trouble = crate::disk::DiskFaults::default();
            *node.speed.lock() = self.plan.disk;
            node.pause(false);
            node.space.set_full(false);
            node.space.remove_limit();
        }
        self.reset_clocks(world);
        self.ledger.release_all(world, history);
    }

    fn reset_clocks(&self, world: &World) {
        for (node, off_ms) in world.nodes.iter().zip(&self.plan.clocks_off_ms) {
            node.clock.set_drift(0);
            node.clock.set_offset(*off_ms);
        }
    }

    /// Takes the operator requests made since the last call.
    pub(crate) fn take_requests(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.requests)
    }

    /// The record of node outages, for callers that stop nodes outside the fault plan.
    pub(crate) fn outages(&mut self) -> &mut Outages {
        &mut self.ledger
    }

    /// Whether all faults have begun and ended.
    pub(crate) fn is_over(&self) -> bool {
        self.next == self.plan.faults.len() && self.active.is_empty()
    }

    /// Whether a node may stay down at the end of the run. That is allowed only if a fault damaged
    /// the node's disk and the node reported the damage.
    pub(crate) fn may_stay_down(&self, node: usize) -> bool {
        self.ledger.may_stay_down(node)
    }

    /// How often each kind of fault was injected, by name.
    pub(crate) fn stats(&self) -> BTreeMap<&'static str, u64> {
        self.counts.clone()
    }

    /// Reports nodes that exited unexpectedly, failed to exit, or did not recover. Call it long
    /// enough after [`Faults::heal`].
    pub(crate) fn violations(&self, world: &World) -> Vec<Violation> {
        let mut found = self.ledger.violations().to_vec();
        found.extend(self.ledger.missed_exits(world));
        for (id, node) in world.nodes.iter().enumerate() {
            let phase = node.phase();
            if phase == Phase::Running {
                continue;
            }
            let is_out =
                matches!(&phase, Phase::Ended(ended) if outages::is_disk_damage(ended.cause));
            if !(is_out && self.ledger.is_damaged(id)) {
                found.push(self.ledger.recovery_violation(world, id, &phase));
            }
        }
        found
    }
}
