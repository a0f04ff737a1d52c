//! Routes a dead letter through exchanges. Also finds the queues that it misses because a binding
//! is *stopped*, which means that the binding's owners lack permission.

use std::collections::BTreeSet;

use super::walk::{Targets, Walk};
use crate::error::Stop;
use crate::message::Message;
use crate::store::Store;
use crate::tx::Tx;
use crate::versions::OUTBOXES;

pub(crate) struct DeadRoutes {
    /// The queues that are reachable through bindings whose owners have permission.
    pub working: Targets,
    /// The queues that are reachable only through bindings whose owners lack permission, sorted by
    /// name.
    pub stopped: Vec<String>,
    /// The headers that are matched by the bindings on the dead letter's path.
    pub headers: BTreeSet<String>,
    pub delay_ms: u64,
}

impl DeadRoutes {
    pub(crate) fn of<S: Store>(
        tx: &Tx<'_, S>,
        namespace: u32,
        copy: &Message,
    ) -> Result<Self, Stop> {
        let mut walk = Walk::of_dead_letter(tx, namespace);
        let working = walk.find_targets(tx, copy)?;
        let mut stopped = Vec::new();
        if tx.version >= OUTBOXES && walk.has_skipped_unpermitted_binding() {
            walk = Walk::of_dead_letter(tx, namespace).ignoring_owners();
            let all = walk.find_targets(tx, copy)?;
            let others = all.iter().filter(|one| working.binary_search(one).is_err());
            stopped.extend(others.map(|(queue, _)| queue.clone()));
        }
        Ok(Self {
            working,
            stopped,
            delay_ms: walk.delay_ms(copy).unwrap_or(0),
            headers: walk.into_headers(),
        })
    }
}
