//! Creates, shows, changes, purges and deletes queues.

use axum::Json;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use quorate_machine::command::{CreateQueue, UpdateQueue};
use quorate_machine::read::QueueInfo;
use quorate_service::error::reason::Reason;
use quorate_service::fanout::queue::QueuePart;
use quorate_service::fanout::{Effect, IfUnavailable};
use serde::{Deserialize, Serialize};

use super::partitions::with_enough_partitions;
use super::subscriptions::{self, Subscription};
#[cfg(test)]
use crate::extract::conditions::IfMatch;
use crate::extract::conditions::{Tag, etag, if_match, try_each_tag};
use crate::extract::{Caller, JsonBody, Path, Query};
use crate::forward::{LeaderRequest, escape};
use crate::json::settings::QueueSettings;
use crate::json::values::Time;
use crate::partitions::{Outcome, Partial};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![show_queue, put_queue, delete_queue, purge_queue];

/// A queue with its subscriptions.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Queue {
    name: String,
    created_at: Time,
    /// Grows with every change of the settings. `If-Match` takes it as well as the ETag.
    revision: u64,
    settings: QueueSettings,
    pub subscriptions: Vec<Subscription>,
    /// Problems with its routes and forward rules, and with messages in transit.
    warnings: Vec<String>,
    /// Queues that forward to it.
    forwarded_from: Vec<String>,
}

async fn queue_response(
    caller: &Caller,
    name: &str,
    if_unavailable: IfUnavailable,
) -> Result<Response> {
    let (queue, _) = caller.service().queue(&caller.context, name).await?;
    let tag = etag(format!("{}-{}", queue.revision, queue.created_at_ms));
    let partitions = match queue.partitions {
        count @ 1.. if caller.partition().is_none() => count,
        // `describe` reads the queue again, and may find that it has been partitioned meanwhile.
        _ => match Outcome::of(describe(caller, queue).await)? {
            Outcome::Done(queue) => return Ok((tag, Json(queue)).into_response()),
            Outcome::Partitioned(count) => count,
        },
    };
    let whole = Box::pin(sum_partitions(caller, name, partitions, if_unavailable)).await?;
    Ok((tag, caller.json_response(&whole)?).into_response())
}

/// Describes an unpartitioned queue, or one partition.
async fn describe(caller: &Caller, queue: QueueInfo) -> Result<Queue> {
    let (warnings, forwarded_from) = caller
        .service()
        .check_queue(&caller.context, &queue.name)
        .await?;
    Ok(Queue {
        created_at: Time(queue.created_at_ms),
        revision: queue.revision,
        settings: QueueSettings::of(&queue.queue, queue.routes, queue.partitions),
        subscriptions: subscriptions::local_subscriptions(caller, &queue.name).await?,
        name: queue.name,
        warnings,
        forwarded_from,
    })
}

/// A partitioned queue, with statistics summed over its partitions.
pub async fn sum_partitions(
    caller: &Caller,
    name: &str,
    partitions: u32,
    if_unavailable: IfUnavailable,
) -> Result<Queue> {
    let owned_name = name.to_owned();
    let answer = move |caller: Caller, ()| {
        let name = owned_name.clone();
        async move {
            let (queue, _) = caller.service().queue(&caller.context, &name).await?;
            describe(&caller, queue).await
        }
    };
    let path = format!("/v1/queues/{}", escape(name));
    let forward =
        move |request: LeaderRequest, ()| request.route(Method::GET, path.clone()).parsed();
    let to_part = |queue: &Queue| QueuePart {
        subscriptions: queue
            .subscriptions
            .iter()
            .map(Subscription::named_stats)
            .collect(),
        warnings: queue.warnings.clone(),
    };
    let (first, sum) = caller
        .question(Effect::Read, answer, forward)
        .sum_queue(name, partitions, if_unavailable, to_part)
        .await?;
    let subscriptions = first.subscriptions.into_iter().zip(sum.subscriptions);
    Ok(Queue {
        subscriptions: subscriptions.map(|(one, sum)| one.with_sum(sum)).collect(),
        warnings: sum.warnings,
        ..first
    })
}

/// Show a queue
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}", tag = "queues", params(Partial),
    responses((status = OK, description = "The queue.", body = Queue))))]
async fn show_queue(
    caller: Caller,
    Path(name): Path<String>,
    Query(partial): Query<Partial>,
) -> Result<Response> {
    queue_response(&caller, &name, partial.if_unavailable()).await
}

/// Create a queue, or replace its settings
///
/// Creating a queue that exists with the same settings does nothing. With `If-Match`, replaces the
/// queue's own settings; those that are left out return to their defaults, except `compression`.
#[cfg_attr(test, utoipa::path(put, path = "/v1/queues/{queue}", tag = "queues", params(IfMatch),
    request_body = Option<QueueSettings>,
    responses(
        (status = CREATED, description = "The queue is new.", body = Queue),
        (status = OK, description = "The queue existed.", body = Queue))))]
pub async fn put_queue(
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    JsonBody(given): JsonBody<QueueSettings>,
) -> Result<(StatusCode, Response)> {
    let partitions = given.partitions;
    let shards = given.shards.unwrap_or(0);
    let delivery = given.delivery();
    let (queue, routes) = given.queue();
    let is_new = match if_match(&headers)? {
        Some(_) if delivery != Default::default() => {
            let problem = Problem::invalid(
                "an update cannot change the settings of the queue's subscription",
            );
            return Err(
                problem.action("use PUT /v1/queues/{queue}/subscriptions/default with If-Match")
            );
        }
        Some(tags) => {
            if let Some(given) = partitions
                && given.max(1)
                    != caller
                        .service()
                        .queue(&caller.context, &name)
                        .await?
                        .0
                        .partitions
                        .max(1)
            {
                let problem = Problem::field("partitions", "cannot be changed with the settings");
                return Err(problem.action("use PUT /v1/queues/{queue}/partitions"));
            }
            let new = UpdateQueue {
                name: name.clone(),
                queue,
                routes,
                ..UpdateQueue::default()
            };
            try_each_tag(tags, |tag| update(&caller, new.clone(), tag)).await?;
            false
        }
        None => {
            let (settings, filter, forward) = delivery;
            let name = name.clone();
            let create = CreateQueue {
                name,
                settings,
                queue,
                filter,
                routes,
                forward,
                ..CreateQueue::default()
            };
            let partitions = partitions.unwrap_or(0);
            let create = || {
                caller.service().create_partitioned_queue(
                    &caller.context,
                    create.clone(),
                    partitions,
                )
            };
            with_enough_partitions(&caller, partitions, shards, create)
                .await?
                .1
        }
    };
    Ok((
        if is_new {
            StatusCode::CREATED
        } else {
            StatusCode::OK
        },
        queue_response(&caller, &name, IfUnavailable::Skip).await?,
    ))
}

async fn update(caller: &Caller, new: UpdateQueue, tag: Tag) -> Result<u64> {
    if let Some(created_at_ms) = tag.created_at_ms
        && caller
            .service()
            .queue(&caller.context, &new.name)
            .await?
            .0
            .created_at_ms
            != created_at_ms
    {
        return Err(Problem::new(
            Reason::RevisionChanged,
            "the ETag is of a deleted queue with the same name",
        ));
    }
    Ok(caller
        .service()
        .update_queue(
            &caller.context,
            UpdateQueue {
                revision: tag.number,
                ..new
            },
        )
        .await?)
}

/// Delete a queue and its messages
#[cfg_attr(test, utoipa::path(delete, path = "/v1/queues/{queue}", tag = "queues",
    responses((status = NO_CONTENT, description = "Deleted."))))]
async fn delete_queue(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    caller.service().delete_queue(&caller.context, name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove all messages that no consumer holds
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/purge", tag = "queues",
    responses((status = NO_CONTENT, description = "Purged."))))]
async fn purge_queue(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    let answer = move |caller| purge(caller, name.clone());
    if let Outcome::Partitioned(partitions) = Outcome::of(answer(caller.clone()).await)? {
        let question = caller.forwarding_question(Bytes::new(), answer);
        question.change_all(partitions).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn purge(caller: Caller, name: String) -> Result<()> {
    caller.service().purge_queue(&caller.context, name).await?;
    Ok(())
}
