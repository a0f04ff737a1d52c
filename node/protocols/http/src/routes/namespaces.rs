//! Namespaces and their quotas.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use quorate_machine::command;
use quorate_machine::read::NamespaceInfo;
use quorate_service::admin::namespaces::{Listed, NewQuotas};
use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::extract::conditions::IfMatch;
use crate::extract::conditions::{if_match, try_each_tag};
use crate::extract::{After, Caller, JsonBody, Path, Query};
use crate::json::values::unless_default;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_namespaces, put_namespace, delete_namespace];

/// A namespace's quotas. 0 means no quota.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
struct Quotas {
    queues: u64,
    subscriptions: u64,
    consumers: u64,
    bytes: u64,
    messages_per_second: u64,
    connections: u64,
    /// Keys in the key-value store; 0 means 1,000,000. If it is absent, an update keeps it.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<u64>,
    /// Idempotency keys; 0 means 100,000,000. If it is absent, an update keeps it.
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_keys: Option<u64>,
}

/// A namespace and what it holds.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Namespace {
    name: String,
    /// The shard that holds it.
    shard: u32,
    /// The shard of each partition. The counts of consumers, producers, keys and bytes are sums
    /// over them, and the quotas apply to each.
    partition_shards: Vec<u32>,
    /// False if a shard did not answer, so that the counts are unknown.
    available: bool,
    /// Grows with every change of the quotas.
    revision: u64,
    quotas: Quotas,
    queues: u64,
    subscriptions: u64,
    consumers: u64,
    producers: u64,
    /// Keys in its key-value store.
    keys: u64,
    idempotency_keys: u64,
    bytes: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Namespaces {
    namespaces: Vec<Namespace>,
    /// Whether more namespaces follow this page.
    more: bool,
}

fn to_namespace(
    Listed {
        info,
        shard,
        is_available,
        partition_shards,
        ..
    }: Listed,
) -> Namespace {
    let command::Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        ..
    } = info.quotas;
    let [keys, idempotency_keys] =
        [info.quotas.keys, info.quotas.idempotency_keys].map(unless_default);
    let quotas = Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        keys,
        idempotency_keys,
    };
    let idempotency_keys = info.idempotency_keys;
    let NamespaceInfo {
        name,
        revision,
        queues,
        subscriptions,
        consumers,
        producers,
        keys,
        bytes,
        ..
    } = info;
    Namespace {
        name,
        shard,
        partition_shards,
        available: is_available,
        revision,
        quotas,
        queues,
        subscriptions,
        consumers,
        producers,
        keys,
        idempotency_keys,
        bytes,
    }
}

/// List namespaces
#[cfg_attr(test, utoipa::path(get, path = "/v1/namespaces", tag = "namespaces", params(After),
    responses((status = OK, description = "Those in which the user has a permission.", body = Namespaces))))]
async fn list_namespaces(caller: Caller, Query(After { after }): Query<After>) -> Result<Response> {
    let (found, more) = caller
        .service()
        .namespaces(&caller.context, &after.unwrap_or_default(), 0)
        .await?;
    caller.json_response(&Namespaces {
        namespaces: found.into_iter().map(to_namespace).collect(),
        more,
    })
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Placing {
    /// 1 places a new namespace in a data shard. Default: it is stored in shard 0.
    #[cfg_attr(test, param(minimum = 1, maximum = 1))]
    partitions: Option<u32>,
}

/// Create a namespace, or with `If-Match` replace its quotas
#[cfg_attr(test, utoipa::path(put, path = "/v1/namespaces/{name}", tag = "namespaces", params(IfMatch, Placing),
    request_body = Option<Quotas>,
    responses((status = CREATED, description = "Created."), (status = NO_CONTENT, description = "Updated."))))]
async fn put_namespace(
    caller: Caller,
    Path(name): Path<String>,
    Query(Placing { partitions }): Query<Placing>,
    headers: HeaderMap,
    JsonBody(given): JsonBody<Quotas>,
) -> Result<StatusCode> {
    let Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        ..
    } = given;
    let others = command::Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        ..Default::default()
    };
    let quotas = NewQuotas {
        others,
        keys: given.keys,
        idempotency_keys: given.idempotency_keys,
    };
    if partitions == Some(0) {
        return Err(Problem::field("partitions", "must be at least 1"));
    }
    let Some(tags) = if_match(&headers)? else {
        caller
            .service()
            .create_namespace(&caller.context, name, quotas, partitions.unwrap_or(0))
            .await?;
        return Ok(StatusCode::CREATED);
    };
    if partitions.is_some() {
        return Err(Problem::field(
            "partitions",
            "can only be set when the namespace is created",
        ));
    }
    let service = caller.service();
    let context = &caller.context;
    let name = &name;
    try_each_tag(tags, |tag| async move {
        Ok(service
            .update_namespace(context, name, quotas, tag.number)
            .await?)
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete an empty namespace
#[cfg_attr(test, utoipa::path(delete, path = "/v1/namespaces/{name}", tag = "namespaces",
    responses((status = NO_CONTENT, description = "Deleted."))))]
async fn delete_namespace(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    caller
        .service()
        .delete_namespace(&caller.context, &name)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
