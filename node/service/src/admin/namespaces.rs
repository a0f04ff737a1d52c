//! Namespace management and quotas.

use futures::future::try_join_all;
use quorate_machine::command::{Placement, PutNamespace, Quotas};
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::read::{self, NamespaceInfo, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;
use quorate_terms::partitions::bind;

use crate::access::Need;
use crate::error::{CommandError, QueryError};
use crate::partitions::CONCURRENCY_MAX;
use crate::shards::{FIRST, ShardId};
use crate::{Context, Service, checked_count};

/// How many times to attempt a change to a namespace that conflicts with concurrent changes.
const ATTEMPTS_MAX: u32 = 8;

/// The quotas to set on a namespace. The two quotas on keys are optional, because older clients do
/// not send them. `None` keeps the current value.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewQuotas {
    /// All other quotas. Its `keys` and `idempotency_keys` fields are ignored.
    pub others: Quotas,
    /// See [`Quotas::keys`].
    pub keys: Option<u64>,
    /// See [`Quotas::idempotency_keys`].
    pub idempotency_keys: Option<u64>,
}

/// A namespace in a listing.
#[derive(Debug, Clone)]
pub struct Listed {
    /// The namespace's quotas and usage.
    pub info: NamespaceInfo,
    /// The shard that holds the namespace.
    pub shard: ShardId,
    /// False if the namespace's shard did not answer; the usage counts are then unknown.
    pub is_available: bool,
    /// The shard of each partition, from partition 0.
    pub partition_shards: Vec<ShardId>,
    /// The number of messages and queue definitions that wait to be relayed to other partitions.
    pub(crate) in_transit: u64,
    /// One of the queues in partition 0 for which messages still wait to be relayed. Empty if no
    /// messages wait.
    pub(crate) awaited_queue: String,
}

impl Listed {
    /// Builds the listing of a namespace that is stored in `state`.
    pub(crate) fn stored(
        state: &impl Read,
        shard: ShardId,
        info: NamespaceInfo,
    ) -> Result<Self, ReadError> {
        let in_transit = read::outboxes(state, Some(&info.name))?
            .iter()
            .map(|outbox| outbox.messages)
            .sum();
        let awaited_queue = read::awaited_queue(state, &info.name)?.unwrap_or_default();
        let info = NamespaceInfo {
            keys: read::kept_keys(state, &info)?,
            ..info
        };
        Ok(Self {
            info,
            shard,
            is_available: true,
            partition_shards: vec![shard],
            in_transit,
            awaited_queue,
        })
    }
}

impl NewQuotas {
    fn merged_with(self, old: Quotas) -> Quotas {
        let idempotency_keys = self.idempotency_keys.unwrap_or(old.idempotency_keys);
        Quotas {
            keys: self.keys.unwrap_or(old.keys),
            idempotency_keys,
            ..self.others
        }
    }
}

impl Service {
    /// Creates a namespace, and returns its shard. The namespace goes into shard 0 if `partitions`
    /// is 0, and into a data shard otherwise.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_namespace(
        &self,
        context: &Context,
        name: String,
        quotas: NewQuotas,
        partitions: u32,
    ) -> Result<ShardId, CommandError> {
        reject_partition_name(&name)?;
        let quotas = quotas.merged_with(Quotas::default());
        match checked_count("partitions", partitions, 0, 1)? {
            0 => self
                .propose(
                    context,
                    PutNamespace {
                        name,
                        revision: 0,
                        quotas: Some(quotas),
                    },
                )
                .await
                .map(|_| FIRST),
            _ => Box::pin(self.place_namespace(context, name, quotas)).await,
        }
    }

    /// Replaces a namespace's quotas if it still has `revision` (0 means any). Returns the new
    /// revision.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn update_namespace(
        &self,
        context: &Context,
        name: &str,
        quotas: NewQuotas,
        revision: u64,
    ) -> Result<u64, CommandError> {
        reject_partition_name(name)?;
        self.refuse_while_moving(context, name)?;
        let result = self
            .put_namespace(context, name, Some(quotas), revision)
            .await;
        // A revision conflict may come from an earlier attempt that stopped before it updated the
        // other partitions. In that case, finish the update.
        let is_conflict = matches!(
            result,
            Err(CommandError::Refused(Refusal::RevisionChanged { .. }))
        );
        if result.is_ok() || is_conflict && self.already_has_quotas(context, name, quotas)? {
            self.update_or_delete_partitions(context, name, Some(quotas))
                .await?;
        }
        result
    }

    /// Refuses to change a namespace while a split moves one of its partitions. The moving
    /// partition would reject the change after the other partitions had already applied it.
    fn refuse_while_moving(&self, context: &Context, name: &str) -> Result<(), CommandError> {
        let layout = read::layout(&self.shard(context)?.state().read())?;
        let mut moving = layout.open_split().into_iter().flat_map(|it| it.names());
        if moving.any(|it| quorate_terms::partitions::split(it).0 == name) {
            context.permit(Need::Admin)?;
            return Err(Refusal::Moved.into());
        }
        Ok(())
    }

    fn already_has_quotas(
        &self,
        context: &Context,
        name: &str,
        quotas: NewQuotas,
    ) -> Result<bool, CommandError> {
        let state = self.shard(context)?.state().read();
        let current = match read::placement(&state, name)? {
            Some(placed) => placed.quotas,
            None => read::namespace(&state, name)?.quotas,
        };
        Ok(quotas.merged_with(current) == current)
    }

    /// Deletes a namespace that has no queues and no keys.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_namespace(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<(), CommandError> {
        reject_partition_name(name)?;
        self.refuse_while_moving(context, name)?;
        let lookup = |state: &quorate_storage::state::StateReader<'_>| {
            Ok((
                read::partition_shards(state, name)?,
                read::placement(state, name)?,
            ))
        };
        let ((partitions, placed), _) = self.query(context, [Need::Admin], lookup).await?;
        if !partitions.is_empty() && name != "default" {
            // Check all partitions first, so that none is deleted while another is still in use.
            let mut all = self.list_placed(placed.into_iter().collect()).await;
            if all.is_empty() {
                let state = self.shard(context)?.state().read();
                all.push(Listed::stored(
                    &state,
                    FIRST,
                    read::namespace(&state, name)?,
                )?);
            }
            all.extend(self.list_partitions(context, name).await?);
            all.iter().try_for_each(Listed::check_empty)?;
            self.update_or_delete_partitions(context, name, None)
                .await?;
        }
        self.put_namespace(context, name, None, 0).await.map(drop)
    }

    /// Updates the quotas of every partition except 0, or deletes those partitions if `quotas` is
    /// `None`.
    async fn update_or_delete_partitions(
        &self,
        context: &Context,
        name: &str,
        quotas: Option<NewQuotas>,
    ) -> Result<(), CommandError> {
        let found = read::partition_shards(&self.shard(context)?.state().read(), name)?;
        let hidden: Vec<String> = found
            .into_keys()
            .rev()
            .map(|partition| bind(name, partition))
            .collect();
        for some in hidden.chunks(CONCURRENCY_MAX) {
            try_join_all(
                some.iter()
                    .map(|name| self.put_namespace(context, name, quotas, 0)),
            )
            .await?;
        }
        Ok(())
    }

    /// Sets a namespace's quotas, or deletes the namespace if `quotas` is `None`. `given` is the
    /// expected revision; 0 means any.
    async fn put_namespace(
        &self,
        context: &Context,
        name: &str,
        quotas: Option<NewQuotas>,
        given: u64,
    ) -> Result<u64, CommandError> {
        context.permit(Need::Admin)?;
        let mut attempts = 0;
        loop {
            let placed = self
                .query(context, [Need::Admin], |state| read::placement(state, name))
                .await;
            let placed = placed.ok().and_then(|(placed, _)| placed);
            let (old_revision, old_quotas) = match &placed {
                Some(placed) if quotas.is_none() => {
                    return Box::pin(self.delete_placed(context, placed.clone()))
                        .await
                        .map(|()| 0);
                }
                Some(placed) => (placed.revision, placed.quotas),
                None => self
                    .read_namespace(context, Need::Admin, name)
                    .await
                    .map(|old| (old.revision, old.quotas))?,
            };
            let revision = if given == 0 { old_revision } else { given };
            let quotas = quotas.map(|quotas| quotas.merged_with(old_quotas));
            attempts += 1;
            let command = PutNamespace {
                name: name.to_owned(),
                revision,
                quotas,
            };
            match self.propose(context, command).await {
                Err(CommandError::Refused(Refusal::RevisionChanged { .. }))
                    if given == 0 && attempts < ATTEMPTS_MAX => {}
                Ok(revision) if placed.is_some() => {
                    self.0.directory.await_spread(self.shard(context)?).await;
                    return Ok(revision);
                }
                done => return done,
            }
        }
    }

    /// The context's namespace. Requires any permission in it.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn namespace(&self, context: &Context) -> Result<NamespaceInfo, QueryError> {
        self.read_namespace(context, Need::Something, context.namespace())
            .await
    }

    /// Like [`Self::namespace`], with its shards. Unless the context names a partition, the counts
    /// cover all partitions.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn listed_namespace(&self, context: &Context) -> Result<Listed, QueryError> {
        let info = self.namespace(context).await?;
        let own = Listed::stored(&self.shard(context)?.state().read(), context.shard(), info)?;
        if context.namespace().contains('@') {
            Ok(own)
        } else {
            self.with_partitions(context, own).await
        }
    }

    async fn read_namespace(
        &self,
        context: &Context,
        need: Need<'_>,
        name: &str,
    ) -> Result<NamespaceInfo, QueryError> {
        Ok(self
            .query(context, [need], |state| read::namespace(state, name))
            .await?
            .0)
    }

    /// The namespaces in which the caller has a permission, sorted by name, and whether there are
    /// more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn namespaces(
        &self,
        context: &Context,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<Listed>, bool), QueryError> {
        let limit = checked_count("limit", limit, PAGE_MAX, PAGE_MAX)? as usize;
        let (stored, more) = self.stored_namespaces(context, after, limit, false).await?;
        let catalogue = self.0.directory.catalogue_with(self.shard(context)?);
        let is_wanted = |it: &&Placement| {
            *it.name > *after
                && !it.name.contains('@')
                && context
                    .principal()
                    .permit(&it.name, Need::Something)
                    .is_ok()
        };
        let placed = catalogue
            .placements
            .iter()
            .filter(is_wanted)
            .take(limit + 1)
            .cloned()
            .collect();
        let mut all = self.list_placed(placed).await;
        let listed = |info| Listed {
            info,
            shard: FIRST,
            is_available: true,
            partition_shards: Vec::new(),
            in_transit: 0,
            awaited_queue: String::new(),
        };
        all.extend(stored.into_iter().map(listed));
        all.sort_by(|one, other| one.info.name.cmp(&other.info.name));
        let more = more || all.len() > limit;
        all.truncate(limit);
        Ok((
            try_join_all(
                all.into_iter()
                    .map(|one| self.with_partitions(context, one)),
            )
            .await?,
            more,
        ))
    }

    /// Like [`Self::namespaces`], for the context's shard only. `with_hidden` also lists
    /// partitions, which are stored as hidden namespaces named `name@k`.
    pub(crate) async fn stored_namespaces(
        &self,
        context: &Context,
        after: &str,
        limit: usize,
        with_hidden: bool,
    ) -> Result<(Vec<NamespaceInfo>, bool), QueryError> {
        let mut found: Vec<NamespaceInfo> = Vec::new();
        let mut after: String = after.to_owned();
        loop {
            let lookup = |state: &quorate_storage::state::StateReader<'_>| {
                read::namespaces(state, &after, 0)
            };
            let ((page, more), _) = self.query(context, [Need::Nothing], lookup).await?;
            let last = page.last().map(|info| info.name.clone());
            let principal = context.principal();
            found.extend(
                page.into_iter()
                    .filter(|info| with_hidden || !info.name.contains('@'))
                    .filter(|info| principal.permit(&info.name, Need::Something).is_ok()),
            );
            if found.len() > limit {
                found.truncate(limit);
                return Ok((found, true));
            }
            match last {
                Some(last) if more => after = last,
                _ => return Ok((found, false)),
            }
        }
    }
}

/// Rejects a partition name such as `shop@3`: partitions are created, changed and deleted only with
/// their namespace.
fn reject_partition_name(name: &str) -> Result<(), Refusal> {
    if name.contains('@') {
        quorate_machine::check_name("name", name)
    } else {
        Ok(())
    }
}
