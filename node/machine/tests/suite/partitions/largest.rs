//! The largest cases of the operations on partitions, for `bounded_ops.rs`.

use quorate_machine::command::{Cargo, CreateSub, Op, Order, Relay, Settings, TrimRelayed};
use quorate_machine::limits::{
    PUBLISH_MESSAGES_MAX, RELAY_PARCELS_MAX, SUBSCRIPTIONS_MAX, TRANSACTION_PARTS_MAX,
};
use quorate_machine::message::Message;
use quorate_machine::reply::{Refusal, Reply};
use quorate_terms::partitions::PARTITIONS_MAX;

use super::joins::{steps, wait};
use super::{Cluster, plain, publish, raise_partition_count};
use crate::outbox::{delete, set_limit};

fn message(number: usize, partition: u32) -> Message {
    let id = format!("id {number}");
    let key = format!("customer {number}").into();
    Message {
        id,
        key,
        ttl_ms: 1_000_000 + number as u64,
        partition: Some(partition),
        ..Message::default()
    }
}

/// Gives `jobs` the maximum number of subscriptions.
fn add_subscriptions(cluster: &mut Cluster) {
    let settings = Settings {
        order: Order::Key.into(),
        ..Settings::default()
    };
    for number in 1..SUBSCRIPTIONS_MAX {
        cluster.ok(
            0,
            CreateSub {
                queue: "jobs".into(),
                name: format!("s{number}"),
                settings,
                ..CreateSub::default()
            },
        );
    }
}

/// A relay command to partition 0 in which each batch has a message for every partition.
fn widest_relay() -> Relay {
    let wide = |number: usize| {
        let all: Vec<_> = (0..PARTITIONS_MAX)
            .map(|to| Message {
                partition: Some(to),
                ..Message::default()
            })
            .collect();
        let super::PublishTo {
            lengths,
            messages,
            attributes,
            ..
        } = super::batch("", &all);
        super::Parcel {
            number: 1 + (number * all.len()) as u64,
            lengths,
            messages,
            attributes,
            ..Default::default()
        }
    };
    let namespace = super::partition_namespace(0);
    let cargo = Cargo::Unplaced.into();
    let parcels = (0..32).map(wide).collect();
    Relay {
        namespace,
        source: 3,
        cargo,
        queue: "jobs".into(),
        parcels,
        ..Relay::default()
    }
}

/// Applies each worst case, and calls `each` with its name, its operation and the number of rows
/// that it touched.
pub fn apply_all(mut each: impl FnMut(&str, &'static str, u64)) {
    let mut cluster = Cluster::with([plain("jobs").into()]);
    cluster
        .0
        .iter_mut()
        .for_each(|world| world.unchecked = true);
    let mut run = |cluster: &mut Cluster, name, at, op: Op| {
        let kind = op.name();
        let reply = cluster.ok(at, op);
        assert!(
            !matches!(
                reply,
                Reply::Relayed {
                    blocked: Some(_),
                    ..
                }
            ),
            "{name}: {reply:?}"
        );
        each(name, kind, cluster.world(at).rows());
    };
    add_subscriptions(&mut cluster);
    run(
        &mut cluster,
        "raise",
        0,
        raise_partition_count("jobs", PARTITIONS_MAX).into(),
    );
    (1..20).for_each(|limit| {
        run(
            &mut cluster,
            "change",
            0,
            set_limit("jobs", 1_000_000 + limit),
        )
    });
    let definitions = cluster.relay_of(0, 1, Cargo::Definitions);
    // Repeat the relay command once per queue definition. One Raft entry applies only some of the
    // definitions, and the messages below are not accepted until all are applied.
    definitions
        .parcels
        .iter()
        .for_each(|_| run(&mut cluster, "adopt", 1, definitions.clone().into()));

    let spread = |first: usize| {
        let all =
            (first..first + PUBLISH_MESSAGES_MAX).map(|n| message(n, n as u32 % PARTITIONS_MAX));
        Op::from(publish("", "jobs", &all.collect::<Vec<_>>()))
    };
    run(&mut cluster, "publish to all partitions", 0, spread(0));
    for number in 1..RELAY_PARCELS_MAX {
        cluster.ok(0, publish("", "jobs", &[message(100_000 + number, 1)]));
    }
    let many = cluster.relay_of(0, 1, Cargo::Placed);
    let numbers: Vec<u64> = many.parcels.iter().map(|parcel| parcel.number).collect();
    assert_eq!(numbers.len(), RELAY_PARCELS_MAX);
    run(&mut cluster, "take the most parcels", 1, many.into());
    run(&mut cluster, "trim", 0, TrimRelayed { numbers }.into());

    let longest: Vec<Message> = (0..PUBLISH_MESSAGES_MAX)
        .map(|number| message(200_000 + number, 1))
        .collect();
    cluster.ok(0, publish("", "jobs", &longest));
    let longest = cluster.relay_of(0, 1, Cargo::Placed);
    run(&mut cluster, "take the longest parcel", 1, longest.into());

    run(&mut cluster, "pass on", 0, widest_relay().into());

    // Register the maximum number of waits for events. Each wait publishes to `jobs`, where the
    // many subscriptions make a publish expensive.
    let waits = (0..TRANSACTION_PARTS_MAX).map(|number| wait(&number.to_string(), "jobs", 0));
    cluster.ok(3, steps(3, waits));
    let joins = cluster.relay_of(3, 0, Cargo::Joins);
    run(&mut cluster, "take the most joins", 0, joins.into());

    let replies = cluster
        .world(0)
        .entry((3..7).map(|nth| spread(nth * 100_000)).collect());
    assert!(
        replies[0].is_ok() && replies[3] == Err(Refusal::Postponed),
        "an entry makes a bounded number of parcels"
    );
    run(&mut cluster, "delete", 0, delete("jobs"));
}
