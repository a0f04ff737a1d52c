//! Fetch. The gateway leaves out aborted records itself, and has no fetch sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{Either, select, select_all};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use quorate_machine::read::{LogBounds, Wanted};
use quorate_node::service::logs::Watch;
use quorate_node::service::{Context, Service};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::caller::Caller;
use crate::fault::{Fault, Told as _};
use crate::limits::{FETCH_BYTES_MAX, FETCH_WAIT_MAX, REQUEST_PARTITIONS_MAX};
use crate::topics::settings::Configs;
use crate::wire::encode::{Writer, messages};

/// A fetch that has too little so far reads again at most this often.
const REREAD_AFTER: Duration = Duration::from_millis(10);

type Source = Result<(Context, Watch), Fault>;

pub(crate) async fn fetch(caller: &Caller, request: FetchRequest) -> FetchResponse {
    if request.session_id != 0 {
        return build!(FetchResponse { error_code: Code::FetchSessionIdNotFound.code() });
    }
    let mut deadline =
        Instant::now() + FETCH_WAIT_MAX.min(Duration::from_millis(request.max_wait_ms.max(0) as u64));
    let (service, mut partitions, mut sources) =
        (caller.service(), caller.partitions(true), Vec::<Source>::new());
    let mut named = BTreeSet::new();
    for topic in &request.topics {
        for one in &topic.partitions {
            tokio::task::coop::consume_budget().await;
            let found = match sources.len() {
                ..REQUEST_PARTITIONS_MAX if named.insert((&topic.topic, one.partition)) => {
                    partitions.find(&topic.topic, one.partition).await
                }
                _ => Err(Code::InvalidRequest.into()),
            };
            sources.push(
                found.and_then(|(context, log)| Ok((context.clone(), service.watch_log(&context, &log)?))),
            );
        }
    }
    let mut shards = BTreeMap::new();
    shards.extend(sources.iter().flatten().map(|(context, _)| (context.shard(), context)));
    let owner = shards.values().next().map_or("", |context| context.owner());
    loop {
        // Before the read, so that no change is missed.
        let changes = Vec::from_iter(sources.iter().flatten().map(|(_, watch)| Box::pin(watch.changed())));
        let read = || {
            let (response, bytes, has_failed) = read_all(service, &request, &sources);
            // The response is copied once more when it is encoded.
            ((response, bytes, has_failed), 2 * bytes)
        };
        let ((response, bytes, has_failed), permit) = service.within_send_budget(owner, read).await;
        let is_enough = bytes >= (request.min_bytes.max(0) as usize).min(FETCH_BYTES_MAX / 2);
        if is_enough || has_failed || changes.is_empty() || Instant::now() >= deadline {
            caller.permits.lock().extend(permit);
            return response;
        }
        drop((response, permit));
        if bytes > 0 {
            sleep_until(deadline.min(Instant::now() + REREAD_AFTER)).await;
        }
        let deposed =
            select_all(Vec::from_iter(shards.values().map(|context| Box::pin(service.deposed(context)))));
        // A node that is stopping may still count as the leader, so waiting again would never yield.
        if let Ok(Either::Right(_)) = timeout_at(deadline, select(select_all(changes), deposed)).await {
            deadline = Instant::now();
        }
    }
}

/// Returns the response, the size of its records, and whether a partition has an error.
fn read_all(service: &Service, request: &FetchRequest, sources: &[Source]) -> (FetchResponse, usize, bool) {
    let (mut sources, mut bytes, mut has_failed) = (sources.iter(), 0, false);
    let (bytes_max, is_committed) =
        (FETCH_BYTES_MAX.min(request.max_bytes.max(0) as usize), request.isolation_level == 1);
    let mut responses = Vec::new();
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for (one, source) in topic.partitions.iter().zip(&mut sources) {
            let bytes_max = bytes_max.saturating_sub(bytes).min(one.partition_max_bytes.max(0) as usize);
            let wanted = Wanted { bytes_max, needs_one: bytes == 0, is_committed, ..Wanted::default() };
            let source = source.as_ref().map_err(Clone::clone);
            let read = source.and_then(|(context, _)| read(service, (context, &topic.topic), one, wanted));
            let read = read.map_err(Fault::of_read);
            let (partition_index, error_code) = (one.partition, read.code());
            let offset =
                |of: fn(&LogBounds) -> u64| read.as_ref().map_or(-1, |(bounds, _)| of(bounds).cast_signed());
            let records = read.as_ref().map(|(_, records)| records.clone()).unwrap_or_default();
            (bytes, has_failed) = (bytes + records.len(), has_failed || read.is_err());
            partitions.push(build!(PartitionData {
                partition_index,
                error_code,
                high_watermark: offset(|it| it.end),
                last_stable_offset: offset(|it| it.stable),
                log_start_offset: offset(|it| it.start),
                records: Some(records),
            }));
        }
        responses.push(build!(FetchableTopicResponse { topic: topic.topic.clone(), partitions }));
    }
    (build!(FetchResponse { responses }), bytes, has_failed)
}

fn read(
    service: &Service,
    (context, topic): (&Context, &str),
    asked: &FetchPartition,
    wanted: Wanted,
) -> Result<(LogBounds, bytes::Bytes), Fault> {
    service.term(context)?;
    let offset = u64::try_from(asked.fetch_offset).map_err(|_| Code::OffsetOutOfRange)?;
    let records = service.records(context, topic, Wanted { offset, ..wanted })?;
    // After the records, so that none of them is beyond these bounds.
    let log = service.log(context, topic)?;
    let bytes = records.stretches.iter().map(|it| it.messages.len() + 4 * it.lengths.len()).sum();
    let mut writer = Writer::new(bytes, Configs::of(&log).has_append_times());
    for stretch in &records.stretches {
        messages(stretch).for_each(|(offset, message)| writer.push(offset, stretch.published_at_ms, message));
    }
    writer.skip_to(offset, records.next);
    Ok((log.bounds, writer.finish()))
}
