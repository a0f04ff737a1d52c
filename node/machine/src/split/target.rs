//! Imports rows into the target shard of a split, and activates that shard.

use quorate_simpoint::{Bug, planted};

use super::{Importing, Role, is_body, remove_row};
use crate::command::{Import, ImportedRow, Layout};
use crate::effect::Effect;
use crate::error::Done;
use crate::reply::{Refusal, Reply};
use crate::store::{Read as _, Store, StoreError};
use crate::tables::row::{self, Ids, Namespaces};
use crate::tables::{Key, Table, key};
use crate::tx::Tx;

/// Starts importing if the new layout makes this shard the target of a split, and activates the
/// shard once the layout shows the split as complete.
pub(crate) fn update_import_role<S: Store>(
    tx: &mut Tx<'_, S>,
    shard: u32,
    layout: &Layout,
) -> Result<(), StoreError> {
    let entry = layout.shard(shard).filter(|entry| entry.is_active);
    match tx.role {
        Role::Ordinary if layout.is_split_target(shard) => store_progress(tx, Importing::default()),
        // Serve only after applying as many `Import` commands as the cluster layout requires. A
        // replica that was recovered without the last ones must never serve.
        Role::Importing(done) if entry.is_some_and(|it| (1..=done.count).contains(&it.imports)) => {
            tx.role = Role::Ordinary;
            tx.effects.extend([Effect::Moved, Effect::InTransit]);
            tx.rows.delete(&key::importing())
        }
        _ => Ok(()),
    }
}

pub(crate) fn import<S: Store>(tx: &mut Tx<'_, S>, command: Import) -> Done {
    let Role::Importing(Importing { sender, count }) = tx.role else {
        return Err(Refusal::Postponed.into());
    };
    if command.number > count || count > 0 && command.sender != sender {
        return Err(Refusal::RevisionChanged {
            given: command.number,
            current: count,
        }
        .into());
    }
    if command.number < count {
        return Ok(Reply::Done);
    }
    command
        .rows
        .into_iter()
        .try_for_each(|it| store_row(tx, it))?;
    inherit_counters(tx, row::decode(&key::ids(), command.counters)?)?;
    // Use the source shard's time. This shard's own clock could be ahead, and would then end leases
    // early.
    if !planted(Bug::ImporterUsesOwnClock) {
        tx.now_ms = command.time_ms;
        tx.rows.put(&key::now(), row::of_u64(command.time_ms))?;
    }
    let progress = Importing {
        sender: command.sender,
        count: count + 1,
    };
    store_progress(tx, progress)?;
    Ok(Reply::Done)
}

fn store_row<S: Store>(tx: &mut Tx<'_, S>, row: ImportedRow) -> Result<(), StoreError> {
    let key = Key::read(&row.key)?;
    // Message bodies are not part of the state's checksum (digest), so the old value need not be
    // read.
    let old = match is_body(&key) {
        true => None,
        false => tx.rows.get(&key)?,
    };
    if key[0] == Table::NamespaceName as u8 {
        let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
        all.count += u64::from(row.value.is_some());
        all.count = all.count.saturating_sub(old.is_some().into());
        tx.put_message(&key::namespaces(), &all)?;
    }
    match row.value {
        Some(value) => tx.rows.replace(&key, old.as_deref(), value),
        None if old.is_some() || is_body(&key) => remove_row(tx, &key, &old.unwrap_or_default()),
        None => Ok(()),
    }
}

/// Takes over the source shard's id counters. Imported rows and clients still use ids that the
/// source issued, so those ids must not be issued again.
fn inherit_counters<S: Store>(tx: &mut Tx<'_, S>, source: Ids) -> Result<(), StoreError> {
    let own: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    let ids = Ids {
        last_node: own.last_node,
        last_user: own.last_user,
        last_act: own.last_act,
        // Keep the higher value of these counters, since a recovery of either shard may have raised
        // them.
        last_producer: own.last_producer.max(source.last_producer),
        last_consumer: own.last_consumer.max(source.last_consumer),
        data_loss_epoch: own.data_loss_epoch.max(source.data_loss_epoch),
        numbers_from: own.numbers_from.max(source.numbers_from),
        last_relayed: match planted(Bug::ParcelNumbersRestart) {
            true => 0,
            false => source.last_relayed,
        },
        ..source
    };
    tx.invalidate_numbers_from();
    tx.put_message(&key::ids(), &ids)
}

fn store_progress<S: Store>(tx: &mut Tx<'_, S>, progress: Importing) -> Result<(), StoreError> {
    tx.role = Role::Importing(progress);
    tx.put_message(&key::importing(), &progress)
}
