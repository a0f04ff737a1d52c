//! Reads messages without leasing them: statuses, parked messages, and a queue as a log.

use std::sync::Arc;

use bytes::Bytes;
use quorate_client::{Client, Error, MessageFailure, MessageStatus, PeekedMessage};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, State, log};
use crate::settings::Selector;
use crate::wire::{Big, Blob, DeliveryInfo, Incoming, Millis, Reply, snake_case};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Look {
    /// The current settings, in the form used to create them.
    Settings,
    /// Waits up to `wait_ms` for the message to be finished or parked. Replies with `null` for an
    /// unknown id.
    Status { id: String, wait_ms: Millis },
    /// One page of parked messages, possibly empty. Pass the reply's `next` as `from` to get the
    /// following page. `from` is `null` for the first page, and `next` is `null` after the last.
    Parked {
        which: Selector,
        from: Option<Cursor>,
    },
    /// One page of the queue's messages.
    Log(log::Page),
}

/// A position and, when listing across partitions, the current partition and the partition count.
type Cursor = (Big, Option<(u32, u32)>);

/// The arguments are a queue, a subscription and the query.
pub(super) async fn run(
    state: Arc<State>,
    (queue, sub, look): (String, String, Look),
    given: Bytes,
) -> Answer {
    let mut data = Vec::new();
    let value = match look {
        Look::Settings => {
            crate::update::current_settings(&state.client, &queue, &sub, &mut data).await?
        }
        Look::Status { id, wait_ms } => {
            let found = state
                .client
                .raw_queue(queue)
                .wait_in(&sub, &id, wait_ms.0)
                .await?;
            found.map(|found| status_json(&found, &mut data)).into()
        }
        Look::Parked { which, from } => {
            let which = which.selector(&given)?;
            parked_page(
                &state.client,
                &queue,
                &sub,
                &which,
                from.unwrap_or_default(),
                &mut data,
            )
            .await?
        }
        Look::Log(page) => return log::read(&state, &queue, page).await,
    };
    Ok(Reply::with(&value, data))
}

fn failures_json(all: &[MessageFailure]) -> Value {
    let one = |it: &MessageFailure| json!({ "failed_at_ms": it.failed_at_ms, "attempt": it.attempt, "reason": it.reason });
    all.iter().map(one).collect()
}

fn status_json(status: &MessageStatus, data: &mut Vec<u8>) -> Value {
    let mut blob = |bytes: &Bytes| (!bytes.is_empty()).then(|| Blob::span(bytes, data));
    json!({
        "position": Big(status.position),
        "state": snake_case(status.state),
        "attempt": status.attempt,
        "published_at_ms": status.published_at_ms,
        "due_at_ms": status.due_at_ms,
        "consumer": status.consumer,
        "failures": failures_json(&status.failures),
        "stack": status.stack,
        "progress": blob(&status.progress),
        "outcome": status.outcome.map(snake_case),
        "finished_at_ms": status.finished_at_ms,
        "result": blob(&status.result),
    })
}

async fn parked_page(
    client: &Client,
    queue: &str,
    sub: &str,
    which: &quorate_client::Selector,
    (from, among): Cursor,
    data: &mut Vec<u8>,
) -> Result<Value, Error> {
    let client = among.map_or_else(
        || client.clone(),
        |(partition, _)| client.partition(partition),
    );
    let page = match client.queues().parked(queue, sub, which, from.0).await {
        Ok(page) => page,
        Err(error) => {
            // Continue across all partitions only if the request names no positions, because a
            // position is valid in just one partition.
            let has_positions = from.0 != 0 || which.from_position != 0 || which.to_position != 0;
            let count = error.partitions().filter(|_| !has_positions).ok_or(error)?;
            return Ok(json!({ "messages": [], "next": (Big(0), (0, count)) }));
        }
    };
    let next: Option<Cursor> = match (page.next_position, among) {
        (0, Some((partition, count))) if partition + 1 < count => {
            Some((Big(0), Some((partition + 1, count))))
        }
        (0, _) => None,
        (position, _) => Some((Big(position), among)),
    };
    let messages: Value = page
        .messages
        .iter()
        .map(|it| parked_json(it, client.bound_partition(), data))
        .collect();
    Ok(json!({ "messages": messages, "next": next }))
}

fn parked_json(one: &PeekedMessage, partition: Option<u32>, data: &mut Vec<u8>) -> Value {
    let info = DeliveryInfo {
        position: one.position,
        token: 0,
        attempt: one.attempt,
        published_at_ms: one.published_at_ms,
    };
    let message =
        Incoming::new(info, &one.meta, &one.content_type, &one.body, data).in_partition(partition);
    json!({ "message": message, "with_key": one.with_key, "failures": failures_json(&one.failures) })
}
