//! Background task of a producer session: sends batches, processes receipts and reconnects.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Fuse, FusedFuture as _, FutureExt as _};
use quorate_proto::v1;
use quorate_proto::v1::publish_response::Response;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, Sleep};
use tonic::{Status, Streaming};

use super::close::{self, Answer, Closing};
use super::compressor::Compressor;
use super::ledger::{Item, Ledger};
use super::shared::SessionWindow;
use super::stream::{Opener, Stream};
use crate::backoff::Backoff;
use crate::error::{Error, Reason};
use crate::inbox::close_and_take;
use crate::partitioned::lacks_definition;
use crate::silence::{SILENCE, Silence};
use crate::status::{Verdict, classify, classify_refusal, in_transit_error, refusal};

/// How often to check deadlines and leader silence.
const TICK: Duration = Duration::from_millis(100);
/// Maximum commands read from the inbox at once.
const COMMAND_BATCH_MAX: usize = 1024;

/// A request from the `Producer` handle to its session's background task.
pub(super) enum Command {
    Send(Item),
    /// A caller waits for all queued messages, so they must not linger.
    Flush,
    Close {
        reply: oneshot::Sender<Result<(), Error>>,
        deadline: Instant,
    },
}

/// Why the actor stopped using a stream.
enum End {
    /// Open another stream to the leader, after a backoff if `pause` is set.
    Reopen {
        pause: bool,
    },
    /// Open another stream, after asking partition 0 whether the queue exists.
    NoQueue,
    Fatal(Error),
    Closed,
}

/// The background task of one producer session.
pub(super) struct Actor {
    opener: Opener,
    queue: String,
    ledger: Ledger,
    inbox: mpsc::UnboundedReceiver<Command>,
    taken: Vec<Command>,
    shared: Arc<SessionWindow>,
    timeout: Duration,
    closing: Option<Closing>,
    /// Whether the first rejected message stops the producer.
    ends_with_refusal: bool,
    /// Why the server last rejected a batch that will be resent. Reported if the producer times
    /// out.
    last_rejection: Option<String>,
    /// The last `IN_TRANSIT` error: the messages are committed, but are still being relayed to
    /// their target partition.
    transit: Option<Error>,
    /// Whether the queue is known to be deleted, rather than not yet created in this partition.
    is_gone: bool,
    backoff: Backoff,
}

impl Actor {
    pub(super) fn new(
        opener: Opener,
        queue: String,
        ledger: Ledger,
        inbox: mpsc::UnboundedReceiver<Command>,
        shared: Arc<SessionWindow>,
        timeout: Duration,
        ends_with_refusal: bool,
    ) -> Self {
        let taken = Vec::with_capacity(COMMAND_BATCH_MAX);
        Self {
            opener,
            queue,
            ledger,
            inbox,
            taken,
            shared,
            timeout,
            closing: None,
            ends_with_refusal,
            last_rejection: None,
            transit: None,
            is_gone: false,
            backoff: Backoff::new(),
        }
    }

    /// Runs until the session is closed or fails; dropping the handle aborts it.
    // Not `async`, so that the actor is compiled in this crate instead of in every dependent.
    pub(super) fn start(self, stream: Option<Stream>) -> JoinHandle<()> {
        tokio::spawn(self.run(stream))
    }

    async fn run(mut self, stream: Option<Stream>) {
        let mut stream = match stream {
            Some(stream) => stream,
            None => match Box::pin(self.reopen()).await {
                Ok(stream) => stream,
                Err(error) => return self.fail(&error).await,
            },
        };
        self.opener.resume(&stream.opened);
        loop {
            self.shared.connected.send_replace(true);
            let end = self.drive(stream).await;
            self.shared.connected.send_replace(false);
            let lacks_queue = matches!(end, End::NoQueue);
            let pause = match end {
                End::Reopen { pause } => pause,
                End::NoQueue => {
                    self.is_gone = Box::pin(self.opener.is_gone(&self.queue)).await;
                    !self.is_gone
                }
                End::Fatal(error) => return self.fail(&error).await,
                End::Closed => return self.fail(&Error::Closed("producer")).await,
            };
            if pause {
                tokio::time::sleep(self.backoff.wait(self.opener.router.random())).await;
            }
            stream = match self.reopen().await {
                Ok(stream) => stream,
                Err(error) if lacks_queue && error.is_no_leader() => {
                    let error = self.timeout_error().unwrap_or(error);
                    return self.fail(&error).await;
                }
                Err(error) => return self.fail(&error).await,
            };
            if let Some(count) = self
                .ledger
                .confirmed()
                .checked_sub(stream.opened.last_seq)
                .filter(|n| *n > 0)
            {
                return self.fail(&Error::Lost { count }).await;
            }
        }
    }

    /// Sends batches and processes responses until the stream ends.
    async fn drive(&mut self, mut stream: Stream) -> End {
        self.rewind(stream.opened.last_seq);
        let compress = (self.ledger.limits.compress).unwrap_or(!stream.leader.is_local);
        let mut compressor = Compressor::new(compress && stream.opened.accepts_compressed);
        let mut draining = false;
        let mut silence = Silence::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut probe: Fuse<BoxFuture<'static, bool>> = Fuse::terminated();
        let mut used = Instant::now();
        let timer = tokio::time::sleep(Duration::ZERO);
        tokio::pin!(timer);
        loop {
            if draining && self.ledger.unanswered() == 0 {
                return End::Reopen { pause: false };
            }
            if self.closing.is_some() && self.ledger.is_empty() {
                return self.close_session(stream).await;
            }
            let hold = self.ledger.unanswered() > 0 && buggify("client/actor/hold_back");
            let lingers = self.set_timer(timer.as_mut(), used);
            let sends = !draining && !hold && !lingers && self.ledger.has_unsent();
            tokio::select! {
                biased;
                response = stream.responses.message() => {
                    silence.reset();
                    probe = Fuse::terminated();
                    match self.on_response(&stream, response) {
                        Ok(refused) => draining |= refused,
                        Err(end) => return end,
                    }
                }
                count = self.inbox.recv_many(&mut self.taken, COMMAND_BATCH_MAX) => {
                    if count == 0 {
                        return End::Closed;
                    }
                    if self.ledger.unanswered() == 0 {
                        silence.reset(); // silence is timed from the first request
                    }
                    self.queue_commands();
                }
                permit = stream.requests.reserve(), if sends => {
                    let Ok(permit) = permit else {
                        let last = final_response(&mut stream.responses).await;
                        return self.on_stream_end(&stream, &last);
                    };
                    used = Instant::now();
                    if let Some(batch) = self.ledger.next_batch(&self.queue) {
                        permit.send(v1::PublishRequest {
                            request: Some(compressor.encode_batch(batch)),
                        });
                    }
                }
                moved = &mut probe => {
                    if moved {
                        return End::Reopen { pause: false };
                    }
                }
                () = &mut timer, if lingers || self.ledger.is_empty() => {
                    if !lingers {
                        // The session is idle and its keepalive is due. Reopening the stream renews
                        // its TTL.
                        return End::Reopen { pause: false };
                    }
                }
                _ = tick.tick(), if !self.ledger.is_empty() => {
                    if let Some(late) = self.timeout_error() {
                        return End::Fatal(late);
                    }
                    if self.ledger.unanswered() > 0 && probe.is_terminated() && silence.is_check_due() {
                        probe = self.probe_leader(&stream);
                    }
                }
            }
        }
    }

    /// Sets the timer to the end of the linger, or else to the session's next keepalive, half a TTL
    /// after `used`. Returns whether a batch is lingering.
    fn set_timer(&self, mut timer: Pin<&mut Sleep>, used: Instant) -> bool {
        let lingers_until = self
            .ledger
            .lingers_until()
            .filter(|until| *until > Instant::now());
        let wake = lingers_until.unwrap_or_else(|| used + self.opener.ttl() / 2);
        if timer.deadline() != wake {
            timer.as_mut().reset(wake);
        }
        lingers_until.is_some()
    }

    fn rewind(&mut self, last_seq: u64) {
        self.ledger.rewind(last_seq);
        if planted(Bug::ClientResendsUnderNewSeq) {
            self.ledger.renumber_after(last_seq);
        }
    }

    /// Asks the other nodes whether the leader has changed.
    fn probe_leader(&self, stream: &Stream) -> Fuse<BoxFuture<'static, bool>> {
        let router = self.opener.router.clone();
        let leader = stream.leader.clone();
        async move { router.leader_changed(&leader).await }
            .boxed()
            .fuse()
    }

    fn timeout_error(&mut self) -> Option<Error> {
        is_overdue(&self.ledger, self.closing.as_ref()).then(|| {
            let last = self
                .last_rejection
                .take()
                .unwrap_or_else(|| "no receipt from the leader".into());
            Error::OutOfTime {
                waited: self.timeout,
                last,
            }
        })
    }

    /// Processes one response. Returns true if the server rejected a batch. A rejection leaves a
    /// gap in the sequence numbers.
    fn on_response(
        &mut self,
        stream: &Stream,
        response: Result<Option<v1::PublishResponse>, Status>,
    ) -> Result<bool, End> {
        if buggify("client/actor/lose_answer") {
            return Err(End::Reopen { pause: false });
        }
        let mut response = response;
        let message = match &mut response {
            Ok(Some(message)) => message.response.take(),
            _ => return Err(self.on_stream_end(stream, &response)),
        };
        match message {
            Some(Response::Receipt(receipt)) => {
                self.shared.record_relay_partition_count(&receipt);
                let freed = self
                    .ledger
                    .confirm(&receipt)
                    .ok_or_else(|| reconnect_on_mismatch("a receipt"))?;
                self.backoff.reset();
                self.last_rejection = None;
                self.transit = None;
                self.is_gone = false;
                self.shared.free(freed);
                Ok(false)
            }
            Some(Response::Refused(refused)) => self.on_refusal(refused),
            Some(Response::Opened(_)) | None => Err(reconnect_on_mismatch("a response")),
        }
    }

    fn on_refusal(&mut self, refused: v1::PublishRefused) -> Result<bool, End> {
        let first_seq = refused.first_seq;
        let count = u64::from(refused.count);
        let refusal = refusal(refused.refusal);
        if refusal.reason == Reason::InTransit {
            self.transit = Some(Error::Refused(refusal.clone()));
        }
        match classify_refusal(refusal) {
            Verdict::Final(error) => match error.reason() {
                Some(Reason::SequenceGap) => {
                    self.ledger.mark_gap(first_seq);
                    Ok(true)
                }
                Some(
                    Reason::ProducerFenced | Reason::UnknownProducer | Reason::ReceiptForgotten,
                ) => Err(Self::on_session_lost(error)),
                // The batch was stored on an earlier stream, and the server only failed to return
                // its receipt. Its sequence numbers must not be reused.
                _ if self.ledger.is_stored(first_seq) => {
                    self.last_rejection = Some(format!("the leader returned: {error}"));
                    Err(if error.retryable() {
                        End::Reopen { pause: true }
                    } else {
                        End::Fatal(error)
                    })
                }
                Some(Reason::UnknownQueue) if self.opener.added.is_some() && !self.is_gone => {
                    let problem = "its partition lacks the queue; `quorate queue list` shows how to repair that";
                    self.last_rejection = Some(problem.into());
                    Err(End::NoQueue)
                }
                Some(Reason::Invalid) if count > 1 => {
                    self.ledger
                        .split_rejected(first_seq, count)
                        .ok_or_else(|| reconnect_on_mismatch("a rejection"))?;
                    Ok(true)
                }
                _ => {
                    let freed = self.ledger.refuse(first_seq, count, &error);
                    self.shared
                        .free(freed.ok_or_else(|| reconnect_on_mismatch("a rejection"))?);
                    match self.ends_with_refusal {
                        true => Err(End::Fatal(Error::Behind {
                            cause: Box::new(error),
                        })),
                        false => Ok(true),
                    }
                }
            },
            Verdict::Redirect { .. } | Verdict::Retry { .. } => Err(End::Reopen { pause: true }),
        }
    }

    /// Decides how to continue after the stream has ended.
    fn on_stream_end(
        &mut self,
        stream: &Stream,
        response: &Result<Option<v1::PublishResponse>, Status>,
    ) -> End {
        if let Some(transit) = response.as_ref().err().and_then(in_transit_error) {
            self.transit = Some(transit);
            return End::Reopen { pause: true };
        }
        let router = &self.opener.router;
        match response {
            Ok(_) => {
                router.record_stream_end(&stream.leader, None, "closed the stream".into());
                End::Reopen { pause: true }
            }
            Err(status) => match classify(status) {
                Verdict::Final(error) => Self::on_session_lost(error),
                Verdict::Redirect { leader, answer } => {
                    let pause = leader.is_none();
                    router.record_stream_end(&stream.leader, leader, answer);
                    End::Reopen { pause }
                }
                Verdict::Retry { answer, busy, .. } => {
                    router.record_stream_end(&stream.leader, None, answer);
                    End::Reopen { pause: busy }
                }
            },
        }
    }

    /// Ends the session on the server.
    async fn close_session(&mut self, stream: Stream) -> End {
        let Some(closing) = self.closing.as_mut() else {
            return End::Closed;
        };
        let sent_before = std::mem::replace(&mut closing.sent, true);
        let confirmed = self.ledger.confirmed();
        let batch = v1::PublishBatch {
            queue: self.queue.clone(),
            first_seq: confirmed + 1,
            acked_seq: confirmed,
            messages: Vec::new(),
            close: true,
        };
        let until = closing.deadline.min(Instant::now() + close::CLOSE_TIMEOUT);
        let leader = stream.leader.clone();
        let answer = tokio::time::timeout_at(until, close::send_close(stream, batch))
            .await
            .unwrap_or(Answer::None);
        let verdict = match answer {
            Answer::Closed => return self.complete_close(),
            Answer::Refused(verdict) => {
                closing.sent = sent_before;
                verdict
            }
            Answer::Ended(verdict) => verdict,
            Answer::None => return End::Reopen { pause: true },
        };
        match verdict {
            Verdict::Final(error) if close::is_session_ended(&error) => {
                return self.complete_close();
            }
            Verdict::Final(error) => return Self::on_session_lost(error),
            Verdict::Redirect {
                leader: now_at,
                answer,
            } => self
                .opener
                .router
                .record_stream_end(&leader, now_at, answer),
            Verdict::Retry { answer, .. } => {
                self.opener.router.record_stream_end(&leader, None, answer)
            }
        }
        End::Reopen { pause: true }
    }

    /// Reports success to the caller of `close`, once the session has ended on the server.
    fn complete_close(&mut self) -> End {
        if let Some(closing) = self.closing.take() {
            closing.succeed();
        }
        End::Closed
    }

    /// Reopens the session if it was fenced, and treats other errors as fatal. Fencing need not be
    /// fatal, because a delayed open request from this same producer can cause it. The reopen fails
    /// only if another producer really took over.
    fn on_session_lost(error: Error) -> End {
        match error.reason() {
            Some(Reason::ProducerFenced) => End::Reopen { pause: true },
            _ => End::Fatal(error),
        }
    }

    /// Reopens the session, retrying until a message or the close times out.
    async fn reopen(&mut self) -> Result<Stream, Error> {
        let is_new = self.opener.added.is_some() && self.ledger.confirmed() == 0;
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let opening = self.opener.open(Instant::now() + self.timeout);
            tokio::pin!(opening);
            let result = loop {
                tokio::select! {
                    biased;
                    result = &mut opening => break result,
                    _ = tick.tick() => if is_overdue(&self.ledger, self.closing.as_ref()) {
                        let started = Instant::now() - self.timeout;
                        return Err(self.opener.router.no_leader_error(started));
                    },
                    count = self.inbox.recv_many(&mut self.taken, COMMAND_BATCH_MAX) => {
                        if count == 0 {
                            return Err(Error::Closed("producer"));
                        }
                        queue_commands(&mut self.taken, &mut self.ledger, &mut self.closing);
                    }
                }
            };
            match result.map_err(|failed| *failed.error) {
                Ok(stream) => return Ok(stream),
                Err(error @ (Error::NoLeader { .. } | Error::OutOfTime { .. })) => {
                    tracing::warn!(%error, "producer is disconnected; retrying");
                }
                // A node may not have heard of a new partition yet.
                Err(error) if is_new && lacks_definition(&error) => {
                    tokio::time::sleep(self.backoff.wait(self.opener.router.random())).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn queue_commands(&mut self) {
        queue_commands(&mut self.taken, &mut self.ledger, &mut self.closing);
    }

    /// Closes the inbox and fails all outstanding requests, in order.
    async fn fail(&mut self, error: &Error) {
        *self.shared.failed.lock() = Some(error.clone());
        self.shared.messages.close();
        self.shared.bytes.close();
        close_and_take(&mut self.inbox, &mut self.taken).await;
        self.queue_commands();
        if let Some(transit) = self
            .transit
            .take()
            .filter(|_| error.is_out_of_time() || error.is_no_leader())
        {
            self.ledger.fail_in_transit(&transit);
        }
        self.ledger.fail(error);
        if let Some(closing) = self.closing.take() {
            closing.fail(error);
        }
    }
}

fn queue_commands(taken: &mut Vec<Command>, ledger: &mut Ledger, closing: &mut Option<Closing>) {
    for command in taken.drain(..) {
        match command {
            Command::Send(item) => ledger.push(item),
            Command::Flush => ledger.skip_linger(),
            Command::Close { reply, deadline } => *closing = Some(Closing::new(reply, deadline)),
        }
    }
}

/// Reads why the stream ended, after the transport closed its request half.
async fn final_response(
    responses: &mut Streaming<v1::PublishResponse>,
) -> Result<Option<v1::PublishResponse>, Status> {
    tokio::time::timeout(SILENCE, responses.message())
        .await
        .unwrap_or(Ok(None))
}

/// Whether the oldest unconfirmed message, or a pending close request, is past its deadline.
fn is_overdue(ledger: &Ledger, closing: Option<&Closing>) -> bool {
    let now = Instant::now();
    let deadlines = [ledger.deadline(), closing.map(|closing| closing.deadline)];
    deadlines
        .into_iter()
        .flatten()
        .any(|deadline| now >= deadline)
}

fn reconnect_on_mismatch(what: &str) -> End {
    tracing::warn!("{what} does not match the batches in flight; reconnecting");
    End::Reopen { pause: true }
}
