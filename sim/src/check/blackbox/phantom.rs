//! Checks that every delivered message was published to that queue earlier and is intact.

use std::collections::BTreeMap;

use crate::check::history_index::QueueHistory;
use crate::check::report::Report;

const CHECK: &str = "B1-phantom";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    // Use each body's first send. A client may send a body again once it knows that the body was
    // not stored.
    let sends: BTreeMap<u64, _> = queue
        .sends
        .iter()
        .rev()
        .map(|send| (send.body, send))
        .collect();
    for delivery in &queue.deliveries {
        let at = format!(
            "{} {} (token {}) body {}",
            queue.name, delivery.position, delivery.token, delivery.body
        );
        let wrong = match sends.get(&delivery.body) {
            _ if delivery.bytes == 0 => format!("{at} is corrupt"),
            None => format!("{at} was never published"),
            Some(send) if send.invoked > delivery.event => {
                format!("{at} was delivered before #{} sent it", send.op.0)
            }
            Some(send) if send.bytes != delivery.bytes => {
                format!(
                    "{at} has {} bytes, but #{} sent {}",
                    delivery.bytes, send.op.0, send.bytes
                )
            }
            Some(_) => continue,
        };
        report.safety("P2", CHECK, delivery.at, wrong);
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
    fn detects_delivery_of_an_unpublished_message() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        story.delivered(5, 1, 1, 1, 7);
        assert!(story.run_check(check).is_empty());
        story.delivered(5, 2, 2, 1, 8);
        assert!(story.run_check(check)[0].contains("never published"));
        story.send(1, 8);
        assert!(story.run_check(check)[0].contains("was delivered before"));
    }

    #[test]
    fn detects_a_corrupt_body() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        story.delivered(5, 1, 1, 1, 7);
        for bytes in [0, 15] {
            if let Some(event) = story.events.last_mut()
                && let crate::history::What::Delivered { bytes: given, .. } = &mut event.what
            {
                *given = bytes;
            }
            assert_eq!(story.run_check(check).len(), 1, "{bytes}");
        }
    }
}
