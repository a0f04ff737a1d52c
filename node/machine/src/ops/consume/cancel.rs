//! Cancels a message in every subscription that has not finished with it.

use quorate_terms::joins::EVENT_PREFIX;
use quorate_terms::partitions::bind;

use super::reschedule::find_delayed_message;
use crate::command::Cancel;
use crate::effect::Effect;
use crate::error::Stop;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::subs::complete::{Why, remove_and_complete};
use crate::subs::runs::{self, Run, State};
use crate::subs::scan::move_tail_to_run;
use crate::subs::{lanes, trace};
use crate::tables::{EventKind, LaneId, QueueId, SubId};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::{ids, lookup};

/// Cancels one message as part of a transaction.
pub(crate) fn cancel<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: &str,
    command: &Cancel,
) -> Result<(), Stop> {
    // A client that waits for an event supplies a message, which is published when the wait ends.
    // The id may name such a message. Waits are stored in partition 0.
    let is_waiter =
        tx.version >= JOINS && command.position == 0 && command.id.starts_with(EVENT_PREFIX);
    let first = (is_waiter && !namespace.contains('@')).then(|| bind(namespace, 0));
    let namespace = first.as_deref().unwrap_or(namespace);
    if crate::ops::joins::cancel_waiter(tx, namespace, command)? {
        return Ok(());
    }
    let queue = lookup::queue(&tx.rows, namespace, &command.queue)?;
    if command.in_any_state {
        crate::workflows::settings::forbid_removal(tx, queue)?;
    }
    let found = match command.in_any_state {
        true => find_unfinished_message(tx, queue, &command.queue, command.position, &command.id),
        false => find_delayed_message(tx, queue, command.position, &command.id),
    };
    match found {
        Ok((position, all)) => Ok(all
            .iter()
            .try_for_each(|(sub, run)| cancel_in_sub(tx, *sub, run, position))?),
        Err(Stop::Refused(refusal))
            if command.if_delayed && !matches!(refusal, Refusal::InUse { .. }) =>
        {
            Ok(())
        }
        Err(stop) => Err(stop),
    }
}

/// Cancels an unfinished message, whether it is ready, leased, delayed or parked. `name` is the
/// name of its queue.
pub(crate) fn cancel_unfinished<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
    position: u64,
) -> Result<(), Stop> {
    for (sub, run) in find_unfinished_message(tx, queue, name, position, "")?.1 {
        cancel_in_sub(tx, sub, &run, position)?;
    }
    Ok(())
}

/// The position of a message that is named by its position or by its id.
pub(crate) fn position_of<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    position: u64,
    message_id: &str,
) -> Result<u64, Stop> {
    let position = if position == 0 && !message_id.is_empty() {
        ids::position_of(tx, queue, message_id)?
            .ok_or_else(|| Refusal::UnknownId(message_id.into()))?
    } else {
        position
    };
    let row = tx.queue(queue)?;
    let is_skipped = row
        .skipped
        .iter()
        .any(|one| (one.from..one.to).contains(&position));
    if is_skipped || !(1..row.next_position).contains(&position) {
        return Err(Refusal::UnknownMessage(position).into());
    }
    Ok(position)
}

fn find_unfinished_message<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
    position: u64,
    message_id: &str,
) -> Result<(u64, Vec<(SubId, Run)>), Stop> {
    let position = position_of(tx, queue, position, message_id)?;
    let mut found = Vec::new();
    for sub in tx.queue(queue)?.subs.clone() {
        let id = SubId { queue, sub };
        if position >= tx.sub(id)?.scanned_end(u64::MAX) {
            let what = "a subscription that has not scanned the message yet";
            return Err(Refusal::InUse {
                name: name.into(),
                what,
            }
            .into());
        }
        move_tail_to_run(tx, id, position + 1)?;
        found.extend(runs::at(&tx.rows, id, position)?.map(|run| (id, run)));
    }
    if found.is_empty() {
        Err(Refusal::UnknownMessage(position).into())
    } else {
        Ok((position, found))
    }
}

/// Removes a message from a subscription. Revokes its lease, if any, and unparks its key if the key
/// was parked along with the message.
pub(crate) fn cancel_in_sub<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    position: u64,
) -> Result<(), StoreError> {
    let part = run.part(position, position + 1);
    tx.effects
        .extend(part.lease(sub).map(|(consumer, lease)| Effect::Revoked {
            consumer,
            lease,
            is_removed: true,
        }));
    let may_park_key =
        matches!(run.state, State::Parked | State::Blocked) && tx.sub(sub)?.is_keyed();
    let lane = if may_park_key {
        lanes::lane_at(&tx.rows, sub.queue, position)?
    } else {
        0
    };
    tx.mark_for_assignment(sub);
    trace::record(tx, sub, &part, EventKind::Cancelled, "")?;
    remove_and_complete(tx, sub, run, position, position + 1, Why::Cancelled)?;
    if lane != 0 {
        lanes::unpark(tx, LaneId { sub, lane })?;
    }
    Ok(())
}
