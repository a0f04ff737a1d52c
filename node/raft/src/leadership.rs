//! A replica's view of the shard's current leader.

use std::sync::Arc;

use openraft::ServerState;
use openraft::errors::Fatal as RaftFatal;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use crate::fatal::{End, Fatal};
use crate::meters::Meters;
use crate::state_machine::Raft;

/// Who leads the shard, as this replica knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// The leader's id, if one is known.
    pub leader: Option<u64>,
    /// Whether this node is the leader.
    pub mine: bool,
}

/// Publishes every leadership change until the replica stops.
pub(crate) async fn watch(
    raft: Raft,
    me: u64,
    mut heard: watch::Receiver<Option<(u64, u64)>>,
    sender: watch::Sender<Leadership>,
    end: End,
    meters: Arc<Meters>,
) {
    let mut metrics = raft.server_metrics();
    let mut term = metrics.borrow_watched().vote.leader_id.term;
    let mut last_leader = None;
    loop {
        let mut now = {
            let seen = metrics.borrow_watched();
            let mine = seen.state == ServerState::Leader && seen.current_leader == Some(me);
            // openraft's metrics report the persisted vote, but derive `current_leader` from the
            // vote in memory. Publish the leader only if the persisted vote names the same node.
            let vote = &seen.vote.leader_id;
            if vote.term > std::mem::replace(&mut term, vote.term) && vote.node_id == me {
                meters.count_election();
            }
            Leadership {
                term: vote.term,
                leader: seen.current_leader.filter(|leader| *leader == vote.node_id),
                mine,
            }
        };
        // A node with a stalled disk cannot persist its vote for a new leader. Until the vote is
        // persisted, openraft still reports this node, or no node, as the leader. So publish the
        // newest leader that has contacted this node, and never go back to an older one.
        let known = (
            now.term,
            now.leader.unwrap_or(if now.mine { me } else { 0 }),
        );
        let last = sender.borrow().clone();
        let before = (last.term, last.leader.unwrap_or(0));
        let spoke = *heard.borrow_and_update();
        if let Some(spoke) = spoke
            && spoke > known
            && spoke >= before
        {
            now = Leadership {
                term: spoke.0,
                leader: Some(spoke.1),
                mine: false,
            };
        }
        if now.leader.is_some() {
            let before = std::mem::replace(&mut last_leader, now.leader);
            if before.is_some() && before != now.leader {
                meters.count_leader_change();
            }
        }
        sender.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
        let stopped = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_err(),
            // An error from `changed` needs no handling. It would mean that the replica was
            // dropped, and that ends this task too.
            _ = heard.changed() => false,
        };
        if stopped {
            sender.send_replace(Leadership::default());
            if let Err(why) = &raft.metrics().borrow_watched().running_state
                && !matches!(why, RaftFatal::Stopped)
            {
                end.because(Fatal::Failed(why.to_string()));
            }
            return;
        }
    }
}
