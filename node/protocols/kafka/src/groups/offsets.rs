//! Committed consumer offsets. Each is a KV key with a JSON value, accessed through `ledger`.
//!
//! A transaction keeps its offsets under separate keys until it is decided.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;
use quorate_machine::command::{Permission, Put, QuotaUse};
use quorate_machine::limits::TRANSACTION_PARTS_MAX;
use quorate_machine::read::KvEntry;
use quorate_machine::versions::JOINS;
use quorate_service::logs::LedgerWrite;
use quorate_service::{Context, Service};
use quorate_terms::names::KAFKA_OFFSET_PREFIX;
use tokio::task::coop::consume_budget;

use super::{Fence, USE_PERMISSIONS, VIEW_PERMISSIONS, admit, permit, restored, with_group};
use crate::caller::{self, Caller};
use crate::fault::{ErrorFields as _, Fault};
use crate::ledger::{self, hash_name};
use crate::limits::{ITEM_BYTES, OFFSET_METADATA_BYTES_MAX};
use crate::state::group::{Committer, Kind, LiveGroup};
use crate::state::topics::is_name;
use crate::wire::{text, topic_name};

/// Maximum offsets per KV transaction. A KV transaction has at most `TRANSACTION_PARTS_MAX` parts.
/// Each offset may need two (a put and a delete), and the write conditions count as parts too.
const KEYS_PER_WRITE: usize = TRANSACTION_PARTS_MAX / 2 - 2;
/// Maximum attempts at a commit that conflicts with changes to its group.
const ATTEMPTS_MAX: u32 = 5;

/// A committed offset.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Offset {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) offset: i64,
    leader_epoch: i32,
    metadata: String,
    /// The id that distinguishes the topic from others that had its name; see
    /// [`quorate_machine::read::LogInfo::origin`].
    origin: u64,
    pub(super) committed_at_ms: u64,
    /// When the group first committed an offset in this partition; `None` if this is that commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    since_ms: Option<u64>,
    /// The KV version at which this offset was first written. If 0 is stored, the version of the KV
    /// key that holds the offset is used instead.
    pub(super) version: u64,
}

impl Offset {
    pub(crate) fn new(
        topic: &str,
        partition: i32,
        offset: i64,
        leader_epoch: i32,
        metadata: Option<&StrBytes>,
    ) -> Self {
        let metadata = metadata.map(ToString::to_string).unwrap_or_default();
        Self {
            topic: topic.into(),
            partition,
            offset,
            leader_epoch,
            metadata,
            ..Self::default()
        }
    }

    pub(super) fn of(entry: &KvEntry) -> Option<Self> {
        let own: Self = serde_json::from_slice(&entry.value).ok()?;
        Some(Self {
            version: if own.version == 0 {
                entry.version
            } else {
                own.version
            },
            ..own
        })
    }

    fn first_commit_ms(&self) -> u64 {
        self.since_ms.unwrap_or(self.committed_at_ms)
    }

    /// The offset's ledger key under a prefix.
    fn key(&self, prefix: &str) -> String {
        format!("{prefix}{}/{}", hash_name(&self.topic), self.partition)
    }

    /// Whether the offset's topic still exists and has not been recreated since the commit. False
    /// if the caller may not see the topic.
    pub(super) fn is_current(&self, service: &Service, context: &Context) -> Result<bool, Fault> {
        match service.log(context, &self.topic).map_err(Fault::from) {
            Err(fault)
                if [
                    Code::UnknownTopicOrPartition,
                    Code::TopicAuthorizationFailed,
                ]
                .contains(&fault.code) =>
            {
                Ok(false)
            }
            log => Ok(log?.origin == self.origin),
        }
    }
}

pub(super) fn committed_prefix(group: &str) -> String {
    format!("{KAFKA_OFFSET_PREFIX}{}/", hash_name(group))
}

/// The key prefix of a group's uncommitted offsets, in the transactions of one producer or of all.
fn pending_prefix(group: &str, producer: Option<i64>) -> String {
    format!(
        "{}{}/{}",
        ledger::prefix("pending"),
        hash_name(group),
        producer.map(|it| format!("{it}/")).unwrap_or_default()
    )
}

pub(super) async fn read(
    service: &Service,
    context: &Context,
    prefix: &str,
) -> Result<Vec<Offset>, Fault> {
    let mut all = Vec::new();
    ledger::scan(service, context, prefix, |entry| {
        all.extend(Offset::of(&entry))
    })
    .await?;
    Ok(all)
}

/// Writes offsets under the key prefix `to`, and deletes them under `from`. Fails if the group or
/// transaction state in `fences` has changed.
pub(super) async fn write(
    service: &Service,
    context: &Context,
    offsets: &[Offset],
    to: Option<&str>,
    from: Option<&str>,
    fences: &[Fence],
) -> Result<(), Fault> {
    let quota_use = if from.is_some() {
        QuotaUse::Exempt
    } else {
        QuotaUse::Reserve
    };
    let write_some = |some: &[Offset]| {
        let put = |it: &Offset| {
            let put = to.map(|to| Put {
                key: it.key(to),
                value: serde_json::to_vec(it).unwrap_or_default().into(),
                ..Put::default()
            });
            // Delete the old key first. In format version 6, the put may need the quota that the
            // delete frees.
            from.map(|from| Put {
                key: it.key(from),
                delete: true,
                ..Put::default()
            })
            .into_iter()
            .chain(put)
        };
        let puts = some.iter().flat_map(put).collect();
        service.write_ledger(
            context,
            LedgerWrite {
                requires: fences.to_vec(),
                puts,
                quota_use,
                ..LedgerWrite::default()
            },
        )
    };
    futures::future::try_join_all(Vec::from_iter(
        offsets.chunks(KEYS_PER_WRITE).map(write_some),
    ))
    .await?;
    Ok(())
}

/// Commits a group's offsets, and returns an error code for each. `transaction` is the producer id
/// and the write condition of a Kafka transaction. If it is given, the offsets are only stored as
/// pending.
pub(crate) async fn store(
    caller: &Caller,
    group: &str,
    by: Committer<'_>,
    offsets: Vec<Offset>,
    transaction: Option<(i64, Fence)>,
) -> Result<Vec<i16>, Fault> {
    let service = caller.service();
    let context = admit(caller, USE_PERMISSIONS, group).await?;
    let mut is_current = false;
    let mut codes = Vec::new();
    let mut valid = BTreeMap::new();
    for offset in offsets {
        consume_budget().await;
        if !is_current && service.log(&context, &offset.topic).is_err() {
            service.catch_up(&context).await?;
            is_current = true;
        }
        let check = || {
            caller::permit(&context, Permission::Consume, &offset.topic)?;
            let log = service.log(
                &context,
                if is_name(&offset.topic) {
                    &offset.topic
                } else {
                    Err(Code::UnknownTopicOrPartition)?
                },
            )?;
            match offset.metadata.len() {
                _ if !(0..log.partitions as i32).contains(&offset.partition) => {
                    Err(Code::UnknownTopicOrPartition.into())
                }
                0..=OFFSET_METADATA_BYTES_MAX => Ok(log.origin),
                _ => Err(Code::OffsetMetadataTooLarge.into()),
            }
        };
        let checked = check().map_err(Fault::for_coordinator);
        codes.push(checked.code());
        let complete = |origin| Offset {
            group: group.into(),
            origin,
            committed_at_ms: service.time_ms(&context),
            ..offset
        };
        valid.extend(checked.map(complete).map(|it| (it.key(""), it)));
    }
    let mut valid = Vec::from_iter(valid.into_values());
    keep_first_commits(service, &context, &mut valid).await?;
    let mut attempts = 0;
    let prefix = transaction.as_ref().map_or_else(
        || committed_prefix(group),
        |(producer, _)| pending_prefix(group, Some(*producer)),
    );
    loop {
        let (_, fence) = with_group(&caller.gateway, &context, group, |live| {
            live.check_commit(by)
        })
        .await?;
        let fences = Vec::from_iter(transaction.iter().map(|it| it.1.clone()).chain([fence]));
        attempts += 1;
        match write(service, &context, &valid, Some(&prefix), None, &fences).await {
            Err(fault) if fault.is_conflict() && attempts < ATTEMPTS_MAX => {}
            done => return done.map(|()| codes),
        }
    }
}

/// Copies the time of the group's first commit from the stored offsets to the new ones. After data
/// loss, that time shows whether the group was already reading the topic.
async fn keep_first_commits(
    service: &Service,
    context: &Context,
    all: &mut [Offset],
) -> Result<(), Fault> {
    // Do not record the time in format version 6. It makes the stored value larger, and that
    // version rejects any growth once the quota is reached.
    if service.active_version(context)? < JOINS {
        return Ok(());
    }
    for offset in all {
        consume_budget().await;
        let entry = service.ledger_entry(context, &offset.key(&committed_prefix(&offset.group)))?;
        let replaced = entry
            .as_ref()
            .and_then(Offset::of)
            .filter(|it| it.origin == offset.origin);
        offset.since_ms = replaced.map(|it| it.first_commit_ms());
    }
    Ok(())
}

/// Commits or discards a transaction's pending offsets, once it has committed or aborted.
pub(crate) async fn resolve(
    service: &Service,
    context: &Context,
    group: &str,
    producer: i64,
    commits: bool,
    fence: Fence,
) -> Result<(), Fault> {
    let from = pending_prefix(group, Some(producer));
    let to = committed_prefix(group);
    let mut offsets = read(service, context, &from).await?;
    for offset in &mut offsets {
        consume_budget().await;
        // As in Kafka, the offset that was sent last wins, even if its transaction ends first.
        let key = offset.key(&to);
        let current = service
            .ledger_entry(context, &key)?
            .and_then(|entry| Offset::of(&entry));
        if let Some(later) = current.filter(|it| it.version > offset.version) {
            *offset = later;
        }
    }
    write(
        service,
        context,
        &offsets,
        commits.then_some(&to),
        Some(&from),
        &[fence],
    )
    .await
}

/// Yields each offset's error code in turn, or the same code for all if the whole commit failed.
pub(crate) fn error_codes(stored: Result<Vec<i16>, Fault>) -> impl FnMut() -> i16 {
    let stored = stored.map_err(Fault::for_coordinator);
    let for_all = stored.code();
    let mut each = stored.unwrap_or_default().into_iter();
    move || each.next().unwrap_or(for_all)
}

async fn store_request(caller: &Caller, request: &OffsetCommitRequest) -> Result<Vec<i16>, Fault> {
    let counts = Vec::from_iter(
        request
            .topics
            .iter()
            .map(|it| (it.name.as_str(), it.partitions.len())),
    );
    caller.charge_partitions(counts).await?;
    let mut offsets = Vec::new();
    for topic in &request.topics {
        offsets.extend(topic.partitions.iter().map(|it| {
            Offset::new(
                &topic.name,
                it.partition_index,
                it.committed_offset,
                it.committed_leader_epoch,
                it.committed_metadata.as_ref(),
            )
        }));
    }
    let generation = request.generation_id_or_member_epoch;
    let instance = request.group_instance_id.as_deref();
    let by = Committer {
        generation,
        member: &request.member_id,
        instance,
        is_transactional: false,
    };
    store(caller, &request.group_id, by, offsets, None).await
}

pub(crate) async fn commit(caller: &Caller, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let mut next = error_codes(store_request(caller, &request).await);
    let mut topics = Vec::new();
    for topic in request.topics {
        let each = topic.partitions.iter().map(|it| {
            build!(OffsetCommitResponsePartition {
                partition_index: it.partition_index,
                error_code: next()
            })
        });
        topics.push(build!(OffsetCommitResponseTopic {
            name: topic.name,
            partitions: each.collect()
        }));
    }
    build!(OffsetCommitResponse { topics })
}

/// The offsets with their error codes, by topic.
type Found = BTreeMap<String, Vec<(Offset, i16)>>;

async fn find_offsets(
    caller: &Caller,
    group: &str,
    wanted: Option<&[(&str, &[i32])]>,
    needs_stable: bool,
) -> Result<Found, Fault> {
    let service = caller.service();
    let context = caller.admit_caught_up().await?;
    permit(&context, VIEW_PERMISSIONS, group)?;
    let counts = Vec::from_iter(
        wanted
            .into_iter()
            .flatten()
            .map(|(topic, each)| (*topic, each.len())),
    );
    caller.charge_partitions(counts).await?;
    // Read pending offsets before committed ones. An offset whose transaction commits in between is
    // then seen by at least one of the two reads.
    let unstable = if needs_stable {
        read(service, &context, &pending_prefix(group, None)).await?
    } else {
        Vec::new()
    };
    let unstable = BTreeSet::from_iter(unstable.into_iter().map(|it| (it.topic, it.partition)));
    let mut known = BTreeMap::new();
    let mut oldest = BTreeMap::new();
    for offset in read(service, &context, &committed_prefix(group)).await? {
        consume_budget().await;
        caller.reserve(2 * (ITEM_BYTES + offset.topic.len() + offset.metadata.len()))?;
        if offset.is_current(service, &context)? {
            let time_ms = oldest.entry(offset.topic.clone()).or_insert(u64::MAX);
            *time_ms = offset.first_commit_ms().min(*time_ms);
            known.insert((offset.topic.clone(), offset.partition), offset);
        }
    }
    let keys: BTreeSet<_> = match wanted {
        Some(all) => all
            .iter()
            .flat_map(|(topic, each)| each.iter().map(|it| ((*topic).to_owned(), *it)))
            .collect(),
        None => known.keys().cloned().collect(),
    };
    let mut found = Found::new();
    for key in keys {
        // Report a missing permission as an error instead of "no offset". Otherwise a consumer that
        // is granted access later would skip to the end of the topic.
        let code = match caller::permit_any(&context, &key.0) {
            Err(_) => Code::TopicAuthorizationFailed.code(),
            Ok(()) if unstable.contains(&key) => Code::UnstableOffsetCommit.code(),
            Ok(()) => 0,
        };
        let offset = known
            .remove(&key)
            .filter(|_| code == 0)
            .unwrap_or_else(|| Offset::new(&key.0, key.1, -1, -1, None));
        found.entry(key.0).or_default().push((offset, code));
    }
    let answers = found.values_mut().flatten().filter(|(_, code)| *code == 0);
    let answers = Vec::from_iter(answers.map(|(offset, _)| offset));
    restored::correct_all(caller, &context, answers, &oldest).await?;
    Ok(found)
}

/// Fetches one group's offsets. This is a macro because the two layouts of `OffsetFetch` have types
/// that differ only in name.
macro_rules! fetch_group {
    ($caller:expr, $request:expr, $asked:expr, $topic:ident, $partition:ident) => {{
        let wanted = $asked.topics.as_ref().map(|all| {
            Vec::from_iter(
                all.iter()
                    .map(|it| (it.name.as_str(), &it.partition_indexes[..])),
            )
        });
        let found = find_offsets(
            $caller,
            &$asked.group_id,
            wanted.as_deref(),
            $request.require_stable,
        )
        .await
        .map_err(Fault::for_coordinator);
        let code = found.code();
        // OffsetFetch version 1 can report errors only per partition, so repeat the error for each.
        let failed = wanted
            .iter()
            .flatten()
            .filter(|_| $caller.version < 2)
            .map(|(topic, all)| {
                (
                    (*topic).to_owned(),
                    all.iter()
                        .map(|it| (Offset::new("", *it, -1, -1, None), code))
                        .collect(),
                )
            });
        let partition = |(it, error_code): (Offset, i16)| {
            build!($partition {
                partition_index: it.partition,
                committed_offset: it.offset,
                committed_leader_epoch: it.leader_epoch,
                metadata: Some(text(&it.metadata)),
                error_code,
            })
        };
        let topic = |(name, all): (String, Vec<_>)| {
            build!($topic {
                name: topic_name(&name),
                partitions: all.into_iter().map(partition).collect()
            })
        };
        (
            code,
            found
                .unwrap_or_else(|_| failed.collect())
                .into_iter()
                .map(topic)
                .collect(),
        )
    }};
}

pub(crate) async fn fetch(caller: &Caller, request: OffsetFetchRequest) -> OffsetFetchResponse {
    if caller.version < 8 {
        let (error_code, topics) = fetch_group!(
            caller,
            request,
            request,
            OffsetFetchResponseTopic,
            OffsetFetchResponsePartition
        );
        return build!(OffsetFetchResponse { error_code, topics });
    }
    let mut groups = Vec::new();
    let mut seen = BTreeSet::new();
    for asked in request
        .groups
        .iter()
        .filter(|it| seen.insert(it.group_id.as_str()))
    {
        let (error_code, topics) = fetch_group!(
            caller,
            request,
            asked,
            OffsetFetchResponseTopics,
            OffsetFetchResponsePartitions
        );
        groups.push(build!(OffsetFetchResponseGroup {
            group_id: asked.group_id.clone(),
            error_code,
            topics
        }));
    }
    build!(OffsetFetchResponse { groups })
}

/// The topics that a group's members consume.
fn subscribed_topics(live: &mut LiveGroup) -> Result<BTreeSet<String>, Fault> {
    if live.state_name() == "Dead" {
        return Err(Code::GroupIdNotFound.into());
    }
    let mut all = BTreeSet::new();
    for member in live.group.members.values() {
        let is_consumer =
            live.group.kind() == Kind::Classic && live.group.protocol_type == "consumer";
        match member.subscription().filter(|_| is_consumer) {
            Some(topics) => all.extend(topics.into_iter().map(str::to_owned)),
            None if live.group.kind() == Kind::Consumer => {
                all.extend(member.topics.iter().chain(&member.matched).cloned())
            }
            None => return Err(Code::NonEmptyGroup.into()),
        }
    }
    Ok(all)
}

pub(crate) async fn delete(caller: &Caller, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let delete = async {
        let service = caller.service();
        let group = request.group_id.as_str();
        let context = admit(caller, USE_PERMISSIONS, group).await?;
        let counts = Vec::from_iter(
            request
                .topics
                .iter()
                .map(|it| (it.name.as_str(), it.partitions.len())),
        );
        caller.charge_partitions(counts).await?;
        let (in_use, fence) =
            with_group(&caller.gateway, &context, group, subscribed_topics).await?;
        let mut topics = Vec::new();
        let mut offsets = BTreeMap::new();
        for topic in &request.topics {
            consume_budget().await;
            let allowed = caller::permit(&context, Permission::Consume, &topic.name)
                .and_then(|()| Ok(service.log(&context, &topic.name)?));
            let error_code = if in_use.contains(topic.name.as_str()) {
                Code::GroupSubscribedToTopic.code()
            } else {
                allowed.code()
            };
            let indexes = || topic.partitions.iter().map(|it| it.partition_index);
            offsets.extend(
                indexes()
                    .filter(|_| error_code == 0)
                    .map(|it| Offset::new(&topic.name, it, -1, -1, None))
                    .map(|it| (it.key(""), it)),
            );
            let partitions = indexes().map(|partition_index| {
                build!(OffsetDeleteResponsePartition {
                    partition_index,
                    error_code
                })
            });
            topics.push(build!(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: partitions.collect()
            }));
        }
        write(
            service,
            &context,
            &Vec::from_iter(offsets.into_values()),
            None,
            Some(&committed_prefix(group)),
            &[fence],
        )
        .await?;
        Ok(topics)
    };
    let done = delete.await.map_err(Fault::for_coordinator);
    build!(OffsetDeleteResponse {
        error_code: done.code(),
        topics: done.unwrap_or_default()
    })
}
