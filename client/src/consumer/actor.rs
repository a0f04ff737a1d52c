//! Background task of a consumer session: receives deliveries, sends settles and reconnects.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Fuse, FusedFuture as _, FutureExt as _};
use quorate_proto::v1;
use quorate_proto::v1::receive_request::Request;
use quorate_proto::v1::receive_response::Response;
use quorate_simpoint::{Bug, buggify, planted};
use quorate_terms::partitions::bind;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::Status;

use super::limit::{self, BufferLimit};
use super::settle::{Item, Settles};
use super::shared::SessionBuffer;
use super::stream::{Opener, Stream};
use crate::backoff::Backoff;
use crate::error::{Error, Reason};
use crate::inbox::close_and_take;
use crate::partitioned::lacks_definition;
use crate::silence::{SILENCE, Silence};
use crate::status::{Verdict, classify};

/// How often to check deadlines and leader silence.
const TICK: Duration = Duration::from_millis(100);
/// Maximum commands read from the inbox at once.
const COMMAND_BATCH_MAX: usize = 1024;

/// Maximum interval between clock syncs with the server, however long the lease is.
const SYNC_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Maximum age of the server time estimate; see [`super::lease_clock`].
fn sync_interval(attached: &v1::Attached) -> Duration {
    Duration::from_millis(attached.lease_ms).clamp(TICK, SYNC_INTERVAL_MAX)
}

/// A request from the consumer handle or one of its deliveries.
#[derive(Debug)]
pub(super) enum Command {
    Settle(Item),
    Credit(u32),
    Discards(bool),
    /// Makes the session passive, with no credit. The actor drops the sender to signal that the
    /// change has taken effect.
    Retire(oneshot::Sender<()>),
    /// Answered once all earlier settles have completed.
    Settled(oneshot::Sender<()>),
    Detach {
        reply: oneshot::Sender<Result<(), Error>>,
        deadline: Instant,
    },
}

/// Why the actor stopped using a stream.
enum End {
    Reconnect {
        pause: bool,
    },
    Fatal(Error),
    /// The session was detached, or every handle was dropped.
    Over,
}

struct Detaching {
    reply: oneshot::Sender<Result<(), Error>>,
    deadline: Instant,
    /// The detach was sent on some stream and may have been applied.
    sent: bool,
}

impl Detaching {
    fn fail(self, error: &Error) {
        let error = if self.sent {
            error.clone().unknown()
        } else {
            error.clone()
        };
        let _ = self.reply.send(Err(error)); // the caller may be gone
    }
}

/// The background task of one consumer session.
pub(super) struct Actor {
    opener: Opener,
    inbox: mpsc::UnboundedReceiver<Command>,
    taken: Vec<Command>,
    shared: Arc<SessionBuffer>,
    timeout: Duration,
    /// Whether to attach again after the cluster ends the session.
    restarts: bool,
    limit: Option<Arc<dyn BufferLimit>>,
    todo: PendingRequests,
    backoff: Backoff,
}

/// Requests to send, and the callers waiting for them.
#[derive(Default)]
struct PendingRequests {
    settles: Settles,
    waiters: Vec<oneshot::Sender<()>>,
    retiring: Vec<oneshot::Sender<()>>,
    credit: Option<u32>,
    detaching: Option<Detaching>,
    /// Whether the detach was sent on the current stream.
    detach_sent: bool,
}

impl Actor {
    pub(super) fn new(
        opener: Opener,
        inbox: mpsc::UnboundedReceiver<Command>,
        shared: Arc<SessionBuffer>,
        timeout: Duration,
        restarts: bool,
        limit: Option<Arc<dyn BufferLimit>>,
    ) -> Self {
        Self {
            opener,
            inbox,
            taken: Vec::new(),
            shared,
            timeout,
            restarts,
            limit,
            todo: PendingRequests::default(),
            backoff: Backoff::new(),
        }
    }

    /// Runs until the session is detached or fails; dropping the handle aborts it.
    // Not `async`, so that the actor is compiled in this crate instead of in every dependent.
    pub(super) fn start(self, stream: Option<Stream>) -> JoinHandle<()> {
        tokio::spawn(self.run(stream))
    }

    async fn run(mut self, mut first: Option<Stream>) {
        loop {
            let stream = match first.take() {
                Some(stream) => stream,
                None => match self.reattach().await {
                    Ok(stream) => stream,
                    Err(error) => return self.shut_down(&error, true).await,
                },
            };
            self.shared.on_attached(&stream.attached, stream.asked);
            self.todo.settles.requeue_unanswered();
            self.todo.detach_sent = false;
            let end = self.drive(stream).await;
            self.shared.on_stream_lost();
            if planted(Bug::StopAfterLeaderLoss) && matches!(end, End::Reconnect { .. }) {
                return std::future::pending().await;
            }
            match end {
                End::Reconnect { pause: false } => {}
                End::Reconnect { pause: true } => {
                    tokio::time::sleep(self.backoff.wait(self.opener.router.random())).await;
                }
                End::Fatal(error) => return self.shut_down(&error, true).await,
                End::Over => return self.shut_down(&Error::Closed("consumer"), false).await,
            }
        }
    }

    async fn drive(&mut self, mut stream: Stream) -> End {
        let mut read_at = Instant::now();
        let mut silence = Silence::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut probe: Fuse<BoxFuture<'static, bool>> = Fuse::terminated();
        let mut watch: Fuse<BoxFuture<'static, ()>> = Fuse::terminated();
        let idle = tokio::time::sleep(SILENCE);
        let ask = sync_interval(&stream.attached);
        let sync = tokio::time::sleep(ask);
        tokio::pin!(idle, sync);
        while stream.mode == self.opener.attach_only_settings() {
            self.todo.retiring.clear();
            self.todo.wake_if_settled();
            let send = self.todo.has_next();
            let is_awaited = self.todo.is_awaited();
            let may_read = is_awaited || self.shared.has_capacity(self.opener.attach.credit);
            tokio::select! {
                biased;
                response = limit::read_response(&mut stream.responses, self.limit.as_deref(), is_awaited),
                    if may_read => {
                    // A response proves that the leader is alive, however slow the link, so stop
                    // looking for a new one.
                    (read_at, probe, watch) = (Instant::now(), Fuse::terminated(), Fuse::terminated());
                    silence.reset();
                    if let Err(end) = self.on_response(&stream, response) {
                        return end;
                    }
                }
                count = self.inbox.recv_many(&mut self.taken, COMMAND_BATCH_MAX) => {
                    if count == 0 {
                        return End::Over;
                    }
                    if !self.todo.settles.has_sent() {
                        silence.reset(); // silence is timed from the first request
                    }
                    self.todo.queue_commands(&mut self.taken, &mut self.opener.attach);
                }
                permit = stream.requests.reserve(), if send => {
                    let Ok(permit) = permit else {
                        // The request stream is closed. Read the reason from the response stream.
                        let last = tokio::time::timeout(SILENCE, stream.responses.message()).await;
                        return self.on_stream_end(&stream, &last.unwrap_or(Ok(None)));
                    };
                    permit.send(v1::ReceiveRequest { request: self.next_request() });
                }
                () = self.shared.capacity_freed(), if !may_read => {}
                moved = &mut probe => if moved {
                    break;
                },
                () = &mut watch => break,
                // This timer starts `watch` when the leader goes silent. After that it is needed
                // only to wake the application for prefetched messages that a timeout unblocks.
                () = &mut idle, if watch.is_terminated() || self.shared.has_prefetched() => {
                    let is_silent = read_at.elapsed() >= SILENCE;
                    if is_silent && watch.is_terminated() {
                        watch = self.watch_leader(&stream);
                    }
                    self.shared.wake_if_blocked_by_expiry();
                    idle.as_mut().reset(if is_silent { Instant::now() } else { read_at } + SILENCE);
                }
                () = &mut sync => sync.as_mut().reset(self.sync_clock_if_due(ask)),
                _ = tick.tick(), if !self.todo.is_idle() => {
                    if let Err(late) = self.fail_overdue() {
                        return End::Fatal(late);
                    }
                    let owes = self.todo.settles.has_sent() || self.todo.detach_sent;
                    if owes && probe.is_terminated() && silence.is_check_due() {
                        let router = self.opener.router.clone();
                        let leader = stream.leader.clone();
                        probe = async move { router.leader_changed(&leader).await }.boxed().fuse();
                    }
                }
            }
        }
        End::Reconnect { pause: false }
    }

    /// Resolves when the leader of a silent stream has been replaced.
    fn watch_leader(&self, stream: &Stream) -> Fuse<BoxFuture<'static, ()>> {
        let router = self.opener.router.clone();
        let leader = stream.leader.clone();
        async move { router.await_leader_change(&leader).await }
            .boxed()
            .fuse()
    }

    /// Fails the requests whose deadline has passed.
    fn fail_overdue(&mut self) -> Result<(), Error> {
        let late = || Error::OutOfTime {
            waited: self.timeout,
            last: "no response from the leader".into(),
        };
        self.todo.fail_overdue(&late, &self.shared);
        if self.todo.detach_is_late() {
            Err(late())
        } else {
            Ok(())
        }
    }

    fn next_request(&mut self) -> Option<Request> {
        let mut next = self.todo.next_request();
        if let Some(Request::Settle(settle)) = &mut next {
            settle.with_next &=
                !self.todo.is_awaited() && self.shared.has_spare_credit(self.opener.attach.credit);
        }
        next
    }

    /// Requests the server time if the last sample is older than `interval`. Returns when to check
    /// again.
    fn sync_clock_if_due(&mut self, interval: Duration) -> Instant {
        let since = self.shared.time_since_sync();
        if since >= interval {
            self.todo.settles.request_time();
        }
        Instant::now() + interval.saturating_sub(since).max(TICK)
    }

    fn on_response(
        &mut self,
        stream: &Stream,
        response: Result<Option<v1::ReceiveResponse>, Status>,
    ) -> Result<(), End> {
        if buggify("client/actor/attach_again") {
            return Err(End::Reconnect { pause: false });
        }
        let message = match response {
            Ok(Some(message)) => message.response,
            other => return Err(self.on_stream_end(stream, &other)),
        };
        self.backoff.reset();
        match message {
            // Ignore deliveries while detaching. The application cannot take them, and the server
            // releases them when the session ends.
            Some(Response::Deliveries(_))
                if self.todo.detaching.is_some() && self.todo.settles.is_empty() => {}
            Some(Response::Deliveries(deliveries)) => self.shared.push(deliveries),
            Some(Response::Settled(settled)) => {
                self.todo.settles.on_settled(settled, &self.shared);
            }
            Some(Response::Revoked(revoked)) => {
                for (position, token) in self.shared.revoke(&revoked) {
                    let release = Item::quiet_release(position, token, self.timeout);
                    self.todo.settles.push(release);
                }
            }
            Some(Response::Credit(_)) => {}
            Some(Response::Detached(_)) => return Err(self.on_detached()),
            Some(Response::Attached(_)) | None => {
                tracing::warn!("unexpected response on the consumer stream; reconnecting");
                return Err(End::Reconnect { pause: true });
            }
        }
        Ok(())
    }

    fn on_detached(&mut self) -> End {
        match self.todo.detaching.take() {
            Some(detaching) => {
                let _ = detaching.reply.send(Ok(()));
                End::Over
            }
            // The server ended the session, so start a new one with the same name.
            None => End::Reconnect { pause: true },
        }
    }

    fn on_stream_end(
        &mut self,
        stream: &Stream,
        response: &Result<Option<v1::ReceiveResponse>, Status>,
    ) -> End {
        let router = &self.opener.router;
        match response {
            // A stream that ends without `detached` does not confirm a detach.
            Ok(_) => {
                router.record_stream_end(&stream.leader, None, "closed the stream".into());
                End::Reconnect { pause: true }
            }
            Err(status) => match classify(status) {
                Verdict::Final(error) => match error.reason() {
                    Some(Reason::UnknownConsumer) if self.todo.detach_sent => self.on_detached(),
                    Some(Reason::UnknownConsumer) if !self.restarts => End::Fatal(error),
                    // Reconnect in all these cases. The session name is random, so only a delayed
                    // attach from this client can have fenced the session. If the session has
                    // ended, it restarts under the same name, without its leases.
                    Some(
                        Reason::UnknownConsumer
                        | Reason::ConsumerFenced
                        | Reason::PartitionRequired,
                    ) => End::Reconnect { pause: true },
                    _ => End::Fatal(error),
                },
                Verdict::Redirect { leader, answer } => {
                    let pause = leader.is_none();
                    router.record_stream_end(&stream.leader, leader, answer);
                    End::Reconnect { pause }
                }
                Verdict::Retry { answer, busy, .. } => {
                    router.record_stream_end(&stream.leader, None, answer);
                    End::Reconnect { pause: busy }
                }
            },
        }
    }

    /// Reattaches, retrying indefinitely.
    async fn reattach(&mut self) -> Result<Stream, Error> {
        let started = Instant::now();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let opener = self.opener.clone();
            let attaching = opener.attach(Instant::now() + self.timeout);
            tokio::pin!(attaching);
            let result = loop {
                tokio::select! {
                    biased;
                    result = &mut attaching => break result,
                    _ = tick.tick(), if !self.todo.is_idle() => {
                        let late = || self.opener.router.no_leader_error(started);
                        self.todo.fail_overdue(&late, &self.shared);
                        if self.todo.detach_is_late() {
                            return Err(late());
                        }
                        self.todo.wake_if_settled();
                    }
                    count = self.inbox.recv_many(&mut self.taken, COMMAND_BATCH_MAX) => {
                        if count == 0 {
                            return Err(Error::Closed("consumer"));
                        }
                        self.todo.queue_commands(&mut self.taken, &mut self.opener.attach);
                        self.todo.wake_if_settled(); // no settle may be outstanding
                    }
                }
            };
            match result.map_err(|failed| *failed.error) {
                Ok(stream) => return Ok(stream),
                Err(error @ (Error::NoLeader { .. } | Error::OutOfTime { .. })) => {
                    tracing::warn!(%error, "consumer is disconnected; retrying");
                    self.shared.report_error(error);
                }
                // The queue or subscription may not have reached this partition yet, so retry. If
                // it is really gone, the session of partition 0 reports the error.
                Err(error) if self.opener.is_added && lacks_definition(&error) => {
                    tokio::time::sleep(self.backoff.wait(self.opener.router.random())).await;
                }
                Err(error) => {
                    // If the error says that the queue is now partitioned, reattach in partition 0.
                    self.shared
                        .signal
                        .report_partition_count(error.partitions().ok_or(error)?);
                    self.opener.attach.namespace = bind(&self.opener.attach.namespace, 0);
                }
            }
        }
    }

    /// Closes the inbox and fails all outstanding requests.
    async fn shut_down(&mut self, error: &Error, report: bool) {
        close_and_take(&mut self.inbox, &mut self.taken).await;
        self.todo
            .queue_commands(&mut self.taken, &mut self.opener.attach);
        self.todo.settles.fail(error, &self.shared);
        self.todo.wake_if_settled();
        if let Some(detaching) = self.todo.detaching.take() {
            detaching.fail(error);
        }
        self.shared.end(report.then(|| error.clone()));
    }
}

impl PendingRequests {
    fn queue_commands(&mut self, taken: &mut Vec<Command>, attach: &mut v1::Attach) {
        for command in taken.drain(..) {
            match command {
                Command::Settle(item) => self.settles.push(item),
                Command::Credit(credit) => {
                    attach.credit = credit; // also applies to the next attach
                    self.credit = Some(credit);
                }
                Command::Discards(discards) => attach.discards = discards,
                Command::Retire(waiter) => {
                    attach.credit = 0;
                    attach.role = v1::ConsumerRole::Passive.into();
                    self.credit = None;
                    self.retiring.push(waiter);
                }
                Command::Settled(waiter) => self.waiters.push(waiter),
                Command::Detach { reply, deadline } => {
                    // The session may have to reattach before it can detach. With a credit of 0,
                    // that attach leases no new messages.
                    attach.credit = 0;
                    self.detaching = Some(Detaching {
                        reply,
                        deadline,
                        sent: false,
                    });
                }
            }
        }
    }

    fn next_request(&mut self) -> Option<Request> {
        if let Some(credit) = self.credit.take() {
            return Some(Request::Credit(v1::Credit { credit }));
        }
        if let Some(settle) = self.settles.next() {
            return Some(Request::Settle(settle));
        }
        let detach = self.wants_detach();
        self.detach_sent |= detach;
        if let Some(detaching) = self.detaching.as_mut().filter(|_| detach) {
            detaching.sent = true;
        }
        detach.then_some(Request::Detach(v1::Detach {}))
    }

    fn has_next(&self) -> bool {
        self.credit.is_some()
            || self.settles.has_waiting()
            || self.settles.wants_time()
            || self.wants_detach()
    }

    /// The detach is sent only after every settle has been answered.
    fn wants_detach(&self) -> bool {
        self.detaching.is_some() && !self.detach_sent && self.settles.is_empty()
    }

    /// Whether the application is waiting for a response. The actor must then keep reading, since
    /// the response may be queued behind deliveries that the application never takes.
    fn is_awaited(&self) -> bool {
        !self.waiters.is_empty() || self.detaching.is_some()
    }

    fn is_idle(&self) -> bool {
        self.settles.is_empty() && self.detaching.is_none()
    }

    fn fail_overdue(&mut self, error: &dyn Fn() -> Error, shared: &SessionBuffer) {
        self.settles.fail_overdue(Instant::now(), error, shared);
    }

    fn detach_is_late(&self) -> bool {
        self.detaching
            .as_ref()
            .is_some_and(|detaching| Instant::now() >= detaching.deadline)
    }

    /// Wakes the callers waiting for settles, once none is outstanding.
    fn wake_if_settled(&mut self) {
        if !self.waiters.is_empty() && self.settles.is_empty() {
            for waiter in self.waiters.drain(..) {
                let _ = waiter.send(()); // the caller may be gone
            }
        }
    }
}
