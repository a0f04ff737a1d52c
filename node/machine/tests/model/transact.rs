//! Generates random transactions, most of them valid and some with one invalid part.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_machine::command::{
    Cancel, Condition, Join, LeaseRange, Op, PublishTo, Put, Require, RequireLengthBelow,
    RequireTail, RequireVersion, SettleLease, TakeParked, Transact, Validated,
};
use quorate_machine::reply::{Found, Outcome, Part, Refusal, Reply, Transacted};
use quorate_model::naive::{self, At, Naive};

use crate::ops::{Place, QUEUES, find, namespace, pick_by_share, place, queue, sub_name};
use crate::publish::{self, PublishInput, known_producer};
use crate::settle::{self, Pick};

const KEYS: [&str; 4] = ["order/1", "order/2", "stock", ""];

#[derive(Clone, Debug)]
pub struct TransactInput {
    producer: u8,
    twist: Twist,
    acks: u64,
    require: Vec<Requirement>,
    settle: Vec<(u8, Pick)>,
    /// The batches to publish, each with a flag: whether it is routed by subject.
    publish: Vec<(bool, PublishInput)>,
    put: Vec<KvWrite>,
    /// Delayed messages to cancel: a random byte that picks one, an offset to its position, and the
    /// `if_delayed` flag.
    cancel: Vec<(u8, u64, bool)>,
    /// Parked messages to take: a random byte that picks one, and an offset to its position.
    take_parked: Vec<(u8, u64)>,
    joins: Vec<Join>,
}

#[derive(Clone, Copy, Debug)]
enum Twist {
    Next,
    /// Skips some sequence numbers.
    Later,
    NoSession,
    Repeat,
    Forgotten,
    OldEpoch,
    TooFar,
    NoNumber,
}

#[derive(Clone, Copy, Debug)]
enum Requirement {
    Version { key: usize, off: u64 },
    Tail { queue: usize, off: u64 },
    LengthBelow { place: Place, more: u64 },
    Held { share: u8, count: u32, off: u64 },
    Nothing,
}

#[derive(Clone, Copy, Debug)]
struct KvWrite {
    key: usize,
    length: usize,
    delete: bool,
    ttl_ms: u64,
}

fn requirement() -> impl Strategy<Value = Requirement> {
    let off = || prop_oneof![9 => Just(0u64), 1 => 1u64..4];
    prop_oneof![
        6 => (0usize..4, off()).prop_map(|(key, off)| Requirement::Version { key, off }),
        3 => (queue(), off()).prop_map(|(queue, off)| Requirement::Tail { queue, off }),
        3 => (place(), 0u64..12).prop_map(|(place, more)| Requirement::LengthBelow { place, more }),
        3 => (any::<u8>(), 0u32..4, off())
            .prop_map(|(share, count, off)| Requirement::Held { share, count, off }),
        1 => Just(Requirement::Nothing),
    ]
}

fn kv_write() -> impl Strategy<Value = KvWrite> {
    let length = prop_oneof![20 => 0usize..9, 1 => Just(65_537usize)];
    let ttl_ms = prop_oneof![3 => Just(0u64), 1 => 1u64..900];
    let key = prop_oneof![30 => 0usize..3, 1 => Just(3usize)];
    (key, length, prop::bool::weighted(0.2), ttl_ms).prop_map(|(key, length, delete, ttl_ms)| {
        // Occasionally a delete keeps its value, which is invalid.
        let (length, ttl_ms) = if delete && length != 7 {
            (0, 0)
        } else {
            (length, ttl_ms)
        };
        KvWrite {
            key,
            length,
            delete,
            ttl_ms,
        }
    })
}

pub fn transact_input() -> impl Strategy<Value = TransactInput> {
    let twist = prop_oneof![
        20 => Just(Twist::Next),
        2 => Just(Twist::Later),
        5 => Just(Twist::NoSession),
        4 => Just(Twist::Repeat),
        1 => Just(Twist::Forgotten),
        1 => Just(Twist::OldEpoch),
        1 => Just(Twist::TooFar),
        1 => Just(Twist::NoNumber),
    ];
    let require =
        prop_oneof![2 => Just(Vec::new()), 3 => prop::collection::vec(requirement(), 1..3)];
    let settle = prop::collection::vec((any::<u8>(), settle::pick()), 0..3);
    let publish =
        prop::collection::vec((prop::bool::weighted(0.3), publish::publish_input()), 0..3);
    let put = prop::collection::vec(kv_write(), 0..4);
    let off = prop_oneof![5 => Just(0u64), 1 => 1u64..4];
    let cancel = prop::collection::vec((any::<u8>(), off.clone(), prop::bool::weighted(0.3)), 1..3);
    let cancel = prop_oneof![5 => Just(Vec::new()), 1 => cancel];
    let take_parked = prop::collection::vec((any::<u8>(), off), 1..3);
    let take_parked = prop_oneof![5 => Just(Vec::new()), 1 => take_parked];
    let joins = prop_oneof![3 => Just(Vec::new()), 1 => crate::joins::joins()];
    (
        0u8..3,
        twist,
        0u64..3,
        require,
        settle,
        publish,
        put,
        cancel,
        take_parked,
        joins,
    )
        .prop_map(
            |(producer, twist, acks, require, settle, publish, put, cancel, take_parked, joins)| {
                TransactInput {
                    producer,
                    twist,
                    acks,
                    require,
                    settle,
                    publish,
                    put,
                    cancel,
                    take_parked,
                    joins,
                }
            },
        )
}

/// Picks a current lease: its queue, subscription, position and token.
fn pick_lease(naive: &Naive, share: u8) -> Option<(String, String, u64, u64)> {
    let mut held = Vec::new();
    for (queue_name, queue) in &naive.queues {
        for (sub_name, sub) in &queue.subs {
            for row in sub.open() {
                if let At::Leased { token, .. } = row.at {
                    held.push((queue_name.clone(), sub_name.clone(), row.position, token));
                }
            }
        }
    }
    pick_by_share(&held, share.into()).cloned()
}

/// Builds the cancellation of a delayed message, by its id if it has one. A nonzero `off` targets a
/// later position instead.
fn pick_delayed(naive: &Naive, share: u8, off: u64, if_delayed: bool) -> Cancel {
    let mut found = Vec::new();
    for (name, queue) in &naive.queues {
        let delayed = |position: u64| {
            let is = |sub: &naive::Sub| sub.find(position).is_some_and(|row| row.at == At::Delayed);
            queue.subs.values().any(is)
        };
        let all = (queue.before + 1..).zip(&queue.messages);
        found.extend(
            all.filter(|(position, _)| delayed(*position))
                .map(|(at, row)| (name, at, row)),
        );
    }
    let Some((queue, position, row)) = pick_by_share(&found, share.into()) else {
        return Cancel {
            queue: QUEUES[0].into(),
            position: 1 + off,
            if_delayed,
            ..Cancel::default()
        };
    };
    let queue = (*queue).clone();
    match off {
        0 if !row.content.id.is_empty() => Cancel {
            queue,
            id: row.content.id.clone(),
            if_delayed,
            ..Cancel::default()
        },
        _ => Cancel {
            queue,
            position: position + off,
            if_delayed,
            ..Cancel::default()
        },
    }
}

/// Builds a transaction's request to take a parked message. A nonzero `off` targets a later
/// position instead.
fn pick_parked(naive: &Naive, share: u8, off: u64) -> TakeParked {
    let mut found = Vec::new();
    for (queue_name, queue) in &naive.queues {
        for (sub_name, sub) in &queue.subs {
            let parked = sub.open().filter(|row| sub.is_parked(row));
            found.extend(parked.map(|row| (queue_name.clone(), sub_name.clone(), row.position)));
        }
    }
    let none = || (QUEUES[0].into(), String::new(), 1);
    let (queue, subscription, position) = pick_by_share(&found, share.into())
        .cloned()
        .unwrap_or_else(none);
    TakeParked {
        queue,
        subscription,
        position: position + off,
    }
}

impl Requirement {
    fn resolve(self, naive: &Naive) -> Require {
        let condition = match self {
            Requirement::Version { key, off } => {
                let version = naive.kv.get(KEYS[key]).map_or(0, |kept| kept.version) + off;
                Condition::Version(RequireVersion {
                    key: KEYS[key].into(),
                    version,
                })
            }
            Requirement::Tail { queue, off } => {
                let last = naive
                    .queues
                    .get(QUEUES[queue])
                    .map_or(0, |queue| queue.next_position() - 1);
                Condition::Tail(RequireTail {
                    queue: QUEUES[queue].into(),
                    position: last + off,
                })
            }
            Requirement::LengthBelow { place, more } => {
                let length = |sub: &quorate_model::naive::Sub| {
                    sub.open().filter(|row| row.at != At::Done).count()
                };
                let length = find(naive, place).map_or(0, |(_, sub)| length(sub)) as u64;
                let subscription = sub_name(place.1, more % 2 == 0);
                let length = (length + more).saturating_sub(1);
                Condition::LengthBelow(RequireLengthBelow {
                    queue: QUEUES[place.0].into(),
                    subscription,
                    length,
                })
            }
            Requirement::Held { share, count, off } => {
                let (queue, subscription, first_position, token) = pick_lease(naive, share)
                    .unwrap_or_else(|| (QUEUES[0].into(), String::new(), 1, 1));
                let first_token = token + off;
                Condition::Held(LeaseRange {
                    queue,
                    subscription,
                    first_position,
                    count,
                    first_token,
                })
            }
            Requirement::Nothing => return Require { condition: None },
        };
        Require {
            condition: Some(condition),
        }
    }
}

impl TransactInput {
    pub fn resolve(&self, naive: &Naive) -> Op {
        let (mut producer, mut epoch, ..) = known_producer(naive, self.producer);
        let row = naive.producers.get(&producer);
        let last = row
            .and_then(|row| row.transactions.keys().last().copied())
            .unwrap_or(0);
        let acked = row.map_or(0, |row| row.transactions_acked);
        let mut seq = last.max(acked) + 1;
        let mut acked_seq = (acked + self.acks).min(last);
        match self.twist {
            Twist::Next => {}
            Twist::Later => seq += 3,
            Twist::NoSession => (producer, epoch, seq, acked_seq) = (0, 0, 0, 0),
            Twist::Repeat => (seq, acked_seq) = (last.max(1), acked),
            Twist::Forgotten => (seq, acked_seq) = (last.max(1), last.max(1)),
            Twist::OldEpoch => epoch += 1,
            Twist::TooFar => seq = acked_seq + 4097,
            Twist::NoNumber => seq = 0,
        }
        let mut settle = Vec::new();
        let mut reasons = Vec::new();
        for (share, pick) in &self.settle {
            let op = settle::resolve(naive, (*share).into(), 1, std::slice::from_ref(pick));
            let Op::Settle(command) = op else {
                panic!("a settle")
            };
            let sub = settle::sub_of(naive, command.consumer);
            let (queue, subscription) =
                sub.map_or_else(Default::default, |sub| names_of(naive, sub.queue, sub.id));
            reasons = command.reasons;
            let lease = |range| SettleLease {
                queue: queue.clone(),
                subscription: subscription.clone(),
                range,
            };
            settle.extend(command.ranges.into_iter().map(lease));
        }
        let full = naive
            .queues
            .iter()
            .find(|(_, row)| row.settings.max_length > 0)
            .map(|(name, _)| name);
        let publish = self.publish.iter().map(|(is_routed, publishing)| {
            let publish = publish_to(publishing.resolve(naive));
            let queue = match (is_routed, full) {
                (true, _) => String::new(),
                // Target a queue that may be full.
                (false, Some(name)) if self.acks == 2 => name.clone(),
                _ => publish.queue.clone(),
            };
            PublishTo { queue, ..publish }
        });
        let mut validated = Vec::from_iter(QUEUES.iter().map(|queue| Validated {
            queue: (*queue).into(),
            rule: u32::from(!seq.is_multiple_of(5)),
            routed: (0..8).collect(),
            invalid: Vec::new(),
        }));
        validated.sort_by(|a, b| a.queue.cmp(&b.queue));
        Op::Transact(Transact {
            validated,
            record: None,
            addresses: Vec::new(),
            failures: Vec::new(),
            quota_use: 0,
            tolerance: 0,
            joins: self.joins.clone(),
            reports: Vec::new(),
            routes: Vec::new(),
            exchange_routes: Vec::new(),
            namespace: namespace(),
            producer,
            epoch,
            seq,
            acked_seq,
            require: self
                .require
                .iter()
                .map(|requirement| requirement.resolve(naive))
                .collect(),
            settle,
            publish: publish.collect(),
            put: self.put.iter().map(KvWrite::put).collect(),
            reasons,
            cancel: self
                .cancel
                .iter()
                .map(|&(share, off, if_delayed)| pick_delayed(naive, share, off, if_delayed))
                .collect(),
            take_parked: self
                .take_parked
                .iter()
                .map(|&(share, off)| pick_parked(naive, share, off))
                .collect(),
        })
    }
}

impl KvWrite {
    fn put(&self) -> Put {
        let value = Bytes::from(vec![self.length as u8; self.length]);
        Put {
            key: KEYS[self.key].into(),
            value,
            delete: self.delete,
            ttl_ms: self.ttl_ms,
        }
    }
}

fn publish_to(op: Op) -> PublishTo {
    let Op::Publish(command) = op else {
        panic!("a publish")
    };
    let quorate_machine::command::Publish {
        queue,
        lengths,
        messages,
        attributes,
        ..
    } = command;
    PublishTo {
        queue,
        lengths,
        messages,
        attributes,
    }
}

fn names_of(naive: &Naive, queue: u64, sub: u32) -> (String, String) {
    let named = naive.queues.iter().find(|(_, row)| row.id == queue);
    named.map_or_else(Default::default, |(name, row)| {
        let sub = row.subs.iter().find(|(_, row)| row.id == sub);
        (
            name.clone(),
            sub.map_or_else(String::new, |(name, _)| name.clone()),
        )
    })
}

/// The coverage case for a transaction's outcome.
pub fn coverage_case(command: &Transact, answer: &Outcome) -> &'static str {
    let is_step =
        !command.settle.is_empty() && !command.publish.is_empty() && !command.put.is_empty();
    match answer {
        Ok(Reply::Transacted(Transacted {
            duplicate: true, ..
        })) => "transaction known",
        Ok(Reply::Transacted(done)) if done.published.len() > command.publish.len() => {
            "routed to several queues"
        }
        Ok(_)
            if command
                .publish
                .iter()
                .any(|publish| publish.queue.is_empty()) =>
        {
            "routed"
        }
        Err(Refusal::Unroutable(_)) => "unroutable",
        Ok(_) if !command.cancel.is_empty() => "transaction that cancels",
        Err(Refusal::NotDelayed(_) | Refusal::UnknownMessage(_)) => "nothing to cancel",
        Ok(_) if !command.take_parked.is_empty() => "transaction that takes parked",
        Err(Refusal::PreconditionFailed {
            part: Part::TakeParked,
            ..
        }) => "nothing parked to take",
        Ok(_) if is_step => "transaction of all kinds",
        Ok(_) if command.producer == 0 => "transaction without a session",
        Ok(_) => "transaction",
        Err(Refusal::PreconditionFailed {
            part: Part::Require,
            found,
            ..
        }) => match found {
            Found::Version(_) => "another version",
            Found::Tail(_) => "another tail",
            Found::Length(_) => "not below a length",
            Found::NotHeld(_) | Found::NotParked(_) => "lease not held",
        },
        Err(Refusal::PreconditionFailed { nth: 0, .. }) => "first settle not possible",
        Err(Refusal::PreconditionFailed { .. }) => "settle taken back",
        Err(Refusal::QueueFull { .. } | Refusal::LagReached { .. })
            if command.settle.len() + command.publish.len() > 1 =>
        {
            "taken back for a full queue"
        }
        Err(Refusal::Invalid {
            field: "value" | "key" | "delete",
            ..
        }) if !command.publish.is_empty() => "publish taken back",
        Err(_) => "transaction refused",
    }
}
