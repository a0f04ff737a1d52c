//! Stress-tests per-key ordering with 10,000 keys and 32 consumers that fail, release, stall and
//! crash.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{Delivery, World, attach, range};
use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Detach, Op, Order, Outcome, Publish, Settings, Settle};
use quorate_machine::effect::Effect;
use quorate_machine::message::{KEYED, Message};
use quorate_machine::read;
use quorate_machine::reply::Reply;

const KEYS: u64 = 10_000;
const ROUNDS: u64 = 3;
const BATCH: u64 = 500;
const CONSUMERS: u8 = 32;
const CREDIT: u32 = 64;

/// A deterministic random number generator (Marsaglia's xorshift64).
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

/// The message at position p has the key number (p - 1) % KEYS.
fn key_of(position: u64) -> u64 {
    (position - 1) % KEYS
}

fn publish_batch(from: u64) -> Op {
    let message = |number: u64| {
        let key = Bytes::from((number % KEYS).to_string());
        Message {
            key,
            body: Bytes::from_static(b"x"),
            ..Message::default()
        }
        .encode_to_vec()
    };
    let encoded: Vec<Vec<u8>> = (from..from + BATCH).map(message).collect();
    let (lengths, messages) = Publish::pack(&encoded);
    Op::Publish(Publish {
        queue: "jobs".into(),
        lengths,
        messages,
        attributes: KEYED,
        ..Publish::default()
    })
}

/// What clients have observed.
#[derive(Default)]
struct Observer {
    /// The current lease of each position.
    held: BTreeMap<u64, Delivery>,
    /// Each key's acknowledged positions, in the order of acknowledgement.
    acknowledged: BTreeMap<u64, Vec<u64>>,
    most_keys_at_once: usize,
    failures: u64,
    revoked: u64,
}

impl Observer {
    fn observe(&mut self, world: &World) {
        for lost in world.revoked() {
            assert!(
                self.held.remove(&lost.position).is_some(),
                "{lost:?} was revoked and not held"
            );
            self.revoked += 1;
        }
        for got in world.deliveries() {
            let key = key_of(got.position);
            let done = self.acknowledged.get(&key).map_or(0, Vec::len) as u64;
            let first_open = key + 1 + done * KEYS;
            assert_eq!(got.position, first_open, "the lowest of its key goes first");
            assert_eq!(
                self.held.insert(got.position, got),
                None,
                "one holder at a time"
            );
        }
        let keys: BTreeSet<u64> = self.held.keys().map(|position| key_of(*position)).collect();
        assert_eq!(
            keys.len(),
            self.held.len(),
            "one message of a key at a time"
        );
        self.most_keys_at_once = self.most_keys_at_once.max(keys.len());
    }

    /// A random subset of a consumer's leases.
    fn random_leases_of(&self, consumer: u64, rng: &mut Rng) -> Vec<Delivery> {
        let all = self.held.values().filter(|got| got.consumer == consumer);
        all.filter(|_| rng.below(3) > 0).copied().collect()
    }
}

#[test]
fn messages_with_the_same_key_are_acked_in_publish_order_despite_consumer_failures() {
    let mut world = World::new();
    world.unchecked = true;
    let settings = Settings {
        order: Order::Key.into(),
        lease_ms: 1000,
        backoff_first_ms: 50,
        backoff_last_ms: 400,
        ..Settings::default()
    };
    world
        .create_with("jobs", settings)
        .expect("the name is free");
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15);
    let mut observer = Observer::default();
    let mut consumers: Vec<(u64, u64)> = Vec::new();
    let mut lives = 0u8;
    let total = KEYS * ROUNDS;
    let mut published = 0;
    while (observer.acknowledged.values().map(Vec::len).sum::<usize>() as u64) < total {
        if published < total {
            world.run(publish_batch(published)).expect("there is room");
            published += BATCH;
            observer.observe(&world);
        }
        while consumers.len() < usize::from(CONSUMERS) {
            lives = lives.wrapping_add(1);
            let Ok(Reply::Attached(attached)) = world.run(attach("jobs", lives, CREDIT)) else {
                panic!("it attaches")
            };
            consumers.push((attached.consumer, attached.generation));
            observer.observe(&world);
        }
        let at = rng.below(u64::from(CONSUMERS)) as usize;
        settle_some_or_detach(&mut world, &mut rng, &mut observer, &mut consumers, at);
        let pause_ms = rng.below(60);
        world.advance(pause_ms).tick();
        observer.failures += world.revoked().len() as u64;
        observer.observe(&world);
    }
    for (key, positions) in &observer.acknowledged {
        let expected: Vec<u64> = (0..ROUNDS).map(|round| key + 1 + round * KEYS).collect();
        assert_eq!(*positions, expected, "key {key}");
    }
    assert_eq!(observer.acknowledged.len() as u64, KEYS);
    assert!(
        observer.most_keys_at_once >= 1000,
        "{} keys in flight at once",
        observer.most_keys_at_once
    );
    assert!(
        observer.failures > 1000 && observer.revoked > 1000,
        "there was trouble"
    );
    let stat = read::stat(&world.store, "default", "jobs", "").expect("the queue is there");
    assert_eq!((stat.length, stat.ready, stat.leased), (0, 0, 0));
    quorate_machine::check::check(&world.store).expect("the state is sound");
}

/// Lets one consumer acknowledge, retry or release some of its leases, or detach.
fn settle_some_or_detach(
    world: &mut World,
    rng: &mut Rng,
    observer: &mut Observer,
    consumers: &mut Vec<(u64, u64)>,
    at: usize,
) {
    let (consumer, generation) = consumers[at];
    if rng.below(40) == 0 {
        world
            .run(Op::Detach(Detach {
                consumer,
                generation,
                died: false,
            }))
            .expect("it is attached");
        consumers.swap_remove(at);
        observer.held.retain(|_, got| got.consumer != consumer);
        let ended = |effect: &Effect| *effect == Effect::Ended { consumer };
        assert!(
            world
                .last
                .as_ref()
                .is_some_and(|last| last.effects.iter().any(ended))
        );
        return observer.observe(world);
    }
    let mut ranges = Vec::new();
    let mut acknowledged = Vec::new();
    for got in observer.random_leases_of(consumer, rng) {
        let outcome = match rng.below(10) {
            0 => Outcome::Retry,
            1 => Outcome::Release,
            2 => continue, // let its lease expire
            _ => {
                acknowledged.push(got.position);
                Outcome::Ack
            }
        };
        observer.failures += u64::from(outcome == Outcome::Retry);
        observer.held.remove(&got.position);
        ranges.push(range(got, 1, outcome));
    }
    let settle = Settle {
        consumer,
        ranges,
        ..Settle::default()
    };
    let Ok(Reply::Settled(settled)) = world.run(Op::Settle(settle)) else {
        panic!("it is attached")
    };
    assert_eq!(settled.refused, [], "what is held can be settled");
    for position in acknowledged {
        observer
            .acknowledged
            .entry(key_of(position))
            .or_default()
            .push(position);
    }
    observer.observe(world);
}
