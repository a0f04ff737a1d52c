//! Buffers the writes of simple transactions and settles, to combine them within a Raft entry. If a
//! command does not qualify, each function returns `None` or a refusal, and changes nothing.

use quorate_simpoint::{Bug, planted};
use smallvec::SmallVec;

use super::{acks, appends, names};
use crate::command::{Condition, PublishTo, Require, Settle, SettleLease, Transact};
use crate::error::Stop;
use crate::limits::TRANSACTION_REACH_MAX;
use crate::ops::partitioned::split;
use crate::ops::produce::messages::Messages;
use crate::ops::transact::{check_session, find_receipt, finish_commit};
use crate::ops::{Range, joins, put, require};
use crate::reply::{Placed, Reply, Settled, Transacted};
use crate::store::Store;
use crate::tx::Tx;
use crate::versions::JOINS;

/// A transaction's writes are buffered only if it has at most this many publishes, this many KV
/// writes and this many preconditions. It then stays far below the limits on a transaction's work.
const PARTS_MAX: usize = 16;
/// The maximum messages that a transaction may acknowledge if its writes are to be buffered and
/// combined with those of other commands.
const ACKS_MAX: u64 = 256;

const _: () = assert!((PARTS_MAX * appends::SUBS_MAX) as u64 <= TRANSACTION_REACH_MAX);

/// Whether the transaction is simple enough to run while the writes of earlier commands are still
/// buffered. Apart from the leases that it acknowledges, the transaction must not read any state
/// that those writes change.
fn is_deferrable(command: &Transact) -> bool {
    let Transact {
        require,
        settle,
        publish,
        put,
        cancel,
        take_parked,
        ..
    } = command;
    let is_version = |one: &Require| matches!(one.condition, Some(Condition::Version(_)));
    cancel.is_empty()
        && command.reports.is_empty()
        && command.joins.is_empty()
        && command.record.is_none()
        && command.addresses.is_empty()
        && command.quota_use == 0
        && take_parked.is_empty()
        && require.len().max(publish.len()).max(put.len()) <= PARTS_MAX
        && require.iter().all(is_version)
        && settle
            .iter()
            .map(|lease| u64::from(lease.range.count))
            .sum::<u64>()
            <= ACKS_MAX
        && publish.iter().all(|publish| {
            !["", quorate_terms::routing::EXCHANGES].contains(&publish.queue.as_str())
        })
}

pub(super) fn transact<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
) -> Result<Option<Reply>, Stop> {
    if !is_deferrable(command)
        || tx.version >= JOINS && command.put.iter().any(joins::may_delete_record)
    {
        return Ok(None);
    }
    let namespace = names::namespace(tx, &command.namespace)?;
    let acked_seq = check_session(tx, namespace, command)?;
    if let Some(receipt) = find_receipt(tx, command)? {
        return Ok(Some(Reply::Transacted(receipt)));
    }
    split::check_kv_partition_count(tx, namespace, command)?;
    crate::rules::check_named_queue_schemas(tx, namespace, command)?;
    let mut publishes = SmallVec::<[_; 2]>::new();
    for PublishTo {
        queue,
        lengths,
        messages: bytes,
        attributes,
    } in &command.publish
    {
        let messages = Messages::new(lengths, bytes, *attributes, command.producer);
        publishes.push((
            names::whole_queue(tx, &command.namespace, queue)?.0,
            messages,
        ));
    }
    let put_bytes = command
        .put
        .iter()
        .map(|put| (put.key.len() + put.value.len()) as u64)
        .sum();
    if !appends::can_defer(tx, namespace, &publishes, put_bytes)? {
        return Ok(None);
    }
    let Some((acks, versions)) = check_and_put(tx, namespace, command)? else {
        if let Some((queue, messages)) = publishes
            .first()
            .filter(|_| planted(Bug::RefusedStepPublishes))
        {
            appends::push(tx, *queue, *messages)?;
        }
        return Ok(None);
    };
    acks::push(tx, acks);
    let mut published = Vec::with_capacity(publishes.len());
    for ((nth, publish), (queue, messages)) in (0..).zip(&command.publish).zip(publishes) {
        let positions = appends::push(tx, queue, messages)?;
        published.push(Placed {
            queue: publish.queue.clone(),
            positions,
            nth,
        });
    }
    finish_commit(
        tx,
        command,
        acked_seq,
        Transacted {
            published,
            versions,
            ..Transacted::default()
        },
    )
    .map(Some)
}

/// The leases that a transaction acknowledges, and the new versions of the keys that it wrote.
type Checked = (acks::CommandAcks, Vec<u64>);

/// Checks a transaction's preconditions and leases, then writes its KV keys. Nothing after that can
/// refuse the transaction.
fn check_and_put<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
) -> Result<Option<Checked>, Stop> {
    for (nth, condition) in (0..).zip(&command.require) {
        require::require(tx, command, nth, condition)?;
    }
    let mut acks = acks::CommandAcks::new();
    for SettleLease {
        queue,
        subscription,
        range,
    } in &command.settle
    {
        let queue = names::queue(tx, &command.namespace, queue)?;
        let sub = names::sub(tx, queue, subscription)?;
        match acks::try_add(tx, sub, &Range::parse(range, &command.reasons)?, &mut acks)? {
            Some(consumer) if tx.sub_of(consumer)?.is_some() => {}
            _ => return Ok(None),
        }
    }
    let versions = tx.atomically(|tx| {
        command
            .put
            .iter()
            .map(|put| put::put(tx, namespace, put))
            .collect()
    })?;
    Ok(Some((acks, versions)))
}

pub(super) fn settle<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Settle,
) -> Result<Option<Reply>, Stop> {
    let Some(sub) = tx.sub_of(command.consumer)? else {
        return Ok(None);
    };
    let mut acks = acks::CommandAcks::new();
    for range in &command.ranges {
        if acks::try_add(tx, sub, &Range::parse(range, &command.reasons)?, &mut acks)?
            != Some(command.consumer)
        {
            return Ok(None);
        }
    }
    acks::push(tx, acks);
    tx.mark_for_assignment(sub);
    Ok(Some(Reply::Settled(Settled::default())))
}
