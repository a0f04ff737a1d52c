//! Reads any queue as a log of records with offsets.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::error::ReadError;
use super::numbers::numbers_from;
use super::rows::{queue_row, sub_row};
use super::stat::Stat;
use crate::command::{LogSettings, Settings};
use crate::limits::{PAGE_MAX, PEEK_ROWS_MAX};
use crate::log::{self, Hidden};
use crate::lookup;
use crate::ops::log_settings;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::subs::retain;
use crate::tables::chunk::{self, Chunk};
use crate::tables::key::LogRow;
use crate::tables::row::{self, Appender, Queue};
use crate::tables::time::now_ms;
use crate::tables::{Key, QueueId, key};

pub use crate::tables::row::LogBounds;

/// Describes a queue when it is read as a log with offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogInfo {
    /// The queue's name.
    pub name: String,
    /// An id that distinguishes this queue from earlier and later queues of the same name. It is
    /// the same in all partitions.
    pub origin: u64,
    /// The number of partitions, at least 1.
    pub partitions: u32,
    /// The log settings; `None` for an ordinary queue.
    pub settings: Option<LogSettings>,
    /// The revision of the queue's settings.
    pub revision: u64,
    /// The log's range of offsets in this partition.
    pub bounds: LogBounds,
    /// The queue's id, as in [`Applied::queues`](crate::Applied::queues).
    pub queue: u64,
    /// The latest event time of any message appended to a log queue.
    pub latest_ms: u64,
    /// The ranges of offsets that were skipped after a data loss.
    pub skipped: Vec<std::ops::Range<u64>>,
    /// When the queue was created in this partition.
    pub created_at_ms: u64,
    /// Whether the queue was created soon after a data loss, and so may replace a lost queue.
    pub may_replace_lost: bool,
}

/// The parameters of a read from a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted {
    /// The offset at which to start reading.
    pub offset: u64,
    /// The maximum size of the encoded messages.
    pub bytes_max: usize,
    /// If set, the first message is returned even if it exceeds `bytes_max`.
    pub needs_one: bool,
    /// If set, the read stops at open transactions and skips aborted ones, like Kafka's
    /// `read_committed`.
    pub is_committed: bool,
    /// Batches whose event times are all before this time may be skipped.
    pub from_time_ms: u64,
}

/// A contiguous range of messages in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The offset of the first message.
    pub offset: u64,
    /// When the messages were published.
    pub published_at_ms: u64,
    /// The length of each encoded message.
    pub lengths: Vec<u32>,
    /// The encoded messages, back to back.
    pub messages: Bytes,
}

/// The result of one read from a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The messages that were read, in offset order.
    pub stretches: Vec<Stretch>,
    /// The offset at which the next read should start. All readable messages before it have been
    /// returned.
    pub next: u64,
}

/// The state that a partition keeps for a Kafka-style producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppenderInfo {
    /// The producer's id.
    pub producer: u64,
    /// Identifies the user who may use the producer id. See [`crate::command::Sequence::owner`].
    pub owner: u64,
    /// The producer's epoch.
    pub epoch: u32,
    /// The sequence number of the producer's last message in its current epoch.
    pub last_sequence: Option<u32>,
    /// When the producer last appended, or began or ended a transaction.
    pub used_at_ms: u64,
    /// The first offset of the producer's open transaction, if it has one.
    pub open_from: Option<u64>,
    /// The serial number of the producer's last transaction. See [`crate::command::Mark::serial`].
    pub serial: u64,
}

/// Describes a queue as a log, in the partition that `namespace` names.
pub fn log(store: &impl Read, namespace: &str, queue: &str) -> Result<LogInfo, ReadError> {
    Ok(read_log_info(
        store,
        lookup::whole_queue(store, namespace, queue)?.0,
        queue,
    )?)
}

/// A page of a namespace's queues, described as logs. Paging works as in [`super::queues`].
pub fn logs(
    store: &impl Read,
    namespace: &str,
    after: &str,
) -> Result<(Vec<LogInfo>, bool), ReadError> {
    super::queues::read_page(store, namespace, after, PAGE_MAX, |id, name| {
        read_log_info(store, id, name)
    })
}

fn read_log_info(store: &impl Read, id: QueueId, name: &str) -> Result<LogInfo, StoreError> {
    let row = queue_row(store, id)?;
    let offset = |position: u64| position.saturating_sub(row.base());
    Ok(LogInfo {
        name: name.into(),
        origin: row.origin().unwrap_or(id.queue),
        partitions: row.partitions().max(1),
        settings: if row.log.is_some() {
            log_settings(store, id)?
        } else {
            None
        },
        revision: row.revision,
        bounds: read_bounds(store, id, &row)?,
        queue: id.queue,
        latest_ms: row.log.map_or(0, |log| log.latest_ms),
        skipped: row
            .gaps()
            .map(|it| offset(it.start)..offset(it.end))
            .collect(),
        created_at_ms: row.created_at_ms,
        may_replace_lost: row.may_replace_lost,
    })
}

fn read_bounds(store: &impl Read, id: QueueId, row: &Queue) -> Result<LogBounds, StoreError> {
    let mut first = match row.log {
        Some(_) => 0,
        None => chunk::first_from(store, id, 0)?.map_or(row.next_position, |chunk| chunk.first),
    };
    if row.settings.retain.latest_per_key {
        // As in a compacted Kafka topic, the readable range still includes the offsets of messages
        // that were superseded by a newer message with the same key.
        first = first.min(row.passed_to);
    }
    let bounds = row.log_bounds(first);
    Ok(if planted(Bug::FetchPastStable) {
        LogBounds {
            stable: bounds.end,
            ..bounds
        }
    } else {
        bounds
    })
}

/// The size of a log queue, counted from its first readable offset. Compacted and aborted messages
/// still count.
pub(super) fn log_stat(store: &impl Read, id: QueueId, row: &Queue) -> Result<Stat, StoreError> {
    let LogBounds { base, start, .. } = row.log_bounds(0);
    let last_position = row.next_position - 1;
    let published = row.published_count_from(1);
    let mut stat = Stat {
        last_position,
        published,
        ..Stat::default()
    };
    if let Some(chunk) = chunk::at_or_after(store, id, base + start)? {
        stat.first_position = chunk.first.max(base + start);
        stat.length = row.published_count_from(stat.first_position);
        stat.bytes = row
            .bytes_published
            .saturating_sub(chunk.bytes_up_to(stat.first_position));
        stat.saved_bytes = super::stat::saved_bytes(row, &chunk, stat.first_position, stat.bytes);
        stat.oldest_age_ms = now_ms(store)?.saturating_sub(chunk.published_at_ms());
    }
    Ok(stat)
}

/// The size of a partition as Kafka would measure it.
pub fn log_bytes(store: &impl Read, namespace: &str, queue: &str) -> Result<u64, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let row = queue_row(store, id)?;
    let Some(oldest) = chunk::first_from(store, id, row.passed_to)? else {
        return Ok(0);
    };
    let size = row.log.and_then(|log| log.size);
    let uncounted_to = size.map_or(row.bytes_published, |size| size.uncounted_to);
    Ok(uncounted_to.saturating_sub(oldest.bytes_before())
        + size.map_or(0, |size| size.kept / log::size::BYTE))
}

/// Returns a subscription's settings, the id of its queue, and the subscription's permanent id. The
/// two ids distinguish it from all other subscriptions that have had the same name.
pub fn sub_identity(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    name: &str,
) -> Result<(Settings, [u64; 2]), ReadError> {
    let (id, _) = lookup::whole_queue(store, namespace, queue)?;
    let row = sub_row(store, lookup::sub(store, id, name)?)?;
    Ok((row.settings, [id.queue, row.seat.into()]))
}

/// Reads messages from a log by offset. An offset outside the log is refused, unless it was issued
/// before a data loss.
pub fn records(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    wanted: Wanted,
) -> Result<Records, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let row = queue_row(store, id)?;
    let LogBounds {
        base,
        start,
        stable,
        end,
    } = read_bounds(store, id, &row)?;
    let offset = wanted.offset;
    let mut at = base.saturating_add(wanted.offset);
    if offset < start || offset > end && at > numbers_from(store)?.max(row.next_position) {
        return Err(Refusal::OutOfRange {
            position: offset,
            first: start,
            next: end,
        }
        .into());
    }
    let stop = base + if wanted.is_committed { stable } else { end };
    let mut builder = RecordsBuilder {
        wanted,
        base,
        stretches: Vec::new(),
        bytes: 0,
    };
    let mut rows_read = 0;
    while at < stop && rows_read < PEEK_ROWS_MAX as u64 {
        let Some(chunk) = chunk::at_or_after(store, id, at)?.filter(|chunk| chunk.first < stop)
        else {
            at = stop;
            break;
        };
        let mut hidden = Hidden::of(store, id, row.log.is_some(), &chunk)?;
        hidden.is_aborted &= wanted.is_committed;
        rows_read += if chunk.has_key_hashes() {
            chunk.count()
        } else {
            2
        };
        let is_early = row.log.is_some() && hidden.info.time_ms < wanted.from_time_ms;
        at = match hidden.is_aborted || is_early {
            true => chunk.end(),
            false => builder.add_chunk(store, id, &chunk, &hidden, at.max(chunk.first))?,
        };
        if at < chunk.end() {
            break;
        }
    }
    Ok(Records {
        stretches: builder.stretches,
        next: at - base,
    })
}

struct RecordsBuilder {
    wanted: Wanted,
    base: u64,
    stretches: Vec<Stretch>,
    bytes: usize,
}

impl RecordsBuilder {
    /// Adds as many of a chunk's messages to the result as fit, starting at position `at`. Returns
    /// the next position to read.
    fn add_chunk(
        &mut self,
        store: &impl Read,
        id: QueueId,
        chunk: &Chunk,
        hidden: &Hidden,
        mut at: u64,
    ) -> Result<u64, StoreError> {
        let mut body = None;
        let mut is_full = false;
        let is_skipped = |at| {
            Ok::<_, StoreError>(hidden.contains(at) || retain::is_superseded(store, id, chunk, at)?)
        };
        while at < chunk.end() && !is_full {
            let first = at;
            let mut lengths = Vec::new();
            while at < chunk.end() && !is_skipped(at)? {
                let length = chunk.bytes(at, at + 1) as usize;
                // An empty message still takes space in a response.
                let counted = length.max(size_of::<u64>());
                is_full = self.bytes + counted > self.wanted.bytes_max
                    && !(self.wanted.needs_one && self.bytes == 0);
                if is_full {
                    break;
                }
                self.bytes += counted;
                at += 1;
                lengths.push(length as u32);
            }
            if lengths.is_empty() {
                at += u64::from(!is_full);
                continue;
            }
            let body = match &body {
                Some(body) => body,
                None => body.insert(chunk::body(store, id, chunk)?),
            };
            let offset = first - self.base;
            let published_at_ms = chunk.published_at_ms();
            self.stretches.push(Stretch {
                offset,
                published_at_ms,
                lengths,
                messages: chunk.encoded_messages(body, first, at)?,
            });
        }
        Ok(at)
    }
}

/// Returns an offset such that all earlier messages have event times before `time_ms`. Ordinary
/// queues use the publish time.
pub fn offset_at(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    time_ms: u64,
) -> Result<u64, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let row = queue_row(store, id)?;
    let LogBounds {
        base, start, end, ..
    } = read_bounds(store, id, &row)?;
    let mut low = base + start;
    let mut high = base + end;
    if row.log.is_none() {
        return Ok(chunk::at_time(store, id, time_ms, low, high)? - base);
    }
    while low < high {
        let middle = low + (high - low) / 2;
        match chunk::at_or_after(store, id, middle)? {
            Some(chunk) if log::read_chunk_info(store, id, &chunk)?.latest_ms < time_ms => {
                low = chunk.end()
            }
            _ => high = middle,
        }
    }
    Ok(low - base)
}

/// Lists up to [`PAGE_MAX`] of a partition's producers, starting after the producer id and owner in
/// `after`.
pub fn appenders(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    after: Option<(u64, u64)>,
) -> Result<Vec<AppenderInfo>, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let base = queue_row(store, id)?.base();
    let all = key::log_rows(id, LogRow::Appender);
    let end = all.end();
    let mut found = Vec::new();
    let mut from = after.map_or(all, |after| key::log_appender(id, after).next());
    while found.len() < PAGE_MAX as usize
        && let Some((place, value)) = store.first(&from, &end)?
    {
        let Appender {
            epoch,
            batches,
            used_at_ms,
            transaction,
            serial,
            ..
        } = row::decode(&place, value)?;
        let last_sequence = batches
            .last()
            .map(|last| (last.sequence + last.count - 1) & i32::MAX as u32);
        let open_from = transaction.checked_sub(base);
        let (producer, owner) = key::Fields::of(&place).appender()?;
        found.push(AppenderInfo {
            producer,
            owner,
            epoch,
            last_sequence,
            used_at_ms,
            open_from,
            serial,
        });
        from = Key::read(&place)?.next();
    }
    Ok(found)
}
