//! Restores partition 0 alone from a backup. Checks that the other partitions lose nothing, and
//! that they send their queue definitions back to partition 0.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::{collection, sample};
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    BeginEpoch, CreateQueue, CreateSub, DeleteSub, OnFull, Op, Order, Pause, QueueSettings, Retain,
    Settings, Start, StartKind, Tick, UpdateQueue, UpdateSub,
};
use quorate_machine::message::Message;
use quorate_machine::read;

use super::{
    Cluster, messages_for, partition_namespace, partitioned, plain, publish, raise_partition_count,
};
use crate::outbox::{delete, set_limit};

/// The partitions that a restore of partition 0 does not affect, because they are in other shards.
const HEALTHY: [u32; 2] = [1, 3];

impl Cluster {
    /// Restores partition 0 from a backup. Partition 2 shares its shard, so it is rolled back too.
    fn restore_partition_0(&mut self, backup: MemoryStore, numbers_from: u64) {
        self.world(0).store = backup;
        self.ok(0, BeginEpoch { numbers_from });
    }

    /// The backlog of each subscription, and whether it is paused.
    fn backlogs(&self, at: u32) -> BTreeMap<String, (u64, bool)> {
        let all = read::subs(self.store(at), &partition_namespace(at), "jobs").expect("it exists");
        all.into_iter()
            .map(|sub| (sub.name, (sub.stat.length, sub.paused)))
            .collect()
    }

    fn settings(&self, at: u32) -> (u32, QueueSettings) {
        let shown =
            read::queue(self.store(at), &partition_namespace(at), "jobs").expect("it exists");
        (shown.partitions, shown.queue)
    }

    fn publish_one_message(&mut self, at: u32) {
        self.ok(
            at,
            publish(
                &partition_namespace(at),
                "jobs",
                &[Message {
                    key: "k".into(),
                    ..messages_for(at, "a").remove(0)
                }],
            ),
        );
    }
}

fn subscribe(name: &str) -> Op {
    let start = Start {
        kind: StartKind::Latest.into(),
        at: 0,
    };
    CreateSub {
        queue: "jobs".into(),
        name: name.into(),
        start,
        ..CreateSub::default()
    }
    .into()
}

fn pause(name: &str, paused: bool) -> Op {
    Pause {
        queue: "jobs".into(),
        name: name.into(),
        paused,
        ..Pause::default()
    }
    .into()
}

#[test]
fn restored_partition_0_regains_newer_subscriptions_settings_and_partitions() {
    let routes = vec!["jobs.>".to_owned()];
    let retaining = |count| QueueSettings {
        retain: Retain {
            count,
            ..Retain::default()
        },
        ..Default::default()
    };
    let create = CreateQueue {
        queue: retaining(1),
        routes: routes.clone(),
        ..plain("jobs")
    };
    let cluster = &mut Cluster::with([partitioned(create, 2)]);
    let backup = cluster.store(0).clone();
    let name = "jobs".into();
    let queue = retaining(100);
    cluster.define(UpdateQueue {
        name,
        queue,
        routes,
        ..UpdateQueue::default()
    });
    cluster.define(raise_partition_count("jobs", 4));
    cluster.define(subscribe("audit"));
    HEALTHY
        .repeat(3)
        .into_iter()
        .for_each(|at| cluster.publish_one_message(at));
    let settings = cluster.settings(1);
    let backlogs = cluster.backlogs(1);

    cluster.restore_partition_0(backup, 1000);
    cluster.define(raise_partition_count("jobs", 2));
    for at in HEALTHY {
        cluster.ok(at, Tick {});
        assert_eq!(
            (cluster.backlogs(at), cluster.bodies(at, "jobs")),
            (backlogs.clone(), "aaa".into())
        );
    }
    for at in 0..4 {
        assert_eq!(cluster.settings(at), settings);
        assert!(cluster.backlogs(at).keys().eq(backlogs.keys()));
    }
    assert_eq!(
        read::routed_to(cluster.store(0), "", "jobs.a").ok(),
        Some(vec!["jobs".into()])
    );
    cluster.define(publish("", "jobs", &messages_for(3, "b")));
    assert_eq!(
        (cluster.bodies(3, "jobs").as_str(), cluster.in_transit()),
        ("aaab", 0)
    );
}

#[test]
fn recreating_a_queue_lost_in_a_partition_0_restore_keeps_the_other_partitions_data() {
    let keyed = Settings {
        order: Order::Key.into(),
        ..Settings::default()
    };
    let none = QueueSettings::default();
    let retain = Retain {
        latest_per_key: true,
        ..Retain::default()
    };
    let all = [
        (keyed, none),
        (keyed, QueueSettings { retain, ..none }),
        (
            Settings::default(),
            QueueSettings {
                priorities: true,
                ..none
            },
        ),
    ];
    let create = |(settings, queue), count| {
        partitioned(
            CreateQueue {
                settings,
                queue,
                ..plain("jobs")
            },
            count,
        )
    };
    for (lost, new) in all.into_iter().flat_map(|lost| all.map(|new| (lost, new))) {
        let cluster = &mut Cluster::new();
        let backup = cluster.store(0).clone();
        cluster.define(create(lost, 4));
        cluster.define(subscribe("audit"));
        HEALTHY
            .into_iter()
            .for_each(|at| cluster.publish_one_message(at));
        let backlogs = cluster.backlogs(1);
        let settings = cluster.settings(1);
        cluster.restore_partition_0(backup, 1000);
        // Create another queue first, so that the recreated queue gets a higher id than before the
        // restore.
        cluster.define(plain("other"));
        cluster.define(create(new, 2));
        for at in HEALTHY {
            cluster.ok(at, Tick {});
            assert_eq!(cluster.backlogs(at), backlogs, "{lost:?} to {new:?}");
        }
        assert!(cluster.backlogs(0).keys().eq(backlogs.keys()));
        assert!(
            (0..4).all(|at| cluster.settings(at) == settings),
            "{lost:?} to {new:?}"
        );
        assert_eq!(cluster.in_transit(), 0);
    }
}

#[test]
fn updating_a_setting_after_a_partition_0_restore_does_not_roll_back_other_settings() {
    let dropping = QueueSettings {
        max_length: 1,
        on_full: OnFull::DropOldest.into(),
        ..Default::default()
    };
    let lagging = Settings {
        max_lag: 1,
        on_lag: OnFull::DropOldest.into(),
        ..Settings::default()
    };
    let update = |queue| UpdateQueue {
        name: "jobs".into(),
        queue,
        ..UpdateQueue::default()
    };
    let cluster = &mut Cluster::with([partitioned(
        CreateQueue {
            queue: dropping,
            settings: lagging,
            ..plain("jobs")
        },
        2,
    )]);
    let backup = cluster.store(0).clone();
    cluster.define(update(QueueSettings {
        max_length: 100,
        ..dropping
    }));
    cluster.define(UpdateSub {
        queue: "jobs".into(),
        ..UpdateSub::default()
    });
    cluster.restore_partition_0(backup, 1000);
    cluster.ok(
        0,
        update(QueueSettings {
            ttl_ms: 60_000,
            ..dropping
        }),
    );
    cluster.define(pause("default", true));
    (0..3).for_each(|_| cluster.publish_one_message(1));
    assert_eq!(cluster.backlogs(1)["default"], (3, true));
    assert_eq!(
        [0, 1]
            .map(|at| cluster.settings(at).1)
            .map(|it| (it.max_length, it.ttl_ms)),
        [(100, 60_000); 2]
    );
}

#[test]
fn deleting_a_queue_after_a_partition_0_restore_deletes_it_in_every_partition() {
    let cluster = &mut Cluster::with([partitioned(plain("jobs"), 4)]);
    let backup = cluster.store(0).clone();
    cluster.define(subscribe("audit"));
    cluster.restore_partition_0(backup, 1000);
    cluster.define(delete("jobs"));
    assert!(
        (0..4).all(|at| read::queue(cluster.store(at), &partition_namespace(at), "jobs").is_err())
    );
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Subscribe(&'static str),
    Unsubscribe(&'static str),
    Pause(&'static str, bool),
    Limit(u64),
}

/// Generates up to four changes to the queue, each with a flag: whether to deliver all pending
/// traffic between partitions first.
fn steps() -> impl Strategy<Value = Vec<(Step, bool)>> {
    let name = || sample::select(&["a", "b", "c"][..]);
    let step = prop_oneof![
        3 => name().prop_map(Step::Subscribe),
        1 => name().prop_map(Step::Unsubscribe),
        1 => (name(), any::<bool>()).prop_map(|(name, paused)| Step::Pause(name, paused)),
        1 => (100..103u64).prop_map(Step::Limit),
    ];
    collection::vec((step, any::<bool>()), 0..5)
}

/// The state that the healthy partitions must keep, whatever partition 0 has lost.
#[derive(Default)]
struct Expected {
    /// The minimum backlog of each subscription, and whether it is paused.
    subs: BTreeMap<&'static str, (u64, bool)>,
    limit: u64,
}

impl Expected {
    fn apply_step(&mut self, cluster: &mut Cluster, step: Step) {
        let before = (cluster.backlogs(0), cluster.settings(0));
        let op = match step {
            Step::Subscribe(name) => subscribe(name),
            Step::Unsubscribe(name) => DeleteSub {
                queue: "jobs".into(),
                name: name.into(),
                ..DeleteSub::default()
            }
            .into(),
            Step::Pause(name, paused) => pause(name, paused),
            Step::Limit(limit) => set_limit("jobs", limit),
        };
        if cluster.run(0, op).is_err() || before == (cluster.backlogs(0), cluster.settings(0)) {
            return;
        }
        match step {
            Step::Subscribe(name) => self.subs.entry(name).or_default().1 = false,
            Step::Unsubscribe(name) => drop(self.subs.remove(name)),
            Step::Pause(name, paused) => self.subs.entry(name).or_default().1 = paused,
            Step::Limit(limit) => self.limit = limit,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn partitions_converge_without_message_loss_under_random_updates_and_restores(
        saved in steps(),
        rounds in collection::vec((steps(), steps()), 1..3),
    ) {
        let cluster = &mut Cluster::with([partitioned(plain("jobs"), 4)]);
        let mut expected = Expected::default();
        saved.into_iter().for_each(|(step, _)| expected.apply_step(cluster, step));
        for (round, (lost, later)) in (1..).zip(rounds) {
            cluster.drain();
            let backup = cluster.store(0).clone();
            lost.into_iter().for_each(|(step, _)| expected.apply_step(cluster, step));
            cluster.drain();
            HEALTHY.into_iter().for_each(|at| cluster.publish_one_message(at));
            expected.subs.values_mut().for_each(|(backlog, _)| *backlog += 1);
            cluster.restore_partition_0(backup, round * 1000);
            for (step, drains) in later {
                expected.apply_step(cluster, step);
                if drains {
                    cluster.drain();
                }
            }
            cluster.define(raise_partition_count("jobs", 4));
            for at in 0..4 {
                let found = cluster.backlogs(at);
                prop_assert!(found.keys().eq(cluster.backlogs(0).keys()));
                prop_assert_eq!(cluster.settings(at).1.max_length, expected.limit);
                for (name, (backlog, is_paused)) in &expected.subs {
                    let least = if HEALTHY.contains(&at) { *backlog } else { 0 };
                    let holds = found.get(*name).is_some_and(|it| it.0 >= least && it.1 == *is_paused);
                    prop_assert!(holds, "{name} in partition {at}: {found:?}");
                }
            }
            prop_assert_eq!(cluster.in_transit(), 0);
        }
    }
}
