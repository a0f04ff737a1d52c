//! Waits for a restarted or new node to catch up with the leader. Until then it is not ready, and
//! it is not safe to stop another node.

use std::sync::Arc;
use std::time::Duration;

use quorate_raft::peers::Me;
use quorate_raft::transport::Transport;
use quorate_raft::{Replica, fetch_status};

/// How often to check the local replica's progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// How long to wait before querying the leader again, unless the leader changes first.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for one query to the leader.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns once this replica leads, or is a voter and has applied everything that was committed
/// when the wait began. Catching up as a learner is not enough, because a learner does not restore
/// the cluster's fault tolerance.
pub async fn caught_up(me: &Me, replica: &Replica, transport: &Arc<dyn Transport>) {
    let Some((term, committed)) = fetch_leader_commit(me, replica, transport).await else {
        return;
    };
    // A new leader's commit index may be stale, so also wait for an entry of the leader's term.
    // That entry follows everything that was committed earlier.
    let is_behind = || {
        replica
            .state()
            .read()
            .applied()
            .last
            .is_none_or(|last| last.index < committed || last.term < term)
    };
    while is_behind() || !replica.membership().is_voter(me.node_id) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Fetches the leader's term and commit index. Returns `None` if this node leads.
async fn fetch_leader_commit(
    me: &Me,
    replica: &Replica,
    transport: &Arc<dyn Transport>,
) -> Option<(u64, u64)> {
    let mut leadership = replica.leadership();
    loop {
        let led = leadership
            .wait_for(|now| now.leader.is_some())
            .await
            .ok()?
            .clone();
        if led.mine {
            return None;
        }
        let members = replica.members();
        if let Some(leader) = members.iter().find(|member| Some(member.id) == led.leader) {
            let to = (leader.id, leader.peer_addr.as_str());
            let statuses = fetch_status(transport, me, to, QUERY_TIMEOUT)
                .await
                .unwrap_or_default();
            // Accept the commit index only if the node still leads. A former leader's may be stale.
            if let Some(replica) = statuses
                .into_iter()
                .find(|it| it.shard == me.shard && it.role == "leader")
            {
                return Some((replica.term, replica.committed));
            }
        }
        let _ = tokio::time::timeout(RETRY_INTERVAL, leadership.changed()).await;
    }
}
