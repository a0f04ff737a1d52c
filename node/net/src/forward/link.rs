//! The HTTP/2 connection over which one client connection's requests reach the leader.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Uri};
use http_body::Frame;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_raft::transport::BoxedIo;
use quorate_service::error::describe::{Describe, Description};
use quorate_service::error::reason::Reason;
use quorate_service::leader::MemberId;
use quorate_terms::limits::FRAME_BYTES_MAX;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use super::Forwarded;
use crate::listen::Guarded;
use crate::listen::slots::{Call, Slot};

/// The most response bytes buffered here while the client does not read: per call, and per
/// connection.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// The keep-alive interval and timeout together bound the wait for a silent leader. An idle link
/// sends no pings.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping node still relays the answers to requests in flight.
const RELAY_AFTER_STOP: Duration = Duration::from_secs(1);

/// The links over which one client connection's requests are forwarded: one per shard, to that
/// shard's leader. The links close with the client connection.
#[derive(Default)]
pub struct Upstream(parking_lot::Mutex<BTreeMap<u32, Arc<Mutex<Option<Link>>>>>);

#[derive(Clone)]
pub(super) struct Link {
    leader: MemberId,
    sender: SendRequest<Body>,
    slot: Arc<Slot>,
}

/// A forwarded request lost its connection to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the outcome is unknown: this node forwarded the request and lost the connection to the leader"
)]
pub struct Lost;

impl Describe for Lost {
    fn describe(&self) -> Description {
        Description::new(Reason::Unknown, self.to_string())
    }
}

impl Upstream {
    /// Returns the open link to `leader`, or opens a new one with `connect`.
    pub(super) async fn link_to(
        &self,
        shard: u32,
        leader: MemberId,
        connect: impl Future<Output = io::Result<Link>>,
    ) -> io::Result<Link> {
        let of_shard = self.0.lock().entry(shard).or_default().clone();
        let mut current = of_shard.lock().await;
        *current = current
            .take()
            .filter(|link| link.leader == leader && !link.sender.is_closed());
        match &*current {
            Some(link) => Ok(link.clone()),
            None => Ok(current.insert(Box::pin(connect).await?).clone()),
        }
    }
}

impl Link {
    pub(super) async fn establish(
        io: BoxedIo,
        slot: Arc<Slot>,
        leader: MemberId,
    ) -> io::Result<Self> {
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .handshake(TokioIo::new(Guarded::new(io, Arc::clone(&slot), 0)))
            .await
            .map_err(io::Error::other)?;
        // The connection's task ends once the sender and all calls are dropped. Its errors surface
        // in the calls.
        tokio::spawn(connection);
        Ok(Self {
            leader,
            sender,
            slot,
        })
    }

    /// Sends a request. Once `stopping` is cancelled, the rest of the request body is withheld, and
    /// the response ends shortly after.
    pub(super) async fn send(
        mut self,
        mut request: Request<Body>,
        stopping: CancellationToken,
    ) -> Forwarded {
        let call = self.slot.begin_call();
        // HTTP/2 requires a scheme and an authority, which the client's request may lack.
        let path = request
            .uri()
            .path_and_query()
            .map_or("/", |path| path.as_str());
        match Uri::builder()
            .scheme("http")
            .authority("leader")
            .path_and_query(path)
            .build()
        {
            Ok(uri) => *request.uri_mut() = uri,
            Err(_) => return Forwarded::Kept(request),
        }
        let request = request.map(|body| Body::new(UntilStopping(body, stopping.clone())));
        let stopping = async move {
            stopping.cancelled().await;
            tokio::time::sleep(RELAY_AFTER_STOP).await;
        };
        match self.sender.try_send_request(request).await {
            Ok(response) => Forwarded::Answered(response.map(|body| Relayed {
                body,
                stopping: Box::pin(stopping),
                _call: call,
            })),
            Err(mut error) => error
                .take_message()
                .map_or(Forwarded::Lost(Lost), Forwarded::Kept),
        }
    }
}

/// A request body that stalls when the node stops. If the body ended instead, the leader would take
/// a truncated request for a complete one.
struct UntilStopping(Body, CancellationToken);

impl http_body::Body for UntilStopping {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.1.is_cancelled() {
            Poll::Pending
        } else {
            Pin::new(&mut self.0).poll_frame(cx)
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.0.size_hint()
    }
}

/// The body of the leader's response.
pub struct Relayed {
    body: Incoming,
    stopping: BoxFuture<'static, ()>,
    _call: Call,
}

impl http_body::Body for Relayed {
    type Data = Bytes;
    type Error = Lost;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Lost>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(frame.map(|frame| frame.map_err(|_| Lost))),
            Poll::Pending => self.stopping.as_mut().poll(cx).map(|()| Some(Err(Lost))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
