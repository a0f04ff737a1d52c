//! Row keys of the indexes of ready runs, which sort in the order of delivery.

use super::{Key, SubId, Table};

/// In the place of 255 for a priority: what goes out alone stands apart.
const SUSPECTS: u8 = 127;

pub(crate) fn ready_run(id: SubId, priority: u8, first_position: u64) -> Key {
    Key::table(Table::ReadyRun)
        .sub(id)
        .u8(u8::MAX - priority)
        .u64(first_position)
}

/// One that goes out alone.
pub(crate) fn suspect_run(id: SubId, priority: u8, first_position: u64) -> Key {
    Key::table(Table::ReadyRun)
        .sub(id)
        .u8(SUSPECTS - priority.min(SUSPECTS))
        .u64(first_position)
}

/// Where those begin that need not go out alone.
pub(crate) fn ready_in_company(id: SubId) -> Key {
    Key::table(Table::ReadyRun).sub(id).u8(SUSPECTS + 1)
}

/// The end of a key of any of these indexes: the rank and the first position. Such ends sort alike in all.
pub(crate) fn turn_of(key: &[u8]) -> &[u8] {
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
