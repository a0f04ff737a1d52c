//! Raises the cluster's active format version. The leader must verify that every member supports
//! the new version before proposing this; a build that does not support it stops at the entry.

use crate::command::RaiseVersion;
use crate::error::Done;
use crate::reply::Reply;
use crate::store::Store;
use crate::tables::key;
use crate::tables::row;
use crate::tx::Tx;
use crate::versions;

pub(crate) fn raise_version<S: Store>(tx: &mut Tx<'_, S>, command: RaiseVersion) -> Done {
    let active = versions::active(&tx.rows)?;
    if command.to > active {
        tx.rows.put(&key::version(), row::of_u32(command.to))?;
    }
    if active < versions::JOINS && command.to >= versions::JOINS {
        crate::log::size::schedule_upgrade(tx)?;
    }
    Ok(Reply::VersionActive(active.max(command.to)))
}
