//! Reads the status of a message by its id, at a cost that does not depend on the queue's length.

use bytes::Bytes;

use super::error::ReadError;
use super::peek::{self, Peeked, State};
use super::rows::find;
use crate::command::SubOptions;
use crate::joins;
use crate::store::Read;
use crate::tables::hash::id_of;
use crate::tables::{EventKind, Failures, SubId, key, row, time};

/// The status of the latest message with a given id, in one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The message's state and failures, without its contents.
    pub message: Peeked,
    /// The progress that a consumer last reported.
    pub progress: Bytes,
    /// How the message finished. Set if its state is [`State::Done`].
    pub finished: Option<Finished>,
}

/// How a message left its subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// How the message finished: acknowledged, cancelled, expired, discarded or dropped.
    pub outcome: EventKind,
    /// When the message finished, in replicated time.
    pub at_ms: u64,
    /// The result that was reported with the acknowledgement.
    pub result: Bytes,
}

/// The options of a subscription, with the defaults filled in. Refused if there is no such
/// subscription.
pub fn sub_options(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<SubOptions, ReadError> {
    let (id, ..) = find(store, namespace, queue, sub)?;
    Ok(row::get(store, &key::sub_options(id))?.unwrap_or_default())
}

/// The status of the latest message with this id. `None` if no unfinished message has the id and no
/// status is kept for it. Refused if there is no such subscription.
pub fn status(
    store: &impl Read,
    namespace: &str,
    (queue, sub): (&str, &str),
    id: &str,
) -> Result<Option<Status>, ReadError> {
    let (at, _, sub) = find(store, namespace, queue, sub)?;
    let latest = row::get_u64(store, &key::message_id(at.queue, id_of(id)))?;
    if let Some(position) = latest
        && let Some(message) = peek::peek_unfinished(store, at, &sub, position)?
    {
        let reported: Failures = row::get(store, &key::failures(at, position))?.unwrap_or_default();
        return Ok(Some(Status {
            message,
            progress: reported.progress,
            finished: None,
        }));
    }
    let kept: Option<row::Status> = row::get(
        store,
        &key::status(
            SubId {
                sub: sub.status_set,
                ..at
            },
            id_of(id),
        ),
    )?;
    let now_ms = time::now_ms(store)?;
    Ok(kept
        .filter(|kept| kept.expires_ms > now_ms)
        .map(status_from_row))
}

fn status_from_row(kept: row::Status) -> Status {
    let outcome = kept.outcome();
    let row::Status {
        position,
        attempt,
        published_at_ms,
        failures,
        ..
    } = kept.clone();
    let message = Peeked {
        position,
        state: State::Done,
        with_key: false,
        attempt,
        published_at_ms,
        token: 0,
        consumer: String::new(),
        due_at_ms: 0,
        failures,
        message: Bytes::new(),
    };
    let finished = Some(Finished {
        outcome,
        at_ms: kept.finished_at_ms,
        result: kept.result,
    });
    Status {
        message,
        progress: kept.progress,
        finished,
    }
}

/// Like [`status`], but `id` may also name the message that is published when a wait for an event
/// ends. While that message is being relayed to another partition, it is reported as delayed, not
/// cancelled. Once it has arrived, the result is `None`. If the wait has no delayed message as its
/// timer, the reported position is 0.
pub fn current_status(
    store: &impl Read,
    namespace: &str,
    source: (&str, &str),
    id: &str,
) -> Result<Option<Status>, ReadError> {
    let (at, queue, sub) = find(store, namespace, source.0, source.1)?;
    if let Some(then) = joins::untimed_waiter(
        store,
        at.queue,
        source.0,
        joins::epoch(at.queue, &queue),
        id,
    )? {
        let now_ms = time::now_ms(store)?;
        let row = row::Status {
            published_at_ms: now_ms,
            ..row::Status::default()
        };
        let Some(finished_at_ms) = then.cancelled_ms else {
            return Ok(Some(as_delayed(status_from_row(row), then.due_ms)));
        };
        if now_ms < finished_at_ms.saturating_add(sub.keep_status_ms) {
            return Ok(Some(status_from_row(row::Status {
                outcome: EventKind::Cancelled.into(),
                finished_at_ms,
                ..row
            })));
        }
    }
    let Some(found) = status(store, namespace, source, id)? else {
        return Ok(None);
    };
    if found
        .finished
        .as_ref()
        .is_none_or(|finished| finished.outcome != EventKind::Cancelled)
    {
        return Ok(Some(found));
    }
    let place = key::status(
        SubId {
            sub: sub.status_set,
            ..at
        },
        id_of(id),
    );
    let kept: row::Status = row::get(store, &place)?.unwrap_or_default();
    if kept.relayed_as == 0 {
        return Ok(Some(found));
    }
    Ok(store
        .get(&key::parcel(kept.relayed_as))?
        .map(|_| as_delayed(found, kept.finished_at_ms)))
}

fn as_delayed(status: Status, due_at_ms: u64) -> Status {
    Status {
        message: Peeked {
            state: State::Delayed,
            due_at_ms,
            ..status.message
        },
        finished: None,
        ..status
    }
}
