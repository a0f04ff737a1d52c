//! The node's interface to the HTTP API. The server does not depend on the API's crate, so that
//! test clusters need not build it.

use std::time::Duration;

use axum::body::Body;
use http::{Request, Response};

pub use crate::credentials::read as read_credentials;
use crate::forward::Forwarder;
pub use crate::forward::{Forwarded, Lost};
pub use crate::listen::Connection;
use crate::listen::answer::TrackedBody;
use crate::listen::request::HalfRead;
pub use crate::listen::request::{
    BUDGET_TIMEOUT, BYTES_PER_SECOND_MIN, MESSAGE_TIMEOUT, SHORT_BYTES_MAX, append_in_time,
};
pub use crate::listen::slots::Call;
use crate::listen::slots::Slots;
use quorate_service::Service;

/// Builds the routes that the HTTP port serves besides health and metrics.
pub type Routes = fn(Port) -> axum::Router;

/// Settings of the HTTP API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether the API and the console are served.
    pub is_enabled: bool,
    /// While the cluster has no users, the API is served only under these host names and loopback.
    pub hosts: Vec<String>,
    /// Origins whose pages may call the API.
    pub cors_origins: Vec<String>,
    /// How long an idempotency key is remembered.
    pub idempotency_window: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        let idempotency_window = Duration::from_secs(3600);
        Self {
            is_enabled: true,
            hosts: Vec::new(),
            cors_origins: Vec::new(),
            idempotency_window,
        }
    }
}

/// The node as the HTTP API sees it.
pub struct Port {
    /// The service layer.
    pub service: Service,
    /// The API's settings.
    pub settings: Settings,
    /// Whether the port listens on a loopback address only.
    pub is_loopback: bool,
    /// Whether the port uses TLS.
    pub is_encrypted: bool,
    /// Whether clients need a certificate.
    pub needs_certificate: bool,
    /// Sends requests to their leaders.
    pub forwarder: Forwarder,
    /// The slots that limit the number of client connections.
    pub clients: Slots,
    /// The memory budget for partially received request bodies.
    pub half_read: HalfRead,
}

impl Port {
    /// Moves the connection to a client slot, and marks it as busy until the result is dropped.
    /// Returns `None` if the client connection limit is reached.
    pub fn begin_call(&self, connection: &mut Connection) -> Option<Call> {
        connection.slot = self.clients.adopt(&connection.slot)?;
        Some(connection.slot.begin_call())
    }

    /// Keeps the call open until the response is sent. A client that stops reading may be
    /// disconnected.
    pub fn end_call(&self, response: Response<Body>, call: Call) -> Response<Body> {
        let response = response.map(tonic::body::Body::new);
        TrackedBody::wrap(response, Some(call), self.service.send_budget()).map(Body::new)
    }

    /// Whether another node leads the shard, so that its requests have to be forwarded.
    pub fn is_follower(&self, shard: u32) -> bool {
        self.forwarder.is_needed(shard)
    }

    /// Sends a request to the leader.
    pub async fn forward(&self, request: Request<Body>, shard: u32) -> Forwarded {
        self.forwarder
            .forward(request.map(tonic::body::Body::new), shard, None)
            .await
    }
}
