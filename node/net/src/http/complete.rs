//! Handles request bodies that are cut short or left unread.
//!
//! An HTTP/2 body that ends without END_STREAM is turned into an error here. hyper 1.12 treats a
//! stream reset with the code NO_ERROR as a normal end, so half of a cancelled upload would
//! otherwise be stored.
//!
//! The rest of a refused HTTP/1 body is read and discarded. Clients that send everything before
//! they read would otherwise see a broken connection instead of the refusal.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use bytes::Bytes;
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct CheckedBody {
    /// The wrapped body; `None` once it has ended.
    body: Option<Incoming>,
    is_http2: bool,
    /// Whether the client is waiting for `100 Continue`, and so sends nothing until the body is
    /// first read.
    awaits_continue: bool,
}

impl CheckedBody {
    pub(super) fn wrap(request: Request<Incoming>) -> Request<Self> {
        let is_http2 = request.version() == Version::HTTP_2;
        let awaits_continue = request.headers().contains_key(http::header::EXPECT);
        request.map(|body| Self {
            body: Some(body),
            is_http2,
            awaits_continue,
        })
    }
}

impl Body for CheckedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.awaits_continue = false;
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        Poll::Ready(match ready!(Pin::new(body).poll_frame(cx)) {
            Some(frame) => Some(frame.map_err(BoxError::from)),
            None => {
                let is_cut = self.body.take().is_some_and(|body| !body.is_end_stream());
                (is_cut && self.is_http2).then(|| Err("the request was cancelled".into()))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for CheckedBody {
    fn drop(&mut self) {
        if !self.is_http2
            && !self.awaits_continue
            && let Some(mut body) = self.body.take_if(|body| !body.is_end_stream())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(tokio::time::timeout(DRAIN_TIMEOUT, async move {
                while let Some(Ok(_)) =
                    std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
                {
                }
            }));
        }
    }
}
