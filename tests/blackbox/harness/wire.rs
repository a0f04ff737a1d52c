//! Sends gRPC requests as raw bytes, for input that the generated client cannot produce.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{iter, pending};
use http_body::Frame;
use http_body_util::StreamBody;
use tonic::Status;
use tonic::body::Body;

/// Builds a gRPC request with this body. Unless `is_all` is set, the body then stalls forever
/// instead of ending.
pub fn request(path: &str, body: Vec<Bytes>, is_all: bool) -> http::Request<Body> {
    let pieces = iter(body).map(|piece| Ok::<_, Status>(Frame::data(piece)));
    let body = if is_all {
        Body::new(StreamBody::new(pieces))
    } else {
        Body::new(StreamBody::new(pieces.chain(pending())))
    };
    let request = http::Request::post(format!("http://quorate{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    request.body(body).expect("a request")
}
