//! The sample commands from which `golden.rs` builds its entries.

use crate::common::{Delivery, attach, holder, publish, range};
use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Action, ApiToken, Cancel, CloseProducer, Condition, CreateQueue, CreateSub, Credit,
    DeleteQueue, DeleteSub, Detach, Filter, GiveNodeIds, Grant, LeaseRange, OnExhausted, Op,
    OpenProducer, Order, Outcome, Pause, Permission, Publish, PublishTo, Purge, Put, PutNamespace,
    PutUser, QueueSettings, Quotas, Require, RequireLengthBelow, RequireTail, RequireVersion,
    Reschedule, Resource, Retain, Seek, Selector, Settings, Settle, SettleLease, Start, StartKind,
    TakeParked, Tick, Transact, Unpark, UpdateQueue, UpdateSub, User,
};
use quorate_machine::message::{Header, Message, attributes};

fn create(name: &str, order: Order) -> Op {
    let order = order.into();
    let settings = Settings {
        order,
        lease_ms: 1000,
        backoff_first_ms: 0,
        backoff_last_ms: 0,
        ..Settings::default()
    };
    let namespace = "default".into();
    let name = name.into();
    Op::CreateQueue(CreateQueue {
        namespace,
        name,
        settings,
        ..CreateQueue::default()
    })
}

fn open(session: &str) -> Op {
    let namespace = "default".into();
    let session = session.into();
    Op::OpenProducer(OpenProducer {
        namespace,
        session,
        ttl_ms: 60_000,
        holder: holder(5),
        resume: 0,
    })
}

/// The basic queue, producer and consumer commands, grouped into entries with their timestamps.
pub fn basic_batches() -> Vec<(u64, Vec<Op>)> {
    let settle = settle_with_four_outcomes();
    let delete = DeleteQueue {
        namespace: "default".into(),
        name: "gone".into(),
    };
    vec![
        (
            1_000,
            vec![
                create("jobs", Order::None),
                create("strict", Order::Total),
                create("gone", Order::None),
            ],
        ),
        (
            1_001,
            vec![
                open("billing"),
                Op::Publish(publish("jobs", (1, 1), 1, &["a", "bb", "ccc", "d", "e"])),
                Op::Publish(publish("gone", (0, 0), 0, &["z"])),
                open("closed"),
            ],
        ),
        (
            1_002,
            vec![
                attach("jobs", 1, 5),
                attach("strict", 2, 9),
                attach("jobs", 3, 0),
            ],
        ),
        (
            1_003,
            vec![
                Op::Credit(Credit {
                    consumer: 1,
                    generation: 1,
                    credit: 1,
                    away: 0,
                }),
                settle,
            ],
        ),
        (
            1_004,
            vec![Op::Publish(Publish {
                acked_seq: 2,
                ..publish("strict", (1, 1), 6, &["f", "g"])
            })],
        ),
        (
            1_005,
            vec![
                Op::Detach(Detach {
                    consumer: 3,
                    generation: 1,
                    died: false,
                }),
                Op::Tick(Tick {}),
                Op::CloseProducer(CloseProducer {
                    producer: 2,
                    epoch: 1,
                }),
            ],
        ),
        (
            1_006,
            vec![
                Op::DeleteQueue(delete),
                Op::GiveNodeIds(GiveNodeIds { above: 3, count: 1 }),
            ],
        ),
    ]
}

fn settle_with_four_outcomes() -> Op {
    let got = Delivery {
        consumer: 1,
        position: 1,
        token: 1,
        attempt: 1,
    };
    let at = |position| Delivery {
        position,
        token: position,
        ..got
    };
    Op::Settle(Settle {
        consumer: 1,
        ranges: vec![
            range(at(1), 2, Outcome::Ack),
            range(at(3), 1, Outcome::Retry),
            range(at(5), 1, Outcome::Release),
            range(at(4), 1, Outcome::Extend),
        ],
        ..Settle::default()
    })
}

/// A user with a password, a token and a grant for each kind of resource.
pub fn put_user() -> Op {
    let token = ApiToken {
        name: "ci".into(),
        hash: vec![7; 32].into(),
        expires_ms: 9_000,
    };
    let grant =
        |namespace: &str, resource: Resource, pattern: &str, permission: Permission| Grant {
            namespace: namespace.into(),
            resource: resource.into(),
            pattern: pattern.into(),
            permissions: vec![permission.into()],
        };
    let grants = vec![
        grant("*", Resource::Queue, "*", Permission::Admin),
        grant("default", Resource::Subject, "a.>", Permission::Publish),
        grant("default", Resource::Key, "k*", Permission::Peek),
    ];
    let user = Some(User {
        password: "$argon2id$".into(),
        tokens: vec![token],
        grants,
        scram: Vec::new(),
    });
    Op::PutUser(PutUser {
        name: "ada".into(),
        revision: 0,
        user,
    })
}

/// Creates one namespace that stays, and one that is used and then deleted.
pub fn put_namespaces() -> Vec<Op> {
    let quotas = Quotas {
        queues: 1,
        subscriptions: 2,
        consumers: 3,
        bytes: 4_000,
        messages_per_second: 5,
        connections: 6,
        ..Quotas::default()
    };
    let put = |name: &str, revision, quotas| {
        Op::PutNamespace(PutNamespace {
            name: name.into(),
            revision,
            quotas,
        })
    };
    let namespace = "bank".to_owned();
    let name = "jobs".to_owned();
    vec![
        put("shop", 0, Some(quotas)),
        put("bank", 0, Some(Quotas::default())),
        Op::CreateQueue(CreateQueue {
            namespace: namespace.clone(),
            name: name.clone(),
            ..CreateQueue::default()
        }),
        Op::Publish(Publish {
            namespace: namespace.clone(),
            ..publish("jobs", (0, 0), 0, &["n"])
        }),
        Op::DeleteQueue(DeleteQueue { namespace, name }),
        put("bank", 1, None),
    ]
}

/// Creates a key-ordered queue with further subscriptions, and a queue with priorities.
pub fn create_keyed_and_priority_queues() -> Vec<Op> {
    let keyed = Settings {
        order: Order::Key.into(),
        max_attempts: 1,
        on_exhausted: OnExhausted::ParkKey.into(),
        per_key_inflight: 2,
        jitter_percent: Some(0),
        ..Settings::default()
    };
    let header = Header {
        name: "tier".into(),
        value: "gold".into(),
    };
    let filter = Filter {
        subject: "a.>".into(),
        headers: vec![header],
    };
    let create = |name: &str, settings, queue| {
        Op::CreateQueue(CreateQueue {
            name: name.into(),
            settings,
            queue,
            ..CreateQueue::default()
        })
    };
    let sub = |name: &str, settings, filter, kind: StartKind| {
        Op::CreateSub(CreateSub {
            queue: "keyed".into(),
            name: name.into(),
            settings,
            filter,
            start: Start {
                kind: kind.into(),
                at: 0,
            },
            ..CreateSub::default()
        })
    };
    vec![
        create(
            "keyed",
            keyed,
            QueueSettings {
                ttl_ms: 50_000,
                max_length: 100,
                trace_bytes: 1 << 16,
                ..QueueSettings::default()
            },
        ),
        create(
            "urgent",
            Settings::default(),
            QueueSettings {
                priorities: true,
                ..QueueSettings::default()
            },
        ),
        sub(
            "some",
            Settings::default(),
            Some(filter),
            StartKind::Earliest,
        ),
        sub(
            "spare",
            Settings {
                auto_ack: true,
                max_lag: 50,
                ..Settings::default()
            },
            None,
            StartKind::Latest,
        ),
    ]
}

/// Publishes messages that cover the optional fields.
pub fn publish_varied_messages() -> Vec<Op> {
    let plain = Message {
        body: Bytes::from_static(b"x"),
        ..Message::default()
    };
    let of_key = |key: &'static str| Message {
        key: Bytes::from_static(key.as_bytes()),
        ..plain.clone()
    };
    let header = Header {
        name: "tier".into(),
        value: "gold".into(),
    };
    let written = [
        of_key("a"),
        of_key("a"),
        of_key("a"),
        of_key("b"),
        of_key("b"),
        of_key("c"),
        Message {
            delay_ms: 5_000,
            ..of_key("a")
        },
        Message {
            deliver_at_ms: 9_000,
            ttl_ms: 70,
            id: "i".into(),
            ..plain.clone()
        },
        Message {
            subject: "a.b".into(),
            headers: vec![header],
            content_type: "t".into(),
            ..plain.clone()
        },
    ];
    vec![
        publish_all("keyed", &written),
        publish_all(
            "urgent",
            &[
                plain.clone(),
                Message {
                    priority: 7,
                    ..plain
                },
            ],
        ),
        attach("keyed", 4, 5),
    ]
}

/// Commands that leave a parked key and an individually parked message in the state. They also
/// leave a consumer that holds a key and may lease more messages of that key.
pub fn park_messages() -> Vec<Op> {
    let at = |position, token| Delivery {
        consumer: 4,
        position,
        token,
        attempt: 1,
    };
    let mut exhausted = range(at(1, 1), 1, Outcome::Retry);
    exhausted.reason = 1;
    let ranges = vec![exhausted, range(at(9, 4), 1, Outcome::Park)];
    let reasons = vec!["no luck".into()];
    vec![
        Op::Settle(Settle {
            consumer: 4,
            ranges,
            reasons,
        }),
        Op::Credit(Credit {
            consumer: 4,
            generation: 1,
            credit: 2,
            away: 0,
        }),
    ]
}

/// The commands that modify queues, subscriptions and stored messages.
pub fn modify_queues() -> Vec<Op> {
    let names = |name: &str| ("keyed".to_owned(), name.to_owned());
    let (queue, name) = names("some");
    let to = Start {
        kind: StartKind::Position.into(),
        at: 2,
    };
    let selector = Selector {
        from_position: 2,
        ..Selector::default()
    };
    vec![
        Op::Reschedule(Reschedule {
            queue: queue.clone(),
            position: 7,
            deliver_at_ms: 8_000,
            ..Reschedule::default()
        }),
        Op::Pause(Pause {
            queue: queue.clone(),
            name: name.clone(),
            paused: true,
            ..Pause::default()
        }),
        Op::Seek(Seek {
            queue: queue.clone(),
            name: name.clone(),
            to,
            ..Seek::default()
        }),
        Op::UpdateSub(UpdateSub {
            queue: queue.clone(),
            name,
            filter: Some(Filter {
                subject: "a.*".into(),
                headers: Vec::new(),
            }),
            revision: 1,
            ..UpdateSub::default()
        }),
        Op::DeleteSub(DeleteSub {
            queue: queue.clone(),
            name: "spare".into(),
            ..DeleteSub::default()
        }),
        Op::UpdateQueue(UpdateQueue {
            name: "urgent".into(),
            queue: QueueSettings {
                ttl_ms: 9,
                priorities: true,
                ..QueueSettings::default()
            },
            revision: 1,
            ..UpdateQueue::default()
        }),
        Op::Purge(Purge {
            name: "urgent".into(),
            ..Purge::default()
        }),
        Op::Unpark(Unpark {
            queue,
            action: Action::Redrive.into(),
            selector,
            per_second: 1,
            ..Unpark::default()
        }),
    ]
}

/// A transaction that parks a message and then takes it from the parked messages. It also cancels
/// the message with `if_delayed`, which has no effect here.
pub fn take_parked_transaction() -> Op {
    let queue = || "strict".to_owned();
    let subscription = "default".to_owned();
    let parked = range(
        Delivery {
            consumer: 2,
            position: 2,
            token: 2,
            attempt: 1,
        },
        1,
        Outcome::Park,
    );
    let cancel = Cancel {
        queue: queue(),
        position: 2,
        if_delayed: true,
        ..Cancel::default()
    };
    let take_parked = TakeParked {
        queue: queue(),
        subscription: subscription.clone(),
        position: 2,
    };
    Op::Transact(Transact {
        settle: vec![SettleLease {
            queue: queue(),
            subscription,
            range: parked,
        }],
        cancel: vec![cancel],
        take_parked: vec![take_parked],
        ..Transact::default()
    })
}

/// A transaction with every kind of condition, a settle, a publish and KV writes.
pub fn full_transaction() -> Op {
    let requires = |condition| Require {
        condition: Some(condition),
    };
    let queue = "strict".to_owned();
    let subscription = "default".to_owned();
    let held = LeaseRange {
        queue: queue.clone(),
        subscription: subscription.clone(),
        first_position: 2,
        count: 1,
        first_token: 2,
    };
    let below = RequireLengthBelow {
        queue: queue.clone(),
        subscription: subscription.clone(),
        length: 9,
    };
    let acked = range(
        Delivery {
            consumer: 2,
            position: 1,
            token: 1,
            attempt: 1,
        },
        1,
        Outcome::Ack,
    );
    let Publish {
        lengths, messages, ..
    } = publish("jobs", (1, 1), 1, &["h"]);
    let put = |key: &str, value: &'static str| Put {
        key: key.into(),
        value: value.into(),
        ..Put::default()
    };
    Op::Transact(Transact {
        producer: 1,
        epoch: 1,
        seq: 5,
        acked_seq: 2,
        require: vec![
            requires(Condition::Version(RequireVersion {
                key: "k".into(),
                version: 0,
            })),
            requires(Condition::Tail(RequireTail {
                queue: queue.clone(),
                position: 2,
            })),
            requires(Condition::LengthBelow(below)),
            requires(Condition::Held(held)),
        ],
        settle: vec![SettleLease {
            queue,
            subscription,
            range: acked,
        }],
        publish: vec![PublishTo {
            queue: "jobs".into(),
            lengths,
            messages,
            attributes: 0,
        }],
        put: vec![
            put("k", "kept"),
            Put {
                ttl_ms: 70_000,
                ..put("l", "for a while")
            },
            Put {
                delete: true,
                ..put("m", "")
            },
        ],
        reasons: vec!["none".into()],
        ..Transact::default()
    })
}

/// A queue that retains the latest message of each key, with limits on age, count and size.
pub fn create_retaining_queue() -> Vec<Op> {
    let subject = Message {
        subject: "a.b".into(),
        key: "r".into(),
        ..Message::default()
    };
    let (lengths, messages) = Publish::pack(&[subject.encode_to_vec()]);
    let attributes = attributes(&subject);
    let routed = PublishTo {
        lengths,
        messages,
        attributes,
        ..PublishTo::default()
    };
    let retain = Retain {
        until_done: true,
        for_ms: 60_000,
        bytes: 4_000,
        count: 2,
        latest_per_key: true,
    };
    vec![
        Op::CreateQueue(CreateQueue {
            name: "prices".into(),
            queue: QueueSettings {
                retain,
                ..QueueSettings::default()
            },
            routes: vec!["a.*".into(), "a.>".into(), "*.c".into()],
            ..CreateQueue::default()
        }),
        Op::Transact(Transact {
            publish: vec![routed],
            ..Transact::default()
        }),
        publish_keys("prices", &["a", "b", "a"]),
    ]
}

/// Supersedes earlier messages, and changes retention limits.
pub fn change_retention() -> Vec<Op> {
    let retain = Retain {
        count: 3,
        latest_per_key: true,
        ..Retain::default()
    };
    vec![
        publish_keys("prices", &["c", "a"]),
        Op::UpdateQueue(UpdateQueue {
            name: "prices".into(),
            queue: QueueSettings {
                retain,
                ..QueueSettings::default()
            },
            routes: vec!["a.>".into(), "*.c".into()],
            ..UpdateQueue::default()
        }),
        publish_keys("prices", &["d"]),
        Op::UpdateQueue(UpdateQueue {
            name: "jobs".into(),
            queue: QueueSettings {
                retain: Retain {
                    for_ms: 9_000,
                    ..Retain::default()
                },
                ..QueueSettings::default()
            },
            ..UpdateQueue::default()
        }),
    ]
}

fn publish_keys(queue: &str, keys: &[&str]) -> Op {
    let message = |key: &&str| Message {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Message::default()
    };
    let messages: Vec<Message> = keys.iter().map(message).collect();
    publish_all(queue, &messages)
}

fn publish_all(queue: &str, messages: &[Message]) -> Op {
    let encoded: Vec<Vec<u8>> = messages.iter().map(Message::encode_to_vec).collect();
    let (lengths, packed) = Publish::pack(&encoded);
    let attributes = messages
        .iter()
        .fold(0, |all, message| all | attributes(message));
    Op::Publish(Publish {
        queue: queue.into(),
        lengths,
        messages: packed,
        attributes,
        ..Publish::default()
    })
}
