//! Message counts, errors and latency histograms of a run.

use std::fmt::Display;
use std::time::Duration;

use hdrhistogram::Histogram;

/// Counts, latencies and errors of one task, or of several merged.
pub struct Tally {
    /// Messages confirmed (producers) or acknowledged (consumers) in the measurement window.
    pub messages: u64,
    /// Acknowledgements that failed.
    pub failed_settles: u64,
    /// Number of errors.
    pub errors: u64,
    /// The first error.
    pub error: Option<String>,
    /// Latencies in microseconds.
    times: Histogram<u64>,
}

/// Latency percentiles, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Percentiles {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p999: u64,
    /// The maximum.
    pub max: u64,
}

impl Default for Tally {
    fn default() -> Self {
        // Up to an hour, with three significant digits.
        let times = Histogram::new_with_bounds(1, 3_600_000_000, 3)
            .expect("the bounds are in order and the digits in range");
        Self {
            messages: 0,
            failed_settles: 0,
            errors: 0,
            error: None,
            times,
        }
    }
}

impl Tally {
    /// Records a latency.
    pub fn record(&mut self, time: Duration) {
        self.times
            .saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1));
    }

    /// Records an error and the operation that failed.
    pub fn failed(&mut self, doing: &str, error: &dyn Display) {
        self.errors += 1;
        self.error
            .get_or_insert_with(|| format!("{doing}: {error:#}"));
    }

    /// Merges another tally into this one.
    pub fn add(&mut self, other: Self) {
        self.messages += other.messages;
        self.failed_settles += other.failed_settles;
        self.errors += other.errors;
        self.error = self.error.take().or(other.error);
        let _ = self.times.add(&other.times); // the bounds are the same
    }

    /// Latency percentiles of the measurement window; `None` if nothing was recorded.
    pub fn percentiles(&self) -> Option<Percentiles> {
        let at = |quantile| self.times.value_at_quantile(quantile);
        let of = || Percentiles {
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
            max: self.times.max(),
        };
        (!self.times.is_empty()).then(of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_load_statistics_combines_counts_errors_and_latencies() {
        let mut total = Tally::default();
        let mut other = Tally::default();
        assert_eq!(total.percentiles(), None);
        other.messages = 3;
        other.failed("closing", &"gone");
        other.failed("closing", &"still gone");
        other.record(Duration::from_millis(2));
        total.record(Duration::ZERO);
        total.add(other);
        assert_eq!(
            (total.messages, total.errors, total.error.as_deref()),
            (3, 2, Some("closing: gone"))
        );
        let percentiles = total.percentiles().expect("two times");
        assert_eq!((percentiles.p50, percentiles.max), (1, 2000));
    }
}
