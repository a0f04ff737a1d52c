//! Enforces the size limits of queues and subscriptions. They are exact because they are checked at
//! apply time. A queue's length is that of its longest subscription.

use super::complete::drop_part;
use super::runs;
use super::scan::move_tail_to_run;
use crate::command::{OnFull, QueueSettings};
use crate::error::Stop;
use crate::joins::Joining;
use crate::limits::JOINS_RESERVE_BYTES;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::row::{Namespace, Queue, Sub};
use crate::tables::{QueueId, SubId, chunk};
use crate::transit::Placing;
use crate::tx::Tx;
use crate::work::Kind;
use crate::{lookup, outbox, quotas};

/// Refuses messages of these lengths if they exceed a limit of the namespace, the queue or a
/// subscription, unless dropping older messages will make room. `shared` is the size of a body that
/// is already stored for several queues, and so needs no further quota.
pub(crate) fn check_capacity<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    lengths: &[u32],
    shared: u32,
    is_copy: bool,
) -> Result<(), Stop> {
    let more = lengths
        .iter()
        .copied()
        .map(u64::from)
        .sum::<u64>()
        .saturating_sub(shared.into());
    // Backpressure does not apply to dead letters and other copies: two queues could otherwise
    // block each other's copies forever.
    if !is_copy && !lengths.is_empty() {
        outbox::check_backpressure(tx.queue(queue)?)?;
    }
    let is_exempt =
        tx.joining >= Joining::Exempt && !(is_copy && exceeds_joins_reserve(tx, queue)?);
    let more = if is_exempt { 0 } else { more };
    let mut counts: Namespace = *tx.namespace(queue.namespace)?;
    if is_copy {
        counts.pinned_bytes = 0;
    }
    quotas::check_bytes_with_allowance(&counts, more, tx.quota_allowance)?;
    if lengths.is_empty() || !is_limited(tx, queue)? || admits_oversized(tx, queue, lengths)? {
        return Ok(());
    }
    let mut sizes = backlog_sizes(tx, queue)?;
    if tx.joining == Joining::Replacing {
        sizes.iter_mut().for_each(|size| size.messages = 0);
    }
    let settings = settings_without_ready_limits(tx.queue(queue)?);
    match check_limits(&settings, &sizes, lengths, || lookup::subs(&tx.rows, queue))? {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

/// Whether this queue alone exceeds the byte quota by more than `JOINS_RESERVE_BYTES`. Messages
/// that fan-ins and events relay here are otherwise exempt from the quota, because partition 0
/// checked it when the fan-in or event began. Only this queue's size counts, so that other queues
/// cannot block its messages.
fn exceeds_joins_reserve<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<bool, StoreError> {
    let namespace = tx.namespace(queue.namespace)?;
    let quota = namespace.quotas().bytes;
    let bytes_max = quota.saturating_add(JOINS_RESERVE_BYTES);
    if quota == 0 || namespace.stored_bytes() <= bytes_max {
        return Ok(false);
    }
    let row = tx.queue(queue)?;
    if !row.settings.retain.has_bounds() && row.log.is_none() && !row.subs.is_empty() {
        return Ok(backlog_sizes(tx, queue)?
            .iter()
            .any(|size| size.bytes > bytes_max));
    }
    let Some(oldest) = chunk::first_from(&tx.rows, queue, 0)? else {
        return Ok(false);
    };
    Ok(tx
        .queue(queue)?
        .bytes_published
        .saturating_sub(oldest.bytes_up_to(oldest.first))
        > bytes_max)
}

/// Whether this is a single message, relayed from another partition, that alone exceeds the queue's
/// byte limit. Such a message must not be refused forever: it would block all later relayed
/// messages, and its publisher can no longer be notified.
pub(crate) fn is_oversized<S: Store>(tx: &Tx<'_, S>, queue: QueueId, lengths: &[u32]) -> bool {
    let limit = || {
        tx.loaded_queue(queue)
            .map_or(0, |row| row.settings.max_bytes)
    };
    matches!(tx.placing, Placing::Arrived | Placing::Passing)
        && matches!(lengths, [only] if exceeds_limit((*only).into(), limit()))
}

/// Whether a relayed message that alone exceeds the queue's byte limit is admitted anyway. It is if
/// the queue is empty, or drops its oldest messages when full.
pub(crate) fn admits_oversized<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    lengths: &[u32],
) -> Result<bool, StoreError> {
    Ok(is_oversized(tx, queue, lengths)
        && (tx.queue(queue)?.settings.on_full() == OnFull::DropOldest
            || backlog_sizes(tx, queue)?
                .iter()
                .all(|size| size.messages == 0)))
}

/// Checks a publish against the limits like [`check_capacity`], but on rows that are already
/// loaded. Returns the refusal, if any. A refusal for lag names the first subscription in `names`
/// that lags too far.
pub(crate) fn capacity_refusal(
    queue: &Queue,
    subs: &[(SubId, Sub)],
    lengths: &[u32],
    names: impl FnOnce() -> Result<Vec<(String, SubId)>, StoreError>,
) -> Result<Option<Refusal>, StoreError> {
    let size = |(id, sub): &(SubId, Sub)| Size::of(*id, sub, queue);
    let sizes: Vec<Size> = subs.iter().map(size).collect();
    check_limits(
        &settings_without_ready_limits(queue),
        &sizes,
        lengths,
        names,
    )
}

/// A queue's settings without the limits that count only ready messages. [`super::ready_limit`]
/// enforces those.
fn settings_without_ready_limits(queue: &Queue) -> QueueSettings {
    match queue.ready_limit {
        Some(_) => QueueSettings {
            max_length: 0,
            max_bytes: 0,
            ..queue.settings
        },
        None => queue.settings,
    }
}

fn check_limits(
    settings: &QueueSettings,
    sizes: &[Size],
    lengths: &[u32],
    names: impl FnOnce() -> Result<Vec<(String, SubId)>, StoreError>,
) -> Result<Option<Refusal>, StoreError> {
    let longest = sizes.iter().map(|size| size.messages).max().unwrap_or(0);
    let biggest = sizes.iter().map(|size| size.bytes).max().unwrap_or(0);
    let QueueSettings {
        max_length,
        max_bytes,
        ..
    } = *settings;
    let lengths = lengths.iter().copied().map(u64::from);
    let count = lengths.len() as u64;
    let bytes = lengths.clone().sum::<u64>();
    let refused = |what, holds, more, limit| {
        Ok(Some(Refusal::QueueFull {
            what,
            holds,
            more,
            limit,
        }))
    };
    if settings.on_full() == OnFull::DropOldest {
        let largest = lengths.max().unwrap_or(0);
        if exceeds_limit(largest, max_bytes) {
            return refused("bytes", biggest, largest, max_bytes);
        }
    } else if exceeds_limit(longest + count, max_length) {
        return refused("messages", longest, count, max_length);
    } else if exceeds_limit(biggest + bytes, max_bytes) {
        return refused("bytes", biggest, bytes, max_bytes);
    }
    let lags = |size: &&Size| !size.drops && exceeds_limit(size.messages + count, size.max_lag);
    if !sizes.iter().any(|size| lags(&size)) {
        return Ok(None);
    }
    for (subscription, id) in names()? {
        if let Some(size) = sizes.iter().filter(lags).find(|size| size.id == id) {
            let holds = size.messages;
            let limit = size.max_lag;
            return Ok(Some(Refusal::LagReached {
                subscription,
                holds,
                more: count,
                limit,
            }));
        }
    }
    Ok(None)
}

/// After a publish, drops the oldest messages of each subscription that exceeds a limit.
pub(crate) fn drop_excess<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    published: u64,
    bytes: u64,
) -> Result<(), StoreError> {
    if !is_limited(tx, queue)? {
        return Ok(());
    }
    let settings = settings_without_ready_limits(tx.queue(queue)?);
    let (max_length, max_bytes) = match settings.on_full() {
        OnFull::DropOldest => (settings.max_length, settings.max_bytes),
        OnFull::Reject | OnFull::Unspecified => (0, 0),
    };
    let over = |holds: u64, limit: u64| {
        if limit == 0 {
            0
        } else {
            holds.saturating_sub(limit)
        }
    };
    for size in backlog_sizes(tx, queue)? {
        let lag = if size.drops {
            over(size.messages, size.max_lag)
        } else {
            0
        };
        let excess = over(size.messages, max_length).max(lag);
        let excess_bytes = over(size.bytes, max_bytes);
        drop_oldest(tx, size.id, excess, excess_bytes, published, bytes)?;
    }
    Ok(())
}

fn exceeds_limit(sum: u64, limit: u64) -> bool {
    limit != 0 && sum > limit
}

/// Whether a queue has a size limit, or one of its subscriptions has a lag limit.
pub(crate) fn is_limited<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<bool, StoreError> {
    let row = tx.queue(queue)?;
    let limited = row.settings.max_length != 0 || row.settings.max_bytes != 0;
    let subs = row.subs.len();
    for at in 0..subs {
        let sub = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        if limited || tx.sub(sub)?.settings.max_lag != 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A subscription's backlog and lag limit.
struct Size {
    id: SubId,
    messages: u64,
    bytes: u64,
    max_lag: u64,
    drops: bool,
}

impl Size {
    fn of(id: SubId, sub: &Sub, queue: &Queue) -> Self {
        Self {
            id,
            messages: sub.length(queue),
            bytes: queue.bytes_published.saturating_sub(sub.bytes_done),
            max_lag: sub.settings.max_lag,
            drops: sub.settings.on_lag() == OnFull::DropOldest,
        }
    }
}

fn backlog_sizes<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<Vec<Size>, StoreError> {
    let row = tx.queue(queue)?.clone();
    let ids = row.subs.iter().map(|sub| SubId { queue, sub: *sub });
    ids.map(|id| Ok(Size::of(id, tx.sub(id)?, &row))).collect()
}

/// Drops the oldest messages until `messages` messages and `bytes` bytes are gone. Stops early if
/// the Raft entry's work budget is spent. It always drops at least as much as was published, so the
/// excess never grows.
fn drop_oldest<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    mut messages: u64,
    mut bytes: u64,
    published: u64,
    published_bytes: u64,
) -> Result<(), StoreError> {
    let mut dropped = 0;
    let mut dropped_bytes = 0;
    while messages > 0 || bytes > 0 {
        if dropped >= published && dropped_bytes >= published_bytes && tx.is_full() {
            let tail = tx.queue(id.queue)?.next_position;
            tx.record_step(Kind::Dropped, id, tail, dropped);
            return Ok(());
        }
        let before = tx.sub(id)?.bytes_done;
        let most = if bytes > 0 {
            1
        } else {
            messages.min(tx.message_budget(id)?.max(published))
        };
        let run = match runs::first_from(&tx.rows, id, 0)? {
            Some(run) => run,
            None => {
                let tail = tx.queue(id.queue)?.next_position;
                let sub = tx.sub(id)?;
                let first = sub.cursor;
                let end = sub.scanned_end(tail).min(first + most);
                if first >= end {
                    return Ok(()); // the rest is not scanned yet
                }
                move_tail_to_run(tx, id, end)?;
                continue;
            }
        };
        let to = run.end().min(run.first + most);
        drop_part(tx, id, &run, run.first, to)?;
        let done = tx.sub(id)?.bytes_done - before;
        messages = messages.saturating_sub(to - run.first);
        bytes = bytes.saturating_sub(done);
        dropped += to - run.first;
        dropped_bytes += done;
    }
    Ok(())
}
