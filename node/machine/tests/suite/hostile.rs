//! Tests that arbitrary entries never cause a panic or break invariants, and that rejected commands
//! change nothing (guarantee P11).

use std::assert_matches;

use crate::common::{Delivery, World, attach, holder, publish, range};
use crate::hostile_refused::refused;
use crate::partitions;
use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use quorate_machine::command::{
    Action, Batch, BeginEpoch, CloseProducer, Command, CreateQueue, CreateSub, Credit, DeleteQueue,
    DeleteSub, Detach, GiveNodeIds, Grant, Op, OpenProducer, Order, Outcome, Pause, Permission,
    Publish, PublishTo, Purge, Put, PutNamespace, PutUser, QueueSettings, Quotas, RaiseVersion,
    RecordAudit, Reschedule, Retain, Seek, Selector, Settings, Settle, Start, StartKind, Tick,
    Transact, Unpark, UpdateQueue, UpdateSub, User,
};
use quorate_machine::message::{Message, attributes};
use quorate_machine::reply::Refusal;
use quorate_machine::store::{Read, Store, StoreError};
use quorate_machine::{ApplyError, MemoryStore, apply, check, is_limited};

/// A state with several kinds of queues, sessions and messages.
fn populated_world() -> World {
    let mut world = World::with_queue(Order::None);
    world
        .create("strict", Order::Total)
        .expect("the name is free");
    let opened = world.open("billing");
    let bodies = ["a", "b", "c", "d", "e", "f"];
    world
        .run(Op::Publish(publish(
            "jobs",
            (opened.producer, 1),
            1,
            &bodies,
        )))
        .expect("it is open");
    world
        .run(Op::Publish(publish(
            "strict",
            (opened.producer, 1),
            7,
            &bodies,
        )))
        .expect("it is open");
    let retain = Retain {
        latest_per_key: true,
        count: 3,
        for_ms: 100,
        bytes: 50,
        until_done: false,
    };
    world
        .run(Op::CreateQueue(create_log_queue(retain)))
        .expect("the name is free");
    world
        .run(Op::Publish(keyed_publish("log", &["a", "b", "a", "c"])))
        .expect("all have keys");
    let later = Message {
        delay_ms: 90_000,
        id: "later".into(),
        ..Message::default()
    };
    let (lengths, messages) = Publish::pack(&[later.encode_to_vec()]);
    let later = Publish {
        queue: "late".into(),
        lengths,
        messages,
        attributes: attributes(&later),
        ..Publish::default()
    };
    world.create("late", Order::None).expect("the name is free");
    world.run(Op::Publish(later)).expect("the queue is there");
    world
        .run(partitions::add_partition(1))
        .expect("the name is free");
    world.attach(1, 4);
    let got = world.deliveries();
    world.settle_one(got[1], Outcome::Retry);
    world
        .run(attach("strict", 2, 4))
        .expect("the queue is there");
    world
        .run(Op::DeleteQueue(DeleteQueue {
            namespace: String::new(),
            name: "nothing".into(),
        }))
        .expect_err("none");
    world
}

fn create_log_queue(retain: Retain) -> CreateQueue {
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    CreateQueue {
        name: "log".into(),
        queue,
        ..CreateQueue::default()
    }
}

fn keyed_publish(queue: &str, keys: &[&str]) -> Publish {
    let message = |key: &&str| Message {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Message::default()
    };
    let encoded: Vec<Vec<u8>> = keys
        .iter()
        .map(|key| message(key).encode_to_vec())
        .collect();
    let (lengths, messages) = Publish::pack(&encoded);
    Publish {
        queue: queue.into(),
        lengths,
        messages,
        attributes: 1,
        ..Publish::default()
    }
}

/// Commands that cover every operation. Each is accepted if they are applied in order.
#[allow(clippy::too_many_lines)] // a table of cases
fn valid_ops() -> Vec<Op> {
    let got = Delivery {
        consumer: 1,
        position: 1,
        token: 1,
        attempt: 1,
    };
    let settings = Settings {
        order: 2,
        lease_ms: 500,
        backoff_first_ms: 3,
        backoff_last_ms: 9,
        ..Settings::default()
    };
    let all = vec![
        Op::CreateQueue(CreateQueue {
            namespace: "default".into(),
            name: "new".into(),
            settings,
            ..CreateQueue::default()
        }),
        Op::OpenProducer(OpenProducer {
            namespace: "default".into(),
            session: "other".into(),
            ttl_ms: 2000,
            holder: holder(1),
            resume: 0,
        }),
        Op::Publish(Publish {
            acked_seq: 3,
            ..publish("jobs", (1, 1), 13, &["g", "h"])
        }),
        Op::Publish(publish("strict", (0, 0), 0, &["i"])),
        Op::Publish(keyed_publish("log", &["a", "d"])),
        Op::UpdateQueue(UpdateQueue {
            name: "log".into(),
            queue: QueueSettings {
                retain: Retain {
                    latest_per_key: true,
                    count: 1,
                    ..Retain::default()
                },
                ..QueueSettings::default()
            },
            ..UpdateQueue::default()
        }),
        attach("jobs", 1, 9),
        attach("jobs", 3, 2),
        Op::Credit(Credit {
            consumer: 2,
            generation: 1,
            credit: 6,
            away: 0,
        }),
        Op::Settle(Settle {
            consumer: 1,
            ranges: vec![
                range(got, 1, Outcome::Ack),
                range(
                    Delivery {
                        position: 3,
                        token: 3,
                        ..got
                    },
                    2,
                    Outcome::Release,
                ),
            ],
            ..Settle::default()
        }),
        Op::CreateSub(CreateSub {
            queue: "late".into(),
            name: "more".into(),
            ..CreateSub::default()
        }),
        Op::UpdateSub(UpdateSub {
            queue: "late".into(),
            name: "more".into(),
            settings: Settings {
                order: 0,
                ..settings
            },
            ..UpdateSub::default()
        }),
        Op::Pause(Pause {
            queue: "late".into(),
            name: "more".into(),
            paused: true,
            ..Pause::default()
        }),
        Op::Seek(Seek {
            queue: "late".into(),
            name: "more".into(),
            to: Start {
                kind: StartKind::Earliest.into(),
                at: 0,
            },
            ..Seek::default()
        }),
        Op::Reschedule(Reschedule {
            queue: "late".into(),
            id: "later".into(),
            ..Reschedule::default()
        }),
        Op::Unpark(Unpark {
            queue: "jobs".into(),
            action: Action::Redrive.into(),
            selector: Selector::default(),
            ..Unpark::default()
        }),
        Op::Transact(sample_transaction()),
        Op::DeleteSub(DeleteSub {
            queue: "late".into(),
            name: "more".into(),
            ..DeleteSub::default()
        }),
        Op::Purge(Purge {
            name: "late".into(),
            ..Purge::default()
        }),
        Op::Detach(Detach {
            consumer: 2,
            generation: 1,
            died: false,
        }),
        Op::CloseProducer(CloseProducer {
            producer: 1,
            epoch: 1,
        }),
        Op::DeleteQueue(DeleteQueue {
            namespace: "default".into(),
            name: "strict".into(),
        }),
        Op::Tick(Tick {}),
    ];
    [
        all,
        ops_of_later_versions(),
        administrative_ops(),
        crate::catalogue::sample_ops(),
        crate::splits::sample_ops(),
    ]
    .concat()
}

fn ops_of_later_versions() -> Vec<Op> {
    let statuses = crate::status::sample_ops(1);
    [
        statuses,
        crate::exchanges::sample_ops(),
        partitions::sample_ops(),
        partitions::joins::sample_ops(),
        partitions::workflows::sample_ops(1),
        crate::logs::sample_ops(),
        crate::logs::version_7_sample_ops(),
    ]
    .concat()
}

/// The commands that administer the cluster.
fn administrative_ops() -> Vec<Op> {
    vec![
        Op::GiveNodeIds(GiveNodeIds { above: 3, count: 1 }),
        Op::BeginEpoch(BeginEpoch { numbers_from: 9 }),
        Op::RaiseVersion(RaiseVersion { to: 1, voters: 0 }),
        Op::PutUser(PutUser {
            name: "ada".into(),
            user: Some(admin()),
            ..PutUser::default()
        }),
        Op::PutNamespace(PutNamespace {
            name: "shop".into(),
            quotas: Some(Quotas::default()),
            revision: 0,
        }),
        Op::RecordAudit(RecordAudit {
            act: 20,
            subject: "n4".into(),
            done: true,
        }),
    ]
}

/// A user who may do everything.
pub fn admin() -> User {
    let permissions = vec![Permission::Admin.into()];
    let grant = Grant {
        namespace: "*".into(),
        pattern: "*".into(),
        permissions,
        ..Grant::default()
    };
    User {
        password: "$".into(),
        grants: vec![grant],
        ..User::default()
    }
}

/// A transaction that publishes a message and writes a key.
fn sample_transaction() -> Transact {
    let Publish {
        lengths, messages, ..
    } = publish("jobs", (0, 0), 0, &["t"]);
    let publish = vec![PublishTo {
        queue: "jobs".into(),
        lengths,
        messages,
        attributes: 0,
    }];
    let put = vec![Put {
        key: "k".into(),
        value: "v".into(),
        ..Put::default()
    }];
    Transact {
        publish,
        put,
        ..Transact::default()
    }
}

#[test]
fn valid_sample_commands_cover_every_operation() {
    crate::common::op_names::assert_every(
        [valid_ops(), vec![crate::splits::sample_import()]].concat(),
        "add one that finds what it names to `valid_ops` here",
    );
}

/// All rows except the replicated time and the digest.
fn rows(store: &MemoryStore) -> Vec<(Vec<u8>, Bytes)> {
    let kept = store
        .rows()
        .filter(|(key, _)| *key != [1, 1] && *key != [1, 3]);
    kept.map(|(key, value)| (key.to_vec(), value.clone()))
        .collect()
}

fn check_entry(entry: &Bytes) -> Result<(), TestCaseError> {
    let mut store = populated_world().store;
    let before = store.clone();
    let applied = match apply(&mut store, entry) {
        Ok(applied) => applied,
        Err(ApplyError::Unreadable(_)) => {
            prop_assert!(store == before, "not even time moves");
            return Ok(());
        }
        Err(ApplyError::Store(error)) => return Err(TestCaseError::fail(error.to_string())),
    };
    if let Err(problem) = check::check(&store) {
        return Err(TestCaseError::fail(problem));
    }
    let mut again = before;
    prop_assert_eq!(apply(&mut again, entry).expect("memory works"), applied);
    prop_assert!(again == store);
    Ok(())
}

#[test]
fn every_valid_sample_command_is_accepted() {
    let mut world = populated_world();
    for op in valid_ops() {
        let reply = world.run(op.clone());
        assert!(reply.is_ok(), "{reply:?} to {op:?}");
    }
}

#[test]
fn maximum_timestamp_does_not_panic() {
    let mut world = populated_world();
    world.clock_ms = u64::MAX;
    world.tick();
    for op in valid_ops() {
        let _ = world.run(op);
    }
    world.clock_ms = 5;
    world.tick();
    assert_eq!(
        quorate_machine::read::now_ms(&world.store).ok(),
        Some(u64::MAX),
        "time does not go back"
    );
}

#[test]
fn a_refused_command_changes_no_row() {
    for op in refused() {
        let mut world = populated_world();
        let before = rows(&world.store);
        world.advance(3);
        let reply = world.run(op.clone());
        assert!(reply.is_err(), "{op:?}");
        assert!(rows(&world.store) == before, "{op:?} changed something");
    }
}

/// A precheck returns the same refusal as applying the command. It never rejects a command that
/// would succeed or is a duplicate.
#[test]
fn precheck_rejects_a_command_with_the_same_error_as_applying_it() {
    let mut foreseen = 0;
    let strange = [
        Op::Purge(Purge {
            namespace: String::new(),
            name: "nowhere".into(),
        }),
        Op::Pause(Pause {
            queue: "jobs".into(),
            name: "nobody".into(),
            ..Pause::default()
        }),
        Op::Publish(publish("nowhere", (0, 0), 0, &["x"])),
    ];
    assert_eq!(valid_ops().iter().find_map(|op| op.validate().err()), None);
    for op in refused().into_iter().chain(valid_ops()).chain(strange) {
        let mut world = populated_world();
        let prechecked = op.precheck(&world.store).expect("memory works");
        let reply = world.run(op.clone());
        if let (Some(refusal), Ok(())) = (prechecked, op.validate()) {
            assert_eq!(reply, Err(refusal), "{op:?}");
            foreseen += 1;
        }
    }
    assert!(foreseen >= 5, "{foreseen}");
}

#[test]
fn precheck_rejects_a_publish_to_a_full_queue_unless_it_is_a_duplicate() {
    let mut world = World::new();
    let queue = QueueSettings {
        max_length: 2,
        ..QueueSettings::default()
    };
    world
        .run(Op::CreateQueue(CreateQueue {
            name: "jobs".into(),
            queue,
            ..CreateQueue::default()
        }))
        .expect("new");
    let opened = world.open("p");
    let session = (opened.producer, opened.epoch);
    assert_eq!(is_limited(&world.store, "", "jobs").ok(), Some(Some(true)));
    let two = Op::Publish(publish("jobs", session, 1, &["a", "b"]));
    assert_eq!(two.precheck(&world.store).ok(), Some(None));
    world.run(two.clone()).expect("room for two");
    let third = Op::Publish(publish("jobs", session, 3, &["c"]));
    let full = Refusal::QueueFull {
        what: "messages",
        holds: 2,
        more: 1,
        limit: 2,
    };
    assert_eq!(third.precheck(&world.store).ok(), Some(Some(full)));
    assert_eq!(
        two.precheck(&world.store).ok(),
        Some(None),
        "it has its receipt"
    );
    let fenced = Op::Publish(publish("jobs", (session.0, session.1 + 1), 3, &["c"]));
    let prechecked = fenced.precheck(&world.store).ok().flatten();
    assert_matches!(prechecked, Some(Refusal::ProducerFenced { .. }));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        check_entry(&Bytes::from(bytes))?;
    }

    /// Valid entries with a few bytes changed, inserted or cut off. These reach more code than
    /// random bytes do.
    #[test]
    fn mutated_entries_do_not_panic(
        ops in prop::sample::subsequence(valid_ops(), 1..6),
        mutations in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0u8..4), 1..5),
    ) {
        let commands = ops.into_iter().map(Command::from).collect();
        let mut bytes = Batch::new(1_000_100, commands).encode().to_vec();
        for (at, byte, kind) in mutations {
            let at = at.index(bytes.len().max(1));
            match kind {
                0 if at < bytes.len() => bytes[at] = byte,
                1 => bytes.insert(at, byte),
                2 => bytes.truncate(at),
                _ if at < bytes.len() => bytes[at] ^= 1 << (byte % 8),
                _ => {}
            }
        }
        check_entry(&Bytes::from(bytes))?;
    }

    /// Puts arbitrary numbers in commands that refer to existing objects.
    #[test]
    fn commands_with_random_field_values_do_not_panic(
        seqs in any::<[u64; 2]>(),
        lengths in prop::collection::vec(any::<u32>(), 0..4),
        ranges in prop::collection::vec(any::<(u64, u32, u64, i32, u64)>(), 0..5),
        near in any::<[u8; 4]>(),
    ) {
        let mut ranges: Vec<_> = ranges.into_iter().map(|(first_position, count, first_token, outcome, delay_ms)| {
            let near_outcome = outcome.rem_euclid(7);
            let count = if count % 2 == 0 { count } else { count % 5 };
            quorate_machine::command::SettleRange { first_position, count, first_token, outcome: near_outcome, delay_ms, reason: count % 3 }
        }).collect();
        for range in ranges.iter_mut().take(2) {
            range.first_position = u64::from(near[0] % 9);
            range.first_token = u64::from(near[1] % 9);
            range.count = u32::from(near[2] % 9);
        }
        let good = publish("jobs", (1, 1), 13, &["x"]);
        let ops = vec![
            Op::Publish(Publish { first_seq: seqs[0], acked_seq: seqs[1], ..good.clone() }),
            Op::Publish(Publish { first_seq: u64::from(near[3] % 20), acked_seq: u64::from(near[0] % 20), ..good.clone() }),
            Op::Publish(Publish { lengths, ..good }),
            Op::Settle(Settle { consumer: 1, ranges: ranges.clone(), ..Settle::default() }),
            Op::Settle(Settle { consumer: 2, ranges, ..Settle::default() }),
        ];
        check_entry(&Batch::new(seqs[0], ops.into_iter().map(Command::from).collect()).encode())?;
    }
}

/// A store in which reading one key fails.
struct Damaged {
    rows: MemoryStore,
    key: Vec<u8>,
}

impl Damaged {
    fn fail_if_damaged<T>(&self, found: T, key: Option<&[u8]>) -> Result<T, StoreError> {
        if key == Some(&self.key) {
            Err(StoreError("damaged".into()))
        } else {
            Ok(found)
        }
    }
}

impl Read for Damaged {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.fail_if_damaged(self.rows.get(key)?, Some(key))
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let found = self.rows.first(from, to)?;
        self.fail_if_damaged(found.clone(), found.as_ref().map(|(key, _)| &key[..]))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let found = self.rows.last(from, to)?;
        self.fail_if_damaged(found.clone(), found.as_ref().map(|(key, _)| &key[..]))
    }
}

impl Store for Damaged {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), StoreError> {
        self.rows.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.rows.delete(key)
    }
}

#[test]
fn corrupt_row_returns_an_error_without_panicking() {
    let world = populated_world();
    let mut met = 0;
    for (key, _) in world.store.rows() {
        for op in valid_ops() {
            let mut store = Damaged {
                rows: world.store.clone(),
                key: key.to_vec(),
            };
            let entry = Batch::new(world.clock_ms + 10, vec![Command::from(op)]).encode();
            met += usize::from(apply(&mut store, &entry).is_err());
        }
    }
    assert!(met > 50, "damage was met {met} times");
}
