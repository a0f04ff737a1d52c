//! Tests that `explain` reports exactly the obstacles to delivery. The test applies a fix for each
//! reported obstacle, and checks that the obstacle disappears. Once none is left, the queue must be
//! fully consumed.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::command::{
    Action, Attach, Credit, Detach, Op, Outcome, Pause, PutNamespace, Quotas, Selector, Settle,
    SettleRange, Tick, Unpark,
};
use quorate_machine::limits::ENTRY_ROWS;
use quorate_machine::read::{self, NamespaceInfo, Obstacle, Stat};
use quorate_machine::{Applied, MemoryStore, apply_within};

use quorate_model::naive::Naive;

use crate::{Entry, encode_entry};

/// The most fixes to apply to one stalled subscription. The generated histories have few messages,
/// so they never need more.
const REMEDIES_MAX: usize = 2000;
/// The most ticks to wait for an obstacle to delivery to clear.
const TICKS_MAX: usize = 2000;

/// Empties every subscription of a state by following the advice of `explain`.
pub struct Drainer {
    store: MemoryStore,
    clock_ms: u64,
    next_deadline_ms: Option<u64>,
    sessions: u8,
    /// How often each kind of obstacle that `explain` reported was fixed.
    pub met: BTreeMap<String, u64>,
}

/// The obstacles to delivery that the random histories must produce. The others are rare, and
/// `tests/suite/explain.rs` covers them.
pub const OBSTACLES: [&str; 12] = [
    "Paused",
    "NoConsumer",
    "Away",
    "Active",
    "NoCredit",
    "Delayed",
    "Retrying",
    "Blocked",
    "KeyParked",
    "Held",
    "Failed",
    "Parked",
];

/// Returns the state that results from applying `entries`.
pub fn state_after(entries: &[Entry]) -> Result<MemoryStore, String> {
    let mut naive = Naive::default();
    let mut store = MemoryStore::new();
    let mut clock_ms = 1_000_000u64;
    for entry in entries {
        clock_ms = clock_ms.saturating_add_signed(entry.advance_ms);
        naive.begin(quorate_machine::FORMAT_VERSION, clock_ms);
        let mut ops = Vec::new();
        for op in &entry.ops {
            let op = op.resolve(&naive);
            let _ = naive.carry_out(&op);
            ops.push(op);
        }
        naive.end();
        apply_within(
            &mut store,
            &encode_entry(quorate_machine::FORMAT_VERSION, clock_ms, &ops),
            ENTRY_ROWS,
        )
        .map_err(|error| error.to_string())?;
    }
    Ok(store)
}

/// Namespace, queue and subscription name.
type SubPath<'a> = (&'a str, &'a str, &'a str);

impl Drainer {
    pub fn new(store: MemoryStore) -> Result<Self, String> {
        let clock_ms = read::now_ms(&store).map_err(|error| error.to_string())?;
        let mut cured = Self {
            store,
            clock_ms,
            next_deadline_ms: None,
            sessions: 100,
            met: BTreeMap::new(),
        };
        // Lift all quotas, so that none rejects a command that removes an obstacle to delivery.
        let (namespaces, _) =
            read::namespaces(&cured.store, "", 0).map_err(|error| error.to_string())?;
        for NamespaceInfo { name, revision, .. } in namespaces {
            cured.apply_op(Op::PutNamespace(PutNamespace {
                name,
                revision,
                quotas: Some(Quotas::default()),
            }))?;
        }
        Ok(cured)
    }

    fn apply_op(&mut self, op: Op) -> Result<Applied, String> {
        let applied = apply_within(
            &mut self.store,
            &encode_entry(quorate_machine::FORMAT_VERSION, self.clock_ms, &[op]),
            ENTRY_ROWS,
        )
        .map_err(|error| format!("the machine failed: {error}"))?;
        self.next_deadline_ms = applied.next_deadline_ms;
        Ok(applied)
    }

    fn explain(
        &self,
        (namespace, queue, sub): SubPath<'_>,
    ) -> Result<(Vec<Obstacle>, Stat), String> {
        let (mut obstacles, stat) =
            read::explain(&self.store, namespace, queue, sub).map_err(|e| e.to_string())?;
        // Ignore two obstacles that block nothing here. One is an incomplete fan-in. The other is
        // old messages in partition 0, which hold back only the other partitions.
        obstacles.retain(|one| {
            !matches!(
                one,
                Obstacle::FanIn { .. } | Obstacle::Partitioning { position: 1.. }
            )
        });
        Ok((obstacles, stat))
    }

    /// Empties every subscription.
    pub fn drain_all(&mut self) -> Result<(), String> {
        for namespace in ["default", "shop"] {
            let Ok((queues, _)) = read::queues(&self.store, namespace, "", 0) else {
                continue;
            };
            for queue in queues {
                let subs = read::subs(&self.store, namespace, &queue.name)
                    .map_err(|error| error.to_string())?;
                subs.iter()
                    .try_for_each(|sub| self.drain((namespace, &queue.name, &sub.name)))?;
            }
        }
        Ok(())
    }

    /// Remedies the first obstacle that `explain` reports, until the subscription is empty.
    fn drain(&mut self, of: SubPath<'_>) -> Result<(), String> {
        for _ in 0..REMEDIES_MAX {
            let (obstacles, stat) = self.explain(of)?;
            if stat.length + stat.unseen == 0 {
                return Ok(());
            }
            let first = obstacles.first().cloned();
            let name = format!("{first:?}");
            let name = name
                .split(['(', ' ', ')'])
                .nth(1)
                .unwrap_or_default()
                .to_owned();
            *self.met.entry(name).or_default() += 1;
            self.remedy(of, first.as_ref())?;
            let same = |now: &(Vec<Obstacle>, Stat)| {
                now.0.first() == first.as_ref()
                    && Stat {
                        oldest_age_ms: 0,
                        ..now.1
                    } == Stat {
                        oldest_age_ms: 0,
                        ..stat
                    }
            };
            let mut ticks = 0;
            while same(&self.explain(of)?) {
                ticks += 1;
                if ticks > TICKS_MAX {
                    return Err(format!(
                        "{of:?}: {first:?} is cured, and it stays: {stat:?}, {obstacles:?}"
                    ));
                }
                self.clock_ms = self.clock_ms.max(self.next_deadline_ms.unwrap_or(0)) + 1;
                self.apply_op(Op::Tick(Tick {}))?;
            }
        }
        Err(format!(
            "{of:?} does not come to its end: {:?}",
            self.explain(of)?
        ))
    }

    fn remedy(&mut self, of: SubPath<'_>, obstacle: Option<&Obstacle>) -> Result<(), String> {
        let namespace = of.0.to_owned();
        let queue = of.1.to_owned();
        let name = of.2.to_owned();
        match obstacle {
            Some(Obstacle::Paused { .. }) => self
                .apply_op(Op::Pause(Pause {
                    namespace,
                    queue,
                    name,
                    paused: false,
                }))
                .map(drop),
            Some(Obstacle::NoConsumer { .. }) => {
                self.sessions += 1;
                let session = Bytes::from(vec![self.sessions; 16]);
                let attach = Attach {
                    namespace,
                    queue,
                    subscription: name,
                    session,
                    credit: 3,
                    ..Attach::default()
                };
                self.apply_op(Op::Attach(attach)).map(drop)
            }
            Some(Obstacle::Away { .. }) => self.for_each_consumer(of, |consumer| {
                let id = consumer.consumer;
                let generation = consumer.generation;
                consumer.is_away.then_some(Op::Detach(Detach {
                    consumer: id,
                    generation,
                    died: false,
                }))
            }),
            Some(
                Obstacle::Active { .. }
                | Obstacle::NoCredit { .. }
                | Obstacle::ConcurrencyLimit { .. }
                | Obstacle::Alone { .. }
                | Obstacle::Held { .. }
                | Obstacle::Leased { .. },
            ) => {
                self.ack_all_leases(of)?;
                self.for_each_consumer(of, |consumer| {
                    let id = consumer.consumer;
                    let generation = consumer.generation;
                    let more = Credit {
                        consumer: id,
                        generation,
                        credit: 5,
                        away: 0,
                    };
                    (consumer.credit == 0 && !consumer.is_away).then_some(Op::Credit(more))
                })
            }
            Some(
                Obstacle::Blocked { .. } | Obstacle::KeyParked { .. } | Obstacle::Parked { .. },
            ) => {
                let unpark = Unpark {
                    namespace,
                    queue,
                    subscription: name,
                    action: Action::Redrive.into(),
                    selector: Selector::default(),
                    per_second: 0,
                };
                self.apply_op(Op::Unpark(unpark)).map(drop)
            }
            // These obstacles disappear as time passes.
            Some(
                Obstacle::Looking { .. }
                | Obstacle::Partitioning { .. }
                | Obstacle::RateLimit { .. }
                | Obstacle::Delayed { .. }
                | Obstacle::Retrying { .. }
                | Obstacle::Failed { .. },
            )
            | None => Ok(()),
            Some(Obstacle::Empty) => Err(format!("{of:?} is empty, and something is left")),
            Some(other @ (Obstacle::FanIn { .. } | Obstacle::StepRejected { .. })) => {
                Err(format!("{of:?}: {other:?} holds up no message"))
            }
        }
    }

    /// Acknowledges the leases of every consumer of the subscription.
    fn ack_all_leases(&mut self, of: SubPath<'_>) -> Result<(), String> {
        let consumers =
            read::consumers_of(&self.store, of.0, of.1, of.2).map_err(|error| error.to_string())?;
        for consumer in consumers {
            let held =
                read::held(&self.store, consumer.consumer).map_err(|error| error.to_string())?;
            let ranges = held.leases.iter().map(|lease| SettleRange {
                first_position: lease.first_position,
                count: lease.count,
                first_token: lease.first_token,
                outcome: Outcome::Ack.into(),
                delay_ms: 0,
                reason: 0,
            });
            let settle = Settle {
                consumer: consumer.consumer,
                ranges: ranges.collect(),
                reasons: Vec::new(),
            };
            if !settle.ranges.is_empty() {
                self.apply_op(Op::Settle(settle))?;
            }
        }
        Ok(())
    }

    fn for_each_consumer(
        &mut self,
        of: SubPath<'_>,
        act: impl Fn(&read::ConsumerInfo) -> Option<Op>,
    ) -> Result<(), String> {
        let consumers =
            read::consumers_of(&self.store, of.0, of.1, of.2).map_err(|error| error.to_string())?;
        consumers
            .iter()
            .filter_map(act)
            .try_for_each(|op| self.apply_op(op).map(drop))
    }
}
