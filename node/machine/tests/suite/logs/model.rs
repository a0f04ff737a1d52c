//! Gives the same random history to a log queue and to a naive model, and compares them after each
//! step.

use std::collections::BTreeMap;

use proptest::collection;
use proptest::prelude::*;
use quorate_machine::command::{
    Attach, DeleteSub, LogSettings, Mark, Marker, Outcome, Purge, Sequence, Start,
};
use quorate_machine::read;
use quorate_machine::reply::{Appended, Reply};

use super::{
    LAG_MS, LOG, PARTITION, Record, TOMBSTONE_MS, compacted_settings, decode, mark, subscribe,
    trim, update,
};
use crate::common::World;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Committed,
    Open(u64),
    Aborted,
}

#[derive(Default)]
struct Producer {
    epoch: u32,
    serial: u64,
    is_open: bool,
    /// The batches sent in the current producer epoch: the first sequence number, offset and
    /// records of each.
    sent: Vec<(u32, u64, Vec<Record>)>,
}

#[derive(Default)]
struct Model {
    log: Vec<(Record, Fate)>,
    start: u64,
    producers: BTreeMap<u64, Producer>,
    is_compacted: bool,
    was_compacted: bool,
    /// The records that the subscription must receive although they predate it, and the offset
    /// after those records. `None` while there is no subscription.
    subscribed: Option<(Vec<Record>, u64)>,
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends a batch. The first field is its producer, if any. The second gives each record's
    /// key, and whether the record has a value.
    Append(Option<u64>, Vec<(u8, bool)>),
    /// Resends one of a producer's batches, selected by counting back from its last.
    Repeat(u64, usize),
    SkipSequence(u64),
    /// Sends an invalid batch: one from the previous producer epoch, or one that is wrong about
    /// whether a transaction is open.
    Stray(u64, bool),
    /// Begins a transaction, or ends the open one.
    Toggle {
        producer: u64,
        commits: bool,
        fences: bool,
    },
    Trim(u64),
    Purge,
    Compact(bool),
    Subscribe,
    /// The subscription parks up to this many records.
    Park(u32),
    Pass(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let producer = || 0..3u64;
    let flag = any::<bool>;
    let records = collection::vec((0..5u8, prop::bool::weighted(0.8)), 1..6);
    prop_oneof![
        10 => (prop::option::weighted(0.8, producer()), records).prop_map(|(by, all)| Step::Append(by, all)),
        2 => (producer(), 0..7usize).prop_map(|(by, back)| Step::Repeat(by, back)),
        1 => producer().prop_map(Step::SkipSequence),
        1 => (producer(), flag()).prop_map(|(by, is_old)| Step::Stray(by, is_old)),
        6 => (producer(), flag(), prop::bool::weighted(0.2))
            .prop_map(|(producer, commits, fences)| Step::Toggle { producer, commits, fences }),
        1 => (0..4u64).prop_map(Step::Trim),
        1 => Just(Step::Purge),
        1 => prop::bool::weighted(0.8).prop_map(Step::Compact),
        2 => Just(Step::Subscribe),
        3 => (1..30u32).prop_map(Step::Park),
        4 => prop_oneof![Just(1), Just(LAG_MS), Just(TOMBSTONE_MS)].prop_map(Step::Pass),
    ]
}

/// A test producer's id and owner. Two producers share an id and two share an owner, to provoke
/// conflicts.
fn id_and_owner(by: u64) -> (u64, u64) {
    (by / 2, by % 2)
}

impl Producer {
    fn next_sequence(&self, by: u64) -> Sequence {
        let (producer, owner) = id_and_owner(by);
        let first = self
            .sent
            .last()
            .map_or(0, |(first, _, records)| first + records.len() as u32);
        Sequence {
            producer,
            epoch: self.epoch,
            first,
            is_transactional: self.is_open,
            follows: false,
            owner,
        }
    }
}

impl Model {
    fn last_stable_offset(&self) -> u64 {
        let open = self
            .log
            .iter()
            .position(|(_, fate)| matches!(fate, Fate::Open(_)));
        open.unwrap_or(self.log.len()) as u64
    }

    /// The committed records from an offset up to the first open transaction.
    fn committed(&self, from: u64) -> Vec<(u64, Record)> {
        let all = (0..self.last_stable_offset())
            .zip(&self.log)
            .filter(|(at, it)| *at >= from && it.1 == Fate::Committed);
        all.map(|(at, (record, _))| (at, record.clone())).collect()
    }

    fn append(&mut self, world: &mut World, by: Option<u64>, keys: &[(u8, bool)]) {
        let offset = self.log.len() as u64;
        let record = |(at, (key, has_value)): (u64, &(u8, bool))| {
            (key.to_string(), has_value.then(|| at.to_string()))
        };
        let records = Vec::from_iter((offset..).zip(keys).map(record));
        let sequence = by.map(|by| self.producers.entry(by).or_default().next_sequence(by));
        assert_eq!(
            world.append(&records, sequence),
            Appended::Stored {
                offset,
                time_ms: world.clock_ms
            }
        );
        let fate = by
            .filter(|by| self.producers[by].is_open)
            .map_or(Fate::Committed, Fate::Open);
        self.log
            .extend(records.iter().map(|record| (record.clone(), fate)));
        if let Some((by, Sequence { first, .. })) = by.zip(sequence) {
            self.producers
                .entry(by)
                .or_default()
                .sent
                .push((first, offset, records));
        }
    }

    /// Sends a duplicate or invalid batch, and checks that it is not stored.
    fn send_unstored_batch(&mut self, world: &mut World, step: &Step) {
        let (Step::Repeat(by, _) | Step::SkipSequence(by) | Step::Stray(by, _)) = *step else {
            return;
        };
        let Some(own) = self.producers.get(&by).filter(|it| !it.sent.is_empty()) else {
            return;
        };
        let next = own.next_sequence(by);
        let one = [("0".to_owned(), None)];
        let mut send = |sequence| world.append(&one, Some(sequence));
        match *step {
            Step::SkipSequence(_) => {
                assert_eq!(
                    send(Sequence {
                        first: next.first + 1,
                        ..next
                    }),
                    Appended::OutOfOrder
                )
            }
            Step::Stray(_, true) if own.epoch > 0 => {
                assert_eq!(
                    send(Sequence {
                        epoch: own.epoch - 1,
                        ..next
                    }),
                    Appended::Fenced
                )
            }
            Step::Stray(..) => assert_eq!(
                send(Sequence {
                    is_transactional: !own.is_open,
                    ..next
                }),
                Appended::NotInTransaction
            ),
            Step::Repeat(_, back) => {
                let Some((first, offset, records)) = own.sent.iter().nth_back(back) else {
                    return;
                };
                match world.append(
                    records,
                    Some(Sequence {
                        first: *first,
                        ..next
                    }),
                ) {
                    Appended::Stored { offset: known, .. } => assert!(back < 5 && known == *offset),
                    other => assert!(back >= 5 && other == Appended::OutOfOrder),
                }
            }
            _ => {}
        }
    }

    fn toggle_transaction(
        &mut self,
        world: &mut World,
        producer: u64,
        commits: bool,
        fences: bool,
    ) {
        let own = self.producers.entry(producer).or_default();
        if fences {
            own.epoch += 1;
            own.sent.clear();
        }
        own.is_open ^= true;
        own.serial += u64::from(own.is_open);
        let (marker, fate) = match commits {
            _ if own.is_open => (Marker::Begin, Fate::Open(producer)),
            true => (Marker::Commit, Fate::Committed),
            false => (Marker::Abort, Fate::Aborted),
        };
        // Send the commit or abort marker twice, as a transaction coordinator may.
        let (id, owner) = id_and_owner(producer);
        (0..2).for_each(|_| {
            drop(world.ok(Mark {
                owner,
                ..mark(id, own.epoch, own.serial, marker)
            }))
        });
        self.log
            .iter_mut()
            .filter(|it| it.1 == Fate::Open(producer))
            .for_each(|it| it.1 = fate);
    }

    fn step(&mut self, world: &mut World, step: &Step) {
        match *step {
            Step::Append(by, ref keys) => self.append(world, by, keys),
            Step::Repeat(..) | Step::SkipSequence(_) | Step::Stray(..) => {
                self.send_unstored_batch(world, step)
            }
            Step::Toggle {
                producer,
                commits,
                fences,
            } => self.toggle_transaction(world, producer, commits, fences),
            Step::Trim(more) => {
                self.start = (self.start + more)
                    .min(self.last_stable_offset())
                    .max(self.start);
                world.ok(trim(self.start));
            }
            Step::Purge => {
                let is_purged = world
                    .run(
                        Purge {
                            namespace: PARTITION.into(),
                            name: LOG.into(),
                        }
                        .into(),
                    )
                    .is_ok();
                assert_eq!(
                    is_purged,
                    self.last_stable_offset() == self.log.len() as u64
                );
                if is_purged {
                    self.start = self.last_stable_offset();
                    self.subscribed = self.subscribed.take().map(|_| (Vec::new(), self.start));
                }
            }
            Step::Compact(compacts) => {
                self.is_compacted = compacts;
                self.was_compacted = self.was_compacted || compacts;
                world.ok(update(if compacts {
                    compacted_settings()
                } else {
                    LogSettings::default()
                }));
            }
            Step::Subscribe if self.subscribed.take().is_some() => {
                world.ok(DeleteSub {
                    queue: LOG.into(),
                    name: "s".into(),
                    ..DeleteSub::default()
                });
            }
            Step::Subscribe => {
                self.subscribed = Some((
                    world.records(true).into_iter().map(|it| it.1).collect(),
                    self.last_stable_offset(),
                ));
                world.ok(subscribe("s"));
            }
            Step::Park(count) => settle(world, count, |_| Outcome::Park),
            Step::Pass(ms) => world.advance_and_tick(ms),
        }
        world.advance_and_tick(0);
        self.compare(world);
    }

    fn compare(&self, world: &World) {
        let bounds = world.bounds();
        let committed = self.committed(self.start);
        let read = world.records(true);
        assert_eq!(
            [bounds.start, bounds.stable, bounds.end],
            [self.start, self.last_stable_offset(), self.log.len() as u64]
        );
        assert!(
            read.iter().all(|one| committed.contains(one)) && read.is_sorted(),
            "{read:?}"
        );
        assert_eq!(latest_values(&read), latest_values(&committed));
        let native = read::messages(&world.store, "", LOG, &Start::default(), 1000)
            .expect("it exists")
            .messages;
        assert!(
            native
                .into_iter()
                .map(|it| decode(it.message))
                .eq(read.iter().map(|it| it.1.clone()))
        );
        if !self.was_compacted {
            assert_eq!(read, committed);
            let stat = read::queue(&world.store, PARTITION, LOG)
                .expect("it exists")
                .stat;
            assert_eq!(stat.map(|it| it.length), Some(bounds.end - bounds.start));
            assert!(
                world
                    .records(false)
                    .iter()
                    .map(|it| &it.1)
                    .eq(self.log[self.start as usize..].iter().map(|it| &it.0))
            );
        }
        if let Some((before, from)) = &self.subscribed {
            let (found, _) =
                read::peek(&world.store, "", LOG, "s", 0, 1000, None).expect("it exists");
            let expected = before
                .iter()
                .cloned()
                .chain(self.committed(*from).into_iter().map(|it| it.1));
            assert_eq!(
                Vec::from_iter(found.into_iter().map(|it| decode(it.message))),
                Vec::from_iter(expected)
            );
        }
    }

    /// Checks that the last stored value of each key is the key's latest committed value. The check
    /// includes batches that are past retention but still kept for a subscription.
    fn check_no_value_is_stale(&self, world: &World) {
        let page =
            read::messages(&world.store, "", LOG, &Start::default(), 1000).expect("it exists");
        let stored = Vec::from_iter(page.messages.into_iter().map(|it| (0, decode(it.message))));
        let committed = self.committed(0);
        let latest = latest_values(&committed);
        assert!(
            latest_values(&stored)
                .iter()
                .all(|(key, value)| latest.get(key) == Some(value)),
            "{stored:?}"
        );
    }

    /// Removes whatever holds compaction back. Then checks that compaction leaves exactly the
    /// latest value of each key.
    fn check_final_compaction(&mut self, world: &mut World) {
        let open = Vec::from_iter(
            self.producers
                .iter()
                .filter(|(_, it)| it.is_open)
                .map(|(by, _)| *by),
        );
        open.into_iter()
            .for_each(|producer| self.toggle_transaction(world, producer, producer == 0, false));
        if self.subscribed.is_some() {
            self.step(world, &Step::Subscribe);
        }
        // Append one more record, because the tombstones at the end of a log are not deleted.
        self.append(world, None, &[(0, true)]);
        (0..3).for_each(|_| self.step(world, &Step::Pass(TOMBSTONE_MS)));
        if self.is_compacted {
            assert_eq!(
                world.records(false).len(),
                latest_values(&self.committed(self.start)).len()
            );
        }
    }
}

fn settle(world: &mut World, count: u32, outcome: fn(u32) -> Outcome) {
    let session = vec![1; 16].into();
    let attach = Attach {
        queue: LOG.into(),
        subscription: "s".into(),
        session,
        credit: 1,
        ..Attach::default()
    };
    let Ok(Reply::Attached(session)) = world.run(attach.into()) else {
        return;
    };
    for nth in 0..count {
        let Some(got) = world.deliveries().pop() else {
            break;
        };
        world.settle_one(got, outcome(nth));
    }
    world.detach(&session).expect("it is attached");
}

/// The latest value of each key, after reading these records in order.
fn latest_values(records: &[(u64, Record)]) -> BTreeMap<&str, &str> {
    let latest = BTreeMap::from_iter(
        records
            .iter()
            .map(|(_, (key, value))| (key.as_str(), value.as_deref())),
    );
    latest
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 300, ..ProptestConfig::with_cases(96) })]

    #[test]
    fn log_queue_matches_the_model(is_compacted: bool, steps in collection::vec(step(), 1..60)) {
        let world = &mut World::with_log(LogSettings::default());
        let mut model = Model::default();
        model.step(world, &Step::Compact(is_compacted));
        steps.iter().for_each(|step| model.step(world, step));
        model.check_final_compaction(world);
    }

    /// The invariant check after each entry also verifies the log's size counters.
    #[test]
    fn retention_leaves_the_values_after_its_start(retention_bytes in 1..60u64, retention_ms in 0..2u64, steps in collection::vec(step(), 1..60)) {
        let world = &mut World::with_log(LogSettings { retention_bytes, retention_ms, ..compacted_settings() });
        let mut model = Model::default();
        for step in steps {
            match step {
                Step::Append(by, keys) => model.append(world, by, &keys),
                Step::Pass(ms) => world.advance_and_tick(ms),
                Step::Subscribe => drop(world.run(subscribe("s").into())),
                Step::Toggle { .. } => drop(world.run(DeleteSub { queue: LOG.into(), name: "s".into(), ..DeleteSub::default() }.into())),
                Step::Park(count) => settle(world, count, |nth| if nth == 0 { Outcome::Park } else { Outcome::Ack }),
                Step::Trim(more) => drop(world.run(trim(world.bounds().start + more).into())),
                _ => {}
            }
            model.check_no_value_is_stale(world);
            assert_eq!(latest_values(&world.records(true)), latest_values(&model.committed(world.bounds().start)));
        }
    }
}
