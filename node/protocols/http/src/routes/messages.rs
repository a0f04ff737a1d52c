//! Searches messages by their delivery state, and shows, traces, reschedules and cancels single
//! ones.

use axum::http::StatusCode;
use axum::http::header::CONTENT_DISPOSITION;
use axum::response::{IntoResponse, Response};
use quorate_machine::command::{self, Filter, Reschedule, Selector, StartKind};
use quorate_machine::message;
use quorate_machine::read::{self, Peeked, TraceEvent};
use quorate_machine::reply::Refusal;
use quorate_service::error::QueryError;
use quorate_service::messages::search::Search;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use super::publish::Raw;
use super::subscriptions::Source;
use crate::extract::{Caller, JsonBody, Path, Query};
use crate::json::message::{Message, decode, truncate_body};
use crate::json::progress::{Progress, progress};
use crate::json::respond;
use crate::json::values::{Start, Time, decode_bytes, kebab_case, unless_default};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![
    search,
    show_message,
    reschedule,
    cancel,
    download_body,
    trace
];

/// `open` is every state but `done`.
#[derive(Clone, Copy, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum States {
    #[default]
    Open,
    Any,
    Ready,
    Leased,
    Delayed,
    Retrying,
    Parked,
    Done,
}

impl States {
    fn to_read_states(self) -> Vec<read::State> {
        use read::State::{Delayed, Done, Leased, Parked, Ready, Retrying};
        match self {
            Self::Open => vec![Ready, Leased, Delayed, Retrying, Parked],
            Self::Any => Vec::new(),
            Self::Ready => vec![Ready],
            Self::Leased => vec![Leased],
            Self::Delayed => vec![Delayed],
            Self::Retrying => vec![Retrying],
            Self::Parked => vec![Parked],
            Self::Done => vec![Done],
        }
    }
}

/// A message whose body may be cut short.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Excerpt {
    #[serde(flatten)]
    message: Message,
    /// The size of the whole body.
    body_bytes: usize,
    /// Whether `max_body_bytes` cut the body short.
    truncated: bool,
}

fn to_excerpt(
    position: u64,
    published_at_ms: u64,
    message: message::Message,
    body_bytes: usize,
) -> Excerpt {
    let truncated = message.body.len() < body_bytes;
    Excerpt {
        message: Message::new(position, published_at_ms, message),
        body_bytes,
        truncated,
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct SearchQuery {
    /// Default: `open`, which is every state but `done`.
    #[cfg_attr(test, param(inline))]
    state: Option<States>,
    /// From this position on, in the direction of the scan.
    from: Option<u64>,
    /// Scans backwards from the newest message.
    newest_first: Option<bool>,
    /// The maximum number of messages. Default: 20.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    count: Option<u32>,
    /// Only messages of this key.
    key: Option<String>,
    key_base64: Option<String>,
    /// Only messages whose subject matches this pattern.
    subject: Option<String>,
    /// Only messages with this id.
    id: Option<String>,
    /// Only messages with this header, as `NAME=VALUE`.
    header: Option<String>,
    /// Only messages published at or after this time.
    #[cfg_attr(test, param(value_type = Option<String>))]
    since: Option<Time>,
    /// Only messages published before this time.
    #[cfg_attr(test, param(value_type = Option<String>))]
    until: Option<Time>,
    /// Only messages whose body contains this text. JSON strings also match without their escapes.
    contains: Option<String>,
    /// Only messages whose last failure is of this kind, as `parked?by_kind=true` lists it.
    kind: Option<String>,
    /// Only messages whose last failure has this reason; empty for those without one.
    reason: Option<String>,
    /// Cuts bodies to this size.
    max_body_bytes: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct FoundMessage {
    #[serde(flatten)]
    message: Excerpt,
    #[serde(flatten)]
    progress: Progress,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct FoundMessages {
    /// The matches, in scan order.
    messages: Vec<FoundMessage>,
    /// Absent at the end of the queue. Otherwise pass it as `from`, even if this page is empty: one
    /// request scans a bounded number of messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// Search a subscription's messages
///
/// Leases nothing.
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}/messages", tag = "messages",
    params(SearchQuery), responses((status = OK, description = "A page.", body = FoundMessages))))]
async fn search(
    caller: Caller,
    Path((queue, subscription)): Source,
    Query(query): Query<SearchQuery>,
) -> Result<Response> {
    let header = query.header.map(|header| {
        let (name, value) = header
            .split_once('=')
            .ok_or_else(|| Problem::field("header", "must be NAME=VALUE"))?;
        Ok::<_, Problem>(message::Header {
            name: name.into(),
            value: value.to_owned().into(),
        })
    });
    let filter = Filter {
        subject: query.subject.unwrap_or_default(),
        headers: Vec::from_iter(header.transpose()?),
    };
    let end = position_at(&caller, &queue, query.until).await?;
    if end == Some(1) {
        return caller.json_response(&FoundMessages {
            messages: Vec::new(),
            next: None,
        });
    }
    let selector = Selector {
        from_position: position_at(&caller, &queue, query.since)
            .await?
            .unwrap_or(0),
        to_position: end.map_or(0, |end| end - 1),
        key: decode_bytes("key", query.key, query.key_base64)?,
        filter: unless_default(filter),
    };
    let search = Search {
        queue,
        subscription,
        states: query.state.unwrap_or_default().to_read_states(),
        selector,
        reason: query.reason,
        kind: query.kind,
        contains: query.contains.unwrap_or_default(),
        id: query.id,
        newest_first: query.newest_first.unwrap_or(false),
        resume: query.from.unwrap_or(0),
        ..Search::default()
    };
    let mut sizes = Vec::new();
    let cut = |message: &mut message::Message| {
        sizes.push(message.body.len());
        truncate_body(
            &mut message.body,
            query.max_body_bytes.unwrap_or(usize::MAX),
        );
    };
    let found = caller
        .service()
        .search(&caller.context, &search, query.count.unwrap_or(0), cut)
        .await?;
    let to_json = |((peeked, message), size): ((Peeked, _), _)| FoundMessage {
        message: to_excerpt(peeked.position, peeked.published_at_ms, message, size),
        progress: progress(
            &search.queue,
            &search.subscription,
            caller.partition(),
            peeked,
        ),
    };
    let messages = found.messages.into_iter().zip(sizes).map(to_json).collect();
    caller.json_response(&FoundMessages {
        messages,
        next: unless_default(found.next),
    })
}

/// The position of the first message that was published at or after a time.
async fn position_at(caller: &Caller, queue: &str, time: Option<Time>) -> Result<Option<u64>> {
    let Some(Time(at)) = time else {
        return Ok(None);
    };
    let start = command::Start {
        kind: StartKind::Time.into(),
        at,
    };
    match caller
        .service()
        .read_page(&caller.context, queue, &start, 1)
        .await
    {
        // The read refuses a start time in the future, so no message can match.
        Err(QueryError::Refused(Refusal::Invalid { field: "start", .. })) => Ok(Some(u64::MAX)),
        page => Ok(Some(page?.from.max(1))),
    }
}

/// The queue and the position in a route.
type Place = Path<(String, u64)>;

async fn read_stored(caller: &Caller, queue: &str, position: u64) -> Result<read::Stored> {
    match caller
        .service()
        .read_page(&caller.context, queue, &Start::position(position).0, 1)
        .await
    {
        Err(QueryError::Refused(Refusal::OutOfRange { .. })) => None,
        page => page?
            .messages
            .pop()
            .filter(|stored| stored.position == position),
    }
    .ok_or_else(|| Refusal::UnknownMessage(position).into())
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct BodyLimit {
    /// Cuts the body to this size.
    max_body_bytes: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MessageDetail {
    #[serde(flatten)]
    message: Excerpt,
    /// Its state in each subscription that has seen it.
    subscriptions: Vec<Progress>,
}

/// Show a message
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/messages/{position}", tag = "messages", params(BodyLimit),
    responses((status = OK, description = "The message.", body = MessageDetail))))]
async fn show_message(
    caller: Caller,
    Path((queue, position)): Place,
    Query(limit): Query<BodyLimit>,
) -> Result<Response> {
    let mut subscriptions = Vec::new();
    for sub in caller.service().subs(&caller.context, &queue).await?.0 {
        let selector = Selector {
            from_position: position,
            to_position: position,
            ..Selector::default()
        };
        let search = Search {
            queue: queue.clone(),
            subscription: sub.name,
            selector,
            ..Search::default()
        };
        let found = caller
            .service()
            .search(&caller.context, &search, 1, |it| it.body.clear())
            .await?;
        subscriptions.extend(found.messages.into_iter().map(|(peeked, _)| {
            progress(
                &search.queue,
                &search.subscription,
                caller.partition(),
                peeked,
            )
        }));
    }
    // Read the message last. Its memory is not charged to the send budget yet, so the request must
    // not hold the message while it waits for anything else.
    let stored = read_stored(&caller, &queue, position).await?;
    let mut message = decode(stored.message)?;
    let body_bytes = message.body.len();
    truncate_body(
        &mut message.body,
        limit.max_body_bytes.unwrap_or(usize::MAX),
    );
    let message = to_excerpt(position, stored.published_at_ms, message, body_bytes);
    caller.json_response(&MessageDetail {
        message,
        subscriptions,
    })
}

/// Download a message's body
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/messages/{position}/body", tag = "messages",
    responses((status = OK, description = "The bytes.", body = Raw, content_type = "application/octet-stream"))))]
async fn download_body(
    caller: Caller,
    Path((queue, position)): Place,
) -> Result<impl IntoResponse> {
    let body = decode(read_stored(&caller, &queue, position).await?.message)?.body;
    // Do not use the publisher's content type, which could make a browser execute the body.
    Ok((
        [(CONTENT_DISPOSITION, "attachment")],
        respond::large_response(
            caller.service(),
            &caller.context,
            "application/octet-stream",
            body,
        )?,
    ))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewTime {
    /// A time in the past makes the message due at once.
    deliver_at: Time,
}

/// Reschedule a delayed message
#[cfg_attr(test, utoipa::path(patch, path = "/v1/queues/{queue}/messages/{position}", tag = "messages", request_body = NewTime,
    responses((status = NO_CONTENT, description = "Rescheduled in every subscription."))))]
async fn reschedule(
    caller: Caller,
    place: Place,
    JsonBody(given): JsonBody<NewTime>,
) -> Result<StatusCode> {
    set_due(caller, place, given.deliver_at.0).await
}

/// Cancel a delayed message
#[cfg_attr(test, utoipa::path(delete, path = "/v1/queues/{queue}/messages/{position}", tag = "messages",
    responses((status = NO_CONTENT, description = "Cancelled in every subscription."))))]
async fn cancel(caller: Caller, place: Place) -> Result<StatusCode> {
    set_due(caller, place, 0).await
}

/// Sets the time at which a delayed message is due. A time of 0 cancels the message.
async fn set_due(
    caller: Caller,
    Path((queue, position)): Place,
    deliver_at_ms: u64,
) -> Result<StatusCode> {
    let command = Reschedule {
        queue,
        position,
        deliver_at_ms,
        ..Reschedule::default()
    };
    caller
        .service()
        .reschedule(&caller.context, command)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct TraceQuery {
    /// The `next` of the previous page.
    from: Option<u64>,
}

/// Something that happened to a message. Texts that do not apply are empty.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MessageEvent {
    at: Time,
    /// Such as `published`, `leased`, `failed` or `acknowledged`.
    event: String,
    subscription: String,
    attempt: u32,
    /// The consumer, or the producer session.
    name: String,
    user: String,
    reason: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MessageTrace {
    events: Vec<MessageEvent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// Show what happened to a message
///
/// Requires the queue's `trace_bytes`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/messages/{position}/trace", tag = "messages", params(TraceQuery),
    responses((status = OK, description = "Oldest first.", body = MessageTrace))))]
async fn trace(
    caller: Caller,
    Path((queue, position)): Place,
    Query(query): Query<TraceQuery>,
) -> Result<Response> {
    let (found, _) = caller
        .service()
        .trace(&caller.context, &queue, position, query.from.unwrap_or(0))
        .await?;
    let to_json = |TraceEvent {
                       time_ms,
                       kind,
                       subscription,
                       attempt,
                       name,
                       user,
                       reason,
                       ..
                   }| MessageEvent {
        at: Time(time_ms),
        event: kebab_case(kind),
        subscription,
        attempt,
        name,
        user,
        reason,
    };
    let events = found.events.into_iter().map(to_json).collect();
    caller.json_response(&MessageTrace {
        events,
        next: unless_default(found.next),
    })
}
