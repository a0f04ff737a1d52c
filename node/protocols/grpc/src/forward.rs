//! Decides which gRPC calls a follower forwards, and reports a lost leader as a gRPC status.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use quorate_net::forward::{Forwarded, Forwarder, Relayed};
use quorate_proto::{REDIRECT_HEADER, SHARD_HEADER, UNREACHABLE_HEADER};
use quorate_service::FIRST;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::credentials::shard_in;
use super::status::Failure;

/// The methods of `Cluster` that every node serves itself.
const NODE_METHODS: [&str; 7] = [
    "Members", "Status", "Version", "Diagnose", "Drain", "Locate", "Shards",
];
/// The methods of `Cluster` that a node serves itself if it has a replica of the shard.
const REPLICA_METHODS: [&str; 3] = ["Compact", "Scrub", "Recover"];

fn is_one_of(methods: &[&str], path: &str) -> bool {
    path.strip_prefix("/quorate.v1.Cluster/")
        .is_some_and(|method| methods.contains(&method))
}

/// Adds forwarding to a service.
#[derive(Clone)]
pub struct ForwardLayer(pub Forwarder);

impl<S> tower::Layer<S> for ForwardLayer {
    type Service = Forwarding<S>;

    fn layer(&self, local: S) -> Forwarding<S> {
        Forwarding {
            local,
            forwarder: self.0.clone(),
        }
    }
}

/// Forwards calls that need the leader, and passes the others to the local services.
#[derive(Clone)]
pub struct Forwarding<S> {
    local: S,
    forwarder: Forwarder,
}

impl<S> tower::Service<Request<Body>> for Forwarding<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.local.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let shard = request
            .headers()
            .get(SHARD_HEADER)
            .map_or(FIRST, |value| shard_in(value.as_bytes()));
        let path = request.uri().path();
        let needs_replica = is_one_of(&REPLICA_METHODS, path);
        // Health checks and reflection are also served locally.
        if !self.forwarder.is_needed(shard)
            || !path.starts_with("/quorate.v1.")
            || is_one_of(&NODE_METHODS, path)
            || path == "/quorate.v1.Users/WhoAmI" && self.forwarder.has_data_shards()
            || needs_replica && self.forwarder.has_replica(shard)
        {
            return Either::Left(self.local.call(request));
        }
        let header = |name| {
            request
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let only_to = match (header(REDIRECT_HEADER), header(UNREACHABLE_HEADER)) {
            _ if needs_replica => None,
            (Some("true"), None) => return Either::Left(self.local.call(request)),
            (Some("true"), unreachable) => unreachable.map(str::to_owned),
            _ => None,
        };
        let Self { local, forwarder } = self.clone();
        Either::Right(Box::pin(async move {
            match forwarder.forward(request, shard, only_to).await {
                Forwarded::Answered(response) => {
                    Ok(response.map(|body| Body::new(WithStatus(Some(body)))))
                }
                Forwarded::Kept(request) => local.oneshot(request).await,
                Forwarded::Lost(lost) => Ok(Status::from(Failure::from(lost)).into_http()),
            }
        }))
    }
}

/// A relayed response body that ends with a gRPC status in its trailers if the leader is lost.
/// Returning a body error would reset the stream without giving a reason.
struct WithStatus(Option<Relayed>);

impl http_body::Body for WithStatus {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        Poll::Ready(frame.map(|frame| {
            frame.or_else(|lost| {
                self.0 = None;
                let mut trailers = HeaderMap::new();
                Status::from(Failure::from(lost)).add_header(&mut trailers)?;
                Ok(Frame::trailers(trailers))
            })
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Relayed::is_end_stream)
    }
}
