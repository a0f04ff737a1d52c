//! Reads and verifies log records: recent ones from memory, the rest from disk.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::index::Place;
use super::memory::Memory;
use super::record::{self, HEADER_BYTES};
use super::segment::BLOCK;
use super::shared::Core;
use super::types::{Record, ShardId};
use crate::error::Error;

/// The maximum number of attempts for a read that races with purges. An attempt fails only if
/// another purge happens during it.
const ATTEMPTS: usize = 64;
/// Records at most this far apart are fetched in one read.
const GAP_BYTES_MAX: u64 = 2 * BLOCK;
/// The size limit of one read, unless a single record is larger.
const READ_BYTES_MAX: u64 = 1 << 20;

/// The records of `[from, to)`; see [`Log::read`](super::Log::read).
pub(crate) fn read_records(
    core: &Core,
    from: u64,
    to: u64,
    max_bytes: u64,
) -> Result<Vec<Record>, Error> {
    for _ in 0..ATTEMPTS {
        let Plan { stored, recent } =
            plan_read(&core.memory.read(), core.shard, from, to, max_bytes)?;
        if let Some(mut records) = read_from_disk(core, from, &stored)? {
            records.extend(recent);
            return Ok(records);
        }
    }
    Err(record::corrupt_record_error(
        core.shard,
        from,
        "it is indexed but missing on disk",
    ))
}

/// Verifies the records in `[from, to)` on disk; see
/// [`Log::verify_on_disk`](super::Log::verify_on_disk).
pub(crate) fn verify_on_disk(
    core: &Core,
    from: u64,
    to: u64,
    max_bytes: u64,
) -> Result<(u64, u64), Error> {
    let mut places = Vec::new();
    let mut bytes = 0;
    let from = {
        let memory = core.memory.read();
        let from = from
            .max(memory.start)
            .max(memory.purged.map_or(0, |id| id.index + 1));
        for place in (from..to).map_while(|index| memory.index.get(index)) {
            if bytes >= max_bytes
                || places
                    .first()
                    .is_some_and(|first: &Place| first.segment != place.segment)
            {
                break;
            }
            bytes += u64::from(place.bytes);
            places.push(place);
        }
        from
    };
    let Some(first) = places.first() else {
        return Ok((to, 0));
    };
    let segment = core.live.read().get(first.segment).cloned();
    segment.inspect(|segment| segment.evict_from_page_cache());
    read_from_disk(core, from, &places)?;
    Ok((from + places.len() as u64, bytes))
}

/// The records that a read returns: first those to fetch from disk, then those cached in memory.
#[derive(Default)]
struct Plan {
    stored: Vec<Place>,
    recent: Vec<Record>,
}

fn plan_read(
    memory: &Memory,
    shard: ShardId,
    from: u64,
    to: u64,
    max_bytes: u64,
) -> Result<Plan, Error> {
    if let Some(purged) = memory
        .purged
        .filter(|purged| from <= purged.index && from < to)
    {
        return Err(Error::Purged {
            shard,
            index: from,
            purged: purged.index,
        });
    }
    let end = to.min(memory.last.map_or(0, |id| id.index + 1));
    let mut plan = Plan::default();
    let mut left = max_bytes;
    if from < memory.start {
        return Ok(plan);
    }
    for index in from..end {
        let recent = memory.recent(index);
        let place = if recent.is_none() {
            memory.index.get(index)
        } else {
            None
        };
        let bytes = match (recent, place) {
            (Some(recent), _) => recent.payload.len(),
            (None, Some(place)) => place.bytes as usize - HEADER_BYTES,
            (None, None) => {
                return Err(record::corrupt_record_error(
                    shard,
                    index,
                    "the record is missing",
                ));
            }
        };
        if index > from && bytes as u64 > left {
            break;
        }
        left = left.saturating_sub(bytes as u64);
        plan.recent.extend(recent.cloned());
        plan.stored.extend(place);
    }
    Ok(plan)
}

/// Reads the records from `from` on; `None` if they were purged meanwhile.
fn read_from_disk(
    core: &Core,
    from: u64,
    mut places: &[Place],
) -> Result<Option<Vec<Record>>, Error> {
    let mut records = Vec::with_capacity(places.len());
    while let Some(first) = places.first() {
        let (group, rest) = places.split_at(coalesced_count(places));
        let Some(segment) = core.live.read().get(first.segment).cloned() else {
            return Ok(None);
        };
        let start = u64::from(first.at);
        let end = group
            .last()
            .map_or(start, |last| u64::from(last.at) + u64::from(last.bytes));
        let index = from + records.len() as u64;
        let read = || {
            let bytes = Bytes::from(segment.read(start, (end - start) as usize)?);
            decode(core.shard, index, &bytes, group)
        };
        let found = read().or_else(|error| {
            // Retry from the disk, because the corruption may be only in the page cache.
            tracing::warn!(%error, "log read failed; dropping the page cache and retrying");
            segment.evict_from_page_cache();
            read()
        });
        records.extend(found?);
        places = rest;
    }
    Ok(Some(records))
}

/// How many of the leading records can be fetched in one read.
fn coalesced_count(places: &[Place]) -> usize {
    let end = |place: &Place| u64::from(place.at) + u64::from(place.bytes);
    let can_join = |pair: &[Place]| {
        let close = u64::from(pair[1].at)
            .checked_sub(end(&pair[0]))
            .is_some_and(|gap| gap <= GAP_BYTES_MAX);
        let short = end(&pair[1]).saturating_sub(u64::from(places[0].at)) <= READ_BYTES_MAX;
        pair[0].segment == pair[1].segment && close && short
    };
    1 + places.windows(2).take_while(|pair| can_join(pair)).count()
}

fn decode(
    shard: ShardId,
    from: u64,
    bytes: &Bytes,
    places: &[Place],
) -> Result<Vec<Record>, Error> {
    let start = places.first().map_or(0, |first| first.at);
    let record = |(index, place): (u64, &Place)| {
        let at = (place.at - start) as usize;
        let (record, header) =
            record::decode(shard, index, &bytes.slice(at..at + place.bytes as usize))?;
        if header.checksum != place.checksum && !planted(Bug::ChecksumIgnored) {
            return Err(record::corrupt_record_error(
                shard,
                index,
                "it differs from the record written",
            ));
        }
        Ok(record)
    };
    (from..).zip(places).map(record).collect()
}
