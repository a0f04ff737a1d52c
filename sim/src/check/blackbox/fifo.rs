//! Checks that messages get their first delivery in queue order. The `keys` module covers queues
//! ordered by key.
//!
//! A delivery that is lost on the network makes a message appear skipped. Lease tokens are
//! consecutive, so each token that no client saw excuses exactly one skipped message.

use std::collections::BTreeSet;

use super::tokens::Tokens;
use crate::check::history_index::QueueHistory;
use crate::check::report::Report;

const CHECK: &str = "B4-first-in-first-out";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    if queue.keyed {
        return;
    }
    let tokens = Tokens::of(queue);
    let mut deliveries: Vec<_> = queue.deliveries.iter().collect();
    deliveries.sort_by_key(|delivery| (delivery.token, delivery.event));
    let positions: BTreeSet<u64> = deliveries
        .iter()
        .map(|delivery| delivery.position)
        .collect();
    let positions: Vec<u64> = positions.into_iter().collect();
    let mut leased = FenwickTree::new(positions.len());
    let mut seen = BTreeSet::new();
    for delivery in deliveries {
        let place = positions.partition_point(|position| *position < delivery.position);
        let earlier = delivery.position.saturating_sub(1) - leased.count_below(place);
        let unseen = tokens.count_unseen_between(0, delivery.token);
        if earlier > unseen {
            let what = format!(
                "{} {} was leased under token {} ahead of {earlier} earlier messages, but only \
                 {unseen} smaller tokens are unaccounted for",
                queue.name, delivery.position, delivery.token
            );
            report.safety("P3", CHECK, delivery.at, what);
        }
        if seen.insert(delivery.position) {
            leased.add(place);
        }
    }
}

/// A Fenwick tree: counts by index, with prefix sums in logarithmic time.
struct FenwickTree(Vec<u64>);

impl FenwickTree {
    fn new(places: usize) -> Self {
        FenwickTree(vec![0; places + 1])
    }

    fn add(&mut self, place: usize) {
        let mut at = place + 1;
        while at < self.0.len() {
            self.0[at] += 1;
            at += at.isolate_lowest_one();
        }
    }

    fn count_below(&self, place: usize) -> u64 {
        let mut at = place;
        let mut sum = 0;
        while at > 0 {
            sum += self.0[at];
            at -= at.isolate_lowest_one();
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    #[test]
    fn fifo_check_accepts_reordering_explained_by_unobserved_deliveries() {
        let mut story = HistoryBuilder::default();
        story.delivered(5, 3, 3, 1, 3); // 1 and 2 went to a consumer that crashed
        story.delivered(5, 1, 4, 1, 1);
        story.delivered(5, 4, 5, 1, 4);
        story.delivered(6, 2, 6, 1, 2);
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn detects_out_of_order_first_delivery() {
        let mut story = HistoryBuilder::default();
        story.delivered(5, 1, 1, 1, 1);
        story.delivered(5, 3, 2, 1, 3);
        story.delivered(5, 2, 3, 1, 2);
        assert!(story.run_check(check)[0].contains("q 3 was leased under token 2"));
    }
}
