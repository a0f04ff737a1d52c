//! Tests that `explain` reports each reason why messages are not being delivered.

use quorate_machine::command::{
    Away, Credit, Detach, OnExhausted, Op, Order, Outcome, Pause, Settings,
};
use quorate_machine::read::{self, Obstacle};
use quorate_machine::reply::Attached;

use crate::common::{BACKOFF_MS, LEASE_MS, World, attach};

fn obstacles(world: &World) -> Vec<Obstacle> {
    read::explain(&world.store, "default", "jobs", "")
        .expect("the queue is there")
        .0
}

fn world(order: Order, max_attempts: u32, on_exhausted: OnExhausted) -> World {
    let mut world = World::new();
    let settings = Settings {
        order: order.into(),
        lease_ms: LEASE_MS,
        backoff_first_ms: BACKOFF_MS,
        backoff_last_ms: BACKOFF_MS,
        jitter_percent: Some(0),
        max_attempts,
        on_exhausted: on_exhausted.into(),
        ..Settings::default()
    };
    world
        .create_with("jobs", settings)
        .expect("the name is free");
    world
}

/// Attaches a consumer with a display name.
fn attach_named(world: &mut World, nth: u8, credit: u32) -> Attached {
    let Op::Attach(command) = attach("jobs", nth, credit) else {
        unreachable!("it attaches")
    };
    let name = format!("worker-{nth}");
    match world.run(Op::Attach(quorate_machine::command::Attach {
        name,
        ..command
    })) {
        Ok(quorate_machine::reply::Reply::Attached(attached)) => attached,
        other => panic!("{other:?}"),
    }
}

#[test]
fn explain_command_reports_when_a_queue_was_paused_or_lost_its_last_consumer() {
    let mut world = world(Order::None, 0, OnExhausted::Unspecified);
    let created_ms = world.clock_ms;
    world.advance(5).publish(&["a"]);
    assert_eq!(
        obstacles(&world),
        [Obstacle::NoConsumer {
            since_ms: created_ms
        }]
    );
    let one = world.attach(1, 1);
    world.advance(7).detach(&one).expect("it is there");
    let left_ms = world.clock_ms;
    let pause = Pause {
        queue: "jobs".into(),
        name: "default".into(),
        paused: true,
        ..Pause::default()
    };
    for _ in 0..2 {
        world
            .advance(9)
            .run(Op::Pause(pause.clone()))
            .expect("it is there");
    }
    let paused = Obstacle::Paused {
        since_ms: left_ms + 9,
    };
    assert_eq!(
        obstacles(&world),
        [paused, Obstacle::NoConsumer { since_ms: left_ms }]
    );
}

#[test]
fn explain_command_reports_why_an_unordered_queue_is_not_delivering() {
    let mut world = world(Order::None, 1, OnExhausted::Park);
    let one = attach_named(&mut world, 1, 100);
    world.publish(&["x"; 81]);
    let until_ms = world.clock_ms + LEASE_MS;
    let leased = |messages| Obstacle::Leased {
        messages,
        consumer: "worker-1".into(),
        position: 1,
        until_ms,
    };
    assert_eq!(obstacles(&world), [leased(81)]);
    let got = world.deliveries();
    got.iter()
        .for_each(|got| world.settle_one(*got, Outcome::Retry));
    assert_eq!(obstacles(&world), [Obstacle::Parked { messages: 81 }]);
    world.credit(&one, 0).expect("it is there");
    world.publish(&["y"]);
    assert_eq!(
        obstacles(&world),
        [
            Obstacle::NoCredit { consumers: 1 },
            Obstacle::Parked { messages: 81 }
        ]
    );
}

#[test]
fn explain_command_names_the_active_consumer_of_a_totally_ordered_queue() {
    let mut world = world(Order::Total, 0, OnExhausted::Unspecified);
    let one = attach_named(&mut world, 1, 2);
    let _two = attach_named(&mut world, 2, 2);
    world.publish(&["a", "b", "c"]);
    let consumer = || "worker-1".to_owned();
    assert_eq!(
        obstacles(&world)[0],
        Obstacle::Active {
            consumer: consumer(),
            messages: 2
        }
    );
    let consumer_id = one.consumer;
    let generation = one.generation;
    let away = Credit {
        consumer: consumer_id,
        generation,
        credit: 0,
        away: Away::Lost.into(),
    };
    world.run(Op::Credit(away)).expect("it is there");
    assert_eq!(
        obstacles(&world)[0],
        Obstacle::Away {
            consumer: consumer(),
            messages: 2
        }
    );
    world
        .run(Op::Detach(Detach {
            consumer: consumer_id,
            generation,
            died: true,
        }))
        .expect("it is there");
    let active = Obstacle::Active {
        consumer: "worker-2".into(),
        messages: 2,
    };
    assert_eq!(obstacles(&world)[0], active);
}

/// A message that is suspected of crashing consumers waits for a consumer that holds no lease.
#[test]
fn explain_command_reports_a_suspected_poison_message_awaiting_an_idle_consumer() {
    let mut world = world(Order::None, 0, OnExhausted::Unspecified);
    world.publish(&["deadly"]);
    for nth in 1..=2 {
        let Attached {
            consumer,
            generation,
            ..
        } = world.attach(nth, 1);
        world
            .run(Op::Detach(Detach {
                consumer,
                generation,
                died: true,
            }))
            .expect("it is there");
    }
    world.publish(&["b", "c", "d"]);
    // Attach a consumer while the subscription is paused, so that the message cannot be leased yet.
    let pause = |paused| Pause {
        queue: "jobs".into(),
        name: "default".into(),
        paused,
        ..Pause::default()
    };
    world.run(Op::Pause(pause(true))).expect("it is there");
    let one = attach_named(&mut world, 3, 5);
    assert!(one.leases.is_empty());
    assert!(!obstacles(&world).contains(&Obstacle::NoCredit { consumers: 1 }));
    assert!(
        obstacles(&world).contains(&Obstacle::Alone {
            position: 1,
            messages: 1
        }),
        "{:?}",
        obstacles(&world)
    );
    world.run(Op::Pause(pause(false))).expect("it is there");
    assert_eq!(
        crate::common::positions(&world.deliveries()),
        [1],
        "it goes out alone"
    );
    assert_eq!(
        obstacles(&world)[0],
        Obstacle::NoCredit { consumers: 1 },
        "it takes nothing else meanwhile"
    );
}
