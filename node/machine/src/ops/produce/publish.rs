//! Idempotent publishing: messages are appended once, however often they are resent (guarantee P5).
//!
//! A session's batches have consecutive sequence numbers. A resent batch is answered from stored
//! receipts, which are kept until the producer acknowledges them. If only the start of a batch is
//! known, the remainder is appended. A message whose id is already in the queue gets the receipt of
//! the existing message.

use prost::Message as _;
use quorate_simpoint::{Bug, planted};

use super::append::{self, push_positions};
use super::messages::Messages;
use super::producer_session::{require_session, require_session_in};
use crate::command::Publish;
use crate::error::{Done, Stop};
use crate::limits::{PRODUCER_UNACKED_MAX, RECEIPTS_DROPPED_MIN};
use crate::reply::{PositionRun, Refusal, Reply, Span};
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, ProducerRun};
use crate::tables::{Key, QueueId, key};
use crate::tx::Tx;
use crate::versions::PAGED_LANES;
use crate::{lookup, rules};

pub(crate) fn publish<S: Store>(tx: &mut Tx<'_, S>, command: Publish) -> Done {
    let Publish {
        lengths,
        messages: bytes,
        attributes,
        ..
    } = &command;
    let lengths = &lengths[..];
    let attributes = *attributes;
    let all = Messages::new(lengths, bytes, attributes, command.producer);
    let (id, _) = match tx.version >= PAGED_LANES {
        true => crate::ops::deferred::whole_queue(tx, &command.namespace, &command.queue)?,
        false => lookup::whole_queue(&tx.rows, &command.namespace, &command.queue)?,
    };
    all.check_attributes(tx, id)?;
    if command.producer == 0 && command.epoch == 0 && command.first_seq == 0 {
        rules::check_batch(tx, id, &command.queue, command.rule)?;
        let positions = append::plan_or_defer(tx, id, all)?.execute(tx)?;
        return Ok(build_reply(positions, tx.sent.span));
    }
    let known = check_session(tx, id.namespace, &command)?;
    let (mut positions, earlier) = read_receipts(tx, id, &command, known)?;
    if known < lengths.len() as u64 {
        rules::check_batch(tx, id, &command.queue, command.rule)?;
    }
    let rest = all.slice(known as usize..lengths.len())?;
    let plan = append::plan_or_defer(
        tx,
        id,
        Messages {
            lengths: &lengths[known as usize..],
            bytes: &rest,
            ..all
        },
    )?;
    if planted(Bug::DedupIgnored) && known > 0 {
        let again = all.slice(0..known as usize)?;
        append::write(
            tx,
            id,
            Messages {
                lengths: &lengths[..known as usize],
                bytes: &again,
                ..all
            },
        )?;
    }

    let count = lengths.len() as u64;
    let now_ms = tx.now_ms;
    let row = require_session(tx, command.producer, command.epoch)?;
    row.used_at_ms = now_ms;
    row.acked_seq = row.acked_seq.max(command.acked_seq);
    row.last_seq = row.last_seq.max(command.first_seq + count - 1);
    let acked_seq = row.acked_seq;
    let mut seq = command.first_seq + known;
    for PositionRun {
        first_position,
        count,
        duplicate,
    } in plan.execute(tx)?
    {
        let count = u64::from(count);
        let transit = tx.sent.span.filter(|_| first_position == 0);
        let run = ProducerRun {
            queue: id.queue,
            first_position,
            count,
            transit,
        };
        store_receipts(tx, command.producer, seq, run)?;
        push_positions(&mut positions, first_position, count, duplicate);
        seq += count;
    }
    drop_receipts(tx, command.producer, acked_seq)?;
    Ok(build_reply(positions, Span::join(earlier, tx.sent.span)))
}

fn build_reply(positions: Vec<PositionRun>, transit: Option<Span>) -> Reply {
    match transit {
        Some(transit) => Reply::Relaying { positions, transit },
        None => Reply::Published { positions },
    }
}

/// Checks the session and the sequence numbers. Returns how many of the messages were already
/// published.
fn check_session<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Publish,
) -> Result<u64, Stop> {
    let row = require_session_in(tx, namespace, command.producer, command.epoch)?;
    let first = command.first_seq;
    let count = command.lengths.len() as u64;
    if command.acked_seq > row.last_seq {
        let problem = format!(
            "{} is beyond the last published sequence number, {}",
            command.acked_seq, row.last_seq
        );
        return Err(Refusal::Invalid {
            field: "acked_seq",
            problem: problem.into(),
        }
        .into());
    }
    let acked = row.acked_seq.max(command.acked_seq);
    if first <= acked {
        return Err(Refusal::ReceiptForgotten {
            given: first,
            acked,
        }
        .into());
    }
    if first - 1 > row.last_seq {
        return Err(Refusal::SequenceGap {
            given: first,
            last: row.last_seq,
        }
        .into());
    }
    let known = count.min(row.last_seq - (first - 1));
    // `first` is at most `last_seq + 1`, so these sums cannot overflow.
    if known < count && first + count - 1 - acked > PRODUCER_UNACKED_MAX {
        return Err(Refusal::LimitReached {
            what: "unacknowledged receipts",
            limit: PRODUCER_UNACKED_MAX,
        }
        .into());
    }
    Ok(known)
}

/// Reads the stored receipts of the first `known` messages of a resent batch. Returns their
/// positions, and the relay numbers of any that went to other partitions.
fn read_receipts<S: Store>(
    tx: &Tx<'_, S>,
    id: QueueId,
    command: &Publish,
    known: u64,
) -> Result<(Vec<PositionRun>, Option<Span>), Stop> {
    let mut positions = Vec::new();
    let mut transit = None;
    let mut seq = command.first_seq;
    let end = command.first_seq + known;
    while seq < end {
        let from = key::producer_runs(command.producer);
        let found = tx
            .rows
            .last(&from, &key::producer_run(command.producer, seq).next())?;
        let (key, value) = found.ok_or_else(|| missing_receipt(seq))?;
        let first_seq = key::last_u64(&key)?;
        let run: ProducerRun = row::decode(&key, value)?;
        let skipped = seq - first_seq;
        if skipped >= run.count {
            return Err(missing_receipt(seq).into());
        }
        if run.queue != id.queue {
            let problem = format!(
                "sequence number {seq} was already used for another queue, or for a deleted queue of this \
                 name"
            );
            return Err(Refusal::Invalid {
                field: "queue",
                problem: problem.into(),
            }
            .into());
        }
        let count = (run.count - skipped).min(end - seq);
        push_positions(
            &mut positions,
            if run.transit.is_some() {
                0
            } else {
                run.first_position + skipped
            },
            count,
            true,
        );
        transit = Span::join(transit, run.transit);
        seq += count;
    }
    Ok((positions, transit))
}

fn missing_receipt(seq: u64) -> StoreError {
    StoreError(format!("the receipt of sequence number {seq} is missing"))
}

/// Stores the positions of published messages as receipts, to answer a resend. Consecutive messages
/// at consecutive positions share a row.
fn store_receipts<S: Store>(
    tx: &mut Tx<'_, S>,
    producer: u64,
    first_seq: u64,
    run: ProducerRun,
) -> Result<(), StoreError> {
    let all = key::producer_runs(producer);
    if let Some((key, value)) = tx.rows.last(&all, &all.end())? {
        let last: ProducerRun = row::decode(&key, value.clone())?;
        let continues = key::last_u64(&key)?.saturating_add(last.count) == first_seq
            && last.queue == run.queue
            && last.transit.is_none()
            && last.first_position + last.count == run.first_position;
        if continues {
            let joined = ProducerRun {
                count: last.count + run.count,
                ..last
            };
            return tx.rows.replace(
                &Key::read(&key)?,
                Some(&value),
                joined.encode_to_vec().into(),
            );
        }
    }
    tx.rows.insert(
        &key::producer_run(producer, first_seq),
        run.encode_to_vec().into(),
    )
}

/// Deletes the receipt rows that the producer has acknowledged, within the work budget. Leftover
/// rows are never read. The next publish deletes more of them.
fn drop_receipts<S: Store>(
    tx: &mut Tx<'_, S>,
    producer: u64,
    acked_seq: u64,
) -> Result<(), StoreError> {
    let from = key::producer_runs(producer);
    let to = key::producer_run(producer, acked_seq).next();
    let mut dropped = 0;
    while dropped < RECEIPTS_DROPPED_MIN || !tx.is_full() {
        let Some((key, value)) = tx.rows.first(&from, &to)? else {
            break;
        };
        dropped += 1;
        let run: ProducerRun = row::decode(&key, value.clone())?;
        let last_seq = key::last_u64(&key)?
            .saturating_add(run.count)
            .saturating_sub(1);
        if last_seq > acked_seq {
            break;
        }
        tx.rows.remove(&Key::read(&key)?, &value)?;
        if last_seq == acked_seq {
            break; // the usual case: no further row can qualify
        }
    }
    Ok(())
}
