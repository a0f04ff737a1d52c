//! HTTP endpoints for health probes and metrics.
//!
//! * `/livez`: the process responds. It never depends on other nodes or the disk, which would put a slow
//!   cluster into a restart loop.
//! * `/startupz`: the node is a cluster member and has recovered its state.
//! * `/readyz`: the node can serve requests, and it is safe to stop another node. It has started and caught
//!   up, is in contact with the leader (or, as leader, with a majority), and is neither drained nor shutting
//!   down.
//! * `/metrics`: Prometheus metrics.
//!
//! The body of a failed probe lists the checks that failed.

use std::sync::Arc;

use axum::Json;
use axum::Router;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use quorate_tls::Acceptor;
use serde_json::{Value, json};

use crate::edge::listen::slots::Slots;
use crate::edge::{credentials, openmetrics};
use crate::service::Service;
use crate::service::access::credentials::Credentials;
use crate::service::metrics::table::{CERTIFICATE, CONNECTIONS};

type Answer = (StatusCode, Json<Value>);

/// What is shown.
#[derive(Clone)]
struct Shown {
    service: Service,
    /// Of all ports.
    connections: Vec<Slots>,
    /// Clients need a certificate, which a scraper does not: what they may see is for who has a token.
    only_by_token: bool,
    acceptors: Vec<Arc<Acceptor>>,
}

/// How the node is secured.
pub struct Secured {
    /// What serves its certificate on each port.
    pub acceptors: Vec<Arc<Acceptor>>,
    /// Clients need one, too.
    pub only_by_token: bool,
}

/// The routes. `connections` are the slots of all ports. Where clients need a certificate, whoever has no
/// token sees no queues, also while there are no users.
pub fn routes(service: Service, connections: Vec<Slots>, secured: Option<Secured>) -> Router {
    let only_by_token = secured
        .as_ref()
        .is_some_and(|secured| secured.only_by_token);
    let acceptors = secured.map_or_else(Vec::new, |secured| secured.acceptors);
    Router::new()
        .route("/livez", get(async || answer(&[])))
        .route("/startupz", get(startupz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(Shown {
            service,
            connections,
            only_by_token,
            acceptors,
        })
}

async fn startupz(State(Shown { service, .. }): State<Shown>) -> Answer {
    answer(&[("member", service.is_member())])
}

async fn readyz(State(Shown { service, .. }): State<Shown>) -> Answer {
    answer(&service.readiness())
}

/// Without credentials it tells how the node is, with them also of the queues that their user may see.
async fn metrics(State(shown): State<Shown>, headers: HeaderMap) -> Response {
    let given = headers
        .get(AUTHORIZATION)
        .map(|value| value.to_str().ok().and_then(credentials::read));
    let given = match given {
        Some(read) => Some(read.unwrap_or(Credentials::Unreadable)),
        None => (!shown.only_by_token).then_some(Credentials::None),
    };
    let Ok(mut samples) = shown.service.metrics(given.as_ref()).await else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    for (port, open) in shown.connections.iter().map(Slots::open_now) {
        samples.add(&CONNECTIONS, &[port], open as u64);
    }
    samples.add(
        &CERTIFICATE,
        &[],
        shown
            .acceptors
            .iter()
            .map(|port| port.expires())
            .min()
            .unwrap_or(0),
    );
    match openmetrics::page(samples) {
        Ok(page) => ([(CONTENT_TYPE, openmetrics::CONTENT_TYPE)], page).into_response(),
        Err(e) => (StatusCode::INTERNAL_SERVER_ERROR, e.to_string()).into_response(),
    }
}

/// 200 if every check holds, else 503 with the names of those that do not.
fn answer(checks: &[(&str, bool)]) -> Answer {
    let failing: Vec<&str> = checks
        .iter()
        .filter(|(_, holds)| !holds)
        .map(|(name, _)| *name)
        .collect();
    let status = if failing.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (
        status,
        Json(json!({ "ok": failing.is_empty(), "failing": failing })),
    )
}
