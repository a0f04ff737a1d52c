//! Tests totally ordered queues: one active consumer, and no reordering on failure (guarantees P2
//! and P3).

use crate::common::{BACKOFF_MS, LEASE_MS, World, positions, range};
use quorate_machine::command::{Order, Outcome, SettleRange};
use quorate_machine::reply::{PositionRun, Refusal};

fn with_five_messages() -> World {
    let mut world = World::with_queue(Order::Total);
    let first = world.publish(&["a", "b", "c"]);
    let second = world.publish(&["d", "e"]);
    assert_eq!(
        first,
        [PositionRun {
            first_position: 1,
            count: 3,
            duplicate: false
        }]
    );
    assert_eq!(
        second,
        [PositionRun {
            first_position: 4,
            count: 2,
            duplicate: false
        }]
    );
    world
}

#[test]
fn only_the_first_attached_consumer_is_active() {
    let mut world = with_five_messages();
    let first = world.attach(1, 2);
    assert_eq!(positions(&world.deliveries()), [1, 2]);
    let second = world.attach(2, 10);
    assert_eq!(
        world.deliveries(),
        [],
        "a standby gets nothing, though the active one has no credit left"
    );
    world.detach(&first).expect("it is attached");
    let got = world.deliveries();
    assert_eq!(
        positions(&got),
        [1, 2, 3, 4, 5],
        "the next one begins where the first one was"
    );
    assert!(
        got.iter()
            .all(|got| got.consumer == second.consumer && got.attempt == 1)
    );
    assert!(got[0].token > 2, "tokens only grow");
}

#[test]
fn retried_message_blocks_later_messages_until_its_backoff_ends() {
    let mut world = with_five_messages();
    world.attach(1, 10);
    let got = world.deliveries();
    assert_eq!(positions(&got), [1, 2, 3, 4, 5]);
    world.settle_one(got[3], Outcome::Ack);
    world.settle_one(got[1], Outcome::Retry);
    assert_eq!(
        positions(&world.revoked()),
        [3, 5],
        "4 is done already and stays so; 1 lies before"
    );
    assert_eq!(world.deliveries(), []);
    assert_eq!(world.stat().retrying, 1);
    world.publish(&["f"]);
    assert_eq!(
        world.deliveries(),
        [],
        "a new message does not overtake either"
    );
    world.advance(BACKOFF_MS - 1).tick();
    assert_eq!(world.deliveries(), []);
    world.advance(1).tick();
    let again = world.deliveries();
    assert_eq!(positions(&again), [2, 3, 5, 6]);
    assert_eq!(
        again.iter().map(|got| got.attempt).collect::<Vec<_>>(),
        [2, 1, 1, 1]
    );
    assert!(again[0].token > got[4].token);
}

#[test]
fn released_message_is_redelivered_first() {
    let mut world = with_five_messages();
    world.attach(1, 3);
    let got = world.deliveries();
    world.settle_one(got[0], Outcome::Release);
    assert_eq!(positions(&world.revoked()), [2, 3]);
    assert_eq!(positions(&world.deliveries()), [1, 2, 3]);
    assert!(world.deliveries().iter().all(|got| got.attempt == 1));
}

#[test]
fn lease_expiry_revokes_the_leases_of_later_messages() {
    let mut world = with_five_messages();
    let session = world.attach(1, 2);
    let early = world.deliveries();
    world
        .advance(LEASE_MS / 2)
        .credit(&session, 5)
        .expect("it is attached");
    let late = world.deliveries();
    assert_eq!(positions(&late), [3, 4, 5]);
    world.advance(LEASE_MS / 2).tick();
    assert_eq!(positions(&world.revoked()), [1, 2, 3, 4, 5]);
    let again = world.deliveries();
    assert_eq!(positions(&again), [1, 2, 3, 4, 5]);
    let attempts: Vec<u32> = again.iter().map(|got| got.attempt).collect();
    assert_eq!(
        attempts,
        [2, 2, 1, 1, 1],
        "only what was over counts an attempt"
    );
    let refused = world.settle(session.consumer, vec![range(early[0], 2, Outcome::Ack)]);
    assert_eq!(
        crate::common::reasons(&refused),
        [(1, Refusal::StaleLease), (2, Refusal::StaleLease)]
    );
}

#[test]
fn extended_lease_stays_valid_when_the_lease_of_a_later_message_expires() {
    let mut world = with_five_messages();
    let session = world.attach(1, 5);
    let got = world.deliveries();
    world
        .advance(LEASE_MS - 1)
        .settle(session.consumer, vec![range(got[0], 2, Outcome::Extend)]);
    world.advance(1).tick();
    assert_eq!(positions(&world.revoked()), [3, 4, 5]);
    assert_eq!(positions(&world.deliveries()), [3, 4, 5]);
    assert_eq!(
        world.settle(session.consumer, vec![range(got[0], 2, Outcome::Ack)]),
        []
    );
}

#[test]
fn acks_are_applied_before_retries_and_releases_in_the_same_request() {
    let mut world = with_five_messages();
    let session = world.attach(1, 5);
    let got = world.deliveries();
    let ranges: Vec<SettleRange> = vec![
        range(got[1], 1, Outcome::Retry),
        range(got[3], 1, Outcome::Release),
        range(got[2], 1, Outcome::Ack),
    ];
    let refused = world.settle(session.consumer, ranges);
    assert_eq!(
        crate::common::reasons(&refused),
        [(4, Refusal::StaleLease)],
        "the retry had revoked it"
    );
    assert_eq!(
        positions(&world.revoked()),
        [4, 5],
        "3 was acknowledged before"
    );
}

#[test]
fn retrying_several_messages_at_once_counts_an_attempt_for_each() {
    let mut world = with_five_messages();
    let session = world.attach(1, 5);
    let got = world.deliveries();
    let singly = got[1..4]
        .iter()
        .map(|got| range(*got, 1, Outcome::Retry))
        .collect();
    assert_eq!(
        world.settle(session.consumer, singly),
        [],
        "ranges that continue each other count as one"
    );
    assert_eq!(positions(&world.revoked()), [5]);
    world.advance(BACKOFF_MS).tick();
    let attempts: Vec<u32> = world.deliveries().iter().map(|got| got.attempt).collect();
    assert_eq!(attempts, [2, 2, 2, 1]);
}
