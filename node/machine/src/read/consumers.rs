//! Lists consumer sessions.

use bytes::Bytes;

use super::error::ReadError;
use super::rows;
use crate::split::Role;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Consumer};
use crate::tables::{Key, SubId, Table, key};

/// A consumer session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerInfo {
    /// The session's id in commands.
    pub consumer: u64,
    /// The generation of the consumer's current attachment, which its next
    /// [`crate::command::Detach`] must carry.
    pub generation: u64,
    /// The id of the namespace of the consumer's queue.
    pub namespace: u32,
    /// The id of the consumer's queue.
    pub queue: u64,
    /// The id of the consumer's subscription.
    pub subscription: u32,
    /// The session's name, as the client chose it.
    pub session: Bytes,
    /// How long the session is kept after its consumer disconnects, in milliseconds.
    pub session_timeout_ms: u64,
    /// How many unsettled messages the consumer may hold.
    pub credit: u32,
    /// How many unsettled messages the consumer holds.
    pub outstanding: u64,
    /// The consumer's credit in bytes: deliveries pause while it holds this many.
    pub credit_bytes: u64,
    /// The size of the messages leased to the consumer.
    pub outstanding_bytes: u64,
    /// Whether the consumer is disconnected. Its leases and session expire unless it reconnects.
    pub is_away: bool,
    /// The consumer's label, for display.
    pub label: String,
}

/// All consumer sessions, in order of first attachment. A new leader uses this to set its timers.
/// Fails only if the store does.
pub fn consumers(store: &impl Read) -> Result<Vec<ConsumerInfo>, StoreError> {
    let role = Role::read(store)?;
    let mut from = key::all(Table::Consumer);
    let end = from.end();
    let mut found = Vec::new();
    while let Some((key, value)) = store.first(&from, &end)? {
        from = Key::read(&key)?.next();
        let row: Consumer = row::decode(&key, value)?;
        if role.ignores(row.namespace) {
            continue;
        }
        // A consumer of a deleted subscription counts as ended.
        let Some(sub) = rows::current_sub(store, &row)? else {
            continue;
        };
        found.push(to_consumer_info(key::last_u64(&key)?, sub, row));
    }
    Ok(found)
}

/// One consumer session, unless it has ended. Fails only if the store does.
pub fn consumer(store: &impl Read, consumer: u64) -> Result<Option<ConsumerInfo>, StoreError> {
    let Some(row) = row::get::<Consumer>(store, &key::consumer(consumer))? else {
        return Ok(None);
    };
    Ok(rows::current_sub(store, &row)?.map(|sub| to_consumer_info(consumer, sub, row)))
}

/// Whether a split has moved a consumer's namespace to another shard, or its session no longer
/// exists. Fails only if the store does.
pub fn consumer_has_left(store: &impl Read, consumer: u64) -> Result<bool, StoreError> {
    let role = Role::read(store)?;
    let row = row::get::<Consumer>(store, &key::consumer(consumer))?;
    Ok(row.is_none_or(|row| role.ignores(row.namespace)))
}

/// The consumers of a subscription, sorted by when they first attached. With order `total`, the
/// first consumer gets all messages. Refused if there is no such subscription.
pub fn consumers_of(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<Vec<ConsumerInfo>, ReadError> {
    let (id, _, sub) = rows::find(store, namespace, queue, sub)?;
    let attached = key::of_sub(
        Table::SubConsumer,
        SubId {
            sub: sub.seat,
            ..id
        },
    );
    let mut from = attached.clone();
    let mut found = Vec::new();
    while let Some((key, _)) = store.first(&from, &attached.end())? {
        from = Key::read(&key)?.next();
        let consumer = key::last_u64(&key)?;
        let row: Option<Consumer> = row::get(store, &key::consumer(consumer))?;
        let row = row.ok_or_else(|| {
            StoreError(format!("missing record for attached consumer {consumer}"))
        })?;
        found.push(to_consumer_info(consumer, id, row));
    }
    Ok(found)
}

fn to_consumer_info(consumer: u64, sub: SubId, row: Consumer) -> ConsumerInfo {
    // Leases from before a seek of the subscription are void, so report the consumer as holding
    // none.
    let holds = |held: u64| if sub == row.sub_id() { held } else { 0 };
    ConsumerInfo {
        consumer,
        generation: row.generation,
        namespace: row.namespace,
        queue: row.queue,
        subscription: sub.sub,
        session_timeout_ms: row.session_timeout_ms,
        credit: row.credit,
        outstanding: holds(row.outstanding),
        credit_bytes: row.credit_bytes,
        outstanding_bytes: holds(row.outstanding_bytes),
        is_away: row.away != 0,
        session: row.session,
        label: row.label,
    }
}
