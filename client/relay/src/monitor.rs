//! Serves a relay's health checks and metrics.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prometheus_client::registry::{Metric, Registry};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

const CONNECTIONS_MAX: usize = 256;
/// Time limit for a connection, which serves one request.
const CONNECTION_TIME: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A relay's metrics and readiness.
pub struct Monitor {
    registry: Mutex<Registry>,
    /// Why the relay is not ready.
    problem: Mutex<Option<String>>,
}

impl Default for Monitor {
    fn default() -> Self {
        Self {
            registry: Registry::with_prefix("quorate").into(),
            problem: Some("starting".into()).into(),
        }
    }
}

impl Monitor {
    pub(crate) fn register<M: Metric + Clone + Default>(&self, name: &str, help: &str) -> M {
        let metric = M::default();
        self.registry.lock().register(name, help, metric.clone());
        metric
    }

    /// Sets or clears the reason for not being ready. Returns the previous one.
    pub(crate) fn report(&self, problem: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.problem.lock(), problem)
    }

    /// Serves `/livez`, `/readyz` and `/metrics` until it is dropped.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let monitor = self.clone();
            let service = hyper::service::service_fn(move |request| {
                std::future::ready(Ok::<_, Infallible>(monitor.respond(&request)))
            });
            let connection = http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(stream), service);
            connections.spawn(tokio::time::timeout(CONNECTION_TIME, connection));
            while connections.try_join_next().is_some() {}
        }
    }

    fn respond<B>(&self, request: &Request<B>) -> Response<Full<Bytes>> {
        let path = request.uri().path();
        let mut content_type = "text/plain; charset=utf-8";
        let (status, text) = match (path, self.problem.lock().clone()) {
            ("/livez", _) | ("/readyz", None) => (StatusCode::OK, "ok\n".into()),
            ("/readyz", Some(problem)) => (StatusCode::SERVICE_UNAVAILABLE, problem + "\n"),
            ("/metrics", _) => {
                let mut text = String::new();
                // Writing to a string cannot fail.
                let _ = prometheus_client::encoding::text::encode(&mut text, &self.registry.lock());
                content_type = OPEN_METRICS;
                (StatusCode::OK, text)
            }
            _ => (
                StatusCode::NOT_FOUND,
                "use /livez, /readyz or /metrics\n".into(),
            ),
        };
        let mut response = Response::new(Full::from(text));
        *response.status_mut() = status;
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }
}
