//! Queues settle requests, merges them into ranges and tracks those in flight.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_proto::v1;
use quorate_simpoint::buggify;
use quorate_terms::failure;
use quorate_terms::limits::{SETTLE_MESSAGES_MAX, SETTLE_RANGES_MAX};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::lease_clock::LeaseDeadline;
use super::outcome::{Outcome, SettleAction};
use super::shared::SessionBuffer;
use crate::error::{Error, Reason};
use crate::status::refusal;

/// One message to settle.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) position: u64,
    pub(super) token: u64,
    pub(super) outcome: v1::Outcome,
    pub(super) delay_ms: u64,
    pub(super) reason: String,
    pub(super) deadline: Instant,
    /// The settle was sent but never answered, so it may have been applied.
    pub(super) uncertain: bool,
    /// The caller's reply channel; `None` for a background settle.
    pub(super) reply: Option<oneshot::Sender<Result<(), Error>>>,
    /// The client released the message on its own, so a failure is not reported. The release is not
    /// resent on a new stream. If the message is still leased, the server redelivers it on that
    /// stream.
    pub(super) quiet: bool,
    /// When the settle was requested.
    asked: Instant,
}

impl Item {
    /// Creates an item whose timeout starts now.
    pub(super) fn new(
        position: u64,
        token: u64,
        how: SettleAction,
        timeout: Duration,
        reply: Option<oneshot::Sender<Result<(), Error>>>,
    ) -> Self {
        let SettleAction {
            outcome,
            delay_ms,
            reason,
        } = how;
        let asked = Instant::now();
        let deadline = asked + timeout;
        Self {
            position,
            token,
            outcome,
            delay_ms,
            reason,
            deadline,
            uncertain: false,
            reply,
            quiet: false,
            asked,
        }
    }

    /// A best-effort release of a message that was dropped from the buffer.
    pub(super) fn quiet_release(position: u64, token: u64, timeout: Duration) -> Self {
        Self {
            quiet: true,
            ..Self::new(position, token, Outcome::release().into(), timeout, None)
        }
    }

    /// Whether the server may defer the settle. True only for a background ack: no caller awaits
    /// its response, and it frees no message for another consumer.
    fn can_wait(&self) -> bool {
        self.reply.is_none() && self.outcome == v1::Outcome::Ack
    }

    fn continues_range(&self, range: &v1::SettleRange) -> bool {
        let count = u64::from(range.count);
        self.position == range.first_position + count
            && self.token == range.first_token + count
            && i32::from(self.outcome) == range.outcome
            && self.delay_ms == range.delay_ms
            && failure::split(&self.reason) == (&range.reason, &range.stack)
    }

    fn range(&self) -> v1::SettleRange {
        let (reason, stack) = failure::split(&self.reason);
        v1::SettleRange {
            first_position: self.position,
            count: 1,
            first_token: self.token,
            outcome: self.outcome.into(),
            delay_ms: self.delay_ms,
            reason: reason.into(),
            stack: stack.into(),
        }
    }
}

/// A session's queued and in-flight settles.
#[derive(Default)]
pub(super) struct Settles {
    waiting: VecDeque<Item>,
    sent: BTreeMap<u64, Sent>,
    next_id: u64,
    /// Whether to send an empty settle, which fetches the server time.
    ask: bool,
    /// The id and send time of the server time request in flight.
    asked: Option<(u64, Instant)>,
}

/// A settle request in flight.
struct Sent {
    at: Instant,
    items: Vec<Item>,
}

impl Settles {
    pub(super) fn push(&mut self, item: Item) {
        self.waiting.push_back(item);
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn has_sent(&self) -> bool {
        !self.sent.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.sent.is_empty()
    }

    /// Requests the server time, unless such a request is already in flight.
    pub(super) fn request_time(&mut self) {
        self.ask = self.asked.is_none();
    }

    pub(super) fn wants_time(&self) -> bool {
        self.ask
    }

    /// The next settle to send.
    pub(super) fn next(&mut self) -> Option<v1::Settle> {
        if self.waiting.is_empty() {
            return std::mem::take(&mut self.ask).then(|| {
                self.next_id += 1;
                self.asked = Some((self.next_id, Instant::now()));
                v1::Settle {
                    id: self.next_id,
                    ..v1::Settle::default()
                }
            });
        }
        self.ask = false; // this response carries the time too
        let limit = if buggify("client/settle/one_at_a_time") {
            1
        } else {
            SETTLE_MESSAGES_MAX as usize
        };
        let take = self.waiting.len().min(limit);
        let mut items: Vec<Item> = self.waiting.drain(..take).collect();
        let first = items.first()?;
        // Sorting lets out-of-order acks merge into ranges. Mixed outcomes are not sorted, because
        // swapping a retry and an ack may change the result.
        if first.outcome == v1::Outcome::Ack
            && items.iter().all(|item| item.outcome == v1::Outcome::Ack)
        {
            items.sort_by_key(|item| item.token);
        }
        let mut ranges: Vec<v1::SettleRange> = Vec::new();
        let mut merged = 0;
        for item in &items {
            let full = ranges.len() == SETTLE_RANGES_MAX;
            match ranges
                .last_mut()
                .filter(|range| item.continues_range(range))
            {
                Some(range) => range.count += 1,
                None if full => break,
                None => ranges.push(item.range()),
            }
            merged += 1;
        }
        for item in items.drain(merged..).rev() {
            self.waiting.push_front(item);
        }
        self.next_id += 1;
        let with_next = items.iter().all(Item::can_wait);
        self.sent.insert(
            self.next_id,
            Sent {
                at: Instant::now(),
                items,
            },
        );
        Some(v1::Settle {
            id: self.next_id,
            ranges,
            with_next,
        })
    }

    /// Processes a response. Returns false if it matches no request.
    pub(super) fn on_settled(&mut self, settled: v1::Settled, shared: &SessionBuffer) -> bool {
        if let Some((_, at)) = self.asked.take_if(|(id, _)| *id == settled.id) {
            shared.record_server_time(at, settled.now_ms);
            return true;
        }
        let Some(Sent { at, items }) = self.sent.remove(&settled.id) else {
            return false;
        };
        shared.record_server_time(at, settled.now_ms);
        let over = items
            .iter()
            .filter(|item| item.outcome != v1::Outcome::Extend);
        let tokens: Vec<u64> = over.map(|item| item.token).collect();
        let mut done = 0;
        let mut extended = Vec::new();
        shared.drop_revoked(&settled.revoked);
        let refused = rejections_by_token(&items, &settled.refused);
        for item in items {
            let result = match refused.get(&item.token).copied().flatten() {
                Some(refused) => Err(rejection_error(&item, refused.refusal.clone(), shared)),
                None => Ok(()),
            };
            match item.outcome {
                v1::Outcome::Extend if result.is_ok() => {
                    let due =
                        LeaseDeadline::extended(item.asked, Duration::from_millis(item.delay_ms));
                    // A lease may be extended twice in one settle, and each caller needs its
                    // answer.
                    extended.push((due, item));
                    continue;
                }
                v1::Outcome::Extend => {}
                _ => done += u64::from(result.is_ok() && !item.quiet),
            }
            complete_item(item, result, shared);
        }
        // Update the deadlines before replying, so that the callers see them.
        if !extended.is_empty() {
            shared.record_extensions(
                &extended
                    .iter()
                    .map(|(due, item)| (item.token, *due))
                    .collect(),
            );
            extended
                .into_iter()
                .for_each(|(_, item)| complete_item(item, Ok(()), shared));
        }
        shared.add_settled(done);
        shared.forget_all(tokens.into_iter());
        true
    }

    /// Requeues unanswered settles at the front, in order, after the stream was lost.
    pub(super) fn requeue_unanswered(&mut self) {
        self.ask = false;
        self.asked = None;
        let sent: Vec<Item> = std::mem::take(&mut self.sent)
            .into_values()
            .flat_map(|sent| sent.items)
            .collect();
        for mut item in sent.into_iter().rev() {
            item.uncertain = true;
            self.waiting.push_front(item);
        }
        self.waiting.retain(|item| !item.quiet);
    }

    /// Fails the settles whose deadline has passed.
    pub(super) fn fail_overdue(
        &mut self,
        now: Instant,
        error: &dyn Fn() -> Error,
        shared: &SessionBuffer,
    ) {
        let mut late = Vec::new();
        for Sent { items, .. } in self.sent.values_mut() {
            late.extend(
                items
                    .extract_if(.., |item| item.deadline <= now)
                    .map(|mut item| {
                        item.uncertain = true;
                        item
                    }),
            );
        }
        self.sent.retain(|_, sent| !sent.items.is_empty());
        if self.waiting.iter().any(|item| item.deadline <= now) {
            let (over, waiting) = self
                .waiting
                .drain(..)
                .partition(|item| item.deadline <= now);
            self.waiting = waiting;
            let over: VecDeque<Item> = over;
            late.extend(over);
        }
        for item in late {
            fail_item(item, error, shared);
        }
    }

    /// Fails all settles.
    pub(super) fn fail(&mut self, error: &Error, shared: &SessionBuffer) {
        self.requeue_unanswered();
        for item in std::mem::take(&mut self.waiting) {
            fail_item(item, &|| error.clone(), shared);
        }
    }
}

/// Maps each item's token to its rejection, if any. Positions would be ambiguous, because a message
/// may have been leased again. Uses range lookups, since there may be thousands of items and
/// rejections.
fn rejections_by_token<'a>(
    items: &[Item],
    refused: &'a [v1::SettleRefused],
) -> BTreeMap<u64, Option<&'a v1::SettleRefused>> {
    if refused.is_empty() {
        return BTreeMap::new();
    }
    let mut found: BTreeMap<u64, Option<&v1::SettleRefused>> =
        items.iter().map(|item| (item.token, None)).collect();
    for range in refused {
        let end = range.first_token.saturating_add(range.count.into());
        for (_, slot) in found.range_mut(range.first_token..end) {
            slot.get_or_insert(range);
        }
    }
    found
}

fn fail_item(item: Item, error: &dyn Fn() -> Error, shared: &SessionBuffer) {
    let error = match item.uncertain {
        true => Error::SettleUnknown {
            position: item.position,
        },
        false => error(),
    };
    let token = item.token;
    if item.outcome != v1::Outcome::Extend {
        shared.forget(token);
    }
    complete_item(item, Err(error), shared);
}

/// Converts a settle's rejection to an error. A resent settle may be rejected as stale just because
/// its first attempt was applied, so its outcome is unknown. If the lease was redelivered in
/// between, the first attempt was not applied and the rejection is definite.
fn rejection_error(item: &Item, wire: Option<v1::Refusal>, shared: &SessionBuffer) -> Error {
    let refusal = refusal(wire);
    let position = item.position;
    match refusal.reason {
        Reason::StaleLease | Reason::NeverLeased | Reason::UnknownConsumer
            if item.uncertain && !shared.was_redelivered(item.token) =>
        {
            Error::SettleUnknown { position }
        }
        Reason::StaleLease => Error::StaleLease { position },
        _ => Error::Refused(refusal),
    }
}

fn complete_item(item: Item, result: Result<(), Error>, shared: &SessionBuffer) {
    match &result {
        _ if item.outcome == v1::Outcome::Extend => {}
        Err(Error::StaleLease { .. }) if item.quiet => shared.on_release_rejected(item.token),
        _ => shared.on_settle_answered(item.token),
    }
    match (item.reply, result) {
        (Some(reply), result) => drop(reply.send(result)),
        (None, Err(error)) if item.outcome != v1::Outcome::Extend && !item.quiet => {
            shared.record_failure(item.position, item.token, error);
        }
        (None, _) => {}
    }
}

#[cfg(test)]
#[path = "settle_test.rs"]
mod tests;
