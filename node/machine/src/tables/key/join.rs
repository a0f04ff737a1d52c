//! Row keys for fan-ins and events.

use twox_hash::XxHash3_64;

use super::{Due, Key, Table};
use crate::names::KvKey;

/// The key prefix of the index of unfinished fan-ins and events that will publish to a queue.
pub(crate) fn open_joins(namespace: u32, queue: &str) -> Key {
    Key::table(Table::OpenJoin)
        .u32(namespace)
        .u64(XxHash3_64::oneshot(queue.as_bytes()))
}

pub(crate) fn open_join(namespace: u32, queue: &str, key: KvKey<'_>) -> Key {
    open_joins(namespace, queue).raw(key.as_str().as_bytes())
}

/// The timer of a fan-in or an event. The key has the same layout as [`super::deadline_kv`].
pub(crate) fn deadline_join(time_ms: u64, namespace: u32, key: KvKey<'_>) -> Key {
    let of_kind = Key::table(Table::Deadline).u64(time_ms).u8(Due::Join as u8);
    of_kind.u32(namespace).raw(key.as_str().as_bytes())
}
