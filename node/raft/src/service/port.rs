//! The HTTP/2 server of the peer port. Unlike tonic's, it runs connections and replication streams
//! as [chained tasks](quorate_chain), and passes HTTP/2 frames to those streams without copying
//! them.

use std::convert::Infallible;
use std::pin::pin;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_proto::codec::Counting;
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::peer_server::PeerServer;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::service::Routes;
use tower::ServiceExt as _;

use super::PeerApi;
use crate::append_codec;
use crate::peers::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES_MAX, PEER_MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES,
};
use crate::runtime::Executor;
use crate::transport::BoxedIo;

/// The limit on concurrent calls per peer connection. A peer needs only one stream and a few unary
/// calls.
const STREAMS_PER_CONNECTION_MAX: u32 = 64;

/// The services of the peer port.
#[derive(Clone)]
pub struct Port {
    api: PeerApi,
    routes: Routes,
}

impl Port {
    /// Combines the peer API with the services in `others`.
    pub fn new(api: PeerApi, others: Routes) -> Self {
        let service = PeerServer::new(api.clone())
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
        Self {
            api,
            routes: others.add_service(service).prepare(),
        }
    }

    /// Serves until `stop` is cancelled and the open calls have ended.
    pub fn serve(
        self,
        mut incoming: BoxStream<'static, BoxedIo>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let connections = TaskTracker::new();
            while let Some(Some(io)) = stop.run_until_cancelled(incoming.next()).await {
                let served = self.clone().serve_connection(io, stop.clone());
                quorate_chain::spawn(connections.track_future(served));
            }
            drop(incoming);
            connections.close();
            connections.wait().await;
        })
    }

    /// Serves one connection. Errors are ignored, because the peer notices a failed connection and
    /// opens another.
    async fn serve_connection(self, io: BoxedIo, stop: CancellationToken) {
        let connection = http2::Builder::new(Executor)
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .serve_connection(
                TokioIo::new(io),
                service_fn(move |request| self.clone().call(request)),
            );
        let mut connection = pin!(connection);
        if stop.run_until_cancelled(&mut connection).await.is_none() {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }

    async fn call(self, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        if request.uri().path() == append_codec::PATH {
            return Ok(self
                .append(request.into_body())
                .await
                .unwrap_or_else(Status::into_http));
        }
        // Run other calls in an ordinary task instead of a chained one, because they may take long.
        let handler = AbortOnDropHandle::new(tokio::spawn(self.routes.oneshot(request)));
        handler
            .await
            .unwrap_or_else(|e| Ok(Status::internal(e.to_string()).into_http()))
    }

    async fn append(self, body: Incoming) -> Result<Response<Body>, Status> {
        let frames = body
            .into_data_stream()
            .map_err(|e| Status::cancelled(e.to_string()));
        let answers = self.api.replicate(append_codec::decode(frames)).await?;
        let encoder = Counting::<wire::AppendResponse, wire::AppendRequest>::default().encoder();
        let body = EncodeBody::new_server(encoder, answers, None, Default::default(), None);
        let mut response = Response::new(Body::new(body));
        response
            .headers_mut()
            .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        Ok(response)
    }
}
