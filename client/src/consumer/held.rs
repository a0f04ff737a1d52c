//! Lease handle of a delivered message: settling, renewal and loss detection.

use std::future::Future as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::actor::Command;
use super::outcome::{Outcome, SettleAction};
use super::settle::Item;
use super::shared::{Place, SessionBuffer};
use crate::error::Error;

/// If a lease extension finds no leader, it is retried after
/// `remaining lease time / RETRY_DIVISOR`.
const RETRY_DIVISOR: u32 = 8;
/// Minimum retry delay, which prevents a busy loop just before the lease expires.
const RETRY_MIN: Duration = Duration::from_millis(5);

/// The handle to a consumer session that its deliveries share.
#[derive(Debug)]
pub(super) struct SessionHandle {
    pub(super) shared: Arc<SessionBuffer>,
    pub(super) commands: mpsc::UnboundedSender<Command>,
    /// How long a settle may take.
    pub(super) timeout: Duration,
    /// Length of a lease.
    pub(super) lease: Duration,
    /// A mock without a server: every request succeeds.
    pub(super) is_mock: bool,
    /// Whether the session's messages are workflow runs.
    pub(super) executes_runs: bool,
}

impl SessionHandle {
    /// A session for mock deliveries.
    pub(super) fn mock() -> Self {
        #[expect(clippy::disallowed_methods, reason = "nothing is ever sent")]
        let (commands, _) = mpsc::unbounded_channel();
        let shared = Arc::new(SessionBuffer::mock());
        Self {
            shared,
            commands,
            timeout: Duration::MAX,
            lease: Duration::MAX,
            is_mock: true,
            executes_runs: false,
        }
    }

    /// The next delivery of this session.
    pub(super) fn pop(self: &Arc<Self>) -> Option<(v1::Delivery, Arc<Self>)> {
        let (delivery, dropped) = self.shared.pop();
        self.release_dropped(dropped);
        delivery.map(|delivery| (delivery, self.clone()))
    }

    /// Releases messages dropped for an expired lease. The client's estimate of the deadline errs
    /// early, so the server may still consider them leased. Releasing redelivers them at once and
    /// counts no failure.
    pub(super) fn release_dropped(&self, dropped: Vec<(u64, u64)>) {
        for (position, token) in dropped {
            // If the task has ended, so has the session, and the server releases the message
            // itself.
            let mut item = Item::quiet_release(position, token, self.timeout);
            if self.executes_runs && !self.shared.was_taken_earlier(token) {
                item.delay_ms = quorate_terms::workflows::UNOPENED_DELAY_MS;
            }
            let _ = self.commands.send(Command::Settle(item));
        }
    }
}

/// A lease that a transaction settles. It may outlive the delivery.
#[derive(Clone)]
pub(crate) struct PendingAck {
    shared: Arc<SessionBuffer>,
    token: u64,
}

impl PendingAck {
    pub(crate) fn mark_committed(&self) {
        self.shared.mark_committed(self.token);
    }

    pub(crate) fn is_committed(&self) -> bool {
        self.shared.is_committed(self.token)
    }

    pub(crate) fn is_same_lease(&self, other: &Self) -> bool {
        self.token == other.token && Arc::ptr_eq(&self.shared, &other.shared)
    }

    pub(crate) fn token(&self) -> u64 {
        self.token
    }

    pub(crate) fn place(&self) -> &Place {
        &self.shared.place
    }

    /// Notifies the lease's consumer of the new partition count, if it consumes from `queue`.
    pub(crate) fn report_partition_count(&self, queue: &str, partitions: u32) {
        if self.shared.place.queue == queue {
            self.shared.signal.report_partition_count(partitions);
        }
    }
}

/// A lease held by the application. The consumer does not deliver the message again meanwhile.
#[derive(Debug)]
pub(super) struct Held {
    position: u64,
    token: u64,
    key: Bytes,
    /// The partition at the time the message was taken.
    pub(super) partition: Option<u32>,
    common: Arc<SessionHandle>,
    /// Set while a settle is in flight, or if the message needs no settle. Dropping the handle then
    /// leaves the lease alone.
    settling: AtomicBool,
    /// Set if the delivery may be dropped unsettled without a warning.
    may_drop_unsettled: AtomicBool,
}

impl Held {
    pub(super) fn new(position: u64, token: u64, key: Bytes, common: Arc<SessionHandle>) -> Self {
        let settling = AtomicBool::new(common.shared.auto_ack());
        let partition = common.shared.place.partition.get().copied();
        Self {
            position,
            token,
            key,
            partition,
            common,
            settling,
            may_drop_unsettled: AtomicBool::new(false),
        }
    }

    pub(super) fn shared(&self) -> &Arc<SessionBuffer> {
        &self.common.shared
    }

    pub(super) fn place(&self) -> &Place {
        &self.common.shared.place
    }

    pub(super) fn allow_unsettled_drop(&self) {
        self.may_drop_unsettled.store(true, Ordering::Relaxed);
    }

    pub(super) fn pending_ack(&self) -> PendingAck {
        self.allow_unsettled_drop();
        PendingAck {
            shared: Arc::clone(&self.common.shared),
            token: self.token,
        }
    }

    pub(super) fn leave(self) {
        self.allow_unsettled_drop();
    }

    /// The result of settling a mock or auto-acked message, which needs no request.
    fn local_result(&self, outcome: v1::Outcome) -> Option<Result<(), Error>> {
        if self.common.is_mock {
            return Some(Ok(()));
        }
        let result = match outcome {
            v1::Outcome::Ack => Ok(()),
            _ => Err(Error::StaleLease {
                position: self.position,
            }),
        };
        self.common.shared.auto_ack().then_some(result)
    }

    pub(super) async fn settle(&self, how: SettleAction) -> Result<(), Error> {
        let answer = self.request_settle(how);
        self.settling.store(true, Ordering::Relaxed);
        answer.await.unwrap_or(Err(Error::SettleUnknown {
            position: self.position,
        }))
    }

    pub(super) fn settle_later(&self, how: SettleAction) {
        self.settling.store(true, Ordering::Relaxed);
        let shared = &self.common.shared;
        if let Some(result) = self.local_result(how.outcome) {
            if let Err(error) = result {
                shared.record_failure(self.position, self.token, error);
            }
            return;
        }
        self.block_later_messages(how.outcome);
        let item = self.settle_item(how, None);
        if self.common.commands.send(Command::Settle(item)).is_err() {
            shared.record_failure(self.position, self.token, Error::Closed("consumer"));
        }
    }

    pub(super) fn request_settle(&self, how: SettleAction) -> oneshot::Receiver<Result<(), Error>> {
        let (reply, answer) = oneshot::channel();
        if let Some(result) = self.local_result(how.outcome) {
            let _ = reply.send(result); // cannot fail: the receiver is alive
            return answer;
        }
        self.block_later_messages(how.outcome);
        let sent = self
            .common
            .commands
            .send(Command::Settle(self.settle_item(how, Some(reply))));
        if let Err(mpsc::error::SendError(Command::Settle(item))) = sent
            && let Some(reply) = item.reply
        {
            let _ = reply.send(Err(Error::Closed("consumer")));
        }
        answer
    }

    /// If `outcome` retries, releases or parks this message, withholds the messages ordered behind
    /// it. This takes effect at once, without waiting for the server's response.
    fn block_later_messages(&self, outcome: v1::Outcome) {
        // Parking counts too, because it may park the whole key or block the messages behind it.
        if matches!(
            outcome,
            v1::Outcome::Retry | v1::Outcome::Release | v1::Outcome::Park
        ) {
            self.common
                .shared
                .mark_returned(self.position, self.token, &self.key);
        }
    }

    fn settle_item(
        &self,
        how: SettleAction,
        reply: Option<oneshot::Sender<Result<(), Error>>>,
    ) -> Item {
        Item::new(self.position, self.token, how, self.common.timeout, reply)
    }

    /// Requests that the lease end `by` from now. The default is the subscription's lease duration
    /// at attach time.
    pub(super) fn extend(&self, by: Option<Duration>) -> oneshot::Receiver<Result<(), Error>> {
        self.request_settle(SettleAction::extend(Some(by.unwrap_or(self.common.lease))))
    }

    pub(super) fn lease_duration(&self) -> Duration {
        self.common.lease
    }

    /// Estimated cluster time, in Unix milliseconds.
    pub(super) fn now_ms(&self) -> Option<u64> {
        self.common.shared.now_ms()
    }

    /// Remaining lease time.
    pub(super) fn time_left(&self) -> Duration {
        match self.common.shared.auto_ack() {
            true => Duration::MAX, // already acknowledged
            false => self.common.shared.lease_time_left(self.token),
        }
    }

    /// Resolves when the lease is revoked or expires; never for an auto-acked message.
    pub(super) async fn wait_until_lost(&self) {
        if self.common.shared.auto_ack() {
            return std::future::pending().await;
        }
        tokio::select! {
            biased;
            () = self.wait_until_expired() => {}
            () = self.common.shared.wait_until_lost(self.token) => {}
        }
    }

    /// Resolves when the lease expires by the local clock; never if it was settled or released.
    /// Every poll reads the clock, because the timer may fire late after the process was suspended.
    pub(super) async fn wait_until_expired(&self) {
        let shared = &self.common.shared;
        let sleep = tokio::time::sleep_until(Instant::now());
        tokio::pin!(sleep);
        std::future::poll_fn(|cx| {
            if shared.auto_ack() {
                return Poll::Pending;
            }
            loop {
                let Some(due) = shared.lease_deadline(self.token) else {
                    return Poll::Pending;
                };
                if due.is_expired(Instant::now()) {
                    return Poll::Ready(());
                }
                if sleep.deadline() != due.early {
                    sleep.as_mut().reset(due.early);
                }
                if sleep.as_mut().poll(cx).is_pending() {
                    return Poll::Pending;
                }
            }
        })
        .await;
    }

    /// Extends the lease for as long as it is polled. Returns when it is lost.
    pub(super) async fn keep_alive(&self) {
        if self.common.shared.auto_ack() {
            return std::future::pending().await;
        }
        tokio::select! {
            biased;
            () = self.wait_until_lost() => {}
            () = self.renew_until_failure() => {}
        }
    }

    /// Renews the lease until it expires or an extension is rejected.
    async fn renew_until_failure(&self) {
        let lease = self.common.lease;
        let until = || {
            self.common
                .shared
                .lease_deadline(self.token)
                .map_or_else(Instant::now, |due| due.early)
        };
        let mut next = until().checked_sub(lease / 2).unwrap_or_else(Instant::now);
        loop {
            tokio::time::sleep_until(next).await;
            let asked_at = Instant::now();
            let answer = tokio::time::timeout_at(until(), self.extend(None)).await;
            match answer {
                Ok(Ok(Ok(()))) => next = asked_at + lease / 2,
                // Without a leader no other consumer gets the message either, so retry until the
                // lease expires.
                Ok(Ok(Err(error))) if error.is_no_leader() || error.is_out_of_time() => {
                    let left = until().saturating_duration_since(Instant::now());
                    next = Instant::now() + (left / RETRY_DIVISOR).max(RETRY_MIN);
                }
                Ok(Ok(Err(Error::SettleUnknown { .. }))) => {
                    next = Instant::now() + RETRY_MIN;
                }
                Ok(_) | Err(_) => return,
            }
            if next >= until() {
                return tokio::time::sleep_until(until()).await;
            }
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if *self.settling.get_mut() {
            return;
        }
        if std::thread::panicking() && !*self.may_drop_unsettled.get_mut() {
            // Count a failed attempt. Otherwise a message that makes its consumer panic would never
            // reach its retry limit.
            return self.settle_later(Outcome::retry().because("the consumer panicked").into());
        }
        self.common.shared.forget(self.token);
        if !*self.may_drop_unsettled.get_mut() && !self.common.commands.is_closed() {
            let queue = self.place().queue.as_str();
            let position = self.position;
            tracing::warn!(
                queue,
                position,
                "delivery dropped without being settled; it stays leased"
            );
        }
    }
}
