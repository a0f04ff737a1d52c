//! Measures on a shard's leader how much work each namespace causes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::Measured;
use quorate_machine::limits::NAMESPACES_MAX;
use quorate_terms::partitions::stored;
use tokio::time::Instant;

/// A row that a command may touch costs about as much as replicating this many bytes.
const ROW_BYTES: u64 = 64;
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// Moving averages of the proposed commands' cost, in bytes per second. They restart in each Raft
/// term.
pub struct Traffic {
    /// The time constant of the moving average: after this long, a command weighs 1/e as much.
    window: Duration,
    term: Mutex<Term>,
}

struct Term {
    number: u64,
    begun: Instant,
    /// For each namespace: the exponentially decayed sum of its commands' costs, and when that sum
    /// was computed.
    sums: BTreeMap<String, (f64, Instant)>,
}

impl Term {
    fn new(number: u64) -> Self {
        Self {
            number,
            begun: Instant::now(),
            sums: BTreeMap::new(),
        }
    }
}

impl Traffic {
    /// Averages over about `window`.
    pub fn new(window: Duration) -> Self {
        Self {
            window: window.max(WINDOW_MIN),
            term: Mutex::new(Term::new(0)),
        }
    }

    /// Counts a command, and returns its cost in bytes.
    pub(super) fn add(&self, term: u64, namespace: &str, command: &Measured) -> u64 {
        let cost = command.bytes() as u64 + ROW_BYTES * command.weight();
        self.add_cost(term, namespace, cost as f64);
        cost
    }

    fn add_cost(&self, term: u64, namespace: &str, cost: f64) {
        let name = match stored(namespace) {
            "" => "default",
            name => name,
        };
        let now = Instant::now();
        self.in_term(term, |term| {
            if let Some((sum, at)) = term.sums.get_mut(name) {
                *sum = *sum * self.decay_factor(now.saturating_duration_since(*at)) + cost;
                *at = now;
            } else if (term.sums.len() as u64) < NAMESPACES_MAX {
                term.sums.insert(name.into(), (cost, now));
            }
        });
    }

    /// The rate of a namespace, given by its stored name.
    pub(super) fn of(&self, term: u64, name: &str) -> u64 {
        self.in_term(term, |term| {
            let sum = term.sums.get(name).map_or(0.0, |sum| self.decayed_sum(sum));
            self.rate(sum, term)
        })
    }

    /// The rate of all namespaces together. `None` until this Raft term has lasted long enough to
    /// measure it.
    pub(super) fn total(&self, term: u64) -> Option<u64> {
        self.in_term(term, |term| {
            term.sums.retain(|_, sum| self.decayed_sum(sum) >= 1.0);
            let sum = term.sums.values().map(|sum| self.decayed_sum(sum)).sum();
            (term.begun.elapsed() >= self.window / 2).then(|| self.rate(sum, term))
        })
    }

    fn in_term<T>(&self, number: u64, work: impl FnOnce(&mut Term) -> T) -> T {
        let mut term = self.term.lock();
        if term.number != number {
            *term = Term::new(number);
        }
        work(&mut term)
    }

    fn decay_factor(&self, age: Duration) -> f64 {
        (-age.div_duration_f64(self.window)).exp()
    }

    fn decayed_sum(&self, (sum, at): &(f64, Instant)) -> f64 {
        sum * self.decay_factor(at.elapsed())
    }

    /// Converts a decayed sum to bytes per second. Early in a Raft term, it corrects for the part
    /// of the averaging window that has no data yet.
    fn rate(&self, sum: f64, term: &Term) -> u64 {
        let covered = 1.0 - self.decay_factor(term.begun.elapsed().max(WINDOW_MIN));
        (sum / covered / self.window.as_secs_f64()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_steady_rate_is_known_early_and_forgotten_when_it_ends() {
        let traffic = Traffic::new(Duration::from_secs(30));
        let run = async |seconds| {
            for _ in 0..10 * seconds {
                traffic.add_cost(1, "", 100.0);
                traffic.add_cost(1, "shop@0", 300.0);
                tokio::time::advance(Duration::from_millis(100)).await;
            }
        };
        run(5).await;
        assert_eq!(traffic.total(1), None);
        assert!((990..=1010).contains(&traffic.of(1, "default")));
        run(10).await;
        assert!((2970..=3030).contains(&traffic.of(1, "shop")));
        assert!((3960..=4040).contains(&traffic.total(1).unwrap()));
        tokio::time::advance(Duration::from_secs(600)).await;
        assert_eq!(traffic.total(1), Some(0));
        run(1).await;
        assert_eq!((traffic.total(2), traffic.of(2, "shop")), (None, 0));
    }
}
