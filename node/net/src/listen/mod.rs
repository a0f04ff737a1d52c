//! The accept loop and graceful shutdown. [`slots`] limits connections, and [`request`] limits the
//! memory held by partially received requests.

pub mod answer;
pub mod descriptors;
mod guard;
pub mod request;
pub mod slots;

use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate_raft::transport::{BoxedIo, Listener};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Router;
use tower::Layer;

pub use guard::{Connection, Guarded};
use slots::Slots;

/// The pause after a failed accept, such as when no descriptor is free.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// The grace period for open calls at shutdown.
const GRACE: Duration = Duration::from_secs(2);
/// How often to close connections that have been idle for too long.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The length of the HTTP/2 connection preface.
pub(super) const HTTP2_PREFACE_BYTES: usize = 24;

/// Serves gRPC until `stop` is cancelled and the open calls have ended, or their grace period has
/// expired.
pub fn serve<L>(
    router: Router<L>,
    incoming: impl Stream<Item = Guarded> + Send + 'static,
    stop: CancellationToken,
) -> JoinHandle<()>
where
    L: Layer<tonic::service::Routes> + Clone + Send + 'static,
    L::Service: tower::Service<
            http::Request<tonic::body::Body>,
            Response = http::Response<tonic::body::Body>,
            Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send,
            Future: Send,
        > + Clone
        + Send
        + 'static,
{
    let incoming = incoming.map(Ok::<Guarded, std::io::Error>);
    let graceful =
        router.serve_with_incoming_shutdown(Box::pin(incoming), stop.clone().cancelled_owned());
    tokio::spawn(until_cut(stop, async move {
        graceful.await.map_err(|e| e.to_string())
    }))
}

/// Accepts a port's HTTP/2 connections, each with a slot.
pub fn incoming(listener: Box<dyn Listener>, slots: Slots) -> impl Stream<Item = Guarded> {
    futures::stream::unfold((listener, slots), |(mut listener, slots)| async move {
        let io = accept(&mut listener, &slots, HTTP2_PREFACE_BYTES).await;
        Some((io, (listener, slots)))
    })
}

/// Accepts connections until one gets a slot. That connection must send `greeting_bytes` promptly,
/// or it is closed.
pub(super) async fn accept(
    listener: &mut Box<dyn Listener>,
    slots: &Slots,
    greeting_bytes: usize,
) -> Guarded {
    loop {
        if let Some(io) = accept_or_sweep(listener, slots).await
            && let Some(slot) = slots.take()
        {
            return Guarded::new(io, slot, greeting_bytes);
        }
    }
}

/// Accepts one connection. After a timeout or an error, closes expired idle connections and returns
/// `None`.
pub(super) async fn accept_or_sweep(
    listener: &mut Box<dyn Listener>,
    slots: &Slots,
) -> Option<BoxedIo> {
    // `accept` is cancel-safe, so the timeout loses no connection.
    match tokio::time::timeout(SWEEP_INTERVAL, listener.accept()).await {
        Ok(Ok(io)) => return Some(io),
        Ok(Err(e)) => {
            tracing::warn!("failed to accept a connection: {e}");
            tokio::time::sleep(ACCEPT_RETRY).await;
        }
        Err(_) => {}
    }
    slots.sweep();
    None
}

/// Runs a server that shuts down gracefully on `stop`, and drops it once the grace period expires.
pub async fn until_cut(stop: CancellationToken, server: impl Future<Output = Result<(), String>>) {
    let cut = async {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        served = server => if let Err(e) = served {
            tracing::error!("server failed: {e}");
        },
        () = cut => {}
    }
}
