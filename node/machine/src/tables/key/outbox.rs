//! Row keys for outboxes and for shared message bodies. An outbox holds dead letters and other
//! copies that wait for their target.

use twox_hash::XxHash3_128;

use super::{Due, Fields, Key, QueueId, Table};
use crate::store::StoreError;
use crate::tables::row::{Class, Unsent};

/// The key of the outbox for these dead letters or forwarded copies. Each subscription has its own
/// outbox for a target, because the subscriptions' rules can have different owners.
pub(crate) fn outbox(of: &Unsent) -> Key {
    outbox_of_class(of, of.class.as_ref())
}

pub(crate) fn outbox_of_class(of: &Unsent, class: Option<&Class>) -> Key {
    let kind = match &of.dead_letter {
        _ if of.staged != 0 => "staged",
        Some(_) => "exchange",
        None => "queue",
    };
    let mut target = [kind, &of.from_subscription, &of.to, &of.only]
        .join("\0")
        .into_bytes();
    if let Some(class) = class {
        target.push(0);
        target.extend(class.hash.to_be_bytes());
    }
    Key::table(Table::Outbox)
        .queue(of.source())
        .u128(XxHash3_128::oneshot(&target))
}

pub(crate) fn source_of_outbox(outbox: &[u8]) -> Result<QueueId, StoreError> {
    Fields::of(&outbox[..outbox.len().saturating_sub(size_of::<u128>())]).queue()
}

pub(crate) fn all_pending(outbox: u64) -> Key {
    Key::table(Table::Pending).u64(outbox)
}

pub(crate) fn pending(outbox: u64, number: u64) -> Key {
    all_pending(outbox).u64(number)
}

pub(crate) fn pin(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::Pin).queue(id).u64(first_position)
}

pub(crate) fn link(id: QueueId, first_position: u64) -> Key {
    Key::table(Table::Link).queue(id).u64(first_position)
}

impl QueueId {
    /// The pseudo-queue for rows that belong to no single queue of a namespace. No real queue has
    /// this id.
    pub(crate) fn shared(namespace: u32) -> Self {
        Self {
            namespace,
            queue: 0,
        }
    }
}

pub(crate) fn deadline_outbox(time_ms: u64, id: u64, outbox: &Key) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Outbox as u8)
        .u64(id)
        .raw(outbox)
}

/// Parses the outbox's id and key from a [`deadline_outbox`] key.
pub(crate) fn of_deadline_outbox(row: &[u8]) -> Result<(u64, Key), StoreError> {
    let unreadable = || StoreError("cannot decode the retry timer of an outbox".into());
    let (id, key) = row
        .get(10..)
        .and_then(<[u8]>::split_first_chunk)
        .ok_or_else(unreadable)?;
    Ok((u64::from_be_bytes(*id), Key::read(key)?))
}
