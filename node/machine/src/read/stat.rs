//! Subscription statistics.

use quorate_simpoint::{Bug, planted};

use super::error::ReadError;
use super::rows::find;
use crate::store::{Read, StoreError};
use crate::subs::runs;
use crate::tables::chunk::Chunk;
pub use crate::tables::row::Counts;
use crate::tables::row::{Queue, Sub};
use crate::tables::time::now_ms;
use crate::tables::{SubId, chunk};

/// Exact message counts of a subscription. `length` = `ready` + `leased` + `delayed` + `retrying` +
/// `parked`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// Messages that are not done.
    pub length: u64,
    /// Messages that could be leased now.
    pub ready: u64,
    /// Messages that a consumer holds.
    pub leased: u64,
    /// Messages that are not due yet.
    pub delayed: u64,
    /// Messages that are waiting for their retry backoff.
    pub retrying: u64,
    /// Messages that are parked.
    pub parked: u64,
    /// Encoded size of the messages that are not done, in bytes.
    pub bytes: u64,
    /// How much of `bytes` compression saves. An estimate if messages finish out of order.
    pub saved_bytes: u64,
    /// The first position that is not done; 0 if there is none.
    pub first_position: u64,
    /// The position of the last message ever published; 0 if there was none.
    pub last_position: u64,
    /// Messages that were ever published under the queue's name.
    pub published: u64,
    /// Age of the message at `first_position` by replicated time, in milliseconds.
    pub oldest_age_ms: u64,
    /// Attached consumers.
    pub consumers: u32,
    /// The numbers of messages that were acknowledged, expired, dropped and so on.
    pub counts: Counts,
    /// The number of positions that the subscription has yet to scan after its creation or a seek.
    /// Not included in the other counts.
    pub unseen: u64,
    /// Dead letters and other copies that are waiting for their target queues, summed over all
    /// subscriptions of the queue. Not included in the other counts.
    pub pending_copies: u64,
}

impl Stat {
    /// Returns these statistics as they would be `passed_ms` later, if no entry was applied
    /// meanwhile.
    #[must_use]
    pub fn older_by(mut self, passed_ms: u64) -> Self {
        if self.first_position != 0 {
            self.oldest_age_ms = self.oldest_age_ms.saturating_add(passed_ms);
        }
        self
    }
}

/// Computes a subscription's statistics; an empty name means `default`. Refused if it does not
/// exist.
pub fn stat(store: &impl Read, namespace: &str, queue: &str, sub: &str) -> Result<Stat, ReadError> {
    let (id, queue, sub) = find(store, namespace, queue, sub)?;
    Ok(compute_stat(store, id, &queue, &sub)?)
}

/// The state that decides whether a receive request can get a message.
#[derive(Clone, Copy, Debug)]
pub struct Readiness {
    /// The queue's id.
    pub queue: u64,
    /// Whether the subscription is paused, or waits for partition 0 to finish the messages from
    /// before the queue was partitioned.
    pub is_paused: bool,
    /// The subscription's statistics.
    pub stat: Stat,
}

/// Reads whether a subscription can deliver a message now. See [`Readiness`].
pub fn readiness(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<Readiness, ReadError> {
    let (id, queue, sub) = find(store, namespace, queue, sub)?;
    Ok(Readiness {
        queue: id.queue.queue,
        is_paused: sub.is_stopped(),
        stat: compute_stat(store, id, &queue, &sub)?,
    })
}

/// Computes a subscription's statistics from rows that were already read.
pub(super) fn compute_stat(
    store: &impl Read,
    id: SubId,
    queue: &Queue,
    sub: &Sub,
) -> Result<Stat, StoreError> {
    let seen_end = sub.scanned_end(queue.next_position);
    let in_tail = seen_end - sub.cursor;
    let first_position = match runs::first_from(store, id, 0)? {
        Some(run) => run.first,
        None if in_tail > 0 => sub.cursor,
        None => 0,
    };
    let bytes = queue.bytes_published - sub.bytes_done;
    let (oldest_age_ms, saved_bytes) = match first_position {
        0 => (0, 0),
        first => {
            let chunk = chunk::containing(store, id.queue, first)?;
            (
                now_ms(store)?.saturating_sub(chunk.published_at_ms()),
                saved_bytes(queue, &chunk, first, bytes),
            )
        }
    };
    let ready = in_tail + sub.returned + sub.queued - sub.queued_parked;
    let parked = sub.parked + sub.queued_parked;
    let counted = if planted(Bug::LengthMiscounted) {
        0
    } else {
        sub.retrying
    };
    Ok(Stat {
        length: ready + sub.leased + sub.delayed + counted + parked,
        ready,
        leased: sub.leased,
        delayed: sub.delayed,
        retrying: sub.retrying,
        parked,
        bytes,
        saved_bytes,
        first_position,
        last_position: queue.next_position - 1,
        published: queue.published_count_from(1),
        oldest_age_ms,
        consumers: sub.consumers,
        counts: sub.counts,
        unseen: queue.published_count_from(seen_end),
        pending_copies: queue.pending,
    })
}

/// Estimates how many bytes compression saves on messages with a total size of `bytes`. The
/// messages lie between the position `first`, which is in `chunk`, and the end of the queue. The
/// estimate uses the average compression ratio of that range, so it is inexact if they are only
/// part of the range.
pub(super) fn saved_bytes(queue: &Queue, chunk: &Chunk, first: u64, bytes: u64) -> u64 {
    let all = queue
        .bytes_published
        .saturating_sub(chunk.bytes_up_to(first));
    let saved = queue
        .bytes_saved
        .saturating_sub(chunk.saved_up_to(first))
        .min(all);
    (u128::from(saved) * u128::from(bytes.min(all)) / u128::from(all.max(1))) as u64
}
