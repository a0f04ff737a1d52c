//! Writes to a namespace's key-value store, which holds small values written by transactions. Versions come
//! from a counter that grows with every write in the namespace. They are never reused, so a key that was
//! deleted and recreated is distinguishable from an unchanged one.

use bytes::Bytes;
use prost::Message as _;

use crate::command::Put;
use crate::effect::Effect;
use crate::error::Stop;
use crate::limits::{KV_BYTES_MAX, KV_KEYS_MAX};
use crate::names::KvKey;
use crate::quotas;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Value};
use crate::tables::{Key, key};
use crate::tx::Tx;
use crate::versions::BATCHED;

/// The version of a key; 0 if it is absent.
pub(super) fn version<S: Store>(tx: &Tx<'_, S>, namespace: u32, key: KvKey<'_>) -> Result<u64, StoreError> {
    let found: Option<Value> = row::get(&tx.rows, &key::kv(namespace, key))?;
    Ok(found.map_or(0, |value| value.version))
}

/// Writes or deletes a key. Returns its version; of one that was deleted, that of the deletion.
pub(super) fn put<S: Store>(tx: &mut Tx<'_, S>, namespace: u32, put: &Put) -> Result<u64, Stop> {
    let name = KvKey::of(&put.key)?;
    let key = key::kv(namespace, name);
    let stored = tx.rows.get(&key)?;
    let old: Option<Value> = stored.clone().map(|value| row::decode(&key, value)).transpose()?;
    let from = tx.numbers_from()?;
    let mut counts = *tx.namespace(namespace)?;
    counts.last_version = (counts.last_version + 1).max(from);
    let version = counts.last_version;
    let size = |value: &[u8]| (put.key.len() + value.len()) as u64;
    if let Some(old) = &old {
        counts.kv_keys = counts.kv_keys.saturating_sub(1);
        counts.kv_bytes = counts.kv_bytes.saturating_sub(size(&old.value));
        if old.expires_ms != 0 {
            tx.rows.remove(&key::deadline_kv(old.expires_ms, namespace, name), &[])?;
        }
    }
    if put.delete {
        *tx.namespace(namespace)? = counts;
        tx.rows.delete(&key)?;
    } else {
        counts.kv_keys += 1;
        counts.kv_bytes += size(&put.value);
        if counts.kv_keys > KV_KEYS_MAX {
            let what = "keys in the KV of a namespace";
            return Err(Refusal::LimitReached { what, limit: KV_KEYS_MAX }.into());
        }
        if counts.kv_bytes > KV_BYTES_MAX {
            let what = "bytes in the KV of a namespace";
            return Err(Refusal::LimitReached { what, limit: KV_BYTES_MAX }.into());
        }
        let before = old.as_ref().map_or(0, |old| size(&old.value));
        quotas::check_bytes(tx.namespace(namespace)?, size(&put.value).saturating_sub(before))?;
        let expires_ms = if put.ttl_ms == 0 { 0 } else { tx.now_ms.saturating_add(put.ttl_ms) };
        if expires_ms != 0 {
            tx.rows.insert(&key::deadline_kv(expires_ms, namespace, name), Bytes::new())?;
        }
        *tx.namespace(namespace)? = counts;
        let value = Value { version, value: put.value.clone(), expires_ms };
        let value = value.encode_to_vec().into();
        match tx.version >= BATCHED {
            true => tx.rows.replace(&key, stored.as_deref(), value)?,
            false => tx.rows.put(&key, value)?,
        }
    }
    tx.effects.push(changed(namespace, &put.key));
    Ok(version)
}

/// The time to live of a key is over.
pub(super) fn expire<S: Store>(tx: &mut Tx<'_, S>, row: &[u8]) -> Result<(), StoreError> {
    let deadline = Key::read(row)?;
    let (namespace, name) = key::of_deadline_kv(row)?;
    let key = key::kv(namespace, KvKey::stored(&name)?);
    let old: Value = row::get(&tx.rows, &key)?
        .ok_or_else(|| StoreError(format!("key {name:?} has an expiry but no record")))?;
    let counts = tx.namespace(namespace)?;
    counts.kv_keys = counts.kv_keys.saturating_sub(1);
    counts.kv_bytes = counts.kv_bytes.saturating_sub((name.len() + old.value.len()) as u64);
    tx.rows.remove(&deadline, &[])?;
    tx.rows.delete(&key)?;
    tx.effects.push(changed(namespace, &name));
    Ok(())
}

fn changed(namespace: u32, key: &str) -> Effect {
    Effect::KvChanged { namespace, key: crate::effect::key_hash(key) }
}
