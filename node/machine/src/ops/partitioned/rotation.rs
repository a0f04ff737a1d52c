//! Chooses the partition for a batch whose messages name no partition, key or id.

use crate::command::AvoidPartitions;
use crate::error::Done;
use crate::limits::STALLED_OUTBOX_MS;
use crate::lookup;
use crate::reply::Reply;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Partitioning, Transit};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

pub(crate) fn avoid_partitions<S: Store>(tx: &mut Tx<'_, S>, command: AvoidPartitions) -> Done {
    let place = key::avoided(lookup::namespace(&tx.rows, &command.namespace)?);
    match command.partitions.is_empty() {
        true => tx.rows.delete(&place)?,
        false => tx.put_message(&place, &command)?,
    }
    Ok(Reply::Done)
}

/// Chooses the next partition in round-robin order that is neither down nor stalled. Skips the
/// local partition if `is_own_full`. If none qualifies, returns the local partition, which can
/// refuse the messages at once. Messages for another partition would be left waiting in an outbox.
pub(crate) fn choose_partition<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
    row: &Partitioning,
    is_own_full: bool,
) -> Result<u32, StoreError> {
    if tx.version < JOINS {
        return Ok(row.turn % row.count);
    }
    let down: AvoidPartitions =
        row::get(&tx.rows, &key::avoided(queue.namespace))?.unwrap_or_default();
    let mut to = Transit {
        queue: row.name.clone(),
        queue_id: queue.queue,
        ..Transit::default()
    };
    for target in (0..row.count).map(|skipped| (row.turn + skipped) % row.count) {
        if down.partitions.binary_search(&target).is_ok() || is_own_full && target == row.own {
            continue;
        }
        to.target = target;
        let outbox: Option<Transit> = row::get(&tx.rows, &key::transit(queue.namespace, &to))?;
        if outbox
            .is_none_or(|outbox| tx.now_ms < outbox.progress_ms.saturating_add(STALLED_OUTBOX_MS))
        {
            return Ok(target);
        }
    }
    Ok(row.own)
}
