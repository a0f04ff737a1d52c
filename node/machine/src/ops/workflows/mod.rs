//! The parts of transactions that concern [workflow runs](crate::workflows).

pub(super) mod record;
pub(super) mod send;

use crate::error::Stop;
use crate::reply::Refusal;
use crate::store::Store;
use crate::tables::QueueId;
use crate::tx::Tx;

fn require_workflow<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId, name: &str) -> Result<(), Stop> {
    match tx.queue(queue)?.workflow {
        Some(_) => Ok(()),
        None => Err(Refusal::not_a_workflow(name).into()),
    }
}
