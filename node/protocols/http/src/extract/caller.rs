//! Authenticates a request.

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, COOKIE};
use axum::http::request::Parts;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_net::http::port::{Connection, read_credentials};
use quorate_service::access::credentials::{Credentials, Secret};
use quorate_service::budgets::connections::{ConnectionId, Share};
use quorate_service::{Context, Service, Target};
use quorate_terms::partitions::split;
use serde::Serialize;

use crate::forward::{CSRF_HEADER, OriginalRequest};
use crate::gate::EnteredByKey;
use crate::json::respond;
use crate::problem::{Problem, Result};
use crate::route::Node;

pub const SESSION_COOKIE: &str = "quorate_session";

/// An authenticated request and its namespace. It is extracted before the body is read.
#[derive(Clone)]
pub struct Caller {
    pub node: Node,
    pub context: Context,
    pub credentials: Credentials,
    pub origin: OriginalRequest,
    /// Whether the request named no partition, and was routed to the partition of its message's
    /// key.
    pub is_entered_by_key: bool,
    connection: Option<ConnectionId>,
}

/// The owner whose memory budget is charged for the request body.
#[derive(Clone)]
pub(super) struct Owner(pub(super) String);

impl FromRequestParts<Node> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, node: &Node) -> Result<Self> {
        let connection = parts.extensions.get::<Connection>();
        let certificate = || {
            Some(Credentials::Certificate(
                connection?.user.as_deref()?.into(),
            ))
        };
        let credentials = credentials_from_headers(&parts.headers)
            .or_else(certificate)
            .unwrap_or_default();
        let mut query = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let namespace = query
            .find(|(name, _)| name == "namespace")
            .map(|(_, value)| value.into_owned());
        // Reject an empty name. It may come from an unset shell variable, and must not select the
        // default namespace.
        if namespace.as_ref().is_some_and(String::is_empty) {
            return Err(Problem::field("namespace", "must not be empty"));
        }
        let target = parts
            .extensions
            .get()
            .cloned()
            .unwrap_or_else(|| Target::Namespace(namespace.unwrap_or_default()));
        let context = node.service.admit_for(&credentials, target).await?;
        let connection = connection.map(|connection| connection.slot.id());
        parts.extensions.insert(Owner(context.owner().into()));
        Ok(Self {
            node: node.clone(),
            context,
            credentials,
            origin: OriginalRequest::of(parts),
            is_entered_by_key: parts.extensions.get::<EnteredByKey>().is_some(),
            connection,
        })
    }
}

impl Caller {
    pub fn service(&self) -> &Service {
        &self.node.service
    }

    /// The partition that the request names.
    pub fn partition(&self) -> Option<u32> {
        split(self.context.namespace()).1
    }

    /// Counts a waiting request against the connection quotas until the result is dropped.
    pub fn count_connection(&self) -> Result<Vec<Share>> {
        let count = |connection| self.service().count_connection(&self.context, connection);
        Ok(self.connection.map_or(Ok(Vec::new()), count)?)
    }

    /// Like [`Self::count_connection`], but counts the request only if `waits` is true.
    pub fn count_connection_if(&self, waits: bool) -> Result<Vec<Share>> {
        if waits {
            self.count_connection()
        } else {
            Ok(Vec::new())
        }
    }

    /// Builds a JSON response, which counts against the send budget if it is large.
    pub fn json_response(&self, value: &impl Serialize) -> Result<Response> {
        respond::large_json(self.service(), &self.context, value)
    }
}

fn credentials_from_headers(headers: &HeaderMap) -> Option<Credentials> {
    if let Some(value) = headers.get(AUTHORIZATION) {
        return Some(
            value
                .to_str()
                .ok()
                .and_then(read_credentials)
                .unwrap_or(Credentials::Unreadable),
        );
    }
    headers.get(CSRF_HEADER)?;
    let cookies = headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = cookies
        .filter_map(|cookie| {
            cookie
                .trim_ascii()
                .strip_prefix(SESSION_COOKIE.as_bytes())?
                .strip_prefix(b"=")
        })
        .next()?;
    let token = URL_SAFE_NO_PAD
        .decode(value)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    Some(token.map_or(Credentials::Unreadable, |token| {
        Credentials::Token(Secret::new(token))
    }))
}
