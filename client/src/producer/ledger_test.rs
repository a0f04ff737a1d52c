use std::assert_matches;

use super::*;
use crate::error::{Reason, Refusal};
use bytes::Bytes;

type Answer = oneshot::Receiver<Result<Confirmed, Error>>;

fn limits(messages: usize, bytes: usize) -> BatchLimits {
    BatchLimits {
        messages,
        bytes,
        linger: Duration::ZERO,
        window: (usize::MAX, usize::MAX),
        compress: None,
    }
}

fn item(body: &str) -> (Item, Answer) {
    let (reply, answer) = oneshot::channel();
    let message = Bytes::copy_from_slice(body.as_bytes());
    let share = message_size(&message) as u32;
    let now = Instant::now();
    (
        Item {
            share,
            message,
            submitted_at: now,
            deadline: now,
            reply,
            detour: None,
        },
        answer,
    )
}

fn ledger_with(batch_messages: usize, bodies: &[&str]) -> (Ledger, Vec<Answer>) {
    let mut ledger = Ledger::new(10, limits(batch_messages, 1 << 20));
    let mut answers = Vec::new();
    for body in bodies {
        let (item, answer) = item(body);
        ledger.push(item);
        answers.push(answer);
    }
    (ledger, answers)
}

fn drain_batches(ledger: &mut Ledger) -> Vec<(u64, Vec<String>)> {
    let text = |message: &Bytes| String::from_utf8(message.to_vec()).unwrap();
    std::iter::from_fn(|| ledger.next_batch("q"))
        .map(|batch| (batch.first_seq, batch.messages.iter().map(text).collect()))
        .collect()
}

fn receipt(first_seq: u64, first_position: u64, count: u32) -> v1::Receipt {
    let positions = vec![v1::PositionRun {
        first_position,
        count,
        duplicate: false,
    }];
    v1::Receipt {
        first_seq,
        positions,
        partitions: 0,
    }
}

fn invalid_error() -> Error {
    Error::Refused(Refusal {
        reason: Reason::Invalid,
        message: String::new(),
        action: String::new(),
        retry: false,
        details: Default::default(),
        unmet: None,
    })
}

#[test]
fn batches_are_split_at_the_message_count_and_byte_limits() {
    let (mut ledger, _answers) = ledger_with(2, &["a", "b", "c"]);
    assert_eq!(
        drain_batches(&mut ledger),
        [(11, vec!["a".into(), "b".into()]), (13, vec!["c".into()])]
    );

    let mut ledger = Ledger::new(0, limits(100, 300));
    let large = "x".repeat(1000);
    for body in ["a", large.as_str(), "b"] {
        ledger.push(item(body).0);
    }
    let sizes: Vec<usize> = drain_batches(&mut ledger)
        .iter()
        .map(|(_, bodies)| bodies.len())
        .collect();
    assert_eq!(sizes, [1, 1, 1]);
}

#[test]
fn publish_confirmation_gives_each_message_in_the_batch_its_position() {
    let (mut ledger, mut answers) = ledger_with(3, &["a", "b", "c", "d"]);
    drain_batches(&mut ledger);
    let freed = ledger.confirm(&v1::Receipt {
        partitions: 0,
        first_seq: 11,
        positions: vec![
            v1::PositionRun {
                first_position: 5,
                count: 1,
                duplicate: true,
            },
            v1::PositionRun {
                first_position: 9,
                count: 2,
                duplicate: false,
            },
        ],
    });
    assert_eq!(freed.map(|freed| freed.messages), Some(3));
    let got: Vec<_> = answers[..3]
        .iter_mut()
        .map(|a| a.try_recv().unwrap().unwrap().receipt)
        .collect();
    assert_eq!(
        got.iter().map(|r| r.position).collect::<Vec<_>>(),
        [5, 9, 10]
    );
    assert_eq!(
        got.iter().map(|r| r.duplicate).collect::<Vec<_>>(),
        [true, false, false]
    );
    assert_eq!(
        (ledger.confirmed(), ledger.acked_seq(), ledger.unanswered()),
        (13, 13, 1)
    );
    // A duplicate receipt changes nothing, and one that matches no batch is reported.
    assert_eq!(ledger.confirm(&receipt(11, 5, 3)), Some(Freed::default()));
    assert_eq!(ledger.confirm(&receipt(15, 5, 1)), None);
    assert_eq!(ledger.confirm(&receipt(14, 5, 2)), None);
}

#[test]
fn reconnect_resends_batches_with_the_same_sequence_numbers() {
    let (mut ledger, _answers) = ledger_with(2, &["a", "b", "c", "d", "e"]);
    let first = drain_batches(&mut ledger);
    ledger.confirm(&receipt(11, 1, 2));
    ledger.push(item("f").0);
    ledger.rewind(14);
    let again = drain_batches(&mut ledger);
    assert_eq!(again[..2], first[1..]);
    assert_eq!(again[2], (16, vec!["f".into()]));
}

#[test]
fn batches_after_a_rejected_batch_get_new_sequence_numbers() {
    let (mut ledger, mut answers) = ledger_with(1, &["a", "bad", "c", "d"]);
    drain_batches(&mut ledger);
    ledger.refuse(12, 1, &invalid_error());
    ledger.mark_gap(13);
    ledger.mark_gap(14);
    assert_eq!(ledger.unanswered(), 1); // "a" keeps its number until its receipt
    ledger.rewind(11);
    assert_eq!(
        drain_batches(&mut ledger),
        [
            (11, vec!["a".into()]),
            (12, vec!["c".into()]),
            (13, vec!["d".into()])
        ]
    );
    assert!(answers[1].try_recv().unwrap().is_err());
    ledger.confirm(&receipt(11, 1, 1));
    ledger.confirm(&receipt(12, 2, 1));
    ledger.confirm(&receipt(13, 3, 1));
    assert!(ledger.is_empty());
    assert_eq!(answers[3].try_recv().unwrap().unwrap().receipt.position, 3);
}

#[test]
fn producer_failure_reports_an_unknown_outcome_only_for_messages_already_sent() {
    let (mut ledger, mut answers) = ledger_with(1, &["a", "b"]);
    ledger.next_batch("q");
    ledger.fail(&Error::Closed("producer"));
    assert_matches!(answers[0].try_recv().unwrap(), Err(Error::Unknown { .. }));
    assert_matches!(answers[1].try_recv().unwrap(), Err(Error::Closed(_)));
    assert!(ledger.is_empty());
}

#[test]
fn producer_failure_after_reconnect_reports_unknown_outcomes_only_for_stored_messages() {
    let (mut ledger, mut answers) = ledger_with(1, &["a", "b", "c"]);
    drain_batches(&mut ledger);
    ledger.rewind(11);
    assert!(ledger.is_stored(11) && !ledger.is_stored(12));
    ledger.fail(&Error::Closed("producer"));
    assert_matches!(answers[0].try_recv().unwrap(), Err(Error::Unknown { .. }));
    for answer in &mut answers[1..] {
        assert_matches!(
            answer.try_recv().unwrap(),
            Err(Error::Closed(_)),
            "nothing travels under the old epoch"
        );
    }
}

#[test]
fn partial_batch_lingers_until_it_is_full_or_a_caller_awaits_confirmation() {
    let linger = Duration::from_millis(50);
    let lingering = |messages, window| {
        let limits = BatchLimits {
            linger,
            window: (window, usize::MAX),
            ..limits(messages, 1 << 20)
        };
        Ledger::new(0, limits)
    };
    let mut ledger = lingering(3, 100);
    assert_eq!(ledger.lingers_until(), None, "nothing is there");
    let (first, _answer) = item("a");
    let submitted_at = first.submitted_at;
    ledger.push(first);
    ledger.push(item("b").0);
    assert_eq!(
        ledger.lingers_until(),
        Some(submitted_at + linger),
        "the oldest decides"
    );
    ledger.push(item("c").0);
    assert_eq!(ledger.lingers_until(), None, "it is full");
    ledger.next_batch("q").expect("a batch");
    ledger.push(item("d").0);
    assert!(ledger.lingers_until().is_some());
    ledger.skip_linger();
    assert_eq!(ledger.lingers_until(), None);
    ledger.next_batch("q").expect("a batch");
    ledger.push(item("e").0);
    assert!(ledger.lingers_until().is_some(), "who came later waits");
    ledger.rewind(0);
    assert_eq!(ledger.lingers_until(), None, "what is sent again does not");

    let mut ledger = lingering(100, 2);
    ledger.push(item("a").0);
    ledger.push(item("b").0);
    assert_eq!(ledger.lingers_until(), None, "no more can come");
}
