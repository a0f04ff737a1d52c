//! Publishes messages to a queue, or to the queues that have a route for a subject.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use quorate_machine::check_queue_name;
use quorate_machine::limits::TRANSACTION_MESSAGES_MAX;
use quorate_machine::message::Message;
use quorate_machine::reply::{Placed, Transacted};
use quorate_service::messages::publish::one_by_one;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::conditions::{idempotency, replayed_header};
#[cfg(test)]
use crate::extract::raw_message::MessageHeaders;
use crate::extract::{Caller, MessagesBody, Path, parse_json, raw_message};
use crate::json::bounded;
use crate::json::message::{NewMessage, encode};
use crate::json::values::unless_default;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![publish, publish_routed];

/// The media type of a batch publish. A batch cannot be recognized by its JSON keys, because a
/// single message's raw body may have the same keys.
const BATCH: &str = "application/vnd.quorate.batch+json";

/// Up to 1024 messages that are stored together or not at all.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Batch {
    #[serde(deserialize_with = "bounded::list::<_, _, TRANSACTION_MESSAGES_MAX>")]
    #[cfg_attr(test, schema(min_items = 1, max_items = 1024))]
    messages: Vec<NewMessage>,
}

/// Any bytes.
#[cfg(test)]
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "only its description is used")]
pub struct Raw(Vec<u8>);

/// Confirms that a majority of the nodes has a message on disk.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Receipt {
    /// Its position. In a partitioned queue, absent if it went to a partition other than the
    /// request's.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// The queue already had a message with this id, at `position`.
    duplicate: bool,
}

/// One receipt for a single message, or one for each message of a batch.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(untagged)]
pub enum Published {
    One(Receipt),
    Batch { receipts: Vec<Receipt> },
}

/// Where one of a request's messages was stored.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Placement {
    /// Which message of the request it is, counted from 0.
    index: usize,
    queue: String,
    /// Its position. In a partitioned queue, absent if it went to a partition other than the
    /// request's.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// The queue already had a message with this id, at `position`.
    duplicate: bool,
}

/// Expands a batch's position ranges to one `Placement` per message. `first` is the index of the
/// batch's first message.
pub fn placements(
    Placed {
        queue, positions, ..
    }: Placed,
    first: usize,
) -> impl Iterator<Item = Placement> {
    positions
        .into_iter()
        .flat_map(one_by_one)
        .zip(first..)
        .map(move |(run, index)| Placement {
            index,
            queue: queue.clone(),
            position: unless_default(run.first_position),
            duplicate: run.duplicate,
        })
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Routed {
    published: Vec<Placement>,
}

/// The request's messages, and whether they are a batch.
fn parse_messages(body: &MessagesBody) -> Result<(Vec<Message>, bool)> {
    if body.media_type() != BATCH {
        return Ok((
            vec![raw_message::read(&body.headers, body.bytes.clone())?],
            false,
        ));
    }
    raw_message::reject_headers(&body.headers)?;
    let Batch { messages } = parse_json(&body.bytes)?;
    Ok((
        messages
            .into_iter()
            .map(NewMessage::into_stored)
            .collect::<Result<_>>()?,
        true,
    ))
}

async fn store(
    caller: &Caller,
    queue: String,
    headers: &HeaderMap,
    messages: Vec<Message>,
) -> Result<Transacted> {
    if messages.is_empty() {
        return Err(Problem::field("messages", "must not be empty"));
    }
    let mut encoded: Vec<Bytes> = messages.iter().map(encode).collect();
    let parts = [b"publish", queue.as_bytes()]
        .into_iter()
        .chain(encoded.iter().map(AsRef::as_ref));
    let once = idempotency(caller, headers, parts)?;
    // Add the trace context only after computing the idempotency fingerprint, because a retry
    // carries a different trace context.
    for (mut message, encoded) in messages.into_iter().zip(&mut encoded) {
        if raw_message::add_trace_context(headers, &mut message) {
            *encoded = encode(&message);
        }
    }
    Ok(caller
        .service()
        .publish(&caller.context, queue, encoded, once.as_ref())
        .await?)
}

/// Stores messages in a queue, and responds with their receipts.
pub async fn publish_to_queue(
    caller: &Caller,
    queue: String,
    headers: &HeaderMap,
    messages: Vec<Message>,
    is_batch: bool,
) -> Result<Response> {
    // The service would treat an empty name as "route by subject".
    check_queue_name("queue", &queue)?;
    let done = store(caller, queue, headers, messages).await?;
    let runs = done
        .published
        .into_iter()
        .flat_map(|placed| placed.positions)
        .flat_map(one_by_one);
    let mut receipts: Vec<_> = runs
        .map(|run| Receipt {
            position: unless_default(run.first_position).filter(|_| !caller.is_entered_by_key),
            duplicate: run.duplicate,
        })
        .collect();
    let published = receipts
        .pop_if(|_| !is_batch)
        .map_or(Published::Batch { receipts }, Published::One);
    Ok((
        StatusCode::CREATED,
        replayed_header(done.duplicate),
        Json(published),
    )
        .into_response())
}

/// Publish to a queue
///
/// The request's body becomes the message's body, unless its content type is that of a batch.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/messages", tag = "messages",
    params(IdempotencyKey, MessageHeaders),
    request_body(content((Raw = "application/octet-stream"), (Raw = "*/*"), (Batch = "application/vnd.quorate.batch+json"))),
    responses((status = CREATED, description = "Stored.", body = Published))))]
async fn publish(
    caller: Caller,
    Path(queue): Path<String>,
    body: MessagesBody,
) -> Result<Response> {
    let (messages, is_batch) = parse_messages(&body)?;
    publish_to_queue(&caller, queue, &body.headers, messages, is_batch).await
}

/// Publish to every queue with a route for a subject
#[cfg_attr(test, utoipa::path(post, path = "/v1/publish/{subject}", tag = "messages", params(IdempotencyKey, MessageHeaders),
    request_body(content((Raw = "application/octet-stream"), (Raw = "*/*"), (Batch = "application/vnd.quorate.batch+json"))),
    responses((status = CREATED, description = "Stored in all of the queues.", body = Routed))))]
async fn publish_routed(
    caller: Caller,
    Path(subject): Path<String>,
    body: MessagesBody,
) -> Result<Response> {
    let (mut messages, _) = parse_messages(&body)?;
    for message in &mut messages {
        if !message.subject.is_empty() && message.subject != subject {
            return Err(Problem::field(
                "subject",
                "differs from the subject in the path",
            ));
        }
        message.subject.clone_from(&subject);
    }
    let done = store(&caller, String::new(), &body.headers, messages).await?;
    let published = done
        .published
        .into_iter()
        .flat_map(|placed| placements(placed, 0))
        .collect();
    Ok((
        StatusCode::CREATED,
        replayed_header(done.duplicate),
        Json(Routed { published }),
    )
        .into_response())
}
