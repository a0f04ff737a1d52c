//! Producers.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use quorate_client::{Error, Producer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{Answer, State, empty_reply};
use crate::failure;
use crate::wire::{Big, ContentType, Millis, Outgoing, Reply, With as _};

/// An open producer. The lock is fair, so calls waiting for room in the send window stay in order.
pub(super) type Open = Mutex<Option<Producer<Bytes, ContentType>>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    id: u64,
    queue: String,
    content_type: ContentType,
    session: Option<String>,
    ttl_ms: Option<Millis>,
    window: Option<u32>,
    linger_ms: Option<Millis>,
}

pub(super) async fn open(state: Arc<State>, options: Options) -> Answer {
    let builder = state
        .client
        .queue_with(options.queue, options.content_type)
        .producer();
    let builder = builder
        .with(options.session, |builder, name| builder.session(name))
        .with(options.ttl_ms, |builder, ttl| builder.ttl(ttl.0))
        .with(options.window, |builder, window| builder.window(window))
        .with(options.linger_ms, |builder, linger| {
            builder.linger(linger.0)
        });
    let producer = builder.open().await?;
    let reply =
        Reply::of(&json!({ "session": producer.session(), "last_seq": Big(producer.last_seq()) }));
    state
        .producers
        .insert(options.id, Mutex::new(Some(producer)));
    Ok(reply)
}

#[derive(Serialize)]
#[serde(untagged)]
enum Published {
    /// Messages stored at consecutive positions: the first position, the count, whether they are
    /// duplicates, and the partition.
    Stored(Big, u64, bool, Option<u32>),
    /// The error of one message.
    Failed(Value),
}

/// Replies once every message has a result. The host bounds how many calls are in flight.
pub(super) async fn publish(
    state: Arc<State>,
    (id, messages): (u64, Vec<Outgoing>),
    data: Bytes,
) -> Answer {
    let open = state.producers.get(id)?;
    let mut sent = Vec::with_capacity(messages.len());
    let producer = open.lock().await;
    for message in messages {
        let producer = producer.as_ref().ok_or(Error::Closed("producer"))?;
        sent.push(async { producer.send(message.message(&data)?).await }.await);
    }
    drop((producer, data));
    let mut results = Vec::new();
    for pending in sent {
        let confirmed = async {
            let mut pending = pending?;
            Ok::<_, Error>(((&mut pending).await?, pending.partition()))
        };
        match (confirmed.await, results.last_mut()) {
            (Ok((receipt, partition)), Some(Published::Stored(first, count, duplicate, of)))
                if receipt.position != 0
                    && first.0 != 0
                    && (first.0 + *count, *duplicate, *of)
                        == (receipt.position, receipt.duplicate, partition) =>
            {
                *count += 1
            }
            (Ok((it, partition)), _) => results.push(Published::Stored(
                Big(it.position),
                1,
                it.duplicate,
                partition,
            )),
            (Err(error), _) => results.push(Published::Failed(failure::error_json(&error))),
        }
    }
    Ok(Reply::of(&results))
}

/// Sends the queued messages at once.
pub(super) async fn skip_linger(state: Arc<State>, id: u64) -> Answer {
    let open = state.producers.get(id)?;
    if let Some(producer) = open.lock().await.as_ref() {
        // Polling a flush once sends the queued messages. Awaiting it would block later messages.
        let _ = producer.flush().now_or_never();
    }
    Ok(empty_reply(()))
}

/// Waits for the messages in flight. With `keep`, the session stays on the server, to be resumed by
/// name.
pub(super) async fn close(state: Arc<State>, (id, keep): (u64, bool)) -> Answer {
    let Some(open) = state.producers.remove(id) else {
        return Ok(empty_reply(()));
    };
    let producer = open.lock().await.take().ok_or(Error::Closed("producer"))?;
    if keep {
        producer.flush().await
    } else {
        producer.close().await
    }
    .map(empty_reply)
}
