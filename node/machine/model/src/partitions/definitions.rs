//! Keeps a partitioned queue's definition (its settings and subscriptions) equal in all partitions.
//! Partition 0 applies each change, and relays the whole new definition to the other partitions.

use prost::Message as _;
use quorate_machine::command::{
    Cargo, CreateQueue, CreateSub, Definition, DeleteQueue, Forward, Op, Order, PartitionQueue,
    Pause, Role, SetSubOptions, Start, StartKind, SubDefinition, UpdateQueue, UpdateSub,
};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_terms::partitions::bind;

use super::{Parcel, Partitioning, Way, partition};
use crate::fields::require;
use crate::naive::{Naive, Space, Sub, invalid};
use crate::namespaces::{parts, path};

/// The namespace and name of the existing queue that an operation changes, if any.
fn changed_queue(op: &mut Op) -> Option<(&mut String, &str)> {
    Some(match op {
        Op::DeclareQueue(one) => (&mut one.create.namespace, &one.create.name),
        Op::UpdateQueue(one) => (&mut one.namespace, &one.name),
        Op::RenewQueue(one) => (&mut one.namespace, &one.name),
        Op::DeleteQueue(one) => (&mut one.namespace, &one.name),
        Op::RemoveQueue(one) => (&mut one.namespace, &one.name),
        Op::CreateSub(one) => (&mut one.namespace, &one.queue),
        Op::UpdateSub(one) => (&mut one.namespace, &one.queue),
        Op::DeleteSub(one) => (&mut one.namespace, &one.queue),
        Op::Pause(one) => (&mut one.namespace, &one.queue),
        Op::SetSubOptions(one) => (&mut one.namespace, &one.queue),
        _ => return None,
    })
}

fn sub_definition((name, sub): (&String, &Sub)) -> SubDefinition {
    SubDefinition {
        name: name.clone(),
        settings: sub.settings,
        filter: sub.filter.clone(),
        forward: sub.forward.clone(),
        owner: if sub.forward == Forward::default() {
            0
        } else {
            sub.owner
        },
        options: sub.options.clone(),
        is_paused: sub.is_paused,
        start: Start::default(),
        cut: sub.cut.position,
        token_floor: sub.cut.token_floor,
    }
}

/// The names of the subscriptions in queue definition `one` that are missing or different in
/// `other`.
fn differing_subs(one: &Definition, other: &Definition) -> Vec<String> {
    one.subs
        .iter()
        .filter(|sub| !other.subs.contains(sub))
        .map(|sub| sub.name.clone())
        .collect()
}

impl Naive {
    /// Whether quotas are ignored when queues and subscriptions are created here. Partitions other
    /// than 0 must accept whatever definitions partition 0 relays.
    pub(crate) fn is_exempt_from_definition_quotas(&self, namespace: &str) -> bool {
        let partition = quorate_terms::partitions::split(namespace).1;
        self.version() >= quorate_machine::versions::JOINS && partition > Some(0)
    }

    /// A queue's definition as this partition stores it. For a missing queue, the partition count
    /// is 0.
    pub fn definition(&self, namespace: &str, name: &str) -> Definition {
        let key_partitions = self
            .space(namespace)
            .map_or(0, |space| space.key_partitions);
        let missing = Definition {
            name: name.into(),
            key_partitions,
            ..Definition::default()
        };
        let Some(queue) = self.queues.get(&path(namespace, name)) else {
            return missing;
        };
        let Partitioning { count, origin, .. } = queue.partitioning.unwrap_or_default();
        let subs = queue.subs.iter().map(sub_definition).collect();
        Definition {
            partitions: count,
            origin,
            queue: queue.settings,
            subs,
            ..missing
        }
    }

    /// Applies an operation that changes a partitioned queue, and relays the queue's new definition
    /// to the other partitions. Returns `None` for any other operation.
    pub(crate) fn change_partitioned_queue(&mut self, op: &Op) -> Option<Outcome> {
        let (namespace, name) = op.defines()?;
        let count = self.queues.get(&path(namespace, name))?.partitioning?.count;
        let mut bound = op.clone();
        *changed_queue(&mut bound)?.0 = bind(namespace, 0);
        let reply = self.atomically(|own| {
            let start = match op {
                Op::CreateSub(one) if one.start.kind() == StartKind::Position => {
                    return Err(invalid("start"));
                }
                Op::RemoveQueue(one) if one.if_empty || one.if_unused => {
                    return Err(invalid("queue"));
                }
                Op::CreateSub(one) if one.start.kind() == StartKind::Latest && own.has_joins => {
                    Start {
                        at: own.now_ms,
                        ..one.start
                    }
                }
                Op::CreateSub(one) => one.start,
                _ => Start::default(),
            };
            if !own.withdraw_timers(namespace, name, op)? {
                return Ok(None);
            }
            let mut before = own.definition(namespace, name);
            let reply = own.dispatch(&bound)?;
            if let Ok(queue) = own.queue_in_any_partition(namespace, name) {
                queue.make_new_subs_wait_for_old_messages(&before);
            }
            own.check_partitionable(namespace, name)?;
            let mut after = own.definition(namespace, name);
            if after != before {
                for sub in after
                    .subs
                    .iter_mut()
                    .filter(|sub| before.subs.iter().all(|it| it.name != sub.name))
                {
                    sub.start = start;
                }
                after.changed_subs = [
                    differing_subs(&before, &after),
                    differing_subs(&after, &before),
                ]
                .concat();
                before
                    .subs
                    .retain(|sub| after.changed_subs.contains(&sub.name));
                after.before = Some(before.into());
                own.send_definition(namespace, after, count)?;
            }
            Ok(Some(reply))
        });
        Some(reply.and_then(|reply| reply.ok_or(Refusal::Postponed)))
    }

    pub(crate) fn partition_queue(&mut self, command: &PartitionQueue) -> Outcome {
        let CreateQueue {
            namespace, name, ..
        } = &command.create;
        let now_ms = self.now_ms;
        let can_cut = self.has_joins;
        self.atomically(|own| {
            let reply = if command.raises {
                Reply::Done
            } else {
                own.create_queue(&command.create)?
            };
            let queue = own.queue_in_any_partition(namespace, name)?;
            let before = queue.partitioning.map_or(0, |row| row.count);
            match reply {
                Reply::QueueCreated { created: false, .. } if before == command.partitions => {
                    return Ok(reply);
                }
                Reply::QueueCreated { created: false, .. } => {
                    let settings = "partitions".into();
                    return Err(Refusal::SettingsDiffer {
                        is_queue: true,
                        name: name.clone(),
                        settings,
                    });
                }
                Reply::Done if before != command.partitions => {
                    let is_fixed =
                        queue.settings.retain.latest_per_key || queue.settings.workflow();
                    let can_move = (command.remaps_keys || can_cut && before == 0) && !is_fixed;
                    require(command.partitions > before && can_move, "partitions")?;
                    require(!command.releases, "partitions")?;
                    if !command.remaps_keys {
                        queue.begin_wait_for_old_messages(now_ms)?;
                    }
                }
                Reply::Done if command.releases => queue.end_all_waits_for_old_messages(),
                _ => {}
            }
            own.set_partition_count(command, before).map(|()| reply)
        })
    }

    fn set_partition_count(
        &mut self,
        command: &PartitionQueue,
        before: u32,
    ) -> Result<(), Refusal> {
        let CreateQueue {
            namespace, name, ..
        } = &command.create;
        let count = command.partitions;
        let mut space = self.space(namespace)?;
        let has_others = self
            .queues
            .values()
            .any(|it| it.namespace == space.id && it.partitioning.is_some());
        let keys_before = if has_others { space.key_partitions } else { 0 };
        let is_retry = command.is_idempotent && before == count;
        if keys_before == 0
            || command.remaps_keys && !is_retry && [keys_before, count].contains(&before)
        {
            space.key_partitions = count;
            self.set_space(namespace, space);
        }
        let queue = self.queue_in_any_partition(namespace, name)?;
        let row = queue.partitioning.unwrap_or_default();
        queue.partitioning = Some(Partitioning {
            count,
            turn: 0,
            origin: queue.id,
            ..row
        });
        self.check_partitionable(namespace, name)?;
        if command.lacks_partitions {
            return Err(Refusal::TooFewPartitions(count));
        }
        // If the partitioning of KV keys changed, even partitions without the queue must be told.
        let targets_end = if space.key_partitions == keys_before {
            count
        } else {
            count.max(keys_before)
        };
        self.send_definition(namespace, self.definition(namespace, name), targets_end)
    }

    /// Rejects partitioning for a queue that uses a feature that needs all its messages in one
    /// partition.
    fn check_partitionable(&self, namespace: &str, name: &str) -> Result<(), Refusal> {
        let Some(queue) = self.queues.get(&path(namespace, name)) else {
            return Ok(());
        };
        for sub in queue.subs.values() {
            require(sub.order() != Order::Total, "order")?;
            require(
                sub.options.rate == 0 && sub.options.max_concurrency == 0,
                "limits",
            )?;
        }
        let options = &queue.declared.options;
        let has_lifetime = options.auto_delete || options.expires_ms > 0;
        let has_others =
            options.single_active || options.ready_limit.is_some() || options.dead_letter.is_some();
        require(!has_lifetime && !has_others, "options")?;
        require(
            self.active_consumers(queue.id)
                .all(|(_, consumer)| consumer.role != Role::Exclusive),
            "role",
        )
    }

    pub(super) fn send_definition(
        &mut self,
        namespace: &str,
        mut definition: Definition,
        targets_end: u32,
    ) -> Result<(), Refusal> {
        let way = Way::to_partition_zero(namespace, Cargo::Definitions, "");
        self.check_outbox_capacity(&way)?;
        let place = path(namespace, &definition.name);
        if let Some(row) = self
            .queues
            .get_mut(&place)
            .and_then(|queue| queue.partitioning.as_mut())
        {
            if row.defined <= self.numbers_from {
                row.known = row.defined;
            }
            definition.known = row.known;
            definition.lost_below = self.numbers_from;
        }
        let parcel = Parcel::new(way, vec![definition.encode_to_vec().into()]);
        let number = self.send_parcel(Parcel {
            targets: 1..targets_end,
            ..parcel
        });
        self.set_definition_number(&place, number);
        Ok(())
    }

    fn set_definition_number(&mut self, place: &str, number: u64) {
        if let Some(row) = self
            .queues
            .get_mut(place)
            .and_then(|queue| queue.partitioning.as_mut())
        {
            row.defined = number;
        }
    }

    pub(super) fn receive_definition(
        &mut self,
        namespace: &str,
        number: u64,
        sent: Definition,
    ) -> Result<(), Refusal> {
        let place = path(namespace, &sent.name);
        let row = self.queues.get(&place).and_then(|queue| queue.partitioning);
        let is_outdated =
            |row: Partitioning| sent.known < row.defined && row.defined < sent.lost_below;
        if partition(namespace) == 0 || sent.partitions > 0 && row.is_some_and(is_outdated) {
            self.record_mismatch(format!(
                "partition 0 has lost a definition of {}, which is not modelled",
                sent.name
            ));
        }
        self.set_space(
            namespace,
            Space {
                key_partitions: sent.key_partitions,
                ..self.space(namespace)?
            },
        );
        if partition(namespace) < sent.partitions {
            self.adopt_definition(&place, sent)?;
        } else if self.queues.contains_key(&place) {
            self.delete_queue(&DeleteQueue {
                namespace: namespace.into(),
                name: sent.name,
            })?;
        }
        self.set_definition_number(&place, number);
        Ok(())
    }

    /// Creates or changes this partition's queue to match a definition relayed from partition 0.
    fn adopt_definition(&mut self, place: &str, wanted: Definition) -> Result<(), Refusal> {
        let (namespace, name) = parts(place);
        let main = wanted
            .subs
            .iter()
            .find(|sub| sub.name == "default")
            .or_else(|| wanted.subs.first());
        let settings = main.ok_or(Refusal::LastSubscription)?.settings;
        if !self.queues.contains_key(place) {
            let names = CreateQueue {
                namespace: namespace.into(),
                name: name.into(),
                ..CreateQueue::default()
            };
            self.create_queue(&CreateQueue {
                settings,
                queue: wanted.queue,
                ..names
            })?;
        }
        let queue = self.queue_in_any_partition(namespace, name)?;
        queue.partitioning = Some(Partitioning {
            count: wanted.partitions,
            own: partition(namespace),
            turn: 0,
            origin: wanted.origin,
            ..queue.partitioning.unwrap_or_default()
        });
        let identity = |sub: &SubDefinition| {
            (
                sub.name.clone(),
                sub.settings.order,
                sub.settings.per_key_inflight,
            )
        };
        let mut old = self.definition(namespace, name).subs;
        for gone in old.extract_if(.., |old| {
            wanted.subs.iter().all(|sub| identity(sub) != identity(old))
        }) {
            self.remove_sub(namespace, name, &gone.name)?;
        }
        for sub in wanted.subs.into_iter().filter(|sub| !old.contains(sub)) {
            let exists = old.iter().any(|old| old.name == sub.name);
            self.queue_in_any_partition(namespace, name)?
                .settings
                .priorities &= exists || wanted.queue.priorities;
            self.adopt_sub(place, sub, exists)?;
        }
        let names = UpdateQueue {
            namespace: namespace.into(),
            name: name.into(),
            ..UpdateQueue::default()
        };
        self.update_queue(&UpdateQueue {
            queue: wanted.queue,
            ..names
        })
        .map(drop)
    }

    fn adopt_sub(
        &mut self,
        place: &str,
        wanted: SubDefinition,
        exists: bool,
    ) -> Result<(), Refusal> {
        let SubDefinition {
            name,
            settings,
            filter,
            forward,
            owner,
            options,
            is_paused,
            mut start,
            cut,
            token_floor,
        } = wanted;
        if start.kind() == StartKind::Latest
            && start.at != 0
            && self.now_ms.saturating_sub(start.at) > 1000
        {
            start.set_kind(StartKind::Time);
        }
        let names = || {
            (
                parts(place).0.to_owned(),
                parts(place).1.to_owned(),
                name.clone(),
            )
        };
        self.owner = owner;
        let (namespace, queue, name) = names();
        match exists {
            true => self.update_sub(&UpdateSub {
                namespace,
                queue,
                name,
                settings,
                filter,
                revision: 0,
                forward,
            })?,
            false => self.create_sub(&CreateSub {
                namespace,
                queue,
                name,
                settings,
                filter,
                start,
                forward,
                ..CreateSub::default()
            })?,
        };
        let (namespace, queue, name) = names();
        self.set_sub_options(&SetSubOptions {
            namespace,
            queue,
            name,
            options,
        })?;
        let (namespace, queue, name) = names();
        self.pause(&Pause {
            namespace,
            queue,
            name,
            paused: is_paused,
        })?;
        let (namespace, queue, name) = names();
        let sub = self
            .queue_in_any_partition(&namespace, &queue)?
            .sub(&name)?;
        sub.cut.position = cut;
        sub.cut.is_held = cut != 0;
        sub.cut.token_floor = token_floor;
        sub.last_token = sub.last_token.max(token_floor.saturating_sub(1));
        Ok(())
    }
}
