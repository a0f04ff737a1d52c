//! Tests the limits of exchanges, and that they require format version 5. The model tests cover
//! routing.

use std::assert_matches;

use prost::Message as _;
use quorate_machine::command::{
    Attach, Batch, Bind, Binding, CreateQueue, DeadLetter, DeclareExchange, DeclareQueue, Exchange,
    ExchangeKind, Forward, HeaderRule, Label, OnFull, Op, Publish, PublishTo, PutNamespace,
    QueueOptions, QueueSettings, Quotas, RemoveExchange, RemoveQueue, RenewQueue, Role, Tick,
    Tolerance, Transact,
};
use quorate_machine::limits::{
    BINDINGS_MAX, DEATH_RECORDS_MAX, ROUTING_ROWS_MAX, TARGET_BINDINGS_MAX,
};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::Bindings;
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::{MemoryStore, apply, check, read};
use quorate_model::naive::Naive;
use quorate_terms::routing::{EXCHANGE_HEADER, EXCHANGES};

use crate::both::Both;
use crate::common::{World, holder};
use crate::lockstep::lockstep;

const WIDE: &str = "celery@host: é/1";

fn create_queue(name: &str) -> CreateQueue {
    CreateQueue {
        name: name.into(),
        ..CreateQueue::default()
    }
}

fn declare_exchange(name: &str, exchange: Exchange) -> Op {
    Op::DeclareExchange(DeclareExchange {
        name: name.into(),
        exchange,
        ..DeclareExchange::default()
    })
}

fn binding(source: &str, target: &str, key: &str) -> Binding {
    Binding {
        source: source.into(),
        target: target.into(),
        key: key.into(),
        ..Binding::default()
    }
}

fn add_binding(binding: Binding) -> Op {
    Op::Bind(Bind {
        binding,
        ..Bind::default()
    })
}

pub fn bind(source: &str, target: &str, key: &str) -> Op {
    add_binding(binding(source, target, key))
}

pub fn publish_via(exchange: &str, keys: impl IntoIterator<Item: ToString>) -> Op {
    let headers = vec![Header {
        name: EXCHANGE_HEADER.into(),
        value: exchange.to_owned().into(),
    }];
    let message = |subject| {
        Message {
            subject,
            headers: headers.clone(),
            ..Message::default()
        }
        .encode_to_vec()
    };
    let (lengths, messages) = Publish::pack(
        &keys
            .into_iter()
            .map(|key| message(key.to_string()))
            .collect::<Vec<_>>(),
    );
    let publish = vec![PublishTo {
        queue: EXCHANGES.into(),
        lengths,
        messages,
        attributes: 0,
    }];
    Op::Transact(Transact {
        publish,
        tolerance: Tolerance::Rejected.into(),
        ..Transact::default()
    })
}

fn remove_exchange(name: &str) -> Op {
    Op::RemoveExchange(RemoveExchange {
        name: name.into(),
        ..RemoveExchange::default()
    })
}

fn remove_queue(name: &str) -> Op {
    Op::RemoveQueue(RemoveQueue {
        name: name.into(),
        if_unused: true,
        ..RemoveQueue::default()
    })
}

/// Sample exchange commands for the golden files and other tests. They are valid if applied in
/// order.
pub fn sample_ops() -> Vec<Op> {
    let labels = vec![Label {
        name: "team".into(),
        value: "shop".into(),
    }];
    let options = QueueOptions {
        labels: labels.clone(),
        auto_delete: true,
        expires_ms: 60_000,
        max_priority: 20,
        key_header: Some(String::new()),
        dead_letter: Some(DeadLetter {
            exchange: "inner".into(),
            routing_key: Some("dead".into()),
        }),
        id_header: Some("id".into()),
        ..QueueOptions::default()
    };
    let ring = QueueSettings {
        max_length: 1,
        on_full: OnFull::DropOldest.into(),
        ..QueueSettings::default()
    };
    let kind = ExchangeKind::Headers.into();
    let alternate = "amq.fanout".into();
    let headers = vec![HeaderRule {
        name: "tier".into(),
        value: Some("gold".into()),
    }];
    let attach = |queue: &str, role: Role| {
        Op::Attach(Attach {
            queue: queue.into(),
            session: holder(40 + role as u8),
            role: role.into(),
            credit: 1,
            ..Attach::default()
        })
    };
    vec![
        Op::DeclareQueue(DeclareQueue {
            create: CreateQueue {
                queue: ring,
                ..create_queue("ring")
            },
            options,
            replace: false,
        }),
        Op::CreateQueue(create_queue(WIDE)),
        Op::CreateQueue(create_queue(&"n".repeat(240))),
        declare_exchange(
            "inner",
            Exchange {
                kind,
                auto_delete: true,
                internal: true,
                alternate,
                labels,
                delays: false,
            },
        ),
        declare_exchange("gone", Exchange::default()),
        add_binding(Binding {
            to_exchange: true,
            ..binding("amq.topic", "inner", "in.#")
        }),
        add_binding(Binding {
            headers,
            match_any: true,
            ..binding("inner", WIDE, "")
        }),
        bind("amq.fanout", WIDE, ""),
        bind("amq.topic", "ring", "*.eu"),
        publish_via("amq.topic", ["in.eu", "nowhere"]),
        publish_via("amq.topic", ["out.eu"]),
        attach(WIDE, Role::Exclusive),
        attach("ring", Role::Passive),
        Op::RenewQueue(RenewQueue {
            name: "ring".into(),
            ..RenewQueue::default()
        }),
        remove_queue(&"n".repeat(240)),
        remove_exchange("gone"),
    ]
}

#[test]
fn format_version_4_entries_reject_exchange_features() {
    for op in sample_ops() {
        let entry = Batch {
            format_version: 4,
            time_ms: 1,
            commands: vec![op.clone().into()],
        }
        .encode();
        let replies = apply(&mut MemoryStore::new(), &entry)
            .expect("memory works")
            .replies;
        assert_matches!(
            replies[0],
            Err(Refusal::Invalid {
                field: "version",
                ..
            }),
            "{op:?}: {replies:?}"
        );
    }
}

#[test]
fn expired_message_does_not_loop_between_queues_that_dead_letter_to_each_other() {
    let brief = |name| CreateQueue {
        queue: QueueSettings {
            ttl_ms: 1,
            ..QueueSettings::default()
        },
        ..create_queue(name)
    };
    let dead_letter = Some(DeadLetter {
        exchange: String::new(),
        routing_key: Some("back".into()),
    });
    let options = QueueOptions {
        dead_letter,
        ..QueueOptions::default()
    };
    let forward = Forward {
        expired: "jobs".into(),
        ..Forward::default()
    };
    let mut world = World::new();
    world.entry(vec![
        Op::DeclareQueue(DeclareQueue {
            create: brief("jobs"),
            options,
            replace: false,
        }),
        Op::CreateQueue(CreateQueue {
            forward,
            ..brief("back")
        }),
        publish_via("", ["jobs"]),
    ]);
    (0..10).for_each(|_| world.advance(10).tick());
    assert_eq!((world.stat().length, world.stat().last_position), (0, 2));
}

/// Sends a message through a chain of `deaths` queues, each of which expires it and dead-letters it
/// to the next. Returns how many messages reach the end.
fn arrivals_after_expiries(deaths: usize) -> usize {
    let declare = |nth: usize| {
        let next = DeadLetter {
            exchange: String::new(),
            routing_key: Some((nth + 1).to_string()),
        };
        let mut create = create_queue(&nth.to_string());
        create.queue.ttl_ms = u64::from(nth < deaths);
        let options = QueueOptions {
            dead_letter: Some(next),
            ..QueueOptions::default()
        };
        Op::DeclareQueue(DeclareQueue {
            create,
            options,
            replace: false,
        })
    };
    let ticks = vec![Op::Tick(Tick::default()); 2 * deaths];
    let mut store = MemoryStore::new();
    let mut naive = Naive::default();
    for (nth, op) in (1..).zip(
        (0..=deaths)
            .map(declare)
            .chain([publish_via("", ["0"])])
            .chain(ticks),
    ) {
        let batch = Batch {
            format_version: 5,
            time_ms: 10 * nth,
            commands: vec![op.into()],
        };
        lockstep(&mut store, &mut naive, &batch).expect("it is valid");
    }
    read::peek(&store, "default", &deaths.to_string(), "", 0, 0, None)
        .expect("it is there")
        .0
        .len()
}

#[test]
fn message_is_dropped_once_its_dead_letter_history_exceeds_the_limit() {
    assert_eq!(
        [DEATH_RECORDS_MAX, DEATH_RECORDS_MAX + 1].map(arrivals_after_expiries),
        [1, 0]
    );
}

fn run_bounded(world: &mut World, op: Op) -> Result<Reply, Refusal> {
    let reply = world.run(op);
    assert!(
        world.rows() < ROUTING_ROWS_MAX + BINDINGS_MAX,
        "{} rows for {reply:?}",
        world.rows()
    );
    reply
}

fn limit_reached_by(world: &mut World, op: Op) -> u64 {
    let Err(Refusal::LimitReached { limit, .. }) = run_bounded(world, op) else {
        panic!("no limit was reached")
    };
    limit
}

#[test]
fn operations_on_an_exchange_with_many_bindings_touch_a_bounded_number_of_rows() {
    let world = &mut World {
        unchecked: true,
        ..World::new()
    };
    let topic = declare_exchange(
        "x",
        Exchange {
            kind: ExchangeKind::Topic.into(),
            ..Exchange::default()
        },
    );
    world.entry(vec![
        topic,
        Op::CreateQueue(create_queue("a")),
        Op::CreateQueue(create_queue("b")),
    ]);
    for number in 0..TARGET_BINDINGS_MAX {
        run_bounded(world, bind("x", "a", &format!("*.{number}"))).expect("there is room");
    }
    assert_eq!(
        limit_reached_by(world, bind("x", "a", "plain")),
        TARGET_BINDINGS_MAX
    );
    run_bounded(world, bind("x", "b", "plain")).expect("another target and another prefix");
    assert_eq!(
        limit_reached_by(world, publish_via("x", 0..1024)),
        ROUTING_ROWS_MAX
    );
    run_bounded(world, publish_via("x", ["same.1"; 1024])).expect("a key is routed once");
    run_bounded(&mut world.fork(), remove_queue("a")).expect("it is unused");
    for is_gone in [false, false, true] {
        assert_eq!(
            run_bounded(world, remove_exchange("x")),
            Ok(Reply::ExchangeRemoved { is_gone })
        );
        check::check(&world.store).expect("the state is sound");
    }
}

#[test]
fn exchanges_and_bindings_count_against_the_byte_quota() {
    let mut world = World::new();
    let quotas = Some(Quotas {
        bytes: 1000,
        ..Quotas::default()
    });
    let quota = Op::PutNamespace(PutNamespace {
        name: "default".into(),
        revision: 1,
        quotas,
    });
    world.entry(vec![
        quota,
        Op::CreateQueue(create_queue("a")),
        declare_exchange("x", Exchange::default()),
    ]);
    let replies = world.entry(
        (0..10)
            .map(|key| bind("x", "a", &key.to_string()))
            .collect(),
    );
    assert_eq!(replies.iter().filter(|reply| reply.is_ok()).count(), 6);
    assert_matches!(
        world.run(declare_exchange("y", Exchange::default())),
        Err(Refusal::QuotaReached { .. })
    );
    world
        .run(bind("x", "a", "0"))
        .expect("an existing binding costs nothing");
    world.run(remove_exchange("x")).expect("it exists");
    assert_eq!(
        read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes,
        0
    );
}

#[test]
fn format_version_5_entries_reject_version_6_features() {
    let new = crate::outbox::sample_ops()
        .into_iter()
        .filter(|op| op.check_before_outboxes().is_err());
    assert_eq!(new.clone().count(), 6);
    for op in new {
        let entry = Batch {
            format_version: 5,
            time_ms: 1,
            commands: vec![op.clone().into()],
        }
        .encode();
        let replies = apply(&mut MemoryStore::new(), &entry)
            .expect("memory works")
            .replies;
        assert_matches!(
            replies[0],
            Err(Refusal::Invalid {
                field: "version",
                ..
            }),
            "{op:?}: {replies:?}"
        );
    }
}

#[test]
fn unbinding_with_labels_also_removes_an_unlabelled_binding_from_format_version_5() {
    let labelled = |remove| {
        let binding = Binding {
            labels: vec![Label::default()],
            ..binding("amq.direct", "a", "")
        };
        Op::Bind(Bind {
            binding,
            remove,
            ..Bind::default()
        })
    };
    for (format_version, left) in [(5, 0), (6, 1)] {
        let mut both = Both::with([Op::CreateQueue(create_queue("a"))]);
        let batch = Batch {
            format_version,
            time_ms: 0,
            commands: vec![bind("amq.direct", "a", "").into()],
        };
        lockstep(&mut both.store, &mut both.naive, &batch).expect("it is valid");
        [false, true]
            .into_iter()
            .for_each(|remove| both.run(labelled(remove)));
        let (found, _) =
            read::bindings(&both.store, "default", Bindings::ToQueue("a"), &[]).expect("it exists");
        assert_eq!(found.len(), left);
    }
}
