//! Builds and parses row keys. The layouts are documented on [`Table`].

mod catalogue;
mod deadline;
mod join;
mod journal;
mod log;
mod options;
mod outbox;
mod ready;
mod receipt;
mod topology;
mod transit;

use std::ops::Deref;

use super::Table;
use crate::limits::{KEY_BYTES_MAX, KV_KEY_BYTES_MAX, NAME_BYTES_MAX, PRODUCER_NAME_BYTES_MAX};
use crate::names::{KvKey, Name, ProducerName, SessionName};
use crate::store::StoreError;

pub(crate) use catalogue::*;
pub(crate) use deadline::*;
pub(crate) use join::*;
pub(crate) use journal::*;
pub(crate) use log::*;
pub(crate) use options::*;
pub(crate) use outbox::*;
pub(crate) use ready::*;
pub(crate) use receipt::*;
pub(crate) use topology::*;
pub(crate) use transit::*;

// Checks at compile time that the longest row keys, such as a name after a namespace id and a queue
// id, fit in `KEY_BYTES_MAX`.
const _: () = assert!(1 + 4 + 8 + NAME_BYTES_MAX <= KEY_BYTES_MAX);
const _: () = assert!(1 + 8 + 1 + 4 + KV_KEY_BYTES_MAX <= KEY_BYTES_MAX);
const _: () = assert!(1 + 4 + PRODUCER_NAME_BYTES_MAX <= KEY_BYTES_MAX);

/// The id of the namespace `default`, which always exists.
pub const NAMESPACE_DEFAULT: u32 = 1;

/// A queue's id. It is never reused, even after the queue is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    /// The id of the queue's namespace.
    pub namespace: u32,
    /// The queue's number, unique in the shard.
    pub queue: u64,
}

/// A subscription's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubId {
    /// The queue that the subscription belongs to.
    pub queue: QueueId,
    /// The subscription's number, unique in the queue.
    pub sub: u32,
}

/// Identifies a lane: the ordering state of one message key within a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneId {
    pub(crate) sub: SubId,
    /// The hash of the message key, from [`super::hash::lane_of`].
    pub(crate) lane: u64,
}

/// A row key. It is stored on the stack, because the hot path builds many keys.
#[derive(Clone)]
pub struct Key {
    len: usize,
    bytes: [u8; KEY_BYTES_MAX],
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

// These builder methods take the key by value. They are always inlined, because passing the key to
// a function would copy its whole buffer.
impl Key {
    #[inline(always)]
    fn table(table: Table) -> Self {
        Self {
            len: 0,
            bytes: [0; KEY_BYTES_MAX],
        }
        .u8(table as u8)
    }

    #[inline(always)]
    fn u8(self, value: u8) -> Self {
        self.raw(&[value])
    }

    #[inline(always)]
    fn u32(self, value: u32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    #[inline(always)]
    fn u64(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    #[inline(always)]
    fn raw(mut self, part: &[u8]) -> Self {
        let end = self.len + part.len();
        self.bytes[self.len..end].copy_from_slice(part);
        self.len = end;
        self
    }

    #[inline(always)]
    fn u128(self, value: u128) -> Self {
        self.raw(&value.to_be_bytes())
    }

    #[inline(always)]
    fn queue(self, id: QueueId) -> Self {
        self.u32(id.namespace).u64(id.queue)
    }

    #[inline(always)]
    fn sub(self, id: SubId) -> Self {
        self.queue(id.queue).u32(id.sub)
    }

    /// This key with `rest` appended; `None` if that is too long for a key.
    pub(crate) fn with_suffix(&self, rest: &str) -> Option<Self> {
        (self.len + rest.len() < KEY_BYTES_MAX).then(|| self.clone().raw(rest.as_bytes()))
    }

    /// The exclusive end of a prefix scan: the smallest key above all keys that begin with this
    /// one.
    pub(crate) fn end(&self) -> Self {
        let mut end = self.clone();
        // A key's first byte, which names its table, is below 255, so the increment cannot overflow
        // the whole key.
        while end.len > 0 {
            if end.bytes[end.len - 1] < u8::MAX {
                end.bytes[end.len - 1] += 1;
                break;
            }
            end.len -= 1;
        }
        end
    }

    /// The smallest key that sorts after this one. Only for keys far shorter than the length limit.
    pub(crate) fn next(&self) -> Self {
        self.clone().u8(0)
    }

    /// A key that was read back from the store.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, StoreError> {
        if bytes.is_empty() || bytes.len() > KEY_BYTES_MAX {
            return Err(StoreError(format!(
                "invalid key length of {} bytes",
                bytes.len()
            )));
        }
        Ok(Self {
            len: 0,
            bytes: [0; KEY_BYTES_MAX],
        }
        .raw(bytes))
    }
}

/// Parses the fields of a key from back to front.
pub(crate) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    pub(crate) fn of(key: &'a [u8]) -> Self {
        Self(key)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, StoreError> {
        Ok(u64::from_be_bytes(self.take()?))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, StoreError> {
        Ok(u32::from_be_bytes(self.take()?))
    }

    pub(crate) fn sub(&mut self) -> Result<SubId, StoreError> {
        let sub = self.u32()?;
        Ok(SubId {
            queue: self.queue()?,
            sub,
        })
    }

    pub(crate) fn queue(&mut self) -> Result<QueueId, StoreError> {
        let queue = self.u64()?;
        Ok(QueueId {
            queue,
            namespace: self.u32()?,
        })
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let (rest, field) = self
            .0
            .split_last_chunk::<N>()
            .ok_or_else(|| StoreError("a key is too short for its table".into()))?;
        self.0 = rest;
        Ok(*field)
    }
}

/// The last field of a key that ends with a position or an id.
pub(crate) fn last_u64(key: &[u8]) -> Result<u64, StoreError> {
    Fields::of(key).u64()
}

pub(crate) fn all(table: Table) -> Key {
    Key::table(table)
}

pub(crate) fn now() -> Key {
    Key::table(Table::Meta).u8(1)
}

pub(crate) fn ids() -> Key {
    Key::table(Table::Meta).u8(2)
}

pub(crate) fn digest() -> Key {
    Key::table(Table::Meta).u8(3)
}

pub(crate) fn version() -> Key {
    Key::table(Table::Meta).u8(4)
}

/// The key prefix of the index of a namespace's queues by name.
pub(crate) fn queue_names(namespace: u32) -> Key {
    Key::table(Table::QueueName).u32(namespace)
}

pub(crate) fn queue_name(namespace: u32, name: Name<'_>) -> Key {
    queue_names(namespace).raw(name.as_str().as_bytes())
}

pub(crate) fn tombstone(namespace: u32, name: Name<'_>) -> Key {
    tombstones(namespace).raw(name.as_str().as_bytes())
}

/// The key prefix of the tombstones of a namespace's deleted queues.
pub(crate) fn tombstones(namespace: u32) -> Key {
    Key::table(Table::Tombstone).u32(namespace)
}

pub(crate) fn tombstone_order(namespace: u32, number: u64) -> Key {
    Key::table(Table::TombstoneOrder).u32(namespace).u64(number)
}

/// The key prefix of the index that lists a namespace's queue tombstones in order of deletion.
pub(crate) fn tombstone_orders(namespace: u32) -> Key {
    Key::table(Table::TombstoneOrder).u32(namespace)
}

pub(crate) fn queue(id: QueueId) -> Key {
    Key::table(Table::Queue).queue(id)
}

pub(crate) fn sub_name(id: QueueId, name: Name<'_>) -> Key {
    Key::table(Table::SubName)
        .queue(id)
        .raw(name.as_str().as_bytes())
}

pub(crate) fn sub(id: SubId) -> Key {
    Key::table(Table::Sub).sub(id)
}

/// The prefix of a queue's rows, in a table whose keys start with the queue.
pub(crate) fn of_queue(table: Table, id: QueueId) -> Key {
    Key::table(table).queue(id)
}

/// The prefix of a subscription's rows, in a table whose keys start with the subscription.
pub(crate) fn of_sub(table: Table, id: SubId) -> Key {
    Key::table(table).sub(id)
}

pub(crate) fn chunk(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::Chunk).queue(id).u64(first_position)
}

pub(crate) fn body(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::Body).queue(id).u64(first_position)
}

pub(crate) fn message_id(id: QueueId, message_id: u128) -> Key {
    Key::table(Table::MessageId)
        .queue(id)
        .raw(&message_id.to_be_bytes())
}

pub(crate) fn run(id: SubId, first_position: u64) -> Key {
    Key::table(Table::Run).sub(id).u64(first_position)
}

pub(crate) fn parked_run(id: SubId, first_position: u64) -> Key {
    Key::table(Table::ParkedRun).sub(id).u64(first_position)
}

pub(crate) fn filter(id: SubId) -> Key {
    Key::table(Table::Filter).sub(id)
}

pub(crate) fn lane(id: SubId, lane: u64) -> Key {
    Key::table(Table::Lane).sub(id).u64(lane)
}

/// The key of a page of lanes (per-key ordering state). It sorts after every [`lane`] key of the
/// subscription.
pub(crate) fn lane_page(id: SubId, bound: u64) -> Key {
    lane(id, u64::MAX).u64(bound)
}

pub(crate) fn queued(id: SubId, lane: u64, position: u64) -> Key {
    Key::table(Table::Queued).sub(id).u64(lane).u64(position)
}

pub(crate) fn queued_in(id: SubId, lane: u64) -> Key {
    Key::table(Table::Queued).sub(id).u64(lane)
}

pub(crate) fn next(id: SubId, consumer: u64, position: u64) -> Key {
    Key::table(Table::Next).sub(id).u64(consumer).u64(position)
}

pub(crate) fn next_for_consumer(id: SubId, consumer: u64) -> Key {
    Key::table(Table::Next).sub(id).u64(consumer)
}

pub(crate) fn parked_lane(id: SubId, lane: u64) -> Key {
    Key::table(Table::ParkedLane).sub(id).u64(lane)
}

pub(crate) fn failures(id: SubId, position: u64) -> Key {
    Key::table(Table::Failures).sub(id).u64(position)
}

pub(crate) fn pending_scan(id: SubId) -> Key {
    Key::table(Table::Garbage).u8(0).sub(id)
}

/// The row that records which subscription the next tick scans first, among those with unscanned
/// messages (see [`pending_scan`]).
pub(crate) fn next_sub_to_scan() -> Key {
    Key::table(Table::Meta).u8(7)
}

/// The key prefix of the markers for subscriptions that have messages left to scan.
pub(crate) fn all_pending_scans() -> Key {
    Key::table(Table::Garbage).u8(0)
}

pub(crate) fn job(job: u64) -> Key {
    Key::table(Table::Job).u64(job)
}

/// The key of the index row that locates the latest message whose message key has this `hash`.
pub(crate) fn latest(id: QueueId, hash: u128) -> Key {
    Key::table(Table::Latest).queue(id).u128(hash)
}

pub(crate) fn latest_count_in_chunk(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::LatestIn).queue(id).u64(first_position)
}

pub(crate) fn held(id: SubId, consumer: u64, first_position: u64) -> Key {
    held_by(id, consumer).u64(first_position)
}

pub(crate) fn held_by(id: SubId, consumer: u64) -> Key {
    Key::table(Table::Held).sub(id).u64(consumer)
}

pub(crate) fn consumer(consumer: u64) -> Key {
    Key::table(Table::Consumer).u64(consumer)
}

pub(crate) fn consumer_name(namespace: u32, session: SessionName<'_>) -> Key {
    Key::table(Table::ConsumerName)
        .u32(namespace)
        .raw(session.bytes())
}

pub(crate) fn sub_consumer(seat: SubId, consumer: u64) -> Key {
    Key::table(Table::SubConsumer).sub(seat).u64(consumer)
}

pub(crate) fn waiting(id: SubId, consumer: u64) -> Key {
    Key::table(Table::Waiting).sub(id).u64(consumer)
}

/// The key prefix of the index of a namespace's producer sessions by name.
pub(crate) fn producer_names(namespace: u32) -> Key {
    Key::table(Table::ProducerName).u32(namespace)
}

pub(crate) fn producer_name(namespace: u32, name: ProducerName<'_>) -> Key {
    producer_names(namespace).raw(name.as_str().as_bytes())
}

pub(crate) fn producer(producer: u64) -> Key {
    Key::table(Table::Producer).u64(producer)
}

pub(crate) fn producer_run(producer: u64, first_seq: u64) -> Key {
    Key::table(Table::ProducerRun).u64(producer).u64(first_seq)
}

pub(crate) fn producer_runs(producer: u64) -> Key {
    Key::table(Table::ProducerRun).u64(producer)
}

/// The key prefix of a namespace's key-value store.
pub(crate) fn kv_all(namespace: u32) -> Key {
    Key::table(Table::Kv).u32(namespace)
}

pub(crate) fn kv(namespace: u32, key: KvKey<'_>) -> Key {
    kv_all(namespace).raw(key.as_str().as_bytes())
}

pub(crate) fn routes(id: QueueId) -> Key {
    Key::table(Table::Routes).queue(id)
}

pub(crate) fn route(namespace: u32, token: u64, queue: u64) -> Key {
    Key::table(Table::Route)
        .u32(namespace)
        .u64(token)
        .u64(queue)
}

pub(crate) fn routes_of_token(namespace: u32, token: u64) -> Key {
    Key::table(Table::Route).u32(namespace).u64(token)
}

pub(crate) fn garbage_queue(id: QueueId) -> Key {
    Key::table(Table::Garbage).u8(1).queue(id)
}

/// The key of the marker for a subscription id that is no longer used. The marker schedules the
/// deletion of that id's rows.
pub(crate) fn garbage_sub(id: SubId) -> Key {
    Key::table(Table::Garbage).u8(3).sub(id)
}

/// The key of the marker that schedules a sweep of a queue's chunks that may no longer be needed.
pub(crate) fn garbage_chunks(id: QueueId) -> Key {
    Key::table(Table::Garbage).u8(4).queue(id)
}

/// The key of the marker that schedules a sweep of a queue's chunks that may be outside the
/// retention limits.
pub(crate) fn garbage_retain(id: QueueId) -> Key {
    Key::table(Table::Garbage).u8(5).queue(id)
}

/// The key of the marker that schedules deleting one chunk, if it is no longer needed.
pub(crate) fn garbage_chunk(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::Garbage)
        .u8(6)
        .queue(id)
        .u64(first_position)
}

/// The key prefix of the markers for a queue's individual chunks that may no longer be needed.
pub(crate) fn all_garbage_chunk_checks(id: QueueId) -> Key {
    Key::table(Table::Garbage).u8(6).queue(id)
}

/// The key of the marker for a consumer whose session has ended, and whose leases are not released
/// yet.
pub(crate) fn ended_session(id: SubId, consumer: u64) -> Key {
    Key::table(Table::Garbage).u8(7).sub(id).u64(consumer)
}

/// The key prefix of the markers for ended consumer sessions whose leases are not released yet.
pub(crate) fn all_ended_sessions() -> Key {
    Key::table(Table::Garbage).u8(7)
}

/// The key of the marker for a subscription whose deliveries did not fit in an entry's work budget.
/// Set `reached` if the subscription has already been served once. Its marker then sorts after the
/// markers of subscriptions that have not been served yet.
pub(crate) fn unassigned(reached: bool, id: SubId) -> Key {
    Key::table(Table::Garbage).u8(8).u8(reached.into()).sub(id)
}

/// The key prefix of the markers for subscriptions that have messages left to assign to consumers.
pub(crate) fn all_unassigned() -> Key {
    Key::table(Table::Garbage).u8(8)
}

/// The key of the marker for a subscription that got a new id in a seek or purge, and whose
/// consumers have not all migrated to that id.
pub(crate) fn consumer_migration(seat: SubId) -> Key {
    Key::table(Table::Garbage).u8(9).sub(seat)
}

/// The key prefix of the markers for subscriptions whose consumers are migrating to a new
/// subscription id after a seek or purge.
pub(crate) fn all_consumer_migrations() -> Key {
    Key::table(Table::Garbage).u8(9)
}

/// The key of the marker for a deleted subscription whose consumer sessions have not all ended.
pub(crate) fn consumer_teardown(seat: SubId) -> Key {
    Key::table(Table::Garbage).u8(10).sub(seat)
}

/// The key prefix of the markers for deleted subscriptions that still have consumer sessions.
pub(crate) fn all_consumer_teardowns() -> Key {
    Key::table(Table::Garbage).u8(10)
}

pub(crate) fn garbage_producer(producer: u64) -> Key {
    Key::table(Table::Garbage).u8(2).u64(producer)
}
