//! Groups, redrives and discards parked messages.

use axum::Json;
use axum::response::Response;
use quorate_machine::command::{Action, Filter, Selector, Unpark};
use quorate_service::fanout::{Effect, UnparkCursor, UnparkPage};
use quorate_service::messages::parked::Group;
use quorate_service::messages::search::Search;
use serde::{Deserialize, Deserializer, Serialize};

use super::subscriptions::Source;
use crate::extract::{Caller, JsonBody, Path, Query};
use crate::forward::LeaderRequest;
use crate::json::headers::Headers;
use crate::json::values::{Time, decode_bytes, unless_default};
use crate::partitions::Outcome;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![parked_reasons, redrive, discard];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct ReasonsQuery {
    /// From this position on.
    from: Option<u64>,
    /// Groups reasons that differ only in quoted text and words with a digit, which `reason` shows
    /// as `…`.
    by_kind: Option<bool>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ParkedReason {
    /// The last failure's reason; empty if none was given.
    reason: String,
    messages: u64,
    first_position: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failed_at: Option<Time>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ParkedReasons {
    reasons: Vec<ParkedReason>,
    /// Messages that are parked only because their key is. They are not in `reasons`.
    with_key: u64,
    /// If the scan stopped early, the position to pass as `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// Count parked messages by reason
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}/parked", tag = "parked",
    params(ReasonsQuery), responses((status = OK, description = "Sorted by reason.", body = ParkedReasons))))]
async fn parked_reasons(
    caller: Caller,
    Path((queue, subscription)): Source,
    Query(query): Query<ReasonsQuery>,
) -> Result<Response> {
    let selector = Selector {
        from_position: query.from.unwrap_or(0),
        ..Selector::default()
    };
    let search = Search {
        queue,
        subscription,
        selector,
        ..Search::default()
    };
    let found = caller
        .service()
        .parked_groups(&caller.context, search, query.by_kind.unwrap_or(false))
        .await?;
    let to_json = |(
        reason,
        Group {
            messages,
            first_position,
            last_failed_ms,
        },
    )| ParkedReason {
        reason,
        messages,
        first_position,
        last_failed_at: Time::unless_zero(last_failed_ms),
    };
    let reasons = found.by_reason.into_iter().map(to_json).collect();
    caller.json_response(&ParkedReasons {
        reasons,
        with_key: found.with_key,
        next: unless_default(found.next),
    })
}

/// Deserializes an optional field, but rejects an explicit `null`. A `null` is more likely a bug in
/// a script than a request to select everything.
fn reject_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(input).map(Some)
}

/// Selects the parked messages that match every condition; all of them if there is none. In a
/// partitioned queue, positions and `resume` require `partition`.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct UnparkRequest {
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false))]
    key: Option<String>,
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false))]
    key_base64: Option<String>,
    /// A subject pattern.
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false, min_length = 1))]
    subject: Option<String>,
    #[serde(default)]
    headers: Headers,
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false, minimum = 1))]
    from_position: Option<u64>,
    /// The last position to select, inclusive.
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false, minimum = 1))]
    to_position: Option<u64>,
    /// The last failure's reason; empty for messages without one.
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false))]
    reason: Option<String>,
    /// The kind of the last failure's reason, as `by_kind` lists it.
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false))]
    kind: Option<String>,
    /// Only these messages.
    #[serde(
        default,
        deserialize_with = "reject_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false, min_items = 1, max_items = 1000))]
    positions: Option<Vec<u64>>,
    /// Rate limit in messages per second. Not with `reason`, `kind` or `positions`.
    #[serde(default)]
    per_second: u32,
    /// Only counts the messages.
    #[serde(default)]
    dry_run: bool,
    /// The `next` of the previous response to the same request.
    #[serde(default)]
    resume: u64,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Unparked {
    /// How many messages this request affected, or would affect.
    messages: u64,
    /// Whether the cluster continues with more in the background.
    background: bool,
    /// A dry run or a selection by reason, kind or positions scans at most 20,000 messages. If this
    /// is set, repeat the request with it as `resume`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// Make parked messages ready again
///
/// They return to their places in the order, at attempt 1. Redriving a message of a parked key
/// frees the key.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/parked/redrive", tag = "parked",
    request_body = Option<UnparkRequest>, responses((status = OK, description = "Redriven.", body = Unparked))))]
async fn redrive(
    caller: Caller,
    source: Source,
    body: JsonBody<UnparkRequest>,
) -> Result<Json<Unparked>> {
    unpark(caller, source, body.0, Action::Redrive)
        .await
        .map(Json)
}

/// Discard parked messages
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/parked/discard", tag = "parked",
    request_body = Option<UnparkRequest>, responses((status = OK, description = "Discarded.", body = Unparked))))]
async fn discard(
    caller: Caller,
    source: Source,
    body: JsonBody<UnparkRequest>,
) -> Result<Json<Unparked>> {
    unpark(caller, source, body.0, Action::Discard)
        .await
        .map(Json)
}

fn to_selector(given: &UnparkRequest) -> Result<Selector> {
    // Reject position 0 and an empty subject. The state machine would treat them as "no condition".
    if given.from_position == Some(0) || given.to_position == Some(0) {
        return Err(Problem::field("position", "must be at least 1"));
    }
    if given.subject.as_ref().is_some_and(String::is_empty) {
        return Err(Problem::field("subject", "must not be empty"));
    }
    let filter = Filter {
        subject: given.subject.clone().unwrap_or_default(),
        headers: given.headers.0.clone(),
    };
    Ok(Selector {
        from_position: given.from_position.unwrap_or(0),
        to_position: given.to_position.unwrap_or(0),
        key: decode_bytes("key", given.key.clone(), given.key_base64.clone())?,
        filter: unless_default(filter),
    })
}

async fn unpark(
    caller: Caller,
    Path(source): Source,
    given: UnparkRequest,
    action: Action,
) -> Result<Unparked> {
    let done = unpark_locally(caller.clone(), source.clone(), given.clone(), action).await;
    if given.from_position.or(given.to_position).is_some()
        || given.positions.is_some()
        || given.resume != 0
    {
        return done;
    }
    let partitions = match Outcome::of(done)? {
        Outcome::Done(done) => return Ok(done),
        Outcome::Partitioned(partitions) => partitions,
    };
    let UnparkRequest {
        per_second,
        dry_run,
        ..
    } = given;
    let page_at = move |UnparkCursor { resume, per_second }| UnparkRequest {
        resume,
        per_second,
        ..given.clone()
    };
    let local_page_at = page_at.clone();
    let answer =
        move |caller, cursor| unpark_locally(caller, source.clone(), local_page_at(cursor), action);
    let forward = move |request: LeaderRequest, cursor| {
        let request = request.json(&page_at(cursor));
        async { request?.parsed().await }
    };
    let to_page = |page: Unparked| UnparkPage {
        messages: page.messages,
        background: page.background,
        next: page.next,
    };
    let question = caller
        .question(Effect::Change, answer, forward)
        .map(to_page);
    let sum = question.unpark_all(partitions, per_second, dry_run).await?;
    Ok(Unparked {
        messages: sum.messages,
        background: sum.background,
        next: None,
    })
}

async fn unpark_locally(
    caller: Caller,
    source: (String, String),
    given: UnparkRequest,
    action: Action,
) -> Result<Unparked> {
    let (queue, subscription) = source;
    let mut selector = to_selector(&given)?;
    let service = caller.service();
    let UnparkRequest {
        reason,
        kind,
        positions,
        per_second,
        dry_run,
        resume,
        ..
    } = given;
    let scans = reason.is_some() || kind.is_some() || positions.is_some();
    if scans && per_second != 0 {
        return Err(Problem::field(
            "per_second",
            "cannot be combined with reason, kind or positions",
        ));
    }
    if let Some(positions) = &positions {
        let (Some(first @ 1..), Some(last), ..=1000) = (
            positions.iter().min(),
            positions.iter().max(),
            positions.len(),
        ) else {
            return Err(Problem::field(
                "positions",
                "must list 1 to 1000 positions, each at least 1",
            ));
        };
        selector.from_position = selector.from_position.max(*first);
        selector.to_position =
            unless_default(selector.to_position).map_or(*last, |to| to.min(*last));
    }
    if !scans && !dry_run {
        if resume != 0 {
            return Err(Problem::field(
                "resume",
                "applies only to a dry run or a selection by reason",
            ));
        }
        let action = action.into();
        let command = Unpark {
            queue,
            subscription,
            action,
            selector,
            per_second,
            ..Unpark::default()
        };
        let done = service.unpark(&caller.context, command).await?;
        return Ok(Unparked {
            messages: done.messages,
            background: done.job != 0,
            next: None,
        });
    }
    let positions = positions.unwrap_or_default();
    let search = Search {
        queue,
        subscription,
        selector,
        reason,
        kind,
        positions,
        resume,
        ..Search::default()
    };
    let (messages, next) = match dry_run {
        true => service.count_parked(&caller.context, search).await?,
        false => {
            service
                .unpark_found(&caller.context, search, action)
                .await?
        }
    };
    Ok(Unparked {
        messages,
        background: false,
        next: unless_default(next),
    })
}
