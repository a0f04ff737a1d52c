//! Row keys for workflows.

use super::{Due, Key, QueueId, SubId, Table};

/// A workflow run, by the position of its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunId {
    pub(crate) queue: QueueId,
    pub(crate) position: u64,
}

impl Key {
    fn run(self, id: RunId) -> Self {
        self.queue(id.queue).u64(id.position)
    }
}

pub(crate) fn journal(id: RunId) -> Key {
    Key::table(Table::Journal).run(id)
}

/// The key prefix of a workflow run's journal entries and signal ids.
pub(crate) fn journal_rows(id: RunId) -> Key {
    Key::table(Table::JournalEntry).run(id)
}

/// The key prefix of a workflow run's journal entries.
pub(crate) fn journal_entries(id: RunId) -> Key {
    journal_rows(id).u8(0)
}

pub(crate) fn journal_entry(id: RunId, number: u64) -> Key {
    journal_entries(id).u64(number)
}

pub(crate) fn signal_id(id: RunId, hash: u128) -> Key {
    journal_rows(id).u8(1).u128(hash)
}

pub(crate) fn finished_id(queue: QueueId, hash: u128) -> Key {
    Key::table(Table::FinishedId).queue(queue).u128(hash)
}

/// The key prefix of the index of a workflow's finished runs that have the outcome `section`.
pub(crate) fn finished_runs(queue: QueueId, section: u8) -> Key {
    Key::table(Table::FinishedRun).queue(queue).u8(section)
}

/// The index key of a finished run. `order` is its sort key, as in
/// [`quorate_terms::workflows::Cursor`].
pub(crate) fn finished_run(id: RunId, section: u8, order: u64) -> Key {
    finished_runs(id.queue, section).u64(order).u64(id.position)
}

pub(crate) fn return_address(id: SubId, position: u64) -> Key {
    Key::table(Table::ReturnAddress).sub(id).u64(position)
}

/// The key prefix of the outcomes of workflow steps that have not been sent to their runs yet.
pub(crate) fn all_undelivered_outcomes() -> Key {
    Key::table(Table::Garbage).u8(17)
}

pub(crate) fn undelivered_outcome(number: u64) -> Key {
    all_undelivered_outcomes().u64(number)
}

/// The key prefix of the markers for workflow journals that await cleanup.
pub(crate) fn all_garbage_journals() -> Key {
    Key::table(Table::Garbage).u8(18)
}

/// The key of the marker that schedules the cleanup of a workflow run's journal.
pub(crate) fn garbage_journal(id: RunId) -> Key {
    all_garbage_journals().run(id)
}

/// The key of the timer that expires a workflow's oldest finished run.
pub(crate) fn deadline_finished_runs(time_ms: u64, id: QueueId) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Runs as u8)
        .queue(id)
}
