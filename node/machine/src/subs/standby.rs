//! Keeps all consumers but one on standby, in a subscription that has a single active consumer.

use crate::command::Role;
use crate::store::{Read, Store, StoreError};
use crate::tables::{Key, SubId, Table, key};
use crate::tx::Tx;

/// Makes the oldest non-passive consumer the active one. Call after a consumer has left, or has
/// attached on standby.
pub(crate) fn choose_active_consumer<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
) -> Result<(), StoreError> {
    let sub = *tx.sub(id)?;
    let all = key::of_sub(
        Table::SubConsumer,
        SubId {
            sub: sub.seat,
            ..id
        },
    );
    let mut from = all.clone();
    // Activate the oldest non-passive consumer, and put the second-oldest on standby. The second
    // step matters if the oldest has just stopped being passive, because the second-oldest was
    // active until then.
    for standby in [false, true].into_iter().take(if sub.single_active {
        sub.non_passive_consumers() as usize
    } else {
        0
    }) {
        while let Some((row, _)) = tx.rows.first(&from, &all.end())? {
            from = Key::read(&row)?.next();
            let consumer = key::last_u64(&row)?;
            if tx.consumer(consumer)?.role() != Role::Passive {
                tx.set_consumer(consumer, |row| {
                    row.iter_mut().for_each(|row| row.standby = standby)
                })?;
                break;
            }
        }
    }
    Ok(())
}
