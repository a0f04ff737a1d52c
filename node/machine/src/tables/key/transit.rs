//! Row keys for what is relayed between partitions.

use twox_hash::XxHash3_128;

use super::{Fields, Key, QueueId, Table};
use crate::command::Cargo;
use crate::store::StoreError;
use crate::tables::row::Transit;

/// Every [`transit`] of a namespace.
pub(crate) fn transits(namespace: u32) -> Key {
    Key::table(Table::Transit).u32(namespace)
}

pub(crate) fn transit(namespace: u32, of: &Transit) -> Key {
    let name = XxHash3_128::oneshot(of.queue.as_bytes());
    transits(namespace).u64(of.queue_id).u8(of.cargo as u8).u128(name).u32(of.target)
}

pub(crate) fn namespace_of_transit(outbox: &[u8]) -> Result<u32, StoreError> {
    Fields::of(outbox.get(..5).unwrap_or_default()).u32()
}

/// Every [`transit_order`] of an outbox.
pub(crate) fn transit_orders(outbox: &Key) -> Key {
    Key::table(Table::TransitOrder).raw(&outbox[1..])
}

pub(crate) fn transit_order(outbox: &Key, number: u64) -> Key {
    transit_orders(outbox).u64(number)
}

pub(crate) fn parcel(number: u64) -> Key {
    Key::table(Table::Parcel).u64(number)
}

pub(crate) fn relayed(queue: QueueId, source: u32, cargo: Cargo) -> Key {
    Key::table(Table::Relayed).queue(queue).u32(source).u8(cargo as u8)
}
