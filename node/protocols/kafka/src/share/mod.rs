//! Share groups (KIP-932). A group is a subscription on each of its topics, and an acquired record
//! is a lease.

mod partition;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{Either, select, select_all};
use futures::stream::FuturesUnordered;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse, share_acknowledge_response as acknowledged,
    share_fetch_response as fetched,
};
use kafka_protocol::protocol::StrBytes;
use quorate_machine::command::{CreateSub, LogConfig, OnExhausted, Settings, Start, StartKind};
use quorate_service::error::QueryError;
use quorate_service::{Context, Service};
use quorate_terms::limits::NAME_BYTES_MAX;
use tokio::time::{Instant, sleep_until, timeout_at};
use uuid::Uuid;

use crate::caller::Caller;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::{FETCH_BYTES_MAX, FETCH_WAIT_MAX, ID_BYTES_MAX, REQUEST_PARTITIONS_MAX};
use crate::settings::{self, Configs};
use crate::state::connection::{Key, Leases, Session};
use crate::{groups, ledger};
use partition::{Acks, Source};

/// How many partitions a request acknowledges concurrently.
const CONCURRENCY: usize = 64;
const BACKOFF_MS: u64 = 1;
const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// The polling interval of a share fetch that sees ready messages but fails to lease any. The
/// interval doubles within this range. Such a fetch cannot wait for a change notification instead,
/// because its own failed attempts would trigger one.
const POLL_INTERVAL: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_secs(1);
/// How often a waiting share fetch checks that the node still has its quorum, and that the caller
/// still has permission to consume.
const IDLE_CHECK: Duration = Duration::from_secs(10);
/// How long to throttle a client whose share fetch found no records and cannot wait for any.
const THROTTLE: Duration = Duration::from_millis(200);

/// The name of a group's subscription: the group's own name if that is valid, otherwise a hash.
pub(crate) fn subscription_name(group: &str) -> String {
    let is_allowed = quorate_terms::names::is_name(group) && group.len() <= NAME_BYTES_MAX;
    if is_allowed {
        group.into()
    } else {
        format!("share-{}", ledger::hash_name(group))
    }
}

pub(crate) fn is_subscribed(
    service: &Service,
    context: &Context,
    group: &str,
    topic: &str,
) -> bool {
    service.in_partition(context, 0).is_some_and(|first| {
        service
            .ready(&first, topic, &subscription_name(group))
            .is_ok()
    })
}

/// Creates a group's subscription on a topic, unless it exists. Returns whether it is new.
pub(crate) async fn subscribe(
    service: &Service,
    context: &Context,
    group: &str,
    topic: &str,
    configs: &[LogConfig],
) -> Result<bool, Fault> {
    let name = subscription_name(group);
    let configs = Configs::new(settings::GROUP, configs);
    if is_subscribed(service, context, group, topic) {
        return Ok(false);
    }
    let settings = Settings {
        lease_ms: configs.number("share.record.lock.duration.ms") as u64,
        backoff_first_ms: BACKOFF_MS,
        backoff_last_ms: BACKOFF_MS,
        max_attempts: configs.number("share.delivery.count.limit") as u32,
        on_exhausted: OnExhausted::Park.into(),
        ..Settings::default()
    };
    let (kind, at) = match configs.text("share.auto.offset.reset") {
        "earliest" => (StartKind::Earliest, 0),
        _ => groups::restored::share_start(service, context, topic)?,
    };
    let start = Start {
        kind: kind.into(),
        at,
    };
    Ok(service
        .share_log(
            context,
            CreateSub {
                queue: topic.into(),
                name,
                settings,
                start,
                ..CreateSub::default()
            },
        )
        .await?)
}

/// Deletes the subscription that a share group created. Does nothing if a different subscription
/// now has that name.
pub(crate) async fn unsubscribe(
    service: &Service,
    context: &Context,
    group: &str,
    topic: &str,
    identity: Option<&[u64]>,
) -> Result<(), Fault> {
    let name = subscription_name(group);
    let (settings, found) = match service.sub_identity(context, topic, &name) {
        Err(QueryError::Refused(_)) => return Ok(()),
        found => found?,
    };
    // Older releases did not store the subscription's identity. In that case, recognize a share
    // group's subscription by its unusually short backoff, `BACKOFF_MS`.
    if identity.map_or(settings.backoff_last_ms == BACKOFF_MS, |known| {
        known == found
    }) {
        service.unshare_log(context, topic, &name).await?;
    }
    Ok(())
}

/// Takes the share session out of its connection's state for the duration of one request.
async fn take_session(
    caller: &Caller,
    group: Option<&GroupId>,
    member: Option<&StrBytes>,
    epoch: i32,
    partitions: usize,
) -> Result<Session, Fault> {
    if partitions > REQUEST_PARTITIONS_MAX {
        return Err(Fault::new(Code::InvalidRequest, "too many partitions"));
    }
    let (group, member) = group
        .zip(member.filter(|it| it.len() <= ID_BYTES_MAX))
        .ok_or(Code::InvalidRequest)?;
    groups::permit(
        &caller.admit_anywhere().await?,
        groups::USE_PERMISSIONS,
        group,
    )?;
    let is_own = |it: &Session| it.group == group.as_str() && it.member == member.as_str();
    if epoch == OPEN_EPOCH && !caller.peer.share.lock().as_ref().is_none_or(is_own) {
        release_all(caller).await;
    }
    let mut held = caller.peer.share.lock();
    match held.as_ref().filter(|it| is_own(it)).map(|it| it.epoch) {
        _ if epoch == OPEN_EPOCH => {
            let leases = held.take().map(|old| old.leases).unwrap_or_default();
            Ok(Session {
                group: group.to_string(),
                member: member.to_string(),
                epoch: 1,
                leases,
                ..Session::default()
            })
        }
        Some(next) if [next, CLOSE_EPOCH].contains(&epoch) => Ok(Session {
            epoch: next.checked_add(1).unwrap_or(1),
            ..held.take().unwrap_or_default()
        }),
        Some(_) => Err(Code::InvalidShareSessionEpoch.into()),
        None => Err(Code::ShareSessionNotFound.into()),
    }
}

async fn put_back_session(caller: &Caller, session: Session, epoch: i32) {
    *caller.peer.share.lock() = Some(session);
    if epoch == CLOSE_EPOCH {
        release_all(caller).await;
    }
}

/// Ends the connection's session, and returns its records to the group.
pub(crate) async fn release_all(caller: &Caller) {
    let Some(mut session) = caller.peer.share.lock().take() else {
        return;
    };
    let release = |leases: &Leases| {
        leases
            .keys()
            .map(|offset| (*offset, *offset, vec![partition::RELEASE]))
            .collect()
    };
    let all = session
        .leases
        .iter()
        .map(|(key, leases)| (*key, release(leases)))
        .collect();
    // Records that cannot be released here are released when their leases expire.
    session.acknowledge(caller, all).await;
}

impl Session {
    async fn acknowledge(
        &mut self,
        caller: &Caller,
        acks: BTreeMap<Key, Acks>,
    ) -> BTreeMap<Key, Result<(), Fault>> {
        let sources = Source::find(caller, &self.group, acks.keys().copied()).await;
        let mut parts = sources.into_iter().zip(acks.into_values());
        let mut pending = FuturesUnordered::new();
        let mut results = BTreeMap::new();
        loop {
            for ((key, source), acks) in parts.by_ref().take(CONCURRENCY - pending.len()) {
                let mut leases = self.leases.remove(&key).unwrap_or_default();
                pending.push(async move {
                    let done = async {
                        source?
                            .acknowledge(caller.service(), &mut leases, &acks)
                            .await
                    }
                    .await;
                    (key, done, leases)
                });
            }
            let Some((key, done, leases)) = pending.next().await else {
                return results;
            };
            results.insert(key, done);
            self.leases
                .extend((!leases.is_empty()).then_some((key, leases)));
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Waits for records, and acquires them.
    async fn acquire(
        &mut self,
        caller: &Caller,
        request: &ShareFetchRequest,
    ) -> BTreeMap<Key, Result<partition::Acquired, Fault>> {
        let mut deadline = Instant::now()
            + FETCH_WAIT_MAX.min(Duration::from_millis(request.max_wait_ms.max(0) as u64));
        let mut sources =
            Vec::from_iter(Source::find(caller, &self.group, self.wanted.iter().copied()).await);
        self.turn = (self.turn + 1) % sources.len().max(1);
        sources.rotate_left(self.turn);
        let now = Instant::now();
        self.leases.retain(|_, leases| {
            leases.retain(|_, (_, until)| *until > now);
            !leases.is_empty()
        });
        let mut count = request.max_records.max(0) as u32;
        let mut bytes = FETCH_BYTES_MAX.min(request.max_bytes.max(0) as usize);
        let mut found = BTreeMap::new();
        let mut interval = *POLL_INTERVAL.start();
        let may_wait = caller.move_to_waiting_budget();
        while count > 0 && bytes > 0 && !sources.is_empty() {
            let changes = Vec::from_iter(
                sources
                    .iter()
                    .flat_map(|it| &it.1)
                    .flat_map(|it| &it.watch)
                    .map(|it| Box::pin(it.changed())),
            );
            let mut has_ready = false;
            for (key, source) in &sources {
                if count == 0 || bytes == 0 {
                    break;
                }
                tokio::task::coop::consume_budget().await;
                let leases = self.leases.entry(*key).or_default();
                let needs_one = count == request.max_records as u32;
                let acquired = async {
                    let source = source.as_ref().map_err(Clone::clone)?;
                    // Check for ready messages first, because even an empty receive costs Raft log
                    // entries.
                    if !source.has_ready(caller.service())? {
                        return Ok(None);
                    }
                    has_ready = true;
                    source
                        .acquire(caller, &self.member, count, bytes, needs_one, leases)
                        .await
                };
                if let Some(acquired) = acquired.await.transpose() {
                    let (more, size) = acquired
                        .as_ref()
                        .map_or((0, 0), |it| (it.count, it.records.len()));
                    count = count.saturating_sub(more);
                    bytes = bytes.saturating_sub(size);
                    found.insert(*key, acquired.map_err(Fault::for_read));
                }
            }
            if !found.is_empty() || Instant::now() >= deadline {
                break;
            }
            if !may_wait || changes.len() < sources.len() {
                caller.throttle(THROTTLE);
                break;
            }
            if has_ready {
                sleep_until(deadline.min(Instant::now() + interval)).await;
                interval = (2 * interval).min(*POLL_INTERVAL.end());
                continue;
            }
            interval = *POLL_INTERVAL.start();
            let led = sources.iter().flat_map(|it| &it.1);
            let deposed = led.map(|it| Box::pin(caller.service().deposed(&it.context)));
            let woken = select(select_all(changes), select_all(deposed));
            let woken = timeout_at(deadline.min(Instant::now() + IDLE_CHECK), woken).await;
            // Stop waiting if this node is deposed or stopping. A stopping node may still count as
            // the leader, so waiting again would spin.
            if let Ok(Either::Right(_)) = woken {
                deadline = Instant::now();
            }
        }
        found
    }
}

/// Collects a request's acknowledgements by partition. ShareFetch and ShareAcknowledge have types
/// of the same shape.
macro_rules! acks {
    ($request:expr) => {
        BTreeMap::from_iter($request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|one| {
                let batches = one.acknowledgement_batches.iter();
                let acks = batches.map(|it| {
                    (
                        it.first_offset,
                        it.last_offset,
                        it.acknowledge_types.clone(),
                    )
                });
                ((topic.topic_id, one.partition_index), Acks::from_iter(acks))
            })
        }))
    };
}

/// Groups per-partition results by topic.
fn by_topic<T>(all: impl IntoIterator<Item = (Key, T)>) -> BTreeMap<Uuid, Vec<T>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    all.into_iter()
        .for_each(|((topic, _), one)| topics.entry(topic).or_default().push(one));
    topics
}

pub(crate) async fn fetch(caller: &Caller, request: ShareFetchRequest) -> ShareFetchResponse {
    let epoch = request.share_session_epoch;
    let mut acks = acks!(request);
    let mut session = match take_session(
        caller,
        request.group_id.as_ref(),
        request.member_id.as_ref(),
        epoch,
        acks.len(),
    )
    .await
    {
        Ok(session) => session,
        Err(fault) => {
            return build!(ShareFetchResponse {
                error_code: fault.code.code(),
                error_message: Some(fault.message.into())
            });
        }
    };
    session.wanted.extend(
        acks.keys()
            .take(REQUEST_PARTITIONS_MAX.saturating_sub(session.wanted.len())),
    );
    for topic in &request.forgotten_topics_data {
        for index in &topic.partitions {
            session.wanted.remove(&(topic.topic_id, *index));
        }
    }
    let new = |key: &Key| {
        build!(fetched::PartitionData {
            partition_index: key.1,
            records: Some(Default::default())
        })
    };
    let mut all = BTreeMap::from_iter(acks.keys().map(|key| (*key, new(key))));
    acks.retain(|_, acks| !acks.is_empty());
    for (key, done) in session.acknowledge(caller, acks).await {
        let data = all.entry(key).or_insert_with(|| new(&key));
        data.acknowledge_error_code = done.code();
        data.acknowledge_error_message = done.message();
    }
    let acquired = if epoch == CLOSE_EPOCH {
        BTreeMap::new()
    } else {
        session.acquire(caller, &request).await
    };
    let mut lease_ms = 0;
    for (key, acquired) in acquired {
        let data = all.entry(key).or_insert_with(|| new(&key));
        data.error_code = acquired.code();
        data.error_message = acquired.message();
        let acquired = acquired.unwrap_or_default();
        data.records = Some(acquired.records);
        data.acquired_records = acquired.ranges;
        lease_ms = lease_ms.max(acquired.lease_ms);
    }
    put_back_session(caller, session, epoch).await;
    let listed = |(topic_id, partitions)| {
        build!(fetched::ShareFetchableTopicResponse {
            topic_id,
            partitions
        })
    };
    let responses = by_topic(all).into_iter().map(listed).collect();
    build!(ShareFetchResponse {
        error_message: None,
        acquisition_lock_timeout_ms: lease_ms as i32,
        responses
    })
}

pub(crate) async fn acknowledge(
    caller: &Caller,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let acknowledge = async {
        let acks = acks!(request);
        let epoch = Some(request.share_session_epoch)
            .filter(|it| *it != OPEN_EPOCH)
            .ok_or(Code::InvalidShareSessionEpoch)?;
        let mut session = take_session(
            caller,
            request.group_id.as_ref(),
            request.member_id.as_ref(),
            epoch,
            acks.len(),
        )
        .await?;
        let results = session.acknowledge(caller, acks).await;
        put_back_session(caller, session, epoch).await;
        Ok::<_, Fault>(results)
    };
    let done = acknowledge.await;
    let error_code = done.code();
    let error_message = done.message();
    let to_partition_data = |(key, done): (Key, Result<(), Fault>)| {
        (
            key,
            build!(acknowledged::PartitionData {
                partition_index: key.1,
                error_code: done.code(),
                error_message: done.message()
            }),
        )
    };
    let listed = |(topic_id, partitions)| {
        build!(acknowledged::ShareAcknowledgeTopicResponse {
            topic_id,
            partitions
        })
    };
    let responses = by_topic(done.unwrap_or_default().into_iter().map(to_partition_data))
        .into_iter()
        .map(listed)
        .collect();
    build!(ShareAcknowledgeResponse {
        error_code,
        error_message,
        responses
    })
}
