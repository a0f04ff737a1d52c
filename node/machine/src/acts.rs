//! The record of administrative acts: the last [`ACTS_MAX`] of them, in their order.

use crate::command::{Act, Action, Actor, Op, RecordAudit, Recorded};
use crate::limits::ACTS_MAX;
use crate::reply::Outcome;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Ids};
use crate::tx::Tx;
use crate::validate;

/// What a command does as an administrative act, and to what: the namespace, empty if it concerns the
/// cluster, and a name. `None`: it is none.
pub fn act_of(op: &Op) -> Option<(Act, &str, String)> {
    let of_sub =
        |queue: &str, name: &str| format!("{queue}/{}", if name.is_empty() { "default" } else { name });
    let (act, namespace, subject) = match op {
        Op::CreateQueue(one) => (Act::CreateQueue, &one.namespace, one.name.clone()),
        Op::UpdateQueue(one) => (Act::UpdateQueue, &one.namespace, one.name.clone()),
        Op::Purge(one) => (Act::PurgeQueue, &one.namespace, one.name.clone()),
        Op::DeleteQueue(one) => (Act::DeleteQueue, &one.namespace, one.name.clone()),
        Op::CreateSub(one) => (Act::CreateSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Op::UpdateSub(one) => (Act::UpdateSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Op::DeleteSub(one) => (Act::DeleteSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Op::Seek(one) => (Act::SeekSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Op::Pause(one) => {
            let act = if one.paused { Act::PauseSubscription } else { Act::ResumeSubscription };
            (act, &one.namespace, of_sub(&one.queue, &one.name))
        }
        Op::Unpark(one) => {
            let redrives = one.action == Action::Redrive as i32;
            let act = if redrives { Act::RedriveMessages } else { Act::DiscardMessages };
            (act, &one.namespace, of_sub(&one.queue, &one.subscription))
        }
        Op::Reschedule(one) => (Act::RescheduleMessage, &one.namespace, one.queue.clone()),
        Op::PutUser(one) => {
            let acts = [Act::CreateUser, Act::UpdateUser, Act::DeleteUser];
            return Some((change(one.revision == 0, one.user.is_none(), acts), "", one.name.clone()));
        }
        Op::PutNamespace(one) => {
            let acts = [Act::CreateNamespace, Act::UpdateNamespace, Act::DeleteNamespace];
            return Some((change(one.revision == 0, one.quotas.is_none(), acts), "", one.name.clone()));
        }
        Op::RecordAudit(one) => return Some((one.act(), "", one.subject.clone())),
        // The daily work of clients.
        Op::OpenProducer(_)
        | Op::CloseProducer(_)
        | Op::Publish(_)
        | Op::Attach(_)
        | Op::Credit(_)
        | Op::Detach(_)
        | Op::Settle(_)
        | Op::Transact(_) => return None,
        // The leader's own. Where somebody has asked for it, a note records that.
        Op::Tick(_) | Op::GiveNodeIds(_) | Op::RaiseVersion(_) | Op::BeginEpoch(_) => return None,
    };
    Some((act, if namespace.is_empty() { "default" } else { namespace }, subject))
}

fn change(is_new: bool, is_gone: bool, [create, update, delete]: [Act; 3]) -> Act {
    match (is_new, is_gone) {
        (_, true) => delete,
        (true, false) => create,
        (false, false) => update,
    }
}

/// What is to be recorded of a command, once its outcome is known. Of an unlawful one nothing is: what it
/// names may be of any length.
pub(crate) fn begin(by: Option<Actor>, op: &Op) -> Option<Recorded> {
    let (by, (act, namespace, subject)) = (by?, act_of(op)?);
    validate(op).ok()?;
    let done = !matches!(op, Op::RecordAudit(RecordAudit { done: false, .. }));
    Some(Recorded { time_ms: 0, by, act: act.into(), namespace: namespace.into(), subject, done })
}

/// Records an act. One that is asked for again, since its user was changed, is not: nothing came of it.
pub(crate) fn record<S: Store>(
    tx: &mut Tx<'_, S>,
    act: Recorded,
    outcome: &Outcome,
) -> Result<(), StoreError> {
    if *outcome == Err(Refusal::AccessChanged) {
        return Ok(());
    }
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_act += 1;
    tx.put_message(&key::ids(), &ids)?;
    let act = Recorded { time_ms: tx.now_ms, done: act.done && outcome.is_ok(), ..act };
    tx.put_message(&key::act(ids.last_act), &act)?;
    match ids.last_act.checked_sub(ACTS_MAX) {
        Some(oldest) if oldest > 0 => tx.rows.delete(&key::act(oldest)),
        _ => Ok(()),
    }
}
