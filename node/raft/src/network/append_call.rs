//! Opens a replication stream, with the requests framed by [`append_codec`].

use std::convert::Infallible;

use futures::{Stream, StreamExt as _};
use http::header::{CONTENT_TYPE, TE};
use http_body_util::StreamBody;
use hyper::body::Frame;
use quorate_proto::codec::Counting;
use quorate_proto::peer::v1 as wire;
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tower::ServiceExt as _;

use crate::append_codec;

pub(super) async fn append(
    channel: Channel,
    requests: impl Stream<Item = wire::AppendRequest> + Send + Unpin + 'static,
) -> Result<Streaming<wire::AppendResponse>, Status> {
    let frames = append_codec::encode(requests).map(|data| Ok::<_, Infallible>(Frame::data(data)));
    let request = http::Request::post(append_codec::PATH)
        .version(http::Version::HTTP_2)
        .header(TE, "trailers")
        .header(CONTENT_TYPE, GRPC_CONTENT_TYPE)
        .body(Body::new(StreamBody::new(frames)))
        .map_err(|e| Status::internal(e.to_string()))?;
    let (head, body) = channel
        .oneshot(request)
        .await
        .map_err(|e| Status::from_error(e.into()))?
        .into_parts();
    if let Some(refusal) = Status::from_header_map(&head.headers).filter(|it| it.code() != Code::Ok)
    {
        return Err(refusal);
    }
    let decoder = Counting::<wire::AppendRequest, wire::AppendResponse>::default().decoder();
    Ok(Streaming::new_response(
        decoder,
        body,
        head.status,
        None,
        None,
    ))
}
