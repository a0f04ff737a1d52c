//! Redrives or discards parked messages. A few messages are handled at once. For more, the command
//! starts a background job, which later ticks continue.
//!
//! A job visits the ranges of parked messages in position order. If it also covers parked message
//! keys, it visits those next.

use prost::Message as _;

use crate::command::{Action, Selector, Unpark};
use crate::error::Done;
use crate::limits::RUNS_DISCARDED_MAX;
use crate::message::Message;
use crate::ops::partitioned::cut;
use crate::ops::queues::update_sub::find;
use crate::reply::Reply;
use crate::store::{Read, Store, StoreError};
use crate::subs::filter::{self, takes};
use crate::subs::lanes;
use crate::subs::park::{discard, discard_key, discard_one, redrive};
use crate::subs::runs::{self, Run};
use crate::tables::hash::lane_of;
use crate::tables::row::{self, Ids, Job};
use crate::tables::{Key, LaneId, QueueId, SubId, Table, chunk, key};
use crate::tx::Tx;
use crate::work::{Kind, Step};

pub(crate) fn unpark<S: Store>(tx: &mut Tx<'_, S>, command: &Unpark) -> Done {
    let id = find(
        tx,
        &command.namespace,
        &command.queue,
        &command.subscription,
    )?;
    if command.action() == Action::Discard {
        crate::workflows::settings::forbid_removal(tx, id.queue)?;
    }
    let Selector {
        from_position,
        to_position,
        ..
    } = command.selector;
    let filter = filter::check(command.selector.filter.as_ref())?.cloned();
    let tail = tx.queue(id.queue)?.next_position;
    let mut job = Job {
        namespace: id.queue.namespace,
        queue: id.queue.queue,
        sub: id.sub,
        action: command.action,
        selector: Selector {
            filter,
            ..command.selector.clone()
        },
        per_second: command.per_second,
        started_at_ms: tx.now_ms,
        done: 0,
        next_position: from_position,
        end: if to_position == 0 {
            tail
        } else {
            tail.min(to_position.saturating_add(1))
        },
        due_ms: 0,
        lane: None,
    };
    if job.action() == Action::Redrive
        && let Some(run) = next_parked_run(&tx.rows, id, &job)?
    {
        cut::check_redrive(tx.sub(id)?, run.first.max(from_position))?;
    }
    tx.record_step(Kind::Unpark, id, 0, 0);
    if advance_job(tx, &mut job)? {
        return Ok(Reply::Unparked {
            messages: job.done,
            job: 0,
        });
    }
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_job += 1;
    tx.put_message(&key::ids(), &ids)?;
    store_job(tx, ids.last_job, &job)?;
    Ok(Reply::Unparked {
        messages: job.done,
        job: ids.last_job,
    })
}

/// Handles the timer of a background job that redrives or discards parked messages: continues the
/// job.
pub(crate) fn resume_job<S: Store>(tx: &mut Tx<'_, S>, deadline: &[u8]) -> Result<(), StoreError> {
    let id = key::last_u64(deadline)?;
    let (time_ms, _) = key::deadline(deadline)?;
    tx.steps.push(Step {
        time_ms,
        kind: Kind::Job,
        queue: 0,
        sub: 0,
        first: id,
        end: id.saturating_add(1),
    });
    let job_key = key::job(id);
    tx.rows.delete(&Key::read(deadline)?)?;
    let Some(mut job) = row::get::<Job>(&tx.rows, &job_key)? else {
        return Ok(());
    };
    let sub = sub_of(&job);
    if tx.find_sub(sub)?.is_none() || advance_job(tx, &mut job)? {
        tx.rows.delete(&job_key)?;
    } else {
        store_job(tx, id, &job)?;
    }
    tx.mark_for_assignment(sub);
    Ok(())
}

fn sub_of(job: &Job) -> SubId {
    SubId {
        queue: QueueId {
            namespace: job.namespace,
            queue: job.queue,
        },
        sub: job.sub,
    }
}

/// How many parked messages the job's rate limit allows it to have redriven or discarded by now.
fn rate_allowance(job: &Job, now_ms: u64) -> u64 {
    if job.per_second == 0 {
        return u64::MAX;
    }
    now_ms
        .saturating_sub(job.started_at_ms)
        .saturating_mul(job.per_second.into())
        / 1000
        + 1
}

fn store_job<S: Store>(tx: &mut Tx<'_, S>, id: u64, job: &Job) -> Result<(), StoreError> {
    let due_ms = match u64::from(job.per_second) {
        0 => tx.now_ms,
        per_second => job
            .started_at_ms
            .saturating_add((job.done * 1000).div_ceil(per_second)),
    };
    let job = Job {
        due_ms,
        ..job.clone()
    };
    tx.steps.push(Step {
        time_ms: due_ms,
        kind: Kind::JobLeft,
        queue: 0,
        sub: 0,
        first: id,
        end: 0,
    });
    tx.rows
        .insert(&key::deadline_job(due_ms, id), bytes::Bytes::new())?;
    tx.put_message(&key::job(id), &job)
}

/// Redrives or discards more of a job's parked messages, within the work budget. Always makes some
/// progress if the job's rate limit allows. Returns true if the job is complete.
fn advance_job<S: Store>(tx: &mut Tx<'_, S>, job: &mut Job) -> Result<bool, StoreError> {
    let id = sub_of(job);
    tx.mark_for_assignment(id);
    let mut begun = false;
    while job.lane.is_none() {
        let limit = next_batch_limit(tx, job, begun)?;
        if limit == 0 {
            return Ok(false);
        }
        process_parked_runs(tx, id, job, limit)?;
        begun = true;
    }
    // In a workflow, do not unpark message keys separately. A key is parked exactly as long as its
    // workflow run is parked.
    if tx.sub(id)?.is_workflow {
        return Ok(true);
    }
    while let Some(lane) = next_parked_key(&tx.rows, id, job)? {
        let limit = next_batch_limit(tx, job, begun)?;
        if limit == 0 {
            return Ok(false);
        }
        process_parked_key(tx, LaneId { sub: id, lane }, job, limit)?;
        begun = true;
        // A key with messages left is still parked, so the next iteration finds it again.
        let parked = tx.lane(LaneId { sub: id, lane })?.parked;
        job.lane = Some(if parked { lane } else { lane.saturating_add(1) });
    }
    Ok(true)
}

/// How many parked messages the job may redrive or discard next. 0 means that it must wait for a
/// later Raft entry.
fn next_batch_limit<S: Store>(
    tx: &mut Tx<'_, S>,
    job: &Job,
    begun: bool,
) -> Result<u64, StoreError> {
    if begun && tx.is_full() {
        return Ok(0);
    }
    let mut limit = tx.message_budget(sub_of(job))?;
    if tx.sub(sub_of(job))?.is_workflow {
        limit = limit.min(RUNS_DISCARDED_MAX);
    }
    Ok(limit.min(rate_allowance(job, tx.now_ms).saturating_sub(job.done)))
}

/// The first range of parked messages among the positions that the job has not visited yet.
fn next_parked_run(rows: &impl Read, id: SubId, job: &Job) -> Result<Option<Run>, StoreError> {
    let next = job.next_position;
    let begins_before = runs::at(rows, id, next)?
        .filter(|run| matches!(run.state, runs::State::Parked | runs::State::Blocked));
    let run = match begins_before {
        Some(run) => Some(run),
        None => {
            let end = key::of_sub(Table::ParkedRun, id).end();
            match rows.first(&key::parked_run(id, next), &end)? {
                Some((row, _)) => runs::get(rows, id, key::last_u64(&row)?)?,
                None => None,
            }
        }
    };
    // Redriven messages may have been parked again, and merged with parked ranges beyond the last
    // position that this job covers.
    Ok(run.filter(|run| run.first.max(next) < job.end))
}

/// Redrives or discards the job's next range of parked messages. After the last range, switches the
/// job to the parked keys.
fn process_parked_runs<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    job: &mut Job,
    limit: u64,
) -> Result<(), StoreError> {
    if job.action() == Action::Redrive {
        // The queue may have been partitioned since the job began. Its new partitions wait for
        // older messages, but not for those below `cut_checked`. Skip those messages, because a new
        // partition may already have delivered later messages of the same keys.
        job.next_position = job.next_position.max(tx.sub(id)?.cut_checked);
    }
    let next = job.next_position;
    let Some(run) = next_parked_run(&tx.rows, id, job)? else {
        job.lane = Some(0);
        // Record the rest of the range as done, so the job ignores messages that are parked there
        // later.
        if next < job.end {
            tx.record_step(Kind::Unparked, id, next, job.end);
        }
        return Ok(());
    };
    let from = run.first.max(next);
    let mut stop = run.end().min(job.end).min(from.saturating_add(limit));
    // Find the longest range in which the job's selector matches either every message or none.
    let selected = matches_selector(tx, id.queue, &job.selector, from)?;
    for position in from + 1..stop {
        if tx.is_full() || matches_selector(tx, id.queue, &job.selector, position)? != selected {
            stop = position;
            break;
        }
    }
    if selected {
        job.done += match job.action() {
            Action::Redrive => redrive(tx, id, &run, from, stop)?,
            _ if tx.sub(id)?.is_workflow => {
                (from..stop).try_for_each(|position| discard_one(tx, id, position).map(drop))?;
                stop - from
            }
            _ => {
                discard(tx, id, &run, from, stop)?;
                stop - from
            }
        };
    }
    job.next_position = stop;
    tx.record_step(Kind::Unparked, id, from, stop);
    Ok(())
}

/// Redrives or discards the parked messages of one message key.
fn process_parked_key<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    job: &mut Job,
    limit: u64,
) -> Result<(), StoreError> {
    let done = match job.action() {
        Action::Redrive => lanes::unpark(tx, id)?,
        _ => discard_key(tx, id, job.end, limit)?,
    };
    job.done += done;
    if job.action() != Action::Redrive && done > 0 {
        tx.record_step(Kind::DiscardedInKey, id.sub, id.lane, done);
    }
    if !tx.lane(id)?.parked {
        tx.record_step(Kind::UnparkedKey, id.sub, id.lane, 0);
    }
    Ok(())
}

fn matches_selector<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
    selector: &Selector,
    position: u64,
) -> Result<bool, StoreError> {
    if selector.key.is_none() && selector.filter.is_none() {
        return Ok(true);
    }
    let chunk = chunk::containing(&tx.rows, queue, position)?;
    if selector
        .key
        .as_ref()
        .is_some_and(|key| chunk.lane(position) != lane_of(key))
    {
        return Ok(false);
    }
    let body = chunk::body(&tx.rows, queue, &chunk)?;
    let Ok(message) = Message::decode(chunk.head(&body, position)?) else {
        return Ok(false);
    };
    let is_of_key = selector.key.as_ref().is_none_or(|key| message.key == key);
    Ok(is_of_key
        && selector
            .filter
            .as_ref()
            .is_none_or(|filter| takes(filter, &message)))
}

/// The next parked key that matches the job's selector.
fn next_parked_key(rows: &impl Read, id: SubId, job: &Job) -> Result<Option<u64>, StoreError> {
    let Selector {
        from_position,
        to_position,
        key,
        filter,
    } = &job.selector;
    let Some(from) = job.lane else {
        return Ok(None);
    };
    if *from_position != 0 || *to_position != 0 || filter.is_some() {
        return Ok(None);
    }
    let end = match key {
        // An empty key counts as no key, and so has no per-key state (lane).
        Some(key) => (lane_of(key).max(from), lane_of(key).saturating_add(1)),
        None => (from, u64::MAX),
    };
    let found = rows.first(&key::parked_lane(id, end.0), &key::parked_lane(id, end.1))?;
    found.map(|(row, _)| key::last_u64(&row)).transpose()
}
