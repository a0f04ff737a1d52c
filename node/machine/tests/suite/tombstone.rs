//! Tests that recreated queues and subscriptions never reuse positions or lease tokens, so that
//! late requests cannot affect them (guarantees P2, P4 and P9).

use crate::common::{Delivery, World, publish, range};
use bytes::Bytes;
use quorate_machine::command::{
    Attach, Condition, CreateQueue, CreateSub, DeleteQueue, DeleteSub, LeaseRange, Op, Order,
    Outcome as To, Put, Require, RequireTail, Reschedule, Seek, SettleLease, Start, StartKind,
    Tick, Transact,
};
use quorate_machine::limits::TOMBSTONES_MAX;
use quorate_machine::read;
use quorate_machine::reply::{Found, Outcome, Part, Refusal, Reply};

/// Leases three messages, then deletes and recreates their queue and leases one new message.
/// Returns the old leases and the new one.
fn recreated_queue() -> (World, Vec<Delivery>, Delivery) {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c"]);
    world.attach(1, 3);
    let old = world.deliveries();
    assert_eq!(old.len(), 3);
    world.delete("jobs").expect("it is there");
    world.create("jobs", Order::None).expect("the name is free");
    world.publish(&["new"]);
    world.attach(2, 3);
    let new = world.deliveries()[0];
    (world, old, new)
}

fn ack_lease(got: Delivery, subscription: &str) -> SettleLease {
    SettleLease {
        queue: "jobs".into(),
        subscription: subscription.into(),
        range: range(got, 1, To::Ack),
    }
}

fn transact(world: &mut World, transact: Transact) -> Outcome {
    world.run(Op::Transact(transact))
}

fn old_worker_writes() -> Vec<Put> {
    vec![Put {
        key: "result".into(),
        value: "of the old worker".into(),
        ..Put::default()
    }]
}

fn start_at(at: u64) -> Start {
    Start {
        kind: StartKind::Position.into(),
        at,
    }
}

#[test]
fn recreated_queue_does_not_reuse_message_positions_or_lease_tokens() {
    let (mut world, old, new) = recreated_queue();
    assert_eq!((new.position, new.token), (4, 4));
    for times in 1..4 {
        world.delete("jobs").expect("it is there");
        world
            .create("jobs", Order::Total)
            .expect("the name is free");
        assert_eq!(world.stat().last_position, 3 + times);
        assert_eq!(world.publish(&["x"])[0].first_position, 4 + times);
        world.attach(3 + times as u8, 1);
        assert_eq!(world.deliveries()[0].token, 4 + times);
    }
    assert!(old.iter().all(|got| got.token < new.token));
    // Other names are unaffected, and a deleted queue that issued no positions leaves no trace.
    world
        .create("other", Order::None)
        .expect("the name is free");
    world.delete("other").expect("it is there");
    world
        .create("other", Order::None)
        .expect("the name is free");
    let first = world.run(Op::Publish(publish("other", (0, 0), 0, &["x"])));
    let Ok(Reply::Published { positions }) = first else {
        panic!("{first:?}")
    };
    assert_eq!(positions[0].first_position, 1);
}

#[test]
fn transaction_with_a_lease_from_before_the_queue_was_recreated_changes_nothing() {
    let (mut world, old, new) = recreated_queue();
    world.run(Op::Tick(Tick {})).expect("time passes");
    let before = world.store.clone();
    for got in &old {
        let late = Transact {
            settle: vec![ack_lease(*got, "")],
            put: old_worker_writes(),
            ..Transact::default()
        };
        let found = Found::NotHeld(got.position);
        let refusal = Refusal::PreconditionFailed {
            part: Part::Settle,
            nth: 0,
            found,
        };
        assert_eq!(transact(&mut world, late), Err(refusal));
        let held = LeaseRange {
            queue: "jobs".into(),
            subscription: String::new(),
            first_position: got.position,
            count: 1,
            first_token: got.token,
        };
        let require = vec![Require {
            condition: Some(Condition::Held(held)),
        }];
        let refusal = Refusal::PreconditionFailed {
            part: Part::Require,
            nth: 0,
            found,
        };
        let late = Transact {
            require,
            put: old_worker_writes(),
            ..Transact::default()
        };
        assert_eq!(transact(&mut world, late), Err(refusal));
    }
    // The queue's tail was at 3 when the old worker read it.
    let tail = RequireTail {
        queue: "jobs".into(),
        position: 3,
    };
    let require = vec![Require {
        condition: Some(Condition::Tail(tail)),
    }];
    let refusal = Refusal::PreconditionFailed {
        part: Part::Require,
        nth: 0,
        found: Found::Tail(4),
    };
    assert_eq!(
        transact(
            &mut world,
            Transact {
                require,
                put: old_worker_writes(),
                ..Transact::default()
            }
        ),
        Err(refusal)
    );
    assert_eq!(world.store, before);
    // The new message's consumer can still settle it.
    let settle = Transact {
        settle: vec![ack_lease(new, "")],
        put: old_worker_writes(),
        ..Transact::default()
    };
    assert!(transact(&mut world, settle).is_ok());
    assert_eq!(world.stat().length, 0);
}

#[test]
fn positions_of_a_deleted_queue_match_no_message() {
    let (mut world, old, _) = recreated_queue();
    let reschedule = Reschedule {
        queue: "jobs".into(),
        position: old[0].position,
        ..Reschedule::default()
    };
    assert_eq!(
        world.run(Op::Reschedule(reschedule)),
        Err(Refusal::UnknownMessage(1))
    );
    let seek = |at| {
        Op::Seek(Seek {
            queue: "jobs".into(),
            to: start_at(at),
            ..Seek::default()
        })
    };
    let below = Refusal::OutOfRange {
        position: 3,
        first: 4,
        next: 5,
    };
    assert_eq!(world.run(seek(3)), Err(below));
    assert_eq!(world.run(seek(4)), Ok(Reply::Sought { position: 4 }));
    let page =
        read::messages(&world.store, "", "jobs", &start_at(1), 10).expect("not beyond the end");
    assert_eq!(
        (page.missing, page.messages[0].position, page.end),
        (vec![(1, 4)], 4, 5)
    );
}

#[test]
fn publish_retried_after_its_queue_was_recreated_is_rejected() {
    let mut world = World::with_queue(Order::None);
    let session = world.open("billing");
    let send = || {
        Op::Publish(publish(
            "jobs",
            (session.producer, session.epoch),
            1,
            &["a", "b"],
        ))
    };
    world.run(send()).expect("it is published");
    world.delete("jobs").expect("it is there");
    world.create("jobs", Order::None).expect("the name is free");
    let Err(Refusal::Invalid {
        field: "queue",
        problem,
    }) = world.run(send())
    else {
        panic!("the retry was answered")
    };
    assert!(
        problem.to_string().contains("a deleted queue of this name"),
        "{problem}"
    );
    let more = publish("jobs", (session.producer, session.epoch), 3, &["c"]);
    let Ok(Reply::Published { positions }) = world.run(Op::Publish(more)) else {
        panic!("refused")
    };
    assert_eq!(
        (positions[0].first_position, positions[0].duplicate),
        (3, false)
    );
}

/// Attaches to a subscription, and takes one message.
fn attach_and_lease(world: &mut World, subscription: &str, name: u8) -> Delivery {
    let attach = Attach {
        queue: "jobs".into(),
        subscription: subscription.into(),
        session: Bytes::from(vec![name; 16]),
        credit: 1,
        ..Attach::default()
    };
    world.run(Op::Attach(attach)).expect("there is room");
    world.deliveries()[0]
}

#[test]
fn recreated_subscription_does_not_reuse_lease_tokens() {
    let mut world = World::with_queue(Order::None);
    let make = |world: &mut World, name: &str| {
        let queue = "jobs".into();
        let name = name.into();
        world
            .run(Op::CreateSub(CreateSub {
                queue,
                name,
                ..CreateSub::default()
            }))
            .expect("it is free");
    };
    let drop = |world: &mut World, name: &str| {
        let queue = "jobs".into();
        let name = name.into();
        world
            .run(Op::DeleteSub(DeleteSub {
                queue,
                name,
                ..DeleteSub::default()
            }))
            .expect("it is there");
    };
    make(&mut world, "w");
    world.publish(&["order"]);
    let old = attach_and_lease(&mut world, "w", 1);
    assert_eq!((old.position, old.token), (1, 1));
    drop(&mut world, "w");
    make(&mut world, "w");
    let new = attach_and_lease(&mut world, "w", 2);
    assert_eq!(
        (new.position, new.token),
        (1, 2),
        "the same message, and not the same token"
    );
    let late = Transact {
        settle: vec![ack_lease(old, "w")],
        put: old_worker_writes(),
        ..Transact::default()
    };
    let refusal = Refusal::PreconditionFailed {
        part: Part::Settle,
        nth: 0,
        found: Found::NotHeld(old.position),
    };
    assert_eq!(transact(&mut world, late), Err(refusal));
    let settle = Transact {
        settle: vec![ack_lease(new, "w")],
        ..Transact::default()
    };
    assert!(transact(&mut world, settle).is_ok());

    // A recreated queue also continues after the tokens of deleted subscriptions.
    drop(&mut world, "w");
    world.delete("jobs").expect("it is there");
    world.create("jobs", Order::None).expect("the name is free");
    world.publish(&["another"]);
    assert_eq!(attach_and_lease(&mut world, "", 3).token, 3);
}

#[test]
fn seek_does_not_reuse_lease_tokens() {
    let (mut world, _, new) = recreated_queue();
    let seek = Seek {
        queue: "jobs".into(),
        to: start_at(new.position),
        ..Seek::default()
    };
    world.run(Op::Seek(seek)).expect("it is stored");
    let again = world.deliveries()[0];
    assert_eq!((again.position, again.token), (new.position, new.token + 1));
}

#[test]
fn positions_are_not_reused_after_a_queue_tombstone_is_evicted() {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    let named = |number: u64| format!("reply-{number}");
    let life = |number: u64, messages: usize| {
        let name = named(number);
        let bodies = vec!["x"; messages];
        let create = CreateQueue {
            name: name.clone(),
            ..CreateQueue::default()
        };
        let delete = DeleteQueue {
            name: name.clone(),
            ..DeleteQueue::default()
        };
        [
            Op::CreateQueue(create),
            Op::Publish(publish(&name, (0, 0), 0, &bodies)),
            Op::DeleteQueue(delete),
        ]
    };
    let begins = |world: &mut World, name: &str| {
        let create = CreateQueue {
            name: name.into(),
            ..CreateQueue::default()
        };
        world
            .run(Op::CreateQueue(create))
            .expect("the name is free");
        let stat = read::stat(&world.store, "", name, "").expect("it is there");
        stat.last_position + 1
    };
    // Give the first deleted queue the most messages. Evicting its tombstone then raises the
    // starting position of the namespace's new queues.
    let all: Vec<u64> = (0..TOMBSTONES_MAX).collect();
    for some in all.chunks(1000) {
        let ops = some
            .iter()
            .flat_map(|number| life(*number, if *number == 0 { 7 } else { 1 }));
        assert!(world.entry(ops.collect()).iter().all(Result::is_ok));
        world.tick();
    }
    let tombstones =
        |world: &World| world.store.rows().filter(|(key, _)| key[0] == 36).count() as u64;
    assert_eq!(tombstones(&world), TOMBSTONES_MAX);
    assert_eq!(begins(&mut world, "fresh"), 1);
    world.entry(life(TOMBSTONES_MAX, 2).into());
    assert_eq!(tombstones(&world), TOMBSTONES_MAX);
    assert_eq!(
        begins(&mut world, "fresher"),
        8,
        "above the oldest, which is no longer known"
    );
    assert_eq!(begins(&mut world, &named(0)), 8);
    assert_eq!(begins(&mut world, &named(1)), 2, "this one is known");
    assert_eq!(begins(&mut world, &named(TOMBSTONES_MAX)), 3);
    // A deleted queue needs no tombstone if its positions never exceeded the starting position of
    // the namespace's new queues.
    world.delete(&named(0)).expect("it is there");
    assert_eq!(tombstones(&world), TOMBSTONES_MAX - 2);
    quorate_machine::check::check(&world.store).expect("the state is sound");
}
