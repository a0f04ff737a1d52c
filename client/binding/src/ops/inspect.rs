//! Reads messages without leasing them: statuses, parked messages, and a queue as a log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use quorate_client::{Client, MessageFailure, MessageStatus, PeekedMessage, StoredMessage};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, State};
use crate::settings::{Selector, Start};
use crate::wire::{Big, Blob, Incoming, Millis, Reply, snake_case};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Look {
    /// In the form that creates them.
    Settings,
    /// Waits that long until the message is finished or parked. Replies with `null` for an unknown id.
    Status { id: String, wait_ms: Millis },
    /// One page, which may be empty. Its `next` is the next `from`, or "0" at the end.
    Parked { which: Selector, from: Big },
    /// Up to `count` messages. With `wait_ms`, it waits that long for the first; otherwise none means the
    /// end. Its `next` is the next position, or `null` to repeat the same start.
    Log { start: Start, count: u64, wait_ms: Option<Millis> },
}

/// The arguments are a queue, a subscription and what to look at.
pub(super) async fn run(
    state: Arc<State>,
    (queue, sub, look): (String, String, Look),
    given: Bytes,
) -> Answer {
    let mut data = Vec::new();
    let value = match look {
        Look::Settings => crate::update::current(&state.client, (&queue, &sub), &mut data).await?,
        Look::Status { id, wait_ms } => {
            let found = state.client.raw_queue(queue).wait_in(&sub, &id, wait_ms.0).await?;
            found.map(|found| status(&found, &mut data)).into()
        }
        Look::Parked { which, from } => {
            let page = state.client.queues().parked(&queue, &sub, &which.selector(&given)?, from.0).await?;
            let messages: Value = page.messages.iter().map(|one| parked(one, &mut data)).collect();
            json!({ "messages": messages, "next": Big(page.next_position) })
        }
        Look::Log { start, count, wait_ms } => {
            return log(&state.client, &queue, (start, count), wait_ms.map(|ms| ms.0)).await;
        }
    };
    Ok(Reply::with(&value, data))
}

fn failures(all: &[MessageFailure]) -> Value {
    let one = |it: &MessageFailure| json!({ "failed_at_ms": it.failed_at_ms, "attempt": it.attempt, "reason": it.reason });
    all.iter().map(one).collect()
}

fn status(status: &MessageStatus, data: &mut Vec<u8>) -> Value {
    let mut blob = |bytes: &Bytes| (!bytes.is_empty()).then(|| Blob::span(bytes, data));
    json!({
        "position": Big(status.position),
        "state": snake_case(status.state),
        "attempt": status.attempt,
        "published_at_ms": status.published_at_ms,
        "due_at_ms": status.due_at_ms,
        "consumer": status.consumer,
        "failures": failures(&status.failures),
        "stack": status.stack,
        "progress": blob(&status.progress),
        "outcome": status.outcome.map(snake_case),
        "finished_at_ms": status.finished_at_ms,
        "result": blob(&status.result),
    })
}

fn parked(one: &PeekedMessage, data: &mut Vec<u8>) -> Value {
    let numbers = (one.position, 0, one.attempt, one.published_at_ms);
    let message = Incoming::new(numbers, (&one.meta, &one.content_type, &one.body), data);
    json!({ "message": message, "with_key": one.with_key, "failures": failures(&one.failures) })
}

async fn log(client: &Client, queue: &str, (start, count): (Start, u64), wait: Option<Duration>) -> Answer {
    let (start, mut next) = match start {
        // Resolved here, so that no message falls between two calls.
        Start::Latest => {
            let last =
                client.subscriptions(queue).list().await?.iter().map(|sub| sub.stat.last_position).max();
            let next = Big(last.unwrap_or(0) + 1);
            (Start::Position(next), Some(next))
        }
        start => (start, None),
    };
    let mut reader = client.queues().read(queue, start.into(), count, wait.is_some());
    let mut found = match wait {
        Some(wait) => tokio::time::timeout(wait, reader.next()).await.unwrap_or(None),
        None => reader.next().await,
    };
    let (mut messages, mut data) = (Vec::new(), Vec::new());
    while let Some(stored) = found.transpose()? {
        let StoredMessage { position, published_at_ms, missing, meta, content_type, body } = &stored;
        let message =
            Incoming::new((*position, 0, 0, *published_at_ms), (meta, content_type, body), &mut data);
        let missing = Vec::from_iter(missing.iter().map(|gap| [Big(gap.start), Big(gap.end)]));
        messages.push(json!({ "message": message, "missing": missing }));
        (next, found) = (Some(Big(position + 1)), reader.next().now_or_never().flatten());
    }
    Ok(Reply::with(&json!({ "messages": messages, "next": next }), data))
}
