//! The states and commands with maximum fan-out that `bounded_wide.rs` measures.

use crate::common::{World, holder, single_lease_ranges};
use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Attach, Condition, CreateQueue, CreateSub, DeleteQueue, DeleteSub, Detach, LeaseRange, Op,
    OpenProducer, Order, Outcome, Publish, PublishTo, Purge, Put, QueueSettings, Require, Retain,
    Seek, Settings, Settle, Start, StartKind, Tick, Transact,
};
use quorate_machine::limits::{
    CONSUMERS_MAX, CREDIT_MAX, KV_VALUE_BYTES_MAX, PER_KEY_INFLIGHT_MAX, PUBLISH_MESSAGES_MAX,
    SUBSCRIPTIONS_MAX, TRANSACTION_MESSAGES_MAX, TRANSACTION_PARTS_MAX, TRANSACTION_REACH_MAX,
};
use quorate_machine::message::{Message, attributes};
use quorate_machine::read;

/// A case's name, its initial state, its command, and the row limit for that command and each later
/// tick.
pub type Case<'a> = (&'static str, &'a World, Op, u64);

pub fn queue() -> String {
    "jobs".to_owned()
}

pub fn keyed(per_key_inflight: u32) -> Settings {
    let order = Order::Key.into();
    Settings {
        order,
        lease_ms: 60_000,
        per_key_inflight,
        jitter_percent: Some(0),
        ..Settings::default()
    }
}

pub fn attach(number: u64, subscription: &str, credit: u32) -> Op {
    Op::Attach(Attach {
        queue: queue(),
        subscription: subscription.into(),
        session: Bytes::copy_from_slice(&u128::from(number).to_be_bytes()),
        credit,
        session_timeout_ms: 30_000,
        ..Attach::default()
    })
}

fn pack_messages(messages: impl Iterator<Item = Message>) -> (Vec<u32>, Bytes, u32) {
    let messages: Vec<Message> = messages.collect();
    let found = messages
        .iter()
        .fold(0, |all, message| all | attributes(message));
    let encoded: Vec<Vec<u8>> = messages.iter().map(Message::encode_to_vec).collect();
    let (lengths, messages) = Publish::pack(&encoded);
    (lengths, messages, found)
}

pub fn publish(messages: impl Iterator<Item = Message>) -> Op {
    let (lengths, messages, attributes) = pack_messages(messages);
    Op::Publish(Publish {
        queue: queue(),
        lengths,
        messages,
        attributes,
        ..Publish::default()
    })
}

/// `count` messages with ids numbered from `from`, spread over `keys` keys.
pub fn messages(from: u64, count: u64, keys: u64) -> impl Iterator<Item = Message> {
    (from..from + count).map(move |number| Message {
        id: format!("id {number}"),
        key: Bytes::from(format!("key {}", number % keys)),
        subject: "orders.created".into(),
        body: Bytes::from_static(b"x"),
        ..Message::default()
    })
}

/// Ticks until no work is due.
pub fn catch_up(world: &mut World) {
    while world.is_due() {
        world.run(Op::Tick(Tick {})).expect("a tick is carried out");
    }
}

/// Whether messages are traced. The trace is so small that there are always events to evict.
#[derive(Clone, Copy)]
pub struct Traced(pub bool);

impl Traced {
    fn queue_settings(self) -> QueueSettings {
        QueueSettings {
            trace_bytes: if self.0 { 64 * 1024 } else { 0 },
            ..QueueSettings::default()
        }
    }
}

pub fn new_world(settings: Settings, of_queue: QueueSettings) -> World {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    let create = CreateQueue {
        name: queue(),
        settings,
        queue: of_queue,
        ..CreateQueue::default()
    };
    world
        .run(Op::CreateQueue(create))
        .expect("the name is free");
    world
}

fn add_subs(world: &mut World, settings: Settings) {
    for number in 1..SUBSCRIPTIONS_MAX {
        let start = Start {
            kind: StartKind::Earliest.into(),
            at: 0,
        };
        let queue = queue();
        let name = format!("sub-{number}");
        let command = CreateSub {
            queue,
            name,
            settings,
            start,
            ..CreateSub::default()
        };
        world.run(Op::CreateSub(command)).expect("the name is free");
    }
}

/// A key-ordered subscription with the maximum number of consumers. Each holds a few messages,
/// except the first, which holds 20,000.
fn with_consumers(traced: Traced) -> World {
    let mut world = new_world(keyed(1), traced.queue_settings());
    for number in 0..10 {
        world
            .run(publish(messages(number * 4096, 4096, u64::MAX)))
            .expect("there is room");
        catch_up(&mut world);
    }
    world.run(attach(1, "", 20_000)).expect("there is room");
    catch_up(&mut world);
    for number in 2..=u64::from(CONSUMERS_MAX) {
        world.run(attach(number, "", 4)).expect("there is room");
    }
    catch_up(&mut world);
    world
}

/// A queue with the maximum number of subscriptions, each with consumers. All but the last have
/// acknowledged their messages.
fn with_subs(traced: Traced) -> World {
    let settings = keyed(1);
    let mut world = new_world(
        Settings {
            auto_ack: false,
            ..settings
        },
        traced.queue_settings(),
    );
    add_subs(&mut world, settings);
    world
        .run(publish(messages(0, 512, u64::MAX)))
        .expect("there is room");
    catch_up(&mut world);
    for number in 0..SUBSCRIPTIONS_MAX as u64 {
        let sub = if number == 0 {
            "default".into()
        } else {
            format!("sub-{number}")
        };
        world
            .run(attach(number * 20 + 1, &sub, 1024))
            .expect("there is room");
        catch_up(&mut world);
        let consumer = first_consumer_of(&world, number);
        if number < SUBSCRIPTIONS_MAX as u64 - 1 {
            settle_all(&mut world, consumer);
        }
        for other in 2..18 {
            world
                .run(attach(number * 20 + other, &sub, 1))
                .expect("there is room");
        }
    }
    catch_up(&mut world);
    world
}

/// The id of the first consumer of subscription `number`.
fn first_consumer_of(world: &World, number: u64) -> u64 {
    let all = read::consumers(&world.store).expect("memory works");
    let session = Bytes::copy_from_slice(&u128::from(number * 20 + 1).to_be_bytes());
    all.iter()
        .find(|row| row.session == session)
        .expect("it was attached")
        .consumer
}

/// A command that settles a consumer's leases, with one range for each message.
pub fn settle(world: &World, consumer: u64, outcome: Outcome) -> Op {
    let ranges = single_lease_ranges(&world.store, consumer, outcome, 0);
    Op::Settle(Settle {
        consumer,
        ranges,
        ..Settle::default()
    })
}

/// Drops every second range of a settle, because adjacent ranges would be merged.
fn keep_alternate_ranges(op: Op) -> Op {
    let Op::Settle(Settle {
        consumer,
        ranges,
        reasons,
    }) = op
    else {
        return op;
    };
    let ranges = ranges.into_iter().step_by(2).collect();
    Op::Settle(Settle {
        consumer,
        ranges,
        reasons,
    })
}

fn settle_all(world: &mut World, consumer: u64) {
    let op = settle(world, consumer, Outcome::Ack);
    world.run(op).expect("it holds them");
    catch_up(world);
}

/// One consumer that holds the maximum number of leases for each of several keys. Releasing a key's
/// first message revokes the rest.
fn with_max_leases_per_key(traced: Traced) -> World {
    let mut world = new_world(keyed(PER_KEY_INFLIGHT_MAX), traced.queue_settings());
    for number in 0..2 {
        world
            .run(publish(messages(number * 4096, 4096, 32)))
            .expect("there is room");
        catch_up(&mut world);
    }
    world.run(attach(1, "", CREDIT_MAX)).expect("there is room");
    catch_up(&mut world);
    world
}

/// A latest-per-key queue that does not wait for acknowledgements, with the maximum number of
/// subscriptions.
fn with_latest_per_key_queue(traced: Traced) -> World {
    let retain = Retain {
        latest_per_key: true,
        until_done: false,
        ..Retain::default()
    };
    let mut world = new_world(
        keyed(1),
        QueueSettings {
            retain,
            ..traced.queue_settings()
        },
    );
    add_subs(&mut world, keyed(1));
    world
        .run(publish(messages(0, PUBLISH_MESSAGES_MAX as u64, u64::MAX)))
        .expect("there is room");
    catch_up(&mut world);
    world
}

/// More queues than a transaction may reach, with routes for the same subjects. Each has a waiting
/// consumer.
fn with_routes(traced: Traced) -> World {
    let mut world = new_world(keyed(1), traced.queue_settings());
    for number in 0..=TRANSACTION_REACH_MAX {
        let routes = vec![
            if number == 0 {
                "all.>".into()
            } else {
                "orders.>".into()
            },
            "some.>".into(),
        ];
        let routes = if number == TRANSACTION_REACH_MAX {
            vec!["some.>".into()]
        } else {
            routes
        };
        let name = format!("queue-{number}");
        let create = CreateQueue {
            name: name.clone(),
            settings: keyed(1),
            queue: traced.queue_settings(),
            routes,
            ..CreateQueue::default()
        };
        world
            .run(Op::CreateQueue(create))
            .expect("the name is free");
        let Op::Attach(waits) = attach(1000 + number, "", 8) else {
            unreachable!()
        };
        world
            .run(Op::Attach(Attach {
                queue: name,
                ..waits
            }))
            .expect("there is room");
    }
    world
}

fn routed_publish(subject: &str, messages: u64) -> Op {
    let message = |number| Message {
        subject: format!("{subject}.{number}"),
        ..Message::default()
    };
    let (lengths, messages, attributes) = pack_messages((0..messages).map(message));
    let publish = vec![PublishTo {
        queue: String::new(),
        lengths,
        messages,
        attributes,
    }];
    Op::Transact(Transact {
        publish,
        ..Transact::default()
    })
}

/// A transaction like [`routed_publish`], plus the maximum number of KV writes of the maximum size.
/// The writes all go to one key, so that each must also read an old value.
fn routed_and_put(subject: &str, messages: u64) -> Op {
    let Op::Transact(transact) = routed_publish(subject, messages) else {
        unreachable!()
    };
    let value = Bytes::from(vec![7; KV_VALUE_BYTES_MAX]);
    let put = Put {
        key: "k".into(),
        value,
        ..Put::default()
    };
    Op::Transact(Transact {
        put: vec![put; TRANSACTION_PARTS_MAX],
        ..transact
    })
}

/// A producer with many receipts that cannot be merged, and a publish that acknowledges them all.
fn with_receipts(traced: Traced) -> (World, Op) {
    let mut world = new_world(Settings::default(), traced.queue_settings());
    let other = CreateQueue {
        name: "other".into(),
        ..CreateQueue::default()
    };
    world.run(Op::CreateQueue(other)).expect("the name is free");
    let open = OpenProducer {
        session: "p".into(),
        holder: holder(1),
        ..OpenProducer::default()
    };
    world.run(Op::OpenProducer(open)).expect("there is room");
    let one = |seq: u64, acked_seq| {
        let queue = if seq.is_multiple_of(2) {
            queue()
        } else {
            "other".into()
        };
        let (lengths, messages, attributes) = pack_messages(std::iter::once(Message::default()));
        let session = Publish {
            producer: 1,
            epoch: 1,
            first_seq: seq,
            acked_seq,
            ..Publish::default()
        };
        Op::Publish(Publish {
            queue,
            lengths,
            messages,
            attributes,
            ..session
        })
    };
    for seq in 1..=20_000 {
        world.run(one(seq, 0)).expect("there is room");
    }
    (world, one(20_001, 20_000))
}

fn require_held(count: u32) -> Op {
    let held = LeaseRange {
        queue: queue(),
        first_position: 1,
        count,
        first_token: 1,
        ..LeaseRange::default()
    };
    let one = Require {
        condition: Some(Condition::Held(held)),
    };
    Op::Transact(Transact {
        require: vec![one; TRANSACTION_PARTS_MAX],
        ..Transact::default()
    })
}

fn seek(name: &str) -> Op {
    let to = Start {
        kind: StartKind::Latest.into(),
        at: 0,
    };
    Op::Seek(Seek {
        queue: queue(),
        name: name.into(),
        to,
        ..Seek::default()
    })
}

pub struct Worlds {
    consumers: World,
    subs: World,
    settled: World,
    many_of_a_key: World,
    latest: World,
    routes: World,
    receipts: World,
    forgets: Op,
}

impl Worlds {
    pub fn new(traced: Traced) -> Self {
        let (receipts, forgets) = with_receipts(traced);
        let subs = with_subs(traced);
        let mut settled = subs.fork();
        let last = first_consumer_of(&settled, SUBSCRIPTIONS_MAX as u64 - 1);
        settle_all(&mut settled, last);
        Self {
            consumers: with_consumers(traced),
            settled,
            subs,
            many_of_a_key: with_max_leases_per_key(traced),
            latest: with_latest_per_key_queue(traced),
            routes: with_routes(traced),
            receipts,
            forgets,
        }
    }

    #[allow(clippy::too_many_lines)] // a table of cases
    pub fn cases(&self) -> Vec<Case<'_>> {
        let name = queue;
        let purge = || {
            Op::Purge(Purge {
                name: name(),
                ..Purge::default()
            })
        };
        let delete = || {
            Op::DeleteQueue(DeleteQueue {
                name: name(),
                ..DeleteQueue::default()
            })
        };
        let delete_sub = || {
            Op::DeleteSub(DeleteSub {
                queue: name(),
                name: "sub-1".into(),
                ..DeleteSub::default()
            })
        };
        let detach = || {
            Op::Detach(Detach {
                consumer: 1,
                generation: 1,
                died: false,
            })
        };
        let last = first_consumer_of(&self.subs, SUBSCRIPTIONS_MAX as u64 - 1);
        vec![
            (
                "seek with consumers",
                &self.consumers,
                seek("default"),
                18_000,
            ),
            ("purge with consumers", &self.consumers, purge(), 2_000),
            ("delete with consumers", &self.consumers, delete(), 15_000),
            ("detach of one with many", &self.consumers, detach(), 10_000),
            (
                "release",
                &self.consumers,
                settle(&self.consumers, 1, Outcome::Release),
                10_000,
            ),
            ("resume", &self.consumers, attach(1, "", 20_000), 2_000),
            ("seek in many", &self.subs, seek("sub-1"), 1_000),
            ("purge of many", &self.subs, purge(), 15_000),
            (
                "purge of many that hold nothing",
                &self.settled,
                purge(),
                15_000,
            ),
            ("delete many", &self.subs, delete(), 12_000),
            ("delete one of many", &self.subs, delete_sub(), 1_000),
            (
                "acknowledge what one of many needs",
                &self.subs,
                keep_alternate_ranges(settle(&self.subs, last, Outcome::Ack)),
                6_000,
            ),
            (
                "publish to many",
                &self.subs,
                publish(messages(100_000, 4096, u64::MAX)),
                15_000,
            ),
            (
                "publish what many are done with",
                &self.settled,
                publish(messages(0, 1024, u64::MAX)),
                12_000,
            ),
            (
                "release of the first of keys",
                &self.many_of_a_key,
                settle(&self.many_of_a_key, 1, Outcome::Release),
                19_000,
            ),
            (
                "supersede",
                &self.latest,
                publish(messages(0, 4096, u64::MAX).map(|one| Message {
                    id: String::new(),
                    ..one
                })),
                18_500,
            ),
            (
                "route to as many as may be",
                &self.routes,
                routed_publish("orders", 1),
                9_000,
            ),
            (
                "route to more",
                &self.routes,
                routed_publish("some", 1),
                5_000,
            ),
            (
                "route to as many by many subjects",
                &self.routes,
                routed_publish("orders", TRANSACTION_MESSAGES_MAX as u64),
                18_500,
            ),
            (
                "route and put as much as may be",
                &self.routes,
                routed_and_put("orders", 1),
                20_000,
            ),
            (
                "require what is held",
                &self.consumers,
                require_held(2),
                3_000,
            ),
            (
                "forget receipts",
                &self.receipts,
                self.forgets.clone(),
                10_000,
            ),
        ]
    }
}
