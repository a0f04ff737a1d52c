//! Namespace management and quotas.

use quorate_machine::command::{Placement, PutNamespace, Quotas};
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::read::{self, NamespaceInfo};
use quorate_machine::reply::Refusal;

use super::access::Need;
use super::error::{CommandError, QueryError};
use super::{Context, Service, bounded};
use crate::shards::{FIRST, ShardId};

/// Somebody else may change the namespace meanwhile, so often.
const ATTEMPTS_MAX: u32 = 8;

/// New quotas. Older clients do not know the quotas on keys, so absent ones keep their values.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewQuotas {
    /// Its quotas on keys are ignored.
    pub others: Quotas,
    /// See [`Quotas::keys`].
    pub keys: Option<u64>,
    /// See [`Quotas::idempotency_keys`].
    pub idempotency_keys: Option<u64>,
}

/// A namespace in a listing.
#[derive(Debug, Clone)]
pub struct Listed {
    /// Its quotas, and what it holds.
    pub info: NamespaceInfo,
    /// The shard that holds it.
    pub shard: ShardId,
    /// False if that shard did not answer, so that the counts are unknown.
    pub is_available: bool,
}

impl NewQuotas {
    fn over(self, old: Quotas) -> Quotas {
        let idempotency_keys = self.idempotency_keys.unwrap_or(old.idempotency_keys);
        Quotas { keys: self.keys.unwrap_or(old.keys), idempotency_keys, ..self.others }
    }
}

impl Service {
    /// Creates a namespace: in shard 0 if `partitions` is 0, and else in a data shard. Returns its shard.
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
        let quotas = quotas.over(Quotas::default());
        match bounded("partitions", partitions, 0, 1)? {
            0 => self
                .propose(context, PutNamespace { name, revision: 0, quotas: Some(quotas) })
                .await
                .map(|_| FIRST),
            _ => Box::pin(self.place_namespace(context, name, quotas)).await,
        }
    }

    /// Replaces the quotas of a namespace if its revision is still this one; 0: whatever it is. Returns the
    /// new one.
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
        self.put(context, name, Some(quotas), revision).await
    }

    /// Deletes a namespace that has no queues and no keys.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_namespace(&self, context: &Context, name: &str) -> Result<(), CommandError> {
        self.put(context, name, None, 0).await.map(drop)
    }

    async fn put(
        &self,
        context: &Context,
        name: &str,
        quotas: Option<NewQuotas>,
        given: u64,
    ) -> Result<u64, CommandError> {
        context.permit(Need::Admin)?;
        let mut attempts = 0;
        loop {
            let placed = self.query(context, [Need::Admin], |state| read::placement(state, name)).await;
            let placed = placed.ok().and_then(|(placed, _)| placed);
            let (old_revision, old_quotas) = match &placed {
                Some(placed) if quotas.is_none() => {
                    return Box::pin(self.delete_placed(context, placed.clone())).await.map(|()| 0);
                }
                Some(placed) => (placed.revision, placed.quotas),
                None => {
                    self.look_at(context, Need::Admin, name).await.map(|old| (old.revision, old.quotas))?
                }
            };
            let revision = if given == 0 { old_revision } else { given };
            let quotas = quotas.map(|quotas| quotas.over(old_quotas));
            attempts += 1;
            let command = PutNamespace { name: name.to_owned(), revision, quotas };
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

    /// The context's namespace, for whoever may do something there.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn namespace(&self, context: &Context) -> Result<NamespaceInfo, QueryError> {
        self.look_at(context, Need::Something, context.namespace()).await
    }

    async fn look_at(
        &self,
        context: &Context,
        need: Need<'_>,
        name: &str,
    ) -> Result<NamespaceInfo, QueryError> {
        Ok(self.query(context, [need], |state| read::namespace(state, name)).await?.0)
    }

    /// The namespaces by name in which whoever asks may do something, and whether there are more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn namespaces(
        &self,
        context: &Context,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<Listed>, bool), QueryError> {
        let limit = bounded("limit", limit, PAGE_MAX, PAGE_MAX)? as usize;
        let (stored, more) = self.stored_namespaces(context, after, limit).await?;
        let catalogue = self.0.directory.catalogue_with(self.shard(context)?);
        let is_wanted = |it: &&Placement| {
            *it.name > *after && context.principal().permit(&it.name, Need::Something).is_ok()
        };
        let placed = catalogue.placements.iter().filter(is_wanted).take(limit + 1).cloned().collect();
        let mut all = self.list_placed(placed).await;
        all.extend(stored.into_iter().map(|info| Listed { info, shard: FIRST, is_available: true }));
        all.sort_by(|one, other| one.info.name.cmp(&other.info.name));
        let more = more || all.len() > limit;
        all.truncate(limit);
        Ok((all, more))
    }

    /// The same of those in the context's shard.
    pub(super) async fn stored_namespaces(
        &self,
        context: &Context,
        after: &str,
        limit: usize,
    ) -> Result<(Vec<NamespaceInfo>, bool), QueryError> {
        let (mut found, mut after): (Vec<NamespaceInfo>, String) = (Vec::new(), after.to_owned());
        loop {
            let look = |state: &quorate_storage::state::StateReader<'_>| read::namespaces(state, &after, 0);
            let ((page, more), _) = self.query(context, [Need::Nothing], look).await?;
            let last = page.last().map(|info| info.name.clone());
            let principal = context.principal();
            found.extend(
                page.into_iter().filter(|info| principal.permit(&info.name, Need::Something).is_ok()),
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
