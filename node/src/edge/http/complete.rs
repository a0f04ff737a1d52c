//! Fails an HTTP/2 request body that ends without END_STREAM. hyper 1.12 takes a reset with the code
//! NO_ERROR for a normal end, so half of a cancelled upload would be stored.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::BoxError;
use bytes::Bytes;
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

pub(super) struct Complete {
    body: Incoming,
    is_http2: bool,
}

impl Complete {
    pub(super) fn require(request: Request<Incoming>) -> Request<Self> {
        let is_http2 = request.version() == Version::HTTP_2;
        request.map(|body| Self { body, is_http2 })
    }
}

impl Body for Complete {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            None if self.is_http2 && !self.body.is_end_stream() => {
                Some(Err("the request was cancelled".into()))
            }
            frame => frame.map(|frame| Ok(frame?)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
