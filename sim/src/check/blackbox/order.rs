//! Checks that no message overtakes an earlier one in queues that are configured for strict (total)
//! order.
//!
//! A consumer may receive a message only if each earlier one is acknowledged, dead-lettered or held
//! by the same consumer. An attempt to acknowledge counts, even if its outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::parked::Parked;
use crate::check::history_index::{Fate, QueueHistory};
use crate::check::report::Report;
use crate::history::{How, Who};

const CHECK: &str = "B9-total-order";

enum Seen {
    Acked(u64),
    Delivered(usize),
    Detached(Who),
}

/// A set of positions. The positions from 1 up to the first gap are stored as one number, `up_to`.
#[derive(Default)]
struct Covered {
    up_to: u64,
    beyond: BTreeSet<u64>,
}

impl Covered {
    fn add(&mut self, position: u64) {
        self.beyond.insert(position);
        while self.beyond.remove(&(self.up_to + 1)) {
            self.up_to += 1;
        }
        if position <= self.up_to {
            self.beyond.remove(&position);
        }
    }

    fn has(&self, position: u64) -> bool {
        position <= self.up_to || self.beyond.contains(&position)
    }
}

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    if !queue.total {
        return;
    }
    let mut events: Vec<(usize, Seen)> = Vec::new();
    let acks = queue
        .settles
        .iter()
        .filter(|row| row.how == How::Ack && row.fate != Fate::Absent);
    events.extend(acks.map(|settle| (settle.invoked, Seen::Acked(settle.position))));
    events.extend(
        queue
            .deliveries
            .iter()
            .enumerate()
            .map(|(nth, row)| (row.event, Seen::Delivered(nth))),
    );
    events.extend(
        queue
            .detached
            .iter()
            .map(|(place, who)| (*place, Seen::Detached(*who))),
    );
    events.sort_by_key(|(place, _)| *place);

    let mut acked = Covered::default();
    let parked = Parked::of(queue);
    // For each consumer: the positions that it received, and a watermark. Every message up to the
    // watermark was either acknowledged or received by this consumer.
    let mut handed: BTreeMap<Who, (Covered, u64)> = BTreeMap::new();
    for (_, seen) in events {
        let delivery = match seen {
            Seen::Acked(position) => {
                acked.add(position);
                continue;
            }
            Seen::Detached(who) => {
                handed.remove(&who);
                continue;
            }
            Seen::Delivered(nth) => &queue.deliveries[nth],
        };
        let (mine, without_gap) = handed.entry(delivery.who).or_default();
        mine.add(delivery.position);
        *without_gap = (*without_gap).max(acked.up_to).max(mine.up_to);
        let is_covered = |position| mine.has(position) || acked.has(position);
        while is_covered(*without_gap + 1) {
            *without_gap += 1;
        }
        let is_due = |position: &u64| {
            !is_covered(*position) && !parked.may_be_parked_at(*position, delivery.token)
        };
        if let Some(earlier) = (*without_gap + 1..delivery.position).find(is_due) {
            let what = format!(
                "{} {} (token {}) was delivered to {:?} before {earlier}, which no client had \
                 tried to ack",
                queue.name, delivery.position, delivery.token, delivery.who
            );
            report.safety("P3", CHECK, delivery.at, what);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;
    use crate::history::{Answer, Call};

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    fn sample_history(total: bool) -> HistoryBuilder {
        let mut story = HistoryBuilder::default();
        story.create(total);
        story.delivered(5, 1, 1, 1, 1);
        story.delivered(5, 2, 2, 1, 2);
        story.delivered(5, 3, 3, 1, 3);
        story.acked(5, 3, 3);
        story.acked(5, 1, 1);
        story
    }

    #[test]
    fn accepts_in_order_delivery_across_consumers() {
        let mut story = sample_history(true);
        story.delivered(6, 2, 4, 1, 2);
        story.delivered(6, 4, 5, 1, 4);
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn detects_out_of_order_delivery() {
        for total in [true, false] {
            let mut story = sample_history(total);
            story.delivered(6, 4, 5, 1, 4); // the other consumer still holds 2
            assert_eq!(story.run_check(check).len(), usize::from(total));
        }
    }

    #[test]
    fn dead_lettered_message_may_be_overtaken_until_it_is_redriven() {
        let mut story = sample_history(true);
        story.delivered(6, 4, 5, 1, 4);
        story.parked(2);
        story.redriven();
        story.delivered(7, 2, 6, 1, 2);
        assert_eq!(story.run_check(check), Vec::<String>::new());
        story.delivered(6, 5, 7, 1, 5);
        assert!(story.run_check(check)[0].contains("before 2"));
    }

    #[test]
    fn detects_reordering_even_if_the_skipped_message_is_dead_lettered_later() {
        let mut story = sample_history(true);
        story.delivered(6, 4, 5, 1, 4);
        story.delivered(7, 2, 6, 1, 2);
        story.parked(2);
        assert!(story.run_check(check)[0].contains("before 2"));
    }

    #[test]
    fn detects_a_reattached_consumer_skipping_its_earlier_unacked_messages() {
        let mut story = sample_history(true);
        story.record_completed_call(5, Call::Detach { queue: "q".into() }, Answer::Done);
        story.delivered(5, 4, 5, 1, 4);
        assert!(story.run_check(check)[0].contains("before 2"));
    }
}
