//! Shows, waits for and cancels a message by its id.

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use quorate_machine::command::Cancel;
use quorate_machine::read::{Finished, Status};
use quorate_service::error::reason::Reason;
use quorate_service::fanout::Effect;
use quorate_service::messages::transactions::Transaction;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::extract::{Caller, Path, Query};
use crate::forward::LeaderRequest;
use crate::json::progress::{Progress, progress};
use crate::json::respond;
use crate::json::values::{Time, json_or_base64, kebab_case};
use crate::partitions::Outcome;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![message_status, cancel_by_id];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct StatusQuery {
    /// The subscription. Default: `default`.
    subscription: Option<String>,
    /// Waits up to this long for the state `done` or `parked`. Requires the option
    /// `keep_status_ms`.
    #[cfg_attr(test, param(maximum = 60000))]
    wait_ms: Option<u64>,
}

/// The status of the latest message with an id. Non-JSON progress and results appear in Base64.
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
    let wait_ms = wait_ms.unwrap_or(0);
    let _counted = caller.count_connection_if(wait_ms > 0)?;
    let lookup = Lookup {
        queue,
        subscription: subscription.unwrap_or_else(|| "default".into()),
        id,
    };
    let found = match Outcome::of(lookup.status(&caller, wait_ms).await)? {
        Outcome::Done(found) => found,
        Outcome::Partitioned(partitions) => {
            Box::pin(lookup.find_in_any_partition(&caller, partitions, wait_ms)).await?
        }
    };
    let service = caller.service();
    respond::large_response(service, &caller.context, "application/json", found.json)
}

#[derive(Clone)]
struct Lookup {
    queue: String,
    subscription: String,
    id: String,
}

/// An encoded [`MessageStatus`].
#[derive(Deserialize)]
struct Found {
    published_at: Time,
    #[serde(skip)]
    json: Bytes,
}

impl Lookup {
    async fn status(&self, caller: &Caller, wait_ms: u64) -> Result<Found> {
        let Self {
            queue,
            subscription,
            id,
        } = self;
        let (found, _) = caller
            .service()
            .message_status(&caller.context, (queue, subscription), id, wait_ms)
            .await?;
        let unknown = || {
            Problem::new(
                Reason::UnknownMessage,
                format!("no status is known for the id {id:?}"),
            )
            .action(
                "check the id; a finished message is known only for the subscription's keep_status_ms",
            )
        };
        let found = found.ok_or_else(unknown)?;
        let status = to_message_status(queue, subscription, caller.partition(), found);
        Ok(Found {
            published_at: status.published_at,
            json: respond::to_json(&status)?,
        })
    }

    async fn find_in_any_partition(
        self,
        caller: &Caller,
        partitions: u32,
        wait_ms: u64,
    ) -> Result<Found> {
        let id = self.id.clone();
        let answer = move |caller: Caller, wait_ms| {
            let lookup = self.clone();
            async move {
                let _counted = caller.count_connection_if(wait_ms > 0)?;
                lookup.status(&caller, wait_ms).await
            }
        };
        let forward = async |request: LeaderRequest, wait_ms: u64| {
            let json = request.with_query("wait_ms", wait_ms).bytes().await?;
            let found = serde_json::from_slice(&json).map_err(Problem::internal)?;
            Ok(Found { json, ..found })
        };
        caller
            .question(Effect::Read, answer, forward)
            .latest_status(partitions, &id, wait_ms, |found| found.published_at.0)
            .await
    }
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
    let cancel = move |caller| cancel(caller, queue.clone(), id.clone());
    if let Outcome::Partitioned(partitions) = Outcome::of(cancel(caller.clone()).await)? {
        let question = caller.forwarding_question(Bytes::new(), cancel);
        question.change_any(partitions).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn cancel(caller: Caller, queue: String, id: String) -> Result<()> {
    let cancel = Cancel {
        queue,
        id,
        in_any_state: true,
        ..Cancel::default()
    };
    let transaction = Transaction {
        cancel: vec![cancel],
        ..Transaction::default()
    };
    caller
        .service()
        .transact(&caller.context, transaction)
        .await?;
    Ok(())
}
