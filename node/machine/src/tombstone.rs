//! Tombstones of deleted queues. They record where positions and lease tokens resume if the name is
//! reused (guarantees P2, P4).
//!
//! Clients identify a message by its queue's name and its position, and a lease by that name and
//! its token. They use these references in transactions, in readers' cursors, and as fencing tokens
//! in external databases. Positions and tokens are therefore never reused under a name, so an old
//! reference cannot hit a message of a recreated queue. Beyond [`TOMBSTONES_MAX`], the oldest
//! tombstone is merged into the namespace's *floor*: the position and token at which a queue starts
//! if its name has no tombstone. That may skip numbers, but never repeats one.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use crate::limits::TOMBSTONES_MAX;
use crate::names::Name;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Namespace, Tombstone};
use crate::tables::{Key, key};
use crate::tx::Tx;

/// Stores a deleted queue's tombstone, so that a new queue of that name does not reuse its
/// positions and lease tokens. The caller must write `counters` back.
pub(crate) fn insert<S: Store>(
    tx: &mut Tx<'_, S>,
    counters: &mut Namespace,
    namespace: u32,
    name: Name<'_>,
    next_position: u64,
    next_token: u64,
) -> Result<(), StoreError> {
    let floor = default_start(counters);
    if next_position <= floor.next_position && next_token <= floor.next_token {
        return Ok(()); // the name would resume at the floor anyway
    }
    counters.top_position = counters.top_position.max(next_position);
    counters.top_token = counters.top_token.max(next_token);
    counters.last_former += 1;
    counters.tombstones += 1;
    let number = counters.last_former;
    tx.put_message(
        &key::tombstone(namespace, name),
        &Tombstone {
            next_position,
            next_token,
            number,
        },
    )?;
    tx.rows.insert(
        &key::tombstone_order(namespace, number),
        Bytes::copy_from_slice(name.as_str().as_bytes()),
    )?;
    if counters.tombstones > TOMBSTONES_MAX {
        merge_oldest(tx, counters, namespace)?;
    }
    Ok(())
}

/// Removes the tombstone of a deleted queue, and returns the first position and lease token for a
/// new queue of that name. The caller must write `counters` back.
pub(crate) fn take<S: Store>(
    tx: &mut Tx<'_, S>,
    counters: &mut Namespace,
    namespace: u32,
    name: Name<'_>,
) -> Result<Tombstone, StoreError> {
    let key = key::tombstone(namespace, name);
    let mut begin = match row::get::<Tombstone>(&tx.rows, &key)? {
        Some(former) => {
            tx.rows.delete(&key)?;
            tx.rows
                .delete(&key::tombstone_order(namespace, former.number))?;
            counters.tombstones = counters.tombstones.saturating_sub(1);
            former
        }
        None => default_start(counters),
    };
    if begin.next_token > 1 && planted(Bug::TokensBeginAgain) {
        begin.next_token = 1;
    }
    if begin.next_position > 1 && planted(Bug::PositionsBeginAgain) {
        begin.next_position = 1;
    }
    Ok(begin)
}

/// The first position and lease token of a new queue, if no deleted queue has left a tombstone
/// under its name.
fn default_start(counters: &Namespace) -> Tombstone {
    let next_position = counters.floor_position.max(1);
    let next_token = counters.floor_token.max(1);
    Tombstone {
        next_position,
        next_token,
        number: 0,
    }
}

/// Merges the oldest queue tombstone into the namespace's floor: the position and token at which
/// names without a tombstone start.
fn merge_oldest<S: Store>(
    tx: &mut Tx<'_, S>,
    counters: &mut Namespace,
    namespace: u32,
) -> Result<(), StoreError> {
    let all = key::tombstone_orders(namespace);
    let Some((order, name)) = tx.rows.first(&all, &all.end())? else {
        return Ok(());
    };
    let unreadable = |_| StoreError("cannot decode the name of a deleted queue".into());
    let key = key::tombstone(
        namespace,
        Name::stored(std::str::from_utf8(&name).map_err(unreadable)?)?,
    );
    let former: Tombstone = row::get(&tx.rows, &key)?.unwrap_or_default();
    counters.floor_position = counters.floor_position.max(former.next_position);
    counters.floor_token = counters.floor_token.max(former.next_token);
    counters.tombstones = counters.tombstones.saturating_sub(1);
    tx.rows.delete(&key)?;
    tx.rows.remove(&Key::read(&order)?, &name)
}
