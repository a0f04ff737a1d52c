//! Rows read and written per message under load. `docs/adr/017-batched-entries.md` has the figures.

use std::cell::Cell;

use bytes::Bytes;
use quorate_machine::command::{Op, Order, Outcome, Publish, Put, Settle, Transact};
use quorate_machine::reply::Reply;
use quorate_machine::store::{Read, Store, StoreError};
use quorate_machine::tables::Table;
use quorate_machine::{FORMAT_VERSION, MemoryStore, apply, check};

use crate::batched::{
    ack_and_publish, create, open_producer, pack_entry, publish, publish_to, require,
};
use crate::common::{Delivery, World, attach, range};

const KEYS: u64 = 10_000;
const CONSUMERS: u8 = 8;
/// Messages per publish, and transactions or acknowledgements per entry.
const BATCH: u64 = 64;
const ROUNDS: u64 = 300;

/// A store wrapper that counts row accesses, except those made only for consistency checks.
pub struct Counting<'a>(pub &'a mut MemoryStore, pub Cell<u64>);

impl Counting<'_> {
    fn count_access(&self) -> &MemoryStore {
        self.1.update(|calls| calls + 1);
        self.0
    }
}

impl Read for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.count_access().get(key)
    }

    fn get_for_check(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.count_access().first(from, to)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.count_access().last(from, to)
    }
}

impl Store for Counting<'_> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), StoreError> {
        self.count_access();
        self.0.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.count_access();
        self.0.delete(key)
    }
}

/// A workload of one producer and several consumers, in which each request is its own Raft entry.
struct Load {
    world: World,
    version: u32,
    /// The key of the message with this number.
    key: fn(u64) -> String,
    published: u64,
    leased: Vec<Delivery>,
    rows: u64,
}

impl Load {
    /// Sets up consumers without spare credit, so that publishing, leasing and settling a message
    /// take three separate Raft entries.
    fn new(version: u32, order: Order, key: fn(u64) -> String) -> Self {
        let mut load = Self {
            world: World::new(),
            version,
            key,
            published: 0,
            leased: Vec::new(),
            rows: 0,
        };
        load.apply_ops(&[
            create("jobs", order),
            create("next", Order::None),
            open_producer("worker"),
            open_producer("producer"),
        ]);
        (0..2 * CONSUMERS).for_each(|_| load.publish());
        (0..CONSUMERS).for_each(|name| drop(load.apply_ops(&[attach("jobs", name, BATCH as u32)])));
        load
    }

    fn apply_ops(&mut self, ops: &[Op]) -> Vec<Reply> {
        let mut store = Counting(&mut self.world.store, Cell::new(0));
        let applied = apply(&mut store, &pack_entry(self.version, ops)).expect("memory works");
        let replies = applied
            .replies
            .iter()
            .map(|reply| reply.clone().expect("it is accepted"))
            .collect();
        self.rows += store.1.get();
        self.world.last = Some(applied);
        self.leased.extend(self.world.deliveries());
        replies
    }

    fn publish(&mut self) {
        let acked_seq = self.published;
        self.published += BATCH;
        let batch = publish(publish_to(
            "jobs",
            (acked_seq..self.published).map(self.key),
        ));
        self.apply_ops(&[Publish {
            producer: 2,
            epoch: 1,
            first_seq: acked_seq + 1,
            acked_seq,
            ..batch
        }
        .into()]);
    }

    /// Returns the average number of rows accessed per message, including its first publish.
    fn measure_rows_per_message(mut self, mut settle: impl FnMut(&mut Self, Vec<Delivery>)) -> f64 {
        self.rows = 0;
        for _ in 0..ROUNDS {
            self.publish();
            let oldest = self.leased.drain(..BATCH as usize).collect();
            settle(&mut self, oldest);
        }
        check::check(&self.world.store).expect("the state is sound");
        self.rows as f64 / (ROUNDS * BATCH) as f64
    }
}

/// The average number of rows that a transaction accesses. Each transaction acknowledges a message,
/// publishes one, and does a compare-and-set on one of 10,000 keys.
fn rows_per_transaction(version: u32) -> f64 {
    let mut seq = 0;
    let mut versions = vec![0; KEYS as usize];
    Load::new(version, Order::None, |_| String::new()).measure_rows_per_message(|load, leased| {
        let acked_seq = seq;
        let slot = |seq: u64| (seq % KEYS) as usize;
        let steps = (acked_seq + 1..).zip(leased).map(|(seq, got)| {
            let key = format!("order/{}", slot(seq));
            let require = vec![require(&key, versions[slot(seq)])];
            let put = vec![Put {
                key,
                ..Put::default()
            }];
            Transact {
                acked_seq,
                require,
                put,
                ..ack_and_publish(seq, got)
            }
            .into()
        });
        for reply in load.apply_ops(&steps.collect::<Vec<_>>()) {
            let Reply::Transacted(done) = reply else {
                panic!("{reply:?}")
            };
            seq += 1;
            versions[slot(seq)] = done.versions[0];
        }
    })
}

fn rows_per_keyed_message(version: u32, key: fn(u64) -> String) -> f64 {
    Load::new(version, Order::Key, key).measure_rows_per_message(acknowledge)
}

fn acknowledge(load: &mut Load, leased: Vec<Delivery>) {
    let settles = leased
        .chunk_by(|a, b| a.consumer == b.consumer)
        .map(|held| {
            let ranges = held
                .iter()
                .map(|got| range(*got, 1, Outcome::Ack))
                .collect();
            Settle {
                consumer: held[0].consumer,
                ranges,
                reasons: Vec::new(),
            }
            .into()
        });
    for reply in load.apply_ops(&settles.collect::<Vec<_>>()) {
        assert_eq!(reply, Reply::Settled(Default::default()));
    }
}

#[test]
fn transaction_accesses_at_most_6_storage_rows_on_average() {
    let before = rows_per_transaction(1);
    let now = rows_per_transaction(FORMAT_VERSION);
    println!("rows per transaction: {now:.3}, in version 1 {before:.1}");
    assert!(now <= 6.0 && before > 20.0, "{now}, {before}");
}

#[test]
fn message_whose_key_has_no_backlog_accesses_at_most_5_storage_rows_on_average() {
    let in_turn = |number| format!("key-{}", number % KEYS);
    let before = rows_per_keyed_message(1, in_turn);
    let now = rows_per_keyed_message(FORMAT_VERSION, in_turn);
    println!("rows per message, keys in turn: {now:.3}, in version 1 {before:.1}");
    assert!(now <= 5.0 && before > 10.0, "{now}, {before}");
}

#[test]
fn per_key_state_migrates_to_paged_storage_while_log_entry_versions_are_mixed() {
    let versions = [3, 3, 4, 3, 4, 1].into_iter().chain(std::iter::repeat(4));
    let mut load = Load::new(1, Order::Key, |number| {
        format!("key-{}", number * number % 1999)
    });
    let lane_rows = |load: &Load| {
        load.world
            .store
            .rows()
            .filter(|(key, _)| key[0] == Table::Lane as u8)
            .count()
    };
    assert!(lane_rows(&load) > 900);
    for version in versions.take(24) {
        load.version = version;
        load.publish();
        let oldest = load.leased.drain(..BATCH as usize).collect();
        acknowledge(&mut load, oldest);
        check::check(&load.world.store).expect("the state is sound");
    }
    assert!(lane_rows(&load) < 30, "{}", lane_rows(&load));
}

/// With random keys, a tenth of the messages wait behind an earlier one with the same key. Each
/// waiting message splits a stored range of positions, and so costs extra rows.
#[test]
fn message_with_a_random_key_accesses_at_most_5_storage_rows_on_average() {
    let random = |number: u64| {
        format!(
            "key-{}",
            twox_hash::XxHash3_64::oneshot(&number.to_le_bytes()) % KEYS
        )
    };
    let before = rows_per_keyed_message(1, random);
    let now = rows_per_keyed_message(FORMAT_VERSION, random);
    println!("rows per message, random keys: {now:.3}, in version 1 {before:.1}");
    assert!(now <= 5.0 && before > 10.0, "{now}, {before}");
}
