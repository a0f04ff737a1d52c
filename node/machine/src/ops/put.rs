//! Writes to a namespace's key-value store, which holds small values written by transactions.
//! Versions come from a counter that grows with every write in the namespace. They are never
//! reused, so a key that was deleted and recreated is distinguishable from an unchanged one.

use bytes::Bytes;
use prost::Message as _;

use crate::command::{IDEMPOTENCY_PREFIX, Put, QuotaUse};
use crate::effect::Effect;
use crate::error::Stop;
use crate::limits::{KV_KEYS_MAX, KV_RESERVE_BYTES, KV_RESERVE_KEYS};
use crate::names::KvKey;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Namespace, Value};
use crate::tables::{Key, key};
use crate::tx::Tx;
use crate::versions::{BATCHED, JOINS, OUTBOXES};
use crate::{joins, quotas};

/// The version of a key; 0 if it is absent.
pub(super) fn version<S: Store>(
    tx: &Tx<'_, S>,
    namespace: u32,
    key: KvKey<'_>,
) -> Result<u64, StoreError> {
    let found: Option<Value> = row::get(&tx.rows, &key::kv(namespace, key))?;
    Ok(found.map_or(0, |value| value.version))
}

/// Who writes a KV key, which decides the quotas that apply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    Client,
    /// The server itself, which may exceed the quotas: see [`QuotaUse::Reserve`] and
    /// [`QuotaUse::Exempt`].
    Node(QuotaUse),
    /// The state machine, when it stores the state of a fan-in or an event.
    Join {
        needs_quota: bool,
    },
}

/// Writes or deletes a key for a client.
pub(super) fn put<S: Store>(tx: &mut Tx<'_, S>, namespace: u32, put: &Put) -> Result<u64, Stop> {
    write(tx, namespace, put, Writer::Client)
}

/// Writes or deletes a key. Returns the new version; a deletion gets a version too.
pub(super) fn write<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    put: &Put,
    writer: Writer,
) -> Result<u64, Stop> {
    let name = KvKey::of(&put.key)?;
    let key = key::kv(namespace, name);
    let stored = tx.rows.get(&key)?;
    let old: Option<Value> = stored
        .clone()
        .map(|value| row::decode(&key, value))
        .transpose()?;
    let from = tx.numbers_from()?;
    let mut counts = *tx.namespace(namespace)?;
    counts.last_version = (counts.last_version + 1).max(from);
    let version = counts.last_version;
    let size = |value: &[u8]| (put.key.len() + value.len()) as u64;
    if let Some(old) = &old {
        subtract_from_usage(&mut counts, &put.key, old);
        joins::index_rows(namespace, name, old)
            .iter()
            .try_for_each(|row| tx.rows.remove(row, &[]))?;
        if old.expires_ms != 0 {
            tx.rows
                .remove(&key::deadline_kv(old.expires_ms, namespace, name), &[])?;
        }
    }
    if put.delete {
        *tx.namespace(namespace)? = counts;
        tx.rows.delete(&key)?;
    } else {
        let is_record = tx.version >= OUTBOXES && put.key.starts_with(IDEMPOTENCY_PREFIX);
        let (keys, bytes) = counts.kv_counters(is_record);
        *keys += 1;
        *bytes += size(&put.value);
        match writer {
            Writer::Join { needs_quota: false } | Writer::Node(QuotaUse::Exempt) => {}
            Writer::Node(_) => check_quota_with_reserve(tx.namespace(namespace)?, &counts)?,
            Writer::Client | Writer::Join { needs_quota: true } => {
                check_growth(tx.namespace(namespace)?, &counts)?;
                // If a write turns an existing value into an incomplete fan-in, charge its full
                // size, as for a new key. The reason is that the message which the fan-in finally
                // publishes may exceed the quota.
                let reopens =
                    |old: &&Value| tx.version >= JOINS && joins::reopens_fan_in(put, &old.value);
                let before = old
                    .as_ref()
                    .filter(|old| !reopens(old))
                    .map_or(0, |old| size(&old.value));
                quotas::check_stored(tx, namespace, size(&put.value).saturating_sub(before))?;
            }
        }
        let expires_ms = if put.ttl_ms == 0 {
            0
        } else {
            tx.now_ms.saturating_add(put.ttl_ms)
        };
        if expires_ms != 0 {
            tx.rows
                .insert(&key::deadline_kv(expires_ms, namespace, name), Bytes::new())?;
        }
        *tx.namespace(namespace)? = counts;
        let is_join = matches!(writer, Writer::Join { .. });
        let value = Value {
            version,
            value: put.value.clone(),
            expires_ms,
            is_record,
            is_join,
        };
        for row in joins::index_rows(namespace, name, &value) {
            tx.rows.insert(&row, Bytes::new())?;
        }
        let value = value.encode_to_vec().into();
        match tx.version >= BATCHED {
            true => tx.rows.replace(&key, stored.as_deref(), value)?,
            false => tx.rows.put(&key, value)?,
        }
    }
    tx.effects.push(changed_effect(namespace, &put.key));
    Ok(version)
}

/// Refuses a write that grows the KV beyond its quota. Writes that do not grow the KV pass, so a
/// namespace whose quota was lowered can still overwrite its keys.
fn check_growth(before: &Namespace, after: &Namespace) -> Result<(), Refusal> {
    let quotas = after.quotas();
    if after.records > before.records {
        quotas::check(
            "idempotency_keys",
            after.records,
            quotas.idempotency_keys_max(),
        )?;
    }
    if after.kv_keys > before.kv_keys.max(quotas.keys_max()) {
        quotas::check("keys", after.kv_keys, quotas.keys)?;
        return Err(Refusal::LimitReached {
            what: "keys in the KV of a namespace",
            limit: KV_KEYS_MAX,
        });
    }
    if after.kv_bytes > before.kv_bytes.max(quotas.kv_bytes_max()) {
        return Err(Refusal::LimitReached {
            what: "bytes in the KV of a namespace",
            limit: quotas.kv_bytes_max(),
        });
    }
    Ok(())
}

fn check_quota_with_reserve(before: &Namespace, after: &Namespace) -> Result<(), Refusal> {
    let quotas = after.quotas();
    if after.kv_keys > before.kv_keys {
        quotas::check(
            "keys",
            after.kv_keys.saturating_sub(KV_RESERVE_KEYS),
            quotas.keys_max(),
        )?;
    }
    if after.kv_bytes > before.kv_bytes {
        for limit in [quotas.bytes, quotas.kv_bytes_max()] {
            quotas::check(
                "bytes",
                after.kv_bytes.saturating_sub(KV_RESERVE_BYTES),
                limit,
            )?;
        }
    }
    Ok(())
}

fn subtract_from_usage(counts: &mut Namespace, key: &str, old: &Value) {
    let (keys, bytes) = counts.kv_counters(old.is_record);
    *keys = keys.saturating_sub(1);
    *bytes = bytes.saturating_sub((key.len() + old.value.len()) as u64);
}

/// Deletes a key whose time to live has elapsed.
pub(super) fn expire<S: Store>(tx: &mut Tx<'_, S>, row: &[u8]) -> Result<(), StoreError> {
    let deadline = Key::read(row)?;
    let (namespace, name) = key::of_deadline_kv(row)?;
    let key = key::kv(namespace, KvKey::stored(&name)?);
    let old: Value = row::get(&tx.rows, &key)?
        .ok_or_else(|| StoreError(format!("key {name:?} has an expiry but no record")))?;
    subtract_from_usage(tx.namespace(namespace)?, &name, &old);
    for row in joins::index_rows(namespace, KvKey::stored(&name)?, &old) {
        tx.rows.remove(&row, &[])?;
    }
    tx.rows.remove(&deadline, &[])?;
    tx.rows.delete(&key)?;
    tx.effects.push(changed_effect(namespace, &name));
    Ok(())
}

fn changed_effect(namespace: u32, key: &str) -> Effect {
    Effect::KvChanged {
        namespace,
        key: crate::effect::key_hash(key),
    }
}
