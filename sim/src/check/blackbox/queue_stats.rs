//! Checks the statistics that a queue reports, such as its length, against the recorded client
//! calls. The statistics must reflect every call that completed before the statistics request, and
//! no call that began after its response.

use std::ops::RangeInclusive;

use quorate_client::QueueStat;

use crate::check::history_index::{Fate, Op, QueueHistory, queue_of};
use crate::check::report::Report;
use crate::history::How;

const CHECK: &str = "B11-figures";

/// Counts the elements of the sorted slice `places` that are below `end`.
fn count_below(places: &[usize], end: usize) -> u64 {
    places.partition_point(|place| *place < end) as u64
}

fn sorted(places: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut places: Vec<usize> = places.collect();
    places.sort_unstable();
    places
}

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let received = queue
        .sends
        .iter()
        .filter(|send| send.fate == Fate::Happened);
    let stored_surely = sorted(received.filter_map(|send| send.returned));
    let stored_maybe = queue
        .sends
        .iter()
        .filter(|send| send.fate != Fate::Absent)
        .map(|send| send.invoked);
    let stored_maybe = sorted(stored_maybe);
    let acks = || queue.settles.iter().filter(|settle| settle.how == How::Ack);
    let done_surely = sorted(
        acks()
            .filter(|ack| ack.fate == Fate::Happened)
            .filter_map(|ack| ack.returned),
    );
    let mut first_asked = std::collections::BTreeMap::new();
    for ack in acks().filter(|ack| ack.fate != Fate::Absent) {
        first_asked.entry(ack.position).or_insert(ack.invoked);
    }
    let done_maybe = sorted(first_asked.into_values());

    for (op, stat) in &queue.stats {
        let Some((returned, ..)) = op.returned else {
            continue;
        };
        let stored = count_below(&stored_surely, op.invoked)..=count_below(&stored_maybe, returned);
        let done = count_below(&done_surely, op.invoked)..=count_below(&done_maybe, returned);
        let length =
            stored.start().saturating_sub(*done.end())..=stored.end().saturating_sub(*done.start());
        check_stat(op, stat, stored, length, report);
    }
}

/// Checks one response with queue statistics. The reported last position must be in the range
/// `stored`, and the reported length in the range `length`.
pub(super) fn check_stat(
    op: &Op<'_>,
    stat: &QueueStat,
    stored: RangeInclusive<u64>,
    length: RangeInclusive<u64>,
    report: &mut Report,
) {
    let (Some(name), Some((_, at, _))) = (queue_of(op.call), op.returned) else {
        return;
    };
    let of_states = stat.ready + stat.leased + stat.delayed + stat.retrying + stat.parked;
    let wrong = if !stored.contains(&stat.last_position) {
        format!("last position {} is outside {stored:?}", stat.last_position)
    } else if !length.contains(&(stat.length + stat.unseen)) {
        format!(
            "length {} plus {} unseen is outside {length:?}",
            stat.length, stat.unseen
        )
    } else if stat.length != of_states {
        format!(
            "length is {}, but the counts per state add up to {of_states}",
            stat.length
        )
    } else if stat.delayed > 0 {
        // Do not check the parked count. A message is legitimately parked if several consumers in a
        // row crash while holding it.
        format!(
            "{} messages are delayed, but none was published with a delay",
            stat.delayed
        )
    } else if (stat.length == 0) != (stat.first_position == 0)
        || stat.first_position > stat.last_position
    {
        format!(
            "length {} is inconsistent with first position {}",
            stat.length, stat.first_position
        )
    } else if stat.first_position != 0 && stat.last_position - stat.first_position + 1 < stat.length
    {
        format!(
            "length {} does not fit between positions {} and {}",
            stat.length, stat.first_position, stat.last_position
        )
    } else {
        return;
    };
    report.safety(
        "P7",
        CHECK,
        at,
        format!(
            "#{} returned impossible statistics for {name}: {wrong}",
            op.id.0
        ),
    );
}

#[cfg(test)]
mod tests {
    use quorate_client::QueueStat;

    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    fn stat(length: u64, first_position: u64, last_position: u64) -> QueueStat {
        QueueStat {
            length,
            ready: length,
            first_position,
            last_position,
            ..Default::default()
        }
    }

    fn sample_history() -> HistoryBuilder {
        let mut story = HistoryBuilder::default();
        for body in 1..=3 {
            story.published(1, body, body);
        }
        story.send(2, 4);
        story.delivered(5, 1, 1, 1, 1);
        story.acked(5, 1, 1);
        story
    }

    #[test]
    fn accepts_stats_consistent_with_the_history() {
        let parked = QueueStat {
            ready: 1,
            parked: 1,
            ..stat(2, 2, 3)
        };
        let behind = QueueStat {
            unseen: 2,
            ..stat(0, 0, 3)
        };
        for good in [stat(2, 2, 3), stat(3, 2, 4), parked, behind] {
            let mut story = sample_history();
            story.stat(good);
            assert_eq!(story.run_check(check), Vec::<String>::new());
        }
    }

    #[test]
    fn detects_impossible_stats() {
        let uneven = QueueStat {
            ready: 1,
            ..stat(2, 2, 3)
        };
        let delayed = QueueStat {
            ready: 1,
            delayed: 1,
            ..stat(2, 2, 3)
        };
        let bad = [
            stat(2, 2, 2),
            stat(4, 1, 5),
            stat(1, 3, 3),
            stat(4, 1, 4),
            stat(2, 0, 3),
            stat(3, 3, 4),
            QueueStat {
                unseen: 2,
                ..stat(2, 2, 3)
            },
            uneven,
            delayed,
        ];
        for (nth, bad) in bad.into_iter().enumerate() {
            let mut story = sample_history();
            story.stat(bad);
            assert_eq!(story.run_check(check).len(), 1, "case {nth}");
        }
    }
}
