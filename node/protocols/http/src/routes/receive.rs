//! Leases messages with a long poll, and settles the leases.

use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use quorate_machine::limits::SETTLE_RANGES_MAX;
use quorate_machine::reply::LeftHow;
use quorate_service::error::CommandError;
use quorate_service::fanout::Effect;
use quorate_service::fanout::receive::Polled;
use quorate_service::messages::consume::Delivery as Leased;
use quorate_service::messages::receive::{Receive, Received};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::subscriptions::Source;
use crate::extract::{Caller, JsonBody, Path, SettingsBody, parse_json};
use crate::forward::{LeaderRequest, content_length};
use crate::json::lease::{Lease, Settlement};
use crate::json::message::{Message, decode};
use crate::json::values::unless_default;
use crate::json::{bounded, respond};
use crate::partitions::{Outcome, ready};
use crate::problem::{Problem, ProblemBody, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![receive, receive_from, settle, settle_in];

const NO_MESSAGES: &str = r#"{"messages":[]}"#;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
struct ReceiveRequest {
    /// The most messages to return. Default: 1. A response also ends at about 4 MiB, and has the
    /// messages of only one partition.
    #[cfg_attr(test, schema(maximum = 512))]
    count: u32,
    /// How long to wait for the first message. Default: not at all.
    #[cfg_attr(test, schema(maximum = 60000))]
    wait_ms: u64,
    /// The length of the leases. Default: the subscription's.
    lease_ms: u64,
    /// The name under which the consumer is listed. Default: `http`.
    consumer: Option<String>,
}

/// A message that is leased to the caller.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Delivery {
    /// Absent if the subscription has `auto_ack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<Lease>,
    /// Set in a partitioned queue. Each partition has its own positions and tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    /// A fencing token: every later lease in the subscription has a greater one.
    token: u64,
    /// Counted from 1.
    attempt: u32,
    /// How long the lease still lasts.
    lease_left_ms: u64,
    #[serde(flatten)]
    message: Message,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Deliveries {
    /// In the order in which to process them. Empty if none came in time.
    messages: Vec<Delivery>,
    /// If there are no messages: partitions that did not answer, and may have some.
    #[serde(skip_serializing_if = "Option::is_none")]
    unavailable_partitions: Option<Vec<u32>>,
}

/// Receive messages
///
/// Leases messages of the subscription `default`. A message that is not settled in time is
/// delivered again.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/receive", tag = "messages", request_body = Option<ReceiveRequest>,
    responses((status = OK, description = "The messages.", body = Deliveries))))]
async fn receive(
    caller: Caller,
    Path(queue): Path<String>,
    body: JsonBody<ReceiveRequest>,
) -> Result<Response> {
    receive_from(caller, Path((queue, "default".into())), body).await
}

/// Receive messages of a subscription
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/receive", tag = "messages",
    request_body = Option<ReceiveRequest>,
    responses((status = OK, description = "The messages.", body = Deliveries))))]
async fn receive_from(
    caller: Caller,
    Path(source): Source,
    JsonBody(ReceiveRequest {
        count,
        wait_ms,
        lease_ms,
        consumer,
    }): JsonBody<ReceiveRequest>,
) -> Result<Response> {
    let _counted = caller.count_connection()?;
    let (queue, subscription) = source;
    let wanted = Receive {
        queue,
        subscription,
        count,
        wait_ms,
        lease_ms,
        name: consumer.unwrap_or_else(|| "http".into()),
        ..Receive::default()
    };
    let begun = Instant::now();
    match Outcome::of(receive_locally(&caller, wanted.clone()).await)? {
        Outcome::Done(response) => Ok(response),
        Outcome::Partitioned(partitions) => {
            // The queue may have been partitioned during the wait.
            let wait_ms = wait_ms.saturating_sub(begun.elapsed().as_millis() as u64);
            let wanted = Receive { wait_ms, ..wanted };
            Box::pin(receive_from_any(&caller, wanted, partitions)).await
        }
    }
}

async fn receive_locally(caller: &Caller, wanted: Receive) -> Result<Response> {
    let partition = caller.partition();
    let source = (wanted.queue.clone(), wanted.subscription.clone());
    let encode = Box::new(move |received: &Received| {
        let json = to_deliveries(&source, partition, received)
            .ok()
            .and_then(|all| serde_json::to_vec(&all).ok());
        json.map(Into::into)
            .ok_or_else(|| CommandError::Internal("a stored message cannot be decoded".into()))
    });
    let (bytes, permit) = caller
        .service()
        .receive(&caller.context, wanted, encode)
        .await?;
    Ok(respond::with_permit("application/json", bytes, permit))
}

async fn receive_from_any(caller: &Caller, wanted: Receive, partitions: u32) -> Result<Response> {
    let queue = wanted.queue.clone();
    let subscription = wanted.subscription.clone();
    let wait = Duration::from_millis(wanted.wait_ms);
    let body = respond::to_json(&json!({
        "count": wanted.count,
        "lease_ms": wanted.lease_ms,
        "consumer": wanted.name,
    }))?;
    let answer = move |caller: Caller, ()| {
        let wanted = Receive {
            wait_ms: 0,
            ..wanted.clone()
        };
        async move {
            let _counted = caller.count_connection()?;
            receive_locally(&caller, wanted).await
        }
    };
    let forward = move |request: LeaderRequest, ()| request.body(body.clone()).send();
    let unless_empty = |response: Response| {
        (content_length(&response) != Some(NO_MESSAGES.len())).then_some(response)
    };
    let probe = ready::question(caller, (queue.clone(), subscription.clone()), partitions);
    let polled = caller
        .question(Effect::Change, answer, forward)
        .map(unless_empty)
        .receive_any(probe, queue, subscription, partitions, wait);
    Ok(match polled.await? {
        Polled::Messages(response) => response,
        Polled::Empty { unavailable } => Json(Deliveries {
            messages: Vec::new(),
            unavailable_partitions: unless_default(unavailable),
        })
        .into_response(),
    })
}

fn to_deliveries(
    source: &(String, String),
    partition: Option<u32>,
    received: &Received,
) -> Result<Deliveries> {
    let delivery = |Leased {
                        position,
                        token,
                        attempt,
                        published_at_ms,
                        lease_left_ms,
                        message,
                        ..
                    }| {
        let (queue, subscription) = source.clone();
        let lease = (!received.is_acknowledged).then_some(Lease {
            queue,
            subscription,
            partition,
            position,
            token,
        });
        let message = Message::new(position, published_at_ms, decode(message)?);
        Ok(Delivery {
            lease,
            partition,
            token,
            attempt,
            lease_left_ms,
            message,
        })
    };
    let messages = received
        .deliveries
        .iter()
        .cloned()
        .map(delivery)
        .collect::<Result<_>>()?;
    Ok(Deliveries {
        messages,
        unavailable_partitions: None,
    })
}

/// Up to 512 leases.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Settlements(
    #[serde(deserialize_with = "bounded::list::<_, _, SETTLE_RANGES_MAX>")] Vec<Settlement>,
);

#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
struct NeedlessKey {
    /// Unnecessary here: a lease is settled only once, and a repeat reports `STALE_LEASE`.
    #[param(rename = "Idempotency-Key", nullable = false)]
    key: Option<String>,
}

/// What happened to a message instead of the requested retry or release.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Instead {
    Parked,
    Blocked,
    Discarded,
    Expired,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct SettleResult {
    lease: Lease,
    /// If false, `error` says why.
    settled: bool,
    /// Set if the message was exhausted or expired, and will not be delivered again.
    #[serde(skip_serializing_if = "Option::is_none")]
    instead: Option<Instead>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ProblemBody>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Settled {
    /// In the order of the request.
    results: Vec<SettleResult>,
}

/// Settle leases
///
/// Acknowledges, retries, releases, extends or parks messages of the subscription `default`. Each
/// lease succeeds or fails on its own.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/settle", tag = "messages", params(NeedlessKey),
    request_body = Settlements, responses((status = OK, description = "A result for each lease.", body = Settled))))]
async fn settle(
    caller: Caller,
    Path(queue): Path<String>,
    body: SettingsBody,
) -> Result<Json<Settled>> {
    settle_in(caller, Path((queue, "default".into())), body).await
}

/// Settle leases of a subscription
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/subscriptions/{subscription}/settle", tag = "messages",
    params(NeedlessKey), request_body = Settlements,
    responses((status = OK, description = "A result for each lease.", body = Settled))))]
async fn settle_in(
    caller: Caller,
    Path((queue, subscription)): Source,
    body: SettingsBody,
) -> Result<Json<Settled>> {
    let Settlements(all) = parse_json(&body.bytes)?;
    if let Some(other) = all
        .iter()
        .find(|one| one.lease.queue != queue || one.lease.subscription != subscription)
    {
        return Err(Problem::field(
            "lease",
            format!("{} is not of {queue}/{subscription}", other.lease),
        ));
    }
    let source = (queue, subscription);
    let is_partitioned = all.iter().any(|one| one.lease.partition.is_some());
    // A lease from before the queue was partitioned names no partition, and belongs to partition 0.
    if (!is_partitioned || caller.partition().is_some())
        && let Outcome::Done(results) = Outcome::of(settle_locally(&caller, &source, all).await)?
    {
        return Ok(Json(Settled { results }));
    }
    let Settlements(all) = parse_json(&body.bytes)?;
    let as_given = parse_json(&body.bytes)?;
    let results = Box::pin(settle_by_partition(&caller, source, all, as_given)).await?;
    Ok(Json(Settled { results }))
}

async fn settle_locally(
    caller: &Caller,
    source: &(String, String),
    all: Vec<Settlement>,
) -> Result<Vec<SettleResult>> {
    let (queue, subscription) = source;
    let ranges = all.iter().map(Settlement::range).collect::<Result<_>>()?;
    if let Some(partition) = caller.partition() {
        all.iter()
            .try_for_each(|one| one.lease.check_partition(partition))?;
    }
    let results = caller
        .service()
        .settle_leases(&caller.context, (queue, subscription), ranges)
        .await?;
    let results = all
        .into_iter()
        .zip(results)
        .map(|(one, result)| SettleResult {
            lease: one.lease,
            settled: result.is_ok(),
            instead: result
                .as_ref()
                .ok()
                .copied()
                .flatten()
                .map(|how| match how {
                    LeftHow::Parked => Instead::Parked,
                    LeftHow::Blocked => Instead::Blocked,
                    LeftHow::Discarded => Instead::Discarded,
                    LeftHow::Expired => Instead::Expired,
                }),
            error: result
                .err()
                .map(|refusal| Problem::from(refusal).into_body()),
        });
    Ok(results.collect())
}

/// Sends each settlement to its lease's partition. `as_given` holds the client's original JSON for
/// each of `all`.
async fn settle_by_partition(
    caller: &Caller,
    source: (String, String),
    all: Vec<Settlement>,
    as_given: Vec<Box<RawValue>>,
) -> Result<Vec<SettleResult>> {
    // Validate all settlements first, so that an invalid one fails the request before any partition
    // acts.
    all.iter().try_for_each(|one| one.range().map(drop))?;
    let answer = move |caller: Caller, group: Vec<Box<RawValue>>| {
        let source = source.clone();
        async move {
            let group = parse_json(&respond::to_json(&group)?)?;
            settle_locally(&caller, &source, group).await
        }
    };
    let forward = async |request: LeaderRequest, group: Vec<Box<RawValue>>| {
        Ok(request.json(&group)?.parsed::<Settled>().await?.results)
    };
    let partitions = all.iter().map(|one| one.lease.partition.unwrap_or(0));
    let items = partitions.zip(as_given).collect();
    let question = caller.question(Effect::Change, answer, forward);
    let results = question.change_each(items).await?;
    let with_lease = |(one, result): (Settlement, Result<SettleResult>)| {
        result.unwrap_or_else(|problem| SettleResult {
            lease: one.lease,
            settled: false,
            instead: None,
            error: Some(problem.into_body()),
        })
    };
    Ok(all.into_iter().zip(results).map(with_lease).collect())
}
