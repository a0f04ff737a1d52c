//! Reads the records of fan-ins and events: where they are, whether a step fits, and which are stalled.

use prost::Message as _;
use quorate_terms::joins::FAN_IN_PREFIX;
use quorate_terms::partitions;

use super::error::ReadError;
use super::explain::Obstacle;
use super::transit::check_target;
use crate::command::{Join, JoinKind};
use crate::joins::{self, Found, Record};
use crate::message::{Message, attributes};
use crate::names::{KvKey, Name};
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::tables::{Key, key, row};
use crate::{lookup, quotas};

/// Incomplete fan-ins that one explanation lists.
const FAN_INS_LISTED: usize = 20;

/// The lowest of this shard's partitions of a namespace that has a record under the key.
pub fn join_home(store: &impl Read, namespace: &str, key: &str) -> Result<Option<u32>, ReadError> {
    let plain = Name::or_default("namespace", partitions::split(namespace).0)?;
    let key = KvKey::of(key)?;
    let has_record = |id| Ok::<_, StoreError>(!matches!(joins::read(store, id, key)?, Found::Nothing));
    if let Some(id) = lookup::find_namespace(store, plain)?
        && has_record(id)?
    {
        return Ok(Some(0));
    }
    let Some(all) = key::namespace_name(plain).then("@") else { return Ok(None) };
    let mut from = all.clone();
    let mut homes = Vec::new();
    while let Some((place, _)) = store.first(&from, &all.end())? {
        let name = Key::read(&place)?;
        if let Some(id) = row::get_u32(store, &name)?
            && has_record(id)?
        {
            homes.extend(partitions::split(&String::from_utf8_lossy(&place[1..])).1);
        }
        from = name.next();
    }
    Ok(homes.into_iter().min())
}

/// Refuses a step that this partition would refuse if the step's transaction ran here. A full queue is no
/// reason, because a relayed step's message can wait for it. Of that message, only the outline is needed.
pub fn check_join(store: &impl Read, namespace: &str, join: &Join) -> Result<(), ReadError> {
    crate::validate::join(join)?;
    let id = lookup::namespace(store, namespace)?;
    let record = joins::read(store, id, KvKey::of(&join.key)?)?.fitting(join)?;
    if record.is_none() {
        let holds = quotas::holds(store, id)?;
        let limit = holds.quotas().keys_max();
        if holds.kv_keys >= limit {
            return Err(Refusal::QuotaReached { what: "keys", limit }.into());
        }
        quotas::check_bytes(&holds, join.key.len() as u64)?;
    }
    let publishes = match (join.kind(), record.as_ref()) {
        (JoinKind::Signal, _) => false,
        (JoinKind::Child, None) => join.of == 1,
        (JoinKind::Child, Some(record)) => {
            record.open_children().is_some_and(|it| it.missing() == [join.index])
        }
        (JoinKind::Timeout | JoinKind::Wait, _) => true,
    };
    if publishes && matches!(partitions::split(namespace).1, None | Some(0)) {
        let message = Message::decode(join.message.clone()).unwrap_or_default();
        check_target(store, (namespace, &join.queue), &message, attributes(&message))?;
    }
    Ok(())
}

/// The first incomplete fan-ins that a queue waits for, and the last relayed step for it that was rejected.
pub(super) fn obstacles(store: &impl Read, namespace: u32, queue: &str) -> Result<Vec<Obstacle>, StoreError> {
    let all = key::open_fan_ins(namespace, queue);
    let mut from = all.clone();
    let mut found = Vec::new();
    for _ in 0..FAN_INS_LISTED {
        let Some((place, _)) = store.first(&from, &all.end())? else { break };
        let key = String::from_utf8_lossy(&place[all.len()..]);
        if let Found::Record(record) = joins::read(store, namespace, KvKey::stored(&key)?)? {
            found.extend(fan_in(&key, &record));
        }
        from = Key::read(&place)?.next();
    }
    let rejections = joins::rejections(store, namespace)?.last;
    let own = Vec::from_iter(rejections.into_iter().filter(|one| one.queue == queue || one.queue.is_empty()));
    found.extend(own.last().map(|last| Obstacle::StepRejected {
        name: last.key.clone(),
        reason: last.reason.clone(),
        steps: own.len() as u64,
    }));
    Ok(found)
}

fn fan_in(key: &str, record: &Record) -> Option<Obstacle> {
    let children = record.open_children()?;
    Some(Obstacle::FanIn {
        name: key.strip_prefix(FAN_IN_PREFIX)?.into(),
        done: children.done(),
        of: children.of,
        missing: children.missing(),
        until_ms: record.due_ms(),
    })
}
