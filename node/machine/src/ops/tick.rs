//! Advances time: expires leases and messages, makes retries and delayed messages ready, enforces
//! retention, continues background jobs, and removes idle producer sessions and deleted queues.
//!
//! A tick processes due deadlines in key order, within [`TICK_ROWS`]. If a deadline covers many
//! messages, the tick handles the first ones and leaves the deadline due. The leader then proposes
//! another tick immediately. So if several messages of a subscription are due at the same time,
//! they are processed in position order. A due message keeps its state until it is processed.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_simpoint::{Bug, local_clock_ms, planted};

use super::consume::unpark;
use super::produce::producer_session::remove_producer;
use super::put;
use super::queues::garbage;
use crate::error::Done;
use crate::limits::TICK_ROWS;
use crate::reply::Reply;
use crate::store::{Read, Store, StoreError};
use crate::subs::complete::Why;
use crate::subs::lanes;
use crate::subs::requeue::{self, complete_leased};
use crate::subs::runs::{self, Run, State};
use crate::subs::{chunks, expire, following, limits, scan, session_end, status, sweep};
use crate::tables::key::{Due, Fields};
use crate::tables::{Key, LaneId, SubId, Table, chunk, key};
use crate::tx::Tx;
use crate::versions::{self, JOINS};
use crate::work::{Kind, Step};
use crate::{split, workflows};

pub(crate) fn tick<S: Store>(tx: &mut Tx<'_, S>) -> Done {
    if tx.role.is_importing() && !planted(Bug::ImporterTicks) {
        return Ok(Reply::Done);
    }
    tx.with_budget(TICK_ROWS, advance_time)
}

fn advance_time<S: Store>(tx: &mut Tx<'_, S>) -> Done {
    let all = key::all(Table::Deadline);
    let now_ms = if planted(Bug::ExpireByLocalClock) {
        local_clock_ms()
    } else {
        tx.now_ms
    };
    tx.steps.push(Step {
        time_ms: tx.now_ms,
        kind: Kind::Tick,
        queue: 0,
        sub: 0,
        first: 0,
        end: 0,
    });
    // Release the leases of ended sessions first, so that they are not treated as expired.
    let is_complete = session_end::resume(tx)? && following::resume(tx)?;
    let before = tx.steps.len();
    // Always make some progress, even over budget: a tick that did nothing would only be followed
    // by another.
    while is_complete && (!tx.is_full() || tx.steps.len() == before) {
        let Some((row, value)) = tx.rows.first(&all, &all.end())? else {
            break;
        };
        let (time_ms, due) = key::deadline(&row)?;
        if time_ms > now_ms {
            break;
        }
        if split::is_departed_row(tx, &row, &value)? {
            tx.rows.remove(&Key::read(&row)?, &value)?;
            if tx.is_full() {
                break;
            }
            continue;
        }
        match process_deadline(tx, &row, &value, due)? {
            Some(part) if part.first < part.end => {
                tx.steps.extend(due.map(|due| part.into_step(time_ms, due)))
            }
            Some(_) => {}
            // The timer is obsolete, for example because its queue was deleted. Removing it here
            // saves garbage collection the work.
            None => tx.rows.delete(&Key::read(&row)?)?,
        }
    }
    workflows::resume(tx)?;
    scan::resume(tx)?;
    if is_complete && !must_postpone_garbage_collection(tx)? {
        // Collect garbage only after all consumers have migrated. After a seek or purge, a consumer
        // reads the subscription's old state until it is moved to the new state.
        garbage::sweep(tx)?;
    }
    split::sweep(tx)?;
    Ok(Reply::Done)
}

/// Whether garbage collection must wait until the consumers of a deleted subscription have ended.
/// This applies since version 7. The cluster's active version counts as well as the Raft entry's,
/// because entries of an older version may still follow an upgrade.
fn must_postpone_garbage_collection<S: Store>(tx: &Tx<'_, S>) -> Result<bool, StoreError> {
    Ok(following::is_ending(tx)?
        && tx.version.max(versions::active(tx.rows.uncharged_store())?) >= JOINS)
}

/// The queue, subscription and range of positions that a tick processed for one due timer.
struct Part {
    queue: u64,
    sub: u32,
    first: u64,
    end: u64,
}

impl Part {
    /// An empty `Part`. A timer handler returns it if it has already recorded its own progress in
    /// `Tx::steps`.
    const REPORTED: Self = Self {
        queue: 0,
        sub: 0,
        first: 0,
        end: 0,
    };

    fn of_sub(sub: SubId, first: u64, end: u64) -> Self {
        Self {
            queue: sub.queue.queue,
            sub: sub.sub,
            first,
            end,
        }
    }

    /// Describes a timer's work that concerns only the object `id`, and no queue or messages.
    fn of_object(id: u64) -> Self {
        Self {
            queue: 0,
            sub: 0,
            first: id,
            end: id.saturating_add(1),
        }
    }

    fn into_step(self, time_ms: u64, due: Due) -> Step {
        let Self {
            queue,
            sub,
            first,
            end,
        } = self;
        Step {
            time_ms,
            kind: due.kind(),
            queue,
            sub,
            first,
            end,
        }
    }
}

/// Does as much of a due timer's work as the work budget allows. Returns `None` if the object that
/// the timer was set for no longer exists.
fn process_deadline<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
    value: &[u8],
    due: Option<Due>,
) -> Result<Option<Part>, StoreError> {
    match due {
        Some(Due::Lease) => expire_leases(tx, row),
        Some(Due::Retry) => end_backoff(tx, row),
        Some(Due::IdleProducer) => expire_producer_if_idle(tx, row),
        Some(Due::Delay) => end_delay(tx, row),
        Some(Due::Expiry) => expire_messages(tx, row, value),
        Some(Due::Job) => unpark::resume_job(tx, row).map(|()| Some(Part::REPORTED)),
        Some(Due::Unused) => super::queues::lifetime::expire(tx, row).map(|()| None),
        Some(Due::Outbox) => {
            let (id, outbox) = key::of_deadline_outbox(row)?;
            tx.rows.remove(&Key::read(row)?, value)?;
            tx.due_outboxes.push(outbox);
            Ok(Some(Part::of_object(id)))
        }
        Some(Due::Status) => {
            status::remove(tx, &key::row_of_deadline(row)?).map(|()| Some(Part::of_object(0)))
        }
        Some(Due::Refill) => {
            limits::refill(tx, row).map(|(sub, tenant)| Some(Part::of_sub(sub, tenant, tenant + 1)))
        }
        Some(Due::Compaction) => {
            crate::log::compact::compact_step(tx, row).map(|()| Some(Part::of_object(0)))
        }
        Some(Due::Appender) => super::produce::log_append::expire_idle_producer(tx, row)
            .map(|()| Some(Part::of_object(0))),
        Some(Due::Kv) => put::expire(tx, row).map(|()| Some(Part::of_object(0))),
        Some(Due::Join) => super::joins::time_out(tx, row).map(|()| Some(Part::REPORTED)),
        Some(Due::Runs) => workflows::end::expire(tx, row).map(|()| Some(Part::REPORTED)),
        Some(Due::Cut) => handle_partitioning_timer(tx, row),
        Some(Due::Retain) => {
            let queue = Fields::of(row).queue()?;
            let (first, end) = sweep::handle_age_timer(tx, row)?;
            Ok(Some(Part {
                queue: queue.queue,
                sub: 0,
                first,
                end,
            }))
        }
        None => Ok(None),
    }
}

fn handle_partitioning_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
) -> Result<Option<Part>, StoreError> {
    let queue = Fields::of(row).queue()?;
    if tx.find_queue(queue)?.is_none() {
        return Ok(None);
    }
    tx.rows.delete(&Key::read(row)?)?;
    super::partitioned::cut::release_if_drained(tx, queue)?;
    Ok(Some(Part {
        queue: queue.queue,
        ..Part::of_object(0)
    }))
}

/// The range of messages that a timer was set for, if its subscription still exists.
fn range_of_deadline<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
) -> Result<Option<(SubId, Run)>, StoreError> {
    let mut fields = Fields::of(row);
    let first = fields.u64()?;
    let sub = fields.sub()?;
    if tx.find_sub(sub)?.is_none() {
        return Ok(None);
    }
    let run = runs::get(&tx.rows, sub, first)?;
    let run =
        run.ok_or_else(|| StoreError(format!("{sub:?} has a timer for unknown message {first}")))?;
    tx.mark_for_assignment(sub);
    Ok(Some((sub, run)))
}

/// The end position of the part of `run` that fits in the work budget, if its messages are
/// processed one by one.
fn end_within_budget<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<u64, StoreError> {
    Ok(run.first + run.count.min(tx.message_budget(sub)?))
}

/// The end position of the part of `run` whose leases can be expired within the work budget. Unlike
/// [`end_within_budget`], this includes the cost of revoking the other leases of each expired
/// message's key.
fn lease_end_within_budget<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<u64, StoreError> {
    let of_key = u64::from(tx.sub(sub)?.settings.per_key_inflight.max(1));
    let to = end_within_budget(tx, sub, run)?;
    Ok(run.first + (to - run.first).div_ceil(of_key))
}

/// Expires the range of leases whose timer has fired.
fn expire_leases<S: Store>(tx: &mut Tx<'_, S>, row: &[u8]) -> Result<Option<Part>, StoreError> {
    let Some((sub, run)) = range_of_deadline(tx, row)? else {
        return Ok(None);
    };
    if !matches!(run.state, State::Leased { .. }) {
        return Ok(None);
    }
    if planted(Bug::DroppedOnExpiry) {
        let part = runs::take(tx, sub, &run, run.first, run.end())?;
        complete_leased(tx, sub, &part, Why::Acknowledged)?;
        return Ok(Some(Part::of_sub(sub, run.first, run.end())));
    }
    // In order `total`, all later leases are requeued with the first, so the whole range expires at
    // once.
    let to = if tx.sub(sub)?.has_total_order() {
        run.end()
    } else {
        lease_end_within_budget(tx, sub, &run)?
    };
    requeue::expire(tx, sub, &run, to)?;
    Ok(Some(Part::of_sub(sub, run.first, to)))
}

/// Makes messages ready after their backoff.
fn end_backoff<S: Store>(tx: &mut Tx<'_, S>, row: &[u8]) -> Result<Option<Part>, StoreError> {
    let Some((sub, run)) = range_of_deadline(tx, row)? else {
        return Ok(None);
    };
    let keyed = tx.sub(sub)?.is_keyed();
    let to = if keyed {
        end_within_budget(tx, sub, &run)?
    } else {
        run.end()
    };
    let part = runs::take(tx, sub, &run, run.first, to)?;
    if keyed {
        for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, part.first, part.end())?
        {
            let single = part.part(position, position + 1);
            match lane {
                0 => runs::place(
                    tx,
                    sub,
                    Run {
                        state: State::Ready,
                        ..single
                    },
                )?,
                lane => lanes::end_backoff(tx, LaneId { sub, lane }, single)?,
            }
        }
    } else {
        runs::place(
            tx,
            sub,
            Run {
                state: State::Ready,
                ..part
            },
        )?;
    }
    Ok(Some(Part::of_sub(sub, run.first, to)))
}

/// Makes delayed messages ready.
fn end_delay<S: Store>(tx: &mut Tx<'_, S>, row: &[u8]) -> Result<Option<Part>, StoreError> {
    let Some((sub, run)) = range_of_deadline(tx, row)? else {
        return Ok(None);
    };
    let keyed = tx.sub(sub)?.is_keyed();
    let to = if keyed {
        end_within_budget(tx, sub, &run)?
    } else {
        run.end()
    };
    let part = runs::take(tx, sub, &run, run.first, to)?;
    scan::make_ready(tx, sub, part)?;
    Ok(Some(Part::of_sub(sub, run.first, to)))
}

/// Expires messages in every subscription in which they are neither leased nor parked.
fn expire_messages<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
    value: &[u8],
) -> Result<Option<Part>, StoreError> {
    let mut fields = Fields::of(row);
    let first = fields.u64()?;
    let queue = fields.queue()?;
    let (count, done) = chunks::expiry_counts(value)?;
    let deadline = Key::read(row)?;
    tx.rows.remove(&deadline, value)?;
    let from = first.saturating_add(done.into());
    let end = first.saturating_add(count.into());
    let part = |to| Part {
        queue: queue.queue,
        sub: 0,
        first: from,
        end: to,
    };
    if tx.find_queue(queue)?.is_none() {
        return Ok(Some(part(end)));
    }
    let to = from
        .saturating_add(tx.queue_message_budget(queue)?)
        .min(end);
    for at in 0..tx.queue(queue)?.subs.len() {
        let sub = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        tx.mark_for_assignment(sub);
        expire::expire(tx, sub, from, to)?;
    }
    chunks::release(tx, queue, from, to)?;
    if to < end && chunk::at(&tx.rows, queue, to)?.is_some() && !planted(Bug::RestOfExpiryForgotten)
    {
        let mut left = BytesMut::from(&count.to_be_bytes()[..]);
        left.put_u32((to - first) as u32); // less than `count`, so it fits
        tx.rows.insert(&deadline, left.freeze())?;
    }
    Ok(Some(part(to)))
}

/// Removes a producer session that has been idle for its time to live. If the session was used
/// since, sets its timer again. Publishes do not move the timer themselves.
fn expire_producer_if_idle<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
) -> Result<Option<Part>, StoreError> {
    let id = key::last_u64(row)?;
    let now_ms = tx.now_ms;
    let Some(producer) = tx.find_producer(id)?.as_mut() else {
        return Ok(None);
    };
    let idle_at_ms = producer.used_at_ms.saturating_add(producer.ttl_ms);
    if idle_at_ms <= now_ms {
        remove_producer(tx, id)?;
        return Ok(Some(Part::of_object(id)));
    }
    producer.idle_check_ms = idle_at_ms;
    tx.rows.delete(&Key::read(row)?)?;
    tx.rows
        .insert(&key::deadline_producer(idle_at_ms, id), Bytes::new())?;
    Ok(Some(Part::of_object(id)))
}
