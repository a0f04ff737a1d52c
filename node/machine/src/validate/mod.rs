//! Validates operations without the state: names, counts, lengths and ranges.
//!
//! The leader validates before it proposes, so an invalid request costs no entry. [`crate::apply`]
//! validates again, and `ops/` relies on that. Message contents are checked on admission by
//! [`admit`], and each range of a settle is checked when it is applied.

mod catalogue;
mod content;
mod field;
mod join;
mod log;
mod messages;
mod partition;
mod sub_options;
mod topology;
mod transact;
mod user;
mod workflow;

pub(crate) use catalogue::{
    check_close_placement, check_end_split, check_import, check_layout, check_place_namespace,
    check_sync_catalogue,
};
pub(crate) use content::check_deliver_at;
pub use content::{admit, admit_plain};
pub(crate) use field::{check_queue_path, check_sub_path};
pub(crate) use join::check_join;
pub(crate) use log::{check_append, check_create_log, check_mark, check_update_log};
pub(crate) use messages::{check_publish, check_settle};
pub(crate) use partition::{
    check_avoid_partitions, check_partition_queue, check_relay, check_trim_relayed,
};
pub(crate) use sub_options::check_set_sub_options;
pub(crate) use topology::{check_bind, check_declare_exchange, check_declare_queue};
pub(crate) use transact::check_transact;
pub(crate) use user::check_put_user;

use crate::command::{
    Action, Attach, CreateQueue, CreateSub, Credit, Filter, OpenProducer, PutNamespace,
    RecordAudit, Reschedule, Seek, Start, StartKind, Unpark, UpdateQueue, UpdateSub,
};
use crate::limits::{
    CONSUMER_LABEL_BYTES_MAX, CREDIT_MAX, MESSAGE_KEY_BYTES_MAX, NODE_NAME_BYTES_MAX,
    PRODUCER_HOLDER_BYTES,
};
use crate::names::{Name, ProducerName, SessionName};
use crate::ops::{credit_bytes, session_timeout_ms, ttl_ms};
use crate::reply::Refusal;
use crate::subs::{filter, forward};
use crate::{routes, settings, workflows};
use field::{at_most, check_namespace_name, invalid};

pub(crate) fn check_put_namespace(command: &PutNamespace) -> Result<(), Refusal> {
    if Name::stored_namespace("name", &command.name)? == Name::DEFAULT && command.quotas.is_none() {
        return invalid("name", "the default namespace cannot be deleted");
    }
    Ok(())
}

pub(crate) fn check_create_queue(command: &CreateQueue) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "name", &command.name)?;
    let filter = command
        .filter
        .as_ref()
        .filter(|it| **it != Filter::default());
    let resolved = workflows::settings::resolve_sub(&command.queue, &command.settings, filter)?;
    let of_queue = settings::resolve_queue(&command.queue)?;
    filter::check(command.filter.as_ref())?;
    workflows::settings::check_queue(&of_queue)?;
    crate::rules::check_settings(&of_queue)?;
    forward::check(&command.forward, &command.name)?;
    settings::check_priorities("priorities", &of_queue, resolved.order())?;
    routes::check(&command.routes)
}

pub(crate) fn check_update_queue(command: &UpdateQueue) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "name", &command.name)?;
    settings::resolve_queue(&command.queue)?;
    routes::check(&command.routes)
}

pub(crate) fn check_create_sub(command: &CreateSub) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "queue", &command.queue)?;
    Name::of("name", &command.name)?;
    settings::resolve(&command.settings)?;
    filter::check(command.filter.as_ref())?;
    forward::check(&command.forward, &command.queue)?;
    check_start(&command.start)
}

pub(crate) fn check_update_sub(command: &UpdateSub) -> Result<(), Refusal> {
    check_sub_path(&command.namespace, &command.queue, "name", &command.name)?;
    settings::resolve(&command.settings)?;
    filter::check(command.filter.as_ref())?;
    forward::check(&command.forward, &command.queue)
}

fn check_start(start: &Start) -> Result<(), Refusal> {
    match StartKind::try_from(start.kind) {
        Ok(_) => Ok(()),
        Err(_) => invalid("start", format!("unknown value {}", start.kind)),
    }
}

pub(crate) fn check_open_producer(command: &OpenProducer) -> Result<(), Refusal> {
    check_namespace_name(&command.namespace)?;
    ProducerName::of(&command.session)?;
    let given = command.holder.len();
    if given != PRODUCER_HOLDER_BYTES {
        return invalid(
            "holder",
            format!("got {given} bytes, must be {PRODUCER_HOLDER_BYTES}"),
        );
    }
    ttl_ms(command.ttl_ms).map(drop)
}

pub(crate) fn check_attach(command: &Attach) -> Result<(), Refusal> {
    check_sub_path(
        &command.namespace,
        &command.queue,
        "subscription",
        &command.subscription,
    )?;
    field::check_enum::<crate::command::Role>("role", command.role)?;
    SessionName::of(&command.session)?;
    at_most(
        "name",
        command.name.len() as u64,
        CONSUMER_LABEL_BYTES_MAX as u64,
        "bytes",
    )?;
    at_most(
        "credit",
        command.credit.into(),
        CREDIT_MAX.into(),
        "messages",
    )?;
    credit_bytes(command.credit_bytes)?;
    session_timeout_ms(command.session_timeout_ms).map(drop)
}

pub(crate) fn check_credit(command: &Credit) -> Result<(), Refusal> {
    at_most(
        "credit",
        command.credit.into(),
        CREDIT_MAX.into(),
        "messages",
    )
}

pub(crate) fn check_reschedule(command: &Reschedule) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "queue", &command.queue)?;
    field::check_message_reference(command.position, &command.id)
}

pub(crate) fn check_unpark(command: &Unpark) -> Result<(), Refusal> {
    check_sub_path(
        &command.namespace,
        &command.queue,
        "subscription",
        &command.subscription,
    )?;
    if !matches!(
        Action::try_from(command.action),
        Ok(Action::Redrive | Action::Discard)
    ) {
        return invalid("action", "unknown value");
    }
    let selector = &command.selector;
    let from = selector.from_position;
    let to = selector.to_position;
    if to != 0 && from > to {
        return invalid(
            "selector",
            format!("start position {from} is after end position {to}"),
        );
    }
    let key_bytes = selector.key.as_ref().map_or(0, |key| key.len() as u64);
    at_most(
        "selector",
        key_bytes,
        MESSAGE_KEY_BYTES_MAX as u64,
        "bytes of a key",
    )?;
    filter::check(selector.filter.as_ref()).map(drop)
}

pub(crate) fn check_seek(command: &Seek) -> Result<(), Refusal> {
    check_sub_path(&command.namespace, &command.queue, "name", &command.name)?;
    check_start(&command.to)
}

pub(crate) fn check_record_audit(command: &RecordAudit) -> Result<(), Refusal> {
    at_most(
        "subject",
        command.subject.len() as u64,
        NODE_NAME_BYTES_MAX as u64,
        "bytes",
    )
}
