//! Counts the writes, reads and deliveries that the checks examined. If there are too few, the
//! simulation is reported as inconclusive instead of passing.

use std::time::Duration;

use super::history_index::HistoryIndex;
use crate::history::{Answer, Call, Event};
use crate::summary::Counts;

/// If clients work for at least this long, the run is inconclusive unless it reaches the minimum
/// counts in `FLOORS`.
const WORKLOAD_TIME_MIN: Duration = Duration::from_secs(60);
/// The minimum numbers of writes, reads and deliveries to check against the log.
const FLOORS: [(&str, u64); 3] = [("writes", 20), ("reads", 5), ("deliveries", 5)];

/// Whether the clients have completed too few operations, given how long they ran. Counts only the
/// kinds of response that the checks can always match to a log entry.
pub(crate) fn has_too_few_ops(events: &[Event], worked: Duration) -> bool {
    let past = HistoryIndex::of(events);
    let mut counts = [0, 0, past.deliveries.len() as u64];
    for op in past.ops.values() {
        let Some((_, _, answer)) = op.returned else {
            continue;
        };
        match (op.call, answer) {
            (Call::Publish { .. }, Answer::Receipt { .. })
            | (Call::Settle { .. }, Answer::Done)
            | (_, Answer::Transacted { .. }) => counts[0] += 1,
            (_, Answer::Stat(_) | Answer::Peeked(_) | Answer::Kv(_) | Answer::Listed(_)) => {
                counts[1] += 1
            }
            _ => {}
        }
    }
    worked >= WORKLOAD_TIME_MIN
        && FLOORS
            .iter()
            .zip(counts)
            .any(|((_, floor), count)| count < 2 * floor)
}

/// Counts of what the checks examined during a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Judged {
    /// Whether the end-of-run checks ran.
    pub(crate) finished: bool,
    /// The log index at which the reference model stopped following the log, if it stopped early.
    pub(crate) left: Option<u64>,
    /// The number of log entries that were also applied to the reference model.
    pub(crate) entries: u64,
    /// Write responses checked against the log.
    pub(crate) writes: u64,
    /// Reads checked against the model.
    pub(crate) reads: u64,
    /// Deliveries checked against the log.
    pub(crate) deliveries: u64,
    /// Full scans of a replica's state.
    pub(crate) scans: u64,
    /// The number of state rows compared with the log replay at the end of the run.
    pub(crate) rows: u64,
    /// The number of items that each check examined, by check name.
    pub(crate) by_check: Counts,
}

impl Judged {
    /// Explains why too little was checked for a run of this length, or returns `None` if coverage
    /// is sufficient.
    pub(crate) fn shortfall(&self, worked: Duration) -> Option<String> {
        if !self.finished {
            return Some("the run did not finish, so its history was not checked".into());
        }
        if let Some(index) = self.left {
            return Some(format!(
                "the model stopped following the log at entry {index}, so no response was checked \
                 against it"
            ));
        }
        let none = [
            ("entry was applied to the model", self.entries),
            ("state was scanned", self.scans),
            ("row was compared with a replay of the log", self.rows),
            ("read was checked against the model", self.reads),
        ];
        if let Some((what, _)) = none.iter().find(|(_, count)| *count == 0) {
            return Some(format!("no {what}"));
        }
        let counts = [self.writes, self.reads, self.deliveries];
        let few = FLOORS
            .iter()
            .zip(counts)
            .find(|((_, floor), count)| count < floor);
        let ((what, floor), count) = few.filter(|_| worked >= WORKLOAD_TIME_MIN)?;
        Some(format!(
            "only {count} {what} were checked in {} s of work; the minimum is {floor}",
            worked.as_secs()
        ))
    }
}

/// Counts the items that each black-box check examines. The labels are listed in `blackbox`.
pub(super) fn counts_by_check(past: &HistoryIndex<'_>) -> Counts {
    let mut counts = Counts::new();
    for queue in past.queues() {
        let mut add =
            |name: &str, count: usize| *counts.entry(name.to_owned()).or_default() += count as u64;
        let sends = queue.sends.len();
        let deliveries = queue.deliveries.len();
        add("B1", deliveries);
        add(
            "B2",
            if queue.drained_at_event().is_some() {
                sends
            } else {
                0
            },
        );
        add("B3", sends);
        add("B4", deliveries);
        add("B5", sends);
        add("B6", deliveries);
        add("B7", queue.settles.len());
        add("B8", deliveries);
        add("B9", if queue.total { deliveries } else { 0 });
        add("B11", queue.stats.len());
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::HistoryBuilder;

    const MINUTE: Duration = Duration::from_secs(60);

    fn sufficient_coverage() -> Judged {
        let whole = Judged {
            finished: true,
            entries: 90,
            writes: 50,
            reads: 30,
            deliveries: 40,
            ..Judged::default()
        };
        Judged {
            scans: 3,
            rows: 500,
            ..whole
        }
    }

    #[test]
    fn simulation_with_enough_checked_operations_meets_minimum_coverage() {
        assert_eq!(sufficient_coverage().shortfall(MINUTE), None);
    }

    #[test]
    fn each_coverage_shortfall_is_reported() {
        type Take = fn(&mut Judged);
        let ways: [(Take, &str); 9] = [
            (|judged| judged.finished = false, "did not finish"),
            (|judged| judged.left = Some(17), "at entry 17"),
            (|judged| judged.entries = 0, "no entry"),
            (|judged| judged.scans = 0, "no state"),
            (|judged| judged.rows = 0, "no row"),
            (|judged| judged.reads = 0, "no read"),
            (
                |judged| judged.writes = 19,
                "19 writes were checked in 60 s",
            ),
            (|judged| judged.reads = 4, "4 reads"),
            (|judged| judged.deliveries = 4, "4 deliveries"),
        ];
        for (take, expected) in ways {
            let mut judged = sufficient_coverage();
            take(&mut judged);
            let told = judged.shortfall(MINUTE).expect(expected);
            assert!(told.contains(expected), "{told}");
        }
    }

    #[test]
    fn short_simulation_needs_no_minimum_coverage() {
        let little = Judged {
            writes: 0,
            deliveries: 0,
            reads: 1,
            ..sufficient_coverage()
        };
        assert_eq!(little.shortfall(Duration::from_secs(5)), None);
    }

    #[test]
    fn producer_open_responses_do_not_count_towards_minimum_coverage() {
        let mut story = HistoryBuilder::default();
        for n in 1..=20 {
            story.published(1, n, n);
            story.delivered(5, n, n, 1, n);
            story.acked(5, n, n);
            story.record_completed_call(
                1,
                Call::OpenProducer {
                    session: "s".into(),
                    ttl_ms: 0,
                },
                Answer::Opened { last_seq: n },
            );
        }
        assert!(has_too_few_ops(&story.events, MINUTE), "nothing was read");
        (0..10).for_each(|_| story.record_empty_queue(20));
        assert!(!has_too_few_ops(&story.events, MINUTE));
    }

    #[test]
    fn coverage_counts_the_events_that_each_check_examined() {
        let mut story = HistoryBuilder::default();
        story.create(true);
        story.published(1, 7, 1);
        story.delivered(5, 1, 1, 1, 7);
        story.acked(5, 1, 1);
        let of = |story: &HistoryBuilder| counts_by_check(&HistoryIndex::of(&story.events));
        let counts = of(&story);
        assert!(
            ["B1", "B3", "B5", "B7", "B9"]
                .iter()
                .all(|name| counts[*name] == 1),
            "{counts:?}"
        );
        assert_eq!((counts["B2"], counts["B11"]), (0, 0));
        story.record_empty_queue(1);
        assert_eq!((of(&story)["B2"], of(&story)["B11"]), (1, 1));
    }
}
