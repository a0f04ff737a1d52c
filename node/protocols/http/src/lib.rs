//! The HTTP/JSON API under `/v1`, the web console at `/`, a part of RabbitMQ's API under `/api`,
//! and the schema [`registry`].
//!
//! A request passes the [`gate`], which checks its origin and forwards it to the leader. A handler
//! in [`routes`] then parses it with [`extract`], calls the node's service layer, and responds with
//! the types in [`json`] or a [`problem`]. A test generates the OpenAPI description from the
//! handlers.

mod console;
mod expiry;
mod extract;
mod forward;
mod gate;
#[cfg(test)]
mod generate_openapi;
mod json;
mod openapi;
mod partitions;
mod problem;
mod rabbitmq;
mod registry;
mod route;
mod routes;

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, StatusCode};
use axum::middleware::{from_fn_with_state, map_response};
use quorate_net::http::port::Port;

use gate::Gate;
use problem::Problem;

/// All routes, for the server's `Components::http_api`.
pub fn routes(port: Port) -> Router {
    let node = Arc::new(port);
    let api = openapi::router(routes::ALL)
        .merge(rabbitmq::routes())
        .merge(partitions::routes());
    let gate = Gate::new(node.clone(), Arc::new(openapi::operations()));
    let wrong_method = async |method: Method| {
        let problem = Problem::invalid(format!("this route does not support {method}"));
        problem
            .status(StatusCode::METHOD_NOT_ALLOWED)
            .action("use a method from the response's Allow header")
    };
    let not_found = async |headers: axum::http::HeaderMap| {
        // Send a gRPC client at the wrong port a 404 without a body. The client would treat a body
        // as a corrupt message, and retry.
        if headers
            .get("content-type")
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
        {
            return Err(StatusCode::NOT_FOUND);
        }
        let problem = Problem::invalid("no such route").status(StatusCode::NOT_FOUND);
        Ok(problem.action("see /v1/openapi.json for the routes"))
    };
    let guard = |routes: Router<_>| {
        routes
            .route_layer(from_fn_with_state(gate.clone(), gate::handle_request))
            .method_not_allowed_fallback(wrong_method)
    };
    let registry = guard(registry::routes()).layer(map_response(registry::to_confluent_response));
    let api = guard(api).merge(registry);
    let api = match gate::cors(&node.settings.cors_origins) {
        Some(cors) => api.layer(cors),
        None => api,
    };
    api.merge(console::routes())
        .fallback(not_found)
        .with_state(node)
}
