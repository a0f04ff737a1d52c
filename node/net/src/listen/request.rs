//! Memory limits and timeouts for partially received requests.
//!
//! The server buffers each gRPC message until it is complete. An incomplete message reserves its
//! full length, taken from its header, from a node-wide budget. When the budget is exhausted,
//! reading pauses and the message is rejected after a timeout, or immediately if another message on
//! the same connection is already waiting. A started message must complete by a deadline, and a
//! call's first message also has a deadline to start. This bounds memory use and prevents a stalled
//! sender from blocking others indefinitely. Small messages have a separate budget, so large
//! publishes do not block acks and reads.
//!
//! An HTTP request uses its namespace's share of the budget. The namespace of an incomplete gRPC
//! message is unknown, so gRPC messages get one share for each combination of credentials and size
//! class.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use quorate_budget::{Budget, Permit, UploadPermit};
use quorate_service::budgets::send_budget::SendBudget;
use quorate_service::error::describe::Description;
use quorate_service::error::reason::Reason;
use quorate_simpoint::{Bug, planted};
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;

use super::answer::TrackedBody;
use super::guard::Connection;
use super::slots::{Slot, WaitGuard};

/// A call's first message must begin within this time.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A started message must complete within this time, plus one second for every
/// [`BYTES_PER_SECOND_MIN`] bytes.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest accepted upload rate; see [`MESSAGE_TIMEOUT`].
pub const BYTES_PER_SECOND_MIN: usize = 256 * 1024;
/// A message waits this long for the budget.
pub const BUDGET_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages up to this length use the budget for small messages.
pub const SHORT_BYTES_MAX: usize = 64 * 1024;
/// The budget for partially received small messages, in bytes.
const SHORT_BUDGET_BYTES: usize = 32 * 1024 * 1024;
/// The minimum charge to the budget for one message, in bytes.
const CHARGED_BYTES_MIN: usize = 1024;
/// The length of a gRPC message's prefix: its compression flag and length.
const HEADER_BYTES: usize = 5;

/// A node's budgets for partially received requests. Clones share them.
#[derive(Clone)]
pub struct HalfRead(Arc<Budgets>);

/// A callback that observes each response's headers.
type ResponseObserver = dyn Fn(&Response<Body>) + Send + Sync;

struct Budgets {
    short: Budget,
    long: Budget,
    message_bytes_max: usize,
    send_budget: SendBudget,
    on_response: Arc<ResponseObserver>,
    /// Encodes the error of a request that timed out.
    to_status: fn(Description) -> Status,
}

impl HalfRead {
    /// Creates the budgets. Large partially received messages hold at most `bytes_max` in total. A
    /// message larger than `message_bytes_max` reserves nothing, since its service rejects it.
    /// `send_budget` tracks how clients read responses, and `on_response` observes each response's
    /// headers.
    pub fn new(
        bytes_max: usize,
        message_bytes_max: usize,
        send_budget: SendBudget,
        to_status: fn(Description) -> Status,
        on_response: impl Fn(&Response<Body>) + Send + Sync + 'static,
    ) -> Self {
        // One message must always fit, or it would wait forever.
        let long = Budget::new(bytes_max.max(message_bytes_max));
        let short = Budget::new(SHORT_BUDGET_BYTES);
        let on_response = Arc::new(on_response);
        Self(Arc::new(Budgets {
            short,
            long,
            message_bytes_max,
            send_budget,
            on_response,
            to_status,
        }))
    }

    /// The memory for a request of at most `total` bytes that is read whole. A wait for it should
    /// end after [`BUDGET_TIMEOUT`].
    pub fn upload(&self, owner: &str, total: usize) -> UploadPermit {
        let budget = self.budget_for(total).unwrap_or(&self.0.long);
        budget.share(owner).upload(total.max(CHARGED_BYTES_MIN))
    }

    /// The budget that a message of this length is charged to.
    fn budget_for(&self, bytes: usize) -> Option<&Budget> {
        match bytes {
            0..=SHORT_BYTES_MAX if !planted(Bug::RequestBudgetShared) => Some(&self.0.short),
            bytes if bytes <= self.0.message_bytes_max => Some(&self.0.long),
            _ => None,
        }
    }
}

impl<S> tower::Layer<S> for HalfRead {
    type Service = Bounded<S>;

    fn layer(&self, inner: S) -> Bounded<S> {
        Bounded {
            inner,
            budgets: self.clone(),
        }
    }
}

/// A service that applies the request limits, and marks a connection as busy until its response
/// ends.
#[derive(Clone)]
pub struct Bounded<S> {
    inner: S,
    budgets: HalfRead,
}

impl<S> tower::Service<Request<Body>> for Bounded<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let slot = request
            .extensions()
            .get::<Connection>()
            .map(|connection| Arc::clone(&connection.slot));
        let call = slot.as_ref().map(Slot::begin_call);
        let budgets = self.budgets.clone();
        let credentials = request.headers().get(http::header::AUTHORIZATION).cloned();
        let budgeted_body = |body| {
            Body::new(BudgetedBody {
                credentials,
                ..BudgetedBody::new(body, budgets.clone(), slot)
            })
        };
        let answer = self.inner.call(request.map(budgeted_body));
        Box::pin(async move {
            let answer = answer.await?;
            (budgets.0.on_response)(&answer);
            Ok(TrackedBody::wrap(answer, call, &budgets.0.send_budget))
        })
    }
}

/// A request body whose incomplete messages are subject to the budget and deadlines.
struct BudgetedBody {
    body: Body,
    budgets: HalfRead,
    slot: Option<Arc<Slot>>,
    credentials: Option<http::HeaderValue>,
    message: MessageCursor,
    /// The permit of the message that is being received.
    reservation: Option<Permit>,
    /// Data that is withheld until its message gets a permit.
    waiting: Option<Waiting>,
    deadline: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

/// Data that is withheld until its message gets a permit from the budget.
struct Waiting {
    data: Bytes,
    permit: BoxFuture<'static, Permit>,
    /// The connection's permission to wait. Without a slot, any number of messages may wait.
    _wait: Option<WaitGuard>,
}

/// Tracks how much of the current gRPC message has been received.
#[derive(Default)]
struct MessageCursor {
    /// Counts the messages that have begun, this one included.
    number: u64,
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// The message's length, valid once its header is complete.
    length: usize,
    missing: usize,
}

impl MessageCursor {
    /// Advances over `data`. If `data` completes a message's header but not its body, returns the
    /// offset in `data` at which that message begins, or 0 if it began in earlier data.
    fn scan(&mut self, data: &[u8]) -> Option<usize> {
        let whole = data.len();
        let mut data = data;
        let mut begins = 0;
        let mut is_new = false;
        while !data.is_empty() {
            if self.header_bytes == 0 {
                begins = whole - data.len();
                self.number += 1;
            }
            if self.header_bytes < HEADER_BYTES {
                let take = (HEADER_BYTES - self.header_bytes).min(data.len());
                data.copy_to_slice(&mut self.header[self.header_bytes..self.header_bytes + take]);
                self.header_bytes += take;
                if self.header_bytes == HEADER_BYTES {
                    let [_, length @ ..] = self.header;
                    self.length = u32::from_be_bytes(length) as usize;
                    self.missing = self.length;
                    is_new = true;
                }
            }
            let take = self.missing.min(data.len());
            data.advance(take);
            self.missing -= take;
            if self.header_bytes == HEADER_BYTES && self.missing == 0 {
                self.header_bytes = 0;
                is_new = false;
            }
        }
        is_new.then_some(begins)
    }

    fn is_complete(&self) -> bool {
        self.header_bytes == 0
    }

    fn has_length(&self) -> bool {
        self.header_bytes == HEADER_BYTES
    }
}

impl BudgetedBody {
    fn new(body: Body, budgets: HalfRead, slot: Option<Arc<Slot>>) -> Self {
        Self {
            body,
            budgets,
            slot,
            credentials: None,
            message: MessageCursor::default(),
            reservation: None,
            waiting: None,
            deadline: Instant::now() + FIRST_MESSAGE_TIMEOUT,
            timer: None,
        }
    }

    /// Charges received data to the budget. Returns the data, except for any part that must wait
    /// for a permit.
    fn receive(&mut self, mut data: Bytes) -> Option<Bytes> {
        let before = self.message.number;
        let begins = self.message.scan(&data);
        let is_another = self.message.number != before;
        if is_another || self.message.is_complete() {
            self.reservation = None;
        }
        if is_another && !self.message.is_complete() {
            self.deadline = Instant::now() + MESSAGE_TIMEOUT;
        }
        let begins = begins.or_else(|| planted(Bug::RequestBudgetShared).then_some(0));
        let Some(begins) = begins else {
            return Some(data);
        };
        let length = self.message.length;
        self.deadline += Duration::from_secs((length / BYTES_PER_SECOND_MIN) as u64);
        let Some(budget) = self.budgets.budget_for(length) else {
            return Some(data);
        };
        let mut sender = DefaultHasher::new();
        let counted = length.max(CHARGED_BYTES_MIN);
        self.credentials.hash(&mut sender);
        let owner = format!("{} {:x}", counted.ilog(8), sender.finish());
        let share = budget.share(if planted(Bug::RequestBudgetShared) {
            String::new()
        } else {
            owner
        });
        match share.try_acquire(counted) {
            Some(reservation) => {
                self.reservation = Some(reservation);
                Some(data)
            }
            None => {
                let wait = self.slot.as_ref().map(Slot::try_begin_wait);
                let is_refused = matches!(wait, Some(None));
                self.waiting = Some(Waiting {
                    data: data.split_off(begins),
                    permit: Box::pin(async move { share.acquire(counted).await }),
                    _wait: wait.flatten(),
                });
                self.deadline = Instant::now()
                    + if is_refused {
                        Duration::ZERO
                    } else {
                        BUDGET_TIMEOUT
                    };
                (!data.is_empty()).then_some(data) // complete messages never wait
            }
        }
    }

    /// Returns the withheld data once its permit is granted.
    fn poll_waiting(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(Waiting { permit, .. }) = &mut self.waiting else {
            return Poll::Ready(None);
        };
        let Poll::Ready(reservation) = permit.as_mut().poll(cx) else {
            return Poll::Pending;
        };
        self.reservation = Some(reservation);
        let seconds = (self.message.length / BYTES_PER_SECOND_MIN) as u64;
        self.deadline = Instant::now() + MESSAGE_TIMEOUT + Duration::from_secs(seconds);
        Poll::Ready(self.waiting.take().map(|waiting| waiting.data))
    }

    /// Polls the deadline while no data is available. Yields the failure once the deadline has
    /// passed.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<Description> {
        if self.message.number > 0 && self.message.is_complete() && self.waiting.is_none() {
            return Poll::Pending; // there is no deadline between messages
        }
        let deadline = self.deadline;
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        std::task::ready!(timer.as_mut().poll(cx));
        let overloaded = |message: &str| Description::new(Reason::Overloaded, message);
        let length = self.message.length;
        Poll::Ready(match (self.waiting.is_some(), self.message.has_length()) {
            (true, _) => {
                overloaded("this node's memory limit for partially received requests is reached")
            }
            (false, true) => overloaded(&format!(
                "timed out reading the request: received {} of {length} bytes",
                length - self.message.missing
            ))
            .action("send smaller messages, or use a faster connection"),
            (false, false) => overloaded(&format!(
                "no request received within {} s of opening the call",
                FIRST_MESSAGE_TIMEOUT.as_secs()
            ))
            .action("send the first request as soon as the call is open"),
        })
    }
}

impl http_body::Body for BudgetedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        loop {
            match this.poll_waiting(cx) {
                Poll::Ready(Some(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Poll::Ready(None) => {}
                Poll::Pending => {
                    return this
                        .poll_deadline(cx)
                        .map(|failure| Some(Err((this.budgets.0.to_status)(failure))));
                }
            }
            match Pin::new(&mut this.body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => {
                        if let Some(data) = this.receive(data) {
                            return Poll::Ready(Some(Ok(Frame::data(data))));
                        }
                    }
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                Poll::Ready(end) => return Poll::Ready(end),
                Poll::Pending => {
                    return this
                        .poll_deadline(cx)
                        .map(|failure| Some(Err((this.budgets.0.to_status)(failure))));
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.waiting {
            Some(_) => SizeHint::default(),
            None => self.body.size_hint(),
        }
    }
}

#[cfg(test)]
#[path = "request_test.rs"]
mod tests;
