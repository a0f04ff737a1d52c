//! Decides the number of partitions over which a namespace's partition-local KV keys are spread.
//! Only queues with that partition count may use the keys.
//!
//! Since version 7, the count is provisional if it comes from a topic that only Kafka clients
//! consume. The next ordinary queue to be partitioned then overrides it.
//!
//! The `update_*` functions return how many partitions need the queue's new definition.

use crate::command::PartitionQueue;
use crate::store::{Read, Store, StoreError};
use crate::tables::{Key, QueueId, key, row};
use crate::tx::Tx;
use crate::versions::JOINS;

const SEARCHED_QUEUES_MAX: usize = 4096;

/// Updates, if needed, the number of partitions over which the namespace spreads its
/// partition-local KV keys. Call before a queue's partition count changes from `before` to the
/// count in the command.
pub(crate) fn update_for_partition_count<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    before: u32,
    command: &PartitionQueue,
) -> Result<u32, StoreError> {
    let PartitionQueue {
        partitions,
        remaps_keys,
        is_idempotent,
        ..
    } = *command;
    let is_topic = tx.version >= JOINS && tx.queue(id)?.log.is_some();
    let claims = !is_topic || !tx.queue(id)?.subs.is_empty();
    let is_sole_user = is_topic && claims && !other_queue_may_have_subs(tx, id, before)?;
    let row = tx.namespace(id.namespace)?;
    let keys_before = if row.partitioned_queues == 0 {
        0
    } else {
        row.key_partitions
    };
    // A command may repeat the queue's current partition count, with `remaps_keys` set. The
    // namespace then spreads its partition-local KV keys over that many partitions.
    let takes_over = remaps_keys && before == partitions && !is_idempotent;
    // When a Kafka topic grows, the partition-local KV keys follow its new partition count only if
    // no other queue uses the keys. Other queues would lose access to them, and a Kafka client has
    // no way to confirm that loss.
    let follow = remaps_keys
        && before == keys_before
        && (!is_topic || is_sole_user || row.partitioned_queues == 1);
    if keys_before == 0 {
        row.has_unclaimed_keys = !claims;
    } else if takes_over || row.has_unclaimed_keys && !is_topic {
        row.has_unclaimed_keys = false;
    } else if !follow {
        return Ok(partitions);
    }
    row.key_partitions = partitions;
    Ok(partitions.max(keys_before))
}

/// Whether another queue of the namespace has `count` partitions and a subscription. Also true if
/// there are too many queues to search.
fn other_queue_may_have_subs<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    count: u32,
) -> Result<bool, StoreError> {
    let mut from = key::queue_names(id.namespace);
    let end = from.end();
    for _ in 0..SEARCHED_QUEUES_MAX {
        let Some((place, value)) = tx.rows.first(&from, &end)? else {
            return Ok(false);
        };
        let (queue, partitions) = row::decode_queue_name_row(&value)?;
        if queue != id.queue
            && partitions == count
            && !tx.queue(QueueId { queue, ..id })?.subs.is_empty()
        {
            return Ok(true);
        }
        from = Key::read(&place)?.next();
    }
    Ok(true)
}

/// Spreads the namespace's partition-local KV keys over `partitions` partitions, if only Kafka
/// topics have determined their partition count so far. Call after the queue gains a subscription
/// for non-Kafka consumers.
pub(crate) fn update_for_new_subscription<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    partitions: u32,
) -> Result<u32, StoreError> {
    let row = tx.namespace(id.namespace)?;
    if !std::mem::take(&mut row.has_unclaimed_keys) {
        return Ok(partitions);
    }
    Ok(partitions.max(std::mem::replace(&mut row.key_partitions, partitions)))
}
