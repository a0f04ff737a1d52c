//! Tracks unconfirmed messages in order, batches them and assigns sequence numbers. Does no I/O.

use std::collections::VecDeque;
use std::mem::size_of;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::keyless::Detour;
use super::receipt::{Confirmed, Receipt};
use crate::error::Error;

/// A message submitted for sending.
pub(super) struct Item {
    /// The encoded message.
    pub(super) message: Bytes,
    /// The permits that the message holds in the session's byte window. 0 if it counts against
    /// another session's window.
    pub(super) share: u32,
    pub(super) submitted_at: Instant,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<Confirmed, Error>>,
    /// Set if the message may go to another partition when this one is full.
    pub(super) detour: Option<Detour>,
}

impl Item {
    /// Approximate size in memory and on the wire, in bytes.
    pub(super) fn bytes(&self) -> usize {
        message_size(&self.message)
    }
}

/// The approximate size of an encoded message in memory and on the wire, in bytes.
pub(super) fn message_size(message: &Bytes) -> usize {
    size_of::<Item>() + message.len()
}

/// The capacity that completed messages return to the in-flight window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Freed {
    pub(super) messages: usize,
    pub(super) bytes: usize,
}

impl Freed {
    fn add(&mut self, item: &Item) {
        self.messages += usize::from(item.share > 0);
        self.bytes += item.share as usize;
    }
}

/// Consecutive messages that are sent and confirmed together. A batch is resent whole, never
/// regrouped.
struct Batch {
    first_seq: u64,
    items: Vec<Item>,
    /// Whether the batch was sent on any stream, and so may be stored. For a batch sent before the
    /// session was last opened, [`Ledger::stored`] tells whether it was stored.
    ever_sent: bool,
    /// Whether the server rejected the batch for a gap in the sequence numbers, left by an earlier
    /// rejection. The batch is resent on the next stream.
    gap: bool,
}

impl Batch {
    fn end_seq(&self) -> u64 {
        self.first_seq + self.items.len() as u64
    }
}

/// A session's unconfirmed messages, in order.
pub(super) struct Ledger {
    batches: VecDeque<Batch>,
    /// Messages not yet assigned to a batch.
    waiting: VecDeque<Item>,
    /// How many of `batches`, from the front, were sent on this stream.
    sent: usize,
    /// How many of the batches sent on this stream have no response yet.
    unanswered: usize,
    /// Highest sequence number with a receipt.
    confirmed: u64,
    /// Highest sequence number stored when the session was last opened. Messages up to here are
    /// stored even without a receipt. Later ones are not, and the new epoch fences any still in
    /// flight.
    stored: u64,
    pub(super) limits: BatchLimits,
    /// The total size of `waiting`, in bytes.
    waiting_bytes: usize,
    /// How many messages at the front of `waiting` skip the linger, because a flush waits for them.
    hurried: usize,
}

/// Limits that decide when a batch is complete.
#[derive(Clone, Copy)]
pub(super) struct BatchLimits {
    /// Maximum messages per batch.
    pub(super) messages: usize,
    /// Maximum bytes per batch.
    pub(super) bytes: usize,
    /// How long an incomplete batch waits for more messages.
    pub(super) linger: Duration,
    /// The in-flight window's limits, in messages and bytes. When it is full, no more messages can
    /// join a batch, so the batch is sent without lingering.
    pub(super) window: (usize, usize),
    /// Whether to compress batches. `None` means yes, unless the leader is on this machine.
    pub(super) compress: Option<bool>,
}

impl Ledger {
    pub(super) fn new(last_seq: u64, limits: BatchLimits) -> Self {
        Self {
            batches: VecDeque::new(),
            waiting: VecDeque::new(),
            sent: 0,
            unanswered: 0,
            confirmed: last_seq,
            stored: last_seq,
            limits,
            waiting_bytes: 0,
            hurried: 0,
        }
    }

    pub(super) fn push(&mut self, item: Item) {
        self.waiting_bytes += item.bytes();
        self.waiting.push_back(item);
    }

    /// Lets the messages queued so far skip the linger.
    pub(super) fn skip_linger(&mut self) {
        self.hurried = self.waiting.len();
    }

    /// Until when the next batch waits for more messages; `None` if it does not.
    pub(super) fn lingers_until(&self) -> Option<Instant> {
        let BatchLimits {
            messages,
            bytes,
            linger,
            window,
            ..
        } = self.limits;
        if linger.is_zero() || self.hurried > 0 || self.sent < self.batches.len() {
            return None;
        }
        let full = self.waiting.len() >= messages.min(window.0)
            || self.waiting_bytes >= bytes.min(window.1);
        self.waiting
            .front()
            .filter(|_| !full)
            .map(|oldest| oldest.submitted_at + linger)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.sent < self.batches.len() || !self.waiting.is_empty()
    }

    /// How many batches were sent on the current stream and have no response yet.
    pub(super) fn unanswered(&self) -> usize {
        self.unanswered
    }

    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// The deadline of the oldest unconfirmed message. Responses arrive in order, so no other
    /// deadline needs checking.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let oldest = self
            .batches
            .front()
            .and_then(|batch| batch.items.first())
            .or_else(|| self.waiting.front());
        oldest.map(|item| item.deadline)
    }

    /// The next batch to send on this stream; `None` if all were sent.
    pub(super) fn next_batch(&mut self, queue: &str) -> Option<v1::PublishBatch> {
        if self.sent == self.batches.len() {
            let batch = self.form_batch()?;
            self.batches.push_back(batch);
        }
        let acked_seq = self.acked_seq();
        let batch = self.batches.get_mut(self.sent)?;
        batch.ever_sent = true;
        self.sent += 1;
        self.unanswered += 1;
        Some(v1::PublishBatch {
            queue: queue.to_owned(),
            first_seq: batch.first_seq,
            acked_seq,
            messages: batch
                .items
                .iter()
                .map(|item| item.message.clone())
                .collect(),
            close: false,
        })
    }

    /// The sequence number up to which every message has a receipt.
    pub(super) fn acked_seq(&self) -> u64 {
        self.batches
            .front()
            .map_or(self.confirmed, |batch| batch.first_seq - 1)
    }

    fn form_batch(&mut self) -> Option<Batch> {
        let first = self.waiting.pop_front()?;
        let mut bytes = first.bytes();
        let mut items = Vec::with_capacity(self.limits.messages.min(1 + self.waiting.len()));
        items.push(first);
        while items.len() < self.limits.messages
            && !buggify("client/ledger/small_batch")
            && self
                .waiting
                .front()
                .is_some_and(|item| bytes + item.bytes() <= self.limits.bytes)
        {
            let Some(item) = self.waiting.pop_front() else {
                break;
            };
            bytes += item.bytes();
            items.push(item);
        }
        self.waiting_bytes -= bytes;
        self.hurried = self.hurried.saturating_sub(items.len());
        let first_seq = self
            .batches
            .back()
            .map_or(self.confirmed + 1, Batch::end_seq);
        Some(Batch {
            first_seq,
            items,
            ever_sent: false,
            gap: false,
        })
    }

    /// Prepares to resend all unanswered batches on a new stream, given that the session has stored
    /// everything up to `last_seq`. Stored batches keep their sequence numbers. Batches that follow
    /// a rejected one are renumbered to close the gap.
    pub(super) fn rewind(&mut self, last_seq: u64) {
        self.sent = 0;
        self.unanswered = 0;
        self.stored = last_seq.max(self.confirmed);
        if planted(Bug::ClientForgetsUnanswered) {
            self.batches.retain(|batch| !batch.ever_sent);
        }
        if planted(Bug::ClientReordersOnReconnect) {
            let unstored = self
                .batches
                .partition_point(|batch| batch.first_seq <= self.stored);
            self.batches.make_contiguous()[unstored..].reverse();
        }
        let mut next = self.stored + 1;
        for batch in &mut self.batches {
            batch.gap = false;
            batch.ever_sent = batch.first_seq <= self.stored;
            if !batch.ever_sent {
                batch.first_seq = next;
            }
            next = next.max(batch.end_seq());
        }
    }

    /// Whether the batch that starts at `first_seq` is known to be stored, though its receipt has
    /// not arrived.
    pub(super) fn is_stored(&self, first_seq: u64) -> bool {
        (self.confirmed + 1..=self.stored).contains(&first_seq)
    }

    /// Injects the simulator's [`Bug::ClientResendsUnderNewSeq`]: renumbers every batch after
    /// `stored`, even if it is stored.
    pub(super) fn renumber_after(&mut self, stored: u64) {
        let mut next = stored + 1;
        for batch in &mut self.batches {
            batch.first_seq = next;
            next = batch.end_seq();
        }
    }

    /// Completes the messages of a receipt. Returns `None` if it does not match what was sent. A
    /// duplicate receipt changes nothing.
    pub(super) fn confirm(&mut self, receipt: &v1::Receipt) -> Option<Freed> {
        let count: u64 = receipt
            .positions
            .iter()
            .map(|run| u64::from(run.count))
            .sum();
        let batches = self.remove_batches(receipt.first_seq, count)?;
        let mut positions = receipt.positions.iter().flat_map(|run| {
            (0..u64::from(run.count))
                .map(move |i| (run.first_position.saturating_add(i), run.duplicate))
        });
        if !batches.is_empty() {
            self.confirmed = self.confirmed.max(receipt.first_seq + count - 1);
        }
        let mut freed = Freed::default();
        let partitions = receipt.partitions;
        let items = batches.into_iter().flat_map(|batch| batch.items);
        for (item, (position, duplicate)) in items.zip(&mut positions) {
            freed.add(&item);
            let receipt = Receipt {
                position,
                duplicate,
            };
            let _ = item.reply.send(Ok(Confirmed {
                receipt,
                partitions,
                moved_to: None,
            }));
        }
        Some(freed)
    }

    /// Fails permanently rejected messages with `error`. This leaves a gap in the sequence numbers
    /// until [`Ledger::rewind`]. Do not call it for batches that are [stored](Ledger::is_stored).
    pub(super) fn refuse(&mut self, first_seq: u64, count: u64, error: &Error) -> Option<Freed> {
        let mut freed = Freed::default();
        for mut item in self
            .remove_batches(first_seq, count)?
            .into_iter()
            .flat_map(|batch| batch.items)
        {
            if let Some(detour) = item.detour.take().filter(|_| error.is_backpressure()) {
                detour.start(item, error.clone());
                continue;
            }
            freed.add(&item);
            let _ = item.reply.send(Err(error.clone()));
        }
        Some(freed)
    }

    /// Splits batches that were rejected for one invalid message. Each message is resent alone on
    /// the next stream, so that the valid ones are stored. Returns `None` if `first_seq` and
    /// `count` do not match the batches sent.
    pub(super) fn split_rejected(&mut self, first_seq: u64, count: u64) -> Option<()> {
        let at = self
            .batches
            .partition_point(|batch| batch.first_seq < first_seq);
        let items = self
            .remove_batches(first_seq, count)?
            .into_iter()
            .flat_map(|batch| batch.items);
        let single = |(first_seq, item)| Batch {
            first_seq,
            items: vec![item],
            ever_sent: true,
            gap: true,
        };
        let behind = self.batches.split_off(at);
        self.batches.extend((first_seq..).zip(items).map(single));
        self.sent += self.batches.len() - at;
        self.batches.extend(behind);
        Some(())
    }

    /// Marks a batch as rejected because of an earlier gap. It is resent on the next stream.
    pub(super) fn mark_gap(&mut self, first_seq: u64) {
        if let Some(batch) = self
            .batches
            .iter_mut()
            .take(self.sent)
            .find(|b| b.first_seq == first_seq && !b.gap)
        {
            batch.gap = true;
            self.unanswered -= 1;
        }
    }

    /// Removes the batches that hold exactly the `count` messages from sequence number `first_seq`.
    fn remove_batches(&mut self, first_seq: u64, count: u64) -> Option<Vec<Batch>> {
        if self
            .batches
            .front()
            .is_none_or(|batch| first_seq < batch.first_seq)
        {
            return Some(Vec::new()); // answered before
        }
        let at = self
            .batches
            .iter()
            .take(self.sent)
            .position(|batch| batch.first_seq == first_seq)?;
        let mut end = at;
        let mut left = count;
        while left > 0 {
            let batch = self.batches.get(end).filter(|_| end < self.sent)?;
            left = left.checked_sub(batch.items.len() as u64)?;
            end += 1;
        }
        let taken: Vec<Batch> = self.batches.drain(at..end).collect();
        self.sent -= taken.len();
        self.unanswered -= taken.iter().filter(|batch| !batch.gap).count();
        Some(taken)
    }

    /// Reports an unknown outcome for batches that are stored but not yet relayed to their
    /// partition. This covers the oldest batch, which got the error `cause`. It also covers all
    /// batches stored before the session was last opened.
    pub(super) fn fail_in_transit(&mut self, cause: &Error) {
        let last = self
            .batches
            .front()
            .map_or(0, |oldest| oldest.first_seq)
            .max(self.stored);
        while let Some(batch) = self
            .batches
            .pop_front_if(|batch| batch.ever_sent && batch.first_seq <= last)
        {
            batch
                .items
                .into_iter()
                .for_each(|item| drop(item.reply.send(Err(cause.clone().unknown()))));
        }
    }

    /// Fails all messages. Sent ones get an unknown outcome, unless the error says that they are
    /// not stored. Unsent ones get `error` itself.
    pub(super) fn fail(&mut self, error: &Error) {
        for batch in self.batches.drain(..) {
            let error = match batch.ever_sent
                && !matches!(error, Error::Behind { .. } | Error::Lost { .. })
            {
                true => Error::Unknown {
                    cause: Box::new(error.clone()),
                },
                false => error.clone(),
            };
            batch
                .items
                .into_iter()
                .for_each(|item| drop(item.reply.send(Err(error.clone()))));
        }
        self.waiting
            .drain(..)
            .for_each(|item| drop(item.reply.send(Err(error.clone()))));
    }
}

#[cfg(test)]
#[path = "ledger_test.rs"]
mod tests;
