//! Signals the events that transactions wait for.

use axum::Json;
use axum::response::IntoResponse;
use quorate_machine::command::{Join, JoinKind, JoinOutcome};
use quorate_service::messages::transactions::Transaction;
use quorate_terms::joins::{EVENT_BYTES_MAX, EVENT_PREFIX};
use serde::Serialize;
use serde_json::value::RawValue;

#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::conditions::{idempotency, replayed_header};
use crate::extract::{Caller, Path, RawBody, parse_json};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![signal];

/// - `delivered`: the message that waited for the event is published, with the event.
/// - `kept`: nobody waits yet. The event is kept for seven days.
/// - `late`: the wait had timed out or was cancelled, so nobody gets the event.
/// - `duplicate`: the event was signalled before, and only the first signal counts.
/// - `relayed`: the event's state is in another partition, which applies the signal exactly once.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum SignalOutcome {
    Delivered,
    Kept,
    Late,
    Duplicate,
    Relayed,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Signalled {
    outcome: SignalOutcome,
}

/// Signal an event
///
/// The body is the event: at most 4 KiB of JSON, or empty for `null`. Repeating the request is
/// safe, and with an idempotency key it returns the first outcome.
#[cfg_attr(test, utoipa::path(post, path = "/v1/events/{*name}", tag = "messages", params(IdempotencyKey),
    request_body(content = Option<serde_json::Value>, content_type = "application/json"),
    responses((status = OK, description = "Committed. Check the outcome.", body = Signalled))))]
async fn signal(
    caller: Caller,
    Path(name): Path<String>,
    body: RawBody<EVENT_BYTES_MAX>,
) -> Result<impl IntoResponse> {
    let event: Box<RawValue> = parse_json(if body.bytes.is_empty() {
        b"null"
    } else {
        &body.bytes
    })?;
    let join = Join {
        key: format!("{EVENT_PREFIX}{name}"),
        kind: JoinKind::Signal.into(),
        event: event.get().into(),
        ..Join::default()
    };
    let transaction = Transaction {
        joins: vec![join],
        bytes: body.bytes.len(),
        ..Transaction::default()
    };
    let once = idempotency(
        &caller,
        &body.headers,
        [b"signal", name.as_bytes(), &body.bytes],
    )?;
    let done = caller
        .service()
        .transact_once(&caller.context, transaction, once.as_ref())
        .await?;
    let outcome = match done.outcomes().next() {
        Some(JoinOutcome::Delivered) => SignalOutcome::Delivered,
        Some(JoinOutcome::Kept) => SignalOutcome::Kept,
        Some(JoinOutcome::Late) => SignalOutcome::Late,
        Some(JoinOutcome::Duplicate) => SignalOutcome::Duplicate,
        Some(JoinOutcome::Relayed) | None => SignalOutcome::Relayed,
    };
    Ok((replayed_header(done.duplicate), Json(Signalled { outcome })))
}
