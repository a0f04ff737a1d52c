//! Metric samples, and the short-lived cache of queue metrics.

use quorate_machine::Versions;
use quorate_terms::histogram::Histogram;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::table::{self, Metric};
use crate::access::Principal;

/// One sample of a metric.
#[derive(Debug, Clone)]
pub struct Sample {
    /// The metric.
    pub metric: &'static Metric,
    /// Values of the metric's labels, in their order.
    pub labels: Vec<String>,
    /// The value.
    pub value: Value,
}

/// The value of a sample.
#[derive(Debug, Clone)]
pub enum Value {
    /// A number.
    Number(f64),
    /// A distribution of values.
    Histogram(Histogram),
}

/// The samples collected for a scrape.
#[derive(Debug, Default)]
pub struct Samples(Vec<Sample>);

impl Samples {
    /// Adds a numeric sample.
    #[expect(
        clippy::cast_precision_loss,
        reason = "nobody sees the difference in a graph"
    )]
    pub fn add(&mut self, metric: &'static Metric, labels: &[&str], value: u64) {
        self.push(metric, labels, Value::Number(value as f64));
    }

    pub(super) fn push(&mut self, metric: &'static Metric, labels: &[&str], value: Value) {
        debug_assert_eq!(labels.len(), metric.labels.len(), "{}", metric.name);
        self.0.push(Sample {
            metric,
            labels: labels.iter().map(|label| (*label).to_owned()).collect(),
            value,
        });
    }

    pub(super) fn extend(&mut self, others: &Self) {
        self.0.extend_from_slice(&others.0);
    }

    /// All samples, grouped by metric.
    pub fn by_metric(mut self) -> Vec<Sample> {
        let place = |metric: &Metric| table::ALL.iter().position(|one| *one == metric);
        self.0.sort_by_key(|sample| place(sample.metric));
        self.0
    }
}

/// The cache of queue metrics, and the settings for collecting metrics.
pub struct Gathered {
    /// The most recently collected queue metrics, with the collection time and the caller.
    /// Concurrent scrapes wait on the lock during collection.
    pub(super) last: Mutex<Option<(Instant, Principal, Samples)>>,
    pub(super) subscriptions_max: usize,
    /// The labels of the version metric.
    pub(super) build: (&'static str, Versions),
}

impl Gathered {
    /// Creates an empty cache. Only the `subscriptions_max` subscriptions with the largest backlogs
    /// get their own series. Without that limit, a monitoring system would store series for every
    /// queue of every cluster.
    pub fn new(subscriptions_max: usize) -> Self {
        Self {
            last: Mutex::default(),
            subscriptions_max,
            build: ("unknown", Versions::OWN),
        }
    }

    /// Sets the commit and the formats that the version metric shows.
    pub fn of_build(self, commit: &'static str, versions: Versions) -> Self {
        Self {
            build: (commit, versions),
            ..self
        }
    }
}
