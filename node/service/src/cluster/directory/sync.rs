//! Copies the node's catalogue into the log of each data shard that the node leads.
//!
//! A data shard needs its own copy, because applying a command checks the caller against the users
//! in the shard's state. The leader serves no request that needs a newer catalogue than that copy.

use std::time::Duration;

use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::{BeginEpoch, Op, RaiseVersion};
use quorate_machine::read;
use quorate_machine::versions::JOINS;
use quorate_raft::directory::ReplicaReport;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::time::{Instant, sleep};

use super::edit::propose;
use super::report::replica_report;
use super::{CatalogueError, Directory, is_listed};
use crate::shards::error::Unavailable;
use crate::shards::{Shard, ShardId};

/// How often a leader checks for membership changes, or retries the copy.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request waits for the catalogue to be copied into its shard.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);
const COPY_POLL: Duration = Duration::from_millis(2);

impl Directory {
    /// Keeps a data shard's copy of the catalogue current while this node leads the shard. Also
    /// triggers a new node report whenever the replica's status changes.
    pub async fn keep_copy(self, shard: Shard) {
        let mut known = self.subscribe();
        let mut leadership = shard.leadership.clone();
        let mut reported = ReplicaReport::default();
        let mut has_warned = false;
        if self.has_unrecorded_recovery(&shard) {
            tracing::warn!(
                shard = shard.id(),
                "not serving until shard 0 has recorded the recovery"
            );
        }
        loop {
            known.mark_unchanged();
            leadership.mark_unchanged();
            let catalogue = self.catalogue_with(&shard);
            let leads = shard.leads();
            let mut is_busy = false;
            if leads && self.lacks_recovery(&shard.replica) {
                // This replica lacks the shard's last forced recovery. Do not copy the catalogue,
                // so that the replica serves nothing. Check again soon, because the recovery may be
                // among its unapplied entries.
                is_busy = true;
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        shard = shard.id(),
                        "not serving while this replica lacks the last recovery"
                    );
                }
            } else if leads && is_listed(&catalogue, &shard) {
                let synced = self.sync_catalogue_and_version(&shard, &catalogue).await;
                is_busy = synced
                    .inspect_err(|e| tracing::debug!("failed to copy the catalogue: {e:?}"))
                    .is_err();
            }
            let report = ReplicaReport {
                bytes: 0,
                ..replica_report(&shard)
            };
            is_busy |= leads && report.settled_at == 0;
            if std::mem::replace(&mut reported, report) != reported {
                self.0.report_changed.send_replace(());
            }
            tokio::select! {
                biased;
                _ = known.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return },
                () = sleep(CHECK_INTERVAL), if is_busy => {}
            }
        }
    }

    /// Waits until the data shard can be served: this node leads it, its copy of the catalogue has
    /// reached `revision`, and the catalogue has recorded its last recovery.
    pub async fn await_copy(&self, shard: &Shard, revision: u64) -> Result<(), Unavailable> {
        let deadline = Instant::now() + COPY_TIMEOUT;
        loop {
            shard.await_leader().await?;
            let copy =
                read::catalogue_progress(&shard.state().read()).map_or(0, |copy| copy.complete);
            // Wait for an entry of the current term, because a new leader's log may hold a recovery
            // that is not applied yet.
            let term = shard.leadership.borrow().term;
            let has_applied = shard
                .state()
                .read()
                .applied()
                .last
                .is_some_and(|last| last.term >= term);
            let is_importing = shard.is_importing();
            if copy >= revision
                && has_applied
                && !is_importing
                && !self.has_unrecorded_recovery(shard)
                || planted(Bug::ServesBeforeSync)
            {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Unavailable::NoQuorum);
            }
            sleep(COPY_POLL).await;
        }
    }

    /// Whether this replica had a forced recovery that the catalogue has not recorded yet. Until
    /// the recovery is recorded, the former majority could serve again if this node crashed.
    pub fn has_unrecorded_recovery(&self, shard: &Shard) -> bool {
        let own = read::numbers_from(&shard.state().read()).unwrap_or(0);
        own > 0 && self.is_unrecorded(shard.id(), own)
    }

    /// Like [`Self::has_unrecorded_recovery`], for a replica on any node. `numbers_from` identifies
    /// the replica's last recovery, because every recovery raises that number.
    pub fn is_unrecorded(&self, id: ShardId, numbers_from: u64) -> bool {
        let layout = &self.catalogue().layout;
        layout.version >= JOINS
            && layout
                .shard(id)
                .is_some_and(|entry| numbers_from > entry.numbers_from)
    }

    /// Whether a replica and the catalogue disagree about the shard's last forced recovery. Such a
    /// replica must not act for its shard.
    pub fn is_fenced(&self, shard: &Shard) -> bool {
        self.lacks_recovery(&shard.replica) || self.has_unrecorded_recovery(shard)
    }

    /// Copies a newer catalogue into the shard, and raises the shard's format version to match.
    async fn sync_catalogue_and_version(
        &self,
        shard: &Shard,
        catalogue: &Catalogue,
    ) -> Result<(), CatalogueError> {
        let seen = read::catalogue_progress(&shard.state().read())?;
        let is_older = seen.begun > catalogue.revision && !planted(Bug::OlderCatalogueApplied);
        if seen.complete != catalogue.revision && !is_older {
            if buggify("node/sync/late") {
                sleep(CHECK_INTERVAL).await;
            }
            if seen.begun == 0
                && catalogue
                    .layout
                    .shard(shard.id())
                    .is_some_and(|entry| entry.was_lost)
            {
                // The shard was recreated after losing all replicas. Clients may still hold old
                // positions and lease tokens, so start the new ones above those.
                let numbers_from =
                    read::numbers_after_loss(&shard.state().read(), shard.replica.wall_ms())?;
                propose(shard, Op::BeginEpoch(BeginEpoch { numbers_from })).await?;
            }
            copy_into(shard, catalogue).await?;
        }
        let to = catalogue.layout.version;
        if shard.replica.active_version() < to {
            propose(shard, Op::RaiseVersion(RaiseVersion { to, voters: 0 })).await?;
        }
        Ok(())
    }
}

/// Proposes the difference between a shard's stored copy of the catalogue and `catalogue`.
pub(super) async fn copy_into(shard: &Shard, catalogue: &Catalogue) -> Result<(), CatalogueError> {
    let ((progress, copy), _) = shard
        .read(|state| (read::catalogue_progress(state), read::catalogue(state)))
        .await?;
    for step in catalogue.sync(&copy?, shard.id(), progress?.steps) {
        propose(shard, Op::SyncCatalogue(step)).await?;
    }
    Ok(())
}
