//! Checks that no message is lost. Once a queue has been emptied at the end of the simulation,
//! every confirmed message must have been delivered, and a consumer must have tried to acknowledge
//! it.

use std::collections::BTreeSet;

use crate::check::history_index::{Fate, QueueHistory};
use crate::check::report::Report;
use crate::history::How;

const CHECK: &str = "B2-loss";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let Some(drained) = queue.drained_at_event() else {
        return;
    };
    let delivered: BTreeSet<u64> = queue
        .deliveries
        .iter()
        .filter(|delivery| delivery.event < drained)
        .map(|delivery| delivery.position)
        .collect();
    let acked: BTreeSet<u64> = queue
        .settles
        .iter()
        .filter(|settle| {
            settle.how == How::Ack && settle.fate != Fate::Absent && settle.invoked < drained
        })
        .map(|settle| settle.position)
        .collect();
    let receipts: Vec<_> = queue
        .sends
        .iter()
        .filter_map(|send| Some((send.position?, send)))
        .collect();
    let last = receipts
        .iter()
        .map(|(position, _)| *position)
        .max()
        .unwrap_or(0);
    let all = receipts.len();
    let lost: Vec<_> = receipts
        .into_iter()
        .filter(|(position, _)| !(delivered.contains(position) && acked.contains(position)))
        .collect();
    for (position, send) in &lost {
        let how = if delivered.contains(position) {
            "delivered but never acked"
        } else {
            "never delivered"
        };
        let what = format!(
            "{} {position} (#{} body {}) was confirmed and is lost ({how}); {} of {all} confirmed \
             messages up to position {last} are lost",
            queue.name,
            send.op.0,
            send.body,
            lost.len()
        );
        report.safety("P1", CHECK, send.at, what);
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;
    use crate::history::{Answer, How};

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    #[test]
    fn detects_a_lost_message_once_the_queue_is_drained() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        story.published(1, 8, 2);
        story.delivered(5, 1, 1, 1, 7);
        story.acked(5, 1, 1);
        assert!(story.run_check(check).is_empty(), "not drained yet");
        story.record_empty_queue(2);
        let found = story.run_check(check);
        assert!(
            found.len() == 1 && found[0].contains("q 2 (#1 body 8)"),
            "{found:?}"
        );
    }

    #[test]
    fn ack_with_a_lost_response_is_not_message_loss() {
        for (answer, lost) in [
            (Answer::Unknown("…".into()), 0),
            (Answer::NotDone("…".into()), 1),
        ] {
            let mut story = HistoryBuilder::default();
            story.published(1, 7, 1);
            story.delivered(5, 1, 1, 1, 7);
            story.settled(5, 1, 1, How::Ack, answer);
            story.record_empty_queue(1);
            assert_eq!(story.run_check(check).len(), lost);
        }
    }
}
