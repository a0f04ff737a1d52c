//! Handles Fetch. The gateway omits aborted records itself, and does not support fetch sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{Either, select, select_all};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use quorate_machine::read::{LogBounds, Records, Wanted};
use quorate_service::Context;
use quorate_service::logs::Watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::caller::Caller;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::{FETCH_BYTES_MAX, FETCH_WAIT_MAX, ITEM_BYTES, REQUEST_PARTITIONS_MAX};
use crate::settings::Configs;
use crate::state::topics::Topic;
use crate::topics::names_in_replicas;
use crate::wire::encode::{Writer, messages};
use crate::wire::{message_sets, topic_name};

/// Initial delay before a fetch with too little data reads again. It doubles up to
/// [`POLL_INTERVAL`].
const REREAD_AFTER: Duration = Duration::from_millis(10);

/// The delay before a fetch reads again is at least this multiple of the last read's duration.
const REREAD_FACTOR: u32 = 10;

/// How often a fetch polls if it could not register a watch, or reserve memory for waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum extra reads that one fetch makes to get past offset gaps (ranges without records).
const GAP_READS_MAX: usize = 32;
/// Maximum offset gaps (ranges without records) that a connection remembers between fetches.
const GAPS_MAX: usize = 64;
/// The first Fetch version that names topics by id.
const BY_ID: i16 = 13;
/// The first Fetch version whose clients reliably skip commit markers. Older ones may mistake a
/// marker for a record.
const SKIPS_MARKERS: i16 = 11;

type Source = Result<(Context, Option<Watch>), Fault>;

/// Finds each partition of the request, and fills in the names of its topics.
async fn find_sources(caller: &Caller, request: &mut FetchRequest) -> Vec<Source> {
    let is_by_id = caller.version >= BY_ID;
    let ids = request
        .topics
        .iter()
        .filter(|_| is_by_id)
        .filter_map(|it| Some((it.topic_id, it.partitions.first()?.partition)));
    let names = names_in_replicas(caller, Vec::from_iter(ids)).await;
    let mut partitions = caller.partitions(true);
    let mut sources = Vec::new();
    for topic in &mut request.topics {
        names
            .get(&topic.topic_id)
            .inspect(|name| topic.topic = topic_name(name));
        for one in &topic.partitions {
            let found = match sources.len() {
                REQUEST_PARTITIONS_MAX.. => Err(Code::InvalidRequest.into()),
                _ if is_by_id && topic.topic.is_empty() => Err(Code::UnknownTopicId.into()),
                _ => partitions.find_once(&topic.topic, one.partition).await,
            };
            sources.push(match found {
                Ok((_, log)) if is_by_id && Topic::of(&log).id() != topic.topic_id => {
                    Err(Code::UnknownTopicId.into())
                }
                found => found.map(|(context, log)| {
                    (context.clone(), caller.service().watch_log(&context, &log))
                }),
            });
        }
    }
    sources
}

pub(crate) async fn fetch(caller: &Caller, mut request: FetchRequest) -> FetchResponse {
    if request.session_id != 0 {
        return build!(FetchResponse {
            error_code: Code::FetchSessionIdNotFound.code()
        });
    }
    let mut deadline = Instant::now()
        + FETCH_WAIT_MAX.min(Duration::from_millis(request.max_wait_ms.max(0) as u64));
    let service = caller.service();
    let sources = find_sources(caller, &mut request).await;
    let may_wait = caller.move_to_waiting_budget();
    let mut shards = BTreeMap::new();
    shards.extend(
        sources
            .iter()
            .flatten()
            .map(|(context, _)| (context.shard(), context)),
    );
    let owner = shards
        .values()
        .next()
        .map_or(&*caller.owner, |context| context.owner());
    let mut reread_after = REREAD_AFTER;
    loop {
        // Subscribe before the read, so that no change is missed.
        let changes = Vec::from_iter(
            sources
                .iter()
                .flatten()
                .flat_map(|(_, watch)| watch)
                .map(|it| Box::pin(it.changed())),
        );
        let mut read_time = Duration::ZERO;
        let read = || {
            let began = Instant::now();
            let (response, bytes, has_failed) = read_all(caller, &request, &sources);
            read_time = began.elapsed();
            // Count the bytes twice, because the response is copied once more when it is encoded.
            (
                (response, bytes, has_failed),
                2 * bytes + ITEM_BYTES * (sources.len() + request.topics.len()),
            )
        };
        let ((response, bytes, has_failed), permit) = service.within_send_budget(owner, read).await;
        let is_enough = bytes >= (request.min_bytes.max(0) as usize).min(FETCH_BYTES_MAX / 2);
        let is_due = is_enough || has_failed || sources.is_empty() || Instant::now() >= deadline;
        if is_due || !may_wait {
            caller.permits.lock().extend(permit);
            return response.with_throttle_time_ms(if is_due {
                0
            } else {
                caller.throttle(POLL_INTERVAL)
            });
        }
        drop((response, permit));
        if changes.len() < sources.len() {
            sleep_until(deadline.min(Instant::now() + POLL_INTERVAL)).await;
            continue;
        }
        if bytes > 0 {
            sleep_until(deadline.min(Instant::now() + reread_after.max(REREAD_FACTOR * read_time)))
                .await;
            reread_after = POLL_INTERVAL.min(2 * reread_after);
        }
        let deposed = select_all(Vec::from_iter(
            shards
                .values()
                .map(|context| Box::pin(service.deposed(context))),
        ));
        // Respond at once if this node is deposed or stopping. A stopping node may still count as
        // the leader, so waiting again would spin.
        if let Ok(Either::Right(_)) =
            timeout_at(deadline, select(select_all(changes), deposed)).await
        {
            deadline = Instant::now();
        }
    }
}

/// Returns the response, the size of its records, and whether a partition has an error.
fn read_all(
    caller: &Caller,
    request: &FetchRequest,
    sources: &[Source],
) -> (FetchResponse, usize, bool) {
    let mut sources = sources.iter();
    let mut bytes = 0;
    let mut has_failed = false;
    let bytes_max = FETCH_BYTES_MAX.min(request.max_bytes.max(0) as usize);
    let is_committed = request.isolation_level == 1;
    let mut gap_reads = 0;
    let mut responses = Vec::new();
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for (one, source) in topic.partitions.iter().zip(&mut sources) {
            let bytes_max = bytes_max
                .saturating_sub(bytes)
                .min(one.partition_max_bytes.max(0) as usize);
            let wanted = Wanted {
                bytes_max,
                needs_one: bytes == 0,
                is_committed,
                ..Wanted::default()
            };
            let source = source.as_ref().map_err(Clone::clone);
            let read = source.and_then(|(context, _)| {
                read_partition(caller, context, &topic.topic, one, wanted, &mut gap_reads)
            });
            let read = read.map_err(Fault::for_read);
            let partition_index = one.partition;
            let error_code = read.code();
            let offset = |of: fn(&LogBounds) -> u64| {
                read.as_ref()
                    .map_or(-1, |(bounds, _)| of(bounds).cast_signed())
            };
            let records = read
                .as_ref()
                .map(|(_, records)| records.clone())
                .unwrap_or_default();
            bytes += records.len();
            has_failed = has_failed || read.is_err();
            partitions.push(build!(PartitionData {
                partition_index,
                error_code,
                high_watermark: offset(|it| it.end),
                last_stable_offset: offset(|it| it.stable),
                log_start_offset: offset(|it| it.start),
                records: Some(records),
            }));
        }
        responses.push(build!(FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions
        }));
    }
    (build!(FetchResponse { responses }), bytes, has_failed)
}

fn read_partition(
    caller: &Caller,
    context: &Context,
    topic: &str,
    asked: &FetchPartition,
    wanted: Wanted,
    gap_reads: &mut usize,
) -> Result<(LogBounds, bytes::Bytes), Fault> {
    let service = caller.service();
    service.term(context)?;
    let offset = u64::try_from(asked.fetch_offset).map_err(|_| Code::OffsetOutOfRange)?;
    let skips_markers = wanted.is_committed || caller.version >= SKIPS_MARKERS;
    let mut records = service.records(context, topic, Wanted { offset, ..wanted })?;
    let is_in_gap = |records: &Records| records.stretches.is_empty() && records.next > offset;
    if caller.version < 4 && is_in_gap(&records) {
        let queue = service.log(context, topic)?.queue;
        let known = caller.peer.gaps.lock().remove(&(context.shard(), queue));
        records.next = known
            .filter(|gap| gap.start == offset)
            .map_or(records.next, |gap| gap.end);
    }
    // Newer clients are moved past an offset gap by a commit marker, which older clients cannot
    // handle. For an older client, keep reading until the first record after the gap is found.
    let mut from = offset;
    let may_skip = skips_markers || *gap_reads == 0;
    while !skips_markers && *gap_reads < GAP_READS_MAX {
        if !records.stretches.is_empty()
            || std::mem::replace(&mut from, records.next) == records.next
        {
            break;
        }
        records = service.records(
            context,
            topic,
            Wanted {
                offset: from,
                ..wanted
            },
        )?;
        // Count a read towards `GAP_READS_MAX` only if it advanced. A gap at the end of a log is
        // read again by every fetch, and must not use up the reads that other partitions need.
        *gap_reads += usize::from(records.next > from);
    }
    // Read the log's bounds after the records, so that no returned record lies beyond the bounds.
    let log = service.log(context, topic)?;
    if caller.version < 4 {
        if is_in_gap(&records) && records.next < log.bounds.end {
            let mut gaps = caller.peer.gaps.lock();
            if gaps.len() == GAPS_MAX {
                gaps.pop_last();
            }
            gaps.insert((context.shard(), log.queue), offset..records.next);
        }
        return Ok((
            log.bounds,
            encode_message_set(&records, u8::from(caller.version >= 2), wanted.bytes_max),
        ));
    }
    let bytes = records
        .stretches
        .iter()
        .map(|it| it.messages.len() + 4 * it.lengths.len())
        .sum();
    let mut writer = Writer::new(bytes, Configs::of(&log).has_append_times());
    for stretch in &records.stretches {
        messages(stretch)
            .for_each(|(offset, message)| writer.push(offset, stretch.published_at_ms, message));
    }
    let is_at_end = records.next
        >= if wanted.is_committed {
            log.bounds.stable
        } else {
            log.bounds.end
        };
    let is_stuck = may_skip && records.stretches.is_empty() && records.next > from && !is_at_end;
    if is_stuck || is_at_end && skips_markers {
        writer.skip_to(offset, records.next);
    }
    Ok((log.bounds, writer.finish()))
}

/// Encodes records in format 0 or 1. These formats take more space than stored messages, so
/// `bytes_max` is enforced again here.
fn encode_message_set(records: &Records, format: u8, bytes_max: usize) -> bytes::Bytes {
    let mut set = Vec::new();
    for stretch in &records.stretches {
        for (offset, message) in messages(stretch) {
            if set.is_empty() || set.len() + message.len() < bytes_max {
                message_sets::write(&mut set, format, offset, stretch.published_at_ms, message);
            } else {
                return set.into();
            }
        }
    }
    set.into()
}
