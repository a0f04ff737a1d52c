//! Adds partitions to namespaces and queues. Partition `k` of `shop` is the hidden namespace
//! `shop@k`.

pub(crate) mod locate;
pub(crate) mod relay;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use quorate_machine::command::{
    CreateQueue, Op, PartitionQueue, PlaceNamespace, PutNamespace, Quotas,
};
use quorate_machine::read::{self, QueueInfo};
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::versions::JOINS;
use quorate_storage::state::StateReader;
use quorate_terms::partitions::{PARTITIONS_MAX, SHARDS_MAX, bind, of_key};
use tokio::time::Instant;

use super::access::Need;
use super::error::{CommandError, QueryError, Unavailable};
use super::{Context, Service, Target, checked_count, or_default, validate_and_authorize};
use crate::admin::namespaces::Listed;
use crate::admin::queues::DeliveryRules;
use crate::shards::{FIRST, ShardId};

/// A call that adds partitions starts no further ones after this long.
const ADD_TIME_LIMIT: Duration = Duration::from_millis(700);
/// How many partitions are changed concurrently.
pub(super) const CONCURRENCY_MAX: usize = 64;

impl Service {
    /// Creates a queue, which is partitioned if `partitions` is above 1. Returns the queue, and
    /// whether it is new.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_partitioned_queue(
        &self,
        context: &Context,
        create: CreateQueue,
        partitions: u32,
    ) -> Result<(QueueInfo, bool), CommandError> {
        let create = CreateQueue {
            namespace: context.namespace().into(),
            ..create
        };
        self.check_disk_space_for_queue(context, &create.name)?;
        self.await_deletion(context, &create.name).await?;
        let CreateQueue {
            name,
            filter,
            routes,
            forward,
            settings,
            queue: own,
            ..
        } = create.clone();
        let command = match partitions {
            0 | 1 => create.into(),
            _ => {
                self.flag_missing_partitions(
                    context,
                    PartitionQueue {
                        create,
                        partitions,
                        ..Default::default()
                    },
                )
                .await?
            }
        };
        let delivery = DeliveryRules {
            settings: &settings,
            filter: filter.as_ref(),
            forward: &forward,
        };
        let create = self.propose_any(context, validate_and_authorize(context, command)?, None);
        let done = self
            .with_schema_rule_checks(context, &name, own, create)
            .await;
        let done = done.map_err(|error| {
            self.with_differences(context, error, &name, "", Some(&own), delivery)
        })?;
        let Reply::QueueCreated {
            settings,
            created,
            created_at_ms,
            queue,
        } = done
        else {
            return Err(CommandError::Internal(
                "unexpected reply type from the state machine".into(),
            ));
        };
        let found = read::partitions(
            &self.shard(context)?.state().read(),
            context.namespace(),
            &name,
        );
        let settings = Some((settings, filter, forward));
        let partitions = found.unwrap_or(0);
        Ok((
            QueueInfo {
                name,
                settings,
                created_at_ms,
                queue,
                revision: 1,
                routes,
                stat: None,
                partitions,
                is_log: false,
            },
            created,
        ))
    }

    /// Raises the number of a queue's partitions. If the number is unchanged, resends the queue's
    /// definition to its partitions.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn repartition(
        &self,
        context: &Context,
        name: String,
        partitions: u32,
        remap_keys: bool,
    ) -> Result<(), CommandError> {
        let command = PartitionQueue {
            partitions,
            remaps_keys: remap_keys,
            ..PartitionQueue::default()
        };
        self.set_partitions(context, name, command).await
    }

    /// Lets all partitions of a newly partitioned queue deliver, without waiting for partition 0 to
    /// finish its older messages. `partitions` is the queue's current partition count.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn release_partitions(
        &self,
        context: &Context,
        name: String,
        partitions: u32,
    ) -> Result<(), CommandError> {
        let command = PartitionQueue {
            partitions,
            releases: true,
            ..PartitionQueue::default()
        };
        self.set_partitions(context, name, command).await
    }

    /// Like [`Service::repartition`] with `remap_keys`, but safe to retry. If the queue already has
    /// this many partitions, `repartition` would spread the namespace's partition-local KV keys
    /// over them. This method leaves the keys as they are.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn raise_partitions(
        &self,
        context: &Context,
        name: String,
        partitions: u32,
    ) -> Result<(), CommandError> {
        let lookup = |state: &StateReader<'_>| read::partitions(state, context.namespace(), &name);
        let (before, _) = self.query(context, [Need::Any(&name)], lookup).await?;
        let command = PartitionQueue {
            partitions,
            remaps_keys: before != partitions,
            // The state machine must detect a retry too, because an earlier attempt may not be in
            // the log yet.
            is_idempotent: self.shard(context)?.replica.written_version() >= JOINS,
            ..PartitionQueue::default()
        };
        self.set_partitions(context, name, command).await
    }

    async fn set_partitions(
        &self,
        context: &Context,
        name: String,
        command: PartitionQueue,
    ) -> Result<(), CommandError> {
        let served = context.served()?;
        let namespace = context.namespace();
        let lookup = |state: &StateReader<'_>| {
            if !command.remaps_keys {
                // Skip the checks for a queue that is already partitioned. Without `remaps_keys`,
                // the command cannot change its partition count.
                if read::partitions(state, namespace, &name)? > 0 {
                    return Ok(None);
                }
                let hazards = &served.order_hazards;
                let old = served.old_consumers.check(state, namespace, &name)?;
                let serves_kafka = self.0.directory.serves_kafka();
                let hazard =
                    hazards.check(&served.key_use, state, namespace, &name, serves_kafka)?;
                if let Some(refusal) = old.or(hazard) {
                    return Ok(Some(refusal));
                }
            }
            served
                .key_use
                .check(&served.shard, state, namespace, &name, command.partitions)
        };
        if (2..=PARTITIONS_MAX).contains(&command.partitions)
            && let (Some(refusal), _) = self.query(context, [Need::Any(&name)], lookup).await?
        {
            return Err(refusal.into());
        }
        Box::pin(self.check_new_partitions(context, &name, command.partitions)).await?;
        let create = CreateQueue {
            namespace: context.namespace().into(),
            name,
            ..CreateQueue::default()
        };
        let command = PartitionQueue {
            create,
            raises: true,
            ..command
        };
        let command = self.flag_missing_partitions(context, command).await?;
        self.propose_any(context, validate_and_authorize(context, command)?, None)
            .await
            .map(drop)
    }

    /// Refuses to give a queue new partitions in a shard that is down. The queue's publishers would
    /// stall, and adding partitions cannot be undone.
    async fn check_new_partitions(
        &self,
        context: &Context,
        name: &str,
        count: u32,
    ) -> Result<(), CommandError> {
        let namespace = context.namespace();
        let lookup = |state: &StateReader<'_>| {
            let before = read::partitions(state, namespace, name).unwrap_or(count);
            let mut shards = read::partition_shards(state, namespace)?;
            shards.retain(|k, _| (before..count).contains(k));
            Ok(BTreeSet::from_iter(shards.into_values()))
        };
        let (shards, _) = self.query(context, [Need::Any(name)], lookup).await?;
        for id in shards.into_iter().filter(|id| *id != context.shard()) {
            if !self.0.directory.has_majority(id).await {
                return Err(Unavailable::ShardDown(id).into());
            }
        }
        Ok(())
    }

    /// Sets `lacks_partitions` in a command that partitions a queue, if the namespace has too few
    /// partitions. The state machine then refuses the command, but only after all its other checks
    /// pass. Refusing here would be too early: the client reacts by adding partitions, which can
    /// create permanent shards for a command that is invalid anyway.
    async fn flag_missing_partitions(
        &self,
        context: &Context,
        command: PartitionQueue,
    ) -> Result<Op, CommandError> {
        let lookup = |state: &StateReader<'_>| read::partition_shards(state, context.namespace());
        let (found, _) = self
            .query(context, [Need::Any(&command.create.name)], lookup)
            .await?;
        let lacks_partitions =
            (1..command.partitions.min(PARTITIONS_MAX)).any(|k| !found.contains_key(&k));
        Ok(PartitionQueue {
            lacks_partitions,
            ..command
        }
        .into())
    }

    /// The partition count to tell a new producer. It is 0 in these cases:
    ///
    /// * The queue is not partitioned.
    /// * The caller may not see the queue.
    /// * A change to the queue has not reached every partition. The producer must not publish
    ///   directly to a partition then, because only relayed messages wait for the change to arrive.
    pub fn partitions_hint(&self, context: &Context, queue: &str) -> u32 {
        let lookup = |shard: &crate::shards::Shard| {
            let state = shard.state().read();
            let is_settled = read::defining(&state, context.namespace(), queue)?.is_none();
            read::partitions(&state, context.namespace(), queue)
                .map(|count| if is_settled { count } else { 0 })
        };
        let is_visible = !queue.is_empty() && context.permit(Need::Any(queue)).is_ok();
        self.shard(context)
            .ok()
            .filter(|_| is_visible)
            .and_then(|shard| lookup(shard).ok())
            .unwrap_or(0)
    }

    /// The partition of a message key, if a local replica knows the queue as partitioned. The
    /// answer may be outdated, so use it only to choose which partition receives a publish first.
    pub fn partition_of_key(&self, namespace: &str, queue: &str, key: &[u8]) -> Option<u32> {
        let count = (0..SHARDS_MAX).find_map(|partition| {
            let bound = bind(namespace, partition);
            let served = self.served(self.shard_for(&Target::Namespace(bound.clone())))?;
            // Before format version 7, every publish to a partitioned queue must enter through
            // partition 0.
            let is_current = served.shard.replica.written_version() >= JOINS;
            let count = read::partitions(&served.shard.state().read(), &bound, queue);
            match count.ok().filter(|_| is_current) {
                None if partition == 0 => Some(0),
                count => count,
            }
        })?;
        (count > 1).then(|| of_key(key, count))
    }

    /// Adds partitions to a namespace until it has `partitions` or a short deadline passes, and
    /// returns the current count. A shard is chosen for each of the first `shards` partitions.
    /// Later partitions reuse those shards.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn add_partitions(
        &self,
        context: &Context,
        name: &str,
        partitions: u32,
        shards: u32,
    ) -> Result<u32, CommandError> {
        context.permit(Need::Admin)?;
        let name = or_default(name.into());
        let deadline = Instant::now() + ADD_TIME_LIMIT;
        quorate_machine::check_name("name", &name)?;
        let wanted = checked_count("partitions", partitions, 1, PARTITIONS_MAX)? as usize;
        let distinct = checked_count("shards", shards, SHARDS_MAX, SHARDS_MAX)? as usize;
        let lookup = |state: &StateReader<'_>| {
            let (first, quotas) = match read::placement(state, &name)? {
                Some(placed) if placed.is_closing => {
                    return Err(Refusal::UnknownNamespace(name.clone()).into());
                }
                Some(placed) => (
                    placed.shards.first().copied().unwrap_or(FIRST),
                    placed.quotas,
                ),
                None => (FIRST, read::namespace(state, &name)?.quotas),
            };
            Ok((
                without_gaps(first, read::partition_shards(state, &name)?),
                quotas,
            ))
        };
        loop {
            let ((have, quotas), _) = self.query(context, [Need::Admin], lookup).await?;
            if have.len() >= wanted || Instant::now() >= deadline {
                if self.has_data_shards() {
                    self.0.directory.await_spread(self.shard(context)?).await;
                }
                return Ok(have.len() as u32);
            }
            let catalogue = self.0.directory.catalogue();
            let split = catalogue.layout.open_split();
            if split.is_some_and(|split| split.names().any(|moving| moving == name)) {
                // Refuse while a split is moving partition 0 away. A new partition could end up in
                // shard 0, and partition 0 could not find it there.
                return Err(Refusal::Moved.into());
            }
            let add =
                |k: usize, shard| self.add_partition(context, bind(&name, k as u32), quotas, shard);
            if have.len() < distinct {
                let (shard, _placing) = Box::pin(self.0.directory.choose_shard()).await?;
                add(have.len(), shard).await?;
            } else {
                // Deduplicate the shards: early partitions may share a shard if they were created
                // before the other shards existed.
                let mut seen = BTreeSet::new();
                let shards = Vec::from_iter(
                    have.iter()
                        .filter(|shard| seen.insert(**shard))
                        .take(distinct),
                );
                let missing = (have.len()..wanted).take(CONCURRENCY_MAX);
                try_join_all(missing.map(|k| add(k, *shards[k % shards.len()]))).await?;
            }
        }
    }

    async fn add_partition(
        &self,
        context: &Context,
        name: String,
        quotas: Quotas,
        shard: ShardId,
    ) -> Result<(), CommandError> {
        let added = match shard {
            FIRST => {
                self.propose(
                    context,
                    PutNamespace {
                        name,
                        revision: 0,
                        quotas: Some(quotas),
                    },
                )
                .await
            }
            _ => {
                self.propose(
                    context,
                    PlaceNamespace {
                        name,
                        quotas,
                        shard,
                    },
                )
                .await
            }
        };
        match added {
            Ok(_) | Err(CommandError::Refused(Refusal::NamespaceExists(_))) => Ok(()),
            Err(e) => Err(e),
        }
    }

    /// Lists a namespace's partitions with their usage. Partition `k` is stored as the hidden
    /// namespace `name@k`.
    pub(super) async fn list_partitions(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<Vec<Listed>, QueryError> {
        let mut stored = Vec::new();
        let mut placed = Vec::new();
        {
            let state = self.shard(context)?.state().read();
            for hidden in read::partition_shards(&state, name)?
                .into_keys()
                .map(|k| bind(name, k))
            {
                match read::placement(&state, &hidden)? {
                    Some(placement) => placed.push(placement),
                    None => stored.push(Listed::stored(
                        &state,
                        FIRST,
                        read::namespace(&state, &hidden)?,
                    )?),
                }
            }
        }
        stored.extend(self.list_placed(placed).await);
        Ok(stored)
    }

    /// Adds the usage of a namespace's other partitions to the listing of its partition 0.
    pub(super) async fn with_partitions(
        &self,
        context: &Context,
        mut all: Listed,
    ) -> Result<Listed, QueryError> {
        let shards = read::partition_shards(&self.shard(context)?.state().read(), &all.info.name)?;
        all.partition_shards = without_gaps(all.shard, shards);
        for Listed {
            info, is_available, ..
        } in self.list_partitions(context, &all.info.name).await?
        {
            all.is_available &= is_available;
            all.info.consumers += info.consumers;
            all.info.producers += info.producers;
            all.info.keys += info.keys;
            all.info.kv_bytes += info.kv_bytes;
            all.info.idempotency_keys += info.idempotency_keys;
            all.info.bytes += info.bytes;
        }
        Ok(all)
    }
}

/// The shard of each partition, up to the first missing partition.
pub(super) fn without_gaps(
    first: ShardId,
    others: std::collections::BTreeMap<u32, ShardId>,
) -> Vec<ShardId> {
    let others = (1..)
        .zip(others)
        .map_while(|(expected, (k, shard))| (k == expected).then_some(shard));
    [first].into_iter().chain(others).collect()
}
