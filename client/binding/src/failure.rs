//! Converts errors to JSON. Each host language's client has one error class per `reason`.

use quorate_client::{Error, Reason, RunState, Unmet};
use serde_json::{Map, Value, json};

use crate::wire::{Big, Reply};

pub(crate) fn reply(error: &Error) -> Reply {
    Reply {
        is_ok: false,
        ..Reply::of(&error_json(error))
    }
}

pub(crate) fn error_json(error: &Error) -> Value {
    let details = error
        .details()
        .into_iter()
        .flat_map(|details| details.iter());
    let details: Map<_, _> = details
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    let (cause, unmet) = match error {
        Error::Unknown { cause } | Error::Behind { cause } => (Some(error_json(cause)), None),
        Error::Refused(refusal) => (None, refusal.unmet.map(describe_unmet)),
        _ => (None, None),
    };
    json!({
        "reason": reason(error),
        "message": error.to_string(),
        "action": error.action(),
        "retryable": error.retryable(),
        "backpressure": error.is_backpressure(),
        "details": details,
        "unmet": unmet,
        "cause": cause,
    })
}

/// The error's reason code: the server's, or one that the client defines for a local error.
fn reason(error: &Error) -> &str {
    match error {
        _ if error.is_committed() => "IN_TRANSIT",
        Error::Refused(refusal) if refusal.reason != Reason::Unknown => refusal.reason.as_str(),
        Error::Refused(_) | Error::Unknown { .. } | Error::SettleUnknown { .. } => {
            "OUTCOME_UNKNOWN"
        }
        Error::Config(_) => "CONFIG",
        Error::NoLeader { .. } => "NO_LEADER",
        Error::OutOfTime { .. } => "TIMEOUT",
        Error::StaleLease { .. } => "STALE_LEASE",
        Error::Behind { .. } => "EARLIER_REJECTED",
        Error::Lost { .. } => "MESSAGES_LOST",
        Error::Encode(_) => "ENCODE",
        Error::Decode { .. } | Error::WrongType { .. } => "DECODE",
        Error::Closed(_) => "CLOSED",
        Error::Run { state, .. } => match state {
            RunState::Failed => "RUN_FAILED",
            RunState::Cancelled => "RUN_CANCELLED",
            RunState::Parked => "RUN_PARKED",
            _ => "TIMEOUT",
        },
        _ => "PROTOCOL",
    }
}

fn describe_unmet(unmet: Unmet) -> Value {
    let (kind, index, found) = match unmet {
        Unmet::Require { nth, found } => ("requirement", nth, found),
        Unmet::Lease { nth, position } => ("lease", nth, position),
        Unmet::Parked { nth, position } => ("parked", nth, position),
    };
    json!({ "kind": kind, "index": index, "found": Big(found) })
}
