//! Validates the commands for log queues.

use prost::Message as _;
use quorate_terms::partitions::{PARTITIONS_MAX, split};

use super::field::{at_most, check_enum, check_queue_path, invalid};
use crate::command::{Append, CreateLog, LogSettings, Mark, Marker, UpdateLog};
use crate::limits::{APPEND_MESSAGES_MAX, LOG_SETTINGS_BYTES_MAX};
use crate::reply::{Problem, Refusal};

pub(crate) fn check_create_log(command: &CreateLog) -> Result<(), Refusal> {
    if !(1..=PARTITIONS_MAX).contains(&command.partitions) {
        let found = command.partitions.into();
        return invalid(
            "partitions",
            Problem::NotWithin {
                found,
                min: 1,
                max: PARTITIONS_MAX.into(),
            },
        );
    }
    check_queue_path(&command.namespace, "name", &command.name)?;
    check_settings(&command.settings)
}

pub(crate) fn check_update_log(command: &UpdateLog) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "name", &command.name)?;
    check_settings(&command.settings)
}

fn check_settings(given: &LogSettings) -> Result<(), Refusal> {
    at_most(
        "settings",
        given.encoded_len() as u64,
        LOG_SETTINGS_BYTES_MAX as u64,
        "bytes",
    )
}

pub(crate) fn check_append(command: &Append) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "queue", &command.queue)?;
    if split(&command.namespace).1.is_none() {
        return invalid("namespace", "must name a partition");
    }
    at_most(
        "messages",
        command.lengths.len() as u64,
        APPEND_MESSAGES_MAX as u64,
        "messages in a batch",
    )?;
    let size = super::messages::plain_size(&command.lengths, &command.messages)?;
    at_most(
        "sequence",
        command.sequence.map_or(0, |it| it.first.into()),
        i32::MAX as u64,
        "",
    )?;
    let bytes: u64 = command.lengths.iter().copied().map(u64::from).sum();
    match command.lengths.is_empty() || bytes != size {
        true => invalid("lengths", "the batch has no messages, or wrong lengths"),
        false => Ok(()),
    }
}

pub(crate) fn check_mark(command: &Mark) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "queue", &command.queue)?;
    check_enum::<Marker>("marker", command.marker)
}
