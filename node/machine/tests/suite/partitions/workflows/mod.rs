//! Tests of workflow runs (guarantee P16). The reference model checks every Raft entry.

mod bounded;
mod overtaking;
mod random;
mod rules;
mod steps;

use bytes::Bytes;
use quorate_machine::command::{
    Address, AddressKind, Attach, CreateQueue, Entry, EntryKind, Op, QueueSettings, Record, Then,
    Transact,
};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Peeked, RunDetails, State};
use quorate_machine::reply::{Outcome, Reply};
use quorate_terms::workflows::RunState;

use super::{Cluster, attach, batch, partition_namespace, plain, publish};

const FLOW: &str = "flow";

fn workflow(name: &str) -> CreateQueue {
    CreateQueue {
        queue: QueueSettings {
            workflow: Some(true),
            ..QueueSettings::default()
        },
        ..plain(name)
    }
}

fn attach_worker(at: u32, name: &str, credit: u32) -> Attach {
    Attach {
        executes_runs: true,
        session: format!("{name:16}").into(),
        ..attach(&partition_namespace(at), name, credit)
    }
}

fn input(id: &str, key: &str) -> Message {
    Message {
        id: id.into(),
        key: key.to_owned().into(),
        body: format!("input of {id}").into(),
        ..Message::default()
    }
}

fn entry(kind: EntryKind, name: &str) -> Entry {
    Entry {
        name: name.into(),
        ..Entry::of(kind)
    }
}

fn address(kind: AddressKind, run: &str) -> Address {
    Address {
        kind: kind.into(),
        run: run.into(),
        name: "paid".into(),
        ..Address::default()
    }
}

/// Adds to a transaction a message that is addressed to a workflow run.
fn with_message(
    mut transact: Transact,
    queue: &str,
    message: Message,
    address: Address,
) -> Transact {
    let nth = transact.publish.len() as u32;
    transact.addresses.push(Address { nth, ..address });
    transact.publish.push(batch(queue, &[message]));
    transact
}

/// Adds a workflow step that a consumer of `queue` executes.
fn with_step(transact: Transact, queue: &str, message: Message) -> Transact {
    let address = Address {
        name: format!("{queue}#1"),
        id: message.id.clone(),
        ..Address::default()
    };
    with_message(transact, queue, message, address)
}

fn in_partition(at: u32) -> Transact {
    Transact {
        namespace: partition_namespace(at),
        ..Transact::default()
    }
}

/// A transaction in the partition `at`, with a message for a run in the partition `home`.
fn send(at: u32, home: u32, address: Address) -> Transact {
    let message = Message {
        partition: Some(home),
        body: Bytes::from_static(b"true"),
        ..Message::default()
    };
    with_message(in_partition(at), FLOW, message, address)
}

fn record_transaction(at: u32, record: Record) -> Transact {
    Transact {
        record: Some(record.into()),
        ..in_partition(at)
    }
}

impl Cluster {
    /// Creates a cluster with the unpartitioned workflow [`FLOW`] and a worker for it.
    fn with_workflow(create: CreateQueue) -> Self {
        Self::modelled().with_definitions([create.into(), attach_worker(0, FLOW, 10).into()])
    }

    #[track_caller]
    fn start_run(&mut self, id: &str, key: &str) -> bool {
        match self.ok(0, publish("", FLOW, &[input(id, key)])) {
            Reply::Published { positions } => !positions[0].duplicate,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn details(&self, at: u32, name: &str, id: &str) -> RunDetails {
        read::run(self.store(at), &partition_namespace(at), name, id, 0, 1000)
            .expect("the run exists")
    }

    #[track_caller]
    fn state(&self, id: &str) -> RunState {
        self.details(0, FLOW, id).run.state
    }

    #[track_caller]
    fn journal_kinds(&self, id: &str) -> Vec<EntryKind> {
        let entries = self.details(0, FLOW, id).entries;
        entries.iter().map(|(_, entry)| entry.kind()).collect()
    }

    fn leased(&self, at: u32, queue: &str) -> Vec<Peeked> {
        let namespace = partition_namespace(at);
        let found = read::peek(
            self.store(at),
            &namespace,
            queue,
            "",
            0,
            1000,
            Some(State::Leased),
        );
        found.map(|(leased, _)| leased).unwrap_or_default()
    }

    /// Builds the journal update of a worker that holds the workflow run and has seen its whole
    /// journal.
    #[track_caller]
    fn journal_update_for(&self, at: u32, name: &str, id: &str, then: Then) -> Record {
        let details = self.details(at, name, id);
        let position = details.run.position;
        let lease = self
            .leased(at, name)
            .into_iter()
            .find(|it| it.position == position);
        Record {
            workflow: name.into(),
            position,
            token: lease.expect("the run is leased").token,
            sequence: details.records,
            then: then.into(),
            seen: details.end,
            ..Record::default()
        }
    }

    #[track_caller]
    fn journal_update(&self, id: &str, then: Then) -> Record {
        self.journal_update_for(0, FLOW, id, then)
    }

    #[track_caller]
    fn commit_record(&mut self, id: &str, then: Then) {
        self.ok(0, record_transaction(0, self.journal_update(id, then)));
    }

    fn send(&mut self, kind: AddressKind, id: &str) -> Outcome {
        self.run(0, send(0, 0, address(kind, id)))
    }

    /// Advances the time of every shard, and does what is due.
    fn wait(&mut self, ms: u64) {
        for world in &mut self.0 {
            world.advance(ms).tick();
            while world.is_due() {
                world.tick();
            }
        }
    }
}

/// Sample commands for the golden files and the mutation tests. They need a queue `jobs`, and leave
/// a row in each workflow table. Positions and tokens start at `first`.
pub fn sample_ops(first: u64) -> Vec<Op> {
    let record = |position, then: Then, entries| Record {
        workflow: FLOW.into(),
        position,
        token: position,
        entries,
        then: then.into(),
        seen: 2,
        text: "a step".into(),
        value: Bytes::from_static(b"7"),
        ..Record::default()
    };
    let received = Entry {
        link: 1,
        ..entry(EntryKind::Received, "paid#1")
    };
    let called = entry(EntryKind::Called, "jobs#1");
    let suspend = record_transaction(0, record(first, Then::Suspend, vec![received, called]));
    let signal = Address {
        id: "once".into(),
        ..address(AddressKind::Signal, "a")
    };
    vec![
        workflow(FLOW).into(),
        publish("", FLOW, &[input("a", "anna"), input("b", "bob")]).into(),
        attach_worker(0, FLOW, 2).into(),
        send(0, 0, signal).into(),
        with_step(suspend, "jobs", input("step", "")).into(),
        send(0, 0, address(AddressKind::Cancel, "b")).into(),
        record_transaction(0, record(first + 1, Then::Cancel, Vec::new())).into(),
    ]
}
