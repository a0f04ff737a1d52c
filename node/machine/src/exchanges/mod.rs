//! Exchanges and their bindings: how they are stored, matched, followed and removed.

pub(crate) mod classes;
pub(crate) mod counts;
pub(crate) mod dead_routes;
pub(crate) mod matching;
pub(crate) mod options;
pub(crate) mod remove;
pub(crate) mod stopped;
pub(crate) mod walk;

use bytes::Bytes;

use crate::command::{Exchange, ExchangeKind};
use crate::error::Stop;
use crate::limits::BINDINGS_MAX;
use crate::names::Name;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, OwnedExchange};
use crate::tables::{Key, key};
use crate::versions::OUTBOXES;

/// The built-in exchanges, which exist in every namespace.
pub(crate) const BUILT_IN: [(&str, ExchangeKind); 5] = [
    ("amq.direct", ExchangeKind::Direct),
    ("amq.fanout", ExchangeKind::Fanout),
    ("amq.headers", ExchangeKind::Headers),
    ("amq.match", ExchangeKind::Headers),
    ("amq.topic", ExchangeKind::Topic),
];

pub(crate) fn find(
    rows: &impl Read,
    namespace: u32,
    name: &str,
) -> Result<Option<OwnedExchange>, StoreError> {
    if let Some((_, kind)) = BUILT_IN.into_iter().find(|(built_in, _)| *built_in == name) {
        return Ok(Some(OwnedExchange {
            exchange: Exchange {
                kind: kind.into(),
                ..Exchange::default()
            },
            owner: None,
            charged_bytes: 0,
        }));
    }
    Name::queue("exchange", name).map_or(Ok(None), |name| {
        row::get(rows, &key::exchange(namespace, name))
    })
}

pub(crate) fn get(rows: &impl Read, namespace: u32, name: &str) -> Result<OwnedExchange, Stop> {
    find(rows, namespace, name)?.ok_or_else(|| Refusal::UnknownExchange(name.into()).into())
}

/// The limit on bindings for an entry of this version: `limit` since version 6, and `BINDINGS_MAX`
/// before.
pub(crate) fn binding_limit(version: u32, limit: u64) -> u64 {
    if version >= OUTBOXES {
        limit
    } else {
        BINDINGS_MAX
    }
}

/// Reads the first `limit` rows whose keys have a given prefix.
pub(crate) fn rows_under(
    rows: &impl Read,
    prefix: &Key,
    limit: u64,
) -> Result<Vec<(Vec<u8>, Bytes)>, StoreError> {
    rows_between(rows, prefix.clone(), &prefix.end(), limit)
}

/// Reads the first `limit` rows in a key range.
pub(crate) fn rows_between(
    rows: &impl Read,
    mut from: Key,
    end: &Key,
    limit: u64,
) -> Result<Vec<(Vec<u8>, Bytes)>, StoreError> {
    let mut found = Vec::new();
    while (found.len() as u64) < limit
        && let Some((key, value)) = rows.first(&from, end)?
    {
        from = Key::read(&key)?.next();
        found.push((key.to_vec(), value));
    }
    Ok(found)
}
