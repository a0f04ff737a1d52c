//! Checks that the positions (offsets) of a queue's messages have no gaps and follow publish order.
//!
//! Order must hold within one producer's session, and between any two publishes that do not overlap
//! in time. If a message was sent several times, its first send gives its start time, and its last
//! send gives its place in the session.

use std::collections::{BTreeMap, BTreeSet};

use crate::check::history_index::{Fate, QueueHistory, Send};
use crate::check::report::Report;

const CHECK: &str = "B5-positions";

/// A message whose position is known, with the operations that sent it.
#[derive(Clone, Copy)]
struct Placed<'a> {
    first: &'a Send<'a>,
    last: &'a Send<'a>,
    position: u64,
}

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let delivered: BTreeMap<u64, u64> = queue
        .deliveries
        .iter()
        .map(|row| (row.body, row.position))
        .collect();
    let mut placed: BTreeMap<u64, Placed<'_>> = BTreeMap::new();
    for send in &queue.sends {
        let Some(position) = send.position.or_else(|| delivered.get(&send.body).copied()) else {
            continue;
        };
        placed
            .entry(send.body)
            .or_insert(Placed {
                first: send,
                last: send,
                position,
            })
            .last = send;
    }
    let mut placed: Vec<Placed<'_>> = placed.into_values().collect();
    placed.sort_by_key(|row| row.last.op);
    check_no_gaps(queue, &placed, report);
    check_session_order(queue, &placed, report);
    check_real_time_order(queue, &placed, report);
}

/// Checks that each unobserved position can be explained by a send with an unknown outcome.
fn check_no_gaps(queue: &QueueHistory<'_>, placed: &[Placed<'_>], report: &mut Report) {
    let mut seen: BTreeSet<u64> = placed.iter().map(|row| row.position).collect();
    seen.extend(queue.deliveries.iter().map(|delivery| delivery.position));
    let placed: BTreeSet<u64> = placed.iter().map(|row| row.last.body).collect();
    let open = queue
        .sends
        .iter()
        .filter(|send| send.fate == Fate::Unknown && !placed.contains(&send.body))
        .count();
    let last = seen.last().copied().unwrap_or(0);
    let missing = last - seen.len() as u64;
    if missing > open as u64 || seen.first() == Some(&0) {
        let gap = (1..=last)
            .find(|position| !seen.contains(position))
            .unwrap_or(0);
        let what = format!(
            "{}: among positions 1 to {last}, {missing} are missing, starting at {gap}, but only \
             {open} sends have an unknown outcome",
            queue.name
        );
        report.safety(
            "P2",
            CHECK,
            queue
                .sends
                .last()
                .map_or_else(Default::default, |send| send.at),
            what,
        );
    }
}

/// Checks that a session's messages are stored in send order, regardless of when the sends return.
fn check_session_order(queue: &QueueHistory<'_>, placed: &[Placed<'_>], report: &mut Report) {
    let mut last: BTreeMap<_, (u64, &Send<'_>)> = BTreeMap::new();
    for Placed {
        last: send,
        position,
        ..
    } in placed.iter().filter(|row| !row.last.session.is_empty())
    {
        if let Some((before, earlier)) = last.insert((send.who, send.session), (*position, send))
            && before >= *position
        {
            let what = format!(
                "{}: #{} got position {position}, but the earlier #{} of the same session got \
                 {before}",
                queue.name, send.op.0, earlier.op.0
            );
            report.safety("P2", CHECK, send.at, what);
        }
    }
}

/// Checks that a send that starts after another returns gets a later position.
fn check_real_time_order(queue: &QueueHistory<'_>, placed: &[Placed<'_>], report: &mut Report) {
    // Track the highest position that any completed send has returned. Every send that starts later
    // must get a higher position.
    let mut events: Vec<(usize, bool, &Send<'_>, u64)> = Vec::new();
    for Placed {
        first,
        last,
        position,
    } in placed
    {
        events.push((first.invoked, false, first, *position));
        if let (Some(returned), Some(_)) = (last.returned, last.position) {
            events.push((returned, true, last, *position));
        }
    }
    events.sort_by_key(|(place, ..)| *place);
    let mut known: (u64, u64) = (0, 0);
    for (_, is_return, send, position) in events {
        if is_return {
            known = known.max((position, send.op.0));
        } else if position <= known.0 {
            let what = format!(
                "{}: #{} got position {position}, but #{}, which returned before it began, got {}",
                queue.name, send.op.0, known.1, known.0
            );
            report.safety("P2", CHECK, send.at, what);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;
    use crate::history::Answer;

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    #[test]
    fn accepts_any_order_for_concurrent_sends_from_different_sessions() {
        let mut story = HistoryBuilder::default();
        let a = story.send(1, 7);
        let b = story.send(2, 8);
        let c = story.send(3, 9);
        story.record_receipt(1, a, 3);
        story.record_receipt(2, b, 1);
        assert_eq!(
            story.run_check(check),
            Vec::<String>::new(),
            "position 2 may belong to the unanswered send"
        );
        story.answer(3, c, Answer::NotDone("…".into()));
        assert!(story.run_check(check)[0].contains("only 0 sends have an unknown outcome"));
    }

    #[test]
    fn detects_a_position_gap() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        story.published(1, 8, 3);
        assert!(story.run_check(check)[0].contains("1 are missing, starting at 2"));
        story.delivered(5, 2, 1, 1, 9);
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn detects_positions_out_of_publish_order() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 2);
        story.published(2, 8, 1);
        assert!(story.run_check(check)[0].contains("returned before it began"));

        let mut story = HistoryBuilder::default();
        let a = story.send(1, 7);
        let b = story.send(1, 8);
        story.record_receipt(1, a, 2);
        story.record_receipt(1, b, 1);
        assert!(story.run_check(check)[0].contains("of the same session"));
    }

    #[test]
    fn resent_message_is_ordered_by_its_last_send() {
        let mut story = HistoryBuilder::default();
        for body in [7, 8] {
            let lost = story.send(1, body);
            story.answer(1, lost, Answer::Unknown("…".into()));
        }
        story.published(2, 9, 1);
        story.published(1, 7, 2);
        story.published(1, 8, 3);
        assert_eq!(story.run_check(check), Vec::<String>::new());
        story.published(1, 6, 2);
        assert!(!story.run_check(check).is_empty());
    }
}
