//! The handlers, one module for each kind of resource. A handler's doc comment is its description
//! in OpenAPI.

mod cloudevents;
mod cluster;
mod connections;
mod consumers;
mod events;
mod exchanges;
mod explain;
mod find;
mod kafka;
mod kv;
mod load;
mod messages;
mod namespaces;
mod options;
mod overview;
mod parked;
mod partitions;
mod publish;
mod queues;
mod read;
mod receive;
mod schedules;
mod session;
mod shards;
mod status;
mod subscriptions;
mod transact;
mod users;
mod workflows;

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;

use crate::openapi::DOCUMENT;
use crate::route::{Route, routes};

pub const ALL: &[&[Route]] = &[
    routes![openapi],
    cloudevents::ROUTES,
    cluster::ROUTES,
    shards::ROUTES,
    load::ROUTES,
    consumers::ROUTES,
    events::ROUTES,
    exchanges::ROUTES,
    explain::ROUTES,
    find::ROUTES,
    kafka::ROUTES,
    kv::ROUTES,
    messages::ROUTES,
    namespaces::ROUTES,
    options::ROUTES,
    overview::ROUTES,
    parked::ROUTES,
    partitions::ROUTES,
    publish::ROUTES,
    queues::ROUTES,
    read::ROUTES,
    receive::ROUTES,
    schedules::ROUTES,
    connections::ROUTES,
    session::ROUTES,
    status::ROUTES,
    subscriptions::ROUTES,
    transact::ROUTES,
    users::ROUTES,
    workflows::ROUTES,
];

/// Get this description
#[cfg_attr(test, utoipa::path(get, path = "/v1/openapi.json", tag = "cluster", security(()),
    responses((status = OK, description = "OpenAPI 3.1.", body = Object))))]
async fn openapi() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], DOCUMENT)
}
