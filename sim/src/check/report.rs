//! Collects the safety and liveness violations that the simulator's checks find.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::violation::{Sort, Violation};

/// How many violations to keep per check, since one bug causes many.
const KEPT_PER_CHECK: u64 = 8;
/// Descriptions are truncated, because they may include message bodies.
const WHAT_CHARS_MAX: usize = 1200;

/// The violations so far.
#[derive(Debug, Default)]
pub(super) struct Report {
    violations: Vec<Violation>,
    found: BTreeMap<&'static str, u64>,
    /// The shard that is being checked.
    pub(super) shard: u32,
}

impl Report {
    /// Reports something that must never happen.
    pub(super) fn safety(
        &mut self,
        promise: &'static str,
        check: &'static str,
        at: Duration,
        what: impl Into<String>,
    ) {
        self.add(Sort::Safety, promise, check, at, what.into());
    }

    /// Reports something that did not happen in time.
    pub(super) fn liveness(
        &mut self,
        promise: &'static str,
        check: &'static str,
        at: Duration,
        what: impl Into<String>,
    ) {
        self.add(Sort::Liveness, promise, check, at, what.into());
    }

    fn add(
        &mut self,
        sort: Sort,
        promise: &'static str,
        check: &'static str,
        at: Duration,
        what: String,
    ) {
        let found = self.found.entry(check).or_default();
        *found += 1;
        if *found <= KEPT_PER_CHECK {
            let what = match what.char_indices().nth(WHAT_CHARS_MAX) {
                Some((end, _)) => format!("{}…", &what[..end]),
                None => what,
            };
            let what = if self.shard == 0 {
                what
            } else {
                format!("shard {}: {what}", self.shard)
            };
            self.violations.push(Violation {
                sort,
                promise,
                check,
                what,
                at,
            });
        }
    }

    /// The first few violations of each check.
    pub(super) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// The number of violations found, including those left out of the report.
    pub(super) fn violation_count(&self) -> u64 {
        self.found.values().sum()
    }

    /// The names of the checks that found something, for tests.
    #[cfg(test)]
    pub(super) fn failed_check_names(&self) -> Vec<&'static str> {
        self.found.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_beyond_the_report_limit_are_counted_but_not_stored() {
        let mut report = Report::default();
        for _ in 0..100 {
            report.safety("P2", "flood", Duration::ZERO, "ä".repeat(5000));
        }
        assert_eq!(
            (report.violations().len() as u64, report.violation_count()),
            (KEPT_PER_CHECK, 100)
        );
        assert!(report.violations()[0].what.chars().count() <= WHAT_CHARS_MAX + 1);
    }
}
