//! Going on after data was lost. Somebody may still know what only the lost part had: a reader its place, a
//! database the token of the last write. So no number that was given out there is given out again.

use crate::command::BeginEpoch;
use crate::error::Done;
use crate::reply::Reply;
use crate::store::Store;
use crate::tables::key;
use crate::tables::row::{self, Ids};
use crate::tx::Tx;

/// Sessions go on above the numbers at once; queues, leases and keys when there is a next one of them.
pub(crate) fn begin_epoch<S: Store>(tx: &mut Tx<'_, S>, command: BeginEpoch) -> Done {
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.data_loss_epoch += 1;
    ids.numbers_from = ids.numbers_from.max(command.numbers_from);
    let last = ids.numbers_from.saturating_sub(1);
    ids.last_producer = ids.last_producer.max(last);
    ids.last_consumer = ids.last_consumer.max(last);
    tx.put_message(&key::ids(), &ids)?;
    tx.forget_numbers();
    Ok(Reply::Done)
}
