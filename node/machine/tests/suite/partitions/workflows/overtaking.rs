//! Signals and commands that pass the parcels which a workflow refuses.

use quorate_machine::command::{AddressKind, EntryKind, Relay, Then, TrimRelayed};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Outbound};
use quorate_machine::reply::Reply;
use quorate_terms::workflows::{KEEP_RUNS_MS_DEFAULT, RunState};

use super::super::{Cluster, partition_namespace, transact};
use super::steps::beyond_the_quota;
use super::{FLOW, address, in_partition, input, send, with_message};

impl Cluster {
    /// The relay of an outbox's signals and commands, from a source that has not trimmed any.
    pub(super) fn overtaking(&self, outbox: &Outbound) -> Relay {
        let store = self.store(outbox.source);
        let page = read::addressed(store, &outbox.key, 0).expect("memory works");
        let numbers = Vec::from_iter(page.found.iter().map(|(number, _)| *number));
        Relay {
            overtakes: true,
            ..read::relay(store, outbox, outbox.target, &numbers).expect("memory works")
        }
    }

    /// Returns the numbers of the parcels that the source must trim.
    #[track_caller]
    fn overtaken_by(&mut self, relay: &Relay) -> Vec<u64> {
        match self.ok(0, relay.clone()) {
            Reply::Overtaken { numbers, .. } => numbers,
            other => panic!("{other:?}"),
        }
    }
}

/// The run `a` has filled the quota, and the start of `b` waits in an outbox of partition 1.
fn blocked() -> (Cluster, Outbound) {
    let mut cluster = beyond_the_quota(18);
    let start = transact(&partition_namespace(1), FLOW, &[input("b", "")]);
    cluster.ok(1, start);
    cluster.drain();
    let outbox = cluster.outboxes(1).remove(0);
    (cluster, outbox)
}

#[test]
fn signal_overtakes_once_and_only_if_its_run_has_arrived() {
    let (mut cluster, outbox) = blocked();
    for run in ["b", "a"] {
        cluster.ok(1, send(1, 0, address(AddressKind::Signal, run)));
    }
    let delayed = cluster.relay(&outbox, 0);
    let overtaking = cluster.overtaking(&outbox);
    let numbers = cluster.overtaken_by(&overtaking);
    assert_eq!(numbers, [overtaking.parcels[1].number]);
    assert_eq!(cluster.overtaken_by(&overtaking), numbers);
    assert_eq!(cluster.details(0, FLOW, "a").run.unread, 1);

    cluster.conclude("a", Then::Complete);
    cluster.wait(KEEP_RUNS_MS_DEFAULT);
    assert_eq!(cluster.overtaken_by(&delayed), numbers);
    cluster.drain();
    assert_eq!(cluster.in_transit(), 0);
    assert_eq!(cluster.kinds("b"), [EntryKind::Started, EntryKind::Signal]);
    assert_eq!(cluster.overtaken_by(&delayed), numbers);
}

#[test]
fn signal_at_the_quota_holds_later_signals_of_its_run_but_no_cancel() {
    let (mut cluster, outbox) = blocked();
    let large = Message {
        body: vec![b'1'; 5000].into(),
        ..Message::default()
    };
    let signal = || address(AddressKind::Signal, "a");
    cluster.ok(1, with_message(in_partition(1), FLOW, large, signal()));
    cluster.ok(1, send(1, 0, signal()));
    cluster.ok(1, send(1, 0, address(AddressKind::ForceCancel, "a")));
    let overtaking = cluster.overtaking(&outbox);
    let numbers = cluster.overtaken_by(&overtaking);
    assert_eq!(numbers, [overtaking.parcels[2].number]);
    assert_eq!(cluster.state("a"), RunState::Cancelled);
    cluster.ok(1, TrimRelayed { numbers });
    assert_eq!(cluster.in_transit(), 3);
}
