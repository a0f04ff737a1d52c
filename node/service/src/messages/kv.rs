//! A namespace's key-value store: linearizable reads and key watches.

use std::time::Duration;

use quorate_machine::command::{IDEMPOTENCY_PREFIX, Permission, Put};
use quorate_machine::limits::{PAGE_MAX, TRANSACTION_PARTS_MAX};
use quorate_machine::read::{self, KvEntry};
use quorate_machine::reply::Refusal;

use super::transactions::Transaction;
use crate::access::{Need, Subject};
use crate::error::{CommandError, Overload, QueryError, Unavailable};
use crate::schedules::permit_key;
use crate::{Context, Service, checked_count};

/// Longest wait for a change, in milliseconds.
pub const WAIT_MS_MAX: u64 = 60_000;
/// One call of [`Service::delete_keys`] runs at most this many transactions.
const DELETE_BATCHES_MAX: usize = 64;

impl Service {
    /// Reads keys, and returns the entries that exist, in request order.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn keys(
        &self,
        context: &Context,
        keys: &[String],
    ) -> Result<(Vec<KvEntry>, u64), QueryError> {
        let needs = keys
            .iter()
            .map(|key| Need::To(Permission::Peek, Subject::Key(key)));
        let found = self
            .query(context, needs, |state| {
                read::kv(state, context.namespace(), keys)
            })
            .await?;
        found
            .0
            .iter()
            .try_for_each(|entry| permit_key(context, entry))?;
        Ok(found)
    }

    /// Keys that begin with a prefix, and whether there are more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn list_keys(
        &self,
        context: &Context,
        prefix: &str,
        after: &str,
        limit: u32,
    ) -> Result<((Vec<KvEntry>, bool), u64), QueryError> {
        let limit = checked_count("limit", limit, PAGE_MAX, PAGE_MAX)?;
        let needs = [Need::To(Permission::Peek, Subject::Keys(prefix))];
        self.visible_keys(context, needs, prefix, after, limit, |entry| {
            // Check the permission for each key too. A grant for the prefix does not cover the keys
            // that store MQTT state.
            let need = Need::To(Permission::Peek, Subject::Key(&entry.key));
            permit_key(context, entry).is_ok() && context.permit(need).is_ok()
        })
        .await
    }

    /// Deletes keys that begin with a prefix, in several transactions. Returns the number deleted,
    /// and whether more may remain. Reserved keys are not deleted.
    ///
    /// # Errors
    /// See [`CommandError`]. Some keys may have been deleted.
    pub async fn delete_keys(
        &self,
        context: &Context,
        prefix: &str,
    ) -> Result<(u64, bool), CommandError> {
        let needs = [Need::To(Permission::Peek, Subject::Keys(prefix))];
        let mut deleted = 0;
        let mut after = String::new();
        for _ in 0..DELETE_BATCHES_MAX {
            let limit = TRANSACTION_PARTS_MAX as u32;
            let is_own =
                |entry: &KvEntry| quorate_terms::names::is_deleted_by_prefix(&entry.key, prefix);
            let ((entries, more), _) = self
                .visible_keys(context, needs, prefix, &after, limit, is_own)
                .await?;
            let Some(last) = entries.last() else {
                return Ok((deleted, false));
            };
            after = last.key.clone();
            deleted += entries.len() as u64;
            let put = entries.into_iter().map(|one| Put {
                key: one.key,
                delete: true,
                ..Put::default()
            });
            self.transact(
                context,
                Transaction {
                    put: put.collect(),
                    ..Transaction::default()
                },
            )
            .await?;
            if !more {
                return Ok((deleted, false));
            }
        }
        Ok((deleted, true))
    }

    /// A page of the keys that pass a filter. Only the last page can be empty, so a client always
    /// has a key to continue from.
    pub(crate) async fn visible_keys(
        &self,
        context: &Context,
        needs: [Need<'_>; 1],
        prefix: &str,
        after: &str,
        limit: u32,
        is_visible: impl Fn(&KvEntry) -> bool,
    ) -> Result<((Vec<KvEntry>, bool), u64), QueryError> {
        let mut after = after.to_owned();
        loop {
            let page = self.query(context, needs, |state| {
                read::kv_keys(state, context.namespace(), prefix, &after, limit)
            });
            let ((mut entries, more), index) = page.await?;
            after = entries.last().map_or(after, |last| last.key.clone());
            if after.starts_with(IDEMPOTENCY_PREFIX) {
                // Skip all remaining idempotency records. Their names are hexadecimal, so they sort
                // before `z`.
                after = format!("{IDEMPOTENCY_PREFIX}z");
            }
            entries.retain(|entry| !entry.key.starts_with(IDEMPOTENCY_PREFIX) && is_visible(entry));
            if !more || !entries.is_empty() {
                return Ok(((entries, more), index));
            }
        }
    }

    /// Returns a key as soon as its version differs from `version` (0 means absent), or after
    /// `wait_ms`.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn await_key(
        &self,
        context: &Context,
        key: String,
        version: u64,
        wait_ms: u64,
    ) -> Result<(Option<KvEntry>, u64), QueryError> {
        Refusal::unless_at_most("wait_ms", wait_ms, WAIT_MS_MAX, "ms")?;
        let shard = self.shard(context)?.clone();
        let deadline = tokio::time::Instant::now() + Duration::from_millis(wait_ms);
        let keys = [key];
        let watch = shard
            .hub
            .watch(context.owner(), &keys[0])
            .ok_or(Overload::Watches)?;
        loop {
            // Register before the read, so that no later change is missed.
            let changed = watch.changed();
            let (mut found, applied_index) = self.keys(context, &keys).await?;
            let entry = found.pop();
            let is_other = entry.as_ref().map_or(0, |entry| entry.version) != version;
            if is_other || tokio::time::Instant::now() >= deadline {
                return Ok((entry, applied_index));
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = tokio::time::sleep_until(deadline) => {}
                why = shard.lost_namespace(context.namespace()) => return Err(why.into()),
                () = self.0.stopping.cancelled() => return Err(Unavailable::ShuttingDown.into()),
            }
        }
    }
}
