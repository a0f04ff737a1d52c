//! Opens or resumes a consumer session.

use crate::command::{Attach, Away, Role};
use crate::effect::Effect;
use crate::error::{Done, Stop};
use crate::limits::{
    CONSUMERS_MAX, CREDIT_BYTES_DEFAULT, CREDIT_BYTES_MAX, SESSION_TIMEOUT_MS_DEFAULT,
    SESSION_TIMEOUT_MS_MAX, SESSION_TIMEOUT_MS_MIN, TOTAL_CREDIT_MAX,
};
use crate::lookup;
use crate::names::SessionName;
use crate::quotas;
use crate::reply::{Attached, Refusal, Reply};
use crate::settings::in_range;
use crate::store::{Store, StoreError};
use crate::subs::{following, runs, standby};
use crate::tables::row::{self, Consumer, Ids, Sub};
use crate::tables::{SubId, key};
use crate::tx::Tx;

pub(crate) fn attach<S: Store>(tx: &mut Tx<'_, S>, command: Attach) -> Done {
    let session = SessionName::of(&command.session)?;
    let session_timeout_ms = session_timeout_ms(command.session_timeout_ms)?;
    let credit_bytes = credit_bytes(command.credit_bytes)?;
    let queue = lookup::queue(&tx.rows, &command.namespace, &command.queue)?;
    let sub = lookup::sub(&tx.rows, queue, &command.subscription)?;
    let known = row::get_u64(&tx.rows, &key::consumer_name(queue.namespace, session))?;
    let its = known.map_or(Ok(None), |consumer| tx.sub_of(consumer))?;
    let resumed = known.filter(|_| its == Some(sub));
    let before = resumed
        .map(|id| tx.consumer(id).map(Consumer::role))
        .transpose()?;
    let role = command.role();
    check_role(tx.sub(sub)?, before, role, &command.queue)?;
    check_workflow_consumer(tx.sub(sub)?, &command)?;
    if role == Role::Exclusive
        && command.namespace.contains('@')
        && tx.queue(queue)?.partitions() > 0
    {
        return Err(crate::ops::partitioned::partition_queue::exclusive_unsupported().into());
    }
    let consumer = match (known, its) {
        (Some(consumer), Some(its)) if its == sub => consumer,
        (Some(_), Some(_)) => {
            let problem = "already attached to another subscription; detach it first";
            return Err(Refusal::Invalid {
                field: "session",
                problem: problem.into(),
            }
            .into());
        }
        (over, _) => add_session(tx, sub, session, over)?,
    };
    let row = tx.sub(sub)?;
    row.change_role(before.unwrap_or_default(), role);
    row.ranked = command.priority != 0 || row.ranked && row.consumers > 1;
    let standby = row.single_active && role != Role::Passive;
    let credit = capped_credit(tx.sub(sub)?, command.credit);
    tx.set_consumer(consumer, |row| {
        if let Some(row) = row {
            row.generation += 1;
            row.credit = credit;
            row.away = Away::No.into();
            row.credit_bytes = credit_bytes;
            row.session_timeout_ms = session_timeout_ms;
            row.label = command.name;
            row.role = role.into();
            row.priority = command.priority;
            row.discards = command.discards;
            row.standby = standby;
        }
    })?;
    standby::choose_active_consumer(tx, sub)?;
    tx.mark_for_assignment(sub);
    let generation = tx.consumer(consumer)?.generation;
    tx.effects.push(Effect::Attached {
        consumer,
        generation,
        session_timeout_ms,
    });
    let held = runs::held_by(&tx.rows, sub, consumer, 0, u64::MAX)?;
    let attached = Attached {
        consumer,
        generation,
        resumed: its.is_some(),
        settings: tx.sub(sub)?.settings,
        leases: held
            .iter()
            .filter_map(|run| run.lease(sub))
            .map(|(_, lease)| lease)
            .collect(),
    };
    crate::ops::queues::lifetime::update_lifetime(
        tx,
        queue,
        before.is_some_and(|before| before != Role::Passive),
    )?;
    if command.once {
        tx.attached_once.insert(consumer);
    }
    Ok(Reply::Attached(attached))
}

/// Sets the credit to 0 for each consumer that attached for a [single poll](Attach::once) in this
/// Raft entry and got messages.
pub(crate) fn clear_single_poll_credit<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let mut attached = std::mem::take(&mut tx.attached_once);
    let served = tx.effects.iter().filter_map(|effect| match effect {
        Effect::Assigned { consumer, .. } => attached.take(consumer),
        _ => None,
    });
    for consumer in served.collect::<Vec<_>>() {
        tx.set_consumer(consumer, |row| {
            row.iter_mut().for_each(|row| row.credit = 0)
        })?;
    }
    Ok(())
}

/// Refuses an ordinary consumer on a workflow, and a workflow worker on an ordinary queue. An
/// ordinary consumer's acknowledgements would end workflow runs without executing them.
fn check_workflow_consumer(sub: &Sub, command: &Attach) -> Result<(), Refusal> {
    match (sub.is_workflow, command.executes_runs) {
        (true, false) => Err(Refusal::Invalid {
            field: "queue",
            problem: format!(
                "{:?} is a workflow, so only its own workers can consume it",
                command.queue
            )
            .into(),
        }),
        (false, true) => Err(Refusal::not_a_workflow(&command.queue)),
        _ => Ok(()),
    }
}

/// Refuses a role that conflicts with the other consumers. Only passive consumers may share a
/// subscription with an exclusive one.
fn check_role(sub: &Sub, before: Option<Role>, role: Role, queue: &str) -> Result<(), Refusal> {
    let own = u32::from(before.is_some_and(|before| before != Role::Passive));
    let what = match role {
        Role::Shared | Role::Exclusive if sub.exclusive && before != Some(Role::Exclusive) => {
            "an exclusive consumer"
        }
        Role::Exclusive if sub.non_passive_consumers() > own => "consumers",
        _ => return Ok(()),
    };
    Err(Refusal::InUse {
        name: queue.into(),
        what,
    })
}

/// Validates how long a session is kept after its consumer disconnects. 0 means the default.
pub(crate) fn session_timeout_ms(given: u64) -> Result<u64, Refusal> {
    let least = SESSION_TIMEOUT_MS_MIN;
    let most = SESSION_TIMEOUT_MS_MAX;
    in_range(
        "session_timeout_ms",
        given,
        SESSION_TIMEOUT_MS_DEFAULT,
        least,
        most,
    )
}

/// Validates a consumer's credit in bytes. 0 means the default.
pub(crate) fn credit_bytes(given: u64) -> Result<u64, Refusal> {
    in_range(
        "credit_bytes",
        given,
        CREDIT_BYTES_DEFAULT,
        1,
        CREDIT_BYTES_MAX,
    )
}

/// The requested credit, capped at `TOTAL_CREDIT_MAX` in order `total`, or if a message key may
/// have several leases at once.
pub(crate) fn capped_credit(sub: &Sub, credit: u32) -> u32 {
    let several_of_a_key = sub.is_keyed() && sub.settings.per_key_inflight > 1;
    if sub.has_total_order() || several_of_a_key {
        credit.min(TOTAL_CREDIT_MAX)
    } else {
        credit
    }
}

/// Adds a consumer session without credit. `over` is an earlier consumer with the same session
/// name, whose subscription was deleted. That consumer is ended first.
fn add_session<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    session: SessionName<'_>,
    over: Option<u64>,
) -> Result<u64, Stop> {
    if tx.sub(sub)?.consumers >= CONSUMERS_MAX {
        let limit = CONSUMERS_MAX.into();
        return Err(Refusal::LimitReached {
            what: "consumers of a subscription",
            limit,
        }
        .into());
    }
    let counts = *tx.namespace(sub.queue.namespace)?;
    let others = counts.consumers.saturating_sub(over.is_some().into());
    quotas::check("consumers", others + 1, counts.quotas().consumers)?;
    if let Some(consumer) = over {
        following::remove_consumer(tx, consumer)?;
        tx.effects.push(Effect::Ended { consumer });
    }
    tx.namespace(sub.queue.namespace)?.consumers += 1;
    let row = tx.sub(sub)?;
    row.consumers += 1;
    row.left_ms = 0;
    let seat = row.seat;
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_consumer += 1;
    tx.put_message(&key::ids(), &ids)?;
    let id = ids.last_consumer;
    tx.rows.insert(
        &key::consumer_name(sub.queue.namespace, session),
        row::of_u64(id),
    )?;
    tx.rows.insert(
        &key::sub_consumer(SubId { sub: seat, ..sub }, id),
        bytes::Bytes::new(),
    )?;
    tx.set_consumer(id, |row| {
        *row = Some(Consumer {
            namespace: sub.queue.namespace,
            queue: sub.queue.queue,
            sub: sub.sub,
            seat,
            // Copy the name: the row outlives the Raft entry, and a slice would keep the entry's
            // whole buffer in memory.
            session: bytes::Bytes::copy_from_slice(session.bytes()),
            ..Consumer::default()
        });
    })?;
    Ok(id)
}
