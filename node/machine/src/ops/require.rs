//! Evaluates the preconditions of a transaction.

use super::put;
use crate::command::{
    Condition, LeaseRange, Require, RequireLengthBelow, RequireTail, RequireVersion, Transact,
};
use crate::error::Stop;
use crate::lookup;
use crate::names::KvKey;
use crate::reply::{Found, Part, Refusal};
use crate::store::{Store, StoreError};
use crate::subs::runs::{self, State};
use crate::tables::SubId;
use crate::tx::Tx;

/// Refuses the transaction if the requirement does not hold, and reports the actual state.
pub(super) fn require<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    nth: u32,
    require: &Require,
) -> Result<(), Stop> {
    let queue = |tx: &Tx<'_, S>, name: &str| lookup::queue(&tx.rows, &command.namespace, name);
    let found = match &require.condition {
        None => {
            let problem = "a precondition is empty or unsupported by this version";
            return Err(Refusal::Invalid {
                field: "require",
                problem: problem.into(),
            }
            .into());
        }
        Some(Condition::Version(RequireVersion { key, version })) => {
            let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
            let found = put::version(tx, namespace, KvKey::of(key)?)?;
            (found != *version).then_some(Found::Version(found))
        }
        Some(Condition::Tail(RequireTail {
            queue: name,
            position,
        })) => {
            let id = queue(tx, name)?;
            let last = tx.queue(id)?.next_position - 1;
            (last != *position).then_some(Found::Tail(last))
        }
        Some(Condition::LengthBelow(RequireLengthBelow {
            queue: name,
            subscription,
            length,
        })) => {
            let id = queue(tx, name)?;
            let sub = lookup::sub(&tx.rows, id, subscription)?;
            let row = tx.queue(id)?.clone();
            let found = tx.sub(sub)?.length(&row);
            (found >= *length).then_some(Found::Length(found))
        }
        Some(Condition::Held(leases)) => {
            let LeaseRange {
                queue: name,
                subscription,
                ..
            } = leases;
            let id = queue(tx, name)?;
            let sub = lookup::sub(&tx.rows, id, subscription)?;
            first_not_held(tx, sub, leases)?.map(Found::NotHeld)
        }
    };
    match found {
        None => Ok(()),
        Some(found) => Err(Refusal::PreconditionFailed {
            part: Part::Require,
            nth,
            found,
        }
        .into()),
    }
}

/// The consumer that holds a message, unless its session has ended.
pub(super) fn holder<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
) -> Result<Option<u64>, StoreError> {
    let run = runs::at(&tx.rows, sub, position)?;
    match run.map(|run| run.state) {
        Some(State::Leased { consumer, .. }) => Ok(tx.sub_of(consumer)?.map(|_| consumer)),
        _ => Ok(None),
    }
}

/// Checks that one consumer holds all of `leases` under the given tokens. Returns the first
/// position for which that is not so.
fn first_not_held<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    leases: &LeaseRange,
) -> Result<Option<u64>, StoreError> {
    let Some(consumer) = holder(tx, sub, leases.first_position)? else {
        return Ok(Some(leases.first_position));
    };
    let first = leases.first_position;
    let mut at = leases.first_position;
    let end = first.saturating_add(leases.count.into());
    for run in runs::held_by(&tx.rows, sub, consumer, first, end)? {
        let State::Leased { first_token, .. } = run.state else {
            continue;
        };
        let current = first_token.wrapping_sub(run.first) == leases.first_token.wrapping_sub(first);
        if run.first > at || !current {
            break;
        }
        at = run.end();
    }
    Ok((at < end).then_some(at))
}
