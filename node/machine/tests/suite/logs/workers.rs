//! Random histories of a worker that consumes a compacted log. Parked records are forwarded to a
//! queue that fills up. The histories reach the byte quota, and may begin in format version 6.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection;
use proptest::prelude::*;
use quorate_machine::command::{
    Action, CreateQueue, Forward, Order, Outcome, Purge, PutNamespace, QueueSettings, Quotas,
    RaiseVersion, Settings, Unpark,
};
use quorate_machine::reply::Refusal;
use quorate_machine::versions::{JOINS, OUTBOXES};

use super::*;
use crate::common::attach;

const DEAD: &str = "dead";
const KEYS: u8 = 3;
const LARGE_BYTES: usize = 600_000;
/// The namespace's byte quota. It is smaller than the latest values of all keys together. Forwarded
/// copies therefore need all of their allowance above the quota.
const QUOTA_BYTES: u64 = 1_500_000;
const RETRY_MS: u64 = 3 * LAG_MS;

#[derive(Clone, Debug)]
enum Step {
    /// Appends a batch. Each pair gives a record's key, and whether the record has a large value.
    Append(Vec<(u8, bool)>),
    Work(Vec<Outcome>),
    TakeCopies,
    DiscardParked,
    SetQuota,
    Upgrade,
    Pass(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let records = collection::vec((0..KEYS, prop::bool::weighted(0.4)), 1..4);
    let outcome =
        prop::sample::select(&[Outcome::Ack, Outcome::Ack, Outcome::Park, Outcome::Retry][..]);
    prop_oneof![
        8 => records.prop_map(Step::Append),
        5 => collection::vec(outcome, 1..8).prop_map(Step::Work),
        1 => Just(Step::TakeCopies),
        1 => Just(Step::DiscardParked),
        1 => Just(Step::SetQuota),
        1 => Just(Step::Upgrade),
        3 => prop_oneof![Just(LAG_MS), Just(TOMBSTONE_MS)].prop_map(Step::Pass),
    ]
}

#[derive(Default)]
struct Model {
    /// The position and size of each key's last record.
    latest: BTreeMap<String, (u64, usize)>,
    end: u64,
    unfinished: BTreeSet<u64>,
    /// The positions of the parked records whose forwarded copies the test has not consumed yet, in
    /// order.
    copies: Vec<u64>,
    has_quota: bool,
}

/// Parses the position that is written at the start of every test value.
fn position_of(value: &[u8]) -> u64 {
    std::str::from_utf8(&value[..8])
        .ok()
        .and_then(|text| text.parse().ok())
        .expect("a position")
}

fn peek_original_position(world: &World, queue: &str, from: u64) -> Option<u64> {
    let (found, _) = read::peek(&world.store, "", queue, "", from, 1, None).expect("it exists");
    let message = Message::decode(found.first()?.message.clone()).expect("a message");
    Some(position_of(&message.body))
}

fn world_with_log_and_queue(is_upgraded: bool) -> World {
    let mut world = World {
        version: (!is_upgraded).then_some(OUTBOXES),
        ..World::new()
    };
    world.ok(create(compacted_settings()));
    let queue = QueueSettings {
        max_length: 1,
        ..QueueSettings::default()
    };
    world.ok(CreateQueue {
        name: DEAD.into(),
        queue,
        ..CreateQueue::default()
    });
    let settings = Settings {
        order: Order::None.into(),
        backoff_first_ms: RETRY_MS,
        backoff_last_ms: RETRY_MS,
        ..Settings::default()
    };
    let forward = Forward {
        parked: DEAD.into(),
        ..Forward::default()
    };
    world.ok(CreateSub {
        settings,
        forward,
        ..subscribe("default")
    });
    world
}

impl Model {
    fn append(&mut self, world: &mut World, keys: &[(u8, bool)]) {
        let one = |(position, (key, is_large)): (u64, &(u8, bool))| {
            let padding = "x".repeat(if *is_large { LARGE_BYTES } else { 0 });
            record(&key.to_string(), &format!("{position:08}{padding}"))
        };
        let records = Vec::from_iter((self.end + 1..).zip(keys).map(one));
        if let Err(refusal) = world.run(append(&records, None).into()) {
            let is_quota = self.has_quota && matches!(refusal, Refusal::QuotaReached { .. });
            assert!(
                is_quota || matches!(refusal, Refusal::QueueFull { .. }),
                "{refusal:?}"
            );
            return;
        }
        for (key, value) in records {
            self.end += 1;
            self.unfinished.insert(self.end);
            self.latest
                .insert(key, (self.end, value.map_or(0, |it| it.len())));
        }
    }

    fn settle_records(&mut self, world: &mut World, outcomes: impl IntoIterator<Item = Outcome>) {
        let Reply::Attached(session) = world.ok(attach(LOG, 1, 1)) else {
            panic!("another reply")
        };
        for outcome in outcomes {
            let Some(got) = world.deliveries().pop() else {
                break;
            };
            assert!(
                self.unfinished.contains(&got.position),
                "{got:?} is delivered again"
            );
            assert_eq!(
                peek_original_position(world, LOG, got.position),
                Some(got.position)
            );
            world.settle_one(got, outcome);
            if outcome != Outcome::Retry {
                self.unfinished.remove(&got.position);
            }
            self.copies
                .extend((outcome == Outcome::Park).then_some(got.position));
        }
        world.detach(&session).expect("it is attached");
    }

    fn take_copies(&mut self, world: &mut World) {
        while let Some(position) = peek_original_position(world, DEAD, 0) {
            assert_eq!(self.copies.first(), Some(&position));
            self.copies.remove(0);
            world.ok(Purge {
                name: DEAD.into(),
                ..Purge::default()
            });
            world.advance_and_tick(TOMBSTONE_MS);
        }
    }

    fn step(&mut self, world: &mut World, step: &Step) {
        match step {
            Step::Append(keys) => self.append(world, keys),
            Step::Work(outcomes) => self.settle_records(world, outcomes.iter().copied()),
            Step::TakeCopies => self.take_copies(world),
            Step::DiscardParked => {
                world.ok(Unpark {
                    queue: LOG.into(),
                    action: Action::Discard.into(),
                    ..Unpark::default()
                });
            }
            Step::SetQuota => {
                let revision = read::namespace(&world.store, "default")
                    .expect("it exists")
                    .revision;
                let quotas = Some(Quotas {
                    bytes: QUOTA_BYTES,
                    ..Quotas::default()
                });
                world.ok(PutNamespace {
                    name: "default".into(),
                    revision,
                    quotas,
                });
                self.has_quota = true;
            }
            Step::Upgrade => {
                world.ok(RaiseVersion {
                    to: JOINS,
                    voters: 0,
                });
                world.version = None;
            }
            Step::Pass(ms) => world.advance_and_tick(*ms),
        }
        world.advance_and_tick(0);
    }

    /// Checks that, with the quota in place, everything drains and compaction frees the replaced
    /// records.
    fn drain_and_check(&mut self, world: &mut World) {
        self.step(world, &Step::Upgrade);
        world.advance_and_tick(TOMBSTONE_MS);
        self.settle_records(world, std::iter::repeat(Outcome::Ack));
        assert_eq!(
            self.unfinished,
            BTreeSet::new(),
            "these were never delivered"
        );

        (0..2).for_each(|_| world.advance_and_tick(TOMBSTONE_MS));
        self.take_copies(world);
        assert!(
            self.copies.is_empty(),
            "the copies {:?} never arrived",
            self.copies
        );

        self.step(world, &Step::DiscardParked);
        (0..2).for_each(|_| world.advance_and_tick(TOMBSTONE_MS));
        let read = BTreeSet::from_iter(
            world
                .records(true)
                .into_iter()
                .map(|(offset, _)| offset + 1),
        );
        assert_eq!(
            read,
            BTreeSet::from_iter(self.latest.values().map(|it| it.0))
        );
        // Allow up to twice the live bytes, because compaction rewrites a batch only once half of
        // the batch is superseded.
        let live_bytes: usize = self.latest.values().map(|it| it.1).sum();
        let stored_bytes = read::namespace(&world.store, "default")
            .expect("it exists")
            .bytes as usize;
        assert!(
            stored_bytes <= 2 * live_bytes + 1000,
            "{stored_bytes} bytes for {live_bytes}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 300, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn worker_and_its_copies_drain_a_compacted_log_at_the_quota(
        is_upgraded: bool,
        steps in collection::vec(step(), 1..40),
    ) {
        let world = &mut world_with_log_and_queue(is_upgraded);
        let mut model = Model::default();
        steps.iter().for_each(|step| model.step(world, step));
        model.drain_and_check(world);
    }
}
