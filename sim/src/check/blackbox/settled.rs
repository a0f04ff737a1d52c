//! Checks that acknowledgements are final:
//!
//! - an acknowledged message is never redelivered;
//! - a delivery is acknowledged or requeued at most once;
//! - once a message is redelivered, requests that refer to its earlier delivery are rejected.

use std::collections::BTreeMap;

use crate::check::history_index::{Fate, QueueHistory, Settle};
use crate::check::report::Report;
use crate::history::How;

const CHECK: &str = "B7-settled";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let happened: Vec<&Settle> = queue
        .settles
        .iter()
        .filter(|settle| settle.fate == Fate::Happened)
        .collect();
    let mut acked: BTreeMap<u64, &Settle> = BTreeMap::new();
    let mut ended: BTreeMap<(u64, u64), &Settle> = BTreeMap::new();
    for settle in &happened {
        let position = settle.position;
        let token = settle.token;
        if !matches!(settle.how, How::Extend(_))
            && let Some(first) = ended.insert((position, token), settle)
        {
            let what = format!(
                "{} {position}: #{} and #{} both ended the lease with token {token}",
                queue.name, first.op.0, settle.op.0
            );
            report.safety("P4", CHECK, settle.at, what);
        }
        if settle.how == How::Ack
            && let Some(first) = acked.insert(position, settle)
        {
            let what = format!(
                "{} {position} was acked by both #{} and #{}",
                queue.name, first.op.0, settle.op.0
            );
            report.safety("P4", CHECK, settle.at, what);
        }
    }
    for delivery in &queue.deliveries {
        if let Some(ack) = acked.get(&delivery.position)
            && delivery.token > ack.token
        {
            let what = format!(
                "{} {} was leased under token {} after #{} had acked it under token {}",
                queue.name, delivery.position, delivery.token, ack.op.0, ack.token
            );
            report.safety("P4", CHECK, delivery.at, what);
        }
    }
    check_stale_settles(queue, &happened, &ended, report);
}

/// Checks that no settle (ack, retry, release or extend) succeeded with a stale lease token. A
/// token is stale if the history shows that its lease was superseded or had ended before the call
/// began.
fn check_stale_settles(
    queue: &QueueHistory<'_>,
    happened: &[&Settle],
    ended: &BTreeMap<(u64, u64), &Settle>,
    report: &mut Report,
) {
    enum Seen<'a> {
        Token(u64, u64),
        Begins(&'a Settle),
    }
    let mut events: Vec<(usize, Seen<'_>)> = queue
        .deliveries
        .iter()
        .map(|row| (row.event, Seen::Token(row.position, row.token)))
        .collect();
    for settle in happened {
        events.push((settle.invoked, Seen::Begins(settle)));
        events.extend(
            settle
                .returned
                .map(|place| (place, Seen::Token(settle.position, settle.token))),
        );
    }
    events.sort_by_key(|(place, _)| *place);
    let mut newest: BTreeMap<u64, u64> = BTreeMap::new();
    for (_, seen) in events {
        let settle = match seen {
            Seen::Token(position, token) => {
                let newest = newest.entry(position).or_insert(token);
                *newest = token.max(*newest);
                continue;
            }
            Seen::Begins(settle) => settle,
        };
        if let Some(newest) = newest
            .get(&settle.position)
            .filter(|newest| **newest > settle.token)
        {
            let what = format!(
                "{} {}: #{} settled token {} after token {newest} was issued",
                queue.name, settle.position, settle.op.0, settle.token
            );
            report.safety("P4", CHECK, settle.at, what);
        }
        let over = ended.get(&(settle.position, settle.token));
        if let Some(over) =
            over.filter(|over| over.returned.is_some_and(|place| place < settle.invoked))
        {
            let what = format!(
                "{} {}: #{} settled token {}, whose lease #{} had ended",
                queue.name, settle.position, settle.op.0, settle.token, over.op.0
            );
            report.safety("P4", CHECK, settle.at, what);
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

    fn sample_history() -> HistoryBuilder {
        let mut story = HistoryBuilder::default();
        story.delivered(5, 1, 1, 1, 7);
        story.settled(5, 1, 1, How::Extend(None), Answer::Done);
        story.settled(5, 1, 1, How::Release(None), Answer::Done);
        story.delivered(6, 1, 2, 1, 7);
        story
    }

    #[test]
    fn accepts_a_history_in_which_each_lease_is_settled_at_most_once() {
        let mut story = sample_history();
        story.settled(5, 1, 1, How::Ack, Answer::Refused("STALE_LEASE".into()));
        story.acked(6, 1, 2);
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn detects_a_double_ack() {
        let mut story = sample_history();
        story.acked(6, 1, 2);
        story.acked(7, 1, 3);
        assert!(story.run_check(check)[0].contains("was acked by both"));
    }

    #[test]
    fn detects_redelivery_after_ack() {
        let mut story = sample_history();
        story.acked(6, 1, 2);
        story.delivered(7, 1, 3, 1, 7);
        assert!(story.run_check(check)[0].contains("after #2 had acked it"));
    }

    #[test]
    fn detects_a_successful_lease_extension_with_a_stale_token() {
        let mut story = sample_history();
        story.settled(5, 1, 1, How::Extend(None), Answer::Done);
        let found = story.run_check(check);
        assert!(found[0].contains("after token 2 was issued"), "{found:?}");
        assert!(found[1].contains("whose lease #1 had ended"), "{found:?}");
    }
}
