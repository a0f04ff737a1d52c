//! Finds offsets by time or at the ends of a log, and deletes records.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, ListOffsetsRequest, ListOffsetsResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};
use quorate_machine::read::{LogInfo, Wanted};
use quorate_service::Context;

use super::LEADER_EPOCH;
use crate::caller::Caller;
use crate::fault::{ErrorFields as _, Fault};
use crate::settings::Configs;
use crate::wire::encode::{Record, messages};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const LATEST_TIME: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// A search reads this many bytes before it yields to other tasks.
const PAGE_BYTES: usize = 256 << 10;

pub(crate) async fn list(caller: &Caller, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut led = caller.partitions(true);
    let mut topics = Vec::new();
    let is_committed = request.isolation_level == 1;
    for topic in request.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let find = async {
                let (context, log) = led.find_once(&topic.name, one.partition_index).await?;
                match one.timestamp {
                    EARLIEST | EARLIEST_LOCAL => Ok((-1, log.bounds.start.cast_signed())),
                    LATEST => Ok((
                        -1,
                        if is_committed {
                            log.bounds.stable
                        } else {
                            log.bounds.end
                        }
                        .cast_signed(),
                    )),
                    LATEST_TIME => find_max_timestamp(caller, &context, &log, is_committed).await,
                    LATEST_TIERED => Ok((-1, -1)),
                    time @ 0.. if caller.version == 0 => {
                        search_in_version_0(caller, &context, &log, time).await
                    }
                    time @ 0.. => search(caller, &context, &log, time, is_committed).await,
                    _ => Err(Code::UnsupportedVersion.into()),
                }
            };
            let found = find.await.map_err(Fault::for_read);
            let error_code = found.code();
            let (timestamp, offset) = found.unwrap_or((-1, -1));
            let leader_epoch = if caller.version >= 4 && offset >= 0 {
                LEADER_EPOCH
            } else {
                -1
            };
            let partition_index = one.partition_index;
            partitions.push(build!(ListOffsetsPartitionResponse {
                partition_index,
                error_code,
                timestamp,
                offset,
                leader_epoch
            }));
        }
        topics.push(build!(ListOffsetsTopicResponse {
            name: topic.name,
            partitions
        }));
    }
    build!(ListOffsetsResponse { topics })
}

/// Finds an offset by time for `ListOffsets` version 0, rounding down as Kafka does. Clients of
/// that version treat -1 as the end, and may write records without timestamps.
async fn search_in_version_0(
    caller: &Caller,
    context: &Context,
    log: &LogInfo,
    time: i64,
) -> Result<(i64, i64), Fault> {
    if let found @ (_, 0..) = search(caller, context, log, time, false).await? {
        return Ok(found);
    }
    let offset = log.bounds.end.saturating_sub(1).max(log.bounds.start);
    let last = caller.service().records(
        context,
        &log.name,
        Wanted {
            offset,
            needs_one: true,
            ..Wanted::default()
        },
    )?;
    let has_later = last
        .stretches
        .iter()
        .any(|it| it.published_at_ms > time.cast_unsigned());
    Ok((
        -1,
        if has_later {
            log.bounds.start
        } else {
            log.bounds.end
        }
        .cast_signed(),
    ))
}

/// Finds the record with the latest timestamp. A log stores its latest timestamp, so a full scan is
/// needed only if the record with that timestamp was deleted or aborted.
async fn find_max_timestamp(
    caller: &Caller,
    context: &Context,
    log: &LogInfo,
    is_committed: bool,
) -> Result<(i64, i64), Fault> {
    if log.settings.is_some()
        && let found @ (_, 0..) = search(
            caller,
            context,
            log,
            log.latest_ms.cast_signed(),
            is_committed,
        )
        .await?
    {
        return Ok(found);
    }
    search(caller, context, log, LATEST_TIME, is_committed).await
}

/// Returns the timestamp and offset of the first record at or after `time`. If `time` is
/// `LATEST_TIME`, finds the first record with the highest timestamp.
async fn search(
    caller: &Caller,
    context: &Context,
    log: &LogInfo,
    time: i64,
    is_committed: bool,
) -> Result<(i64, i64), Fault> {
    let service = caller.service();
    let mut from_time_ms = time.max(0).cast_unsigned();
    let mut found = (-1, -1);
    // Only a Kafka topic can use the time index. An ordinary queue's records may have timestamps
    // that the index lacks, so scan such a queue from the start.
    let mut offset = if log.settings.is_some() {
        service.offset_at(context, &log.name, from_time_ms)?
    } else {
        log.bounds.start
    };
    while offset < log.bounds.end {
        tokio::task::yield_now().await;
        caller.charge_steps(1).await?;
        let wanted = Wanted {
            offset,
            bytes_max: PAGE_BYTES,
            needs_one: true,
            is_committed,
            from_time_ms,
        };
        let records = match service
            .records(context, &log.name, wanted)
            .map_err(Fault::from)
        {
            // Retention deleted the records during the search. Return a code that clients retry.
            Err(fault) if fault.code == Code::OffsetOutOfRange => Err(Code::KafkaStorageError)?,
            records => records?,
        };
        for stretch in &records.stretches {
            for (offset, message) in messages(stretch) {
                let time_ms = Record::of(message)
                    .time_ms
                    .unwrap_or(stretch.published_at_ms as i64);
                if time_ms >= from_time_ms.cast_signed() {
                    found = (time_ms, offset.cast_signed());
                    from_time_ms = time_ms.cast_unsigned() + 1;
                    if time != LATEST_TIME {
                        return Ok(found);
                    }
                } else if time == LATEST_TIME && found.1 < 0 {
                    // If no record has a timestamp, return the first offset, as Kafka does.
                    found.1 = offset.cast_signed();
                }
            }
        }
        if std::mem::replace(&mut offset, records.next) == records.next {
            break;
        }
    }
    Ok(found)
}

pub(crate) async fn find_epoch_end(
    caller: &Caller,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut led = caller.partitions(true);
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for partition in topic.partitions.iter().map(|one| one.partition) {
            let found = led
                .find(&topic.topic, partition)
                .await
                .map_err(Fault::for_read);
            let error_code = found.code();
            let (leader_epoch, end_offset) = found.map_or((-1, -1), |(_, log)| {
                (LEADER_EPOCH, log.bounds.end.cast_signed())
            });
            partitions.push(build!(EpochEndOffset {
                error_code,
                partition,
                leader_epoch,
                end_offset
            }));
        }
        topics.push(build!(OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions
        }));
    }
    build!(OffsetForLeaderEpochResponse { topics })
}

pub(crate) async fn delete_records(
    caller: &Caller,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let mut led = caller.partitions(true);
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let trim = async {
                let (context, log) = led.find_once(&topic.name, one.partition_index).await?;
                if log.settings.is_none() || !Configs::of(&log).has_policy("delete") {
                    return Err(Code::PolicyViolation.into());
                }
                let offset = (one.offset != LATEST)
                    .then(|| u64::try_from(one.offset))
                    .transpose();
                let offset = offset.map_err(|_| Code::OffsetOutOfRange)?;
                Ok(caller
                    .service()
                    .trim_log(&context, &topic.name, offset)
                    .await?
                    .cast_signed())
            };
            let trimmed: Result<i64, Fault> = trim.await;
            let partition_index = one.partition_index;
            let error_code = trimmed.code();
            let low_watermark = trimmed.unwrap_or(-1);
            partitions.push(build!(DeleteRecordsPartitionResult {
                partition_index,
                error_code,
                low_watermark
            }));
        }
        topics.push(build!(DeleteRecordsTopicResult {
            name: topic.name,
            partitions
        }));
    }
    build!(DeleteRecordsResponse { topics })
}
