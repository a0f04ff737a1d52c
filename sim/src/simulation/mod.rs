//! The public API for testing an application against a simulated cluster.

mod context;
mod explore;
mod record;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use crate::check::Checker;
use crate::faults::Faults;
use crate::interpose;
use crate::plan::{Kind, Plan};
use crate::probe::{Origin, Points};
use crate::seed::Rng;
use crate::violation::Violation;
use crate::world::World;
use context::CrashPoints;
use record::Record;

pub use context::Context;
pub use explore::{Explorer, explore};

/// A simulated cluster and the client programs that run against it.
///
/// Nodes and clients run production code. The seed determines timing, network and disk behaviour,
/// crashes and task order. A simulation takes over the clock and randomness, so run only one per
/// process. Use [`explore`](crate::explore) to run many seeds.
pub struct Simulation {
    seed: u64,
    nodes: usize,
    kinds: Vec<Kind>,
    faults_for: Duration,
    limit: Duration,
    crash_percent: u64,
    programs: Vec<Program>,
    checks: Vec<Box<dyn FnOnce() -> Result<(), String>>>,
}

type Work = Rc<dyn Fn(Context) -> std::pin::Pin<Box<dyn Future<Output = Result<(), String>>>>>;

struct Program {
    name: String,
    work: Work,
    kills_percent: u64,
    /// Whether the program is a worker, which the run does not wait for.
    is_worker: bool,
}

/// How a program of a simulation has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ProgramResult {
    Done,
    Failed(String),
}

/// The reason why a simulation failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// A client program returned an error.
    Program {
        /// The program's name.
        name: String,
        /// The error message.
        error: String,
    },
    /// The named programs did not finish within the simulated time limit.
    OutOfTime(Vec<String>),
    /// Quorate violated one of its guarantees.
    Promise(Violation),
    /// A node or client program panicked.
    Panic(String),
    /// The binary does not invoke `quorate_sim::interpose!()`, or the temporary directory could not
    /// be created.
    Setup(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Program { name, error } => write!(f, "{name}: {error}"),
            Failure::OutOfTime(names) => write!(f, "not done in time: {}", names.join(", ")),
            Failure::Promise(violation) => violation.fmt(f),
            Failure::Panic(what) | Failure::Setup(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for Failure {}

impl Failure {
    /// The guarantee that Quorate itself violated, if that is the failure.
    pub fn violation(&self) -> Option<&Violation> {
        if let Self::Promise(violation) = self {
            Some(violation)
        } else {
            None
        }
    }
}

impl Simulation {
    /// Creates a simulation with three nodes, no faults and a limit of five simulated minutes.
    pub fn new(seed: u64) -> Self {
        Simulation {
            seed,
            nodes: 3,
            kinds: Vec::new(),
            faults_for: Duration::from_secs(20),
            limit: Duration::from_secs(300),
            crash_percent: 20,
            programs: Vec::new(),
            checks: Vec::new(),
        }
    }

    /// Sets the number of nodes, clamped to `1..=7`.
    #[must_use]
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes.clamp(1, 7);
        self
    }

    /// Injects random faults of the given kinds until `time` has elapsed, then heals the cluster.
    #[must_use]
    pub fn faults(mut self, kinds: &[Kind], time: Duration) -> Self {
        self.kinds = kinds.to_vec();
        self.faults_for = time;
        self
    }

    /// Sets the simulated time within which all programs must finish.
    #[must_use]
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Sets the chance that a program is killed at a [crash point](Context::crash_point) during the
    /// fault period. The default is 20.
    #[must_use]
    pub fn crash_percent(mut self, percent: u64) -> Self {
        self.crash_percent = percent;
        self
    }

    /// Adds a check that runs after all programs have finished. If it returns an error, the
    /// simulation fails.
    #[must_use]
    pub fn check<E: fmt::Display>(
        mut self,
        check: impl FnOnce() -> Result<(), E> + 'static,
    ) -> Self {
        self.checks
            .push(Box::new(|| check().map_err(|e| e.to_string())));
        self
    }

    /// Like [`program`](Simulation::program), but the simulation does not wait for it to finish.
    #[must_use]
    pub fn worker<F, Fut, E>(mut self, name: impl Into<String>, work: F) -> Self
    where
        F: Fn(Context) -> Fut + 'static,
        Fut: Future<Output = Result<(), E>> + 'static,
        E: fmt::Display + 'static,
    {
        self = self.program(name, work);
        self.programs
            .last_mut()
            .into_iter()
            .for_each(|program| program.is_worker = true);
        self
    }

    /// The former name of [`killable_program`](Simulation::killable_program).
    #[deprecated = "use `killable_program`"]
    #[must_use]
    pub fn mortal_program<F, Fut, E>(self, name: impl Into<String>, percent: u64, work: F) -> Self
    where
        F: Fn(Context) -> Fut + 'static,
        Fut: Future<Output = Result<(), E>> + 'static,
        E: fmt::Display + 'static,
    {
        self.killable_program(name, percent, work)
    }

    /// Adds a client program on its own host. If it returns an error, the simulation fails.
    #[must_use]
    pub fn program<F, Fut, E>(self, name: impl Into<String>, work: F) -> Self
    where
        F: Fn(Context) -> Fut + 'static,
        Fut: Future<Output = Result<(), E>> + 'static,
        E: fmt::Display + 'static,
    {
        self.killable_program(name, 0, work)
    }

    /// Like [`program`](Simulation::program), but the program has a `percent` chance of being
    /// killed in each simulated second of the fault period. It restarts from the beginning within
    /// three seconds.
    #[must_use]
    pub fn killable_program<F, Fut, E>(
        mut self,
        name: impl Into<String>,
        percent: u64,
        work: F,
    ) -> Self
    where
        F: Fn(Context) -> Fut + 'static,
        Fut: Future<Output = Result<(), E>> + 'static,
        E: fmt::Display + 'static,
    {
        let work: Work = Rc::new(move |context| {
            let running = work(context);
            Box::pin(async move { running.await.map_err(|e| e.to_string()) })
        });
        self.programs.push(Program {
            name: name.into(),
            work,
            kills_percent: percent,
            is_worker: false,
        });
        self
    }

    /// Runs until every program has finished and the fault period is over. For a reproducible run,
    /// call this on a new thread, as [`explore`](crate::explore) does.
    ///
    /// # Errors
    /// The first [`Failure`], such as a program error, a timeout or a violated guarantee.
    pub fn run(self) -> Result<(), Failure> {
        interpose::arm(self.seed).map_err(|e| Failure::Setup(e.to_string()))?;
        let scratch = crate::scratch().map_err(|e| Failure::Setup(e.to_string()))?;
        let mut plan = Plan::of_kinds(self.seed, self.nodes, &self.kinds, self.faults_for);
        let record = Record::begin();
        plan.faults.retain(|one| {
            record.should_inject_fault("cluster", one.fault.name(), one.number as u64)
        });
        let checker = Rc::new(RefCell::new(Checker::new(Rc::clone(&record.history))));
        let mut world = World::new(&plan.world_options(scratch.path(), self.programs.len()));
        let seen = Rc::clone(&checker);
        let hosts = world.nodes.clone();
        let on_applied = move |origin: Origin, applied: &quorate_simpoint::Applied<'_>| {
            if hosts[origin.node].is_process_dead() {
                return;
            }
            seen.borrow_mut()
                .on_applied(origin.node, origin.life, interpose::elapsed(), applied);
        };
        let points = Points::new(self.seed, false, None, || 0, on_applied);
        let _scope = quorate_simpoint::install(points as Rc<dyn quorate_simpoint::Probe>);
        (0..world.nodes.len()).for_each(|id| world.start(id));
        let Self {
            seed,
            crash_percent: percent,
            faults_for: until,
            programs,
            limit,
            checks,
            ..
        } = self;
        let crash_points = CrashPoints {
            seed,
            percent,
            until,
            record: Rc::clone(&record),
            visits: RefCell::default(),
        };
        let crashes = programs.iter().map(|_| Rc::default()).collect();
        let stage = RunningSimulation {
            programs,
            limit,
            plan,
            record,
            checker,
            crash_points: Rc::new(crash_points),
            crashes,
        };
        stage.run_to_end(&mut world, seed)?;
        checks
            .into_iter()
            .try_for_each(|check| check())
            .map_err(|error| Failure::Program {
                name: "check".into(),
                error,
            })
    }
}

/// The state of a running simulation.
struct RunningSimulation {
    programs: Vec<Program>,
    limit: Duration,
    plan: Plan,
    record: Rc<Record>,
    checker: Rc<RefCell<Checker>>,
    crash_points: Rc<CrashPoints>,
    /// For each program that has just crashed at a crash point, how long it stays down.
    crashes: Vec<Rc<Cell<Option<Duration>>>>,
}

/// Programs that were killed, and when they start again.
type Restarts = Vec<(Duration, usize)>;

/// How each program has ended, if it has.
type Ends = Vec<Rc<RefCell<Option<ProgramResult>>>>;

impl RunningSimulation {
    fn run_to_end(&self, world: &mut World, seed: u64) -> Result<(), Failure> {
        let ends: Ends = self.programs.iter().map(|_| Rc::default()).collect();
        for (id, end) in ends.iter().enumerate() {
            self.start_program(world, id, end);
        }
        let mut faults = Faults::new(&self.plan);
        let mut kills = Rng::new(seed, "kills");
        let mut restarts = Restarts::new();
        let mut healed = false;
        loop {
            let now = world.elapsed();
            faults.step(world, &self.record.history);
            if now >= self.plan.duration && !healed {
                faults.heal(world, &self.record.history);
                healed = true;
            }
            self.restart_due(world, now, &mut restarts, &ends);
            if !healed && now.as_millis() % 1000 == 999 {
                self.kill_at_random(world, now, &mut restarts, &ends, &mut kills);
            }
            world.step().map_err(Failure::Panic)?;
            for (id, downtime) in self
                .crashes
                .iter()
                .enumerate()
                .filter_map(|(id, it)| Some((id, it.take()?)))
            {
                world.kill_client(id);
                restarts.push((now + downtime, id));
            }
            self.check(world)?;
            if self.is_over(&ends)? && healed {
                return Ok(());
            }
            if now > self.limit {
                return Err(Failure::OutOfTime(self.unfinished_programs(&ends)));
            }
        }
    }

    fn start_program(
        &self,
        world: &mut World,
        id: usize,
        end: &Rc<RefCell<Option<ProgramResult>>>,
    ) {
        let host = Rc::clone(&world.clients[id]);
        let rng = Rc::new(RefCell::new(host.rng()));
        let name = self.programs[id].name.as_str().into();
        let crash = Rc::clone(&self.crashes[id]);
        let context = Context {
            host: Rc::clone(&host),
            rng,
            name,
            crash_points: Rc::clone(&self.crash_points),
            crash,
        };
        let work = Rc::clone(&self.programs[id].work);
        let end = Rc::clone(end);
        host.assign(move || {
            let running = work(context.clone());
            let end = Rc::clone(&end);
            async move {
                let ended = match running.await {
                    Ok(()) => ProgramResult::Done,
                    Err(error) => ProgramResult::Failed(error),
                };
                *end.borrow_mut() = Some(ended);
            }
        });
        world.start_client(id);
    }

    fn kill_at_random(
        &self,
        world: &mut World,
        now: Duration,
        restarts: &mut Restarts,
        ends: &Ends,
        rng: &mut Rng,
    ) {
        for (id, program) in self.programs.iter().enumerate() {
            let is_at_work =
                ends[id].borrow().is_none() && restarts.iter().all(|(_, down)| *down != id);
            if is_at_work && rng.percent(program.kills_percent) {
                let downtime = Duration::from_millis(rng.between(1, 3000));
                if self
                    .record
                    .should_inject_fault("kill", &program.name, now.as_secs())
                {
                    self.record
                        .history
                        .note(format!("{}: killed", program.name));
                    world.kill_client(id);
                    restarts.push((now + downtime, id));
                }
            }
        }
    }

    fn restart_due(&self, world: &mut World, now: Duration, restarts: &mut Restarts, ends: &Ends) {
        let (due, later): (Restarts, Restarts) = restarts.iter().partition(|(at, _)| *at <= now);
        *restarts = later;
        for (_, id) in due {
            self.record
                .history
                .note(format!("{}: restarted", self.programs[id].name));
            self.start_program(world, id, &ends[id]);
        }
    }

    fn check(&self, world: &World) -> Result<(), Failure> {
        let mut checker = self.checker.borrow_mut();
        checker.tick(world);
        checker
            .violations()
            .first()
            .map_or(Ok(()), |violation| Err(Failure::Promise(violation.clone())))
    }

    /// Whether every program is done.
    fn is_over(&self, ends: &Ends) -> Result<bool, Failure> {
        for (program, end) in self.programs.iter().zip(ends) {
            if let Some(ProgramResult::Failed(error)) = &*end.borrow() {
                return Err(Failure::Program {
                    name: program.name.clone(),
                    error: error.clone(),
                });
            }
        }
        Ok(self.unfinished_programs(ends).is_empty())
    }

    fn unfinished_programs(&self, ends: &Ends) -> Vec<String> {
        let open = self
            .programs
            .iter()
            .zip(ends)
            .filter(|(program, end)| !program.is_worker && end.borrow().is_none());
        open.map(|(program, _)| program.name.clone()).collect()
    }
}
