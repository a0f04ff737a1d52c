//! The HTTP port: accepts connections, and serves [`health`] and the routes that [`port::Routes`]
//! adds.

mod complete;
mod head;
pub mod health;
pub mod port;

use std::convert::Infallible;
use std::pin::pin;

use axum::Router;
use futures::{Stream, StreamExt as _};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use quorate_raft::transport::Listener;
use quorate_terms::limits::FRAME_BYTES_MAX;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected as _;
use tower::ServiceExt as _;

use super::listen::slots::Slots;
use super::listen::{self, Guarded};
use complete::CheckedBody;
use head::HeadTracker;

/// The size limit on a request's line and headers. It is generous because they can carry a
/// message's key and headers.
const HEAD_BYTES_MAX: u32 = 128 * 1024;
const HEADERS_MAX: usize = 128;
/// The HTTP/2 flow-control window.
const WINDOW_BYTES: u32 = 1024 * 1024;
/// The limit on concurrent requests per HTTP/2 client connection.
const STREAMS_MAX: u32 = 16;
const KEEP_ALIVE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);

/// Accepts connections on the HTTP port. When the `own` slots are full, a connection borrows a slot
/// from `clients`, provided that `clients` is less than half full. Without borrowing, the
/// connections of a burst would evict each other before their first requests are read.
pub fn incoming(
    listener: Box<dyn Listener>,
    own: Slots,
    clients: Slots,
) -> impl Stream<Item = Guarded> {
    futures::stream::unfold(
        (listener, own, clients),
        |(mut listener, own, clients)| async move {
            loop {
                let Some(io) = listen::accept_or_sweep(&mut listener, &own).await else {
                    continue;
                };
                let slots = if !own.is_below(1) && clients.is_below(2) {
                    &clients
                } else {
                    &own
                };
                if let Some(slot) = slots.take() {
                    return Some((Guarded::new(io, slot, 1), (listener, own, clients)));
                }
            }
        },
    )
}

/// Serves until `stop` is cancelled and the open requests have ended, or their grace period has
/// expired.
pub fn serve(
    router: Router,
    incoming: impl Stream<Item = Guarded> + Send + 'static,
    stop: CancellationToken,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let connections = TaskTracker::new();
        let mut incoming = Box::pin(incoming.take_until(stop.cancelled()));
        while let Some(io) = incoming.next().await {
            let served = serve_connection(io, router.clone(), stop.clone());
            connections.spawn(listen::until_cut(stop.clone(), Box::pin(served)));
        }
        drop(incoming);
        connections.close();
        connections.wait().await;
    })
}

/// Serves HTTP/1.1 and HTTP/2; followers use HTTP/2 to forward requests. Connection errors are
/// ignored, since they concern only the client.
async fn serve_connection(
    io: Guarded,
    router: Router,
    stop: CancellationToken,
) -> Result<(), String> {
    let connection = io.connect_info();
    let heads = HeadTracker::default();
    let is_forwarded = connection.is_forwarded;
    let timed = heads.clone();
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        request.extensions_mut().insert(connection.clone());
        let handling = heads.record_head(request.version());
        let response = router.clone().oneshot(CheckedBody::wrap(request));
        async move {
            let _handling = handling;
            Ok::<_, Infallible>(response.await.unwrap_or_else(|never| match never {}))
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .max_buf_size(HEAD_BYTES_MAX as usize)
        .max_headers(HEADERS_MAX)
        .header_read_timeout(None);
    let mut http2 = builder.http2();
    http2
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .auto_date_header(!is_forwarded);
    http2
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    http2
        .max_frame_size(FRAME_BYTES_MAX)
        .max_header_list_size(2 * HEAD_BYTES_MAX);
    if is_forwarded {
        timed.disable_timeout();
    } else {
        http2.max_concurrent_streams(STREAMS_MAX);
    }
    let mut served =
        pin!(builder.serve_connection(TokioIo::new(timed.with_head_timeout(io)), service));
    if stop.run_until_cancelled(&mut served).await.is_none() {
        served.as_mut().graceful_shutdown();
        let _ = served.await;
    }
    Ok(())
}
