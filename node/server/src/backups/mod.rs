//! Scheduled backups, which the leader writes to an injected [`BackupStore`].
//!
//! The names in the store give the time of the last backup, so the schedule survives restarts and
//! leader changes.

mod names;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
pub use names::PARTIAL;
use names::{backup_name, names_to_delete, parse_backup_time};
use quorate_machine::command::Layout;
use quorate_raft::hex;
use quorate_service::Service;
use quorate_service::error::describe::Describe;
use quorate_service::shards::Shard;
use quorate_simpoint::{Bug, planted};
use quorate_storage::backup::Summary;
use tokio::time::timeout;

/// How long to wait before retrying a failed backup, unless the next backup is due earlier.
const RETRY: Duration = Duration::from_secs(60);
/// How long after the last shard split to take a backup. Without this delay, a series of splits
/// would cause one backup each, and push the older backups out of retention.
const SPLITS_SETTLE: Duration = Duration::from_secs(30);

/// The bytes of a backup, or the error that ended it.
pub type BackupBytes = BoxStream<'static, Result<Bytes, String>>;

/// A folder of backups. Errors are messages for the log.
pub trait BackupStore: Display + Send + Sync {
    /// The names in the folder.
    fn list(&self) -> BoxFuture<'_, Result<Vec<String>, String>>;

    /// Stores and verifies a backup. It appears under `name` only when it is complete.
    fn store(&self, name: &str, backup: BackupBytes) -> BoxFuture<'_, Result<Summary, String>>;

    /// Deletes a backup.
    fn remove(&self, name: &str) -> BoxFuture<'_, Result<(), String>>;
}

/// Where and how often the leader writes backups.
#[derive(Clone)]
pub struct Schedule {
    /// The destination.
    pub store: Arc<dyn BackupStore>,
    /// The interval between two backups.
    pub every: Duration,
    /// The number of backups to keep. 0 keeps all.
    pub keep: usize,
    /// The write rate limit. 0 means unlimited.
    pub bytes_per_second: u64,
}

impl Schedule {
    /// Writes backups on schedule while this node leads. Runs until the replica stops.
    pub(crate) async fn run(self, service: Service, shard: Shard) {
        service.meters().set_backup_interval(self.every);
        let mut leadership = shard.leadership.clone();
        let mut backed_up = newest_split_shard(&service.directory().catalogue_with(&shard).layout);
        while leadership.wait_for(|now| now.mine).await.is_ok() {
            let newest = newest_split_shard(&service.directory().catalogue().layout);
            let is_outdated = newest != backed_up;
            let pause = match self.back_up_if_due(&service, &shard, is_outdated).await {
                Ok(pause) => {
                    backed_up = newest;
                    pause
                }
                Err(error) => {
                    tracing::error!("scheduled backup failed: {error}");
                    service.meters().failed_backup();
                    RETRY.min(self.every)
                }
            };
            // Wait until the next backup is due, or a shard split calls for one earlier.
            let _ = timeout(pause, await_splits(&service, newest)).await;
        }
    }

    /// Writes a backup if one is due, and prunes old ones. Returns the time until the next check.
    async fn back_up_if_due(
        &self,
        service: &Service,
        shard: &Shard,
        is_outdated: bool,
    ) -> Result<Duration, String> {
        let context = service.admit_node(String::new()).map_err(error_message)?;
        let prefix = format!("{}-", hex(&shard.replica.me().cluster_id));
        // Back up even if the listing fails. A single object with an odd name can make it fail.
        let names = self.store.list().await.unwrap_or_else(|error| {
            tracing::warn!(
                "failed to list the backups; backing up now, and deleting none: {error}"
            );
            Vec::new()
        });
        let now_ms = shard.time.now_ms();
        let last_ms = names
            .iter()
            .filter_map(|name| parse_backup_time(name, &prefix))
            .max();
        if let Some(last_ms) = last_ms.filter(|_| !planted(Bug::LastBackupIgnored)) {
            service.meters().set_backup(last_ms);
            let left = self
                .every
                .saturating_sub(Duration::from_millis(now_ms.saturating_sub(last_ms)));
            if !left.is_zero() && !is_outdated {
                return Ok(left);
            }
        }
        let name = backup_name(now_ms, &prefix);
        let backup = service
            .backup(&context, self.bytes_per_second)
            .await
            .map_err(error_message)?;
        let made = self
            .store
            .store(&name, backup.map_err(error_message).boxed())
            .await?;
        tracing::info!(
            index = made.head.last.index,
            bytes = made.bytes,
            "backed up to {}/{name}",
            self.store
        );
        service.meters().set_backup(now_ms);
        for name in names_to_delete(&names, &prefix, self.keep) {
            if let Err(error) = self.store.remove(name).await {
                tracing::warn!("failed to delete the old backup {name}: {error}");
            }
        }
        Ok(self.every.saturating_sub(Duration::from_millis(
            shard.time.now_ms().saturating_sub(now_ms),
        )))
    }
}

/// The newest shard that a split has created. A backup taken before that split cannot be used to
/// restore this shard on its own.
fn newest_split_shard(layout: &Layout) -> Option<u32> {
    let shards = layout.shards.iter();
    let split_off = shards.filter(|entry| entry.is_active && entry.imports > 0);
    split_off.map(|entry| entry.id).max()
}

/// Waits until a split has created a shard newer than `known`, and no further split has followed
/// for `SPLITS_SETTLE`.
async fn await_splits(service: &Service, known: Option<u32>) {
    let directory = service.directory();
    let after = |known| async move {
        let mut catalogues = directory.subscribe();
        // Cannot fail: `directory` keeps the channel's sender alive.
        let _ = catalogues
            .wait_for(|now| newest_split_shard(&now.layout) != known)
            .await;
    };
    after(known).await;
    loop {
        let newest = newest_split_shard(&directory.catalogue().layout);
        let is_quiet = timeout(SPLITS_SETTLE, after(newest)).await.is_err();
        if is_quiet && directory.catalogue().layout.open_split().is_none() {
            return;
        }
    }
}

fn error_message(error: impl Describe) -> String {
    error.describe().message
}
