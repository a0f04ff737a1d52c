//! The handlers, one module for each kind of resource. A handler's doc comment is its description in OpenAPI.

mod cloudevents;
mod cluster;
mod consumers;
mod exchanges;
mod explain;
mod kv;
mod messages;
mod namespaces;
mod overview;
mod parked;
mod publish;
mod queues;
mod read;
mod receive;
mod schedules;
mod session;
mod subscriptions;
mod transact;
mod users;

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use utoipa::OpenApi as _;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::Node;
use crate::openapi::{Base, DOCUMENT};

type Routes = OpenApiRouter<Node>;

pub fn all() -> Routes {
    let parts = [
        cloudevents::routes(),
        cluster::routes(),
        consumers::routes(),
        exchanges::routes(),
        explain::routes(),
        kv::routes(),
        messages::routes(),
        namespaces::routes(),
        overview::routes(),
        parked::routes(),
        publish::routes(),
        queues::routes(),
        read::routes(),
        receive::routes(),
        schedules::routes(),
        session::routes(),
        subscriptions::routes(),
        transact::routes(),
        users::routes(),
    ];
    parts.into_iter().fold(Routes::with_openapi(Base::openapi()).routes(routes!(openapi)), Routes::merge)
}

/// Get this description
#[utoipa::path(get, path = "/v1/openapi.json", tag = "cluster", security(()),
    responses((status = OK, description = "OpenAPI 3.1.", body = Object)))]
async fn openapi() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}
