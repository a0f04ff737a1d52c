//! Reads messages without leasing them.

use std::ops::Range;

use bytes::Bytes;

use super::error::ReadError;
use super::rows::find;
use crate::compression::Body;
use crate::limits::{PAGE_MAX, PEEK_BYTES_MAX, PEEK_ROWS_MAX};
use crate::store::{Read, StoreError};
use crate::subs::lanes;
use crate::subs::runs::{self, Run};
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::{self, Consumer, Sub};
use crate::tables::{Failure, Failures, LaneId, SubId, key};

const COUNT_DEFAULT: u32 = 20;

/// A message's state in a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum State {
    /// The message could be leased now.
    Ready,
    /// The message is leased to a consumer.
    Leased,
    /// The message is not due yet.
    Delayed,
    /// The message waits for its retry backoff.
    Retrying,
    /// The message is parked.
    Parked,
    /// The subscription has finished with the message, which is still stored.
    Done,
}

/// A message as returned by a peek.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peeked {
    /// The message's position in its queue.
    pub position: u64,
    /// The message's state in the subscription.
    pub state: State,
    /// Whether the message is parked only because an earlier message of its key is parked.
    pub with_key: bool,
    /// The delivery attempt: failures so far, plus one. 0 if the message is done, since the count
    /// is then no longer stored.
    pub attempt: u32,
    /// When the message was published, in replicated time.
    pub published_at_ms: u64,
    /// The token of the message's current lease; 0 if it is not leased.
    pub token: u64,
    /// The label of the consumer that holds the message, if it is leased.
    pub consumer: String,
    /// When the message's lease, delay or backoff ends, in replicated time; 0 in any other state.
    pub due_at_ms: u64,
    /// The most recent failures for which a reason was given, oldest first.
    pub failures: Vec<Failure>,
    /// The encoded [`crate::message::Message`].
    pub message: Bytes,
}

/// A range of consecutive messages that are in the same state.
struct Stretch {
    first: u64,
    end: u64,
    run: Option<Run>,
    state: State,
}

/// Reads messages from position `from` (0 means the oldest) that are in `state`, or all unfinished
/// messages if `state` is `None`. Returns at most `count` (0 means 20, more than 1000 mean 1000),
/// and the position to continue from, which is 0 at the end of the queue. A call reads at most
/// [`PEEK_ROWS_MAX`] rows and [`PEEK_BYTES_MAX`] bytes, so a page may be short. Refused if there is
/// no such subscription.
pub fn peek(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
    from: u64,
    count: u32,
    state: Option<State>,
) -> Result<(Vec<Peeked>, u64), ReadError> {
    let is_wanted = |found| state.map_or(found != State::Done, |state| state == found);
    peek_where(store, namespace, (queue, sub), (from, count), is_wanted)
}

/// Reads messages without leasing them like [`peek`], but selects any set of states.
pub fn peek_where(
    store: &impl Read,
    namespace: &str,
    (queue, sub): (&str, &str),
    (from, count): (u64, u32),
    is_wanted: impl Fn(State) -> bool,
) -> Result<(Vec<Peeked>, u64), ReadError> {
    let (id, queue, sub) = find(store, namespace, queue, sub)?;
    let scanned = from..sub.scanned_end(queue.next_position);
    Ok(peek_range(store, id, &sub, scanned, count, is_wanted)?)
}

/// Reads the messages within `positions` like [`peek_where`]. Messages that the subscription has
/// not scanned yet count as ready.
pub(super) fn peek_range(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    positions: Range<u64>,
    count: u32,
    is_wanted: impl Fn(State) -> bool,
) -> Result<(Vec<Peeked>, u64), StoreError> {
    let count = if count == 0 {
        COUNT_DEFAULT
    } else {
        count.min(PAGE_MAX)
    } as usize;
    let tail = positions.end;
    let mut page = Page {
        id,
        found: Vec::new(),
        count,
        bytes: 0,
        rows: 0,
        chunk: None,
    };
    let mut at = positions.start.max(1);
    while at < tail {
        if page.rows >= PEEK_ROWS_MAX {
            return Ok((page.found, at));
        }
        let stretch = same_state_range_at(store, id, sub, at, tail)?;
        page.rows += 1;
        if is_wanted(stretch.state)
            && let Some(stopped_at) = page.add(store, &stretch)?
        {
            return Ok((page.found, stopped_at));
        }
        at = stretch.end;
    }
    Ok((page.found, 0))
}

/// Describes one message, without its bytes. Returns `None` if the subscription is done with it.
pub(super) fn peek_unfinished(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    position: u64,
) -> Result<Option<Peeked>, StoreError> {
    let stretch = same_state_range_at(store, id, sub, position, position + 1)?;
    let chunk = if stretch.state == State::Done {
        None
    } else {
        chunk::at(store, id.queue, position)?
    };
    chunk
        .map(|chunk| {
            to_peeked(
                store,
                id,
                &stretch,
                position,
                chunk.published_at_ms(),
                Bytes::new(),
            )
        })
        .transpose()
}

/// The longest range of messages that starts at `at` and shares one state. `at` must be below
/// `tail`.
fn same_state_range_at(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    at: u64,
    tail: u64,
) -> Result<Stretch, StoreError> {
    if at >= sub.cursor {
        return Ok(Stretch {
            first: at,
            end: tail,
            run: None,
            state: State::Ready,
        });
    }
    let covering = runs::before(store, id, at.saturating_add(1))?.filter(|run| run.end() > at);
    if let Some(run) = covering {
        // Messages that wait behind others of their key count as parked if the key is parked. One
        // range may mix parked and unparked keys, so check each message.
        let singly = run.state == runs::State::Waiting && sub.queued_parked > 0;
        let state = match run.state {
            runs::State::Leased { .. } => State::Leased,
            runs::State::Waiting if singly && is_key_parked(store, id, at)? => State::Parked,
            runs::State::Ready | runs::State::Waiting => State::Ready,
            runs::State::Retrying { .. } => State::Retrying,
            runs::State::Delayed { .. } => State::Delayed,
            runs::State::Parked | runs::State::Blocked => State::Parked,
        };
        let end = if singly { at + 1 } else { run.end() };
        return Ok(Stretch {
            first: at,
            end,
            run: Some(run),
            state,
        });
    }
    let end = runs::first_from(store, id, at)?.map_or(sub.cursor, |run| run.first);
    Ok(Stretch {
        first: at,
        end,
        run: None,
        state: State::Done,
    })
}

fn is_key_parked(store: &impl Read, id: SubId, position: u64) -> Result<bool, StoreError> {
    let lane = lanes::lane_at(store, id.queue, position)?;
    lanes::is_parked(store, LaneId { sub: id, lane })
}

/// A page under construction, with the counters that limit it.
struct Page {
    id: SubId,
    found: Vec<Peeked>,
    count: usize,
    bytes: usize,
    rows: usize,
    /// The most recently read chunk, with its body.
    chunk: Option<(Chunk, Body)>,
}

impl Page {
    /// Adds a range of messages to the page. Returns the first position that did not fit.
    fn add(&mut self, store: &impl Read, stretch: &Stretch) -> Result<Option<u64>, StoreError> {
        let mut at = stretch.first;
        while at < stretch.end {
            if !self.load_chunk(store, at)? {
                // The chunk was deleted because every subscription is done with it. Skip to the
                // next one.
                at = chunk::first_from(store, self.id.queue, at)?
                    .map_or(stretch.end, |chunk| chunk.first);
                continue;
            }
            let Some((chunk, body)) = &self.chunk else {
                break;
            };
            let bytes = chunk.bytes(at, at + 1) as usize;
            let first = self.found.is_empty();
            let full = self.found.len() == self.count || self.rows >= PEEK_ROWS_MAX;
            if !first && (full || self.bytes + bytes > PEEK_BYTES_MAX) {
                return Ok(Some(at));
            }
            self.bytes += bytes;
            let message = chunk.detached_message(body, at)?;
            let published_at_ms = chunk.published_at_ms();
            self.found.push(to_peeked(
                store,
                self.id,
                stretch,
                at,
                published_at_ms,
                message,
            )?);
            at += 1;
        }
        Ok(None)
    }

    /// Loads the chunk that holds `position` into `self.chunk`. Returns false if the chunk was
    /// deleted.
    fn load_chunk(&mut self, store: &impl Read, position: u64) -> Result<bool, StoreError> {
        if self
            .chunk
            .as_ref()
            .is_some_and(|(chunk, _)| (chunk.first..chunk.end()).contains(&position))
        {
            return Ok(true);
        }
        self.rows += 1;
        let Some(chunk) = chunk::at(store, self.id.queue, position)? else {
            return Ok(false);
        };
        let body = chunk::body(store, self.id.queue, &chunk)?;
        self.chunk = Some((chunk, body));
        Ok(true)
    }
}

fn to_peeked(
    store: &impl Read,
    id: SubId,
    stretch: &Stretch,
    position: u64,
    published_at_ms: u64,
    message: Bytes,
) -> Result<Peeked, StoreError> {
    let (attempt, token, due_at_ms) = match (&stretch.run, stretch.state) {
        (_, State::Done) => (0, 0, 0),
        (None, _) => (1, 0, 0),
        (Some(run), _) => match run.state {
            runs::State::Leased {
                first_token,
                deadline_ms,
                ..
            } => (
                run.attempt,
                first_token + (position - run.first),
                deadline_ms,
            ),
            runs::State::Retrying { at_ms } | runs::State::Delayed { at_ms } => {
                (run.attempt, 0, at_ms)
            }
            _ => (run.attempt, 0, 0),
        },
    };
    let holder: Option<Consumer> = match stretch.run.map(|run| run.state) {
        Some(runs::State::Leased { consumer, .. }) => row::get(store, &key::consumer(consumer))?,
        _ => None,
    };
    let consumer = holder.map(|row| row.label).unwrap_or_default();
    let noted = stretch.run.is_some_and(|run| run.noted);
    let failures: Option<Failures> = if noted {
        row::get(store, &key::failures(id, position))?
    } else {
        None
    };
    let failures = failures.unwrap_or_default().failures;
    let waits = stretch
        .run
        .is_some_and(|run| run.state == runs::State::Waiting);
    Ok(Peeked {
        position,
        state: stretch.state,
        with_key: waits && stretch.state == State::Parked,
        attempt,
        published_at_ms,
        token,
        consumer,
        due_at_ms,
        failures,
        message,
    })
}
