//! Handles waits for events that lack the delayed message which usually serves as their timer. The
//! event's KV record stands in for that message.

use quorate_terms::joins::EVENT_PREFIX;

use super::home::Home;
use super::{events, write};
use crate::command::Op;
use crate::error::Stop;
use crate::joins::{self, Continuation, Found, Record};
use crate::limits::TIMERS_WITHDRAWN_MAX;
use crate::names::KvKey;
use crate::ops::put::Writer;
use crate::store::{Read as _, Store, StoreError};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

const WRITER: Writer = Writer::Join { needs_quota: false };

/// Moves the timeout of a wait for an event, or cancels the wait if `due_ms` is 0. Only for waits
/// without a delayed message as their timer. Returns whether such a wait exists.
pub(in crate::ops) fn reschedule_untimed<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
    id: &str,
    due_ms: u64,
) -> Result<bool, Stop> {
    if tx.version < JOINS {
        return Ok(false);
    }
    let epoch = joins::epoch(queue, tx.queue(queue)?);
    let waiter = joins::untimed_waiter(&tx.rows, queue, name, epoch, id)?;
    let Some(mut then) = waiter.filter(|then| then.cancelled_ms.is_none()) else {
        return Ok(false);
    };
    let record = if due_ms == 0 {
        then.cancelled_ms = Some(tx.now_ms);
        Record::Waiting(then.due_at(0))
    } else {
        Record::WaitingWithoutTimer(then.due_at(due_ms.max(tx.now_ms)))
    };
    write(
        tx,
        queue.namespace,
        id,
        &record,
        due_ms.saturating_sub(tx.now_ms),
        WRITER,
    )?;
    Ok(true)
}

/// Removes the event timers (delayed messages) that the queue holds for other partitions, if `op`
/// may give the queue limits or retention. Under such limits, the timers would displace the queue's
/// own messages. Returns false if some timers remain, so that `op` must be tried again.
pub(in crate::ops) fn withdraw_timers<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
    op: &Op,
) -> Result<bool, Stop> {
    if tx.version < JOINS || !sets_limits(op) {
        return Ok(true);
    }
    let all = key::open_joins(queue.namespace, name);
    let waiters = key::open_join(queue.namespace, name, KvKey::of(EVENT_PREFIX)?);
    for _ in 0..TIMERS_WITHDRAWN_MAX.div_ceil(tx.queue(queue)?.subs.len().max(1)) {
        let Some((row, _)) = tx.rows.first(&waiters, &waiters.end())? else {
            break;
        };
        let key = String::from_utf8_lossy(&row[all.len()..]);
        let Found::Record(Record::Waiting(then)) =
            joins::read(&tx.rows, queue.namespace, KvKey::stored(&key)?)?
        else {
            return Err(StoreError(format!("{key:?} has a timer but no waiter")).into());
        };
        withdraw_timer(tx, queue.namespace, &key, then)?;
    }
    Ok(tx.rows.first(&waiters, &waiters.end())?.is_none())
}

fn sets_limits(op: &Op) -> bool {
    match op {
        Op::UpdateQueue(one) => {
            one.queue.max_length != 0 || one.queue.max_bytes != 0 || one.queue.retain.has_bounds()
        }
        Op::CreateSub(one) => one.settings.max_lag != 0,
        Op::UpdateSub(one) => one.settings.max_lag != 0,
        Op::UpdateLog(_) => true,
        _ => false,
    }
}

fn withdraw_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    key: &str,
    mut then: Continuation,
) -> Result<(), Stop> {
    let home = Home::of_timeout(namespace, &then);
    let waits_ms = then.due_ms.saturating_sub(tx.now_ms);
    let record = if events::take_timer(tx, &home, key, &then)?.is_some() {
        then.timer = None;
        then.epoch = events::queue_epoch(tx, &home, &then.queue)?;
        Record::WaitingWithoutTimer(then)
    } else {
        Record::Waiting(then.due_at(0))
    };
    write(tx, namespace, key, &record, waits_ms, WRITER).map(drop)
}
