//! Finds the queues that a publish would miss because their bindings are stopped: the bindings'
//! owners lack permission. Since version 7.

use super::walk::{Targets, Walk};
use crate::error::Stop;
use crate::message::Message;
use crate::store::Store;
use crate::tx::Tx;
use crate::versions::JOINS;

/// A second routing pass. It finds the queues that a message missed because the owner of a binding
/// lacks permission.
pub(crate) struct Missed<'m>(Walk<'m>);

impl<'m> Missed<'m> {
    /// Prepares a second routing pass, which ignores the permissions of bindings' owners. Returns
    /// `None` if the finished first pass, `walk`, skipped no binding for lack of permission, or
    /// before version 7.
    pub(crate) fn after_walk<S: Store>(
        tx: &Tx<'_, S>,
        namespace: u32,
        walk: &Walk<'_>,
    ) -> Option<Self> {
        let applies = tx.version >= JOINS && walk.has_skipped_unpermitted_binding();
        applies.then(|| Self(Walk::new(tx, namespace).ignoring_owners()))
    }

    /// The first queue that the message misses only because the owner of a binding lacks
    /// permission. `reached` lists the queues that the message does reach.
    pub(crate) fn first_missed_queue<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        message: &'m Message,
        reached: &Targets,
    ) -> Result<Option<String>, Stop> {
        let all = self.0.find_targets(tx, message)?;
        Ok(all
            .iter()
            .find(|one| reached.binary_search(one).is_err())
            .map(|(queue, _)| queue.clone()))
    }
}
