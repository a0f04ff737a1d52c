//! Applies `Join`s: changes to fan-ins and events. Since version 7.
//!
//! Every fan-in or event has one record, in partition 0. Other partitions relay their `Join`s
//! there, atomically with the rest of their transaction. If an older client left a record in
//! another partition, that fan-in or event is finished in that partition.

mod events;
mod fan_in;
mod home;
mod removal;
mod untimed;

use bytes::Bytes;
use prost::Message as _;
use quorate_simpoint::{Bug, planted};
use quorate_terms::joins::{KEPT_MESSAGE_BYTES_MAX, KEPT_MS, STEP_FIELD};
use quorate_terms::partitions;

pub(super) use self::events::reschedule_timer;
use self::home::{Home, decode};
pub(super) use self::removal::{cancel_waiter, may_delete_record, write_key};
pub(super) use self::untimed::{reschedule_untimed, withdraw_timers};
use super::put::{self, Writer};
use crate::command::{Cargo, Join, JoinKind, JoinOutcome, Parcel, Put, Transact};
use crate::error::Stop;
use crate::joins::{self, Found, Joining, Record, Rejection};
use crate::message::Message;
use crate::names::{KvKey, Name};
use crate::reply::{Placed, Refusal, Transacted};
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{StoredParcel, Transit};
use crate::transit::Placing;
use crate::tx::Tx;
use crate::work::{Kind, Step};
use crate::{lookup, quotas, transit, validate};

/// A `Join` relayed from another partition may be rejected. This many of the latest rejections are
/// kept for inspection.
const REJECTIONS_KEPT: usize = 16;

/// The result of applying a `Join`: the new state of its fan-in or event, and the outcome to
/// report.
struct Decision {
    record: Record,
    outcome: JoinOutcome,
}

/// Applies the transaction's `Join` (a change to a fan-in or event) at `index`. If another
/// partition stores the fan-in or event, relays the `Join` there instead.
pub(super) fn apply<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
    index: usize,
    done: &mut Transacted,
) -> Result<(), Stop> {
    let join = &command.joins[index];
    let mut here = Home::new(namespace, &command.namespace, false);
    let has = |kind| {
        command
            .joins
            .iter()
            .any(|it| it.kind() == kind && it.key == join.key)
    };
    here.is_paired = has(JoinKind::Wait) && has(JoinKind::Signal);
    let found = joins::read(&tx.rows, namespace, KvKey::of(&join.key)?)?;
    let is_fan_in = matches!(join.kind(), JoinKind::Child | JoinKind::Timeout);
    let stays = if is_fan_in {
        planted(Bug::FanInStaysLocal)
    } else {
        planted(Bug::EventStaysLocal)
    };
    let (outcome, version) = match found {
        Found::Nothing if join.home != here.partition && !stays => {
            (JoinOutcome::Relayed, relay(tx, &here, join)?)
        }
        found => Joining::Yes
            .with_exemption(tx, |tx| apply_join_to_record(tx, &mut here, join, found))?,
    };
    let nth = (command.publish.len() + index) as u32;
    done.published
        .extend(here.published.map(|placed| Placed { nth, ..placed }));
    done.versions.push(version);
    done.outcomes.push(outcome.into());
    Ok(())
}

/// Applies a `Join` to the KV record of its fan-in or event. Returns the outcome, and the record's
/// new version.
fn apply_join_to_record<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    join: &Join,
    found: Found,
) -> Result<(JoinOutcome, u64), Stop> {
    let record = found.into_matching_record(join)?;
    // Changes to an existing record need no quota, so that a fan-in or event that has begun can
    // always finish. Setting a timeout is the exception: it is optional, and adds a message to the
    // record.
    let grows = record.is_none() || join.kind() == JoinKind::Timeout;
    let writer = Writer::Join {
        needs_quota: grows && !home.is_accepted,
    };
    let Decision { record, outcome } = match join.kind() {
        JoinKind::Child => fan_in::complete_child(tx, home, join, record)?,
        JoinKind::Timeout => {
            home.check_target(tx, join)?;
            fan_in::set_timeout(tx.now_ms, home, join, record)
        }
        JoinKind::Wait => events::wait(tx, home, join, record)?,
        JoinKind::Signal => events::signal(tx, home, join, record)?,
    };
    let waits_ms = if join.kind() == JoinKind::Wait && outcome == JoinOutcome::Kept {
        join.timeout_ms
    } else {
        0
    };
    Ok((
        outcome,
        write(tx, home.id, &join.key, &record, waits_ms, writer)?,
    ))
}

/// Writes the KV record of a fan-in or event. The record of an incomplete fan-in never expires; any
/// other expires after `waits_ms` plus `KEPT_MS`.
fn write<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    key: &str,
    record: &Record,
    waits_ms: u64,
    writer: Writer,
) -> Result<u64, Stop> {
    let ttl_ms = if record.open_children().is_some() {
        0
    } else {
        waits_ms + KEPT_MS
    };
    let put = Put {
        key: key.into(),
        value: joins::encode(record),
        delete: false,
        ttl_ms,
    };
    put::write(tx, namespace, &put, writer)
}

/// Relays a change to a fan-in or event to the partition that stores its state. In this partition,
/// writes a `Relayed` marker under the fan-in's or event's KV key. Returns the marker's version, or
/// 0 in partition 0, which needs no marker.
fn relay<S: Store>(tx: &mut Tx<'_, S>, here: &Home, join: &Join) -> Result<u64, Stop> {
    let to = Transit {
        target: join.home,
        cargo: Cargo::Joins.into(),
        ..here.outbox_template()
    };
    transit::check_capacity(tx, here.id, &to, None)?;
    let placed = with_own_partition(tx, here, join)?;
    // Check the quota only for the `Join`'s message. If the `Join` starts a new fan-in or event,
    // the leader has already checked the quota for its KV record.
    if join.kind() != JoinKind::Child || !is_quota_exempt_size(join) {
        quotas::check_stored(tx, here.id, join.message.len() as u64)?;
    }
    push_to_outbox(tx, here.id, to, &placed)?;
    if here.partition == 0 {
        return Ok(0);
    }
    // Leave a marker under the KV key. Otherwise an older client would find nothing here, and start
    // a second fan-in or event of the same name.
    write(
        tx,
        here.id,
        &join.key,
        &Record::Relayed,
        join.timeout_ms,
        Writer::Join { needs_quota: false },
    )
}

/// Whether the message that a fan-in's child carries is small enough to be exempt from the byte
/// quota. Only the last child's message is published, so a fan-in exceeds the quota by at most one
/// such message.
fn is_quota_exempt_size(join: &Join) -> bool {
    join.message.len() <= KEPT_MESSAGE_BYTES_MAX
}

fn push_to_outbox<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    to: Transit,
    join: &Join,
) -> Result<(), StoreError> {
    let encoded = join.encode_to_vec();
    let parcel = Parcel {
        lengths: vec![encoded.len() as u32],
        messages: encoded.into(),
        ..Parcel::default()
    };
    // A fan-in's timeout message need not keep its order with other messages of its key, so it is
    // not indexed by key.
    let key = if join.kind() == JoinKind::Timeout {
        Bytes::new()
    } else {
        decode(join.message.clone()).key
    };
    let mut tags = vec![joins::name_tag(&join.key, join.removes)];
    tags.extend(match join.kind() {
        JoinKind::Signal => Some(joins::signal_tag(&join.key)),
        _ => joins::message_tag(&join.queue, &key),
    });
    transit::push(
        tx,
        namespace,
        to,
        StoredParcel {
            parcel,
            tags,
            ..StoredParcel::default()
        },
    )
    .map(drop)
}

/// If the message of a fan-in or event has no key, id or partition, assigns it to the current
/// partition. The transaction's other messages are placed the same way.
fn with_own_partition<S: Store>(tx: &Tx<'_, S>, here: &Home, join: &Join) -> Result<Join, Stop> {
    let mut message = Message::decode(join.message.clone()).unwrap_or_default();
    let is_placed = message.partition.is_some()
        || partitions::of_message(&message.key, &message.id, 1).is_some();
    if join.kind() == JoinKind::Signal
        || is_placed
        || here.partition == 0
        || lookup::find_queue(&tx.rows, here.id, Name::queue("queue", &join.queue)?)?.is_none()
    {
        return Ok(join.clone());
    }
    message.partition = Some(here.partition);
    Ok(Join {
        message: message.encode_to_vec().into(),
        ..join.clone()
    })
}

/// Applies a `Join` that another partition has accepted and relayed. If the `Join` does not match
/// the stored fan-in or event, it is added to the list of rejections instead.
pub(super) fn apply_relayed_join<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    join: &Join,
) -> Result<(), Stop> {
    if join.removes {
        return removal::apply_relayed(tx, namespace, join);
    }
    // A `Join` that its source partition has validated can still fail the message size check here.
    // The source may have added a partition number to the message after validating it.
    let is_too_long = |refusal: &Refusal| {
        matches!(
            refusal,
            Refusal::Invalid {
                field: "message",
                ..
            }
        )
    };
    validate::check_join(join).or_else(|refusal| {
        if is_too_long(&refusal) {
            Ok(())
        } else {
            Err(refusal)
        }
    })?;
    let mut home = Home::new(id, namespace, true);
    let found = joins::read(&tx.rows, id, KvKey::of(&join.key)?)?;
    let reason = match tx.atomically(|tx| {
        Joining::Yes.with_exemption(tx, |tx| apply_join_to_record(tx, &mut home, join, found))
    }) {
        Err(Stop::Refused(Refusal::Invalid {
            field: STEP_FIELD,
            problem,
        })) => problem.to_string(),
        decided => return decided.map(drop),
    };
    if join.kind() == JoinKind::Wait {
        events::time_out_surplus_waiter(tx, &mut home, join, &reason)?;
    }
    let mut all = joins::rejections(&tx.rows, id)?;
    all.count = all.count.saturating_add(1);
    all.last.push(Rejection {
        key: join.key.clone(),
        queue: join.queue.clone(),
        reason,
    });
    all.last
        .drain(..all.last.len().saturating_sub(REJECTIONS_KEPT));
    let put = Put {
        key: joins::REJECTED_KEY.into(),
        value: joins::encode(&all),
        delete: false,
        ttl_ms: KEPT_MS,
    };
    put::write(tx, id, &put, Writer::Join { needs_quota: false }).map(drop)
}

/// Handles the timeout of a fan-in or event. Writing its new KV record also removes the timer.
pub(super) fn time_out<S: Store>(tx: &mut Tx<'_, S>, deadline: &[u8]) -> Result<(), StoreError> {
    let (id, name) = key::of_deadline_kv(deadline)?;
    let Found::Record(record) = joins::read(&tx.rows, id, KvKey::stored(&name)?)? else {
        return Err(StoreError(format!("{name:?} has a timeout but no record")));
    };
    tx.steps.push(Step {
        time_ms: record.due_ms(),
        kind: Kind::Join,
        queue: 0,
        sub: 0,
        first: 0,
        end: 1,
    });
    let outer = std::mem::replace(&mut tx.placing, Placing::Passing);
    let done = apply_timeout(tx, id, &name, record);
    tx.placing = outer;
    done.map_err(|stop| match stop {
        Stop::Store(error) => error,
        Stop::Refused(refusal) => {
            StoreError(format!("the timeout of {name:?} was refused: {refusal}"))
        }
    })
}

fn apply_timeout<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    name: &str,
    record: Record,
) -> Result<(), Stop> {
    let record = match record {
        Record::TimedFanIn { children, timeout } => fan_in::time_out(tx, id, children, &timeout)?,
        Record::Waiting(then) => events::time_out(tx, id, name, then)?,
        Record::WaitingWithoutTimer(then) => events::time_out_without_timer(tx, id, then)?,
        _ => {
            return Err(StoreError(format!("{name:?} has a timeout but waits for nothing")).into());
        }
    };
    write(
        tx,
        id,
        name,
        &record,
        0,
        Writer::Join { needs_quota: false },
    )
    .map(drop)
}
