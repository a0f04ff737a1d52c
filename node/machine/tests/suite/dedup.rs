//! Tests that a resent publish is stored once and returns its original positions (guarantee P5).

use std::assert_matches;

use crate::common::{ProducerSession, World, publish};
use quorate_machine::command::{CloseProducer, Op, Order, Publish};
use quorate_machine::limits::{PRODUCER_UNACKED_MAX, PUBLISH_MESSAGES_MAX};
use quorate_machine::reply::{Outcome, PositionRun, ProducerOpened, Refusal, Reply};

/// The expected reply to a publish whose first `duplicates` messages are duplicates.
fn expected_publish_reply(runs: &[(u64, u32)], duplicates: u32) -> Outcome {
    let mut positions: Vec<PositionRun> = Vec::new();
    for (first_position, count) in runs {
        let known = duplicates
            .saturating_sub(positions.iter().map(|run| run.count).sum())
            .min(*count);
        let part = |first_position, count, duplicate| PositionRun {
            first_position,
            count,
            duplicate,
        };
        let parts = [
            part(*first_position, known, true),
            part(first_position + u64::from(known), count - known, false),
        ];
        positions.extend(parts.into_iter().filter(|part| part.count > 0));
    }
    Ok(Reply::Published { positions })
}

fn publish_in_session(
    world: &mut World,
    session: ProducerSession,
    first_seq: u64,
    bodies: &[&str],
) -> Outcome {
    world.run(Op::Publish(publish("jobs", session, first_seq, bodies)))
}

fn world() -> (World, ProducerSession) {
    let mut world = World::with_queue(Order::None);
    let opened = world.open("billing");
    assert_eq!((opened.epoch, opened.last_seq), (1, 0));
    (world, (opened.producer, opened.epoch))
}

#[test]
fn duplicate_publish_returns_the_original_positions() {
    let (mut world, session) = world();
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a", "b"]),
        expected_publish_reply(&[(1, 2)], 0)
    );
    world.publish(&["someone else's"]);
    assert_eq!(
        publish_in_session(&mut world, session, 3, &["c"]),
        expected_publish_reply(&[(4, 1)], 0)
    );
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a", "b"]),
        expected_publish_reply(&[(1, 2)], 2)
    );
    assert_eq!(
        publish_in_session(&mut world, session, 2, &["b", "c", "d"]),
        expected_publish_reply(&[(2, 1), (4, 2)], 2)
    );
    assert_eq!(
        world.stat().last_position,
        5,
        "of the last batch only d was new"
    );
}

#[test]
fn sequence_gap_is_rejected_and_can_be_filled_later() {
    let (mut world, session) = world();
    assert_eq!(
        publish_in_session(&mut world, session, 2, &["b"]),
        Err(Refusal::SequenceGap { given: 2, last: 0 })
    );
    assert_eq!(world.stat().length, 0);
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 0)
    );
    assert_eq!(
        publish_in_session(&mut world, session, 2, &["b"]),
        expected_publish_reply(&[(2, 1)], 0)
    );
}

#[test]
fn deduplication_records_are_kept_until_the_producer_acknowledges_them() {
    let (mut world, session) = world();
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a", "b"]),
        expected_publish_reply(&[(1, 2)], 0)
    );
    let acks = Publish {
        acked_seq: 1,
        ..publish("jobs", session, 3, &["c"])
    };
    assert_eq!(
        world.run(Op::Publish(acks)),
        expected_publish_reply(&[(3, 1)], 0)
    );
    let forgotten = Err(Refusal::ReceiptForgotten { given: 1, acked: 1 });
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a", "b"]),
        forgotten
    );
    assert_eq!(
        publish_in_session(&mut world, session, 2, &["b"]),
        expected_publish_reply(&[(2, 1)], 1)
    );
    let ahead = Publish {
        acked_seq: 4,
        ..publish("jobs", session, 4, &["d"])
    };
    let refused = world.run(Op::Publish(ahead));
    assert_matches!(
        refused,
        Err(Refusal::Invalid {
            field: "acked_seq",
            ..
        })
    );
}

#[test]
fn reopening_a_session_fences_the_old_producer() {
    let (mut world, old) = world();
    assert_eq!(
        publish_in_session(&mut world, old, 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 0)
    );
    let opened = world.open("billing");
    assert_eq!(
        (opened.producer, opened.epoch, opened.last_seq),
        (old.0, 2, 1)
    );
    assert_eq!(
        publish_in_session(&mut world, old, 2, &["b"]),
        Err(Refusal::ProducerFenced {
            given: 1,
            current: 2
        })
    );
    assert_eq!(
        publish_in_session(&mut world, (old.0, 2), 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 1)
    );
}

/// If a replaced producer could resume its session, two clients could share sequence numbers and
/// get receipts for messages that were never stored.
#[test]
fn only_the_latest_producer_can_resume_a_session() {
    let mut world = World::with_queue(Order::None);
    let first = world.open("billing");
    let opened = |epoch, last_seq| {
        Ok(Reply::ProducerOpened(ProducerOpened {
            producer: first.producer,
            epoch,
            last_seq,
        }))
    };
    assert_eq!(
        publish_in_session(&mut world, (first.producer, 1), 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 0)
    );
    assert_eq!(world.open_as("billing", 0, first.producer), opened(2, 1));
    assert_eq!(
        world.open_as("billing", 9, first.producer),
        Err(Refusal::ProducerTaken { epoch: 2 })
    );
    assert_eq!(
        world.open_as("billing", 9, 0),
        opened(3, 1),
        "by its name anybody may take it"
    );
    assert_eq!(
        world.open_as("billing", 0, first.producer),
        Err(Refusal::ProducerTaken { epoch: 3 })
    );
    assert_eq!(world.open_as("billing", 9, first.producer), opened(4, 1));
    assert_eq!(
        world.open_as("other", 9, first.producer),
        Err(Refusal::UnknownProducer)
    );
    world.advance(5000).tick();
    assert_eq!(
        world.open_as("billing", 9, first.producer),
        Err(Refusal::UnknownProducer),
        "it expired"
    );
    assert_ne!(world.open("billing").producer, first.producer);
    assert_eq!(
        world.open_as("billing", 0, first.producer),
        Err(Refusal::UnknownProducer),
        "a new one began"
    );
}

#[test]
fn same_sequence_for_another_queue_is_not_treated_as_a_duplicate() {
    let (mut world, session) = world();
    world
        .create("other", Order::None)
        .expect("the name is free");
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 0)
    );
    let astray = world.run(Op::Publish(publish("other", session, 1, &["a"])));
    assert_matches!(astray, Err(Refusal::Invalid { field: "queue", .. }));
    let next = world.run(Op::Publish(publish("other", session, 2, &["b"])));
    assert_eq!(
        next,
        expected_publish_reply(&[(1, 1)], 0),
        "one session may publish to many queues"
    );
    let nowhere = world.run(Op::Publish(publish("nowhere", session, 9, &["x"])));
    assert_eq!(nowhere, Err(Refusal::UnknownQueue("nowhere".into())));
}

#[test]
fn only_idle_producer_sessions_expire() {
    let (mut world, session) = world();
    world.open("idle");
    world.advance(4000);
    assert_eq!(
        publish_in_session(&mut world, session, 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 0)
    );
    world.advance(1000).tick();
    assert_eq!(
        world.open("idle").epoch,
        1,
        "it was forgotten: this is a new one"
    );
    assert_eq!(
        publish_in_session(&mut world, session, 2, &["b"]),
        expected_publish_reply(&[(2, 1)], 0)
    );
    world.advance(5000).tick();
    assert_eq!(
        publish_in_session(&mut world, session, 3, &["c"]),
        Err(Refusal::UnknownProducer)
    );
}

#[test]
fn closing_a_session_deletes_its_state() {
    let (mut world, (producer, epoch)) = world();
    let queue_alone = {
        let mut alone = World::with_queue(Order::None);
        alone.tick();
        alone.store.len()
    };
    assert_eq!(
        publish_in_session(&mut world, (producer, epoch), 1, &["a"]),
        expected_publish_reply(&[(1, 1)], 0)
    );
    let close = |epoch| Op::CloseProducer(CloseProducer { producer, epoch });
    assert_eq!(
        world.run(close(9)),
        Err(Refusal::ProducerFenced {
            given: 9,
            current: 1
        })
    );
    assert_eq!(world.run(close(epoch)), Ok(Reply::Done));
    assert_eq!(world.run(close(epoch)), Err(Refusal::UnknownProducer));
    world.tick();
    // The closed producer session leaves no row, so only the message's chunk and body rows were
    // added. The last producer id is kept in a row that already existed.
    assert_eq!(world.store.len(), queue_alone + 2);
}

#[test]
fn publish_is_rejected_when_the_producer_has_too_many_deduplication_records() {
    let (mut world, session) = world();
    let bodies = vec![""; PUBLISH_MESSAGES_MAX];
    let step = PUBLISH_MESSAGES_MAX as u64;
    let mut seq = 1;
    while seq <= PRODUCER_UNACKED_MAX {
        publish_in_session(&mut world, session, seq, &bodies).expect("there is room");
        seq += step;
    }
    let full = publish_in_session(&mut world, session, seq, &["one more"]);
    assert_matches!(
        full,
        Err(Refusal::LimitReached {
            limit: PRODUCER_UNACKED_MAX,
            ..
        })
    );
    let acks = Publish {
        acked_seq: 1,
        ..publish("jobs", session, seq, &["one more"])
    };
    assert_eq!(
        world.run(Op::Publish(acks)),
        expected_publish_reply(&[(seq, 1)], 0)
    );
}
