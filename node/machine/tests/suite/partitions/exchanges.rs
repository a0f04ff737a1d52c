//! Tests transactions that publish through exchanges from a partition other than 0. Only partition
//! 0 stores exchanges.

use std::assert_matches;

use quorate_machine::command::{
    Cargo, CreateQueue, OnFull, QueueSettings, Relay, Tick, Tolerance, Transact,
};
use quorate_machine::limits::{ENTRY_PARCELS_MAX, PARTITION_FAN_OUT_MAX, SHARED_BYTES_MIN};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::tables::Table;
use quorate_terms::routing::{EXCHANGE_HEADER, EXCHANGES};

use super::{
    Cluster, add_partition, batch, messages_for, partition_namespace, partitioned, plain, transact,
};
use crate::common::World;
use crate::exchanges::bind;
use crate::outbox::{delete, set_limit, target};

impl Cluster {
    /// Builds a transaction for partition `at`, including the exchange routes that its leader would
    /// get from partition 0.
    fn routed_transaction(&self, at: u32, batches: &[&[Message]]) -> Transact {
        let found = read::routing(self.store(0), &partition_namespace(0), &batches.concat())
            .expect("they are valid");
        let publish = batches
            .iter()
            .map(|messages| batch(EXCHANGES, messages))
            .collect();
        Transact {
            namespace: partition_namespace(at),
            publish,
            exchange_routes: found.routes,
            ..Transact::default()
        }
    }
}

fn direct_exchange_message(key: &str, body: &str) -> Message {
    let headers = vec![Header {
        name: EXCHANGE_HEADER.into(),
        value: "amq.direct".into(),
    }];
    Message {
        subject: key.into(),
        body: body.to_owned().into(),
        headers,
        ..Message::default()
    }
}

/// A cluster with two queues, of which `small` holds only one message. Each queue is bound with its
/// own name and with `both` as routing keys.
fn with_two_queues() -> Cluster {
    let bindings =
        ["small", "large"].map(|queue| [queue, "both"].map(|key| bind("amq.direct", queue, key)));
    Cluster::with(
        [target("small", 1), plain("large").into()]
            .into_iter()
            .chain(bindings.concat()),
    )
}

#[test]
fn full_queue_bound_to_an_exchange_does_not_delay_messages_for_other_queues() {
    let cluster = &mut with_two_queues();
    let first = [
        direct_exchange_message("small", "a"),
        direct_exchange_message("both", "b"),
    ];
    cluster.ok(
        1,
        cluster.routed_transaction(
            1,
            &[
                &first,
                &[
                    direct_exchange_message("large", "c"),
                    direct_exchange_message("small", "d"),
                ],
            ],
        ),
    );
    cluster.ok(
        1,
        cluster.routed_transaction(1, &[&[direct_exchange_message("large", "e")]]),
    );
    cluster.drain();
    assert_eq!(
        ["small", "large"].map(|queue| cluster.bodies(0, queue)),
        ["a", "bce"]
    );
    cluster.define(set_limit("small", 3));
    assert_eq!(
        (cluster.bodies(0, "small"), cluster.in_transit()),
        ("abd".into(), 0)
    );
}

#[test]
fn transaction_with_an_unroutable_message_fails_unless_unroutable_messages_are_allowed() {
    let cluster = &mut with_two_queues();
    let mut command = cluster.routed_transaction(
        1,
        &[
            &[direct_exchange_message("large", "a")],
            &[
                direct_exchange_message("lost", "b"),
                direct_exchange_message("both", "c"),
            ],
        ],
    );
    command
        .publish
        .insert(0, batch("large", &messages_for(0, "z")));
    assert_eq!(
        cluster.run(1, command.clone()),
        Err(Refusal::Unroutable("lost".into()))
    );
    assert_eq!(cluster.in_transit(), 0);
    let reply = cluster.ok(
        1,
        Transact {
            tolerance: Tolerance::Unroutable.into(),
            ..command
        },
    );
    assert_matches!(&reply, Reply::Transacted(done) if done.unroutable == [2]);
    cluster.drain();
    assert_eq!(cluster.bodies(0, "large"), "zac");
}

#[test]
fn deleting_a_queue_drops_in_transit_messages_from_exchanges_but_keeps_direct_publishes() {
    let cluster = &mut with_two_queues();
    cluster.ok(
        1,
        cluster.routed_transaction(1, &[&[direct_exchange_message("both", "a")]]),
    );
    cluster.ok(
        1,
        transact(&partition_namespace(1), "small", &messages_for(0, "b")),
    );
    cluster.define(delete("small"));
    assert_eq!(
        (cluster.bodies(0, "large"), cluster.in_transit()),
        ("a".into(), 1)
    );
    cluster.define(plain("small"));
    assert_eq!(cluster.bodies(0, "small"), "b");
}

#[test]
fn message_routed_to_a_queue_without_priorities_loses_its_priority() {
    let cluster = &mut with_two_queues();
    cluster.ok(
        1,
        cluster.routed_transaction(
            1,
            &[&[Message {
                priority: 3,
                ..direct_exchange_message("large", "a")
            }]],
        ),
    );
    cluster.drain();
    assert_eq!(
        cluster.messages(0, "large"),
        [direct_exchange_message("large", "a")]
    );
}

#[test]
fn cross_partition_fan_out_is_accepted_up_to_its_limit_and_rejected_above() {
    let cluster = &mut Cluster::new();
    let message = [direct_exchange_message("all", &"a".repeat(1 << 20))];
    cluster
        .0
        .iter_mut()
        .for_each(|world| world.unchecked = true);
    let add = |cluster: &mut Cluster, nth| {
        cluster.ok(0, plain(&format!("q{nth}")));
        cluster.ok(0, bind("amq.direct", &format!("q{nth}"), "all"));
    };
    (0..PARTITION_FAN_OUT_MAX).for_each(|nth| add(cluster, nth));
    cluster.ok(1, cluster.routed_transaction(1, &[&message]));
    assert_eq!(cluster.in_transit(), PARTITION_FAN_OUT_MAX);
    add(cluster, PARTITION_FAN_OUT_MAX);
    let found = read::routing(cluster.store(0), &partition_namespace(0), &message);
    assert_matches!(found, Err(ReadError::Refused(Refusal::LimitReached { .. })));
}

#[test]
fn large_body_fanned_out_across_partitions_arrives_intact_in_every_queue() {
    let cluster = &mut Cluster::with([partitioned(plain("jobs"), 2)]);
    cluster.define(plain("audit"));
    ["jobs", "audit"]
        .into_iter()
        .for_each(|queue| cluster.define(bind("amq.fanout", queue, "")));
    let headers = vec![Header {
        name: EXCHANGE_HEADER.into(),
        value: "amq.fanout".into(),
    }];
    let body = "x".repeat(2 * SHARED_BYTES_MIN);
    let message = |to| Message {
        body: body.clone().into(),
        headers: headers.clone(),
        partition: Some(to),
        ..Message::default()
    };
    for at in [0, 3] {
        let command = cluster.routed_transaction(at, &[&[message(0), message(1)]]);
        cluster.ok(at, command);
    }
    cluster.drain();
    assert!(cluster.has_rows(0, &[Table::Link]), "the body is shared");
    assert!((0..2).all(|at| cluster.messages(at, "jobs") == [message(at), message(at)]));
    assert!(cluster.bodies(0, "audit") == body.repeat(4));
    ["jobs", "audit"]
        .into_iter()
        .for_each(|queue| cluster.define(delete(queue)));
    for at in [0, 1, 3] {
        cluster.ok(at, Tick {});
        assert!(
            !cluster.has_rows(at, &[Table::Body, Table::Link, Table::Pin, Table::Parcel]),
            "partition {at}"
        );
    }
}

#[test]
fn in_transit_message_from_an_exchange_does_not_enter_a_recreated_queue() {
    let cluster = &mut with_two_queues();
    cluster.ok(
        1,
        cluster.routed_transaction(1, &[&[direct_exchange_message("both", "a")]]),
    );
    cluster.ok(0, delete("small"));
    cluster.define(plain("small"));
    assert_eq!(
        (
            ["small", "large"].map(|it| cluster.bodies(0, it)),
            cluster.in_transit()
        ),
        (["".into(), "a".into()], 0)
    );
}

#[test]
fn cross_partition_message_over_the_target_queue_byte_limit_is_still_delivered() {
    let large = "x".repeat(200);
    for (on_full, partitions) in [
        (OnFull::Reject, 0),
        (OnFull::DropOldest, 0),
        (OnFull::Reject, 2),
    ] {
        let queue = QueueSettings {
            max_bytes: 150,
            on_full: on_full.into(),
            ..QueueSettings::default()
        };
        let create = CreateQueue {
            queue,
            ..plain("small")
        };
        let create = if partitions == 0 {
            create.into()
        } else {
            partitioned(create, partitions)
        };
        let cluster = &mut Cluster::with([create, bind("amq.direct", "small", "small")]);
        let home = partitions / 2;
        let message = Message {
            partition: Some(1),
            ..direct_exchange_message("small", &large)
        };
        cluster.ok(
            3,
            cluster.routed_transaction(3, &[&[message.clone(), message]]),
        );
        cluster.drain();
        // With `OnFull::Reject`, the queue holds only one oversized message at a time. Its limit
        // thus still applies backpressure.
        let stored = if on_full == OnFull::Reject { 1 } else { 2 };
        assert_eq!(
            cluster.bodies(home, "small"),
            large.repeat(stored),
            "{on_full:?}"
        );
        assert_eq!(cluster.in_transit() > 0, stored == 1);
    }
}

#[test]
fn response_to_a_large_fan_out_reports_that_messages_are_still_in_transit() {
    let cluster =
        &mut Cluster::with([partitioned(plain("zz"), 2), bind("amq.direct", "zz", "all")]);
    cluster.world(0).unchecked = true;
    for nth in 0..600 {
        cluster.ok(0, plain(&format!("q{nth}")));
        cluster.ok(0, bind("amq.direct", &format!("q{nth}"), "all"));
    }
    let reply = cluster.ok(
        0,
        transact(
            "",
            EXCHANGES,
            &[Message {
                partition: Some(1),
                ..direct_exchange_message("all", "a")
            }],
        ),
    );
    assert_matches!(&reply, Reply::Transacted(done) if done.fan_out != 0 && done.transit.is_some());
}

#[test]
fn transaction_with_too_many_cross_partition_sends_for_one_log_entry_is_rejected() {
    let mut world = World::new();
    let count = 64;
    world.unchecked = true;
    let names = Vec::from_iter((0..ENTRY_PARCELS_MAX / 63 + 2).map(|nth| format!("q{nth}")));
    let queues = names.iter().flat_map(|name| {
        [
            partitioned(plain(name), count),
            bind("amq.direct", name, "all"),
        ]
    });
    (1..count)
        .map(add_partition)
        .chain(queues)
        .for_each(|op| drop(world.run(op).expect("it is accepted")));
    let messages = Vec::from_iter((0..count).map(|to| Message {
        partition: Some(to),
        ..direct_exchange_message("all", "a")
    }));
    let reply = world.run(transact("", EXCHANGES, &messages).into());
    assert_matches!(
        reply,
        Err(Refusal::LimitReached {
            limit: ENTRY_PARCELS_MAX,
            ..
        })
    );
}

#[test]
fn in_transit_message_sent_to_the_wrong_shard_is_rejected_instead_of_discarded() {
    let cluster = &mut with_two_queues();
    cluster.ok(
        1,
        cluster.routed_transaction(1, &[&[direct_exchange_message("large", "a")]]),
    );
    let relay = Relay {
        namespace: "elsewhere@0".into(),
        ..cluster.relay_of(1, 0, Cargo::Unplaced)
    };
    assert_matches!(
        cluster.deliver(0, &relay),
        (0, Some(Refusal::UnknownNamespace(_)))
    );
}
