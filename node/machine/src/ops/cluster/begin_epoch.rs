//! Starts a new epoch after data loss. Clients may still hold numbers that the lost part of the log
//! issued, such as positions and fencing tokens. The new epoch skips those numbers, so that none is
//! issued twice.

use crate::catalogue::Progress;
use crate::command::BeginEpoch;
use crate::error::Done;
use crate::reply::Reply;
use crate::store::Store;
use crate::tables::key;
use crate::tables::row::{self, Ids};
use crate::tx::Tx;

/// After a data loss, skips the session ids, positions, lease tokens and KV versions that clients
/// may still hold. Session ids skip ahead at once. The other counters do so when they are next
/// used.
pub(crate) fn begin_epoch<S: Store>(tx: &mut Tx<'_, S>, command: BeginEpoch) -> Done {
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.data_loss_epoch += 1;
    ids.numbers_from = ids.numbers_from.max(command.numbers_from);
    let last = ids.numbers_from.saturating_sub(1);
    ids.last_producer = ids.last_producer.max(last);
    ids.last_consumer = ids.last_consumer.max(last);
    tx.put_message(&key::ids(), &ids)?;
    tx.invalidate_numbers_from();
    let progress = crate::read::catalogue_progress(&tx.rows)?;
    if progress.begun > 0 && progress.shard == 0 {
        tx.put_message(
            &key::catalogue(),
            &Progress {
                is_recovering: true,
                ..progress
            },
        )?;
    }
    Ok(Reply::Done)
}
