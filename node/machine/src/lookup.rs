//! Resolves the names in a command to ids and rows.

use crate::error::Stop;
use crate::limits::START_AHEAD_MS_MAX;
use crate::names::Name;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::tables::key::NAMESPACE_DEFAULT;
use crate::tables::{Key, QueueId, SubId, Table, key, row};

pub(crate) fn namespace(rows: &impl Read, name: &str) -> Result<u32, Stop> {
    let name = Name::or_default("namespace", name)?;
    find_namespace(rows, name)?.ok_or_else(|| Refusal::UnknownNamespace(name.as_str().into()).into())
}

/// The same, where there may be none.
pub(crate) fn find_namespace(rows: &impl Read, name: Name<'_>) -> Result<Option<u32>, StoreError> {
    match name {
        Name::DEFAULT => Ok(Some(NAMESPACE_DEFAULT)),
        other => row::get_u32(rows, &key::namespace_name(other)),
    }
}

pub(crate) fn queue(rows: &impl Read, namespace_name: &str, name: &str) -> Result<QueueId, Stop> {
    let (namespace, name) = (namespace(rows, namespace_name)?, Name::queue("queue", name)?);
    match row::get_u64(rows, &key::queue_name(namespace, name))? {
        Some(queue) => Ok(QueueId { namespace, queue }),
        None => Err(Refusal::UnknownQueue(name.as_str().into()).into()),
    }
}

pub(crate) fn sub(rows: &impl Read, queue: QueueId, name: &str) -> Result<SubId, Stop> {
    let name = Name::or_default("subscription", name)?;
    match row::get_u32(rows, &key::sub_name(queue, name))? {
        Some(sub) => Ok(SubId { queue, sub }),
        None => Err(Refusal::UnknownSubscription(name.as_str().into()).into()),
    }
}

/// The subscriptions of a queue, in order of their names.
pub(crate) fn subs(rows: &impl Read, queue: QueueId) -> Result<Vec<(String, SubId)>, StoreError> {
    let unreadable = || StoreError("cannot decode a subscription name".into());
    let names = key::of_queue(Table::SubName, queue);
    let (mut found, mut from) = (Vec::new(), names.clone());
    while let Some((row, value)) = rows.first(&from, &names.end())? {
        let name = row.get(names.len()..).ok_or_else(unreadable)?.to_vec();
        let name = String::from_utf8(name).map_err(|_| unreadable())?;
        let sub = value[..].try_into().map(u32::from_be_bytes).map_err(|_| unreadable())?;
        found.push((name, SubId { queue, sub }));
        from = Key::read(&row)?.next();
    }
    Ok(found)
}

/// Whether a time has come, as far as clocks agree. What is published before one that has not would be there
/// all the same.
pub(crate) fn has_come(at_ms: u64, now_ms: u64) -> Result<(), Refusal> {
    if at_ms <= now_ms.saturating_add(START_AHEAD_MS_MAX) {
        return Ok(());
    }
    let problem = "the time is in the future; use an earlier time or start at the latest message".into();
    Err(Refusal::Invalid { field: "start", problem })
}
