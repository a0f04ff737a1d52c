//! Ends a consumer session. Its leased messages become ready again at their original positions,
//! without counting an attempt. If the consumer died, each message's count of consumer deaths
//! increases.

use super::credit::check_generation;
use crate::command::Detach;
use crate::effect::Effect;
use crate::error::Done;
use crate::reply::Reply;
use crate::store::Store;
use crate::subs::{following, session_end, standby};
use crate::tx::Tx;

pub(crate) fn detach<S: Store>(tx: &mut Tx<'_, S>, command: Detach) -> Done {
    let sub = check_generation(tx, command.consumer, command.generation)?;
    let was_active = tx.consumer(command.consumer)?.role() != crate::command::Role::Passive;
    session_end::begin(tx, sub, command.consumer, command.died)?;
    following::remove_consumer(tx, command.consumer)?;
    standby::choose_active_consumer(tx, sub)?;
    tx.effects.push(Effect::Ended {
        consumer: command.consumer,
    });
    tx.mark_for_assignment(sub);
    crate::ops::queues::lifetime::update_lifetime(tx, sub.queue, was_active)?;
    Ok(Reply::Done)
}
