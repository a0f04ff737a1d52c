//! The audit log: the last [`ACTS_MAX`] administrative events, in order.

use crate::command::{
    Act, Action, AddressKind, Bind, Condition, Pause, PutNamespace, PutUser, Recorded,
    SCHEDULE_PREFIX, Transact, Unpark,
};
use crate::limits::ACTS_MAX;
use crate::reply::Outcome;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Ids};
use crate::tx::Tx;

/// What the audit log records: the kind of action, its namespace (empty for the whole cluster) and
/// the name of the affected object.
pub type AuditEvent<'a> = (Act, &'a str, String);

fn name_or_default(name: &str) -> &str {
    if name.is_empty() { "default" } else { name }
}

pub(crate) fn queue_event<'a>(act: Act, namespace: &'a str, queue: &str) -> Option<AuditEvent<'a>> {
    Some((act, name_or_default(namespace), queue.to_owned()))
}

pub(crate) fn sub_event<'a>(
    act: Act,
    namespace: &'a str,
    queue: &str,
    sub: &str,
) -> Option<AuditEvent<'a>> {
    Some((
        act,
        name_or_default(namespace),
        format!("{queue}/{}", name_or_default(sub)),
    ))
}

pub(crate) fn bind_event(op: &Bind) -> Option<AuditEvent<'_>> {
    let act = if op.remove {
        Act::DeleteBinding
    } else {
        Act::CreateBinding
    };
    Some((
        act,
        name_or_default(&op.namespace),
        format!("{} -> {}", op.binding.source, op.binding.target),
    ))
}

pub(crate) fn pause_event(op: &Pause) -> Option<AuditEvent<'_>> {
    let act = if op.paused {
        Act::PauseSubscription
    } else {
        Act::ResumeSubscription
    };
    sub_event(act, &op.namespace, &op.queue, &op.name)
}

pub(crate) fn unpark_event(op: &Unpark) -> Option<AuditEvent<'_>> {
    let act = if op.action == Action::Redrive as i32 {
        Act::RedriveMessages
    } else {
        Act::DiscardMessages
    };
    sub_event(act, &op.namespace, &op.queue, &op.subscription)
}

pub(crate) fn put_user_event(op: &PutUser) -> Option<AuditEvent<'_>> {
    let acts = [Act::CreateUser, Act::UpdateUser, Act::DeleteUser];
    Some((
        select_audit_action(op.revision == 0, op.user.is_none(), acts),
        "",
        op.name.clone(),
    ))
}

pub(crate) fn put_namespace_event(op: &PutNamespace) -> Option<AuditEvent<'_>> {
    let acts = [
        Act::CreateNamespace,
        Act::UpdateNamespace,
        Act::DeleteNamespace,
    ];
    Some((
        select_audit_action(op.revision == 0, op.quotas.is_none(), acts),
        "",
        op.name.clone(),
    ))
}

/// The audit event of a transaction that changes a schedule. Such a transaction writes the
/// schedule's key and has a precondition on that key's version.
pub(crate) fn schedule_event(op: &Transact) -> Option<AuditEvent<'_>> {
    let put = op.put.first()?;
    let name = put.key.strip_prefix(SCHEDULE_PREFIX)?;
    let condition = op
        .require
        .first()
        .and_then(|require| require.condition.as_ref());
    let is_new = matches!(condition, Some(Condition::Version(key)) if key.version == 0);
    let acts = [
        Act::CreateSchedule,
        Act::UpdateSchedule,
        Act::DeleteSchedule,
    ];
    queue_event(
        select_audit_action(is_new, put.delete, acts),
        &op.namespace,
        name,
    )
}

/// The audit event of a transaction that cancels or resumes a workflow run.
pub(crate) fn workflow_run_event(op: &Transact) -> Option<AuditEvent<'_>> {
    let address = op.addresses.iter().find(|it| it.kind().is_audited())?;
    let workflow = &op.publish.get(address.nth as usize)?.queue;
    let act = match address.kind() {
        AddressKind::Resume => Act::ResumeRun,
        _ => Act::CancelRun,
    };
    queue_event(act, &op.namespace, &format!("{workflow}/{}", address.run))
}

fn select_audit_action(is_new: bool, is_gone: bool, [create, update, delete]: [Act; 3]) -> Act {
    match (is_new, is_gone) {
        (_, true) => delete,
        (true, false) => create,
        (false, false) => update,
    }
}

/// Appends an audit record. Skips a command that was refused because its user changed or its
/// namespace moved to another shard. Such a command had no effect, and will be retried.
pub(crate) fn record<S: Store>(
    tx: &mut Tx<'_, S>,
    act: Recorded,
    outcome: &Outcome,
) -> Result<(), StoreError> {
    if matches!(outcome, Err(Refusal::AccessChanged | Refusal::Moved)) {
        return Ok(());
    }
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_act += 1;
    tx.put_message(&key::ids(), &ids)?;
    let act = Recorded {
        time_ms: tx.now_ms,
        done: act.done && outcome.is_ok(),
        ..act
    };
    tx.put_message(&key::act(ids.last_act), &act)?;
    match ids.last_act.checked_sub(ACTS_MAX) {
        Some(oldest) if oldest > 0 => tx.rows.delete(&key::act(oldest)),
        _ => Ok(()),
    }
}
