//! Encodes response streams whose messages may be large. tonic's encoder keeps its buffer for the
//! life of a stream. With that encoder, every idle consumer would hold as much memory as its
//! largest message.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use http::HeaderMap;
use http_body::Frame;
use parking_lot::Mutex;
use prost::Message;
use tonic::body::Body;
use tonic::{Response, Status};

/// Ready messages are batched into one frame until it reaches this size.
const FRAME_TARGET_BYTES: usize = 32 * 1024;
/// The size of a gRPC message's prefix: its compression flag and length.
const PREFIX_BYTES: usize = 5;

/// Holds the real body in the response's extensions, to bypass tonic's encoder.
#[derive(Clone)]
struct Replacement(Arc<Mutex<Option<Body>>>);

struct Encoded<T> {
    /// The messages still to encode; `None` once the stream has ended.
    messages: Option<BoxStream<'static, Result<T, Status>>>,
    /// The status to send after the last data frame.
    status: Option<Status>,
}

/// Builds a response that streams `messages`. The response must pass through [`replace_body`].
pub(super) fn streaming_response<T: Message + 'static>(
    messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Response<BoxStream<'static, Result<T, Status>>> {
    let body = Body::new(Encoded {
        messages: Some(messages.boxed()),
        status: None,
    });
    let mut response = Response::new(futures::stream::empty().boxed());
    response
        .extensions_mut()
        .insert(Replacement(Arc::new(Mutex::new(Some(body)))));
    response
}

pub(super) fn replace_body(mut response: http::Response<Body>) -> http::Response<Body> {
    let replacement = response
        .extensions_mut()
        .remove::<Replacement>()
        .and_then(|it| it.0.lock().take());
    response.map(|body| replacement.unwrap_or(body))
}

impl<T: Message> http_body::Body for Encoded<T> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut data = BytesMut::new();
        while let Some(messages) = self
            .messages
            .as_mut()
            .filter(|_| data.len() < FRAME_TARGET_BYTES)
        {
            match messages.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(message))) => {
                    let length = message.encoded_len();
                    data.reserve(PREFIX_BYTES + length);
                    data.put_u8(0);
                    data.put_u32(length as u32); // at most about one 16 MiB message
                    message.encode_raw(&mut data);
                }
                Poll::Ready(end) => {
                    self.status = Some(end.and_then(Result::err).unwrap_or_else(|| Status::ok("")));
                    self.messages = None;
                }
                Poll::Pending if data.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data.freeze()))));
        }
        Poll::Ready(self.status.take().map(|status| {
            let mut trailers = HeaderMap::new();
            status
                .add_header(&mut trailers)
                .map(|()| Frame::trailers(trailers))
        }))
    }
}
