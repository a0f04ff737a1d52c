//! Row keys for users, namespaces, traces and forwarding.

use super::{Key, QueueId, SubId};
use crate::names::{Name, UserName};
use crate::tables::Table;

/// The key of the row that counts users and administrators.
pub(crate) fn access() -> Key {
    Key::table(Table::Meta).u8(5)
}

/// The key of the row that counts the shard's namespaces.
pub(crate) fn namespaces() -> Key {
    Key::table(Table::Meta).u8(6)
}

/// The key of the row that records how far this shard's copy of the catalogue is synced.
pub(crate) fn catalogue() -> Key {
    Key::table(Table::Meta).u8(8)
}

pub(crate) fn layout() -> Key {
    Key::table(Table::Meta).u8(9)
}

pub(crate) fn placement(name: Name<'_>) -> Key {
    Key::table(Table::Placement).raw(name.as_str().as_bytes())
}

pub(crate) fn user(name: UserName<'_>) -> Key {
    Key::table(Table::User).raw(name.as_str().as_bytes())
}

pub(crate) fn caller(user: u64) -> Key {
    Key::table(Table::Caller).u64(user)
}

pub(crate) fn namespace(namespace: u32) -> Key {
    Key::table(Table::Namespace).u32(namespace)
}

pub(crate) fn namespace_name(name: Name<'_>) -> Key {
    Key::table(Table::NamespaceName).raw(name.as_str().as_bytes())
}

pub(crate) fn namespace_tombstone(name: Name<'_>) -> Key {
    Key::table(Table::NamespaceTombstone).raw(name.as_str().as_bytes())
}

pub(crate) fn act(number: u64) -> Key {
    Key::table(Table::Act).u64(number)
}

pub(crate) fn trace(id: QueueId, number: u64) -> Key {
    Key::table(Table::Trace).queue(id).u64(number)
}

/// The key of the marker that schedules a sweep of the queue tombstones of a deleted namespace.
pub(crate) fn garbage_namespace(namespace: u32) -> Key {
    all_garbage_namespaces().u32(namespace)
}

/// The key prefix of the markers for deleted namespaces whose queue tombstones await deletion.
pub(crate) fn all_garbage_namespaces() -> Key {
    Key::table(Table::Garbage).u8(11)
}

/// The key of the marker for a deleted chunk whose message ids are still indexed. The marker
/// schedules the deletion of those index rows.
pub(crate) fn garbage_ids(id: QueueId, first_position: u64) -> Key {
    all_garbage_ids(id).u64(first_position)
}

/// The key prefix of the markers for a queue's deleted chunks whose message ids are still indexed.
pub(crate) fn all_garbage_ids(id: QueueId) -> Key {
    Key::table(Table::Garbage).u8(13).queue(id)
}

/// The key of a row of deferred work for latest-per-key retention. The row lists superseded
/// messages that have yet to be subtracted from their chunks' counts of latest messages.
pub(crate) fn garbage_superseded(id: QueueId, first_position: u64) -> Key {
    super::garbage_chunks(id).u64(first_position)
}

/// The queue in a [`garbage_superseded`] key; `None` for any other key.
pub(crate) fn queue_of_superseded(key: &[u8]) -> Option<QueueId> {
    let mut fields = super::Fields::of(key.get(..22).filter(|key| key[1] == 4)?);
    fields.u64().and_then(|_| fields.queue()).ok()
}

/// The key of the marker that schedules trimming of a trace that is over its size limit.
pub(crate) fn garbage_trace(id: QueueId) -> Key {
    Key::table(Table::Garbage).u8(12).queue(id)
}

/// The key of the row with a subscription's forward rules.
pub(crate) fn forward(id: SubId) -> Key {
    Key::table(Table::Forward).sub(id)
}

/// The key of a row of messages that are waiting to be forwarded. Waiting messages are numbered
/// consecutively, oldest first. `number` belongs to the row's first message.
pub(crate) fn unsent(number: u64) -> Key {
    all_unsent().u64(number)
}

/// The key prefix of all rows of messages that are waiting to be forwarded.
pub(crate) fn all_unsent() -> Key {
    Key::table(Table::Garbage).u8(14)
}

/// The key of the marker for a body row whose chunk is deleted. The body row is kept because its
/// messages may still have to be forwarded.
pub(crate) fn garbage_body(id: QueueId, first_position: u64) -> Key {
    garbage_bodies(id).u64(first_position)
}

/// The key prefix of the markers for a queue's body rows that outlive their deleted chunks.
pub(crate) fn garbage_bodies(id: QueueId) -> Key {
    all_garbage_bodies().queue(id)
}

/// The key prefix of the markers, in all queues, for body rows that outlive their deleted chunks.
pub(crate) fn all_garbage_bodies() -> Key {
    Key::table(Table::Garbage).u8(15)
}

/// The key prefix of a namespace's forward rules.
pub(crate) fn forwards(namespace: u32) -> Key {
    Key::table(Table::Forward).u32(namespace)
}

/// The key of the marker that schedules measuring the size of log queues created in version 6.
pub(crate) fn unmeasured_logs() -> Key {
    Key::table(Table::Garbage).u8(4)
}

/// The key of the row that records how the shard's latest split has ended.
pub(crate) fn split_outcome() -> Key {
    Key::table(Table::Meta).u8(10)
}

/// The key of the row that lists the namespaces that a split has moved away, until their rows are
/// deleted.
pub(crate) fn departure() -> Key {
    Key::table(Table::Garbage).u8(19)
}

/// The key of the row that exists while the shard is the target of a split.
pub(crate) fn importing() -> Key {
    Key::table(Table::Garbage).u8(20)
}
