//! Corrects committed offsets that a restore or recovery has rolled back. Otherwise a client would
//! reset to the end, or apply an earlier topic's offset, and skip unread records.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use quorate_machine::command::StartKind;
use quorate_machine::limits::LOST_OFFSETS_MS;
use quorate_machine::read::NUMBERS_PER_MS;
use quorate_service::{Context, Service};

use super::offsets::Offset;
use crate::caller::Caller;
use crate::cluster;
use crate::fault::Fault;
use crate::state::offsets::{End, EndKey};

/// How far the clock of the machine that ran a restore may differ from the cluster's.
const SKEW_MS: u64 = 3_600_000;

/// Corrects the offsets of an `OffsetFetch` response. `oldest` maps each topic to the time of the
/// group's oldest commit.
pub(super) async fn correct_all(
    caller: &Caller,
    context: &Context,
    offsets: Vec<&mut Offset>,
    oldest: &BTreeMap<String, u64>,
) -> Result<(), Fault> {
    let service = caller.service();
    let mut suspects = BTreeMap::new();
    for commit in offsets {
        tokio::task::coop::consume_budget().await;
        let partition = commit.partition.cast_unsigned();
        if let Some(lost_at_ms) = service.loss_time_ms(context, partition)?
            && may_predate_loss(commit, lost_at_ms)
            && (commit.offset >= 0 || is_loss_recent(service, context, lost_at_ms))
            && let Ok(first) = service.log(context, &commit.topic)
            && partition < first.partitions
        {
            // If the group has no commit and the topic may replace a lost one, start at offset 0.
            // The partition may still hold records, even though the topic's definition and the
            // group's commits were lost.
            if commit.offset < 0 && may_replace_lost_topic(service, context, &commit.topic)? {
                commit.offset = 0;
            }
            suspects.insert(
                (commit.topic.clone(), partition),
                (commit, lost_at_ms, first.origin),
            );
        }
    }
    let wanted = suspects.keys().cloned().collect();
    let mut ends = cluster::fetch_bounds(&caller.gateway, context.namespace(), wanted).await;
    let mut known = caller.gateway.known_ends.lock();
    for (place, (commit, lost_at_ms, origin)) in suspects {
        let was_reading = |end: &End| {
            oldest
                .get(&place.0)
                .is_some_and(|time_ms| *time_ms < end.created_at_ms.max(lost_at_ms))
        };
        let namespace = context.namespace().to_owned();
        let key = EndKey {
            lost_at_ms,
            namespace,
            place: place.clone(),
            origin,
        };
        match known.update(key, ends.remove(&place)) {
            // The group has no commit in this partition. It was already reading the topic before
            // the data loss, or before the partition existed, so start at the oldest record.
            Some(end) if commit.offset < 0 && was_reading(end) => {
                commit.offset = end.start.cast_signed()
            }
            Some(end) => commit.offset = corrected_offset(commit, end, lost_at_ms),
            // The partition's bounds are unknown, but the group has never committed in this topic.
            // Do not make the group wait: by starting late, it would skip records in the healthy
            // partitions.
            None if commit.offset < 0 && !oldest.contains_key(&place.0) => {}
            None if is_loss_recent(service, context, lost_at_ms) => {
                return Err(Code::CoordinatorLoadInProgress.into());
            }
            // The bounds are unknown, but the data loss was long ago, so return the commit
            // unchecked. In an idle partition, a commit from before the loss is never replaced.
            // Requiring a check would then block all of the group's partitions whenever the idle
            // partition's shard is down.
            None => {}
        }
    }
    Ok(())
}

/// The offset at which a group should continue in a partition, given its commit and a data loss.
pub(super) fn corrected_offset(commit: &Offset, partition: &End, lost_at_ms: u64) -> i64 {
    let start = partition.start.cast_signed();
    let is_outdated = match commit.offset {
        _ if !may_predate_loss(commit, lost_at_ms) => false,
        // The group has no commit, but one may have been lost together with the partition.
        ..0 => is_new_since_loss(
            partition.created_at_ms,
            partition.skipped.first() == Some(&0),
            lost_at_ms,
        ),
        offset => offset < start || commit.committed_at_ms < partition.created_at_ms,
    };
    if is_outdated { start } else { commit.offset }
}

/// Where a share group's new subscription starts if the group asks for `latest`. After a recent
/// data loss it starts earlier than that, because it may be replacing a lost subscription.
pub(crate) fn share_start(
    service: &Service,
    context: &Context,
    topic: &str,
) -> Result<(StartKind, u64), Fault> {
    Ok(
        match service
            .loss_time_ms(context, 0)?
            .filter(|at_ms| is_loss_recent(service, context, *at_ms))
        {
            None => (StartKind::Latest, 0),
            Some(_) if may_replace_lost_topic(service, context, topic)? => (StartKind::Earliest, 0),
            Some(lost_at_ms) => (StartKind::Time, lost_at_ms.min(service.time_ms(context))),
        },
    )
}

/// Whether a topic was created after a recent data loss. If so, a group without commits may have
/// been reading a lost topic of the same name.
fn may_replace_lost_topic(
    service: &Service,
    context: &Context,
    topic: &str,
) -> Result<bool, Fault> {
    let Some(lost_at_ms) = service.loss_time_ms(context, 0)? else {
        return Ok(false);
    };
    let Ok(log) = service.log(context, topic) else {
        return Ok(false);
    };
    Ok(is_loss_recent(service, context, lost_at_ms)
        && is_new_since_loss(log.created_at_ms, log.may_replace_lost, lost_at_ms))
}

fn is_loss_recent(service: &Service, context: &Context, lost_at_ms: u64) -> bool {
    service.time_ms(context) < lost_at_ms + LOST_OFFSETS_MS
}

/// Whether a commit may predate a data loss. Both its KV version and its time are checked. A loss
/// makes KV versions jump to the current time, but only in the shard that lost data.
fn may_predate_loss(commit: &Offset, lost_at_ms: u64) -> bool {
    commit.version / NUMBERS_PER_MS < lost_at_ms && commit.committed_at_ms < lost_at_ms + SKEW_MS
}

/// Whether all of a partition's records were written after the data loss at `lost_at_ms`, or after
/// a slightly earlier loss.
fn is_new_since_loss(created_at_ms: u64, has_jumped: bool, lost_at_ms: u64) -> bool {
    created_at_ms >= lost_at_ms || has_jumped && created_at_ms + LOST_OFFSETS_MS >= lost_at_ms
}
