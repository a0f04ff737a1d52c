//! Rejects failing commands on the leader without a log entry.
//!
//! A refusal changes nothing, so it need not be ordered in the log. The refusal only has to be
//! correct for an up-to-date state. The caller must therefore pass a state that includes every
//! write that was acknowledged before the request. A request is prechecked only if it is large, or
//! if clients retry it in a loop when it is refused.

use crate::command::{Publish, PublishTo, Transact};
use crate::error::Stop;
use crate::message::IDENTIFIED;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::subs::capacity::capacity_refusal;
use crate::tables::row::{self, Producer, Queue, Sub};
use crate::tables::{QueueId, SubId, key};
use crate::{lookup, outbox, quotas, receipts};

/// Whether a queue or one of its subscriptions has a limit that may refuse a publish. `None` if the
/// queue does not exist.
///
/// # Errors
/// The store failed.
pub fn is_limited(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Option<bool>, StoreError> {
    let id = match lookup::whole_queue(store, namespace, queue) {
        Ok((id, _)) => id,
        Err(Stop::Refused(_)) => return Ok(None),
        Err(Stop::Store(error)) => return Err(error),
    };
    let (row, subs) = load_queue_and_subs(store, id)?;
    let quota = quotas::read_usage(store, id.namespace)?.quotas().bytes;
    let has_limit = row.settings.max_length != 0 || row.settings.max_bytes != 0 || quota != 0;
    Ok(Some(
        has_limit || row.pending > 0 || subs.iter().any(|(_, sub)| sub.settings.max_lag != 0),
    ))
}

pub(crate) fn check_queue_exists(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<(), Stop> {
    lookup::whole_queue(store, namespace, queue).map(drop)
}

pub(crate) fn check_sub_exists(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<(), Stop> {
    let (queue, _) = lookup::whole_queue(store, namespace, queue)?;
    lookup::sub(store, queue, sub).map(drop)
}

/// The command's producer session, if it has one. Refuses an unknown or fenced session.
fn current_session(store: &impl Read, producer: u64, epoch: u64) -> Result<Option<Producer>, Stop> {
    if producer == 0 && epoch == 0 {
        return Ok(None);
    }
    let row: Option<Producer> = row::get(store, &key::producer(producer))?;
    let row = row.ok_or(Refusal::UnknownProducer)?;
    if row.epoch != epoch {
        return Err(Refusal::ProducerFenced {
            given: epoch,
            current: row.epoch,
        }
        .into());
    }
    Ok(Some(row))
}

pub(crate) fn check_publish(store: &impl Read, command: &Publish) -> Result<(), Stop> {
    let (queue, partitions) = lookup::whole_queue(store, &command.namespace, &command.queue)?;
    let session = current_session(store, command.producer, command.epoch)?;
    // A resent batch gets its receipts even if the queue is full.
    if session.is_some_and(|row| command.first_seq <= row.last_seq) || may_be_relayed(partitions) {
        return Ok(());
    }
    check_capacity(store, queue, command.attributes, &command.lengths)
}

pub(crate) fn check_transact(store: &impl Read, command: &Transact) -> Result<(), Stop> {
    let row = current_session(store, command.producer, command.epoch)?;
    let is_known =
        row.is_some() && receipts::read_stored(store, command.producer, command.seq)?.is_some();
    // Skip the checks for a retry of a committed transaction. Also skip them in partitions other
    // than 0, where an unknown queue is no error because messages for it are relayed to partition
    // 0.
    if is_known
        || matches!(
            quorate_terms::partitions::split(&command.namespace),
            (_, Some(1..))
        )
    {
        return Ok(());
    }
    for PublishTo {
        queue,
        lengths,
        attributes,
        ..
    } in command
        .publish
        .iter()
        .filter(|to| !["", quorate_terms::routing::EXCHANGES].contains(&to.queue.as_str()))
    {
        let (id, partitions) = lookup::whole_queue(store, &command.namespace, queue)?;
        // Skip the capacity check if the transaction has settles, which may free space for its
        // publishes. Also skip it if the transaction concerns a workflow run. Workflow steps have a
        // larger quota, and signals are not stored in the queue.
        let is_for_run = command.record.is_some() || !command.addresses.is_empty();
        if command.settle.is_empty() && !is_for_run && !may_be_relayed(partitions) {
            check_capacity(store, id, *attributes, lengths)?;
        }
    }
    Ok(())
}

/// Whether messages may go to other partitions, and so need no capacity in this one.
fn may_be_relayed(partitions: u32) -> bool {
    partitions > 0
}

/// Refuses messages that exceed a quota or limit. Skips batches with message ids: they may turn out
/// to be duplicates, and duplicates are not stored.
fn check_capacity(
    store: &impl Read,
    id: QueueId,
    attributes: u32,
    lengths: &[u32],
) -> Result<(), Stop> {
    if attributes & IDENTIFIED != 0 {
        return Ok(());
    }
    let more = lengths.iter().copied().map(u64::from).sum();
    quotas::check_bytes(&quotas::read_usage(store, id.namespace)?, more)?;
    let (queue, subs) = load_queue_and_subs(store, id)?;
    if !lengths.is_empty() {
        outbox::check_backpressure(&queue)?;
    }
    match capacity_refusal(&queue, &subs, lengths, || lookup::subs(store, id))? {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

fn load_queue_and_subs(
    store: &impl Read,
    id: QueueId,
) -> Result<(Queue, Vec<(SubId, Sub)>), StoreError> {
    let missing = |what: &str| StoreError(format!("{what} of {id:?} has no record"));
    let queue: Queue = row::get(store, &key::queue(id))?.ok_or_else(|| missing("the queue"))?;
    let mut subs = Vec::with_capacity(queue.subs.len());
    for sub in &queue.subs {
        let sub = SubId {
            queue: id,
            sub: *sub,
        };
        let row: Sub = row::get(store, &key::sub(sub))?.ok_or_else(|| missing("a subscription"))?;
        subs.push((sub, row));
    }
    Ok((queue, subs))
}
