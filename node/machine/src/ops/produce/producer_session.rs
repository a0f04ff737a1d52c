//! Checks and removes producer sessions, for the operations that use them.

use quorate_simpoint::{Bug, planted};

use crate::error::Stop;
use crate::names::ProducerName;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::Producer;
use crate::tx::Tx;

/// Looks up a producer session and checks its epoch, like [`require_session`]. Also refuses a
/// session of another namespace.
pub(crate) fn require_session_in<'t, S: Store>(
    tx: &'t mut Tx<'_, S>,
    namespace: u32,
    producer: u64,
    epoch: u64,
) -> Result<&'t mut Producer, Stop> {
    if tx
        .find_producer(producer)?
        .as_ref()
        .is_some_and(|row| row.namespace != namespace)
    {
        return Err(Refusal::UnknownProducer.into());
    }
    require_session(tx, producer, epoch)
}

/// Looks up a producer session, and refuses a command from another epoch.
pub(crate) fn require_session<'t, S: Store>(
    tx: &'t mut Tx<'_, S>,
    producer: u64,
    epoch: u64,
) -> Result<&'t mut Producer, Stop> {
    let row = tx
        .find_producer(producer)?
        .as_mut()
        .ok_or(Refusal::UnknownProducer)?;
    if row.epoch != epoch && !planted(Bug::EpochNotChecked) {
        return Err(Refusal::ProducerFenced {
            given: epoch,
            current: row.epoch,
        }
        .into());
    }
    Ok(row)
}

/// Removes a producer session. Its id is never reused, so its receipts can be left to garbage
/// collection.
pub(crate) fn remove_producer<S: Store>(tx: &mut Tx<'_, S>, id: u64) -> Result<(), StoreError> {
    let Some(row) = tx.find_producer(id)?.take() else {
        return Ok(());
    };
    tx.rows.delete(&key::producer_name(
        row.namespace,
        ProducerName::stored(&row.name)?,
    ))?;
    tx.rows
        .delete(&key::deadline_producer(row.idle_check_ms, id))?;
    let counts = tx.namespace(row.namespace)?;
    counts.producers = counts.producers.saturating_sub(1);
    tx.rows
        .insert(&key::garbage_producer(id), bytes::Bytes::new())
}
