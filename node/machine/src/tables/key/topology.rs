//! Row keys for exchanges, bindings and queue options.

use prost::Message as _;
use twox_hash::{XxHash3_64, XxHash3_128};

use super::{Due, Key, QueueId, SubId, Table};
use crate::command::Binding;
use crate::limits::{KEY_BYTES_MAX, QUEUE_NAME_BYTES_MAX};
use crate::names::Name;
use crate::store::StoreError;

const _: () = assert!(1 + 4 + QUEUE_NAME_BYTES_MAX < KEY_BYTES_MAX);

pub(crate) fn options(id: QueueId) -> Key {
    Key::table(Table::Options).queue(id)
}

pub(crate) fn deadline_unused(time_ms: u64, id: QueueId) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Unused as u8)
        .queue(id)
}

pub(crate) fn exchanges(namespace: u32) -> Key {
    Key::table(Table::Exchange).u32(namespace)
}

pub(crate) fn exchange(namespace: u32, name: Name<'_>) -> Key {
    exchanges(namespace).raw(name.as_str().as_bytes())
}

pub(crate) fn bindings(namespace: u32) -> Key {
    Key::table(Table::Binding).u32(namespace)
}

pub(crate) fn bindings_from(namespace: u32, source: &str) -> Key {
    bindings(namespace).u128(XxHash3_128::oneshot(source.as_bytes()))
}

pub(crate) fn bindings_under(namespace: u32, source: &str, lookup: &str) -> Key {
    bindings_from(namespace, source).u64(XxHash3_64::oneshot(lookup.as_bytes()))
}

pub(crate) fn binding(namespace: u32, binding: &Binding, lookup: &str) -> Key {
    bindings_under(namespace, &binding.source, lookup)
        .u128(XxHash3_128::oneshot(&binding.encode_to_vec()))
}

/// Cuts a [`binding`] key down to its [`bindings_under`] prefix, which all bindings with the same
/// source exchange and lookup key share.
pub(crate) fn prefix_of_binding(row: &Key) -> Result<Key, StoreError> {
    Key::read(&row[..row.len().saturating_sub(size_of::<u128>())])
}

pub(crate) fn bindings_to(namespace: u32, to_exchange: bool, target: &str) -> Key {
    Key::table(Table::Bound)
        .u32(namespace)
        .u8(to_exchange.into())
        .u128(XxHash3_128::oneshot(target.as_bytes()))
}

pub(crate) fn binding_by_target(namespace: u32, binding: &Binding) -> Key {
    bindings_to(namespace, binding.to_exchange, &binding.target)
        .u128(XxHash3_128::oneshot(&binding.encode_to_vec()))
}

/// The key of the row that counts the bindings under `prefix`, which is a [`bindings_under`] or
/// [`bindings_to`] key.
pub(crate) fn binding_count(prefix: &Key) -> Key {
    Key::table(Table::BindingCount).raw(prefix)
}

pub(crate) fn heir(user: u64) -> Key {
    Key::table(Table::Heir).u64(user)
}

pub(crate) fn body_sizes(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::BodySizes).queue(id).u64(first_position)
}

pub(crate) fn all_over_limit() -> Key {
    Key::table(Table::Garbage).u8(16)
}

pub(crate) fn over_limit(id: SubId) -> Key {
    all_over_limit().sub(id)
}
