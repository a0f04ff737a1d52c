//! The reference model's audit log, which keeps every administrative operation.

use quorate_machine::command::{
    Act, AddressKind, Command, Condition, Op, Recorded, RequireVersion, Transact,
};
use quorate_machine::reply::{Outcome, Refusal};

use crate::naive::Naive;
use crate::validate::validate;

impl Naive {
    /// Adds a command to the audit log, if the command names the user who requested it.
    pub(crate) fn record_audit(&mut self, command: &Command, outcome: &Outcome) {
        let (Some(by), Some(op)) = (&command.by, &command.op) else {
            return;
        };
        if matches!(outcome, Err(Refusal::AccessChanged | Refusal::Moved)) || validate(op).is_err()
        {
            return;
        }
        let Some((act, namespace, subject)) = audit_target(op) else {
            return;
        };
        let is_reported_done = !matches!(op, Op::RecordAudit(note) if !note.done);
        let time_ms = self.now_ms;
        let by = by.clone();
        let act = act.into();
        let done = is_reported_done && outcome.is_ok();
        self.acts.push(Recorded {
            time_ms,
            by,
            act,
            namespace,
            subject,
            done,
        });
    }
}

fn namespace_or_default(namespace: &str) -> String {
    if namespace.is_empty() {
        "default"
    } else {
        namespace
    }
    .into()
}

/// The action, namespace and subject of an operation's audit record, if it has one.
fn audit_target(op: &Op) -> Option<(Act, String, String)> {
    let no_namespace = String::new();
    Some(match op {
        Op::CreateQueue(one) => (
            Act::CreateQueue,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::UpdateQueue(one) => (
            Act::UpdateQueue,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::DeleteQueue(one) => (
            Act::DeleteQueue,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::Purge(one) => (
            Act::PurgeQueue,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::Reschedule(one) => (
            Act::RescheduleMessage,
            namespace_or_default(&one.namespace),
            one.queue.clone(),
        ),
        Op::CreateSub(_)
        | Op::UpdateSub(_)
        | Op::SetSubOptions(_)
        | Op::DeleteSub(_)
        | Op::Seek(_)
        | Op::Pause(_)
        | Op::Unpark(_) => subscription_audit_target(op)?,
        Op::PutUser(one) if one.user.is_none() => (Act::DeleteUser, no_namespace, one.name.clone()),
        Op::PutUser(one) if one.revision == 0 => (Act::CreateUser, no_namespace, one.name.clone()),
        Op::PutUser(one) => (Act::UpdateUser, no_namespace, one.name.clone()),
        Op::PutNamespace(one) if one.quotas.is_none() => {
            (Act::DeleteNamespace, no_namespace, one.name.clone())
        }
        Op::PutNamespace(one) if one.revision == 0 => {
            (Act::CreateNamespace, no_namespace, one.name.clone())
        }
        Op::PutNamespace(one) => (Act::UpdateNamespace, no_namespace, one.name.clone()),
        Op::PlaceNamespace(one) => (Act::CreateNamespace, no_namespace, one.name.clone()),
        Op::RecordAudit(one) => (one.act(), no_namespace, one.subject.clone()),
        Op::Transact(one) => schedule_audit_target(one).or_else(|| run_audit_target(one))?,
        Op::DeclareQueue(one) => (
            Act::CreateQueue,
            namespace_or_default(&one.create.namespace),
            one.create.name.clone(),
        ),
        Op::PartitionQueue(one) => {
            let act = if one.raises {
                Act::UpdateQueue
            } else {
                Act::CreateQueue
            };
            (
                act,
                namespace_or_default(&one.create.namespace),
                one.create.name.clone(),
            )
        }
        Op::RemoveQueue(one) => (
            Act::DeleteQueue,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::DeclareExchange(_) | Op::RemoveExchange(_) | Op::Bind(_) => exchange_audit_target(op)?,
        Op::RenewQueue(_)
        | Op::OpenProducer(_)
        | Op::CloseProducer(_)
        | Op::Publish(_)
        | Op::Attach(_)
        | Op::Credit(_)
        | Op::Detach(_)
        | Op::Settle(_)
        | Op::Tick(_)
        | Op::GiveNodeIds(_)
        | Op::RaiseVersion(_)
        | Op::BeginEpoch(_) => return None,
        Op::PutLayout(_) | Op::ClosePlacement(_) | Op::SyncCatalogue(_) => return None,
        Op::Relay(_) | Op::TrimRelayed(_) | Op::AvoidPartitions(_) => return None,
        Op::Import(_) | Op::EndSplit(_) => return None,
        Op::CreateLog(_) | Op::UpdateLog(_) | Op::Append(_) | Op::Mark(_) | Op::TrimLog(_) => {
            return None;
        }
    })
}

fn subscription_audit_target(op: &Op) -> Option<(Act, String, String)> {
    let sub = |queue: &str, name: &str| {
        format!("{queue}/{}", if name.is_empty() { "default" } else { name })
    };
    Some(match op {
        Op::CreateSub(one) => (
            Act::CreateSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::UpdateSub(one) => (
            Act::UpdateSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::SetSubOptions(one) => (
            Act::UpdateSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::DeleteSub(one) => (
            Act::DeleteSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::Seek(one) => (
            Act::SeekSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::Pause(one) if one.paused => (
            Act::PauseSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::Pause(one) => (
            Act::ResumeSubscription,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.name),
        ),
        Op::Unpark(one) if one.action == 1 => (
            Act::RedriveMessages,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.subscription),
        ),
        Op::Unpark(one) => (
            Act::DiscardMessages,
            namespace_or_default(&one.namespace),
            sub(&one.queue, &one.subscription),
        ),
        _ => return None,
    })
}

fn exchange_audit_target(op: &Op) -> Option<(Act, String, String)> {
    Some(match op {
        Op::DeclareExchange(one) => (
            Act::CreateExchange,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::RemoveExchange(one) => (
            Act::DeleteExchange,
            namespace_or_default(&one.namespace),
            one.name.clone(),
        ),
        Op::Bind(one) => {
            let act = if one.remove {
                Act::DeleteBinding
            } else {
                Act::CreateBinding
            };
            (
                act,
                namespace_or_default(&one.namespace),
                format!("{} -> {}", one.binding.source, one.binding.target),
            )
        }
        _ => return None,
    })
}

/// The audit record's action, namespace and subject for a transaction whose first write is to a
/// schedule.
fn schedule_audit_target(transaction: &Transact) -> Option<(Act, String, String)> {
    let put = transaction.put.first()?;
    let absent = Condition::Version(RequireVersion {
        key: put.key.clone(),
        version: 0,
    });
    let act = match transaction.require.first() {
        _ if put.delete => Act::DeleteSchedule,
        Some(first) if first.condition == Some(absent) => Act::CreateSchedule,
        _ => Act::UpdateSchedule,
    };
    let name = put.key.strip_prefix("$schedule/")?;
    Some((
        act,
        namespace_or_default(&transaction.namespace),
        name.to_owned(),
    ))
}

/// The audit record's action, namespace and subject for a transaction that cancels or resumes a
/// workflow run.
fn run_audit_target(transaction: &Transact) -> Option<(Act, String, String)> {
    transaction.addresses.iter().find_map(|address| {
        let act = match address.kind() {
            AddressKind::Cancel | AddressKind::ForceCancel => Act::CancelRun,
            AddressKind::Resume => Act::ResumeRun,
            _ => return None,
        };
        let workflow = &transaction.publish.get(address.nth as usize)?.queue;
        let namespace = namespace_or_default(&transaction.namespace);
        Some((act, namespace, format!("{workflow}/{}", address.run)))
    })
}
