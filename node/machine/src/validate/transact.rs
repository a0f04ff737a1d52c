//! Validates the parts of a transaction and their counts.

use super::field::{at_most, check_message_reference, check_namespace_name, invalid};
use super::messages::{check_batch, check_ranges, check_reasons};
use crate::command::{
    Cancel, Condition, ExchangeRoute, LeaseRange, Outcome, Put, Report, Require,
    RequireLengthBelow, RequireTail, RequireVersion, SettleLease, SettleRange, TakeParked,
    Transact,
};
use crate::limits::{
    KV_VALUE_BYTES_MAX, PARTITION_FAN_OUT_MAX, PROGRESS_BYTES_MAX, PUBLISH_BYTES_MAX,
    RESULT_BYTES_MAX, SETTLE_MESSAGES_MAX, TRANSACTION_MESSAGES_MAX, TRANSACTION_PARTS_MAX,
    TTL_MS_MAX,
};
use crate::names::{KvKey, Name};
use crate::ops::Range;
use crate::reply::Refusal;

pub(crate) fn check_transact(command: &Transact) -> Result<(), Refusal> {
    check_namespace_name(&command.namespace)?;
    let has_session = command.producer != 0 || command.epoch != 0;
    if has_session && command.seq == 0 {
        return invalid("seq", "must be at least 1");
    }
    super::field::check_enum::<crate::command::Tolerance>("tolerance", command.tolerance)?;
    check_counts(command)?;
    for part in &command.require {
        check_requirement(part)?;
    }
    check_reasons(&command.reasons)?;
    for SettleLease {
        queue,
        subscription,
        range,
    } in &command.settle
    {
        Name::queue("queue", queue)?;
        Name::or_default("subscription", subscription)?;
        Range::parse(range, &command.reasons)?;
    }
    for Cancel {
        queue,
        position,
        id,
        ..
    } in &command.cancel
    {
        Name::queue("queue", queue)?;
        check_message_reference(*position, id)?;
    }
    for TakeParked {
        queue,
        subscription,
        ..
    } in &command.take_parked
    {
        Name::queue("queue", queue)?;
        Name::or_default("subscription", subscription)?;
    }
    for part in &command.publish {
        if !["", quorate_terms::routing::EXCHANGES].contains(&part.queue.as_str()) {
            Name::queue("queue", &part.queue)?;
        }
        check_batch(&part.lengths, &part.messages)?;
    }
    for queue in command.routes.iter().flat_map(|route| &route.queues) {
        Name::queue("routes", queue)?;
    }
    at_most(
        "routes",
        command.exchange_routes.len() as u64,
        PARTITION_FAN_OUT_MAX,
        "queues",
    )?;
    for ExchangeRoute { queue, numbers, .. } in &command.exchange_routes {
        Name::queue("routes", queue)?;
        if !numbers.is_sorted_by(|one, next| one < next) {
            return invalid("routes", "the indexes of their messages must ascend");
        }
    }
    command.put.iter().try_for_each(check_put)?;
    command.joins.iter().try_for_each(super::check_join)?;
    super::workflow::check_workflow_parts(command)?;
    check_reports(command)
}

fn check_reports(
    Transact {
        reports, settle, ..
    }: &Transact,
) -> Result<(), Refusal> {
    if !reports.is_sorted_by(|one, next| one.nth < next.nth) {
        return invalid(
            "report",
            "a lease has at most one result or progress report",
        );
    }
    let bytes = reports.iter().map(|report| report.value.len() as u64).sum();
    at_most(
        "report",
        bytes,
        PUBLISH_BYTES_MAX as u64,
        "bytes in a transaction",
    )?;
    reports.iter().try_for_each(|Report { nth, value }| {
        let range = settle
            .get(*nth as usize)
            .map(|lease| (lease.range.outcome(), lease.range.count));
        match range {
            Some((Outcome::Ack, 1)) => at_most(
                "result",
                value.len() as u64,
                RESULT_BYTES_MAX as u64,
                "bytes",
            ),
            Some((Outcome::Extend, 1)) => at_most(
                "progress",
                value.len() as u64,
                PROGRESS_BYTES_MAX as u64,
                "bytes",
            ),
            _ => invalid(
                "report",
                "a result needs the acknowledgement of one message, and progress an extension",
            ),
        }
    })
}

/// Checks the number and size of a transaction's parts.
fn check_counts(command: &Transact) -> Result<(), Refusal> {
    let Transact {
        require,
        settle,
        cancel,
        take_parked,
        publish,
        put,
        joins,
        ..
    } = command;
    let messages = publish
        .iter()
        .map(|publish| publish.lengths.len() as u64)
        .sum();
    let batches = publish
        .iter()
        .map(|publish| crate::compression::plain_bytes(&publish.messages));
    let bytes = batches
        .chain(joins.iter().map(|join| join.message.len()))
        .sum::<usize>() as u64;
    let parts = TRANSACTION_PARTS_MAX as u64;
    at_most(
        "require",
        require.len() as u64,
        parts,
        "preconditions in a transaction",
    )?;
    let held = require.iter().map(|require| match &require.condition {
        Some(Condition::Held(leases)) => u64::from(leases.count),
        _ => 0,
    });
    at_most(
        "require",
        held.sum(),
        SETTLE_MESSAGES_MAX,
        "messages in lease preconditions",
    )?;
    check_ranges("settle", settle.iter().map(|lease| &lease.range))?;
    at_most(
        "cancel",
        cancel.len() as u64,
        parts,
        "cancelled messages in a transaction",
    )?;
    at_most(
        "take_parked",
        take_parked.len() as u64,
        parts,
        "parked messages in a transaction",
    )?;
    at_most(
        "publish",
        publish.len() as u64,
        parts,
        "batches in a transaction",
    )?;
    at_most(
        "publish",
        messages,
        TRANSACTION_MESSAGES_MAX as u64,
        "messages in a transaction",
    )?;
    at_most(
        "publish",
        bytes,
        PUBLISH_BYTES_MAX as u64,
        "bytes in a transaction",
    )?;
    at_most("put", put.len() as u64, parts, "keys in a transaction")?;
    at_most(
        "joins",
        joins.len() as u64,
        parts,
        "steps of fan-ins and events in a transaction",
    )?;
    let changes = settle.len() + cancel.len() + take_parked.len() + publish.len() + put.len();
    if require.len() + changes + joins.len() == 0 && command.record.is_none() {
        return invalid("transaction", "must not be empty");
    }
    Ok(())
}

fn check_requirement(require: &Require) -> Result<(), Refusal> {
    match &require.condition {
        None => invalid(
            "require",
            "a precondition is empty or unsupported by this version",
        ),
        Some(Condition::Version(RequireVersion { key, .. })) => KvKey::of(key).map(drop),
        Some(Condition::Tail(RequireTail { queue, .. })) => Name::queue("queue", queue).map(drop),
        Some(Condition::LengthBelow(RequireLengthBelow {
            queue,
            subscription,
            ..
        })) => {
            Name::queue("queue", queue)?;
            Name::or_default("subscription", subscription).map(drop)
        }
        Some(Condition::Held(LeaseRange {
            queue,
            subscription,
            first_position,
            count,
            first_token,
        })) => {
            Name::queue("queue", queue)?;
            Name::or_default("subscription", subscription)?;
            let outcome = Outcome::Extend.into();
            let first_position = *first_position;
            let count = *count;
            let first_token = *first_token;
            let range = SettleRange {
                first_position,
                count,
                first_token,
                outcome,
                ..SettleRange::default()
            };
            Range::parse(&range, &[]).map(drop)
        }
    }
}

fn check_put(put: &Put) -> Result<(), Refusal> {
    KvKey::of(&put.key)?;
    at_most(
        "value",
        put.value.len() as u64,
        KV_VALUE_BYTES_MAX as u64,
        "bytes",
    )?;
    at_most("ttl_ms", put.ttl_ms, TTL_MS_MAX, "ms")?;
    if put.delete && (!put.value.is_empty() || put.ttl_ms != 0) {
        return invalid("delete", "a delete cannot have a value or a time to live");
    }
    Ok(())
}
