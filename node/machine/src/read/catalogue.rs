//! Reads the catalogue, or a data shard's copy of it.

use std::collections::BTreeMap;

use prost::Message;
use quorate_terms::partitions;

use super::error::ReadError;
use crate::catalogue::{Catalogue, Progress};
use crate::command::{Floor, HeirCopy, Layout, Placement, UserCopy};
use crate::names::Name;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Ends, Heir, Namespaces};
use crate::tables::{Key, Table, key};

/// How far this shard's copy of the catalogue is synced.
pub fn catalogue_progress(store: &impl Read) -> Result<Progress, StoreError> {
    Ok(row::get(store, &key::catalogue())?.unwrap_or_default())
}

/// Reads the cluster's nodes and shards from the catalogue; empty until the catalogue is created.
pub fn layout(store: &impl Read) -> Result<Layout, StoreError> {
    Ok(row::get(store, &key::layout())?.unwrap_or_default())
}

/// A namespace's placement; `None` if it is in shard 0.
pub fn placement(store: &impl Read, name: &str) -> Result<Option<Placement>, ReadError> {
    Ok(row::get(
        store,
        &key::placement(Name::stored_namespace("name", name)?),
    )?)
}

/// Maps each partition of a namespace, except partition 0, to its shard.
pub fn partition_shards(store: &impl Read, name: &str) -> Result<BTreeMap<u32, u32>, ReadError> {
    let plain = Name::or_default("name", partitions::split(name).0)?;
    let mut found = BTreeMap::new();
    for all in [key::namespace_name(plain), key::placement(plain)]
        .into_iter()
        .filter_map(|it| it.with_suffix("@"))
    {
        let mut from = all.clone();
        while let Some((place, value)) = store.first(&from, &all.end())? {
            let is_placed = place[0] == Table::Placement as u8;
            let shards = if is_placed {
                row::decode::<Placement>(&place, value)?.shards
            } else {
                Vec::new()
            };
            let partition = partitions::split(&String::from_utf8_lossy(&place[1..])).1;
            found.extend(
                partition.map(|partition| (partition, shards.first().copied().unwrap_or(0))),
            );
            from = Key::read(&place)?.next();
        }
    }
    Ok(found)
}

/// The last position, lease token and KV version of the deleted namespace that had this name in
/// this shard.
pub fn namespace_floor(store: &impl Read, name: &str) -> Result<Floor, ReadError> {
    let former: Option<Ends> = row::get(
        store,
        &key::namespace_tombstone(Name::stored_namespace("name", name)?),
    )?;
    let all: Namespaces = row::get(store, &key::namespaces())?.unwrap_or_default();
    Ok(former.or(all.floor).unwrap_or_default().into())
}

/// Reads the whole catalogue. Its records are a mix of two revisions unless [`Progress::is_whole`]
/// is true.
pub fn catalogue(store: &impl Read) -> Result<Catalogue, StoreError> {
    let user = |key: &[u8], row::User { id, revision, user }| {
        Ok(UserCopy {
            name: String::from_utf8_lossy(&key[1..]).into_owned(),
            id,
            revision,
            user: Some(user),
        })
    };
    let heir = |key: &[u8], Heir { user, grants }| {
        Ok(HeirCopy {
            id: key::last_u64(key)?,
            heir: user,
            grants,
        })
    };
    Ok(Catalogue {
        revision: catalogue_progress(store)?.complete,
        layout: layout(store)?,
        users: read_table(store, Table::User, user)?,
        heirs: read_table(store, Table::Heir, heir)?,
        placements: read_table(store, Table::Placement, |_, placement| Ok(placement))?,
    })
}

fn read_table<R: Message + Default, T>(
    store: &impl Read,
    table: Table,
    convert: impl Fn(&[u8], R) -> Result<T, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let mut from = key::all(table);
    let end = key::all(table).end();
    let mut found = Vec::new();
    while let Some((key, value)) = store.first(&from, &end)? {
        found.push(convert(&key, row::decode(&key, value)?)?);
        from = Key::read(&key)?.next();
    }
    Ok(found)
}
