//! Reads and watches a namespace's key-value store.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_proto::v1;
use quorate_terms::limits::TRANSACTION_PARTS_MAX;
use quorate_terms::mqtt::SESSION_PREFIX;
use quorate_terms::names::is_deleted_by_prefix;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::calls::Caller;
use crate::error::Error;

/// Maximum wait of one long poll. It is shorter than the timeout of one call attempt, so that the
/// client does not mistake a waiting node for a hung one. A longer wait takes several polls.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(700);
/// How many MQTT sessions are deleted concurrently.
const SESSIONS_AT_ONCE: usize = 32;

/// The namespace's key-value store, which holds small values written by
/// [transactions](crate::Transaction). Reads are linearizable.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let seen = client.kv().get("order/7").await?;
/// let next = client.transaction().require_unchanged("order/7", seen.as_ref()).put("order/7", "paid");
/// next.commit().await?; // refused if somebody wrote it in between
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Kv {
    calls: Caller,
}

/// A key with its value and version.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// if let Some(entry) = client.kv().get("order/7").await? {
///     println!("{} in version {}", entry.json::<String>()?, entry.version);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvEntry {
    /// The key.
    pub key: String,
    /// Increases with every write in the namespace. Pass it to
    /// [`crate::Transaction::require_version`].
    pub version: u64,
    /// The value.
    pub value: Bytes,
    /// Expiry time, in Unix milliseconds (cluster clock); 0 means never.
    pub expires_ms: u64,
}

/// A consistent snapshot of several keys.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let seen = client.kv().get_all(&["order/7", "stock"]).await?; // at one moment
/// if let (Some(order), Some(stock)) = (seen.get("order/7"), seen.get("stock")) {
///     println!("{} and {}", order.json::<String>()?, stock.json::<u64>()?);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Entries of the keys that exist.
    pub entries: Vec<KvEntry>,
    /// Raft log index of the state that this snapshot reflects.
    pub applied_index: u64,
}

impl KvEntry {
    /// Decodes the value as JSON.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.value).map_err(|error| Error::WrongType {
            what: format!("the value of {:?}", self.key),
            problem: error.to_string(),
        })
    }
}

impl Snapshot {
    /// Returns the entry for a key, if it exists.
    pub fn get(&self, key: &str) -> Option<&KvEntry> {
        self.entries.iter().find(|entry| entry.key == key)
    }
}

impl Kv {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// Reads a key; `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID` if the key is invalid; [`Error::NoLeader`].
    pub async fn get(&self, key: &str) -> Result<Option<KvEntry>, Error> {
        Ok(self.get_all(&[key]).await?.entries.pop())
    }

    /// Reads up to 256 keys from one consistent snapshot. Absent keys are omitted.
    ///
    /// # Errors
    /// Same as [`Kv::get`].
    pub async fn get_all(&self, keys: &[&str]) -> Result<Snapshot, Error> {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let request = v1::GetKvRequest {
            namespace: self.calls.namespace(),
            keys,
        };
        let response = self.calls.read(request).await?;
        let entries = response.entries.into_iter().map(entry_from_wire).collect();
        Ok(Snapshot {
            entries,
            applied_index: response.applied_index,
        })
    }

    /// Lists up to 1000 keys that start with `prefix` and sort after `after`, in byte order. Also
    /// returns whether more follow.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID`; [`Error::NoLeader`].
    pub async fn list(&self, prefix: &str, after: &str) -> Result<(Vec<KvEntry>, bool), Error> {
        let request = v1::ListKvRequest {
            namespace: self.calls.namespace(),
            prefix: prefix.to_owned(),
            after: after.to_owned(),
            limit: 0,
        };
        let response = self.calls.read(request).await?;
        Ok((
            response.entries.into_iter().map(entry_from_wire).collect(),
            response.more,
        ))
    }

    /// Deletes the keys that start with `prefix`, and returns how many. It is not atomic: keys are
    /// deleted in batches, and a key that is written meanwhile may survive. Schedules and AMQP
    /// policies are kept, and so are MQTT's keys unless the prefix starts with `$mqtt/`.
    ///
    /// # Errors
    /// Those of [`Kv::list`], and [`Error::Unknown`]. After an error, some keys may already be
    /// deleted; repeat the call.
    pub async fn delete_prefix(&self, prefix: &str) -> Result<u64, Error> {
        let mut deleted = 0;
        let mut after = String::new();
        loop {
            let (mut entries, more) = self.list(prefix, &after).await?;
            after = entries.last().map_or(after, |last| last.key.clone());
            entries.retain(|entry| is_deleted_by_prefix(&entry.key, prefix));
            deleted += entries.len() as u64;
            let (sessions, plain): (Vec<_>, Vec<_>) =
                (entries.into_iter()).partition(|entry| entry.key.starts_with(SESSION_PREFIX));
            let batches = plain.chunks(TRANSACTION_PARTS_MAX);
            try_join_all(batches.map(|batch| self.calls.remove(self.delete_request(batch))))
                .await?;
            // Delete each MQTT session in its own request, with a long timeout. Ending a session
            // takes several commits, and a retry could end a new session with the same id.
            for some in sessions.chunks(SESSIONS_AT_ONCE) {
                let each = some.chunks(1).map(|one| self.delete_request(one));
                try_join_all(each.map(|it| self.calls.remove_with_long_timeout(it))).await?;
            }
            if !more {
                return Ok(deleted);
            }
        }
    }

    fn delete_request(&self, entries: &[KvEntry]) -> v1::TransactRequest {
        let delete = |entry: &KvEntry| v1::Put {
            key: entry.key.clone(),
            delete: true,
            ..Default::default()
        };
        v1::TransactRequest {
            namespace: self.calls.namespace(),
            put: entries.iter().map(delete).collect(),
            ..Default::default()
        }
    }

    /// Waits up to `at_most` for the key's entry to satisfy `wanted`; `None` represents an absent
    /// key. On timeout, returns the current entry even if it does not match. Rapid updates may skip
    /// versions.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use quorate_client::{Client, Error, KvEntry};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let shipped = |seen: Option<&KvEntry>| seen.is_some_and(|entry| entry.value == r#""shipped""#);
    /// let order = client.kv().wait_until("order/7", Duration::from_secs(20), shipped).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Same as [`Kv::get`].
    pub async fn wait_until(
        &self,
        key: &str,
        at_most: Duration,
        wanted: impl Fn(Option<&KvEntry>) -> bool,
    ) -> Result<Option<KvEntry>, Error> {
        let end = Instant::now() + at_most;
        let mut seen = self.get(key).await?;
        while !wanted(seen.as_ref()) && Instant::now() < end {
            let version = seen.as_ref().map_or(0, |seen| seen.version);
            seen = self
                .wait(key, version, end.saturating_duration_since(Instant::now()))
                .await?;
        }
        Ok(seen)
    }

    /// Waits up to `at_most` for the key's version to differ from `version`; 0 waits for the key to
    /// exist. Returns the current entry.
    ///
    /// # Errors
    /// Same as [`Kv::get`].
    pub async fn wait(
        &self,
        key: &str,
        version: u64,
        at_most: Duration,
    ) -> Result<Option<KvEntry>, Error> {
        let end = Instant::now() + at_most;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let wait_ms = u64::try_from(left.min(WAIT_MAX).as_millis()).unwrap_or(u64::MAX);
            let request = v1::AwaitKvRequest {
                namespace: self.calls.namespace(),
                key: key.to_owned(),
                version,
                wait_ms,
            };
            let deadline = self.calls.deadline() + left.min(WAIT_MAX);
            let found = self
                .calls
                .read_with_deadline(deadline, request)
                .await?
                .entry
                .map(entry_from_wire);
            if found.as_ref().map_or(0, |found| found.version) != version || Instant::now() >= end {
                return Ok(found);
            }
        }
    }
}

fn entry_from_wire(entry: v1::KvEntry) -> KvEntry {
    let v1::KvEntry {
        key,
        version,
        value,
        expires_ms,
    } = entry;
    KvEntry {
        key,
        version,
        value,
        expires_ms,
    }
}
