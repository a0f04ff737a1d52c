//! Row keys for the messages and queue definitions that are relayed between partitions.

use twox_hash::XxHash3_128;

use super::{Fields, Key, QueueId, Table};
use crate::command::Cargo;
use crate::store::StoreError;
use crate::tables::row::{Transit, Via};

/// The key prefix of a namespace's outboxes to other partitions.
pub(crate) fn transits(namespace: u32) -> Key {
    Key::table(Table::Transit).u32(namespace)
}

/// The key prefix of some of a namespace's outboxes to other partitions: the ones that hold items
/// of the kind `cargo` and belong to no queue.
pub(crate) fn outboxes_without_queue(namespace: u32, cargo: Cargo) -> Key {
    transits(namespace).u64(0).u8(cargo as u8)
}

pub(crate) fn transit(namespace: u32, of: &Transit) -> Key {
    let name = XxHash3_128::oneshot(of.queue.as_bytes());
    transits(namespace)
        .u64(of.queue_id)
        .u8(of.cargo as u8)
        .u128(name)
        .u32(of.target)
}

pub(crate) fn namespace_of_transit(outbox: &[u8]) -> Result<u32, StoreError> {
    Fields::of(outbox.get(..5).unwrap_or_default()).u32()
}

/// The key prefix of the ordered list of batches in an outbox to another partition.
pub(crate) fn outbox_batches(outbox: &Key) -> Key {
    Key::table(Table::TransitOrder).raw(&outbox[1..])
}

pub(crate) fn transit_order(outbox: &Key, number: u64) -> Key {
    outbox_batches(outbox).u64(number)
}

pub(crate) fn tagged(outbox: &Key, tag: u64, number: u64) -> Key {
    Key::table(Table::Tagged)
        .raw(&outbox[1..])
        .u64(tag)
        .u64(number)
}

pub(crate) fn parcel(number: u64) -> Key {
    Key::table(Table::Parcel).u64(number)
}

pub(crate) fn relayed(queue: QueueId, source: u32, cargo: Cargo) -> Key {
    Key::table(Table::Relayed)
        .queue(queue)
        .u32(source)
        .u8(cargo as u8)
}

/// The key prefix of partition 0's deduplication rows for relayed messages. They cover the messages
/// that another partition relays because it lacks their queue.
pub(crate) fn all_passed(namespace: u32) -> Key {
    Key::table(Table::Passed).u32(namespace)
}

/// The key of the row with a source partition's floor: the relay number below which it has deleted
/// all its batches. The source will not resend those batches. This is also the prefix of that
/// source's [`passed`] keys.
pub(crate) fn passed_floor(namespace: u32, source: u32) -> Key {
    all_passed(namespace).u32(source)
}

pub(crate) fn passed(namespace: u32, source: u32, queue: &str) -> Key {
    passed_floor(namespace, source).u128(XxHash3_128::oneshot(queue.as_bytes()))
}

/// The key prefix of an index of outgoing batches. It lists the batches that pass on the messages
/// of `via`, which is a batch received from another partition.
pub(crate) fn passed_on_batches(namespace: u32, via: Via) -> Key {
    Key::table(Table::Onward)
        .u32(namespace)
        .u32(via.source)
        .u64(via.number)
}

pub(crate) fn onward(namespace: u32, via: Via, number: u64) -> Key {
    passed_on_batches(namespace, via).u64(number)
}

pub(crate) fn avoided(namespace: u32) -> Key {
    Key::table(Table::Avoided).u32(namespace)
}
