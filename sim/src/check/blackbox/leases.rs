//! Checks that only one consumer at a time holds a message's lease, the exclusive right to process
//! it.
//!
//! - Each lease has a unique number, its fencing token, which belongs to one message and one
//!   consumer.
//! - The tokens that a consumer sees for a message only increase, even if the queue is deleted and
//!   recreated.
//! - A request to end or extend a lease must fail if the message was already delivered under a
//!   newer lease.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::check::history_index::{Delivery, Fate, QueueHistory};
use crate::check::report::Report;
use crate::history::OpId;

const CHECK: &str = "B6-one-holder";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let mut leases = BTreeMap::new();
    let mut newest = BTreeMap::new();
    for delivery in &queue.deliveries {
        let token = delivery.token;
        let position = delivery.position;
        let lease = *leases.entry(token).or_insert((position, delivery.who));
        if lease != (position, delivery.who) {
            let what = format!(
                "{}: token {token} was issued twice: position {} to {:?} and position {position} \
                 to {:?}",
                queue.name, lease.0, lease.1, delivery.who
            );
            report.safety("P4", CHECK, delivery.at, what);
        }
        let newest = newest.entry((delivery.who, position)).or_insert(token);
        if *newest > token {
            let what = format!(
                "{} {position} was delivered with token {token} after {newest}",
                queue.name
            );
            report.safety("P4", CHECK, delivery.at, what);
        }
        *newest = token.max(*newest);
    }
    check_no_overlap(queue, report);
    check_tokens_increase(queue, report);
}

/// The period in which a lease is known to have been valid, as history indexes. It begins when a
/// client first saw the lease, and ends at the last proof that the lease was still held.
struct Span {
    from: usize,
    until: Option<(usize, OpId)>,
}

fn check_no_overlap(queue: &QueueHistory<'_>, report: &mut Report) {
    let mut spans: BTreeMap<(u64, u64), Span> = BTreeMap::new();
    for Delivery {
        position,
        token,
        event,
        ..
    } in &queue.deliveries
    {
        spans.entry((*position, *token)).or_insert(Span {
            from: *event,
            until: None,
        });
    }
    for settle in queue
        .settles
        .iter()
        .filter(|settle| settle.fate == Fate::Happened)
    {
        if let Some(span) = spans.get_mut(&(settle.position, settle.token)) {
            span.until = span.until.max(Some((settle.invoked, settle.op)));
        }
    }
    // Visit each message's leases from newest to oldest.
    let mut newer: Option<(u64, u64, usize)> = None;
    for ((position, token), span) in spans.iter().rev() {
        let later = newer.filter(|(of, ..)| of == position);
        if let (Some((_, later, from)), Some((until, op))) = (later, span.until)
            && from < until
        {
            let at = queue
                .settles
                .iter()
                .find(|settle| settle.op == op)
                .map_or(Duration::ZERO, |row| row.at);
            let what = format!(
                "{} {position}: token {token} was still valid when #{} settled it, but the newer \
                 token {later} had already been seen",
                queue.name, op.0
            );
            report.safety("P4", CHECK, at, what);
        }
        newer = Some(match later {
            Some((_, later, from)) if from < span.from => (*position, later, from),
            _ => (*position, *token, span.from),
        });
    }
}

fn check_tokens_increase(queue: &QueueHistory<'_>, report: &mut Report) {
    // Use each message's first send. A client may send a message again once it knows that the
    // message was not stored.
    let sent: BTreeMap<u64, usize> = queue
        .sends
        .iter()
        .rev()
        .map(|send| (send.body, send.invoked))
        .collect();
    let mut highest: Vec<(usize, u64)> = Vec::new();
    for delivery in &queue.deliveries {
        let before = highest.last().map_or(0, |(_, token)| *token);
        highest.push((delivery.event, before.max(delivery.token)));
    }
    for delivery in &queue.deliveries {
        let Some(sent) = sent.get(&delivery.body) else {
            continue;
        };
        let seen = highest.partition_point(|(event, _)| event < sent);
        let out = seen.checked_sub(1).map_or(0, |at| highest[at].1);
        if out >= delivery.token {
            let what = format!(
                "{} {} was leased under token {}, but was published after token {out} was issued",
                queue.name, delivery.position, delivery.token
            );
            report.safety("P4", CHECK, delivery.at, what);
        }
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
    fn detects_a_lease_held_by_two_consumers() {
        let mut story = HistoryBuilder::default();
        story.delivered(5, 1, 1, 1, 7);
        story.delivered(5, 1, 1, 1, 7); // again, after its session was resumed
        story.delivered(6, 1, 2, 2, 7);
        assert_eq!(story.run_check(check), Vec::<String>::new());
        story.delivered(5, 1, 2, 2, 7);
        assert_eq!(story.run_check(check).len(), 1);
    }

    #[test]
    fn detects_reused_and_decreasing_lease_tokens() {
        let mut story = HistoryBuilder::default();
        story.delivered(5, 1, 4, 1, 7);
        story.delivered(5, 2, 4, 1, 8);
        assert!(story.run_check(check)[0].contains("token 4"));
        let mut story = HistoryBuilder::default();
        story.delivered(5, 1, 4, 1, 7);
        story.delivered(5, 1, 3, 1, 7);
        assert!(story.run_check(check)[0].contains("token 3 after 4"));
    }

    #[test]
    fn detects_overlapping_leases() {
        for (settled, found) in [(false, 0), (true, 1)] {
            let mut story = HistoryBuilder::default();
            story.delivered(5, 1, 1, 1, 7);
            story.delivered(5, 2, 2, 1, 8);
            story.delivered(6, 1, 3, 1, 7);
            // The consumer may not know yet that it lost the lease, but extending the lease must
            // fail.
            let answer = if settled {
                Answer::Done
            } else {
                Answer::Refused("STALE_LEASE".into())
            };
            story.settled(5, 1, 1, How::Extend(None), answer);
            story.acked(5, 2, 2);
            story.acked(6, 1, 3);
            assert_eq!(story.run_check(check).len(), found);
        }
    }

    #[test]
    fn detects_a_lower_lease_token_on_a_message_published_later() {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        let under_way = story.send(1, 8);
        story.delivered(5, 1, 4, 1, 7);
        story.record_receipt(1, under_way, 2);
        story.published(1, 9, 3);
        story.delivered(6, 2, 3, 1, 8); // may have been leased before the first was seen
        assert_eq!(story.run_check(check), Vec::<String>::new());
        story.delivered(6, 3, 2, 1, 9);
        assert!(story.run_check(check)[0].contains("was published after token 4 was issued"));
    }
}
