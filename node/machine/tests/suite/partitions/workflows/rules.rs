//! Tests the life cycle of a workflow run: start, journal updates, signals, cancellation and
//! expiry.

use std::assert_matches;

use quorate_machine::command::EntryKind::{
    Cancel, Cancelled, Received, Resume, Signal, Started, StepDone,
};
use quorate_machine::command::{
    self, Action, Address, AddressKind, CreateQueue, CreateSub, Entry, Forward, Op, Order, Purge,
    Put, PutNamespace, QueueSettings, Quotas, Record, Seek, Settings, TakeParked, Then, Transact,
    Unpark, UpdateQueue,
};
use quorate_machine::limits::LEASE_MS_DEFAULT;
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::{Outcome, Refusal};
use quorate_machine::tables::Table;
use quorate_terms::workflows::{KEEP_RUNS_MS_DEFAULT, RunState};

use super::super::{Cluster, attach, partitioned, plain, publish, raise_partition_count};
use super::{
    FLOW, address, attach_worker, entry, input, record_transaction, send, with_message, workflow,
};
use crate::common::World;

const TABLES: [Table; 5] = [
    Table::Journal,
    Table::JournalEntry,
    Table::FinishedId,
    Table::FinishedRun,
    Table::ReturnAddress,
];

fn cluster() -> Cluster {
    Cluster::with_workflow(workflow(FLOW))
}

#[track_caller]
fn invalid_field(outcome: Outcome) -> &'static str {
    match outcome {
        Err(Refusal::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    }
}

#[test]
fn id_starts_one_run_until_the_finished_run_expires() {
    let mut cluster = cluster();
    assert!(cluster.start_run("a", ""));
    assert!(!cluster.start_run("a", ""));
    cluster.commit_record("a", Then::Complete);
    cluster.wait(KEEP_RUNS_MS_DEFAULT - 1);
    assert!(!cluster.start_run("a", ""));
    cluster.wait(1);
    assert!(!cluster.has_rows(0, &TABLES));
    assert!(cluster.start_run("a", ""));
}

#[test]
fn suspended_or_parked_run_holds_its_key_but_no_other() {
    for then in [Then::Suspend, Then::Park] {
        let mut cluster = cluster();
        cluster.start_run("first", "anna");
        cluster.start_run("second", "anna");
        cluster.commit_record("first", then);
        cluster.start_run("other", "bob");
        cluster.wait(10_000);
        assert_eq!(cluster.state("other"), RunState::Running);
        let second = cluster.details(0, FLOW, "second");
        assert_eq!(
            (second.run.state, &*second.behind),
            (RunState::Queued, "first")
        );
        cluster
            .send(AddressKind::Resume, "first")
            .expect("it exists");
        assert_eq!(cluster.state("second"), RunState::Queued);
        cluster.commit_record("first", Then::Complete);
        assert_eq!(cluster.state("second"), RunState::Running);
    }
}

#[test]
fn record_needs_the_current_lease_and_commits_once_with_its_writes() {
    let mut cluster = cluster();
    cluster.start_run("a", "");
    let step = |cluster: &Cluster, value: &'static str| Transact {
        put: vec![Put {
            key: "paid".into(),
            value: value.into(),
            ..Put::default()
        }],
        ..record_transaction(
            0,
            Record {
                entries: vec![entry(StepDone, "book#1")],
                ..cluster.journal_update("a", Then::Continue)
            },
        )
    };
    let late = step(&cluster, "late");
    cluster.wait(LEASE_MS_DEFAULT);
    assert_eq!(cluster.run(0, late), Err(Refusal::StaleLease));
    let current = step(&cluster, "current");
    cluster.ok(0, current.clone());
    assert_eq!(cluster.run(0, current), Err(Refusal::StaleLease));
    assert_eq!(cluster.journal_kinds("a"), [Started, StepDone]);
    let paid = read::kv(cluster.store(0), "", &["paid".into()]).expect("memory works");
    assert_eq!((paid[0].version, &paid[0].value[..]), (1, &b"current"[..]));
}

#[test]
fn run_does_not_suspend_or_park_past_an_entry_that_it_has_not_seen() {
    for (then, kind) in [
        (Then::Suspend, AddressKind::Signal),
        (Then::Park, AddressKind::Cancel),
    ] {
        let mut cluster = cluster();
        cluster.start_run("a", "");
        let record = cluster.journal_update("a", then);
        cluster.send(kind, "a").expect("it exists");
        cluster.ok(0, record_transaction(0, record));
        assert_eq!(cluster.state("a"), RunState::Running);
    }
}

#[test]
fn run_does_not_complete_or_fail_its_attempt_past_a_cancel_that_it_has_not_seen() {
    for then in [Then::Complete, Then::Restart, Then::Retry] {
        let mut cluster = cluster();
        cluster.start_run("a", "");
        let record = cluster.journal_update("a", then);
        cluster
            .send(AddressKind::Cancel, "a")
            .expect("it is unfinished");
        cluster.ok(0, record_transaction(0, record));
        assert_eq!(cluster.state("a"), RunState::Running);
        assert_eq!(cluster.details(0, FLOW, "a").end, 2);
    }
}

#[test]
fn suspended_run_wakes_at_its_time_or_for_a_signal() {
    let mut cluster = cluster();
    cluster.start_run("a", "");
    let until_ms = cluster.world(0).clock_ms + 86_400_000;
    let record = Record {
        until_ms,
        ..cluster.journal_update("a", Then::Suspend)
    };
    cluster.ok(0, record_transaction(0, record));
    cluster.wait(86_400_000 - 1);
    assert_eq!(cluster.state("a"), RunState::Waiting);
    cluster.wait(1);
    cluster.commit_record("a", Then::Suspend);
    cluster.send(AddressKind::Signal, "a").expect("it exists");
    assert_eq!(cluster.state("a"), RunState::Running);
}

#[test]
fn signal_is_refused_for_an_unknown_finished_or_full_run_and_its_id_deduplicates() {
    let mut create = workflow(FLOW);
    create.queue.journal_entries = Some(10);
    let mut cluster = Cluster::with_workflow(create);
    let refusal = cluster.send(AddressKind::Signal, "a");
    assert_matches!(refusal, Err(Refusal::UnknownRun { .. }));
    cluster.start_run("a", "");
    let once = Address {
        id: "once".into(),
        ..address(AddressKind::Signal, "a")
    };
    for _ in 0..2 {
        cluster.ok(0, send(0, 0, once.clone()));
    }
    let accepted = (0..20).filter(|_| cluster.send(AddressKind::Signal, "a").is_ok());
    assert_eq!(accepted.count(), 8);
    let refusal = cluster.send(AddressKind::Signal, "a");
    assert_matches!(refusal, Err(Refusal::JournalFull { limit: 10, .. }));
    cluster.commit_record("a", Then::Complete);
    let refusal = cluster.send(AddressKind::Signal, "a");
    assert_matches!(refusal, Err(Refusal::RunFinished { .. }));
    cluster.ok(0, send(0, 0, once));
    assert_eq!(cluster.details(0, FLOW, "a").run.unread, 9);
}

#[test]
fn restart_keeps_only_unread_signals_including_one_that_races_it() {
    let mut cluster = cluster();
    cluster.start_run("a", "");
    for _ in 0..2 {
        cluster.send(AddressKind::Signal, "a").expect("it exists");
    }
    let received = Entry {
        link: 1,
        ..entry(Received, "paid#1")
    };
    let restart = Record {
        entries: vec![received],
        ..cluster.journal_update("a", Then::Restart)
    };
    cluster.send(AddressKind::Signal, "a").expect("it exists");
    cluster.ok(0, record_transaction(0, restart));
    assert_eq!(cluster.journal_kinds("a"), [Signal, Signal, Started]);
    let stored = cluster.store(0).rows();
    assert_eq!(
        stored
            .filter(|(key, _)| key[0] == Table::JournalEntry as u8)
            .count(),
        3
    );
}

#[test]
fn cancel_ends_a_run_at_once_only_if_it_never_began_or_is_forced() {
    let mut cluster = cluster();
    for id in ["begun", "queued", "last"] {
        cluster.start_run(id, "anna");
    }
    cluster.commit_record("begun", Then::Park);
    for id in ["queued", "begun", "begun"] {
        cluster.send(AddressKind::Cancel, id).expect("it exists");
    }
    assert_eq!(cluster.journal_kinds("queued"), [Started, Cancelled]);
    assert_eq!(cluster.journal_kinds("begun"), [Started, Cancel]);
    assert_eq!(cluster.state("begun"), RunState::Running);
    cluster.commit_record("begun", Then::Park);
    cluster
        .send(AddressKind::ForceCancel, "begun")
        .expect("it exists");
    assert_eq!(cluster.state("begun"), RunState::Cancelled);
    assert_eq!(cluster.state("last"), RunState::Running);
}

#[test]
fn run_cannot_be_removed_like_a_message() {
    let mut cluster = cluster();
    cluster.start_run("a", "anna");
    cluster.commit_record("a", Then::Park);
    let discard = Unpark {
        queue: FLOW.into(),
        action: Action::Discard.into(),
        ..Unpark::default()
    };
    let cancel = Transact {
        cancel: vec![command::Cancel {
            queue: FLOW.into(),
            position: 1,
            in_any_state: true,
            ..command::Cancel::default()
        }],
        ..Transact::default()
    };
    let take = Transact {
        take_parked: vec![TakeParked {
            queue: FLOW.into(),
            position: 1,
            ..TakeParked::default()
        }],
        ..Transact::default()
    };
    for op in [Op::from(discard), cancel.into(), take.into()] {
        assert_eq!(invalid_field(cluster.run(0, op)), "queue");
    }
    assert_eq!(cluster.state("a"), RunState::Parked);
}

#[test]
fn entries_that_the_worker_did_not_write_never_stop_its_records() {
    let mut create = workflow(FLOW);
    create.queue.journal_entries = Some(10);
    let mut cluster = Cluster::of(|| World {
        unchecked: true,
        ..World::new()
    })
    .with_definitions([create.into(), attach_worker(0, FLOW, 1).into()]);
    cluster.start_run("a", "");
    for _ in 0..3 {
        cluster.send(AddressKind::Resume, "a").expect("it exists");
    }
    assert_eq!(cluster.journal_kinds("a"), [Started, Resume]);
    for _ in 0..1100 {
        cluster.ok(1, send(1, 0, address(AddressKind::Signal, "a")));
    }
    cluster.drain();
    let record = Record {
        entries: vec![entry(StepDone, "undo#1")],
        ..cluster.journal_update("a", Then::Continue)
    };
    cluster.ok(0, record_transaction(0, record));
}

#[test]
fn run_that_restarts_forgets_the_ids_of_old_signals() {
    let mut cluster = cluster();
    cluster.start_run("a", "");
    let signal = |cluster: &mut Cluster, id: u32| {
        let link = cluster.details(0, FLOW, "a").end;
        let address = Address {
            id: id.to_string(),
            ..address(AddressKind::Signal, "a")
        };
        cluster.ok(0, send(0, 0, address));
        (cluster.details(0, FLOW, "a").end > link).then_some(link)
    };
    for id in 0..100 {
        let link = signal(&mut cluster, id).expect("the id is new");
        let received = Entry {
            link,
            ..entry(Received, "paid#1")
        };
        let record = Record {
            entries: vec![received],
            ..cluster.journal_update("a", Then::Restart)
        };
        cluster.ok(0, record_transaction(0, record));
        assert_eq!(signal(&mut cluster, id), None);
        cluster.commit_record("a", Then::Suspend);
        cluster.wait(KEEP_RUNS_MS_DEFAULT);
        cluster.send(AddressKind::Resume, "a").expect("it exists");
    }
    let rows = cluster
        .store(0)
        .rows()
        .filter(|(key, _)| key[0] == Table::JournalEntry as u8);
    assert!(rows.count() < 25);
    assert!(signal(&mut cluster, 99).is_some());
}

#[test]
fn runs_that_share_an_id_are_read_by_position() {
    let mut cluster = Cluster::with([workflow(FLOW).into()]);
    cluster.start_run("@0.2", "");
    cluster.start_run("", "");
    for position in [1, 2] {
        let found = read::run_at(cluster.store(0), "", FLOW, position, 0, 1).expect("it exists");
        assert_eq!((&*found.run.id, found.run.position), ("@0.2", position));
    }
    assert!(read::run_at(cluster.store(0), "", FLOW, 3, 0, 1).is_err());
}

#[test]
fn unread_late_and_stray_signals_reach_the_queue_for_them() {
    let forward = Forward {
        dropped: "unread".into(),
        ..Forward::default()
    };
    let create = CreateQueue {
        forward,
        ..workflow(FLOW)
    };
    let mut cluster = Cluster::modelled().with_definitions([
        plain("unread").into(),
        create.into(),
        attach_worker(0, FLOW, 1).into(),
    ]);
    cluster.start_run("a", "");
    cluster.send(AddressKind::Signal, "a").expect("it exists");
    for id in ["a", "nobody"] {
        cluster.ok(1, send(1, 0, address(AddressKind::Signal, id)));
    }
    cluster.commit_record("a", Then::Complete);
    cluster.drain();
    let unread = cluster.messages(0, "unread");
    let mut keys = Vec::from_iter(unread.iter().map(|message| &message.key[..]));
    keys.sort();
    assert_eq!(keys, [&b"a"[..], b"a", b"nobody"]);
    assert_eq!(cluster.state("@0.0"), RunState::Failed);
    cluster.wait(KEEP_RUNS_MS_DEFAULT);
    assert!(!cluster.has_rows(0, &TABLES));
}

#[test]
fn byte_quota_refuses_starts_and_signals_but_lets_runs_finish() {
    let mut cluster = cluster();
    cluster.start_run("a", "");
    let quotas = Quotas {
        bytes: 1000,
        ..Quotas::default()
    };
    let revision = read::namespaces(cluster.store(0), "", 1)
        .expect("memory works")
        .0[0]
        .revision;
    cluster.ok(
        0,
        PutNamespace {
            name: "default".into(),
            revision,
            quotas: Some(quotas),
        },
    );
    let large = Entry {
        value: vec![1; 5000].into(),
        ..entry(StepDone, "load#1")
    };
    let record = Record {
        entries: vec![large],
        ..cluster.journal_update("a", Then::Continue)
    };
    cluster.ok(0, record_transaction(0, record));
    let large = Message {
        body: vec![1; 5000].into(),
        ..Message::default()
    };
    let signal = with_message(
        Transact::default(),
        FLOW,
        large,
        address(AddressKind::Signal, "a"),
    );
    assert_matches!(cluster.run(0, signal), Err(Refusal::QuotaReached { .. }));
    cluster
        .send(AddressKind::Signal, "a")
        .expect("the run may need it to finish");
    for outcome in [
        cluster.send(AddressKind::Signal, "a"),
        cluster.run(0, publish("", FLOW, &[input("b", "")])),
    ] {
        assert_matches!(outcome, Err(Refusal::QuotaReached { .. }));
    }
    cluster
        .send(AddressKind::Resume, "a")
        .expect("it needs no quota");
    cluster.commit_record("a", Then::Complete);
    assert_eq!(
        cluster.journal_kinds("a")[..4],
        [Started, StepDone, Signal, Resume]
    );
    cluster.wait(KEEP_RUNS_MS_DEFAULT);
    assert!(cluster.start_run("b", ""));
}

#[test]
fn workflow_refuses_what_would_lose_or_reorder_its_runs() {
    let mut cluster =
        cluster().with_definitions([partitioned(workflow("wide"), 2), plain("jobs").into()]);
    let name = || FLOW.to_owned();
    let with_queue = |queue| CreateQueue {
        queue,
        ..plain("new")
    };
    let own = workflow("new").queue;
    let total = Settings {
        order: Order::Total.into(),
        ..Settings::default()
    };
    let not_one = QueueSettings {
        workflow: Some(false),
        ..own
    };
    let start = |delay_ms, ttl_ms| {
        let message = Message {
            delay_ms,
            ttl_ms,
            ..Message::default()
        };
        Op::from(publish("", FLOW, &[message]))
    };
    let cases: [(Op, &str); 13] = [
        (
            with_queue(QueueSettings {
                max_length: 5,
                ..own
            })
            .into(),
            "max_length",
        ),
        (attach("", FLOW, 1).into(), "queue"),
        (attach_worker(0, "jobs", 1).into(), "workflow"),
        (
            Purge {
                name: name(),
                ..Purge::default()
            }
            .into(),
            "queue",
        ),
        (
            Seek {
                queue: name(),
                ..Seek::default()
            }
            .into(),
            "queue",
        ),
        (
            CreateSub {
                queue: name(),
                name: "more".into(),
                ..CreateSub::default()
            }
            .into(),
            "name",
        ),
        (
            UpdateQueue {
                name: name(),
                queue: not_one,
                ..UpdateQueue::default()
            }
            .into(),
            "workflow",
        ),
        (raise_partition_count("wide", 3).into(), "partitions"),
        (
            with_queue(QueueSettings { ttl_ms: 5, ..own }).into(),
            "ttl_ms",
        ),
        (
            with_queue(QueueSettings {
                keep_runs_ms: Some(5000),
                ..not_one
            })
            .into(),
            "keep_runs_ms",
        ),
        (
            CreateQueue {
                settings: total,
                ..workflow("new")
            }
            .into(),
            "order",
        ),
        (start(5, 0), "delay_ms"),
        (start(0, 5), "ttl_ms"),
    ];
    for (op, field) in cases {
        assert_eq!(invalid_field(cluster.run(0, op)), field);
    }
}

#[test]
fn run_must_start_in_the_partition_of_its_key() {
    let mut cluster = Cluster::modelled().with_definitions([partitioned(workflow(FLOW), 2)]);
    let home = quorate_terms::partitions::of_message(b"anna", "", 2);
    let start = |partition| {
        publish(
            "",
            FLOW,
            &[Message {
                partition,
                ..input("a", "anna")
            }],
        )
    };
    assert_eq!(
        invalid_field(cluster.run(0, start(home.map(|home| 1 - home)))),
        "partition"
    );
    cluster.ok(0, start(home));
}

#[test]
fn update_that_omits_the_workflow_settings_keeps_them() {
    let mut create = workflow(FLOW);
    create.queue.journal_entries = Some(77);
    let mut cluster = Cluster::with_workflow(create);
    let queue = QueueSettings {
        keep_runs_ms: Some(5000),
        ..QueueSettings::default()
    };
    cluster.ok(
        0,
        UpdateQueue {
            name: FLOW.into(),
            queue,
            ..UpdateQueue::default()
        },
    );
    cluster.start_run("a", "");
    assert_eq!(cluster.details(0, FLOW, "a").limits.entries, 77);
}
