//! Tests the queue and consumer options that give AMQP arguments their meaning.

use std::assert_matches;

use quorate_machine::command::{
    Attach, CreateQueue, DeclareQueue, Detach, OnFull, Op, Outcome, QueueOptions, QueueSettings,
    ReadyLimit,
};
use quorate_machine::reply::{Attached, Refusal, Reply};

use crate::common::{World, holder, positions, publish};

fn world(queue: QueueSettings, options: QueueOptions) -> World {
    let mut world = World::new();
    let create = CreateQueue {
        name: "jobs".into(),
        queue,
        ..CreateQueue::default()
    };
    world
        .run(Op::DeclareQueue(DeclareQueue {
            create,
            options,
            replace: false,
        }))
        .expect("the name is free");
    world
}

fn world_with_ready_limit(max_length: u64, max_bytes: u64, on_full: OnFull) -> World {
    let ready_limit = Some(ReadyLimit {
        zero_length: max_length == 0 && max_bytes == 0,
        zero_bytes: false,
    });
    let max_length = if max_bytes == 0 {
        max_length.max(1)
    } else {
        max_length
    };
    let queue = QueueSettings {
        max_length,
        max_bytes,
        on_full: on_full.into(),
        ..QueueSettings::default()
    };
    world(
        queue,
        QueueOptions {
            ready_limit,
            ..QueueOptions::default()
        },
    )
}

fn attach(world: &mut World, name: u8, credit: u32, priority: i32, discards: bool) -> Attached {
    let attach = Attach {
        queue: "jobs".into(),
        session: holder(name),
        credit,
        priority,
        discards,
        ..Attach::default()
    };
    let Ok(Reply::Attached(attached)) = world.run(Op::Attach(attach)) else {
        panic!("it was refused")
    };
    attached
}

fn try_publish(world: &mut World, bodies: &[&str]) -> Result<Reply, Refusal> {
    world.run(Op::Publish(publish("jobs", (0, 0), 0, bodies)))
}

#[test]
fn consumer_that_attaches_once_loses_its_credit_only_if_that_entry_leases_messages() {
    let attach = || Attach {
        queue: "jobs".into(),
        session: holder(1),
        credit: 3,
        once: true,
        ..Attach::default()
    };
    for (before, expected) in [(&["a"][..], 1), (&[], 2)] {
        let world = &mut world(QueueSettings::default(), QueueOptions::default());
        before.iter().for_each(|body| _ = world.publish(&[body]));
        world.run(Op::Attach(attach())).expect("it attaches");
        world.publish(&["b"]);
        world.publish(&["c"]);
        assert_eq!(world.stat().leased, expected);
    }
}

#[test]
fn length_limit_does_not_drop_leased_or_immediately_deliverable_messages() {
    let world = &mut world_with_ready_limit(2, 0, OnFull::DropOldest);
    world.attach(1, 3);
    world.publish(&["x"; 7]);
    assert_eq!(positions(&world.deliveries()), [1, 2, 3]);
    world.tick();
    world.publish(&["x"]);
    let stat = world.stat();
    assert_eq!((stat.leased, stat.ready, stat.counts.dropped), (3, 2, 3));
}

#[test]
fn queue_with_max_length_zero_drops_messages_that_cannot_be_delivered_immediately() {
    let world = &mut world_with_ready_limit(0, 0, OnFull::DropOldest);
    world.publish(&["a"]);
    world.attach(1, 1);
    world.publish(&["b"]);
    assert_eq!(
        (positions(&world.deliveries()), world.stat().counts.dropped),
        (vec![2], 1)
    );
}

#[test]
fn dead_lettered_and_leased_messages_do_not_count_towards_the_reject_publish_limit() {
    let world = &mut world_with_ready_limit(1, 0, OnFull::Reject);
    world.attach(1, 2);
    world.publish(&["a", "b", "c"]);
    let first = world.deliveries()[0];
    assert_matches!(
        try_publish(world, &["d"]),
        Err(Refusal::QueueFull { holds: 1, .. })
    );
    world.settle_one(first, Outcome::Park);
    try_publish(world, &["d"]).expect("nothing is ready");
}

#[test]
fn queue_byte_limit_counts_only_message_bodies() {
    for on_full in [OnFull::DropOldest, OnFull::Reject] {
        let world = &mut world_with_ready_limit(0, 1000, on_full);
        (0..101).for_each(|_| drop(try_publish(world, &["0123456789"])));
        assert_eq!(world.stat().length, 100);
    }
}

#[test]
fn single_active_consumer_gets_all_deliveries_until_it_disconnects() {
    let world = &mut world(
        QueueSettings::default(),
        QueueOptions {
            single_active: true,
            ..QueueOptions::default()
        },
    );
    let first = world.attach(1, 3);
    let second = world.attach(2, 9);
    world.publish(&["x"; 4]);
    let got = world.deliveries();
    assert!(got.len() == 3 && got.iter().all(|one| one.consumer == first.consumer));
    world.settle_one(got[0], Outcome::Release);
    assert_eq!(
        (positions(&world.deliveries()), world.revoked()),
        (vec![1], vec![])
    );
    world
        .run(Op::Detach(Detach {
            consumer: first.consumer,
            generation: 1,
            died: false,
        }))
        .expect("it is attached");
    assert!(
        world.deliveries().len() == 4
            && world
                .deliveries()
                .iter()
                .all(|one| one.consumer == second.consumer)
    );
}

#[test]
fn low_priority_consumer_gets_messages_only_when_the_others_reach_their_prefetch_limit() {
    let world = &mut world(QueueSettings::default(), QueueOptions::default());
    let low = attach(world, 1, 9, -1, false);
    attach(world, 2, 3, 0, false);
    world.publish(&["x"; 4]);
    let of_low: Vec<_> = world
        .deliveries()
        .into_iter()
        .filter(|one| one.consumer == low.consumer)
        .collect();
    assert_eq!(positions(&of_low), [4]);
}

#[test]
fn consumer_discard_option_deletes_rejected_messages_instead_of_parking_them() {
    for (discards, left) in [(true, 0), (false, 1)] {
        let world = &mut world(QueueSettings::default(), QueueOptions::default());
        attach(world, 1, 1, 0, discards);
        world.publish(&["x"]);
        world.settle_one(world.deliveries()[0], Outcome::Park);
        assert_eq!(world.stat().parked, left);
    }
}
