//! Reads exchanges, bindings and queue options.

use std::collections::BTreeMap;

use super::{QueueInfo, ReadError, rows};
use crate::command::{Binding, Exchange, QueueOptions};
use crate::exchanges::{BUILT_IN, get, rows_between};
use crate::limits::{BINDINGS_MAX, KEY_BYTES_MAX, PAGE_MAX, QUEUE_NAME_BYTES_MAX};
use crate::owner::Owners;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Options, OwnedBinding, OwnedExchange};
use crate::tables::{Key, key};
use crate::{lookup, ops, versions};

/// A queue with its options.
#[derive(Clone, Debug, PartialEq)]
pub struct Declared {
    /// The queue's settings and statistics.
    pub info: QueueInfo,
    /// The queue's options, such as its dead-letter exchange.
    pub options: QueueOptions,
    /// The number of non-passive consumers of the queue's `default` subscription.
    pub consumers: u32,
}

/// Which bindings to list.
#[derive(Clone, Copy, Debug)]
pub enum Bindings<'a> {
    /// The bindings from an exchange.
    From(&'a str),
    /// The bindings to a queue.
    ToQueue(&'a str),
}

/// Reads a queue's settings and statistics together with its options.
pub fn declared(store: &impl Read, namespace: &str, name: &str) -> Result<Declared, ReadError> {
    let id = lookup::queue(store, namespace, name)?;
    let info = super::queue(store, namespace, name)?;
    let Options { options, .. } = row::get(store, &key::options(id))?.unwrap_or_default();
    let consumers = match info.settings {
        Some(_) => rows::sub_row(store, lookup::sub(store, id, "")?)?.non_passive_consumers(),
        None => 0,
    };
    Ok(Declared {
        info,
        options,
        consumers,
    })
}

/// The settings of an exchange.
pub fn exchange(store: &impl Read, namespace: &str, name: &str) -> Result<Exchange, ReadError> {
    Ok(get(store, lookup::namespace(store, namespace)?, name)?.exchange)
}

/// A page of exchanges by name, and whether more follow.
pub fn exchanges(
    store: &impl Read,
    namespace: &str,
    after: &str,
) -> Result<(Vec<(String, Exchange)>, bool), ReadError> {
    const _: () = assert!((PAGE_MAX as u64) < BINDINGS_MAX);
    let id = lookup::namespace(store, namespace)?;
    let all = key::exchanges(id);
    let mut found = BTreeMap::new();
    for (name, _) in BUILT_IN.into_iter().filter(|(name, _)| *name > after) {
        found.insert(name.to_owned(), get(store, id, name)?.exchange);
    }
    for (key, value) in rows_between(
        store,
        rows::key_after(&all, after, QUEUE_NAME_BYTES_MAX)?,
        &all.end(),
        BINDINGS_MAX,
    )? {
        let OwnedExchange { exchange, .. } = row::decode(&key, value)?;
        found.insert(String::from_utf8_lossy(&key[all.len()..]).into(), exchange);
    }
    let more = found.len() > PAGE_MAX as usize;
    Ok((found.into_iter().take(PAGE_MAX as usize).collect(), more))
}

/// A page of bindings in no particular order, and the cursor of the next page, which is empty after
/// the last page.
pub fn bindings(
    store: &impl Read,
    namespace: &str,
    which: Bindings<'_>,
    cursor: &[u8],
) -> Result<(Vec<Binding>, Vec<u8>), ReadError> {
    list_bindings(store, namespace, which, cursor, |_| Ok(true))
}

/// Like [`bindings`], but lists only the bindings that are stopped because none of their owners has
/// the required permissions. A page may be empty.
pub fn stopped_bindings(
    store: &impl Read,
    namespace: &str,
    which: Bindings<'_>,
    cursor: &[u8],
) -> Result<(Vec<Binding>, Vec<u8>), ReadError> {
    let mut owners = Owners::of_topology(versions::active(store)?);
    list_bindings(store, namespace, which, cursor, |row| {
        Ok(!owners.may_bind(store, row)?)
    })
}

/// Whether a publish that fans out over several Raft entries has yet to reach some of its queues.
/// `fan_out` is the id from [`Transacted::fan_out`](crate::reply::Transacted). Copies that only
/// wait for space in their queue do not count.
pub fn is_fanning_out(store: &impl Read, namespace: &str, fan_out: u64) -> Result<bool, ReadError> {
    let backlog = ops::read_backlog(store, lookup::namespace(store, namespace)?)?;
    Ok(backlog.is_some_and(|(_, oldest)| oldest <= fan_out))
}

fn list_bindings(
    store: &impl Read,
    namespace: &str,
    which: Bindings<'_>,
    cursor: &[u8],
    mut is_wanted: impl FnMut(&OwnedBinding) -> Result<bool, StoreError>,
) -> Result<(Vec<Binding>, Vec<u8>), ReadError> {
    let id = lookup::namespace(store, namespace)?;
    let all = match which {
        Bindings::From(name) => get(store, id, name).map(|_| key::bindings_from(id, name))?,
        Bindings::ToQueue(name) => lookup::whole_queue(store, namespace, name)
            .map(|_| key::bindings_to(id, false, name))?,
    };
    Refusal::unless_at_most("cursor", cursor.len(), KEY_BYTES_MAX / 2, "bytes")?;
    let page = rows_between(
        store,
        Key::read(&[&all, cursor].concat())?.next(),
        &all.end(),
        BINDINGS_MAX,
    )?;
    let next = page
        .get(BINDINGS_MAX as usize - 1)
        .map_or_else(Vec::new, |(key, _)| key[all.len()..].to_vec());
    let mut found = Vec::new();
    for (key, value) in page {
        let row: Option<OwnedBinding> = match which {
            Bindings::From(_) => Some(row::decode(&key, value)?),
            Bindings::ToQueue(_) => row::get(store, &Key::read(&value)?)?,
        };
        if let Some(row) = row
            && is_wanted(&row)?
        {
            found.push(row.binding);
        }
    }
    Ok((found, next))
}
