//! Compares the machine's workflow runs with the model's.

use quorate_machine::command::EntryKind;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;
use quorate_terms::workflows::RunState;

use super::Run;
use crate::compare::{Same, check_equal, read_error};
use crate::naive::{At, Queue};

pub(super) fn finished_state(run: &Run) -> Option<RunState> {
    run.ending().map(|last| match last.kind() {
        EntryKind::Completed => RunState::Completed,
        EntryKind::Failed => RunState::Failed,
        _ => RunState::Cancelled,
    })
}

fn run_state(queue: &Queue, position: u64, run: &Run) -> RunState {
    finished_state(run).unwrap_or_else(|| match queue.subs["default"].row(position).at {
        At::Leased { .. } => RunState::Running,
        At::Retrying { .. } => RunState::Waiting,
        At::Parked { .. } => RunState::Parked,
        _ => RunState::Queued,
    })
}

/// Compares the lists of a workflow's runs, and each run's journal.
pub(crate) fn runs(store: &impl Read, namespace: &str, name: &str, queue: &Queue) -> Same {
    if !queue.settings.workflow() {
        return Ok(());
    }
    for wanted in RunState::ALL.map(Some).into_iter().chain([None]) {
        compare_list(store, namespace, name, queue, wanted)?;
    }
    for (position, run) in &queue.runs {
        match queue.find_run(&run.id) {
            Some(latest) if latest == *position => {
                compare_run(store, namespace, name, queue, latest)?
            }
            Some(_) => {}
            None => match read::run(store, namespace, name, &run.id, 0, 0) {
                Err(ReadError::Refused(Refusal::UnknownRun { .. })) => {}
                found => return Err(format!("{found:?} should have expired")),
            },
        }
    }
    Ok(())
}

fn compare_list(
    store: &impl Read,
    namespace: &str,
    name: &str,
    queue: &Queue,
    wanted: Option<RunState>,
) -> Same {
    let all = || {
        queue
            .kept_runs()
            .map(|(position, run)| (position, run, run_state(queue, position, run)))
    };
    let mut expected =
        Vec::from_iter(all().filter(|(.., state)| wanted.is_none_or(|it| it == *state)));
    expected.sort_by_key(|(position, run, state)| {
        (state.section(), std::cmp::Reverse(run.ended_ms), *position)
    });
    let expected = Vec::from_iter(
        expected
            .into_iter()
            .map(|(_, run, state)| (run.id.clone(), state)),
    );
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let (page, counts) =
            read::runs(store, namespace, name, wanted, after, 3).map_err(read_error)?;
        found.extend(page.runs.into_iter().map(|(_, run)| (run.id, run.state)));
        after = page.next;
        if after.is_none() {
            let count = |wanted| all().filter(|(.., state)| *state == wanted).count() as u64;
            check_equal(
                "the counts of runs",
                &counts.by_state,
                &RunState::ALL.map(count),
            )?;
            return check_equal(
                &format!("the runs of {name} in the state {wanted:?}"),
                &found,
                &expected,
            );
        }
    }
}

fn compare_run(
    store: &impl Read,
    namespace: &str,
    name: &str,
    queue: &Queue,
    position: u64,
) -> Same {
    let run = &queue.runs[&position];
    let what = format!("the run {name}/{}", run.id);
    let read = |from| read::run(store, namespace, name, &run.id, from, 5).map_err(read_error);
    let mut page = read(0)?;
    let mut entries = page.entries.clone();
    while page.next < page.end {
        page = read(page.next)?;
        entries.extend(page.entries.iter().cloned());
    }
    check_equal(&what, &entries, &run.journal())?;
    check_equal(
        &what,
        &(page.end, page.records),
        &(run.entries.len() as u64, run.records),
    )?;
    let result = run
        .ending()
        .map(|last| last.value.clone())
        .unwrap_or_default();
    check_equal(&what, &page.result, &result)?;
    let info = page.run;
    let state = run_state(queue, position, run);
    check_equal(
        &what,
        &(info.position, &info.key, info.state),
        &(position, &run.key, state),
    )?;
    let times = (run.entries[0].time_ms, run.ended_ms.unwrap_or(0));
    check_equal(&what, &(info.started_ms, info.ended_ms), &times)?;
    let unread = run.entries.iter().filter(|entry| entry.is_unread()).count() as u64;
    check_equal(
        &what,
        &(info.unread, info.is_cancelled),
        &(unread, run.has_entry(EntryKind::Cancel)),
    )?;
    match state == RunState::Waiting && queue.subs["default"].row(position).attempt == 1 {
        // Compare what a run waits for only if the run is suspended. The state `Waiting` alone does
        // not prove that, because it also covers a run that was requeued with a delay.
        true => check_equal(&what, &(info.waiting_for, info.wakes_ms), &run.waiting),
        false => Ok(()),
    }
}
