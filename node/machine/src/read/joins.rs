//! Reads the state of fan-ins and events: which partition stores it, whether a `Join` would be
//! accepted, and which fan-ins are stalled.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;
use quorate_terms::joins::FAN_IN_PREFIX;
use quorate_terms::partitions;

use super::error::ReadError;
use super::explain::Obstacle;
use super::transit::{Outbound, check_target, outboxes, outboxes_in};
use crate::command::{Cargo, Join, JoinKind};
use crate::joins::{self, Found, Record};
use crate::limits::{PENDING_COPIES_MAX, TRANSIT_BYTES_MAX};
use crate::message::{Message, attributes};
use crate::names::{KvKey, Name};
use crate::reply::{Refusal, Span};
use crate::store::{Read, StoreError};
use crate::subs::runs::{self, State};
use crate::tables::row::{Namespace, Transit};
use crate::tables::{Key, key, row};
use crate::{lookup, quotas};

/// The maximum number of incomplete fan-ins that `explain` reports for one queue.
const FAN_INS_LISTED: usize = 20;
/// All queues share one outbox for relaying `Join`s to another partition. The `Join`s for one
/// blocked queue may fill about `1 / BACKLOG_SHARE` of that outbox.
const BACKLOG_SHARE: u64 = 8;

/// Maps each partition of a namespace that this shard stores to its internal namespace id.
fn partitions_in_this_shard(
    store: &impl Read,
    namespace: &str,
) -> Result<BTreeMap<u32, u32>, ReadError> {
    let plain = Name::or_default("namespace", partitions::split(namespace).0)?;
    let mut found = BTreeMap::from_iter(lookup::find_namespace(store, plain)?.map(|id| (0, id)));
    let Some(all) = key::namespace_name(plain).with_suffix("@") else {
        return Ok(found);
    };
    let mut from = all.clone();
    while let Some((place, _)) = store.first(&from, &all.end())? {
        let name = Key::read(&place)?;
        let number = partitions::split(&String::from_utf8_lossy(&place[1..])).1;
        found.extend(number.zip(row::get_u32(store, &name)?));
        from = name.next();
    }
    Ok(found)
}

/// The lowest partition of a namespace in this shard that stores a fan-in or event under `key`.
pub fn join_home(store: &impl Read, namespace: &str, key: &str) -> Result<Option<u32>, ReadError> {
    let key = KvKey::of(key)?;
    for (number, id) in partitions_in_this_shard(store, namespace)? {
        if !matches!(joins::read(store, id, key)?, Found::Nothing) {
            return Ok(Some(number));
        }
    }
    Ok(None)
}

/// The outboxes through which this shard's partitions of a namespace relay `Join`s.
pub fn step_outboxes(store: &impl Read, namespace: &str) -> Result<Vec<Outbound>, ReadError> {
    let mut found = Vec::new();
    for id in partitions_in_this_shard(store, namespace)?.into_values() {
        found.extend(outboxes_in(
            store,
            &key::outboxes_without_queue(id, Cargo::Joins),
        )?);
    }
    Ok(found)
}

/// Checks whether a `Join` (a change to a fan-in or event) would be accepted if its transaction ran
/// in this partition. A full queue does not cause a refusal, because a relayed join's message can
/// wait for space.
///
/// The caller may omit message fields that do not affect whether the queue accepts the message. If
/// `join.removes` is set, the check assumes that the transaction deletes the join's record first.
pub fn check_join(store: &impl Read, namespace: &str, join: &Join) -> Result<(), ReadError> {
    crate::validate::check_join(&Join {
        removes: false,
        ..join.clone()
    })?;
    let id = lookup::namespace(store, namespace)?;
    let found = joins::read(store, id, KvKey::of(&join.key)?)?;
    let is_new_key = matches!(found, Found::Nothing);
    let record = match found {
        Found::Record(record)
            if join.removes && !(join.keeps_open && record.survives_deletion()) =>
        {
            None
        }
        found => found.into_matching_record(join)?,
    };
    if is_new_key {
        let holds = quotas::read_usage(store, id)?;
        let limit = holds.quotas().keys_max();
        if holds.kv_keys >= limit {
            return Err(Refusal::QuotaReached {
                what: "keys",
                limit,
            }
            .into());
        }
    }
    if record.is_none() || join.kind() == JoinKind::Timeout {
        // Leave `pinned_bytes` out of the quota check. It includes messages that are being relayed,
        // and those may be waiting for this `Join` to be acknowledged. Their source partitions
        // already limit their size.
        let holds = Namespace {
            pinned_bytes: 0,
            ..quotas::read_usage(store, id)?
        };
        quotas::check_bytes(&holds, join.key.len() as u64)?;
    }
    let publishes = match (join.kind(), record.as_ref()) {
        (JoinKind::Signal, _) => false,
        // Treat any child as if it were the last one, which publishes the fan-in's message. The
        // reports of all other children may already be on their way from other partitions.
        (JoinKind::Child, record) => {
            record.is_none_or(|it| it.open_children().is_some())
                || lookup::whole_queue(store, namespace, &join.queue).is_ok()
        }
        (JoinKind::Timeout | JoinKind::Wait, _) => true,
    };
    if publishes && matches!(partitions::split(namespace).1, None | Some(0)) {
        let message = Message::decode(join.message.clone()).unwrap_or_default();
        check_target(
            store,
            (namespace, &join.queue),
            &message,
            attributes(&message),
        )?;
        check_backlog(store, namespace, &join.queue)?;
    }
    Ok(())
}

/// Refuses a `Join` if too many messages for its queue are waiting to be relayed. The source
/// partition keeps each `Join` until its message has arrived. All queues share one outbox for
/// joins, so a single full queue must not be able to fill it.
fn check_backlog(store: &impl Read, namespace: &str, queue: &str) -> Result<(), ReadError> {
    for outbox in outboxes(store, Some(namespace))?
        .into_iter()
        .filter(|outbox| outbox.queue == queue)
    {
        let Transit {
            messages, bytes, ..
        } = row::get(store, &Key::read(&outbox.key)?)?.unwrap_or_default();
        if exceeds_backlog_share(messages, bytes) {
            return Err(Refusal::TransitFull {
                partition: outbox.target,
                messages,
                bytes,
            }
            .into());
        }
    }
    Ok(())
}

fn exceeds_backlog_share(messages: u64, bytes: u64) -> bool {
    messages >= PENDING_COPIES_MAX / BACKLOG_SHARE || bytes >= TRANSIT_BYTES_MAX / BACKLOG_SHARE
}

fn joins_outbox_key(store: &impl Read, namespace: &str) -> Result<Key, ReadError> {
    let to_first = Transit {
        cargo: Cargo::Joins.into(),
        ..Transit::default()
    };
    Ok(key::transit(
        lookup::namespace(store, namespace)?,
        &to_first,
    ))
}

/// Whether this partition's outbox of `Join`s exceeds the share that a single blocked queue may
/// fill. If so, the partition must refuse new `Join`s for any queue with a relay backlog.
pub fn is_crowded_with_joins(store: &impl Read, namespace: &str) -> Result<bool, ReadError> {
    let outbox: Transit =
        row::get(store, &joins_outbox_key(store, namespace)?)?.unwrap_or_default();
    Ok(exceeds_backlog_share(outbox.messages, outbox.bytes))
}

/// For each pair of queue and message key in `messages`, finds the last `Join` that will publish to
/// that queue with that key. Returns their relay numbers. Only `Join`s that this partition is still
/// relaying count. If it is relaying none, the iterator is not consumed.
pub fn joins_ahead<'a>(
    store: &impl Read,
    namespace: &str,
    messages: impl Iterator<Item = (&'a str, Bytes)>,
) -> Result<Vec<Span>, ReadError> {
    let outbox = joins_outbox_key(store, namespace)?;
    if store.get(&outbox)?.is_none() {
        return Ok(Vec::new());
    }
    let tags: BTreeSet<u64> = messages
        .filter_map(|(queue, key)| joins::message_tag(queue, &key))
        .collect();
    let mut found = Vec::new();
    for tag in tags {
        found.extend(
            last_relay_number_with_tag(store, &outbox, tag, &(0..u64::MAX))?
                .map(|last| Span { first: last, last }),
        );
    }
    Ok(found)
}

/// Whether the namespace has partitioned queues, so that other partitions could be relaying
/// `Join`s.
pub fn has_partitioned_queues(store: &impl Read, namespace: &str) -> Result<bool, ReadError> {
    Ok(quotas::read_usage(store, lookup::namespace(store, namespace)?)?.partitioned_queues > 0)
}

/// Which earlier relayed changes to the same fan-in or event a request must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Earlier {
    /// Wait only for deletions of the fan-in or event, and for cancellations of its wait.
    Removals,
    /// Wait for earlier deletions, cancellations and signals of the event.
    Signals,
    /// Wait for all earlier changes to the fan-in or event, including deletions and cancellations.
    Steps,
}

/// Finds the last change to the fan-in or event `key` that still waits in an outbox to another
/// partition, and returns its relay number. Considers only the numbers in `numbers`, and the kinds
/// of change that `earlier` selects.
pub fn last_of_name(
    store: &impl Read,
    outbox: &[u8],
    key: &str,
    numbers: Range<u64>,
    earlier: Earlier,
) -> Result<Option<u64>, ReadError> {
    let outbox = Key::read(outbox)?;
    let last = |tag| last_relay_number_with_tag(store, &outbox, tag, &numbers);
    let step = match earlier {
        Earlier::Removals => None,
        Earlier::Signals => last(joins::signal_tag(key))?,
        Earlier::Steps => last(joins::name_tag(key, false))?,
    };
    Ok(step.max(last(joins::name_tag(key, true))?))
}

fn last_relay_number_with_tag(
    store: &impl Read,
    outbox: &Key,
    tag: u64,
    numbers: &Range<u64>,
) -> Result<Option<u64>, StoreError> {
    if numbers.is_empty() {
        return Ok(None);
    }
    let last = store.last(
        &key::tagged(outbox, tag, numbers.start),
        &key::tagged(outbox, tag, numbers.end),
    )?;
    last.map(|(place, _)| key::last_u64(&place)).transpose()
}

/// Whether the fan-in or event under `key` is incomplete and can still complete. An incomplete
/// fan-in has an unfinished child. An incomplete event has a signal but no wait, or a wait but no
/// signal.
pub fn awaits_step(store: &impl Read, namespace: &str, key: &str) -> Result<bool, ReadError> {
    let id = lookup::namespace(store, namespace)?;
    let Ok(key) = KvKey::of(key) else {
        return Ok(false);
    };
    let then = match joins::read(store, id, key)? {
        Found::Record(Record::Waiting(then)) => then,
        Found::Record(record) => return Ok(record.is_open()),
        _ => return Ok(false),
    };
    // The wait's timer is a delayed message. Check that message too, because the event's stored
    // state does not change when the timer fires or is cancelled.
    let Some(timer) = then.timer else {
        return Ok(false);
    };
    let Some(queue) = lookup::find_queue(store, id, Name::stored(&then.queue)?)? else {
        return Ok(false);
    };
    for (_, sub) in lookup::subs(store, queue)? {
        if runs::at(store, sub, timer)?
            .is_some_and(|run| matches!(run.state, State::Delayed { .. }))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the namespace had partitioned queues before version 7, and so may have the state of
/// fan-ins and events in any partition.
pub fn may_have_old_joins(store: &impl Read, namespace: &str) -> Result<bool, ReadError> {
    let row = quotas::read_usage(store, lookup::namespace(store, namespace)?)?;
    Ok(row.partitioned_queues > 0 && !row.is_partitioned_since_joins)
}

/// Explains which fan-ins and events hold up a queue. Lists the first few incomplete fan-ins that
/// will publish to the queue, and the latest rejection of a relayed `Join` for the queue.
pub(super) fn obstacles(
    store: &impl Read,
    namespace: u32,
    queue: &str,
) -> Result<Vec<Obstacle>, StoreError> {
    let all = key::open_joins(namespace, queue);
    let mut from = key::open_join(namespace, queue, KvKey::stored(FAN_IN_PREFIX)?);
    let mut found = Vec::new();
    for _ in 0..FAN_INS_LISTED {
        let Some((place, _)) = store.first(&from, &all.end())? else {
            break;
        };
        let key = String::from_utf8_lossy(&place[all.len()..]);
        if let Found::Record(record) = joins::read(store, namespace, KvKey::stored(&key)?)? {
            found.extend(fan_in_obstacle(&key, &record));
        }
        from = Key::read(&place)?.next();
    }
    let rejections = joins::rejections(store, namespace)?.last;
    let own = Vec::from_iter(
        rejections
            .into_iter()
            .filter(|one| one.queue == queue || one.queue.is_empty()),
    );
    found.extend(own.last().map(|last| Obstacle::StepRejected {
        name: last.key.clone(),
        reason: last.reason.clone(),
        steps: own.len() as u64,
    }));
    Ok(found)
}

fn fan_in_obstacle(key: &str, record: &Record) -> Option<Obstacle> {
    let children = record.open_children()?;
    Some(Obstacle::FanIn {
        name: key.strip_prefix(FAN_IN_PREFIX)?.into(),
        done: children.done_count(),
        of: children.of,
        missing: children.first_missing_indexes(),
        until_ms: record.due_ms(),
    })
}
