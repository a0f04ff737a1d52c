//! Replays log entries into the state without running Raft.

use quorate_machine::Versions;
use quorate_storage::log::{Kind, Log, Record};
use quorate_storage::state::State;

use crate::start_error::StartError;

/// The first record that the state has not applied. Records are read one at a time, so that a
/// damaged record does not affect earlier ones.
pub(super) fn next_unapplied(log: &Log, state: &State) -> Result<Option<Record>, StartError> {
    let index = state
        .applied()
        .last
        .map_or_else(|| log.first(), |id| id.index + 1);
    Ok(log.read(index, index + 1, u64::MAX)?.pop())
}

/// Applies the commands of a record that is already in the log. Leaves the membership unchanged.
pub(super) fn apply(state: &State, record: &Record, versions: Versions) -> Result<(), StartError> {
    let mut writer = state.write_entry(record.id.index, &record.payload);
    if record.kind == Kind::Commands {
        let failed = |e| quorate_raft::Error::Stopped(format!("entry {}: {e}", record.id.index));
        writer.apply(versions, &record.payload).map_err(failed)?;
    }
    Ok(writer.commit(record.id, None)?)
}
