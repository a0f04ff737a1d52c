//! Raises the cluster's active format version. The leader must verify that every member supports
//! the new version before it proposes the command. A member that lacks support stops applying the
//! log at that entry.

use crate::command::{Layout, RaiseVersion};
use crate::error::Done;
use crate::reply::Reply;
use crate::store::{Read as _, Store};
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
        crate::log::size::schedule_measuring_logs(tx)?;
    }
    if command.voters > 0 && tx.rows.get(&key::layout())?.is_none() {
        let layout = Layout {
            voters: command.voters,
            ..Layout::default()
        };
        tx.put_message(&key::layout(), &layout)?;
    }
    Ok(Reply::VersionActive(active.max(command.to)))
}
