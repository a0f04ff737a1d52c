//! Creates, shows, changes, purges and deletes queues.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use quorate_machine::command::{CreateQueue, UpdateQueue};
use quorate_node::service::reason::Reason;
use serde::Serialize;

use super::subscriptions::{self, Subscription};
#[cfg(test)]
use crate::extract::conditions::IfMatch;
use crate::extract::conditions::{Tag, etag, if_match, with_any};
use crate::extract::{Caller, JsonBody, Path};
use crate::json::settings::QueueSettings;
use crate::json::values::Time;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![show_queue, put_queue, delete_queue, purge_queue];

/// A queue with its subscriptions.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Queue {
    name: String,
    created_at: Time,
    /// Grows with every change of the settings. `If-Match` takes it as well as the ETag.
    revision: u64,
    settings: QueueSettings,
    subscriptions: Vec<Subscription>,
    /// Problems with its routes and forward rules.
    warnings: Vec<String>,
    /// Queues that forward to it.
    forwarded_from: Vec<String>,
}

async fn shown(caller: &Caller, name: &str) -> Result<Response> {
    let (queue, _) = caller.service().queue(&caller.context, name).await?;
    let (warnings, forwarded_from) = caller.service().check_queue(&caller.context, name).await?;
    let tag = etag(format!("{}-{}", queue.revision, queue.created_at_ms));
    let queue = Queue {
        created_at: Time(queue.created_at_ms),
        revision: queue.revision,
        settings: QueueSettings::of(&queue.queue, queue.routes),
        subscriptions: subscriptions::all(caller, name).await?,
        name: queue.name,
        warnings,
        forwarded_from,
    };
    Ok((tag, Json(queue)).into_response())
}

/// Show a queue
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}", tag = "queues",
    responses((status = OK, description = "The queue.", body = Queue))))]
async fn show_queue(caller: Caller, Path(name): Path<String>) -> Result<Response> {
    shown(&caller, &name).await
}

/// Create a queue, or replace its settings
///
/// Creating a queue that exists with the same settings does nothing. With `If-Match`, replaces the queue's
/// own settings; those that are left out return to their defaults.
#[cfg_attr(test, utoipa::path(put, path = "/v1/queues/{queue}", tag = "queues", params(IfMatch),
    request_body = Option<QueueSettings>,
    responses(
        (status = CREATED, description = "The queue is new.", body = Queue),
        (status = OK, description = "The queue existed.", body = Queue))))]
async fn put_queue(
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    JsonBody(given): JsonBody<QueueSettings>,
) -> Result<(StatusCode, Response)> {
    let (delivery, (queue, routes)) = (given.delivery(), given.queue());
    let is_new = match if_match(&headers)? {
        Some(_) if delivery != Default::default() => {
            let problem =
                Problem::invalid("an update cannot change the settings of the queue's subscription");
            return Err(problem.action("use PUT /v1/queues/{queue}/subscriptions/default with If-Match"));
        }
        Some(tags) => {
            let new = UpdateQueue { name: name.clone(), queue, routes, ..UpdateQueue::default() };
            with_any(tags, |tag| update(&caller, new.clone(), tag)).await?;
            false
        }
        None => {
            let ((settings, filter, forward), name) = (delivery, name.clone());
            let create =
                CreateQueue { name, settings, queue, filter, routes, forward, ..CreateQueue::default() };
            caller.service().create_queue(&caller.context, create).await?.1
        }
    };
    Ok((if is_new { StatusCode::CREATED } else { StatusCode::OK }, shown(&caller, &name).await?))
}

async fn update(caller: &Caller, new: UpdateQueue, tag: Tag) -> Result<u64> {
    if let Some(created_at_ms) = tag.created_at_ms
        && caller.service().queue(&caller.context, &new.name).await?.0.created_at_ms != created_at_ms
    {
        return Err(Problem::new(
            Reason::RevisionChanged,
            "the ETag is of a deleted queue with the same name",
        ));
    }
    Ok(caller.service().update_queue(&caller.context, UpdateQueue { revision: tag.number, ..new }).await?)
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
    caller.service().purge_queue(&caller.context, name).await?;
    Ok(StatusCode::NO_CONTENT)
}
