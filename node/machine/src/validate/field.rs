//! Validates individual command fields.

use crate::limits::MESSAGE_ID_BYTES_MAX;
use crate::names::Name;
use crate::reply::{Problem, Refusal};

pub(super) fn invalid(field: &'static str, problem: impl Into<Problem>) -> Result<(), Refusal> {
    Err(Refusal::Invalid {
        field,
        problem: problem.into(),
    })
}

/// Refuses a value above `limit`.
pub(super) fn at_most(
    field: &'static str,
    given: u64,
    limit: u64,
    unit: &'static str,
) -> Result<(), Refusal> {
    Refusal::unless_at_most(field, given, limit, unit)
}

pub(super) fn check_namespace_name(name: &str) -> Result<(), Refusal> {
    Name::namespace("namespace", name).map(drop)
}

pub(crate) fn check_queue_path(
    namespace_name: &str,
    field: &'static str,
    name: &str,
) -> Result<(), Refusal> {
    check_namespace_name(namespace_name)?;
    Name::queue(field, name).map(drop)
}

pub(crate) fn check_sub_path(
    namespace_name: &str,
    queue_name: &str,
    field: &'static str,
    name: &str,
) -> Result<(), Refusal> {
    check_queue_path(namespace_name, "queue", queue_name)?;
    Name::or_default(field, name).map(drop)
}

/// Checks a message reference, which is either a position or an id.
pub(super) fn check_message_reference(position: u64, id: &str) -> Result<(), Refusal> {
    if position != 0 && !id.is_empty() {
        return invalid("id", "position and id are mutually exclusive");
    }
    at_most("id", id.len() as u64, MESSAGE_ID_BYTES_MAX as u64, "bytes")
}

/// Refuses a value that is not a variant of the enum `T`.
pub(super) fn check_enum<T: TryFrom<i32>>(field: &'static str, value: i32) -> Result<(), Refusal> {
    T::try_from(value)
        .map(drop)
        .or_else(|_| invalid(field, format!("unknown value {value}")))
}
