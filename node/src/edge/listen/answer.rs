//! Wraps a response body to track delivery. The connection counts as active until the body ends, and a client
//! that stops reading may be disconnected (see [`SendBudget`]).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

use super::slots::Call;
use crate::service::send_budget::{Permit, SendBudget, Taker};

/// The room of an answer that is one message, among the extensions of its response.
#[derive(Clone)]
pub struct Whole {
    _permit: Arc<Permit>,
}

impl Whole {
    /// Until the client has taken the answer.
    pub fn new(permit: Permit) -> Self {
        Self { _permit: Arc::new(permit) }
    }
}

/// See the module.
pub(in crate::edge) struct Taken {
    body: Body,
    _call: Option<Call>,
    taker: Option<Taker>,
    /// Whether the client was handed something.
    handed: bool,
    /// Until the client has taken it.
    permit: Option<Whole>,
}

impl Taken {
    /// Around the body of an answer to `call`.
    pub(in crate::edge) fn around(
        mut answer: Response<Body>,
        call: Option<Call>,
        send_budget: &SendBudget,
    ) -> Response<Body> {
        let permit = answer.extensions_mut().remove();
        let taker = call.as_ref().map(|call| {
            let slot = Arc::clone(call.slot());
            send_budget.taker(move || slot.end())
        });
        answer.map(|body| Body::new(Self { body, _call: call, taker, handed: false, permit }))
    }
}

impl http_body::Body for Taken {
    type Data = Bytes;
    type Error = Status;

    /// The transport asks for more when the client has taken nearly all that it was handed.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.handed {
            self.permit = None;
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.handed = matches!(frame, Poll::Ready(Some(_)));
        match &self.taker {
            Some(taker) if self.handed => taker.handed(),
            Some(taker) => taker.took(),
            None => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
