//! Stores the state of Kafka's coordinators under reserved keys of a namespace's KV.
//!
//! The gateway itself checks the caller's permissions on groups and transactional ids. A write is a
//! compare-and-swap on the versions of the keys that it depends on. The state machine thus refuses
//! writes from a replaced coordinator or an earlier generation.

use quorate_machine::command::{Condition, Put, QuotaUse, Require, RequireVersion, Transact};
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::read::{self, KvEntry};
use quorate_machine::versions::JOINS;
use quorate_simpoint::{Bug, planted};
use quorate_storage::state::StateReader;

use crate::error::{CommandError, QueryError, Unavailable};
use crate::shards::ShardId;
use crate::{Context, Service, extract_reply};

/// A page of keys.
#[derive(Debug, Clone, Default)]
pub struct LedgerPage {
    /// The entries, sorted by key.
    pub entries: Vec<KvEntry>,
    /// Whether more entries follow.
    pub has_more: bool,
    /// The number of recoveries and restores of the shard, each of which may have lost data.
    pub data_loss_epoch: u64,
}

/// Changes that apply together.
#[derive(Debug, Clone, Default)]
pub struct LedgerWrite {
    /// Keys with the versions that they must have. 0 means that the key must not exist.
    pub requires: Vec<(String, u64)>,
    /// Writes and deletions.
    pub puts: Vec<Put>,
    /// Whether the write commits or aborts a Kafka transaction. Such a write waits while a backup
    /// opens its snapshots, so that the snapshots are consistent.
    pub is_decision: bool,
    /// Whether the write adds state, and so needs disk space.
    pub needs_space: bool,
    /// How the namespace's quotas apply to the write. Before format version 7, they always apply in
    /// full.
    pub quota_use: QuotaUse,
}

impl Service {
    /// A page of the KV entries whose keys start with `prefix` and sort after `after`. Reads this
    /// node's applied state, without a read barrier.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn ledger(
        &self,
        context: &Context,
        prefix: &str,
        after: &str,
    ) -> Result<LedgerPage, QueryError> {
        self.read_applied(context, |state: &StateReader<'_>| {
            let (entries, has_more) =
                read::kv_keys(state, context.namespace(), prefix, after, PAGE_MAX)?;
            Ok(LedgerPage {
                entries,
                has_more,
                data_loss_epoch: read::data_loss_epoch(state)?,
            })
        })
    }

    /// Reads one key from this node's applied state.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn ledger_entry(
        &self,
        context: &Context,
        key: &str,
    ) -> Result<Option<KvEntry>, QueryError> {
        let (first, _) = self.read_applied(context, |state| {
            read::kv_keys(state, context.namespace(), key, "", 1)
        })?;
        Ok(first.into_iter().find(|entry| entry.key == key))
    }

    /// Whether deleting a namespace also deletes the Kafka gateway's records of refused topic
    /// creations. It does from format version 7.
    pub fn deletes_refused_topics(&self, context: &Context) -> bool {
        context
            .served()
            .is_ok_and(|served| served.shard.replica.written_version() >= JOINS)
    }

    /// Writes keys. Returns the new version of the first key.
    ///
    /// # Errors
    /// See [`CommandError`]. A version mismatch is `PreconditionFailed`.
    pub async fn write_ledger(
        &self,
        context: &Context,
        write: LedgerWrite,
    ) -> Result<u64, CommandError> {
        let served = context.served()?;
        let LedgerWrite {
            requires,
            puts: put,
            is_decision,
            needs_space,
            quota_use,
        } = write;
        if needs_space {
            self.check_disk_space(&served.shard)?;
        }
        let require = |(key, version)| Require {
            condition: Some(Condition::Version(RequireVersion { key, version })),
        };
        let namespace = context.namespace().into();
        let require = requires.into_iter().map(require).collect();
        let quota_use = if served.shard.replica.written_version() >= JOINS {
            quota_use.into()
        } else {
            0
        };
        let pending = {
            let is_gated = is_decision && !planted(Bug::DecisionDuringBackup);
            let _open = if is_gated {
                Some(served.relays.gate.read().await)
            } else {
                None
            };
            self.submit(
                &context.preauthorized(false),
                Transact {
                    namespace,
                    require,
                    put,
                    quota_use,
                    ..Transact::default()
                },
            )
            .await?
        };
        Ok(
            extract_reply::<Transact>(&served.shard, pending.answer().await)?
                .versions
                .first()
                .copied()
                .unwrap_or(0),
        )
    }

    /// The namespaces in a shard that have keys with a prefix; all namespaces if the prefix is
    /// empty.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn ledger_namespaces(
        &self,
        shard: ShardId,
        prefix: &str,
    ) -> Result<Vec<String>, QueryError> {
        let served = self.served(shard).filter(|it| !it.shard.is_importing());
        let served = served.ok_or(Unavailable::NoQuorum)?;
        let mut found = Vec::new();
        let mut after = String::new();
        loop {
            let lookup = |state: &StateReader<'_>| {
                let (page, more) = read::namespaces(state, &after, PAGE_MAX)?;
                for one in page {
                    after = one.name;
                    let is_used = prefix.is_empty()
                        || !read::kv_keys(state, &after, prefix, "", 1)?.0.is_empty();
                    found.extend(is_used.then(|| after.clone()));
                }
                Ok::<_, read::ReadError>(more)
            };
            if !served.shard.read(lookup).await?.0? {
                return Ok(found);
            }
        }
    }

    /// The Raft term in which this node leads the context's shard. A coordinator's in-memory state
    /// is valid for only one term.
    ///
    /// # Errors
    /// This node is not the leader.
    pub fn term(&self, context: &Context) -> Result<u64, Unavailable> {
        let shard = self.shard(context)?;
        let now = shard.leadership.borrow().clone();
        if now.mine && shard.replica.is_in_touch() && !shard.has_left(context.namespace()) {
            Ok(now.term)
        } else {
            Err(Unavailable::NoQuorum)
        }
    }

    /// Returns when this node no longer leads the context's shard, or stops.
    pub async fn deposed(&self, context: &Context) {
        if let Ok(shard) = self.shard(context) {
            self.0
                .stopping
                .run_until_cancelled(shard.lost_namespace(context.namespace()))
                .await;
        }
    }

    /// The time of the context's shard, in milliseconds since 1970.
    pub fn time_ms(&self, context: &Context) -> u64 {
        self.shard(context)
            .map_or(0, |shard| shard.time.likely_ms())
    }
}
