//! Tests that each entry touches a bounded number of rows and defers the remaining work (guarantee
//! P12).

use crate::common::{World, attach};
use bytes::Bytes;
use quorate_machine::command::{
    CreateQueue, CreateSub, OnExhausted, OnFull, Op, Order, Publish, PublishTo, QueueSettings,
    Settings, Start, StartKind, Tick, Transact, UpdateQueue,
};
use quorate_machine::limits::{CREDIT_MAX, ENTRY_ROWS, TICK_ROWS};
use quorate_machine::message::{Message, attributes};
use quorate_machine::reply::Reply;
use quorate_machine::work::Kind;
use quorate_machine::{MemoryStore, read};

/// The most storage rows that a Raft entry may touch. This is above the work budget, because an
/// entry that reaches the budget still finishes its current piece of work.
const ROWS_MAX: u64 = ENTRY_ROWS + ENTRY_ROWS / 2;
const BATCH: u64 = 4096;
/// When a key may have several leases, each consumer holds at most 1024 messages. Holding more
/// messages takes several consumers.
const CONSUMERS: u8 = 24;

fn key_order_settings() -> Settings {
    Settings {
        order: Order::Key.into(),
        lease_ms: 1000,
        ..Settings::default()
    }
}

fn publish(messages: impl Iterator<Item = Message>) -> Op {
    let messages: Vec<Message> = messages.collect();
    let attributes = messages
        .iter()
        .fold(0, |all, message| all | attributes(message));
    let encoded: Vec<Vec<u8>> = messages.iter().map(prost::Message::encode_to_vec).collect();
    let (lengths, messages) = Publish::pack(&encoded);
    Op::Publish(Publish {
        queue: "jobs".into(),
        lengths,
        messages,
        attributes,
        ..Publish::default()
    })
}

fn message(number: u64) -> Message {
    Message {
        key: Bytes::from(format!("customer {number}")),
        body: Bytes::from_static(b"x"),
        ..Message::default()
    }
}

fn create(world: &mut World, settings: Settings, queue: QueueSettings) {
    let command = CreateQueue {
        name: "jobs".into(),
        settings,
        queue,
        ..CreateQueue::default()
    };
    world
        .run(Op::CreateQueue(command))
        .expect("the name is free");
}

fn subscribe(world: &mut World, name: &str, settings: Settings) {
    let start = Start {
        kind: StartKind::Latest.into(),
        at: 0,
    };
    let queue = "jobs".into();
    let name = name.into();
    let command = CreateSub {
        queue,
        name,
        settings,
        start,
        ..CreateSub::default()
    };
    world.run(Op::CreateSub(command)).expect("the name is free");
}

/// Ticks until nothing is due, and checks that each entry stays within the row limit. Returns the
/// number of entries.
fn tick_until_idle(world: &mut World) -> u64 {
    for entries in 1.. {
        world.run(Op::Tick(Tick {})).expect("a tick is carried out");
        let last = world.last.as_ref().expect("an entry was applied");
        assert!(
            last.rows <= ROWS_MAX,
            "entry {entries} touched {} rows: {:?}",
            last.rows,
            last.steps
        );
        if last
            .next_deadline_ms
            .is_none_or(|due_ms| due_ms > world.clock_ms)
        {
            return entries;
        }
        assert!(entries < 1_000_000, "it does not come to an end");
    }
    0
}

#[test]
fn many_delayed_keyed_messages_due_together_become_ready_over_several_log_entries() {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    create(&mut world, key_order_settings(), QueueSettings::default());
    let due_ms = world.clock_ms + 60_000;
    for batch in 0..25 {
        let delayed = |number: u64| Message {
            deliver_at_ms: due_ms,
            ..message(number)
        };
        world
            .run(publish((batch * BATCH..(batch + 1) * BATCH).map(delayed)))
            .expect("there is room");
    }
    assert_eq!(world.stat().delayed, 25 * BATCH);
    world.advance(60_000);
    let entries = tick_until_idle(&mut world);
    assert!(
        entries > 25 * BATCH * 4 / TICK_ROWS,
        "a keyed message is four rows or more: {entries}"
    );
    assert_eq!((world.stat().ready, world.stat().delayed), (25 * BATCH, 0));
    quorate_machine::check::check(&world.store).expect("the state is sound");
}

#[test]
fn messages_due_at_once_become_ready_in_order() {
    for order in [Order::Key, Order::Total, Order::None] {
        let mut world = World {
            unchecked: true,
            ..World::new()
        };
        create(
            &mut world,
            Settings {
                order: order.into(),
                ..key_order_settings()
            },
            QueueSettings::default(),
        );
        let due_ms = world.clock_ms + 1000;
        let delayed = |number: u64| Message {
            deliver_at_ms: due_ms,
            ..message(number % 7)
        };
        world
            .run(publish((0..3000).map(delayed)))
            .expect("there is room");
        world.run(attach("jobs", 1, 5)).expect("there is room");
        world.advance(1000);
        let mut got = Vec::new();
        for _ in 0..100_000 {
            world.run(Op::Tick(Tick {})).expect("a tick is carried out");
            let mut new = std::collections::VecDeque::from(world.deliveries());
            while let Some(one) = new.pop_front() {
                got.push(one.position);
                world.settle_one(one, quorate_machine::command::Outcome::Ack);
                new.extend(world.deliveries());
            }
            if world.stat().length == 0 {
                break;
            }
        }
        let mut sorted = got.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), 3000, "each once, {order:?}");
        let in_order = match order {
            Order::Key => (0..7u64).all(|key| {
                let of_key: Vec<u64> = got
                    .iter()
                    .copied()
                    .filter(|at: &u64| at % 7 == key)
                    .collect();
                of_key.is_sorted()
            }),
            _ => got.is_sorted(),
        };
        assert!(in_order, "{order:?}: {got:?}");
    }
}

#[test]
fn message_expiry_in_many_subscriptions_is_spread_over_several_log_entries() {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    create(
        &mut world,
        key_order_settings(),
        QueueSettings {
            ttl_ms: 5000,
            ..QueueSettings::default()
        },
    );
    for number in 0..8 {
        let settings = Settings {
            order: if number % 2 == 0 {
                Order::Key
            } else {
                Order::None
            }
            .into(),
            ..key_order_settings()
        };
        subscribe(&mut world, &format!("sub-{number}"), settings);
    }
    for _ in 0..3 {
        world
            .run(publish((0..BATCH).map(message)))
            .expect("there is room");
        tick_until_idle(&mut world); // let the subscriptions scan the batch
    }
    world.advance(5000);
    let entries = tick_until_idle(&mut world);
    assert!(entries > 20, "{entries}");
    for sub in ["default", "sub-0", "sub-1", "sub-7"] {
        let stat = read::stat(&world.store, "default", "jobs", sub).expect("it is there");
        assert_eq!(
            (stat.length, stat.counts.expired, stat.bytes),
            (0, 3 * BATCH, 0),
            "{sub}"
        );
    }
    quorate_machine::check::check(&world.store).expect("the state is sound");
}

#[test]
fn mass_lease_expiry_is_spread_over_several_entries() {
    for on_exhausted in [OnExhausted::Unspecified, OnExhausted::ParkKey] {
        let mut world = World {
            unchecked: true,
            ..World::new()
        };
        let max_attempts = u32::from(on_exhausted == OnExhausted::ParkKey);
        let settings = Settings {
            max_attempts,
            on_exhausted: on_exhausted.into(),
            per_key_inflight: 4,
            ..key_order_settings()
        };
        create(&mut world, settings, QueueSettings::default());
        for consumer in 1..=CONSUMERS {
            world
                .run(attach("jobs", consumer, CREDIT_MAX))
                .expect("there is room");
        }
        for _ in 0..4 {
            world
                .run(publish((0..BATCH).map(message)))
                .expect("there is room");
            tick_until_idle(&mut world);
        }
        assert_eq!(world.stat().leased, 4 * BATCH);
        for consumer in 1..=CONSUMERS {
            let consumer = consumer.into();
            let credit = quorate_machine::command::Credit {
                consumer,
                generation: 1,
                credit: 0,
                away: 0,
            };
            world.run(Op::Credit(credit)).expect("it is attached");
        }
        world.advance(1000);
        let entries = tick_until_idle(&mut world);
        assert!(entries > 10, "{entries}");
        let stat = world.stat();
        assert_eq!(
            (stat.leased, stat.ready + stat.parked),
            (0, 4 * BATCH),
            "{on_exhausted:?}"
        );
        quorate_machine::check::check(&world.store).expect("the state is sound");
    }
}

#[test]
fn timers_fire_in_deadline_order_across_log_entries() {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    create(&mut world, key_order_settings(), QueueSettings::default());
    let start_ms = world.clock_ms;
    let delayed = |number: u64| Message {
        deliver_at_ms: start_ms + 10 + number % 2,
        ..message(number)
    };
    world
        .run(publish((0..2000).map(delayed)))
        .expect("there is room");
    world.advance(1000);
    let mut steps = Vec::new();
    while world
        .last
        .as_ref()
        .is_some_and(|last| last.next_deadline_ms.is_some())
    {
        assert_eq!(world.run(Op::Tick(Tick {})), Ok(Reply::Done));
        let last = world.last.as_ref().expect("an entry was applied");
        assert_eq!(last.steps[0].kind, Kind::Tick);
        steps.extend(
            last.steps[1..]
                .iter()
                .map(|step| (step.time_ms, step.first, step.end)),
        );
    }
    assert!(steps.is_sorted(), "{steps:?}");
    let done: u64 = steps.iter().map(|(_, first, end)| end - first).sum();
    assert_eq!((done, world.stat().ready), (2000, 2000));
    assert_ne!(world.store, MemoryStore::new());
}

/// A detached consumer's leases may be released over several Raft entries. Until then, no consumer
/// gets more messages of those keys, including the detached one.
#[test]
fn detached_consumer_gets_no_more_messages_for_its_keys() {
    let mut world = World {
        rows_max: Some(1),
        ..World::new()
    };
    create(
        &mut world,
        Settings {
            per_key_inflight: 2,
            ..key_order_settings()
        },
        QueueSettings::default(),
    );
    world.run(attach("jobs", 1, 2)).expect("there is room");
    let of_key = |key: &'static str| Message {
        key: Bytes::from_static(key.as_bytes()),
        ..Message::default()
    };
    world
        .run(publish(["a", "b"].into_iter().map(of_key)))
        .expect("there is room");
    tick_until_idle(&mut world);
    world
        .run(publish(["b"].into_iter().map(of_key)))
        .expect("there is room");
    tick_until_idle(&mut world);
    assert_eq!(
        world.stat().leased,
        2,
        "it has no credit left for the second message of a key"
    );
    let detach = quorate_machine::command::Detach {
        consumer: 1,
        generation: 1,
        died: false,
    };
    world.run(Op::Detach(detach)).expect("it is attached");
    assert_eq!(
        world.stat().leased,
        1,
        "one is released, and the other has to wait"
    );
    world.run(attach("jobs", 2, 9)).expect("there is room");
    tick_until_idle(&mut world);
    assert_eq!((world.stat().leased, world.stat().ready), (3, 0));
}

/// A transaction may publish to one queue several times, and each publish may drop messages. The
/// state machine must report the drops per publish, or the model cannot tell the publishes apart.
#[test]
fn each_publish_in_a_transaction_reports_dropped_messages() {
    let mut world = World::new();
    create(&mut world, key_order_settings(), QueueSettings::default());
    world
        .run(publish((0..20).map(message)))
        .expect("there is room");
    let queue = QueueSettings {
        max_length: 2,
        on_full: OnFull::DropOldest.into(),
        ..QueueSettings::default()
    };
    let lowered = UpdateQueue {
        name: "jobs".into(),
        queue,
        ..UpdateQueue::default()
    };
    world
        .run(Op::UpdateQueue(lowered))
        .expect("a limit may be below what is there");
    let producer = world.open("p");
    let (lengths, messages) = Publish::pack(&[prost::Message::encode_to_vec(&message(0))]);
    let one = PublishTo {
        queue: "jobs".into(),
        lengths,
        messages,
        attributes: attributes(&message(0)),
    };
    let publish = vec![one.clone(), one];
    let seq = 1;
    let epoch = producer.epoch;
    let producer = producer.producer;
    let command = Transact {
        producer,
        epoch,
        seq,
        publish,
        ..Transact::default()
    };
    world.rows_max = Some(36);
    world
        .run(Op::Transact(command))
        .expect("the oldest make room");
    let steps = &world.last.as_ref().expect("an entry was applied").steps;
    let dropped = steps.iter().filter(|step| step.kind == Kind::Dropped);
    assert_eq!(
        dropped
            .map(|step| (step.first, step.end))
            .collect::<Vec<_>>(),
        [(22, 1), (23, 1)]
    );
}
