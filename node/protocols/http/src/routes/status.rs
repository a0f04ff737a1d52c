//! Shows, waits for and cancels a message by its id.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures::StreamExt as _;
use quorate_machine::command::Cancel;
use quorate_machine::read::{Finished, Status};
use quorate_service::error::reason::Reason;
use quorate_service::messages::transactions::Transaction;
use quorate_terms::merge;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::extract::{Caller, Path, Query};
use crate::json::progress::{Progress, progress};
use crate::json::values::{Time, json_or_base64, kebab_case};
use crate::partitions::Outcome;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![message_status, cancel_by_id];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct StatusQuery {
    /// Default: `default`.
    subscription: Option<String>,
    /// Waits up to this long for the state `done` or `parked`. Requires the option
    /// `keep_status_ms`.
    #[cfg_attr(test, param(maximum = 60000))]
    wait_ms: Option<u64>,
}

/// The latest message with an id. Progress and results that are not JSON appear in Base64.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MessageStatus {
    /// Set in a partitioned queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    position: u64,
    published_at: Time,
    #[serde(flatten)]
    delivery: Progress,
    /// In state `done`: `acknowledged`, `cancelled`, `expired`, `discarded` or `dropped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    finished_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    progress: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    result: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
}

pub fn to_message_status(
    queue: &str,
    subscription: &str,
    partition: Option<u32>,
    status: Status,
) -> MessageStatus {
    let Status {
        message,
        progress: reported,
        finished,
    } = status;
    let (result, result_base64) = json_or_base64(finished.as_ref().map_or(&[], |it| &it.result));
    let (reported, progress_base64) = json_or_base64(&reported);
    let (outcome, finished_at) = finished
        .map(|Finished { outcome, at_ms, .. }| (kebab_case(outcome), Time(at_ms)))
        .unzip();
    MessageStatus {
        partition,
        position: message.position,
        published_at: Time(message.published_at_ms),
        delivery: progress(queue, subscription, partition, message),
        outcome,
        finished_at,
        progress: reported,
        progress_base64,
        result,
        result_base64,
    }
}

/// Get a message's status by its id, or wait for its outcome
///
/// The id may contain slashes. A finished message is known for the subscription's `keep_status_ms`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/ids/{*id}", tag = "messages", params(StatusQuery),
    responses((status = OK, description = "The status, also if the wait timed out.", body = MessageStatus))))]
async fn message_status(
    caller: Caller,
    Path((queue, id)): Path<(String, String)>,
    Query(StatusQuery {
        subscription,
        wait_ms,
    }): Query<StatusQuery>,
) -> Result<Response> {
    let subscription = subscription.as_deref().unwrap_or("default");
    let source = (&*queue, subscription);
    let wait_ms = wait_ms.unwrap_or(0);
    let _counted = if wait_ms > 0 {
        caller.count_connection()?
    } else {
        Vec::new()
    };
    let found = match Outcome::of(
        caller
            .service()
            .message_status(&caller.context, source, &id, wait_ms)
            .await,
    )? {
        Outcome::Done((found, _)) => found,
        Outcome::Partitioned(partitions) => {
            return Box::pin(in_any_partition(&caller, partitions, &id, wait_ms)).await;
        }
    };
    let unknown = || {
        Problem::new(
            Reason::UnknownMessage,
            format!("no status is known for the id {id:?}"),
        )
        .action(
            "check the id; a finished message is known only for the subscription's keep_status_ms",
        )
    };
    caller.json_response(&to_message_status(
        &queue,
        subscription,
        caller.partition(),
        found.ok_or_else(unknown)?,
    ))
}

async fn in_any_partition(
    caller: &Caller,
    partitions: u32,
    id: &str,
    wait_ms: u64,
) -> Result<Response> {
    let begun = Instant::now();
    let ask = |wait_ms: u64| async move {
        let partition = partition_of_id(caller, partitions).await?;
        caller
            .same_request()
            .with_query("wait_ms", wait_ms)
            .allow_wait(Duration::from_millis(wait_ms))
            .send(partition)
            .await
    };
    match ask(wait_ms).await {
        Err(problem) if problem.reason() == Reason::UnknownMessage && merge::may_have_moved(id) => {
            ask(wait_ms.saturating_sub(begun.elapsed().as_millis() as u64)).await
        }
        answer => answer,
    }
}

/// Finds the partition with the latest message that has the request's id. The message's key may
/// have placed it in any partition.
async fn partition_of_id(caller: &Caller, partitions: u32) -> Result<u32> {
    #[derive(Deserialize)]
    struct Found {
        published_at: Time,
    }
    let mut answers = caller
        .same_request()
        .with_query("wait_ms", 0)
        .each::<Found>(0..partitions);
    let mut found = Vec::new();
    while let Some((_, answer)) = answers.next().await {
        found.push(match answer {
            Err(problem) if problem.reason() == Reason::UnknownMessage => None,
            answer => Some(answer?),
        });
    }
    // Without a match, partition 0 reports that the id is unknown.
    let latest = merge::latest(found, |message| message.published_at.0);
    Ok(latest.map_or(0, |(partition, _)| partition))
}

/// Cancel a message by its id
///
/// Cancels it in every subscription that has not finished with it. A consumer that holds it loses
/// its lease.
#[cfg_attr(test, utoipa::path(delete, path = "/v1/queues/{queue}/ids/{*id}", tag = "messages",
    responses((status = NO_CONTENT, description = "Cancelled."))))]
async fn cancel_by_id(
    caller: Caller,
    Path((queue, id)): Path<(String, String)>,
) -> Result<StatusCode> {
    let cancel = vec![Cancel {
        queue,
        id,
        in_any_state: true,
        ..Cancel::default()
    }];
    let done = caller
        .service()
        .transact(
            &caller.context,
            Transaction {
                cancel,
                ..Transaction::default()
            },
        )
        .await;
    if let Outcome::Partitioned(partitions) = Outcome::of(done)? {
        let answers = caller.same_request().each(0..partitions);
        merge::changed_any(answers.map(|(_, answer)| answer).collect().await)?;
    }
    Ok(StatusCode::NO_CONTENT)
}
