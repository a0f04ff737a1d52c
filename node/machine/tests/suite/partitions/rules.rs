//! Tests what a partitioned queue refuses: settings that cannot be enforced across partitions,
//! requests that would see only one partition, and writes that would give a KV key different values
//! in two partitions.

use std::assert_matches;

use quorate_machine::command::{
    Action, Attach, Cancel, Condition, CreateQueue, CreateSub, DeadLetter, DeclareQueue,
    DeleteQueue, DeleteSub, IDEMPOTENCY_PREFIX, LeaseRange, Op, Order, Outcome, PartitionQueue,
    Pause, Purge, Put, QueueOptions, ReadyLimit, RemoveQueue, RenewQueue, Require,
    RequireLengthBelow, RequireTail, RequireVersion, Reschedule, Role, Seek, SetSubOptions,
    Settings, SettleLease, Start, StartKind, SubOptions, TakeParked, Transact, Unpark, UpdateQueue,
    UpdateSub,
};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::{Refusal, Reply};

use super::{
    Cluster, attach, messages_for, partition_namespace, partitioned, plain, publish,
    raise_partition_count,
};
use crate::common::{Delivery, range};
use crate::outbox::delete;

const FIRST: Delivery = Delivery {
    consumer: 1,
    position: 1,
    token: 1,
    attempt: 1,
};

fn jobs() -> String {
    "jobs".into()
}

fn with_jobs(partitions: u32) -> Cluster {
    Cluster::with([partitioned(plain("jobs"), partitions)])
}

impl Cluster {
    /// Applies a command that has to be refused without changing a row.
    #[track_caller]
    fn expect_refusal(&mut self, at: u32, op: impl Into<Op>) -> Refusal {
        let op = op.into();
        let before = self.store(at).clone();
        let Err(refusal) = self.run(at, op.clone()) else {
            panic!("{op:?} was accepted")
        };
        assert!(*self.store(at) == before, "{op:?} changed something");
        refusal
    }

    #[track_caller]
    pub(super) fn assert_invalid(&mut self, at: u32, op: impl Into<Op>, expected: &str) {
        let refusal = self.expect_refusal(at, op);
        assert_matches!(refusal, Refusal::Invalid { field, .. } if field == expected,
            "{expected}: {refusal:?}");
    }
}

fn total_order_settings() -> Settings {
    Settings {
        order: Order::Total.into(),
        ..Settings::default()
    }
}

fn create_sub(name: &str) -> CreateSub {
    CreateSub {
        queue: jobs(),
        name: name.into(),
        ..CreateSub::default()
    }
}

fn ops_setting_limits() -> [Op; 2] {
    let none = SubOptions::default;
    [
        SubOptions { rate: 5, ..none() },
        SubOptions {
            max_concurrency: 5,
            ..none()
        },
    ]
    .map(|options| {
        SetSubOptions {
            queue: jobs(),
            options,
            ..SetSubOptions::default()
        }
        .into()
    })
}

fn unsupported_queue_options() -> [QueueOptions; 5] {
    let none = QueueOptions::default;
    let dead_letter = Some(DeadLetter {
        exchange: "amq.fanout".into(),
        routing_key: None,
    });
    [
        QueueOptions {
            auto_delete: true,
            ..none()
        },
        QueueOptions {
            expires_ms: 60_000,
            ..none()
        },
        QueueOptions {
            ready_limit: Some(ReadyLimit {
                zero_length: true,
                zero_bytes: false,
            }),
            ..none()
        },
        QueueOptions {
            dead_letter,
            ..none()
        },
        QueueOptions {
            single_active: true,
            ..none()
        },
    ]
}

fn exclusive_attach(namespace: &str) -> Attach {
    Attach {
        role: Role::Exclusive.into(),
        ..attach(namespace, "jobs", 1)
    }
}

#[test]
fn settings_that_cannot_be_enforced_across_partitions_are_rejected() {
    let cluster = &mut with_jobs(2);
    cluster.assert_invalid(
        0,
        partitioned(
            CreateQueue {
                settings: total_order_settings(),
                ..plain("new")
            },
            2,
        ),
        "order",
    );
    cluster.assert_invalid(
        0,
        CreateSub {
            settings: total_order_settings(),
            ..create_sub("new")
        },
        "order",
    );
    cluster.assert_invalid(
        0,
        UpdateSub {
            queue: jobs(),
            settings: total_order_settings(),
            ..UpdateSub::default()
        },
        "order",
    );
    ops_setting_limits()
        .into_iter()
        .for_each(|op| cluster.assert_invalid(0, op, "limits"));
    // Skip the `single_active` option, because redeclaring a queue never changes it.
    for options in unsupported_queue_options()
        .into_iter()
        .filter(|options| !options.single_active)
    {
        cluster.assert_invalid(
            0,
            DeclareQueue {
                create: plain("jobs"),
                options,
                replace: true,
            },
            "options",
        );
    }
    let start = Start {
        kind: StartKind::Position.into(),
        at: 1,
    };
    cluster.assert_invalid(
        0,
        CreateSub {
            start,
            ..create_sub("new")
        },
        "start",
    );
    for (if_empty, if_unused) in [(true, false), (false, true)] {
        cluster.assert_invalid(
            0,
            RemoveQueue {
                namespace: String::new(),
                name: jobs(),
                if_empty,
                if_unused,
            },
            "queue",
        );
    }
    (0..2).for_each(|at| {
        cluster.assert_invalid(at, exclusive_attach(&partition_namespace(at)), "role")
    });
    for count in [0, 1, 1025] {
        cluster.assert_invalid(0, partitioned(plain("new"), count), "partitions");
    }
    cluster.assert_invalid(0, publish("", "jobs", &messages_for(2, "a")), "partition");
}

#[test]
fn partition_count_cannot_be_increased_for_a_queue_with_incompatible_settings() {
    let declare = |options| {
        vec![
            DeclareQueue {
                create: plain("jobs"),
                options,
                replace: false,
            }
            .into(),
        ]
    };
    let after = |op: Op| vec![plain("jobs").into(), op];
    let mut latest = plain("jobs");
    latest.queue.retain.latest_per_key = true;
    let mut cases: Vec<(Vec<Op>, &str)> = vec![
        (
            after(
                CreateSub {
                    settings: total_order_settings(),
                    ..create_sub("strict")
                }
                .into(),
            ),
            "order",
        ),
        (after(exclusive_attach("").into()), "role"),
        (vec![latest.clone().into()], "partitions"),
        (vec![partitioned(latest, 2)], "partitions"),
        (vec![partitioned(plain("jobs"), 4)], "partitions"),
    ];
    cases.extend(ops_setting_limits().map(|op| (after(op), "limits")));
    cases.extend(unsupported_queue_options().map(|options| (declare(options), "options")));
    for (ops, field) in cases {
        Cluster::with(ops).assert_invalid(0, raise_partition_count("jobs", 3), field);
    }
    with_jobs(2).assert_invalid(
        0,
        PartitionQueue {
            remaps_keys: false,
            ..raise_partition_count("jobs", 3)
        },
        "partitions",
    );
}

#[test]
fn too_few_partitions_error_is_returned_only_for_an_otherwise_valid_request() {
    let cluster = &mut with_jobs(2);
    let lacking = |command| PartitionQueue {
        lacks_partitions: true,
        ..command
    };
    let create = |create| {
        lacking(PartitionQueue {
            create,
            partitions: 9,
            ..PartitionQueue::default()
        })
    };
    assert_eq!(
        cluster.expect_refusal(0, create(plain("new"))),
        Refusal::TooFewPartitions(9)
    );
    assert_eq!(
        cluster.expect_refusal(0, lacking(raise_partition_count("jobs", 9))),
        Refusal::TooFewPartitions(9)
    );
    cluster.assert_invalid(
        0,
        create(CreateQueue {
            settings: total_order_settings(),
            ..plain("new")
        }),
        "order",
    );
    assert_matches!(
        cluster.expect_refusal(0, create(plain("jobs"))),
        Refusal::SettingsDiffer { .. }
    );
    assert_matches!(
        cluster.ok(0, partitioned(plain("jobs"), 2)),
        Reply::QueueCreated { created: false, .. }
    );
}

#[test]
fn queue_and_subscription_changes_addressed_to_one_partition_are_rejected() {
    let cluster = &mut with_jobs(2);
    for at in 0..2 {
        let create = || CreateQueue {
            namespace: partition_namespace(at),
            ..plain("new")
        };
        let namespace = || partition_namespace(at);
        let name = jobs;
        let queue = jobs;
        let ops: [Op; 12] = [
            create().into(),
            partitioned(create(), 2),
            DeclareQueue {
                create: create(),
                ..DeclareQueue::default()
            }
            .into(),
            UpdateQueue {
                namespace: namespace(),
                name: name(),
                ..UpdateQueue::default()
            }
            .into(),
            RenewQueue {
                namespace: namespace(),
                name: name(),
            }
            .into(),
            DeleteQueue {
                namespace: namespace(),
                name: name(),
            }
            .into(),
            RemoveQueue {
                namespace: namespace(),
                name: name(),
                ..RemoveQueue::default()
            }
            .into(),
            CreateSub {
                namespace: namespace(),
                ..create_sub("new")
            }
            .into(),
            UpdateSub {
                namespace: namespace(),
                queue: queue(),
                ..UpdateSub::default()
            }
            .into(),
            DeleteSub {
                namespace: namespace(),
                queue: queue(),
                name: "default".into(),
            }
            .into(),
            Pause {
                namespace: namespace(),
                queue: queue(),
                paused: true,
                ..Pause::default()
            }
            .into(),
            SetSubOptions {
                namespace: namespace(),
                queue: queue(),
                ..SetSubOptions::default()
            }
            .into(),
        ];
        ops.into_iter()
            .for_each(|op| cluster.assert_invalid(at, op, "partition"));
    }
}

fn transaction_requiring(condition: Condition) -> Transact {
    Transact {
        require: vec![Require {
            condition: Some(condition),
        }],
        ..Transact::default()
    }
}

fn lease_held_condition(queue: &str) -> Condition {
    let lease = LeaseRange {
        first_position: 1,
        count: 1,
        first_token: 1,
        ..LeaseRange::default()
    };
    Condition::Held(LeaseRange {
        queue: queue.into(),
        ..lease
    })
}

fn transaction_settling(queue: &str, outcome: Outcome) -> Transact {
    let lease = SettleLease {
        queue: queue.into(),
        subscription: String::new(),
        range: range(FIRST, 1, outcome),
    };
    Transact {
        settle: vec![lease],
        ..Transact::default()
    }
}

/// The operations that access the messages or consumers of `jobs`.
fn ops_on_messages(namespace: &str) -> Vec<Op> {
    let own = || namespace.to_owned();
    let queue = jobs;
    let cancel = vec![Cancel {
        queue: queue(),
        position: 1,
        ..Cancel::default()
    }];
    let take_parked = vec![TakeParked {
        queue: queue(),
        position: 1,
        ..TakeParked::default()
    }];
    let below = RequireLengthBelow {
        queue: queue(),
        subscription: String::new(),
        length: 9,
    };
    let transactions = [
        transaction_settling("jobs", Outcome::Ack),
        transaction_settling("jobs", Outcome::Retry),
        transaction_requiring(lease_held_condition("jobs")),
        transaction_requiring(Condition::Tail(RequireTail {
            queue: queue(),
            position: 1,
        })),
        transaction_requiring(Condition::LengthBelow(below)),
        Transact {
            cancel,
            ..Transact::default()
        },
        Transact {
            take_parked,
            ..Transact::default()
        },
    ];
    let to = Start {
        kind: StartKind::Earliest.into(),
        at: 0,
    };
    let mut ops = vec![
        attach(namespace, "jobs", 1).into(),
        Purge {
            namespace: own(),
            name: jobs(),
        }
        .into(),
        Seek {
            namespace: own(),
            queue: queue(),
            to,
            ..Seek::default()
        }
        .into(),
        Reschedule {
            namespace: own(),
            queue: queue(),
            position: 1,
            ..Reschedule::default()
        }
        .into(),
        Unpark {
            namespace: own(),
            queue: queue(),
            action: Action::Redrive.into(),
            ..Unpark::default()
        }
        .into(),
    ];
    ops.extend(transactions.map(|one| {
        Transact {
            namespace: own(),
            ..one
        }
        .into()
    }));
    ops
}

#[test]
fn operations_on_stored_messages_of_a_partitioned_queue_must_name_a_partition() {
    let required = Refusal::PartitionRequired {
        queue: jobs(),
        partitions: 3,
    };
    let cluster = &mut with_jobs(3);
    cluster.ok(0, publish("", "jobs", &messages_for(0, "a")));
    cluster.ok(0, attach(&partition_namespace(0), "jobs", 1));
    for op in ops_on_messages("")
        .into_iter()
        .chain(ops_on_messages("default"))
    {
        assert_eq!(cluster.expect_refusal(0, op.clone()), required, "{op:?}");
    }
    for op in ops_on_messages(&partition_namespace(0)) {
        assert_ne!(cluster.run(0, op.clone()), Err(required.clone()), "{op:?}");
    }
}

#[test]
fn reading_messages_of_a_partitioned_queue_requires_naming_a_partition() {
    let cluster = with_jobs(3);
    let store = cluster.store(0);
    let reads = |namespace: &str| {
        [
            ("stat", read::stat(store, namespace, "jobs", "").err()),
            (
                "peek",
                read::peek(store, namespace, "jobs", "", 0, 0, None).err(),
            ),
            (
                "peek_where",
                read::peek_where(store, namespace, ("jobs", ""), (0, 1), |_| true).err(),
            ),
            (
                "messages",
                read::messages(store, namespace, "jobs", &Start::default(), 1).err(),
            ),
            ("trace", read::trace(store, namespace, "jobs", 1, 0).err()),
            (
                "status",
                read::status(store, namespace, ("jobs", ""), "id").err(),
            ),
            ("explain", read::explain(store, namespace, "jobs", "").err()),
            (
                "consumers_of",
                read::consumers_of(store, namespace, "jobs", "").err(),
            ),
            (
                "holder",
                read::holder(store, namespace, ("jobs", ""), (1, 1)).err(),
            ),
            ("subs", read::subs(store, namespace, "jobs").err()),
            ("declared", read::declared(store, namespace, "jobs").err()),
        ]
    };
    let is_required = |error: &Option<ReadError>| {
        matches!(
            error,
            Some(ReadError::Refused(Refusal::PartitionRequired {
                partitions: 3,
                ..
            }))
        )
    };
    for ((name, unbound), (_, in_one)) in reads("").into_iter().zip(reads(&partition_namespace(0)))
    {
        assert!(
            is_required(&unbound) && !is_required(&in_one),
            "{name}: {unbound:?}, {in_one:?}"
        );
    }
    let shown = read::queue(store, "", "jobs").expect("it exists");
    assert_eq!((shown.partitions, shown.stat), (3, None));
    assert_eq!(
        read::queues(store, "", "", 0).ok(),
        Some((vec![shown], false))
    );
    assert!(
        read::queue(store, &partition_namespace(0), "jobs").is_ok_and(|shown| shown.stat.is_some())
    );
}

fn put(key: &str) -> Vec<Put> {
    vec![Put {
        key: key.into(),
        value: "v".into(),
        ..Put::default()
    }]
}

impl Cluster {
    /// Tries a KV write in a transaction that requires a lease of this queue. If the write is
    /// rejected as cross-partition, returns the KV's partition count. Every partition of the queue
    /// must give the same verdict.
    #[track_caller]
    fn conflicting_kv_partitions(&mut self, queue: &str) -> Option<u32> {
        let count = read::partitions(self.store(0), "", queue).expect("it exists");
        let answer = |at| match self.run(
            at,
            Transact {
                namespace: partition_namespace(at),
                put: put("k"),
                ..transaction_requiring(lease_held_condition(queue))
            },
        ) {
            Err(Refusal::CrossPartition { keys, .. }) => Some(keys),
            _ => None,
        };
        let answers: Vec<_> = (0..count).map(answer).collect();
        assert!(
            answers
                .iter()
                .all(|answer| answer.is_some() == answers[0].is_some()),
            "{answers:?}"
        );
        answers[0]
    }
}

#[test]
fn transaction_on_a_queue_and_a_kv_store_with_different_partition_counts_is_rejected() {
    let cluster = &mut Cluster::with([
        partitioned(plain("first"), 2),
        partitioned(plain("jobs"), 3),
    ]);
    for (queue, session) in [("first", 1), ("jobs", 2)] {
        cluster.ok(
            1,
            publish(&partition_namespace(1), queue, &messages_for(1, "a")),
        );
        cluster.ok(
            1,
            Attach {
                session: crate::common::holder(session),
                ..attach(&partition_namespace(1), queue, 1)
            },
        );
    }
    let in_one = |command| Transact {
        namespace: partition_namespace(1),
        ..command
    };
    let version = transaction_requiring(Condition::Version(RequireVersion {
        key: "k".into(),
        version: 0,
    }))
    .require;
    for command in [
        Transact {
            put: put("k"),
            ..transaction_settling("jobs", Outcome::Ack)
        },
        Transact {
            put: put("k"),
            ..transaction_settling("jobs", Outcome::Retry)
        },
        Transact {
            put: put("k"),
            ..transaction_requiring(lease_held_condition("jobs"))
        },
        Transact {
            require: version,
            ..transaction_settling("jobs", Outcome::Ack)
        },
    ] {
        assert_eq!(
            cluster.expect_refusal(1, in_one(command)),
            Refusal::CrossPartition {
                queue: jobs(),
                partitions: 3,
                keys: 2
            }
        );
    }
    let record = vec![Put {
        ttl_ms: 60_000,
        ..put(&format!("{IDEMPOTENCY_PREFIX}k")).remove(0)
    }];
    cluster.ok(
        1,
        in_one(Transact {
            put: record,
            ..transaction_requiring(lease_held_condition("jobs"))
        }),
    );
    cluster.ok(
        1,
        in_one(Transact {
            put: put("reply/k"),
            ..transaction_settling("jobs", Outcome::Ack)
        }),
    );
    cluster.ok(
        1,
        in_one(Transact {
            put: put("k"),
            ..transaction_settling("first", Outcome::Ack)
        }),
    );
}

#[test]
fn kv_store_has_the_partition_count_of_the_first_created_queue_until_keys_are_remapped() {
    let cluster = &mut Cluster::with([
        partitioned(plain("a"), 2),
        partitioned(plain("b"), 2),
        partitioned(plain("c"), 3),
    ]);
    let counts = |cluster: &mut Cluster| {
        ["a", "b", "c"].map(|queue| cluster.conflicting_kv_partitions(queue))
    };
    assert_eq!(counts(cluster), [None, None, Some(2)]);
    cluster.define(raise_partition_count("c", 4));
    assert_eq!(
        counts(cluster),
        [None, None, Some(2)],
        "it did not have the keys, so it does not take them along"
    );
    cluster.define(raise_partition_count("a", 3));
    assert_eq!(counts(cluster), [None, Some(3), Some(3)]);
    cluster.define(PartitionQueue {
        remaps_keys: false,
        ..raise_partition_count("c", 4)
    });
    assert_eq!(counts(cluster), [None, Some(3), Some(3)]);
    cluster.define(PartitionQueue {
        is_idempotent: true,
        ..raise_partition_count("c", 4)
    });
    assert_eq!(
        counts(cluster),
        [None, Some(3), Some(3)],
        "a retried raise changes nothing"
    );
    cluster.define(raise_partition_count("c", 4));
    assert_eq!(counts(cluster), [Some(4), Some(4), None]);
    cluster.define(raise_partition_count("b", 2));
    assert_eq!(
        counts(cluster),
        [Some(2), None, Some(2)],
        "partitions that lack the queue learn it too"
    );
    ["a", "b", "c"]
        .into_iter()
        .for_each(|queue| cluster.define(delete(queue)));
    cluster.define(partitioned(plain("d"), 3));
    assert_eq!(cluster.conflicting_kv_partitions("d"), None);
}
