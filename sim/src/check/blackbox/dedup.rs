//! Checks that retried publishes create no duplicates: each message has one position (offset) in
//! its queue, and each position holds one message.

use std::collections::BTreeMap;

use crate::check::history_index::QueueHistory;
use crate::check::report::Report;

const CHECK: &str = "B3-dedup";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let of_sends = queue
        .sends
        .iter()
        .filter_map(|send| Some((send.body, send.position?, send.at)));
    let of_deliveries = queue
        .deliveries
        .iter()
        .map(|row| (row.body, row.position, row.at));
    let mut positions = BTreeMap::new();
    let mut bodies = BTreeMap::new();
    for (body, position, at) in of_sends.chain(of_deliveries) {
        let known = *positions.entry(body).or_insert(position);
        if known != position {
            let what = format!(
                "{}: body {body} is stored twice, at positions {known} and {position}",
                queue.name
            );
            report.safety("P5", CHECK, at, what);
        }
        let known = *bodies.entry(position).or_insert(body);
        if known != body {
            let what = format!(
                "{}: position {position} has two bodies, {known} and {body}",
                queue.name
            );
            report.safety("P2", CHECK, at, what);
        }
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
    fn detects_duplicate_messages_and_reused_positions() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        story.published(1, 8, 2);
        story.delivered(5, 1, 1, 1, 7);
        story.delivered(5, 1, 9, 2, 7);
        assert!(story.run_check(check).is_empty());
        story.delivered(5, 3, 10, 1, 7);
        assert!(story.run_check(check)[0].contains("body 7 is stored twice, at positions 1 and 3"));
        story.published(2, 9, 2);
        assert!(
            story
                .run_check(check)
                .iter()
                .any(|found| found.contains("position 2 has two bodies, 8 and 9"))
        );
    }
}
