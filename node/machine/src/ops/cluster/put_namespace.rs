//! Creates, updates and deletes namespaces.
//!
//! Only an empty namespace can be deleted. It leaves a tombstone, so that a later namespace of the
//! same name does not reuse its positions, lease tokens or key versions (guarantees P2, P4). A new
//! namespace without a tombstone starts these numbers at a shared minimum, the *floor*. If there
//! are more than [`NAMESPACES_MAX`] tombstones, one is removed and the floor is raised to cover its
//! numbers. `tombstone.rs` does the same for queues.

use bytes::Bytes;

use super::catalogue;
use crate::command::{Put, PutNamespace, Quotas};
use crate::error::{Done, Stop};
use crate::limits::NAMESPACES_MAX;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::tables::key::NAMESPACE_DEFAULT;
use crate::tables::row::{self, Ends, Ids, Namespace, Namespaces};
use crate::tables::{Key, QueueId, Table, key};
use crate::tx::Tx;
use crate::versions::{JOINS, OUTBOXES};
use crate::{lookup, read};

pub(crate) fn put_namespace<S: Store>(tx: &mut Tx<'_, S>, command: &PutNamespace) -> Done {
    let name = Name::stored_namespace("name", &command.name)?;
    let given = command.revision;
    catalogue::check_not_moving(tx, name.as_str())?;
    if tx.version >= OUTBOXES
        && let Some(placement) = catalogue::find(tx, name)?
    {
        return catalogue::put_placed_namespace(tx, command, placement);
    }
    let known = lookup::find_namespace(&tx.rows, name)?;
    match (known, command.quotas) {
        (Some(_), _) if given == 0 => {
            return Err(Refusal::NamespaceExists(command.name.clone()).into());
        }
        (Some(id), quotas) => {
            let current = tx.namespace(id)?.revision.max(1);
            if given != current {
                return Err(Refusal::RevisionChanged { given, current }.into());
            }
            match quotas {
                Some(quotas) => set_quotas(tx.namespace(id)?, given + 1, quotas),
                None => delete(tx, id, name)?,
            }
        }
        (None, Some(quotas)) if given == 0 => {
            check_limit(&row::get(&tx.rows, &key::namespaces())?.unwrap_or_default())?;
            let id = create(tx, name, Ends::default())?;
            set_quotas(tx.namespace(id)?, 1, quotas);
        }
        (None, _) => return Err(Refusal::UnknownNamespace(command.name.clone()).into()),
    }
    Ok(Reply::Updated {
        revision: given + 1,
    })
}

pub(crate) fn set_quotas(row: &mut Namespace, revision: u64, quotas: Quotas) {
    row.revision = revision;
    row.quotas = Some(quotas).filter(|quotas| *quotas != Quotas::default());
}

pub(crate) fn check_limit(all: &Namespaces) -> Result<(), Refusal> {
    if all.count + all.placed >= NAMESPACES_MAX {
        return Err(Refusal::LimitReached {
            what: "namespaces",
            limit: NAMESPACES_MAX,
        });
    }
    Ok(())
}

/// Removes the tombstone that a deleted namespace left under this name. Returns where the new
/// namespace's positions, lease tokens and KV versions start.
pub(crate) fn take_tombstone<S: Store>(
    tx: &mut Tx<'_, S>,
    all: &mut Namespaces,
    name: Name<'_>,
) -> Result<Ends, StoreError> {
    let tombstone_key = key::namespace_tombstone(name);
    let former: Option<Ends> = row::get(&tx.rows, &tombstone_key)?;
    if former.is_some() {
        tx.rows.delete(&tombstone_key)?;
        all.tombstones = all.tombstones.saturating_sub(1);
    }
    Ok(former.or(all.floor).unwrap_or_default())
}

/// Stores a deleted namespace's last position, lease token and KV version as a tombstone. No
/// tombstone is needed if every new namespace already starts above those numbers.
pub(crate) fn store_tombstone<S: Store>(
    tx: &mut Tx<'_, S>,
    all: &mut Namespaces,
    name: Name<'_>,
    ends: Ends,
) -> Result<(), StoreError> {
    let floor = all.floor.unwrap_or_default();
    if ends.max(floor) != floor {
        // The name can already have a tombstone, but only if shard 0 was recovered after a data
        // loss.
        let former: Option<Ends> = row::get(&tx.rows, &key::namespace_tombstone(name))?;
        tx.put_message(
            &key::namespace_tombstone(name),
            &ends.max(former.unwrap_or_default()),
        )?;
        all.tombstones += u64::from(former.is_none());
        if all.tombstones > NAMESPACES_MAX {
            merge_tombstone_into_floor(tx, all)?;
        }
    }
    Ok(())
}

/// Creates a namespace, and returns its id. Its positions, tokens and key versions start at `floor`
/// or above.
pub(crate) fn create<S: Store>(
    tx: &mut Tx<'_, S>,
    name: Name<'_>,
    floor: Ends,
) -> Result<u32, StoreError> {
    let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
    let begin = take_tombstone(tx, &mut all, name)?.max(floor);
    all.count += 1;
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_namespace = ids.last_namespace.max(NAMESPACE_DEFAULT) + 1;
    tx.put_message(&key::ids(), &ids)?;
    tx.put_message(&key::namespaces(), &all)?;
    tx.rows
        .insert(&key::namespace_name(name), row::of_u32(ids.last_namespace))?;
    let row = tx.namespace(ids.last_namespace)?;
    row.floor_position = begin.position;
    row.floor_token = begin.token;
    row.last_version = begin.version;
    Ok(ids.last_namespace)
}

pub(crate) fn delete<S: Store>(tx: &mut Tx<'_, S>, id: u32, name: Name<'_>) -> Result<(), Stop> {
    let row = *tx.namespace(id)?;
    let keys = row.kv_keys + row.records;
    let may_dispose = tx.version >= JOINS && row.queues == 0 && keys > 0 && !tx.is_full();
    let disposable = if may_dispose {
        read::disposable_keys(&tx.rows, id)?
    } else {
        Vec::new()
    };
    if row.queues > 0 || keys > disposable.len() as u64 {
        return Err(Refusal::NamespaceInUse {
            queues: row.queues,
            keys,
        }
        .into());
    }
    let has = |all: Key| {
        tx.rows
            .uncharged_store()
            .first(&all, &all.end())
            .map(|found| found.is_some())
    };
    if row.exchanges > 0 || has(key::bindings(id))? {
        return Err(Refusal::InUse {
            name: name.as_str().into(),
            what: "exchanges",
        }
        .into());
    }
    if has(key::transits(id))? {
        return Err(Refusal::InUse {
            name: name.as_str().into(),
            what: "messages in transit",
        }
        .into());
    }
    let has_relayed =
        has(key::of_queue(Table::Relayed, QueueId::shared(id)))? || has(key::all_passed(id))?;
    if has(key::avoided(id))? {
        tx.rows.delete(&key::avoided(id))?;
    }
    for key in disposable {
        crate::ops::put::put(
            tx,
            id,
            &Put {
                key,
                delete: true,
                ..Put::default()
            },
        )?;
    }
    let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
    all.count = all.count.saturating_sub(1);
    store_tombstone(tx, &mut all, name, row.high_water_marks())?;
    tx.put_message(&key::namespaces(), &all)?;
    tx.rows.delete(&key::namespace_name(name))?;
    if row.tombstones > 0 || has_relayed {
        tx.rows.insert(&key::garbage_namespace(id), Bytes::new())?;
    }
    // Keep the namespace's usage counters while it has unexpired producer sessions, or deleted
    // queues that await garbage collection. The namespace's row is deleted once those counters
    // reach zero.
    let Namespace {
        producers,
        consumers,
        bytes,
        pinned_bytes,
        inbound,
        ..
    } = row;
    *tx.namespace(id)? = Namespace {
        producers,
        consumers,
        bytes,
        pinned_bytes,
        inbound,
        ..Namespace::default()
    };
    Ok(())
}

/// Removes the tombstone of one deleted namespace, and merges its numbers into the common floor.
/// The floor is the position, lease token and KV version at which a new namespace without a
/// tombstone starts.
fn merge_tombstone_into_floor<S: Store>(
    tx: &mut Tx<'_, S>,
    all: &mut Namespaces,
) -> Result<(), StoreError> {
    let tombstones = key::all(Table::NamespaceTombstone);
    let Some((key, value)) = tx.rows.first(&tombstones, &tombstones.end())? else {
        return Ok(());
    };
    let ends: Ends = row::decode(&key, value.clone())?;
    all.floor = Some(all.floor.unwrap_or_default().max(ends));
    all.tombstones = all.tombstones.saturating_sub(1);
    tx.rows.remove(&Key::read(&key)?, &value)
}
