//! Advances a queue past the positions that may have been issued before a data loss.

use super::scan::end_tail;
use crate::store::{Store, StoreError};
use crate::tables::row::Skipped;
use crate::tables::{QueueId, SubId};
use crate::tx::Tx;

/// Before a message is stored: nothing is in between for any subscription. One that has not looked that far
/// finds out when it does.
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
            end_tail(tx, id, from)?;
            tx.sub(id)?.cursor = to;
        }
    }
    let row = tx.queue(queue)?;
    row.next_position = to;
    row.skipped.push(Skipped { from, to });
    Ok(())
}
