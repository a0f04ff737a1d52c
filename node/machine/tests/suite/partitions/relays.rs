//! Tests how messages and queue definitions are relayed from one partition to another.

use std::assert_matches;

use quorate_machine::command::{
    BeginEpoch, Cargo, CreateLog, CreateQueue, CreateSub, DeleteQueue, DeleteSub, OnFull,
    OpenProducer, Order, Pause, Publish, PutNamespace, QueueSettings, Retain, SetSubOptions,
    Settings, Start, StartKind, SubOptions, Tick, Transact, UpdateLog, UpdateSub,
};
use quorate_machine::limits::{DEFINITIONS_IN_TRANSIT_MAX, TRANSIT_BYTES_MAX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, SubInfo};
use quorate_machine::reply::{PositionRun, Refusal, Reply, Span};
use quorate_machine::tables::Table;

use super::{
    Cluster, add_partition, attach, messages_for, partition_namespace, partitioned, plain, publish,
    raise_partition_count, transact,
};
use crate::common::{World, holder};
use crate::outbox::{delete, limited, set_limit};

fn with_jobs() -> Cluster {
    Cluster::with([partitioned(plain("jobs"), 2)])
}

impl Cluster {
    fn is_in_transit(&self, at: u32, span: Span) -> bool {
        read::in_transit(self.store(at), span)
            .expect("memory works")
            .is_some()
    }

    /// Opens a producer session in partition `at`. Returns its id and epoch.
    fn open_producer(&mut self, at: u32) -> (u64, u64) {
        let open = OpenProducer {
            namespace: partition_namespace(at),
            session: "p".into(),
            holder: holder(1),
            ..OpenProducer::default()
        };
        let Reply::ProducerOpened(opened) = self.ok(at, open) else {
            panic!("it opens a session")
        };
        (opened.producer, opened.epoch)
    }

    /// The subscriptions of `jobs`, without the fields that differ between partitions.
    fn subs(&self, at: u32) -> Vec<SubInfo> {
        let all = read::subs(self.store(at), &partition_namespace(at), "jobs").expect("it exists");
        all.into_iter()
            .map(|sub| SubInfo {
                revision: 0,
                stat: read::Stat::default(),
                ..sub
            })
            .collect()
    }
}

#[test]
fn messages_resent_between_partitions_are_stored_once() {
    let cluster = &mut with_jobs();
    cluster.ok(0, publish("", "jobs", &messages_for(1, "ab")));
    let first = cluster.relay_of(0, 1, Cargo::Placed);
    cluster.ok(0, publish("", "jobs", &messages_for(1, "c")));
    let both = cluster.relay_of(0, 1, Cargo::Placed);
    for relay in [&first, &first, &both, &first, &both] {
        assert_eq!(cluster.deliver(1, relay).1, None);
    }
    assert_eq!(cluster.bodies(1, "jobs"), "abc");
}

#[test]
fn messages_for_another_partition_wait_until_their_queue_exists_there() {
    let cluster = &mut Cluster::new();
    cluster.ok(0, partitioned(plain("jobs"), 2));
    cluster.ok(0, publish("", "jobs", &messages_for(1, "a")));
    let early = cluster.relay_of(0, 1, Cargo::Placed);
    assert_eq!(
        cluster.deliver(1, &early),
        (0, Some(Refusal::UnknownQueue("jobs".into())))
    );
    assert!(read::defining(cluster.store(0), "", "jobs").is_ok_and(|span| span.is_some()));
    cluster.drain();
    assert_eq!(cluster.bodies(1, "jobs"), "a");
    assert_eq!(
        read::defining(cluster.store(0), "", "jobs").ok(),
        Some(None)
    );
}

#[test]
fn in_transit_messages_never_enter_another_incarnation_of_a_recreated_queue() {
    let cluster = &mut with_jobs();
    cluster.ok(
        1,
        publish(&partition_namespace(1), "jobs", &messages_for(0, "o")),
    );
    cluster.ok(0, delete("jobs"));
    cluster.ok(0, partitioned(plain("jobs"), 2));
    cluster.ok(0, publish("", "jobs", &messages_for(1, "n")));
    // Partition 1 still has the old queue.
    for (source, target) in [(0, 1), (1, 0)] {
        let relay = cluster.relay_of(source, target, Cargo::Placed);
        assert_eq!(
            cluster.deliver(target, &relay),
            (0, Some(Refusal::UnknownQueue("jobs".into())))
        );
    }
    cluster.drain();
    assert_eq!([0, 1].map(|at| cluster.bodies(at, "jobs")), ["", "n"]);
    assert_eq!(cluster.in_transit(), 0);
}

#[test]
fn cross_partition_batch_over_the_target_queue_length_limit_is_accepted_in_parts() {
    let cluster = &mut Cluster::with([partitioned(limited("jobs", 2, OnFull::Reject), 2)]);
    cluster.ok(0, publish("", "jobs", &messages_for(1, "abcde")));
    let relay = cluster.relay_of(0, 1, Cargo::Placed);
    for (limit, bodies) in [(2, "ab"), (2, "ab"), (3, "abc")] {
        cluster.define(set_limit("jobs", limit));
        let (next, blocked) = cluster.deliver(1, &relay);
        assert_matches!(blocked, Some(Refusal::QueueFull { .. }));
        assert_eq!(
            (next - relay.parcels[0].number, cluster.bodies(1, "jobs")),
            (limit, bodies.into())
        );
        assert_eq!(cluster.in_transit(), 5);
    }
    cluster.define(set_limit("jobs", 5));
    assert_eq!(
        (cluster.bodies(1, "jobs"), cluster.in_transit()),
        ("abcde".into(), 0)
    );
}

#[test]
fn full_outbox_for_one_partition_rejects_only_publishes_that_involve_that_partition() {
    let cluster = &mut Cluster::with([partitioned(plain("jobs"), 3)]);
    cluster
        .0
        .iter_mut()
        .for_each(|world| world.unchecked = true);
    let body = vec![0; TRANSIT_BYTES_MAX as usize / 8].into();
    let large = publish(
        "",
        "jobs",
        &[Message {
            body,
            partition: Some(1),
            ..Message::default()
        }],
    );
    (0..8).for_each(|_| drop(cluster.ok(0, large.clone())));
    let mixed = [
        messages_for(0, "a"),
        messages_for(2, "b"),
        messages_for(1, "c"),
    ]
    .concat();
    for refusal in [
        cluster.run(0, publish("", "jobs", &mixed)),
        cluster.run(0, transact("", "jobs", &mixed)),
    ] {
        assert_matches!(
            refusal,
            Err(Refusal::TransitFull {
                partition: 1,
                messages: 8,
                ..
            })
        );
    }
    assert_eq!(
        (cluster.bodies(0, "jobs"), cluster.in_transit()),
        (String::new(), 8)
    );
    cluster.ok(0, publish("", "jobs", &mixed[..2]));
    cluster.drain();
    cluster.ok(0, publish("", "jobs", &mixed));
}

#[test]
fn queue_updates_are_rejected_while_too_many_earlier_updates_are_still_propagating() {
    let cluster = &mut with_jobs();
    cluster.world(0).unchecked = true;
    (1..=DEFINITIONS_IN_TRANSIT_MAX)
        .for_each(|limit| drop(cluster.ok(0, set_limit("jobs", limit))));
    let refusal = cluster.run(0, set_limit("jobs", 1));
    assert_matches!(
        refusal,
        Err(Refusal::LimitReached {
            limit: DEFINITIONS_IN_TRANSIT_MAX,
            ..
        })
    );
    let shown = read::queue(cluster.store(0), "", "jobs").expect("it exists");
    assert_eq!(shown.queue.max_length, DEFINITIONS_IN_TRANSIT_MAX);
}

#[test]
fn messages_from_a_partition_restored_from_backup_are_not_mistaken_for_duplicates() {
    let cluster = &mut with_jobs();
    let backup = cluster.store(1).clone();
    cluster.ok(
        1,
        publish(&partition_namespace(1), "jobs", &messages_for(0, "abc")),
    );
    cluster.drain();
    cluster.world(1).store = backup;
    cluster.ok(1, BeginEpoch { numbers_from: 1000 });
    cluster.ok(
        1,
        publish(&partition_namespace(1), "jobs", &messages_for(0, "d")),
    );
    cluster.drain();
    assert_eq!(cluster.bodies(0, "jobs"), "abcd");
}

#[test]
fn partition_that_lost_its_state_recovers_the_queue_configuration_on_the_next_update() {
    let cluster = &mut with_jobs();
    let queue = || "jobs".to_owned();
    let name = || "audit".to_owned();
    let backup = cluster.store(1).clone();
    cluster.define(CreateSub {
        queue: queue(),
        name: name(),
        ..CreateSub::default()
    });
    let options = SubOptions {
        keep_status_ms: 60_000,
        ..SubOptions::default()
    };
    cluster.define(SetSubOptions {
        queue: queue(),
        name: name(),
        options,
        ..SetSubOptions::default()
    });
    cluster.define(Pause {
        queue: queue(),
        name: name(),
        paused: true,
        ..Pause::default()
    });
    cluster.define(DeleteSub {
        queue: queue(),
        name: "default".into(),
        ..DeleteSub::default()
    });
    let mut empty = World::new();
    empty.run(add_partition(1)).expect("it is new");
    for (limit, store) in [(7, backup), (8, empty.store)] {
        cluster.world(1).store = store;
        cluster.define(set_limit("jobs", limit));
        assert_eq!(
            (cluster.subs(1), cluster.in_transit()),
            (cluster.subs(0), 0)
        );
        let shown =
            read::queue(cluster.store(1), &partition_namespace(1), "jobs").expect("it exists");
        assert_eq!((shown.partitions, shown.queue.max_length), (2, limit));
    }
}

#[test]
fn offsets_of_a_lost_partition_do_not_go_back_after_a_second_data_loss() {
    let cluster = &mut Cluster::new();
    let create = CreateLog {
        name: "events".into(),
        partitions: 2,
        ..CreateLog::default()
    };
    let next_offset = |cluster: &mut Cluster| {
        cluster.ok(
            1,
            publish(&partition_namespace(1), "events", &messages_for(1, "a")),
        );
        read::log(cluster.store(1), &partition_namespace(1), "events")
            .expect("it exists")
            .bounds
            .end
            - 1
    };
    cluster.ok(
        1,
        BeginEpoch {
            numbers_from: 1 << 40,
        },
    );
    cluster.define(create.clone());
    cluster.define(DeleteQueue {
        name: "events".into(),
        ..DeleteQueue::default()
    });
    let backup = cluster.store(1).clone();
    cluster.define(create);
    assert_eq!(next_offset(cluster), (1 << 40) - 1);

    cluster.world(1).store = backup;
    cluster.ok(
        1,
        BeginEpoch {
            numbers_from: (1 << 40) + 1000,
        },
    );
    let mut update = UpdateLog {
        name: "events".into(),
        ..UpdateLog::default()
    };
    update.settings.retention_ms = 1000;
    cluster.define(update);
    assert_eq!(next_offset(cluster), (1 << 40) + 999);
}

#[test]
fn restored_partition_adopts_the_immutable_settings_of_a_queue_recreated_since_the_backup() {
    let keyed = Settings {
        order: Order::Key.into(),
        ..Settings::default()
    };
    let with = |settings, queue| CreateQueue {
        settings,
        queue,
        ..plain("jobs")
    };
    let none = QueueSettings::default();
    let retain = Retain {
        latest_per_key: true,
        ..Retain::default()
    };
    let all = [
        with(keyed, none),
        with(
            Settings::default(),
            QueueSettings {
                priorities: true,
                ..none
            },
        ),
        with(
            Settings {
                per_key_inflight: 2,
                ..keyed
            },
            none,
        ),
        with(keyed, QueueSettings { retain, ..none }),
        with(
            Settings::default(),
            QueueSettings {
                retain: Retain {
                    bytes: 1,
                    until_done: true,
                    ..none.retain
                },
                ..none
            },
        ),
    ];
    for (old, new) in all
        .iter()
        .flat_map(|old| all.iter().map(move |new| (old, new)))
    {
        let cluster = &mut Cluster::with([partitioned(old.clone(), 2)]);
        let message = Message {
            key: "k".into(),
            ..messages_for(1, "a").remove(0)
        };
        cluster.ok(1, publish(&partition_namespace(1), "jobs", &[message]));
        cluster.ok(1, attach(&partition_namespace(1), "jobs", 1));
        let backup = cluster.store(1).clone();
        cluster.define(delete("jobs"));
        cluster.define(partitioned(new.clone(), 2));
        cluster.world(1).store = backup;
        cluster.ok(1, BeginEpoch { numbers_from: 1000 });
        cluster.define(raise_partition_count("jobs", 2));
        cluster.ok(1, Tick {});
        assert_eq!(
            (cluster.subs(1), cluster.in_transit()),
            (cluster.subs(0), 0),
            "{old:?} to {new:?}"
        );
        let settings = [0, 1].map(|at| {
            read::queue(cluster.store(at), &partition_namespace(at), "jobs")
                .expect("it")
                .queue
        });
        assert_eq!(settings[0], settings[1]);
        // Replacing a subscription keeps the queue's messages.
        assert_eq!(
            cluster.bodies(1, "jobs"),
            if old.queue.retain.latest_per_key == new.queue.retain.latest_per_key {
                "a"
            } else {
                ""
            }
        );
    }
}

#[test]
fn recreated_queue_keeps_messages_in_other_partitions_when_partition_0_is_rolled_back() {
    let create = |latest_per_key| {
        let retain = Retain {
            latest_per_key,
            ..Retain::default()
        };
        let settings = Settings {
            order: Order::Key.into(),
            ..Settings::default()
        };
        let queue = QueueSettings {
            retain,
            ..QueueSettings::default()
        };
        partitioned(
            CreateQueue {
                settings,
                queue,
                ..plain("jobs")
            },
            2,
        )
    };
    for was_compacted in [false, true] {
        let cluster = &mut Cluster::with([create(was_compacted)]);
        let backup = cluster.store(0).clone();
        cluster.define(delete("jobs"));
        cluster.define(create(!was_compacted));
        let message = Message {
            key: "k".into(),
            ..messages_for(1, "a").remove(0)
        };
        cluster.ok(1, publish(&partition_namespace(1), "jobs", &[message]));
        cluster.world(0).store = backup;
        cluster.ok(0, BeginEpoch { numbers_from: 1000 });
        for _ in 0..2 {
            cluster.define(raise_partition_count("jobs", 2));
            cluster.ok(1, Tick {});
            assert_eq!(
                (cluster.bodies(1, "jobs").as_str(), cluster.in_transit()),
                ("a", 0)
            );
        }
    }
}

#[test]
fn subscription_update_on_partition_0_also_applies_to_a_partition_with_leased_messages() {
    let cluster = &mut with_jobs();
    cluster.ok(
        1,
        publish(&partition_namespace(1), "jobs", &messages_for(1, "abc")),
    );
    cluster.ok(1, attach(&partition_namespace(1), "jobs", 1));
    let none = Settings::default();
    for settings in [
        Settings {
            order: Order::Key.into(),
            ..none
        },
        Settings {
            auto_ack: true,
            ..none
        },
        Settings {
            max_lag: 1,
            lease_ms: 5000,
            ..none
        },
    ] {
        let _ = cluster.run(
            0,
            UpdateSub {
                queue: "jobs".into(),
                settings,
                ..UpdateSub::default()
            },
        );
        cluster.drain();
        assert_eq!(
            (cluster.subs(1), cluster.in_transit()),
            (cluster.subs(0), 0)
        );
    }
    assert_eq!(cluster.subs(1)[0].settings.lease_ms, 5000);
}

#[test]
fn new_subscription_starts_at_the_same_point_in_every_partition() {
    let cluster = &mut with_jobs();
    cluster.define(publish(
        "",
        "jobs",
        &[messages_for(0, "a"), messages_for(1, "b")].concat(),
    ));
    for (name, kind, length) in [
        ("all", StartKind::Earliest, 1),
        ("new", StartKind::Latest, 0),
    ] {
        let start = Start {
            kind: kind.into(),
            at: 0,
        };
        cluster.define(CreateSub {
            queue: "jobs".into(),
            name: name.into(),
            start,
            ..CreateSub::default()
        });
        for at in 0..2 {
            assert_eq!(
                read::stat(cluster.store(at), &partition_namespace(at), "jobs", name)
                    .map(|it| it.length)
                    .ok(),
                Some(length)
            );
        }
    }
}

#[test]
fn latest_subscription_gets_what_a_partition_stored_before_it_learned_of_it() {
    let cluster = &mut Cluster::modelled().with_definitions([partitioned(plain("jobs"), 2)]);
    cluster.ok(
        1,
        transact(&partition_namespace(1), "jobs", &messages_for(1, "a")),
    );
    cluster.world(0).advance(100);
    let start = Start {
        kind: StartKind::Latest.into(),
        at: 0,
    };
    cluster.ok(
        0,
        CreateSub {
            queue: "jobs".into(),
            name: "new".into(),
            start,
            ..CreateSub::default()
        },
    );
    cluster.world(1).advance(5000);
    cluster.ok(
        1,
        transact(&partition_namespace(1), "jobs", &messages_for(1, "bc")),
    );
    cluster.drain();
    assert_eq!(
        read::stat(cluster.store(1), &partition_namespace(1), "jobs", "new")
            .expect("it exists")
            .length,
        2
    );
}

#[test]
fn partition_is_not_deleted_while_it_has_messages_in_transit() {
    let cluster = &mut Cluster::with([CreateQueue {
        routes: vec![">".into()],
        ..plain("jobs")
    }
    .into()]);
    let remove = PutNamespace {
        name: partition_namespace(1),
        revision: 1,
        quotas: None,
    };
    cluster.ok(
        1,
        transact(&partition_namespace(1), "jobs", &messages_for(0, "a")),
    );
    assert_eq!(
        cluster.run(1, remove.clone()),
        Err(Refusal::InUse {
            name: partition_namespace(1),
            what: "messages in transit"
        })
    );
    cluster.define(raise_partition_count("jobs", 2));
    assert_eq!(cluster.bodies(0, "jobs"), "a");
    // Messages in transit to a deleted queue are discarded with it.
    cluster.ok(
        1,
        publish(&partition_namespace(1), "jobs", &messages_for(0, "b")),
    );
    cluster.define(delete("jobs"));
    assert!(cluster.has_rows(1, &[Table::Relayed]));
    cluster.ok(1, remove);
    for at in 0..2 {
        cluster.ok(at, Tick {});
        assert!(
            !cluster.has_rows(
                at,
                &[Table::Relayed, Table::Transit, Table::Parcel, Table::Body]
            ),
            "partition {at}"
        );
    }
}

#[test]
fn retried_cross_partition_publish_does_not_duplicate_in_transit_messages() {
    let cluster = &mut with_jobs();
    let (producer, epoch) = cluster.open_producer(0);
    let messages = [
        messages_for(1, "ab"),
        messages_for(0, "c"),
        messages_for(1, "d"),
    ]
    .concat();
    let command = Publish {
        producer,
        epoch,
        first_seq: 1,
        ..publish("", "jobs", &messages)
    };
    let runs = |duplicate| {
        [(0, 2), (1, 1), (0, 1)]
            .map(|(first_position, count)| PositionRun {
                first_position,
                count,
                duplicate,
            })
            .to_vec()
    };
    let Reply::Relaying { positions, transit } = cluster.ok(0, command.clone()) else {
        panic!("some leave")
    };
    assert_eq!(positions, runs(false));
    let first_seq = 5;
    let later = publish("", "jobs", &messages_for(0, "e"));
    assert_matches!(
        cluster.ok(
            0,
            Publish {
                producer,
                epoch,
                first_seq,
                ..later
            }
        ),
        Reply::Published { .. }
    );
    for is_in_transit in [true, false] {
        assert_eq!(
            cluster.ok(0, command.clone()),
            Reply::Relaying {
                positions: runs(true),
                transit
            }
        );
        assert_eq!(cluster.is_in_transit(0, transit), is_in_transit);
        cluster.drain();
    }
    assert_eq!([0, 1].map(|at| cluster.bodies(at, "jobs")), ["ce", "abd"]);
}

#[test]
fn retried_cross_partition_transaction_does_not_duplicate_its_in_transit_message() {
    let cluster = &mut with_jobs();
    let (producer, epoch) = cluster.open_producer(3);
    let command = Transact {
        producer,
        epoch,
        seq: 1,
        ..transact(&partition_namespace(3), "jobs", &messages_for(1, "a"))
    };
    let spans = [false, true].map(|duplicate| match cluster.ok(3, command.clone()) {
        Reply::Transacted(done) if done.duplicate == duplicate => done.transit,
        other => panic!("{other:?}"),
    });
    assert!(spans[0] == spans[1] && spans[0].is_some_and(|span| cluster.is_in_transit(3, span)));
    let relay = cluster.relay_of(3, 0, Cargo::Unplaced);
    let first = cluster.ok(0, relay.clone());
    let onward =
        read::onward(cluster.store(0), &relay, &[relay.parcels[0].number]).expect("it exists");
    assert_matches!(onward[..], [one] if cluster.is_in_transit(0, one.span));
    assert_eq!(cluster.ok(0, relay), first);
    cluster.drain();
    assert_eq!(cluster.bodies(1, "jobs"), "a");
}
