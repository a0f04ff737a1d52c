//! Decides the partition of each message, and relays those that belong in another partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    AddressKind, Cargo, Condition, IDEMPOTENCY_PREFIX, Op, Tolerance, Transact,
};
use quorate_machine::message::Message;
use quorate_machine::reply::{Placed, PositionRun, Refusal, Transacted};
use quorate_terms::partitions::{REPLY_PREFIX, of_key};

use super::{Parcel, Partitioning, Way, partition, plain};
use crate::naive::{Naive, invalid};
use crate::namespaces::path;

/// The placeholder receipt for a relayed message, whose position another partition assigns.
pub(crate) const RELAYED: PositionRun = PositionRun {
    first_position: 0,
    count: 1,
    duplicate: false,
};

/// How the messages of a command are assigned to partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Placing {
    /// Messages without a partition, key or id stay in this partition.
    #[default]
    Local,
    /// Messages without a partition, key or id go to the partitions in round-robin order.
    Rotating,
    /// Round-robin placement like `Rotating`, for messages that another partition has already
    /// accepted and relayed here.
    Passing,
    /// The messages were relayed and have reached their partition, so all of them stay here.
    Arrived,
    /// All messages stay in this partition, and may be rejected like a client's publish.
    Chosen,
}

impl Placing {
    pub(crate) fn of(op: &Op) -> Self {
        match op {
            Op::Publish(one) if !one.namespace.contains('@') => Self::Rotating,
            Op::Transact(one) if !one.namespace.contains('@') => Self::Rotating,
            _ => Self::Local,
        }
    }
}

/// Who publishes the messages that are being assigned to partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client, whose request can still be rejected.
    #[default]
    Client,
    /// An outbox that retries messages which a client published earlier.
    Outbox,
    /// A forward rule or a dead-letter exchange.
    Rule,
}

fn decode(bytes: &Bytes) -> Message {
    Message::decode(bytes.clone()).unwrap_or_default()
}

impl Naive {
    /// Runs `work` with `source` recorded as the publisher of its messages, then restores the
    /// previous source.
    pub(crate) fn with_source<T>(
        &mut self,
        source: Source,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = std::mem::replace(&mut self.transit.source, source);
        let result = work(self);
        self.transit.source = before;
        result
    }

    /// Stores the messages that belong in this partition of a queue, and relays the others. Returns
    /// one position for each message.
    pub(crate) fn place_in_partitions(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Bytes],
    ) -> Result<Vec<PositionRun>, Refusal> {
        match self.store_or_relay_messages(namespace, name, messages, false) {
            // This partition is full, so try again without it in the round-robin. Messages that
            // must stay in this partition are rejected again.
            Err(Refusal::QueueFull { .. } | Refusal::LagReached { .. }) if self.has_joins => {
                self.store_or_relay_messages(namespace, name, messages, true)
            }
            placed => placed,
        }
    }

    fn store_or_relay_messages(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Bytes],
        is_full: bool,
    ) -> Result<Vec<PositionRun>, Refusal> {
        let queue = self.queue_in_any_partition(namespace, name)?;
        let queue_id = queue.id;
        let limit = queue.settings.max_bytes;
        let is_workflow = queue.settings.workflow();
        let Some(row) = queue
            .partitioning
            .filter(|_| !matches!(self.transit.placing, Placing::Arrived | Placing::Chosen))
        else {
            return self.store_here(namespace, name, messages);
        };
        let address = self.transit.address.as_ref();
        let are_runs = is_workflow && address.is_none_or(|it| it.kind() == AddressKind::Step);
        let home = |message: &Bytes| {
            let mut message = decode(message);
            if are_runs && self.transit.placing == Placing::Passing && !message.key.is_empty() {
                message.partition = None;
            }
            self.partition_of(&message, row)
        };
        let homes: Vec<Option<u32>> = messages.iter().map(home).collect::<Result<_, _>>()?;
        let rotates = self.transit.placing != Placing::Local && homes.contains(&None);
        let turn = if rotates {
            self.next_round_robin_partition(namespace, name, row, is_full)?
        } else {
            row.own
        };
        let homes = Vec::from_iter(homes.iter().map(|it| it.unwrap_or(turn)));
        let mut batches = BTreeMap::<u32, Vec<Bytes>>::new();
        for (home, message) in homes.iter().zip(messages) {
            batches.entry(*home).or_default().push(message.clone());
        }
        let here = (!self.is_passing_through()).then_some(row.own);
        let local = here
            .and_then(|own| batches.remove(&own))
            .unwrap_or_default();
        let way = |target| Way {
            target,
            queue_id,
            ..Way::to_partition_zero(namespace, Cargo::Placed, name)
        };
        for (target, batch) in &batches {
            self.check_outbox_capacity(&way(*target))?;
            let more = batch
                .iter()
                .map(|message| message.len() as u64)
                .max()
                .unwrap_or(0);
            if limit > 0 && more > limit && self.transit.placing != Placing::Passing {
                return Err(Refusal::QueueFull {
                    what: "bytes",
                    holds: 0,
                    more,
                    limit,
                });
            }
        }
        let mut stored = self.store_here(namespace, name, &local)?.into_iter();
        for (target, batch) in batches {
            let is_forwarded = self.transit.source == Source::Rule;
            self.send_parcel(Parcel {
                is_forwarded,
                ..Parcel::new(way(target), batch)
            });
        }
        if rotates {
            let turn = (turn + 1) % row.count;
            self.queue_in_any_partition(namespace, name)?.partitioning =
                Some(Partitioning { turn, ..row });
        }
        let position = |home: &u32| {
            if Some(*home) == here {
                stored.next()
            } else {
                Some(RELAYED)
            }
        };
        Ok(homes.iter().filter_map(position).collect())
    }

    /// The partition that a message's `partition` field, key or id selects, if any.
    pub(crate) fn partition_of(
        &self,
        message: &Message,
        row: Partitioning,
    ) -> Result<Option<u32>, Refusal> {
        let can_be_refused =
            self.transit.source == Source::Client && self.transit.placing != Placing::Passing;
        Ok(match message.partition {
            Some(given) if given >= row.count && can_be_refused => {
                return Err(invalid("partition"));
            }
            Some(given) => Some(given % row.count),
            None if !message.key.is_empty() => Some(of_key(&message.key, row.count)),
            None if !message.id.is_empty() => Some(of_key(message.id.as_bytes(), row.count)),
            None => None,
        })
    }

    fn store_here(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Bytes],
    ) -> Result<Vec<PositionRun>, Refusal> {
        let address = self.transit.address.clone();
        if let Some((address, message)) = address
            .filter(|it| it.kind() != AddressKind::Step)
            .zip(messages.first())
        {
            return self.send_to_run(namespace, name, message, &address);
        }
        self.update_free_credit();
        let Self {
            queues,
            told,
            effects,
            transit,
            now_ms,
            is_first_version,
            ..
        } = self;
        let queue = queues
            .get_mut(&path(namespace, name))
            .expect("the caller has found it");
        // A queue rejects publishes while too many of its own messages wait to be forwarded. Lift
        // that backpressure for messages that are forwarded to this queue.
        let pressure = queue.pressure.take_if(|_| transit.source == Source::Rule);
        let positions = queue.store_messages(messages, transit, *now_ms, told, effects);
        queue.pressure = pressure.or_else(|| queue.pressure.take());
        for run in positions.iter().flatten().filter(|run| !run.duplicate) {
            let index = (run.first_position - 1 - queue.before) as usize;
            queue.messages[index].was_forwarded =
                transit.source == Source::Rule && !*is_first_version;
        }
        positions
    }

    /// Whether this partition lacks the queue, and so relays its messages to partition 0.
    pub(crate) fn must_relay_to_partition_zero(&self, namespace: &str, queue: &str) -> bool {
        partition(namespace) > 0 && !self.queues.contains_key(&path(namespace, queue))
    }

    /// Relays messages to partition 0. Without a queue name, they are routed by subject there.
    pub(crate) fn relay_to_partition_zero(
        &mut self,
        namespace: &str,
        queue: &str,
        messages: &[Bytes],
    ) -> Result<Vec<PositionRun>, Refusal> {
        let way = Way::to_partition_zero(namespace, Cargo::Unplaced, queue);
        self.check_outbox_capacity(&way)?;
        let is_forwarded = self.transit.source == Source::Rule;
        self.send_parcel(Parcel {
            is_forwarded,
            ..Parcel::new(way, messages.to_vec())
        });
        Ok(vec![RELAYED; messages.len()])
    }

    /// Publishes by subject from a partition other than 0, using the subject routes that partition
    /// 0 has reported.
    pub(crate) fn publish_along_reported_routes(
        &mut self,
        command: &Transact,
        nth: u32,
        messages: &[Bytes],
    ) -> Result<Vec<Placed>, Refusal> {
        let mut batches = BTreeMap::<&String, Vec<Bytes>>::new();
        for message in messages {
            let subject = decode(message).subject;
            let route = command.routes.iter().find(|route| route.subject == subject);
            let route = route
                .filter(|route| !route.queues.is_empty())
                .ok_or(Refusal::Unroutable(subject))?;
            route
                .queues
                .iter()
                .for_each(|queue| batches.entry(queue).or_default().push(message.clone()));
        }
        for (queue, batch) in &batches {
            let numbered = (crate::rules::first_index(command, nth)..).zip(messages);
            let routed = numbered.filter(|(_, message)| batch.contains(message));
            self.check_validated(command, queue, &Vec::from_iter(routed.map(|it| it.0)))?;
        }
        let mut placed = Vec::new();
        for (queue, batch) in batches {
            let attributes = batch.iter().fold(0, |all, it| {
                all | quorate_machine::message::attributes(&decode(it))
            });
            let positions = match self.must_relay_to_partition_zero(&command.namespace, queue) {
                true => self.relay_to_partition_zero(&command.namespace, queue, &batch)?,
                false => self.publish_to(&command.namespace, queue, &batch, attributes)?,
            };
            placed.push(Placed {
                queue: queue.clone(),
                positions,
                nth,
            });
        }
        Ok(placed)
    }

    /// Publishes through exchanges from a partition other than 0. Each queue's copies are relayed
    /// to partition 0 in their own outbox.
    pub(crate) fn relay_to_exchanges(
        &mut self,
        command: &Transact,
        nth: u32,
        messages: &[Bytes],
        done: &mut Transacted,
    ) -> Result<(), Refusal> {
        let earlier = &command.publish[..nth as usize];
        let routed_before = earlier.iter().filter(|batch| batch.queue == "$exchanges");
        let first: u32 = routed_before.map(|batch| batch.lengths.len() as u32).sum();
        for route in &command.exchange_routes {
            let own = (first..)
                .zip(messages)
                .filter(|(number, _)| route.numbers.contains(number));
            let batch = Vec::from_iter(own.map(|(_, message)| message.clone()));
            if batch.is_empty() {
                continue;
            }
            let way = Way::to_partition_zero(&command.namespace, Cargo::Unplaced, &route.queue);
            self.check_outbox_capacity(&way)?;
            let positions = vec![RELAYED; batch.len()];
            self.send_parcel(Parcel {
                routed_to: Some(route.id),
                ..Parcel::new(way, batch)
            });
            done.published.push(Placed {
                queue: route.queue.clone(),
                positions,
                nth,
            });
        }
        let before: u32 = earlier.iter().map(|batch| batch.lengths.len() as u32).sum();
        for (at, message) in (0..).zip(messages) {
            if command
                .exchange_routes
                .iter()
                .any(|route| route.numbers.contains(&(first + at)))
            {
                continue;
            }
            if command.tolerance() == Tolerance::None {
                return Err(Refusal::Unroutable(
                    decode(message).routing_keys()[0].to_string(),
                ));
            }
            done.unroutable.push(before + at);
        }
        Ok(())
    }

    /// Rejects a transaction that uses both KV keys and a lease, if the lease's queue is
    /// partitioned differently from the namespace's KV.
    pub(crate) fn check_kv_and_lease_partitioning(
        &mut self,
        command: &Transact,
    ) -> Result<(), Refusal> {
        let mut used = Vec::from_iter(command.put.iter().map(|put| &put.key));
        let mut leased = Vec::from_iter(command.settle.iter().map(|lease| &lease.queue));
        leased.extend(command.record.iter().map(|record| &record.workflow));
        for require in &command.require {
            match &require.condition {
                Some(Condition::Version(wanted)) => used.push(&wanted.key),
                Some(Condition::Held(leases)) => leased.push(&leases.queue),
                _ => {}
            }
        }
        used.retain(|key| !key.starts_with(REPLY_PREFIX) && !key.starts_with(IDEMPOTENCY_PREFIX));
        if used.is_empty()
            || plain(&command.namespace) == command.namespace
            || command.namespace.is_empty()
        {
            return Ok(());
        }
        let keys = self.space(&command.namespace)?.key_partitions;
        for queue in leased {
            let row = self
                .queue_in_any_partition(&command.namespace, queue)?
                .partitioning;
            if let Some(Partitioning {
                count: partitions, ..
            }) = row.filter(|row| row.count != keys)
            {
                return Err(Refusal::CrossPartition {
                    queue: queue.clone(),
                    partitions,
                    keys,
                });
            }
        }
        Ok(())
    }
}
