//! Hooks in the product code for the simulator's observation and fault injection.
//!
//! Production builds contain none of this: without the `simulation` feature every function is a
//! constant or a no-op, and the compiler removes the call and its branch. With the feature, which
//! only `quorate-sim` enables, a hook calls the `Probe` that the simulation installed on the
//! current thread. A thread without a probe also gets the constant.
//!
//! Kinds of hooks:
//!
//! * [`buggify`]: triggers unusual but correct behaviour, such as a batch of one or a dropped
//!   reply. The idea comes from FoundationDB.
//! * [`planted`]: injects a deliberate bug, to prove that the harness detects it.
//! * [`applied`]: reports applied entries, so that an external checker can compare nodes.
//! * [`touched`] and [`spend`]: charge simulated time for work.
//! * [`Holding`]: accounts for memory by component.
//!
//! The crate does not depend on the product, so every other crate may depend on it.

mod bug;
mod holding;
#[cfg(feature = "simulation")]
mod probe;

pub use bug::Bug;
pub use holding::{Component, Holding};
#[cfg(feature = "simulation")]
pub use probe::{Probe, Scope, install};

/// Whether this is a build for the simulator. In such a build, work that costs simulated time must
/// not depend on the build profile. Otherwise a seed would run differently in debug and release.
pub const SIMULATED: bool = cfg!(feature = "simulation");

/// An entry that a node has applied.
#[derive(Clone, Copy)]
pub struct Applied<'a> {
    /// The node's data directory, which identifies the node.
    pub data_dir: &'a std::path::Path,
    /// The shard.
    pub shard: u32,
    /// Term of the leader that proposed it.
    pub term: u64,
    /// Its index in the log.
    pub index: u64,
    /// The number of state rows that the entry read and wrote.
    pub rows: u64,
    /// The commands; `None` for an entry that is Raft's own.
    pub entry: Option<&'a [u8]>,
    /// The digest of the state after it.
    pub digest: &'a dyn Fn() -> Option<[u8; 16]>,
}

/// Whether to take the unusual but correct path at `site` this time. Each site has a unique name,
/// `crate/file/what`.
#[inline(always)]
#[cfg_attr(not(feature = "simulation"), allow(unused_variables))]
pub fn buggify(site: &'static str) -> bool {
    #[cfg(feature = "simulation")]
    return probe::probe_flag(|probe| probe.buggify(site));
    #[cfg(not(feature = "simulation"))]
    false
}

/// Whether this run has the bug planted.
#[inline(always)]
#[cfg_attr(not(feature = "simulation"), allow(unused_variables))]
pub fn planted(bug: Bug) -> bool {
    #[cfg(feature = "simulation")]
    return probe::probe_flag(|probe| probe.planted(bug));
    #[cfg(not(feature = "simulation"))]
    false
}

/// The current host's clock in milliseconds, for planted bugs that read it when they must not; 0
/// outside a simulation.
#[inline(always)]
pub fn local_clock_ms() -> u64 {
    #[cfg(feature = "simulation")]
    return probe::with_probe(|probe| probe.local_clock_ms()).unwrap_or_default();
    #[cfg(not(feature = "simulation"))]
    0
}

/// How many state rows one Raft entry may touch before the remaining work is deferred to the next
/// entry. Returns `production`, unless a simulation lowers the limit. A low limit exercises
/// deferred work without needing a million messages.
#[inline(always)]
pub fn entry_rows(production: u64) -> u64 {
    #[cfg(feature = "simulation")]
    return probe::with_probe(|probe| probe.entry_rows())
        .flatten()
        .unwrap_or(production);
    #[cfg(not(feature = "simulation"))]
    production
}

/// Reports that `rows` were read or written, and `bytes` were encoded, decoded or copied.
#[inline(always)]
#[cfg_attr(not(feature = "simulation"), allow(unused_variables))]
pub fn touched(rows: u64, bytes: usize) {
    #[cfg(feature = "simulation")]
    probe::with_probe(|probe| probe.touched(rows, bytes));
}

/// How many rows were touched on this thread since the last [`spend`]; 0 outside a simulation.
#[inline(always)]
pub fn rows_touched() -> u64 {
    #[cfg(feature = "simulation")]
    return probe::with_probe(|probe| probe.rows_touched()).unwrap_or_default();
    #[cfg(not(feature = "simulation"))]
    0
}

/// Charges the work reported since the last call to the current host, and returns how long the host
/// must pause for it. Zero outside a simulation, where work takes real time.
#[inline(always)]
pub fn spend() -> std::time::Duration {
    #[cfg(feature = "simulation")]
    return probe::with_probe(|probe| probe.spend()).unwrap_or_default();
    #[cfg(not(feature = "simulation"))]
    std::time::Duration::ZERO
}

/// Reports that an entry was applied and is visible to reads.
#[inline(always)]
#[cfg_attr(not(feature = "simulation"), allow(unused_variables))]
pub fn applied(what: Applied<'_>) {
    #[cfg(feature = "simulation")]
    probe::with_probe(|probe| probe.applied(what));
}

#[cfg(all(test, not(feature = "simulation")))]
mod tests {
    use super::*;

    #[test]
    fn production_build_has_no_simulation_hooks() {
        assert!(!buggify("simpoint/lib/any"));
        assert!(Bug::ALL.iter().all(|bug| !planted(*bug)));
        assert_eq!(local_clock_ms(), 0);
        touched(1, 1);
        assert_eq!((rows_touched(), spend()), (0, std::time::Duration::ZERO));
        assert_eq!(size_of::<Holding>(), 0);
    }
}
