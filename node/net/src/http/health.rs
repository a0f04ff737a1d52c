//! HTTP endpoints for health probes and metrics.
//!
//! * `/livez`: the process responds. It never depends on other nodes or the disk, because that
//!   would put a slow cluster into a restart loop.
//! * `/startupz`: the node is a cluster member and has recovered its state.
//! * `/readyz`: the node can serve requests, and it is safe to stop another node. It has started
//!   and caught up, is in contact with the leader (or, as leader, with a majority), and is neither
//!   drained nor shutting down.
//! * `/metrics`: Prometheus metrics.
//!
//! The body of a failed probe lists the checks that failed.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use quorate_service::Service;
use quorate_service::access::credentials::Credentials;
use quorate_service::metrics::table::{CERTIFICATE, CONNECTIONS, UPLOAD_SPOOL};
use quorate_tls::Acceptor;
use serde_json::{Value, json};

use crate::listen::slots::Slots;
use crate::{credentials, openmetrics};

type Answer = (StatusCode, Json<Value>);

/// The state of the health and metrics handlers.
#[derive(Clone)]
struct HealthState {
    service: Service,
    /// The connection slots of all ports.
    connections: Vec<Slots>,
    /// Whether queue metrics require a token. Set if clients must present a certificate. Scrapers
    /// connect without a certificate, so they need a token instead.
    only_by_token: bool,
    acceptors: Vec<Arc<Acceptor>>,
}

/// The node's TLS setup.
pub struct Secured {
    /// The TLS acceptor of each port.
    pub acceptors: Vec<Arc<Acceptor>>,
    /// Whether clients need a certificate, in which case queue metrics require a token.
    pub only_by_token: bool,
}

/// Builds the routes. `connections` are the slots of all ports. If clients need a certificate, a
/// caller without a token sees no queue metrics, even while there are no users.
pub fn routes(service: Service, connections: Vec<Slots>, secured: Option<Secured>) -> Router {
    let only_by_token = secured
        .as_ref()
        .is_some_and(|secured| secured.only_by_token);
    let acceptors = secured.map_or_else(Vec::new, |secured| secured.acceptors);
    Router::new()
        .route("/livez", get(async || probe_response(&[])))
        .route("/startupz", get(startupz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(HealthState {
            service,
            connections,
            only_by_token,
            acceptors,
        })
}

async fn startupz(State(HealthState { service, .. }): State<HealthState>) -> Answer {
    probe_response(&[("member", service.is_member())])
}

async fn readyz(State(HealthState { service, .. }): State<HealthState>) -> Answer {
    probe_response(&service.readiness())
}

/// Serves node metrics to anyone. With credentials, adds the metrics of the queues that the user
/// may see.
async fn metrics(State(state): State<HealthState>, headers: HeaderMap) -> Response {
    let given = headers
        .get(AUTHORIZATION)
        .map(|value| value.to_str().ok().and_then(credentials::read));
    let given = match given {
        Some(read) => Some(read.unwrap_or(Credentials::Unreadable)),
        None => (!state.only_by_token).then_some(Credentials::None),
    };
    let Ok(mut samples) = state.service.metrics(given.as_ref()).await else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    for (port, open) in state.connections.iter().map(Slots::open_now) {
        samples.add(&CONNECTIONS, &[port], open as u64);
    }
    let spooled = state.service.uploads().spooled_bytes();
    samples.add(&UPLOAD_SPOOL, &[], spooled as u64);
    samples.add(
        &CERTIFICATE,
        &[],
        state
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

/// 200 if every check passes, otherwise 503 with the names of the failing checks.
fn probe_response(checks: &[(&str, bool)]) -> Answer {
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
