//! Adds a subscription to a queue.

use bytes::Bytes;

use crate::command::{CreateSub, Filter, Settings, Start, StartKind};
use crate::error::{Done, Stop};
use crate::limits::{DEFINITION_LATE_MS, SUBSCRIPTIONS_MAX};
use crate::lookup;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::subs::{filter, forward, scan};
use crate::tables::row::{self, Sub};
use crate::tables::{QueueId, SubId, chunk, key};
use crate::tx::Tx;
use crate::work::Kind;
use crate::workflows::settings::{refuse_if_workflow, resolve_sub};
use crate::{quotas, settings, workflows};

pub(crate) fn create_sub<S: Store>(tx: &mut Tx<'_, S>, command: &CreateSub) -> Done {
    let queue = lookup::queue(&tx.rows, &command.namespace, &command.queue)?;
    let name = Name::of("name", &command.name)?;
    let filter = filter::check(command.filter.as_ref())?;
    let resolved = resolve_sub(
        &workflows::settings::read_uncharged(tx, queue)?,
        &command.settings,
        filter,
    )?;
    if let Ok(sub) = lookup::sub(&tx.rows, queue, &command.name) {
        let known: Option<Filter> = row::get(&tx.rows, &key::filter(sub))?;
        let forwards = forward::read_rules(&tx.rows, sub)?;
        if tx.sub(sub)?.settings != resolved
            || known.as_ref() != filter
            || forwards != command.forward
        {
            return Err(Refusal::SubscriptionExists(command.name.clone()).into());
        }
        return Ok(Reply::SubCreated {
            settings: resolved,
            created: false,
        });
    }
    forward::check_targets(tx, queue.namespace, &command.forward)?;
    let row = tx.queue(queue)?;
    refuse_if_workflow(&row.settings, "name", "further subscriptions")?;
    settings::check_priorities("order", &row.settings, resolved.order())?;
    if row.subs.len() >= SUBSCRIPTIONS_MAX {
        let limit = SUBSCRIPTIONS_MAX as u64;
        return Err(Refusal::LimitReached {
            what: "subscriptions of a queue",
            limit,
        }
        .into());
    }
    let start = position_of(tx, queue, &command.start)?;
    let is_limited = quotas::definition_quotas_apply(tx.version, &command.namespace);
    let counts = tx.namespace(queue.namespace)?;
    if is_limited {
        quotas::check(
            "subscriptions",
            counts.subscriptions + 1,
            counts.quotas().subscriptions,
        )?;
    }
    counts.subscriptions += 1;
    let sub = add_sub(tx, queue, name, resolved, filter, start)?;
    forward::set(
        tx,
        sub,
        &command.namespace,
        &command.queue,
        name,
        &command.forward,
    )?;
    start_scan(tx, sub)?;
    Ok(Reply::SubCreated {
        settings: resolved,
        created: true,
    })
}

/// Adds a subscription that starts at the position `start`. It has not scanned the stored messages
/// yet.
pub(crate) fn add_sub<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: Name<'_>,
    settings: Settings,
    filter: Option<&Filter>,
    start: u64,
) -> Result<SubId, StoreError> {
    let now_ms = tx.now_ms;
    let row = tx.queue(queue)?;
    row.last_sub += 1;
    let id = SubId {
        queue,
        sub: row.last_sub,
    };
    row.subs.push(id.sub);
    row.seats.push(id.sub);
    let bytes_done = row.bytes_published;
    let is_workflow = row.workflow.is_some();
    let next_token = row.first_token;
    let unseen_from = if start < row.next_position { start } else { 0 };
    tx.rows.insert(
        &key::sub_name(queue, name),
        Bytes::copy_from_slice(&id.sub.to_be_bytes()),
    )?;
    if let Some(filter) = filter {
        tx.rows.insert(
            &key::filter(id),
            prost::Message::encode_to_vec(filter).into(),
        )?;
    }
    *tx.find_sub(id)? = Some(Sub {
        settings,
        cursor: start,
        next_token,
        revision: 1,
        filtered: filter.is_some(),
        unseen_from,
        bytes_done,
        seat: id.sub,
        left_ms: now_ms,
        is_workflow,
        ..Sub::default()
    });
    Ok(id)
}

/// Starts scanning the queue's existing messages into a new subscription's backlog. Later ticks
/// finish the scan.
pub(crate) fn start_scan<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<(), StoreError> {
    if tx.sub(id)?.unseen_from == 0 {
        return Ok(());
    }
    tx.rows.insert(&key::pending_scan(id), Bytes::new())?;
    let (from, to) = scan::catch_up(tx, id)?;
    tx.record_step(Kind::Begun, id, from, to);
    Ok(())
}

/// Resolves the start of a subscription that partition 0 created at the time `start.at`. If this
/// partition learns of the subscription late, a start of `latest` is moved back to that time, so
/// that messages published since are not skipped. Otherwise `latest` is kept, because the shards'
/// clocks differ and a start by time is less exact.
pub(crate) fn resolve_relayed_start<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    start: Start,
) -> Result<Start, Stop> {
    let is_late = start.at != 0 && tx.now_ms.saturating_sub(start.at) > DEFINITION_LATE_MS;
    if start.kind() != StartKind::Latest || !is_late {
        return Ok(start);
    }
    let by_time = position_of(
        tx,
        queue,
        &Start {
            kind: StartKind::Time.into(),
            ..start
        },
    )?;
    Ok(Start {
        kind: StartKind::Position.into(),
        at: by_time.min(position_of(tx, queue, &start)?),
    })
}

/// Resolves a `Start` to a position.
pub(crate) fn position_of<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    start: &Start,
) -> Result<u64, Stop> {
    let next = tx.queue(queue)?.next_position;
    let trimmed_to = tx.queue(queue)?.log.map_or(0, |log| log.start.min(next));
    let first = chunk::first_from(&tx.rows, queue, 0)?
        .map_or(next, |chunk| chunk.first)
        .max(trimmed_to);
    let position = match StartKind::try_from(start.kind) {
        Ok(StartKind::Unspecified | StartKind::Earliest) => first,
        Ok(StartKind::Latest) => tx.queue(queue)?.stable_end().max(first),
        Ok(StartKind::Position) => start.at,
        Ok(StartKind::Time) => {
            lookup::check_not_in_future(start.at, tx.now_ms)?;
            chunk::at_time(&tx.rows, queue, start.at, first, next)?
        }
        Err(_) => {
            let problem = format!("unknown value {}", start.kind);
            return Err(Refusal::Invalid {
                field: "start",
                problem: problem.into(),
            }
            .into());
        }
    };
    if !(first..=next).contains(&position) {
        return Err(Refusal::OutOfRange {
            position,
            first,
            next,
        }
        .into());
    }
    Ok(position)
}
