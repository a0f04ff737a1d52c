//! A histogram with exponential buckets: each upper bound is twice the previous one.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of buckets with an upper bound. One more holds all larger values.
const BUCKETS: usize = 16;

/// Records values in buckets. Thread-safe.
#[derive(Debug)]
pub struct Meter {
    /// Upper bound of the first bucket.
    first: u64,
    counts: [AtomicU64; BUCKETS + 1],
    sum: AtomicU64,
}

/// A snapshot of a [`Meter`].
#[derive(Debug, Clone, PartialEq)]
pub struct Histogram {
    /// The number of values.
    pub count: u64,
    /// The sum of the values.
    pub sum: f64,
    /// Each bucket's upper bound and count. The counts are not cumulative.
    pub classes: Vec<(f64, u64)>,
}

impl Histogram {
    /// Combines two histograms, which must have the same buckets.
    #[must_use]
    pub fn merged(mut self, other: Self) -> Self {
        self.classes
            .iter_mut()
            .zip(other.classes)
            .for_each(|(class, (_, count))| class.1 += count);
        Self {
            count: self.count + other.count,
            sum: self.sum + other.sum,
            ..self
        }
    }
}

impl Meter {
    /// An empty meter whose first bucket holds values up to `first`, which must not be 0.
    pub const fn new(first: u64) -> Self {
        Self {
            first,
            counts: [const { AtomicU64::new(0) }; BUCKETS + 1],
            sum: AtomicU64::new(0),
        }
    }

    /// Records a value.
    pub fn note(&self, value: u64) {
        self.note_many(value, 1);
    }

    /// Records a value `times` times.
    pub fn note_many(&self, value: u64, times: u64) {
        let doublings = (value.saturating_sub(1) / self.first)
            .checked_ilog2()
            .map_or(0, |log| log as usize + 1);
        self.counts[doublings.min(BUCKETS)].fetch_add(times, Ordering::Relaxed);
        self.sum
            .fetch_add(value.saturating_mul(times), Ordering::Relaxed);
    }

    /// A snapshot, with the bounds and the sum divided by `unit`.
    #[expect(
        clippy::cast_precision_loss,
        reason = "nobody sees the difference in a graph"
    )]
    pub fn spread(&self, unit: f64) -> Histogram {
        let counts: Vec<u64> = self
            .counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .collect();
        let bound = |class: usize| match class {
            BUCKETS => f64::INFINITY,
            class => (self.first << class) as f64 / unit,
        };
        Histogram {
            count: counts.iter().sum(),
            sum: self.sum.load(Ordering::Relaxed) as f64 / unit,
            classes: counts
                .into_iter()
                .enumerate()
                .map(|(class, count)| (bound(class), count))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_maps_to_its_bucket() {
        let meter = Meter::new(250);
        for value in [
            0,
            1,
            250,
            251,
            500,
            501,
            8_192_000,
            8_192_001,
            u64::MAX >> 8,
        ] {
            meter.note(value);
        }
        meter.note_many(1000, 3);
        let spread = meter.spread(1e6);
        let filled: Vec<(f64, u64)> = spread
            .classes
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(
            filled,
            [
                (0.00025, 3),
                (0.0005, 2),
                (0.001, 4),
                (8.192, 1),
                (f64::INFINITY, 2)
            ]
        );
        assert_eq!(spread.count, 12);
    }
}
