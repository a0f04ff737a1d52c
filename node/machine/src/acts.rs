//! The record of administrative acts: the last [`ACTS_MAX`] of them, in their order.

use crate::command::{Act, Action, By, Note, Recorded, Verb};
use crate::lawful;
use crate::limits::ACTS_MAX;
use crate::reply::Outcome;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Ids};
use crate::tx::Tx;

/// What a command does as an administrative act, and to what: the namespace, empty if it concerns the
/// cluster, and a name. `None`: it is none.
pub fn act_of(verb: &Verb) -> Option<(Act, &str, String)> {
    let of_sub =
        |queue: &str, name: &str| format!("{queue}/{}", if name.is_empty() { "default" } else { name });
    let (act, namespace, subject) = match verb {
        Verb::CreateQueue(one) => (Act::CreateQueue, &one.namespace, one.name.clone()),
        Verb::UpdateQueue(one) => (Act::UpdateQueue, &one.namespace, one.name.clone()),
        Verb::Purge(one) => (Act::PurgeQueue, &one.namespace, one.name.clone()),
        Verb::DeleteQueue(one) => (Act::DeleteQueue, &one.namespace, one.name.clone()),
        Verb::CreateSub(one) => (Act::CreateSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Verb::UpdateSub(one) => (Act::UpdateSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Verb::DeleteSub(one) => (Act::DeleteSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Verb::Seek(one) => (Act::SeekSubscription, &one.namespace, of_sub(&one.queue, &one.name)),
        Verb::Pause(one) => {
            let act = if one.paused { Act::PauseSubscription } else { Act::ResumeSubscription };
            (act, &one.namespace, of_sub(&one.queue, &one.name))
        }
        Verb::Unpark(one) => {
            let redrives = one.action == Action::Redrive as i32;
            let act = if redrives { Act::RedriveMessages } else { Act::DiscardMessages };
            (act, &one.namespace, of_sub(&one.queue, &one.subscription))
        }
        Verb::Reschedule(one) => (Act::RescheduleMessage, &one.namespace, one.queue.clone()),
        Verb::PutUser(one) => {
            let acts = [Act::CreateUser, Act::UpdateUser, Act::DeleteUser];
            return Some((change(one.revision == 0, one.user.is_none(), acts), "", one.name.clone()));
        }
        Verb::PutNamespace(one) => {
            let acts = [Act::CreateNamespace, Act::UpdateNamespace, Act::DeleteNamespace];
            return Some((change(one.revision == 0, one.quotas.is_none(), acts), "", one.name.clone()));
        }
        Verb::Note(one) => return Some((one.act(), "", one.subject.clone())),
        // The daily work of clients.
        Verb::OpenProducer(_)
        | Verb::CloseProducer(_)
        | Verb::Publish(_)
        | Verb::Attach(_)
        | Verb::Credit(_)
        | Verb::Detach(_)
        | Verb::Settle(_)
        | Verb::Transact(_) => return None,
        // The leader's own. Where somebody has asked for it, a note records that.
        Verb::Tick(_) | Verb::GiveNodeIds(_) | Verb::RaiseVersion(_) | Verb::BeginEpoch(_) => return None,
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
pub(crate) fn begin(by: Option<By>, verb: &Verb) -> Option<Recorded> {
    let (by, (act, namespace, subject)) = (by?, act_of(verb)?);
    lawful(verb).ok()?;
    let done = !matches!(verb, Verb::Note(Note { done: false, .. }));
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
