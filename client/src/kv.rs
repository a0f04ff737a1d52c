//! The KV of a namespace.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::calls::Caller;
use crate::error::Error;

/// Longest that one question waits at the server, less than a node that hangs is given; longer waits ask
/// again.
const WAIT_MAX: Duration = Duration::from_millis(700);

/// Small values that [transactions](crate::Transaction) write, by keys of the namespace. Reads are
/// linearizable.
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

/// A key that is there, with its value.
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
    /// Grows with every write in the namespace: for [`crate::Transaction::require_version`].
    pub version: u64,
    /// The value.
    pub value: Bytes,
    /// When the key will be absent, in milliseconds since 1970 by the cluster's clock; 0: never.
    pub expires_ms: u64,
}

/// Keys as they were at one moment.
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
    /// Those that are there.
    pub entries: Vec<KvEntry>,
    /// The moment: after this entry of the log.
    pub applied_index: u64,
}

impl KvEntry {
    /// The value, from JSON.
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
    /// The entry of a key, if it is there.
    pub fn get(&self, key: &str) -> Option<&KvEntry> {
        self.entries.iter().find(|entry| entry.key == key)
    }
}

impl Kv {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// A key, if it is there.
    ///
    /// # Errors
    /// Reason `INVALID` for what cannot be a key; [`Error::NoLeader`].
    pub async fn get(&self, key: &str) -> Result<Option<KvEntry>, Error> {
        Ok(self.get_all(&[key]).await?.entries.pop())
    }

    /// Those of the keys that are there, at most 256, as they are at one moment.
    ///
    /// # Errors
    /// As [`Kv::get`].
    pub async fn get_all(&self, keys: &[&str]) -> Result<Snapshot, Error> {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let request = v1::GetKvRequest { namespace: self.calls.namespace(), keys };
        let response = self.calls.read(request).await?;
        let entries = response.entries.into_iter().map(entry).collect();
        Ok(Snapshot { entries, applied_index: response.applied_index })
    }

    /// The keys that begin with `prefix` and come after `after`, in the order of their bytes, at most 1000;
    /// and whether there are more.
    ///
    /// # Errors
    /// Reason `INVALID`; [`Error::NoLeader`].
    pub async fn list(&self, prefix: &str, after: &str) -> Result<(Vec<KvEntry>, bool), Error> {
        let request = v1::ListKvRequest {
            namespace: self.calls.namespace(),
            prefix: prefix.to_owned(),
            after: after.to_owned(),
            limit: 0,
        };
        let response = self.calls.read(request).await?;
        Ok((response.entries.into_iter().map(entry).collect(), response.more))
    }

    /// Waits until what is there is as it is wanted, at most so long; `None` is an absent key. Returns what
    /// is there then, wanted or not. Versions that are written faster than they can be told may be passed
    /// over.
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
    /// As [`Kv::get`].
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
            seen = self.wait(key, version, end.saturating_duration_since(Instant::now())).await?;
        }
        Ok(seen)
    }

    /// Waits until the key has another version than this (0: until it is there), at most so long. Returns
    /// what is there then.
    ///
    /// # Errors
    /// As [`Kv::get`].
    pub async fn wait(&self, key: &str, version: u64, at_most: Duration) -> Result<Option<KvEntry>, Error> {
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
            let found = self.calls.read_by(deadline, request).await?.entry.map(entry);
            if found.as_ref().map_or(0, |found| found.version) != version || Instant::now() >= end {
                return Ok(found);
            }
        }
    }
}

fn entry(entry: v1::KvEntry) -> KvEntry {
    let v1::KvEntry { key, version, value, expires_ms } = entry;
    KvEntry { key, version, value, expires_ms }
}
