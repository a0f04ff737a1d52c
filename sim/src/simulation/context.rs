//! The handle that an application under test uses inside a simulation: to connect to the cluster,
//! mark points at which it may be crashed, write log lines, and get simulated time and seeded
//! random numbers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use quorate_client::Client;

use super::record::Record;
use crate::interpose;
use crate::seed::Rng;
use crate::world::ClientHost;

/// Gives a client program access to the cluster, simulated time and seeded randomness.
#[derive(Clone)]
pub struct Context {
    pub(super) host: Rc<ClientHost>,
    pub(super) rng: Rc<RefCell<Rng>>,
    pub(super) name: Rc<str>,
    pub(super) crash_points: Rc<CrashPoints>,
    /// Set when the program has crashed at a crash point: how long it stays down before it
    /// restarts.
    pub(super) crash: Rc<Cell<Option<Duration>>>,
}

/// Decides whether a program is killed when it reaches a crash point.
pub(super) struct CrashPoints {
    pub seed: u64,
    pub percent: u64,
    pub until: Duration,
    pub record: Rc<Record>,
    pub visits: RefCell<BTreeMap<String, u64>>,
}

impl CrashPoints {
    /// Decides whether to kill the program at this crash point, and returns its downtime if so.
    /// Each call has its own randomness, so that leaving out one crash does not change the others.
    fn draw_crash_downtime(&self, name: &str) -> Option<Duration> {
        let nth = *self
            .visits
            .borrow_mut()
            .entry(name.into())
            .and_modify(|nth| *nth += 1)
            .or_insert(1);
        let mut rng = Rng::new(self.seed, &format!("crash point/{name}/{nth}"));
        let is_drawn = interpose::elapsed() < self.until && rng.percent(self.percent);
        (is_drawn && self.record.should_inject_fault("crash-point", name, nth))
            .then(|| Duration::from_millis(rng.between(1, 1000)))
    }
}

impl Context {
    /// Creates a client whose calls time out after `timeout`.
    ///
    /// # Errors
    /// [`quorate_client::Error::Config`] if the timeout is zero.
    pub fn client(&self, timeout: Duration) -> Result<Client, quorate_client::Error> {
        self.host.connect(timeout)
    }

    /// Marks a place where the program may be killed, such as between a side effect and its
    /// acknowledgement. If the program is killed, this never returns, and the program restarts from
    /// the beginning within a second. See
    /// [`Simulation::crash_percent`](crate::Simulation::crash_percent).
    pub async fn crash_point(&self, name: &str) {
        if self.crash.get().is_none() {
            let Some(downtime) = self.crash_points.draw_crash_downtime(name) else {
                return;
            };
            self.log(format_args!("killed at the crash point {name:?}"));
            self.crash.set(Some(downtime));
        }
        std::future::pending().await
    }

    /// Adds a line to the history that is printed after a failure.
    pub fn log(&self, line: impl fmt::Display) {
        self.crash_points
            .record
            .history
            .note(format!("{}: {line}", self.name));
    }

    /// Returns how many times the program has started, including this time. A killed program
    /// restarts from the beginning, and only state kept outside the simulation survives.
    pub fn starts(&self) -> u32 {
        self.host.start_count()
    }

    /// The former name of [`Context::starts`].
    #[deprecated = "use `starts`"]
    pub fn life(&self) -> u32 {
        self.starts()
    }

    /// Returns the simulated time since the start of the run.
    pub fn now(&self) -> Duration {
        interpose::elapsed()
    }

    /// Returns a seeded random number in `0..below`, or 0 if `below` is 0.
    pub fn choose(&self, below: u64) -> u64 {
        self.rng.borrow_mut().below(below.max(1))
    }
}
