//! Tests forwarding rules, which republish a message to another queue once a subscription gives up
//! on it. The copy records its origin, failures are counted, and excess work is deferred to later
//! entries.

use std::assert_matches;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    CreateQueue, Forward, OnFull, Op, Outcome, Publish, PublishTo, QueueSettings, Settings, Settle,
    SettleLease, SettleRange, Transact, UpdateQueue, UpdateSub,
};
use quorate_machine::limits::{ENTRY_ROWS, FORWARDS_WAITING_MAX};
use quorate_machine::message::{Message, attributes};
use quorate_machine::read::{self, Stat, Trace};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read as _;
use quorate_machine::tables::{EventKind, Table};

use crate::common::{Delivery, LEASE_MS, World, publish, range};

fn forward_all_to(queue: &str) -> Forward {
    let queue = queue.to_owned();
    Forward {
        exhausted: queue.clone(),
        parked: queue.clone(),
        expired: queue.clone(),
        dropped: queue,
    }
}

fn create(world: &mut World, name: &str, forward: Forward, queue: QueueSettings) {
    let settings = Settings {
        lease_ms: LEASE_MS,
        max_attempts: 1,
        ..Settings::default()
    };
    let create = CreateQueue {
        name: name.into(),
        settings,
        queue,
        forward,
        ..CreateQueue::default()
    };
    world
        .run(Op::CreateQueue(create))
        .expect("the name is free, and so are the queues that it names");
}

/// Creates a state in which the queue `jobs` forwards every message that it gives up on to `dead`.
fn world(jobs: QueueSettings, dead: QueueSettings) -> World {
    let mut world = World::new();
    create(&mut world, "dead", Forward::default(), dead);
    create(&mut world, "jobs", forward_all_to("dead"), jobs);
    world
}

/// The messages in a queue.
fn peek_all(world: &World, queue: &str) -> Vec<Message> {
    let (found, _) =
        read::peek(&world.store, "default", queue, "", 0, 0, None).expect("it is there");
    found
        .iter()
        .map(|one| Message::decode(one.message.clone()).expect("a message"))
        .collect()
}

fn forwarded_header(message: &Message, name: &str) -> String {
    let mut found = message
        .headers
        .iter()
        .filter(|header| header.name == format!("forwarded-{name}"));
    let value = found.next().map_or_else(String::new, |header| {
        String::from_utf8_lossy(&header.value).into()
    });
    assert_eq!(found.next(), None, "{name} stands there once");
    value
}

fn stat(world: &World, queue: &str) -> Stat {
    read::stat(&world.store, "default", queue, "").expect("the queue is there")
}

fn forward_counts(world: &World, queue: &str) -> (u64, u64) {
    let counts = stat(world, queue).counts;
    (counts.forwarded, counts.not_forwarded)
}

fn park(world: &mut World, got: Delivery, reason: &str) {
    let ranges = vec![SettleRange {
        reason: 1,
        ..range(got, 1, Outcome::Park)
    }];
    let reasons = vec![reason.to_owned()];
    world
        .run(Op::Settle(Settle {
            consumer: got.consumer,
            ranges,
            reasons,
        }))
        .expect("it is held");
}

#[test]
fn dead_letter_is_forwarded_immediately_with_its_cause_in_headers() {
    let queue = QueueSettings {
        max_length: 3,
        on_full: OnFull::DropOldest.into(),
        ..Default::default()
    };
    let mut world = world(queue, QueueSettings::default());
    world.publish(&["a", "b"]);
    world.attach(1, 2);
    let got = world.deliveries();
    world.settle_one(got[0], Outcome::Retry);
    assert_eq!(
        peek_all(&world, "dead").len(),
        1,
        "exhausted at the first failure"
    );
    park(&mut world, got[1], "no such customer");
    world.attach(1, 0);
    // The first two messages are still parked in the queue, so the fourth and fifth push them out.
    world.publish(&["c", "d", "e"]);
    let update = UpdateQueue {
        name: "jobs".into(),
        queue: QueueSettings {
            ttl_ms: 50,
            ..QueueSettings::default()
        },
        ..Default::default()
    };
    world.run(Op::UpdateQueue(update)).expect("lawful");
    world.publish(&["f"]);
    world.advance(60).tick();
    let dead = peek_all(&world, "dead");
    let origins: Vec<[String; 5]> = dead
        .iter()
        .map(|one| {
            ["on", "position", "reason", "attempt", "from"].map(|name| forwarded_header(one, name))
        })
        .collect();
    let jobs = |on: &str, position: &str, reason: &str| {
        [on, position, reason, "1", "jobs"].map(str::to_owned)
    };
    let expected = [
        jobs("exhausted", "1", ""),
        jobs("parked", "2", "no such customer"),
        jobs("dropped", "1", ""),
        jobs("dropped", "2", "no such customer"),
        jobs("expired", "6", ""),
    ];
    assert_eq!(origins, expected);
    assert_eq!(
        dead.iter().map(|one| &one.body[..]).collect::<Vec<_>>(),
        [b"a", b"b", b"a", b"b", b"f"]
    );
    assert_eq!(
        (
            forwarded_header(&dead[0], "subscription"),
            forwarded_header(&dead[0], "through")
        ),
        ("default".into(), "jobs".into())
    );
    assert_eq!(forward_counts(&world, "jobs"), (5, 0));
}

#[test]
fn forwarded_message_keeps_its_metadata_except_id_delay_and_ttl() {
    let mut world = world(QueueSettings::default(), QueueSettings::default());
    let message = Message {
        id: "order 7".into(),
        key: Bytes::from_static(b"ada"),
        subject: "orders.eu".into(),
        content_type: "text/plain".into(),
        body: Bytes::from_static(b"x"),
        delay_ms: 10,
        ttl_ms: 20,
        ..Message::default()
    };
    let (lengths, messages) = Publish::pack(&[message.encode_to_vec()]);
    let queue = "jobs".into();
    world
        .run(Op::Publish(Publish {
            queue,
            lengths,
            messages,
            attributes: attributes(&message),
            ..Publish::default()
        }))
        .expect("there is room");
    world.advance(30).tick();
    let dead = peek_all(&world, "dead");
    assert_eq!(dead.len(), 1);
    let plain = Message {
        headers: Vec::new(),
        ..dead[0].clone()
    };
    assert_eq!(
        plain,
        Message {
            id: String::new(),
            delay_ms: 0,
            ttl_ms: 0,
            ..message
        }
    );
    assert_eq!(forwarded_header(&dead[0], "id"), "order 7");
    assert_eq!(
        (stat(&world, "dead").ready, stat(&world, "jobs").length),
        (1, 0)
    );
}

#[test]
fn format_5_drops_and_counts_a_forwarded_message_that_the_target_queue_rejects() {
    let full = QueueSettings {
        max_length: 1,
        ..QueueSettings::default()
    };
    let traced = QueueSettings {
        trace_bytes: 1 << 16,
        ttl_ms: 50,
        ..QueueSettings::default()
    };
    let mut world = World {
        version: Some(5),
        ..world(traced, full)
    };
    world.publish(&["a", "b"]);
    world.advance(60).tick();
    assert_eq!(
        (
            forward_counts(&world, "jobs"),
            stat(&world, "jobs").counts.expired
        ),
        ((1, 1), 2)
    );
    world.delete("dead").expect("it is there");
    world.publish(&["c"]);
    world.advance(60).tick();
    assert_eq!(
        (
            forward_counts(&world, "jobs"),
            stat(&world, "jobs").counts.expired
        ),
        ((1, 2), 3)
    );
    let why = |position| {
        let trace: Trace =
            read::trace(&world.store, "", "jobs", position, 0).expect("it keeps one");
        let mut events = trace.events.into_iter();
        events
            .find(|event| event.kind == EventKind::NotForwarded)
            .map(|event| event.reason)
    };
    assert_eq!(
        [why(1), why(2)],
        [None, Some("dead: it has no room".into())]
    );
    assert_eq!(why(3).as_deref(), Some("dead: there is no such queue"));
}

#[test]
fn forwarding_does_not_loop() {
    let mut world = World::new();
    let expires = QueueSettings {
        ttl_ms: 50,
        ..QueueSettings::default()
    };
    create(&mut world, "a", Forward::default(), expires);
    create(&mut world, "b", forward_all_to("a"), expires);
    let itself = CreateQueue {
        name: "c".into(),
        forward: forward_all_to("c"),
        ..CreateQueue::default()
    };
    let refused = world.run(Op::CreateQueue(itself));
    assert_matches!(
        refused,
        Err(Refusal::Invalid {
            field: "forward",
            ..
        })
    );
    let nowhere = CreateQueue {
        name: "c".into(),
        forward: forward_all_to("nowhere"),
        ..CreateQueue::default()
    };
    assert_eq!(
        world.run(Op::CreateQueue(nowhere)),
        Err(Refusal::UnknownQueue("nowhere".into()))
    );
    let back = UpdateSub {
        queue: "a".into(),
        forward: forward_all_to("b"),
        ..Default::default()
    };
    world.run(Op::UpdateSub(back)).expect("lawful");
    world
        .run(Op::Publish(publish("a", (0, 0), 0, &["x"])))
        .expect("there is room");
    for _ in 0..5 {
        world.advance(60).tick();
    }
    assert_eq!(
        [forward_counts(&world, "a"), forward_counts(&world, "b")],
        [(1, 0), (0, 1)]
    );
}

#[test]
fn a_refused_transaction_forwards_nothing() {
    let mut world = world(QueueSettings::default(), QueueSettings::default());
    let full = QueueSettings {
        max_length: 1,
        ..QueueSettings::default()
    };
    create(&mut world, "full", Forward::default(), full);
    world.publish(&["a"]);
    world.attach(1, 1);
    let got = world.deliveries()[0];
    let lease = SettleLease {
        queue: "jobs".into(),
        subscription: String::new(),
        range: range(got, 1, Outcome::Park),
    };
    let transact = |bodies: &[&str]| {
        let Publish {
            lengths, messages, ..
        } = publish("full", (0, 0), 0, bodies);
        let publish = vec![PublishTo {
            queue: "full".into(),
            lengths,
            messages,
            ..PublishTo::default()
        }];
        Op::Transact(Transact {
            settle: vec![lease.clone()],
            publish,
            ..Transact::default()
        })
    };
    world
        .run(transact(&["b", "c"]))
        .expect_err("it does not fit");
    assert_eq!(
        (
            peek_all(&world, "dead").len(),
            forward_counts(&world, "jobs")
        ),
        (0, (0, 0))
    );
    world.run(transact(&["b"])).expect("it fits");
    assert_eq!(
        (
            peek_all(&world, "dead").len(),
            forward_counts(&world, "jobs")
        ),
        (1, (1, 0))
    );
}

/// When large messages expire together, no Raft entry forwards more than its work budget allows.
/// Although no subscription needs the bodies any more, they are kept until they are forwarded, and
/// deleted afterwards.
#[test]
fn forwarding_many_large_messages_is_spread_over_several_log_entries_in_order() {
    let mut world = world(
        QueueSettings {
            ttl_ms: 50,
            ..QueueSettings::default()
        },
        QueueSettings::default(),
    );
    let body = "x".repeat(1 << 20);
    for _ in 0..20 {
        world.publish(&[&body, &body, &body, &body]);
    }
    world.advance(60).tick();
    assert_eq!(
        (
            stat(&world, "jobs").counts.expired,
            stat(&world, "jobs").length
        ),
        (80, 0)
    );
    let (begun, _) = forward_counts(&world, "jobs");
    assert!(
        (1..80).contains(&begun),
        "{begun} of 80 MiB were copied at once"
    );
    let mut most = world.rows();
    while world.is_due() {
        world.tick();
        most = most.max(world.rows());
    }
    assert!(most < 2 * ENTRY_ROWS, "{most}");
    assert_eq!(forward_counts(&world, "jobs"), (80, 0));
    let positions: Vec<String> = peek_all(&world, "dead")
        .iter()
        .map(|one| forwarded_header(one, "position"))
        .collect();
    assert_eq!(
        positions,
        (1..=positions.len())
            .map(|at| at.to_string())
            .collect::<Vec<_>>()
    );
    assert_eq!(stat(&world, "dead").length, 80);
    let table = Table::Garbage as u8;
    assert_eq!(
        world
            .store
            .first(&[table], &[table + 1])
            .expect("memory works"),
        None
    );
}

#[test]
fn format_5_drops_and_counts_forwarded_messages_beyond_the_backlog_limit() {
    let queue = QueueSettings {
        max_length: 4000,
        on_full: OnFull::DropOldest.into(),
        ..Default::default()
    };
    let mut world = world(queue, QueueSettings::default());
    // With this work budget, a Raft entry forwards few copies, but still drops as many messages as
    // it publishes.
    world.unchecked = true;
    world.rows_max = Some(300);
    world.version = Some(5);
    for _ in 0..28 {
        world.publish(&["x"; 4000]);
    }
    let (forwarded, not_forwarded) = forward_counts(&world, "jobs");
    assert_eq!(stat(&world, "jobs").counts.dropped, 27 * 4000);
    let waiting = 27 * 4000 - forwarded - not_forwarded;
    assert!(
        not_forwarded > 0 && waiting <= FORWARDS_WAITING_MAX,
        "{waiting} wait, {not_forwarded} do not"
    );
    assert!(waiting > FORWARDS_WAITING_MAX - 4000, "{waiting}");
}
