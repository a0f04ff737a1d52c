//! Validates workflow settings and the workflow parts of transactions in the reference model.

use quorate_machine::command::{
    AddressKind, Filter, OnExhausted, OnFull, Order, Outcome, QueueSettings, Record, Settings,
    Then, Transact,
};
use quorate_machine::limits::{MESSAGE_ID_BYTES_MAX, TTL_MS_MAX};
use quorate_machine::reply::Refusal;

use crate::fields::{self, require};
use crate::validate::check_reasons;

const VALUE_BYTES_MAX: usize = 1 << 20;
const TEXT_BYTES_MAX: usize = 512;
const OPERATION_BYTES_MAX: usize = 288;

pub(crate) fn check_workflow_settings(given: &QueueSettings) -> Result<(), Refusal> {
    for (field, value, range) in [
        ("keep_runs_ms", given.keep_runs_ms(), 1000..=TTL_MS_MAX),
        ("journal_entries", given.journal_entries(), 10..=1_000_000),
        ("journal_bytes", given.journal_bytes(), 1 << 16..=1 << 30),
    ] {
        require(
            value == 0 || given.workflow() && range.contains(&value),
            field,
        )?;
    }
    if given.workflow() {
        let retain = given.retain;
        require(given.ttl_ms == 0, "ttl_ms")?;
        require(!given.priorities, "priorities")?;
        require(given.max_length == 0, "max_length")?;
        require(given.max_bytes == 0, "max_bytes")?;
        require(given.on_full() != OnFull::DropOldest, "on_full")?;
        require(
            !retain.latest_per_key && [retain.for_ms, retain.bytes, retain.count] == [0; 3],
            "retain",
        )?;
    }
    crate::rules::check_settings(given)
}

/// The settings of a subscription of this queue, with the defaults filled in.
pub(crate) fn resolve_sub_settings(
    queue: &QueueSettings,
    given: &Settings,
    filter: Option<&Filter>,
) -> Result<Settings, Refusal> {
    if !queue.workflow() {
        return fields::resolve_settings(given);
    }
    require(given.order() != Order::Total, "order")?;
    require(
        !matches!(
            given.on_exhausted(),
            OnExhausted::Block | OnExhausted::Discard
        ),
        "on_exhausted",
    )?;
    require(given.per_key_inflight <= 1, "per_key_inflight")?;
    require(!given.auto_ack, "auto_ack")?;
    require(given.on_lag() != OnFull::DropOldest, "on_lag")?;
    require(given.max_lag == 0, "max_lag")?;
    require(filter.is_none_or(|it| *it == Filter::default()), "filter")?;
    fields::resolve_settings(&Settings {
        order: Order::Key.into(),
        on_exhausted: OnExhausted::ParkKey.into(),
        max_attempts: if given.max_attempts == 0 {
            10
        } else {
            given.max_attempts
        },
        ..*given
    })
}

pub(crate) fn check_workflow_parts(given: &Transact) -> Result<(), Refusal> {
    given.record.as_deref().map_or(Ok(()), validate_record)?;
    require(
        given
            .addresses
            .windows(2)
            .all(|pair| pair[0].nth < pair[1].nth),
        "addresses",
    )?;
    for address in &given.addresses {
        let batch = given.publish.get(address.nth as usize);
        let is_single =
            batch.is_some_and(|it| it.lengths.len() == 1 && fields::is_queue_name(&it.queue));
        let is_of_run = matches!(address.kind(), AddressKind::Step | AddressKind::CancelChild);
        let is_allowed = address.caller.is_none() && (!is_of_run || given.record.is_some());
        require(
            (0..=5).contains(&address.kind) && is_single && is_allowed,
            "addresses",
        )?;
        require(
            address.kind() == AddressKind::Step || !address.run.is_empty(),
            "id",
        )?;
        match address.kind() {
            AddressKind::Signal => require((1..=256).contains(&address.name.len()), "event")?,
            _ => require(address.name.len() <= OPERATION_BYTES_MAX, "name")?,
        }
        require(address.run.len() <= MESSAGE_ID_BYTES_MAX, "id")?;
        require(address.id.len() <= MESSAGE_ID_BYTES_MAX, "signal_id")?;
        require(
            address.subscription.is_empty() || fields::is_name(&address.subscription),
            "subscription",
        )?;
    }
    let commands = given
        .addresses
        .iter()
        .filter(|it| (2..=4).contains(&it.kind));
    require(commands.count() <= 1, "addresses")?;
    require(
        given.failures.windows(2).all(|pair| pair[0] < pair[1]),
        "failures",
    )?;
    for nth in &given.failures {
        let is_ack = given
            .settle
            .get(*nth as usize)
            .is_some_and(|it| it.range.outcome() == Outcome::Ack);
        let report = given.reports.iter().find(|report| report.nth == *nth);
        let text = report.and_then(|report| String::from_utf8(report.value.to_vec()).ok());
        require(is_ack && text.is_some(), "failures")?;
        check_reasons(text.as_slice())?;
    }
    Ok(())
}

fn validate_record(given: &Record) -> Result<(), Refusal> {
    require(fields::is_queue_name(&given.workflow), "workflow")?;
    require((0..=7).contains(&given.then), "then")?;
    require(given.value.len() <= VALUE_BYTES_MAX, "value")?;
    match given.then() {
        Then::Suspend => require(given.text.len() <= TEXT_BYTES_MAX, "text")?,
        _ => check_reasons(std::slice::from_ref(&given.text))?,
    }
    let bytes: u64 = given.entries.iter().map(|entry| entry.size()).sum();
    require(given.entries.len() <= 256 && bytes <= 8 << 20, "entries")?;
    for entry in &given.entries {
        require((32..=44).contains(&entry.kind), "entries")?;
        require(entry.name.len() <= OPERATION_BYTES_MAX, "name")?;
        require(entry.value.len() <= VALUE_BYTES_MAX, "value")?;
        let texts = [&entry.id, &entry.queue, &entry.argument];
        require(
            texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX),
            "entries",
        )?;
        check_reasons(std::slice::from_ref(&entry.error))?;
    }
    Ok(())
}
