//! Creates, lists and deletes namespaces that are stored in data shards. Shard 0 stores only their
//! placements, which say where they are.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_machine::command::{PlaceNamespace, Placement, PutNamespace, Quotas};
use quorate_machine::read::{self, NamespaceInfo};
use quorate_machine::reply::Refusal;
use quorate_raft::directory::NamespaceUsage;
use tokio::time::{Instant, sleep};

use super::namespaces::Listed;
use crate::access::Need;
use crate::error::{CatalogueError, CommandError};
use crate::shards::ShardId;
use crate::{Context, Service};

/// How long a delete call waits for the namespace's shard. The deletion continues after the
/// timeout.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
const DELETE_POLL: Duration = Duration::from_millis(20);

impl Service {
    pub(crate) async fn place_namespace(
        &self,
        context: &Context,
        name: String,
        quotas: Quotas,
    ) -> Result<ShardId, CommandError> {
        context.permit(Need::Admin)?;
        // Validate the request before choosing a shard, so that a refused request does not leave a
        // new shard behind.
        quorate_machine::check_name("name", &name)?;
        let exists = |state: &quorate_storage::state::StateReader<'_>| {
            Ok(read::placement(state, &name)?.is_some() || read::namespace(state, &name).is_ok())
        };
        if self.query(context, [Need::Admin], exists).await?.0 {
            return Err(Refusal::NamespaceExists(name).into());
        }
        let (shard, _placing) = self.0.directory.choose_shard().await?;
        self.propose(
            context,
            PlaceNamespace {
                name,
                quotas,
                shard,
            },
        )
        .await?;
        self.0.directory.await_spread(self.shard(context)?).await;
        Ok(shard)
    }

    /// Deletes a namespace in a data shard by marking its placement as closing. The shard then
    /// deletes the namespace if it is still empty.
    pub(crate) async fn delete_placed(
        &self,
        context: &Context,
        placement: Placement,
    ) -> Result<(), CommandError> {
        let name = placement.name.clone();
        let deadline = Instant::now() + DELETE_TIMEOUT;
        if !placement.is_closing {
            self.check_empty(&placement).await?;
            self.propose(
                context,
                PutNamespace {
                    name: name.clone(),
                    revision: placement.revision,
                    quotas: None,
                },
            )
            .await?;
        }
        while Instant::now() < deadline {
            match self
                .query(context, [Need::Admin], |state| {
                    read::placement(state, &name)
                })
                .await?
                .0
            {
                Some(now) if now.is_closing => sleep(DELETE_POLL).await,
                Some(now) => {
                    self.check_empty(&now).await?;
                    return Err(CatalogueError::Busy(
                        "the namespace was in use during its deletion".into(),
                    )
                    .into());
                }
                None => {
                    self.0.directory.await_spread(self.shard(context)?).await;
                    return Ok(());
                }
            }
        }
        Err(CommandError::Unknown)
    }

    async fn check_empty(&self, placement: &Placement) -> Result<(), CommandError> {
        self.list_placed(vec![placement.clone()])
            .await
            .iter()
            .try_for_each(Listed::check_empty)
    }

    /// Asks the shards of these namespaces for their usage.
    pub(crate) async fn list_placed(&self, placements: Vec<Placement>) -> Vec<Listed> {
        let mut names = BTreeMap::<ShardId, Vec<String>>::new();
        for placement in &placements {
            names
                .entry(shard_of(placement))
                .or_default()
                .push(placement.name.clone());
        }
        let answers = join_all(
            names
                .into_iter()
                .map(|(id, names)| self.0.directory.usage(id, names)),
        )
        .await;
        let mut usage: BTreeMap<_, _> = answers
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| (it.name.clone(), it))
            .collect();
        let listed = |placement: Placement| {
            let found = usage.remove(&placement.name);
            let shard = shard_of(&placement);
            let is_available = found.is_some();
            let NamespaceUsage {
                queues,
                subscriptions,
                consumers,
                producers,
                keys,
                kv_bytes,
                idempotency_keys,
                bytes,
                in_transit,
                awaited_queue,
                ..
            } = found.unwrap_or_default();
            let Placement {
                name,
                revision,
                quotas,
                ..
            } = placement;
            let info = NamespaceInfo {
                name,
                revision,
                quotas,
                queues,
                subscriptions,
                consumers,
                producers,
                keys,
                kv_bytes,
                idempotency_keys,
                bytes,
            };
            Listed {
                info,
                shard,
                is_available,
                partition_shards: vec![shard],
                in_transit,
                awaited_queue,
            }
        };
        placements.into_iter().map(listed).collect()
    }
}

impl Listed {
    pub(crate) fn check_empty(&self) -> Result<(), CommandError> {
        let name = quorate_terms::partitions::split(&self.info.name).0.into();
        match (
            self.info.queues,
            self.info.keys + self.info.idempotency_keys,
        ) {
            _ if !self.is_available => {
                Err(CatalogueError::Busy("the namespace's shard has no leader".into()).into())
            }
            (0, 0) if !self.awaited_queue.is_empty() => {
                Err(Refusal::AwaitsQueue(self.awaited_queue.clone()).into())
            }
            (0, 0) if self.in_transit > 0 => Err(Refusal::InUse {
                name,
                what: "messages in transit",
            }
            .into()),
            (0, 0) => Ok(()),
            (queues, keys) => Err(Refusal::NamespaceInUse { queues, keys }.into()),
        }
    }
}

fn shard_of(placement: &Placement) -> ShardId {
    placement.shards.first().copied().unwrap_or_default()
}
