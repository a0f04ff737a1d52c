//! Row keys for the indexes of ready runs (ranges of messages), which sort in the order of
//! delivery.

use super::{Key, SubId, Table};

/// Separates suspected poison messages from others in the index of ready messages. The priority
/// byte of their keys is `SUSPECTS - priority`. For other messages it is `255 - priority`, so the
/// two groups sort in separate ranges.
const SUSPECTS: u8 = 127;

pub(crate) fn ready_run(id: SubId, priority: u8, first_position: u64) -> Key {
    Key::table(Table::ReadyRun)
        .sub(id)
        .u8(u8::MAX - priority)
        .u64(first_position)
}

/// The index key of a ready range of suspected poison messages, which are delivered alone.
pub(crate) fn suspect_run(id: SubId, priority: u8, first_position: u64) -> Key {
    Key::table(Table::ReadyRun)
        .sub(id)
        .u8(SUSPECTS - priority.min(SUSPECTS))
        .u64(first_position)
}

/// The key at which ordinary messages begin in a subscription's index of ready messages. Suspected
/// poison messages sort before it.
pub(crate) fn non_suspect_runs_start(id: SubId) -> Key {
    Key::table(Table::ReadyRun).sub(id).u8(SUSPECTS + 1)
}

/// The suffix of a key in any index of ready messages: the priority byte and the first position.
/// Suffixes sort the same way in all these indexes.
pub(crate) fn delivery_order_suffix(key: &[u8]) -> &[u8] {
    &key[key.len().saturating_sub(1 + size_of::<u64>())..]
}

pub(crate) fn throttled_of(id: SubId, tenant: u64) -> Key {
    Key::table(Table::Throttled).sub(id).u64(tenant)
}

pub(crate) fn throttled(id: SubId, tenant: u64, turn: &[u8]) -> Key {
    throttled_of(id, tenant).raw(turn)
}

pub(crate) fn unthrottled(id: SubId, turn: &[u8]) -> Key {
    Key::table(Table::Unthrottled).sub(id).raw(turn)
}
