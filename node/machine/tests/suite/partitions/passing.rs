//! Tests messages that are relayed through partition 0, and the round-robin placement of messages
//! without a key.

use std::assert_matches;

use quorate_machine::command::{AvoidPartitions, Cargo, Relay, TrimRelayed};
use quorate_machine::limits::STALLED_OUTBOX_MS;
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::Refusal;
use quorate_machine::tables::Table;
use quorate_machine::versions::OUTBOXES;

use super::{Cluster, messages_for, partition_namespace, partitioned, plain, publish, transact};
use crate::outbox::{delete, set_limit};

/// A cluster whose queue `mail` has only two partitions, so partition 3 lacks it.
fn with_two_partitions() -> Cluster {
    Cluster::modelled().with_definitions([partitioned(plain("mail"), 2)])
}

impl Cluster {
    /// Publishes in partition 3, and relays the messages to partition 0 without removing them from
    /// partition 3's outbox.
    fn relay_to_partition_0(&mut self, queue: &str, messages: &[Message]) -> Relay {
        self.ok(3, transact(&partition_namespace(3), queue, messages));
        let outbox = self
            .outboxes(3)
            .into_iter()
            .find(|one| one.queue == queue)
            .expect("it is in transit");
        let relay = self.relay(&outbox, 0);
        assert_eq!(self.deliver(0, &relay).1, None);
        relay
    }

    /// Relays partition 0's waiting messages to partition `target`, and removes them from the
    /// outbox.
    fn forward_to(&mut self, target: u32) {
        let relay = self.relay_of(0, target, Cargo::Placed);
        assert_eq!(self.deliver(target, &relay).1, None);
        self.ok(
            0,
            TrimRelayed {
                numbers: relay.parcels.iter().map(|parcel| parcel.number).collect(),
            },
        );
    }

    /// The indexes of the relay command's batches that have not reached their final partition.
    fn pending_parcel_indexes(&self, relay: &Relay) -> Vec<usize> {
        let numbers: Vec<u64> = relay.parcels.iter().map(|parcel| parcel.number).collect();
        let onward = read::onward(self.store(0), relay, &numbers).expect("the namespace exists");
        onward
            .iter()
            .filter_map(|one| numbers.iter().position(|number| *number == one.parcel))
            .collect()
    }

    fn publish_without_key(&mut self, bodies: &str) {
        for body in bodies.bytes() {
            self.ok(
                0,
                publish(
                    "",
                    "jobs",
                    &[Message {
                        body: vec![body].into(),
                        ..Message::default()
                    }],
                ),
            );
        }
    }

    fn all_bodies(&self) -> Vec<String> {
        (0..4).map(|at| self.bodies(at, "jobs")).collect()
    }
}

#[test]
fn recreated_queue_does_not_get_the_untrimmed_messages_again() {
    for create in [plain("mail").into(), partitioned(plain("mail"), 2)] {
        let mut cluster = Cluster::modelled().with_definitions([create.clone()]);
        let relay = cluster.relay_to_partition_0("mail", &messages_for(0, "ab"));
        cluster.ok(0, delete("mail"));
        let end = relay.parcels[0].end();
        assert_eq!(
            cluster.deliver(0, &relay),
            (end, None),
            "the source can trim without the queue"
        );
        cluster.ok(0, create);
        cluster.ok(
            3,
            transact(&partition_namespace(3), "mail", &messages_for(0, "c")),
        );
        cluster.drain();
        assert_eq!(cluster.bodies(0, "mail"), "c");
    }
}

#[test]
fn markers_of_former_queues_are_removed_and_a_stale_relay_is_still_a_repeat() {
    let mut cluster = Cluster::new();
    let mut relays = Vec::new();
    for name in (0..200).map(|number| format!("reply-{number}")) {
        cluster.ok(0, plain(&name));
        relays.push(cluster.relay_to_partition_0(&name, &messages_for(0, "a")));
        cluster.drain();
    }
    let markers = cluster
        .store(0)
        .rows()
        .filter(|(key, _)| key[0] == Table::Passed as u8)
        .count();
    assert!(markers < 30, "{markers} markers");
    for relay in relays {
        cluster.deliver(0, &relay);
        assert_eq!(cluster.bodies(0, &relay.queue), "a");
    }
}

#[test]
fn only_the_parcels_for_a_stalled_partition_stay_pending() {
    for (stalled, healthy) in [(0, 1), (1, 0)] {
        let mut cluster = with_two_partitions();
        cluster.define(set_limit("mail", 1));
        cluster.define(publish("", "mail", &messages_for(stalled, "x")));
        cluster.relay_to_partition_0("mail", &messages_for(stalled, "a"));
        let relay = cluster.relay_to_partition_0("mail", &messages_for(healthy, "b"));
        assert_eq!(cluster.pending_parcel_indexes(&relay), [0, 1]);
        cluster.forward_to(healthy);
        assert_eq!(cluster.pending_parcel_indexes(&relay), [0]);
        assert_eq!(cluster.bodies(healthy, "mail"), "b");
        cluster.ok(0, set_limit("mail", 9));
        cluster.drain();
        assert!(cluster.pending_parcel_indexes(&relay).is_empty());
        assert_eq!(cluster.bodies(stalled, "mail"), "xa");
    }
}

#[test]
fn parcel_that_was_passed_on_in_version_6_is_taken_once_and_stays_pending() {
    let mut cluster = with_two_partitions();
    cluster.ok(
        3,
        transact(&partition_namespace(3), "mail", &messages_for(1, "a")),
    );
    let old = Relay {
        floor: 0,
        ..cluster.relay_of(3, 0, Cargo::Unplaced)
    };
    cluster.world(0).version = Some(OUTBOXES);
    cluster.deliver(0, &old);
    cluster.world(0).version = None;
    let relay = cluster.relay_to_partition_0("mail", &messages_for(0, "b"));
    cluster.forward_to(0);
    assert_eq!(cluster.pending_parcel_indexes(&relay), [0]);
    cluster.forward_to(1);
    assert!(cluster.pending_parcel_indexes(&relay).is_empty());
    assert_eq!(cluster.bodies(1, "mail"), "a");
}

#[test]
fn messages_without_a_key_avoid_the_partitions_that_are_down() {
    let mut cluster = Cluster::modelled().with_definitions([partitioned(plain("jobs"), 4)]);
    let avoid = |partitions: &[u32]| AvoidPartitions {
        namespace: "default".into(),
        partitions: partitions.into(),
    };
    cluster.ok(0, avoid(&[1, 3]));
    cluster.publish_without_key("abcd");
    cluster.ok(0, avoid(&[]));
    cluster.publish_without_key("efg");
    cluster.drain();
    assert_eq!(cluster.all_bodies(), ["acf", "g", "bd", "e"]);
}

#[test]
fn messages_without_a_key_avoid_a_stalled_outbox_until_it_moves_again() {
    let mut cluster = Cluster::modelled().with_definitions([partitioned(plain("jobs"), 4)]);
    cluster.ok(0, publish("", "jobs", &messages_for(1, "x")));
    cluster.world(0).advance(STALLED_OUTBOX_MS);
    cluster.publish_without_key("abcd");
    cluster.drain();
    cluster.publish_without_key("e");
    cluster.drain();
    assert_eq!(cluster.all_bodies(), ["ad", "xe", "b", "c"]);
}

#[test]
fn messages_without_a_key_avoid_a_full_partition_0_and_are_refused_when_all_are_full() {
    let mut cluster =
        Cluster::modelled().with_definitions([partitioned(plain("jobs"), 2), set_limit("jobs", 1)]);
    cluster.ok(0, publish("", "jobs", &messages_for(0, "x")));
    cluster.publish_without_key("ab");
    cluster.drain();
    assert_eq!(cluster.bodies(1, "jobs"), "a");
    cluster.world(0).advance(STALLED_OUTBOX_MS);
    let refused = cluster.run(0, publish("", "jobs", &[Message::default()]));
    assert_matches!(refused, Err(Refusal::QueueFull { .. }));
}

#[test]
fn recreated_queue_does_not_get_what_it_took_in_version_6_again() {
    let mut cluster = Cluster::modelled().with_definitions([plain("mail").into()]);
    cluster.ok(
        3,
        transact(&partition_namespace(3), "mail", &messages_for(0, "a")),
    );
    let relay = Relay {
        floor: 0,
        ..cluster.relay_of(3, 0, Cargo::Unplaced)
    };
    cluster.world(0).version = Some(OUTBOXES);
    cluster.deliver(0, &relay);
    cluster.world(0).version = None;
    cluster.ok(0, delete("mail"));
    cluster.define(plain("mail"));
    assert_eq!(cluster.bodies(0, "mail"), "");
}

#[test]
fn parcel_of_version_6_does_not_wait_for_itself_in_the_shard_of_partition_0() {
    let mut cluster = with_two_partitions();
    cluster.world(0).version = Some(OUTBOXES);
    for body in ["a", "b"] {
        cluster.ok(
            2,
            transact(&partition_namespace(2), "mail", &messages_for(1, body)),
        );
        cluster.deliver(
            0,
            &Relay {
                floor: 0,
                ..cluster.relay_of(2, 0, Cargo::Unplaced)
            },
        );
    }
    let relay = cluster.relay_of(2, 0, Cargo::Unplaced);
    assert_eq!(cluster.pending_parcel_indexes(&relay), [0, 1]);
    cluster.forward_to(1);
    assert!(cluster.pending_parcel_indexes(&relay).is_empty());
}
