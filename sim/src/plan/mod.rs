//! Generates a simulation's plan from the seed. A plan holds the cluster settings and the fault
//! schedule. Each part of it has its own random number generator, so adding a random choice to one
//! part does not change the others.

mod action;
mod draw;
mod fault;
mod layout;
mod profile;
#[cfg(test)]
mod tests;

pub use fault::Kind;

pub(crate) use action::Action;
pub(crate) use fault::{ClockFault, Damage, Fault, Scheduled, Shape, Target, Victim};
pub(crate) use layout::{Ending, Layout, Spread};
pub(crate) use profile::{Actor, Profile};

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use quorate_machine::Versions;

use crate::seed::Rng;
use crate::world::{DiskSpeed, Latency, WorldOptions};

/// A clock is never off by more than this.
pub(crate) const CLOCK_OFF_MS_MAX: u64 = 3_600_000;
/// The largest offset of a clock that has no fault.
const CLOCK_APART_MS_MAX: u64 = 500;
/// The delay before the first fault, which lets clients find the cluster.
const LEAD_IN: Duration = Duration::from_millis(500);
/// The upper bound on the mean interval between faults of one kind.
const EVERY_MS_MAX: u64 = 16_000;
/// The upper bound on the mean interval between faults of a kind that was requested explicitly.
const EVERY_MS_OFTEN: u64 = 3000;
/// A disk hangs for this long at most.
const LONGEST_HANG_MS: u64 = 120_000;
/// The first format version with durable workflows.
const WORKFLOWS_VERSION: u32 = 7;
/// The first format version with data shards and all quotas.
const SHARDS_VERSION: u32 = 6;
/// The first format version with fan-ins and events that span partitions.
const JOINS_VERSION: u32 = 7;
const MIB: u64 = 1 << 20;

/// A run's cluster settings and fault schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// The length of the period in which faults are injected.
    pub(crate) duration: Duration,
    pub(crate) nodes: usize,
    pub(crate) layout: Layout,
    pub(crate) raft: quorate_raft::Settings,
    pub(crate) latency: Latency,
    pub(crate) disk: DiskSpeed,
    pub(crate) map_bytes_max: u64,
    /// Nodes with thin-provisioned disks, which allocate space only when it is written.
    pub(crate) thin_disks: Vec<usize>,
    /// A node's memory limit for unanswered requests, in bytes.
    pub(crate) unanswered_bytes_max: u64,
    /// Whether nodes set aside unusable data and rejoin as new members.
    pub(crate) rejoin: bool,
    /// Whether a node restarts in a new pod each time.
    pub(crate) pods: bool,
    /// By how much each node's clock is off from the start, in milliseconds.
    pub(crate) clocks_off_ms: Vec<i64>,
    /// The enabled kinds of fault.
    pub(crate) kinds: BTreeSet<Kind>,
    /// The only nodes that may be damaged. They are always a minority, so that committed data
    /// survives.
    pub(crate) damageable: Vec<usize>,
    /// The faults to inject, sorted by start time.
    pub(crate) faults: Vec<Scheduled>,
}

impl Plan {
    /// Draws a seed's plan. Choices that `profile` fixes override the random ones.
    pub(crate) fn new(seed: u64, seconds: u64, profile: &Profile) -> Plan {
        let layout = Layout::new(seed, profile);
        let mut plan = Plan::draw_plan(seed, seconds, layout.clone());
        if profile.plain {
            plan = Plan::of_kinds(
                seed,
                profile
                    .nodes
                    .map_or_else(|| layout.nodes_min().max(3), usize::from),
                &profile.faults,
                plan.duration,
            );
            plan.set_layout(layout);
            plan.draw_faults(EVERY_MS_OFTEN, profile);
        }
        if let Some(kib) = profile.log_kib {
            plan.raft.log_bytes_max = kib << 10;
            plan.raft.retention_interval = Duration::from_millis(100);
        }
        let up_to = |ms| (Duration::ZERO, Duration::from_millis(ms));
        plan.latency = profile.network_ms.map_or(plan.latency, up_to);
        plan.disk.latency = profile.disk_ms.map_or(plan.disk.latency, up_to);
        plan.unanswered_bytes_max = profile
            .admit_kib
            .map_or(plan.unanswered_bytes_max, |kib| kib << 10);
        plan.rejoin = plan.nodes > 1 && profile.rejoin.unwrap_or(plan.rejoin);
        plan
    }

    /// The plan of a seed, on one shard.
    pub(crate) fn from_seed(seed: u64, seconds: u64) -> Plan {
        Plan::draw_plan(seed, seconds, Layout::default())
    }

    fn draw_plan(seed: u64, seconds: u64, layout: Layout) -> Plan {
        let duration = Duration::from_secs(seconds);
        let nodes = draw_node_count(&mut Rng::new(seed, "plan/nodes")).max(layout.nodes_min());
        let mut rng = Rng::new(seed, "plan/clocks");
        let clocks_off_ms = (0..nodes).map(|_| draw_clock_offset_ms(&mut rng)).collect();
        let kinds = without_conflicts(
            seed,
            nodes,
            draw_fault_kinds(&mut Rng::new(seed, "plan/kinds")),
        );
        let damageable = draw_damageable_nodes(&mut Rng::new(seed, "plan/damageable"), nodes);
        let mut plan = Plan {
            seed,
            duration,
            nodes,
            layout: Layout::default(),
            raft: draw_raft_settings(&mut Rng::new(seed, "plan/raft")),
            latency: draw_latency(&mut Rng::new(seed, "plan/latency")),
            disk: draw_disk_speed(&mut Rng::new(seed, "plan/disk")),
            map_bytes_max: draw_map_bytes_max(&mut Rng::new(seed, "plan/map")),
            thin_disks: draw_thin_disks(&mut Rng::new(seed, "plan/thin"), nodes),
            unanswered_bytes_max: draw_unanswered_bytes_max(&mut Rng::new(seed, "plan/admission")),
            rejoin: nodes > 1 && Rng::new(seed, "plan/rejoin").percent(50),
            pods: Rng::new(seed, "plan/pods").percent(50),
            clocks_off_ms,
            kinds,
            damageable,
            faults: Vec::new(),
        };
        plan.set_layout(layout);
        match seed.is_multiple_of(3) {
            true => plan.draw_faults_around_an_upgrade(),
            false => plan.draw_faults(EVERY_MS_MAX, &Profile::default()),
        }
        plan
    }

    fn set_layout(&mut self, layout: Layout) {
        // A data shard has three replicas however large the cluster is, so only one node may be
        // damaged.
        if layout.is_sharded() {
            self.damageable.truncate(1);
        }
        self.layout = layout;
    }

    /// Draws the faults, and adds one rolling upgrade that spans most of the run. The upgrade's
    /// duration is fixed, because a random one would often end before the last node was upgraded.
    fn draw_faults_around_an_upgrade(&mut self) {
        self.kinds.retain(|kind| {
            !matches!(kind, Kind::Upgrade | Kind::Remove) && !kind.can_destroy_data()
        });
        self.draw_faults(EVERY_MS_MAX, &Profile::default());
        self.kinds.insert(Kind::Upgrade);
        let at = self.duration / 8;
        let until = self.duration * 31 / 32;
        let fault = Fault::Upgrade {
            apart: Duration::from_millis(300),
        };
        let place = self.faults.partition_point(|other| other.at < at);
        self.faults.insert(
            place,
            Scheduled {
                number: 0,
                at,
                until,
                fault,
            },
        );
        self.faults
            .iter_mut()
            .enumerate()
            .for_each(|(number, scheduled)| scheduled.number = number);
    }

    /// A plan for a cluster that is healthy except for faults of these kinds.
    pub(crate) fn of_kinds(seed: u64, nodes: usize, kinds: &[Kind], duration: Duration) -> Plan {
        let healthy = quorate_raft::Settings::default();
        let mut plan = Plan {
            seed,
            duration,
            nodes,
            layout: Layout::default(),
            raft: healthy,
            latency: draw_latency(&mut Rng::new(seed, "plan/latency")),
            disk: draw_disk_speed(&mut Rng::new(seed, "plan/disk")),
            map_bytes_max: 1 << 30,
            thin_disks: draw_thin_disks(&mut Rng::new(seed, "plan/thin"), nodes),
            unanswered_bytes_max: 256 * MIB,
            rejoin: nodes > 1 && Rng::new(seed, "plan/rejoin").percent(50),
            pods: Rng::new(seed, "plan/pods").percent(50),
            clocks_off_ms: vec![0; nodes],
            kinds: without_conflicts(seed, nodes, kinds.iter().copied().collect()),
            damageable: draw_damageable_nodes(&mut Rng::new(seed, "plan/damageable"), nodes),
            faults: Vec::new(),
        };
        plan.draw_faults(EVERY_MS_OFTEN, &Profile::default());
        plan
    }

    fn draw_faults(&mut self, every_ms_max: u64, profile: &Profile) {
        let quiet_periods =
            draw_quiet_periods(&mut Rng::new(self.seed, "plan/quiet"), self.duration);
        let mut drawn: Vec<(Duration, Duration, Fault)> = Vec::new();
        for kind in self.kinds.iter().copied() {
            let mut rng = Rng::new(self.seed, &format!("plan/faults/{}", kind.name()));
            let every = profile
                .every_ms
                .unwrap_or_else(|| rng.magnitude(1000, every_ms_max));
            let longest = rng.magnitude(
                200,
                if kind == Kind::Hang {
                    LONGEST_HANG_MS
                } else {
                    16_000
                },
            );
            // A `Depose` fault must last at least a second, so that another node can be elected in
            // the meantime.
            let shortest = if kind == Kind::Depose { 1000 } else { 20 };
            let (shortest, longest) = profile
                .lasts_ms
                .map_or((shortest, longest), |ms| (ms / 2, ms));
            let most = if kind.can_destroy_data() && profile.every_ms.is_none() {
                rng.between(1, 3)
            } else {
                u64::MAX
            };
            let mut at = LEAD_IN;
            for _ in 0..most {
                at += Duration::from_millis(rng.between(every / 5, every * 9 / 5));
                let until =
                    at + Duration::from_millis(rng.magnitude(shortest, longest.max(2 * shortest)));
                let fault =
                    draw::fault(kind, &mut rng, self.nodes, &self.damageable, profile.target);
                if until >= self.duration {
                    break;
                }
                if profile.plain
                    || quiet_periods
                        .iter()
                        .all(|(from, to)| until <= *from || *to <= at)
                {
                    drawn.push((at, until, fault));
                }
            }
        }
        drawn.extend(self.draw_actions(profile));
        // The faults of each kind stay in the order in which they were drawn: the sort is stable,
        // and their start times only increase.
        drawn.sort_by_key(|(at, _, fault)| (*at, fault.kind()));
        let numbered = drawn.into_iter().enumerate();
        self.faults = numbered
            .map(|(number, (at, until, fault))| Scheduled {
                number,
                at,
                until,
                fault,
            })
            .collect();
    }

    /// Draws the operator's actions. Unlike faults, they may also happen in the periods that the
    /// plan keeps free of faults.
    fn draw_actions(&self, profile: &Profile) -> Vec<(Duration, Duration, Fault)> {
        let mut drawn = Vec::new();
        for action in Action::ALL
            .into_iter()
            .filter(|action| action.fits(&self.layout))
        {
            let mut rng = Rng::new(self.seed, &format!("plan/actions/{}", action.name()));
            let percent = if matches!(action, Action::StopShard | Action::AddShard) {
                25
            } else {
                60
            };
            if !(if profile.plain {
                profile.actions.contains(&action)
            } else {
                rng.percent(percent)
            }) {
                continue;
            }
            let every = profile
                .every_ms
                .unwrap_or_else(|| rng.between(3000, 10_000));
            let longest =
                profile
                    .lasts_ms
                    .unwrap_or(if action == Action::Stall { 8000 } else { 3000 });
            let mut at = LEAD_IN;
            loop {
                at += Duration::from_millis(rng.between(every / 5, every * 9 / 5));
                let until = at + Duration::from_millis(rng.between(longest / 4, longest));
                if at + LEAD_IN >= self.duration {
                    break;
                }
                drawn.push((
                    at,
                    until.min(self.duration - LEAD_IN),
                    Fault::Operate(action),
                ));
            }
        }
        drawn
    }

    /// A copy of the plan without the faults that have these numbers.
    pub(crate) fn without(&self, numbers: &BTreeSet<usize>) -> Plan {
        let mut plan = self.clone();
        plan.faults
            .retain(|scheduled| !numbers.contains(&scheduled.number));
        plan
    }

    /// The options for this plan's world, with its disks in `dir`.
    pub(crate) fn world_options(&self, dir: &Path, clients: usize) -> WorldOptions {
        WorldOptions {
            seed: self.seed,
            nodes: self.nodes,
            keeps_voters: false,
            voters_max: self
                .layout
                .is_sharded()
                .then_some(match self.layout.has_data_nodes {
                    true => self.nodes.min(3),
                    false => self.nodes,
                }),
            clients,
            dir: dir.to_owned(),
            latency: self.latency,
            disk: self.disk,
            raft: self.raft.clone(),
            map_bytes_max: self.map_bytes_max,
            disk_reserve_bytes: crate::world::DISK_RESERVE_BYTES,
            thin_disks: self.thin_disks.clone(),
            unanswered_bytes_max: self.unanswered_bytes_max,
            rejoin: self.rejoin,
            pods: self.pods,
            nodes_move: self.kinds.contains(&Kind::ChangeAddress),
            program: Versions {
                reads_to: self.first_version(),
                writes: self.first_version(),
                ..Versions::OWN
            },
        }
    }

    pub(crate) fn joins_span_partitions(&self) -> bool {
        self.first_version() >= JOINS_VERSION
    }

    /// Whether clients use durable workflows, which older format versions do not support.
    pub(crate) fn has_workflow_runs(&self) -> bool {
        self.layout.has_runs && self.first_version() >= WORKFLOWS_VERSION
    }

    /// The format version that the cluster starts with. A run with an upgrade may start from any
    /// version.
    fn first_version(&self) -> u32 {
        let Versions {
            reads_from, writes, ..
        } = Versions::OWN;
        let oldest = if self.layout.needs_setup() {
            SHARDS_VERSION
        } else {
            reads_from
        };
        match self.kinds.contains(&Kind::Upgrade) {
            true => {
                Rng::new(self.seed, "plan/version").between(oldest.into(), writes.into()) as u32
            }
            false => writes,
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |d: Duration| d.as_secs_f64() * 1000.0;
        let raft = &self.raft;
        let latency = self.latency;
        let disk = self.disk.latency;
        writeln!(
            f,
            "seed {}: {} nodes, faults for {} s",
            self.seed,
            self.nodes,
            self.duration.as_secs()
        )?;
        writeln!(
            f,
            "  heartbeat {} ms, election {} to {} ms",
            raft.heartbeat_ms, raft.election_ms_min, raft.election_ms_max
        )?;
        writeln!(
            f,
            "  log up to {} KiB, checked every {} ms, maps up to {} MiB, admission limit {} KiB",
            raft.log_bytes_max >> 10,
            raft.retention_interval.as_millis(),
            self.map_bytes_max / MIB,
            self.unanswered_bytes_max >> 10
        )?;
        writeln!(
            f,
            "  messages take {} to {} ms, the disk {} to {} ms",
            ms(latency.0),
            ms(latency.1),
            ms(disk.0),
            ms(disk.1)
        )?;
        writeln!(f, "  layout: {}", self.layout)?;
        writeln!(f, "  starts with format version {}", self.first_version())?;
        writeln!(f, "  thin-provisioned disks: {:?}", self.thin_disks)?;
        writeln!(f, "  clocks are off by {:?} ms", self.clocks_off_ms)?;
        let mut by_kind = BTreeMap::<&str, usize>::new();
        self.faults
            .iter()
            .for_each(|s| *by_kind.entry(s.fault.name()).or_default() += 1);
        let counts: Vec<String> = by_kind
            .iter()
            .map(|(name, n)| format!("{n} {name}"))
            .collect();
        let counts = if counts.is_empty() {
            "none".into()
        } else {
            counts.join(", ")
        };
        writeln!(f, "  faults: {counts}")?;
        self.faults
            .iter()
            .try_for_each(|scheduled| writeln!(f, "{scheduled}"))
    }
}

fn draw_node_count(rng: &mut Rng) -> usize {
    match rng.below(20) {
        0 | 1 => 1,
        2..6 => 5,
        6 => 7,
        _ => 3,
    }
}

fn draw_clock_offset_ms(rng: &mut Rng) -> i64 {
    rng.between(0, 2 * CLOCK_APART_MS_MAX) as i64 - CLOCK_APART_MS_MAX as i64
}

fn draw_raft_settings(rng: &mut Rng) -> quorate_raft::Settings {
    let heartbeat_ms = rng.between(50, 200);
    let election_ms_min = rng.between(heartbeat_ms * 3, 700).max(200);
    let election_ms_max = rng.between(election_ms_min + 100, 1500);
    let log_bytes_max = match rng.below(3) {
        0 => 64 << 20,
        // A run writes a few MiB of log, because each entry takes at least one block. A log size
        // limit below that forces purges, so that returning followers need snapshots.
        _ => rng.magnitude(16 << 10, 2 << 20),
    };
    quorate_raft::Settings {
        heartbeat_ms,
        election_ms_min,
        election_ms_max,
        log_bytes_max,
        retention_interval: Duration::from_millis(rng.magnitude(100, 1000)),
        snapshot_stall: Duration::from_secs(10),
        log_stall_after: Duration::from_millis(rng.magnitude(1000, 6000)),
        ..quorate_raft::Settings::default()
    }
}

fn draw_latency(rng: &mut Rng) -> Latency {
    let least = rng.below(3);
    (
        Duration::from_millis(least),
        Duration::from_millis(least + rng.magnitude(1, 40)),
    )
}

fn draw_disk_speed(rng: &mut Rng) -> DiskSpeed {
    let least = rng.below(2000);
    let greatest = least + rng.magnitude(500, 20_000);
    DiskSpeed {
        latency: (
            Duration::from_micros(least),
            Duration::from_micros(greatest),
        ),
    }
}

fn draw_map_bytes_max(rng: &mut Rng) -> u64 {
    match rng.below(8) {
        0 => rng.magnitude(16 * MIB, 64 * MIB),
        _ => 1 << 30,
    }
}

fn draw_thin_disks(rng: &mut Rng, nodes: usize) -> Vec<usize> {
    (0..nodes).filter(|_| rng.percent(50)).collect()
}

/// Draws a node's memory budget for unanswered requests. It is usually low enough for a run's
/// clients to reach.
fn draw_unanswered_bytes_max(rng: &mut Rng) -> u64 {
    match rng.below(4) {
        0 => 256 * MIB,
        _ => rng.magnitude(64 << 10, MIB),
    }
}

/// Draws a random subset of the fault kinds, which is empty for some seeds.
fn draw_fault_kinds(rng: &mut Rng) -> BTreeSet<Kind> {
    let percent = *rng.pick(&[0, 10, 20, 35, 35, 50, 50, 70, 100]);
    // Draw a random number for every kind of fault, so that excluding one kind does not change the
    // draws for the others.
    Kind::ALL
        .into_iter()
        .filter(|_| rng.percent(percent))
        .collect()
}

/// Removes fault kinds that conflict:
///
/// - Only a minority of nodes may be damaged, and none in a run that removes members.
/// - Upgrades exclude faults that make a node rejoin. If the format version were raised while
///   the node was away, the cluster would reject the node's old release.
fn without_conflicts(seed: u64, nodes: usize, mut kinds: BTreeSet<Kind>) -> BTreeSet<Kind> {
    if kinds.contains(&Kind::Upgrade) {
        let has_conflict = kinds
            .iter()
            .any(|kind| *kind == Kind::Remove || kind.can_destroy_data());
        let upgrades = !has_conflict || Rng::new(seed, "plan/upgrade-or-come-back").percent(50);
        kinds.retain(|kind| match kind {
            Kind::Upgrade => upgrades,
            kind => !upgrades || *kind != Kind::Remove && !kind.can_destroy_data(),
        });
    }
    let removes = kinds.contains(&Kind::Remove) && nodes > 2;
    let damages = kinds.iter().any(|kind| kind.can_destroy_data());
    let removes = removes && (!damages || Rng::new(seed, "plan/remove-or-damage").percent(50));
    kinds.retain(|kind| match kind {
        Kind::Remove => removes,
        kind => !kind.can_destroy_data() || nodes > 2 && !removes,
    });
    kinds
}

fn draw_damageable_nodes(rng: &mut Rng, nodes: usize) -> Vec<usize> {
    let mut all: Vec<usize> = (0..nodes).collect();
    rng.shuffle(&mut all);
    all.truncate((nodes - 1) / 2);
    all.truncate(rng.between(1, all.len().max(1) as u64) as usize);
    all
}

/// Draws the periods in which no fault is active.
fn draw_quiet_periods(rng: &mut Rng, duration: Duration) -> Vec<(Duration, Duration)> {
    let windows = rng.below(3);
    let from = |rng: &mut Rng| Duration::from_millis(rng.below(duration.as_millis().max(1) as u64));
    (0..windows)
        .map(|_| from(rng))
        .map(|at| (at, at + duration / 8))
        .collect()
}
