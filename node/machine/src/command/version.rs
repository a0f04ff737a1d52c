//! Which operations need format version 5 or later.

use quorate_terms::names::is_name;

use super::{
    Cargo, Condition, CreateQueue, DeclareQueue, Forward, Op, PartitionQueue, PutNamespace, Settle,
    Transact, UpdateQueue,
};
use crate::compression::is_compressed;
use crate::limits::{NAME_BYTES_MAX, REASON_BYTES_MAX};
use crate::reply::Refusal;

impl Op {
    /// Refuses an operation that versions before [`EXCHANGES`](crate::versions::EXCHANGES) would
    /// refuse or could not read.
    ///
    /// # Errors
    /// [`Refusal::Invalid`], which says to finalize the upgrade.
    pub fn check_before_exchanges(&self) -> Result<(), Refusal> {
        let with_rules = |queue: &str, rules: &Forward| {
            is_legacy_queue_name(queue) && rules.queues().all(is_legacy_queue_name)
        };
        let is_known = match self {
            Op::DeclareQueue(_) | Op::RenewQueue(_) | Op::RemoveQueue(_) => false,
            Op::DeclareExchange(_) | Op::RemoveExchange(_) | Op::Bind(_) => false,
            Op::CreateQueue(one) => with_rules(&one.name, &one.forward),
            Op::CreateSub(one) => with_rules(&one.queue, &one.forward),
            Op::UpdateSub(one) => with_rules(&one.queue, &one.forward),
            Op::Attach(one) => one.role == 0 && is_legacy_queue_name(&one.queue),
            Op::Publish(one) => is_legacy_queue_name(&one.queue),
            Op::Transact(one) => {
                one.tolerance == 0 && named_queues(one).all(|queue| is_legacy_queue_name(queue))
            }
            other => {
                !matches!(other.access(), super::Access::Queue(_, queue) if !is_legacy_queue_name(queue))
            }
        };
        let problem = "exchanges, queue options and queue names beyond 128 characters of a-z A-Z 0-9 . _ - need \
                       format version 5: run `quorate cluster upgrade finalize`";
        if is_known {
            Ok(())
        } else {
            Err(Refusal::Invalid {
                field: "version",
                problem: problem.into(),
            })
        }
    }

    /// Refuses an operation that versions before [`OUTBOXES`](crate::versions::OUTBOXES) cannot
    /// read.
    ///
    /// # Errors
    /// [`Refusal::Invalid`], which says to finalize the upgrade.
    pub fn check_before_outboxes(&self) -> Result<(), Refusal> {
        let what = match self {
            Op::CreateQueue(CreateQueue { queue, .. })
            | Op::DeclareQueue(DeclareQueue {
                create: CreateQueue { queue, .. },
                ..
            })
            | Op::UpdateQueue(UpdateQueue { queue, .. })
                if queue.compression != 0 =>
            {
                "compression"
            }
            Op::Publish(one) if is_compressed(&one.messages) => "compression",
            Op::Transact(one) if one.publish.iter().any(|to| is_compressed(&to.messages)) => {
                "compression"
            }
            Op::DeclareQueue(one) if one.replace => "changing a queue's options",
            Op::DeclareQueue(DeclareQueue { options, .. })
                if options.ready_limit.is_some()
                    || options.single_active
                    || options.normal_priority != 0 =>
            {
                "this queue option"
            }
            Op::DeclareExchange(one) if one.replace => "changing an exchange",
            Op::DeclareExchange(one) if one.exchange.delays => "an exchange that delays messages",
            Op::Bind(one) if !one.binding.labels.is_empty() => "a binding with labels",
            Op::Attach(one) if one.priority != 0 || one.discards || one.once => {
                "this consumer option"
            }
            Op::PutNamespace(PutNamespace {
                quotas: Some(quotas),
                ..
            }) if quotas.keys | quotas.idempotency_keys != 0 => "a quota for keys",
            Op::PutLayout(_)
            | Op::PlaceNamespace(_)
            | Op::ClosePlacement(_)
            | Op::SyncCatalogue(_) => "a second shard",
            Op::PartitionQueue(_) | Op::Relay(_) | Op::TrimRelayed(_) => "a partitioned queue",
            Op::CreateLog(_) | Op::UpdateLog(_) | Op::Append(_) | Op::Mark(_) | Op::TrimLog(_) => {
                "Kafka"
            }
            Op::PutUser(one) if one.user.as_ref().is_some_and(|user| !user.scram.is_empty()) => {
                "SCRAM"
            }
            Op::PutNamespace(one) if one.name.contains('@') => "a partition",
            Op::Transact(one) if !one.routes.is_empty() || !one.exchange_routes.is_empty() => {
                "a partition"
            }
            Op::SetSubOptions(_) => "a rate limit, a concurrency limit or keeping statuses",
            Op::Transact(one) if one.cancel.iter().any(|it| it.in_any_state) => {
                "cancelling a message that is due"
            }
            Op::Transact(one) if !one.reports.is_empty() => "a result or a progress report",
            Op::Settle(Settle { reasons, .. }) | Op::Transact(Transact { reasons, .. })
                if reasons.iter().any(|reason| reason.len() > REASON_BYTES_MAX) =>
            {
                "a stack trace"
            }
            _ => return Ok(()),
        };
        let problem =
            format!("{what} needs format version 6: run `quorate cluster upgrade finalize`");
        Err(Refusal::Invalid {
            field: "version",
            problem: problem.into(),
        })
    }

    /// Refuses an operation that versions before [`JOINS`](crate::versions::JOINS) cannot read.
    ///
    /// # Errors
    /// [`Refusal::Invalid`], which says to finalize the upgrade.
    pub fn check_before_joins(&self) -> Result<(), Refusal> {
        let what = match self {
            Op::Transact(one) if !one.joins.is_empty() => "this step of a fan-in or an event",
            Op::Relay(one) if one.floor != 0 || one.cargo() == Cargo::Joins => "this relay",
            Op::Relay(one) if one.parcels.iter().any(|parcel| parcel.is_join) => "this relay",
            Op::PartitionQueue(one) if one.is_idempotent => "an idempotent raise",
            Op::Transact(one) if one.quota_use != 0 => "writing beyond a quota",
            Op::Append(one) if one.sent_bytes.is_some() => "the size of a batch",
            Op::CreateSub(one) if one.is_share_group => "marking a share group",
            Op::RecordAudit(one) if one.act() == super::Act::AbortTransaction => {
                "recording an abort"
            }
            Op::Transact(one) if one.record.is_some() || !one.addresses.is_empty() => "a workflow",
            Op::Transact(one) if !one.failures.is_empty() => "failing a step",
            Op::Attach(one) if one.executes_runs => "a workflow",
            Op::Relay(one) if one.cargo() == Cargo::Outcomes => "this relay",
            Op::Relay(one) if one.overtakes || one.overtaken != 0 => "this relay",
            Op::RaiseVersion(one) if one.voters != 0 => "a number of voters",
            Op::PutLayout(one) if one.layout.voters != 0 => "a number of voters",
            Op::Relay(one) if one.parcels.iter().any(|it| it.address.is_some()) => "this relay",
            Op::CreateQueue(create)
            | Op::DeclareQueue(DeclareQueue { create, .. })
            | Op::PartitionQueue(PartitionQueue { create, .. })
                if create.queue.has_workflow_settings() =>
            {
                "a workflow"
            }
            Op::UpdateQueue(one) if one.queue.has_workflow_settings() => "a workflow",
            Op::CreateQueue(create)
            | Op::DeclareQueue(DeclareQueue { create, .. })
            | Op::PartitionQueue(PartitionQueue { create, .. })
                if create.queue.has_schema_settings() =>
            {
                "a schema"
            }
            Op::UpdateQueue(one) if one.queue.has_schema_settings() => "a schema",
            Op::Publish(one) if one.rule != 0 => "a schema",
            Op::Append(one) if one.rule != 0 => "a schema",
            Op::Transact(one) if !one.validated.is_empty() => "a schema",
            Op::AvoidPartitions(_) => "avoiding a partition",
            Op::Import(_) | Op::EndSplit(_) => "splitting a shard",
            _ => return Ok(()),
        };
        let problem =
            format!("{what} needs format version 7: run `quorate cluster upgrade finalize`");
        Err(Refusal::Invalid {
            field: "version",
            problem: problem.into(),
        })
    }
}

fn is_legacy_queue_name(queue: &str) -> bool {
    queue.is_empty() || is_name(queue) && queue.len() <= NAME_BYTES_MAX
}

fn named_queues(transaction: &Transact) -> impl Iterator<Item = &String> {
    let required = transaction
        .require
        .iter()
        .filter_map(|one| match one.condition.as_ref()? {
            Condition::Version(_) => None,
            Condition::Tail(tail) => Some(&tail.queue),
            Condition::LengthBelow(length) => Some(&length.queue),
            Condition::Held(leases) => Some(&leases.queue),
        });
    required
        .chain(transaction.settle.iter().map(|one| &one.queue))
        .chain(transaction.cancel.iter().map(|one| &one.queue))
        .chain(transaction.take_parked.iter().map(|one| &one.queue))
        .chain(transaction.publish.iter().map(|one| &one.queue))
}
