//! Explains why a subscription is not delivering messages.

use bytes::Bytes;
use prost::Message as _;

use super::error::ReadError;
use super::rows::find;
use super::stat::{Stat, stat};
use crate::message::Message;
use crate::store::{Read, StoreError};
use crate::subs::runs::{self, State};
use crate::tables::row::{self, Consumer, Lane, Sub};
use crate::tables::{QueueId, SubId, Table, chunk, key};

/// The maximum number of keys and of consumers to examine.
const EXAMINED_MAX: usize = 100;

/// One reason why messages are not delivered. Times are replicated time in milliseconds, and
/// consumers are identified by their labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A fan-in that publishes to this queue is waiting for unfinished children.
    FanIn {
        /// The fan-in's name.
        name: String,
        /// How many of the fan-in's children are done.
        done: u32,
        /// The total number of children.
        of: u32,
        /// The indexes of the first few children that are not done.
        missing: Vec<u32>,
        /// When the fan-in times out. 0 means never.
        until_ms: u64,
    },
    /// Other partitions relayed changes to fan-ins or events, and those changes were rejected
    /// because they did not match the stored state.
    StepRejected {
        /// The KV key of the fan-in or event whose change was rejected last.
        name: String,
        /// Why the last rejected change did not match.
        reason: String,
        /// How many of the recent rejections concern this queue.
        steps: u64,
    },
    /// The subscription is paused.
    Paused {
        /// When the subscription was paused.
        since_ms: u64,
    },
    /// The queue was partitioned while in use, and the new partitions deliver nothing until
    /// partition 0 has finished the older messages.
    Partitioning {
        /// The position of the first unfinished message from before the queue was partitioned; 0
        /// outside partition 0.
        position: u64,
    },
    /// No consumer is attached.
    NoConsumer {
        /// Since when no consumer has been attached.
        since_ms: u64,
    },
    /// A consumer is disconnected. It gets no messages, and its leases are released when its
    /// session ends.
    Away {
        /// The consumer's label.
        consumer: String,
        /// How many messages the consumer holds.
        messages: u64,
    },
    /// Order `total`: the consumer that attached first gets all messages, and has no credit left.
    Active {
        /// The consumer's label.
        consumer: String,
        /// How many messages the consumer holds.
        messages: u64,
    },
    /// No connected consumer has credit left.
    NoCredit {
        /// How many consumers are connected.
        consumers: u32,
    },
    /// The rate limit allows no delivery now.
    RateLimit {
        /// The header that names tenants; empty if the limit is for the whole subscription.
        header: String,
        /// The tenant that has reached the limit, as the value of its messages' tenant header.
        tenant: Bytes,
        /// When the next delivery is allowed.
        until_ms: u64,
        /// How many messages are known to be held back by the limit.
        messages: u64,
    },
    /// As many messages are leased as the concurrency limit allows.
    ConcurrencyLimit {
        /// The header that names tenants; empty if the limit is for the whole subscription.
        header: String,
        /// The tenant that has reached the limit, as the value of its messages' tenant header.
        tenant: Bytes,
        /// The maximum number of messages that may be leased at once.
        limit: u32,
        /// How many messages are known to be held back by the limit.
        messages: u64,
    },
    /// All messages are done.
    Empty,
    /// The subscription is new or was moved by a seek, and has not scanned all messages yet.
    Looking {
        /// How many positions are left to scan.
        positions: u64,
    },
    /// Messages are not due yet.
    Delayed {
        /// The number of delayed messages.
        messages: u64,
    },
    /// Consumers died while holding these messages. Each message must now be delivered alone to an
    /// idle consumer, and no consumer is idle.
    Alone {
        /// The position of the first message that waits for an idle consumer.
        position: u64,
        /// The number of messages that wait for an idle consumer.
        messages: u64,
    },
    /// A message is waiting for its backoff, and blocks the messages ordered after it.
    Retrying {
        /// The position of the message that is waiting for its backoff.
        position: u64,
        /// The blocking message's key, if the order is by key.
        key: Bytes,
        /// When the message's backoff ends.
        until_ms: u64,
        /// How many later messages are blocked.
        behind: u64,
    },
    /// A parked message blocks the messages ordered after it.
    Blocked {
        /// The position of the parked message.
        position: u64,
        /// The blocking message's key, if the order is by key.
        key: Bytes,
        /// How many later messages are blocked.
        behind: u64,
    },
    /// A message key is parked, so none of its messages is delivered.
    KeyParked {
        /// The parked message key.
        key: Bytes,
        /// How many messages of this key are parked.
        messages: u64,
    },
    /// Messages of a key are waiting because a consumer holds earlier messages of the same key.
    Held {
        /// The message key that the consumer holds.
        key: Bytes,
        /// The position of the key's first leased message.
        position: u64,
        /// The consumer's label.
        consumer: String,
        /// When the consumer's lease ends.
        until_ms: u64,
        /// How many later messages are blocked.
        behind: u64,
    },
    /// Messages failed and wait for their backoff.
    Failed {
        /// The number of messages that wait for their backoff.
        messages: u64,
    },
    /// Messages are parked, but block no other messages.
    Parked {
        /// The number of parked messages.
        messages: u64,
    },
    /// Messages are leased to consumers.
    Leased {
        /// The number of leased messages.
        messages: u64,
        /// The label of one of the consumers that hold messages.
        consumer: String,
        /// The position of the first message that this consumer holds.
        position: u64,
        /// When the lease of the message at `position` ends.
        until_ms: u64,
    },
}

/// Lists the reasons why a subscription is not delivering, most serious first. Also returns the
/// subscription's statistics. Examines at most 100 keys and consumers. The list is empty only while
/// messages wait for a later Raft entry to assign them to consumers. Refused if there is no such
/// subscription.
pub fn explain(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<(Vec<Obstacle>, Stat), ReadError> {
    let stat = stat(store, namespace, queue, sub)?;
    let (id, _, sub) = find(store, namespace, queue, sub)?;
    let mut found = Vec::new();
    if sub.paused {
        found.push(Obstacle::Paused {
            since_ms: sub.paused_ms,
        });
    }
    let awaited = crate::ops::awaited_message(store, id)?.or_else(|| sub.is_held.then_some(0));
    found.extend(awaited.map(|position| Obstacle::Partitioning { position }));
    add_consumer_obstacles(store, id, &sub, &mut found)?;
    found.extend(super::limited::obstacles(store, id, &sub, stat.ready)?);
    found.extend(super::joins::obstacles(store, id.queue.namespace, queue)?);
    if stat.length == 0 && stat.unseen == 0 {
        found.push(Obstacle::Empty);
    }
    if stat.unseen > 0 {
        found.push(Obstacle::Looking {
            positions: stat.unseen,
        });
    }
    if stat.delayed > 0 {
        found.push(Obstacle::Delayed {
            messages: stat.delayed,
        });
    }
    if sub.suspects > 0
        && let Some(run) = runs::first_suspect(store, id)?
    {
        found.push(Obstacle::Alone {
            position: run.first,
            messages: sub.suspects,
        });
    }
    if sub.has_total_order() {
        found.extend(total_order_obstacle(store, id, &sub, &stat)?);
    } else if sub.is_keyed() {
        add_key_obstacles(store, id, &mut found)?;
    }
    add_nonblocking_obstacles(store, id, &stat, &mut found)?;
    if sub.is_workflow {
        // A suspended workflow run is stored as a retrying message, but it has not failed.
        found.retain(|one| !matches!(one, Obstacle::Retrying { .. } | Obstacle::Failed { .. }));
    }
    Ok((found, stat))
}

/// Adds an obstacle if consumers are missing, disconnected or out of credit.
fn add_consumer_obstacles(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    found: &mut Vec<Obstacle>,
) -> Result<(), StoreError> {
    if sub.consumers == 0 {
        found.push(Obstacle::NoConsumer {
            since_ms: sub.left_ms,
        });
        return Ok(());
    }
    let attached = key::of_sub(
        Table::SubConsumer,
        SubId {
            sub: sub.seat,
            ..id
        },
    );
    let mut from = attached.clone();
    let mut away = 0;
    for nth in 0..EXAMINED_MAX {
        let Some((row_key, _)) = store.first(&from, &attached.end())? else {
            break;
        };
        from = key::Key::read(&row_key)?.next();
        let row: Option<Consumer> = row::get(store, &key::consumer(key::last_u64(&row_key)?))?;
        let Some(row) = row else { continue };
        let free = row.free_credit();
        let messages = row.outstanding;
        let consumer = row.label;
        if row.away != 0 {
            away += 1;
            found.push(Obstacle::Away { consumer, messages });
        } else if nth == 0 && sub.has_total_order() && free == 0 {
            found.push(Obstacle::Active { consumer, messages });
        }
    }
    let here = sub.consumers.saturating_sub(away);
    if here > 0 && sub.waiting == 0 && !sub.has_total_order() {
        found.push(Obstacle::NoCredit { consumers: here });
    }
    Ok(())
}

/// Adds obstacles for messages that are retrying, parked or leased, but block no others.
fn add_nonblocking_obstacles(
    store: &impl Read,
    id: SubId,
    stat: &Stat,
    found: &mut Vec<Obstacle>,
) -> Result<(), StoreError> {
    let has = |wanted: fn(&Obstacle) -> bool| found.iter().any(wanted);
    let failed = stat.retrying > 0 && !has(|one| matches!(one, Obstacle::Retrying { .. }));
    let parked = stat.parked > 0
        && !has(|one| matches!(one, Obstacle::Blocked { .. } | Obstacle::KeyParked { .. }));
    let leased = stat.leased > 0 && !has(|one| matches!(one, Obstacle::Held { .. }));
    found.extend(failed.then_some(Obstacle::Failed {
        messages: stat.retrying,
    }));
    found.extend(parked.then_some(Obstacle::Parked {
        messages: stat.parked,
    }));
    let held = key::of_sub(Table::Held, id);
    if leased && let Some((row_key, _)) = store.first(&held, &held.end())? {
        let position = key::last_u64(&row_key)?;
        let (consumer, until_ms) = lease_holder_and_deadline(store, id, position)?;
        found.push(Obstacle::Leased {
            messages: stat.leased,
            consumer,
            position,
            until_ms,
        });
    }
    Ok(())
}

/// The label of the consumer that holds a message, and the lease's deadline.
fn lease_holder_and_deadline(
    store: &impl Read,
    id: SubId,
    position: u64,
) -> Result<(String, u64), StoreError> {
    let Some(State::Leased {
        consumer,
        deadline_ms,
        ..
    }) = runs::at(store, id, position)?.map(|run| run.state)
    else {
        return Ok((String::new(), 0));
    };
    let consumer: Option<Consumer> = row::get(store, &key::consumer(consumer))?;
    Ok((
        consumer.map(|row| row.label).unwrap_or_default(),
        deadline_ms,
    ))
}

/// In order `total`: why the first unleased message cannot be delivered, if there is a reason.
fn total_order_obstacle(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    stat: &Stat,
) -> Result<Option<Obstacle>, StoreError> {
    let Some(run) = runs::first_ready(store, id, 0)? else {
        return Ok(None);
    };
    let position = run.first;
    let key = Bytes::new();
    Ok(match run.state {
        State::Retrying { at_ms } => {
            let behind = stat.ready + sub.retrying - 1;
            Some(Obstacle::Retrying {
                position,
                key,
                until_ms: at_ms,
                behind,
            })
        }
        State::Blocked => Some(Obstacle::Blocked {
            position,
            key,
            behind: stat.ready + sub.retrying,
        }),
        State::Ready if run.is_suspect() && sub.leased > 0 => Some(Obstacle::Alone {
            position,
            messages: 1,
        }),
        _ => None,
    })
}

fn add_key_obstacles(
    store: &impl Read,
    id: SubId,
    found: &mut Vec<Obstacle>,
) -> Result<(), StoreError> {
    for (hash, lane) in crate::subs::lanes::list(store, id, EXAMINED_MAX)? {
        found.extend(lane_obstacle(store, id, hash, &lane)?);
    }
    Ok(())
}

fn lane_obstacle(
    store: &impl Read,
    id: SubId,
    hash: u64,
    lane: &Lane,
) -> Result<Option<Obstacle>, StoreError> {
    let queued = key::queued_in(id, hash);
    let low = store.first(&queued, &queued.end())?;
    let low = low.map(|(row, _)| key::last_u64(&row)).transpose()?;
    if lane.parked {
        let key = low.map_or(Ok(Bytes::new()), |low| key_at(store, id.queue, low))?;
        return Ok(Some(Obstacle::KeyParked {
            key,
            messages: lane.waiting,
        }));
    }
    if let Some(position) = lane.leased.first().copied() {
        if lane.waiting == 0 {
            return Ok(None);
        }
        let (consumer, until_ms) = lease_holder_and_deadline(store, id, position)?;
        let key = key_at(store, id.queue, position)?;
        return Ok(Some(Obstacle::Held {
            key,
            position,
            consumer,
            until_ms,
            behind: lane.waiting,
        }));
    }
    let Some(position) = low.filter(|low| lane.offered == 0 || *low < lane.offered) else {
        return Ok(None);
    };
    let key = key_at(store, id.queue, position)?;
    Ok(match runs::at(store, id, position)?.map(|run| run.state) {
        Some(State::Retrying { at_ms }) => Some(Obstacle::Retrying {
            position,
            key,
            until_ms: at_ms,
            behind: lane.queued - 1,
        }),
        Some(State::Blocked) => Some(Obstacle::Blocked {
            position,
            key,
            behind: lane.queued - 1,
        }),
        _ => None,
    })
}

fn key_at(store: &impl Read, queue: QueueId, position: u64) -> Result<Bytes, StoreError> {
    let chunk = chunk::containing(store, queue, position)?;
    let body = chunk::body(store, queue, &chunk)?;
    Ok(Message::decode(chunk.head(&body, position)?)
        .map(|message| message.key)
        .unwrap_or_default())
}
