//! Tests that large workflow journals and many step outcomes are handled over several Raft entries
//! (guarantee P12).

use quorate_machine::command::{AddressKind, EntryKind, Purge, Record, Then};
use quorate_machine::limits::TRANSACTION_PARTS_MAX;
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::Refusal;
use quorate_machine::tables::Table;
use quorate_terms::workflows::{KEEP_RUNS_MS_DEFAULT, RECORD_ENTRIES_MAX};

use super::super::{Cluster, plain, publish};
use super::{
    FLOW, address, attach_worker, entry, input, record_transaction, send, with_step, workflow,
};
use crate::bounded_ops::ROWS_MAX;
use crate::common::World;

fn cluster() -> Cluster {
    let world = || World {
        unchecked: true,
        ..World::new()
    };
    let mut cluster = Cluster::of(world).with_definitions([
        workflow(FLOW).into(),
        plain("bank").into(),
        attach_worker(0, FLOW, 1).into(),
    ]);
    cluster.start_run("a", "");
    cluster
}

/// Ticks until nothing is due, and returns the number of ticks.
fn tick_until_idle(world: &mut World) -> usize {
    let mut ticks = 0;
    while world.is_due() {
        assert!(world.rows() <= ROWS_MAX, "{} rows", world.rows());
        world.tick();
        ticks += 1;
    }
    quorate_machine::check::check(&world.store).expect("the state is sound");
    ticks
}

#[test]
fn long_journal_is_deleted_in_bounded_steps_and_appending_costs_the_same_throughout() {
    let mut cluster = cluster();
    let mut costs = Vec::new();
    for _ in 0..100 {
        let record = Record {
            entries: vec![entry(EntryKind::StepDone, "step"); RECORD_ENTRIES_MAX],
            ..cluster.journal_update("a", Then::Continue)
        };
        cluster.ok(0, record_transaction(0, record));
        costs.push(cluster.world(0).rows());
    }
    assert_eq!(costs[1], costs[99]);
    cluster
        .send(AddressKind::ForceCancel, "a")
        .expect("it exists");
    assert!(tick_until_idle(cluster.world(0).advance(KEEP_RUNS_MS_DEFAULT)) > 1);
    assert!(!cluster.has_rows(0, &[Table::Journal, Table::JournalEntry]));
}

#[test]
fn purge_of_many_steps_reports_each_of_them_in_bounded_steps() {
    let mut cluster = cluster();
    for batch in 0..50 {
        let record = record_transaction(0, cluster.journal_update("a", Then::Continue));
        let steps = (0..TRANSACTION_PARTS_MAX).map(|nth| input(&format!("{batch}.{nth}"), ""));
        cluster.ok(
            0,
            steps.fold(record, |all, step| with_step(all, "bank", step)),
        );
        assert!(cluster.world(0).rows() <= ROWS_MAX);
    }
    cluster.ok(
        0,
        Purge {
            name: "bank".into(),
            ..Purge::default()
        },
    );
    assert!(tick_until_idle(cluster.world(0)) > 1);
    assert_eq!(
        cluster.details(0, FLOW, "a").end,
        1 + 50 * TRANSACTION_PARTS_MAX as u64
    );
}

#[test]
fn runs_are_listed_before_they_are_scanned() {
    let mut cluster = cluster();
    let inputs = (0..4000).map(|nth| input(&format!("run {nth}"), &format!("key {nth}")));
    for inputs in [Vec::from_iter(inputs), vec![input("last", "")]] {
        cluster.ok(0, publish("", FLOW, &inputs));
    }
    let stat = read::stat(cluster.store(0), "", FLOW, "").expect("it exists");
    assert!(stat.unseen > 0, "one entry has scanned all runs");

    let mut listed = 0;
    let mut after = None;
    loop {
        let (page, _) =
            read::runs(cluster.store(0), "", FLOW, None, after, 1000).expect("it exists");
        listed += page.runs.len();
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(listed, 4002);
}

#[test]
fn one_entry_copies_a_bounded_amount_of_inputs_into_journals() {
    let mut cluster = cluster();
    let ids = Vec::from_iter((0..12).map(|nth| format!("run {nth}")));
    for id in &ids {
        let large = Message {
            body: vec![1; 1 << 20].into(),
            ..input(id, "")
        };
        cluster.ok(0, publish("", FLOW, &[large]));
    }
    let signals = ids
        .iter()
        .map(|id| send(0, 0, address(AddressKind::Signal, id)).into());
    let outcomes = cluster.world(0).entry(signals.collect());
    assert!(outcomes[0].is_ok());
    assert_eq!(outcomes[11], Err(Refusal::Postponed));
}
