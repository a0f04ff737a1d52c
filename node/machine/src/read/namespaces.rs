//! Lists namespaces with their usage and quotas.

use super::error::ReadError;
use super::rows;
use crate::command::Quotas;
use crate::limits::{NAME_BYTES_MAX, PAGE_MAX};
use crate::lookup;
use crate::names::Name;
use crate::quotas::read_usage;
use crate::store::{Read, StoreError};
use crate::tables::key::NAMESPACE_DEFAULT;
use crate::tables::row::Namespace;
use crate::tables::{Key, Table, key};

/// A namespace with its quotas and usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceInfo {
    /// The namespace's name.
    pub name: String,
    /// Increases with every change of the namespace's quotas.
    pub revision: u64,
    /// The namespace's quotas.
    pub quotas: Quotas,
    /// The number of queues.
    pub queues: u64,
    /// The number of subscriptions in all of the namespace's queues.
    pub subscriptions: u64,
    /// The number of consumer sessions.
    pub consumers: u64,
    /// The number of producer sessions.
    pub producers: u64,
    /// The number of keys in the namespace's key-value store.
    pub keys: u64,
    /// The size of the KV's keys and values.
    pub kv_bytes: u64,
    /// The number of idempotency keys that the namespace stores.
    pub idempotency_keys: u64,
    /// Stored bytes: messages, pending copies, exchanges, bindings, and keys and values of the KV.
    /// Messages of deleted queues count until they are swept.
    pub bytes: u64,
}

/// A namespace by its name, `default` if that is empty. Refused if there is none.
pub fn namespace(store: &impl Read, name: &str) -> Result<NamespaceInfo, ReadError> {
    let id = lookup::namespace(store, name)?;
    let name = Name::namespace("namespace", name)?;
    Ok(to_namespace_info(name.as_str(), read_usage(store, id)?))
}

/// Lists the namespaces whose names sort after `after` (all of them if it is empty), in byte order,
/// and says whether there are more. Returns at most `limit` (0 or more than 1000 mean 1000).
pub fn namespaces(
    store: &impl Read,
    after: &str,
    limit: u32,
) -> Result<(Vec<NamespaceInfo>, bool), ReadError> {
    let limit = if limit == 0 {
        PAGE_MAX
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let all = key::all(Table::NamespaceName);
    let mut from = rows::key_after(&all, after, NAME_BYTES_MAX + "@1023".len())?;
    let end = all.end();
    let default = Name::DEFAULT.as_str();
    let mut found = Vec::new();
    let mut default_is_ahead = after < default;
    loop {
        let row = store.first(&from, &end)?;
        let unreadable = || StoreError("cannot decode a namespace name".into());
        let next = match &row {
            Some((key, _)) => {
                Some(std::str::from_utf8(&key[all.len()..]).map_err(|_| unreadable())?)
            }
            None => None,
        };
        // The namespace `default` has no name row, so merge it into the sorted listing here.
        let is_default = default_is_ahead && next.is_none_or(|next| default < next);
        let (name, id) = match (&row, next) {
            _ if is_default => (default, NAMESPACE_DEFAULT),
            (Some((_, value)), Some(next)) => (
                next,
                value[..]
                    .try_into()
                    .map(u32::from_be_bytes)
                    .map_err(|_| unreadable())?,
            ),
            _ => return Ok((found, false)),
        };
        if found.len() == limit {
            return Ok((found, true));
        }
        found.push(to_namespace_info(name, read_usage(store, id)?));
        match &row {
            Some((key, _)) if !is_default => from = Key::read(key)?.next(),
            _ => default_is_ahead = false,
        }
    }
}

fn to_namespace_info(name: &str, row: Namespace) -> NamespaceInfo {
    NamespaceInfo {
        name: name.into(),
        revision: row.revision.max(1),
        quotas: row.quotas(),
        queues: row.queues,
        subscriptions: row.subscriptions,
        consumers: row.consumers,
        producers: row.producers,
        keys: row.kv_keys,
        kv_bytes: row.kv_bytes,
        idempotency_keys: row.records,
        bytes: row.stored_bytes(),
    }
}
