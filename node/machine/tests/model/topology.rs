//! Random exchanges, bindings and queue options, and messages that go through them.

use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;
use quorate_machine::command::{
    Bind, Binding, DeadLetter, DeclareExchange, DeclareQueue, Exchange, HeaderRule, Label, OnFull,
    Op, Publish, PublishTo, QueueOptions, ReadyLimit, RemoveExchange, RemoveQueue, RenewQueue,
    Transact,
};
use quorate_machine::limits::SHARED_BYTES_MIN;
use quorate_machine::message::{Header, Message};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_model::naive::Naive;
use quorate_terms::routing::{
    DEATH_HEADER, DELAY_HEADER, EXCHANGE_HEADER, EXCHANGES, MORE_HEADERS_HEADER, ROUTING_KEY_HEADER,
};

use crate::ops::{Input, QUEUES, namespace, place, queue};
use crate::settings::Defect;
use crate::{Tally, publish, tally, transact};

const NAMES: &[&str] = &["a", "b", "c: é/d", "amq.topic", "amq.headers", "amq.fanout"];
const KEYS: &[&str] = &[
    "",
    "free",
    "keyed",
    "other-free",
    "orders.eu",
    "a.b.c.d.e.f",
    "orders..eu",
    ".",
];
const PATTERNS: &[&str] = &[
    "",
    "#",
    "*",
    "free",
    "orders.#",
    "*.eu",
    "#.eu.#",
    "orders.eu",
    "a.b.c.d.e.*",
    ".#",
];

/// The routing cases that the generated histories must reach.
pub const CASES: [&str; 9] = [
    "over a limit on ready messages",
    "fan-out deferred",
    "in use",
    "unknown exchange",
    "fanned out",
    "skipped",
    "rejected",
    "dead-lettered",
    "dead-lettered again",
];

/// A modification applied to the command that another input generates.
#[derive(Clone, Debug)]
pub enum Twist {
    /// Queue options, with a message limit, a byte limit, and whether a full queue rejects
    /// publishes.
    Options(QueueOptions, (u64, u64, bool)),
    /// A consumer's role, its priority, whether it discards the messages that it parks, and whether
    /// it attaches with the `once` flag.
    Role(i32, i32, bool, bool),
    /// Replaces the options of an existing queue.
    Replace(Box<Twist>),
    /// Publishes through these exchanges and routing keys, assigned to the messages in rotation.
    /// The number is the `Tolerance` for rejections.
    Via(Vec<(String, Vec<&'static str>)>, i32),
}

fn one_of(texts: &'static [&str]) -> impl Strategy<Value = String> {
    select(texts).prop_map(String::from)
}

fn exchange_or_none() -> impl Strategy<Value = String> {
    prop_oneof![2 => one_of(NAMES), 1 => Just(String::new())]
}

fn rarely() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.2)
}

pub fn options() -> impl Strategy<Value = Twist> {
    let header = || prop::option::weighted(0.25, one_of(&["", "kind", "quorate-topic-level:2"]));
    let to_queue = (Just(String::new()), one_of(&QUEUES[..3]).prop_map(Some));
    let to = prop_oneof![
        (exchange_or_none(), prop::option::of(one_of(KEYS))),
        to_queue
    ]
    .prop_map(|(exchange, routing_key)| DeadLetter {
        exchange,
        routing_key,
    });
    let ready = (rarely(), rarely()).prop_map(|(zero_length, zero_bytes)| ReadyLimit {
        zero_length,
        zero_bytes,
    });
    let limits = (
        select(&[0, 1, 3, 8][..]),
        select(&[0, 0, 1, 12, 20_000][..]),
        prop::bool::weighted(0.3),
    );
    let newer = (prop::option::of(ready), limits, rarely(), 0..2u32);
    (
        rarely(),
        select(&[0, 0, 100, 2000][..]),
        0..3u32,
        header(),
        header(),
        prop::option::weighted(0.8, to),
        newer,
    )
        .prop_map(
            |(auto_delete, expires_ms, max_priority, key_header, id_header, dead_letter, newer)| {
                let (ready_limit, limits, single_active, normal_priority) = newer;
                // Label a queue as an AMQP queue if it has priorities. By default, AMQP queues drop
                // unroutable dead letters.
                let amqp = Label {
                    name: "amqp.durable".into(),
                    value: "true".into(),
                };
                let mut labels = Vec::from_iter((max_priority > 0).then_some(amqp));
                let parks = Label {
                    name: "x-quorate-on-reject".into(),
                    value: "park".into(),
                };
                labels.extend((expires_ms == 2000).then_some(parks));
                Twist::Options(
                    QueueOptions {
                        labels,
                        auto_delete,
                        expires_ms,
                        max_priority,
                        key_header,
                        id_header,
                        dead_letter,
                        ready_limit,
                        single_active,
                        normal_priority,
                    },
                    limits,
                )
            },
        )
}

fn bind() -> impl Strategy<Value = Op> {
    let target =
        prop_oneof![3 => (one_of(&QUEUES[..5]), Just(false)), 1 => (one_of(NAMES), Just(true))];
    let rule = (
        one_of(&["kind", "size", "x-last-death-reason"]),
        prop::option::of(one_of(&["b", "9", "expired"])),
    )
        .prop_map(|(name, value)| HeaderRule { name, value });
    let rules = prop_oneof![
        2 => Just((String::new(), Vec::new(), false)),
        3 => (one_of(PATTERNS), prop::collection::vec(rule, 0..3), any::<bool>()),
    ];
    (one_of(NAMES), target, rules, rarely(), rarely()).prop_map(
        |(source, (target, to_exchange), (key, headers, match_any), remove, is_labelled)| {
            let labels = Vec::from_iter(is_labelled.then(Label::default));
            let binding = Binding {
                source,
                target,
                to_exchange,
                key,
                headers,
                match_any,
                labels,
            };
            Op::Bind(Bind {
                namespace: namespace(),
                binding,
                remove,
            })
        },
    )
}

/// Declares an exchange, or changes a binding.
pub fn routing() -> impl Strategy<Value = Input> {
    let declare = (
        one_of(&NAMES[..4]),
        0..5,
        any::<bool>(),
        rarely(),
        exchange_or_none(),
        rarely(),
        rarely(),
    )
        .prop_map(
            |(name, kind, auto_delete, internal, alternate, delays, replace)| {
                let exchange = Exchange {
                    kind,
                    auto_delete,
                    internal,
                    alternate,
                    labels: Vec::new(),
                    delays,
                };
                Op::DeclareExchange(DeclareExchange {
                    namespace: namespace(),
                    name,
                    exchange,
                    replace,
                })
            },
        );
    prop_oneof![1 => declare, 3 => bind()].prop_map(|op| Input::Fixed(op.into()))
}

fn removal_or_renewal() -> impl Strategy<Value = Input> {
    let renew = |name| {
        Op::RenewQueue(RenewQueue {
            namespace: namespace(),
            name,
        })
    };
    let queue = |(name, [if_unused, if_empty]): (_, [bool; 2])| {
        Op::RemoveQueue(RemoveQueue {
            namespace: namespace(),
            name,
            if_unused,
            if_empty,
        })
    };
    let exchange = |(name, if_unused)| {
        Op::RemoveExchange(RemoveExchange {
            namespace: namespace(),
            name,
            if_unused,
        })
    };
    prop_oneof![
        one_of(&QUEUES).prop_map(renew),
        (one_of(&QUEUES), any::<[bool; 2]>()).prop_map(queue),
        (one_of(NAMES), rarely()).prop_map(exchange),
    ]
    .prop_map(|op| Input::Fixed(op.into()))
}

pub fn op() -> impl Strategy<Value = Input> {
    let address = (
        exchange_or_none(),
        prop::collection::vec(select(KEYS), 0..3),
    );
    let via = (
        prop::collection::vec(address, 1..3),
        select(&[0, 1, 1, 2, 2, 2, 3][..]),
    )
        .prop_map(|(all, tolerance)| Twist::Via(all, tolerance));
    let sending = prop_oneof![
        publish::publish_input().prop_map(Input::Publish),
        transact::transact_input().prop_map(Input::Transact)
    ];
    let create = prop_oneof![queue(), 3..5usize].prop_map(|queue| Input::Create {
        queue,
        defect: Defect::No,
        retain: None,
    });
    let attach =
        (0..12u8, place(), any::<bool>()).prop_map(|(session, (queue, sub), is_default)| {
            Input::Attach {
                session,
                place: (queue, if is_default { 0 } else { sub }),
                credit: 3,
            }
        });
    let role = (
        select(&[0, 0, 0, 1, 2, 3][..]),
        -1..2,
        any::<bool>(),
        any::<bool>(),
    )
        .prop_map(|(role, priority, discards, once)| Twist::Role(role, priority, discards, once));
    let twisted = prop_oneof![4 => (sending, via), 1 => (create, prop_oneof![options(), options().prop_map(|twist| Twist::Replace(twist.into()))]), 2 => (attach, role)];
    prop_oneof![7 => twisted.prop_map(|both| Input::Twisted(both.into())), 2 => routing(), 1 => removal_or_renewal()]
}

impl Twist {
    pub fn apply(&self, op: Op) -> Op {
        match (self, op) {
            (
                Self::Options(options, (max_length, max_bytes, rejects)),
                Op::CreateQueue(mut create),
            ) => {
                if options.ready_limit.is_some() && max_length + max_bytes > 0 {
                    let on_full = if *rejects {
                        OnFull::Reject
                    } else {
                        OnFull::DropOldest
                    };
                    create.queue.max_length = *max_length;
                    create.queue.max_bytes = *max_bytes;
                    create.queue.on_full = on_full.into();
                }
                // A short TTL, so that messages are dead-lettered by several queues in a row.
                if options.max_priority > 0 {
                    create.queue.ttl_ms = 100;
                }
                Op::DeclareQueue(DeclareQueue {
                    create,
                    options: options.clone(),
                    replace: false,
                })
            }
            (Self::Replace(twist), op) => match twist.apply(op) {
                Op::DeclareQueue(declare) => Op::DeclareQueue(DeclareQueue {
                    replace: true,
                    ..declare
                }),
                other => other,
            },
            (Self::Role(role, priority, discards, once), Op::Attach(mut attach)) => {
                attach.role = *role;
                attach.priority = *priority;
                attach.discards = *discards;
                attach.once = *once;
                Op::Attach(attach)
            }
            (
                Self::Via(..),
                Op::Publish(Publish {
                    queue,
                    lengths,
                    messages,
                    attributes,
                    ..
                }),
            ) => {
                let publish = vec![PublishTo {
                    queue,
                    lengths,
                    messages,
                    attributes,
                }];
                self.apply(Op::Transact(Transact {
                    publish,
                    ..Transact::default()
                }))
            }
            (Self::Via(addresses, tolerance), Op::Transact(mut transact)) => {
                transact
                    .publish
                    .iter_mut()
                    .rev()
                    .take(2)
                    .for_each(|batch| set_exchange_addresses(batch, addresses));
                Op::Transact(Transact {
                    tolerance: *tolerance,
                    ..transact
                })
            }
            (_, other) => other,
        }
    }
}

fn set_exchange_addresses(batch: &mut PublishTo, addresses: &[(String, Vec<&str>)]) {
    batch.queue = EXCHANGES.into();
    if batch.lengths.iter().sum::<u32>() as usize != batch.messages.len() {
        return;
    }
    let header = |name: &str, value: &str| Header {
        name: name.into(),
        value: value.to_owned().into(),
    };
    let mut encoded = Vec::new();
    for (length, (exchange, keys)) in batch.lengths.iter().zip(addresses.iter().cycle()) {
        let mut message =
            Message::decode(batch.messages.split_to(*length as usize)).expect("a message");
        message.headers.push(header(EXCHANGE_HEADER, exchange));
        message
            .headers
            .extend(keys.iter().map(|key| header(ROUTING_KEY_HEADER, key)));
        match (encoded.len() + keys.len() + exchange.len()) % 6 {
            0 => message.body = vec![7; SHARED_BYTES_MIN].into(),
            1 => message.headers.push(header(DELAY_HEADER, "150")),
            2 => message
                .headers
                .push(header(MORE_HEADERS_HEADER, "\u{4}size\0\u{1}9")),
            _ => {}
        }
        encoded.push(message.encode_to_vec());
    }
    (batch.lengths, batch.messages) = Publish::pack(&encoded);
}

pub fn count(naive: &Naive, answer: &Outcome, tally: &mut Tally) {
    let mut add = |case, is_met: bool| tally::add(tally, case, is_met.into());
    add("in use", matches!(answer, Err(Refusal::InUse { .. })));
    add(
        "unknown exchange",
        matches!(answer, Err(Refusal::UnknownExchange(_))),
    );
    add(
        "over a limit on ready messages",
        !naive.over_limit().is_empty(),
    );
    if let Ok(Reply::Transacted(done)) = answer {
        add("fan-out deferred", done.fan_out != 0);
        add(
            "fanned out",
            done.published
                .iter()
                .filter(|placed| placed.nth == 0)
                .count()
                > 2,
        );
        add("skipped", !done.unroutable.is_empty());
        add("rejected", !done.rejected.is_empty());
        for last in naive
            .queues
            .values()
            .filter_map(|queue| queue.messages.last())
        {
            let headers = Message::decode(last.bytes.clone())
                .unwrap_or_default()
                .headers;
            let deaths = headers
                .iter()
                .filter(|header| header.name == DEATH_HEADER)
                .count();
            add("dead-lettered", deaths > 0);
            add("dead-lettered again", deaths > 1);
        }
    }
}
