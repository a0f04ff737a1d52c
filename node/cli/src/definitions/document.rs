//! The top-level schema of a definitions file: namespaces, quotas, users and grants.

use std::collections::{BTreeMap, BTreeSet};

use quorate_amqp::declare::{Policy, policies};
use quorate_client::{Client, Error, QueueDetails, Reason};
use quorate_terms::routing::{AMQP_EXCLUSIVE_LABEL, AMQP_REPLY_TO};
use quorate_terms::topics::{MQTT_CLIENT_QUEUE_PREFIX, MQTT_SHARED_QUEUE_PREFIX};

use super::queue::Queue;
use super::schemas::Schemas;
use super::subscription::{Limits, Subscription};
use super::topology::{Binding, Exchange};
use super::values::{Permission, Resource, Size, non_default, section};
use crate::Failure;

/// Every namespace has these exchanges.
const BUILT_IN: [&str; 5] = [
    "amq.direct",
    "amq.fanout",
    "amq.headers",
    "amq.match",
    "amq.topic",
];

section! {
    Document {
        namespaces: BTreeMap<String, Namespace>,
        users: BTreeMap<String, User>,
    }
}

section! {
    /// A namespace in a definitions file. If `quotas` is omitted, an import leaves the quotas
    /// unchanged. A namespace with `partitions` is placed in data shards, unless
    /// `starts-in-shard-0` says that it was created without partitions.
    Namespace {
        partitions: Option<u32>,
        shards: Option<u32>,
        starts_in_shard_0: bool,
        quotas: Option<Quotas>,
        queues: BTreeMap<String, Queue>,
        exchanges: BTreeMap<String, Exchange>,
        bindings: Vec<Binding>,
        policies: Vec<Policy>,
        schemas: Schemas,
    }
}

section! {
    Quotas {
        queues: u64,
        subscriptions: u64,
        consumers: u64,
        bytes: Size,
        messages_per_second: u64,
        connections: u64,
        keys: u64,
        idempotency_keys: u64,
    }
}

section! {
    User {
        grants: Vec<Grant>,
    }
}

section! {
    Grant {
        namespace: String,
        resource: Resource,
        pattern: String,
        permissions: Vec<Permission>,
    }
}

impl Document {
    /// Fetches the cluster's definitions. If a document `like` is given, fetches only the
    /// definitions needed for a comparison with that document.
    pub(super) async fn fetch(client: &Client, like: Option<&Document>) -> Result<Self, Failure> {
        let mut all = Self::default();
        for found in client.namespaces().list().await? {
            if like.is_none_or(|like| like.namespaces.contains_key(&found.name)) {
                let quorate_client::NamespaceDetails {
                    keys,
                    shard,
                    partition_shards,
                    ..
                } = client.namespaces().details(&found.name).await?;
                let idempotency_keys = keys.idempotency_keys_max;
                let keys = keys.keys_max;
                let quotas = non_default(Quotas {
                    keys,
                    idempotency_keys,
                    ..found.quotas.into()
                });
                let count = partition_shards.len().max(1) as u32;
                let mut namespace = Namespace {
                    partitions: (shard != 0 || count > 1).then_some(count),
                    shards: (count > 1).then(|| BTreeSet::from_iter(partition_shards).len() as u32),
                    starts_in_shard_0: shard == 0 && count > 1,
                    quotas,
                    ..Namespace::default()
                };
                namespace.fetch(&client.in_namespace(&found.name)).await?;
                all.namespaces.insert(found.name, namespace);
            }
        }
        if like.is_none_or(|like| !like.users.is_empty()) {
            for user in client.users().list().await? {
                let grants = user
                    .grants
                    .into_iter()
                    .map(Grant::of)
                    .collect::<Result<_, _>>()?;
                all.users.insert(user.name, User { grants });
            }
        }
        Ok(all)
    }
}

/// Returns `None` if the item was deleted concurrently, or an older server lacks the request.
fn if_exists<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error)
            if matches!(
                error.reason(),
                Some(Reason::UnknownQueue | Reason::UnknownExchange)
            ) =>
        {
            Ok(None)
        }
        Err(Error::Protocol(_)) => Ok(None),
        other => other.map(Some),
    }
}

impl Namespace {
    /// Fetches the namespace's definitions. Omits the queues that live only as long as an AMQP
    /// connection, and the bindings to them.
    async fn fetch(&mut self, client: &Client) -> Result<(), Failure> {
        let topology = client.topology();
        for QueueDetails {
            queue: info,
            partitions,
            is_topic,
            spec,
            ..
        } in client.queues().list_details().await?
        {
            let options = if_exists(topology.queue(&info.name).await)?
                .map(|it| it.options)
                .unwrap_or_default();
            if options.labels.contains_key(AMQP_EXCLUSIVE_LABEL)
                || info.name.starts_with(AMQP_REPLY_TO)
                // Skip the queues of MQTT sessions too. If they were imported without their
                // sessions, nothing would ever delete them.
                || info.name.starts_with(MQTT_CLIENT_QUEUE_PREFIX)
                || info.name.starts_with(MQTT_SHARED_QUEUE_PREFIX)
            {
                continue;
            }
            let Some(subscriptions) = if_exists(client.subscriptions(&info.name).list().await)?
            else {
                continue;
            };
            let partitions = non_default(partitions);
            let options = non_default(options.into());
            let mut queue = Queue {
                kafka_topic: is_topic,
                partitions,
                options,
                ..Queue::of(spec)?
            };
            let mut limits =
                if_exists(client.subscriptions(&info.name).options().await)?.unwrap_or_default();
            for sub in subscriptions {
                let limits = Limits::of(limits.remove(&sub.name).unwrap_or_default());
                queue.subscriptions.insert(
                    sub.name,
                    Subscription {
                        limits,
                        ..Subscription::of(sub.settings)?
                    },
                );
            }
            self.queues.insert(info.name, queue);
        }
        for exchange in if_exists(topology.exchanges().await)?.unwrap_or_default() {
            let bindings = if_exists(topology.bindings_from(&exchange.name).await)?
                .into_iter()
                .flatten();
            let bindings =
                bindings.filter(|one| one.to_exchange || self.queues.contains_key(&one.target));
            self.bindings.extend(bindings.map(Binding::from));
            if !BUILT_IN.contains(&&*exchange.name) {
                self.exchanges
                    .insert(exchange.name.clone(), Exchange::of(exchange));
            }
        }
        self.schemas = if_exists(Schemas::fetch(&client.schemas()).await)?.unwrap_or_default();
        self.policies = policies(client)
            .await
            .map_err(|why| crate::amqp::problems_failure([why.to_string()]))?;
        Ok(())
    }
}

impl From<quorate_client::Quotas> for Quotas {
    fn from(reported: quorate_client::Quotas) -> Self {
        let quorate_client::Quotas {
            queues,
            subscriptions,
            consumers,
            bytes,
            messages_per_second,
            connections,
        } = reported;
        Self {
            queues,
            subscriptions,
            consumers,
            bytes: Size(bytes),
            messages_per_second,
            connections,
            ..Self::default()
        }
    }
}

impl From<Quotas> for quorate_client::Quotas {
    fn from(written: Quotas) -> Self {
        let Quotas {
            queues,
            subscriptions,
            consumers,
            bytes,
            messages_per_second,
            connections,
            ..
        } = written;
        Self {
            queues,
            subscriptions,
            consumers,
            bytes: bytes.0,
            messages_per_second,
            connections,
        }
    }
}

impl Grant {
    fn of(reported: quorate_client::Grant) -> Result<Self, Failure> {
        let permissions = reported
            .permissions
            .into_iter()
            .map(TryInto::try_into)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            namespace: reported.namespace,
            resource: reported.resource.try_into()?,
            pattern: reported.pattern,
            permissions,
        })
    }
}

impl User {
    /// Splits the grants into one per permission, so that their grouping does not affect
    /// comparisons.
    pub(super) fn permissions(&self) -> Vec<quorate_client::Grant> {
        let single = |grant: &Grant, permission: Permission| quorate_client::Grant {
            namespace: non_default(grant.namespace.clone()).unwrap_or_else(|| "default".into()),
            resource: grant.resource.into(),
            pattern: grant.pattern.clone(),
            permissions: vec![permission.into()],
        };
        self.grants
            .iter()
            .flat_map(|grant| grant.permissions.iter().map(|one| single(grant, *one)))
            .collect()
    }
}
