//! Invariant checks for the key-value store (counters and expiry) and for transaction receipts.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::names::KvKey;
use crate::receipts;
use crate::reply::Transacted;
use crate::store::Read;
use crate::tables::row::{self, Namespace, Producer, Receipt, ReceiptPage, Value};
use crate::tables::{Table, key};

/// Checks the KV's rows, and returns the counters that each namespace should have. The returned
/// `last_version` is the highest version that is still stored, so it is only a lower bound.
pub(super) fn check(
    store: &impl Read,
    view: &mut View,
) -> Result<BTreeMap<u32, Namespace>, String> {
    let mut counts: BTreeMap<u32, Namespace> = BTreeMap::new();
    for (key, value) in scan(store, &key::all(Table::Kv))? {
        let namespace = u32::from_be_bytes(
            key[1..5]
                .try_into()
                .map_err(|_| "record key is too short")?,
        );
        let name = String::from_utf8(key[5..].to_vec()).map_err(|_| "key is not valid UTF-8")?;
        let stored: Value = row::decode(&key, value).map_err(failed)?;
        let index_rows =
            crate::joins::index_rows(namespace, KvKey::stored(&name).map_err(failed)?, &stored);
        view.expected
            .extend(index_rows.iter().map(|row| row.to_vec()));
        let Value {
            version,
            value,
            expires_ms,
            is_record,
            ..
        } = stored;
        let counts = counts.entry(namespace).or_default();
        let (keys, bytes) = counts.kv_counters(is_record);
        *keys += 1;
        *bytes += (name.len() + value.len()) as u64;
        counts.last_version = counts.last_version.max(version);
        if expires_ms != 0 {
            let name = KvKey::stored(&name).map_err(failed)?;
            view.expected
                .insert(key::deadline_kv(expires_ms, namespace, name).to_vec());
        }
    }
    for (key, value) in scan(store, &key::all(Table::Receipt))? {
        let id = key[1..9]
            .try_into()
            .map_err(|_| "record key is too short")?;
        let seq = key::last_u64(&key).map_err(failed)?;
        let id = u64::from_be_bytes(id);
        let is_page = key.len() > key::receipt(id, seq).len();
        if is_page {
            for Receipt { seq, done } in row::decode::<ReceiptPage>(&key, value)
                .map_err(failed)?
                .receipts
            {
                let done: Transacted = row::decode(&key, done).map_err(failed)?;
                ensure(
                    receipts::read_stored(store, id, seq).map_err(failed)? == Some(done),
                    || {
                        format!(
                            "the receipt for transaction {seq} of producer {id} is misplaced or duplicated"
                        )
                    },
                )?;
            }
        } else {
            row::decode::<Transacted>(&key, value).map_err(failed)?;
        }
        let producer: Option<Producer> = row::get(store, &key::producer(id)).map_err(failed)?;
        let needed = match producer {
            Some(row) if is_page => row.paged,
            Some(row) => seq > row.transactions_acked,
            None => store
                .get(&key::garbage_producer(id))
                .map_err(failed)?
                .is_some(),
        };
        ensure(needed, || {
            format!("orphaned receipt for transaction {seq} of producer {id}")
        })?;
    }
    Ok(counts)
}
