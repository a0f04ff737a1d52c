//! Advances a queue past the positions that may have been issued before a data loss.

use super::scan::move_tail_to_run;
use crate::store::{Store, StoreError};
use crate::tables::row::Skipped;
use crate::tables::{QueueId, SubId};
use crate::tx::Tx;

/// Skips the positions that may have been issued before a data loss, in the queue and its
/// subscriptions. Call before storing a message. A subscription that is still scanning older
/// messages skips those positions when its scan reaches them.
pub(crate) fn skip_lost<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), StoreError> {
    let from = tx.queue(queue)?.next_position;
    let to = tx.next_position(queue)?;
    if from == to {
        return Ok(());
    }
    for at in 0..tx.queue(queue)?.subs.len() {
        let id = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        if tx.sub(id)?.unseen_from == 0 {
            move_tail_to_run(tx, id, from)?;
            tx.sub(id)?.cursor = to;
        }
    }
    let row = tx.queue(queue)?;
    row.next_position = to;
    row.skipped.push(Skipped { from, to });
    Ok(())
}
