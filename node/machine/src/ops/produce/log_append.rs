//! Appends batches with producer sequence numbers, and begins and ends those producers'
//! transactions (guarantee P15).

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::append;
use super::messages::Messages;
use crate::command::{Append, Mark, Marker, OnFull, Sequence};
use crate::error::{Done, Stop};
use crate::limits::{
    APPEND_INDEXED_MESSAGES_MAX, APPENDER_BATCHES, APPENDER_BYTES, APPENDER_TTL_MS,
    APPENDERS_RESERVE_BYTES, PUBLISH_MESSAGES_MAX, TOMBSTONES_RESERVE_BYTES,
};
use crate::log::{self, Appending, compact};
use crate::message::KEYED;
use crate::ops::queues::log_queue;
use crate::reply::{Appended, Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::tables::key::{AppenderId, Fields, LogRow};
use crate::tables::row::{self, AppendedBatch, Appender};
use crate::tables::{Key, QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::{lookup, quotas, rules};

const SEQUENCE_MASK: u32 = i32::MAX as u32;

pub(crate) fn append<S: Store>(tx: &mut Tx<'_, S>, command: &Append) -> Done {
    let id = lookup::queue(&tx.rows, &command.namespace, &command.queue)?;
    tx.quota_allowance = if is_tombstone_batch(tx, id, command)? {
        TOMBSTONES_RESERVE_BYTES
    } else {
        0
    };
    let done = append_to(tx, id, command);
    tx.quota_allowance = 0;
    done
}

/// Whether the batch is for a compacted log and has only tombstones, the records that delete keys.
fn is_tombstone_batch<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    command: &Append,
) -> Result<bool, StoreError> {
    if tx.version < JOINS || tx.queue(id)?.log.is_none_or(|log| log.compaction.is_none()) {
        return Ok(false);
    }
    Ok(Messages::new(&command.lengths, &command.messages, 0, 0).are_tombstones())
}

fn append_to<S: Store>(tx: &mut Tx<'_, S>, id: QueueId, command: &Append) -> Done {
    let Some(sequence) = command.sequence else {
        return Ok(stored_reply(store_batch(tx, id, command, 0)?));
    };
    let producer = (sequence.producer, sequence.owner);
    let mut row = load_appender(tx, id, producer)?;
    if row.is_open && sequence.epoch > row.epoch {
        return Ok(Reply::Appended(Appended::NotInTransaction));
    }
    raise_epoch(&mut row, sequence.epoch);
    if let Some(answer) = check_sequence(&row, sequence, command.lengths.len() as u32) {
        return Ok(Reply::Appended(answer));
    }
    if row.due_ms == 0 && tx.version >= JOINS {
        let allowance = tx.quota_allowance;
        quotas::check_bytes_with_allowance(tx.namespace(id.namespace)?, APPENDER_BYTES, allowance)?;
    }
    if row.is_open && row.transaction == 0 {
        row.transaction = tx.next_position(id)?;
    }
    let batch = store_batch(tx, id, command, row.transaction)?;
    row.batches.push(AppendedBatch {
        sequence: sequence.first,
        ..batch
    });
    row.batches
        .drain(..row.batches.len().saturating_sub(APPENDER_BATCHES));
    save_appender(tx, id, producer, row)?;
    Ok(stored_reply(batch))
}

fn stored_reply(batch: AppendedBatch) -> Reply {
    Reply::Appended(Appended::Stored {
        offset: batch.offset,
        time_ms: batch.time_ms,
    })
}

/// Checks a batch's epoch and sequence. Returns the reply if the batch must not be stored.
fn check_sequence(row: &Appender, given: Sequence, count: u32) -> Option<Appended> {
    let is_next = match row.batches.last() {
        Some(last) => given.first == (last.sequence + last.count) & SEQUENCE_MASK,
        None => given.first == 0 || !row.restarts && !given.follows,
    };
    if given.epoch < row.epoch {
        Some(Appended::Fenced)
    } else if let Some(known) = row
        .batches
        .iter()
        .find(|it| (it.sequence, it.count) == (given.first, count))
    {
        Some(Appended::Stored {
            offset: known.offset,
            time_ms: known.time_ms,
        })
    } else if given.is_transactional != row.is_open && !planted(Bug::AppendAfterResolve) {
        Some(Appended::NotInTransaction)
    } else {
        (!is_next).then_some(Appended::OutOfOrder)
    }
}

fn store_batch<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    command: &Append,
    transaction: u64,
) -> Result<AppendedBatch, Stop> {
    rules::check_batch(tx, id, &command.queue, command.rule)?;
    let queue = tx.queue(id)?;
    let count = command.lengths.len();
    let is_log = queue.log.is_some();
    let settings = queue.settings;
    if command.lacks_keys && queue.log.is_some_and(|log| log.compaction.is_some()) {
        return Err(Refusal::Invalid {
            field: "key",
            problem: "required, because the log is compacted".into(),
        }
        .into());
    }
    // With these settings, each message touches rows of its own. The whole batch is applied in one
    // Raft entry, so limit its message count.
    if settings.retain.latest_per_key
        || settings.on_full() == OnFull::DropOldest
        || queue.ready_limit.is_some()
    {
        let limit = if tx.version >= JOINS {
            APPEND_INDEXED_MESSAGES_MAX
        } else {
            PUBLISH_MESSAGES_MAX
        };
        Refusal::unless_at_most("messages", count, limit, "messages in a batch")?;
    }
    let messages = Messages::new(
        &command.lengths,
        &command.messages,
        if command.has_keys { KEYED } else { 0 },
        0,
    );
    if !is_log {
        messages.check_attributes(tx, id)?;
    }
    let plan = append::plan(tx, id, messages)?;
    let offset = tx.next_position(id)? - tx.queue(id)?.base();
    let byte_weight = Some(log::size::byte_weight(
        messages.size(),
        command.sent_bytes.map(u64::from),
    ));
    tx.appending = Appending {
        time_ms: command.time_ms,
        transaction,
        byte_weight,
    };
    plan.execute(tx)?;
    tx.appending = Appending::default();
    Ok(AppendedBatch {
        sequence: 0,
        count: count as u32,
        offset,
        time_ms: tx.now_ms,
    })
}

pub(crate) fn mark<S: Store>(tx: &mut Tx<'_, S>, command: &Mark) -> Done {
    let id = log_queue::find(tx, &command.namespace, &command.queue)?;
    let producer = (command.producer, command.owner);
    let mut row = load_appender(tx, id, producer)?;
    let serial = if command.serial == 0 {
        row.serial
    } else {
        command.serial
    };
    let begins = command.marker() == Marker::Begin;
    if serial < row.serial || serial == row.serial && begins {
        return Ok(Reply::Done);
    }
    if row.due_ms == 0
        && tx.version >= JOINS
        && tx.namespace(id.namespace)?.appender_bytes >= APPENDERS_RESERVE_BYTES
        && let Err(refusal) = quotas::check_bytes(tx.namespace(id.namespace)?, APPENDER_BYTES)
    {
        // Storing state for this new producer would exceed the quota, so refuse to begin its
        // transaction. A commit or abort succeeds, since there is nothing to resolve.
        return if begins {
            Err(refusal.into())
        } else {
            Ok(Reply::Done)
        };
    }
    // Commit the open transaction only if the command is a commit with that transaction's serial
    // number. Otherwise abort it. A transaction with an earlier serial number can still be open
    // only if its coordinator has lost data.
    let commits = command.marker() == Marker::Commit && serial == row.serial;
    end_transaction(tx, id, &mut row, commits)?;
    raise_epoch(&mut row, command.epoch);
    row.serial = serial;
    row.is_open = begins;
    save_appender(tx, id, producer, row)?;
    Ok(Reply::Done)
}

/// Ends the producer's open transaction, if it has one with messages.
fn end_transaction<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    row: &mut Appender,
    commits: bool,
) -> Result<(), StoreError> {
    let first = std::mem::take(&mut row.transaction);
    let open = key::log_row(id, LogRow::Open, first);
    let Some(chunks) = row::get_u64(&tx.rows, &open)? else {
        return Ok(());
    };
    tx.rows.delete(&open)?;
    if !commits && chunks > 0 {
        tx.rows.put(
            &key::log_row(id, LogRow::Aborted, first),
            row::of_u64(chunks),
        )?;
    }
    let all = key::log_rows(id, LogRow::Open);
    let oldest = tx
        .rows
        .first(&all, &all.end())?
        .map_or(Ok(0), |(place, _)| key::last_u64(&place))?;
    log::state(tx, id)?.undecided = oldest;
    for sub in tx
        .queue(id)?
        .subs
        .clone()
        .into_iter()
        .map(|sub| SubId { queue: id, sub })
    {
        if tx.sub(sub)?.unseen_from != 0 {
            tx.rows.put(&key::pending_scan(sub), Bytes::new())?;
        }
    }
    // Wake compaction in case it stopped at this transaction. Usually its timer is already set.
    let log = *log::state(tx, id)?;
    match crate::tables::chunk::at_or_after(&tx.rows, id, first)?.zip(log.compaction) {
        Some((chunk, settings)) => compact::schedule(
            tx,
            id,
            chunk.published_at_ms().saturating_add(settings.lag_ms),
        ),
        None => Ok(()),
    }
}

fn load_appender<S: Store>(
    tx: &Tx<'_, S>,
    id: QueueId,
    producer: AppenderId,
) -> Result<Appender, StoreError> {
    Ok(row::get(&tx.rows, &key::log_appender(id, producer))?.unwrap_or_default())
}

fn raise_epoch(row: &mut Appender, epoch: u32) {
    if epoch > row.epoch {
        row.epoch = epoch;
        row.restarts = row.due_ms != 0;
        row.batches.clear();
    }
}

fn save_appender<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    producer: AppenderId,
    mut row: Appender,
) -> Result<(), StoreError> {
    row.used_at_ms = tx.now_ms;
    if row.counted_bytes == 0 && tx.version >= JOINS {
        row.counted_bytes = APPENDER_BYTES;
        tx.namespace(id.namespace)?.appender_bytes += APPENDER_BYTES;
    }
    if row.due_ms == 0 {
        row.due_ms = tx.now_ms.saturating_add(APPENDER_TTL_MS);
        tx.rows.insert(
            &key::deadline_appender(row.due_ms, id, producer),
            Bytes::new(),
        )?;
    }
    tx.put_message(&key::log_appender(id, producer), &row)
}

/// Forgets a producer that has been idle for long enough, unless it has an open transaction.
pub(crate) fn expire_idle_producer<S: Store>(
    tx: &mut Tx<'_, S>,
    timer: &[u8],
) -> Result<(), StoreError> {
    let mut fields = Fields::of(timer);
    let producer = fields.appender()?;
    let id = fields.queue()?;
    tx.rows.delete(&Key::read(timer)?)?;
    let place = key::log_appender(id, producer);
    let Some(mut row) = row::get::<Appender>(&tx.rows, &place)? else {
        return Ok(());
    };
    row.due_ms = if row.is_open {
        tx.now_ms
    } else {
        row.used_at_ms
    }
    .saturating_add(APPENDER_TTL_MS);
    if row.due_ms <= tx.now_ms || tx.find_queue(id)?.is_none() {
        free_quota(tx, id.namespace, &row)?;
        return tx.rows.delete(&place);
    }
    tx.rows.insert(
        &key::deadline_appender(row.due_ms, id, producer),
        Bytes::new(),
    )?;
    tx.put_message(&place, &row)
}

/// Frees the quota used by a producer that is being deleted.
pub(crate) fn free_quota<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    row: &Appender,
) -> Result<(), StoreError> {
    if row.counted_bytes > 0 {
        let counts = tx.namespace(namespace)?;
        counts.appender_bytes = counts.appender_bytes.saturating_sub(row.counted_bytes);
    }
    Ok(())
}
