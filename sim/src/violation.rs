//! Describes a safety or liveness violation that the simulator found.

use std::fmt;
use std::time::Duration;

/// The class of a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sort {
    /// An invariant was broken.
    Safety,
    /// The cluster did not make progress in time.
    Liveness,
}

/// A violation of one of Quorate's guarantees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Whether the violation concerns safety or liveness.
    pub sort: Sort,
    /// The guarantee's label in `docs/guarantees.md`, such as `P1`.
    pub promise: &'static str,
    /// The name of the check that detected it.
    pub check: &'static str,
    /// A description of the violation.
    pub what: String,
    /// The simulated time at which it occurred or, if that is unknown, was detected.
    pub at: Duration,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sort = match self.sort {
            Sort::Safety => "safety",
            Sort::Liveness => "liveness",
        };
        write!(
            f,
            "{sort} {} [{}] at {:.3} s: {}",
            self.promise,
            self.check,
            self.at.as_secs_f64(),
            self.what
        )
    }
}
