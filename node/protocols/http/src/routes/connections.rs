//! The connections of the AMQP, MQTT and STOMP gateways.

use axum::response::Response;
use serde::{Deserialize, Serialize};

use crate::extract::{Caller, Query};
use crate::json::values::{Time, unless_default};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_connections];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
struct ConnectionQuery {
    /// Text that the connection's name or its user contains.
    #[serde(default)]
    search: String,
    /// The `next` of the previous page.
    #[serde(default)]
    from: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Connection {
    /// `amqp`, `mqtt` or `stomp`.
    protocol: String,
    /// MQTT's client id, or AMQP's `connection_name`. May be empty.
    name: String,
    /// Absent if the cluster has no users.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// When the connection opened, or when the leader last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Time>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Connections {
    connections: Vec<Connection>,
    /// How many there are on all pages.
    total: u64,
    /// Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// List the connections of the gateways
///
/// Only the namespace's administrators see those of other users.
#[cfg_attr(test, utoipa::path(get, path = "/v1/connections", tag = "namespaces", params(ConnectionQuery),
    responses((status = OK, description = "On all nodes, oldest first.", body = Connections))))]
async fn list_connections(
    caller: Caller,
    Query(ConnectionQuery { search, from }): Query<ConnectionQuery>,
) -> Result<Response> {
    let service = caller.service();
    let page = (service.gateway_connections(&caller.context, &search, from)).await?;
    let connections = page.connections.into_iter().map(|it| Connection {
        protocol: it.protocol.into(),
        name: it.name,
        user: unless_default(it.user),
        since: Time::unless_zero(it.since_ms),
    });
    caller.json_response(&Connections {
        connections: connections.collect(),
        total: page.total,
        next: page.next,
    })
}
