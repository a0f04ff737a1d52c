//! Tests relays in which earlier messages are blocked because the workflow rejects them. Later
//! signals, cancels and resumes must overtake those messages.

use std::assert_matches;

use quorate_machine::command::{AddressKind, EntryKind, Relay, Then, TrimRelayed};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Outbound};
use quorate_machine::reply::{Refusal, Reply};
use quorate_terms::workflows::{KEEP_RUNS_MS_DEFAULT, RunState};

use super::super::{Cluster, partition_namespace, partitioned, publish, transact};
use super::steps::cluster_over_byte_quota;
use super::{
    FLOW, address, attach_worker, in_partition, input, record_transaction, send, with_message,
    with_step, workflow,
};

impl Cluster {
    /// Builds a relay command from the items of `outbox` that may overtake blocked ones: child run
    /// starts, signals, cancels and resumes. Assumes that no item has left the outbox yet.
    pub(super) fn overtaking_relay(&self, outbox: &Outbound) -> Relay {
        let store = self.store(outbox.source);
        let (page, _) = read::queued(store, &outbox.key, 0).expect("memory works");
        let passing = page.iter().filter(|parcel| parcel.may_overtake);
        let numbers = Vec::from_iter(passing.map(|parcel| parcel.number));
        Relay {
            overtakes: true,
            ..read::relay(store, outbox, outbox.target, &numbers).expect("memory works")
        }
    }

    /// Applies a relay command that bypasses blocked batches. Returns the sequence numbers of the
    /// batches that were accepted. The source partition must remove those from its outbox.
    #[track_caller]
    fn apply_overtaking_relay(&mut self, relay: &Relay) -> Vec<u64> {
        match self.ok(0, relay.clone()) {
            Reply::Overtaken { numbers, .. } => numbers,
            other => panic!("{other:?}"),
        }
    }
}

/// A cluster in which workflow run `a` has filled the quota, so that the start of run `b` waits in
/// an outbox of partition 1.
fn cluster_with_blocked_start() -> (Cluster, Outbound) {
    let mut cluster = cluster_over_byte_quota(18);
    let start = transact(&partition_namespace(1), FLOW, &[input("b", "")]);
    cluster.ok(1, start);
    cluster.drain();
    let outbox = cluster.outboxes(1).remove(0);
    (cluster, outbox)
}

#[test]
fn signal_overtakes_once_and_only_if_its_run_has_arrived() {
    let (mut cluster, outbox) = cluster_with_blocked_start();
    for run in ["b", "a"] {
        cluster.ok(1, send(1, 0, address(AddressKind::Signal, run)));
    }
    let delayed = cluster.relay(&outbox, 0);
    let overtaking = cluster.overtaking_relay(&outbox);
    let numbers = cluster.apply_overtaking_relay(&overtaking);
    assert_eq!(numbers, [overtaking.parcels[1].number]);
    assert_eq!(cluster.apply_overtaking_relay(&overtaking), numbers);
    assert_eq!(cluster.details(0, FLOW, "a").run.unread, 1);

    cluster.commit_record("a", Then::Complete);
    cluster.wait(KEEP_RUNS_MS_DEFAULT);
    assert_eq!(cluster.apply_overtaking_relay(&delayed), numbers);
    cluster.drain();
    assert_eq!(cluster.in_transit(), 0);
    assert_eq!(
        cluster.journal_kinds("b"),
        [EntryKind::Started, EntryKind::Signal]
    );
    assert_eq!(cluster.apply_overtaking_relay(&delayed), numbers);
}

#[test]
fn cancel_overtakes_a_signal_that_waits_at_the_quota() {
    let (mut cluster, outbox) = cluster_with_blocked_start();
    let large = Message {
        body: vec![b'1'; 5000].into(),
        ..Message::default()
    };
    let signal = || address(AddressKind::Signal, "a");
    cluster.ok(1, with_message(in_partition(1), FLOW, large, signal()));
    cluster.ok(1, send(1, 0, address(AddressKind::ForceCancel, "a")));
    let overtaking = cluster.overtaking_relay(&outbox);
    let numbers = cluster.apply_overtaking_relay(&overtaking);
    assert_eq!(numbers, [overtaking.parcels[1].number]);
    assert_eq!(cluster.state("a"), RunState::Cancelled);
    cluster.ok(1, TrimRelayed { numbers });
    assert_eq!(cluster.in_transit(), 2);
}

#[test]
fn child_overtakes_and_shares_a_sequence_only_with_starts_of_its_key() {
    let (mut cluster, outbox) = cluster_with_blocked_start();
    cluster.define(partitioned(workflow("parent"), 2));
    cluster.ok(1, attach_worker(1, "parent", 1));
    let parent = Message {
        partition: Some(1),
        ..input("p", "")
    };
    cluster.ok(1, publish(&partition_namespace(1), "parent", &[parent]));
    let start = transact(&partition_namespace(1), FLOW, &[input("c", "anna")]);
    cluster.ok(1, start);
    for (id, key) in [("free", "bob"), ("behind", "anna")] {
        let record = record_transaction(
            1,
            cluster.journal_update_for(1, "parent", "p", Then::Continue),
        );
        cluster.ok(1, with_step(record, FLOW, input(id, key)));
    }
    let (page, _) = read::queued(cluster.store(1), &outbox.key, 0).expect("memory works");
    assert_eq!(page[1].sequences, page[3].sequences);
    assert_ne!(page[1].sequences, page[2].sequences);
    let mut overtaking = cluster.overtaking_relay(&outbox);
    overtaking.parcels.truncate(1);
    assert_eq!(
        cluster.apply_overtaking_relay(&overtaking),
        [page[2].number]
    );
    assert_eq!(cluster.state("free"), RunState::Running);
}

#[test]
fn full_outbox_still_accepts_a_signal() {
    let (mut cluster, _) = cluster_with_blocked_start();
    let large = Message {
        body: vec![b'1'; 1 << 20].into(),
        ..Message::default()
    };
    let start = transact(&partition_namespace(1), FLOW, &[large]);
    let refusal = std::iter::repeat_n((), 70).find_map(|()| cluster.run(1, start.clone()).err());
    assert_matches!(refusal, Some(Refusal::TransitFull { .. }));
    cluster.ok(1, send(1, 0, address(AddressKind::Signal, "a")));
}
