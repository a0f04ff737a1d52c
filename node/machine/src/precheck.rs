//! What the leader can tell without an entry: that a command would be refused, by a state that it has.
//!
//! A refusal changes nothing, so it need not be ordered among the changes: it is enough that it was right
//! after everything that had been acknowledged when the command came. Whoever asks sees to that. Not every
//! refusal is foreseen, only those that come again and again while somebody tries, or that carry much.

use crate::command::{Op, Publish, PublishTo, Transact};
use crate::error::Stop;
use crate::message::IDENTIFIED;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::subs::capacity::refusal_of;
use crate::tables::row::{self, Producer, Queue, Sub};
use crate::tables::{QueueId, SubId, key};
use crate::{lookup, quotas};

/// Why the state would refuse a command now. Nothing if it would not, or if that is not known before it is
/// carried out.
///
/// # Errors
/// The store failed.
pub fn precheck(store: &impl Read, op: &Op) -> Result<Option<Refusal>, StoreError> {
    let found = match op {
        Op::Publish(command) => publish(store, command),
        Op::Transact(command) => transact(store, command),
        Op::Purge(command) => lookup::queue(store, &command.namespace, &command.name).map(drop),
        Op::UpdateQueue(command) => lookup::queue(store, &command.namespace, &command.name).map(drop),
        Op::CreateSub(command) => lookup::queue(store, &command.namespace, &command.queue).map(drop),
        Op::Reschedule(command) => lookup::queue(store, &command.namespace, &command.queue).map(drop),
        Op::Attach(command) => sub(store, &command.namespace, &command.queue, &command.subscription),
        Op::UpdateSub(command) => sub(store, &command.namespace, &command.queue, &command.name),
        Op::Pause(command) => sub(store, &command.namespace, &command.queue, &command.name),
        Op::Seek(command) => sub(store, &command.namespace, &command.queue, &command.name),
        Op::Unpark(command) => sub(store, &command.namespace, &command.queue, &command.subscription),
        // What is repeated until it has been done: its answer says whether an attempt before it was carried
        // out, which only the order of commands tells. Or it is small, and rarely refused.
        Op::CreateQueue(_)
        | Op::DeleteQueue(_)
        | Op::DeleteSub(_)
        | Op::OpenProducer(_)
        | Op::CloseProducer(_)
        | Op::Credit(_)
        | Op::Detach(_)
        | Op::Settle(_)
        | Op::Tick(_)
        | Op::GiveNodeIds(_)
        | Op::RaiseVersion(_)
        | Op::PutUser(_)
        | Op::PutNamespace(_)
        | Op::RecordAudit(_)
        | Op::BeginEpoch(_) => Ok(()),
    };
    match found {
        Ok(()) => Ok(None),
        Err(Stop::Refused(refusal)) => Ok(Some(refusal)),
        Err(Stop::Store(error)) => Err(error),
    }
}

/// Whether a queue or one of its subscriptions has a limit, so that what is published to it may be refused;
/// nothing if there is no such queue.
///
/// # Errors
/// The store failed.
pub fn is_limited(store: &impl Read, namespace: &str, queue: &str) -> Result<Option<bool>, StoreError> {
    let id = match lookup::queue(store, namespace, queue) {
        Ok(id) => id,
        Err(Stop::Refused(_)) => return Ok(None),
        Err(Stop::Store(error)) => return Err(error),
    };
    let (row, subs) = rows(store, id)?;
    let quota = quotas::holds(store, id.namespace)?.quotas().bytes;
    let has_limit = row.settings.max_length != 0 || row.settings.max_bytes != 0 || quota != 0;
    Ok(Some(has_limit || subs.iter().any(|(_, sub)| sub.settings.max_lag != 0)))
}

fn sub(store: &impl Read, namespace: &str, queue: &str, sub: &str) -> Result<(), Stop> {
    let queue = lookup::queue(store, namespace, queue)?;
    lookup::sub(store, queue, sub).map(drop)
}

/// The session of a command, if it has one and is its holder.
fn session(store: &impl Read, producer: u64, epoch: u64) -> Result<Option<Producer>, Stop> {
    if producer == 0 && epoch == 0 {
        return Ok(None);
    }
    let row: Option<Producer> = row::get(store, &key::producer(producer))?;
    let row = row.ok_or(Refusal::UnknownProducer)?;
    if row.epoch != epoch {
        return Err(Refusal::ProducerFenced { given: epoch, current: row.epoch }.into());
    }
    Ok(Some(row))
}

fn publish(store: &impl Read, command: &Publish) -> Result<(), Stop> {
    let queue = lookup::queue(store, &command.namespace, &command.queue)?;
    let session = session(store, command.producer, command.epoch)?;
    // What is sent again gets its receipts, whether there is room or not.
    if session.is_some_and(|row| command.first_seq <= row.last_seq) {
        return Ok(());
    }
    room(store, queue, command.attributes, &command.lengths)
}

fn transact(store: &impl Read, command: &Transact) -> Result<(), Stop> {
    let row = session(store, command.producer, command.epoch)?;
    let is_known = row.is_some() && store.get(&key::receipt(command.producer, command.seq))?.is_some();
    if is_known {
        return Ok(());
    }
    for PublishTo { queue, lengths, attributes, .. } in
        command.publish.iter().filter(|to| !to.queue.is_empty())
    {
        let id = lookup::queue(store, &command.namespace, queue)?;
        // What it settles may make room for what it publishes.
        if command.settle.is_empty() {
            room(store, id, *attributes, lengths)?;
        }
    }
    Ok(())
}

/// Refuses what there is no room for. A message with an id may be there already, and need none.
fn room(store: &impl Read, id: QueueId, attributes: u32, lengths: &[u32]) -> Result<(), Stop> {
    if attributes & IDENTIFIED != 0 {
        return Ok(());
    }
    let more = lengths.iter().copied().map(u64::from).sum();
    quotas::check_bytes(&quotas::holds(store, id.namespace)?, more)?;
    let (queue, subs) = rows(store, id)?;
    match refusal_of(&queue, &subs, lengths, || lookup::subs(store, id))? {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

fn rows(store: &impl Read, id: QueueId) -> Result<(Queue, Vec<(SubId, Sub)>), StoreError> {
    let missing = |what: &str| StoreError(format!("{what} of {id:?} has no row"));
    let queue: Queue = row::get(store, &key::queue(id))?.ok_or_else(|| missing("the queue"))?;
    let mut subs = Vec::with_capacity(queue.subs.len());
    for sub in &queue.subs {
        let sub = SubId { queue: id, sub: *sub };
        let row: Sub = row::get(store, &key::sub(sub))?.ok_or_else(|| missing("a subscription"))?;
        subs.push((sub, row));
    }
    Ok((queue, subs))
}
