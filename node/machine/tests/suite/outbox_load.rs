//! Tests forwarded copies that wait for their targets, at scale: backpressure, quotas, fairness,
//! large fan-outs and an upgrade.

use std::assert_matches;

use quorate_machine::command::{
    Batch, CreateQueue, DeadLetter, DeclareQueue, Forward, OnFull, Op, PutNamespace, QueueOptions,
    QueueSettings, Quotas,
};
use quorate_machine::limits::{
    COMMAND_ROWS_MAX, ENTRY_ROWS, OUTBOX_RETRY_MS_MAX, OUTBOXES_AT_FULL_RATE, PENDING_COPIES_MAX,
};
use quorate_machine::read::{self, Stat};
use quorate_machine::reply::Refusal;
use quorate_machine::{apply, check};

use crate::common::{World, publish};
use crate::exchanges::bind;
use crate::outbox_classes::{self, KEY, jobs, with_header};

fn create_queue(name: &str) -> Op {
    Op::CreateQueue(CreateQueue {
        name: name.into(),
        ..CreateQueue::default()
    })
}

fn settings_with_ttl() -> QueueSettings {
    QueueSettings {
        ttl_ms: 50,
        ..QueueSettings::default()
    }
}

fn drop_oldest_settings(max_length: u64) -> QueueSettings {
    QueueSettings {
        max_length,
        on_full: OnFull::DropOldest.into(),
        ..QueueSettings::default()
    }
}

/// Creates a queue whose dead letters have the routing key `{name}-dead`.
fn create_source(name: &str, queue: QueueSettings, exchange: &str) -> Op {
    let dead_letter = Some(DeadLetter {
        exchange: exchange.into(),
        routing_key: Some(format!("{name}-dead")),
    });
    let create = CreateQueue {
        name: name.into(),
        queue,
        ..CreateQueue::default()
    };
    Op::DeclareQueue(DeclareQueue {
        create,
        options: QueueOptions {
            dead_letter,
            ..QueueOptions::default()
        },
        replace: false,
    })
}

fn world(ops: Vec<Op>) -> World {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    assert!(world.entry(ops).iter().all(Result::is_ok));
    world
}

fn stat(world: &World, queue: &str) -> Stat {
    read::stat(&world.store, "default", queue, "").expect("it exists")
}

fn publish_to(queue: &str, bodies: &[&str]) -> Op {
    Op::Publish(publish(queue, (0, 0), 0, bodies))
}

/// Ticks until nothing is due. Returns the most rows that an entry touched.
fn tick_until_idle(world: &mut World) -> u64 {
    world.advance(OUTBOX_RETRY_MS_MAX).tick();
    let mut most = world.rows();
    while world.is_due() {
        world.advance(1).tick();
        most = most.max(world.rows());
    }
    check::check(&world.store).expect("the state is sound");
    most
}

#[test]
fn queue_with_too_many_pending_dead_letters_rejects_publishes_and_loses_no_message() {
    let world = &mut world(vec![
        create_source("jobs", drop_oldest_settings(1), ""),
        create_queue("other"),
    ]);
    let mut confirmed = 0;
    let refusal = loop {
        match world.run(publish_to("jobs", &["x"; 4000])) {
            Ok(_) => confirmed += 4000,
            Err(refusal) => break refusal,
        }
        assert!(
            confirmed < 2 * PENDING_COPIES_MAX,
            "there is no backpressure"
        );
    };
    assert_matches!(refusal, Refusal::CopiesPending { messages, .. } if messages == confirmed - 1);
    assert_eq!(
        publish_to("jobs", &["x"])
            .precheck(&world.store)
            .expect("memory works"),
        Some(refusal)
    );
    world
        .entry(vec![publish_to("other", &["x"]), create_queue("jobs-dead")])
        .into_iter()
        .for_each(|reply| assert!(reply.is_ok()));
    assert!(tick_until_idle(world) < 2 * ENTRY_ROWS);
    assert_eq!(stat(world, "jobs-dead").length, confirmed - 1);
    world
        .run(publish_to("jobs", &["x"]))
        .expect("the pressure is gone");
}

#[test]
fn dead_letter_backlog_of_one_queue_does_not_delay_the_dead_letters_of_another() {
    let sources = [
        create_source("jobs", drop_oldest_settings(1), ""),
        create_source("small", drop_oldest_settings(1), ""),
    ];
    let world = &mut world(
        [create_queue("jobs-dead"), create_queue("small-dead")]
            .into_iter()
            .chain(sources)
            .collect(),
    );
    (0..5).for_each(|_| drop(world.publish(&["x"; 4000])));
    world
        .run(publish_to("small", &["a", "b"]))
        .expect("it is valid");
    assert_eq!(stat(world, "small-dead").length, 1);
    assert!(stat(world, "jobs").pending_copies > 10_000);
}

#[test]
fn unroutable_dead_letters_are_retried_less_often_when_they_have_many_routing_keys() {
    for (keys, is_due) in [
        (OUTBOXES_AT_FULL_RATE, true),
        (OUTBOXES_AT_FULL_RATE + 1, false),
    ] {
        let world = &mut world(vec![jobs("", &[])]);
        let messages = (0..=keys).map(|key| with_header(KEY, &key.to_string(), 'x'));
        world
            .run(outbox_classes::publish(messages))
            .expect("it is valid");
        (0..2).for_each(|_| assert!(tick_until_idle(world) < 2 * ENTRY_ROWS));
        assert_eq!(world.advance(OUTBOX_RETRY_MS_MAX).is_due(), is_due);
    }
}

#[test]
fn pending_dead_letters_count_against_the_byte_quota_but_can_still_be_forwarded() {
    let quotas = Some(Quotas {
        bytes: 100_000,
        ..Quotas::default()
    });
    let quota = Op::PutNamespace(PutNamespace {
        name: "default".into(),
        revision: 1,
        quotas,
    });
    let world = &mut world(vec![quota, create_source("jobs", settings_with_ttl(), "")]);
    let body = "x".repeat(60_000);
    world.publish(&[&body]);
    tick_until_idle(world);
    assert_eq!((world.stat().length, world.stat().pending_copies), (0, 1));
    assert_matches!(
        world.run(publish_to("jobs", &[&body])),
        Err(Refusal::QuotaReached { .. })
    );
    world
        .run(create_queue("jobs-dead"))
        .expect("the name is free");
    tick_until_idle(world);
    assert_eq!(stat(world, "jobs-dead").length, 1);
    assert!(
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes
            < 61_000
    );
}

#[test]
fn binding_that_unblocks_pending_dead_letters_is_accepted_despite_a_full_byte_quota() {
    let world = &mut world(vec![
        create_source("jobs", settings_with_ttl(), "amq.fanout"),
        create_queue("dead"),
    ]);
    world.publish(&[&"x".repeat(1000)[..]; 4]);
    tick_until_idle(world);
    let bytes = read::namespace(&world.store, "default")
        .expect("it exists")
        .bytes;
    let quotas = Some(Quotas {
        bytes,
        ..Quotas::default()
    });
    world
        .run(Op::PutNamespace(PutNamespace {
            name: "default".into(),
            revision: 1,
            quotas,
        }))
        .expect("a quota");
    world
        .run(bind("amq.fanout", "dead", ""))
        .expect("the binding is accepted");
    tick_until_idle(world);
    assert!(stat(world, "dead").length > 0);
}

#[test]
fn dead_letter_reaches_every_queue_of_a_large_fan_out_in_bounded_steps() {
    for (queues, bytes) in [(40, 2 << 20), (600, 10)] {
        let names: Vec<String> = (0..queues).map(|number| format!("q{number}")).collect();
        let targets = names
            .iter()
            .flat_map(|name| [create_queue(name), bind("amq.fanout", name, "")]);
        let world = &mut world(
            targets
                .chain([create_source("jobs", settings_with_ttl(), "amq.fanout")])
                .collect(),
        );
        world.publish(&[&"x".repeat(bytes)]);
        assert!(tick_until_idle(world) < COMMAND_ROWS_MAX + ENTRY_ROWS);
        assert!(
            names.iter().all(|name| stat(world, name).length == 1),
            "{queues} queues"
        );
    }
}

#[test]
fn dead_letters_left_pending_by_format_5_survive_the_upgrade() {
    let forward = Forward {
        dropped: "dead".into(),
        ..Forward::default()
    };
    let jobs = Op::CreateQueue(CreateQueue {
        name: "jobs".into(),
        queue: drop_oldest_settings(1),
        forward,
        ..CreateQueue::default()
    });
    let world = &mut World::new();
    for op in [
        create_queue("dead"),
        jobs,
        publish_to("jobs", &["x"; 4000]),
        publish_to("jobs", &["x"; 4000]),
    ] {
        let batch = Batch {
            format_version: 5,
            time_ms: 1,
            commands: vec![op.into()],
        };
        apply(&mut world.store, &batch.encode()).expect("memory works");
    }
    let before = stat(world, "dead").length;
    assert!(before < 7000, "{before}");
    world.delete("dead").expect("it exists");
    tick_until_idle(world);
    world.run(create_queue("dead")).expect("the name is free");
    tick_until_idle(world);
    assert_eq!(before + stat(world, "dead").length, 7999);
}
