//! Cluster membership. A single task on the leader applies changes one at a time.
//!
//! The next step is derived from the membership alone, so a new leader resumes where a failed one
//! stopped: it completes an interrupted voter change, promotes learners that have caught up
//! (`promote`), and records changed addresses and versions (`describe`). Between these steps it
//! handles joins (`join`), removals (`remove`) and upgrades of the active version (`versions`).
//! Other nodes periodically check that they are still members (`ask`), and a restarted node reports
//! when it has caught up (`catch_up`).
//!
//! Each shard has such a task. A data shard's task follows the catalogue (`wanted`), which the
//! [`directory`] distributes and the [`planner`] changes.

mod ask;
mod catch_up;
mod describe;
pub mod directory;
mod join;
mod members;
mod parts;
pub mod planner;
mod promote;
mod remove;
mod roles;
pub mod settings;
mod versions;
mod wanted;

pub use catch_up::caught_up;
pub use join::redirect_joins;
pub use members::{Inbox, Members, RaiseError, RemoveError, channel};
pub use parts::Parts;

use std::time::Duration;

use quorate_raft::service::Join;
use tokio::task::JoinHandle;
use tracing::Instrument as _;

use crate::shards::FIRST;
use ask::MemberPoller;
use promote::Rounds;

/// How often the task checks for pending work.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Starts the membership task.
pub fn start(parts: Parts, inbox: Inbox) -> JoinHandle<()> {
    let stop = parts.stop.clone();
    let shard = parts.me.shard;
    let span = if shard == FIRST {
        tracing::Span::none()
    } else {
        tracing::info_span!("shard", id = shard)
    };
    let task = Task {
        parts,
        rounds: Rounds::default(),
        poller: MemberPoller::default(),
    };
    let running = task.run(inbox).instrument(span);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = running => {}
        }
    })
}

struct Task {
    parts: Parts,
    rounds: Rounds,
    poller: MemberPoller,
}

impl Task {
    async fn run(mut self, mut inbox: Inbox) {
        if self.parts.replica.membership().target().len() == 1 {
            // Poll the other nodes first, because a sole voter becomes leader at once. If this node
            // became the sole voter through a forced recovery, the cluster may have continued
            // without it.
            self.poller.poll_if_due(&self.parts).await;
        }
        let mut interval = tokio::time::interval(CHECK_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(Join { new, answer }) = inbox.joins.recv() => {
                    let _ = answer.send(self.parts.join(new).await); // the caller may have given up
                }
                Some(removal) = inbox.removals.recv() => {
                    let done = self.parts.remove(&removal.name).await;
                    let _ = removal.answer.send(done);
                }
                Some(raise) = inbox.raises.recv() => {
                    let _ = raise.answer.send(self.parts.raise_active_version(raise.to).await);
                }
                _ = interval.tick() => self.do_pending_work().await,
            }
        }
    }

    async fn do_pending_work(&mut self) {
        self.parts.verify_moved_members().await;
        self.poller.note_contact(&self.parts);
        if self.parts.is_leader() && !self.parts.directory.lacks_recovery(&self.parts.replica) {
            // A leader that lost its majority keeps its role, even if a forced recovery has left it
            // out. It must poll the other nodes to learn of its removal.
            if !self.parts.replica.is_in_touch() {
                self.poller.poll_if_due(&self.parts).await;
            }
            if !self
                .parts
                .record_member_changes(&self.parts.replica.membership())
                .await
            {
                self.rounds.advance_membership(&self.parts).await;
            }
        } else {
            self.rounds.clear();
            self.poller.poll_if_due(&self.parts).await;
        }
    }
}
