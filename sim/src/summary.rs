//! The result and statistics of one simulation, in human-readable and serializable form.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::violation::{Sort, Violation};

/// The outcome of a run, which determines the exit code of `quorate-sim run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every check passed, and enough was checked.
    Clean,
    /// No violation was found, but too little was checked for the run to pass.
    Unjudged,
    /// A safety property was violated.
    Safety,
    /// The cluster did not make progress in time.
    Liveness,
    /// The product or the simulator panicked or was killed.
    Crash,
    /// Two runs of the seed differ.
    Nondeterminism,
}

impl Verdict {
    /// Returns the exit code: 0 clean, 10 safety, 11 liveness, 12 crash, 13 nondeterminism, 14
    /// unjudged. Code 2 is reserved for usage errors.
    pub fn exit_code(self) -> u8 {
        match self {
            Verdict::Clean => 0,
            Verdict::Safety => 10,
            Verdict::Liveness => 11,
            Verdict::Crash => 12,
            Verdict::Nondeterminism => 13,
            Verdict::Unjudged => 14,
        }
    }

    /// Converts an exit code to a verdict. Pass `None` for a process killed by a signal.
    pub fn from_exit_code(code: Option<i32>) -> Self {
        match code {
            Some(0) => Verdict::Clean,
            Some(10) => Verdict::Safety,
            Some(11) => Verdict::Liveness,
            Some(13) => Verdict::Nondeterminism,
            Some(14) => Verdict::Unjudged,
            _ => Verdict::Crash,
        }
    }
}

impl Verdict {
    /// Whether the run was conclusive.
    pub fn is_judged(self) -> bool {
        !matches!(self, Verdict::Unjudged | Verdict::Crash)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Clean => "clean",
            Verdict::Unjudged => "not judged",
            Verdict::Safety => "safety violation",
            Verdict::Liveness => "liveness violation",
            Verdict::Crash => "crash",
            Verdict::Nondeterminism => "not deterministic",
        })
    }
}

/// Counters by name.
pub type Counts = BTreeMap<String, u64>;

/// The statistics of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// Simulated time, in milliseconds.
    pub simulated_ms: u64,
    /// Wall-clock time, in milliseconds. It varies between runs of the same seed.
    pub real_ms: u64,
    /// The number of entries in the committed log.
    pub entries: u64,
    /// Writes checked against the log.
    pub writes: u64,
    /// Reads checked against the reference model.
    pub reads: u64,
    /// Deliveries checked against the log.
    pub deliveries: u64,
    /// Full scans of a node's state.
    pub scans: u64,
    /// State rows compared with the log replay at the end of the run.
    pub rows: u64,
    /// The number of items that each black-box check examined.
    pub by_check: Counts,
    /// Peak memory use by component, in bytes.
    pub held: Counts,
    /// The most rows that an entry touched.
    pub rows_most: u64,
    /// The number of client calls, by operation.
    pub calls: Counts,
    /// The number of responses, by kind.
    pub answers: Counts,
    /// The number of injected faults, by kind.
    pub faults: Counts,
    /// Activations of each `buggify` hook.
    pub odd: Counts,
}

impl Figures {
    /// Merges in the statistics of another run.
    pub fn add(&mut self, other: &Figures) {
        self.simulated_ms += other.simulated_ms;
        self.real_ms += other.real_ms;
        self.entries += other.entries;
        self.writes += other.writes;
        self.reads += other.reads;
        self.deliveries += other.deliveries;
        self.scans += other.scans;
        self.rows += other.rows;
        self.rows_most = self.rows_most.max(other.rows_most);
        for (name, most) in &other.held {
            let held = self.held.entry(name.clone()).or_default();
            *held = (*held).max(*most);
        }
        let pairs = [
            (&mut self.by_check, &other.by_check),
            (&mut self.calls, &other.calls),
            (&mut self.answers, &other.answers),
            (&mut self.faults, &other.faults),
            (&mut self.odd, &other.odd),
        ];
        for (sum, part) in pairs {
            for (name, count) in part {
                *sum.entry(name.clone()).or_default() += count;
            }
        }
    }
}

/// The result of a finished run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// The outcome.
    pub verdict: Verdict,
    /// The first violation, or why the run crashed.
    pub reason: Option<String>,
    /// The violated guarantee, if any.
    pub promise: Option<String>,
    /// The check that detected the violation.
    pub check: Option<String>,
    /// How many times the injected bug, if any, was triggered.
    pub planted_hits: u64,
    /// A hash of the run's trace.
    pub trace: String,
    /// A hash of the nodes' files at the end of the run.
    pub data: String,
    /// The run's statistics.
    pub figures: Figures,
}

impl Summary {
    /// Sets the verdict. `shortfall` explains why too little was checked, if that is the case.
    pub(crate) fn judge(&mut self, violations: &[Violation], shortfall: Option<String>) {
        let safety = violations.iter().find(|v| v.sort == Sort::Safety);
        let Some(first) = safety.or_else(|| violations.first()) else {
            if shortfall.is_some() {
                self.verdict = Verdict::Unjudged;
                self.reason = shortfall;
            }
            return;
        };
        self.verdict = match first.sort {
            Sort::Safety => Verdict::Safety,
            Sort::Liveness => Verdict::Liveness,
        };
        self.reason = Some(first.to_string());
        self.promise = Some(first.promise.to_owned());
        self.check = Some(first.check.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn summary() -> Summary {
        Summary {
            seed: 1,
            verdict: Verdict::Clean,
            reason: None,
            promise: None,
            check: None,
            planted_hits: 0,
            trace: String::new(),
            data: String::new(),
            figures: Figures::default(),
        }
    }

    #[test]
    fn low_coverage_makes_the_verdict_inconclusive_unless_a_violation_was_found() {
        let judged = |violations: &[Violation], shortfall: Option<&str>| {
            let mut summary = summary();
            summary.judge(violations, shortfall.map(str::to_owned));
            (summary.verdict, summary.reason.unwrap_or_default())
        };
        assert_eq!(judged(&[], None).0, Verdict::Clean);
        assert_eq!(
            judged(&[], Some("no read")),
            (Verdict::Unjudged, "no read".into())
        );
        let sort = Sort::Liveness;
        let what = "late".to_owned();
        let at = Duration::ZERO;
        let late = Violation {
            sort,
            promise: "P8",
            check: "drain",
            what,
            at,
        };
        assert_eq!(judged(&[late], Some("no read")).0, Verdict::Liveness);
    }

    #[test]
    fn each_verdict_has_a_distinct_exit_code_and_only_a_clean_run_exits_zero() {
        use Verdict::{Clean, Crash, Liveness, Nondeterminism, Safety, Unjudged};
        for verdict in [Clean, Unjudged, Safety, Liveness, Crash, Nondeterminism] {
            assert_eq!(
                Verdict::from_exit_code(Some(verdict.exit_code().into())),
                verdict
            );
            assert_eq!(verdict.exit_code() == 0, verdict == Clean);
            assert!(verdict >= Clean);
        }
    }
}
