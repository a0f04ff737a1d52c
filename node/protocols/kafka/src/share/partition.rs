//! Acquires and acknowledges the records of one partition for a share group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::share_fetch_response::AcquiredRecords;
use parking_lot::Mutex;
use quorate_machine::command::Outcome;
use quorate_machine::limits::SETTLE_RANGES_MAX;
use quorate_machine::read::LogInfo;
use quorate_service::error::{CommandError, QueryError};
use quorate_service::logs::Watch;
use quorate_service::messages::receive::{COUNT_MAX, Encode, Receive, Received};
use quorate_service::messages::settle::Range;
use quorate_service::{Context, Service};
use tokio::time::Instant;

use super::subscription_name;
use crate::caller::Caller;
use crate::fault::Fault;
use crate::settings::Configs;
use crate::state::connection::{Key, Leases};
use crate::state::topics::Topic;
use crate::topics::names_in_replicas;
use crate::wire::encode::Writer;

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// Offset ranges as first and last offset, with one acknowledgement type for the whole range or one
/// per offset.
pub(super) type Acks = Vec<(i64, i64, Vec<i8>)>;

/// A subscription in a partition that this node leads.
pub(super) struct Source {
    pub(super) context: Context,
    log: LogInfo,
    subscription: String,
    pub(super) watch: Option<Watch>,
}

#[derive(Default)]
pub(super) struct Acquired {
    pub(super) records: Bytes,
    pub(super) ranges: Vec<AcquiredRecords>,
    pub(super) count: u32,
    pub(super) lease_ms: u64,
}

impl Source {
    pub(super) async fn find(
        caller: &Caller,
        group: &str,
        keys: impl Iterator<Item = Key>,
    ) -> BTreeMap<Key, Result<Self, Fault>> {
        let keys = Vec::from_iter(keys);
        let names = names_in_replicas(caller, keys.clone()).await;
        let mut led = caller.partitions(false);
        let mut found = BTreeMap::new();
        for key @ (topic, partition) in keys {
            let find = async {
                let (context, log) = led
                    .find(names.get(&topic).ok_or(Code::UnknownTopicId)?, partition)
                    .await?;
                if Topic::of(&log).id() != topic {
                    return Err(Code::UnknownTopicId.into());
                }
                Ok(Self {
                    watch: caller.service().watch_log(&context, &log),
                    context,
                    log,
                    subscription: subscription_name(group),
                })
            };
            found.insert(key, find.await);
        }
        found
    }

    /// Whether messages are ready. Returns false if the subscription is missing; the group's next
    /// heartbeat creates it.
    pub(super) fn has_ready(&self, service: &Service) -> Result<bool, Fault> {
        service.term(&self.context)?;
        match service.ready(&self.context, &self.log.name, &self.subscription) {
            Err(QueryError::Refused(_)) => Ok(false),
            ready => Ok(ready? > 0),
        }
    }

    /// Leases ready records, up to `count` records and `bytes` bytes. If `needs_one` is set, the
    /// first record may exceed `bytes`.
    pub(super) async fn acquire(
        &self,
        caller: &Caller,
        member: &str,
        count: u32,
        bytes: usize,
        needs_one: bool,
        leases: &mut Leases,
    ) -> Result<Option<Acquired>, Fault> {
        let service = caller.service();
        let queue = self.log.name.clone();
        // Do not wait for response memory if the request already holds some for an earlier
        // partition. Waiting could deadlock.
        let memory = caller.gateway.budgets().responses.share(&*caller.owner);
        let reserved = if needs_one {
            None
        } else {
            memory.try_acquire(bytes)
        };
        if !needs_one && reserved.is_none() {
            return Ok(None);
        }
        let leased = LeaseList::default();
        let encode = response_encoder(&self.log, bytes, needs_one, Arc::clone(&leased));
        let name = member
            .chars()
            .filter(char::is_ascii_graphic)
            .take(64)
            .collect();
        let wanted = Receive {
            queue,
            subscription: self.subscription.clone(),
            count: count.min(COUNT_MAX),
            bytes,
            name,
            has_memory: !needs_one,
            ..Receive::default()
        };
        let (records, permit) = service.receive(&self.context, wanted, encode).await?;
        caller
            .permits
            .lock()
            .extend(permit.filter(|_| !records.is_empty()));
        caller
            .usage
            .lock()
            .memory
            .extend(reserved.map(|_| memory.charge(records.len())));
        let mut acquired = Acquired {
            records,
            ..Acquired::default()
        };
        let (mut leased, fitting) = std::mem::take(&mut *leased.lock());
        self.release(
            service,
            leased.split_off(fitting).into_iter().map(|it| (it.0, it.1)),
        )
        .await;
        for (position, token, attempt, left_ms) in leased {
            let offset = (position - self.log.bounds.base).cast_signed();
            leases.insert(
                offset,
                (token, Instant::now() + Duration::from_millis(left_ms)),
            );
            acquired.count += 1;
            acquired.lease_ms = acquired.lease_ms.max(left_ms);
            let delivery_count = attempt.min(i16::MAX as u32) as i16;
            match acquired.ranges.last_mut() {
                Some(last)
                    if (last.last_offset + 1, last.delivery_count) == (offset, delivery_count) =>
                {
                    last.last_offset = offset
                }
                _ => acquired.ranges.push(build!(AcquiredRecords {
                    first_offset: offset,
                    last_offset: offset,
                    delivery_count
                })),
            }
        }
        Ok((acquired.count > 0).then_some(acquired))
    }

    /// Releases leases, given by position and token, without counting an attempt. A receive may
    /// lease one message more than fits its byte limit. Clients reject an oversized response, so
    /// the extra message is released.
    async fn release(&self, service: &Service, leases: impl Iterator<Item = (u64, u64)>) {
        let range = |(first_position, first_token)| Range {
            first_position,
            count: 1,
            first_token,
            outcome: Outcome::Release,
            delay_ms: 0,
            reason: String::new(),
            report: None,
            is_failure: false,
        };
        for some in Vec::from_iter(leases.map(range)).chunks(SETTLE_RANGES_MAX) {
            // If this fails, the leases expire.
            let source = (self.log.name.as_str(), self.subscription.as_str());
            drop(
                service
                    .settle_leases(&self.context, source, some.to_vec())
                    .await,
            );
        }
    }

    /// Settles the acknowledged records that this session still leases. Fails if any record in
    /// `acks` is no longer leased.
    pub(super) async fn acknowledge(
        &self,
        service: &Service,
        leases: &mut Leases,
        acks: &Acks,
    ) -> Result<(), Fault> {
        let mut ranges = BTreeMap::new();
        let mut is_stale = false;
        // Limit the leases visited, since overlapping ranges would visit the same leases
        // repeatedly.
        let mut visits_left = 2 * leases.len();
        for (first, last, types) in acks {
            let count = last
                .checked_sub(*first)
                .and_then(|it| usize::try_from(it).ok())
                .ok_or(Code::InvalidRequest)?
                + 1;
            if ![1, count].contains(&types.len()) {
                return Err(Code::InvalidRequest.into());
            }
            let gaps = types.iter().filter(|it| **it == GAP).count() * (count / types.len());
            let held = leases.range(first..=last).count();
            visits_left = visits_left.checked_sub(held).ok_or(Code::InvalidRequest)?;
            is_stale |= held + gaps < count;
            for (offset, (first_token, _)) in leases.range(first..=last) {
                // Map Kafka's release to Quorate's retry, because Quorate's release would not count
                // an attempt. Use a delay of 1 ms, because 0 would select the subscription's
                // backoff.
                let (outcome, delay_ms, reason) =
                    match types[(offset - first) as usize % types.len()] {
                        GAP | ACCEPT => (Outcome::Ack, 0, ""),
                        RELEASE => (Outcome::Retry, 1, ""),
                        REJECT => (Outcome::Park, 0, "rejected by a share consumer"),
                        _ => return Err(Code::InvalidRequest.into()),
                    };
                let first_position = self.log.bounds.base + offset.cast_unsigned();
                let reason = reason.into();
                ranges.insert(
                    *offset,
                    Range {
                        first_position,
                        count: 1,
                        first_token: *first_token,
                        outcome,
                        delay_ms,
                        reason,
                        report: None,
                        is_failure: false,
                    },
                );
            }
        }
        let (offsets, ranges): (Vec<_>, Vec<_>) = ranges.into_iter().unzip();
        for (offsets, some) in offsets
            .chunks(SETTLE_RANGES_MAX)
            .zip(ranges.chunks(SETTLE_RANGES_MAX))
        {
            let results = service
                .settle_leases(
                    &self.context,
                    (&self.log.name, &self.subscription),
                    some.to_vec(),
                )
                .await?;
            is_stale |= results.iter().any(Result::is_err);
            leases.retain(|offset, _| offsets.binary_search(offset).is_err());
        }
        if is_stale {
            Err(Code::InvalidRecordState.into())
        } else {
            Ok(())
        }
    }
}

/// The position, token, attempt and remaining time of each lease, and how many of them fit the
/// response.
type LeaseList = Arc<Mutex<(Vec<(u64, u64, u32, u64)>, usize)>>;

/// Returns a function that encodes as many leased messages as fit in `bytes`, and records all
/// leases in `noted`. If `needs_one` is set, the first message always fits.
fn response_encoder(log: &LogInfo, bytes: usize, needs_one: bool, noted: LeaseList) -> Encode {
    let base = log.bounds.base;
    let has_append_times = Configs::of(log).has_append_times();
    Box::new(move |received: &Received| {
        let mut all = Vec::from_iter(&received.deliveries);
        all.sort_unstable_by_key(|it| it.position);
        let mut size = 0;
        let mut fitting = 0;
        for one in &all {
            if size + one.message.len() > bytes && !(needs_one && fitting == 0) {
                break;
            }
            size += one.message.len();
            fitting += 1;
        }
        let mut writer = Writer::new(size, has_append_times);
        all[..fitting]
            .iter()
            .for_each(|it| writer.push(it.position - base, it.published_at_ms, &it.message));
        let each = all
            .iter()
            .map(|it| (it.position, it.token, it.attempt, it.lease_left_ms));
        *noted.lock() = (Vec::from_iter(each), fitting);
        Ok::<_, CommandError>(writer.finish())
    })
}
