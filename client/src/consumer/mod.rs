//! The consumer API: receives and settles messages. Each message is leased to at most one consumer
//! at a time.

mod actor;
mod buffer;
mod delivery;
mod group;
mod held;
mod lanes;
mod lease_clock;
mod limit;
mod outcome;
mod receive_error;
mod resent;
mod settle;
mod shared;
mod signal;
mod stream;
mod supervisor;
mod undecodable;

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use quorate_proto::v1;
use quorate_terms::limits::{CREDIT_BYTES_MAX, CREDIT_MAX};
use tokio::task::JoinHandle;

use crate::calls::Caller;
use crate::codec::Codec;
use crate::error::Error;
use crate::message::{Meta, decode};
use crate::settings::millis;

use actor::Command;
use group::{Group, Settings, Taken};
use held::{Held, SessionHandle};
use outcome::SettleAction;
use settle::Item;
use shared::SessionBuffer;

pub use delivery::Delivery;
pub(crate) use held::PendingAck;
pub(crate) use lanes::{Lane, Stalled};
pub use limit::BufferLimit;
pub use outcome::{FailedSettle, Outcome};
pub use receive_error::ReceiveError;
pub use undecodable::Undecodable;

/// Builder for a [`Consumer`].
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let orders = client.queue::<u64>("orders");
/// let consumer = orders.consumer().subscription("audit").credit(64).name("audit on host 7").attach().await?;
/// # Ok(())
/// # }
/// ```
pub struct ConsumerBuilder<T, C> {
    calls: Caller,
    queue: String,
    codec: C,
    subscription: String,
    credit: u32,
    credit_bytes: u64,
    session_timeout: Option<Duration>,
    name: String,
    role: v1::ConsumerRole,
    restarts: bool,
    priority: i32,
    discards: bool,
    executes_runs: bool,
    needs_leases: bool,
    limit: Option<Arc<dyn BufferLimit>>,
    floor: u32,
    of: PhantomData<fn() -> T>,
}

impl<T, C> ConsumerBuilder<T, C> {
    pub(crate) fn new(calls: Caller, queue: String, codec: C) -> Self {
        Self {
            calls,
            queue,
            codec,
            subscription: String::new(),
            credit: 256,
            credit_bytes: 0,
            session_timeout: None,
            name: String::new(),
            role: v1::ConsumerRole::Unspecified,
            restarts: true,
            priority: 0,
            discards: false,
            executes_runs: false,
            needs_leases: false,
            limit: None,
            floor: 1,
            of: PhantomData,
        }
    }

    /// Sets the subscription to consume from. Default `default`.
    #[must_use]
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.subscription = name.into();
        self
    }

    /// Sets the prefetch limit: the maximum number of unsettled messages, 0 to 65,536. Default 256.
    /// Use [`credit_bytes`](Self::credit_bytes) to bound memory.
    #[doc(alias = "prefetch")]
    #[must_use]
    pub fn credit(mut self, messages: u32) -> Self {
        self.credit = messages;
        self
    }

    /// Sets the prefetch limit in bytes, at most 4 GiB. Delivery pauses at the limit, which may be
    /// exceeded by one message. Default 64 MiB.
    #[must_use]
    pub fn credit_bytes(mut self, bytes: u64) -> Self {
        self.credit_bytes = bytes;
        self
    }

    /// Sets how long the session survives a disconnect, 1 s to 1 h. Default 10 s.
    #[must_use]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = Some(timeout);
        self
    }

    /// Sets the display name shown in consumer listings, at most 128 bytes.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Makes this the subscription's only consumer. If two consumers conflict, the one that
    /// attaches later fails with reason `IN_USE`.
    pub fn exclusive(mut self) -> Self {
        self.role = v1::ConsumerRole::Exclusive;
        self
    }

    /// Makes the consumer fail with reason `UNKNOWN_CONSUMER` if its subscription is deleted while
    /// it is connected. By default it attaches again, and continues if the subscription has been
    /// recreated by then.
    pub fn until_deleted(mut self) -> Self {
        self.restarts = false;
        self
    }

    /// Makes the consumer passive: it does not prevent the automatic deletion of an unused queue,
    /// and does not conflict with an exclusive consumer.
    pub fn passive(mut self) -> Self {
        self.role = v1::ConsumerRole::Passive;
        self
    }

    /// Sets the consumer's priority: it gets messages only while no consumer of a higher priority
    /// has credit left. Default 0. Ignored before format version 6.
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }

    /// Discards the messages that this consumer parks, unless a forward rule or a dead-letter
    /// exchange takes them. Ignored before format version 6, and on a queue whose
    /// `x-quorate-on-reject` is `park`.
    pub fn discard_parked(mut self) -> Self {
        self.discards = true;
        self
    }

    /// Stops reading from the server while `limit` has no room. The leases of unread messages may
    /// expire.
    pub fn buffer_limit(mut self, limit: Arc<dyn BufferLimit>) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Marks the consumer as one whose messages are workflow runs.
    pub(crate) fn executes_runs(mut self) -> Self {
        self.executes_runs = true;
        self
    }

    /// Makes the consumer fail if the subscription uses auto-ack, now or later.
    pub(crate) fn needs_leases(mut self) -> Self {
        self.needs_leases = true;
        self
    }

    /// Sets the minimum credit per partition, so that one partition can deliver a full batch.
    pub(crate) fn credit_floor(mut self, messages: u32) -> Self {
        self.floor = messages.max(1);
        self
    }

    /// Attaches to the subscription.
    ///
    /// # Errors
    /// - [`Error::Config`] if a setting is out of range.
    /// - [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `INVALID` or
    ///   `LIMIT_REACHED`.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`] if the response was lost, in which case any session that was created
    ///   times out.
    pub async fn attach(self) -> Result<Consumer<T, C>, Error> {
        if self.credit > CREDIT_MAX {
            return Err(Error::Config(format!(
                "credit must be 0 to {CREDIT_MAX} messages"
            )));
        }
        if self.credit_bytes > CREDIT_BYTES_MAX {
            return Err(Error::Config(format!(
                "credit_bytes must be at most {CREDIT_BYTES_MAX}"
            )));
        }
        let mut session = [0; 16];
        self.calls.router.random().fill(&mut session);
        let attach = v1::Attach {
            namespace: self.calls.namespace(),
            queue: self.queue,
            subscription: self.subscription,
            session: Bytes::copy_from_slice(&session),
            credit: self.credit,
            session_timeout_ms: millis("session_timeout", self.session_timeout)?,
            name: self.name,
            credit_bytes: self.credit_bytes,
            role: self.role.into(),
            priority: self.priority,
            discards: self.discards,
            executes_runs: self.executes_runs,
            needs_leases: self.needs_leases,
        };
        let settings = Settings {
            calls: self.calls,
            attach,
            restarts: self.restarts,
            limit: self.limit,
            floor: self.floor,
        };
        let (group, task) = Group::attach(settings).await?;
        Ok(Consumer {
            codec: self.codec,
            group,
            task,
            of: PhantomData,
        })
    }
}

/// An attached consumer session; also a [`futures::Stream`] of its deliveries.
///
/// The consumer reconnects automatically after a disconnect or leader change. Each [`Delivery`]
/// that the application holds stays valid if the session still has its lease, and is not delivered
/// twice. A settle whose response was lost is resent, and fails with [`Error::SettleUnknown`] if
/// its outcome cannot be determined.
///
/// A message with an expired lease is never delivered, even after a process pause or network stall.
/// Prefetched messages that are not taken in time are requeued ([`Consumer::lost_count`]).
///
/// On a partitioned queue the consumer has a session in each partition, including partitions added
/// later. It divides its credit among them, and each gets at least 1. Even if those shares add up
/// to more than the credit, the application holds no more than the credit. Surplus messages are
/// released without counting an attempt. An unavailable partition does not stop the others. Such a
/// partition delays a detach by only a few seconds, unless it has unsettled messages. Partition 0
/// must be available for the consumer to attach.
///
/// Dropping the consumer stops it immediately, and the server releases its leases after the session
/// timeout. [`Consumer::detach`] shuts down gracefully and releases them at once.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut consumer = client.queue::<u64>("orders").consumer().attach().await?;
/// while let Some(delivery) = consumer.next().await {
///     let delivery = delivery?;
///     println!("{}, attempt {}", delivery.value, delivery.attempt);
///     delivery.ack_later(); // together with others
/// }
/// for failed in consumer.settled().await? {
///     eprintln!("{}: {}", failed.position, failed.error);
/// }
/// consumer.detach().await?;
/// # Ok(())
/// # }
/// ```
pub struct Consumer<T, C> {
    codec: C,
    group: Arc<Group>,
    /// The background task that finds new partitions and divides the credit among them.
    task: JoinHandle<()>,
    of: PhantomData<fn() -> T>,
}

impl<T, C: Codec<T>> Consumer<T, C> {
    /// Waits for the next delivery. After a fatal error, which is returned once, it returns `None`.
    ///
    /// [`Error::NoLeader`] means that the session has been disconnected for the client's timeout.
    /// The consumer keeps reconnecting, so the caller may continue. A message whose body cannot be
    /// decoded is returned, with its lease, as [`ReceiveError::Undecodable`].
    ///
    /// Cancel safe: a dropped future loses no delivery.
    pub async fn next(&mut self) -> Option<Result<Delivery<T>, ReceiveError>> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    /// Returns a prefetched delivery, if there is one, without waiting.
    pub fn try_next(&mut self) -> Option<Result<Delivery<T>, ReceiveError>> {
        self.group.pop().map(|taken| self.decode(taken))
    }

    /// [`Consumer::next`] from one partition.
    pub(crate) async fn next_in(
        &mut self,
        partition: u32,
    ) -> Option<Result<Delivery<T>, ReceiveError>> {
        std::future::poll_fn(|cx| self.poll_in(cx, Some(partition))).await
    }

    fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Delivery<T>, ReceiveError>>> {
        self.poll_in(cx, None)
    }

    fn poll_in(
        &self,
        cx: &mut Context<'_>,
        only: Option<u32>,
    ) -> Poll<Option<Result<Delivery<T>, ReceiveError>>> {
        self.group
            .poll_next(cx, only)
            .map(|next| next.map(|next| self.decode(next?)))
    }

    fn decode(&self, taken: Taken) -> Result<Delivery<T>, ReceiveError> {
        let raw = Self::raw_delivery(taken)?;
        if !self.codec.accepts(&raw.content_type) {
            let problem = format!(
                "its content type is {:?}, not {:?}",
                raw.content_type,
                self.codec.content_type()
            );
            return Err(ReceiveError::Undecodable(Undecodable::new(raw, problem)));
        }
        match self.codec.decode(raw.value.clone()) {
            Ok(value) => Ok(raw.map(|_| value)),
            Err(problem) => Err(ReceiveError::Undecodable(Undecodable::new(raw, problem))),
        }
    }
}

impl<T, C> Consumer<T, C> {
    /// Builds the delivery without decoding its body.
    #[expect(deprecated, reason = "it sets every field")]
    fn raw_delivery((delivery, common): Taken) -> Result<Delivery<Bytes>, ReceiveError> {
        let v1::Delivery {
            position,
            token,
            attempt,
            published_at_ms,
            lease_left_ms,
            message,
            redelivered,
        } = delivery;
        let lease_left = Duration::from_millis(lease_left_ms);
        let is_repeat = common.executes_runs && common.shared.was_taken_earlier(token);
        let of = |meta: Meta, content_type, value| {
            let lease = Held::new(position, token, meta.key.clone(), common);
            Delivery {
                position,
                token,
                attempt,
                redelivered: redelivered || attempt > 1,
                was_interrupted: redelivered || is_repeat,
                published_at_ms,
                lease_left,
                meta,
                content_type,
                value,
                lease,
            }
        };
        match decode(message.clone()) {
            Ok((meta, body, content_type)) => Ok(of(meta, content_type, body)),
            Err(error) => {
                let problem = format!("malformed message: {error}");
                let raw = of(Meta::default(), String::new(), message);
                Err(ReceiveError::Undecodable(Undecodable::new(raw, problem)))
            }
        }
    }

    /// The subscription's lease duration.
    pub fn lease(&self) -> Duration {
        self.group.lease
    }

    /// Number of partitions that the consumer reads; 0 if the queue is not partitioned or the
    /// client is bound to one partition.
    pub fn partitions(&self) -> u32 {
        self.group.partitions()
    }

    /// Extends the leases of prefetched messages that are at least half expired. If messages wait
    /// in the buffer for longer than a lease, call this several times per lease duration. A
    /// [`Worker`](crate::Worker) does so automatically.
    pub fn extend_untaken(&self) {
        for common in self.group.session_handles() {
            let SessionHandle {
                shared,
                commands,
                timeout,
                lease,
                ..
            } = &*common;
            for (position, token) in shared.leases_to_renew(*lease) {
                let item = Item::new(
                    position,
                    token,
                    SettleAction::extend(Some(*lease)),
                    *timeout,
                    None,
                );
                // An ended session has nothing to extend.
                let _ = commands.send(Command::Settle(item));
            }
        }
    }

    /// Releases all prefetched messages.
    pub(crate) fn release_untaken(&mut self) {
        for common in self.group.session_handles() {
            if common.executes_runs {
                common.release_dropped(common.shared.drop_untaken());
            }
            while let Some(taken) = common.pop() {
                match Self::raw_delivery(taken) {
                    Ok(delivery) => delivery.settle_later(Outcome::release()),
                    Err(ReceiveError::Undecodable(broken)) => {
                        broken.take().settle_later(Outcome::release())
                    }
                    Err(ReceiveError::Session(_)) => {}
                }
            }
        }
    }

    /// Whether the session is currently connected to a leader, in at least one partition.
    pub fn is_connected(&self) -> bool {
        self.group.is_connected()
    }

    /// Sets the credit (prefetch limit), capped at 65,536; 0 stops new deliveries.
    pub fn set_credit(&self, messages: u32) {
        self.group.set_credit(messages.min(CREDIT_MAX));
    }

    /// Switches [`ConsumerBuilder::discard_parked`] on or off, for the settles that follow.
    pub fn set_discard_parked(&self, discards: bool) {
        self.group.set_discards(discards);
    }

    /// Sets the credit to 0 and makes the consumer [passive](ConsumerBuilder::passive). It keeps
    /// its leases. Returns when the change has taken effect, the session has ended, or the client's
    /// timeout has passed.
    pub async fn retire(&self) {
        self.group.retire().await;
    }

    /// Takes the failures of background settles recorded since they were last taken. Does not wait
    /// for pending settles.
    pub fn failures(&self) -> Vec<FailedSettle> {
        self.group
            .session_handles()
            .iter()
            .flat_map(|common| common.shared.take_failures())
            .collect()
    }

    /// Number of messages successfully settled so far: acknowledged, retried, released or parked.
    pub fn settled_count(&self) -> u64 {
        self.group.sum(SessionBuffer::settled_count)
    }

    /// Number of prefetched messages skipped because their lease had expired by the local clock, or
    /// because they followed such a message in order. This happens after a long pause or
    /// disconnect, or when the application consumes too slowly. The messages are redelivered to
    /// this or another consumer.
    pub fn lost_count(&self) -> u64 {
        self.group.sum(SessionBuffer::lost_count)
    }

    /// Waits for all pending settles, then returns the failures of background settles since the
    /// last call. At most 65,536 failures are kept.
    ///
    /// # Errors
    /// [`Error::Closed`] if the consumer has ended.
    pub async fn settled(&self) -> Result<Vec<FailedSettle>, Error> {
        let mut all_answered = true;
        for settled in self.group.broadcast(Command::Settled) {
            all_answered &= settled.await.is_ok();
        }
        let failures = self.failures();
        if all_answered || !failures.is_empty() {
            Ok(failures)
        } else {
            Err(Error::Closed("consumer"))
        }
    }

    /// Waits for pending settles, then ends the session and immediately releases its remaining
    /// leases.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the request could not be sent to a leader in time; [`Error::Unknown`]
    /// if it was sent but got no response. The leases are then released by the session timeout at
    /// the latest.
    pub async fn detach(self) -> Result<(), Error> {
        self.group.detach().await
    }
}

impl<T, C: Codec<T> + Unpin> Stream for Consumer<T, C> {
    type Item = Result<Delivery<T>, ReceiveError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(cx)
    }
}

impl<T, C> Drop for Consumer<T, C> {
    fn drop(&mut self) {
        self.task.abort();
        self.group.abort();
    }
}
