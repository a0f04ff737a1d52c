//! Creates, shows, changes, pauses, moves and deletes subscriptions.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use quorate_machine::command::{CreateSub, Pause, Seek, StartKind, UpdateSub};
use quorate_machine::read::SubInfo;
use quorate_machine::reply::Refusal;
use quorate_service::fanout::queue::SubscriptionSum;
use quorate_service::fanout::{IfUnavailable, stats};
use serde::{Deserialize, Serialize};

use super::options::SubscriptionOptions;
#[cfg(test)]
use crate::extract::conditions::IfMatch;
use crate::extract::conditions::{etag, if_match, try_each_tag};
use crate::extract::{Caller, JsonBody, Path, Query};
use crate::json::respond;
use crate::json::settings::SubscriptionSettings;
use crate::json::stats::Stats;
use crate::json::values::{Start, unless_default};
use crate::partitions::{Outcome, Partial};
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
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Subscription {
    name: String,
    /// Grows with every change of the settings. It is also the ETag.
    revision: u64,
    paused: bool,
    settings: SubscriptionSettings,
    options: SubscriptionOptions,
    stats: Stats,
    /// The first position that is not done. Absent in a sum over partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_position: Option<u64>,
    /// The position of the last published message; 0 if there is none, or in a sum over partitions.
    last_position: u64,
    /// Messages that ever expired.
    expired: u64,
    /// Messages that were ever discarded.
    discarded: u64,
    /// Messages that a limit or retention ever removed.
    dropped: u64,
    /// For a partitioned queue: each partition's statistics.
    #[serde(skip_serializing_if = "Option::is_none")]
    by_partition: Option<Vec<PartitionStats>>,
    /// With `partial`: partitions that did not answer, and that the sums leave out.
    #[serde(skip_serializing_if = "Option::is_none")]
    unavailable_partitions: Option<Vec<u32>>,
}

/// A subscription in one partition.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PartitionStats {
    partition: u32,
    /// Absent if the partition did not answer. `in_transit` counts the messages that wait to leave
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    stats: Option<Stats>,
}

impl Subscription {
    /// The subscription's name and statistics, in the form used to sum them over partitions.
    pub fn named_stats(&self) -> (String, stats::Stats) {
        let stats = stats::Stats {
            expired: self.expired,
            discarded: self.discarded,
            dropped: self.dropped,
            ..self.stats.into()
        };
        (self.name.clone(), stats)
    }

    /// Replaces the statistics of partition 0 with those of all partitions.
    pub fn with_sum(self, sum: SubscriptionSum) -> Self {
        let part = |(partition, stats): (u32, Option<stats::Stats>)| PartitionStats {
            partition,
            stats: stats.map(Stats::from),
        };
        let parts = Vec::from_iter((0..).zip(sum.parts).map(part));
        let unavailable = parts.iter().filter(|part| part.stats.is_none());
        Self {
            stats: sum.total.into(),
            first_position: None,
            last_position: 0,
            expired: sum.total.expired,
            discarded: sum.total.discarded,
            dropped: sum.total.dropped,
            unavailable_partitions: unless_default(unavailable.map(|it| it.partition).collect()),
            by_partition: Some(parts),
            ..self
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Subscriptions {
    subscriptions: Vec<Subscription>,
}

async fn read_subscriptions(
    caller: &Caller,
    queue: &str,
    if_unavailable: IfUnavailable,
) -> Result<Vec<Subscription>> {
    match Outcome::of(local_subscriptions(caller, queue).await)? {
        Outcome::Done(found) => Ok(found),
        Outcome::Partitioned(partitions) => {
            let sum = super::queues::sum_partitions(caller, queue, partitions, if_unavailable);
            Ok(Box::pin(sum).await?.subscriptions)
        }
    }
}

pub async fn local_subscriptions(caller: &Caller, queue: &str) -> Result<Vec<Subscription>> {
    let (found, _) = caller.service().subs(&caller.context, queue).await?;
    let in_transit = match caller.partition() {
        Some(_) => Some(caller.service().in_transit(&caller.context, queue).await?),
        None => None,
    };
    let rates = caller.service().current_rates(&caller.context);
    let to_json = |SubInfo {
                       name,
                       settings,
                       filter,
                       options,
                       forward,
                       revision,
                       paused,
                       stat,
                   }| Subscription {
        stats: Stats {
            in_transit,
            ..stats::Stats::new(&stat, rates.of(queue, &name)).into()
        },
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
        by_partition: None,
        unavailable_partitions: None,
    };
    Ok(found.into_iter().map(to_json).collect())
}

async fn subscription_response(
    caller: &Caller,
    queue: &str,
    name: String,
    if_unavailable: IfUnavailable,
) -> Result<Response> {
    let found = read_subscriptions(caller, queue, if_unavailable)
        .await?
        .into_iter()
        .find(|one| one.name == name);
    let found = found.ok_or(Refusal::UnknownSubscription(name))?;
    Ok((etag(found.revision), Json(found)).into_response())
}

/// List a queue's subscriptions
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions", tag = "subscriptions", params(Partial),
    responses((status = OK, description = "Sorted by name.", body = Subscriptions))))]
async fn list_subscriptions(
    caller: Caller,
    Path(queue): Path<String>,
    Query(partial): Query<Partial>,
) -> Result<Response> {
    caller.json_response(&Subscriptions {
        subscriptions: read_subscriptions(&caller, &queue, partial.if_unavailable()).await?,
    })
}

/// Show a subscription
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}", tag = "subscriptions",
    params(Partial), responses((status = OK, description = "The subscription.", body = Subscription))))]
async fn show_subscription(
    caller: Caller,
    Path((queue, name)): Source,
    Query(partial): Query<Partial>,
) -> Result<Response> {
    subscription_response(&caller, &queue, name, partial.if_unavailable()).await
}

/// Create a subscription, or replace its settings
///
/// Creating a subscription that exists with the same settings does nothing. With `If-Match`,
/// replaces its settings; those that are left out return to their defaults.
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
    let (queue, name) = source.clone();
    let (settings, filter, forward) = given.delivery();
    let is_new = match if_match(&headers)? {
        Some(_) if given.start.is_some() => {
            return Err(Problem::field(
                "start",
                "applies only to a new subscription; use seek",
            ));
        }
        Some(tags) => {
            let new = &UpdateSub {
                queue,
                name,
                settings,
                filter,
                forward,
                ..UpdateSub::default()
            };
            let caller = &caller;
            try_each_tag(tags, |tag| async move {
                Ok(caller
                    .service()
                    .update_sub(
                        &caller.context,
                        UpdateSub {
                            revision: tag.number,
                            ..new.clone()
                        },
                    )
                    .await?)
            })
            .await?;
            false
        }
        None => {
            let start = given.start.unwrap_or_default().0;
            let create = CreateSub {
                queue,
                name,
                settings,
                filter,
                start,
                forward,
                ..CreateSub::default()
            };
            caller
                .service()
                .create_sub(&caller.context, create)
                .await?
                .created
        }
    };
    let status = if is_new {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((
        status,
        subscription_response(&caller, &source.0, source.1, IfUnavailable::Skip).await?,
    ))
}

/// Delete a subscription
#[cfg_attr(test, utoipa::path(delete, path = "/v1/queues/{queue}/subscriptions/{subscription}", tag = "subscriptions",
    responses((status = NO_CONTENT, description = "Deleted."))))]
async fn delete_subscription(caller: Caller, Path((queue, name)): Source) -> Result<StatusCode> {
    caller
        .service()
        .delete_sub(&caller.context, queue, name)
        .await?;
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

async fn set_paused(
    caller: Caller,
    Path((queue, name)): Source,
    paused: bool,
) -> Result<StatusCode> {
    caller
        .service()
        .pause_sub(
            &caller.context,
            Pause {
                queue,
                name,
                paused,
                ..Pause::default()
            },
        )
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct SeekRequest {
    to: Start,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Sought {
    /// Where the subscription continues. Absent if it was moved in all partitions of a queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
}

/// Move a subscription to a position or a time
///
/// Its leases are revoked. Earlier messages are done, and later ones are delivered again. In a
/// partitioned queue, a position requires `partition`.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/seek", tag = "subscriptions",
    request_body = SeekRequest, responses((status = OK, description = "Moved.", body = Sought))))]
async fn seek(
    caller: Caller,
    Path((queue, name)): Source,
    JsonBody(given): JsonBody<SeekRequest>,
) -> Result<Json<Sought>> {
    let seek = Seek {
        queue,
        name,
        to: given.to.0,
        ..Seek::default()
    };
    let answer = move |caller| seek_locally(caller, seek.clone());
    let sought = answer(caller.clone()).await;
    if given.to.0.kind() == StartKind::Position {
        return sought.map(Json);
    }
    match Outcome::of(sought)? {
        Outcome::Done(sought) => Ok(Json(sought)),
        Outcome::Partitioned(partitions) => {
            let question = caller.forwarding_question(respond::to_json(&given)?, answer);
            question.map(drop).change_all(partitions).await?;
            Ok(Json(Sought { position: None }))
        }
    }
}

async fn seek_locally(caller: Caller, seek: Seek) -> Result<Sought> {
    let position = Some(caller.service().seek_sub(&caller.context, seek).await?);
    Ok(Sought { position })
}
