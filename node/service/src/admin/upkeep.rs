//! Runs compaction and scrubbing (integrity checks) on a member's files, and compacts members
//! automatically.

use std::sync::Arc;
use std::time::Duration;

use quorate_raft::{Member, ReplicaStatus, SoFar, Upkeep, Work, ask_for_upkeep};

use super::cluster::NodeStatus;
use super::lead::find_member;
use crate::access::{Need, Principal};
use crate::error::{LeadError, Unfit};
use crate::served::Served;
use crate::{Context, Service};

/// How long to wait for a member's progress report.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the leader looks for a member with too many free pages.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long the leader waits after a failed compaction.
const FAILED_PAUSE: Duration = Duration::from_secs(600);

impl Service {
    /// Asks the named member to start a compaction or scrub, or to report its progress.
    ///
    /// # Errors
    /// See [`LeadError`]. Any member can forward the request.
    pub async fn upkeep(
        &self,
        context: &Context,
        name: &str,
        upkeep: Upkeep,
    ) -> Result<SoFar, LeadError> {
        context.permit(Need::Admin)?;
        let shard = self.shard(context)?;
        let me = shard.replica.me();
        let membership = shard.replica.membership();
        let Member { id, peer } =
            find_member(&membership, name).map_err(|_| self.not_a_member_error(context, name))?;
        let so_far = match *id == me.node_id {
            true => shard.replica.upkeep(upkeep).await,
            false => {
                ask_for_upkeep(
                    &self.0.transport,
                    me,
                    (*id, &peer.peer_addr),
                    upkeep,
                    ASK_TIMEOUT,
                )
                .await
            }
        };
        so_far.map_err(|why| Unfit::new(name, &why).into())
    }

    /// While this node leads, compacts members that have more than `above_bytes` of free pages, one
    /// at a time.
    pub(crate) async fn compact_periodically(self, served: Arc<Served>, above_bytes: u64) {
        let context = Context::new(Principal::Node, String::new(), Some(served));
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(LeadError::Unfit(why)) =
                self.compact_next_member(&context, above_bytes).await
            {
                tracing::warn!("automatic compaction failed: {why}");
                tokio::time::sleep(FAILED_PAUSE).await;
            }
        }
    }

    async fn compact_next_member(
        &self,
        context: &Context,
        above_bytes: u64,
    ) -> Result<(), LeadError> {
        let shard = self.shard(context)?;
        shard.check_leader()?;
        let mut accounts = self
            .fetch_all_statuses(shard.replica.me(), &shard.replica.membership())
            .await;
        accounts
            .iter_mut()
            .flat_map(|it| &mut it.replicas)
            .for_each(|all| all.retain(|it| it.shard == shard.id()));
        let Some(name) = next_to_compact(&accounts, above_bytes) else {
            return Ok(());
        };
        let upkeep = Upkeep {
            id: shard.time.now_ms(),
            work: Work::Compact,
        };
        while !self.upkeep(context, name, upkeep).await?.done {}
        Ok(())
    }
}

/// Chooses the next member to compact, followers before the leader. Returns `None` while any member
/// is unreachable or drained. A member qualifies only if it has more free pages than used ones,
/// because compaction has to copy the used pages.
fn next_to_compact(accounts: &[NodeStatus], above_bytes: u64) -> Option<&str> {
    let replicas = accounts
        .iter()
        .map(|one| Some((one.name.as_str(), one.replicas.as_ref()?.first()?)));
    let replicas: Vec<(&str, &ReplicaStatus)> = replicas.collect::<Option<_>>()?;
    if replicas.iter().any(|(_, replica)| replica.drained) {
        return None;
    }
    let due = replicas
        .into_iter()
        .filter(|(_, one)| one.state_free_bytes > above_bytes.max(one.state_bytes / 2));
    due.min_by_key(|(_, one)| one.role == "leader")
        .map(|(name, _)| name)
}
