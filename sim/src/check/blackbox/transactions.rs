//! Checks that transactions are atomic: either all of a transaction's publishes and
//! acknowledgements take effect or none do, and the response to the client says which.
//!
//! Other modules detect a transaction that is applied twice (`dedup`) and check its
//! acknowledgements like any others (`leases`, `settled`).

use std::collections::BTreeMap;

use crate::check::history_index::{Delivery, Fate, HistoryIndex, QueueHistory, Transaction};
use crate::check::report::Report;
use crate::history::{Answer, How};

const CHECK: &str = "B10-transactions";

/// Each queue's history by queue name, with its deliveries indexed by message body number.
type Queues<'q, 'a> = BTreeMap<&'q str, (&'q QueueHistory<'a>, BTreeMap<u64, &'q Delivery<'a>>)>;

pub(super) fn check(past: &HistoryIndex<'_>, queues: &[QueueHistory<'_>], report: &mut Report) {
    let mut known: Queues<'_, '_> = BTreeMap::new();
    for queue in queues {
        // Keep each message's first delivery.
        let bodies = queue
            .deliveries
            .iter()
            .rev()
            .map(|delivery| (delivery.body, delivery))
            .collect();
        known.insert(queue.name, (queue, bodies));
    }
    for transaction in past.transactions() {
        let evidence_applied = evidence_applied(&transaction, &known);
        let evidence_not_applied = evidence_not_applied(&transaction, &known);
        if let (Some(evidence_applied), Some(evidence_not_applied)) =
            (evidence_applied, evidence_not_applied)
        {
            let what = format!(
                "transaction #{}: {evidence_applied}, but {evidence_not_applied}",
                transaction.op.0
            );
            report.safety("P6", CHECK, transaction.at, what);
        }
    }
}

/// Describes evidence that the transaction took effect, if there is any.
fn evidence_applied(transaction: &Transaction<'_>, known: &Queues<'_, '_>) -> Option<String> {
    if transaction.fate == Fate::Happened {
        return Some("it was confirmed".into());
    }
    let (delivery, queue) = first_delivered(transaction, known)?;
    Some(format!(
        "its body {} was delivered from {queue}",
        delivery.body
    ))
}

/// The first delivery of any message that the transaction published.
fn first_delivered<'q, 'a>(
    transaction: &Transaction<'a>,
    known: &Queues<'q, 'a>,
) -> Option<(&'q Delivery<'a>, &'a str)> {
    let delivered = transaction.sends.iter().filter_map(|sent| {
        let (_, bodies) = known.get(sent.queue.as_str())?;
        Some((*bodies.get(&sent.body)?, sent.queue.as_str()))
    });
    delivered.min_by_key(|(delivery, _)| delivery.event)
}

/// Describes evidence that all or part of the transaction did not take effect, if there is any.
fn evidence_not_applied(transaction: &Transaction<'_>, known: &Queues<'_, '_>) -> Option<String> {
    match transaction.answer {
        Some(answer @ (Answer::Refused(_) | Answer::NotDone(_))) => {
            return Some(format!("it returned {answer:?}"));
        }
        Some(Answer::Transacted { positions, .. })
            if positions.len() != transaction.sends.len() =>
        {
            return Some(format!(
                "it returned the wrong number of positions: {positions:?}"
            ));
        }
        _ => {}
    }
    evidence_not_acknowledged(transaction, known)
        .or_else(|| evidence_not_published(transaction, known))
}

/// Describes a message that the transaction should have acknowledged, but that was leased again or
/// acknowledged by another call.
fn evidence_not_acknowledged(
    transaction: &Transaction<'_>,
    known: &Queues<'_, '_>,
) -> Option<String> {
    for ack in transaction.acks {
        let Some((queue, _)) = known.get(ack.queue.as_str()) else {
            continue;
        };
        let at = format!("{} {} (token {})", ack.queue, ack.position, ack.token);
        let later = queue
            .deliveries
            .iter()
            .find(|row| row.position == ack.position && row.token > ack.token);
        if let Some(later) = later {
            return Some(format!("{at} was leased again under token {}", later.token));
        }
        let other = queue.settles.iter().find(|row| {
            let is_ack = row.how == How::Ack && row.fate == Fate::Happened;
            is_ack && row.position == ack.position && row.op != transaction.op
        });
        if let Some(other) = other {
            return Some(format!(
                "{at} was acked by #{} under token {}",
                other.op.0, other.token
            ));
        }
    }
    None
}

/// Describes a message that the transaction should have published, but that was never delivered.
/// The message counts as missing only if a client saw its queue empty after receiving another
/// message of the same transaction.
fn evidence_not_published(transaction: &Transaction<'_>, known: &Queues<'_, '_>) -> Option<String> {
    let (first, _) = first_delivered(transaction, known)?;
    for sent in transaction.sends {
        let Some((queue, bodies)) = known.get(sent.queue.as_str()) else {
            continue;
        };
        if bodies.contains_key(&sent.body) || queue.was_deleted() {
            continue;
        }
        let empty = queue
            .stats
            .iter()
            .find(|(op, stat)| stat.length + stat.unseen == 0 && op.invoked > first.event);
        if let Some((op, _)) = empty {
            let name = &sent.queue;
            let body = sent.body;
            return Some(format!(
                "{name} was empty at #{} and body {body} had not been delivered",
                op.id.0
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;
    use crate::history::{Acked, Answer, Call, Sent};

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        super::check(past, &past.queues(), report);
    }

    fn unknown_answer() -> Answer {
        Answer::Unknown("…".into())
    }

    /// A history with one leased message, and a transaction that acknowledges it and publishes two
    /// more.
    fn history_with_transaction(answer: Answer) -> HistoryBuilder {
        let mut story = HistoryBuilder::default();
        story.published(1, 7, 1);
        story.delivered(5, 1, 1, 1, 7);
        let acks = vec![Acked {
            queue: "q".into(),
            position: 1,
            token: 1,
        }];
        let sent = |body| Sent {
            queue: "q".into(),
            body,
            bytes: crate::check::fixtures::BYTES,
        };
        story.record_completed_call(
            5,
            Call::Transact {
                number: 3,
                acks,
                sends: vec![sent(8), sent(9)],
            },
            answer,
        );
        story
    }

    fn committed_answer(positions: &[u64]) -> Answer {
        Answer::Transacted {
            version: 1,
            positions: positions.to_vec(),
        }
    }

    #[test]
    fn accepts_transactions_applied_entirely_or_not_at_all() {
        for answer in [committed_answer(&[2, 3]), unknown_answer()] {
            let mut story = history_with_transaction(answer);
            story.delivered(6, 2, 2, 1, 8);
            story.delivered(6, 3, 3, 1, 9);
            story.record_empty_queue(3);
            assert_eq!(story.run_check(check), Vec::<String>::new());
        }
        for answer in [
            Answer::Refused("PRECONDITION_FAILED".into()),
            unknown_answer(),
        ] {
            let mut story = history_with_transaction(answer);
            story.delivered(6, 1, 2, 2, 7);
            story.acked(6, 1, 2);
            story.record_empty_queue(1);
            assert_eq!(story.run_check(check), Vec::<String>::new());
        }
    }

    #[test]
    fn detects_a_partially_applied_transaction() {
        type Act = fn(&mut HistoryBuilder);
        let cases: [(Answer, Act, &str); 6] = [
            (
                committed_answer(&[2]),
                |_| {},
                "it returned the wrong number of positions: [2]",
            ),
            (
                committed_answer(&[2, 3]),
                |story| story.delivered(6, 1, 2, 1, 7),
                "it was confirmed, but q 1 (token 1) was leased again under token 2",
            ),
            (
                committed_answer(&[2, 3]),
                |story| story.acked(6, 1, 2),
                "q 1 (token 1) was acked by #2 under token 2",
            ),
            (
                Answer::Refused("UNKNOWN_QUEUE".into()),
                |story| story.delivered(6, 2, 2, 1, 8),
                "its body 8 was delivered from q, but it returned Refused",
            ),
            (
                unknown_answer(),
                |story| {
                    story.delivered(6, 2, 2, 1, 8);
                    story.delivered(6, 1, 3, 1, 7);
                },
                "its body 8 was delivered from q, but q 1 (token 1) was leased again under token 3",
            ),
            (
                unknown_answer(),
                |story| {
                    story.delivered(6, 3, 2, 1, 9);
                    story.record_empty_queue(3);
                },
                "q was empty at #2 and body 8 had not been delivered",
            ),
        ];
        for (answer, act, says) in cases {
            let mut story = history_with_transaction(answer);
            act(&mut story);
            let found = story.run_check(check);
            assert!(
                found.len() == 1 && found[0].contains(says),
                "found {found:?}, expected {says}"
            );
        }
    }
}
