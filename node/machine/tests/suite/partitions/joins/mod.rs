//! Fan-ins and events, within partition 0 and across partitions.

mod combined;

use std::assert_matches;

use base64::Engine as _;
use bytes::Bytes;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;
use quorate_machine::command::JoinOutcome::{Delivered, Duplicate, Kept, Late, Relayed};
use quorate_machine::command::{
    AvoidPartitions, Cancel, Cargo, Join, JoinKind, JoinOutcome, Op, Parcel, Purge, Put,
    PutNamespace, Quotas, Relay, Reschedule, Transact,
};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Obstacle};
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::tables::Table;
use quorate_terms::joins::{EVENT_HEADER, KEPT_MS, TIMEOUT_HEADER};

use super::{Cluster, batch, messages_for, partition_namespace, partitioned, plain, transact};
use crate::outbox::{delete, set_limit};

const TIMEOUT_MS: u64 = 60_000;

fn message(body: &'static str, partition: u32) -> Message {
    Message {
        body: body.into(),
        partition: Some(partition),
        ..Message::default()
    }
}

fn child(index: u32, of: u32, queue: &str) -> Join {
    let message = message("d", 1).encode_to_vec().into();
    Join {
        key: "fan-in/f".into(),
        index,
        of,
        queue: queue.into(),
        message,
        ..Join::default()
    }
}

fn timeout(of: u32, queue: &str) -> Join {
    let message = message("t", 1).encode_to_vec().into();
    Join {
        kind: JoinKind::Timeout.into(),
        timeout_ms: TIMEOUT_MS,
        message,
        ..child(0, of, queue)
    }
}

/// A wait for the event `name`. The message that is published when the wait ends belongs to
/// `partition`.
pub fn wait(name: &str, queue: &str, partition: u32) -> Join {
    let key = format!("event/{name}");
    let message = Message {
        id: key.clone(),
        ..message("w", partition)
    }
    .encode_to_vec()
    .into();
    let kind = JoinKind::Wait.into();
    Join {
        key,
        kind,
        timeout_ms: TIMEOUT_MS,
        queue: queue.into(),
        message,
        ..Join::default()
    }
}

fn signal(name: &str) -> Join {
    Join {
        key: format!("event/{name}"),
        kind: JoinKind::Signal.into(),
        event: "1".into(),
        ..Join::default()
    }
}

pub fn steps(at: u32, joins: impl IntoIterator<Item = Join>) -> Transact {
    Transact {
        namespace: partition_namespace(at),
        joins: joins.into_iter().collect(),
        ..Transact::default()
    }
}

fn put(at: u32, key: &str, value: String) -> Transact {
    let put = vec![Put {
        key: key.into(),
        value: value.into(),
        ..Put::default()
    }];
    Transact {
        namespace: partition_namespace(at),
        put,
        ..Transact::default()
    }
}

/// Sample commands for what format version 7 adds. They need the queues `jobs` and `parts`, and
/// partition 1.
pub fn sample_ops() -> Vec<Op> {
    let relay = |cargo: Cargo, queue: &str, parcel| {
        let queue = queue.into();
        Relay {
            namespace: partition_namespace(0),
            source: 1,
            cargo: cargo.into(),
            queue,
            parcels: vec![parcel],
            floor: 9,
            ..Relay::default()
        }
    };
    let encoded = Bytes::from(signal("e").encode_to_vec());
    let step = Parcel {
        number: 20,
        lengths: vec![encoded.len() as u32],
        messages: encoded,
        ..Parcel::default()
    };
    let messages = batch("", &messages_for(1, "f"));
    let passed = Parcel {
        number: 21,
        lengths: messages.lengths,
        messages: messages.messages,
        attributes: messages.attributes,
        ..Parcel::default()
    };
    vec![
        steps(
            0,
            [
                timeout(2, "jobs"),
                child(1, 2, "jobs"),
                wait("e", "parts", 1),
                wait("w", "parts", 1),
            ],
        )
        .into(),
        steps(1, [signal("s")]).into(),
        relay(Cargo::Joins, "", step).into(),
        relay(Cargo::Unplaced, "parts", passed).into(),
        AvoidPartitions {
            namespace: "default".into(),
            partitions: vec![1],
        }
        .into(),
    ]
}

/// Generates a change to one of two fan-ins or three events, with a short timeout.
pub fn any_step(queues: &'static [&'static str]) -> impl Strategy<Value = Join> + Clone {
    let of = prop_oneof![9 => Just(2), 1 => Just(3)];
    let place = (
        select(&["", "", "k1", "k2", "k3"][..]),
        option::weighted(0.2, 0..4u32),
    );
    (
        0..8,
        0..3usize,
        0..2u32,
        of,
        select(queues),
        1..400u64,
        place,
    )
        .prop_map(
            |(kind, name, index, of, queue, timeout_ms, (key, partition))| {
                let mut message = Message {
                    key: key.into(),
                    partition,
                    ..Message::default()
                };
                let fan_in = format!("fan-in/{}", name % 2);
                let join = match kind {
                    0..3 => Join {
                        key: fan_in,
                        ..child(index, of, queue)
                    },
                    3 => Join {
                        key: fan_in,
                        timeout_ms,
                        ..timeout(of, queue)
                    },
                    4 | 5 => Join {
                        timeout_ms,
                        ..wait(&name.to_string(), queue, 0)
                    },
                    _ => return signal(&name.to_string()),
                };
                if join.kind() == JoinKind::Wait {
                    message.id.clone_from(&join.key);
                }
                Join {
                    message: message.encode_to_vec().into(),
                    ..join
                }
            },
        )
}

fn cluster_with_queues() -> Cluster {
    Cluster::modelled().with_definitions([plain("jobs").into(), partitioned(plain("parts"), 4)])
}

impl Cluster {
    /// Commits one change to a fan-in or event in partition `at`, and delivers all resulting
    /// traffic between partitions.
    #[track_caller]
    fn commit_join(&mut self, at: u32, join: Join) -> JoinOutcome {
        let Reply::Transacted(done) = self.ok(at, steps(at, [join])) else {
            panic!("a transaction's reply")
        };
        self.drain();
        done.outcomes().next().expect("an outcome")
    }

    fn pass_time(&mut self, ms: u64) {
        self.0.iter_mut().for_each(|world| world.advance(ms).tick());
        self.drain();
    }

    /// The partition, body and join header of each message that can be delivered.
    fn ready_messages(&self, queue: &str) -> Vec<String> {
        let mut found = Vec::new();
        for at in 0..4 {
            let Ok(stat) = read::stat(self.store(at), &partition_namespace(at), queue, "") else {
                continue;
            };
            for message in self
                .messages(at, queue)
                .into_iter()
                .filter(|_| stat.ready > 0)
            {
                let header = message
                    .values(EVENT_HEADER)
                    .chain(message.values(TIMEOUT_HEADER))
                    .next();
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                found.push(format!(
                    "{at} {} {}",
                    text(&message.body),
                    header.map_or_else(|| "-".into(), |it| text(it))
                ));
            }
        }
        found
    }

    fn join_obstacle(&self, queue: &str) -> Option<Obstacle> {
        let (all, _) = read::explain(self.store(0), &partition_namespace(0), queue, "")
            .expect("the queue exists");
        all.into_iter()
            .find(|one| matches!(one, Obstacle::FanIn { .. } | Obstacle::StepRejected { .. }))
    }
}

#[test]
fn fan_in_counts_the_children_of_all_partitions_and_publishes_once() {
    let mut cluster = cluster_with_queues();
    assert_eq!(cluster.commit_join(0, child(0, 3, "parts")), Kept);
    assert_eq!(cluster.commit_join(3, child(2, 3, "parts")), Relayed);
    assert_eq!(cluster.commit_join(0, child(2, 3, "parts")), Duplicate);
    let open = Obstacle::FanIn {
        name: "f".into(),
        done: 2,
        of: 3,
        missing: vec![1],
        until_ms: 0,
    };
    assert_eq!(cluster.join_obstacle("parts"), Some(open));
    assert_eq!(cluster.join_obstacle("jobs"), None);
    for at in [2, 1] {
        cluster.commit_join(at, child(1, 3, "parts"));
    }
    assert_eq!(cluster.ready_messages("parts"), ["1 d -"]);
    assert_eq!(cluster.join_obstacle("parts"), None);
    cluster.pass_time(KEPT_MS);
    assert!((0..4).all(|at| !cluster.has_rows(at, &[Table::Kv])));
}

#[test]
fn incomplete_fan_in_times_out_once_and_later_children_are_late() {
    let mut cluster = cluster_with_queues();
    assert_eq!(cluster.commit_join(0, timeout(3, "parts")), Kept);
    assert_eq!(cluster.commit_join(0, timeout(3, "jobs")), Duplicate);
    cluster.commit_join(3, child(1, 3, "jobs"));
    cluster.pass_time(TIMEOUT_MS - 1);
    assert_eq!(cluster.ready_messages("parts"), [""; 0]);
    cluster.pass_time(1);
    assert_eq!(
        [0, 2].map(|index| cluster.commit_join(0, child(index, 3, "jobs"))),
        [Late, Late]
    );
    assert_eq!(
        cluster.ready_messages("parts"),
        ["1 t 1 of 3 done; missing: 0, 2"]
    );
    assert_eq!(cluster.ready_messages("jobs"), [""; 0]);
}

#[test]
fn fan_in_that_completes_or_is_deleted_does_not_time_out() {
    let deletion = Put {
        key: "fan-in/f".into(),
        delete: true,
        ..Put::default()
    };
    let deletion = Transact {
        put: vec![deletion],
        ..Transact::default()
    };
    for end in [steps(0, [child(0, 1, "parts")]), deletion] {
        let mut cluster = cluster_with_queues();
        cluster.commit_join(1, timeout(1, "jobs"));
        cluster.ok(0, end);
        cluster.pass_time(TIMEOUT_MS);
        assert_eq!(cluster.ready_messages("jobs"), [""; 0]);
    }
}

#[test]
fn signal_reaches_its_waiter_between_any_partitions_in_either_order() {
    for (waits_at, signals_at, target) in [(0, 0, 0), (0, 0, 3), (1, 0, 1), (1, 3, 2), (0, 2, 0)] {
        for is_early in [false, true] {
            let mut cluster = cluster_with_queues();
            let mut both = [
                (waits_at, wait("e", "parts", target)),
                (signals_at, signal("e")),
            ];
            both.rotate_left(usize::from(is_early));
            for ((at, join), local) in both.into_iter().zip([Kept, Delivered]) {
                assert_eq!(
                    cluster.commit_join(at, join),
                    if at == 0 { local } else { Relayed }
                );
            }
            assert_eq!(cluster.commit_join(0, signal("e")), Duplicate);
            cluster.pass_time(2 * TIMEOUT_MS);
            assert_eq!(cluster.ready_messages("parts"), [format!("{target} w 1")]);
        }
    }
}

#[test]
fn waiter_times_out_in_its_own_partition_and_a_later_signal_is_late() {
    for target in [0, 3] {
        let mut cluster = cluster_with_queues();
        cluster.commit_join(1, wait("e", "parts", target));
        assert_eq!(
            read::stat(cluster.store(0), &partition_namespace(0), "parts", "")
                .expect("it exists")
                .delayed,
            1
        );
        cluster.pass_time(TIMEOUT_MS);
        assert_eq!(
            [0, 0].map(|at| cluster.commit_join(at, signal("e"))),
            [Late, Late]
        );
        cluster.pass_time(TIMEOUT_MS);
        assert_eq!(
            cluster.ready_messages("parts"),
            [format!("{target} w no event")]
        );
    }
}

#[test]
fn timer_for_another_partition_can_be_purged_or_rescheduled() {
    let mut cluster = cluster_with_queues();
    cluster.commit_join(0, wait("purged", "parts", 3));
    cluster.ok(
        0,
        Purge {
            namespace: partition_namespace(0),
            name: "parts".into(),
        },
    );
    cluster.pass_time(0);
    assert_eq!(cluster.commit_join(0, signal("purged")), Late);
    cluster.commit_join(0, wait("moved", "parts", 3));
    let deliver_at_ms = cluster.world(0).clock_ms + 10;
    let id = "event/moved".into();
    cluster.ok(
        0,
        Reschedule {
            namespace: partition_namespace(0),
            queue: "parts".into(),
            id,
            deliver_at_ms,
            position: 0,
        },
    );
    for ms in [10, 2 * TIMEOUT_MS] {
        cluster.pass_time(ms);
        assert_eq!(cluster.ready_messages("parts"), ["3 w no event"]);
    }
}

#[test]
fn relayed_steps_for_a_full_or_missing_queue_wait_and_delay_no_others() {
    for obstruct in [set_limit("jobs", 1), delete("jobs")] {
        let mut cluster = cluster_with_queues();
        cluster.ok(0, transact("", "jobs", &messages_for(0, "x")));
        cluster.ok(0, obstruct);
        let stuck = [
            child(0, 1, "jobs"),
            wait("signalled", "jobs", 0),
            signal("signalled"),
            wait("not", "jobs", 0),
        ];
        cluster.ok(3, steps(3, stuck));
        cluster.commit_join(3, wait("e", "parts", 1));
        cluster.commit_join(3, signal("e"));
        assert_eq!(cluster.ready_messages("parts"), ["1 w 1"]);
        cluster.pass_time(TIMEOUT_MS);
        drop(cluster.run(0, delete("jobs")));
        cluster.define(plain("jobs"));
        assert_eq!(
            cluster.ready_messages("jobs"),
            ["0 d -", "0 w 1", "0 w no event"]
        );
    }
}

#[test]
fn step_that_does_not_fit_is_refused_at_home_and_listed_if_it_was_relayed() {
    let mut cluster = cluster_with_queues();
    cluster.commit_join(0, child(0, 2, "parts"));
    cluster.commit_join(0, wait("e", "parts", 0));
    for join in [child(1, 3, "jobs"), wait("e", "jobs", 0)] {
        let refused = cluster.run(0, steps(0, [join.clone()]));
        assert_matches!(refused, Err(Refusal::Invalid { field: "step", .. }));
        assert!(read::check_join(cluster.store(0), "", &join).is_err());
        assert_eq!(cluster.commit_join(3, join), Relayed);
    }
    assert_matches!(
        cluster.join_obstacle("jobs"),
        Some(Obstacle::StepRejected { steps: 2, .. })
    );
    cluster.commit_join(0, signal("e"));
    cluster.pass_time(TIMEOUT_MS);
    assert_eq!(cluster.ready_messages("parts"), ["0 w 1"]);
    let [surplus] = &cluster.ready_messages("jobs")[..] else {
        panic!("the second waiter times out")
    };
    assert!(surplus.contains("has had a waiter already"), "{surplus}");
}

#[test]
fn only_a_new_name_needs_quota() {
    let mut cluster = cluster_with_queues();
    cluster.commit_join(0, child(0, 2, "jobs"));
    cluster.commit_join(0, wait("e", "jobs", 0));
    let quotas = Some(Quotas {
        keys: 1,
        ..Quotas::default()
    });
    cluster.ok(
        0,
        PutNamespace {
            name: "default".into(),
            revision: 1,
            quotas,
        },
    );
    let refusal = Refusal::QuotaReached {
        what: "keys",
        limit: 1,
    };
    assert_eq!(cluster.run(0, steps(0, [signal("new")])), Err(refusal));
    assert!(read::check_join(cluster.store(0), "", &signal("new")).is_err());
    assert_eq!(
        [child(1, 2, "jobs"), signal("e")].map(|join| cluster.commit_join(0, join)),
        [Delivered, Delivered]
    );
    cluster.commit_join(3, signal("confirmed"));
    assert_eq!(
        cluster.commit_join(0, wait("confirmed", "jobs", 0)),
        Delivered
    );
}

fn waiting_record(queue: &str, message: &Message, due_ms: u64) -> String {
    let message = base64::engine::general_purpose::STANDARD.encode(message.encode_to_vec());
    format!(r#"{{"queue":"{queue}","message":"{message}","due_ms":{due_ms}}}"#)
}

#[test]
fn records_that_an_older_client_left_in_another_partition_are_finished_there() {
    for from in [0, 1, 3] {
        let mut cluster = cluster_with_queues();
        let timer = Message {
            id: "event/e".into(),
            delay_ms: TIMEOUT_MS,
            ..message("w", 3)
        };
        cluster.ok(
            3,
            transact(
                &partition_namespace(3),
                "parts",
                std::slice::from_ref(&timer),
            ),
        );
        cluster.ok(
            3,
            put(
                3,
                "event/e",
                format!(r#"{{"waiting":{}}}"#, waiting_record("parts", &timer, 0)),
            ),
        );
        cluster.ok(
            3,
            put(
                3,
                "fan-in/f",
                r#"{"fan_in":{"of":2,"remaining":1,"done":"AQ=="}}"#.into(),
            ),
        );
        for join in [signal("e"), child(1, 2, "jobs")] {
            assert_eq!(
                read::join_home(cluster.store(3), "", &join.key).ok(),
                Some(Some(3))
            );
            let home = if from == 3 { 0 } else { 3 };
            cluster.commit_join(from, Join { home, ..join });
        }
        assert_eq!(
            [
                cluster.ready_messages("parts"),
                cluster.ready_messages("jobs")
            ]
            .concat(),
            ["3 w 1", "0 d -"]
        );
    }
}

#[test]
fn record_that_a_client_wrote_publishes_nothing_of_its_own() {
    let mut cluster = cluster_with_queues();
    let forged = waiting_record("jobs", &message("x", 0), 1);
    cluster.ok(0, put(0, "event/a", format!(r#"{{"waiting":{forged}}}"#)));
    cluster.ok(
        0,
        put(
            0,
            "event/b",
            format!(r#"{{"waiting_without_timer":{forged}}}"#),
        ),
    );
    cluster.pass_time(TIMEOUT_MS);
    assert_eq!(cluster.commit_join(0, signal("a")), Late);
    assert!(cluster.run(0, steps(0, [signal("b")])).is_err());
    assert_eq!(cluster.ready_messages("jobs"), [""; 0]);
}

fn deletion(at: u32, key: &str) -> Transact {
    Transact {
        put: vec![Put {
            key: key.into(),
            delete: true,
            ..Put::default()
        }],
        ..steps(at, [])
    }
}

/// A transaction that deletes the fan-in or event named by `join`, or cancels the wait for it if
/// `cancels` is set.
pub fn removal(at: u32, join: &Join, cancels: bool) -> Transact {
    let cancel = Cancel {
        queue: join.queue.clone(),
        id: join.key.clone(),
        if_delayed: true,
        ..Cancel::default()
    };
    match cancels && join.kind() == JoinKind::Wait {
        true => Transact {
            cancel: vec![cancel],
            ..steps(at, [])
        },
        false => deletion(at, &join.key),
    }
}
