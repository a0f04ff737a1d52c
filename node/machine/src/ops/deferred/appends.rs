//! Buffers the publishes of a Raft entry, to write them together. Each publish gets its positions
//! in command order. All publishes to one queue are then written as one chunk (stored batch). A
//! compressed batch gets a chunk of its own.
//!
//! A publish is buffered only if it does nothing but add its own messages. Its queue must therefore
//! have no length limit, retention bound, filter, trace or pending copies.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use crate::compression::is_compressed;
use crate::limits::{JOINED_BYTES_MAX, JOINED_MESSAGES_MAX};
use crate::message::KEYED;
use crate::ops::partitioned::split;
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::quotas;
use crate::reply::PositionRun;
use crate::store::{Store, StoreError};
use crate::tables::{QueueId, SubId};
use crate::tx::Tx;
use crate::versions::BATCHED;
use crate::work::{Kind, rows_per_message};

/// Publishes to a queue with more subscriptions than this are written at once, instead of being
/// buffered and combined.
pub(super) const SUBS_MAX: usize = 16;
/// The rows touched by writing one chunk (stored batch), not counting the updates to subscriptions.
const CHUNK_ROWS: u64 = 4;

#[derive(Default)]
pub(super) struct Appends {
    /// The buffered publishes of each queue checked so far. `None` for a queue whose publishes must
    /// be written at once.
    queues: BTreeMap<QueueId, Option<Target>>,
    /// The total size of the buffered messages.
    bytes: u64,
    /// An upper bound on the rows that writing the buffered messages will touch.
    rows: u64,
}

struct Target {
    next_position: u64,
    keyed_subs: u64,
    chunks: SmallVec<[Pending; 1]>,
}

struct Pending {
    attributes: u32,
    lengths: SmallVec<[u32; 4]>,
    parts: SmallVec<[Bytes; 1]>,
    bytes: usize,
}

impl Target {
    fn estimate_rows(&self, messages: Messages<'_>) -> u64 {
        let keyed = if messages.attributes & KEYED == 0 {
            0
        } else {
            messages.lengths.len() as u64
        };
        CHUNK_ROWS + keyed * self.keyed_subs * rows_per_message(true)
    }
}

/// Whether a command's publishes may be buffered and written later: they must be certain to
/// succeed, and fit in the Raft entry's work budget. `more_bytes` is the size of the command's
/// other writes.
pub(in crate::ops) fn can_defer<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    publishes: &[(QueueId, Messages<'_>)],
    more_bytes: u64,
) -> Result<bool, StoreError> {
    if tx.version < BATCHED {
        return Ok(false);
    }
    let mut rows = tx.deferred.appends.rows;
    let mut bytes = tx.deferred.appends.bytes + more_bytes;
    for (queue, messages) in publishes {
        if messages.attributes & !KEYED != 0 || messages.lengths.is_empty() {
            return Ok(false);
        }
        if messages.may_exceed_input_limit() && tx.queue(*queue)?.workflow.is_some() {
            return Ok(false);
        }
        let Some(target) = cached_target(tx, *queue)? else {
            return Ok(false);
        };
        rows += target.estimate_rows(*messages);
        bytes += messages.size();
        if !matches!(
            split::choose_partitions(tx, *queue, *messages, false),
            Ok(None)
        ) {
            return Ok(false);
        }
    }
    // The quota check ignores the bytes that buffered acknowledgements will free. At worst, a
    // publish that could have been buffered is then written at once.
    Ok(rows < tx.budget_for(1) && quotas::check_bytes(tx.namespace(namespace)?, bytes).is_ok())
}

fn cached_target<'t, S: Store>(
    tx: &'t mut Tx<'_, S>,
    id: QueueId,
) -> Result<Option<&'t mut Target>, StoreError> {
    if !tx.deferred.appends.queues.contains_key(&id) {
        let target = target_if_deferrable(tx, id)?;
        tx.deferred.appends.queues.insert(id, target);
    }
    Ok(tx
        .deferred
        .appends
        .queues
        .get_mut(&id)
        .and_then(Option::as_mut))
}

fn target_if_deferrable<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
) -> Result<Option<Target>, StoreError> {
    let row = tx.queue(queue)?;
    let settings = row.settings;
    let subs = row.subs.len();
    let is_limited =
        settings.max_length != 0 || settings.max_bytes != 0 || settings.retain.has_bounds();
    if is_limited || row.pending > 0 || settings.trace_bytes > 0 || !(1..=SUBS_MAX).contains(&subs)
    {
        return Ok(None);
    }
    let mut keyed_subs = 0;
    for at in 0..subs {
        let id = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        let sub = tx.sub(id)?;
        if sub.filtered || sub.settings.max_lag != 0 {
            return Ok(None);
        }
        keyed_subs += u64::from(sub.is_keyed());
    }
    Ok(Some(Target {
        next_position: tx.next_position(queue)?,
        keyed_subs,
        chunks: SmallVec::new(),
    }))
}

/// Buffers a publish that [`can_defer`] accepted. Returns its positions.
pub(in crate::ops) fn push<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'_>,
) -> Result<Vec<PositionRun>, StoreError> {
    let Messages {
        lengths,
        bytes,
        attributes,
        ..
    } = messages;
    let target = cached_target(tx, queue)?
        .ok_or_else(|| StoreError(format!("{queue:?} cannot defer a publish")))?;
    let first = target.next_position;
    let rows = target.estimate_rows(messages);
    target.next_position += lengths.len() as u64;
    let end = target.next_position;
    let has_capacity = |last: &&mut Pending| {
        last.attributes == attributes
            && !messages.is_compressed()
            && !last.parts.first().is_some_and(|part| is_compressed(part))
            && last.lengths.len() + lengths.len() <= JOINED_MESSAGES_MAX
            && last.bytes + bytes.len() <= JOINED_BYTES_MAX
    };
    if let Some(last) = target.chunks.last_mut().filter(has_capacity) {
        last.lengths.extend_from_slice(lengths);
        last.parts.push(bytes.clone());
        last.bytes += bytes.len();
        tx.record_step(Kind::Joined, SubId { queue, sub: 0 }, first, end);
    } else {
        let lengths = SmallVec::from_slice(lengths);
        let parts = smallvec![bytes.clone()];
        target.chunks.push(Pending {
            attributes,
            lengths,
            parts,
            bytes: bytes.len(),
        });
    }
    tx.deferred.appends.rows += rows;
    tx.deferred.appends.bytes += messages.size();
    Ok(vec![PositionRun {
        first_position: first,
        count: lengths.len() as u32,
        duplicate: false,
    }])
}

pub(super) fn write<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    for (queue, target) in std::mem::take(&mut tx.deferred.appends).queues {
        for Pending {
            attributes,
            lengths,
            parts,
            ..
        } in target.into_iter().flat_map(|target| target.chunks)
        {
            let bytes = &concatenated(&tx.deferred.entry, &parts);
            let messages = Messages::new(&lengths, bytes, attributes, 0);
            tx.without_budget(|tx| append::write(tx, queue, messages))?;
        }
    }
    Ok(())
}

/// Concatenates `parts`. If they are adjacent in the Raft entry, the result is a slice of it, which
/// saves a copy.
fn concatenated(entry: &Bytes, parts: &[Bytes]) -> Bytes {
    let offset = |part: &Bytes| part.as_ptr().addr().checked_sub(entry.as_ptr().addr());
    let slice = parts.first().and_then(offset).and_then(|from| {
        let adjacent = |end, part: &Bytes| (offset(part) == Some(end)).then(|| end + part.len());
        let to = parts.iter().try_fold(from, adjacent)?;
        (to <= entry.len()).then(|| entry.slice(from..to))
    });
    slice.unwrap_or_else(|| parts.concat().into())
}
