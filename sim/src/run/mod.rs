//! Runs the whole simulation for one seed and reports whether it passed.
//!
//! A simulated operator creates the shards, namespaces and partitions. Clients send requests while
//! faults are injected. Then all faults end, and the cluster has a time limit to recover: every
//! recoverable node must serve requests, the queues must be emptied and the replicas must agree.
//! Finally, all recorded client calls are checked.

mod endings;
mod settled;
mod waits;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::Hasher as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use quorate_simpoint::Bug;
use twox_hash::XxHash3_64;

use crate::check::{Bounds, Checker, Invariants, has_too_few_ops};
use crate::disk::Loss;
use crate::faults::Faults;
use crate::history::{Event, History};
use crate::interpose::{self, NotInterposed};
use crate::operator::Operator;
use crate::plan::{Kind, Plan, Profile};
use crate::probe::Points;
use crate::seed::Rng;
use crate::summary::{Counts, Figures, Summary, Verdict};
use crate::violation::{Sort, Violation};
use crate::workload::flows::Book;
use crate::workload::{Workload, WorkloadPlan};
use crate::world::World;

/// The most extra time that clients get if they have completed too few operations.
const EXTRA_WORK_MAX: Duration = Duration::from_secs(120);
/// How often to check whether the clients have completed enough operations.
const EXTRA_WORK_STEP: Duration = Duration::from_secs(5);
/// Deadline for draining the queues at the end.
const DRAIN_MAX: Duration = Duration::from_secs(120);
/// The percentage of seeds in which `buggify` hooks may fire.
const BUGGIFY_PERCENT: u64 = 60;
/// How many history events to show around a violation.
const SHOWN_EVENTS: usize = 40;

/// The options of one simulation run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// Determines everything in the run.
    pub seed: u64,
    /// How long the cluster works before it is healed, in simulated seconds.
    pub seconds: u64,
    /// Faults of the plan that are left out, by their number.
    pub without: BTreeSet<usize>,
    /// Whether `buggify` hooks may fire.
    pub odd: bool,
    /// Whether [`Finished::excerpt`] is the whole history.
    pub whole_history: bool,
    /// A deliberate bug to enable in Quorate, to test that the checks detect it.
    pub bug: Option<Bug>,
    /// The directory for the simulated disks. It must be empty, and the caller removes it.
    pub dir: PathBuf,
}

/// A run that has ended.
#[derive(Debug)]
pub struct Finished {
    /// The run's statistics and verdict.
    pub summary: Summary,
    /// The run's plan, with one line per fault.
    pub plan: String,
    /// All violations found.
    pub violations: Vec<Violation>,
    /// The part of the history around the first violation, one line per event.
    pub excerpt: Vec<String>,
}

/// Runs a seed on a new thread. Call it at most once per process.
///
/// # Errors
/// [`NotInterposed`].
pub fn run(options: &RunOptions) -> Result<Finished, NotInterposed> {
    run_with(options, &Profile::default())
}

pub(crate) fn run_with(options: &RunOptions, profile: &Profile) -> Result<Finished, NotInterposed> {
    interpose::on_a_fresh_thread(|| run_on_this_thread(options, profile))
}

fn run_on_this_thread(options: &RunOptions, profile: &Profile) -> Result<Finished, NotInterposed> {
    interpose::arm(options.seed)?;
    let started = interpose::real_now();
    let mut run = Run::new(options, profile);
    let crashed = run.run_phases().err();
    let mut finished = run.finish(crashed, options.whole_history);
    finished.summary.figures.real_ms = (interpose::real_now() - started).as_millis() as u64;
    Ok(finished)
}

/// Why a run ended early.
enum Stop {
    /// A check has failed.
    Violated,
    /// A host panicked.
    Crashed(String),
}

struct Run {
    seed: u64,
    plan: Plan,
    world: World,
    history: Rc<History>,
    checker: Rc<RefCell<Checker>>,
    points: Rc<Points>,
    _scope: quorate_simpoint::Scope,
    faults: Faults,
    operator: Operator,
    workload: Workload,
    book: Book,
    /// The name of the end-of-run scenario, once it has begun.
    ending: Option<&'static str>,
    late: Vec<Violation>,
    trace: Rc<RefCell<XxHash3_64>>,
}

impl Run {
    fn new(options: &RunOptions, profile: &Profile) -> Self {
        let plan = Plan::new(options.seed, options.seconds, profile).without(&options.without);
        let work = WorkloadPlan::new(options.seed, profile);
        let history = Rc::new(History::default());
        let checker = Rc::new(RefCell::new(Checker::new(Rc::clone(&history))));
        let mut world =
            World::new(&plan.world_options(&options.dir, Workload::client_host_count(&work)));
        let trace = Rc::new(RefCell::new(XxHash3_64::new()));
        let seen = Rc::clone(&checker);
        let traced = Rc::clone(&trace);
        let hosts = world.nodes.clone();
        let on_applied = move |origin: crate::probe::Origin,
                               applied: &quorate_simpoint::Applied<'_>| {
            if hosts[origin.node].is_process_dead() {
                return;
            }
            let mut trace = traced.borrow_mut();
            trace.write(&(origin.node as u64).to_le_bytes());
            trace.write(&applied.index.to_le_bytes());
            trace.write(&(applied.digest)().unwrap_or_default());
            seen.borrow_mut()
                .on_applied(origin.node, origin.life, interpose::elapsed(), applied);
        };
        let clocks = world.nodes.clone();
        let clock_ms = move || {
            let here = clocks
                .iter()
                .find(|node| node.is_current_host())
                .or_else(|| clocks.first());
            here.map_or(0, |node| node.clock.now_ms())
        };
        let odd = options.odd
            && (!profile.hooks.is_empty()
                || Rng::new(options.seed, "odd").percent(BUGGIFY_PERCENT));
        let points = Points::new(options.seed, odd, options.bug, clock_ms, on_applied);
        points.set_profile(profile);
        let nodes = world.nodes.clone();
        let clients = world.clients.clone();
        points.identify_hosts_with(move || {
            let caller = tokio::runtime::Handle::try_current().ok()?.id();
            let mut hosts = nodes
                .iter()
                .map(|host| host.runtime())
                .chain(clients.iter().map(|host| host.runtime()));
            hosts.position(|runtime| runtime == Some(caller))
        });
        let scope =
            quorate_simpoint::install(Rc::clone(&points) as Rc<dyn quorate_simpoint::Probe>);
        let faults = Faults::new(&plan);
        for id in 0..world.nodes.len() {
            world.start(id);
        }
        let workload = Workload::new(work, &history);
        let book = workload.book();
        book.open().local_joins =
            (!plan.joins_span_partitions()).then_some(plan.layout.partitions.max(1));
        book.open().has_runs = plan.has_workflow_runs();
        book.open().runs.has_quotas = plan.layout.tight.is_some();
        let operator = Operator::start(&plan.layout, &book, &mut world, &history);
        Run {
            seed: options.seed,
            plan,
            world,
            history,
            checker,
            points,
            _scope: scope,
            faults,
            operator,
            workload,
            book,
            ending: None,
            late: Vec::new(),
            trace,
        }
    }

    fn run_phases(&mut self) -> Result<(), Stop> {
        self.set_up()?;
        self.workload.start(&mut self.world);
        self.run_for(self.plan.duration)?;
        self.heal()?;
        self.run_ending()?;
        self.work_until_covered()?;
        self.workload.quiesce(&mut self.world);
        self.run_until(DRAIN_MAX, "drain", "all work is drained", |run| {
            run.workload.is_drained()
        })?;
        self.await_started_workflows()?;
        self.await_relayed_messages()?;
        let most = self.convergence_timeout();
        let same = "all nodes have the same applied index";
        let is_same =
            |run: &Self| run.are_nodes_running() && settled::have_same_applied_index(&run.world);
        self.run_until(most, "convergence", same, is_same)?;
        self.await_members()?;
        let compared = "the leader has verified the digest of every running member";
        self.run_until(most, "agreement", compared, |run| {
            run.are_nodes_running() && settled::are_digests_confirmed(&run.world)
        })?;
        // Wait for convergence again: the leader may have written more entries meanwhile, and the
        // final checks compare all nodes.
        self.run_until(most, "convergence", same, is_same)?;
        self.late.append(&mut self.faults.violations(&self.world));
        self.check_client_stats();
        self.checker.borrow_mut().finish(&self.world);
        Ok(())
    }

    /// Creates the run's shards, namespaces and partitions. No fault starts meanwhile, because the
    /// fault schedule begins with the first `Faults::step`.
    fn set_up(&mut self) -> Result<(), Stop> {
        if !self.plan.layout.needs_setup() {
            return Ok(());
        }
        self.reset_catalogue_checks();
        self.await_setup(Self::are_nodes_running)?;
        self.operator.set_up(Rng::new(self.seed, "setup"));
        self.await_setup(|run| {
            run.operator.is_idle()
                && settled::has_settled_membership(&run.world)
                && settled::has_all_replicas(&run.world)
        })
    }

    fn reset_catalogue_checks(&self) {
        let may_shrink = self.plan.kinds.contains(&Kind::Remove);
        self.checker.borrow_mut().catalogue = self
            .plan
            .layout
            .is_sharded()
            .then(|| Invariants::new(may_shrink));
    }

    fn heal(&mut self) -> Result<(), Stop> {
        self.points.disable_buggify();
        self.faults.heal(&mut self.world, &self.history);
        self.await_nodes()?;
        self.operator.lift_quotas();
        if self.plan.layout.is_sharded() && self.plan.kinds.contains(&Kind::Remove) {
            self.operator
                .cancel_removals(self.world.nodes.iter().map(|node| node.name()).collect());
        }
        self.await_operator()
    }

    /// Lets the clients continue without faults until there are enough operations to check. So far,
    /// the clients may have been mostly idle, or held up by faults.
    fn work_until_covered(&mut self) -> Result<(), Stop> {
        let end = self.world.elapsed() + EXTRA_WORK_MAX;
        while self
            .history
            .look(|events| has_too_few_ops(events, self.plan.duration))
            && self.world.elapsed() < end
        {
            self.run_for(EXTRA_WORK_STEP)?;
        }
        Ok(())
    }

    /// Runs the simulation for the given time.
    fn run_for(&mut self, time: Duration) -> Result<(), Stop> {
        let end = self.world.elapsed() + time;
        while self.world.elapsed() < end {
            self.step_all()?;
        }
        Ok(())
    }

    /// Advances everything by one tick. `Faults` is stepped even after healing, because a node may
    /// still exit from an earlier fault and need a restart.
    fn step_all(&mut self) -> Result<(), Stop> {
        self.faults.step(&mut self.world, &self.history);
        for request in self.faults.take_requests() {
            self.operator.begin_or_end_action(request, &self.world);
        }
        self.workload.step(&mut self.world);
        self.step()
    }

    /// Advances the world by one tick, and runs the continuous checks.
    fn step(&mut self) -> Result<(), Stop> {
        self.world.step().map_err(Stop::Crashed)?;
        let mut checker = self.checker.borrow_mut();
        let bounds = Bounds {
            admitted: self.plan.unanswered_bytes_max,
        };
        let at = self.world.elapsed();
        self.points.sample_memory(|host, component, held| {
            if held.most == 0 {
                return;
            }
            checker.check_memory_use(bounds, self.world.net.name(host), component, held, at);
        });
        checker.tick(&self.world);
        let is_clean = checker.violations().is_empty() && self.book.open().violations().is_empty();
        if is_clean {
            Ok(())
        } else {
            Err(Stop::Violated)
        }
    }

    /// Reports the violations that only clients can observe.
    fn check_client_stats(&mut self) {
        let stats = self.workload.stats();
        let at = self.world.elapsed();
        for (check, count) in self.book.open().counts_by_check() {
            self.checker.borrow_mut().count(&check, count);
        }
        if stats.damaged > 0 {
            let what = format!(
                "{} deliveries differ from what was published",
                stats.damaged
            );
            self.late.push(Violation {
                sort: Sort::Safety,
                promise: "P2",
                check: "bodies",
                what,
                at,
            });
        }
        if stats.hung > 0 {
            let what = format!("{} calls hung beyond the client's timeout", stats.hung);
            self.late.push(Violation {
                sort: Sort::Liveness,
                promise: "P11",
                check: "hung-calls",
                what,
                at,
            });
        }
    }

    fn are_nodes_running(&self) -> bool {
        let nodes = self.world.nodes.iter().enumerate();
        nodes
            .filter(|(id, _)| !self.faults.may_stay_down(*id))
            .all(|(_, node)| node.is_running())
    }

    fn finish(mut self, stop: Option<Stop>, whole_history: bool) -> Finished {
        let simulated = self.world.elapsed();
        let data = self.data_hash();
        let mut violations = self.checker.borrow().violations().to_vec();
        violations.extend(self.book.open().violations());
        violations.append(&mut self.late);
        let mut summary = Summary {
            seed: self.seed,
            verdict: Verdict::Clean,
            reason: None,
            promise: None,
            check: None,
            planted_hits: self.points.planted_hits(),
            trace: format!("{:016x}", self.trace_hash()),
            data: format!("{data:016x}"),
            figures: self.figures(simulated),
        };
        let shortfall = self
            .checker
            .borrow()
            .stats()
            .judged
            .shortfall(self.plan.duration);
        summary.judge(&violations, shortfall);
        if let Some(Stop::Crashed(why)) = stop {
            summary.verdict = Verdict::Crash;
            summary.reason = Some(why);
        }
        let around = violations
            .first()
            .map_or(simulated, |violation| violation.at);
        let excerpt = self.history.look(|events| {
            let shown = if whole_history {
                events
            } else {
                events_around(events, around)
            };
            shown.iter().map(ToString::to_string).collect()
        });
        Finished {
            summary,
            plan: self.plan.to_string(),
            violations,
            excerpt,
        }
    }

    fn figures(&self, simulated: Duration) -> Figures {
        let checks = self.checker.borrow().stats();
        let work = self.workload.stats();
        Figures {
            simulated_ms: simulated.as_millis() as u64,
            real_ms: 0,
            entries: checks.judged.entries,
            writes: checks.judged.writes,
            reads: checks.judged.reads,
            deliveries: checks.judged.deliveries,
            scans: checks.judged.scans,
            rows: checks.judged.rows,
            by_check: checks.judged.by_check,
            held: checks.held,
            rows_most: checks.rows_most,
            calls: sum_by_name(work.calls.iter().map(|((op, _), n)| (*op, *n))),
            answers: sum_by_name(work.calls.iter().map(|((_, sort), n)| (*sort, *n))),
            faults: sum_by_name(
                self.faults
                    .stats()
                    .into_iter()
                    .chain(self.ending.map(|name| (name, 1)))
                    .chain(checks.upgraded.then_some(("upgrade-finalized", 1))),
            ),
            odd: self.points.fire_counts(),
        }
    }

    fn trace_hash(&self) -> u64 {
        let mut trace = self.trace.borrow_mut();
        self.history.look(|events| {
            for event in events {
                trace.write(event.to_string().as_bytes());
            }
        });
        for node in &self.world.nodes {
            trace.write(format!("{:?}", node.medium().borrow().work).as_bytes());
        }
        trace.write(&interpose::drawn().to_le_bytes());
        trace.finish()
    }

    /// Kills every node and hashes the disks.
    fn data_hash(&mut self) -> u64 {
        let mut hash = XxHash3_64::new();
        for id in 0..self.world.nodes.len() {
            self.world.crash(id, Loss::Nothing);
            let image = self.world.nodes[id].with_image(|image| image.hash());
            hash.write(&image.unwrap_or_default().to_le_bytes());
        }
        hash.finish()
    }
}

fn sum_by_name(counts: impl IntoIterator<Item = (&'static str, u64)>) -> Counts {
    let mut sums = Counts::new();
    for (name, count) in counts {
        *sums.entry(name.to_owned()).or_default() += count;
    }
    sums
}

/// The history events around the time `at`: most of them before it, and a few after it.
fn events_around(events: &[Event], at: Duration) -> &[Event] {
    let after = events.partition_point(|event| event.at <= at);
    let to = (after + SHOWN_EVENTS / 4).min(events.len());
    let from = to.saturating_sub(SHOWN_EVENTS);
    &events[from..to]
}
