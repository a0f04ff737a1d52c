//! Applies random histories of workflow runs, steps and signals to the state machine and the
//! reference model.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::{collection, option};
use quorate_machine::command::{
    Action, Address, AddressKind, Attach, Cancel, CreateQueue, Detach, Entry, EntryKind, Filter,
    Forward, OnExhausted, Op, Outcome, Purge, Record, Relay, Seek, Settings, Then, Transact,
    TrimRelayed, Unpark, UpdateQueue,
};
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::Reply;
use quorate_machine::tables::Table;
use quorate_terms::workflows::implicit_id;

use super::super::{Cluster, PARTITIONS, partition_namespace, partitioned, plain, publish};
use super::steps::ack_with_result;
use super::{
    address, attach_worker, entry, in_partition, input, record_transaction, with_message,
    with_step, workflow,
};
use crate::outbox::delete;

const WORKFLOWS: [&str; 2] = ["flow", "child"];
/// The queues in the histories. `auto` acknowledges automatically, and skips messages with a
/// subject.
const QUEUES: [&str; 4] = ["flow", "child", "bank", "auto"];

/// A signal, cancel or resume for a workflow run, or a workflow step's message.
#[derive(Clone, Debug)]
struct Sent {
    queue: &'static str,
    message: Message,
    address: Address,
}

#[derive(Clone, Debug)]
enum Step {
    Start(u32, &'static str, Message),
    Attach(u32, &'static str, u32),
    Detach(u32, Index, bool),
    Record {
        lease: Index,
        then: Then,
        /// The defect to inject into a journal update. 1 means a stale lease token, 2 a wrong
        /// sequence number, and 3 a wrong `seen` field.
        flaw: u8,
        entries: Vec<Entry>,
        sleep_ms: Option<u64>,
        sent: Vec<Sent>,
    },
    Send(u32, Sent),
    Settle(Index, Outcome, Result<&'static str, &'static str>),
    Operate(u32, &'static str, Operation),
    Wait(u64),
    /// Relays signals, cancels and resumes ahead of the other waiting messages. If the flag is
    /// false, the source partition never gets the response.
    Overtake(bool),
    Drain,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Unpark(Action),
    Cancel(&'static str),
    Purge,
    Seek,
    Keep(u64),
    /// Deletes the queue, and creates it again as a workflow or a plain queue.
    Replace(bool),
}

fn id() -> impl Strategy<Value = &'static str> + Clone {
    select(&["a", "b", "c", "d", "e"][..])
}

fn message() -> impl Strategy<Value = Message> + Clone {
    let key = select(&["", "", "anna", "bob"][..]);
    (option::weighted(0.95, id()), key, 0..12).prop_map(|(id, key, variant)| Message {
        ttl_ms: if variant == 0 { 300 } else { 0 },
        subject: if variant == 1 { "other" } else { "" }.into(),
        partition: (variant > 5).then_some(0),
        ..input(id.unwrap_or_default(), key)
    })
}

fn sent(kinds: &'static [AddressKind]) -> impl Strategy<Value = Sent> + Clone {
    (
        select(kinds),
        select(&QUEUES[..]),
        message(),
        id(),
        0..20usize,
    )
        .prop_map(|(kind, queue, message, run, variant)| {
            let is_step = kind == AddressKind::Step;
            Sent {
                queue: if is_step || variant == 0 {
                    queue
                } else {
                    WORKFLOWS[variant / 15]
                },
                address: Address {
                    id: if is_step || variant % 3 == 0 {
                        message.id.clone()
                    } else {
                        String::new()
                    },
                    subscription: if variant == 1 { "absent" } else { "" }.into(),
                    ..address(kind, run)
                },
                message: if is_step {
                    message
                } else {
                    Message {
                        id: run.into(),
                        ..message
                    }
                },
            }
        })
}

fn record() -> impl Strategy<Value = Step> {
    use AddressKind::{CancelChild, Signal};
    use Then::{Complete, Continue, Fail, Park, Restart, Suspend};
    let then = select(
        &[
            Continue,
            Continue,
            Suspend,
            Suspend,
            Suspend,
            Park,
            Restart,
            Complete,
            Fail,
            Then::Cancel,
            Then::Retry,
        ][..],
    );
    let one = prop_oneof![
        4 => Just(entry(EntryKind::StepDone, "step#1")),
        1 => (1..4u64).prop_map(|link| Entry { link, ..entry(EntryKind::Received, "paid#1") }),
    ];
    let sent = collection::vec(
        sent(&[
            AddressKind::Step,
            AddressKind::Step,
            AddressKind::Step,
            CancelChild,
            Signal,
        ]),
        0..3,
    );
    (
        any::<Index>(),
        then,
        0..16u8,
        collection::vec(one, 0..3),
        option::of(0..900u64),
        sent,
    )
        .prop_map(
            |(lease, then, flaw, entries, sleep_ms, sent)| Step::Record {
                lease,
                then,
                flaw,
                entries,
                sleep_ms,
                sent,
            },
        )
}

fn step() -> impl Strategy<Value = Step> {
    use AddressKind::{ForceCancel, Resume, Signal};
    let at = || select(&[0, 0, 0, 1, 2, 3][..]);
    let queue = || select(&QUEUES[..]);
    let outcome = select(
        &[
            Outcome::Ack,
            Outcome::Ack,
            Outcome::Retry,
            Outcome::Park,
            Outcome::Release,
        ][..],
    );
    let operation = prop_oneof![
        3 => select(&[Action::Redrive, Action::Discard][..]).prop_map(Operation::Unpark),
        2 => id().prop_map(Operation::Cancel),
        2 => select(&[Operation::Purge, Operation::Seek][..]),
        1 => select(&[0, 1000, 3000][..]).prop_map(Operation::Keep),
        1 => prop::bool::weighted(0.7).prop_map(Operation::Replace),
    ];
    let kinds = &[
        Signal,
        Signal,
        Signal,
        Signal,
        AddressKind::Cancel,
        ForceCancel,
        Resume,
    ];
    prop_oneof![
        6 => (at(), select(&WORKFLOWS[..]), message()).prop_map(|(at, name, input)| Step::Start(at, name, input)),
        2 => (at(), queue(), 0..4u32).prop_map(|(at, queue, credit)| Step::Attach(at, queue, credit)),
        1 => (at(), any::<Index>(), any::<bool>()).prop_map(|(at, index, died)| Step::Detach(at, index, died)),
        12 => record(),
        8 => (at(), sent(kinds)).prop_map(|(at, sent)| Step::Send(at, sent)),
        5 => (any::<Index>(), outcome, select(&[Ok("7"), Err("no")][..]))
            .prop_map(|(lease, outcome, report)| Step::Settle(lease, outcome, report)),
        3 => (at(), queue(), operation).prop_map(|(at, queue, operation)| Step::Operate(at, queue, operation)),
        3 => select(&[0, 100, 400, 1100][..]).prop_map(Step::Wait),
        4 => any::<bool>().prop_map(Step::Overtake),
        4 => Just(Step::Drain),
    ]
}

fn create(name: &str, is_workflow: bool, partitions: u32) -> Op {
    let mut create = if is_workflow {
        workflow(name)
    } else {
        plain(name)
    };
    create.settings = Settings {
        lease_ms: 2000,
        max_attempts: 2,
        auto_ack: name == "auto" && !is_workflow,
        on_exhausted: if is_workflow {
            0
        } else {
            OnExhausted::Discard.into()
        },
        ..Settings::default()
    };
    if is_workflow {
        create.queue.keep_runs_ms = Some(2000);
        create.queue.journal_entries = Some(10);
    }
    let create = CreateQueue {
        forward: Forward {
            dropped: if name == "flow" { "unread" } else { "" }.into(),
            ..Forward::default()
        },
        filter: create
            .settings
            .auto_ack
            .then(|| Filter {
                subject: "*.*".into(),
                ..Filter::default()
            })
            .filter(|_| partitions > 0),
        ..create
    };
    if partitions == 0 {
        create.into()
    } else {
        partitioned(create, partitions)
    }
}

fn attach(cluster: &mut Cluster, at: u32, queue: &str, credit: u32) {
    for executes_runs in [false, true] {
        let _ = cluster.run(
            at,
            Attach {
                executes_runs,
                ..attach_worker(at, queue, credit)
            },
        );
    }
}

/// One of the leases of these queues, in any partition.
fn pick_lease(
    cluster: &Cluster,
    queues: &[&'static str],
    index: Index,
) -> Option<(u32, &'static str, read::Peeked)> {
    let mut all = Vec::new();
    for at in 0..PARTITIONS {
        for queue in queues {
            all.extend(
                cluster
                    .leased(at, queue)
                    .into_iter()
                    .map(|lease| (at, *queue, lease)),
            );
        }
    }
    (!all.is_empty()).then(|| index.get(&all).clone())
}

fn with_sent_message(
    transact: Transact,
    Sent {
        queue,
        message,
        address,
    }: Sent,
) -> Transact {
    match address.kind() {
        AddressKind::Step if address.subscription.is_empty() => with_step(transact, queue, message),
        _ => with_message(transact, queue, message, address),
    }
}

fn apply_operation(
    cluster: &mut Cluster,
    at: u32,
    name: &str,
    operation: Operation,
    partitions: u32,
) {
    let namespace = partition_namespace(at);
    let queue = name.to_owned();
    let op: Op = match operation {
        Operation::Unpark(action) => Unpark {
            namespace,
            queue,
            action: action.into(),
            ..Unpark::default()
        }
        .into(),
        Operation::Purge => Purge {
            namespace,
            name: queue,
        }
        .into(),
        Operation::Seek => Seek {
            namespace,
            queue,
            ..Seek::default()
        }
        .into(),
        Operation::Cancel(id) => Transact {
            cancel: vec![Cancel {
                queue,
                id: id.into(),
                in_any_state: true,
                ..Cancel::default()
            }],
            ..in_partition(at)
        }
        .into(),
        Operation::Keep(keep_ms) => {
            let mut update = UpdateQueue {
                name: queue,
                ..UpdateQueue::default()
            };
            update.queue.keep_runs_ms = Some(keep_ms);
            return drop(cluster.run(0, update));
        }
        Operation::Replace(is_workflow) => {
            cluster.ok(0, delete(name));
            return drop(cluster.ok(0, create(name, is_workflow, partitions)));
        }
    };
    let _ = cluster.run(at, op);
}

fn relay_out_of_order(cluster: &mut Cluster, is_answered: bool) {
    let all = Vec::from_iter((0..PARTITIONS).flat_map(|at| cluster.outboxes(at)));
    for outbox in all.iter().filter(|it| WORKFLOWS.contains(&&*it.queue)) {
        let mut overtaken = 0;
        for _ in 0..2 {
            let relay = Relay {
                overtaken,
                ..cluster.overtaking_relay(outbox)
            };
            if let Ok(Reply::Overtaken { numbers, .. }) = cluster.run(outbox.target, relay)
                && is_answered
            {
                overtaken = numbers.last().copied().unwrap_or(overtaken);
                cluster.ok(outbox.source, TrimRelayed { numbers });
            }
        }
    }
}

fn apply_step(cluster: &mut Cluster, step: Step, partitions: u32) -> Option<()> {
    let (at, op): (u32, Op) = match step {
        Step::Start(at, name, input) => {
            (at, publish(&partition_namespace(at), name, &[input]).into())
        }
        Step::Send(at, sent) => (at, with_sent_message(in_partition(at), sent).into()),
        Step::Record {
            lease,
            then,
            flaw,
            entries,
            sleep_ms,
            sent,
        } => {
            let (at, name, lease) = pick_lease(cluster, &WORKFLOWS, lease)?;
            let Message { id, .. } = prost::Message::decode(lease.message).ok()?;
            let id = if id.is_empty() {
                implicit_id(at, lease.position)
            } else {
                id
            };
            let details =
                read::run(cluster.store(at), &partition_namespace(at), name, &id, 0, 0).ok()?;
            let record = Record {
                workflow: name.into(),
                position: lease.position,
                token: lease.token - u64::from(flaw == 1),
                sequence: details.records + u64::from(flaw == 2),
                seen: details.end - u64::from(flaw == 3),
                entries,
                then: then.into(),
                until_ms: sleep_ms.map_or(0, |ms| details.now_ms + ms),
                text: "why".into(),
                value: "1".into(),
            };
            (
                at,
                sent.into_iter()
                    .fold(record_transaction(at, record), with_sent_message)
                    .into(),
            )
        }
        Step::Settle(lease, outcome, report) => {
            let queues = if outcome == Outcome::Ack {
                &QUEUES[1..]
            } else {
                &QUEUES[..]
            };
            let (at, queue, lease) = pick_lease(cluster, queues, lease)?;
            let mut settle = ack_with_result(at, queue, lease.position, lease.token, report);
            if outcome != Outcome::Ack {
                settle.settle[0].range.set_outcome(outcome);
                settle.settle[0].range.reason = 1;
                settle.reasons = vec!["it broke".into()];
                settle.reports.clear();
                settle.failures.clear();
            }
            (at, settle.into())
        }
        Step::Detach(at, index, died) => {
            let all = read::consumers(cluster.store(at))
                .ok()
                .filter(|all| !all.is_empty())?;
            let one = index.get(&all);
            (
                at,
                Detach {
                    consumer: one.consumer,
                    generation: one.generation,
                    died,
                }
                .into(),
            )
        }
        Step::Attach(at, queue, credit) => {
            attach(cluster, at, queue, credit);
            return None;
        }
        Step::Operate(at, queue, operation) => {
            apply_operation(cluster, at, queue, operation, partitions);
            return None;
        }
        Step::Wait(ms) => {
            cluster.wait(ms);
            return None;
        }
        Step::Overtake(is_answered) => {
            relay_out_of_order(cluster, is_answered);
            return None;
        }
        Step::Drain => {
            cluster.drain();
            return None;
        }
    };
    cluster.run(at, op).ok().map(drop)
}

fn run_history(partitions: [u32; 4], steps: Vec<Step>) {
    let mut cluster = Cluster::modelled().with_definitions([plain("unread").into()]);
    for (name, partitions) in QUEUES.into_iter().zip(partitions) {
        cluster.define(create(name, WORKFLOWS.contains(&name), partitions));
        (0..partitions.max(1)).for_each(|at| attach(&mut cluster, at, name, 2));
    }
    for step in steps {
        apply_step(&mut cluster, step, partitions[0]);
        for world in &cluster.0 {
            let (applied, naive) = world
                .last
                .as_ref()
                .zip(world.naive.as_ref())
                .expect("it is modelled");
            quorate_model::compare::deadline(applied, naive).expect("the same tick is due");
        }
    }
    QUEUES
        .into_iter()
        .for_each(|name| cluster.define(delete(name)));
    cluster.wait(0);
    for at in 0..PARTITIONS {
        assert!(!cluster.has_rows(
            at,
            &[
                Table::Journal,
                Table::JournalEntry,
                Table::ReturnAddress,
                Table::Garbage
            ]
        ));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn workflows_match_the_model(
        partitions in prop::array::uniform4(select(&[0, 0, 2, 4][..])),
        steps in collection::vec(step(), 0..100),
    ) {
        run_history(partitions, steps);
    }
}
