//! Namespace administration and quotas.

use quorate_proto::v1;
use quorate_proto::v1::namespaces_client::NamespacesClient;
use quorate_terms::partitions::PARTITIONS_MAX;
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::calls::Caller;
use crate::error::Error;

/// Quotas of a namespace. 0 means no quota beyond the limits that apply to every namespace.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Quotas};
/// # async fn example(client: Client) -> Result<(), Error> {
/// client.namespaces().create("shop", Quotas { queues: 100, ..Quotas::default() }).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Quotas {
    /// Maximum number of queues.
    pub queues: u64,
    /// Maximum number of subscriptions across all queues.
    pub subscriptions: u64,
    /// Maximum number of consumer sessions.
    pub consumers: u64,
    /// Maximum stored bytes: messages plus KV keys and values.
    pub bytes: u64,
    /// Publish rate limit, in messages per second. Faster producers are throttled.
    pub messages_per_second: u64,
    /// Maximum number of connections with an open producer, consumer, follower or key watch.
    pub connections: u64,
}

/// A namespace with its quotas and current usage.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for namespace in client.namespaces().list().await? {
///     println!("{} has {} queues", namespace.name, namespace.queues);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespace {
    /// Namespace name.
    pub name: String,
    /// Revision of the quotas, which increases with every change.
    pub revision: u64,
    /// Configured quotas.
    pub quotas: Quotas,
    /// Number of queues.
    pub queues: u64,
    /// Number of subscriptions across all queues.
    pub subscriptions: u64,
    /// Number of consumer sessions.
    pub consumers: u64,
    /// Number of producer sessions.
    pub producers: u64,
    /// Number of keys in the KV store.
    pub keys: u64,
    /// Stored bytes, including deleted queues until they are garbage-collected.
    pub bytes: u64,
}

/// How many keys a namespace has, and its quotas on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUsage {
    /// Number of keys in the KV store.
    pub keys: u64,
    /// Maximum number of keys; 0 means the default of 1,000,000.
    pub keys_max: u64,
    /// Number of remembered idempotency keys.
    pub idempotency_keys: u64,
    /// Maximum number of idempotency keys; 0 means the default of 100,000,000.
    pub idempotency_keys_max: u64,
}

/// A namespace with its shard. See [`Namespaces::list_details`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceDetails {
    /// Its quotas and usage.
    pub namespace: Namespace,
    /// The namespace's key counts and key quotas.
    pub keys: KeyUsage,
    /// The shard that holds it.
    pub shard: u32,
    /// False if the namespace's shard did not respond. The usage is then unknown.
    pub available: bool,
    /// The shard of each partition, from partition 0. Empty if the server is too old to report
    /// them.
    pub partition_shards: Vec<u32>,
}

/// A slot in a namespace's connection quota, held until dropped. See [`Namespaces::occupy`].
pub struct Occupation {
    stream: tonic::Streaming<v1::Occupied>,
}

impl Occupation {
    /// Resolves when the slot is lost, because the user or the leader has changed.
    pub async fn lost(mut self) {
        while let Ok(Some(_)) = self.stream.message().await {}
    }
}

/// Manages namespaces. To select the namespace that a client uses, see
/// [`crate::ClientBuilder::namespace`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, Quotas};
/// # async fn example() -> Result<(), Error> {
/// let all = Client::from_env()?;
/// all.namespaces().create("shop", Quotas::default()).await?;
/// let shop = Client::builder().namespace("shop").build()?;
/// assert!(shop.queues().list().await?.is_empty());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Namespaces {
    calls: Caller,
}

impl Namespaces {
    pub(crate) fn new(calls: Caller) -> Self {
        Self {
            calls: calls.at_shard(0),
        }
    }

    /// Creates a namespace.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `NAMESPACE_EXISTS`, `INVALID`, `PERMISSION_DENIED` or
    /// `LIMIT_REACHED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn create(&self, name: &str, quotas: Quotas) -> Result<(), Error> {
        let request = v1::CreateNamespaceRequest {
            name: name.to_owned(),
            quotas: Some(to_wire(quotas)),
            partitions: 0,
        };
        self.calls.write(request).await.map(drop)
    }

    /// Creates a namespace outside shard 0, and returns its shard. The cluster may form a new shard
    /// for it, which takes about two seconds. For `partitions` above 1 it then calls
    /// [`Namespaces::add_partitions`]. Needs format version 6.
    ///
    /// # Errors
    /// Same as [`Namespaces::create`].
    pub async fn create_partitioned(
        &self,
        name: &str,
        quotas: Quotas,
        partitions: u32,
    ) -> Result<u32, Error> {
        if partitions == 0 {
            return Err(Error::Config("partitions: must be at least 1".into()));
        }
        if partitions > PARTITIONS_MAX {
            return Err(Error::Config(format!(
                "partitions: must be at most {PARTITIONS_MAX}"
            )));
        }
        // An older server would ignore the count, and create the namespace in shard 0.
        if self
            .calls
            .read(v1::VersionRequest {})
            .await?
            .members
            .iter()
            .any(|member| member.writes < 6)
        {
            return Err(Error::Protocol(
                "data shards need format version 6; upgrade all nodes first".into(),
            ));
        }
        let quotas = Some(to_wire(quotas));
        let request = v1::CreateNamespaceRequest {
            name: name.to_owned(),
            quotas,
            partitions: 1,
        };
        let shard = self.calls.write_with_long_timeout(request).await?.shard;
        if partitions > 1 {
            self.add_partitions(name, partitions, 0).await?;
        }
        Ok(shard)
    }

    /// Gives a namespace at least this many partitions, up to 1024. The partitions use at most
    /// `shards` shards: later partitions share the shards of earlier ones. If `shards` is 1, all
    /// partitions stay in the shard of partition 0. If it is 0, the maximum of 64 shards applies.
    /// Each new shard takes about two seconds. Idempotent, and only for cluster administrators.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.namespaces().add_partitions("shop", 9, 0).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`, `INVALID`, `PERMISSION_DENIED` or
    ///   `LIMIT_REACHED`.
    /// - [`Error::OutOfTime`] if no partition was added within the client's timeout.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`].
    ///
    /// The partitions that were added remain.
    pub async fn add_partitions(
        &self,
        name: &str,
        partitions: u32,
        shards: u32,
    ) -> Result<(), Error> {
        let mut reached = 0;
        let mut deadline = self.calls.deadline();
        let mut backoff = Backoff::new();
        loop {
            let request = v1::AddPartitionsRequest {
                name: name.to_owned(),
                partitions,
                shards,
            };
            match self
                .calls
                .write_with_long_timeout(request)
                .await?
                .partitions
            {
                now if now >= partitions => return Ok(()),
                now if now > reached => (reached, deadline) = (now, self.calls.deadline()),
                _ if Instant::now() < deadline => {
                    tokio::time::sleep(backoff.wait(self.calls.router.random())).await;
                }
                _ => {
                    let last = format!("the namespace has {reached} of {partitions} partitions");
                    return Err(Error::OutOfTime {
                        waited: self.calls.timeout,
                        last,
                    });
                }
            }
        }
    }

    /// Returns the shard that holds a namespace's partition 0. An unknown name is in shard 0.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint responds within the client's timeout.
    pub async fn locate(&self, name: &str) -> Result<Vec<u32>, Error> {
        let found = self
            .calls
            .read_anywhere(v1::LocateRequest {
                namespace: name.to_owned(),
            })
            .await?;
        Ok(found
            .shards
            .into_iter()
            .map(|location| location.shard)
            .collect())
    }

    /// Returns the namespace's shards that have no leader, as seen by one node. The list is always
    /// empty in a cluster without data shards.
    ///
    /// # Errors
    /// Same as [`Namespaces::locate`].
    pub async fn leaderless_shards(&self, name: &str) -> Result<Vec<u32>, Error> {
        Ok(self
            .calls
            .read_anywhere(v1::LocateRequest {
                namespace: name.to_owned(),
            })
            .await?
            .leaderless)
    }

    /// Replaces a namespace's quotas if its revision equals `revision`; `None` skips the check.
    /// Returns the new revision. Lowering a quota does not remove existing resources.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`, `REVISION_CHANGED` or
    /// `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn update(
        &self,
        name: &str,
        quotas: Quotas,
        revision: Option<u64>,
    ) -> Result<u64, Error> {
        let name = name.to_owned();
        let revision = revision.unwrap_or(0);
        let request = v1::UpdateNamespaceRequest {
            name,
            quotas: Some(to_wire(quotas)),
            revision,
        };
        Ok(self.calls.write(request).await?.revision)
    }

    /// Returns a namespace's key counts and key quotas.
    ///
    /// # Errors
    /// Same as [`Namespaces::show`].
    pub async fn key_usage(&self, name: &str) -> Result<KeyUsage, Error> {
        Ok(self.details(name).await?.keys)
    }

    /// Sets the quotas on keys and on idempotency keys. `None` leaves a quota unchanged, and 0
    /// restores its default. [`Namespaces::update`] does not change these quotas. Needs format
    /// version 6.
    ///
    /// # Errors
    /// Same as [`Namespaces::update`].
    pub async fn set_key_quotas(
        &self,
        name: &str,
        keys: Option<u64>,
        idempotency_keys: Option<u64>,
    ) -> Result<(), Error> {
        let v1::Namespace {
            name,
            revision,
            quotas,
            ..
        } = self.fetch(name).await?;
        let Some(old) = quotas.filter(|quotas| quotas.keys.is_some()) else {
            return Err(Error::Protocol(
                "this server has no quotas on keys; upgrade it".into(),
            ));
        };
        let quotas = Some(v1::Quotas {
            keys,
            idempotency_keys,
            ..old
        });
        self.calls
            .write(v1::UpdateNamespaceRequest {
                name,
                quotas,
                revision,
            })
            .await
            .map(drop)
    }

    /// Counts this client's connection against the namespace's quota and the authenticated user's
    /// quota, even while the connection has no consumer. A gateway calls this for each of its own
    /// clients.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `QUOTA_REACHED`, `UNAUTHENTICATED` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`]; [`Error::OutOfTime`] while the user is at its limit.
    pub async fn occupy(&self, name: &str) -> Result<Occupation, Error> {
        self.occupy_as(name, "", "").await
    }

    /// Counts a gateway's client as a connection, like [`Self::occupy`]. Connection listings show
    /// it with `protocol` and `connection_name`.
    #[doc(hidden)]
    pub async fn occupy_as(
        &self,
        name: &str,
        protocol: &str,
        connection_name: &str,
    ) -> Result<Occupation, Error> {
        let ask = |channel| {
            let request = v1::OccupyRequest {
                namespace: name.to_owned(),
                protocol: protocol.to_owned(),
                name: connection_name.to_owned(),
            };
            async move {
                Ok(NamespacesClient::new(channel)
                    .occupy(request)
                    .await?
                    .into_inner())
            }
        };
        let opened = self
            .calls
            .in_namespace(name)
            .router
            .call(self.calls.deadline(), ask)
            .await;
        Ok(Occupation {
            stream: opened.map_err(|failed| *failed.error)?.value,
        })
    }

    /// Deletes a namespace that has no queues and no keys. `default` cannot be deleted.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`, `NAMESPACE_IN_USE`, `INVALID` or
    /// `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteNamespaceRequest {
            name: name.to_owned(),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Lists the namespaces in which the authenticated user has a permission, sorted by name.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<Namespace>, Error> {
        let mut found = Vec::new();
        for one in self.list_details().await? {
            found.push(if one.available {
                one.namespace
            } else {
                self.show(&one.namespace.name).await?
            });
        }
        Ok(found)
    }

    /// Like [`Namespaces::list`], with each namespace's shard. Succeeds even if a shard does not
    /// respond.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn list_details(&self) -> Result<Vec<NamespaceDetails>, Error> {
        let mut found: Vec<NamespaceDetails> = Vec::new();
        loop {
            let after = found
                .last()
                .map(|one| one.namespace.name.clone())
                .unwrap_or_default();
            let page = self
                .calls
                .read(v1::ListNamespacesRequest { after, limit: 0 })
                .await?;
            found.extend(page.namespaces.into_iter().map(details_from_wire));
            if !page.more {
                return Ok(found);
            }
        }
    }

    /// Returns a namespace with its quotas and usage.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`].
    pub async fn show(&self, name: &str) -> Result<Namespace, Error> {
        self.fetch(name).await.map(namespace_from_wire)
    }

    /// Like [`Namespaces::show`], with the namespace's shard and key usage.
    ///
    /// # Errors
    /// Same as [`Namespaces::show`].
    pub async fn details(&self, name: &str) -> Result<NamespaceDetails, Error> {
        self.fetch(name).await.map(details_from_wire)
    }

    async fn fetch(&self, name: &str) -> Result<v1::Namespace, Error> {
        let shown = self
            .calls
            .in_namespace(name)
            .read(v1::ShowNamespaceRequest {
                name: name.to_owned(),
            })
            .await?;
        Ok(shown.namespace.unwrap_or_default())
    }
}

fn to_wire(quotas: Quotas) -> v1::Quotas {
    let Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
    } = quotas;
    v1::Quotas {
        queues,
        subscriptions,
        consumers,
        bytes,
        messages_per_second,
        connections,
        ..Default::default()
    }
}

fn details_from_wire(found: v1::Namespace) -> NamespaceDetails {
    let quotas = found.quotas.unwrap_or_default();
    let keys = KeyUsage {
        keys: found.keys,
        keys_max: quotas.keys(),
        idempotency_keys: found.idempotency_keys,
        idempotency_keys_max: quotas.idempotency_keys(),
    };
    NamespaceDetails {
        shard: found.shard,
        available: !found.unavailable,
        keys,
        partition_shards: found.partition_shards.clone(),
        namespace: namespace_from_wire(found),
    }
}

fn namespace_from_wire(found: v1::Namespace) -> Namespace {
    let v1::Namespace {
        name,
        revision,
        quotas,
        queues,
        subscriptions,
        consumers,
        producers,
        keys,
        bytes,
        ..
    } = found;
    let quotas = quotas.unwrap_or_default();
    let quotas = Quotas {
        queues: quotas.queues,
        subscriptions: quotas.subscriptions,
        consumers: quotas.consumers,
        bytes: quotas.bytes,
        messages_per_second: quotas.messages_per_second,
        connections: quotas.connections,
    };
    Namespace {
        name,
        revision,
        quotas,
        queues,
        subscriptions,
        consumers,
        producers,
        keys,
        bytes,
    }
}
