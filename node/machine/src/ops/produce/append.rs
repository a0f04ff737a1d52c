//! Appends messages to a queue: deduplicates them, checks capacity and writes the rows.
//!
//! Messages that are sent together form one chunk (stored batch), whose bytes are a slice of the
//! Raft entry. Skipping a duplicate in the middle therefore splits the chunk. A large batch is also
//! split if each message needs index rows. Those rows are deleted together with their chunk, so a
//! smaller chunk bounds the cost of that deletion.

use quorate_simpoint::{Bug, local_clock_ms, planted};

use super::messages::Messages;
use crate::command::QueueSettings;
use crate::compression::Body;
use crate::error::Stop;
use crate::joins::{Joining, is_waiter};
use crate::limits::{CHUNK_MESSAGES_WITH_ROWS_MAX, PRIORITY_MAX, PUBLISH_MESSAGES_MAX};
use crate::message::{DELAYED, EXPIRES, IDENTIFIED, KEYED, PRIORITISED};
use crate::ops::deferred;
use crate::ops::partitioned::split::{self, Split};
use crate::reply::{PositionRun, Refusal};
use crate::store::{Store, StoreError};
use crate::subs::capacity::{admits_oversized, check_capacity, drop_excess, is_oversized};
use crate::subs::chunks::{expiries, schedule_expiry};
use crate::subs::scan::scan_new_chunk;
use crate::subs::skip::skip_lost;
use crate::subs::{ready_limit, retain, sweep, trace};
use crate::tables::chunk::{Chunk, Columns};
use crate::tables::hash::{hash_of, id_of, lane_of};
use crate::tables::row;
use crate::tables::{EventKind, QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::{ids, log, shared};

/// A batch that has passed a queue's admission checks.
pub(crate) struct Plan<'a> {
    queue: QueueId,
    messages: Messages<'a>,
    /// For each message that duplicates an id, the position of the earlier message. Empty if no
    /// message has an id.
    known: Vec<Option<u64>>,
    is_deferred: bool,
    /// Set if the batch is split among partitions. Only the local part is then appended here, and
    /// `known` refers to that part.
    split: Option<Box<Split>>,
}

/// Checks a batch like [`plan`]. If possible, the batch is [buffered](crate::ops::deferred), to be
/// written together with other publishes of the Raft entry. Otherwise the buffered writes of
/// earlier commands are flushed first.
pub(crate) fn plan_or_defer<'a, S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'a>,
) -> Result<Plan<'a>, Stop> {
    if deferred::can_defer(tx, queue.namespace, &[(queue, messages)], 0)? {
        return Ok(Plan {
            queue,
            messages,
            known: Vec::new(),
            is_deferred: true,
            split: None,
        });
    }
    deferred::write(tx)?;
    plan(tx, queue, messages)
}

/// Checks a batch for a queue: finds duplicates by id, and checks that there is capacity for the
/// rest.
pub(crate) fn plan<'a, S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'a>,
) -> Result<Plan<'a>, Stop> {
    let mut is_own_full = false;
    loop {
        let split = split::plan(tx, queue, messages, is_own_full)?.map(Box::new);
        let admitted = match &split {
            Some(split) if split.local.lengths.is_empty() => Ok(Vec::new()),
            Some(split) => {
                deduplicate_and_check_capacity(tx, queue, messages.with_parcel(&split.local))
            }
            None => deduplicate_and_check_capacity(tx, queue, messages),
        };
        let may_rotate =
            tx.version >= JOINS && split.as_ref().is_some_and(|split| split.rotated.is_some());
        match admitted {
            // This partition is full, so try another. Otherwise the round-robin would be stuck
            // here, and the other partitions would get nothing.
            Err(Stop::Refused(Refusal::QueueFull { .. } | Refusal::LagReached { .. }))
                if may_rotate && !is_own_full =>
            {
                is_own_full = true;
            }
            admitted => {
                return Ok(Plan {
                    queue,
                    messages,
                    known: admitted?,
                    is_deferred: false,
                    split,
                });
            }
        }
    }
}

/// Finds the messages of a batch whose ids the queue already has, and checks that there is space
/// for the rest. Returns the duplicates' existing positions ([`Plan::known`]).
fn deduplicate_and_check_capacity<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'_>,
) -> Result<Vec<Option<u64>>, Stop> {
    let mut known = Vec::new();
    if messages.attributes & IDENTIFIED != 0 {
        let ids: Vec<u128> = messages
            .heads()
            .map(|message| {
                if messages.allows_duplicates || tx.joining != Joining::No && is_waiter(&message) {
                    0
                } else {
                    id_of(&message.id)
                }
            })
            .collect();
        known = ids::find_duplicates(tx, queue, &ids)?;
    }
    let fresh = |all: &[u32]| -> Vec<u32> {
        let is_fresh = |(at, _): &(usize, &u32)| known.get(*at).is_none_or(Option::is_none);
        all.iter()
            .enumerate()
            .filter(is_fresh)
            .map(|(_, size)| *size)
            .collect()
    };
    let lengths = messages.lengths_with_shared_body();
    let lengths = if known.is_empty() {
        lengths
    } else {
        fresh(&lengths).into()
    };
    check_capacity(
        tx,
        queue,
        &lengths,
        messages.omitted_bytes(),
        messages.is_copy,
    )?;
    if !lengths.is_empty() && !admits_oversized(tx, queue, &lengths)? {
        ready_limit::check_capacity(tx, queue, || fresh(&messages.body_sizes()))?;
    }
    Ok(known)
}

impl Plan<'_> {
    /// Appends the messages. Returns the positions of all of them, including duplicates.
    pub(crate) fn execute<S: Store>(
        self,
        tx: &mut Tx<'_, S>,
    ) -> Result<Vec<PositionRun>, StoreError> {
        let Self {
            queue,
            messages,
            known,
            is_deferred,
            split,
        } = self;
        if let Some(split) = split {
            let local = Plan {
                queue,
                messages: messages.with_parcel(&split.local),
                known,
                is_deferred,
                split: None,
            };
            let positions = local.execute(tx)?;
            return split.send(tx, queue, &positions);
        }
        if is_deferred {
            return deferred::push(tx, queue, messages);
        }
        if !known.is_empty() && tx.queue(queue)?.status_bytes > 0 {
            for (message, _) in messages
                .heads()
                .zip(&known)
                .filter(|(one, at)| at.is_none() && !one.id.is_empty())
            {
                crate::subs::status::remove_for_reused_id(tx, queue, id_of(&message.id))?;
            }
        }
        let (positions, mut superseded) = write_chunks(tx, queue, messages, &known)?;
        let lengths = messages.lengths;
        if positions.iter().any(|run| !run.duplicate) {
            let new = known.iter().filter(|known| known.is_none()).count();
            let count = if known.is_empty() { lengths.len() } else { new };
            // Making space for an oversized message would drop everything, including that message.
            if !is_oversized(tx, queue, lengths) {
                ready_limit::trim_after_publish(tx, queue, count as u64)?;
                drop_excess(
                    tx,
                    queue,
                    count as u64,
                    messages.size() + u64::from(messages.omitted_bytes()),
                )?;
            }
            superseded.sort_unstable();
            sweep::after_publish(tx, queue, &superseded)?;
        }
        Ok(positions)
    }
}

/// Writes the messages that are not duplicates. Returns the positions of all messages in the batch,
/// and those of the older messages that they supersede.
fn write_chunks<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'_>,
    known: &[Option<u64>],
) -> Result<(Vec<PositionRun>, Vec<u64>), StoreError> {
    // Skipping duplicates can split compressed blocks, so decompress first.
    let is_cut = known.iter().any(Option::is_some) && known.iter().any(Option::is_none);
    let plain = if is_cut {
        Some(messages.uncompressed_bytes(tx)?)
    } else {
        None
    };
    let Messages {
        lengths,
        attributes,
        ..
    } = messages;
    let mut positions = Vec::new();
    let mut superseded = Vec::new();
    let mut at = 0;
    let mut offset = 0;
    let row = tx.queue(queue)?;
    let have_rows = attributes & (IDENTIFIED | EXPIRES) != 0
        || row.settings.retain.latest_per_key
        || row.log.is_some();
    let longest = if have_rows {
        CHUNK_MESSAGES_WITH_ROWS_MAX
    } else {
        PUBLISH_MESSAGES_MAX
    };
    while at < lengths.len() {
        if let Some(position) = known.get(at).copied().flatten() {
            push_positions(&mut positions, position, 1, true);
            offset += lengths[at] as usize;
            at += 1;
            continue;
        }
        let new = known
            .iter()
            .skip(at)
            .take_while(|known| known.is_none())
            .count();
        let end = if known.is_empty() {
            lengths.len()
        } else {
            at + new
        }
        .min(at + longest);
        let size: usize = lengths[at..end].iter().map(|length| *length as usize).sum();
        let slice = match &plain {
            Some(plain) => plain.slice(offset..offset + size),
            None => messages.slice(at..end)?,
        };
        let part = Messages {
            lengths: &lengths[at..end],
            bytes: &slice,
            ..messages
        };
        let (first, older) = write(tx, queue, part)?;
        superseded.extend(older);
        push_positions(&mut positions, first, (end - at) as u64, false);
        at = end;
        offset += size;
    }
    Ok((positions, superseded))
}

/// Appends `count` consecutive positions to a batch's list. A batch has at most
/// [`crate::limits::PUBLISH_MESSAGES_MAX`] messages, so the count fits in a `u32`.
pub(crate) fn push_positions(
    positions: &mut Vec<PositionRun>,
    first_position: u64,
    count: u64,
    duplicate: bool,
) {
    let count = count as u32;
    match positions.last_mut() {
        Some(last) if last.end() == first_position && last.duplicate == duplicate => {
            last.count += count
        }
        _ => positions.push(PositionRun {
            first_position,
            count,
            duplicate,
        }),
    }
}

/// Writes a chunk (a stored batch) at the end of the queue. Returns its first position and, with
/// latest-per-key retention, the positions of the older messages that it supersedes.
pub(crate) fn write<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    messages: Messages<'_>,
) -> Result<(u64, Vec<u64>), StoreError> {
    let published_at_ms = if planted(Bug::NondeterministicApply) {
        local_clock_ms()
    } else {
        tx.now_ms
    };
    let Messages {
        lengths,
        bytes,
        producer,
        ..
    } = messages;
    skip_lost(tx, id)?;
    if tx.queue(id)?.log.is_some_and(|log| log.size.is_none()) {
        log::size::configure(tx, id)?;
    }
    let first = tx.queue(id)?.next_position;
    trace::record_for_queue(
        tx,
        id,
        first,
        lengths.len() as u64,
        EventKind::Published,
        producer,
    )?;
    let size = messages.size();
    tx.namespace(id.namespace)?.bytes += size;
    let priority_max = if tx.version >= crate::versions::EXCHANGES {
        PRIORITY_MAX
    } else {
        9
    };
    let queue = tx.queue(id)?;
    let columns = extract_columns(messages, published_at_ms, &queue.settings, priority_max);
    let columns = Columns {
        saved_before: queue.bytes_saved,
        ..columns
    };
    let row = Chunk::encode(
        published_at_ms,
        queue.bytes_published,
        &messages.lengths_with_shared_body(),
        bytes,
        &columns,
    );
    let first_position = queue.next_position;
    queue.next_position += lengths.len() as u64;
    queue.bytes_published += size + u64::from(messages.omitted_bytes());
    queue.bytes_saved += size.saturating_sub(bytes.len() as u64);
    let key = key::chunk(id, first_position);
    let chunk = Chunk::decode(&key, row.clone())?;
    tx.rows.insert(&key, row)?;
    tx.rows
        .insert(&key::body(id, first_position), bytes.clone())?;
    if let Some(link) = messages.link {
        shared::link(tx, id, first_position, link)?;
    }
    ready_limit::record_sizes(tx, id, first_position, || messages.body_sizes())?;
    for (position, message_id) in (first_position..).zip(&columns.ids) {
        if *message_id != 0 {
            tx.rows
                .put(&key::message_id(id, *message_id), row::of_u64(position))?;
        }
    }
    for (time_ms, first, count) in expiries(&chunk) {
        schedule_expiry(tx, id, time_ms, first, count)?;
    }
    let superseded = retain::index_latest(tx, id, &chunk)?;
    log::record_chunk(tx, id, &chunk)?;
    scan_new_chunk(tx, id, &chunk, &Body::new(bytes.clone()))?;
    Ok((first_position, superseded))
}

/// Extracts a batch's per-message metadata, such as keys and due times, if it has any. The metadata
/// is stored apart from the bodies.
fn extract_columns(
    messages: Messages<'_>,
    now_ms: u64,
    settings: &QueueSettings,
    priority_max: u32,
) -> Columns {
    let mut columns = Columns {
        forwarded: messages.forwarded,
        ..Columns::default()
    };
    let ttl_ms = settings.ttl_ms;
    let hashed = settings.retain.latest_per_key;
    let mut attributes = messages.attributes | if hashed { KEYED } else { 0 };
    if settings.workflow() {
        // Ignore delays and TTLs, since a workflow run must neither be reordered nor expire. A
        // message copied from another queue may have either, and cannot be refused.
        attributes &= !(DELAYED | EXPIRES);
    }
    if attributes & (KEYED | DELAYED | EXPIRES | PRIORITISED | IDENTIFIED) == 0 {
        if ttl_ms != 0 {
            columns.all_expire_ms = now_ms.saturating_add(ttl_ms);
        }
        return columns;
    }
    let expire = attributes & EXPIRES != 0 || ttl_ms != 0;
    for message in messages.heads() {
        let due_ms = now_ms.max(match message.delay_ms {
            0 => message.deliver_at_ms,
            delay_ms => now_ms.saturating_add(delay_ms),
        });
        let ttl_ms = if message.ttl_ms == 0 {
            ttl_ms
        } else {
            message.ttl_ms
        };
        if attributes & KEYED != 0 {
            columns.lanes.push(lane_of(&message.key));
        }
        if hashed {
            columns.key_hashes.push(hash_of(&message.key));
        }
        if attributes & DELAYED != 0 {
            columns.due_ms.push(due_ms);
        }
        if expire {
            columns.expires_ms.push(if ttl_ms == 0 {
                0
            } else {
                due_ms.saturating_add(ttl_ms)
            });
        }
        if attributes & PRIORITISED != 0 {
            columns
                .priorities
                .push(message.priority.min(priority_max) as u8);
        }
        if attributes & IDENTIFIED != 0 {
            columns.ids.push(id_of(&message.id));
        }
    }
    columns
}
