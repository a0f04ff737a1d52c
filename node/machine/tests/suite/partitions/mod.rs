//! Tests of partitioned queues. Each shard is a state machine of its own, and the tests relay
//! between them.

pub mod cut;
mod exchanges;
mod forwarding;
pub mod joins;
pub mod largest;
mod passing;
mod random;
mod relays;
mod restored;
mod rules;
pub mod workflows;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    Attach, Cargo, CreateQueue, Definition, ExchangeRoute, Op, Parcel, PartitionQueue, Publish,
    PublishTo, PutNamespace, Quotas, Relay, SubDefinition, Transact, TrimRelayed,
};
use quorate_machine::message::{Message, attributes};
use quorate_machine::read::{self, Outbound, Waiting};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::tables::Table;
use quorate_model::naive::Naive;
use quorate_terms::partitions::bind;
use quorate_terms::routing::EXCHANGES;

use crate::common::{World, holder};

/// The shard of each partition of the namespace `default`. Partitions 0 and 2 share a shard.
const SHARDS: [usize; 4] = [0, 1, 0, 2];
const PARTITIONS: u32 = SHARDS.len() as u32;

struct Cluster([World; 3]);

impl Cluster {
    fn new() -> Self {
        Self::of(World::new)
    }

    /// A cluster whose shards are each compared with the reference model.
    fn modelled() -> Self {
        Self::of(|| World {
            naive: Some(Naive::default()),
            ..World::new()
        })
    }

    fn of(world: impl Fn() -> World) -> Self {
        let mut cluster = Self([world(), world(), world()]);
        (1..PARTITIONS).for_each(|at| drop(cluster.ok(at, add_partition(at))));
        cluster
    }

    /// Creates a cluster, applies `ops` in partition 0, and relays the results to the other
    /// partitions.
    fn with(ops: impl IntoIterator<Item = Op>) -> Self {
        Self::new().with_definitions(ops)
    }

    fn with_definitions(mut self, ops: impl IntoIterator<Item = Op>) -> Self {
        ops.into_iter().for_each(|op| self.define(op));
        self
    }

    fn world(&mut self, at: u32) -> &mut World {
        &mut self.0[SHARDS[at as usize]]
    }

    fn store(&self, at: u32) -> &MemoryStore {
        &self.0[SHARDS[at as usize]].store
    }

    fn run(&mut self, at: u32, op: impl Into<Op>) -> Outcome {
        self.world(at).run(op.into())
    }

    #[track_caller]
    fn ok(&mut self, at: u32, op: impl Into<Op>) -> Reply {
        self.run(at, op).expect("it is accepted")
    }

    #[track_caller]
    fn define(&mut self, op: impl Into<Op>) {
        self.ok(0, op);
        self.drain();
    }

    fn has_rows(&self, at: u32, tables: &[Table]) -> bool {
        self.store(at)
            .rows()
            .any(|(key, _)| tables.iter().any(|table| *table as u8 == key[0]))
    }

    fn outboxes(&self, at: u32) -> Vec<Outbound> {
        read::outboxes(self.store(at), Some(&partition_namespace(at)))
            .expect("the partition exists")
    }

    fn waiting_parcels(&self, outbox: &Outbound) -> Vec<Waiting> {
        read::waiting(self.store(outbox.source), &outbox.key).expect("memory works")
    }

    /// The relay command that carries everything in `outbox` to the partition `target`.
    fn relay(&self, outbox: &Outbound, target: u32) -> Relay {
        let some = self
            .waiting_parcels(outbox)
            .into_iter()
            .filter(|one| one.targets.contains(&target));
        let numbers: Vec<u64> = some.map(|one| one.numbers.start).collect();
        read::relay(self.store(outbox.source), outbox, target, &numbers).expect("memory works")
    }

    /// The relay command for the first outbox from partition `source` to `target` that holds this
    /// kind of item.
    #[track_caller]
    fn relay_of(&self, source: u32, target: u32, cargo: Cargo) -> Relay {
        let is_it = |one: &Outbound| {
            one.cargo == cargo && (cargo == Cargo::Definitions || one.target == target)
        };
        self.relay(
            &self
                .outboxes(source)
                .into_iter()
                .find(is_it)
                .expect("the outbox exists"),
            target,
        )
    }

    /// Applies a relay command. Returns the sequence number below which the target has accepted
    /// everything, and the refusal that blocked the rest.
    fn deliver(&mut self, target: u32, relay: &Relay) -> (u64, Option<Refusal>) {
        match self.run(target, relay.clone()) {
            Ok(Reply::Relayed { next, blocked, .. }) => (next, blocked.map(|why| *why)),
            Ok(Reply::Overtaken { next, numbers }) if numbers.is_empty() => (next, None),
            // Like a real source partition, drop the batches that were accepted out of order, and
            // send the rest.
            Ok(Reply::Overtaken { numbers, .. }) => {
                let mut rest = relay.clone();
                rest.overtakes = false;
                rest.overtaken = numbers[numbers.len() - 1];
                rest.parcels.retain(|it| !numbers.contains(&it.number));
                self.ok(relay.source, TrimRelayed { numbers });
                self.deliver(target, &rest)
            }
            Ok(other) => panic!("{other:?}"),
            Err(refusal) => (0, Some(refusal)),
        }
    }

    /// Relays between partitions and removes delivered items from their outboxes, until nothing
    /// more arrives.
    fn drain(&mut self) {
        let mut has_trimmed = false;
        for outbox in (0..PARTITIONS)
            .flat_map(|at| self.outboxes(at))
            .collect::<Vec<_>>()
        {
            let mut arrived = self.waiting_parcels(&outbox);
            for target in 0..PARTITIONS {
                let relay = self.relay(&outbox, target);
                let next = if relay.parcels.is_empty() {
                    0
                } else {
                    self.deliver(target, &relay).0
                };
                arrived.retain(|one| !one.targets.contains(&target) || one.numbers.end <= next);
            }
            has_trimmed |= !arrived.is_empty();
            self.ok(
                outbox.source,
                TrimRelayed {
                    numbers: arrived.iter().map(|one| one.numbers.start).collect(),
                },
            );
        }
        if has_trimmed {
            self.drain();
        }
    }

    fn in_transit(&self) -> u64 {
        (0..PARTITIONS)
            .flat_map(|at| self.outboxes(at))
            .map(|outbox| outbox.messages)
            .sum()
    }

    /// The messages of the default subscription in one partition.
    #[track_caller]
    fn messages(&self, at: u32, queue: &str) -> Vec<Message> {
        let (found, _) = read::peek(
            self.store(at),
            &partition_namespace(at),
            queue,
            "",
            0,
            1000,
            None,
        )
        .expect("it exists");
        found
            .into_iter()
            .map(|one| Message::decode(one.message).expect("a message"))
            .collect()
    }

    #[track_caller]
    fn bodies(&self, at: u32, queue: &str) -> String {
        self.messages(at, queue)
            .into_iter()
            .flat_map(|message| message.body)
            .map(char::from)
            .collect()
    }
}

fn partition_namespace(at: u32) -> String {
    bind("default", at)
}

pub fn add_partition(at: u32) -> Op {
    PutNamespace {
        name: partition_namespace(at),
        revision: 0,
        quotas: Some(Quotas::default()),
    }
    .into()
}

fn plain(name: &str) -> CreateQueue {
    CreateQueue {
        name: name.into(),
        ..CreateQueue::default()
    }
}

fn partitioned(create: CreateQueue, partitions: u32) -> Op {
    PartitionQueue {
        create,
        partitions,
        ..PartitionQueue::default()
    }
    .into()
}

fn raise_partition_count(name: &str, partitions: u32) -> PartitionQueue {
    PartitionQueue {
        create: plain(name),
        partitions,
        raises: true,
        remaps_keys: true,
        ..PartitionQueue::default()
    }
}

/// One message for each character, all for one partition.
fn messages_for(partition: u32, bodies: &str) -> Vec<Message> {
    let partition = Some(partition);
    bodies
        .bytes()
        .map(|body| Message {
            body: vec![body].into(),
            partition,
            ..Message::default()
        })
        .collect()
}

fn batch(queue: &str, messages: &[Message]) -> PublishTo {
    let attributes = messages
        .iter()
        .fold(0, |all, message| all | attributes(message));
    let (lengths, messages) = Publish::pack(
        &messages
            .iter()
            .map(Message::encode_to_vec)
            .collect::<Vec<_>>(),
    );
    PublishTo {
        queue: queue.into(),
        lengths,
        messages,
        attributes,
    }
}

fn publish(namespace: &str, queue: &str, messages: &[Message]) -> Publish {
    let PublishTo {
        queue,
        lengths,
        messages,
        attributes,
    } = batch(queue, messages);
    Publish {
        namespace: namespace.into(),
        queue,
        lengths,
        messages,
        attributes,
        ..Publish::default()
    }
}

fn transact(namespace: &str, queue: &str, messages: &[Message]) -> Transact {
    Transact {
        namespace: namespace.into(),
        publish: vec![batch(queue, messages)],
        ..Transact::default()
    }
}

fn attach(namespace: &str, queue: &str, credit: u32) -> Attach {
    Attach {
        namespace: namespace.into(),
        queue: queue.into(),
        session: holder(9),
        credit,
        ..Attach::default()
    }
}

/// Sample commands for the golden files and the mutation tests. They need a queue `jobs` and
/// partition 1, and leave a row in each table that partitions use.
pub fn sample_ops() -> Vec<Op> {
    let parcel = |number,
                  PublishTo {
                      lengths,
                      messages,
                      attributes,
                      ..
                  }| Parcel {
        number,
        lengths,
        messages,
        attributes,
        ..Parcel::default()
    };
    let relay = |(source, target), cargo: Cargo, queue: &str, parcel| {
        let namespace = partition_namespace(target);
        let queue = queue.into();
        Op::from(Relay {
            namespace,
            source,
            cargo: cargo.into(),
            queue,
            parcels: vec![parcel],
            ..Relay::default()
        })
    };
    let subs = vec![SubDefinition {
        name: "default".into(),
        is_paused: true,
        ..SubDefinition::default()
    }];
    let definition = Definition {
        name: "parts".into(),
        partitions: 2,
        key_partitions: 2,
        subs,
        origin: 7,
        ..Definition::default()
    };
    let messages = Bytes::from(definition.encode_to_vec());
    let definition = Parcel {
        number: 1,
        lengths: vec![messages.len() as u32],
        messages,
        ..Parcel::default()
    };
    let passed = Parcel {
        is_forwarded: true,
        is_routed: true,
        ..parcel(5, batch("", &messages_for(0, "c")))
    };
    vec![
        partitioned(plain("parts"), 2),
        relay((0, 1), Cargo::Definitions, "", definition),
        publish(
            "",
            "parts",
            &[messages_for(1, "ab"), messages_for(0, "z")].concat(),
        )
        .into(),
        relay(
            (0, 1),
            Cargo::Placed,
            "parts",
            Parcel {
                origin: 7,
                ..parcel(2, batch("", &messages_for(1, "ab")))
            },
        ),
        relay((1, 0), Cargo::Unplaced, "jobs", passed),
        transact(&partition_namespace(1), "jobs", &messages_for(0, "d")).into(),
        Transact {
            exchange_routes: vec![ExchangeRoute {
                queue: "jobs".into(),
                numbers: vec![0],
                id: 1,
            }],
            ..transact(&partition_namespace(1), EXCHANGES, &messages_for(0, "e"))
        }
        .into(),
        // The relay sequence number of the queue definition: 1 normally, or 1,001 after a
        // `BeginEpoch`.
        TrimRelayed {
            numbers: vec![1, 1_001],
        }
        .into(),
    ]
}

#[test]
fn sample_cross_partition_commands_are_accepted_and_store_their_messages() {
    let mut world = World::new();
    for op in [plain("jobs").into(), add_partition(1)]
        .into_iter()
        .chain(sample_ops())
    {
        let reply = world.run(op);
        assert!(
            !matches!(
                reply,
                Err(_)
                    | Ok(Reply::Relayed {
                        blocked: Some(_),
                        ..
                    })
            ),
            "{reply:?}"
        );
    }
    assert_eq!(
        read::stat(&world.store, &partition_namespace(1), "parts", "")
            .map(|stat| stat.length)
            .ok(),
        Some(2)
    );
}
