//! Applies a random history to the shards, and compares each with the reference model after every
//! Raft entry. Relays between partitions are partial, repeated, late, and reordered across
//! outboxes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::{collection, option};
use quorate_machine::command::{
    AvoidPartitions, Cargo, CreateQueue, CreateSub, DeleteSub, Detach, Filter, Forward, Join,
    OnExhausted, Op, OpenProducer, Outcome as Settled, Pause, Publish, QueueSettings, Relay,
    Settings as Delivery, Settle, Transact, TrimRelayed, UpdateQueue, UpdateSub,
};
use quorate_machine::limits::STALLED_OUTBOX_MS;
use quorate_machine::message::Message;
use quorate_machine::read::{self, Outbound};
use quorate_machine::reply::Reply;
use quorate_model::partitions::Movement;
use quorate_terms::routing::EXCHANGES;

use super::joins::{any_step, removal, steps};
use super::{
    Cluster, PARTITIONS, attach, batch, partition_namespace, partitioned, plain, publish,
    raise_partition_count,
};
use crate::common::{holder, range};
use crate::outbox::delete;

/// The target of forward rules.
const DEAD: &str = "dead";
/// Every queue has a route for its own name and for this subject.
const EVERYWHERE: &str = "all";
const NAMES: [&str; 3] = ["a", "b", DEAD];

#[derive(Clone, Debug)]
enum Step {
    /// Creates the queue with this many partitions, or raises an existing queue's partition count
    /// to this number.
    Partition(&'static str, u32),
    Change(&'static str, Change),
    /// Publishes in the partition `at`. If that is `None`, the request names no partition.
    Publish {
        at: Option<u32>,
        queue: &'static str,
        messages: Vec<Message>,
        in_session: bool,
    },
    Resend(u32),
    Transact(Option<u32>, Vec<(&'static str, Vec<Message>)>),
    Joins(u32, Vec<Join>),
    /// Deletes the fan-in or event, from the given partition. If the flag is set, cancels the wait
    /// for the event instead.
    Remove(u32, Join, bool),
    /// A transaction with these changes to fan-ins and events. It also deletes the stored state of
    /// the first change's fan-in or event.
    Reuse(u32, Vec<Join>),
    /// Marks these partitions as down, so that messages without a key avoid them.
    Avoid(BTreeSet<u32>),
    Consume {
        at: u32,
        queue: &'static str,
        count: u32,
        fails: bool,
    },
    /// Relays the oldest batches that some target partition lacks. With `is_late`, they arrive only
    /// at a later point in the history.
    Send {
        lane: Index,
        parcels: usize,
        is_late: bool,
        is_answered: bool,
    },
    /// Delivers one of the relays sent earlier, possibly as a duplicate.
    Arrive(Index),
    Trim(u32),
    Tick(u32),
    Drain,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Delete,
    /// Deletes the queue, and creates it again with this many partitions.
    Replace(u32),
    Limit(u64),
    Rule,
    /// Creates, pauses or deletes the second subscription.
    Spare,
}

fn messages() -> impl Strategy<Value = Vec<Message>> + Clone {
    let key = select(&["", "", "", "k1", "k2", "k3", "k4"][..]);
    let id = select(&["", "", "", "i", "j", "k"][..]);
    let subject = select(&["a", "b", EVERYWHERE][..]);
    let partition = option::weighted(0.15, 0..PARTITIONS);
    let one = (key, id, subject, partition).prop_map(|(key, id, subject, partition)| Message {
        key: key.into(),
        id: id.into(),
        subject: subject.into(),
        partition,
        ..Message::default()
    });
    collection::vec(one, 1..6)
}

fn partition_count_strategy() -> impl Strategy<Value = u32> + Clone {
    select(&[0, 2, 3, 4, 4][..])
}

fn step() -> impl Strategy<Value = Step> {
    let at = || 0..PARTITIONS;
    let queue = || select(&NAMES[..]);
    let flag = any::<bool>;
    let change = prop_oneof![
        1 => Just(Change::Delete),
        1 => partition_count_strategy().prop_map(Change::Replace),
        3 => (0..5u64).prop_map(Change::Limit),
        2 => Just(Change::Rule),
        2 => Just(Change::Spare),
    ];
    let parts = collection::vec(
        (select(&["a", "b", DEAD, "", EXCHANGES][..]), messages()),
        1..3,
    );
    let send = (
        any::<Index>(),
        1..4usize,
        prop::bool::weighted(0.2),
        prop::bool::weighted(0.7),
    )
        .prop_map(|(lane, parcels, is_late, is_answered)| Step::Send {
            lane,
            parcels,
            is_late,
            is_answered,
        });
    prop_oneof![
        2 => (queue(), partition_count_strategy()).prop_map(|(queue, count)| Step::Partition(queue, count)),
        4 => (select(&NAMES[..2]), change).prop_map(|(queue, change)| Step::Change(queue, change)),
        6 => (option::weighted(0.6, at()), queue(), messages(), flag())
            .prop_map(|(at, queue, messages, in_session)| Step::Publish { at, queue, messages, in_session }),
        1 => at().prop_map(Step::Resend),
        5 => (option::of(at()), parts).prop_map(|(at, parts)| Step::Transact(at, parts)),
        4 => (at(), select(&NAMES[..2]), 1..4u32, flag())
            .prop_map(|(at, queue, count, fails)| Step::Consume { at, queue, count, fails }),
        6 => (at(), collection::vec(any_step(&NAMES), 1..3)).prop_map(|(at, joins)| Step::Joins(at, joins)),
        3 => (at(), any_step(&NAMES), flag()).prop_map(|(at, join, cancels)| Step::Remove(at, join, cancels)),
        2 => (at(), collection::vec(any_step(&NAMES), 1..3)).prop_map(|(at, joins)| Step::Reuse(at, joins)),
        1 => collection::btree_set(1..PARTITIONS, 0..3).prop_map(Step::Avoid),
        16 => send,
        5 => any::<Index>().prop_map(Step::Arrive),
        3 => at().prop_map(Step::Trim),
        2 => prop_oneof![at().prop_map(Step::Tick), Just(Step::Drain)],
    ]
}

/// The queue settings that the steps change.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Settings {
    partitions: u32,
    max_length: u64,
    /// Whether failed messages are forwarded to [`DEAD`].
    forwards: bool,
    /// Whether the second subscription is paused; `None` if it does not exist. Its filter matches
    /// no message.
    spare: Option<bool>,
}

/// A relay command that one partition has sent to another, and that may arrive later.
#[derive(Clone)]
struct Flight {
    outbox: Outbound,
    target: u32,
    relay: Relay,
}

struct Run {
    cluster: Cluster,
    /// The relayed messages that have arrived, each as source partition, relay sequence number and
    /// target partition.
    arrived: BTreeSet<(u32, u64, u32)>,
    flights: Vec<Flight>,
    /// Relay acknowledgements that source partitions have received, keyed by source, outbox and
    /// target. Everything below the stored sequence number has arrived.
    acked: BTreeMap<(u32, Bytes, u32), u64>,
    /// The last batch that each partition's producer published, by partition.
    sessions: Vec<Publish>,
    published: u32,
}

fn entry_point(at: Option<u32>) -> (u32, String) {
    at.map_or((0, String::new()), |at| (at, partition_namespace(at)))
}

fn routes(name: &str) -> Vec<String> {
    vec![name.into(), EVERYWHERE.into()]
}

/// Delivery settings under which a message leaves the queue after one failure.
fn single_attempt_settings() -> Delivery {
    Delivery {
        max_attempts: 1,
        on_exhausted: OnExhausted::Discard.into(),
        ..Delivery::default()
    }
}

impl Run {
    fn new() -> Self {
        let mut cluster = Cluster::modelled();
        let open = |at| {
            let open = OpenProducer {
                namespace: partition_namespace(at),
                session: "p".into(),
                holder: holder(1),
                ..OpenProducer::default()
            };
            let Reply::ProducerOpened(opened) = cluster.ok(at, open) else {
                panic!("it opens a session")
            };
            Publish {
                producer: opened.producer,
                epoch: opened.epoch,
                first_seq: 1,
                ..Publish::default()
            }
        };
        let sessions = (0..PARTITIONS).map(open).collect();
        Self {
            cluster,
            arrived: BTreeSet::new(),
            flights: Vec::new(),
            acked: BTreeMap::new(),
            sessions,
            published: 0,
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Partition(name, count) => self.create_or_add_partitions(name, count),
            Step::Change(name, change) => self.change_queue(name, change),
            Step::Publish {
                at,
                queue,
                messages,
                in_session,
            } => self.publish(at, queue, messages, in_session),
            Step::Resend(at) => {
                if let Ok(Reply::Published { positions } | Reply::Relaying { positions, .. }) =
                    self.cluster.run(at, self.sessions[at as usize].clone())
                {
                    assert!(positions.iter().all(|run| run.duplicate), "{positions:?}");
                }
            }
            Step::Transact(at, mut parts) => {
                let (at, namespace) = entry_point(at);
                // In partition 0, replace publishes through exchanges with publishes by subject.
                // That partition resolves exchanges locally, and `exchanges.rs` covers that case.
                parts
                    .iter_mut()
                    .filter(|(queue, _)| at == 0 && *queue == EXCHANGES)
                    .for_each(|it| it.0 = "");
                parts
                    .iter_mut()
                    .for_each(|(_, messages)| self.number_bodies(messages));
                let publish = parts
                    .iter()
                    .map(|(queue, messages)| batch(queue, messages))
                    .collect();
                let routed = parts.iter().filter(|(queue, _)| *queue == EXCHANGES);
                let routed = Vec::from_iter(routed.flat_map(|(_, messages)| messages.clone()));
                let routing =
                    read::routing(self.cluster.store(0), &partition_namespace(0), &routed);
                let exchange_routes = routing.expect("the default exchange exists").routes;
                let command = Transact {
                    namespace,
                    publish,
                    exchange_routes,
                    ..Transact::default()
                };
                drop(self.cluster.run(at, command));
            }
            Step::Joins(at, joins) => drop(self.cluster.run(at, steps(at, joins))),
            Step::Remove(at, join, cancels) => {
                drop(self.cluster.run(at, removal(at, &join, cancels)))
            }
            Step::Reuse(at, joins) => {
                let deletion = removal(at, &joins[0], false);
                drop(self.cluster.run(at, Transact { joins, ..deletion }));
            }
            Step::Avoid(down) => {
                self.cluster.ok(
                    0,
                    AvoidPartitions {
                        namespace: String::new(),
                        partitions: Vec::from_iter(down),
                    },
                );
            }
            Step::Consume {
                at,
                queue,
                count,
                fails,
            } => self.consume(at, queue, count, fails),
            Step::Send {
                lane,
                parcels,
                is_late,
                is_answered,
            } => {
                let all = self.sendable_relays(parcels);
                self.flights
                    .extend((!all.is_empty()).then(|| lane.get(&all).clone()));
                if !is_late && !all.is_empty() {
                    self.deliver_flight(lane.get(&all), is_answered);
                }
            }
            Step::Arrive(_) if self.flights.is_empty() => {}
            Step::Arrive(which) => self.deliver_flight(&which.get(&self.flights).clone(), true),
            Step::Trim(at) => self.trim_outboxes(at),
            Step::Tick(at) => self.cluster.world(at).advance(STALLED_OUTBOX_MS / 3).tick(),
            Step::Drain => self.drain(),
        }
    }

    /// Gives each message a unique body.
    fn number_bodies(&mut self, messages: &mut [Message]) {
        for message in messages {
            self.published += 1;
            message.body = self.published.to_string().into();
        }
    }

    fn create_or_add_partitions(&mut self, name: &str, partitions: u32) {
        let before = self.settings(0, name);
        let create = CreateQueue {
            settings: single_attempt_settings(),
            routes: routes(name),
            ..plain(name)
        };
        let op = match before {
            Some(before) if partitions <= before.partitions => return,
            Some(_) => raise_partition_count(name, partitions).into(),
            None if partitions == 0 => create.into(),
            None => partitioned(create, partitions),
        };
        self.cluster.ok(0, op);
    }

    fn change_queue(&mut self, queue: &str, change: Change) {
        let Some(settings) = self.settings(0, queue) else {
            return;
        };
        let namespace = String::new();
        let name = "spare".to_owned();
        let op: Op = match change {
            Change::Delete => delete(queue),
            Change::Replace(partitions) => {
                self.change_queue(queue, Change::Delete);
                return self.create_or_add_partitions(queue, partitions);
            }
            Change::Limit(max_length) => {
                let own = QueueSettings {
                    max_length,
                    ..QueueSettings::default()
                };
                UpdateQueue {
                    namespace,
                    name: queue.into(),
                    queue: own,
                    revision: 0,
                    routes: routes(queue),
                }
                .into()
            }
            Change::Rule => {
                let exhausted = if settings.forwards { "" } else { DEAD }.into();
                let forward = Forward {
                    exhausted,
                    ..Forward::default()
                };
                UpdateSub {
                    queue: queue.into(),
                    settings: single_attempt_settings(),
                    forward,
                    ..UpdateSub::default()
                }
                .into()
            }
            Change::Spare => {
                let filter = Some(Filter {
                    subject: "nothing".into(),
                    headers: Vec::new(),
                });
                match settings.spare {
                    None => CreateSub {
                        queue: queue.into(),
                        name,
                        filter,
                        ..CreateSub::default()
                    }
                    .into(),
                    Some(false) => Pause {
                        namespace,
                        queue: queue.into(),
                        name,
                        paused: true,
                    }
                    .into(),
                    Some(true) => DeleteSub {
                        namespace,
                        queue: queue.into(),
                        name,
                    }
                    .into(),
                }
            }
        };
        self.cluster.ok(0, op);
    }

    fn publish(
        &mut self,
        at: Option<u32>,
        queue: &str,
        mut messages: Vec<Message>,
        in_session: bool,
    ) {
        let (at, namespace) = entry_point(at);
        self.number_bodies(&mut messages);
        let mut command = publish(&namespace, queue, &messages);
        let last = &mut self.sessions[at as usize];
        if in_session {
            let first_seq = last.first_seq + last.lengths.len() as u64;
            command = Publish {
                producer: last.producer,
                epoch: last.epoch,
                first_seq,
                ..command
            };
        }
        if self.cluster.run(at, command.clone()).is_ok() && in_session {
            *last = command;
        }
    }

    fn consume(&mut self, at: u32, queue: &str, count: u32, fails: bool) {
        let Ok(Reply::Attached(session)) = self
            .cluster
            .run(at, attach(&partition_namespace(at), queue, count))
        else {
            return;
        };
        let world = self.cluster.world(at);
        let consumer = session.consumer;
        let outcome = if fails { Settled::Retry } else { Settled::Ack };
        let ranges: Vec<_> = world
            .deliveries()
            .into_iter()
            .map(|got| range(got, 1, outcome))
            .collect();
        // Settle and detach in one entry, so that the consumer gets no further messages.
        let detach = Detach {
            consumer,
            generation: session.generation,
            died: false,
        };
        let settle = (!ranges.is_empty()).then(|| {
            Settle {
                consumer,
                ranges,
                reasons: Vec::new(),
            }
            .into()
        });
        let replies = world.entry(settle.into_iter().chain([detach.into()]).collect());
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    }

    fn target_lacks_parcel(&self, outbox: &Outbound, target: u32, parcel: &read::Waiting) -> bool {
        let next = self.acked.get(&(outbox.source, outbox.key.clone(), target));
        parcel.targets.contains(&target) && next.is_none_or(|next| *next < parcel.numbers.end)
    }

    /// The relay commands that could be sent between partitions now, with at most `limit` batches
    /// each.
    fn sendable_relays(&self, limit: usize) -> Vec<Flight> {
        let mut all = Vec::new();
        for outbox in (0..PARTITIONS).flat_map(|at| self.cluster.outboxes(at)) {
            let waiting = self.cluster.waiting_parcels(&outbox);
            for target in 0..PARTITIONS {
                let some = waiting
                    .iter()
                    .filter(|one| self.target_lacks_parcel(&outbox, target, one))
                    .take(limit);
                let numbers = Vec::from_iter(some.map(|one| one.numbers.start));
                if !numbers.is_empty() {
                    let relay =
                        read::relay(self.cluster.store(outbox.source), &outbox, target, &numbers);
                    let mut relay = relay.expect("memory works");
                    for parcel in &mut relay.parcels {
                        parcel.is_behind = outbox.cargo == Cargo::Joins && parcel.number % 3 == 0;
                    }
                    all.push(Flight {
                        outbox: outbox.clone(),
                        target,
                        relay,
                    });
                }
            }
        }
        all
    }

    fn deliver_flight(
        &mut self,
        Flight {
            outbox,
            target,
            relay,
        }: &Flight,
        is_answered: bool,
    ) {
        let (next, _) = self.cluster.deliver(*target, relay);
        for movement in self
            .cluster
            .world(*target)
            .naive
            .iter()
            .flat_map(|naive| &naive.transit.movements)
        {
            if let Movement::Taken {
                source,
                number,
                is_discarded: false,
                ..
            } = movement
            {
                assert!(
                    self.arrived.insert((*source, *number, *target)),
                    "{movement:?} a second time"
                );
            }
        }
        if is_answered {
            let acked = self
                .acked
                .entry((outbox.source, outbox.key.clone(), *target))
                .or_default();
            *acked = next.max(*acked);
        }
    }

    fn trim_outboxes(&mut self, at: u32) {
        for outbox in self.cluster.outboxes(at) {
            let waiting = self.cluster.waiting_parcels(&outbox);
            let stays = |one: &read::Waiting| {
                one.targets
                    .clone()
                    .any(|target| self.target_lacks_parcel(&outbox, target, one))
            };
            let numbers: Vec<u64> = waiting
                .iter()
                .filter(|one| !stays(one))
                .map(|one| one.numbers.start)
                .collect();
            if !numbers.is_empty() {
                self.cluster.ok(at, TrimRelayed { numbers });
            }
        }
    }

    /// Delivers all pending traffic between partitions. The longest chain takes four rounds: a
    /// queue definition, then a change to a fan-in or event, then a message to partition 0, then
    /// that message to its final partition.
    fn drain(&mut self) {
        for _ in 0..4 {
            self.sendable_relays(usize::MAX)
                .iter()
                .for_each(|flight| self.deliver_flight(flight, true));
            (0..PARTITIONS).for_each(|at| self.trim_outboxes(at));
        }
    }

    fn settings(&self, at: u32, name: &str) -> Option<Settings> {
        let store = self.cluster.store(at);
        let queue = read::queue(store, &partition_namespace(at), name).ok()?;
        let subs = read::subs(store, &partition_namespace(at), name).ok()?;
        let forwards = subs[0].forward.exhausted == DEAD;
        let spare = subs.get(1).map(|sub| sub.paused);
        Some(Settings {
            partitions: queue.partitions,
            max_length: queue.queue.max_length,
            forwards,
            spare,
        })
    }

    /// Creates every queue and removes all length limits. Every relayed message must then arrive,
    /// and all partitions must agree.
    fn drain_and_check(&mut self) {
        for name in NAMES {
            self.step(Step::Partition(name, 0));
            self.step(Step::Change(name, Change::Limit(0)));
        }
        self.step(Step::Drain);
        assert_eq!(self.cluster.in_transit(), 0);
        for (at, name) in (1..PARTITIONS).flat_map(|at| NAMES.map(|name| (at, name))) {
            assert_eq!(
                self.settings(at, name),
                self.settings(0, name).filter(|first| at < first.partitions)
            );
        }
        let late = self
            .flights
            .iter()
            .filter(|flight| flight.outbox.cargo != Cargo::Unplaced);
        let before = self.cluster.0.each_ref().map(|world| world.store.clone());
        for Flight { target, relay, .. } in late {
            self.cluster.deliver(*target, relay);
        }
        assert!(
            self.cluster.0.iter().map(|world| &world.store).eq(&before),
            "a late relay changed something"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn partitions_match_the_model(
        counts in [partition_count_strategy(), partition_count_strategy(), partition_count_strategy()],
        steps in collection::vec(step(), 0..80),
    ) {
        let mut run = Run::new();
        NAMES.into_iter().zip(counts).for_each(|(name, count)| run.step(Step::Partition(name, count)));
        run.step(Step::Change("a", Change::Rule));
        if steps.len() % 4 > 0 {
            run.step(Step::Drain);
        }
        steps.into_iter().for_each(|step| run.step(step));
        run.drain_and_check();
    }
}
