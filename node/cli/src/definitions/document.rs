//! The top-level schema of a definitions file: namespaces, quotas, users and grants.

use std::collections::BTreeMap;

use quorate_client::Client;

use super::queue::Queue;
use super::subscription::Subscription;
use super::values::{Permission, Resource, Size, given, section};
use crate::Failure;

section! {
    Document {
        namespaces: BTreeMap<String, Namespace>,
        users: BTreeMap<String, User>,
    }
}

section! {
    /// Without `quotas` they stay as they are: a team's file need not know them.
    Namespace {
        quotas: Option<Quotas>,
        queues: BTreeMap<String, Queue>,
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
    /// What the cluster has: all of it, or of what another document names.
    pub(super) async fn fetch(client: &Client, like: Option<&Document>) -> Result<Self, Failure> {
        let mut all = Self::default();
        for found in client.namespaces().list().await? {
            if like.is_none_or(|like| like.namespaces.contains_key(&found.name)) {
                let queues = queues(&client.in_namespace(&found.name)).await?;
                all.namespaces.insert(found.name, Namespace { quotas: given(found.quotas.into()), queues });
            }
        }
        if like.is_none_or(|like| !like.users.is_empty()) {
            for user in client.users().list().await? {
                let grants = user.grants.into_iter().map(Grant::of).collect::<Result<_, _>>()?;
                all.users.insert(user.name, User { grants });
            }
        }
        Ok(all)
    }
}

async fn queues(client: &Client) -> Result<BTreeMap<String, Queue>, Failure> {
    let mut all = BTreeMap::new();
    for found in client.queues().list().await? {
        let mut queue = Queue::of(found.settings)?;
        for sub in client.subscriptions(&found.name).list().await? {
            queue.subscriptions.insert(sub.name, Subscription::of(sub.settings)?);
        }
        all.insert(found.name, queue);
    }
    Ok(all)
}

impl From<quorate_client::Quotas> for Quotas {
    fn from(told: quorate_client::Quotas) -> Self {
        let quorate_client::Quotas {
            queues,
            subscriptions,
            consumers,
            bytes,
            messages_per_second,
            connections,
        } = told;
        Self { queues, subscriptions, consumers, bytes: Size(bytes), messages_per_second, connections }
    }
}

impl From<Quotas> for quorate_client::Quotas {
    fn from(written: Quotas) -> Self {
        let Quotas { queues, subscriptions, consumers, bytes, messages_per_second, connections } = written;
        Self { queues, subscriptions, consumers, bytes: bytes.0, messages_per_second, connections }
    }
}

impl Grant {
    fn of(told: quorate_client::Grant) -> Result<Self, Failure> {
        let permissions = told.permissions.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?;
        Ok(Self {
            namespace: told.namespace,
            resource: told.resource.try_into()?,
            pattern: told.pattern,
            permissions,
        })
    }
}

impl User {
    /// A grant for each permission, so that it does not matter how they are grouped.
    pub(super) fn permissions(&self) -> Vec<quorate_client::Grant> {
        let single = |grant: &Grant, permission: Permission| quorate_client::Grant {
            namespace: given(grant.namespace.clone()).unwrap_or_else(|| "default".into()),
            resource: grant.resource.into(),
            pattern: grant.pattern.clone(),
            permissions: vec![permission.into()],
        };
        self.grants.iter().flat_map(|grant| grant.permissions.iter().map(|one| single(grant, *one))).collect()
    }
}
