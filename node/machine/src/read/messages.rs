//! Reads a queue like a log: all stored messages from a position or a time onward, acknowledged or
//! not.

use bytes::Bytes;

use super::error::ReadError;
use super::numbers::numbers_from;
use super::rows::queue_row;
use crate::command::{Start, StartKind};
use crate::limits::{PEEK_ROWS_MAX, READ_BYTES_MAX};
use crate::log::Hidden;
use crate::lookup;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::subs::retain;
use crate::tables::QueueId;
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::Skipped;
use crate::tables::time::now_ms;

/// A stored message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The message's position in its queue.
    pub position: u64,
    /// When the message was published, in replicated time.
    pub published_at_ms: u64,
    /// When the message is or was due, after any rescheduling; `None` if no message of its batch
    /// was delayed.
    pub due_ms: Option<u64>,
    /// The encoded [`crate::message::Message`].
    pub message: Bytes,
}

/// A page of stored messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The queue's id, as in [`Applied::queues`](crate::Applied::queues).
    pub queue: u64,
    /// The messages, in order of position. If the queue retains the latest message of each key,
    /// superseded messages are omitted.
    pub messages: Vec<Stored>,
    /// The ranges of positions between `from` and `next` that are no longer stored, ascending and
    /// half-open. Superseded messages are not listed, unless they cannot be told apart from
    /// messages deleted by an age, size or count limit.
    pub missing: Vec<(u64, u64)>,
    /// The position at which the page begins, resolved from the requested start.
    pub from: u64,
    /// The position at which the next page starts. If it equals `end`, there is nothing more yet.
    pub next: u64,
    /// The position of the next message to be published, or of the first in an open Kafka
    /// transaction.
    pub end: u64,
}

/// Reads stored messages from `start`: at most `count`, and at most [`READ_BYTES_MAX`] bytes unless
/// a single message is longer. A call skips at most [`PEEK_ROWS_MAX`] superseded messages, so a
/// page may be short. A position below the first stored one is not an error: the page lists what is
/// missing. Refused if there is no such queue, or the position is past the end.
pub fn messages(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    start: &Start,
    count: u64,
) -> Result<Page, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let row = queue_row(store, id)?;
    let end = row.next_position;
    let trimmed_to = row.log.map_or(0, |log| log.start.min(end));
    let first = chunk::first_from(store, id, 0)?
        .map_or(end, |chunk| chunk.first)
        .max(trimmed_to);
    let stable = row.stable_end().max(first);
    let from = match StartKind::try_from(start.kind) {
        Ok(StartKind::Unspecified | StartKind::Earliest) => first,
        Ok(StartKind::Latest) => stable,
        Ok(StartKind::Position) => start.at.max(1),
        Ok(StartKind::Time) => {
            lookup::check_not_in_future(start.at, now_ms(store)?)?;
            chunk::at_time(store, id, start.at, first, end)?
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
    if from > end && from <= numbers_from(store)? {
        // The reader is past the end because messages that it had read were later lost. Return an
        // empty page until new messages arrive.
        return Ok(Page {
            queue: id.queue,
            messages: Vec::new(),
            missing: Vec::new(),
            from,
            next: from,
            end: from,
        });
    }
    if from > end {
        return Err(Refusal::OutOfRange {
            position: from,
            first,
            next: end,
        }
        .into());
    }
    // If only the latest message per key is retained, an absent message at or after `removed_to`
    // counts as superseded. An earlier one may instead have been removed by another retention
    // limit, or deleted with an earlier queue of this name.
    let removed_to = row.passed_to.max(row.former_last + 1).max(trimmed_to);
    let is_log = row.log.is_some();
    let end = stable.max(from);
    let missing_end = if row.settings.retain.latest_per_key || is_log {
        removed_to
    } else {
        u64::MAX
    };
    let page = Page {
        queue: id.queue,
        messages: Vec::new(),
        missing: Vec::new(),
        from,
        next: from,
        end,
    };
    let mut builder = PageBuilder {
        page,
        missing_end,
        skipped: row.skipped,
        count,
        bytes: 0,
        superseded: 0,
    };
    builder.skip_to(trimmed_to.max(from));
    while builder.page.next < end && (builder.page.messages.len() as u64) < count {
        let at = builder.page.next;
        let chunk = chunk::at_or_after(store, id, at)?.filter(|chunk| chunk.first < end);
        builder.skip_to(chunk.as_ref().map_or(end, |chunk| chunk.first));
        if let Some(chunk) = chunk
            && !builder.add_chunk(store, id, &chunk, &Hidden::of(store, id, is_log, &chunk)?)?
        {
            break;
        }
    }
    Ok(builder.page)
}

/// A page under construction, with the counters that limit it.
struct PageBuilder {
    page: Page,
    /// Absent messages count as missing only below this position. From here on, they were
    /// superseded by a later message of their key.
    missing_end: u64,
    /// Positions skipped after a data loss, which always count as missing.
    skipped: Vec<Skipped>,
    count: u64,
    bytes: usize,
    superseded: usize,
}

impl PageBuilder {
    /// Advances the page to `position`, and records the skipped positions as missing messages.
    fn skip_to(&mut self, position: u64) {
        let from = self.page.next;
        let to = position.min(self.missing_end);
        if from < to {
            self.page.missing.push((from, to));
        }
        let lost = self
            .skipped
            .iter()
            .map(|one| (one.from.max(from).max(to), one.to.min(position)));
        self.page
            .missing
            .extend(lost.filter(|(from, to)| from < to));
        self.page.next = self.page.next.max(position);
    }

    /// Adds the remaining messages of a chunk to the page. Returns false if they do not all fit.
    fn add_chunk(
        &mut self,
        store: &impl Read,
        id: QueueId,
        chunk: &Chunk,
        hidden: &Hidden,
    ) -> Result<bool, StoreError> {
        let mut body = None;
        while self.page.next < chunk.end() {
            let position = self.page.next;
            if hidden.contains(position) || retain::is_superseded(store, id, chunk, position)? {
                self.superseded += 1;
                if self.superseded > PEEK_ROWS_MAX {
                    return Ok(false);
                }
                self.page.next += 1;
                continue;
            }
            if self.page.messages.len() as u64 >= self.count {
                return Ok(false);
            }
            let body = match &body {
                Some(body) => body,
                None => body.insert(chunk::body(store, id, chunk)?),
            };
            let bytes = chunk.bytes(position, position + 1) as usize;
            if self.bytes + bytes > READ_BYTES_MAX && !self.page.messages.is_empty() {
                return Ok(false);
            }
            self.bytes += bytes;
            let message = chunk.detached_message(body, position)?;
            let published_at_ms = chunk.published_at_ms();
            self.page.messages.push(Stored {
                position,
                published_at_ms,
                due_ms: chunk
                    .has(crate::message::DELAYED)
                    .then(|| chunk.due_ms(position)),
                message,
            });
            self.page.next += 1;
        }
        Ok(true)
    }
}
