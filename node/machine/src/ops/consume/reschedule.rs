//! Cancels a delayed message, or changes its delivery time.

use super::cancel::{cancel_in_sub, position_of};
use crate::command::Reschedule;
use crate::error::{Done, Stop};
use crate::lookup;
use crate::reply::{Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::subs::chunks::{expiries, expiry_counts, schedule_expiry};
use crate::subs::runs::{self, Run, State};
use crate::subs::scan::make_ready;
use crate::tables::chunk::{self, Chunk};
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;
use crate::validate::check_deliver_at;

pub(crate) fn reschedule<S: Store>(tx: &mut Tx<'_, S>, command: &Reschedule) -> Done {
    let queue = lookup::queue(&tx.rows, &command.namespace, &command.queue)?;
    check_deliver_at(command.deliver_at_ms, tx.now_ms)?;
    if command.position == 0
        && crate::ops::joins::reschedule_untimed(
            tx,
            queue,
            &command.queue,
            &command.id,
            command.deliver_at_ms,
        )?
    {
        return Ok(Reply::Done);
    }
    let (position, found) = find_delayed_message(tx, queue, command.position, &command.id)?;
    if command.deliver_at_ms == 0 {
        found
            .iter()
            .try_for_each(|(sub, run)| cancel_in_sub(tx, *sub, run, position))?;
        return Ok(Reply::Done);
    }
    let deliver_at_ms = crate::ops::joins::reschedule_timer(
        tx,
        queue,
        &command.queue,
        position,
        command.deliver_at_ms,
    )?;
    shift_due_time_and_expiry(tx, queue, position, deliver_at_ms)?;
    for (sub, run) in found {
        let part = runs::take(tx, sub, &run, position, position + 1)?;
        tx.mark_for_assignment(sub);
        if deliver_at_ms <= tx.now_ms {
            make_ready(tx, sub, part)?;
        } else {
            let state = State::Delayed {
                at_ms: deliver_at_ms,
            };
            runs::place(tx, sub, Run { state, ..part })?;
        }
    }
    Ok(Reply::Done)
}

/// Returns a message's position, and the range of delayed messages that holds it in each
/// subscription. The message must be delayed in every subscription that has not finished it, or the
/// command is refused.
pub(crate) fn find_delayed_message<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    position: u64,
    message_id: &str,
) -> Result<(u64, Vec<(SubId, Run)>), Stop> {
    let position = position_of(tx, queue, position, message_id)?;
    let row = tx.queue(queue)?;
    let mut found = Vec::new();
    for sub in row.subs.clone() {
        let id = SubId { queue, sub };
        if position >= tx.sub(id)?.cursor {
            return Err(Refusal::NotDelayed(position).into());
        }
        match runs::at(&tx.rows, id, position)? {
            Some(run) if matches!(run.state, State::Delayed { .. }) => found.push((id, run)),
            Some(_) => return Err(Refusal::NotDelayed(position).into()),
            None => {}
        }
    }
    if found.is_empty() {
        return Err(Refusal::UnknownMessage(position).into());
    }
    Ok((position, found))
}

/// Updates a stored message's due time, and shifts its expiry by the same amount.
fn shift_due_time_and_expiry<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    position: u64,
    deliver_at_ms: u64,
) -> Result<(), StoreError> {
    let chunk = chunk::containing(&tx.rows, queue, position)?;
    let due_ms = deliver_at_ms.max(tx.now_ms);
    let expires_ms = match chunk.expires_ms(position) {
        0 => 0,
        expires_ms => due_ms.saturating_add(expires_ms.saturating_sub(chunk.due_ms(position))),
    };
    let mut pending = Vec::new();
    for (time_ms, first, count) in expiries(&chunk) {
        let key = key::deadline_expiry(time_ms, queue, first);
        if let Some(row) = tx.rows.get(&key)? {
            tx.rows.remove(&key, &row)?;
            let (_, done) = expiry_counts(&row)?;
            pending.push(first + u64::from(done)..first + u64::from(count));
        }
    }
    let row = chunk.with_times(position, due_ms, expires_ms);
    let chunk_key = key::chunk(queue, chunk.first);
    let chunk = Chunk::decode(&chunk_key, row.clone())?;
    for (time_ms, first, count) in expiries(&chunk) {
        let of_this = |pending: &std::ops::Range<u64>| {
            pending.start < first + u64::from(count) && first < pending.end
        };
        if pending.iter().any(of_this) {
            schedule_expiry(tx, queue, time_ms, first, count)?;
        }
    }
    tx.rows.put(&chunk_key, row)
}
