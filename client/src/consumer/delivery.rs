//! A message delivered to the application, with methods to settle it and extend its lease.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_terms::workflows::{SEED_HEADER, TARGET_HEADER, is_step_id};

use super::held::{Held, SessionHandle};
use super::outcome::Outcome;
use super::shared::Place;
use crate::error::Error;
use crate::message::{Message, Meta};
use crate::trace::TraceContext;

/// A leased message. Settle it with [`ack`](Self::ack), [`retry`](Self::retry),
/// [`release`](Self::release) or [`park`](Self::park), in a
/// [`Transaction`](crate::Transaction::ack), or without waiting with
/// [`settle_later`](Self::settle_later).
///
/// If a delivery is dropped unsettled, a warning is logged and the message stays leased until the
/// lease expires or the consumer detaches. [`leave`](Self::leave) does the same without the
/// warning.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Delivery, Error, Outcome};
/// # struct Order { id: u64 }
/// # async fn charge(order: &Order, token: u64) -> Result<(), String> { Ok(()) }
/// # async fn example(delivery: Delivery<Order>) -> Result<(), Error> {
/// // The lease is extended while this runs. If it is lost anyway, the work is cancelled.
/// match delivery.while_held(charge(&delivery.value, delivery.token)).await? {
///     Ok(()) => delivery.ack().await,
///     Err(problem) => delivery.settle(Outcome::retry_after(Duration::from_secs(5)).because(problem)).await,
/// }
/// # }
/// ```
#[must_use = "a delivery that is not settled stays leased until its lease expires"]
#[derive(Debug)]
pub struct Delivery<T> {
    /// Position in the queue.
    pub position: u64,
    /// Fencing token, for use in the application's own database. Increases with every lease of the
    /// subscription.
    pub token: u64,
    /// Attempt number: 1 for the first delivery, plus one for every failure.
    pub attempt: u32,
    /// The message was leased before, whether or not that counted as an attempt.
    pub redelivered: bool,
    /// Whether the previous lease was interrupted. Same as `redelivered`, except that it is false
    /// if a workflow worker ended that lease by writing a journal record.
    pub(crate) was_interrupted: bool,
    /// Publish time, in Unix milliseconds (cluster clock).
    pub published_at_ms: u64,
    /// Id, key, subject and headers.
    pub meta: Meta,
    /// MIME type of the body; empty means unspecified.
    pub content_type: String,
    /// The decoded body.
    pub value: T,
    /// Time left on the lease when the leader sent the message.
    #[deprecated = "use the method `lease_left`, which is up to date"]
    pub lease_left: Duration,
    pub(super) lease: Held,
}

impl<T> Delivery<T> {
    /// Creates a mock delivery for tests. Every settle succeeds and the lease never expires. The
    /// position and attempt are 1 unless the test changes them.
    ///
    /// ```
    /// use quorate_client::{Delivery, Message};
    ///
    /// let mut delivery: Delivery<u32> = Delivery::by_hand(Message::new(7).key("customer-3"));
    /// delivery.attempt = 3;
    /// assert_eq!(delivery.meta.key, "customer-3");
    /// delivery.ack_later();
    /// ```
    #[doc(alias = "mock")]
    #[expect(deprecated, reason = "it sets every field")]
    pub fn by_hand(message: impl Into<Message<T>>) -> Self {
        let Message { value, meta } = message.into();
        let lease = Held::new(1, 1, meta.key.clone(), Arc::new(SessionHandle::mock()));
        let position = 1;
        let token = 1;
        let attempt = 1;
        Self {
            position,
            token,
            attempt,
            redelivered: false,
            was_interrupted: false,
            published_at_ms: 0,
            lease_left: Duration::MAX,
            meta,
            content_type: String::new(),
            value,
            lease,
        }
    }

    /// Name of the source queue.
    pub fn queue(&self) -> &str {
        &self.lease.place().queue
    }

    /// Name of the source subscription.
    pub fn subscription(&self) -> &str {
        match self.lease.place().subscription.as_str() {
            "" => "default",
            name => name,
        }
    }

    /// The partition that the message's position and lease token belong to. `None` if the queue is
    /// not partitioned and the client is not bound to a partition.
    pub fn partition(&self) -> Option<u32> {
        self.lease.partition
    }

    /// Returns a key that identifies this message in this subscription, and is the same in every
    /// redelivery. Unlike the message's id, the key always exists and is never reused.
    pub fn idempotency_key(&self) -> String {
        let namespace = Some(&*self.place().namespace).filter(|name| !name.is_empty());
        let namespace = namespace.unwrap_or("default");
        let place = format!("{namespace}/{}/{}", self.queue(), self.subscription());
        // Identify a workflow step by its id, since it may be published again at another position.
        if self.step_subscription().is_some() {
            let step = String::from_utf8_lossy(self.step_id());
            // Use the bare step id, as the workflow's own worker does for the steps that it runs. A
            // step then keeps its idempotency key if it is moved from that worker to a queue.
            return match self.is_step() {
                true => step.into(),
                false => format!("{place}/{step}"),
            };
        }
        let partition = self.partition().unwrap_or(0);
        format!(
            "{place}/{partition}/{}/{}",
            self.position, self.published_at_ms
        )
    }

    /// Whether this message is a workflow step, and this subscription must supply the step's
    /// result.
    #[doc(hidden)]
    pub fn is_step(&self) -> bool {
        self.step_subscription() == Some(self.subscription().as_bytes())
    }

    /// The subscription that serves this workflow step; `None` for a forwarded copy of a step, or
    /// any other message.
    fn step_subscription(&self) -> Option<&[u8]> {
        let target = self.meta.header(TARGET_HEADER)?;
        let prefix = format!("{}/{}/", self.queue(), self.meta.id);
        let serving = target.strip_prefix(prefix.as_bytes());
        // A step id in a header can be trusted: the server strips such headers from messages that
        // are not workflow steps.
        serving.filter(|_| is_step_id(self.step_id()))
    }

    fn step_id(&self) -> &[u8] {
        let seed = self.meta.header(SEED_HEADER);
        seed.unwrap_or(self.meta.id.as_bytes())
    }

    /// A conservative estimate of the remaining lease time: the lease cannot expire sooner. Zero if
    /// the lease has expired, was lost or was settled. With auto-ack there is no lease, and this is
    /// [`Duration::MAX`].
    pub fn lease_left(&self) -> Duration {
        self.lease.time_left()
    }

    /// The trace context that the publisher attached, if any.
    pub fn trace_context(&self) -> Option<TraceContext> {
        TraceContext::of(&self.meta)
    }

    /// Acknowledges the message. Returns once the acknowledgement is on disk on a majority of
    /// nodes.
    ///
    /// # Errors
    /// [`Error::StaleLease`] if the lease had already ended; [`Error::SettleUnknown`] if the
    /// outcome is unknown; [`Error::NoLeader`] if the request could not be sent in time.
    pub async fn ack(self) -> Result<(), Error> {
        self.settle(Outcome::Ack).await
    }

    /// Reports a failure: counts an attempt and redelivers the message after the subscription's
    /// backoff.
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    #[doc(alias = "nack")]
    pub async fn retry(self) -> Result<(), Error> {
        self.settle(Outcome::retry()).await
    }

    /// Reports a failure: counts an attempt and redelivers the message after the given delay, with
    /// millisecond precision.
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    pub async fn retry_after(self, after: Duration) -> Result<(), Error> {
        self.settle(Outcome::retry_after(after)).await
    }

    /// Parks (dead-letters) the message; see [`Outcome::Park`].
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    #[doc(alias = "dead_letter")]
    pub async fn park(self, reason: impl Into<String>) -> Result<(), Error> {
        self.settle(Outcome::park(reason)).await
    }

    /// Requeues the message immediately without counting an attempt.
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    #[doc(alias = "requeue")]
    pub async fn release(self) -> Result<(), Error> {
        self.settle(Outcome::release()).await
    }

    /// Requeues the message after the given delay, with millisecond precision, without counting an
    /// attempt.
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    pub async fn snooze(self, after: Duration) -> Result<(), Error> {
        self.settle(Outcome::snooze(after)).await
    }

    /// Returns the duration until `time` by the cluster clock, or zero if it has passed. Use it to
    /// pass an absolute time to [`Outcome::retry_after`] or [`Outcome::snooze`].
    ///
    /// ```no_run
    /// # use std::time::SystemTime;
    /// # use quorate_client::{Delivery, Outcome};
    /// # fn example(delivery: &Delivery<u64>, opening: SystemTime) -> Outcome {
    /// Outcome::snooze(delivery.until(opening))
    /// # }
    /// ```
    pub fn until(&self, time: SystemTime) -> Duration {
        let ms = time
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_millis());
        let now_ms = self.lease.now_ms().unwrap_or(self.published_at_ms);
        Duration::from_millis(u64::try_from(ms).unwrap_or(u64::MAX).saturating_sub(now_ms))
    }

    /// Settles the message with any outcome. Returns once the outcome is on disk on a majority of
    /// nodes.
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    pub async fn settle(self, outcome: Outcome) -> Result<(), Error> {
        self.lease.settle(outcome.into()).await
    }

    /// Like [`Delivery::ack`], but does not wait, so acknowledgements can be batched.
    /// [`crate::Consumer::settled`] reports failures.
    pub fn ack_later(self) {
        self.settle_later(Outcome::Ack);
    }

    /// Reports the message's outcome like [`Delivery::settle`], but does not wait for confirmation.
    pub fn settle_later(self, outcome: Outcome) {
        self.lease.settle_later(outcome.into());
    }

    /// Drops the delivery without settling it. The message is redelivered when the lease expires,
    /// which counts as a failure, or when the consumer detaches.
    pub fn leave(self) {
        self.lease.leave();
    }

    /// Extends the lease to end `by` from now, with millisecond precision. `None` uses
    /// [`Consumer::lease`](crate::Consumer::lease).
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    pub async fn extend(&self, by: Option<Duration>) -> Result<(), Error> {
        self.lease
            .extend(by)
            .await
            .unwrap_or(Err(Error::SettleUnknown {
                position: self.position,
            }))
    }

    /// Runs `work` and renews the lease each time half of it has elapsed. If the lease is lost
    /// anyway, the future is dropped, because another consumer may have the message by then. The
    /// work does not start if the lease has already expired, and does not resume if the process was
    /// suspended past the deadline.
    ///
    /// # Errors
    /// [`Error::StaleLease`] if the lease was revoked or expired, or the consumer ended, before the
    /// work finished.
    pub async fn while_held<R>(&self, work: impl Future<Output = R>) -> Result<R, Error> {
        tokio::select! {
            biased;
            () = self.lease.wait_until_expired() => {
                Err(Error::StaleLease { position: self.position })
            }
            result = work => Ok(result),
            () = self.lease.keep_alive() => Err(Error::StaleLease { position: self.position }),
        }
    }

    /// Resolves when the lease is lost without being settled: the server revoked it, its session
    /// ended, or it expired by the local clock ([`Delivery::lease_left`]).
    pub async fn revoked(&self) {
        self.lease.wait_until_lost().await;
    }

    /// Converts the body and keeps everything else.
    #[expect(deprecated, reason = "it moves every field")]
    pub(super) fn map<U>(self, with: impl FnOnce(T) -> U) -> Delivery<U> {
        let Self {
            position,
            token,
            attempt,
            redelivered,
            was_interrupted,
            published_at_ms,
            lease_left,
            meta,
            content_type,
            value,
            lease,
        } = self;
        let value = with(value);
        Delivery {
            position,
            token,
            attempt,
            redelivered,
            was_interrupted,
            published_at_ms,
            lease_left,
            meta,
            content_type,
            value,
            lease,
        }
    }

    /// The queue, subscription and partition of the lease.
    pub(crate) fn place(&self) -> &Place {
        self.lease.place()
    }

    /// The duration to extend the lease by, chosen never to shorten it; `None` without a lease.
    pub(crate) fn renewal(&self) -> Option<Duration> {
        Some(self.lease.time_left().max(self.lease.lease_duration()))
            .filter(|length| *length != Duration::MAX)
    }

    /// Hands the settling of this delivery to a transaction.
    pub(crate) fn pending_ack(&self) -> super::PendingAck {
        self.lease.pending_ack()
    }

    /// Suppresses the warning about an unsettled drop, because other code is responsible for
    /// settling.
    pub(crate) fn allow_unsettled_drop(&self) {
        self.lease.allow_unsettled_drop();
    }

    /// [`Delivery::settle_later`] for a delivery that is shared by reference.
    pub(crate) fn settle_shared(&self, outcome: Outcome) {
        self.lease.settle_later(outcome.into());
    }
}
