//! Admits a request: finds its shard, authenticates the caller, and applies the caller's rate
//! limit.

use futures::future::BoxFuture;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::versions::OUTBOXES;

use super::Principal;
use super::credentials::Credentials;
use crate::error::{AdmitError, Unavailable};
use crate::shards::{FIRST, ShardId};
use crate::{Context, Service, or_default};

/// The target of a request, which determines its shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A namespace, in whichever shard it is.
    Namespace(String),
    /// A namespace, and the shard in which the client expects it. `None` comes from a client that
    /// knows only shard 0.
    NamespaceIn(String, Option<ShardId>),
    /// A shard as a whole.
    Shard(ShardId),
    /// The node itself, not a shard. Any node can answer the request.
    Node,
}

impl Target {
    fn namespace(&self) -> Option<&str> {
        match self {
            Self::Namespace(name) | Self::NamespaceIn(name, _) => Some(name),
            Self::Shard(_) | Self::Node => None,
        }
    }

    fn shard(&self, catalogue: &Catalogue) -> ShardId {
        match self {
            Self::Namespace(name) => catalogue.shard_of(name),
            Self::NamespaceIn(_, named) => named.unwrap_or(FIRST),
            Self::Shard(id) => *id,
            Self::Node => FIRST,
        }
    }
}

impl Service {
    /// Admits a request to a namespace; an empty name means `default`.
    ///
    /// # Errors
    /// See [`AdmitError`].
    pub fn admit<'a>(
        &'a self,
        credentials: &'a Credentials,
        namespace: String,
    ) -> BoxFuture<'a, Result<Context, AdmitError>> {
        self.admit_for(credentials, Target::Namespace(namespace))
    }

    /// Admits a request.
    ///
    /// # Errors
    /// See [`AdmitError`].
    pub fn admit_for<'a>(
        &'a self,
        credentials: &'a Credentials,
        target: Target,
    ) -> BoxFuture<'a, Result<Context, AdmitError>> {
        self.admit_with(credentials, target, true)
    }

    /// Admits a call that clients repeat in the background, to check a leader or count partitions.
    /// Such calls are exempt from the user's rate limit. Otherwise idle clients would use up the
    /// limit, and mistake a throttled call for a failure.
    ///
    /// # Errors
    /// See [`AdmitError`].
    pub fn admit_poll<'a>(
        &'a self,
        credentials: &'a Credentials,
        target: Target,
    ) -> BoxFuture<'a, Result<Context, AdmitError>> {
        self.admit_with(credentials, target, false)
    }

    fn admit_with<'a>(
        &'a self,
        credentials: &'a Credentials,
        target: Target,
        is_rate_limited: bool,
    ) -> BoxFuture<'a, Result<Context, AdmitError>> {
        Box::pin(async move {
            self.check_serving()?;
            let directory = &self.0.directory;
            let catalogue = match self.served(self.shard_for(&target)) {
                Some(served) => directory.catalogue_with(&served.shard),
                None => directory.catalogue(),
            };
            let id = target.shard(&catalogue);
            let right = target
                .namespace()
                .map_or(id, |name| catalogue.shard_of(name));
            if right != id {
                // Authenticate first, so that strangers cannot learn which namespaces exist.
                self.authenticate(credentials, true).await?;
                let is_old = matches!(target, Target::NamespaceIn(_, None));
                return Err(if is_old {
                    Unavailable::ClientTooOld(right)
                } else {
                    Unavailable::WrongShard(right)
                }
                .into());
            }
            let served = self.served(id);
            if served.is_none() && target != Target::Node {
                return Err(self.redirect_error(id).await.into());
            }
            let data_shard = served
                .as_ref()
                .filter(|_| id != FIRST && target.namespace().is_some());
            if let Some(served) = data_shard {
                directory.await_leader(&served.shard).await?;
            }
            let by_copy =
                id != FIRST || target == Target::Node && !catalogue.layout.shards.is_empty();
            let principal = self.authenticate(credentials, by_copy).await?;
            if let Some(served) = data_shard {
                self.check_data_shard(id)?;
                directory
                    .await_copy(&served.shard, directory.catalogue().revision)
                    .await?;
            }
            let mut context = Context::new(
                principal,
                or_default(target.namespace().unwrap_or_default().into()),
                served,
            );
            context.is_legacy = matches!(target, Target::NamespaceIn(_, None));
            if context.is_legacy && !context.owner().is_empty() {
                self.0.legacy_clients.record(context.stored_namespace());
            }
            self.check_partition_support(&context).await?;
            if is_rate_limited {
                self.throttle_request(&context).await?;
            }
            Ok(context)
        })
    }

    /// Admits another request that arrived together with an admitted one, without authenticating
    /// again.
    ///
    /// # Errors
    /// See [`AdmitError`].
    pub async fn admit_another(
        &self,
        first: &Context,
        namespace: String,
    ) -> Result<Context, AdmitError> {
        self.check_serving()?;
        let right = self.0.directory.catalogue().shard_of(&namespace);
        if right != first.shard() {
            return Err(Unavailable::WrongShard(right).into());
        }
        let context = first.in_namespace(&or_default(namespace));
        self.check_partition_support(&context).await?;
        self.throttle_request(&context).await?;
        Ok(context)
    }

    /// Admits an internal request of the node, with full permissions.
    ///
    /// # Errors
    /// The node is stopping, or has no replica of the namespace's shard.
    pub fn admit_node(&self, namespace: String) -> Result<Context, Unavailable> {
        self.check_serving()?;
        let served = self
            .served(self.0.directory.catalogue().shard_of(&namespace))
            .ok_or(Unavailable::NoQuorum)?;
        Ok(Context::new(
            Principal::Node,
            or_default(namespace),
            Some(served),
        ))
    }

    /// The shard that a request would go to.
    pub fn shard_for(&self, target: &Target) -> ShardId {
        target.shard(&self.0.directory.catalogue())
    }

    /// Whether the cluster has data shards.
    pub fn has_data_shards(&self) -> bool {
        !self.0.directory.catalogue().layout.shards.is_empty()
    }

    /// The redirect or error for a shard of which this node has no replica.
    pub(crate) async fn redirect_error(&self, id: ShardId) -> Unavailable {
        match id == FIRST || self.0.directory.catalogue().layout.shard(id).is_some() {
            true => self.0.directory.redirect(id).await,
            false => Unavailable::UnknownShard(id),
        }
    }

    /// Rejects a request that names a partition while the shard's format version does not support
    /// partitions. Replicas would diverge on such an entry: older nodes would refuse it, and newer
    /// ones apply it.
    async fn check_partition_support(&self, context: &Context) -> Result<(), AdmitError> {
        let Some(served) = context
            .served()
            .ok()
            .filter(|_| context.namespace().contains('@'))
        else {
            return Ok(());
        };
        let is_active = || served.shard.replica.written_version() >= OUTBOXES;
        if !is_active() {
            served.shard.read(|_| ()).await?;
        }
        match is_active() {
            true => Ok(()),
            // This error is retriable: a new data shard raises its version right after it receives
            // the catalogue.
            false if served.shard.id() != FIRST => Err(Unavailable::NoQuorum.into()),
            false => Err(Unavailable::NoPartitions.into()),
        }
    }

    fn check_serving(&self) -> Result<(), Unavailable> {
        if self.is_stopping() {
            return Err(Unavailable::ShuttingDown);
        }
        if self.is_member() {
            Ok(())
        } else {
            Err(Unavailable::Forming)
        }
    }

    /// Checks that a data shard may serve its namespaces.
    fn check_data_shard(&self, id: ShardId) -> Result<(), Unavailable> {
        if self.0.directory.is_outdated() {
            return Err(Unavailable::CatalogueOutdated);
        }
        let is_active = self
            .0
            .directory
            .catalogue()
            .layout
            .shard(id)
            .is_some_and(|entry| entry.is_active);
        if is_active {
            Ok(())
        } else {
            Err(Unavailable::NoQuorum)
        }
    }
}
