//! Reads of the KV. Transactions write it.

use std::sync::Arc;

use quorate_client::KvEntry;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, State};
use crate::wire::{Big, Blob, Millis, Reply};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Read {
    /// Reads the keys from one snapshot.
    Get(Vec<String>),
    /// Lists one page of keys.
    List { prefix: String, after: String },
    /// Waits until the key's version changes or the timeout expires. Version 0 means absent.
    Wait {
        key: String,
        version: Big,
        timeout_ms: Millis,
    },
}

/// Replies with the entries that exist.
pub(super) async fn read(state: Arc<State>, read: Read) -> Answer {
    let kv = state.client.kv();
    let (entries, more) = match read {
        Read::Get(keys) => {
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            (kv.get_all(&keys).await?.entries, false)
        }
        Read::List { prefix, after } => kv.list(&prefix, &after).await?,
        Read::Wait {
            key,
            version,
            timeout_ms,
        } => (
            Vec::from_iter(kv.wait(&key, version.0, timeout_ms.0).await?),
            false,
        ),
    };
    let mut data = Vec::new();
    let describe = |KvEntry {
                        key,
                        version,
                        value,
                        expires_ms,
                    }| {
        let value = Blob::span(&value, &mut data);
        json!({ "key": key, "version": Big(version), "value": value, "expires_ms": expires_ms })
    };
    let entries: Value = entries.into_iter().map(describe).collect();
    Ok(Reply::with(
        &json!({ "entries": entries, "more": more }),
        data,
    ))
}
