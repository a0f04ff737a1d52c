//! Implements the callbacks that Quorate's code makes into the simulator. They decide when to take
//! a rare code path or enable a deliberate bug, charge simulated CPU time, and record memory use
//! and applied log entries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use std::time::Duration;

use quorate_simpoint::{Applied, Bug, Component, Probe};

use crate::plan::Profile;
use crate::seed::Rng;

/// The CPU cost of reading or writing a row: tree lookups, a checksum and a copy. For comparison, a
/// million messages that fall due together touch about two million rows, and take about 3.5 s of
/// one core.
const ROW_COST: Duration = Duration::from_micros(2);
/// The CPU cost of encoding, decoding, hashing and copying 1000 bytes.
const KILOBYTE_COST: Duration = Duration::from_nanos(1500);

/// The percentage of `buggify!` sites that are enabled in a run.
const ON_PERCENT: u64 = 25;

/// The node and process generation that applied an entry, parsed from its data directory's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) node: usize,
    pub(crate) life: u32,
}

type OnApplied = Box<dyn Fn(Origin, &Applied<'_>)>;

/// Returns the index of the calling host, with nodes before clients, or `None` outside of any host.
type Here = Box<dyn Fn() -> Option<usize>>;

/// The memory that one component of a host holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// The current number of bytes.
    pub(crate) now: u64,
    /// The peak since the last sample.
    pub(crate) most: u64,
    /// The largest single item so far.
    pub(crate) single: u64,
}

/// Accounts for the CPU work and memory use of all hosts.
#[derive(Default)]
struct Costs {
    here: RefCell<Option<Here>>,
    rows: Cell<u64>,
    bytes: Cell<u64>,
    /// The CPU time that each host has yet to be charged.
    owed: RefCell<BTreeMap<usize, Duration>>,
    held: RefCell<BTreeMap<(usize, Component), Held>>,
}

impl Costs {
    fn calling_host(&self) -> Option<usize> {
        self.here.borrow().as_ref().and_then(|here| here())
    }
}

/// The state of one `buggify!` call site in this run.
struct Site {
    percent: u64,
    rng: Rng,
    fired: u64,
}

/// A [`Probe`] whose decisions follow from the seed.
pub(crate) struct Points {
    seed: u64,
    odd: Cell<bool>,
    insisted: Cell<Option<&'static str>>,
    profile: RefCell<Profile>,
    bugs: Vec<Bug>,
    sites: RefCell<BTreeMap<&'static str, Site>>,
    planted: Cell<u64>,
    clock_ms: Box<dyn Fn() -> u64>,
    on_applied: OnApplied,
    costs: Costs,
}

impl Points {
    /// Creates a probe. `odd` enables the `buggify!` hooks, and `bug` is the bug to plant.
    pub(crate) fn new(
        seed: u64,
        odd: bool,
        bug: Option<Bug>,
        clock_ms: impl Fn() -> u64 + 'static,
        on_applied: impl Fn(Origin, &Applied<'_>) + 'static,
    ) -> Rc<Self> {
        Self::with_bugs(seed, odd, bug.into_iter().collect(), clock_ms, on_applied)
    }

    /// Like [`Self::new`], but plants several bugs.
    pub(crate) fn with_bugs(
        seed: u64,
        odd: bool,
        bugs: Vec<Bug>,
        clock_ms: impl Fn() -> u64 + 'static,
        on_applied: impl Fn(Origin, &Applied<'_>) + 'static,
    ) -> Rc<Self> {
        Rc::new(Points {
            seed,
            odd: Cell::new(odd),
            insisted: Cell::new(None),
            profile: RefCell::default(),
            bugs,
            sites: RefCell::default(),
            planted: Cell::new(0),
            clock_ms: Box::new(clock_ms),
            on_applied: Box::new(on_applied),
            costs: Costs::default(),
        })
    }

    /// Enables CPU and memory accounting, using `here` to identify the calling host.
    pub(crate) fn identify_hosts_with(&self, here: impl Fn() -> Option<usize> + 'static) {
        *self.costs.here.borrow_mut() = Some(Box::new(here));
    }

    /// Reports the memory of each host's components, and resets the peaks.
    pub(crate) fn sample_memory(&self, mut look: impl FnMut(usize, Component, Held)) {
        for ((host, component), held) in &mut *self.costs.held.borrow_mut() {
            look(*host, *component, *held);
            held.most = held.now;
        }
    }

    /// Applies a profile's `buggify` hook rates and its limit on rows per log entry.
    pub(crate) fn set_profile(&self, profile: &Profile) {
        self.profile.replace(profile.clone());
    }

    /// Makes this `buggify!` site fire every time, even if the other hooks are off.
    pub(crate) fn force_site(&self, site: &'static str) {
        self.insisted.set(Some(site));
    }

    /// Makes every `buggify!` site behave as it does in production from now on.
    pub(crate) fn disable_buggify(&self) {
        self.odd.set(false);
    }

    /// Turns the `buggify` hooks on or off, and returns whether they were on.
    pub(crate) fn enable_hooks(&self, on: bool) -> bool {
        self.odd.replace(on)
    }

    /// How often each `buggify!` site has fired.
    pub(crate) fn fire_counts(&self) -> BTreeMap<String, u64> {
        let sites = self.sites.borrow();
        sites
            .iter()
            .filter(|(_, site)| site.fired > 0)
            .map(|(name, site)| ((*name).into(), site.fired))
            .collect()
    }

    /// How often a planted bug was triggered.
    pub(crate) fn planted_hits(&self) -> u64 {
        self.planted.get()
    }
}

impl Probe for Points {
    fn buggify(&self, name: &'static str) -> bool {
        if self.insisted.get() == Some(name) {
            return true;
        }
        if !self.odd.get() {
            return false;
        }
        let mut sites = self.sites.borrow_mut();
        let site = sites.entry(name).or_insert_with(|| {
            let mut rng = Rng::new(self.seed, name);
            let profile = self.profile.borrow();
            let percent = match profile.hooks.iter().find(|(hook, _)| hook == name) {
                Some((_, percent)) => *percent,
                None if !profile.plain && rng.percent(ON_PERCENT) => *rng.pick(&[1, 5, 25, 25, 60]),
                None => 0,
            };
            Site {
                percent,
                rng,
                fired: 0,
            }
        });
        let fires = site.rng.percent(site.percent);
        site.fired += u64::from(fires);
        fires
    }

    fn planted(&self, bug: Bug) -> bool {
        let is_planted = self.bugs.contains(&bug);
        self.planted.set(self.planted.get() + u64::from(is_planted));
        is_planted
    }

    fn local_clock_ms(&self) -> u64 {
        (self.clock_ms)()
    }

    /// In about two runs out of three, overrides the limit on the rows that one log entry may
    /// touch. The limit determines which work is deferred to later entries. All nodes must defer
    /// the same work, so the limit stays the same for the whole run.
    fn entry_rows(&self) -> Option<u64> {
        let mut rng = Rng::new(self.seed, "machine/entry_rows");
        let drawn = (!rng.percent(33)).then(|| *rng.pick(&[30, 100, 300, 4000]));
        self.profile.borrow().entry_rows.or(drawn)
    }

    fn applied(&self, what: Applied<'_>) {
        if let Some(origin) = parse_origin(what.data_dir) {
            (self.on_applied)(origin, &what);
        }
    }

    fn touched(&self, rows: u64, bytes: usize) {
        self.costs.rows.set(self.costs.rows.get() + rows);
        self.costs.bytes.set(self.costs.bytes.get() + bytes as u64);
    }

    fn rows_touched(&self) -> u64 {
        self.costs.rows.get()
    }

    fn spend(&self) -> Duration {
        let rows = self.costs.rows.take();
        let bytes = self.costs.bytes.take();
        let Some(here) = self.costs.calling_host() else {
            return Duration::ZERO;
        };
        let cost = ROW_COST * u32::try_from(rows).unwrap_or(u32::MAX)
            + KILOBYTE_COST * u32::try_from(bytes / 1000).unwrap_or(u32::MAX);
        let mut owed = self.costs.owed.borrow_mut();
        let owed = owed.entry(here).or_default();
        *owed += cost;
        // Charge only whole milliseconds, because that is the timers' resolution. The remainder is
        // charged later.
        let spent = Duration::from_millis(owed.as_millis() as u64);
        *owed -= spent;
        spent
    }

    fn holds(&self, component: Component, bytes: u64) -> u64 {
        let Some(here) = self.costs.calling_host() else {
            return u64::MAX;
        };
        let mut all = self.costs.held.borrow_mut();
        let held = all.entry((here, component)).or_default();
        held.now += bytes;
        held.most = held.most.max(held.now);
        held.single = held.single.max(bytes);
        here as u64
    }

    fn lets_go(&self, component: Component, host: u64, bytes: u64) {
        let mut all = self.costs.held.borrow_mut();
        if let Some(held) = all.get_mut(&(host as usize, component)) {
            held.now -= bytes;
        }
    }
}

/// Parses a data directory's path. `…/n2/3` is the second node's third process, and
/// `…/n2/3/shards/1` one of its data shards.
fn parse_origin(dir: &std::path::Path) -> Option<Origin> {
    let data_dir = dir
        .parent()
        .filter(|it| it.ends_with("shards"))
        .map_or(Some(dir), |it| it.parent())?;
    let life = data_dir.file_name()?.to_str()?.parse().ok()?;
    let node: usize = data_dir
        .parent()?
        .file_name()?
        .to_str()?
        .strip_prefix('n')?
        .parse()
        .ok()?;
    Some(Origin {
        node: node.checked_sub(1)?,
        life,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_identified_from_its_data_path() {
        let read = |path: &str| parse_origin(std::path::Path::new(path));
        assert_eq!(read("/x/n2/3"), Some(Origin { node: 1, life: 3 }));
        assert_eq!(read("/x/n2/3/shards/7"), Some(Origin { node: 1, life: 3 }));
        assert_eq!(read("/x/n0/3"), None);
        assert_eq!(read("/x/y/3"), None);
    }

    #[test]
    fn cpu_cost_is_charged_to_the_host_doing_the_work() {
        let points = Points::new(3, false, None, || 0, |_, _| {});
        points.touched(100_000, 0);
        assert_eq!(points.spend(), Duration::ZERO, "outside of all hosts");
        let host = Rc::new(Cell::new(1));
        let here = Rc::clone(&host);
        points.identify_hosts_with(move || Some(here.get()));
        points.touched(100_000, 0);
        assert_eq!(
            (points.rows_touched(), points.spend()),
            (100_000, Duration::from_millis(200))
        );
        assert_eq!((points.rows_touched(), points.spend()), (0, Duration::ZERO));
        points.touched(400, 0);
        assert_eq!(points.spend(), Duration::ZERO);
        host.set(2);
        points.touched(400, 0);
        assert_eq!(
            points.spend(),
            Duration::ZERO,
            "each host accumulates its own cost"
        );
        points.touched(0, 100_000_000);
        assert_eq!(points.spend(), Duration::from_millis(150));
    }

    #[test]
    fn memory_is_tracked_by_host_and_component() {
        let points = Points::new(3, false, None, || 0, |_, _| {});
        points.identify_hosts_with(|| Some(4));
        assert_eq!(
            (
                points.holds(Component::Waiting, 70),
                points.holds(Component::Waiting, 20)
            ),
            (4, 4)
        );
        points.lets_go(Component::Waiting, 4, 70);
        let look = || {
            let mut seen = Vec::new();
            points.sample_memory(|host, component, held| seen.push((host, component, held)));
            seen
        };
        assert_eq!(
            look(),
            [(
                4,
                Component::Waiting,
                Held {
                    now: 20,
                    most: 90,
                    single: 70
                }
            )]
        );
        assert_eq!(
            look(),
            [(
                4,
                Component::Waiting,
                Held {
                    now: 20,
                    most: 20,
                    single: 70
                }
            )]
        );
    }

    #[test]
    fn injected_faults_depend_only_on_the_seed_and_can_be_disabled() {
        let draw = |seed| {
            let points = Points::new(seed, true, None, || 0, |_, _| {});
            let of = |name| (0..200).filter(|_| points.buggify(name)).count();
            (of("a/b/c"), of("d/e/f"))
        };
        assert_eq!(draw(3), draw(3));
        assert!(
            (0..50).any(|seed| draw(seed) != (0, 0)),
            "some seeds fire hooks"
        );
        assert!(
            (0..50).any(|seed| draw(seed).0 == 0),
            "some seeds never fire this hook"
        );
        let points = Points::new(3, true, Some(Bug::AckBeforeSync), || 7, |_, _| {});
        points.disable_buggify();
        assert!((0..50).all(|_| !points.buggify("a/b/c")));
        assert!(points.planted(Bug::AckBeforeSync));
        assert_eq!(points.planted_hits(), 1);
    }
}
