//! Consumer streams: deliver messages and process settles (ack, retry and so on), one session per
//! stream.
//!
//! A single writer merges lease notifications from the [`Hub`](crate::shards::delivery::Hub) with
//! settle responses, which stay in request order. Message bodies are loaded only as the client
//! reads, so a consumer that stops reading holds only its leases.

mod gone;
mod messages;

use std::time::Duration;

use futures::stream::{Stream, StreamExt as _};
use quorate_machine::command::{Attach, Credit, Detach, Order, Outcome, Settle, SettleRange};
use quorate_machine::effect::Lease;
use quorate_machine::limits::{SESSION_TIMEOUT_MS_DEFAULT, SETTLE_MESSAGES_MAX};
use quorate_machine::read::{self, Held};
use quorate_machine::reply::{Attached, NotSettled, Refusal, Settled};
use quorate_machine::store::StoreError;
use quorate_machine::versions::OUTBOXES;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::mpsc;
use tokio::time::Instant;

use gone::RevokedLeases;
pub use messages::{Delivery, Event, Request};

use super::settle::{build_settle, split};
use crate::budgets::send_budget::{LEAST_BYTES, Outgoing, Permit, Ready};
use crate::error::{CommandError, ConsumeError, Overload, Unavailable};
use crate::served::old_consumers::OldStream;
use crate::shards::Shard;
use crate::shards::delivery::Notification;
use crate::shards::proposal::Pending;
use crate::traces::Traced;
use crate::{Context, Ended, Service, extract_reply, or_default};

pub use crate::shards::proposal::Urgency;

/// How long a stream may take to answer its settles in flight, when the node stops or loses
/// leadership.
pub const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// How many events are buffered for the client.
const EVENTS_WAITING_MAX: usize = 4;
/// The maximum bytes of message bodies in one event; a single message may be larger.
const EVENT_BYTES: usize = 256 * 1024;
/// The maximum number of in-flight requests per stream.
const REQUESTS_UNANSWERED_MAX: usize = 256;

/// Why a consumer stream ended.
pub type ConsumerEnded<E> = Ended<ConsumeError, E>;

/// A consumer's events, in order. The last item may be the reason why the stream ended.
pub type Events<E> = Ready<Result<Event, ConsumerEnded<E>>>;

/// A request that is queued for its response, in request order.
enum QueuedRequest<E> {
    /// A settle, with the client's request id and the time at which the request was read. Reporting
    /// that time, rather than the time of the response, gives the client a better estimate of this
    /// node's clock.
    Settle(u64, (u64, Instant), Vec<Pending>, Traced),
    /// An empty settle, which only asks for the time.
    Time(u64, u64),
    /// A new credit.
    Credit(u32, Pending),
    /// The end of the session.
    Detach(Pending),
    /// An error that ends the stream.
    Fails(ConsumerEnded<E>),
}

/// Why a stream ends while its session remains.
enum StreamEnd<E> {
    /// The client disconnected.
    ByClient,
    /// The reason is sent to the client.
    Because(ConsumerEnded<E>),
}

impl<E, C: Into<ConsumeError>> From<C> for StreamEnd<E> {
    fn from(why: C) -> Self {
        Self::Because(Ended::Service(why.into()))
    }
}

/// One consumer's stream.
struct Session<E> {
    service: Service,
    context: Context,
    shard: Shard,
    /// Queue and subscription.
    source: (String, String),
    consumer: u64,
    generation: u64,
    /// Whether the subscription delivers in order.
    is_ordered: bool,
    session_timeout: Duration,
    /// The replicated time at which the attach was requested.
    now_ms: u64,
    /// Whether the subscription's other partitions were waiting for this partition to finish its
    /// older messages, as of the attach.
    holds_others: bool,
    _old: Option<OldStream>,
    events: Outgoing<Result<Event, ConsumerEnded<E>>>,
}

impl Service {
    /// Attaches a consumer session and executes its requests. The stream ends with the request
    /// stream or the session, on loss of leadership, or when the node stops.
    ///
    /// # Errors
    /// The session is not attached: see [`CommandError`].
    pub async fn consume<E: Send + 'static>(
        &self,
        context: &Context,
        attach: Attach,
        requests: impl Stream<Item = Result<Request, E>> + Send + Unpin + 'static,
    ) -> Result<Events<E>, CommandError> {
        self.consume_with(context, attach, false, requests).await
    }

    /// Like [`Self::consume`]. Set `needs_leases` if the caller must acknowledge messages itself.
    ///
    /// # Errors
    /// With `needs_leases`, a subscription that acknowledges on delivery is refused too.
    pub async fn consume_with<E: Send + 'static>(
        &self,
        context: &Context,
        attach: Attach,
        needs_leases: bool,
        requests: impl Stream<Item = Result<Request, E>> + Send + Unpin + 'static,
    ) -> Result<Events<E>, CommandError> {
        let shard = self.shard(context)?.clone();
        let session_timeout = Duration::from_millis(match attach.session_timeout_ms {
            0 => SESSION_TIMEOUT_MS_DEFAULT,
            given => given,
        });
        let subscription = or_default(attach.subscription);
        let source = (attach.queue.clone(), subscription.clone());
        let mut attach = Attach {
            namespace: context.namespace().into(),
            subscription,
            ..attach
        };
        if shard.replica.written_version() < OUTBOXES
            && (attach.priority != 0 || attach.discards)
            && !self.is_version_active(context, OUTBOXES).await?
        {
            attach.priority = 0;
            attach.discards = false;
        }
        let asked = Instant::now();
        let attached = self.propose(context, attach).await?;
        // Read the time only after the attach: the request may have waited for this node to become
        // leader, and only a leader knows the replicated time.
        let now_ms = shard.time.not_passed_at(asked);
        if buggify("node/consume/lose_attached") {
            return Err(CommandError::Unknown);
        }
        if needs_leases && attached.settings.auto_ack {
            return Err(self.refuse_auto_ack(context, &attached).await);
        }
        let (events, ready) = Ready::new(EVENTS_WAITING_MAX);
        let Attached {
            consumer,
            generation,
            settings,
            ..
        } = attached;
        let is_ordered = settings.order() != Order::None;
        let old_consumers = &context.served()?.old_consumers;
        let old = context
            .is_legacy
            .then(|| old_consumers.add(consumer, generation));
        let holds_others = blocks_other_partitions(&shard, context, &source);
        let service = self.clone();
        let context = context.clone();
        let session = Session {
            service,
            context,
            shard,
            source,
            consumer,
            generation,
            is_ordered,
            session_timeout,
            now_ms,
            holds_others,
            _old: old,
            events,
        };
        self.0.streams.spawn(session.run(attached, requests));
        Ok(ready)
    }

    /// Detaches the session, and returns the refusal for a subscription that acknowledges on
    /// delivery. Detaching releases the session's leases before any of them is acknowledged.
    async fn refuse_auto_ack(&self, context: &Context, attached: &Attached) -> CommandError {
        let detach = Detach {
            consumer: attached.consumer,
            generation: attached.generation,
            died: false,
        };
        // If this fails, the session times out instead.
        let _ = self.propose(context, detach).await;
        let refusal = Refusal::Invalid {
            field: "subscription",
            problem: "it acknowledges on delivery, so an outage would lose its messages".into(),
        };
        refusal.into()
    }
}

/// Whether `context` names partition 0 of a newly partitioned queue that still has older messages.
/// The other partitions deliver nothing until those messages are done.
fn blocks_other_partitions(
    shard: &Shard,
    context: &Context,
    (queue, sub): &(String, String),
) -> bool {
    let namespace = context.namespace();
    namespace.ends_with("@0")
        && read::holds_other_partitions(&shard.state().read(), namespace, queue, sub)
            .unwrap_or(false)
}

impl<E> Session<E> {
    async fn run(
        self,
        attached: Attached,
        requests: impl Stream<Item = Result<Request, E>> + Unpin,
    ) {
        let notifications =
            self.shard
                .hub
                .open(self.consumer, self.generation, self.session_timeout);
        let (ordered, in_order) = mpsc::channel(REQUESTS_UNANSWERED_MAX);
        let mut write = std::pin::pin!(self.write(attached, notifications, in_order));
        let (ended, is_leaving) = tokio::select! {
            biased;
            ended = &mut write => (ended, false),
            why = self.shard.lost_namespace(self.context.namespace()) => (Err(why.into()), true),
            () = self.await_partitioning() => (Err(Unavailable::NoQuorum.into()), true),
            why = self.service.access_changed(&self.context) => (Err(why.into()), false),
            () = self.service.0.stopping.cancelled() => (Err(Unavailable::ShuttingDown.into()), true),
            () = self.events.closed() => (Err(StreamEnd::ByClient), false),
            end = self.read(requests, ordered) => (Err(end), false),
        };
        // Let the writer answer the settles in flight. The writer ends after the last response,
        // because the reader has been dropped. Without these responses, the client would resend the
        // settles to the next leader, which cannot report the outcome of settles proposed here.
        if is_leaving
            && matches!(
                tokio::time::timeout(FINISH_TIMEOUT, write).await,
                Ok(Ok(()))
            )
        {
            return;
        }
        if let Err(end) = ended {
            self.shard.hub.lost(self.consumer, self.generation);
            if let StreamEnd::Because(why) = end {
                // The client may be gone.
                let _ = self.events.send((Err(why), None)).await;
            }
        }
    }

    /// Returns when the client must attach again to learn of a change in partitioning:
    ///
    /// * If the client names no partition, when its queue becomes partitioned.
    /// * Otherwise, when the other partitions stop waiting for this one to finish its older
    ///   messages.
    async fn await_partitioning(&self) {
        let namespace = self.context.namespace();
        if !namespace.contains('@') {
            self.shard.await_partitions(namespace, &self.source.0).await;
            return;
        }
        let has_changed = || {
            self.holds_others && !blocks_other_partitions(&self.shard, &self.context, &self.source)
        };
        let mut moves = self.shard.hub.moves();
        while *moves.borrow_and_update() == 0 || !has_changed() {
            // Cannot fail: the hub keeps the channel's sender alive.
            let _ = moves.changed().await;
        }
    }

    /// Reads requests and submits them in order. Returns when the client closes its side; after a
    /// `detach`, the writer ends the stream instead.
    async fn read(
        &self,
        mut requests: impl Stream<Item = Result<Request, E>> + Unpin,
        ordered: mpsc::Sender<QueuedRequest<E>>,
    ) -> StreamEnd<E> {
        loop {
            let request = match requests.next().await {
                Some(Ok(request)) => request,
                Some(Err(e)) => return StreamEnd::Because(Ended::Requests(e)),
                None => return StreamEnd::ByClient,
            };
            if buggify("node/consume/stop_reading") {
                return Unavailable::NoQuorum.into();
            }
            // Reserve a slot in `ordered` before submitting. A detach is then queued for its
            // response before the writer learns that the session has ended.
            let Ok(place) = ordered.reserve().await else {
                return std::future::pending().await;
            };
            let item = self
                .submit_request(request)
                .await
                .unwrap_or_else(|e| QueuedRequest::Fails(Ended::Service(e.into())));
            let last = matches!(item, QueuedRequest::Detach(_) | QueuedRequest::Fails(_));
            place.send(item);
            if last {
                return std::future::pending().await; // the writer ends the stream
            }
        }
    }

    async fn submit_request(&self, request: Request) -> Result<QueuedRequest<E>, CommandError> {
        let consumer = self.consumer;
        let generation = self.generation;
        Ok(match request {
            Request::Settle { id, ranges, .. } if ranges.is_empty() => {
                QueuedRequest::Time(id, self.shard.time.now_ms())
            }
            Request::Settle {
                id,
                ranges,
                urgency,
            } => {
                let urgency = if self.is_ordered {
                    Urgency::AtOnce
                } else {
                    urgency
                };
                let began = (self.shard.time.now_ms(), Instant::now());
                let (queue, subscription) = &self.source;
                let traced = self.service.0.tracer.find_settling(
                    &self.context,
                    queue,
                    subscription,
                    &ranges,
                );
                let mut pending = Vec::new();
                for part in split(ranges)? {
                    let reasons = self.service.reason_set(&self.shard, part.iter());
                    let command = build_settle(consumer, part, reasons);
                    pending.push(
                        self.service
                            .submit_when(urgency, &self.context, command)
                            .await?,
                    );
                }
                QueuedRequest::Settle(id, began, pending, traced)
            }
            Request::Credit(credit) => {
                let command = Credit {
                    consumer,
                    generation,
                    credit,
                    away: 0,
                };
                // A credit of 0 can wait for the next Raft entry. No delivery depends on it, and it
                // still precedes every later publish in the log.
                let urgency = if credit == 0 {
                    Urgency::WithNext
                } else {
                    Urgency::AtOnce
                };
                QueuedRequest::Credit(
                    credit,
                    self.service
                        .submit_when(urgency, &self.context, command)
                        .await?,
                )
            }
            Request::Detach => {
                let command = Detach {
                    consumer,
                    generation,
                    died: false,
                };
                QueuedRequest::Detach(self.service.submit(&self.context, command).await?)
            }
        })
    }

    /// Writes deliveries and responses. Returns `Ok` after a detach, and an error if the stream
    /// ends otherwise.
    async fn write(
        &self,
        attached: Attached,
        mut notifications: mpsc::Receiver<Notification>,
        mut in_order: mpsc::Receiver<QueuedRequest<E>>,
    ) -> Result<(), StreamEnd<E>> {
        let resumed = attached.resumed;
        let settings = attached.settings;
        let now_ms = self.now_ms;
        self.send(Event::Attached {
            resumed,
            settings,
            now_ms,
            holds_others: self.holds_others,
        })
        .await?;
        // Leases assigned from now on arrive as notifications; earlier ones are in the state.
        let held = self.read_held(self.consumer)?;
        if !held.is_session {
            // The session ended before the stream opened, so no notification will come.
            return Err(ConsumeError::SessionEnded.into());
        }
        for lease in &held.leases {
            self.deliver(*lease, settings.auto_ack, &RevokedLeases::default())
                .await?;
        }
        if resumed && planted(Bug::TwoHolders) {
            for lease in self.read_held(self.consumer - 1)?.leases {
                self.deliver(lease, settings.auto_ack, &RevokedLeases::default())
                    .await?;
            }
        }
        let mut revoked = RevokedLeases::default();
        loop {
            tokio::select! {
                biased;
                item = in_order.recv() => match item {
                    Some(item) => {
                        if self.answer(item, &mut revoked).await? {
                            return Ok(());
                        }
                    }
                    None => return Err(StreamEnd::ByClient),
                },
                item = notifications.recv() => match item {
                    Some(Notification::Assigned(lease)) if lease.first_token < held.next_token => {}
                    Some(Notification::Assigned(lease)) => self.deliver(lease, settings.auto_ack, &revoked).await?,
                    // Skip a revocation that happened before the state was read: `held` already
                    // reflects the revocation and any later changes.
                    Some(Notification::Revoked { lease, .. }) if !held.may_hold(lease.first_token) => {}
                    Some(Notification::Revoked { lease, is_removed }) => {
                        revoked.forget(&lease);
                        self.send(Event::Revoked { lease, is_removed }).await?;
                    }
                    Some(Notification::Ended) => {
                        // If a detach from this stream ended the session, send its response first.
                        while let Ok(item) = in_order.try_recv() {
                            if self.answer(item, &mut revoked).await? {
                                return Ok(());
                            }
                        }
                        return Err(ConsumeError::SessionEnded.into());
                    }
                    None => return Err(self.hub_close_reason()),
                },
            }
        }
    }

    fn read_held(&self, consumer: u64) -> Result<Held, CommandError> {
        Ok(read::held(&self.shard.state().read(), consumer)?)
    }

    /// Determines why the hub dropped this stream: another stream attached, the leader changed, or
    /// the consumer stopped reading.
    fn hub_close_reason(&self) -> StreamEnd<E> {
        match self.shard.check_leader() {
            Err(why) => why.into(),
            Ok(()) if self.shard.hub.is_current(self.consumer, self.generation) => {
                CommandError::Overload(Overload::FellBehind).into()
            }
            Ok(()) => ConsumeError::Superseded.into(),
        }
    }

    /// Sends a lease's messages, in events of bounded size.
    async fn deliver(
        &self,
        lease: Lease,
        auto_ack: bool,
        revoked: &RevokedLeases,
    ) -> Result<(), StreamEnd<E>> {
        let mut rest = lease;
        while rest.count > 0 {
            let event_bytes = if buggify("node/consume/small_frame") {
                1
            } else {
                self.await_event_size_limit().await
            };
            let part = || {
                let part = read::lease_part(&self.shard.state().read(), &rest, event_bytes)?;
                let bytes = part.0.iter().map(|leased| leased.message.len()).sum();
                Ok((part, bytes))
            };
            let ((messages, looked_at), permit) = self
                .service
                .send_budget()
                .build_response(self.context.owner(), part)
                .await
                .map_err(|e: StoreError| CommandError::from(e))?;
            let refused = if auto_ack {
                self.acknowledge(&Lease {
                    count: looked_at,
                    ..rest
                })
                .await?
            } else {
                Vec::new()
            };
            let is_ours = |position: u64, token: u64| {
                !revoked.contains(token)
                    && !refused.iter().any(|part| {
                        (part.first_position..part.first_position + u64::from(part.count))
                            .contains(&position)
                    })
            };
            let now_ms = self.shard.time.now_ms();
            let lease_left_ms = lease.deadline_ms.saturating_sub(now_ms);
            let deliveries = messages
                .into_iter()
                .filter(|m| is_ours(m.position, m.token))
                .map(|m| Delivery {
                    position: m.position,
                    token: m.token,
                    attempt: lease.attempt,
                    redelivered: lease.redelivered,
                    published_at_ms: m.published_at_ms,
                    lease_left_ms,
                    message: m.message,
                });
            let deliveries: Vec<Delivery> = deliveries.collect();
            if let Some(first) = deliveries.first() {
                if first.attempt == 1 {
                    let waited_ms = now_ms.saturating_sub(first.published_at_ms);
                    self.service
                        .0
                        .meters
                        .handed_out(deliveries.len() as u64, waited_ms);
                }
                let given = deliveries.iter().map(|given| {
                    let waited_ms = now_ms.saturating_sub(given.published_at_ms);
                    (
                        given.position,
                        Duration::from_millis(waited_ms),
                        &given.message,
                    )
                });
                self.service.0.tracer.report_delivered(
                    &self.context,
                    &self.source,
                    !auto_ack,
                    given,
                );
                self.send_with(permit, Event::Deliveries { deliveries, now_ms })
                    .await?;
            }
            if buggify("node/consume/cut_delivery") {
                return Err(Unavailable::NoQuorum.into());
            }
            rest.first_position += u64::from(looked_at);
            rest.first_token += u64::from(looked_at);
            rest.count -= looked_at;
        }
        Ok(())
    }

    /// The size limit for the next event. When the send budget is scarce, waits until this client
    /// has read its buffered events, and returns a small limit.
    async fn await_event_size_limit(&self) -> usize {
        if !self.service.send_budget().is_scarce() {
            return EVENT_BYTES;
        }
        drop(self.events.reserve_many(EVENTS_WAITING_MAX).await);
        LEAST_BYTES
    }

    /// Acknowledges a lease's messages before they are sent, in as many settles as needed. Returns
    /// the ranges whose acknowledgement was refused. Those now belong to another consumer, and must
    /// not be sent.
    async fn acknowledge(&self, lease: &Lease) -> Result<Vec<NotSettled>, StreamEnd<E>> {
        let mut refused = Vec::new();
        for begin in (0..u64::from(lease.count)).step_by(SETTLE_MESSAGES_MAX as usize) {
            let range = SettleRange {
                first_position: lease.first_position + begin,
                // Cannot exceed the lease's count, so it fits in a `u32`.
                count: (u64::from(lease.count) - begin).min(SETTLE_MESSAGES_MAX) as u32,
                first_token: lease.first_token + begin,
                outcome: Outcome::Ack.into(),
                ..SettleRange::default()
            };
            let command = Settle {
                consumer: self.consumer,
                ranges: vec![range],
                ..Settle::default()
            };
            let pending = self.service.submit(&self.context, command).await?;
            refused.extend(extract_reply::<Settle>(&self.shard, pending.answer().await)?.refused);
        }
        Ok(refused)
    }

    /// Answers a request. Returns true if the request ended the session.
    async fn answer(
        &self,
        item: QueuedRequest<E>,
        revoked: &mut RevokedLeases,
    ) -> Result<bool, StreamEnd<E>> {
        let (event, ends) = match item {
            QueuedRequest::Time(id, now_ms) => (
                Event::Settled {
                    id,
                    settled: Settled::default(),
                    now_ms,
                },
                false,
            ),
            QueuedRequest::Settle(id, ..) if planted(Bug::SettleAnsweredEarly) => (
                Event::Settled {
                    id,
                    settled: Settled::default(),
                    now_ms: 0,
                },
                false,
            ),
            QueuedRequest::Settle(id, (now_ms, since), pending, traced) => {
                let mut settled = Settled::default();
                for part in pending {
                    settled.append(extract_reply::<Settle>(&self.shard, part.answer().await)?);
                }
                self.service
                    .0
                    .tracer
                    .report_settled(&self.context, traced, since);
                revoked.add(&settled.revoked);
                (
                    Event::Settled {
                        id,
                        settled,
                        now_ms,
                    },
                    false,
                )
            }
            QueuedRequest::Credit(credit, pending) => {
                extract_reply::<Credit>(&self.shard, pending.answer().await)?;
                (Event::Credit(credit), false)
            }
            QueuedRequest::Detach(pending) => {
                extract_reply::<Detach>(&self.shard, pending.answer().await)?;
                (Event::Detached, true)
            }
            QueuedRequest::Fails(why) => return Err(StreamEnd::Because(why)),
        };
        if buggify("node/consume/lose_answer") {
            return Err(CommandError::Unknown.into());
        }
        self.send(event).await?;
        Ok(ends)
    }

    async fn send(&self, event: Event) -> Result<(), StreamEnd<E>> {
        self.send_with(None, event).await
    }

    async fn send_with(&self, permit: Option<Permit>, event: Event) -> Result<(), StreamEnd<E>> {
        self.events
            .send((Ok(event), permit))
            .await
            .map_err(|_| StreamEnd::ByClient)
    }
}
