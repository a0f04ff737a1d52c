//! Sends subrequests to partitions with the caller's credentials. Each passes through the gate and
//! reaches the partition's leader, which authenticates and authorizes it.

use std::ops::Range;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, Uri};
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_net::http::port::Connection;
use quorate_service::error::reason::Reason;
use quorate_terms::partitions::split;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};
use tower::ServiceExt as _;

use crate::extract::{CSRF_HEADER, Caller};
use crate::problem::{MEDIA_TYPE, Problem, Result};

/// The total for all partitions.
const TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENCY: usize = 16;
const ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The parts of a request that are needed to repeat it.
pub struct OriginalRequest {
    method: Method,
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
        // The request may already have been forwarded once. Its subrequests may be forwarded again.
        // That cannot loop, because each names its partition and so never fans out.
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

/// A request that can be sent to any partition of a namespace.
#[derive(Clone)]
pub struct Subrequest {
    router: Option<Router>,
    method: Method,
    path: String,
    /// Without `partition`.
    query: Vec<(String, String)>,
    headers: HeaderMap,
    body: Bytes,
    connection: Option<Connection>,
    deadline: Instant,
}

/// Percent-encodes a name for use as a path segment.
pub fn escape(name: &str) -> impl std::fmt::Display {
    utf8_percent_encode(name, NON_ALPHANUMERIC)
}

impl Caller {
    /// Builds a subrequest in the caller's namespace.
    pub fn subrequest(&self, method: Method, path: String) -> Subrequest {
        Subrequest {
            router: self.node.inner.clone(),
            method,
            path,
            query: vec![("namespace".into(), split(self.context.namespace()).0.into())],
            headers: self.origin.credentials.clone(),
            body: Bytes::new(),
            connection: self.origin.connection.clone(),
            deadline: Instant::now() + TIMEOUT,
        }
    }

    /// Builds a copy of the caller's request, without its body.
    pub fn same_request(&self) -> Subrequest {
        let OriginalRequest { method, uri, .. } = &self.origin;
        let query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
            .into_owned()
            .collect();
        Subrequest {
            query,
            ..self.subrequest(method.clone(), uri.path().into())
        }
    }
}

impl Subrequest {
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
        Ok(self.body(serde_json::to_vec(body).map_err(Problem::internal)?.into()))
    }

    /// Copies a header from the caller's request.
    pub fn header(mut self, name: &'static str, of: &HeaderMap) -> Self {
        self.headers.extend(
            of.get(name)
                .map(|value| (HeaderName::from_static(name), value.clone())),
        );
        self
    }

    /// Sets the deadline relative to now.
    pub fn with_timeout(self, time: Duration) -> Self {
        Self {
            deadline: Instant::now() + time,
            ..self
        }
    }

    /// Sets the deadline to allow for a wait of `time`, plus the usual timeout.
    pub fn allow_wait(self, time: Duration) -> Self {
        self.with_timeout(time.saturating_add(TIMEOUT))
    }

    /// Sends the request to a route that belongs to no namespace.
    pub async fn send_global(self) -> Result<Response> {
        Self {
            query: Vec::new(),
            ..self
        }
        .dispatch()
        .await
    }

    /// Sends the request to a partition. The response body may still be streaming.
    pub fn send(&self, partition: u32) -> BoxFuture<'static, Result<Response>> {
        let ask = self.clone().with_query("partition", partition);
        Box::pin(async move {
            ask.dispatch()
                .await
                .map_err(|problem| problem.in_partition(partition))
        })
    }

    /// Sends the request to a partition and parses the response. An empty body parses as `null`.
    pub fn get<T: DeserializeOwned>(&self, partition: u32) -> BoxFuture<'static, Result<T>> {
        let sent = self.send(partition);
        let deadline = self.deadline;
        Box::pin(async move { read(sent.await?, deadline).await })
    }

    /// The parsed responses of several partitions, in partition order.
    pub fn each<T>(self, partitions: Range<u32>) -> BoxStream<'static, (u32, Result<T>)>
    where
        T: DeserializeOwned + Send + 'static,
    {
        Self::each_with(partitions, move |partition| self.get(partition))
    }

    /// Like [`Self::each`], for requests that differ between the partitions.
    pub fn each_with<'a, T: Send + 'a>(
        partitions: impl Iterator<Item = u32> + Send + 'a,
        mut ask: impl FnMut(u32) -> BoxFuture<'a, Result<T>> + Send + 'a,
    ) -> BoxStream<'a, (u32, Result<T>)> {
        let one = move |partition| {
            let answer = ask(partition);
            async move { (partition, answer.await) }
        };
        stream::iter(partitions)
            .map(one)
            .buffered(CONCURRENCY)
            .boxed()
    }

    async fn dispatch(self) -> Result<Response> {
        let router = self
            .router
            .ok_or_else(|| Problem::internal("a request to one partition was spread again"))?;
        if Instant::now() >= self.deadline {
            return Err(Problem::new(
                Reason::NoQuorum,
                "other partitions took too long to answer",
            ));
        }
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&self.query)
            .finish();
        let late = if self.method == Method::GET {
            Reason::NoQuorum
        } else {
            Reason::Unknown
        };
        let mut request = Request::new(Body::from(self.body));
        *request.uri_mut() = format!("{}?{query}", self.path)
            .parse()
            .map_err(Problem::internal)?;
        *request.method_mut() = self.method;
        *request.headers_mut() = self.headers;
        if let Some(connection) = self.connection {
            request.extensions_mut().insert(connection);
        }
        let Ok(Ok(response)) = timeout_at(self.deadline, router.oneshot(request)).await else {
            return Err(Problem::new(late, "its leader did not answer in time"));
        };
        let status = response.status();
        if response
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind == MEDIA_TYPE)
        {
            return Err(Problem::relayed(
                status,
                read(response, self.deadline).await?,
            ));
        }
        if status.is_success() {
            Ok(response)
        } else {
            Err(Problem::internal(format!("its leader answered {status}")))
        }
    }
}

async fn read<T: DeserializeOwned>(response: Response, deadline: Instant) -> Result<T> {
    let Ok(Ok(bytes)) =
        timeout_at(deadline, to_bytes(response.into_body(), ANSWER_BYTES_MAX)).await
    else {
        return Err(Problem::new(
            Reason::Unknown,
            "the answer of a partition's leader was cut short",
        ));
    };
    serde_json::from_slice(if bytes.is_empty() {
        b"null"
    } else {
        &bytes[..]
    })
    .map_err(Problem::internal)
}
