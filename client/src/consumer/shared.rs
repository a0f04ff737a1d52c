//! State shared by the consumer task and the application: prefetched deliveries and held lease
//! tokens.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::v1;
use quorate_simpoint::{Component, Holding};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::buffer::{LeaseState, Prefetched, Returned, State};
use super::lease_clock::{LeaseClock, LeaseDeadline};
use super::outcome::FailedSettle;
use super::resent::Resent;
use super::signal::Signal;
use crate::error::Error;
use crate::partitioned::Load;

/// Maximum settle failures kept until the application takes them.
const FAILURES_MAX: usize = 65_536;
/// How long to wait for the revocation of an expired lease.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The queue and the subscription that deliveries come from.
#[derive(Debug, Default)]
pub(crate) struct Place {
    /// The namespace, without a partition suffix. Empty means `default`.
    pub(crate) namespace: String,
    pub(crate) queue: String,
    pub(crate) subscription: String,
    /// The session's partition. If the queue is not partitioned, this stays unset until the queue
    /// gets partitions.
    pub(crate) partition: OnceLock<u32>,
}

/// A session's buffer behind a lock, with its wakers. Bounded by the credit, since the server sends
/// no more than that.
#[derive(Debug, Default)]
pub(super) struct SessionBuffer {
    pub(super) place: Place,
    state: Mutex<State>,
    waker: AtomicWaker,
    freed: Notify,
    pub(super) signal: Arc<Signal>,
}

/// Decodes only the key of a message.
#[derive(Clone, PartialEq, prost::Message)]
struct Key {
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
}

/// The next delivery, and the expired messages that were skipped and must be released.
pub(super) type Popped = (Option<v1::Delivery>, Dropped);
/// Positions and tokens of dropped messages.
pub(super) type Dropped = Vec<(u64, u64)>;

impl SessionBuffer {
    /// State for mock deliveries, which have no leases.
    pub(super) fn mock() -> Self {
        let shared = Self::default();
        shared.state.lock().auto_ack = true;
        shared
    }

    pub(super) fn of(place: Place, signal: Arc<Signal>) -> Self {
        Self {
            place,
            signal,
            ..Self::default()
        }
    }

    fn wake(&self) {
        self.waker.wake();
        self.signal.load_changed();
    }

    pub(super) fn load(&self, now: Instant) -> Load {
        self.state.lock().load(now)
    }

    /// Empties the buffer. Returns the messages to release.
    pub(super) fn drop_untaken(&self) -> Dropped {
        let mut state = self.state.lock();
        state.drop_untaken();
        std::mem::take(&mut state.dropped)
    }

    /// Whether the session was ever attached.
    pub(super) fn was_attached(&self) -> bool {
        self.state.lock().lease_clock.is_some()
    }

    /// The error that ended the session, unless it was already reported.
    pub(super) fn fatal_error(&self) -> Option<Error> {
        let state = self.state.lock();
        state.error.clone().filter(|_| state.ended)
    }

    /// The next delivery.
    pub(super) fn pop(&self) -> Popped {
        let mut state = self.state.lock();
        let popped = (
            state.pop().map(|waiting| waiting.delivery),
            std::mem::take(&mut state.dropped),
        );
        drop(state);
        self.freed.notify_one();
        popped
    }

    /// Returns the positions and tokens of prefetched messages whose lease is half expired and
    /// needs extending. Their deadlines stay unchanged until [`SessionBuffer::record_extensions`]
    /// confirms the extension.
    pub(super) fn leases_to_renew(&self, lease: Duration) -> Vec<(u64, u64)> {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.auto_ack {
            return Vec::new();
        }
        let is_due = |waiting: &&mut Prefetched| {
            waiting.due.early <= now + lease / 2
                && waiting
                    .extending
                    .is_none_or(|since| since + lease / 4 <= now)
        };
        let due = state.ready.iter_mut().filter(is_due);
        due.map(|waiting| {
            waiting.extending = Some(now);
            (waiting.delivery.position, waiting.delivery.token)
        })
        .collect()
    }

    /// Records the new deadlines of leases that the server has extended.
    pub(super) fn record_extensions(&self, leases: &BTreeMap<u64, LeaseDeadline>) {
        let mut state = self.state.lock();
        for (token, due) in leases {
            state.update_deadline(*token, *due);
        }
        for waiting in &mut state.ready {
            if let Some(due) = leases.get(&waiting.delivery.token) {
                waiting.due = *due;
                waiting.extending = None;
            }
        }
    }

    /// The deadline of a held lease; `None` if it was settled or dropped.
    pub(super) fn lease_deadline(&self, token: u64) -> Option<LeaseDeadline> {
        self.state.lock().held.get(&token).map(|lease| lease.due)
    }

    /// Remaining lease time; zero if the lease is lost, settled or expired.
    pub(super) fn lease_time_left(&self, token: u64) -> Duration {
        let state = self.state.lock();
        let kept = state
            .held
            .get(&token)
            .filter(|lease| !matches!(lease.hold, LeaseState::Lost));
        kept.map_or(Duration::ZERO, |lease| {
            lease.due.early.saturating_duration_since(Instant::now())
        })
    }

    /// Blocks later messages with this key, so that they are processed serially. Returns the lane
    /// to vacate afterwards, or `None` if the key is unordered.
    pub(super) fn occupy_lane(&self, key: &Bytes) -> Option<Bytes> {
        let mut state = self.state.lock();
        let lane = state.lane(key)?;
        state.busy.insert(lane.clone());
        Some(lane)
    }

    pub(super) fn has_lane(&self, key: &Bytes) -> bool {
        self.state.lock().lane(key).is_some()
    }

    /// Lets the next message of this lane (a key, or the whole queue in `total` order) be
    /// delivered.
    pub(super) fn vacate_lane(&self, lane: &Bytes) {
        self.state.lock().busy.remove(lane);
        self.wake();
    }

    /// Resolves when a held lease is lost or no longer tracked.
    pub(super) async fn wait_until_lost(&self, token: u64) {
        let (lost, notified) = oneshot::channel();
        if let Some(lease) = self.state.lock().held.get_mut(&token) {
            match &mut lease.hold {
                LeaseState::Kept => lease.hold = LeaseState::Watched(vec![lost]),
                LeaseState::Watched(watchers) => watchers.push(lost),
                LeaseState::Lost => return,
            }
        } else {
            return;
        }
        let _ = notified.await; // resolves when the sender is dropped
    }

    /// Whether the application's lease is known to be lost.
    pub(super) fn is_lost(&self, token: u64) -> bool {
        self.state
            .lock()
            .held
            .get(&token)
            .is_some_and(|lease| matches!(lease.hold, LeaseState::Lost))
    }

    /// Whether messages are acknowledged before delivery.
    pub(super) fn auto_ack(&self) -> bool {
        self.state.lock().auto_ack
    }

    /// Whether the buffer can take more. The credit bounds leased messages, but only this check
    /// bounds auto-acked ones.
    pub(super) fn has_capacity(&self, credit: u32) -> bool {
        let state = self.state.lock();
        !state.auto_ack || state.ready.len() < credit.max(1) as usize
    }

    /// Whether enough credit is left for deliveries to continue while settles are briefly deferred.
    pub(super) fn has_spare_credit(&self, credit: u32) -> bool {
        let state = self.state.lock();
        state.ready.len() + state.held.len() <= credit as usize / 2
    }

    /// Resolves when a message leaves the buffer.
    pub(super) async fn capacity_freed(&self) {
        self.freed.notified().await;
    }

    /// Like [`SessionBuffer::pop`], but also reports errors and the end of the session.
    pub(super) fn poll_next(
        &self,
        cx: &mut Context<'_>,
    ) -> (Poll<Option<Result<v1::Delivery, Error>>>, Dropped) {
        self.waker.register(cx.waker());
        let mut state = self.state.lock();
        let next = state.pop();
        let dropped = std::mem::take(&mut state.dropped);
        if next.is_some() || !dropped.is_empty() {
            self.freed.notify_one();
        }
        let next = match next {
            Some(waiting) => Poll::Ready(Some(Ok(waiting.delivery))),
            None => match state.error.take() {
                Some(error) => Poll::Ready(Some(Err(error))),
                None if state.ended => Poll::Ready(None),
                None => Poll::Pending,
            },
        };
        (next, dropped)
    }

    /// Buffers deliveries. A redelivery of a held token is not passed to the application.
    pub(super) fn push(&self, v1::Deliveries { deliveries, now_ms }: v1::Deliveries) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        // The clock is set at attach, before any delivery can arrive.
        let Some(lease_clock) = state.lease_clock else {
            return;
        };
        let read = Instant::now();
        for delivery in deliveries {
            let due = lease_clock.deadline_from_frame(now_ms, delivery.lease_left_ms, read);
            state.resent.record_received(delivery.token);
            if state.held.contains_key(&delivery.token) {
                state.again.insert(delivery.token);
                state.update_deadline(delivery.token, due);
            } else {
                let keyed = state.order == v1::Order::Key;
                let key = keyed.then(|| {
                    Key::decode(delivery.message.clone())
                        .unwrap_or_default()
                        .key
                });
                let key = key.unwrap_or_default();
                let held = Holding::new(Component::Client, delivery.message.len());
                state.ready.push_back(Prefetched {
                    delivery,
                    due,
                    extending: None,
                    key,
                    _held: held,
                });
            }
        }
        drop(guard);
        self.wake();
    }

    /// Records the server time from the response to a request sent at `asked`.
    pub(super) fn record_server_time(&self, asked: Instant, now_ms: u64) {
        let mut state = self.state.lock();
        let new = LeaseClock::new(asked, now_ms);
        state.lease_clock = Some(
            state
                .lease_clock
                .filter(|old| old.is_more_precise_than(&new))
                .unwrap_or(new),
        );
    }

    /// Estimated server time, in Unix milliseconds.
    pub(super) fn now_ms(&self) -> Option<u64> {
        self.state
            .lock()
            .lease_clock
            .map(|lease_clock| lease_clock.now_ms())
    }

    /// Age of the current server time sample.
    pub(super) fn time_since_sync(&self) -> Duration {
        self.state
            .lock()
            .lease_clock
            .map_or(Duration::ZERO, |lease_clock| lease_clock.age())
    }

    pub(super) fn has_prefetched(&self) -> bool {
        !self.state.lock().ready.is_empty()
    }

    /// Wakes the application if prefetched messages are blocked behind an expired lease. That block
    /// can time out without any response from the server.
    pub(super) fn wake_if_blocked_by_expiry(&self) {
        if self.state.lock().is_blocked_by_expiry() {
            self.wake();
        }
    }

    /// Drops revoked messages from the buffer, and marks held ones as lost.
    ///
    /// In `total` order, later messages are dropped too. The server revokes them one range at a
    /// time, and none may be delivered in between. Returns those later messages, which the caller
    /// must release because the server does not always revoke them. They stay leased if the revoked
    /// message was discarded, or if it was removed and the node is too old to set `is_removed`.
    pub(super) fn revoke(&self, revoked: &v1::Revoked) -> Dropped {
        let tokens = revoked_tokens(revoked);
        let mut state = self.state.lock();
        let total = state.order == v1::Order::Total && !revoked.is_removed;
        state.mark_lost(tokens.clone());
        let mut later = Dropped::new();
        state.ready.retain(|Prefetched { delivery, .. }| {
            let is_later = total
                && delivery.token >= tokens.end
                && delivery.position >= revoked.first_position;
            later.extend(is_later.then_some((delivery.position, delivery.token)));
            !is_later && !tokens.contains(&delivery.token)
        });
        for &(position, token) in &later {
            let returned = Returned::new(position, Bytes::new());
            state.returned.insert(token, returned);
        }
        drop(state);
        self.wake(); // messages behind it may be unblocked
        later
    }

    /// Drops the leases that the server revoked because this consumer retried, released or parked
    /// an earlier message. Matches by token, since new leases of the same messages may already be
    /// buffered.
    pub(super) fn drop_revoked(&self, all: &[v1::Revoked]) {
        if !all.is_empty() {
            let gone = |delivery: &v1::Delivery| {
                all.iter()
                    .any(|one| revoked_tokens(one).contains(&delivery.token))
            };
            let mut state = self.state.lock();
            state.ready.retain(|waiting| !gone(&waiting.delivery));
            all.iter()
                .for_each(|one| state.mark_lost(revoked_tokens(one)));
        }
    }

    /// Records that the application is retrying, releasing or parking a message. This blocks the
    /// messages ordered behind it.
    pub(super) fn mark_returned(&self, position: u64, token: u64, key: &Bytes) {
        let mut state = self.state.lock();
        match state.order {
            v1::Order::Total => drop(
                state
                    .returned
                    .insert(token, Returned::new(position, Bytes::new())),
            ),
            v1::Order::Key if !key.is_empty() => {
                drop(
                    state
                        .returned
                        .insert(token, Returned::new(position, key.clone())),
                );
            }
            _ => {}
        }
    }

    /// Unblocks the messages behind a settled one: either the server has reported the leases
    /// revoked with it, or the settle failed.
    pub(super) fn on_settle_answered(&self, token: u64) {
        let mut state = self.state.lock();
        state.mark_resolved(token);
        let was_returned = state.returned.remove(&token).is_some();
        drop(state);
        if was_returned {
            self.wake();
        }
    }

    /// Records that the server rejected the release of a dropped message, because the lease had
    /// expired there too. The server has also revoked the leases ordered behind it. Their
    /// deliveries may still arrive before the revocation does.
    pub(super) fn on_release_rejected(&self, token: u64) {
        let mut state = self.state.lock();
        match state.returned.get_mut(&token) {
            Some(returned) if !returned.is_revoked => {
                returned.refused_until = Some(Instant::now() + REVOCATION_TIMEOUT);
            }
            _ => {
                drop(state);
                self.on_settle_answered(token);
            }
        }
    }

    /// Resets the buffer for a new stream, whose attach request was sent at `asked`. The server
    /// redelivers prefetched messages that are still leased.
    pub(super) fn on_attached(&self, attached: &v1::Attached, asked: Instant) {
        let mut state = self.state.lock();
        state.forget_overdue();
        state.lease_clock = Some(LeaseClock::new(asked, attached.now_ms));
        if !attached.resumed {
            state.resent = Resent::default();
            state.mark_lost(0..u64::MAX);
            state.last_taken = 0;
        }
        state.last_taken_before_stream = state.last_taken;
        let State { held, returned, .. } = &mut *state;
        // A message whose retry, release or park is pending keeps blocking later messages, unless
        // the session is new.
        returned.retain(|token, _| attached.resumed && held.contains_key(token));
        state.order = attached.order();
        state.auto_ack = attached.auto_ack;
        if !attached.auto_ack {
            state.ready.clear();
        }
        state.again.clear();
        state.connected = true;
        state.error = None;
        self.set_holds_others(&mut state, attached.holds_others);
    }

    /// Whether the application may have had this lease on an earlier stream. The server resends
    /// such a lease unchanged, even if the application has given it up meanwhile.
    pub(super) fn was_taken_earlier(&self, token: u64) -> bool {
        token <= self.state.lock().last_taken_before_stream
    }

    fn set_holds_others(&self, state: &mut State, holds_others: bool) {
        if std::mem::replace(&mut state.holds_others, holds_others) != holds_others {
            self.signal.wake();
        }
    }

    pub(super) fn holds_others(&self) -> bool {
        self.state.lock().holds_others
    }

    /// Drops prefetched messages after the stream was lost, since another consumer may have them by
    /// the time they are taken.
    pub(super) fn on_stream_lost(&self) {
        let mut state = self.state.lock();
        if !state.auto_ack {
            state.ready.clear();
        }
        state.resent.on_stream_lost();
        state.connected = false;
        self.set_holds_others(&mut state, false);
    }

    /// Records that a transaction has settled the lease.
    pub(super) fn mark_committed(&self, token: u64) {
        let mut state = self.state.lock();
        state.resent.commit(token);
        if let Some(lease) = state.held.get_mut(&token) {
            lease.is_committed = true;
            self.signal.load_changed();
        }
    }

    pub(super) fn begin_stall(&self, leases: usize, held_max: usize) {
        let mut state = self.state.lock();
        state.stalled += leases;
        state.held_max = held_max;
        drop(state);
        self.wake();
    }

    pub(super) fn end_stall(&self, leases: usize) {
        self.state.lock().stalled -= leases;
        self.wake();
    }

    pub(super) fn is_committed(&self, token: u64) -> bool {
        self.state
            .lock()
            .held
            .get(&token)
            .is_some_and(|lease| lease.is_committed)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.state.lock().connected
    }

    /// Whether the token was redelivered on this stream. A redelivery proves that the lease was
    /// valid when the session resumed.
    pub(super) fn was_redelivered(&self, token: u64) -> bool {
        self.state.lock().again.contains(&token)
    }

    pub(super) fn forget(&self, token: u64) {
        self.forget_all(std::iter::once(token));
    }

    pub(super) fn forget_all(&self, tokens: impl Iterator<Item = u64>) {
        let mut state = self.state.lock();
        for token in tokens {
            state.held.remove(&token);
            state.again.remove(&token);
        }
        self.signal.load_changed();
    }

    pub(super) fn record_failure(&self, position: u64, token: u64, error: Error) {
        let mut state = self.state.lock();
        if state.failures.len() < FAILURES_MAX {
            state.failures.push(FailedSettle {
                position,
                token,
                error,
            });
        }
    }

    pub(super) fn add_settled(&self, count: u64) {
        self.state.lock().settled_count += count;
    }

    /// Number of messages dropped because their leases expired.
    pub(super) fn lost_count(&self) -> u64 {
        self.state.lock().lost_count
    }

    pub(super) fn settled_count(&self) -> u64 {
        self.state.lock().settled_count
    }

    pub(super) fn take_failures(&self) -> Vec<FailedSettle> {
        std::mem::take(&mut self.state.lock().failures)
    }

    /// Reports a non-fatal error to the application.
    pub(super) fn report_error(&self, error: Error) {
        self.state.lock().error = Some(error);
        self.wake();
    }

    /// Ends the session: deliveries stop and all leases are lost.
    pub(super) fn end(&self, error: Option<Error>) {
        let mut state = self.state.lock();
        state.mark_lost(0..u64::MAX);
        state.ready.clear();
        state.ended = true;
        state.connected = false;
        state.error = error;
        drop(state);
        self.wake();
    }
}

fn revoked_tokens(revoked: &v1::Revoked) -> std::ops::Range<u64> {
    revoked.first_token..revoked.first_token.saturating_add(u64::from(revoked.count))
}

#[cfg(test)]
#[path = "shared_test.rs"]
mod tests;
