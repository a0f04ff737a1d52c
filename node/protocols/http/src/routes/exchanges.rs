//! Exchanges, bindings and the options of queues, read only.

use std::collections::BTreeMap;

use axum::response::Response;
use quorate_machine::command::{self, Label};
use quorate_machine::read::Bindings as Which;
use serde::Serialize;

use crate::extract::{After, Caller, Path, Query};
use crate::json::values::unless_default;
use crate::partitions::declared_queue;
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_exchanges, list_bindings, get_queue_options];

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Exchange {
    name: String,
    /// `direct`, `fanout`, `topic` or `headers`.
    kind: String,
    auto_delete: bool,
    internal: bool,
    /// The exchange for messages that match no binding.
    #[serde(skip_serializing_if = "Option::is_none")]
    alternate: Option<String>,
    /// Whether it delays messages by their `x-delay` header.
    delays: bool,
    labels: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Exchanges {
    exchanges: Vec<Exchange>,
    /// Whether there may be more after the last one.
    more: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Binding {
    source: String,
    target: String,
    /// Whether the target is an exchange.
    to_exchange: bool,
    key: String,
    /// Null matches any value.
    headers: BTreeMap<String, Option<String>>,
    /// Whether one matching header is enough.
    match_any: bool,
    /// Labels, which distinguish bindings that route alike.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Bindings {
    bindings: Vec<Binding>,
    /// Whether there may be more, which `quorate exchange show` lists.
    more: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct QueueOptions {
    labels: BTreeMap<String, String>,
    /// Whether the queue is deleted when its last consumer leaves.
    auto_delete: bool,
    /// The queue is deleted after this long without use.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    /// The exchange for dead letters. If empty, the routing key names a queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter_exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter_routing_key: Option<String>,
    /// The bindings to the queue.
    bindings: Vec<Binding>,
}

fn labels_to_map(labels: Vec<Label>) -> BTreeMap<String, String> {
    labels
        .into_iter()
        .map(|label| (label.name, label.value))
        .collect()
}

async fn read_bindings(caller: &Caller, which: Which<'_>) -> Result<Bindings> {
    let (mut found, cursor) = caller
        .service()
        .bindings(&caller.context, which, &[])
        .await?;
    found.sort_by(|a, b| (&a.source, &a.target, &a.key).cmp(&(&b.source, &b.target, &b.key)));
    let to_json = |command::Binding {
                       source,
                       target,
                       to_exchange,
                       key,
                       headers,
                       match_any,
                       labels: own,
                   }| {
        let headers = headers
            .into_iter()
            .map(|rule| (rule.name, rule.value))
            .collect();
        Binding {
            source,
            target,
            to_exchange,
            key,
            headers,
            match_any,
            labels: labels_to_map(own),
        }
    };
    Ok(Bindings {
        bindings: found.into_iter().map(to_json).collect(),
        more: !cursor.is_empty(),
    })
}

/// List exchanges
#[cfg_attr(test, utoipa::path(get, path = "/v1/exchanges", tag = "queues", params(After),
    responses((status = OK, description = "Sorted by name.", body = Exchanges))))]
async fn list_exchanges(caller: Caller, Query(After { after }): Query<After>) -> Result<Response> {
    let (found, more) = caller
        .service()
        .exchanges(&caller.context, after.unwrap_or_default())
        .await?;
    let to_json = |(name, one): (String, command::Exchange)| Exchange {
        name,
        kind: format!("{:?}", one.kind()).to_lowercase(),
        auto_delete: one.auto_delete,
        internal: one.internal,
        delays: one.delays,
        alternate: unless_default(one.alternate),
        labels: labels_to_map(one.labels),
    };
    caller.json_response(&Exchanges {
        exchanges: found.into_iter().map(to_json).collect(),
        more,
    })
}

/// List the bindings of an exchange
#[cfg_attr(test, utoipa::path(get, path = "/v1/exchanges/{exchange}/bindings", tag = "queues",
    responses((status = OK, description = "Up to 1,024 bindings.", body = Bindings))))]
async fn list_bindings(caller: Caller, Path(exchange): Path<String>) -> Result<Response> {
    caller.json_response(&read_bindings(&caller, Which::From(&exchange)).await?)
}

/// Get the options and bindings of a queue
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/options", tag = "queues",
    responses((status = OK, description = "The options.", body = QueueOptions))))]
async fn get_queue_options(caller: Caller, Path(queue): Path<String>) -> Result<Response> {
    let options = declared_queue(&caller, &caller.context, &queue)
        .await?
        .options;
    let (dead_letter_exchange, key) = options
        .dead_letter
        .map(|to| (to.exchange, to.routing_key))
        .unzip();
    caller.json_response(&QueueOptions {
        labels: labels_to_map(options.labels),
        auto_delete: options.auto_delete,
        expires_ms: unless_default(options.expires_ms),
        dead_letter_exchange,
        dead_letter_routing_key: key.flatten(),
        bindings: read_bindings(&caller, Which::ToQueue(&queue))
            .await?
            .bindings,
    })
}
