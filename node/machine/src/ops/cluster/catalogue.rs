//! Changes the catalogue (cluster metadata) in shard 0. The commands here replace the list of nodes
//! and shards, and place namespaces in data shards.
//!
//! A namespace in a data shard has no namespace row in shard 0, so no command can store that
//! namespace's data in shard 0.

use super::put_namespace::{check_limit, store_tombstone, take_tombstone};
use crate::catalogue::Progress;
use crate::command::{
    ClosePlacement, Layout, PlaceNamespace, Placement, PutLayout, PutNamespace, ShardEntry,
    SplitState,
};
use crate::error::{Done, Stop};
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Ends, Ids, Namespaces};
use crate::tx::Tx;
use crate::{lookup, read, split};

/// Refuses a change unless this shard owns the catalogue and is not recovering it.
pub(crate) fn check_writable<S: Store>(tx: &Tx<'_, S>) -> Result<Progress, Stop> {
    let progress = read::catalogue_progress(&tx.rows)?;
    if progress.shard != 0 || progress.is_recovering {
        return Err(Refusal::AccessChanged.into());
    }
    Ok(progress)
}

/// Raises the catalogue's revision after a change, if the cluster has a catalogue.
pub(crate) fn bump_revision_if_present<S: Store>(
    tx: &mut Tx<'_, S>,
    progress: Progress,
) -> Result<(), StoreError> {
    if progress.begun == 0 {
        Ok(())
    } else {
        bump_revision(tx, progress)
    }
}

fn bump_revision<S: Store>(tx: &mut Tx<'_, S>, progress: Progress) -> Result<(), StoreError> {
    let revision = progress.begun.saturating_add(1);
    tx.put_message(
        &key::catalogue(),
        &Progress {
            begun: revision,
            complete: revision,
            ..progress
        },
    )
}

pub(crate) fn put_layout<S: Store>(
    tx: &mut Tx<'_, S>,
    PutLayout { mut layout }: PutLayout,
) -> Done {
    let mut progress = read::catalogue_progress(&tx.rows)?;
    let before = read::layout(&tx.rows)?;
    if progress.shard != 0 {
        return Err(Refusal::AccessChanged.into());
    }
    if layout.revision != before.revision {
        return Err(Refusal::RevisionChanged {
            given: layout.revision,
            current: before.revision,
        }
        .into());
    }
    let is_kept = |old: &ShardEntry| layout.shard(old.id).is_some_and(ShardEntry::has_served);
    if before
        .shards
        .iter()
        .any(|old| old.has_served() && !is_kept(old))
    {
        let problem = "a shard that was active cannot be deleted".into();
        return Err(Refusal::Invalid {
            field: "shards",
            problem,
        }
        .into());
    }
    record_split(tx, &before, &layout)?;
    if std::mem::take(&mut progress.is_recovering) {
        // Skip ahead in catalogue revisions and user ids. A shard that was unreachable during the
        // recovery may have a copy of the catalogue with a higher revision or higher user ids.
        let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
        progress.begun = progress.begun.max(ids.numbers_from);
        ids.last_user = ids.last_user.max(ids.numbers_from);
        tx.put_message(&key::ids(), &ids)?;
    }
    layout.revision = layout.revision.saturating_add(1);
    tx.put_message(&key::layout(), &layout)?;
    bump_revision(tx, progress)?;
    Ok(Reply::Updated {
        revision: layout.revision,
    })
}

/// Handles a shard split in the layout `after`. If the split has just begun, checks that the
/// namespaces to move are unchanged in the source shard. If it has just finished, stores their new
/// placements.
fn record_split<S: Store>(tx: &mut Tx<'_, S>, before: &Layout, after: &Layout) -> Result<(), Stop> {
    let Some(split) = &after.split else {
        return Ok(());
    };
    let was_open = before.is_split_target(split.target);
    for placement in &split.placements {
        let name = Name::stored_namespace("name", &placement.name)?;
        if was_open && split.state() == SplitState::Done {
            super::sync_catalogue::store_placement(tx, name, placement)?;
        } else if !was_open && split.is_open() {
            let current = match (find(tx, name)?, lookup::find_namespace(&tx.rows, name)?) {
                (Some(it), _) if it.shards == [split.source] && !it.is_closing => it.revision,
                (None, Some(id)) if split.source == 0 => tx.namespace(id)?.revision.max(1),
                _ => return Err(Refusal::UnknownNamespace(placement.name.clone()).into()),
            };
            let given = placement.revision - 1;
            if given != current {
                return Err(Refusal::RevisionChanged { given, current }.into());
            }
        }
    }
    if was_open && split.state() == SplitState::Done && split.source == 0 {
        split::schedule_sweep(tx)?;
    }
    Ok(())
}

/// Refuses to change a namespace while a split is moving it to another shard.
pub(crate) fn check_not_moving<S: Store>(tx: &Tx<'_, S>, name: &str) -> Result<(), Stop> {
    let layout = read::layout(tx.rows.uncharged_store())?;
    match layout.open_split() {
        Some(split) if split.names().any(|moving| moving == name) => Err(Refusal::Moved.into()),
        _ => Ok(()),
    }
}

pub(crate) fn place_namespace<S: Store>(tx: &mut Tx<'_, S>, command: &PlaceNamespace) -> Done {
    let name = Name::stored_namespace("name", &command.name)?;
    let progress = check_writable(tx)?;
    check_not_moving(tx, name.as_str())?;
    if lookup::find_namespace(&tx.rows, name)?.is_some() || find(tx, name)?.is_some() {
        return Err(Refusal::NamespaceExists(command.name.clone()).into());
    }
    if !read::layout(&tx.rows)?
        .shard(command.shard)
        .is_some_and(|shard| shard.is_active)
    {
        return Err(Refusal::Invalid {
            field: "shard",
            problem: "must be an active shard".into(),
        }
        .into());
    }
    let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
    check_limit(&all)?;
    let floor = take_tombstone(tx, &mut all, name)?.into();
    all.placed += 1;
    tx.put_message(&key::namespaces(), &all)?;
    let quotas = command.quotas;
    let shards = vec![command.shard];
    let placement = Placement {
        name: command.name.clone(),
        revision: 1,
        quotas,
        shards,
        is_closing: false,
        floor,
        was_split: false,
    };
    store_placement(tx, name, &placement, progress)
}

pub(crate) fn find<S: Store>(
    tx: &Tx<'_, S>,
    name: Name<'_>,
) -> Result<Option<Placement>, StoreError> {
    row::get(&tx.rows, &key::placement(name))
}

/// Applies [`PutNamespace`] to a namespace in a data shard. A deletion only marks the namespace as
/// closing, because only the data shard knows whether the namespace is empty.
pub(crate) fn put_placed_namespace<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &PutNamespace,
    old: Placement,
) -> Done {
    let name = Name::stored_namespace("name", &command.name)?;
    let progress = check_writable(tx)?;
    let given = command.revision;
    if given == 0 {
        return Err(Refusal::NamespaceExists(old.name).into());
    }
    if given != old.revision || old.is_closing {
        return Err(Refusal::RevisionChanged {
            given,
            current: old.revision,
        }
        .into());
    }
    let quotas = command.quotas.unwrap_or(old.quotas);
    let is_closing = command.quotas.is_none();
    store_placement(
        tx,
        name,
        &Placement {
            revision: given.saturating_add(1),
            quotas,
            is_closing,
            ..old
        },
        progress,
    )
}

pub(crate) fn close_placement<S: Store>(tx: &mut Tx<'_, S>, command: &ClosePlacement) -> Done {
    let name = Name::stored_namespace("name", &command.name)?;
    let progress = check_writable(tx)?;
    let given = command.revision;
    let old = find(tx, name)?.ok_or_else(|| Refusal::UnknownNamespace(command.name.clone()))?;
    if given != old.revision || !old.is_closing {
        return Err(Refusal::RevisionChanged {
            given,
            current: old.revision,
        }
        .into());
    }
    let revision = given.saturating_add(1);
    let Some(ended_at) = command.ended_at else {
        return store_placement(
            tx,
            name,
            &Placement {
                revision,
                is_closing: false,
                ..old
            },
            progress,
        );
    };
    let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
    all.placed = all.placed.saturating_sub(1);
    store_tombstone(
        tx,
        &mut all,
        name,
        Ends::from(ended_at).max(old.floor.into()),
    )?;
    tx.put_message(&key::namespaces(), &all)?;
    tx.rows.delete(&key::placement(name))?;
    bump_revision_if_present(tx, progress)?;
    Ok(Reply::Updated { revision })
}

fn store_placement<S: Store>(
    tx: &mut Tx<'_, S>,
    name: Name<'_>,
    placement: &Placement,
    progress: Progress,
) -> Done {
    tx.put_message(&key::placement(name), placement)?;
    bump_revision_if_present(tx, progress)?;
    Ok(Reply::Updated {
        revision: placement.revision,
    })
}
