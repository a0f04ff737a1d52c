//! Finds the queues whose message bodies the leader must validate against a schema.

use super::error::ReadError;
use crate::lookup;
use crate::names::Name;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Namespace, Queue};
use crate::tables::{QueueId, key};

/// A queue whose message bodies must match a schema. Partitions send these to each other, so the
/// protobuf tags are frozen.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QueueRule {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Identifies the schema. See [`crate::command::QueueSettings::rule`].
    #[prost(uint32, tag = "2")]
    pub rule: u32,
    /// Whether the queue is a Kafka topic, which accepts tombstones (records without a body).
    #[prost(bool, tag = "3")]
    pub is_topic: bool,
}

/// Whether any queue of the namespace has ever had a schema, as far as this partition knows.
pub fn has_rules(store: &impl Read, namespace: &str) -> Result<bool, ReadError> {
    let id = lookup::namespace(store, namespace)?;
    let row: Option<Namespace> = row::get(store, &key::namespace(id))?;
    Ok(row.is_some_and(|row| row.has_rules))
}

/// A queue's schema rule; `None` if the queue has no schema, or is not in this partition.
pub fn rule(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Option<QueueRule>, ReadError> {
    let Ok(name) = Name::queue("queue", queue) else {
        return Ok(None);
    };
    match lookup::find_queue(store, lookup::namespace(store, namespace)?, name)? {
        Some(id) => Ok(schema_rule_of(store, id, queue)?),
        None => Ok(None),
    }
}

pub(super) fn schema_rule_of(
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
