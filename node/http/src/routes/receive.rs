//! Leases messages with a long poll, and settles the leases.

use axum::Json;
use axum::response::Response;
use quorate_machine::limits::SETTLE_RANGES_MAX;
use quorate_machine::reply::LeftHow;
use quorate_node::service::consume::Delivery as Leased;
use quorate_node::service::error::CommandError;
use quorate_node::service::receive::{Receive, Received};
use serde::{Deserialize, Serialize};

use super::subscriptions::Source;
use crate::extract::{Caller, JsonBody, Path, SettingsBody, parse_json};
use crate::json::lease::{Lease, Settlement};
use crate::json::message::{Message, decode};
use crate::json::{bounded, respond};
use crate::problem::{Problem, ProblemBody, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![receive, receive_from, settle, settle_in];

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
struct ReceiveRequest {
    /// The most messages to return. Default: 1. A response also ends at about 4 MiB.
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
}

/// Receive messages
///
/// Leases messages of the subscription `default`. A message that is not settled in time is delivered again.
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
    JsonBody(ReceiveRequest { count, wait_ms, lease_ms, consumer }): JsonBody<ReceiveRequest>,
) -> Result<Response> {
    let _counted = caller.count_connection()?;
    let ((queue, subscription), name) = (source.clone(), consumer.unwrap_or_else(|| "http".into()));
    let wanted = Receive { queue, subscription, count, wait_ms, lease_ms, name };
    let encode = Box::new(move |received: &Received| {
        let json = deliveries(&source, received).ok().and_then(|all| serde_json::to_vec(&all).ok());
        json.map(Into::into)
            .ok_or_else(|| CommandError::Internal("a stored message cannot be decoded".into()))
    });
    let (bytes, permit) = caller.service().receive(&caller.context, wanted, encode).await?;
    Ok(respond::reserved("application/json", bytes, permit))
}

fn deliveries(source: &(String, String), received: &Received) -> Result<Deliveries> {
    let delivery = |Leased { position, token, attempt, published_at_ms, lease_left_ms, message, .. }| {
        let (queue, subscription) = source.clone();
        let lease = (!received.is_acknowledged).then_some(Lease { queue, subscription, position, token });
        let message = Message::new(position, published_at_ms, decode(message)?);
        Ok(Delivery { lease, token, attempt, lease_left_ms, message })
    };
    Ok(Deliveries { messages: received.deliveries.iter().cloned().map(delivery).collect::<Result<_>>()? })
}

/// Up to 512 leases.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Settlements(#[serde(deserialize_with = "bounded::list::<_, _, SETTLE_RANGES_MAX>")] Vec<Settlement>);

#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
struct NeedlessKey {
    /// Not needed: a lease ends only once, and a repeat reports `STALE_LEASE`.
    #[param(rename = "Idempotency-Key", nullable = false)]
    key: Option<String>,
}

/// What became of a message that was to be retried or released.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Instead {
    Parked,
    Blocked,
    Discarded,
    Expired,
}

#[derive(Serialize)]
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

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Settled {
    /// In the order of the request.
    results: Vec<SettleResult>,
}

/// Settle leases
///
/// Acknowledges, retries, releases, extends or parks messages of the subscription `default`. Each lease
/// succeeds or fails on its own.
#[cfg_attr(test, utoipa::path(post, path = "/v1/queues/{queue}/settle", tag = "messages", params(NeedlessKey),
    request_body = Settlements, responses((status = OK, description = "A result for each lease.", body = Settled))))]
async fn settle(caller: Caller, Path(queue): Path<String>, body: SettingsBody) -> Result<Json<Settled>> {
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
    if let Some(other) =
        all.iter().find(|one| one.lease.queue != queue || one.lease.subscription != subscription)
    {
        return Err(Problem::field("lease", format!("{} is not of {queue}/{subscription}", other.lease)));
    }
    let ranges = all.iter().map(Settlement::range).collect::<Result<_>>()?;
    let results = caller.service().settle_leases(&caller.context, (&queue, &subscription), ranges).await?;
    let results = all.into_iter().zip(results).map(|(one, result)| SettleResult {
        lease: one.lease,
        settled: result.is_ok(),
        instead: result.as_ref().ok().copied().flatten().map(|how| match how {
            LeftHow::Parked => Instead::Parked,
            LeftHow::Blocked => Instead::Blocked,
            LeftHow::Discarded => Instead::Discarded,
            LeftHow::Expired => Instead::Expired,
        }),
        error: result.err().map(|refusal| Problem::from(refusal).into_body()),
    });
    Ok(Json(Settled { results: results.collect() }))
}
