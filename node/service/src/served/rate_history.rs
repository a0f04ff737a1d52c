//! Turns samples of counters into rates, and keeps a bounded history of them.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use quorate_machine::read::Stat;

/// The maximum number of subscriptions in one interval of the rate history. The busiest
/// subscriptions are kept first, then those with the largest backlogs.
const SUBSCRIPTIONS_PER_STEP: usize = 200;
/// Current rates are a moving average with this time constant.
const SMOOTHING_MS: f64 = 4000.0;

/// How far a history reaches back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span {
    /// Ten minutes, with a point for each sample.
    Minutes,
    /// Six hours, with a point for each minute.
    Hours,
}

impl Span {
    /// The minimum interval between points, and the total length of the history.
    fn lengths_ms(self) -> (u64, u64) {
        match self {
            Self::Minutes => (1000, 10 * 60_000),
            Self::Hours => (60_000, 6 * 60 * 60_000),
        }
    }
}

/// Messages per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rates {
    /// Messages published to the queue.
    pub published: f64,
    /// Messages acknowledged.
    pub acknowledged: f64,
    /// Failed attempts.
    pub failed: f64,
}

/// One point of the rate history, which covers one interval.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Point {
    /// When the interval ended, by replicated time.
    pub time_ms: u64,
    /// The average rates during the interval.
    pub rates: Rates,
    /// The number of unfinished messages at the end of the interval.
    pub length: u64,
    /// How many of the unfinished messages were parked.
    pub parked: u64,
    /// Some subscriptions are missing from this interval, so the values may be too low.
    pub is_partial: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) namespace: String,
    pub(crate) queue: String,
    pub(crate) subscription: String,
}

type Key<'a> = (&'a str, &'a str, &'a str);

impl Name {
    fn key(&self) -> Key<'_> {
        (&self.namespace, &self.queue, &self.subscription)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    /// The counts of published messages, acknowledged messages and failed attempts.
    totals: [u64; 3],
    length: u64,
    parked: u64,
}

impl Counters {
    pub(crate) fn of(stat: &Stat) -> Self {
        let totals = [stat.published, stat.counts.acknowledged, stat.counts.failed];
        Self {
            totals,
            length: stat.length,
            parked: stat.parked,
        }
    }

    /// Replaces the totals with their increase since `before`. A recreated subscription starts
    /// at 0.
    fn since(self, before: Self) -> Self {
        Self {
            totals: std::array::from_fn(|at| self.totals[at].saturating_sub(before.totals[at])),
            ..self
        }
    }

    fn per_second(&self, millis: u64) -> [f64; 3] {
        self.totals
            .map(|count| count as f64 * 1000.0 / millis as f64)
    }
}

/// All subscriptions at one time, sorted by name, with their smoothed rates.
#[derive(Default)]
pub(crate) struct Sample {
    time_ms: u64,
    all: Vec<(Arc<Name>, Counters, [f64; 3])>,
}

impl Sample {
    fn find(&self, key: Key<'_>) -> Option<&(Arc<Name>, Counters, [f64; 3])> {
        self.all
            .binary_search_by(|(name, ..)| name.key().cmp(&key))
            .ok()
            .map(|at| &self.all[at])
    }

    pub(crate) fn rates(&self, key: Key<'_>) -> Rates {
        let [published, acknowledged, failed] =
            self.find(key).map_or([0.0; 3], |(_, _, rates)| *rates);
        Rates {
            published,
            acknowledged,
            failed,
        }
    }

    fn next_sample(&self, time_ms: u64, counters: &[(Arc<Name>, Counters)]) -> Self {
        let millis = time_ms - self.time_ms;
        let weight = millis as f64 / (millis as f64 + SMOOTHING_MS);
        let next = |(name, now): &(Arc<Name>, Counters)| match self.find(name.key()) {
            // Reuse the earlier sample's `Arc` for the name, so that the history stores it only
            // once.
            Some((name, before, old)) => {
                let new = now.since(*before).per_second(millis);
                (
                    name.clone(),
                    *now,
                    std::array::from_fn(|at| old[at] + weight * (new[at] - old[at])),
                )
            }
            None => (name.clone(), *now, [0.0; 3]),
        };
        Self {
            time_ms,
            all: counters.iter().map(next).collect(),
        }
    }
}

/// What happened between two samples.
pub(crate) struct Step {
    time_ms: u64,
    millis: u64,
    /// The change in each subscription's counters, sorted by name.
    changes: Vec<(Arc<Name>, Counters)>,
    is_partial: bool,
}

impl Step {
    fn between(before: &Sample, now: &Sample) -> Self {
        let change = |(name, counters, _): &(Arc<Name>, Counters, _)| {
            // A new subscription must not count its queue's earlier publishes.
            let earlier = before
                .find(name.key())
                .map_or(*counters, |(_, earlier, _)| *earlier);
            Some((name.clone(), counters.since(earlier)))
                .filter(|(_, change)| *change != Counters::default())
        };
        let mut changes: Vec<_> = now.all.iter().filter_map(change).collect();
        let is_partial = changes.len() > SUBSCRIPTIONS_PER_STEP;
        if is_partial {
            changes.sort_by_key(|(_, change)| {
                Reverse((change.totals.iter().sum::<u64>(), change.length))
            });
            changes.truncate(SUBSCRIPTIONS_PER_STEP);
            changes.sort_by(|(one, _), (other, _)| one.key().cmp(&other.key()));
        }
        changes.shrink_to_fit();
        Self {
            time_ms: now.time_ms,
            millis: now.time_ms - before.time_ms,
            changes,
            is_partial,
        }
    }

    /// Sums this interval over the wanted subscriptions. A queue's publishes count once, however
    /// many subscriptions it has.
    pub(crate) fn sum_into_point(&self, is_wanted: impl Fn(&Name) -> bool) -> Point {
        let mut sum = Point {
            time_ms: self.time_ms,
            is_partial: self.is_partial,
            ..Point::default()
        };
        let mut last_queue = None;
        for (name, change) in self.changes.iter().filter(|(name, _)| is_wanted(name)) {
            let [published, acknowledged, failed] = change.per_second(self.millis);
            if last_queue.replace(&name.queue) != Some(&name.queue) {
                sum.rates.published += published;
            }
            sum.rates.acknowledged += acknowledged;
            sum.rates.failed += failed;
            sum.length += change.length;
            sum.parked += change.parked;
        }
        sum
    }
}

#[derive(Default)]
struct Ring {
    /// The sample at which the next interval begins.
    start: Option<Arc<Sample>>,
    steps: VecDeque<Arc<Step>>,
}

#[derive(Default)]
pub(crate) struct History {
    latest: Arc<Sample>,
    /// One ring buffer of steps for each [`Span`].
    rings: [Ring; 2],
}

impl History {
    pub(crate) fn latest(&self) -> Arc<Sample> {
        self.latest.clone()
    }

    pub(crate) fn steps(&self, span: Span) -> Vec<Arc<Step>> {
        self.rings[span as usize].steps.iter().cloned().collect()
    }

    /// Adds a sample to the history. `counters` must be sorted by name.
    pub(crate) fn add(&mut self, time_ms: u64, counters: &[(Arc<Name>, Counters)]) {
        if time_ms <= self.latest.time_ms {
            return;
        }
        self.latest = Arc::new(self.latest.next_sample(time_ms, counters));
        for (ring, span) in self.rings.iter_mut().zip([Span::Minutes, Span::Hours]) {
            let (step_ms, length_ms) = span.lengths_ms();
            let start = ring.start.get_or_insert_with(|| self.latest.clone());
            if time_ms - start.time_ms >= step_ms {
                ring.steps
                    .push_back(Arc::new(Step::between(start, &self.latest)));
                *start = self.latest.clone();
            }
            while ring
                .steps
                .pop_front_if(|step| time_ms - step.time_ms >= length_ms)
                .is_some()
            {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(queue: &str, subscription: &str, totals: [u64; 3]) -> (Arc<Name>, Counters) {
        let name = Name {
            namespace: "n".into(),
            queue: queue.into(),
            subscription: subscription.into(),
        };
        (
            Arc::new(name),
            Counters {
                totals,
                length: 5,
                parked: 1,
            },
        )
    }

    #[test]
    fn total_publish_rate_counts_a_message_once_across_subscriptions() {
        let mut history = History::default();
        history.add(
            1000,
            &[
                counters("q", "a", [100, 50, 0]),
                counters("q", "b", [100, 0, 0]),
            ],
        );
        history.add(
            3000,
            &[
                counters("q", "a", [120, 60, 2]),
                counters("q", "b", [120, 4, 0]),
            ],
        );
        let steps = history.steps(Span::Minutes);
        let rates = Rates {
            published: 10.0,
            acknowledged: 7.0,
            failed: 1.0,
        };
        assert_eq!(
            steps[0].sum_into_point(|_| true),
            Point {
                time_ms: 3000,
                rates,
                length: 10,
                parked: 2,
                is_partial: false
            }
        );
        assert_eq!(
            steps[0]
                .sum_into_point(|name| name.subscription == "b")
                .rates
                .published,
            10.0
        );
    }

    #[test]
    fn rate_history_is_bounded_and_keeps_the_busiest_queues() {
        let mut history = History::default();
        let mut all: Vec<_> = (0..210)
            .map(|nth| counters(&format!("q{nth:03}"), "s", [0; 3]))
            .collect();
        for step in 1..=1000 {
            all.iter_mut()
                .zip(0..)
                .for_each(|((_, one), nth)| one.totals[0] += 30 * nth);
            history.add(step * 30_000, &all);
        }
        assert_eq!(
            (
                history.steps(Span::Minutes).len(),
                history.steps(Span::Hours).len()
            ),
            (20, 360)
        );
        let last = history.steps(Span::Hours).pop().unwrap();
        let published = |queue: &str| {
            last.sum_into_point(|name| name.queue == queue)
                .rates
                .published
        };
        assert_eq!(
            (published("q209"), published("q010"), published("q009")),
            (209.0, 10.0, 0.0)
        );
        assert!(last.sum_into_point(|_| true).is_partial);
        assert_eq!(
            history.latest().rates(("n", "q009", "s")).published.round(),
            9.0
        );
    }
}
