//! Stores the messages that a partition has to relay to other partitions. They wait in order, in
//! one outbox per queue and target partition.
//!
//! Messages that were published together form a parcel. Its bytes are kept in a [shared
//! row](crate::shared). The shard's leader sends the parcels (`ops/partitioned/relay.rs` receives
//! them), and deletes each parcel once it has arrived.

use bytes::Bytes;
use prost::Message as _;

use crate::command::{Address, AddressKind, Cargo, Op, Parcel, TrimRelayed};
use crate::effect::Effect;
use crate::error::{Done, Stop};
use crate::joins::Joining;
use crate::limits::{
    DEFINITIONS_IN_TRANSIT_MAX, ENTRY_PARCELS_MAX, PENDING_COPIES_MAX, TRANSIT_BYTES_MAX,
};
use crate::reply::{Refusal, Reply, Span};
use crate::shared;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Ids, StoredParcel, Transit, Via};
use crate::tables::{Key, QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::workflows::outcomes;

/// How the messages of the current command are assigned to partitions.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Placing {
    /// A message's partition follows from its explicit partition, key or id. Messages with none of
    /// these stay in this partition.
    #[default]
    Local,
    /// Like `Local`, but messages without a partition, key or id are spread round-robin, by batch.
    Rotating,
    /// Like `Rotating`, but for messages that another partition has already accepted and that pass
    /// through this one. They can no longer be refused.
    Passing,
    /// The messages were relayed, and this partition is their final destination.
    Arrived,
    /// The producer has chosen this partition for the messages.
    Chosen,
}

impl Placing {
    pub(crate) fn of(op: &Op) -> Self {
        match op {
            Op::Publish(one) if !one.namespace.contains('@') => Self::Rotating,
            Op::Transact(one) if !one.namespace.contains('@') => Self::Rotating,
            Op::Append(_) => Self::Chosen,
            _ => Self::Local,
        }
    }
}

/// Tracks the batches that a Raft entry has queued for relaying to other partitions.
#[derive(Default)]
pub(crate) struct Sent {
    /// The relay numbers that the current command has given to messages for other partitions.
    pub(crate) span: Option<Span>,
    /// The batch from another partition that the current command is receiving, if any.
    pub(crate) via: Option<Via>,
    /// Whether the relayed item in `via` is a `Join` whose message [must wait](Parcel::is_behind)
    /// for earlier messages to the same queue.
    pub(crate) is_behind: bool,
    /// How many batches this Raft entry has queued for other partitions.
    parcels: u64,
    /// The value of `parcels` when the current command began.
    earlier: u64,
}

impl Sent {
    pub(crate) fn begin_command(&mut self) {
        self.span = None;
        self.earlier = self.parcels;
    }
}

/// Whether this partition is only passing on the current messages. If so, even the messages that
/// belong here go through an outbox, so that a full queue here does not hold up the messages for
/// other partitions.
pub(crate) fn is_passing<S: Store>(tx: &Tx<'_, S>) -> bool {
    tx.placing == Placing::Passing && tx.version >= JOINS
}

/// Backpressure: refuses another batch for a partition if the outbox to it is full, or if this Raft
/// entry has already queued too many batches.
pub(crate) fn check_capacity<S: Store>(
    tx: &Tx<'_, S>,
    namespace: u32,
    to: &Transit,
    address: Option<&Address>,
) -> Result<(), Stop> {
    if tx.sent.parcels - tx.sent.earlier > ENTRY_PARCELS_MAX {
        let what = "batches that one request sends to other partitions (publish fewer at a time)";
        return Err(Refusal::LimitReached {
            what,
            limit: ENTRY_PARCELS_MAX,
        }
        .into());
    }
    // Limit the relayed batches per Raft entry here. The leader cannot do that when it batches
    // commands, because the number of relayed batches depends on the state.
    if tx.sent.parcels > ENTRY_PARCELS_MAX {
        return Err(Refusal::Postponed.into());
    }
    // Messages that only pass through this partition need no limit here. They stay in their source
    // partition's outbox until they have arrived, so that outbox's limit applies to them.
    if is_passing(tx) {
        return Ok(());
    }
    let Transit {
        messages, bytes, ..
    } = row::get(&tx.rows, &key::transit(namespace, to))?.unwrap_or_default();
    if to.cargo() == Cargo::Definitions
        && (messages >= DEFINITIONS_IN_TRANSIT_MAX || bytes >= TRANSIT_BYTES_MAX)
    {
        let what = "changes of queues that wait for a partition";
        return Err(Refusal::LimitReached {
            what,
            limit: DEFINITIONS_IN_TRANSIT_MAX,
        }
        .into());
    }
    // Child workflow runs, signals, cancels and resumes get a higher limit, so that an outbox full
    // of new runs still accepts the messages that let runs finish.
    let quarters = match address.map(Address::kind) {
        None => 4,
        Some(AddressKind::Step) => 5,
        Some(_) => 6,
    };
    if messages >= PENDING_COPIES_MAX / 4 * quarters || bytes >= TRANSIT_BYTES_MAX / 4 * quarters {
        return Err(Refusal::TransitFull {
            partition: to.target,
            messages,
            bytes,
        }
        .into());
    }
    Ok(())
}

/// Appends a batch to an outbox for another partition, and gives the batch relay numbers. Returns
/// the id of the row that holds the batch's messages. If `stored.shared` names an existing row,
/// that row is reused. Otherwise a new one is created.
pub(crate) fn push<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    to: Transit,
    mut stored: StoredParcel,
) -> Result<u64, StoreError> {
    let place = key::transit(namespace, &to);
    let new = Transit {
        progress_ms: progress_timestamp_ms(tx),
        ..to
    };
    let mut outbox = row::get(&tx.rows, &place)?.unwrap_or(new);
    let count = stored.parcel.lengths.len() as u64;
    let messages = std::mem::take(&mut stored.parcel.messages);
    outbox.messages += count;
    outbox.bytes += messages.len() as u64;
    tx.put_message(&place, &outbox)?;
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    // After a data loss, skip ahead, so that other partitions do not mistake new batches for
    // duplicates.
    let first = ids.last_relayed.max(ids.numbers_from) + 1;
    ids.last_relayed = first + count - 1;
    tx.put_message(&key::ids(), &ids)?;
    stored.parcel.number = first;
    stored.outbox = Bytes::copy_from_slice(&place);
    match stored.shared {
        0 => stored.shared = shared::create(tx, namespace, messages, Vec::new())?,
        known => shared::pin(tx, (QueueId::shared(namespace), known))?,
    }
    stored.parcel.is_join = tx.joining != Joining::No;
    stored.parcel.is_behind = tx.sent.is_behind;
    stored.via = tx.sent.via;
    if let Some(via) = stored.via {
        tx.rows
            .insert(&key::onward(namespace, via, first), Bytes::new())?;
    }
    for tag in &stored.tags {
        tx.rows
            .insert(&key::tagged(&place, *tag, first), Bytes::new())?;
    }
    tx.rows
        .insert(&key::parcel(first), stored.encode_to_vec().into())?;
    tx.rows
        .insert(&key::transit_order(&place, first), Bytes::new())?;
    tx.sent.span = Span::join(
        tx.sent.span,
        Some(Span {
            first,
            last: ids.last_relayed,
        }),
    );
    tx.sent.parcels += 1;
    if tx.effects.last() != Some(&Effect::InTransit) {
        tx.effects.push(Effect::InTransit);
    }
    Ok(stored.shared)
}

/// Deletes relayed batches from their outboxes. See [`TrimRelayed`].
pub(crate) fn trim<S: Store>(tx: &mut Tx<'_, S>, command: &TrimRelayed) -> Done {
    for number in &command.numbers {
        let Some(stored) = row::get::<StoredParcel>(&tx.rows, &key::parcel(*number))? else {
            continue;
        };
        let place = Key::read(&stored.outbox)?;
        let Parcel {
            lengths, address, ..
        } = stored.parcel;
        let mut outbox: Transit = row::get(&tx.rows, &place)?.unwrap_or_default();
        outbox.messages = outbox.messages.saturating_sub(lengths.len() as u64);
        outbox.bytes = outbox
            .bytes
            .saturating_sub(lengths.into_iter().map(u64::from).sum());
        outbox.progress_ms = progress_timestamp_ms(tx);
        match outbox.messages {
            0 => tx.rows.delete(&place)?,
            _ => tx.put_message(&place, &outbox)?,
        }
        tx.rows.delete(&key::parcel(*number))?;
        tx.rows.remove(&key::transit_order(&place, *number), &[])?;
        for tag in stored.tags {
            tx.rows.remove(&key::tagged(&place, tag, *number), &[])?;
        }
        let namespace = key::namespace_of_transit(&place)?;
        if let Some(via) = stored.via {
            tx.rows.remove(&key::onward(namespace, via, *number), &[])?;
        }
        let queue = QueueId {
            namespace,
            queue: outbox.queue_id,
        };
        // A deleted queue's batches are removed without being relayed, so a workflow step among
        // them must be reported as missing.
        if let Some(step) = address.filter(|it| it.kind() == AddressKind::Step)
            && queue.queue != 0
            && tx.find_queue(queue)?.is_none()
        {
            outcomes::report_step_missing(
                tx,
                outcomes::address_of(&step, outbox.source, namespace),
            )?;
        }
        shared::release(tx, namespace, stored.shared)?;
    }
    tx.effects.push(Effect::InTransit);
    Ok(Reply::Done)
}

/// The time to record as an outbox's latest progress: now, or 0 before version 7.
fn progress_timestamp_ms<S: Store>(tx: &Tx<'_, S>) -> u64 {
    if tx.version >= JOINS { tx.now_ms } else { 0 }
}
