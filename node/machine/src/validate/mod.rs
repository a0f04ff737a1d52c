//! What a command may say, whatever the state is: names, counts, lengths, ranges of numbers.
//!
//! The leader asks before it proposes, so that nothing unlawful costs an entry; [`crate::apply`] asks again,
//! so that it depends on nobody. Here is the only place where such things are looked at: the verbs of `ops/`
//! rely on it. What is inside of messages is looked at when they are taken in, by [`admit`]; and each range
//! of a settle is judged on its own when it is applied.

mod content;
mod field;
mod messages;
mod transact;
mod user;

pub use content::admit;
pub(crate) use content::deliver_at;

use crate::command::{
    Action, Attach, CreateQueue, CreateSub, Credit, Op, OpenProducer, PutNamespace, Reschedule, Start,
    StartKind, Unpark, UpdateQueue, UpdateSub,
};
use crate::limits::{
    CONSUMER_LABEL_BYTES_MAX, CREDIT_MAX, MESSAGE_KEY_BYTES_MAX, NODE_NAME_BYTES_MAX, PRODUCER_HOLDER_BYTES,
};
use crate::names::{Name, ProducerName, SessionName};
use crate::ops::{credit_bytes, session_timeout_ms, ttl_ms};
use crate::reply::Refusal;
use crate::subs::{filter, forward};
use crate::{routes, settings};
use field::{at_most, invalid, namespace, queue, sub};

/// Whether a command may be proposed: the refusal names the field and what it may be.
///
/// # Errors
/// [`Refusal::Invalid`], and nothing else.
pub fn validate(op: &Op) -> Result<(), Refusal> {
    match op {
        Op::CreateQueue(command) => create_queue(command),
        Op::UpdateQueue(command) => update_queue(command),
        Op::DeleteQueue(command) => queue(&command.namespace, "name", &command.name),
        Op::Purge(command) => queue(&command.namespace, "name", &command.name),
        Op::OpenProducer(command) => open_producer(command),
        Op::CloseProducer(_)
        | Op::Detach(_)
        | Op::Tick(_)
        | Op::GiveNodeIds(_)
        | Op::BeginEpoch(_)
        | Op::RaiseVersion(_) => Ok(()),
        Op::Publish(command) => messages::publish(command),
        Op::Attach(command) => attach(command),
        Op::Credit(command) => credit(command),
        Op::Settle(command) => messages::settle(command),
        Op::CreateSub(command) => create_sub(command),
        Op::UpdateSub(command) => update_sub(command),
        Op::DeleteSub(command) => sub(&command.namespace, &command.queue, ("name", &command.name)),
        Op::Pause(command) => sub(&command.namespace, &command.queue, ("name", &command.name)),
        Op::Seek(command) => {
            sub(&command.namespace, &command.queue, ("name", &command.name))?;
            start(&command.to)
        }
        Op::Reschedule(command) => reschedule(command),
        Op::Unpark(command) => unpark(command),
        Op::Transact(command) => transact::transact(command),
        Op::PutUser(command) => user::put_user(command),
        Op::PutNamespace(command) => put_namespace(command),
        Op::RecordAudit(command) => {
            let most = NODE_NAME_BYTES_MAX as u64;
            at_most("subject", command.subject.len() as u64, most, "bytes")
        }
    }
}

fn put_namespace(command: &PutNamespace) -> Result<(), Refusal> {
    if Name::of("name", &command.name)? == Name::DEFAULT && command.quotas.is_none() {
        return invalid("name", "the namespace default is always there");
    }
    Ok(())
}

fn create_queue(command: &CreateQueue) -> Result<(), Refusal> {
    queue(&command.namespace, "name", &command.name)?;
    let resolved = settings::resolve(&command.settings)?;
    let of_queue = settings::resolve_queue(&command.queue)?;
    filter::check(command.filter.as_ref())?;
    forward::check(&command.forward, &command.name)?;
    settings::check_priorities("priorities", &of_queue, resolved.order())?;
    routes::check(&command.routes)
}

fn update_queue(command: &UpdateQueue) -> Result<(), Refusal> {
    queue(&command.namespace, "name", &command.name)?;
    settings::resolve_queue(&command.queue)?;
    routes::check(&command.routes)
}

fn create_sub(command: &CreateSub) -> Result<(), Refusal> {
    queue(&command.namespace, "queue", &command.queue)?;
    Name::of("name", &command.name)?;
    settings::resolve(&command.settings)?;
    filter::check(command.filter.as_ref())?;
    forward::check(&command.forward, &command.queue)?;
    start(&command.start)
}

fn update_sub(command: &UpdateSub) -> Result<(), Refusal> {
    sub(&command.namespace, &command.queue, ("name", &command.name))?;
    settings::resolve(&command.settings)?;
    filter::check(command.filter.as_ref())?;
    forward::check(&command.forward, &command.queue)
}

fn start(start: &Start) -> Result<(), Refusal> {
    match StartKind::try_from(start.kind) {
        Ok(_) => Ok(()),
        Err(_) => invalid("start", format!("{} is not known", start.kind)),
    }
}

fn open_producer(command: &OpenProducer) -> Result<(), Refusal> {
    namespace(&command.namespace)?;
    ProducerName::of(&command.session)?;
    let given = command.holder.len();
    if given != PRODUCER_HOLDER_BYTES {
        return invalid("holder", format!("{given} bytes, and it must be {PRODUCER_HOLDER_BYTES}"));
    }
    ttl_ms(command.ttl_ms).map(drop)
}

fn attach(command: &Attach) -> Result<(), Refusal> {
    sub(&command.namespace, &command.queue, ("subscription", &command.subscription))?;
    SessionName::of(&command.session)?;
    at_most("name", command.name.len() as u64, CONSUMER_LABEL_BYTES_MAX as u64, "bytes")?;
    at_most("credit", command.credit.into(), CREDIT_MAX.into(), "messages")?;
    credit_bytes(command.credit_bytes)?;
    session_timeout_ms(command.session_timeout_ms).map(drop)
}

fn credit(command: &Credit) -> Result<(), Refusal> {
    at_most("credit", command.credit.into(), CREDIT_MAX.into(), "messages")
}

fn reschedule(command: &Reschedule) -> Result<(), Refusal> {
    queue(&command.namespace, "queue", &command.queue)?;
    field::message(command.position, &command.id)
}

fn unpark(command: &Unpark) -> Result<(), Refusal> {
    sub(&command.namespace, &command.queue, ("subscription", &command.subscription))?;
    if !matches!(Action::try_from(command.action), Ok(Action::Redrive | Action::Discard)) {
        return invalid("action", "is not known");
    }
    let selector = &command.selector;
    let (from, to) = (selector.from_position, selector.to_position);
    if to != 0 && from > to {
        return invalid("selector", format!("{from} is behind {to}"));
    }
    let key_bytes = selector.key.as_ref().map_or(0, |key| key.len() as u64);
    at_most("selector", key_bytes, MESSAGE_KEY_BYTES_MAX as u64, "bytes of a key")?;
    filter::check(selector.filter.as_ref()).map(drop)
}
