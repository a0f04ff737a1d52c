//! Validates the changes that a transaction makes to fan-ins and events.

use prost::Message as _;
use quorate_terms::joins::{
    CHILDREN_MAX, EVENT_BYTES_MAX, EVENT_PREFIX, FAN_IN_PREFIX, KEPT_MESSAGE_BYTES_MAX,
};
use quorate_terms::partitions::PARTITIONS_MAX;

use super::field::{at_most, check_enum, invalid};
use crate::command::{Join, JoinKind};
use crate::limits::{DELAY_MS_MAX, PUBLISH_BYTES_MAX};
use crate::message::Message;
use crate::names::{KvKey, Name};
use crate::reply::{Problem, Refusal};

pub(crate) fn check_join(join: &Join) -> Result<(), Refusal> {
    check_enum::<JoinKind>("kind", join.kind)?;
    KvKey::of(&join.key)?;
    if join.removes {
        return invalid("removes", "is no step of a transaction");
    }
    at_most("home", join.home.into(), (PARTITIONS_MAX - 1).into(), "")?;
    at_most("timeout_ms", join.timeout_ms, DELAY_MS_MAX, "ms")?;
    at_most(
        "event",
        join.event.len() as u64,
        EVENT_BYTES_MAX as u64,
        "bytes",
    )?;
    let is_fan_in = matches!(join.kind(), JoinKind::Child | JoinKind::Timeout);
    if !join.key.starts_with(if is_fan_in {
        FAN_IN_PREFIX
    } else {
        EVENT_PREFIX
    }) {
        return invalid("key", "does not fit the kind of step");
    }
    if is_fan_in {
        check_range("of", join.of, 1, CHILDREN_MAX)?;
        check_range("index", join.index, 0, join.of - 1)?;
    }
    let bytes_max = match join.kind() {
        JoinKind::Signal if join.queue.is_empty() && join.message.is_empty() => return Ok(()),
        JoinKind::Signal => return invalid("message", "a signal has no queue and no message"),
        JoinKind::Child => PUBLISH_BYTES_MAX,
        JoinKind::Timeout | JoinKind::Wait => KEPT_MESSAGE_BYTES_MAX,
    };
    Name::queue("queue", &join.queue)?;
    at_most(
        "message",
        join.message.len() as u64,
        bytes_max as u64,
        "bytes",
    )?;
    let Ok(message) = Message::decode(join.message.clone()) else {
        return invalid("message", "cannot be decoded");
    };
    let is_delayed = message.delay_ms != 0 || message.deliver_at_ms != 0;
    if join.kind() == JoinKind::Wait && (message.id != join.key || is_delayed) {
        return invalid(
            "message",
            "a waiter's message has the key of its event as its id, and no delay",
        );
    }
    Ok(())
}

fn check_range(field: &'static str, found: u32, min: u32, max: u32) -> Result<(), Refusal> {
    if (min..=max).contains(&found) {
        return Ok(());
    }
    invalid(
        field,
        Problem::NotWithin {
            found: found.into(),
            min: min.into(),
            max: max.into(),
        },
    )
}
