//! Leases messages with a long poll, and settles the leases.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use quorate_machine::limits::SETTLE_RANGES_MAX;
use quorate_machine::reply::LeftHow;
use quorate_service::error::CommandError;
use quorate_service::messages::consume::Delivery as Leased;
use quorate_service::messages::receive::{Receive, Received};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::subscriptions::Source;
use crate::extract::{Caller, JsonBody, Path, SettingsBody, parse_json};
use crate::json::lease::{Lease, Settlement};
use crate::json::message::{Message, decode};
use crate::json::values::unless_default;
use crate::json::{bounded, respond};
use crate::partitions::{Outcome, Subrequest, poll};
use crate::problem::{Problem, ProblemBody, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![receive, receive_from, settle, settle_in];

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
    let (queue, subscription) = source.clone();
    let name = consumer.unwrap_or_else(|| "http".into());
    let wanted = Receive {
        queue,
        subscription,
        count,
        wait_ms,
        lease_ms,
        name: name.clone(),
        ..Receive::default()
    };
    let partition = caller.partition();
    let of = source.clone();
    let encode = Box::new(move |received: &Received| {
        let json = deliveries(&of, partition, received)
            .ok()
            .and_then(|all| serde_json::to_vec(&all).ok());
        json.map(Into::into)
            .ok_or_else(|| CommandError::Internal("a stored message cannot be decoded".into()))
    });
    let partitions = match Outcome::of(
        caller
            .service()
            .receive(&caller.context, wanted, encode)
            .await,
    )? {
        Outcome::Done((bytes, permit)) => {
            return Ok(respond::with_permit("application/json", bytes, permit));
        }
        Outcome::Partitioned(partitions) => partitions,
    };
    let take = caller
        .same_request()
        .json(&json!({ "count": count, "lease_ms": lease_ms, "consumer": name }))?;
    let (queue, subscription) = source;
    let polled = Box::pin(poll::receive(
        &caller,
        queue,
        subscription,
        take,
        partitions,
        Duration::from_millis(wait_ms),
    ));
    Ok(polled.await?.unwrap_or_else(|unavailable| {
        Json(Deliveries {
            messages: Vec::new(),
            unavailable_partitions: unless_default(unavailable),
        })
        .into_response()
    }))
}

fn deliveries(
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
    /// Not needed: a lease ends only once, and a repeat reports `STALE_LEASE`.
    #[param(rename = "Idempotency-Key", nullable = false)]
    key: Option<String>,
}

/// What became of a message that was to be retried or released.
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
    let ranges = all.iter().map(Settlement::range).collect::<Result<_>>()?;
    match caller.partition() {
        Some(partition) => all
            .iter()
            .try_for_each(|one| one.lease.check_in(partition))?,
        None if all.iter().any(|one| one.lease.partition.is_some()) => {
            return Box::pin(settle_by_partition(&caller, all, parse_json(&body.bytes)?))
                .await
                .map(Json);
        }
        None => {}
    }
    let results = caller
        .service()
        .settle_leases(&caller.context, (&queue, &subscription), ranges)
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
    Ok(Json(Settled {
        results: results.collect(),
    }))
}

/// Sends each partition its settlements as the client wrote them. Fails only if every partition
/// fails.
async fn settle_by_partition(
    caller: &Caller,
    all: Vec<Settlement>,
    as_given: Vec<Box<RawValue>>,
) -> Result<Settled> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (one, given) in all.iter().zip(as_given) {
        groups
            .entry(one.lease.partition.unwrap_or(0))
            .or_default()
            .push(given);
    }
    let mut asks = BTreeMap::new();
    for (partition, group) in groups {
        asks.insert(partition, caller.same_request().json(&group)?);
    }
    let partitions = Vec::from_iter(asks.keys().copied()).into_iter();
    let mut answers = BTreeMap::new();
    let mut sent = Subrequest::each_with(partitions, move |partition| {
        asks[&partition].get::<Settled>(partition)
    });
    while let Some((partition, answer)) = sent.next().await {
        answers.insert(partition, answer.map(|settled| settled.results.into_iter()));
    }
    if let Some(Err(problem)) = answers
        .values()
        .find(|it| it.is_ok())
        .or_else(|| answers.values().next())
    {
        return Err(problem.clone());
    }
    let result = |lease: Lease| match answers.get_mut(&lease.partition.unwrap_or(0))? {
        Ok(results) => results.next(),
        Err(problem) => Some(SettleResult {
            lease,
            settled: false,
            instead: None,
            error: Some(problem.clone().into_body()),
        }),
    };
    Ok(Settled {
        results: all
            .into_iter()
            .map(|one| one.lease)
            .filter_map(result)
            .collect(),
    })
}
