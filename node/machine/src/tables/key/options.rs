//! Row keys for subscription options, per-tenant counters, rate limit buckets and message statuses.

use super::{Due, Key, SubId, Table};
use crate::store::StoreError;

pub(crate) fn sub_options(id: SubId) -> Key {
    Key::table(Table::SubOptions).sub(id)
}

pub(crate) fn tenant(id: SubId, tenant: u64) -> Key {
    Key::table(Table::Tenant).sub(id).u64(tenant)
}

pub(crate) fn bucket(seat: SubId, tenant: u64) -> Key {
    Key::table(Table::Bucket).sub(seat).u64(tenant)
}

pub(crate) fn status(set: SubId, id: u128) -> Key {
    Key::table(Table::Status).sub(set).u128(id)
}

/// Parses the subscription id, current or permanent, that follows the table byte in a key.
pub(crate) fn leading_sub(key: &[u8]) -> Result<SubId, StoreError> {
    const BYTES: usize = 1 + 4 + 8 + 4;
    super::Fields::of(key.get(..BYTES).unwrap_or_default()).sub()
}

/// The key of the timer for a message status or a rate limit bucket.
pub(crate) fn deadline_of_row(time_ms: u64, due: Due, row: &[u8]) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(due as u8)
        .raw(row)
}

/// The key of the status or bucket row that a [`deadline_of_row`] timer belongs to.
pub(crate) fn row_of_deadline(timer: &[u8]) -> Result<Key, StoreError> {
    Key::read(timer.get(10..).unwrap_or_default())
}
