//! Tests queue retention rules.

use std::assert_matches;

use quorate_machine::command::{Retain, UpdateQueue};
use quorate_machine::reply::Refusal;

use super::*;

fn world(retain: Retain) -> World {
    World::with(
        settings(Order::None),
        QueueSettings {
            retain,
            ..QueueSettings::default()
        },
    )
}

fn update_retention(world: &mut World, retain: Retain) -> Outcome {
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    world.apply_op(Op::UpdateQueue(UpdateQueue {
        name: "q".into(),
        queue,
        ..UpdateQueue::default()
    }))
}

/// The positions that are stored.
fn stored_positions(world: &World) -> Vec<u64> {
    let queue = world.queue();
    (1..queue.next_position())
        .filter(|position| queue.is_stored(*position))
        .collect()
}

const NONE: Retain = Retain {
    until_done: false,
    for_ms: 0,
    bytes: 0,
    count: 0,
    latest_per_key: false,
};

#[test]
fn by_default_a_batch_is_deleted_once_fully_consumed() {
    let mut world = world(NONE);
    assert_eq!(
        world.queue().settings.retain,
        Retain {
            until_done: true,
            ..NONE
        }
    );
    world.publish(&keyed_messages("--"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Ack, 1);
    assert_eq!(stored_positions(&world), [1, 2]);
    world.settle_one(one, To::Ack, 2);
    assert!(stored_positions(&world).is_empty());
}

#[test]
fn retention_period_of_a_work_queue_drops_only_acked_messages() {
    let mut world = world(Retain {
        until_done: true,
        for_ms: 500,
        ..NONE
    });
    world.publish(&keyed_messages("-"));
    world.publish(&keyed_messages("-"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Ack, 1);
    assert_eq!(
        (stored_positions(&world), view::next_deadline(&world.naive)),
        (vec![1, 2], Some(10_500))
    );
    world.tick_after(499);
    assert_eq!(stored_positions(&world), [1, 2]);
    world.tick_after(1);
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![2], ".1".into())
    );
    world.settle_one(one, To::Ack, 2);
    assert_eq!(
        (
            stored_positions(&world),
            world.stat("default").counts.dropped
        ),
        (vec![], 0)
    );
}

#[test]
fn log_retention_drops_whole_batches_even_if_leased() {
    let mut world = world(Retain { count: 2, ..NONE });
    world.publish(&keyed_messages("---"));
    world.attach("", 1, 2);
    world.publish(&keyed_messages("-"));
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![1, 2, 3, 4], "11rr".into())
    );
    world.publish(&keyed_messages("-"));
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![4, 5], "...11".into())
    );
    assert_eq!(
        (world.revoked(), world.stat("default").counts.dropped),
        (vec![1, 2], 3)
    );
    let refused = world.add_sub("s", settings(Order::None), StartKind::Position, 3);
    assert_eq!(
        refused,
        Err(Refusal::OutOfRange {
            position: 3,
            first: 4,
            next: 6
        })
    );
}

#[test]
fn strictest_retention_limit_applies() {
    let mut world = world(Retain {
        count: 3,
        for_ms: 100,
        ..NONE
    });
    world.publish(&keyed_messages("-"));
    world.tick_after(60);
    world.publish(&keyed_messages("-"));
    world.tick_after(60);
    assert_eq!(stored_positions(&world), [2], "one is too old");
    world.publish(&keyed_messages("--"));
    world.publish(&keyed_messages("-"));
    assert_eq!(
        stored_positions(&world),
        [3, 4, 5],
        "the other has enough after it"
    );
}

#[test]
fn key_compaction_drops_superseded_messages_immediately() {
    let mut world = world(Retain {
        latest_per_key: true,
        ..NONE
    });
    world.publish(&keyed_messages("aba"));
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![1, 2, 3], ".rr".into())
    );
    world.publish(&keyed_messages("a"));
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![1, 2, 3, 4], ".r.r".into())
    );
    world.publish(&keyed_messages("b"));
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![4, 5], "...rr".into())
    );
    assert_eq!(world.stat("default").counts.dropped, 3);
    let keyless = Publish::pack(&[Message::default().encode_to_vec()]);
    let publish = Publish {
        queue: "q".into(),
        lengths: keyless.0,
        messages: keyless.1,
        ..Publish::default()
    };
    let refused = world.apply_op(Op::Publish(publish));
    assert_matches!(refused, Err(Refusal::Invalid { field: "key", .. }));
    let refused = update_retention(&mut world, Retain { count: 3, ..NONE });
    assert_matches!(
        refused,
        Err(Refusal::Invalid {
            field: "retain",
            ..
        })
    );
}

#[test]
fn compaction_that_waits_for_acks_keeps_superseded_messages_for_existing_subscriptions() {
    let mut world = world(Retain {
        latest_per_key: true,
        until_done: true,
        ..NONE
    });
    world.publish(&keyed_messages("aab"));
    assert_eq!(world.states("default"), "rrr");
    world
        .add_sub("s", settings(Order::None), StartKind::Earliest, 0)
        .expect("it is stored");
    assert_eq!(
        (world.states("s"), world.stat("s").counts.dropped),
        (".rr".into(), 0)
    );
    update_retention(
        &mut world,
        Retain {
            latest_per_key: true,
            ..NONE
        },
    )
    .expect("it is of the same kind");
    assert_eq!(
        (
            world.states("default"),
            world.stat("default").counts.dropped
        ),
        (".rr".into(), 1)
    );
}

#[test]
fn retention_update_applies_immediately() {
    let mut world = world(Retain {
        until_done: true,
        for_ms: 1_000,
        ..NONE
    });
    world.publish(&keyed_messages("-"));
    world.publish(&keyed_messages("-"));
    let one = world.attach("", 1, 1);
    world.settle_one(one, To::Ack, 1);
    world.now_ms += 100;
    update_retention(
        &mut world,
        Retain {
            until_done: true,
            ..NONE
        },
    )
    .expect("it may change");
    assert_eq!(stored_positions(&world), [2], "nothing keeps what is done");
    update_retention(
        &mut world,
        Retain {
            for_ms: 100,
            ..NONE
        },
    )
    .expect("it may change");
    assert_eq!(
        (stored_positions(&world), world.states("default")),
        (vec![], "..".into())
    );
    assert_eq!(world.revoked(), [2]);
}
