//! Tests workflow steps that a queue's consumers execute, and child runs.

use std::assert_matches;

use quorate_machine::command::EntryKind::{self, Missing, Rejected, Returned};
use quorate_machine::command::{
    Address, AddressKind, Attach, Cancel, CreateSub, Entry, OnExhausted, Op, Outcome, Purge,
    PutNamespace, Quotas, Record, Report, Seek, SettleLease, SettleRange, TakeParked, Then,
    Transact,
};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, State};
use quorate_machine::reply::Refusal;
use quorate_terms::workflows::{KEEP_RUNS_MS_DEFAULT, RunState};

use super::super::{Cluster, attach, partition_namespace, partitioned, plain, publish, transact};
use super::{
    FLOW, address, attach_worker, in_partition, input, record_transaction, send, with_message,
    with_step, workflow,
};
use crate::outbox::delete;

/// Acknowledges a leased message with a result or a failure.
pub(super) fn ack_with_result(
    at: u32,
    queue: &str,
    position: u64,
    token: u64,
    report: Result<&str, &str>,
) -> Transact {
    let range = SettleRange {
        first_position: position,
        count: 1,
        first_token: token,
        outcome: Outcome::Ack.into(),
        ..SettleRange::default()
    };
    let (Ok(value) | Err(value)) = report;
    Transact {
        settle: vec![SettleLease {
            queue: queue.into(),
            subscription: String::new(),
            range,
        }],
        reports: vec![Report {
            nth: 0,
            value: value.to_owned().into(),
        }],
        failures: report.err().map(|_| 0).into_iter().collect(),
        ..in_partition(at)
    }
}

/// A cluster in which workflow run `a` waits for a step in partition `at` of the queue `bank`.
fn waiting_for_step(at: u32, ttl_ms: u64) -> Cluster {
    let mut cluster =
        Cluster::with_workflow(workflow(FLOW)).with_definitions([partitioned(plain("bank"), 4)]);
    cluster.start_run("a", "");
    let message = Message {
        partition: Some(at),
        ttl_ms,
        ..input("step", "")
    };
    let suspend = record_transaction(0, cluster.journal_update("a", Then::Suspend));
    cluster.define(with_step(suspend, "bank", message));
    assert_eq!(cluster.state("a"), RunState::Waiting);
    cluster
}

fn execute_step(cluster: &mut Cluster, at: u32, report: Result<&str, &str>) {
    cluster.ok(at, attach(&partition_namespace(at), "bank", 1));
    let lease = cluster.leased(at, "bank").remove(0);
    cluster.ok(
        at,
        ack_with_result(at, "bank", lease.position, lease.token, report),
    );
    cluster.drain();
}

/// The last journal entry of a workflow run that has resumed: its kind, and its value or error.
#[track_caller]
fn last_journal_entry(cluster: &Cluster, id: &str) -> (EntryKind, String) {
    let mut details = cluster.details(0, FLOW, id);
    assert_eq!(details.run.state, RunState::Running);
    let (_, last) = details.entries.pop().expect("it has entries");
    (
        last.kind(),
        String::from_utf8_lossy(&last.value).into_owned() + &last.error,
    )
}

#[test]
fn result_or_failure_of_a_step_wakes_its_run_from_any_partition() {
    for at in 0..3 {
        for (report, kind) in [(Ok("7"), Returned), (Err("7"), Rejected)] {
            let mut cluster = waiting_for_step(at, 0);
            execute_step(&mut cluster, at, report);
            assert_eq!(last_journal_entry(&cluster, "a"), (kind, "7".into()));
        }
    }
}

#[test]
fn run_learns_that_its_step_has_expired_or_is_gone() {
    for at in 0..2 {
        let mut cluster = waiting_for_step(at, 500);
        cluster.wait(500);
        cluster.drain();
        assert_eq!(
            last_journal_entry(&cluster, "a"),
            (Rejected, "its message expired".into())
        );
        let purge = Purge {
            namespace: partition_namespace(at),
            name: "bank".into(),
        };
        for (at, op) in [(at, Op::from(purge)), (0, delete("bank"))] {
            let mut cluster = waiting_for_step(if op.defines().is_some() { 1 } else { at }, 0);
            cluster.ok(at, op);
            cluster.drain();
            cluster.wait(0);
            cluster.drain();
            assert_eq!(last_journal_entry(&cluster, "a"), (Missing, String::new()));
        }
    }
}

#[test]
fn run_learns_that_its_step_was_discarded_because_a_lease_expired() {
    let mut bank = plain("bank");
    bank.settings.lease_ms = 1000;
    bank.settings.max_attempts = 1;
    bank.settings.set_on_exhausted(OnExhausted::Discard);
    let mut cluster = Cluster::with_workflow(workflow(FLOW)).with_definitions([bank.into()]);
    cluster.start_run("a", "");
    let suspend = record_transaction(0, cluster.journal_update("a", Then::Suspend));
    cluster.define(with_step(suspend, "bank", input("step", "")));
    cluster.ok(0, attach(&partition_namespace(0), "bank", 1));
    cluster.wait(1000);
    let error = "its message was discarded after this failure: lease expired";
    assert_eq!(last_journal_entry(&cluster, "a"), (Rejected, error.into()));
}

#[test]
fn step_that_is_cancelled_in_its_handler_may_have_succeeded() {
    for (credit, kind) in [(0, Rejected), (1, Missing)] {
        let mut cluster = waiting_for_step(0, 0);
        cluster.ok(0, attach(&partition_namespace(0), "bank", credit));
        let cancel = vec![Cancel {
            queue: "bank".into(),
            id: "step".into(),
            in_any_state: true,
            ..Cancel::default()
        }];
        let rest = in_partition(0);
        cluster.ok(0, Transact { cancel, ..rest });
        assert_eq!(last_journal_entry(&cluster, "a").0, kind);
    }
}

#[test]
fn parked_step_cannot_be_moved() {
    let mut cluster = waiting_for_step(0, 0);
    cluster.ok(0, attach(&partition_namespace(0), "bank", 1));
    let mut park = ack_with_result(0, "bank", 1, 1, Ok(""));
    park.settle[0].range.set_outcome(Outcome::Park);
    park.reports.clear();
    cluster.ok(0, park);
    let take = Transact {
        take_parked: vec![TakeParked {
            queue: "bank".into(),
            position: 1,
            ..TakeParked::default()
        }],
        ..in_partition(0)
    };
    assert_matches!(cluster.run(0, take), Err(Refusal::InUse { .. }));
    assert_eq!(cluster.state("a"), RunState::Waiting);
}

#[test]
fn purge_spares_a_leased_step() {
    let mut cluster = waiting_for_step(0, 0);
    cluster.ok(0, attach(&partition_namespace(0), "bank", 1));
    cluster.ok(
        0,
        Purge {
            namespace: partition_namespace(0),
            name: "bank".into(),
        },
    );
    cluster.wait(0);
    execute_step(&mut cluster, 0, Ok("7"));
    assert_eq!(last_journal_entry(&cluster, "a"), (Returned, "7".into()));
}

#[test]
fn outcome_does_not_reach_a_later_run_with_the_same_id() {
    let mut cluster = waiting_for_step(1, 0);
    cluster
        .send(AddressKind::ForceCancel, "a")
        .expect("it exists");
    cluster.wait(KEEP_RUNS_MS_DEFAULT);
    assert!(cluster.start_run("a", ""));
    execute_step(&mut cluster, 1, Ok("7"));
    assert_eq!(cluster.journal_kinds("a"), [EntryKind::Started]);
}

#[test]
fn only_its_parent_cancels_a_child_and_gets_its_ending() {
    let mut cluster = Cluster::with_workflow(workflow(FLOW))
        .with_definitions([workflow("ship").into(), attach_worker(0, "ship", 1).into()]);
    cluster.start_run("parent", "");
    cluster.start_run("stranger", "");
    let record = record_transaction(0, cluster.journal_update("parent", Then::Continue));
    cluster.ok(0, with_step(record, "ship", input("child", "")));
    for (id, is_cancelled) in [("stranger", false), ("parent", true)] {
        let record = record_transaction(0, cluster.journal_update(id, Then::Suspend));
        let cancel = address(AddressKind::CancelChild, "child");
        cluster.ok(0, with_message(record, "ship", Message::default(), cancel));
        assert_eq!(
            cluster.details(0, "ship", "child").run.is_cancelled,
            is_cancelled
        );
    }
    let last = Record {
        text: "undone".into(),
        ..cluster.journal_update_for(0, "ship", "child", Then::Cancel)
    };
    cluster.ok(0, record_transaction(0, last));
    assert_eq!(
        last_journal_entry(&cluster, "parent"),
        (Rejected, "undone".into())
    );
    assert_eq!(cluster.state("stranger"), RunState::Waiting);
}

fn call_step(cluster: &mut Cluster, run: &str, queue: &str, id: &str) {
    let record = record_transaction(0, cluster.journal_update(run, Then::Suspend));
    cluster.define(with_step(record, queue, input(id, "")));
}

fn with_two_subscriptions() -> Cluster {
    let ledger = CreateSub {
        queue: "bank".into(),
        name: "ledger".into(),
        ..CreateSub::default()
    };
    let mut cluster = Cluster::with_workflow(workflow(FLOW))
        .with_definitions([plain("bank").into(), ledger.into()]);
    cluster.start_run("a", "");
    call_step(&mut cluster, "a", "bank", "step");
    cluster
}

#[test]
fn step_does_not_take_over_a_run_that_it_did_not_start() {
    for has_ended in [false, true] {
        let mut cluster = Cluster::with_workflow(workflow(FLOW))
            .with_definitions([workflow("pay").into(), attach_worker(0, "pay", 1).into()]);
        cluster.ok(0, publish("", "pay", &[input("theirs", "")]));
        if has_ended {
            cluster.ok(
                0,
                record_transaction(
                    0,
                    cluster.journal_update_for(0, "pay", "theirs", Then::Complete),
                ),
            );
        }
        cluster.start_run("a", "");
        call_step(&mut cluster, "a", "pay", "theirs");
        assert_eq!(
            last_journal_entry(&cluster, "a"),
            (
                Rejected,
                "its id is in use by another message or run".into()
            )
        );
    }
}

#[test]
fn repeated_step_gets_the_result_of_its_finished_child() {
    let mut cluster = Cluster::with_workflow(workflow(FLOW))
        .with_definitions([workflow("pay").into(), attach_worker(0, "pay", 1).into()]);
    cluster.start_run("a", "");
    call_step(&mut cluster, "a", "pay", "own");
    let last = Record {
        value: "7".into(),
        ..cluster.journal_update_for(0, "pay", "own", Then::Complete)
    };
    cluster.ok(0, record_transaction(0, last));
    call_step(&mut cluster, "a", "pay", "own");
    assert_eq!(cluster.journal_kinds("a")[1..], [Returned, Returned]);
    assert_eq!(last_journal_entry(&cluster, "a"), (Returned, "7".into()));
}

#[test]
fn step_is_served_again_although_another_subscription_still_has_its_id() {
    let mut cluster = with_two_subscriptions();
    execute_step(&mut cluster, 0, Err("no"));
    call_step(&mut cluster, "a", "bank", "step");
    assert_eq!(cluster.state("a"), RunState::Waiting);
    assert_eq!(cluster.messages(0, "bank")[0].id, "step");
}

#[test]
fn failure_in_a_subscription_that_no_run_waits_for_parks_the_message() {
    let mut cluster = with_two_subscriptions();
    cluster.ok(
        0,
        Attach {
            subscription: "ledger".into(),
            ..attach("", "bank", 1)
        },
    );
    let mut failure = ack_with_result(0, "bank", 1, 1, Err("declined"));
    failure.settle[0].subscription = "ledger".into();
    cluster.ok(0, failure);
    let (parked, _) = read::peek(
        cluster.store(0),
        "",
        "bank",
        "ledger",
        0,
        9,
        Some(State::Parked),
    )
    .expect("it exists");
    assert_eq!(parked[0].failures[0].reason, "declined");
    assert_eq!(cluster.state("a"), RunState::Waiting);
}

#[test]
fn step_survives_a_seek_backwards() {
    let mut cluster = with_two_subscriptions();
    cluster.ok(
        0,
        Seek {
            queue: "bank".into(),
            ..Seek::default()
        },
    );
    cluster.wait(0);
    assert_eq!(cluster.state("a"), RunState::Waiting);
    execute_step(&mut cluster, 0, Ok("7"));
    assert_eq!(last_journal_entry(&cluster, "a"), (Returned, "7".into()));
}

#[test]
fn step_for_an_unknown_subscription_is_not_published() {
    let mut cluster =
        Cluster::with_workflow(workflow(FLOW)).with_definitions([plain("bank").into()]);
    cluster.start_run("a", "");
    let step = Address {
        subscription: "defualt".into(),
        ..Address::default()
    };
    let record = record_transaction(0, cluster.journal_update("a", Then::Suspend));
    let refusal = cluster.run(0, with_message(record, "bank", input("step", ""), step));
    assert_matches!(refusal, Err(Refusal::UnknownSubscription { .. }));
}

#[test]
fn run_learns_that_its_step_was_in_transit_to_a_deleted_queue() {
    let mut cluster =
        Cluster::with_workflow(workflow(FLOW)).with_definitions([partitioned(plain("bank"), 2)]);
    cluster.start_run("a", "");
    let message = Message {
        partition: Some(1),
        ..input("step", "")
    };
    let record = record_transaction(0, cluster.journal_update("a", Then::Suspend));
    cluster.ok(0, with_step(record, "bank", message));
    cluster.define(delete("bank"));
    assert_eq!(last_journal_entry(&cluster, "a"), (Missing, String::new()));
}

/// A cluster with a byte quota of 10,000, a queue `bank`, and a workflow run `a` whose journal has
/// `mib` MiB.
pub(super) fn cluster_over_byte_quota(mib: usize) -> Cluster {
    let mut cluster =
        Cluster::with_workflow(workflow(FLOW)).with_definitions([plain("bank").into()]);
    cluster.start_run("a", "");
    let (namespaces, _) = read::namespaces(cluster.store(0), "", 1).expect("memory works");
    let quota = PutNamespace {
        name: "default".into(),
        revision: namespaces[0].revision,
        quotas: Some(Quotas {
            bytes: 10_000,
            ..Quotas::default()
        }),
    };
    cluster.ok(0, quota);
    let large = Entry {
        value: vec![1; 1 << 20].into(),
        ..Entry::of(EntryKind::StepDone)
    };
    for _ in 0..mib {
        let record = Record {
            entries: vec![large.clone()],
            ..cluster.journal_update("a", Then::Continue)
        };
        cluster.ok(0, record_transaction(0, record));
    }
    cluster
}

#[test]
fn journals_beyond_the_quota_hold_up_neither_steps_nor_relayed_messages() {
    let mut cluster = cluster_over_byte_quota(18);
    cluster.ok(
        1,
        transact(&partition_namespace(1), "bank", &[input("relayed", "")]),
    );
    call_step(&mut cluster, "a", "bank", "step");
    assert_eq!(cluster.messages(0, "bank").len(), 2);
}

#[test]
fn relayed_starts_and_signals_have_a_bounded_reserve() {
    for (mib, runs, signals) in [(2, 2, 20), (18, 1, 1)] {
        let mut cluster = cluster_over_byte_quota(mib);
        for _ in 0..20 {
            cluster.ok(1, send(1, 0, address(AddressKind::Signal, "a")));
        }
        cluster.drain();
        assert_eq!(cluster.details(0, FLOW, "a").run.unread, signals);
        let mut cluster = cluster_over_byte_quota(mib);
        cluster.ok(
            1,
            transact(&partition_namespace(1), FLOW, &[input("b", "")]),
        );
        cluster.drain();
        assert_eq!(cluster.leased(0, FLOW).len(), runs);
    }
}

#[test]
fn children_leave_part_of_the_reserve_to_other_steps() {
    let mut cluster = cluster_over_byte_quota(0);
    let mut accepted = |queue: &str| {
        let attempts = (0..20).take_while(|number| {
            let message = Message {
                body: vec![1; 1_000_000].into(),
                ..input(&format!("{queue}{number}"), "")
            };
            let record = record_transaction(0, cluster.journal_update("a", Then::Continue));
            cluster.run(0, with_step(record, queue, message)).is_ok()
        });
        attempts.count()
    };
    assert_eq!([accepted(FLOW), accepted("bank")], [8, 8]);
}

#[test]
fn repeated_step_with_a_chosen_id_is_not_refused_for_its_own_message() {
    for (republishes, length) in [(false, 1), (true, 2)] {
        let mut cluster =
            Cluster::with_workflow(workflow(FLOW)).with_definitions([plain("bank").into()]);
        cluster.start_run("a", "");
        cluster.ok(0, publish("", "bank", &[input("chosen", "")]));
        let step = Address {
            name: "bank#1".into(),
            id: "generated".into(),
            republishes,
            ..Address::default()
        };
        let record = record_transaction(0, cluster.journal_update("a", Then::Suspend));
        cluster.ok(0, with_message(record, "bank", input("chosen", ""), step));
        assert_eq!(cluster.messages(0, "bank").len(), length);
    }
}

#[test]
fn run_that_is_started_again_takes_over_its_open_step() {
    let mut cluster = with_two_subscriptions();
    // Start the run again, as after a restore. The new run gets another position, but uses the same
    // step ids.
    cluster.start_run("again", "");
    call_step(&mut cluster, "again", "bank", "step");
    execute_step(&mut cluster, 0, Ok("7"));
    assert_eq!(
        last_journal_entry(&cluster, "again"),
        (Returned, "7".into())
    );
}

#[test]
fn step_may_reuse_an_id_that_its_subscription_has_finished() {
    let mut cluster = with_two_subscriptions();
    execute_step(&mut cluster, 0, Ok("7"));
    let other = Address {
        id: "other".into(),
        ..Address::default()
    };
    let record = record_transaction(0, cluster.journal_update("a", Then::Suspend));
    cluster.ok(0, with_message(record, "bank", input("step", ""), other));
    assert_eq!(cluster.state("a"), RunState::Waiting);
}

#[test]
fn child_keeps_its_parent_across_a_restart() {
    let mut cluster = Cluster::with_workflow(workflow(FLOW));
    let header = |name: &str| Header {
        name: name.into(),
        value: "flow/a".into(),
    };
    let headers = ["quorate-run", "quorate-step"].map(header);
    for (id, count) in [("child", 2), ("forwarded", 1)] {
        let message = Message {
            headers: headers[..count].to_vec(),
            ..input(id, "")
        };
        cluster.ok(0, publish("", FLOW, &[message]));
        cluster.commit_record(id, Then::Restart);
        let (_, started) = cluster.details(0, FLOW, id).entries.remove(0);
        assert_eq!(started.name.is_empty(), count == 1);
    }
}

#[test]
fn run_that_is_passed_on_goes_to_the_partition_of_its_key() {
    let mut cluster = Cluster::modelled().with_definitions([partitioned(workflow(FLOW), 2)]);
    let home = quorate_terms::partitions::of_key(b"anna", 2);
    let start = Message {
        partition: Some(1 - home),
        ..input("a", "anna")
    };
    cluster.ok(3, transact(&partition_namespace(3), FLOW, &[start]));
    cluster.drain();
    assert_eq!(cluster.messages(home, FLOW).len(), 1);
}
