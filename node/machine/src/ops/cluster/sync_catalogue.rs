//! Applies one step of a catalogue update to this shard's copy, and creates or deletes the
//! namespaces that are placed in this shard.

use quorate_simpoint::{Bug, planted};

use super::put_namespace::{create, delete, set_quotas};
use crate::catalogue::Progress;
use crate::command::{Floor, HeirCopy, Placement, SyncCatalogue, UserCopy};
use crate::error::{Done, Stop};
use crate::names::{Name, UserName};
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Access, Caller, Ends, Heir, Ids, Namespaces};
use crate::tx::Tx;
use crate::{lookup, read, split};

pub(crate) fn sync_catalogue<S: Store>(tx: &mut Tx<'_, S>, command: SyncCatalogue) -> Done {
    let SyncCatalogue {
        shard,
        revision,
        step,
        users,
        heirs,
        placements,
        layout,
        numbers_from,
    } = command;
    let before = read::catalogue_progress(&tx.rows)?;
    let is_copy = if shard == 0 {
        before.is_recovering
    } else {
        before.begun == 0 || before.shard == shard
    };
    if !is_copy {
        return Err(Refusal::AccessChanged.into());
    }
    if revision < before.begun && !planted(Bug::OlderCatalogueApplied) {
        return Err(Refusal::RevisionChanged {
            given: revision,
            current: before.begun,
        }
        .into());
    }
    if step != before.steps {
        return Err(Refusal::RevisionChanged {
            given: step,
            current: before.steps,
        }
        .into());
    }
    for HeirCopy { id, heir, grants } in heirs {
        tx.put_message(&key::heir(id), &Heir { user: heir, grants })?;
    }
    users.into_iter().try_for_each(|user| put_user(tx, user))?;
    let floor = skip_lost_numbers(tx, numbers_from)?;
    placements
        .iter()
        .try_for_each(|placement| put_placement(tx, shard, placement, floor))?;
    let mut progress = Progress {
        begun: revision,
        steps: step.saturating_add(1),
        shard,
        ..before
    };
    if let Some(layout) = layout {
        tx.put_message(&key::layout(), &layout)?;
        split::update_import_role(tx, shard, &layout)?;
        progress.complete = revision;
    }
    tx.put_message(&key::catalogue(), &progress)?;
    Ok(Reply::Done)
}

/// After a data loss, raises the session id counters to at least `from`. Returns the position,
/// lease token and KV version at which new namespaces start. Does nothing if a later recovery of
/// this shard has already skipped to `from` or beyond.
fn skip_lost_numbers<S: Store>(tx: &mut Tx<'_, S>, from: u64) -> Result<Ends, StoreError> {
    if from == 0 || from <= tx.numbers_from()? {
        return Ok(Ends::default());
    }
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_producer = ids.last_producer.max(from);
    ids.last_consumer = ids.last_consumer.max(from);
    tx.put_message(&key::ids(), &ids)?;
    Ok(Floor {
        position: from,
        token: from,
        version: from,
    }
    .into())
}

fn put_user<S: Store>(
    tx: &mut Tx<'_, S>,
    UserCopy {
        name,
        id,
        revision,
        user,
    }: UserCopy,
) -> Result<(), Stop> {
    let mut access: Access = row::get(&tx.rows, &key::access())?.unwrap_or_default();
    remove_user(tx, &mut access, &name)?;
    if let Some(user) = user {
        // After a data loss in shard 0, this shard may still have the user id under another name.
        if let Some(Caller { name: other, .. }) = row::get(&tx.rows, &key::caller(id))? {
            remove_user(tx, &mut access, &other)?;
        }
        access.users += 1;
        access.admins += u64::from(user.is_admin());
        tx.put_message(
            &key::user(UserName::of(&name)?),
            &row::User { id, revision, user },
        )?;
        tx.put_message(&key::caller(id), &Caller { revision, name })?;
        tx.put_message(
            &key::caller(0),
            &Caller {
                revision: 1,
                name: String::new(),
            },
        )?;
        let ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
        tx.put_message(
            &key::ids(),
            &Ids {
                last_user: ids.last_user.max(id),
                ..ids
            },
        )?;
    }
    tx.forget_callers();
    Ok(tx.put_message(&key::access(), &access)?)
}

fn remove_user<S: Store>(tx: &mut Tx<'_, S>, access: &mut Access, name: &str) -> Result<(), Stop> {
    let name_key = key::user(UserName::of(name)?);
    let Some(old) = row::get::<row::User>(&tx.rows, &name_key)? else {
        return Ok(());
    };
    access.users -= 1;
    access.admins -= u64::from(old.user.is_admin());
    tx.rows.delete(&name_key)?;
    Ok(tx.rows.delete(&key::caller(old.id))?)
}

fn put_placement<S: Store>(
    tx: &mut Tx<'_, S>,
    shard: u32,
    placement: &Placement,
    floor: Ends,
) -> Result<(), Stop> {
    let name = Name::stored_namespace("name", &placement.name)?;
    let mut local = lookup::find_namespace(&tx.rows, name)?;
    let is_importing = tx.role.is_importing();
    if placement.was_split && !placement.shards.contains(&shard) && !is_importing {
        // A shard split has moved this namespace away. If it exists here, a recovery or restore has
        // brought back outdated data.
        if local.take().is_some() {
            split::stop_serving(tx, [name.as_str()])?;
        }
        if split::has_left(&tx.rows, name.as_str())? {
            split::schedule_sweep(tx)?;
        }
    }
    // Shard 0 may be recovering its catalogue from another shard's copy. Ignore the placement if
    // shard 0 already stores the namespace itself.
    if shard == 0 && local.is_some() {
        return Ok(());
    }
    store_placement(tx, name, placement)?;
    let is_wanted = placement.shards.contains(&shard) && !placement.is_closing;
    match local {
        Some(id) if is_wanted => {
            set_quotas(tx.namespace(id)?, placement.revision, placement.quotas)
        }
        // Create the namespace, unless a shard split is importing it. The catalogue update that
        // ends an import may also place a new namespace here.
        None if is_wanted && !(is_importing && placement.was_split) => {
            let id = create(tx, name, floor.max(placement.floor.into()))?;
            set_quotas(tx.namespace(id)?, placement.revision, placement.quotas);
        }
        _ if is_importing => {}
        // A namespace that is not empty stays, whatever the catalogue says.
        Some(id) => match delete(tx, id, name) {
            Ok(()) | Err(Stop::Refused(_)) => {}
            Err(failed) => return Err(failed),
        },
        None => {}
    }
    Ok(())
}

pub(super) fn store_placement<S: Store>(
    tx: &mut Tx<'_, S>,
    name: Name<'_>,
    placement: &Placement,
) -> Result<(), StoreError> {
    let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
    all.placed -= u64::from(super::catalogue::find(tx, name)?.is_some());
    all.placed += u64::from(!placement.shards.is_empty());
    tx.put_message(&key::namespaces(), &all)?;
    match placement.shards.is_empty() {
        true => tx.rows.delete(&key::placement(name)),
        false => tx.put_message(&key::placement(name), placement),
    }
}
