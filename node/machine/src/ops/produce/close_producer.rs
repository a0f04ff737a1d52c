//! Ends a producer session. Its stored receipts are garbage-collected later.

use super::producer_session::{remove_producer, require_session};
use crate::command::CloseProducer;
use crate::error::Done;
use crate::reply::Reply;
use crate::store::Store;
use crate::tx::Tx;

pub(crate) fn close_producer<S: Store>(tx: &mut Tx<'_, S>, command: CloseProducer) -> Done {
    require_session(tx, command.producer, command.epoch)?;
    remove_producer(tx, command.producer)?;
    Ok(Reply::Done)
}
