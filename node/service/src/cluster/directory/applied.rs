//! Lets the leader of shard 0 wait until a catalogue change has propagated.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::catalogue::Catalogue;
use quorate_simpoint::{Bug, planted};
use tokio::time::{Instant, timeout, timeout_at};

use super::{CatalogueError, Directory, LastReport};
use crate::shards::{Shard, ShardId};

/// How long to wait for a catalogue change to reach the nodes that are up. It must stay below one
/// second, because clients then retry the call.
const SPREAD_TIMEOUT: Duration = Duration::from_millis(700);
/// How long to wait for all shards to confirm that a user's access is revoked. Retries of the call
/// do not restart this timeout, so a retried call eventually gets a result.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);
const VERSION_TIMEOUT: Duration = Duration::from_millis(1500);

impl Directory {
    /// Waits until every node that is up has the catalogue of `first` (shard 0), or for
    /// [`SPREAD_TIMEOUT`].
    pub async fn await_spread(&self, first: &Shard) {
        let revision = self.catalogue_with(first).revision;
        let mut reports = self.reports();
        let has_spread = |all: &BTreeMap<String, LastReport>| {
            all.values()
                .all(|one| one.report.revision >= revision || !one.is_up())
        };
        drop(timeout(SPREAD_TIMEOUT, reports.wait_for(has_spread)).await);
    }

    /// Records the active format version in the layout, and waits briefly for the data shards to
    /// raise their versions to match. A shard that is down raises its version later.
    pub async fn spread_version(&self, first: &Shard) {
        let mut reports = self.reports();
        if self.edit_layout(|_| Ok(())).await.is_ok() {
            let catalogue = self.catalogue_with(first);
            drop(
                timeout(
                    VERSION_TIMEOUT,
                    reports.wait_for(|all| find_lagging(&catalogue, all).is_empty()),
                )
                .await,
            );
        }
    }

    /// Waits until every data shard has committed the catalogue of `first` (shard 0). Only then is
    /// a revocation of access effective everywhere. After a timeout, the error lists the lagging
    /// shards.
    pub async fn await_revoked(&self, first: &Shard) -> Result<(), CatalogueError> {
        let catalogue = self.catalogue_with(first);
        if catalogue.revision == 0 || planted(Bug::RevokeReturnsEarly) {
            return Ok(());
        }
        let since = *self
            .0
            .revoking_since
            .lock()
            .get_or_insert_with(Instant::now);
        let deadline = (since + REVOKE_TIMEOUT).max(Instant::now() + SPREAD_TIMEOUT);
        let mut reports = self.reports();
        let applied = async {
            drop(
                timeout_at(
                    deadline,
                    reports.wait_for(|all| find_lagging(&catalogue, all).is_empty()),
                )
                .await,
            )
        };
        futures::join!(applied, self.await_spread(first));
        let all = reports.borrow().clone();
        let lagging = find_lagging(&catalogue, &all);
        if !lagging.is_empty() {
            return Err(CatalogueError::Lagging(lagging));
        }
        *self.0.revoking_since.lock() = None;
        Ok(())
    }

    /// Whether an earlier revocation of access may not have reached every shard yet. Any shard with
    /// an old catalogue counts, because a new leader does not know which changes were revocations.
    pub fn is_revoking(&self) -> bool {
        !self.lagging_shards().is_empty()
    }

    /// On the leader of shard 0: the data shards that have not confirmed the current catalogue.
    pub fn lagging_shards(&self) -> Vec<ShardId> {
        let all = self.reports().borrow().clone();
        let lagging = find_lagging(&self.catalogue(), &all);
        if lagging.is_empty() {
            *self.0.revoking_since.lock() = None;
        }
        lagging
    }
}

/// The active shards in which no replica has applied the current catalogue. One replica is enough:
/// an applied catalogue is committed, so every later command of that shard sees it.
fn find_lagging(catalogue: &Catalogue, reports: &BTreeMap<String, LastReport>) -> Vec<ShardId> {
    let current = reports
        .values()
        .flat_map(|one| &one.report.replicas)
        .filter(|it| it.revision >= catalogue.revision);
    let current: std::collections::BTreeSet<_> =
        current.map(|it| (it.shard, &it.cluster_id)).collect();
    let active = catalogue
        .layout
        .shards
        .iter()
        .filter(|entry| entry.is_active);
    active
        .filter(|entry| !current.contains(&(entry.id, &entry.cluster_id)))
        .map(|entry| entry.id)
        .collect()
}
