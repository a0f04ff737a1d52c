//! A test harness that wraps the state machine with a clock and command helpers.

#![allow(dead_code, reason = "each test file uses its part")]

pub mod on_disk;
pub mod op_names;

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Attach, Batch, Command, CreateQueue, Credit, DeleteQueue, Detach, Op, OpenProducer, Order,
    Outcome as Settled, Publish, Settings, Settle, SettleRange, Tick,
};
use quorate_machine::effect::Effect;
use quorate_machine::limits::{ENTRY_ROWS, SETTLE_MESSAGES_MAX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Stat};
use quorate_machine::reply::{
    Attached, NotSettled, Outcome, PositionRun, ProducerOpened, Refusal, Reply,
};
use quorate_machine::{Applied, MemoryStore, apply_within, check};

pub const LEASE_MS: u64 = 1000;
pub const BACKOFF_MS: u64 = 100;

/// A message that is leased to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivery {
    pub consumer: u64,
    pub position: u64,
    pub token: u64,
    pub attempt: u32,
}

#[derive(Default)]
pub struct World {
    pub store: MemoryStore,
    pub clock_ms: u64,
    /// The result of applying the last Raft entry.
    pub last: Option<Applied>,
    /// Skips the invariant check after each entry. The check scans the whole state, so it is too
    /// slow for thousands of entries on a large state.
    pub unchecked: bool,
    /// Overrides the production limit on the storage rows that one Raft entry may touch.
    pub rows_max: Option<u64>,
    /// Overrides the format version of entries, which defaults to the newest.
    pub version: Option<u32>,
    /// If set, every entry is compared with this reference model.
    pub naive: Option<quorate_model::naive::Naive>,
}

/// Reads a golden file. With `QUORATE_GOLDEN=write`, a missing file is first created from
/// `written`.
pub fn golden(name: &str, written: &str) -> String {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    if !path.exists() && std::env::var("QUORATE_GOLDEN").as_deref() == Ok("write") {
        std::fs::write(&path, written).expect("the file can be written");
    }
    std::fs::read_to_string(&path).expect("the golden file is there")
}

/// The id of a client that holds a producer session.
pub fn holder(by: u8) -> Bytes {
    Bytes::from(vec![by; 16])
}

/// A producer id and its epoch. `(0, 0)` means no session.
pub type ProducerSession = (u64, u64);

pub fn publish(queue: &str, session: ProducerSession, first_seq: u64, bodies: &[&str]) -> Publish {
    let message = |body: &&str| {
        Message {
            body: Bytes::copy_from_slice(body.as_bytes()),
            ..Message::default()
        }
        .encode_to_vec()
    };
    let messages: Vec<Vec<u8>> = bodies.iter().map(message).collect();
    let (lengths, messages) = Publish::pack(&messages);
    Publish {
        namespace: "default".into(),
        queue: queue.into(),
        producer: session.0,
        epoch: session.1,
        first_seq,
        acked_seq: 0,
        lengths,
        messages,
        ..Publish::default()
    }
}

pub fn range(first: Delivery, count: u32, outcome: Settled) -> SettleRange {
    SettleRange {
        first_position: first.position,
        count,
        first_token: first.token,
        outcome: outcome.into(),
        delay_ms: 0,
        reason: 0,
    }
}

/// Measures how long an entry takes to apply to a store, given its row budget.
pub type Clock = fn(&MemoryStore, &Bytes, u64) -> Duration;

/// A [`Clock`] for tests that only count rows.
pub fn untimed(_: &MemoryStore, _: &Bytes, _: u64) -> Duration {
    Duration::ZERO
}

impl World {
    /// Returns an independent copy of the state and the clock.
    pub fn fork(&self) -> Self {
        let store = self.store.clone();
        let clock_ms = self.clock_ms;
        let unchecked = self.unchecked;
        Self {
            store,
            clock_ms,
            unchecked,
            ..Self::default()
        }
    }

    pub fn new() -> Self {
        Self {
            clock_ms: 1_000_000,
            ..Self::default()
        }
    }

    /// Creates a state machine with one queue, named `jobs`.
    pub fn with_queue(order: Order) -> Self {
        let mut world = Self::new();
        world.create("jobs", order).expect("the name is free");
        world
    }

    /// Applies one entry and checks every invariant after it.
    pub fn entry(&mut self, ops: Vec<Op>) -> Vec<Outcome> {
        let commands = ops.into_iter().map(Command::from).collect();
        let format_version = self.version.unwrap_or(quorate_machine::FORMAT_VERSION);
        let batch = Batch {
            format_version,
            time_ms: self.clock_ms,
            commands,
        };
        let rows_max = self.rows_max.unwrap_or(ENTRY_ROWS);
        let applied =
            apply_within(&mut self.store, &batch.encode(), rows_max).expect("memory works");
        if let Some(naive) = &mut self.naive {
            crate::lockstep::follow(&self.store, naive, &batch, &applied);
        }
        if !self.unchecked {
            check::check(&self.store).expect("the state is sound");
        }
        let replies = applied.replies.clone();
        self.last = Some(applied);
        replies
    }

    /// Like [`World::run`], but skips the invariant check and also returns the entry's duration.
    /// The duration is `None` if the entry touches fewer than `rows_min` rows.
    pub fn run_timed(
        &mut self,
        op: Op,
        clock: Clock,
        rows_min: u64,
    ) -> (Outcome, Option<Duration>) {
        let rows_max = self.rows_max.unwrap_or(ENTRY_ROWS);
        let entry = Batch::new(self.clock_ms, vec![Command::from(op)]).encode();
        let before = self.store.clone();
        let applied = apply_within(&mut self.store, &entry, rows_max).expect("memory works");
        let time = (applied.rows >= rows_min).then(|| clock(&before, &entry, rows_max));
        let reply = applied.replies[0].clone();
        self.last = Some(applied);
        (reply, time)
    }

    pub fn run(&mut self, op: Op) -> Outcome {
        self.entry(vec![op]).remove(0)
    }

    pub fn advance(&mut self, ms: u64) -> &mut Self {
        self.clock_ms += ms;
        self
    }

    /// How many storage rows the last Raft entry touched.
    pub fn rows(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.rows)
    }

    /// Whether a tick has something to do.
    pub fn is_due(&self) -> bool {
        self.last
            .as_ref()
            .and_then(|last| last.next_deadline_ms)
            .is_some_and(|due_ms| due_ms <= self.clock_ms)
    }

    pub fn tick(&mut self) {
        assert_eq!(self.run(Op::Tick(Tick {})), Ok(Reply::Done));
    }

    pub fn create(&mut self, name: &str, order: Order) -> Outcome {
        let settings = Settings {
            order: order.into(),
            lease_ms: LEASE_MS,
            backoff_first_ms: BACKOFF_MS,
            backoff_last_ms: 4 * BACKOFF_MS,
            jitter_percent: Some(0),
            ..Settings::default()
        };
        self.create_with(name, settings)
    }

    pub fn create_with(&mut self, name: &str, settings: Settings) -> Outcome {
        self.run(Op::CreateQueue(CreateQueue {
            name: name.into(),
            settings,
            ..CreateQueue::default()
        }))
    }

    pub fn delete(&mut self, name: &str) -> Outcome {
        self.run(Op::DeleteQueue(DeleteQueue {
            namespace: String::new(),
            name: name.into(),
        }))
    }

    pub fn open(&mut self, name: &str) -> ProducerOpened {
        match self.open_as(name, 0, 0) {
            Ok(Reply::ProducerOpened(opened)) => opened,
            other => panic!("{other:?}"),
        }
    }

    /// Opens or resumes a producer session, as the client with the id `by`.
    pub fn open_as(&mut self, name: &str, by: u8, resume: u64) -> Outcome {
        let namespace = String::new();
        let session = name.into();
        self.run(Op::OpenProducer(OpenProducer {
            namespace,
            session,
            ttl_ms: 5000,
            holder: holder(by),
            resume,
        }))
    }

    /// Publishes without a session.
    pub fn publish(&mut self, bodies: &[&str]) -> Vec<PositionRun> {
        match self.run(Op::Publish(publish("jobs", (0, 0), 0, bodies))) {
            Ok(Reply::Published { positions, .. }) => positions,
            other => panic!("{other:?}"),
        }
    }

    pub fn attach(&mut self, name: u8, credit: u32) -> Attached {
        match self.run(attach("jobs", name, credit)) {
            Ok(Reply::Attached(attached)) => attached,
            other => panic!("{other:?}"),
        }
    }

    pub fn detach(&mut self, session: &Attached) -> Outcome {
        self.run(Op::Detach(Detach {
            consumer: session.consumer,
            generation: session.generation,
            died: false,
        }))
    }

    pub fn credit(&mut self, session: &Attached, credit: u32) -> Outcome {
        let consumer = session.consumer;
        let generation = session.generation;
        self.run(Op::Credit(Credit {
            consumer,
            generation,
            credit,
            away: 0,
        }))
    }

    pub fn settle(&mut self, consumer: u64, ranges: Vec<SettleRange>) -> Vec<NotSettled> {
        match self.run(Op::Settle(Settle {
            consumer,
            ranges,
            ..Settle::default()
        })) {
            Ok(Reply::Settled(settled)) => settled.refused,
            other => panic!("{other:?}"),
        }
    }

    /// Settles one leased message as its consumer, and asserts that this succeeds.
    pub fn settle_one(&mut self, got: Delivery, outcome: Settled) {
        assert_eq!(
            self.settle(got.consumer, vec![range(got, 1, outcome)]),
            vec![]
        );
    }

    /// The messages that the last Raft entry leased.
    pub fn deliveries(&self) -> Vec<Delivery> {
        self.messages_in_effects(|effect| matches!(effect, Effect::Assigned { .. }))
    }

    /// The messages whose leases the last Raft entry revoked.
    pub fn revoked(&self) -> Vec<Delivery> {
        self.messages_in_effects(|effect| matches!(effect, Effect::Revoked { .. }))
    }

    fn messages_in_effects(&self, wanted: fn(&Effect) -> bool) -> Vec<Delivery> {
        let effects = &self.last.as_ref().expect("an entry was applied").effects;
        let mut each = Vec::new();
        for effect in effects.iter().filter(|effect| wanted(effect)) {
            let (Effect::Assigned { consumer, lease }
            | Effect::Revoked {
                consumer, lease, ..
            }) = effect
            else {
                continue;
            };
            for at in 0..u64::from(lease.count) {
                each.push(Delivery {
                    consumer: *consumer,
                    position: lease.first_position + at,
                    token: lease.first_token + at,
                    attempt: lease.attempt,
                });
            }
        }
        each
    }

    pub fn stat(&self) -> Stat {
        read::stat(&self.store, "default", "jobs", "").expect("the queue is there")
    }
}

pub fn attach(queue: &str, name: u8, credit: u32) -> Op {
    Op::Attach(Attach {
        namespace: String::new(),
        queue: queue.into(),
        subscription: String::new(),
        session: Bytes::from(vec![name; 16]),
        credit,
        ..Attach::default()
    })
}

pub fn positions(got: &[Delivery]) -> Vec<u64> {
    got.iter().map(|got| got.position).collect()
}

/// The position and refusal of each message that a settle rejected.
pub fn reasons(refused: &[NotSettled]) -> Vec<(u64, Refusal)> {
    let each = |part: &NotSettled| {
        let refusal = part.refusal.clone();
        (part.first_position..)
            .take(part.count as usize)
            .map(move |at| (at, refusal.clone()))
            .collect::<Vec<_>>()
    };
    refused.iter().flat_map(each).collect()
}

/// A consumer's leases as ranges of one message each, up to the limit of one settle.
pub fn single_lease_ranges(
    store: &MemoryStore,
    consumer: u64,
    outcome: Settled,
    reason: u32,
) -> Vec<SettleRange> {
    let held = read::held(store, consumer).expect("memory works");
    let singles = held.leases.iter().flat_map(|lease| {
        (0..u64::from(lease.count)).map(|at| SettleRange {
            first_position: lease.first_position + at,
            count: 1,
            first_token: lease.first_token + at,
            outcome: outcome.into(),
            delay_ms: 0,
            reason,
        })
    });
    singles.take(SETTLE_MESSAGES_MAX as usize).collect()
}
