//! Compares a definitions file with the cluster's current definitions and plans the operations to
//! apply it.

use std::collections::BTreeSet;

use quorate_amqp::declare::{Policies, Policy};
use quorate_client::{
    Binding, Compatibility, Exchange, Forward, Grant, QueueOptions, QueueSpec, Quotas, Schema,
    SchemaVersion, SubscriptionSettings,
};
use quorate_terms::partitions::{PARTITIONS_MAX, SHARDS_MAX};
use serde::Serialize;
use serde_json::Value;

use super::document::{Document, Namespace, User};
use super::queue::Queue;
use super::subscription::{Limits, Subscription};
use super::topology::{self, Options};
use crate::Failure;
use crate::access::grant;
use crate::partition::check_namespace;

const DEFAULT: &str = "default";

/// One step of an import plan, which is one call to the cluster.
pub(super) struct Step {
    /// The target's path: namespace, queue and subscription, as far as they apply. For a user, only
    /// the name.
    pub(super) path: Vec<String>,
    pub(super) action: Action,
    /// The changes, as human-readable diff lines.
    pub(super) changes: Vec<String>,
}

/// A partition count, and the maximum number of shards to use (0 for the default).
#[derive(Clone, Copy)]
pub(super) struct Spread {
    pub(super) partitions: u32,
    pub(super) shards: u32,
}

pub(super) enum Action {
    /// Creates a namespace with these quotas. The flag says whether to place it in a data shard.
    CreateNamespace(Quotas, bool),
    AddPartitions(Spread),
    UpdateNamespace(Quotas),
    /// Sets the quotas on KV keys and on idempotency keys, in that order.
    SetKeyQuotas(u64, u64),
    CreateQueue(Box<(QueueSpec, QueueOptions)>),
    CreatePartitionedQueue(Box<QueueSpec>),
    ReplaceOptions(QueueOptions),
    CreateExchange(Exchange),
    UpdateExchange(Exchange),
    Bind(Binding),
    SetPolicies(Vec<Policy>),
    UpdateQueue(Box<QueueSpec>),
    CreateSubscription(SubscriptionSettings),
    UpdateSubscription(SubscriptionSettings),
    SetLimits(quorate_client::SubscriptionOptions),
    /// Deletes a new queue's `default` subscription, if the file lists only other subscriptions.
    DeleteSubscription,
    ImportSchema(Schema, SchemaVersion),
    /// Sets the schema compatibility level of the subject in the step's path. If the path has no
    /// subject, sets the namespace's level.
    SetCompatibility(Compatibility),
    CreateUser,
    Grant(Grant),
    Revoke(Grant),
}

/// Plans the steps in dependency order. A queue is created before any rule that forwards to it, and
/// grants are revoked last.
pub(super) fn plan(existing: &Document, wanted: &Document) -> Result<Vec<Step>, Failure> {
    if existing.users.is_empty() && !wanted.users.is_empty() {
        return Err(Failure::new(
            "the cluster has no users yet, and imported users have no passwords or tokens, so nobody could \
             log in",
            "create an administrator first, with `quorate user create NAME --admin`",
        ));
    }
    let mut plan = Plan::default();
    for (name, namespace) in &wanted.namespaces {
        plan.plan_namespace(name, existing.namespaces.get(name), namespace)?;
    }
    for (name, user) in &wanted.users {
        plan.plan_user(name, existing.users.get(name), user);
    }
    plan.0
        .iter()
        .try_for_each(|step| check_forward_targets(step, existing, wanted))?;
    plan.0.sort_by_key(|step| match step.action {
        Action::CreateNamespace(..)
        | Action::UpdateNamespace(_)
        | Action::SetKeyQuotas(..)
        | Action::CreateExchange(_)
        | Action::AddPartitions(_)
        | Action::ImportSchema(..)
        | Action::CreateQueue(_)
        | Action::CreatePartitionedQueue(..)
        | Action::ReplaceOptions(_)
        | Action::UpdateQueue(_) => 0,
        Action::SetPolicies(_) => 2,
        Action::Revoke(_) => 3,
        _ => 1,
    });
    Ok(plan.0)
}

/// Fails before any change if a forward rule names a queue that will not exist.
fn check_forward_targets(
    step: &Step,
    existing: &Document,
    wanted: &Document,
) -> Result<(), Failure> {
    let (Action::CreateSubscription(new) | Action::UpdateSubscription(new)) = &step.action else {
        return Ok(());
    };
    let has = |all: &Document, queue: &str| {
        all.namespaces
            .get(&step.path[0])
            .is_some_and(|one| one.queues.contains_key(queue))
    };
    let Forward {
        exhausted,
        parked,
        expired,
        dropped,
    } = &new.forward;
    match [exhausted, parked, expired, dropped]
        .into_iter()
        .flatten()
        .find(|to| !has(existing, to) && !has(wanted, to))
    {
        Some(to) => Err(Failure::new(
            format!(
                "{} forwards to the queue {to}, which is neither in the file nor in the cluster",
                step.path.join("/")
            ),
            "add the queue to the file, or remove the rule",
        )),
        None => Ok(()),
    }
}

fn check_range(field: &str, value: Option<u32>, limit: u32) -> Result<(), Failure> {
    if value.is_none_or(|value| (1..=limit).contains(&value)) {
        return Ok(());
    }
    Err(Failure::new(
        format!("{field} must be 1 to {limit}"),
        format!("correct or remove `{field}`"),
    ))
}

fn check_namespace_partitions(
    existing: Option<&Namespace>,
    wanted: &Namespace,
) -> Result<(), Failure> {
    check_range("partitions", wanted.partitions, PARTITIONS_MAX)?;
    check_range("shards", wanted.shards, SHARDS_MAX)?;
    let is_in_shard_0 = |of: &Namespace| of.partitions.is_none() || of.starts_in_shard_0;
    if wanted.partitions == Some(1) && !is_in_shard_0(wanted) && existing.is_some_and(is_in_shard_0)
    {
        let what = "a namespace can only be put in a data shard when it is created";
        return Err(Failure::new(what, "correct or remove `partitions`"));
    }
    Ok(())
}

/// Rejects a change of the partition count. Remapping keys needs a drained queue and the user's
/// explicit consent.
fn check_partition_count(existing: Option<&Queue>, wanted: &Queue) -> Result<(), Failure> {
    check_range("partitions", wanted.partitions, PARTITIONS_MAX)?;
    match (
        existing.map(|existing| existing.partitions.unwrap_or(1)),
        wanted.partitions,
    ) {
        (Some(has), Some(count)) if has != count => Err(Failure::new(
            format!("an import cannot change the number of partitions from {has} to {count}"),
            "correct `partitions`, or raise the number first with `quorate queue update --partitions`",
        )),
        _ => Ok(()),
    }
}

/// Finds the subscriptions that exist in the cluster but are not in the file. Skips a queue if the
/// file has no list of subscriptions for it. An import does not delete unlisted subscriptions, so
/// they go on retaining messages.
pub(super) fn unlisted_subscriptions(existing: &Document, wanted: &Document) -> Vec<String> {
    let mut found = Vec::new();
    for (space, namespace) in &wanted.namespaces {
        for (name, queue) in namespace
            .queues
            .iter()
            .filter(|(_, queue)| !queue.subscriptions.is_empty())
        {
            let Some(old) = existing
                .namespaces
                .get(space)
                .and_then(|old| old.queues.get(name))
            else {
                continue;
            };
            let others = old
                .subscriptions
                .keys()
                .filter(|sub| !queue.subscriptions.contains_key(*sub));
            found.extend(others.map(|sub| format!("{space}/{name}/{sub}")));
        }
    }
    found
}

#[derive(Default)]
struct Plan(Vec<Step>);

impl Plan {
    fn add(&mut self, path: &[&str], action: Action, changes: Vec<String>) {
        self.0.push(Step {
            path: path.iter().map(|name| (*name).to_owned()).collect(),
            action,
            changes,
        });
    }

    fn plan_namespace(
        &mut self,
        name: &str,
        existing: Option<&Namespace>,
        wanted: &Namespace,
    ) -> Result<(), Failure> {
        let old = existing
            .and_then(|existing| existing.quotas.clone())
            .unwrap_or_default();
        let new = wanted.quotas.as_ref().unwrap_or(&old);
        check_namespace(name)?;
        check_namespace_partitions(existing, wanted)
            .map_err(|failure| failure.about(&format!("namespace {name}")))?;
        let action = |quotas| match existing {
            Some(_) => Action::UpdateNamespace(quotas),
            None => Action::CreateNamespace(
                quotas,
                wanted.partitions.is_some() && !wanted.starts_in_shard_0,
            ),
        };
        let keys = |of: &super::document::Quotas| (of.keys, of.idempotency_keys);
        let between = super::document::Quotas {
            keys: old.keys,
            idempotency_keys: old.idempotency_keys,
            ..new.clone()
        };
        if existing.is_none() || old != between {
            self.add(
                &[name],
                action(new.clone().into()),
                diff_lines(&old, &between),
            );
        }
        if keys(&old) != keys(new) {
            self.add(
                &[name],
                Action::SetKeyQuotas(new.keys, new.idempotency_keys),
                diff_lines(&between, new),
            );
        }
        // The file's partition count is a minimum, because creating a queue adds partitions too.
        let has = existing
            .and_then(|existing| existing.partitions)
            .unwrap_or(1);
        let shards = wanted.shards.unwrap_or(0);
        if let Some(partitions) = wanted.partitions.filter(|count| *count > has) {
            let changes = vec![
                format!("- partitions: {has}"),
                format!("+ partitions: {partitions}"),
            ];
            self.add(
                &[name],
                Action::AddPartitions(Spread { partitions, shards }),
                changes,
            );
        }
        // Plan the schemas before the queues, which refer to them.
        let schemas = existing.map(|it| it.schemas.clone()).unwrap_or_default();
        self.0.extend(wanted.schemas.plan(name, &schemas)?);
        for (queue, wanted) in &wanted.queues {
            let existing = existing.and_then(|existing| existing.queues.get(queue));
            let planned = self.plan_queue([name, queue], existing, wanted, shards);
            planned.map_err(|failure| failure.about(&format!("queue {name}/{queue}")))?;
        }
        self.plan_topology(name, &existing.cloned().unwrap_or_default(), wanted)
    }

    /// Plans exchanges, bindings and policies. Those missing from the file are kept.
    fn plan_topology(
        &mut self,
        space: &str,
        existing: &Namespace,
        wanted: &Namespace,
    ) -> Result<(), Failure> {
        for (name, wanted) in &wanted.exchanges {
            let about = |failure: Failure| failure.about(&format!("exchange {space}/{name}"));
            let exchange = wanted.to_client_exchange(name).map_err(about)?;
            let new = topology::Exchange::of(exchange.clone());
            let fixed = |of: &topology::Exchange| {
                (of.r#type.clone(), of.auto_delete, of.internal, of.delays)
            };
            match existing.exchanges.get(name) {
                None => self.add(
                    &[space, name],
                    Action::CreateExchange(exchange),
                    diff_lines(&Default::default(), &new),
                ),
                Some(old) if fixed(old) != fixed(&new) => {
                    let what = "only the alternate and the labels of an exchange can be changed";
                    return Err(about(Failure::new(
                        what,
                        "keep the values that `quorate export` shows",
                    )));
                }
                Some(old) if *old != new => self.add(
                    &[space, name],
                    Action::UpdateExchange(exchange),
                    diff_lines(old, &new),
                ),
                Some(_) => {}
            }
        }
        let mut known: BTreeSet<Binding> =
            existing.bindings.iter().cloned().map(Into::into).collect();
        for new in wanted
            .bindings
            .iter()
            .filter(|new| known.insert((*new).clone().into()))
        {
            self.add(
                &[space, &new.source],
                Action::Bind(new.clone().into()),
                diff_lines(&Default::default(), new),
            );
        }
        Policies::checked(&wanted.policies).map_err(|why| Failure::usage(why, "correct it"))?;
        let policies = wanted
            .policies
            .iter()
            .map(Policy::for_storage)
            .filter(|new| !existing.policies.contains(new));
        let policies: Vec<_> = policies.collect();
        if !policies.is_empty() {
            let names = policies
                .iter()
                .map(|new| format!("+ {}", new.name))
                .collect();
            self.add(&[space], Action::SetPolicies(policies), names);
        }
        Ok(())
    }

    /// Plans a queue's options. They are unchanged if the file has no `options`.
    fn plan_options(
        &mut self,
        path: [&str; 2],
        existing: &Queue,
        wanted: &Queue,
    ) -> Result<(), Failure> {
        let Some(options) = wanted.options.clone().map(QueueOptions::from) else {
            return Ok(());
        };
        let old = existing.options.clone().unwrap_or_default();
        let new = Options::from(options.clone());
        if old.single_active != new.single_active {
            return Err(Failure::new(
                "single-active cannot be changed",
                "keep the value that `quorate export` shows",
            ));
        }
        if old != new {
            self.add(
                &path,
                Action::ReplaceOptions(options),
                diff_lines(&old, &new),
            );
        }
        Ok(())
    }

    fn plan_queue(
        &mut self,
        path: [&str; 2],
        existing: Option<&Queue>,
        wanted: &Queue,
        shards: u32,
    ) -> Result<(), Failure> {
        check_partition_count(existing, wanted)?;
        wanted.check_kafka_topic_exists(existing)?;
        if existing.map_or(wanted.partitions, |existing| existing.partitions) > Some(1) {
            wanted.check_partitioned()?;
        }
        let is_workflow = wanted.settings().workflow == Some(true);
        let mut new = Queue::of(wanted.settings())?;
        // Keep a Kafka topic's retention, which is derived from its Kafka settings.
        if let Some(existing) = existing.filter(|existing| existing.kafka_topic) {
            new.retain = Queue::of(existing.settings())?.retain;
        }
        let subscriptions = if let Some(existing) = existing {
            self.plan_options(path, existing, wanted)?;
            let old = Queue::of(existing.settings())?;
            if old != new {
                self.add(
                    &path,
                    Action::UpdateQueue(Box::new(new.settings())),
                    diff_lines(&old, &new),
                );
            }
            existing.subscriptions.clone()
        } else {
            let first = wanted
                .subscriptions
                .get(DEFAULT)
                .cloned()
                .unwrap_or_default();
            let first = if is_workflow {
                first.of_workflow()
            } else {
                first
            }
            .settings()?;
            let default_subscription = SubscriptionSettings {
                forward: Forward::default(),
                ..first
            };
            let first = Subscription::of(default_subscription.clone())?;
            let partitions = wanted.partitions.filter(|count| *count > 1);
            let options = wanted
                .options
                .clone()
                .filter(|_| partitions.is_none())
                .unwrap_or_default();
            let changes = [
                diff_lines(
                    &Queue::default(),
                    &Queue {
                        partitions,
                        ..new.clone()
                    },
                ),
                diff_lines(&Options::default(), &options),
                diff_lines(&Subscription::default(), &first),
            ];
            let queue = new.settings().default_subscription(default_subscription);
            if let Some(partitions) = partitions {
                let create = Action::CreatePartitionedQueue(Box::new(
                    queue.partitions(partitions).shards(shards),
                ));
                self.add(&path, create, changes.concat());
                self.plan_options(path, &Queue::default(), wanted)?;
            } else {
                self.add(
                    &path,
                    Action::CreateQueue(Box::new((queue, options.into()))),
                    changes.concat(),
                );
            }
            [(DEFAULT.to_owned(), first)].into()
        };
        let mut has_spare = existing.is_none() && !wanted.subscriptions.contains_key(DEFAULT);
        for (name, wanted) in &wanted.subscriptions {
            let wanted = if is_workflow {
                &wanted.of_workflow()
            } else {
                wanted
            };
            self.plan_subscription([path[0], path[1], name], subscriptions.get(name), wanted)?;
            // Delete the unwanted `default` subscription as soon as another exists, because the
            // queue may be at its limit of subscriptions.
            if std::mem::take(&mut has_spare) {
                self.add(
                    &[path[0], path[1], DEFAULT],
                    Action::DeleteSubscription,
                    Vec::new(),
                );
            }
        }
        Ok(())
    }

    fn plan_subscription(
        &mut self,
        path: [&str; 3],
        existing: Option<&Subscription>,
        wanted: &Subscription,
    ) -> Result<(), Failure> {
        let new = Subscription::of(wanted.settings()?)?;
        let valid = wanted.limits.options().validate(wanted.settings()?.order);
        valid.map_err(|error| {
            Failure::new(error.to_string().replace('_', "-"), "correct the limits")
        })?;
        let limits = (
            existing.map(|old| old.limits.clone()).unwrap_or_default(),
            Limits::of(wanted.limits.options()),
        );
        match &existing.map(|old| Subscription {
            limits: Limits::default(),
            ..old.clone()
        }) {
            None => self.add(
                &path,
                Action::CreateSubscription(new.settings()?),
                diff_lines(&Subscription::default(), &new),
            ),
            Some(old) if (old.order, old.per_key_inflight) != (new.order, new.per_key_inflight) => {
                let what = format!(
                    "order and per-key-inflight of the subscription {} cannot be changed",
                    path[2]
                );
                return Err(Failure::new(
                    what,
                    "keep the values that `quorate export` shows, or use a new subscription name",
                ));
            }
            Some(old) if *old != new => self.add(
                &path,
                Action::UpdateSubscription(new.settings()?),
                diff_lines(old, &new),
            ),
            Some(_) => {}
        }
        if limits.0 != limits.1 {
            self.add(
                &path,
                Action::SetLimits(limits.1.options()),
                diff_lines(&limits.0, &limits.1),
            );
        }
        Ok(())
    }

    fn plan_user(&mut self, name: &str, existing: Option<&User>, wanted: &User) {
        if existing.is_none() {
            self.add(&[name], Action::CreateUser, Vec::new());
        }
        let old = existing.map(User::permissions).unwrap_or_default();
        let new = wanted.permissions();
        for more in new.iter().filter(|one| !old.contains(one)) {
            self.add(
                &[name],
                Action::Grant(more.clone()),
                vec![format!("+ {}", grant::format_grant(more))],
            );
        }
        for less in old.iter().filter(|one| !new.contains(one)) {
            self.add(
                &[name],
                Action::Revoke(less.clone()),
                vec![format!("- {}", grant::format_grant(less))],
            );
        }
    }
}

/// The settings that differ, as the lines of a diff.
fn diff_lines<T: Serialize>(old: &T, new: &T) -> Vec<String> {
    let [old, new] = [old, new].map(|one| serde_json::json!(one));
    let names: BTreeSet<&String> = [&old, &new]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(|one| one.keys())
        .collect();
    let line = |sign: char, name: &str, of: &Value| {
        let value = of.get(name)?;
        Some(format!(
            "{sign} {name}: {}",
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        ))
    };
    let differing = names.into_iter().filter(|name| old[name] != new[name]);
    differing
        .flat_map(|name| [line('-', name, &old), line('+', name, &new)])
        .flatten()
        .collect()
}
