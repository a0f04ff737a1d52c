//! Middleware for every `/v1` request: access checks, connection limits, and forwarding to the
//! leader.

mod accepts;
mod entry;
mod origin;
mod target;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, EXPECT,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use quorate_net::http::port::{Connection, Forwarded, SHORT_BYTES_MAX};
use quorate_service::Target;
use quorate_service::error::reason::Reason;

use crate::expiry::{self, Expiry};
use crate::forward::buffer_if_short;
use crate::problem::{Problem, Result};
use crate::route::Node;
pub use accepts::Accepts;
pub use entry::EnteredByKey;
pub use origin::cors;

const EVENT_STREAM: &str = "text/event-stream";

#[derive(Clone)]
pub struct Gate {
    node: Node,
    operations: Arc<BTreeMap<String, BTreeMap<String, Accepts>>>,
}

pub async fn handle_request(
    State(gate): State<Gate>,
    mut request: Request,
    next: Next,
) -> Response {
    let connection = request.extensions_mut().get_mut::<Connection>();
    let Some(call) = connection.and_then(|connection| gate.node.begin_call(connection)) else {
        let problem = Problem::new(
            Reason::Overloaded,
            "this node's limit of client connections is reached",
        );
        return ([(CONNECTION, "close")], problem).into_response();
    };
    let accept = request
        .headers()
        .get(ACCEPT)
        .filter(|_| request.method() == Method::GET);
    let wants_events = accept.is_some_and(|accept| accept == EVENT_STREAM);
    let mut response = match gate.check_access(&request) {
        Ok(()) => gate
            .serve(request, next)
            .await
            .unwrap_or_else(Problem::into_response),
        Err(problem) => problem.into_response(),
    };
    if let Some(reason) = response.extensions().get::<Reason>() {
        gate.node.service.meters().refused_call(reason.name());
    }
    if wants_events && response.status().is_server_error() {
        response = Box::pin(error_as_event(response)).await;
    }
    // Responses contain user data, which browsers must not execute or cache.
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("sandbox; default-src 'none'"),
    );
    match response.body().size_hint().exact() {
        Some(bytes) if bytes <= SHORT_BYTES_MAX as u64 => response,
        _ => gate.node.end_call(response, call),
    }
}

impl Gate {
    pub fn new(node: Node, operations: Arc<BTreeMap<String, BTreeMap<String, Accepts>>>) -> Self {
        Self { node, operations }
    }

    async fn serve(&self, mut request: Request, next: Next) -> Result<Response> {
        if let Some(shard) = expiry::shard_of_probe(&request) {
            return Ok(Box::pin(expiry::answer_probe(&self.node, request, shard)).await);
        }
        let path = request
            .extensions()
            .get::<MatchedPath>()
            .map_or("", MatchedPath::as_str);
        let method = if request.method() == Method::HEAD {
            "GET"
        } else {
            request.method().as_str()
        };
        let accepts = self
            .operations
            .get(path)
            .and_then(|all| all.get(&method.to_ascii_lowercase()));
        let mut target = target::of(path, request.uri())?;
        if let Some(entry) = entry::of(&self.node, path, &request, &target) {
            target = entry;
            request.extensions_mut().insert(EnteredByKey);
        }
        let is_local = target == Target::Node;
        let shard = self.node.service.shard_for(&target);
        if let Some(accepts) = accepts {
            accepts.check(&request)?;
            accepts.check_body(&mut request).await?;
        }
        request.extensions_mut().insert(target);
        if !self.node.is_follower(shard) {
            return self.serve_here(request, shard, next).await;
        }
        if is_local {
            let (head, _) = request.into_parts();
            let response = next
                .clone()
                .run(Request::from_parts(head.clone(), Body::empty()))
                .await;
            // Use the local response unless it is `NotLeader`. Credentials that this node does not
            // know also yield `NotLeader`, since only the leader may reject them.
            if response.extensions().get() != Some(&Reason::NotLeader) {
                return Ok(response);
            }
            request = Request::from_parts(head, Body::empty());
        }
        // This node sends the `100 Continue` itself when it reads the body.
        request.headers_mut().remove(EXPECT);
        match Box::pin(expiry::forward(&self.node, request, shard)).await {
            Forwarded::Answered(response) => buffer_if_short(response.map(Body::new)).await,
            Forwarded::Kept(request) => self.serve_here(request.map(Body::new), shard, next).await,
            Forwarded::Lost(lost) => Err(lost.into()),
        }
    }

    /// Serves a request on this node. A follower must check the expiry too, since it may become the
    /// leader while the request is served.
    async fn serve_here(&self, mut request: Request, shard: u32, next: Next) -> Result<Response> {
        if let Some(expiry) = Expiry::of(&request, shard) {
            expiry.check(&self.node)?;
            request.extensions_mut().insert(expiry);
        }
        Ok(next.run(request).await)
    }

    /// Checks the request's host and origin. Forwarded requests are exempt, because the follower
    /// that the client connected to has already checked them.
    fn check_access(&self, request: &Request) -> Result<()> {
        let connection = request.extensions().get::<Connection>();
        if connection.is_some_and(|connection| connection.is_forwarded) {
            return Ok(());
        }
        if self.node.needs_certificate
            && !connection.is_some_and(|connection| connection.has_certificate)
        {
            let problem = Problem::new(Reason::Unauthenticated, "a client certificate is required");
            return Err(problem.action("present a certificate that --tls-client-ca has signed"));
        }
        origin::check_host(&self.node, request.headers())?;
        origin::check_origin(&self.node.settings.cors_origins, request.headers())
    }
}

/// Turns an error into a server-sent event. A browser's `EventSource` reconnects when a stream
/// ends, but never after an error status.
async fn error_as_event(problem: Response) -> Response {
    let data = axum::body::to_bytes(problem.into_body(), SHORT_BYTES_MAX)
        .await
        .unwrap_or_default();
    let event = [
        b"retry: 1000\nevent: problem\ndata: ",
        data.trim_ascii(),
        b"\n\n",
    ]
    .concat();
    ([(CONTENT_TYPE, EVENT_STREAM)], event).into_response()
}
