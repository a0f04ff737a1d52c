//! Waits for a restarted or new node to catch up with the leader. Until then it is not ready, and it is not
//! safe to stop another node.

use std::sync::Arc;
use std::time::Duration;

use quorate_raft::peers::Me;
use quorate_raft::transport::Transport;
use quorate_raft::{Replica, fetch_status};

/// How often this node is looked at.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// How often the leader is asked, unless another one leads by then.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// The leader answers within this, or is asked again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns when this replica votes and has applied what was committed when it began to look, or leads. Before
/// it has its vote, the place that it takes is still that of a lost member.
pub async fn caught_up(me: &Me, replica: &Replica, transport: &Arc<dyn Transport>) {
    let Some((term, committed)) = committed(me, replica, transport).await else {
        return;
    };
    // A new leader does not know all that was committed before it, but its first entry follows that.
    let is_behind = || {
        replica
            .state()
            .read()
            .applied()
            .last
            .is_none_or(|last| last.index < committed || last.term < term)
    };
    while is_behind() || !replica.membership().is_voter(me.node_id) {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// The leader's term and commit index; `None` if it is this node.
async fn committed(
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
            let account = fetch_status(transport, me, to, ANSWER_TIMEOUT)
                .await
                .unwrap_or_default();
            // Whoever leads no more does not know how far the others are.
            if let Some(replica) = account
                .into_iter()
                .find(|it| it.shard == me.shard && it.role == "leader")
            {
                return Some((replica.term, replica.committed));
            }
        }
        let _ = tokio::time::timeout(ASK_INTERVAL, leadership.changed()).await;
    }
}
