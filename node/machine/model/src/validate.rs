//! Stateless command validation in the reference model. Validation runs before any other check, and
//! examines the fields in the order written here.

use quorate_machine::command::{
    Condition, Filter, LeaseRange, Op, Order, Outcome, SettleRange, Transact,
};
use quorate_machine::limits::{
    MESSAGE_ID_BYTES_MAX, MESSAGE_KEY_BYTES_MAX, NODE_NAME_BYTES_MAX, PROGRESS_BYTES_MAX,
    PUBLISH_MESSAGES_MAX, REASON_BYTES_MAX, RESULT_BYTES_MAX, SETTLE_MESSAGES_MAX,
    SETTLE_RANGES_MAX, STACK_BYTES_MAX,
};
use quorate_machine::reply::Refusal;

use crate::fields::{self, require};
use crate::naive::invalid;
use crate::{forward, partitions, workflows};

pub(crate) fn validate(op: &Op) -> Result<(), Refusal> {
    let is_bound = |namespace| quorate_terms::partitions::split(namespace).1.is_some();
    require(
        op.defines()
            .is_none_or(|(namespace, _)| !is_bound(namespace)),
        "partition",
    )?;
    match op {
        Op::CreateQueue(one) => {
            check_names(&one.namespace, &[("name", &one.name)])?;
            let settings = workflows::validate::resolve_sub_settings(
                &one.queue,
                &one.settings,
                one.filter.as_ref(),
            )?;
            let queue = fields::resolve_queue_settings(&one.queue)?;
            check_filter(one.filter.as_ref())?;
            workflows::validate::check_workflow_settings(&queue)?;
            forward::check(&one.forward, &one.name)?;
            require(
                !queue.priorities || settings.order() == Order::None,
                "priorities",
            )?;
            fields::check_routes(&one.routes)
        }
        Op::UpdateQueue(one) => {
            check_names(&one.namespace, &[("name", &one.name)])?;
            fields::resolve_queue_settings(&one.queue)?;
            fields::check_routes(&one.routes)
        }
        Op::DeleteQueue(one) => check_names(&one.namespace, &[("name", &one.name)]),
        Op::Purge(one) => check_names(&one.namespace, &[("name", &one.name)]),
        Op::CreateSub(one) => {
            check_names(&one.namespace, &[("queue", &one.queue)])?;
            require(fields::is_name(&one.name), "name")?;
            fields::resolve_settings(&one.settings)?;
            check_filter(one.filter.as_ref())?;
            forward::check(&one.forward, &one.queue)?;
            check_start(one.start.kind)
        }
        Op::UpdateSub(one) => {
            check_sub(&one.namespace, &one.queue, "name", &one.name)?;
            fields::resolve_settings(&one.settings)?;
            check_filter(one.filter.as_ref())?;
            forward::check(&one.forward, &one.queue)
        }
        Op::DeleteSub(one) => check_sub(&one.namespace, &one.queue, "name", &one.name),
        Op::Pause(one) => check_sub(&one.namespace, &one.queue, "name", &one.name),
        Op::Seek(one) => {
            check_sub(&one.namespace, &one.queue, "name", &one.name)?;
            check_start(one.to.kind)
        }
        Op::Reschedule(one) => {
            check_names(&one.namespace, &[("queue", &one.queue)])?;
            require(one.position == 0 || one.id.is_empty(), "id")?;
            require(one.id.len() <= MESSAGE_ID_BYTES_MAX, "id")
        }
        Op::Unpark(one) => {
            check_sub(
                &one.namespace,
                &one.queue,
                "subscription",
                &one.subscription,
            )?;
            fields::parse_action(one.action)?;
            let longest = one.selector.key.as_ref().map_or(0, |key| key.len());
            require(longest <= MESSAGE_KEY_BYTES_MAX, "selector")?;
            fields::resolve_selector(&one.selector).map(drop)
        }
        Op::PutLayout(_) | Op::PlaceNamespace(_) | Op::ClosePlacement(_) | Op::SyncCatalogue(_) => {
            crate::catalogue::validate(op)
        }
        Op::PutUser(one) => crate::users::validate(one),
        Op::RecordAudit(one) => require(one.subject.len() <= NODE_NAME_BYTES_MAX, "subject"),
        Op::PutNamespace(one) => {
            require(partitions::is_stored_namespace(&one.name), "name")?;
            require(one.name != "default" || one.quotas.is_some(), "name")
        }
        _ => validate_other_ops(op),
    }
}

fn validate_other_ops(op: &Op) -> Result<(), Refusal> {
    match op {
        Op::OpenProducer(one) => {
            check_names(&one.namespace, &[])?;
            fields::check_open_producer(one).map(drop)
        }
        Op::Publish(one) => {
            check_names(&one.namespace, &[("queue", &one.queue)])?;
            check_batch(&one.lengths, &one.messages)?;
            require(
                one.first_seq > 0 || one.producer == 0 && one.epoch == 0,
                "first_seq",
            )
        }
        Op::Transact(one) => validate_transaction(one),
        // The model does not copy rows between shards, so reuse the real state machine's validation
        // for the commands of a shard split.
        Op::Import(_) | Op::EndSplit(_) => op.validate(),
        Op::PartitionQueue(_) | Op::Relay(_) | Op::TrimRelayed(_) | Op::AvoidPartitions(_) => {
            partitions::validate(op)
        }
        Op::Attach(one) => {
            check_sub(
                &one.namespace,
                &one.queue,
                "subscription",
                &one.subscription,
            )?;
            require((0..3).contains(&one.role), "role")?;
            fields::check_attach(one).map(drop)
        }
        Op::Credit(one) => fields::check_credit(one.credit),
        Op::Settle(one) => {
            check_ranges("ranges", one.ranges.iter())?;
            check_reasons(&one.reasons)
        }
        Op::DeclareQueue(one) => validate(&Op::CreateQueue(one.create.clone())),
        Op::SetSubOptions(one) => {
            check_sub(&one.namespace, &one.queue, "name", &one.name)?;
            crate::limits::validate(&one.options)
        }
        Op::RenewQueue(one) => check_names(&one.namespace, &[("name", &one.name)]),
        Op::RemoveQueue(one) => check_names(&one.namespace, &[("name", &one.name)]),
        Op::DeclareExchange(one) => {
            check_names(&one.namespace, &[("name", &one.name)])?;
            require((0..4).contains(&one.exchange.kind), "kind")
        }
        Op::RemoveExchange(one) => check_names(&one.namespace, &[("name", &one.name)]),
        Op::Bind(one) => check_names(
            &one.namespace,
            &[
                ("source", &one.binding.source),
                ("target", &one.binding.target),
            ],
        ),
        _ => Ok(()),
    }
}

fn check_names(namespace: &str, given: &[(&'static str, &str)]) -> Result<(), Refusal> {
    require(partitions::is_namespace(namespace), "namespace")?;
    given
        .iter()
        .try_for_each(|(field, name)| require(fields::is_queue_name(name), field))
}

fn check_sub(namespace: &str, queue: &str, field: &'static str, sub: &str) -> Result<(), Refusal> {
    let sub = if sub.is_empty() { "default" } else { sub };
    check_names(namespace, &[("queue", queue)])?;
    require(fields::is_name(sub), field)
}

fn check_filter(given: Option<&Filter>) -> Result<(), Refusal> {
    fields::resolve_filter(given).map(drop)
}

fn check_start(kind: i32) -> Result<(), Refusal> {
    require((0..=4).contains(&kind), "start")
}

fn check_batch(lengths: &[u32], messages: &[u8]) -> Result<(), Refusal> {
    require(lengths.len() <= PUBLISH_MESSAGES_MAX, "messages")?;
    fields::check_messages(lengths, messages)
}

fn check_ranges<'a>(
    field: &'static str,
    ranges: impl Iterator<Item = &'a SettleRange>,
) -> Result<(), Refusal> {
    let counts: Vec<u64> = ranges.map(|range| range.count.into()).collect();
    require(
        counts.len() <= SETTLE_RANGES_MAX && counts.iter().sum::<u64>() <= SETTLE_MESSAGES_MAX,
        field,
    )
}

pub(crate) fn check_reasons(reasons: &[String]) -> Result<(), Refusal> {
    require(reasons.len() <= SETTLE_RANGES_MAX, "reasons")?;
    reasons
        .iter()
        .map(|one| one.split_once('\0').unwrap_or((one, "")))
        .try_for_each(|(reason, stack)| {
            require(reason.len() <= REASON_BYTES_MAX, "reason")?;
            require(stack.len() <= STACK_BYTES_MAX, "stack")
        })
}

fn validate_transaction(one: &Transact) -> Result<(), Refusal> {
    check_names(&one.namespace, &[])?;
    require(one.seq > 0 || one.producer == 0 && one.epoch == 0, "seq")?;
    require((0..3).contains(&one.tolerance), "tolerance")?;
    fields::check_transaction_size(one)?;
    for required in &one.require {
        match required
            .condition
            .as_ref()
            .ok_or_else(|| invalid("require"))?
        {
            Condition::Version(wanted) => fields::check_key(&wanted.key)?,
            Condition::Tail(wanted) => check_names("", &[("queue", &wanted.queue)])?,
            Condition::LengthBelow(wanted) => {
                check_sub("", &wanted.queue, "subscription", &wanted.subscription)?;
            }
            Condition::Held(LeaseRange {
                queue,
                subscription,
                first_position,
                count,
                first_token,
            }) => {
                check_sub("", queue, "subscription", subscription)?;
                let first_position = *first_position;
                let count = *count;
                let first_token = *first_token;
                let outcome = Outcome::Extend.into();
                let range = SettleRange {
                    first_position,
                    count,
                    first_token,
                    outcome,
                    ..SettleRange::default()
                };
                fields::check_settle_range(&range, &[])?;
            }
        }
    }
    check_reasons(&one.reasons)?;
    for lease in &one.settle {
        check_sub("", &lease.queue, "subscription", &lease.subscription)?;
        fields::check_settle_range(&lease.range, &one.reasons)?;
    }
    for cancel in &one.cancel {
        check_names("", &[("queue", &cancel.queue)])?;
        require(cancel.position == 0 || cancel.id.is_empty(), "id")?;
        require(cancel.id.len() <= MESSAGE_ID_BYTES_MAX, "id")?;
    }
    for parked in &one.take_parked {
        check_sub("", &parked.queue, "subscription", &parked.subscription)?;
    }
    for publish in &one.publish {
        require(
            ["", "$exchanges"].contains(&publish.queue.as_str())
                || fields::is_queue_name(&publish.queue),
            "queue",
        )?;
        check_batch(&publish.lengths, &publish.messages)?;
    }
    one.put.iter().try_for_each(fields::check_put)?;
    one.joins.iter().try_for_each(crate::joins::validate)?;
    workflows::validate::check_workflow_parts(one)?;
    require(
        one.reports.windows(2).all(|pair| pair[0].nth < pair[1].nth),
        "report",
    )?;
    one.reports.iter().try_for_each(|report| {
        let range = one
            .settle
            .get(report.nth as usize)
            .map(|lease| lease.range)
            .filter(|range| range.count == 1);
        match range.map(|range| range.outcome()) {
            Some(Outcome::Ack) => require(report.value.len() <= RESULT_BYTES_MAX, "result"),
            Some(Outcome::Extend) => require(report.value.len() <= PROGRESS_BYTES_MAX, "progress"),
            _ => Err(invalid("report")),
        }
    })
}
