//! Applies the budgets and deadlines to the gRPC messages of a request body.

use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use http_body::{Body as _, Frame, SizeHint};
use quorate_budget::Permit;
use quorate_budget::upload::{Size, UploadError};
use quorate_service::error::describe::Description;
use quorate_service::error::reason::Reason;
use quorate_simpoint::{Bug, planted};
use tokio::time::{Instant, Sleep, timeout_at};
use tonic::Status;
use tonic::body::Body;

use super::{
    BYTES_PER_SECOND_MIN, CHARGED_BYTES_MIN, HalfRead, MESSAGE_TIMEOUT, SHORT_BYTES_MAX,
    append_in_time,
};
use crate::credentials;
use crate::listen::slots::Slot;

/// A call's first message must begin within this time.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The length of a gRPC message's prefix: its compression flag and length.
const HEADER_BYTES: usize = 5;

/// The unverified credentials of a call.
#[derive(Clone, Default, Hash)]
pub(super) struct Sender {
    pub(super) authorization: Option<http::HeaderValue>,
    /// The user that the client's certificate names.
    pub(super) certified_user: Option<Arc<str>>,
}

impl Sender {
    /// The name of the budget owner to charge for this sender's upload. It never equals a
    /// namespace's name. Fails if the message is large and the credentials are rejected.
    async fn upload_owner(&self, budgets: &HalfRead, length: usize) -> Result<String, Description> {
        if length <= SHORT_BYTES_MAX {
            return Ok("(any user)".into());
        }
        let header = self.authorization.as_ref().map(|it| it.as_bytes());
        let credentials = credentials::of_call(header, self.certified_user.as_deref());
        Ok(format!("user {}", (budgets.0.identify)(credentials).await?))
    }
}

/// A request body whose incomplete messages are subject to the budget and deadlines.
pub(super) struct BudgetedBody {
    body: Body,
    budgets: HalfRead,
    slot: Option<Arc<Slot>>,
    sender: Sender,
    message: MessageCursor,
    /// The memory reserved for the message that is being received.
    reservation: Option<Permit>,
    /// Receives the current message as an upload, if no memory could be reserved for it. The future
    /// owns `body` until it completes.
    collecting: Option<BoxFuture<'static, Result<Collected, Status>>>,
    /// Data that arrived after the end of an uploaded message, and has not been scanned yet.
    unscanned: Bytes,
    deadline: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

/// A message that was received as an upload.
struct Collected {
    message: Bytes,
    /// The data that arrived after the end of `message`.
    rest: Bytes,
    body: Body,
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
    fn advance(&mut self, data: &[u8]) -> Option<usize> {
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
    pub(super) fn new(
        body: Body,
        budgets: HalfRead,
        slot: Option<Arc<Slot>>,
        sender: Sender,
    ) -> Self {
        Self {
            body,
            budgets,
            slot,
            sender,
            message: MessageCursor::default(),
            reservation: None,
            collecting: None,
            unscanned: Bytes::new(),
            deadline: Instant::now() + FIRST_MESSAGE_TIMEOUT,
            timer: None,
        }
    }

    /// Reserves memory for the message that `data` leaves incomplete, and returns the data to pass
    /// on. If no memory is free, that message is held back and collected as an upload.
    fn reserve_or_withhold(&mut self, mut data: Bytes) -> Option<Bytes> {
        let before = self.message.number;
        let begins = self.message.advance(&data);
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
        if length > self.budgets.0.message_bytes_max {
            return Some(data);
        }
        let budget = self.budgets.0.reserved.of(length);
        let mut hasher = DefaultHasher::new();
        let counted = length.max(CHARGED_BYTES_MIN);
        self.sender.hash(&mut hasher);
        let owner = format!("{} {:x}", counted.ilog(8), hasher.finish());
        let share = budget.share(if planted(Bug::RequestBudgetShared) {
            ""
        } else {
            &owner
        });
        self.reservation = share.try_acquire(counted);
        if self.reservation.is_none() {
            self.collecting = Some(Box::pin(self.collect_as_upload(data.split_off(begins))));
        }
        // Pass on the complete messages that precede the message being collected.
        (!data.is_empty()).then_some(data)
    }

    /// Receives the rest of the current message, which began with `first`.
    fn collect_as_upload(
        &mut self,
        first: Bytes,
    ) -> impl Future<Output = Result<Collected, Status>> + use<> {
        let mut body = std::mem::take(&mut self.body);
        let budgets = self.budgets.clone();
        let turn = self.slot.as_ref().map(Slot::try_begin_upload);
        let length = self.message.length;
        let mut deadline = self.deadline;
        let sender = self.sender.clone();
        let mut missing = std::mem::take(&mut self.message.missing);
        self.message.header_bytes = 0;
        async move {
            let refuse = |why: UploadError| {
                (budgets.0.to_status)(Description::new(Reason::Overloaded, why.to_string()))
            };
            if matches!(turn, Some(None)) {
                return Err((budgets.0.to_status)(too_many_uploads()));
            }
            if planted(Bug::RequestBudgetShared) {
                let shared = budgets.0.reserved.of(length).share("");
                drop(shared.acquire(length).await);
            }
            let owner = timeout_at(deadline, sender.upload_owner(&budgets, length)).await;
            let owner = owner
                .map_err(|_| refuse(UploadError::Full))?
                .map_err(budgets.0.to_status)?;
            let mut upload = budgets.begin_upload(&owner, Size::Exactly(first.len() + missing));
            if length > SHORT_BYTES_MAX {
                upload.prefer_spool();
            }
            append_in_time(&mut upload, &first).await.map_err(refuse)?;
            drop(first);
            let mut rest = Bytes::new();
            while missing > 0 {
                let next = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
                let Ok(Ok(frame)) = upload.unless_overdue(timeout_at(deadline, next)).await else {
                    return Err((budgets.0.to_status)(timeout_error(
                        length - missing,
                        length,
                    )));
                };
                let data = frame.transpose()?.and_then(|it| it.into_data().ok());
                let mut data = data.ok_or_else(|| refuse(UploadError::Closed))?;
                let part = data.split_to(missing.min(data.len()));
                missing -= part.len();
                let began = Instant::now();
                append_in_time(&mut upload, &part).await.map_err(refuse)?;
                deadline += began.elapsed();
                // An empty slice would still pin the connection's buffer.
                rest = if data.is_empty() { Bytes::new() } else { data };
            }
            // Hold the memory permit only until the complete message is handed to the server.
            let (message, _permit) = budgets
                .finish_upload(&owner, upload)
                .await
                .map_err(refuse)?;
            drop(turn);
            Ok(Collected {
                message,
                rest,
                body,
            })
        }
    }

    fn has_withheld_data(&self) -> bool {
        self.collecting.is_some() || !self.unscanned.is_empty()
    }

    /// Polls the deadline while no data is available. Yields the failure once the deadline has
    /// passed.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<Description> {
        if self.message.number > 0 && self.message.is_complete() {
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
        let length = self.message.length;
        if self.message.has_length() {
            return Poll::Ready(timeout_error(length - self.message.missing, length));
        }
        let seconds = FIRST_MESSAGE_TIMEOUT.as_secs();
        let message = format!("no request received within {seconds} s of opening the call");
        let failure = Description::new(Reason::Overloaded, message);
        Poll::Ready(failure.action("send the first request as soon as the call is open"))
    }
}

fn too_many_uploads() -> Description {
    let message = "this connection has too many partially received requests";
    Description::new(Reason::Overloaded, message).action("send fewer large requests at once")
}

fn timeout_error(received: usize, length: usize) -> Description {
    let message = format!("timed out reading the request: received {received} of {length} bytes");
    Description::new(Reason::Overloaded, message)
        .action("send smaller messages, or use a faster connection")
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
            if let Some(collecting) = &mut this.collecting {
                let collected = std::task::ready!(collecting.as_mut().poll(cx));
                this.collecting = None;
                let collected = collected?;
                (this.body, this.unscanned) = (collected.body, collected.rest);
                return Poll::Ready(Some(Ok(Frame::data(collected.message))));
            }
            let next = match std::mem::take(&mut this.unscanned) {
                data if data.is_empty() => Pin::new(&mut this.body).poll_frame(cx),
                data => Poll::Ready(Some(Ok(Frame::data(data)))),
            };
            match next {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => {
                        if let Some(data) = this.reserve_or_withhold(data) {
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
        !self.has_withheld_data() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.has_withheld_data() {
            true => SizeHint::default(),
            false => self.body.size_hint(),
        }
    }
}

#[cfg(test)]
#[path = "body_test.rs"]
mod tests;
