//! Finds the queues whose bodies the leader must validate.

use super::error::ReadError;
use crate::lookup;
use crate::names::Name;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Namespace, Queue};
use crate::tables::{QueueId, key};

/// A queue that has a rule. Partitions send these to each other, so the tags are frozen.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QueueRule {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// See [`crate::command::QueueSettings::rule`].
    #[prost(uint32, tag = "2")]
    pub rule: u32,
    /// Whether the queue is a Kafka topic, which takes tombstones.
    #[prost(bool, tag = "3")]
    pub is_topic: bool,
}

/// Whether this partition knows that a queue of its namespace has had a rule.
pub fn has_rules(store: &impl Read, namespace: &str) -> Result<bool, ReadError> {
    let id = lookup::namespace(store, namespace)?;
    let row: Option<Namespace> = row::get(store, &key::namespace(id))?;
    Ok(row.is_some_and(|row| row.has_rules))
}

/// A queue's rule; `None` if it has none, or is not in this partition.
pub fn rule(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Option<QueueRule>, ReadError> {
    let Ok(name) = Name::queue("queue", queue) else {
        return Ok(None);
    };
    match lookup::find_queue(store, lookup::namespace(store, namespace)?, name)? {
        Some(id) => Ok(rule_of(store, id, queue)?),
        None => Ok(None),
    }
}

pub(super) fn rule_of(
    store: &impl Read,
    id: QueueId,
    name: &str,
) -> Result<Option<QueueRule>, StoreError> {
    let row: Option<Queue> = row::get(store, &key::queue(id))?;
    let rule = row.map(|row| QueueRule {
        queue: name.into(),
        rule: row.settings.rule(),
        is_topic: row.log.is_some(),
    });
    Ok(rule.filter(|it| it.rule != 0))
}
