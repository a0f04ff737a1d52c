//! A subscription's interval map. A run is a range of positions below the cursor that share a
//! state; positions without a run are done.
//!
//! Each run has index rows (ready, held, deadline, parked) and is counted in its subscription and
//! its consumer. [`write`] and [`erase`] maintain the index rows. [`add_to_counters`] and
//! [`subtract_from_counters`] maintain the counters. The two are separate because splitting a run
//! changes rows but no counter.

use bytes::Bytes;
use prost::Message;

use crate::effect::Lease;
use crate::limits::DEATHS_IN_COMPANY;
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::bytes_of;
use crate::tables::key::Due;
use crate::tables::{Key, SubId, Table, key, row};
use crate::tx::Tx;

/// A run: `count` consecutive messages of a subscription with the same delivery state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) first: u64,
    pub(crate) count: u64,
    /// The attempt number of the messages' current or next delivery.
    pub(crate) attempt: u32,
    pub(crate) state: State,
    pub(crate) priority: u8,
    /// Whether the messages are exempt from expiry, because they are or were parked.
    pub(crate) kept: bool,
    /// Some of the messages may have recorded failures.
    pub(crate) noted: bool,
    /// How many consumers in a row died while holding the messages.
    pub(crate) deaths: u32,
    /// How often the messages were leased, capped at 2. Counted since version 5.
    pub(crate) leases: u32,
    /// For leased messages, the rate-limited tenant that they count against. For ready messages,
    /// the tenant whose limit throttles them. 0 in other states, or if there is no such tenant.
    pub(crate) tenant: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Leased {
        consumer: u64,
        first_token: u64,
        deadline_ms: u64,
    },
    /// Ready to be leased. In order `key`, only a key's next deliverable message is in this state.
    Ready,
    Retrying {
        at_ms: u64,
    },
    Delayed {
        at_ms: u64,
    },
    /// Parked outside the delivery order, so later messages are still delivered.
    Parked,
    /// Parked in place, so later messages wait.
    Blocked,
    /// In order `key`: ready, but behind other messages of the same key, or held because the key is
    /// parked.
    Waiting,
}

impl Run {
    /// The position after the last message.
    pub(crate) fn end(&self) -> u64 {
        self.first.saturating_add(self.count)
    }

    /// Creates a range of messages that have never been delivered.
    pub(crate) fn fresh(first: u64, count: u64, state: State) -> Run {
        Run {
            first,
            count,
            attempt: 1,
            state,
            priority: 0,
            kept: false,
            noted: false,
            deaths: 0,
            leases: 0,
            tenant: 0,
        }
    }

    /// Whether these messages are suspected of killing consumers. Each then goes to a consumer that
    /// holds nothing else, so that a further death is blamed on the right message.
    pub(crate) fn is_suspect(&self) -> bool {
        self.deaths >= DEATHS_IN_COMPANY
    }

    /// Whether two ranges of messages differ only in their positions, and so can be merged. Leased
    /// ranges are never merged, because their tokens would have to be consecutive.
    pub(crate) fn can_merge_with(&self, other: &Run) -> bool {
        !matches!(self.state, State::Leased { .. })
            && Run {
                first: 0,
                count: 0,
                ..*self
            } == Run {
                first: 0,
                count: 0,
                ..*other
            }
    }

    /// Returns the messages `from..to`, which must lie within this range, as a range of their own.
    pub(crate) fn part(&self, from: u64, to: u64) -> Run {
        let mut part = Run {
            first: from,
            count: to - from,
            ..*self
        };
        if let State::Leased { first_token, .. } = &mut part.state {
            *first_token += from - self.first;
        }
        part
    }

    /// The consumer that holds these messages and its `Lease`, if they are leased.
    pub(crate) fn lease(&self, sub: SubId) -> Option<(u64, Lease)> {
        let State::Leased {
            consumer,
            first_token,
            deadline_ms,
        } = self.state
        else {
            return None;
        };
        let lease = Lease {
            namespace: sub.queue.namespace,
            queue: sub.queue.queue,
            first_position: self.first,
            // The count fits in a `u32`, because a lease never has more messages than a consumer's
            // credit.
            count: u32::try_from(self.count).unwrap_or(u32::MAX),
            first_token,
            attempt: self.attempt,
            redelivered: self.leases > 1,
            deadline_ms,
        };
        Some((consumer, lease))
    }

    fn encode(&self) -> Bytes {
        let mut value = row::Run {
            count: self.count,
            attempt: self.attempt,
            priority: self.priority.into(),
            kept: self.kept,
            noted: self.noted,
            deaths: self.deaths,
            leases: self.leases,
            tenant: self.tenant,
            ..row::Run::default()
        };
        match self.state {
            State::Leased {
                consumer,
                first_token,
                deadline_ms,
            } => {
                value = row::Run {
                    state: 1,
                    consumer,
                    first_token,
                    time_ms: deadline_ms,
                    ..value
                };
            }
            State::Ready => value.state = 2,
            State::Retrying { at_ms } => {
                value = row::Run {
                    state: 3,
                    time_ms: at_ms,
                    ..value
                }
            }
            State::Delayed { at_ms } => {
                value = row::Run {
                    state: 4,
                    time_ms: at_ms,
                    ..value
                }
            }
            State::Parked => value.state = 5,
            State::Blocked => value.state = 6,
            State::Waiting => value.state = 7,
        }
        value.encode_to_vec().into()
    }

    pub(crate) fn decode(key: &[u8], value: Bytes) -> Result<Run, StoreError> {
        let row: row::Run = row::decode(key, value)?;
        if row.count == 0 {
            return Err(StoreError("a message range has no messages".into()));
        }
        let state = match row.state {
            1 => State::Leased {
                consumer: row.consumer,
                first_token: row.first_token,
                deadline_ms: row.time_ms,
            },
            2 => State::Ready,
            3 => State::Retrying { at_ms: row.time_ms },
            4 => State::Delayed { at_ms: row.time_ms },
            5 => State::Parked,
            6 => State::Blocked,
            7 => State::Waiting,
            other => {
                return Err(StoreError(format!(
                    "a message range has unknown state {other}"
                )));
            }
        };
        let priority = u8::try_from(row.priority).map_err(|_| {
            StoreError(format!(
                "a message range has invalid priority {}",
                row.priority
            ))
        })?;
        let first = key::last_u64(key)?;
        let row::Run {
            count,
            attempt,
            kept,
            noted,
            deaths,
            leases,
            tenant,
            ..
        } = row;
        Ok(Run {
            first,
            count,
            attempt,
            state,
            priority,
            kept,
            noted,
            deaths,
            leases,
            tenant,
        })
    }
}

/// Checks that `run`, which was found through `consumer`'s index of leases, is really leased to
/// that consumer. With a wrong index row, a loop that empties the index would never end.
pub(crate) fn check_holder(run: &Run, sub: SubId, consumer: u64) -> Result<(), StoreError> {
    match run.lease(sub) {
        Some((holder, _)) if holder == consumer => Ok(()),
        _ => Err(StoreError(format!(
            "the messages at {} are not leased to consumer {consumer}",
            run.first
        ))),
    }
}

/// The run (range of messages in one state) that begins at the position `first`.
pub(crate) fn get(rows: &impl Read, sub: SubId, first: u64) -> Result<Option<Run>, StoreError> {
    let key = key::run(sub, first);
    rows.get(&key)?
        .map(|value| Run::decode(&key, value))
        .transpose()
}

/// The first run (range of messages in one state) that begins at `position` or later.
pub(crate) fn first_from(
    rows: &impl Read,
    sub: SubId,
    position: u64,
) -> Result<Option<Run>, StoreError> {
    let end = key::of_sub(Table::Run, sub).end();
    let found = rows.first(&key::run(sub, position), &end)?;
    found
        .map(|(key, value)| Run::decode(&key, value))
        .transpose()
}

/// The last run (range of messages in one state) that begins before `position`.
pub(crate) fn before(
    rows: &impl Read,
    sub: SubId,
    position: u64,
) -> Result<Option<Run>, StoreError> {
    let found = rows.last(&key::of_sub(Table::Run, sub), &key::run(sub, position))?;
    found
        .map(|(key, value)| Run::decode(&key, value))
        .transpose()
}

/// The run (range of messages in one state) that contains `position`.
pub(crate) fn at(rows: &impl Read, sub: SubId, position: u64) -> Result<Option<Run>, StoreError> {
    Ok(before(rows, sub, position.saturating_add(1))?.filter(|run| run.end() > position))
}

/// The run (range of messages in one state) that contains a position, or else the next one.
pub(crate) fn at_or_after(
    rows: &impl Read,
    sub: SubId,
    position: u64,
) -> Result<Option<Run>, StoreError> {
    match at(rows, sub, position)? {
        None => first_from(rows, sub, position),
        found => Ok(found),
    }
}

/// The next range of ready messages: the lowest position among those with the highest priority. In
/// order `total`, this is instead the first unleased range at or after the position `from`. That
/// range may be retrying or blocked.
pub(crate) fn first_ready(
    rows: &impl Read,
    sub: SubId,
    from: u64,
) -> Result<Option<Run>, StoreError> {
    let start = if from == 0 {
        key::non_suspect_runs_start(sub)
    } else {
        key::ready_run(sub, 0, from)
    };
    first_run_in_index_range(rows, sub, &start, &key::of_sub(Table::ReadyRun, sub).end())
}

/// The first ready range of suspected poison messages. Not used in order `total`.
pub(crate) fn first_suspect(rows: &impl Read, sub: SubId) -> Result<Option<Run>, StoreError> {
    first_run_in_index_range(
        rows,
        sub,
        &key::of_sub(Table::ReadyRun, sub),
        &key::non_suspect_runs_start(sub),
    )
}

fn first_run_in_index_range(
    rows: &impl Read,
    sub: SubId,
    from: &Key,
    to: &Key,
) -> Result<Option<Run>, StoreError> {
    let Some((key, _)) = rows.first(from, to)? else {
        return Ok(None);
    };
    let first = key::last_u64(&key)?;
    get(rows, sub, first)?.map_or_else(
        || {
            Err(StoreError(format!(
                "missing record for the ready message range at {first}"
            )))
        },
        |run| Ok(Some(run)),
    )
}

/// The ranges of messages that `consumer` holds and that overlap `from..to`, in order of position.
pub(crate) fn held_by(
    rows: &impl Read,
    sub: SubId,
    consumer: u64,
    from: u64,
    to: u64,
) -> Result<Vec<Run>, StoreError> {
    let mut runs = Vec::new();
    let start = rows.last(
        &key::held_by(sub, consumer),
        &key::held(sub, consumer, from).next(),
    )?;
    let mut next = match start {
        Some((key, _)) => key::last_u64(&key)?,
        None => from,
    };
    while next < to {
        let Some((key, _)) = rows.first(
            &key::held(sub, consumer, next),
            &key::held(sub, consumer, to),
        )?
        else {
            break;
        };
        let first = key::last_u64(&key)?;
        let run = get(rows, sub, first)?;
        let run = run.ok_or_else(|| {
            StoreError(format!("missing record for the leased messages at {first}"))
        })?;
        next = run.end().max(first.saturating_add(1));
        if run.end() > from {
            runs.push(run);
        }
    }
    Ok(runs)
}

/// Writes the row and the index rows of a run (a range of messages in one state).
pub(crate) fn write<S: Store>(tx: &mut Tx<'_, S>, sub: SubId, run: &Run) -> Result<(), StoreError> {
    tx.rows.insert(&key::run(sub, run.first), run.encode())?;
    for index in index_keys(sub, run, tx.sub(sub)?.has_total_order())
        .into_iter()
        .flatten()
    {
        tx.rows.insert(&index, Bytes::new())?;
    }
    Ok(())
}

/// Removes the row and the index rows of a run (a range of messages in one state).
pub(crate) fn erase<S: Store>(tx: &mut Tx<'_, S>, sub: SubId, run: &Run) -> Result<(), StoreError> {
    tx.rows.remove(&key::run(sub, run.first), &run.encode())?;
    for index in index_keys(sub, run, tx.sub(sub)?.has_total_order())
        .into_iter()
        .flatten()
    {
        tx.rows.remove(&index, &[])?;
    }
    Ok(())
}

/// Deletes a range of leases and its index rows after a seek or purge. `sub` is the subscription's
/// old id. The leases' timer may already be gone.
pub(crate) fn erase_abandoned<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<(), StoreError> {
    tx.rows.remove(&key::run(sub, run.first), &run.encode())?;
    for index in index_keys(sub, run, false).into_iter().flatten() {
        tx.rows.delete(&index)?;
    }
    Ok(())
}

/// The keys of the index rows for a range of messages. `total` is whether the subscription has
/// order `total`.
pub(crate) fn index_keys(sub: SubId, run: &Run, total: bool) -> [Option<Key>; 2] {
    let first = run.first;
    let ready = key::ready_run(sub, run.priority, first);
    // In order `total`, messages that block later ones are also indexed as ready, so that
    // assignment finds them in position order.
    let holds_up = total.then(|| ready.clone());
    match run.state {
        State::Leased {
            consumer,
            deadline_ms,
            ..
        } => [
            Some(key::held(sub, consumer, first)),
            Some(key::deadline_run(deadline_ms, Due::Lease, sub, first)),
        ],
        State::Ready => {
            let is_suspect = run.is_suspect() && !total;
            let ready = if is_suspect {
                key::suspect_run(sub, run.priority, first)
            } else {
                ready
            };
            [
                Some(if run.tenant == 0 {
                    ready
                } else {
                    key::throttled(sub, run.tenant, key::delivery_order_suffix(&ready))
                }),
                None,
            ]
        }
        State::Retrying { at_ms } => [
            Some(key::deadline_run(at_ms, Due::Retry, sub, first)),
            holds_up,
        ],
        State::Delayed { at_ms } => [Some(key::deadline_run(at_ms, Due::Delay, sub, first)), None],
        State::Parked => [Some(key::parked_run(sub, first)), None],
        State::Blocked => [Some(key::parked_run(sub, first)), holds_up],
        State::Waiting => [None, None],
    }
}

/// Adds a range of messages to the counters of its subscription and consumer.
pub(crate) fn add_to_counters<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<(), StoreError> {
    update_counters(tx, sub, run, u64::saturating_add)
}

/// Subtracts a range of messages from the counters of its subscription and consumer.
pub(crate) fn subtract_from_counters<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<(), StoreError> {
    update_counters(tx, sub, run, u64::saturating_sub)
}

fn update_counters<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    by: fn(u64, u64) -> u64,
) -> Result<(), StoreError> {
    let body_bytes = match run.state {
        State::Ready | State::Waiting => {
            super::ready_limit::body_bytes(tx, sub.queue, run.first, run.end())?
        }
        _ => 0,
    };
    if run.tenant != 0 {
        super::limits::update_tenant_counts(tx, sub, run, by)?;
    }
    let row = tx.sub(sub)?;
    row.ready_body_bytes = by(row.ready_body_bytes, body_bytes);
    if run.state == State::Ready && run.is_suspect() && !row.has_total_order() && run.tenant == 0 {
        row.suspects = by(row.suspects, run.count);
    }
    let counter = match run.state {
        State::Leased { .. } => &mut row.leased,
        State::Ready => &mut row.returned,
        State::Retrying { .. } => &mut row.retrying,
        State::Delayed { .. } => &mut row.delayed,
        State::Parked | State::Blocked => &mut row.parked,
        State::Waiting => &mut row.queued,
    };
    *counter = by(*counter, run.count);
    if let State::Leased { consumer, .. } = run.state {
        let bytes = bytes_of(&tx.rows, sub.queue, run.first, run.end())?;
        tx.set_consumer(consumer, |row| {
            if let Some(row) = row {
                row.outstanding = by(row.outstanding, run.count);
                row.outstanding_bytes = by(row.outstanding_bytes, bytes);
                row.alone = row.outstanding > 0 && (row.alone || run.is_suspect());
            }
        })?;
    }
    Ok(())
}

/// Removes the messages `from..to` from their run (range) and from the counters, keeping the rest
/// of the run. Returns the removed part.
pub(crate) fn take<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<Run, StoreError> {
    let part = remove_range(tx, sub, run, from, to)?;
    subtract_from_counters(tx, sub, &part)?;
    Ok(Run { tenant: 0, ..part })
}

/// Removes the messages `from..to` from their stored range like [`take`], but leaves the counters
/// unchanged.
pub(crate) fn remove_range<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<Run, StoreError> {
    if crate::CHECKS {
        assert!(
            run.first <= from && from < to && to <= run.end(),
            "{from}..{to} of {run:?}"
        );
    }
    erase(tx, sub, run)?;
    if run.first < from {
        write(tx, sub, &run.part(run.first, from))?;
    }
    if to < run.end() {
        write(tx, sub, &run.part(to, run.end()))?;
    }
    Ok(run.part(from, to))
}

/// Writes a range of messages and adds it to the counters, merging it with adjacent ranges in the
/// same state.
pub(crate) fn place<S: Store>(tx: &mut Tx<'_, S>, sub: SubId, run: Run) -> Result<(), StoreError> {
    add_to_counters(tx, sub, &run)?;
    let mut joined = run;
    if let Some(left) = before(&tx.rows, sub, run.first)?
        && left.end() == run.first
        && run.can_merge_with(&left)
    {
        erase(tx, sub, &left)?;
        joined = Run {
            first: left.first,
            count: left.count + joined.count,
            ..joined
        };
    }
    if let Some(right) = get(&tx.rows, sub, run.end())?
        && run.can_merge_with(&right)
    {
        erase(tx, sub, &right)?;
        joined.count += right.count;
    }
    write(tx, sub, &joined)
}
