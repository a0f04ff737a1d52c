//! Dependencies of the membership task, and helpers shared by all membership changes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_raft::peers::Me;
use quorate_raft::transport::Transport;
use quorate_raft::{Membership, NotChanged, NotDone, Replica};
use tokio_util::sync::CancellationToken;

use super::directory::Directory;
use crate::shards::proposal::{LeaderTime, Proposer};

/// The dependencies of the membership task.
pub struct Parts {
    /// This node's identity.
    pub me: Me,
    /// The replica of the shard whose members the task changes.
    pub replica: Replica,
    /// The path of the replica's files.
    pub path: PathBuf,
    /// Proposes the allocation of node ids.
    pub proposer: Proposer,
    /// The shard's replicated time.
    pub time: Arc<LeaderTime>,
    /// The node's view of the cluster, for finding other nodes.
    pub directory: Directory,
    /// Opens connections to new members.
    pub transport: Arc<dyn Transport>,
    /// Stops the task.
    pub stop: CancellationToken,
}

impl Parts {
    pub(super) fn is_leader(&self) -> bool {
        self.replica.leadership().borrow().mine
    }

    pub(super) fn leader(&self) -> Option<u64> {
        self.replica.leadership().borrow().leader
    }

    /// Returns the membership once the previous change is complete. Finishes a joint configuration
    /// that a former leader left behind.
    pub(super) async fn stable_membership(&self) -> Result<Membership, NotChanged> {
        let membership = self.replica.membership();
        if !membership.committed {
            return Err(NotChanged::Busy(
                "the previous membership change is still in progress".into(),
            ));
        }
        if !membership.is_joint() {
            return Ok(membership);
        }
        self.replica
            .change_voters(membership.target(), BTreeSet::new(), &membership)
            .await?;
        Ok(self.replica.membership())
    }
}

/// Converts a proposal error to a membership change error.
pub(super) fn to_membership_error(e: NotDone) -> NotChanged {
    match e {
        NotDone::NotLeader { leader } => NotChanged::NotLeader { leader },
        NotDone::NoQuorum | NotDone::TooLarge { .. } | NotDone::Unknown => NotChanged::Unknown,
    }
}
