//! Partitions a queue that has a backlog. Every shard is compared with the reference model.

use std::collections::BTreeMap;

use proptest::collection;
use proptest::prelude::*;
use proptest::sample::select;
use quorate_machine::command::{
    Action, CreateQueue, CreateSub, OnExhausted, Op, Order, Outcome as Settled, PartitionQueue,
    Seek, Selector, Settings, Settle, Start, StartKind, Unpark,
};
use quorate_machine::limits::{CUT_CHECK_MS, CUT_PARKED_MAX, SETTLE_RANGES_MAX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Obstacle};
use quorate_machine::reply::Reply;
use quorate_machine::versions::OUTBOXES;

use super::{
    Cluster, PARTITIONS, attach, messages_for, partition_namespace, plain, publish,
    raise_partition_count,
};
use crate::common::{Delivery, range};

fn key_order_settings(on_exhausted: OnExhausted) -> Settings {
    Settings {
        order: Order::Key.into(),
        on_exhausted: on_exhausted.into(),
        max_attempts: 1000,
        lease_ms: 3_600_000,
        backoff_first_ms: 1,
        backoff_last_ms: 1,
        ..Settings::default()
    }
}

fn cluster_with_keyed_queue(on_exhausted: OnExhausted) -> Cluster {
    let create = CreateQueue {
        settings: key_order_settings(on_exhausted),
        ..plain("jobs")
    };
    Cluster::modelled().with_definitions([create.into()])
}

fn partition_keeping_key_order() -> PartitionQueue {
    PartitionQueue {
        remaps_keys: false,
        ..raise_partition_count("jobs", PARTITIONS)
    }
}

fn with_key(key: &str) -> Message {
    Message {
        key: key.to_owned().into(),
        ..Message::default()
    }
}

/// Sample commands for the golden files. They leave a newly partitioned queue that still waits for
/// its older messages to finish.
pub fn sample_ops() -> Vec<Op> {
    let create = CreateQueue {
        settings: key_order_settings(OnExhausted::Park),
        ..plain("running")
    };
    let cut = PartitionQueue {
        remaps_keys: false,
        ..raise_partition_count("running", PARTITIONS)
    };
    let old = publish("", "running", &[with_key("a")]);
    vec![create.into(), old.into(), cut.into()]
}

impl Cluster {
    /// Gives the consumer in partition `at` this credit, and returns the messages that it holds.
    fn lease_with_credit(&mut self, at: u32, credit: u32) -> Vec<Delivery> {
        let mut held = Vec::new();
        // Attach twice. The first attach causes the leases, but a response lists only the leases
        // granted before its attach.
        self.run(at, attach(&partition_namespace(at), "jobs", credit))
            .ok();
        if let Ok(Reply::Attached(session)) =
            self.run(at, attach(&partition_namespace(at), "jobs", 0))
        {
            for lease in session.leases {
                held.extend((0..u64::from(lease.count)).map(|nth| Delivery {
                    consumer: session.consumer,
                    position: lease.first_position + nth,
                    token: lease.first_token + nth,
                    attempt: lease.attempt,
                }));
            }
        }
        held
    }

    fn settle_held(&mut self, at: u32, credit: u32, outcome: Settled) -> Vec<Delivery> {
        let held = self.lease_with_credit(at, credit);
        for some in held.chunks(SETTLE_RANGES_MAX) {
            let settle = Settle {
                consumer: some[0].consumer,
                ranges: some.iter().map(|got| range(*got, 1, outcome)).collect(),
                reasons: Vec::new(),
            };
            self.ok(at, settle);
        }
        held
    }

    fn check_cut(&mut self) {
        self.world(0).advance(CUT_CHECK_MS).tick();
        self.drain();
    }

    /// Partitions the queue, and publishes a message to partition 1.
    fn partition_queue_and_publish(&mut self) {
        self.define(partition_keeping_key_order());
        self.define(publish("", "jobs", &messages_for(1, "n")));
    }

    fn awaited_position(&self, at: u32, sub: &str) -> Option<u64> {
        let explained = read::explain(self.store(at), &partition_namespace(at), "jobs", sub);
        let (obstacles, _) = explained.expect("it exists");
        obstacles.into_iter().find_map(|it| match it {
            Obstacle::Partitioning { position } => Some(position),
            _ => None,
        })
    }
}

#[test]
fn new_partitions_wait_for_the_backlog_and_continue_its_tokens() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    cluster.define(publish("", "jobs", &[with_key("a"), with_key("a")]));
    cluster.partition_queue_and_publish();
    cluster.define(publish("", "jobs", &messages_for(0, "later")));
    for position in [1, 2] {
        cluster.check_cut();
        assert_eq!(cluster.awaited_position(0, ""), Some(position));
        assert_eq!(cluster.awaited_position(1, ""), Some(0));
        assert_eq!(cluster.lease_with_credit(1, 1), []);
        assert_eq!(
            cluster.settle_held(0, 1, Settled::Ack)[0].position,
            position
        );
    }
    cluster.check_cut();
    assert_eq!(
        (
            cluster.awaited_position(0, ""),
            cluster.awaited_position(1, "")
        ),
        (None, None)
    );
    assert_eq!(cluster.lease_with_credit(1, 1)[0].token, 3);
    let deadline = cluster.world(0).last.as_ref().unwrap().next_deadline_ms;
    assert_eq!(deadline, None, "the timer has ended");
}

#[test]
fn only_keyed_subscriptions_with_a_backlog_wait() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    for (name, settings) in [
        ("slow", key_order_settings(OnExhausted::Park)),
        ("unordered", Settings::default()),
    ] {
        cluster.define(CreateSub {
            queue: "jobs".into(),
            name: name.into(),
            settings,
            ..CreateSub::default()
        });
    }
    cluster.define(publish("", "jobs", &[with_key("a")]));
    cluster.settle_held(0, 1, Settled::Ack);
    cluster.partition_queue_and_publish();
    let waits = ["", "slow", "unordered"].map(|sub| cluster.awaited_position(1, sub).is_some());
    assert_eq!(waits, [false, true, false]);
    assert_eq!(cluster.lease_with_credit(1, 1)[0].token, 2);
}

#[test]
fn keyed_subscription_that_is_created_during_the_hold_waits_too() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    cluster.define(publish("", "jobs", &[with_key("a")]));
    cluster.partition_queue_and_publish();
    cluster.define(CreateSub {
        queue: "jobs".into(),
        name: "late".into(),
        settings: key_order_settings(OnExhausted::Park),
        start: Start {
            kind: StartKind::Earliest.into(),
            at: 0,
        },
        ..CreateSub::default()
    });
    cluster.settle_held(0, 1, Settled::Ack);
    cluster.check_cut();
    let waits = ["", "late"].map(|sub| cluster.awaited_position(1, sub).is_some());
    assert_eq!(waits, [false, true]);
}

#[test]
fn parked_messages_hold_the_partitions_only_if_they_hold_their_key() {
    for (on_exhausted, holds) in [
        (OnExhausted::Unspecified, false),
        (OnExhausted::Discard, false),
        (OnExhausted::Park, false),
        (OnExhausted::ParkKey, true),
        (OnExhausted::Block, true),
    ] {
        let mut cluster = cluster_with_keyed_queue(on_exhausted);
        cluster.define(publish("", "jobs", &[with_key("a")]));
        cluster.partition_queue_and_publish();
        cluster.settle_held(0, 1, Settled::Park);
        cluster.check_cut();
        assert_eq!(
            cluster.lease_with_credit(1, 1).is_empty(),
            holds,
            "{on_exhausted:?}"
        );
        cluster.define(PartitionQueue {
            releases: true,
            ..partition_keeping_key_order()
        });
        assert_eq!(cluster.lease_with_credit(1, 1).len(), 1);
    }
}

fn redrive(from_position: u64) -> Unpark {
    Unpark {
        namespace: partition_namespace(0),
        queue: "jobs".into(),
        action: Action::Redrive.into(),
        selector: Selector {
            from_position,
            ..Selector::default()
        },
        ..Unpark::default()
    }
}

#[test]
fn message_from_before_the_cut_is_redriven_only_after_a_release() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    cluster.define(publish("", "jobs", &[with_key("a")]));
    cluster.settle_held(0, 1, Settled::Park);
    cluster.define(partition_keeping_key_order());
    cluster.define(publish("", "jobs", &messages_for(0, "later")));
    let later = cluster.settle_held(0, 1, Settled::Park)[0].position;
    cluster.assert_invalid(0, redrive(0), "selector");
    let one = Reply::Unparked {
        messages: 1,
        job: 0,
    };
    assert_eq!(cluster.ok(0, redrive(later)), one);
    cluster.define(PartitionQueue {
        releases: true,
        ..partition_keeping_key_order()
    });
    assert_eq!(cluster.ok(0, redrive(0)), one);
}

#[test]
fn running_redrive_leaves_the_messages_that_the_cut_has_passed() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    cluster.define(publish("", "jobs", &[with_key("a"), with_key("b")]));
    cluster.settle_held(0, 2, Settled::Park);
    let slowly = Unpark {
        per_second: 1,
        ..redrive(0)
    };
    cluster.ok(0, slowly);
    assert_eq!(cluster.settle_held(0, 2, Settled::Ack).len(), 1);
    cluster.define(partition_keeping_key_order());
    cluster.world(0).advance(2000).tick();
    assert_eq!(cluster.lease_with_credit(0, 1), []);
}

#[test]
fn many_parked_messages_take_several_checks() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    let count = 2 * CUT_PARKED_MAX as usize + 1;
    cluster.define(publish("", "jobs", &vec![Message::default(); count]));
    cluster.settle_held(0, count as u32, Settled::Park);
    cluster.partition_queue_and_publish();
    cluster.check_cut();
    assert_eq!(cluster.lease_with_credit(1, 1), []);
    cluster.check_cut();
    assert_eq!(cluster.lease_with_credit(1, 1).len(), 1);
}

#[test]
fn a_backlog_that_would_not_end_by_itself_is_refused() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    let delayed = Message {
        delay_ms: 60_000,
        ..with_key("a")
    };
    cluster.define(publish("", "jobs", &[delayed]));
    cluster.assert_invalid(0, partition_keeping_key_order(), "partitions");

    let mut cluster = cluster_with_keyed_queue(OnExhausted::ParkKey);
    cluster.define(publish("", "jobs", &[with_key("a")]));
    cluster.settle_held(0, 1, Settled::Park);
    cluster.assert_invalid(0, partition_keeping_key_order(), "partitions");
}

#[test]
fn format_version_6_still_needs_remap_keys() {
    let mut cluster = Cluster::with([plain("jobs").into()]);
    cluster.world(0).version = Some(OUTBOXES);
    cluster.assert_invalid(0, partition_keeping_key_order(), "partitions");
}

#[test]
fn a_seek_keeps_the_hold() {
    let mut cluster = cluster_with_keyed_queue(OnExhausted::Park);
    cluster.define(publish("", "jobs", &[with_key("a")]));
    cluster.partition_queue_and_publish();
    for at in [0, 1] {
        let seek = Seek {
            namespace: partition_namespace(at),
            queue: "jobs".into(),
            to: Start {
                kind: StartKind::Earliest.into(),
                at: 0,
            },
            ..Seek::default()
        };
        cluster.ok(at, seek);
    }
    cluster.check_cut();
    assert_eq!(cluster.lease_with_credit(1, 1), []);
    cluster.settle_held(0, 1, Settled::Ack);
    cluster.check_cut();
    assert_eq!(cluster.lease_with_credit(1, 1).len(), 1);
}

#[derive(Clone, Debug)]
enum Step {
    Publish(Vec<&'static str>),
    Cut,
    Lease(u32, u32),
    Settle(u32, Settled),
    Tick,
    Drain,
}

fn step() -> impl Strategy<Value = Step> {
    let keys = collection::vec(select(&["a", "b", "c", "d", "e"][..]), 1..4);
    let at = || prop_oneof![Just(0), 0..PARTITIONS];
    let outcome = select(&[Settled::Ack, Settled::Ack, Settled::Release, Settled::Park][..]);
    prop_oneof![
        4 => keys.prop_map(Step::Publish),
        1 => Just(Step::Cut),
        3 => (at(), 1..4u32).prop_map(|(at, credit)| Step::Lease(at, credit)),
        6 => (at(), outcome).prop_map(|(at, outcome)| Step::Settle(at, outcome)),
        2 => Just(Step::Tick),
        3 => Just(Step::Drain),
    ]
}

/// One run of a random history, which checks that each key's messages are delivered in order.
struct Run {
    cluster: Cluster,
    /// By key: how many messages were published, how many have finished, and the last token.
    keys: BTreeMap<Vec<u8>, (u8, u8, u64)>,
}

impl Run {
    fn step(&mut self, step: Step) {
        match step {
            Step::Publish(keys) => {
                let numbered = |key: &str| {
                    let (published, ..) = self.keys.entry(key.into()).or_default();
                    *published += 1;
                    Message {
                        body: vec![*published].into(),
                        ..with_key(key)
                    }
                };
                let messages = Vec::from_iter(keys.into_iter().map(numbered));
                self.cluster.ok(0, publish("", "jobs", &messages));
            }
            Step::Cut => drop(self.cluster.ok(0, partition_keeping_key_order())),
            Step::Lease(at, credit) => self.lease_and_check_order(at, credit, false),
            Step::Settle(at, outcome) => {
                self.lease_and_check_order(at, 3, outcome != Settled::Release);
                self.cluster.settle_held(at, 0, outcome);
            }
            Step::Tick => self.cluster.world(0).advance(CUT_CHECK_MS).tick(),
            Step::Drain => self.cluster.drain(),
        }
    }

    fn lease_and_check_order(&mut self, at: u32, credit: u32, finishes: bool) {
        for got in self.cluster.lease_with_credit(at, credit) {
            let store = self.cluster.store(at);
            let namespace = partition_namespace(at);
            let found = read::peek(store, &namespace, "jobs", "", got.position, 1, None);
            let encoded = found.expect("it exists").0.remove(0).message;
            let message: Message = prost::Message::decode(encoded).expect("a message");
            let (_, finished, token) = self.keys.get_mut(&message.key[..]).expect("it is known");
            assert_eq!(message.body[0], *finished + 1, "{message:?}");
            assert!(got.token >= *token, "{got:?} after the token {token}");
            *finished += u8::from(finishes);
            *token = got.token;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_key_keeps_its_order_and_its_tokens_rise(steps in collection::vec(step(), 0..50)) {
        let mut run = Run { cluster: cluster_with_keyed_queue(OnExhausted::Park), keys: BTreeMap::new() };
        steps.into_iter().for_each(|step| run.step(step));
        while let Some(left) = run.keys.values().map(|(all, done, _)| all - done).max().filter(|left| *left > 0) {
            let before = run.keys.clone();
            run.cluster.check_cut();
            (0..PARTITIONS).for_each(|at| run.step(Step::Settle(at, Settled::Ack)));
            prop_assert_ne!(&run.keys, &before, "{} messages of a key are stuck", left);
        }
    }
}
