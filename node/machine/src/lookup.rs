//! Resolves the names in a command to ids and rows.

use crate::error::Stop;
use crate::limits::START_AHEAD_MS_MAX;
use crate::names::Name;
use crate::reply::Refusal;
use crate::split;
use crate::store::{Read, StoreError};
use crate::tables::key::NAMESPACE_DEFAULT;
use crate::tables::{Key, QueueId, SubId, Table, key, row};

pub(crate) fn namespace(rows: &impl Read, name: &str) -> Result<u32, Stop> {
    let name = Name::namespace("namespace", name)?;
    match find_namespace(rows, name)? {
        Some(id) => Ok(id),
        None if split::has_left(rows, name.as_str())? => Err(Refusal::Moved.into()),
        None => Err(Refusal::UnknownNamespace(name.as_str().into()).into()),
    }
}

/// The id of a namespace, if it exists.
pub(crate) fn find_namespace(rows: &impl Read, name: Name<'_>) -> Result<Option<u32>, StoreError> {
    match name {
        Name::DEFAULT => Ok(Some(NAMESPACE_DEFAULT)),
        other => row::get_u32(rows, &key::namespace_name(other)),
    }
}

/// Looks up a queue for a request that concerns its messages or consumers.
pub(crate) fn queue(rows: &impl Read, namespace_name: &str, name: &str) -> Result<QueueId, Stop> {
    Ok(require_partition(
        whole_queue(rows, namespace_name, name)?,
        namespace_name,
        name,
    )?)
}

/// Refuses a partitioned queue unless the request names a partition, so that no request mistakes
/// one partition for the whole queue.
pub(crate) fn require_partition(
    found: (QueueId, u32),
    namespace_name: &str,
    name: &str,
) -> Result<QueueId, Refusal> {
    match found {
        (_, partitions @ 1..) if !namespace_name.contains('@') => Err(Refusal::PartitionRequired {
            queue: name.into(),
            partitions,
        }),
        (id, _) => Ok(id),
    }
}

/// Looks up a queue and its partition count, for a request that any partition can serve.
pub(crate) fn whole_queue(
    rows: &impl Read,
    namespace_name: &str,
    name: &str,
) -> Result<(QueueId, u32), Stop> {
    let namespace = namespace(rows, namespace_name)?;
    let name = Name::queue("queue", name)?;
    find_partitioned(rows, namespace, name)?
        .ok_or_else(|| Refusal::UnknownQueue(name.as_str().into()).into())
}

pub(crate) fn find_queue(
    rows: &impl Read,
    namespace: u32,
    name: Name<'_>,
) -> Result<Option<QueueId>, StoreError> {
    Ok(find_partitioned(rows, namespace, name)?.map(|(id, _)| id))
}

/// The id and partition count of a queue, if it exists. The queue need not be partitioned.
pub(crate) fn find_partitioned(
    rows: &impl Read,
    namespace: u32,
    name: Name<'_>,
) -> Result<Option<(QueueId, u32)>, StoreError> {
    let found = rows
        .get(&key::queue_name(namespace, name))?
        .as_deref()
        .map(row::decode_queue_name_row)
        .transpose()?;
    Ok(found.map(|(queue, partitions)| (QueueId { namespace, queue }, partitions)))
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
    let mut found = Vec::new();
    let mut from = names.clone();
    while let Some((row, value)) = rows.first(&from, &names.end())? {
        let name = row.get(names.len()..).ok_or_else(unreadable)?.to_vec();
        let name = String::from_utf8(name).map_err(|_| unreadable())?;
        let sub = value[..]
            .try_into()
            .map(u32::from_be_bytes)
            .map_err(|_| unreadable())?;
        found.push((name, SubId { queue, sub }));
        from = Key::read(&row)?.next();
    }
    Ok(found)
}

/// Refuses a start time in the future, allowing for clock skew. A subscription could not honour
/// such a start: it would also get the messages published before that time arrives.
pub(crate) fn check_not_in_future(at_ms: u64, now_ms: u64) -> Result<(), Refusal> {
    if at_ms <= now_ms.saturating_add(START_AHEAD_MS_MAX) {
        return Ok(());
    }
    let problem =
        "the time is in the future; use an earlier time or start at the latest message".into();
    Err(Refusal::Invalid {
        field: "start",
        problem,
    })
}
