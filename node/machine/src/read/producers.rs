//! Lists producer sessions.

use super::error::ReadError;
use super::rows;
use crate::limits::{PAGE_MAX, PRODUCER_NAME_BYTES_MAX};
use crate::lookup;
use crate::reply::Transacted;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Producer};
use crate::tables::{Key, key};

/// A producer session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerInfo {
    /// The producer session's name.
    pub name: String,
    /// How many times the session has been opened.
    pub epoch: u64,
    /// The last sequence number that the session has published; 0 if none.
    pub last_seq: u64,
    /// The producer has received the receipts up to this sequence number.
    pub acked_seq: u64,
    /// When the session was last used, in replicated time.
    pub used_at_ms: u64,
    /// How long the session is kept while idle, in milliseconds.
    pub ttl_ms: u64,
}

/// Lists a namespace's producer sessions whose names sort after `after` (all of them if it is
/// empty), in byte order, and says whether there are more. Returns at most `limit` (0 or more than
/// 1000 mean 1000). Refused if there is no such namespace.
pub fn producers(
    store: &impl Read,
    namespace: &str,
    after: &str,
    limit: u32,
) -> Result<(Vec<ProducerInfo>, bool), ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    let limit = if limit == 0 {
        PAGE_MAX
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let all = key::producer_names(namespace);
    let end = all.end();
    let mut from = rows::key_after(&all, after, PRODUCER_NAME_BYTES_MAX)?;
    let mut found = Vec::new();
    while let Some((row, value)) = store.first(&from, &end)? {
        if found.len() == limit {
            return Ok((found, true));
        }
        let unreadable = || StoreError("cannot decode a producer name".into());
        let id = value[..]
            .try_into()
            .map(u64::from_be_bytes)
            .map_err(|_| unreadable())?;
        let producer: Option<Producer> = row::get(store, &key::producer(id))?;
        let producer = producer
            .ok_or_else(|| StoreError(format!("producer {id} has a name but no record")))?;
        let Producer {
            name,
            epoch,
            last_seq,
            acked_seq,
            used_at_ms,
            ttl_ms,
            ..
        } = producer;
        found.push(ProducerInfo {
            name,
            epoch,
            last_seq,
            acked_seq,
            used_at_ms,
            ttl_ms,
        });
        from = Key::read(&row)?.next();
    }
    Ok((found, false))
}

/// The result of a session's transaction, if its receipt is still stored. Fails only if the store
/// does.
pub fn receipt(
    store: &impl Read,
    producer: u64,
    seq: u64,
) -> Result<Option<Transacted>, StoreError> {
    crate::receipts::read_stored(store, producer, seq)
}
