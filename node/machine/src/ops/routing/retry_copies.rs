//! Retries the dead letters and other copies that wait in an outbox because their target could not
//! accept them. Runs when the outbox's timer fires, in order and within the work budget.

use bytes::Bytes;

use super::forward::{Copier, Sent};
use crate::error::Stop;
use crate::exchanges::options;
use crate::limits::FORWARD_ROWS_MIN;
use crate::lookup;
use crate::outbox;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Class, Forwarding, Outbox, Owner, Unsent};
use crate::tables::{Blocked, Key, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::work::{Kind, Step};

pub(crate) fn retry<S: Store>(tx: &mut Tx<'_, S>, copier: &mut Copier) -> Result<(), StoreError> {
    let until = tx.capped_row_limit(FORWARD_ROWS_MIN);
    for (nth, place) in std::mem::take(&mut tx.due_outboxes).iter().enumerate() {
        let mut outbox: Outbox = row::get(&tx.rows, place)?
            .ok_or_else(|| StoreError("a timer refers to a missing outbox".into()))?;
        if tx.version < OUTBOXES || nth > 0 && tx.rows.touched() >= until {
            // Keep the old due time, so that this outbox is retried before those that were just
            // served.
            tx.rows.insert(
                &key::deadline_outbox(outbox.due_ms, outbox.id, place),
                Bytes::new(),
            )?;
            continue;
        }
        let blocked = drain(tx, copier, &mut outbox, until)?;
        if outbox.messages == 0 {
            outbox::delete(tx, place)?;
        } else {
            outbox::schedule(tx, place, &mut outbox, blocked)?;
            tx.put_message(place, &outbox)?;
        }
    }
    Ok(())
}

/// Retries the blocked copies in an outbox in order. Tries at least one, and stops at the first
/// that is still blocked. A copy that is blocked only by its own content, such as its routing key,
/// moves to a separate outbox instead.
fn drain<S: Store>(
    tx: &mut Tx<'_, S>,
    copier: &mut Copier,
    outbox: &mut Outbox,
    until: u64,
) -> Result<Blocked, StoreError> {
    let all = key::all_pending(outbox.id);
    let step = tx.steps.len();
    let mut blocked = Blocked::Unspecified;
    tx.steps.push(Step {
        time_ms: tx.now_ms,
        kind: Kind::Retried,
        queue: 0,
        sub: 0,
        first: outbox.id,
        end: 0,
    });
    if outbox.blocked() == Blocked::Unroutable {
        outbox.waited_below = outbox.next;
    }
    let may_continue = |tx: &Tx<'_, S>, blocked| {
        blocked == Blocked::Unspecified && (tx.steps[step].end == 0 || tx.rows.touched() < until)
    };
    while may_continue(tx, blocked)
        && let Some((place, value)) = tx.rows.first(&all, &all.end())?
    {
        let of: Unsent = row::decode(&place, value)?;
        let mut done = 0;
        let (is_abandoned, successor) = read_purge_status_and_owner(tx, &of)?;
        let has_waited = of.class.is_some() || key::last_u64(&place)? < outbox.waited_below;
        while done < of.count() && may_continue(tx, blocked) {
            tx.steps[step].end += 1;
            match copier.send(tx, &of, done, successor.as_ref(), has_waited)? {
                sent if is_abandoned => sent.record_result(tx, &of, done)?,
                Sent::Aside(why, class) => {
                    outbox::push(tx, of.single_copy_in_class(done, class), why)?
                }
                Sent::Blocked(why @ Blocked::Unsuitable) if of.class.is_none() => {
                    outbox::push(tx, of.single_copy_in_class(done, Class::default()), why)?;
                }
                Sent::Blocked(why) => blocked = why,
                sent => sent.record_result(tx, &of, done)?,
            }
            done += usize::from(blocked == Blocked::Unspecified);
        }
        outbox::remove(tx, outbox, &Key::read(&place)?, of, done)?;
    }
    Ok(blocked)
}

/// Returns whether the source of these pending copies was purged or deleted, which discards them.
/// Also returns the current owner of their forward rule. That user's permissions apply if the
/// original owner was deleted, so that the copies do not wait forever.
fn read_purge_status_and_owner<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
) -> Result<(bool, Option<Owner>), StoreError> {
    let Some(queue) = tx.find_queue(of.source())? else {
        return Ok((true, None));
    };
    let is_purged = queue.purges != of.purges;
    if of.staged != 0 {
        return Ok((is_purged, None));
    }
    if of.dead_letter.is_some() {
        return Ok((
            is_purged,
            options::read_options(tx, of.source())?.and_then(|row| row.owner),
        ));
    }
    let rule: Option<Forwarding> = match lookup::sub(&tx.rows, of.source(), &of.from_subscription) {
        Ok(sub) => row::get(&tx.rows, &key::forward(sub))?,
        Err(Stop::Refused(_)) => return Ok((true, None)),
        Err(Stop::Store(error)) => return Err(error),
    };
    // Return no owner if the forward rule now has another target. The current owner has not
    // authorized copies to the old target.
    Ok((
        is_purged,
        rule.filter(|rule| rule.rules.to(of.on()) == of.to)
            .and_then(|rule| rule.owner),
    ))
}
