//! Wraps a response body to track delivery. The connection counts as active until the body ends,
//! and a client that stops reading may be disconnected (see [`SendBudget`]).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use quorate_service::budgets::send_budget::{LEAST_BYTES, Permit, SendBudget, Taker};
use quorate_terms::limits::FRAME_BYTES_MAX;
use tonic::Status;
use tonic::body::Body;

use super::slots::Call;

/// A unary response's reservation in the send budget (the memory for unread responses). The
/// reservation is stored in the response's extensions.
#[derive(Clone)]
pub struct Whole {
    _permit: Arc<Permit>,
}

impl Whole {
    /// Holds the permit until the client has read the response.
    pub fn new(permit: Permit) -> Self {
        Self {
            _permit: Arc::new(permit),
        }
    }
}

/// A response body that tracks how much of it the client has read.
pub(crate) struct TrackedBody {
    body: Body,
    _call: Option<Call>,
    taker: Option<Taker>,
    /// Whether the last poll yielded a frame.
    yielded_frame: bool,
    /// The response's share of the send budget, held until the client has read the response.
    permit: Option<Whole>,
    /// The part of a large frame that the transport has not been given yet.
    rest: Bytes,
    /// Completes when the transport has written and dropped every piece of the current large frame.
    written: Option<oneshot::Receiver<()>>,
}

/// A large frame, which signals when it is dropped.
struct TrackedFrame {
    data: Bytes,
    _dropped: oneshot::Sender<()>,
}

impl AsRef<[u8]> for TrackedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl TrackedBody {
    /// Wraps the body of the response to `call`.
    pub(crate) fn wrap(
        mut answer: Response<Body>,
        call: Option<Call>,
        send_budget: &SendBudget,
    ) -> Response<Body> {
        let permit = answer.extensions_mut().remove();
        let taker = call.as_ref().map(|call| {
            let slot = Arc::clone(call.slot());
            send_budget.taker(move || slot.request_close())
        });
        let (rest, written) = Default::default();
        answer.map(|body| {
            Body::new(Self {
                body,
                _call: call,
                taker,
                yielded_frame: false,
                permit,
                rest,
                written,
            })
        })
    }

    /// Yields the next frame. A large frame is yielded in pieces, so that the node sees the
    /// client's progress. The inner body is not polled again until a large frame is fully written,
    /// because that poll releases the frame's budget. hyper alone would poll as soon as it has
    /// queued the frame.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rest.is_empty() {
            if let Some(written) = &mut self.written {
                let _ = ready!(written.poll_unpin(cx));
                self.written = None;
            }
            if self.yielded_frame {
                self.permit = None;
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx))
                .map(|frame| frame.map(Frame::into_data))
            {
                Some(Ok(Ok(data))) if data.len() > LEAST_BYTES => {
                    let (_dropped, written) = oneshot::channel();
                    self.rest = Bytes::from_owner(TrackedFrame { data, _dropped });
                    self.written = Some(written);
                }
                other => {
                    return Poll::Ready(
                        other.map(|it| it.map(|it| it.map_or_else(|it| it, Frame::data))),
                    );
                }
            }
        }
        let piece = match self.rest.len() > FRAME_BYTES_MAX as usize {
            true => self.rest.split_to(FRAME_BYTES_MAX as usize),
            false => std::mem::take(&mut self.rest),
        };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }
}

impl http_body::Body for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = self.poll_next(cx);
        if frame.is_pending() && self.written.is_some() {
            return frame;
        }
        self.yielded_frame = matches!(frame, Poll::Ready(Some(_)));
        match &self.taker {
            Some(taker) if self.yielded_frame => taker.handed(),
            Some(taker) => taker.took(),
            None => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.written.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.rest.is_empty() {
            self.body.size_hint()
        } else {
            SizeHint::default()
        }
    }
}
