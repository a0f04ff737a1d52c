//! Caches name lookups for commands whose writes are buffered. A command that can create or delete
//! a name is never buffered, and clears the cache.

use smallvec::SmallVec;

use crate::error::Stop;
use crate::lookup;
use crate::store::Store;
use crate::tables::{QueueId, SubId};
use crate::tx::Tx;

/// The maximum cached names of each kind (namespace, queue or subscription). It is small because
/// the lookup is linear.
const REMEMBERED_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Names {
    namespaces: Known<(), u32>,
    queues: Known<u32, (QueueId, u32)>,
    subs: Known<QueueId, SubId>,
}

/// Cached name lookups, each as (parent, name, id). Most Raft entries look up only one short name,
/// which is stored inline without allocating.
type Known<P, T> = SmallVec<[(P, SmallVec<[u8; 32]>, T); 1]>;

fn cached_lookup<P: PartialEq, T: Copy>(
    known: &mut Known<P, T>,
    parent: P,
    name: &str,
    look_up: impl FnOnce() -> Result<T, Stop>,
) -> Result<T, Stop> {
    let name = name.as_bytes();
    if let Some((.., id)) = known.iter().find(|one| one.0 == parent && *one.1 == *name) {
        return Ok(*id);
    }
    let id = look_up()?;
    known.truncate(REMEMBERED_MAX - 1);
    known.push((parent, SmallVec::from_slice(name), id));
    Ok(id)
}

pub(super) fn namespace<S: Store>(tx: &mut Tx<'_, S>, name: &str) -> Result<u32, Stop> {
    cached_lookup(&mut tx.deferred.names.namespaces, (), name, || {
        lookup::namespace(&tx.rows, name)
    })
}

pub(super) fn queue<S: Store>(
    tx: &mut Tx<'_, S>,
    space: &str,
    name: &str,
) -> Result<QueueId, Stop> {
    Ok(lookup::require_partition(
        whole_queue(tx, space, name)?,
        space,
        name,
    )?)
}

pub(in crate::ops) fn whole_queue<S: Store>(
    tx: &mut Tx<'_, S>,
    space: &str,
    name: &str,
) -> Result<(QueueId, u32), Stop> {
    let parent = namespace(tx, space)?;
    cached_lookup(&mut tx.deferred.names.queues, parent, name, || {
        lookup::whole_queue(&tx.rows, space, name)
    })
}

pub(super) fn sub<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId, name: &str) -> Result<SubId, Stop> {
    cached_lookup(&mut tx.deferred.names.subs, queue, name, || {
        lookup::sub(&tx.rows, queue, name)
    })
}
