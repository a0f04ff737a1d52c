//! Creates, shows, changes, pauses, moves and deletes subscriptions.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use quorate_machine::command::{CreateSub, Pause, Seek, UpdateSub};
use quorate_machine::read::SubInfo;
use quorate_machine::reply::Refusal;
use serde::{Deserialize, Serialize};

use super::options::SubscriptionOptions;
#[cfg(test)]
use crate::extract::conditions::IfMatch;
use crate::extract::conditions::{etag, if_match, with_any};
use crate::extract::{Caller, JsonBody, Path};
use crate::json::settings::SubscriptionSettings;
use crate::json::stats::Stats;
use crate::json::values::{Start, unless_default};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![
    list_subscriptions,
    show_subscription,
    put_subscription,
    delete_subscription,
    pause,
    resume,
    seek
];

/// The queue and the subscription in a route.
pub type Source = Path<(String, String)>;

/// An independent position in a queue, with its own consumers.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Subscription {
    name: String,
    /// Grows with every change of the settings. It is also the ETag.
    revision: u64,
    paused: bool,
    settings: SubscriptionSettings,
    options: SubscriptionOptions,
    stats: Stats,
    /// The first position that is not done.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_position: Option<u64>,
    /// The position of the last message that was published; 0 if there was none.
    last_position: u64,
    /// Messages that ever expired.
    expired: u64,
    /// Messages that were ever discarded.
    discarded: u64,
    /// Messages that a limit or retention ever removed.
    dropped: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Subscriptions {
    subscriptions: Vec<Subscription>,
}

pub async fn all(caller: &Caller, queue: &str) -> Result<Vec<Subscription>> {
    let (found, _) = caller.service().subs(&caller.context, queue).await?;
    let rates = caller.service().current_rates(&caller.context);
    let shown = |SubInfo { name, settings, filter, options, forward, revision, paused, stat }| Subscription {
        stats: Stats::new(&stat, rates.of(queue, &name)),
        name,
        revision,
        paused,
        settings: SubscriptionSettings::of((settings, filter, forward)),
        options: options.into(),
        first_position: unless_default(stat.first_position),
        last_position: stat.last_position,
        expired: stat.counts.expired,
        discarded: stat.counts.discarded,
        dropped: stat.counts.dropped,
    };
    Ok(found.into_iter().map(shown).collect())
}

async fn shown(caller: &Caller, queue: &str, name: String) -> Result<Response> {
    let found = all(caller, queue).await?.into_iter().find(|one| one.name == name);
    let found = found.ok_or(Refusal::UnknownSubscription(name))?;
    Ok((etag(found.revision), Json(found)).into_response())
}

/// List a queue's subscriptions
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions", tag = "subscriptions",
    responses((status = OK, description = "Sorted by name.", body = Subscriptions))))]
async fn list_subscriptions(caller: Caller, Path(queue): Path<String>) -> Result<Response> {
    caller.large(&Subscriptions { subscriptions: all(&caller, &queue).await? })
}

/// Show a subscription
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}", tag = "subscriptions",
    responses((status = OK, description = "The subscription.", body = Subscription))))]
async fn show_subscription(caller: Caller, Path((queue, name)): Source) -> Result<Response> {
    shown(&caller, &queue, name).await
}

/// Create a subscription, or replace its settings
///
/// Creating a subscription that exists with the same settings does nothing. With `If-Match`, replaces its
/// settings; those that are left out return to their defaults.
#[cfg_attr(test, utoipa::path(put, path = "/v1/queues/{queue}/subscriptions/{subscription}", tag = "subscriptions",
    params(IfMatch), request_body = Option<SubscriptionSettings>,
    responses(
        (status = CREATED, description = "The subscription is new.", body = Subscription),
        (status = OK, description = "The subscription existed.", body = Subscription))))]
async fn put_subscription(
    caller: Caller,
    Path(source): Source,
    headers: HeaderMap,
    JsonBody(given): JsonBody<SubscriptionSettings>,
) -> Result<(StatusCode, Response)> {
    let ((queue, name), (settings, filter, forward)) = (source.clone(), given.delivery());
    let is_new = match if_match(&headers)? {
        Some(_) if given.start.is_some() => {
            return Err(Problem::field("start", "applies only to a new subscription; use seek"));
        }
        Some(tags) => {
            let (new, caller) =
                (&UpdateSub { queue, name, settings, filter, forward, ..UpdateSub::default() }, &caller);
            with_any(tags, |tag| async move {
                Ok(caller
                    .service()
                    .update_sub(&caller.context, UpdateSub { revision: tag.number, ..new.clone() })
                    .await?)
            })
            .await?;
            false
        }
        None => {
            let start = given.start.unwrap_or_default().0;
            let create = CreateSub { queue, name, settings, filter, start, forward, ..CreateSub::default() };
            caller.service().create_sub(&caller.context, create).await?.created
        }
    };
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, shown(&caller, &source.0, source.1).await?))
}

/// Delete a subscription
#[cfg_attr(test, utoipa::path(delete, path = "/v1/queues/{queue}/subscriptions/{subscription}", tag = "subscriptions",
    responses((status = NO_CONTENT, description = "Deleted."))))]
async fn delete_subscription(caller: Caller, Path((queue, name)): Source) -> Result<StatusCode> {
    caller.service().delete_sub(&caller.context, queue, name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Stop delivering messages
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/pause", tag = "subscriptions",
    responses((status = NO_CONTENT, description = "Paused. Current leases go on."))))]
async fn pause(caller: Caller, source: Source) -> Result<StatusCode> {
    set_paused(caller, source, true).await
}

/// Deliver messages again
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/resume", tag = "subscriptions",
    responses((status = NO_CONTENT, description = "Resumed."))))]
async fn resume(caller: Caller, source: Source) -> Result<StatusCode> {
    set_paused(caller, source, false).await
}

async fn set_paused(caller: Caller, Path((queue, name)): Source, paused: bool) -> Result<StatusCode> {
    caller.service().pause_sub(&caller.context, Pause { queue, name, paused, ..Pause::default() }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct SeekRequest {
    to: Start,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Sought {
    /// Where the subscription continues.
    position: u64,
}

/// Move a subscription to a position or a time
///
/// Its leases are revoked. Earlier messages are done, and later ones are delivered again.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/seek", tag = "subscriptions",
    request_body = SeekRequest, responses((status = OK, description = "Moved.", body = Sought))))]
async fn seek(
    caller: Caller,
    Path((queue, name)): Source,
    JsonBody(given): JsonBody<SeekRequest>,
) -> Result<Json<Sought>> {
    let seek = Seek { queue, name, to: given.to.0, ..Seek::default() };
    Ok(Json(Sought { position: caller.service().seek_sub(&caller.context, seek).await? }))
}
