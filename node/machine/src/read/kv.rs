//! Reads a namespace's key-value store.

use bytes::Bytes;

use super::NamespaceInfo;
use super::error::ReadError;
use super::rows;
use crate::command::{REFUSED_TOPIC_PREFIX, SCHEMA_STATE_KEY};
use crate::limits::{KV_KEY_BYTES_MAX, PAGE_MAX, PEEK_BYTES_MAX, TRANSACTION_PARTS_MAX};
use crate::lookup;
use crate::names::KvKey;
use crate::reply::{Problem, Refusal};
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Value};
use crate::tables::{Key, key};

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvEntry {
    /// The entry's key in the key-value store.
    pub key: String,
    /// The version of the key's last write. Versions increase with every write in the namespace.
    pub version: u64,
    /// The value.
    pub value: Bytes,
    /// When the key expires, in milliseconds of replicated time. 0 means never.
    pub expires_ms: u64,
}

/// Reads the given keys in request order, omitting absent ones. Refused if there are more than
/// [`TRANSACTION_PARTS_MAX`], a key is invalid, or there is no such namespace.
pub fn kv(store: &impl Read, namespace: &str, keys: &[String]) -> Result<Vec<KvEntry>, ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    Refusal::unless_at_most("keys", keys.len(), TRANSACTION_PARTS_MAX, "keys")?;
    let mut found = Vec::new();
    for name in keys {
        let value: Option<Value> = row::get(store, &key::kv(namespace, KvKey::of(name)?))?;
        found.extend(value.map(|value| to_kv_entry(name.clone(), value)));
    }
    Ok(found)
}

/// Lists the keys that start with `prefix` and sort after `after`, in byte order, and says whether
/// there are more. Returns at most `limit` (0 or more than 1000 mean 1000) and [`PEEK_BYTES_MAX`]
/// bytes. Refused if there is no such namespace, or `prefix` or `after` is longer than a key can
/// be.
pub fn kv_keys(
    store: &impl Read,
    namespace: &str,
    prefix: &str,
    after: &str,
    limit: u32,
) -> Result<(Vec<KvEntry>, bool), ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    let limit = if limit == 0 {
        PAGE_MAX
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let keys = key::kv_all(namespace);
    let fits = Some(prefix).filter(|prefix| prefix.len() <= KV_KEY_BYTES_MAX);
    let all = fits
        .and_then(|prefix| keys.with_suffix(prefix))
        .ok_or_else(|| {
            let found = prefix.len() as u64;
            let limit = KV_KEY_BYTES_MAX as u64;
            let problem = Problem::Over {
                found,
                limit,
                unit: "bytes",
            };
            Refusal::Invalid {
                field: "prefix",
                problem,
            }
        })?;
    let end = all.end();
    let mut from = all;
    let next = rows::key_after(&keys, after, KV_KEY_BYTES_MAX)?;
    if next[..] > from[..] {
        from = next;
    }
    let mut found = Vec::new();
    let mut bytes = 0;
    while let Some((row, value)) = store.first(&from, &end)? {
        if found.len() == limit || bytes > PEEK_BYTES_MAX {
            return Ok((found, true));
        }
        let unreadable = || StoreError("cannot decode a KV key".into());
        let name = row.get(keys.len()..).ok_or_else(unreadable)?;
        let name = String::from_utf8(name.to_vec()).map_err(|_| unreadable())?;
        bytes += name.len() + value.len();
        found.push(to_kv_entry(name, row::decode(&row, value)?));
        from = Key::read(&row)?.next();
    }
    Ok((found, false))
}

/// The number of KV keys that prevent a namespace from being deleted. Refused if there is no such
/// namespace.
pub fn kept_keys(store: &impl Read, info: &NamespaceInfo) -> Result<u64, ReadError> {
    if info.queues > 0 || info.keys == 0 {
        return Ok(info.keys);
    }
    let disposable = disposable_keys(store, lookup::namespace(store, &info.name)?)?;
    Ok(info.keys.saturating_sub(disposable.len() as u64))
}

/// Lists up to one page of the KV keys that do not prevent deleting their namespace, and are
/// deleted with it.
pub(crate) fn disposable_keys(
    store: &impl Read,
    namespace: u32,
) -> Result<Vec<String>, StoreError> {
    let keys = key::kv_all(namespace);
    let mut found = Vec::new();
    if let Some(key) = keys.with_suffix(SCHEMA_STATE_KEY)
        && store.get(&key)?.is_some()
    {
        found.push(SCHEMA_STATE_KEY.into());
    }
    let Some(mut from) = keys.with_suffix(REFUSED_TOPIC_PREFIX) else {
        return Ok(found);
    };
    let end = from.end();
    while found.len() < PAGE_MAX as usize
        && let Some((row, _)) = store.first(&from, &end)?
    {
        found.push(String::from_utf8_lossy(&row[keys.len()..]).into_owned());
        from = Key::read(&row)?.next();
    }
    Ok(found)
}

fn to_kv_entry(key: String, value: Value) -> KvEntry {
    let Value {
        version,
        value,
        expires_ms,
        ..
    } = value;
    KvEntry {
        key,
        version,
        value,
        expires_ms,
    }
}
