use std::assert_matches;

use super::*;

type Answer = oneshot::Receiver<Result<(), Error>>;

fn item(position: u64, token: u64, outcome: v1::Outcome) -> (Item, Answer) {
    let (reply, answer) = oneshot::channel();
    let how = SettleAction {
        outcome,
        delay_ms: 0,
        reason: String::new(),
    };
    (
        Item::new(position, token, how, Duration::ZERO, Some(reply)),
        answer,
    )
}

fn settles_with(items: &[(u64, u64, v1::Outcome)]) -> (Settles, Vec<Answer>) {
    let mut settles = Settles::default();
    let mut answers = Vec::new();
    for &(position, token, outcome) in items {
        let (item, answer) = item(position, token, outcome);
        settles.push(item);
        answers.push(answer);
    }
    (settles, answers)
}

fn ranges(settle: &v1::Settle) -> Vec<(u64, u32, u64)> {
    settle
        .ranges
        .iter()
        .map(|range| (range.first_position, range.count, range.first_token))
        .collect()
}

/// In these tests, a message's first token is its position plus ten.
fn stale_rejection(position: u64) -> v1::SettleRefused {
    let refusal = v1::Refusal {
        reason: "STALE_LEASE".into(),
        ..Default::default()
    };
    v1::SettleRefused {
        first_position: position,
        count: 1,
        first_token: position + 10,
        refusal: Some(refusal),
    }
}

use v1::Outcome::{Ack, Retry};

#[test]
fn acks_of_consecutive_deliveries_are_sent_as_one_range() {
    let (mut settles, _answers) = settles_with(&[
        (3, 13, Ack),
        (1, 11, Ack),
        (2, 12, Ack),
        (5, 14, Ack),
        (6, 20, Ack),
    ]);
    let settle = settles.next().unwrap();
    assert_eq!(ranges(&settle), [(1, 3, 11), (5, 1, 14), (6, 1, 20)]);
    assert!(settles.next().is_none());
}

#[test]
fn acks_are_deferred_only_if_no_caller_awaits_them() {
    let mut settles = Settles::default();
    let mut settle = |items: &[(v1::Outcome, bool)]| {
        let mut answers = Vec::new();
        for (outcome, awaited) in items {
            let (reply, answer) = oneshot::channel();
            answers.push(answer);
            let how = SettleAction {
                outcome: *outcome,
                delay_ms: 0,
                reason: String::new(),
            };
            settles.push(Item::new(
                1,
                1,
                how,
                Duration::ZERO,
                awaited.then_some(reply),
            ));
        }
        settles.next().unwrap().with_next
    };
    assert!(settle(&[(Ack, false), (Ack, false)]));
    assert!(!settle(&[(Ack, false), (Ack, true)]), "one is awaited");
    assert!(
        !settle(&[(Ack, false), (Retry, false)]),
        "another consumer may have it"
    );
}

#[test]
fn interleaved_acks_and_retries_are_sent_in_call_order() {
    let (mut settles, _answers) = settles_with(&[(2, 12, Ack), (1, 11, Retry), (3, 13, Ack)]);
    assert_eq!(
        ranges(&settles.next().unwrap()),
        [(2, 1, 12), (1, 1, 11), (3, 1, 13)]
    );
}

#[test]
fn rejected_ack_does_not_fail_other_acks_in_the_same_request() {
    let shared = SessionBuffer::default();
    // The second message was leased again before its first lease was settled.
    let (mut settles, mut answers) = settles_with(&[(1, 11, Ack), (2, 12, Ack), (2, 22, Ack)]);
    let id = settles.next().unwrap().id;
    assert!(settles.on_settled(
        v1::Settled {
            id,
            refused: vec![stale_rejection(2)],
            ..Default::default()
        },
        &shared
    ));
    assert!(answers[0].try_recv().unwrap().is_ok());
    assert_matches!(
        answers[1].try_recv().unwrap(),
        Err(Error::StaleLease { position: 2 })
    );
    assert!(answers[2].try_recv().unwrap().is_ok());
    assert!(!settles.on_settled(
        v1::Settled {
            id,
            refused: Vec::new(),
            ..Default::default()
        },
        &shared
    ));
}

#[test]
fn stale_lease_error_on_a_resent_ack_is_definite_only_if_the_message_was_redelivered() {
    let shared = SessionBuffer::default();
    shared.record_server_time(Instant::now(), 0);
    let delivery = |(position, token)| v1::Delivery {
        position,
        token,
        lease_left_ms: 30_000,
        ..Default::default()
    };
    let push = |of: &[(u64, u64)]| {
        let deliveries = of.iter().copied().map(delivery).collect();
        shared.push(v1::Deliveries {
            deliveries,
            now_ms: 0,
        });
    };
    push(&[(1, 11), (2, 12)]);
    shared.pop();
    shared.pop();
    let (mut settles, mut answers) = settles_with(&[(1, 11, Ack), (2, 12, Ack)]);
    let first = settles.next().unwrap();
    settles.requeue_unanswered();
    shared.on_attached(
        &v1::Attached {
            resumed: true,
            ..Default::default()
        },
        Instant::now(),
    );
    push(&[(2, 12)]);
    let again = settles.next().unwrap();
    assert_eq!(ranges(&again), ranges(&first));
    settles.on_settled(
        v1::Settled {
            id: again.id,
            refused: vec![stale_rejection(1), stale_rejection(2)],
            ..Default::default()
        },
        &shared,
    );
    assert_matches!(
        answers[0].try_recv().unwrap(),
        Err(Error::SettleUnknown { position: 1 })
    );
    assert_matches!(
        answers[1].try_recv().unwrap(),
        Err(Error::StaleLease { position: 2 })
    );
}

#[test]
fn pending_settlements_time_out() {
    let shared = SessionBuffer::default();
    let (mut settles, mut answers) = settles_with(&[(1, 11, Ack)]);
    settles.next();
    let (waiting, mut unsent) = item(2, 12, Ack);
    settles.push(waiting);
    settles.fail_overdue(Instant::now(), &|| Error::Closed("consumer"), &shared);
    assert_matches!(
        answers[0].try_recv().unwrap(),
        Err(Error::SettleUnknown { position: 1 })
    );
    assert_matches!(unsent.try_recv().unwrap(), Err(Error::Closed(_)));
    assert!(settles.is_empty());
}

/// A rejected release reports no failure. It is not resent after a reconnect, because the server
/// then redelivers the message.
#[test]
fn releasing_a_dropped_delivery_is_best_effort() {
    let shared = SessionBuffer::default();
    let mut settles = Settles::default();
    settles.push(Item::quiet_release(1, 11, Duration::from_secs(9)));
    let settle = settles.next().unwrap();
    assert_eq!(settle.ranges[0].outcome(), v1::Outcome::Release);
    settles.on_settled(
        v1::Settled {
            id: settle.id,
            refused: vec![stale_rejection(1)],
            ..Default::default()
        },
        &shared,
    );
    assert!(shared.take_failures().is_empty());
    settles.push(Item::quiet_release(2, 12, Duration::from_secs(9)));
    settles.next();
    settles.push(Item::quiet_release(3, 13, Duration::from_secs(9)));
    settles.requeue_unanswered();
    assert!(settles.is_empty());
}

#[tokio::test(start_paused = true)]
async fn consumer_requests_the_server_time_only_if_no_other_request_will_return_it() {
    let shared = SessionBuffer::default();
    let (mut settles, _answers) = settles_with(&[(1, 11, Ack)]);
    settles.request_time();
    let id = settles.next().unwrap().id;
    assert!(!settles.wants_time() && settles.next().is_none());
    tokio::time::advance(Duration::from_secs(3)).await;
    assert!(settles.on_settled(
        v1::Settled {
            id,
            now_ms: 7,
            ..Default::default()
        },
        &shared
    ));
    assert_eq!(
        shared.time_since_sync(),
        Duration::from_secs(3),
        "since it was sent"
    );
    settles.request_time();
    assert!(
        settles.wants_time() && settles.is_empty(),
        "nobody waits for it"
    );
    let asked = settles.next().unwrap();
    assert!(asked.ranges.is_empty() && settles.next().is_none());
    settles.fail_overdue(Instant::now(), &|| Error::Closed("consumer"), &shared);
    settles.request_time();
    assert!(!settles.wants_time(), "it is asked for");
    assert!(settles.on_settled(
        v1::Settled {
            id: asked.id,
            now_ms: 9,
            ..Default::default()
        },
        &shared
    ));
    assert_eq!(shared.time_since_sync(), Duration::ZERO);
}
