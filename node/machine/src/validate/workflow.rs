//! Validates the parts of a transaction that concern workflow runs.

use quorate_terms::routing::EXCHANGES;
use quorate_terms::workflows::{
    RECORD_BYTES_MAX, RECORD_ENTRIES_MAX, STEP_NAME_BYTES_MAX, TEXT_BYTES_MAX, VALUE_BYTES_MAX,
};

use super::field::{check_enum, invalid};
use super::messages::check_reasons;
use crate::command::{Address, AddressKind, Entry, EntryKind, Outcome, Record, Then, Transact};
use crate::limits::MESSAGE_ID_BYTES_MAX;
use crate::names::Name;
use crate::reply::Refusal;

/// The maximum length of a workflow step's name, including its occurrence number and the prefix of
/// an undo step.
const OPERATION_BYTES_MAX: usize = STEP_NAME_BYTES_MAX + 32;

pub(super) fn check_workflow_parts(command: &Transact) -> Result<(), Refusal> {
    command.record.as_deref().map_or(Ok(()), check_record)?;
    if !command
        .addresses
        .is_sorted_by(|one, next| one.nth < next.nth)
    {
        return invalid("addresses", "must ascend by `nth`");
    }
    command
        .addresses
        .iter()
        .try_for_each(|one| check_address(command, one))?;
    let audited = command.addresses.iter().filter(|it| it.kind().is_audited());
    Refusal::unless_at_most(
        "addresses",
        audited.count(),
        1,
        "cancel or resume in a transaction",
    )?;
    if !command.failures.is_sorted_by(|one, next| one < next) {
        return invalid("failures", "must ascend");
    }
    command
        .failures
        .iter()
        .try_for_each(|nth| check_failure(command, *nth))
}

fn at_most(field: &'static str, text: impl AsRef<[u8]>, limit: usize) -> Result<(), Refusal> {
    Refusal::unless_at_most(field, text.as_ref().len(), limit, "bytes")
}

fn check_record(record: &Record) -> Result<(), Refusal> {
    Name::queue("workflow", &record.workflow)?;
    check_enum::<Then>("then", record.then)?;
    at_most("value", &record.value, VALUE_BYTES_MAX)?;
    match record.then() {
        Then::Suspend => at_most("text", &record.text, TEXT_BYTES_MAX)?,
        _ => check_reasons(std::slice::from_ref(&record.text))?,
    }
    Refusal::unless_at_most(
        "entries",
        record.entries.len(),
        RECORD_ENTRIES_MAX,
        "entries",
    )?;
    let bytes = record.entries.iter().map(Entry::size).sum();
    Refusal::unless_at_most("entries", bytes, RECORD_BYTES_MAX, "bytes")?;
    record.entries.iter().try_for_each(check_entry)
}

fn check_entry(entry: &Entry) -> Result<(), Refusal> {
    if !EntryKind::try_from(entry.kind).is_ok_and(EntryKind::is_recorded) {
        return invalid(
            "entries",
            format!("a worker cannot record the kind {}", entry.kind),
        );
    }
    at_most("name", &entry.name, OPERATION_BYTES_MAX)?;
    at_most("value", &entry.value, VALUE_BYTES_MAX)?;
    for text in [&entry.id, &entry.queue, &entry.argument] {
        at_most("entries", text, TEXT_BYTES_MAX)?;
    }
    check_reasons(std::slice::from_ref(&entry.error))
}

fn check_address(command: &Transact, address: &Address) -> Result<(), Refusal> {
    check_enum::<AddressKind>("addresses", address.kind)?;
    let batch = command.publish.get(address.nth as usize);
    if batch.is_none_or(|it| it.lengths.len() != 1 || ["", EXCHANGES].contains(&&*it.queue)) {
        return invalid(
            "addresses",
            "each needs a batch of one message for a named queue",
        );
    }
    if address.kind().needs_caller() && command.record.is_none() || address.caller.is_some() {
        return invalid(
            "addresses",
            "only a run's record can publish a step or cancel a child",
        );
    }
    if address.kind() != AddressKind::Step && address.run.is_empty() {
        return invalid("id", "must not be empty");
    }
    match address.kind() {
        AddressKind::Signal if address.name.is_empty() => invalid("event", "must not be empty")?,
        AddressKind::Signal => at_most("event", &address.name, STEP_NAME_BYTES_MAX)?,
        _ => at_most("name", &address.name, OPERATION_BYTES_MAX)?,
    }
    at_most("id", &address.run, MESSAGE_ID_BYTES_MAX)?;
    at_most("signal_id", &address.id, MESSAGE_ID_BYTES_MAX)?;
    Name::or_default("subscription", &address.subscription).map(drop)
}

/// Checks that the settle at index `nth`, which reports a failed workflow step, is an
/// acknowledgement and carries the error as text.
fn check_failure(command: &Transact, nth: u32) -> Result<(), Refusal> {
    let lease = command.settle.get(nth as usize);
    let report = command.reports.iter().find(|report| report.nth == nth);
    match report.and_then(|report| str::from_utf8(&report.value).ok()) {
        Some(text) if lease.is_some_and(|it| it.range.outcome() == Outcome::Ack) => {
            check_reasons(&[text.into()])
        }
        _ => invalid(
            "failures",
            "each needs an acknowledgement whose report is text",
        ),
    }
}
