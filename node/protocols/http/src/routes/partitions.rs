//! Adds partitions to queues and namespaces.

use std::time::Duration;

use axum::Json;
use axum::http::Method;
use quorate_service::error::reason::Reason;
use quorate_service::fanout::{Effect, TIMEOUT};
use quorate_service::{FIRST, Target};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::extract::{Caller, JsonBody, Path};
use crate::forward::{LeaderRequest, escape};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![repartition_queue, add_partitions];

/// The time allowed for adding partitions. New shards take a few seconds each to form.
const ADDING_TIME_MAX: Duration = Duration::from_secs(50);
/// How long to wait for a data shard to learn of its namespace's new partitions.
const PROPAGATION_TIME_MAX: Duration = Duration::from_secs(10);
const ADDING_PAUSE: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Repartition {
    /// The new partition count. It cannot be lowered.
    #[cfg_attr(test, schema(minimum = 2, maximum = 1024))]
    partitions: u32,
    /// The most shards to use if the namespace needs more partitions.
    #[serde(default)]
    shards: u32,
    /// Keys move to other partitions at once, while their stored messages, ids and KV keys stay, so
    /// their order holds only if the queue is drained first. Required if it has partitions already.
    /// Without it, the new partitions wait until the stored messages are finished.
    #[serde(default)]
    remap_keys: bool,
    /// With an unchanged count: new partitions stop waiting for older messages to finish.
    #[serde(default)]
    release: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewPartitions {
    /// The minimum partition count for the namespace.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1024))]
    partitions: u32,
    /// Partitions from this number on share the shards of the earlier ones. 1 keeps all in the
    /// shard of partition 0. Default: 64.
    #[serde(default)]
    #[cfg_attr(test, schema(maximum = 64))]
    shards: u32,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PartitionCount {
    /// The current partition count.
    partitions: u32,
}

/// Raise the number of a queue's partitions
///
/// A namespace that has too few gains them, if the caller is an administrator.
#[cfg_attr(test, utoipa::path(put, path = "/v1/queues/{queue}/partitions", tag = "queues", request_body = Repartition,
    responses((status = OK, description = "Every partition has the queue.", body = PartitionCount))))]
async fn repartition_queue(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(Repartition {
        partitions,
        shards,
        remap_keys,
        release,
    }): JsonBody<Repartition>,
) -> Result<Json<PartitionCount>> {
    if release {
        let service = caller.service();
        service
            .release_partitions(&caller.context, name, partitions)
            .await?;
        return Ok(Json(PartitionCount { partitions }));
    }
    let raise = || {
        caller
            .service()
            .repartition(&caller.context, name.clone(), partitions, remap_keys)
    };
    with_enough_partitions(&caller, partitions, shards, raise).await?;
    Ok(Json(PartitionCount { partitions }))
}

/// Applies a change, adding partitions to the caller's namespace if it has too few.
pub async fn with_enough_partitions<T, E, F>(
    caller: &Caller,
    partitions: u32,
    shards: u32,
    change: impl Fn() -> F,
) -> Result<T>
where
    F: Future<Output = std::result::Result<T, E>>,
    E: Into<Problem>,
{
    let mut deadline = None;
    loop {
        let refusal = match change().await.map_err(Into::into) {
            Err(refusal) if refusal.reason() == Reason::TooFewPartitions => refusal,
            done => return done,
        };
        match deadline {
            None => {
                extend_namespace(caller, refusal, partitions, shards).await?;
                deadline = Some(Instant::now() + PROPAGATION_TIME_MAX);
            }
            Some(deadline) if Instant::now() < deadline => tokio::time::sleep(ADDING_PAUSE).await,
            Some(_) => return Err(refusal),
        }
    }
}

/// Adds partitions to the caller's namespace through the leader of shard 0. `refusal` is the error
/// that reported too few partitions. It is returned if the caller may not add partitions.
async fn extend_namespace(
    caller: &Caller,
    refusal: Problem,
    partitions: u32,
    shards: u32,
) -> Result<()> {
    let name = caller.context.namespace().to_owned();
    let path = format!("/v1/namespaces/{}/partitions", escape(&name));
    let answer = move |caller, wanted| add_namespace_partitions(caller, name.clone(), wanted);
    let forward = move |request: LeaderRequest, wanted| {
        let request = request.route(Method::PUT, path.clone()).json(&wanted);
        async { request?.parsed().await }
    };
    let grown = caller.question(Effect::Change, answer, forward).ask_leader(
        Target::Shard(FIRST),
        NewPartitions { partitions, shards },
        Some(Instant::now() + ADDING_TIME_MAX + TIMEOUT),
    );
    match grown.await {
        Err(denied) if denied.reason() == Reason::PermissionDenied => Err(refusal),
        sent => sent.map(drop),
    }
}

/// Add partitions to a namespace
///
/// Each has its own key-value store and quotas. Partitions are never removed.
#[cfg_attr(test, utoipa::path(put, path = "/v1/namespaces/{name}/partitions", tag = "namespaces", request_body = NewPartitions,
    responses((status = OK, description = "It has at least that many.", body = PartitionCount))))]
async fn add_partitions(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(wanted): JsonBody<NewPartitions>,
) -> Result<Json<PartitionCount>> {
    add_namespace_partitions(caller, name, wanted)
        .await
        .map(Json)
}

async fn add_namespace_partitions(
    caller: Caller,
    name: String,
    wanted: NewPartitions,
) -> Result<PartitionCount> {
    let service = caller.service();
    let deadline = Instant::now() + ADDING_TIME_MAX;
    loop {
        let partitions = service
            .add_partitions(&caller.context, &name, wanted.partitions, wanted.shards)
            .await?;
        if partitions >= wanted.partitions {
            return Ok(PartitionCount { partitions });
        }
        if Instant::now() >= deadline {
            let message = format!(
                "the namespace has {partitions} of {} partitions so far",
                wanted.partitions
            );
            return Err(Problem::new(Reason::Unknown, message)
                .action("repeat the request to add the others"));
        }
        tokio::time::sleep(ADDING_PAUSE).await;
    }
}
