//! Reads a queue like a log, as JSON pages or as server-sent events. Reading leases nothing.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use quorate_machine::limits::{PAGE_MAX, PEEK_BYTES_MAX};
use quorate_machine::read::{Page, Stored};
use quorate_machine::reply::Refusal;
use quorate_service::messages::read::Wanted;
use serde::{Deserialize, Serialize};

use crate::extract::conditions::single_header_text;
use crate::extract::{Caller, Path, Query};
use crate::json::message::{Message, decode};
use crate::json::respond;
use crate::json::values::Start;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![read];

const COUNT_DEFAULT: u64 = 100;
/// Bounds the reads per request. A read may return nothing if it skipped many superseded messages.
const READS_MAX: usize = 128;

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct ReadQuery {
    /// `earliest` (the default), `latest`, a position, or a time in RFC 3339.
    #[cfg_attr(test, param(value_type = Option<String>))]
    from: Option<Start>,
    /// The most messages. For a page, at most 1000, and 100 by default. For a stream, no limit by
    /// default.
    #[cfg_attr(test, param(minimum = 1))]
    count: Option<u64>,
    /// Streams server-sent events, as `Accept: text/event-stream` does.
    follow: Option<bool>,
}

/// Positions that are no longer stored, from `from` up to but not including `to`.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Missing {
    from: u64,
    to: u64,
}

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MessagePage {
    messages: Vec<Message>,
    missing: Vec<Missing>,
    /// The position to pass as `from` for the next page.
    next: u64,
    /// Whether the queue already has messages from there on.
    more: bool,
}

fn to_message(stored: Stored) -> Result<Message> {
    Ok(Message::new(
        stored.position,
        stored.published_at_ms,
        decode(stored.message)?,
    ))
}

/// Read or follow a queue
///
/// Returns stored messages, acknowledged or not. A stream has the events `message` (its id is the
/// position), `missing`, and a final `problem` if it fails. `Last-Event-ID` resumes it.
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/messages", tag = "messages", params(ReadQuery),
    responses((status = OK, description = "A page, or a stream.",
        content((MessagePage = "application/json"), (String = "text/event-stream"))))))]
async fn read(
    caller: Caller,
    Path(queue): Path<String>,
    Query(query): Query<ReadQuery>,
    headers: HeaderMap,
) -> Result<Response> {
    if query.count == Some(0) {
        return Err(Problem::field("count", "must be at least 1"));
    }
    let start = query.from.unwrap_or_default();
    let wants_events = headers
        .get(ACCEPT)
        .is_some_and(|accept| accept.as_bytes().starts_with(b"text/event-stream"));
    if !query.follow.unwrap_or(wants_events) {
        return caller.json_response(
            &read_page(&caller, &queue, start, query.count.unwrap_or(COUNT_DEFAULT)).await?,
        );
    }
    let resumed = single_header_text(&headers, "Last-Event-ID")?
        .map(str::parse::<u64>)
        .transpose();
    let resumed = resumed.map_err(|_| Problem::field("Last-Event-ID", "must be a position"))?;
    let start = resumed.map_or(start, |last| Start::position(last.saturating_add(1)));
    follow(&caller, queue, start, query.count.unwrap_or(0)).await
}

async fn read_page(
    caller: &Caller,
    queue: &str,
    mut start: Start,
    count: u64,
) -> Result<MessagePage> {
    Refusal::unless_at_most("count", count, PAGE_MAX.into(), "")?;
    let mut all = MessagePage::default();
    let mut bytes = 0;
    for _ in 0..READS_MAX {
        // Charge the pages read so far to the send budget, since many requests can wait here at
        // once.
        let _earlier = respond::reserve(caller.service(), &caller.context, bytes)?;
        let left = count - all.messages.len() as u64;
        let part = caller
            .service()
            .read_page(&caller.context, queue, &start.0, left)
            .await?;
        all.next = part.next;
        all.more = part.next < part.end;
        start = Start::position(part.next);
        all.missing.extend(
            part.missing
                .into_iter()
                .map(|(from, to)| Missing { from, to }),
        );
        for stored in part.messages {
            bytes += stored.message.len();
            all.messages.push(to_message(stored)?);
        }
        if !all.more || all.messages.len() as u64 == count || bytes >= PEEK_BYTES_MAX {
            break;
        }
    }
    Ok(all)
}

async fn follow(caller: &Caller, queue: String, start: Start, count: u64) -> Result<Response> {
    let counted = caller.count_connection()?;
    // Resolve the start to a position now, so that a client that reconnects before the first
    // message misses nothing.
    let first = caller
        .service()
        .read_page(&caller.context, &queue, &start.0, 0)
        .await?
        .from;
    let wanted = Wanted {
        queue,
        start: Start::position(first).0,
        count,
        follow: true,
    };
    let pages = caller.service().read(&caller.context, wanted).await?;
    let opening = Event::default()
        .comment("following")
        .id((first - 1).to_string());
    let events = pages.flat_map(move |page| {
        let _held = &counted;
        let events = page.map_err(Problem::from).and_then(page_to_events);
        stream::iter(
            events.unwrap_or_else(|problem| vec![json_event("problem", &problem.into_body())]),
        )
    });
    let events = stream::iter([Ok(opening)]).chain(events);
    // The header keeps nginx from buffering the stream.
    Ok((
        [("x-accel-buffering", "no")],
        Sse::new(events).keep_alive(KeepAlive::default()),
    )
        .into_response())
}

fn json_event(name: &str, data: &impl Serialize) -> Result<Event, axum::Error> {
    Event::default().event(name).json_data(data)
}

fn page_to_events(page: Page) -> Result<Vec<Result<Event, axum::Error>>> {
    let missing = page
        .missing
        .into_iter()
        .map(|(from, to)| Ok(json_event("missing", &Missing { from, to })));
    let messages = page.messages.into_iter().map(|stored| {
        let id = stored.position.to_string();
        Ok(json_event("message", &to_message(stored)?).map(|event| event.id(id)))
    });
    missing.chain(messages).collect()
}
