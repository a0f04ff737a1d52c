//! Moves namespaces to a new shard while they are in use. ADR 29 has the protocol.
//!
//! The source shard's leader [copies](Copier) the namespaces' rows unchanged into the target
//! shard's log. The target does nothing else until the catalogue makes it active (`target.rs`).
//! After handing over the namespaces, the source ignores their rows, and later deletes those rows
//! (`source.rs`).

mod copier;
mod source;
mod target;

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

pub use copier::Copier;
pub(crate) use source::{end, schedule_sweep, stop_serving, sweep};
pub(crate) use target::{import, update_import_role};

use crate::command::{Op, SplitOutcome};
use crate::store::{Read, Store, StoreError};
use crate::tables::ownership::{owner_of, row_owner};
use crate::tables::{Key, Table, key, row};
use crate::tx::Tx;

/// The namespaces that a split has moved out of this shard, and whose rows are not deleted yet.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Departure {
    #[prost(uint32, repeated, tag = "1")]
    pub ids: Vec<u32>,
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
    /// When deletion of the moved namespaces' rows begins. Absent until the catalogue places them
    /// in their new shard.
    #[prost(uint64, optional, tag = "3")]
    pub sweep_at_ms: Option<u64>,
    /// The key at which deletion of the moved namespaces' rows continues; empty before it begins.
    #[prost(bytes = "bytes", tag = "4")]
    pub cursor: Bytes,
    /// Whether only the rows of producers and jobs are left. Those rows are deleted last, because
    /// they are needed to find the namespace of other rows.
    #[prost(bool, tag = "5")]
    pub is_last_pass: bool,
}

/// The progress of a shard that is the target of a split.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Importing {
    /// Identifies the source shard's leader that sends the rows. See
    /// [`crate::command::Import::sender`].
    #[prost(uint64, tag = "1")]
    pub sender: u64,
    /// The number of `Import` commands applied so far.
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// Whether a shard is currently the source or the target of a split.
pub(crate) enum Role {
    Ordinary,
    Importing(Importing),
    Departed(Departure),
}

impl Role {
    pub(crate) fn from_last_garbage_row(last: Option<(Bytes, Bytes)>) -> Result<Self, StoreError> {
        Ok(match last {
            Some((key, it)) if key == key::importing()[..] => {
                Self::Importing(row::decode(&key, it)?)
            }
            Some((key, it)) if key == key::departure()[..] => {
                Self::Departed(row::decode(&key, it)?)
            }
            _ => Self::Ordinary,
        })
    }

    pub(crate) fn read(store: &impl Read) -> Result<Self, StoreError> {
        let all = key::all(Table::Garbage);
        Self::from_last_garbage_row(store.last(&key::departure(), &all.end())?)
    }

    pub(crate) fn is_importing(&self) -> bool {
        matches!(self, Self::Importing(_))
    }

    /// Whether a split is moving this namespace in, or has moved it out, so that the shard must not
    /// act on its rows.
    pub(crate) fn ignores(&self, namespace: u32) -> bool {
        match self {
            Self::Ordinary => false,
            Self::Importing(_) => true,
            Self::Departed(departure) => departure.ids.contains(&namespace),
        }
    }

    pub(crate) fn departed_ids(&self) -> BTreeSet<u32> {
        match self {
            Self::Departed(departure) => departure.ids.iter().copied().collect(),
            _ => BTreeSet::new(),
        }
    }
}

/// Whether the shard is the target of a split, and must not serve yet.
///
/// # Errors
/// The store failed.
pub fn is_importing(store: &impl Read) -> Result<bool, StoreError> {
    Ok(store.get(&key::importing())?.is_some())
}

/// Whether a split has moved this namespace out of the shard, and its rows are not deleted yet. A
/// namespace of the same name may have been created since.
///
/// # Errors
/// The store failed.
pub fn has_left(store: &impl Read, name: &str) -> Result<bool, StoreError> {
    let Some(value) = store.get_uncharged(&key::departure())? else {
        return Ok(false);
    };
    let departure: Departure = row::decode(&key::departure(), value)?;
    Ok(departure.names.iter().any(|left| left == name))
}

/// Whether the shard still stores rows of namespaces that a split has moved away.
///
/// # Errors
/// The store failed.
pub fn is_sweeping(store: &impl Read) -> Result<bool, StoreError> {
    Ok(store.get(&key::departure())?.is_some())
}

/// How the shard's latest split has ended; the default if it was never the source of one.
///
/// # Errors
/// The store failed.
pub fn outcome(store: &impl Read) -> Result<SplitOutcome, StoreError> {
    Ok(row::get(store, &key::split_outcome())?.unwrap_or_default())
}

/// Whether a command concerns a namespace that a split has moved out or is moving in. Session and
/// relay commands need this check, because they carry only an id. Commands that name a namespace
/// detect the move when they look it up.
pub(crate) fn belongs_to_other_shard<S: Store>(
    tx: &Tx<'_, S>,
    op: &Op,
) -> Result<bool, StoreError> {
    let keys: Vec<Key> = match (&tx.role, op) {
        (Role::Ordinary, _) => return Ok(false),
        (_, Op::Import(_) | Op::SyncCatalogue(_) | Op::RaiseVersion(_)) => return Ok(false),
        (_, Op::Tick(_) | Op::GiveNodeIds(_) | Op::BeginEpoch(_)) => return Ok(false),
        (Role::Importing(_), _) => return Ok(true),
        (_, Op::Publish(it)) => vec![key::producer(it.producer)],
        (_, Op::Transact(it)) => vec![key::producer(it.producer)],
        (_, Op::CloseProducer(it)) => vec![key::producer(it.producer)],
        (_, Op::Credit(it)) => vec![key::consumer(it.consumer)],
        (_, Op::Detach(it)) => vec![key::consumer(it.consumer)],
        (_, Op::Settle(it)) if !planted(Bug::SourceSettlesAfterRelease) => {
            vec![key::consumer(it.consumer)]
        }
        (_, Op::TrimRelayed(it)) => it.numbers.iter().copied().map(key::parcel).collect(),
        _ => return Ok(false),
    };
    let departed = tx.role.departed_ids();
    for key in keys {
        if row_owner(&tx.rows, &key)?.is_among(&departed) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a row belongs to a namespace that a split has moved to another shard.
pub(crate) fn is_departed_row<S: Store>(
    tx: &Tx<'_, S>,
    key: &[u8],
    value: &Bytes,
) -> Result<bool, StoreError> {
    match tx.role {
        Role::Departed(_) => {
            Ok(owner_of(&tx.rows, key, value.clone())?.is_among(&tx.role.departed_ids()))
        }
        _ => Ok(false),
    }
}

/// Deletes a row whose value is known.
fn remove_row<S: Store>(tx: &mut Tx<'_, S>, key: &Key, value: &[u8]) -> Result<(), StoreError> {
    match is_body(key) {
        true => tx.rows.forget_body(key),
        false => tx.rows.remove(key, value),
    }
}

fn is_body(key: &[u8]) -> bool {
    key.first() == Some(&(Table::Body as u8))
}
