//! Lists queues.

use super::error::ReadError;
use super::rows::{self, queue_row, sub_row};
use super::stat::{self, Stat};
use crate::command::{Filter, Forward, QueueSettings, Settings, SubOptions};
use crate::error::Stop;
use crate::limits::{PAGE_MAX, QUEUE_NAME_BYTES_MAX};
use crate::lookup;
use crate::names::Name;
use crate::store::{Read, StoreError};
use crate::subs::forward;
use crate::tables::row::{self, Queue, Sub};
use crate::tables::{Key, QueueId, Table, key};

/// Describes a queue in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueInfo {
    /// The queue's name.
    pub name: String,
    /// The settings, filter and forward rules of the queue's `default` subscription, unless that
    /// was deleted.
    pub settings: Option<(Settings, Option<Filter>, Forward)>,
    /// When the queue was created, in replicated time.
    pub created_at_ms: u64,
    /// The settings of the queue itself.
    pub queue: QueueSettings,
    /// Grows with every change of the queue's settings.
    pub revision: u64,
    /// The patterns of the subjects that are routed to the queue.
    pub routes: Vec<String>,
    /// Statistics of the queue's `default` subscription, unless that was deleted. A log queue
    /// without that subscription reports its own size.
    pub stat: Option<Stat>,
    /// The number of partitions; 0 if the queue is not partitioned. For a partitioned queue, `stat`
    /// is set only if the request names a partition.
    pub partitions: u32,
    /// Whether the queue is a log queue.
    pub is_log: bool,
}

/// Describes a subscription in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubInfo {
    /// The subscription's name.
    pub name: String,
    /// The subscription's settings, with the defaults filled in.
    pub settings: Settings,
    /// The subscription's filter, if any.
    pub filter: Option<Filter>,
    /// The subscription's rate and concurrency limits, and how long it keeps message statuses.
    pub options: SubOptions,
    /// The subscription's forward rules.
    pub forward: Forward,
    /// Increases with every change of the subscription's settings or filter.
    pub revision: u64,
    /// Whether the subscription is paused.
    pub paused: bool,
    /// The subscription's statistics.
    pub stat: Stat,
}

/// Lists a namespace's queues whose names sort after `after` (all of them if it is empty), in byte
/// order, and says whether there are more. Returns at most `limit` (0 or more than 1000 mean 1000).
/// Refused if there is no such namespace.
pub fn queues(
    store: &impl Read,
    namespace: &str,
    after: &str,
    limit: u32,
) -> Result<(Vec<QueueInfo>, bool), ReadError> {
    read_page(store, namespace, after, limit, |id, name| {
        read_queue_info(store, namespace, id, name)
    })
}

/// A page of a namespace's queues, each converted by `read`.
pub(super) fn read_page<T>(
    store: &impl Read,
    namespace: &str,
    after: &str,
    limit: u32,
    read: impl Fn(QueueId, &str) -> Result<T, StoreError>,
) -> Result<(Vec<T>, bool), ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    let limit = if limit == 0 {
        PAGE_MAX
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let all = key::queue_names(namespace);
    let end = all.end();
    let mut from = rows::key_after(&all, after, QUEUE_NAME_BYTES_MAX)?;
    let mut found = Vec::new();
    while let Some((key, value)) = store.first(&from, &end)? {
        if found.len() == limit {
            return Ok((found, true));
        }
        let unreadable = || StoreError("cannot decode a queue name".into());
        let name = std::str::from_utf8(key.get(all.len()..).ok_or_else(unreadable)?);
        let (queue, _) = row::decode_queue_name_row(&value)?;
        found.push(read(
            QueueId { namespace, queue },
            name.map_err(|_| unreadable())?,
        )?);
        from = Key::read(&key)?.next();
    }
    Ok((found, false))
}

/// Looks up the names of a lease's namespace and queue by their ids; `None` if the queue was
/// deleted. This scans all the names.
pub fn queue_names(
    store: &impl Read,
    namespace: u32,
    queue: u64,
) -> Result<Option<(String, String)>, StoreError> {
    let find = |all: Key, is_it: &dyn Fn(&[u8]) -> bool| {
        let mut from = all.clone();
        while let Some((key, value)) = store.first(&from, &all.end())? {
            if is_it(&value) {
                return Ok(Some(
                    String::from_utf8_lossy(&key[all.len()..]).into_owned(),
                ));
            }
            from = Key::read(&key)?.next();
        }
        Ok::<_, StoreError>(None)
    };
    let name = find(key::queue_names(namespace), &|value| {
        row::decode_queue_name_row(value).is_ok_and(|it| it.0 == queue)
    })?;
    let space = find(key::all(Table::NamespaceName), &|value| {
        value == namespace.to_be_bytes()
    })?;
    Ok(name.map(|name| (space.unwrap_or_else(|| Name::DEFAULT.as_str().into()), name)))
}

/// One queue. Refused if it does not exist.
pub fn queue(store: &impl Read, namespace: &str, name: &str) -> Result<QueueInfo, ReadError> {
    let (id, _) = lookup::whole_queue(store, namespace, name)?;
    Ok(read_queue_info(store, namespace, id, name)?)
}

fn read_queue_info(
    store: &impl Read,
    namespace: &str,
    id: QueueId,
    name: &str,
) -> Result<QueueInfo, StoreError> {
    let row = queue_row(store, id)?;
    let (settings, stat) = match lookup::sub(store, id, Name::DEFAULT.as_str()) {
        Ok(default) => {
            let sub = sub_row(store, default)?;
            let filter = row::get(store, &key::filter(default))?;
            (
                Some((sub.settings, filter, forward::read_rules(store, default)?)),
                Some(stat::compute_stat(store, default, &row, &sub)?),
            )
        }
        Err(Stop::Refused(_)) => (
            None,
            row.log
                .map(|_| super::log::log_stat(store, id, &row))
                .transpose()?,
        ),
        Err(Stop::Store(error)) => return Err(error),
    };
    let partitions = row.partitions();
    let is_log = row.log.is_some();
    let stat =
        stat.filter(|_| lookup::require_partition((id, partitions), namespace, name).is_ok());
    let Queue {
        created_at_ms,
        settings: queue,
        revision,
        ..
    } = row;
    let routes = crate::routes::read_routes(store, id)?;
    Ok(QueueInfo {
        name: name.into(),
        settings,
        created_at_ms,
        queue,
        revision,
        routes,
        stat,
        partitions,
        is_log,
    })
}

/// The subscriptions of a queue, in the order of their names' bytes. Refused if there is no such
/// queue.
pub fn subs(store: &impl Read, namespace: &str, queue: &str) -> Result<Vec<SubInfo>, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let mut found = Vec::new();
    let queue = queue_row(store, id)?;
    for (name, sub) in lookup::subs(store, id)? {
        let row = sub_row(store, sub)?;
        let stat = stat::compute_stat(store, sub, &queue, &row)?;
        let Sub {
            settings,
            revision,
            paused,
            ..
        } = row;
        let filter: Option<Filter> = row::get(store, &key::filter(sub))?;
        let forward = forward::read_rules(store, sub)?;
        let options = row::get(store, &key::sub_options(sub))?.unwrap_or_default();
        found.push(SubInfo {
            name,
            settings,
            filter,
            options,
            forward,
            revision,
            paused,
            stat,
        });
    }
    Ok(found)
}
