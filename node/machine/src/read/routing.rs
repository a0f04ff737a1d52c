//! Computes where exchanges route messages, without storing the messages. Partition 0 does this for
//! the other partitions, which store no exchanges.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::error::ReadError;
use crate::command::ExchangeRoute;
use crate::exchanges::options::Adapter;
use crate::exchanges::stopped::Missed;
use crate::exchanges::walk::Walk;
use crate::limits::{PARTITION_FAN_OUT_MAX, ROUTED_COPIES_MAX, ROUTING_ROWS_MAX};
use crate::lookup;
use crate::message::Message;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tx::Tx;
use crate::versions::{self, OUTBOXES};
use crate::work::Budget;

/// The result of routing a batch of messages through exchanges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    /// The target queues with their messages, sorted by queue name.
    pub routes: Vec<ExchangeRoute>,
    /// For each message, the delay that its exchange adds; 0 if there is none.
    pub delays_ms: Vec<u64>,
}

/// Computes which queues exchanges route these messages to, without storing them. Refuses a message
/// that one of its queues would never accept.
pub fn routing(
    store: &impl Read,
    namespace: &str,
    messages: &[Message],
) -> Result<Routing, ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    let mut store = ReadOnly(store);
    let mut tx = store.begin()?;
    let mut walk = Walk::new(&tx, namespace);
    let mut delays_ms = Vec::new();
    let mut queues = BTreeMap::<(String, u64), Vec<u32>>::new();
    let mut copies = 0;
    for (nth, message) in messages.iter().enumerate() {
        for (name, id) in walk.find_targets(&tx, message)?.iter() {
            if tx.queue(*id)?.settings.retain.latest_per_key
                && Adapter::of(&mut tx, *id)?
                    .adapt(message)
                    .as_ref()
                    .unwrap_or(message)
                    .key
                    .is_empty()
            {
                let problem =
                    format!("required, because {name:?} retains the latest message per key").into();
                return Err(Refusal::Invalid {
                    field: "key",
                    problem,
                }
                .into());
            }
            queues
                .entry((name.clone(), id.queue))
                .or_default()
                .push(nth as u32);
            copies += 1;
        }
        for (found, limit, what) in [
            (
                queues.len() as u64,
                PARTITION_FAN_OUT_MAX,
                "queues that a partition's transaction reaches",
            ),
            (
                copies,
                ROUTED_COPIES_MAX,
                "copies of the messages in one transaction",
            ),
        ] {
            if found > limit {
                return Err(Refusal::LimitReached { what, limit }.into());
            }
        }
        delays_ms.push(walk.delay_ms(message).unwrap_or(0));
    }
    if let Some(mut missed) = Missed::after_walk(&tx, namespace, &walk) {
        for message in messages {
            if let Some(queue) =
                missed.first_missed_queue(&tx, message, &walk.find_targets(&tx, message)?)?
            {
                return Err(Refusal::Stopped(queue).into());
            }
        }
    }
    let routes = queues
        .into_iter()
        .map(|((queue, id), numbers)| ExchangeRoute { queue, numbers, id });
    Ok(Routing {
        routes: routes.collect(),
        delays_ms,
    })
}

/// Lists the queues that exchanges route these messages to, sorted by name. Only queues with a
/// schema are included. Unlike [`routing`], this refuses no message: the state machine does that
/// later.
pub fn reached_queues(
    store: &impl Read,
    namespace: &str,
    messages: &[Message],
) -> Result<Vec<ExchangeRoute>, ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    let mut view = ReadOnly(store);
    let tx = view.begin()?;
    let mut has_rule = BTreeMap::new();
    let mut walk = Walk::new(&tx, namespace);
    let mut queues = BTreeMap::<(String, u64), Vec<u32>>::new();
    let mut copies = 0;
    for (nth, message) in (0..).zip(messages) {
        for (name, id) in walk.find_targets(&tx, message)?.iter() {
            if let Entry::Vacant(unknown) = has_rule.entry(id.queue) {
                unknown.insert(super::rules::schema_rule_of(store, *id, name)?.is_some());
            }
            if has_rule[&id.queue] {
                let numbers = queues.entry((name.clone(), id.queue)).or_default();
                numbers.push(nth);
                copies += 1;
            }
        }
        if copies > ROUTED_COPIES_MAX {
            let what = "copies of the messages in one transaction";
            let limit = ROUTED_COPIES_MAX;
            return Err(Refusal::LimitReached { what, limit }.into());
        }
    }
    let route = |((queue, id), numbers)| ExchangeRoute { queue, numbers, id };
    Ok(queues.into_iter().map(route).collect())
}

/// A store wrapper that discards writes, so that a query can reuse the routing code that applies
/// entries. The only write in that code is the replicated time.
struct ReadOnly<'a, R>(&'a R);

impl<R: Read> ReadOnly<'_, R> {
    fn begin(&mut self) -> Result<Tx<'_, Self>, ReadError> {
        let version = versions::active(self.0)?.max(OUTBOXES);
        let budget = Budget {
            rows_max: ROUTING_ROWS_MAX,
        };
        let mut tx = Tx::begin(self, 0, budget)?;
        tx.version = version;
        Ok(tx)
    }
}

impl<R: Read> Read for ReadOnly<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.0.get(key)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.0.first(from, to)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.0.last(from, to)
    }
}

impl<R: Read> Store for ReadOnly<'_, R> {
    fn put(&mut self, _: &[u8], _: Bytes) -> Result<(), StoreError> {
        Ok(())
    }

    fn delete(&mut self, _: &[u8]) -> Result<(), StoreError> {
        Ok(())
    }
}
