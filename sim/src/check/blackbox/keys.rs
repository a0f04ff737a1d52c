//! Checks that messages with the same key are delivered in order, in queues that are ordered by
//! key.
//!
//! A consumer may receive a message only if each earlier message with that key is finished or held
//! by the same consumer. A message is finished once a client has tried to acknowledge it, or its
//! queue was deleted. The simulated clients allow only one message in flight per key, so a requeue
//! cannot race with the next delivery.

use std::collections::BTreeMap;

use crate::check::history_index::{Delivery, Fate, QueueHistory};
use crate::check::report::Report;
use crate::history::{How, Who, key_of_body};

const CHECK: &str = "B9-key-order";

enum Seen {
    AckRequested(u64),
    Requeued(u64, u64),
    Delivered(usize),
    Detached(Who),
}

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    if !queue.keyed {
        return;
    }
    let mut open = positions_by_key(queue);
    // For each consumer: the positions delivered to it, with their lease tokens.
    let mut handed: BTreeMap<Who, BTreeMap<u64, u64>> = BTreeMap::new();
    for (_, seen) in ordering_events(queue) {
        match seen {
            Seen::AckRequested(position) => {
                open.values_mut()
                    .for_each(|places| places.retain(|at, _| *at != position));
            }
            Seen::Requeued(position, token) => {
                handed
                    .values_mut()
                    .for_each(|mine| mine.retain(|at, by| (*at, *by) != (position, token)));
            }
            Seen::Detached(who) => drop(handed.remove(&who)),
            Seen::Delivered(nth) => {
                let delivery = &queue.deliveries[nth];
                let mine = handed.entry(delivery.who).or_default();
                let earlier = open.get(&key_of_body(delivery.body)).and_then(|places| {
                    let waits = |(position, sent): &(&u64, &usize)| {
                        !mine.contains_key(position)
                            && !may_be_deleted_between(queue, **sent, delivery.event)
                    };
                    places.range(..delivery.position).find(waits)
                });
                if let Some((earlier, _)) = earlier {
                    report_overtaking(queue, delivery, *earlier, report);
                }
                mine.insert(delivery.position, delivery.token);
            }
        }
    }
}

/// For each key: the known positions of its messages, each with the history index at which the
/// message was sent.
fn positions_by_key(queue: &QueueHistory<'_>) -> BTreeMap<u64, BTreeMap<u64, usize>> {
    let delivered: BTreeMap<u64, u64> = queue
        .deliveries
        .iter()
        .map(|row| (row.body, row.position))
        .collect();
    let mut places: BTreeMap<u64, BTreeMap<u64, usize>> = BTreeMap::new();
    for send in queue.sends.iter().rev() {
        if let Some(position) = send.position.or_else(|| delivered.get(&send.body).copied()) {
            places
                .entry(key_of_body(send.body))
                .or_default()
                .insert(position, send.invoked);
        }
    }
    places
}

/// The queue's acks, requeues, deliveries and consumer detaches, in history order.
fn ordering_events(queue: &QueueHistory<'_>) -> Vec<(usize, Seen)> {
    let mut events: Vec<(usize, Seen)> = Vec::new();
    for settle in &queue.settles {
        match settle.how {
            How::Ack if settle.fate != Fate::Absent => {
                events.push((settle.invoked, Seen::AckRequested(settle.position)));
            }
            How::Retry(_) | How::Release(_) if settle.fate == Fate::Happened => {
                let back = |place| (place, Seen::Requeued(settle.position, settle.token));
                events.extend(settle.returned.map(back));
            }
            _ => {}
        }
    }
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
    events
}

/// Whether the queue may have been deleted between two indexes in the history.
fn may_be_deleted_between(queue: &QueueHistory<'_>, from: usize, to: usize) -> bool {
    queue
        .deletes
        .iter()
        .any(|(begun, over)| *begun < to && *over > from)
}

fn report_overtaking(
    queue: &QueueHistory<'_>,
    delivery: &Delivery<'_>,
    earlier: u64,
    report: &mut Report,
) {
    let what = format!(
        "{} {} (token {}) was delivered to {:?} before {earlier} of the same key, which no client \
         had tried to ack",
        queue.name, delivery.position, delivery.token, delivery.who
    );
    report.safety("P3", CHECK, delivery.at, what);
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;
    use crate::history::{Answer, Call, How};

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    /// A history in which messages 1, 4 and 7 share a key and message 2 has another. A consumer
    /// holds message 1.
    fn sample_history() -> HistoryBuilder {
        let mut story = HistoryBuilder::of("keyed-1");
        for (position, body) in [(1, 1), (2, 2), (3, 4), (4, 7)] {
            story.published(1, body, position);
        }
        story.delivered(5, 1, 1, 1, 1);
        story
    }

    #[test]
    fn accepts_interleaved_keys_that_are_each_in_order() {
        let mut story = sample_history();
        story.delivered(6, 2, 2, 1, 2);
        story.acked(5, 1, 1);
        story.delivered(6, 3, 3, 1, 4);
        story.settled(6, 3, 3, How::Release(None), Answer::Done);
        story.delivered(5, 3, 4, 1, 4);
        story.acked(5, 3, 4);
        story.delivered(6, 4, 5, 1, 7);
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn detects_reordering_within_a_key() {
        let mut story = sample_history();
        story.delivered(6, 3, 2, 1, 4);
        assert!(story.run_check(check)[0].contains("before 1 of the same key"));
        // The check skips queues that are not ordered by key.
        story.queue = "q";
        story.events.clear();
        story.delivered(6, 3, 2, 1, 4);
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn detects_a_message_overtaking_a_requeued_message_with_the_same_key() {
        for (answer, found) in [(Answer::Done, 1), (Answer::Unknown("…".into()), 0)] {
            let mut story = sample_history();
            story.settled(5, 1, 1, How::Retry(None), answer);
            story.delivered(5, 3, 2, 1, 4);
            assert_eq!(story.run_check(check).len(), found);
        }
        let mut story = sample_history();
        story.record_completed_call(
            5,
            Call::Detach {
                queue: "keyed-1".into(),
            },
            Answer::Done,
        );
        story.delivered(5, 3, 2, 1, 4);
        assert_eq!(story.run_check(check).len(), 1);
    }

    #[test]
    fn messages_of_a_deleted_queue_are_ignored_when_checking_key_order() {
        let mut story = sample_history();
        story.delete();
        story.published(1, 10, 5);
        story.published(1, 13, 6);
        story.delivered(6, 5, 2, 1, 10);
        assert_eq!(story.run_check(check), Vec::<String>::new());
        story.delivered(7, 6, 3, 1, 13);
        assert!(story.run_check(check)[0].contains("before 5 of the same key"));
    }
}
