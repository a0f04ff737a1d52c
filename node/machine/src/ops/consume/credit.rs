//! Sets a consumer's credit (prefetch limit). Lowering it does not revoke existing leases.

use quorate_simpoint::{Bug, planted};

use super::attach::capped_credit;
use crate::command::Credit;
use crate::error::{Done, Stop};
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::tables::SubId;
use crate::tx::Tx;

pub(crate) fn credit<S: Store>(tx: &mut Tx<'_, S>, command: Credit) -> Done {
    let sub = check_generation(tx, command.consumer, command.generation)?;
    let credit = capped_credit(tx.sub(sub)?, command.credit);
    tx.set_consumer(command.consumer, |row| {
        if let Some(row) = row {
            row.credit = credit;
            row.away = command.away;
        }
    })?;
    tx.mark_for_assignment(sub);
    Ok(Reply::Done)
}

/// Refuses a command from an earlier generation of a consumer session. Otherwise returns the
/// consumer's subscription.
pub(crate) fn check_generation<S: Store>(
    tx: &mut Tx<'_, S>,
    consumer: u64,
    generation: u64,
) -> Result<SubId, Stop> {
    let sub = tx.sub_of(consumer)?.ok_or(Refusal::UnknownConsumer)?;
    let row = tx.consumer(consumer)?;
    if row.generation != generation && !planted(Bug::GenerationNotChecked) {
        return Err(Refusal::ConsumerFenced {
            given: generation,
            current: row.generation,
        }
        .into());
    }
    Ok(sub)
}
