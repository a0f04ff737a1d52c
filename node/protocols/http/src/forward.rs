//! Sends a `Question` (a request for one partition's leader) to another node over HTTP, with the
//! caller's credentials. The receiving node authenticates and authorizes the request like any
//! other.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, Uri};
use axum::response::Response;
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_net::http::port::{Connection, Forwarded, Lost, SHORT_BYTES_MAX};
use quorate_service::Target;
use quorate_service::error::reason::Reason;
use quorate_service::fanout::ForwardError;
use quorate_terms::partitions::split;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::expiry;
use crate::json::respond;
use crate::problem::{MEDIA_TYPE, Problem, Result};
use crate::route::Node;

/// The session cookie is accepted only with this header, which a cross-origin page cannot send.
pub const CSRF_HEADER: &str = "x-requested-with";
const ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;

pub type Answer<T> = Result<T, ForwardError<Problem>>;

/// The parts of the caller's request that are needed to send it on to another node.
#[derive(Clone)]
pub struct OriginalRequest {
    pub method: Method,
    uri: Uri,
    credentials: HeaderMap,
    connection: Option<Connection>,
}

impl OriginalRequest {
    pub fn of(parts: &Parts) -> Self {
        let mut credentials = HeaderMap::new();
        for name in [AUTHORIZATION, COOKIE, HeaderName::from_static(CSRF_HEADER)] {
            for value in parts.headers.get_all(&name) {
                credentials.append(&name, value.clone());
            }
        }
        // Clear `is_forwarded`, so that the per-partition requests derived from a forwarded request
        // can be forwarded too. Forwarding cannot loop, because a request that names its partition
        // never fans out again.
        let connection = parts.extensions.get().cloned().map(|it| Connection {
            is_forwarded: false,
            ..it
        });
        let method = if parts.method == Method::HEAD {
            Method::GET
        } else {
            parts.method.clone()
        };
        Self {
            method,
            uri: parts.uri.clone(),
            credentials,
            connection,
        }
    }
}

/// Builds an HTTP request to a shard's leader, starting from the caller's request without its body.
pub struct LeaderRequest {
    node: Node,
    target: Target,
    shard: u32,
    method: Method,
    path: String,
    query: Vec<(String, String)>,
    headers: HeaderMap,
    body: Bytes,
    connection: Option<Connection>,
}

/// Percent-encodes a name for use as a path segment.
pub fn escape(name: &str) -> impl std::fmt::Display {
    utf8_percent_encode(name, NON_ALPHANUMERIC)
}

impl LeaderRequest {
    pub fn new(node: Node, origin: OriginalRequest, target: Target, shard: u32) -> Self {
        let query = origin.uri.query().unwrap_or_default().as_bytes();
        Self {
            node,
            target,
            shard,
            method: origin.method,
            path: origin.uri.path().into(),
            query: form_urlencoded::parse(query).into_owned().collect(),
            headers: origin.credentials,
            body: Bytes::new(),
            connection: origin.connection,
        }
    }

    /// Uses another route, without the caller's query parameters.
    pub fn route(self, method: Method, path: String) -> Self {
        Self {
            method,
            path,
            query: Vec::new(),
            ..self
        }
    }

    /// Adds or replaces a query parameter.
    pub fn with_query(mut self, name: &str, value: impl ToString) -> Self {
        self.query.retain(|(other, _)| other != name);
        self.query.push((name.into(), value.to_string()));
        self
    }

    pub fn body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    pub fn json(self, body: &impl Serialize) -> Result<Self> {
        Ok(self.body(respond::to_json(body)?))
    }

    /// Copies a header from the caller's request.
    pub fn header(mut self, name: &'static str, of: &HeaderMap) -> Self {
        if let Some(value) = of.get(name) {
            self.headers.insert(name, value.clone());
        }
        self
    }

    /// Sends the request, and parses the response. An empty body parses as `null`.
    pub async fn parsed<T: DeserializeOwned>(self) -> Answer<T> {
        Ok(parse(&self.bytes().await?)?)
    }

    /// Sends the request, and reads the response.
    pub async fn bytes(self) -> Answer<Bytes> {
        Ok(read_body(self.send().await?).await?)
    }

    /// Sends the request. The response body may still be streaming.
    pub async fn send(self) -> Answer<Response> {
        let node = self.node.clone();
        let shard = self.shard;
        let response = match Box::pin(expiry::forward(&node, self.into_request()?, shard)).await {
            Forwarded::Answered(response) => buffer_if_short(response.map(Body::new)).await?,
            Forwarded::Kept(_) => return Err(ForwardError::Unsent),
            Forwarded::Lost(lost) => return Err(Problem::from(lost).into()),
        };
        let status = response.status();
        let kind = response.headers().get(CONTENT_TYPE);
        if kind.is_some_and(|kind| kind == MEDIA_TYPE) {
            return Err(Problem::relayed(status, parse(&read_body(response).await?)?).into());
        }
        if !status.is_success() {
            return Err(Problem::internal(format!("its leader answered {status}")).into());
        }
        Ok(response)
    }

    fn into_request(mut self) -> Result<Request> {
        if let Target::Namespace(bound) = self.target.clone() {
            let (namespace, partition) = split(&bound);
            self = self
                .with_query("namespace", namespace)
                .with_query("partition", partition.unwrap_or(0));
        }
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&self.query)
            .finish();
        let mut request = Request::new(Body::from(self.body));
        *request.uri_mut() = format!("{}?{query}", self.path)
            .parse()
            .map_err(Problem::internal)?;
        *request.method_mut() = self.method;
        *request.headers_mut() = self.headers;
        if let Some(connection) = self.connection {
            request.extensions_mut().insert(connection);
        }
        Ok(request)
    }
}

pub fn content_length(response: &Response) -> Option<usize> {
    let value = response.headers().get(CONTENT_LENGTH)?;
    value.to_str().ok()?.parse().ok()
}

/// Buffers a short response from the leader. If the leader dies midway, the client then gets an
/// error instead of a truncated body.
pub async fn buffer_if_short(response: Response) -> Result<Response> {
    if content_length(&response).is_none_or(|length| length > SHORT_BYTES_MAX) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, SHORT_BYTES_MAX).await.map_err(|_| Lost)?;
    Ok(Response::from_parts(head, body.into()))
}

async fn read_body(response: Response) -> Result<Bytes> {
    let cut = "the answer of a partition's leader was cut short";
    let bytes = to_bytes(response.into_body(), ANSWER_BYTES_MAX).await;
    bytes.map_err(|_| Problem::new(Reason::Unknown, cut))
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let json = if bytes.is_empty() { b"null" } else { bytes };
    serde_json::from_slice(json).map_err(Problem::internal)
}
