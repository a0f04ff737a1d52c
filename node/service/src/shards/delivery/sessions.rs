//! Handles disconnected consumers: stops assigning messages to them after a short delay, and ends
//! their sessions when the session timeout expires.
//!
//! The timers are local to the leader; only the resulting commands are replicated. They name the
//! disconnected session generation, so they do not affect a session that has since been resumed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_machine::command::{Away, Credit, Detach, Op};
use quorate_machine::read::{self, ConsumerInfo};
use quorate_raft::{Leadership, Replica};
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::watch;
use tokio::time::Instant;

use super::hub::{Absent, Hub};
use super::one_shot::{is_one_shot, may_be_processing};
use crate::shards::proposal::Proposer;

/// How often to check the timers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a session may be without a stream before its deliveries pause. Most consumers reconnect
/// sooner.
const MUTE_AFTER: Duration = CHECK_INTERVAL;
/// The timeout for the read barrier after an election.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Pauses and expires disconnected sessions. Runs for the life of the replica, but acts only while
/// the replica leads.
pub async fn run(replica: Replica, proposer: Proposer, hub: Arc<Hub>) {
    let mut leadership = replica.leadership();
    let mut moves = hub.moves();
    loop {
        let Ok(term) = leadership.wait_for(|l| l.mine).await.map(|l| l.term) else {
            return;
        };
        // Wait for a read barrier. Only then does the state include all sessions from earlier
        // terms.
        if replica.is_cut_off() || replica.read_barrier(BARRIER_TIMEOUT).await.is_err() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            continue;
        }
        if !planted(Bug::SessionsNotAdopted) {
            adopt_sessions(&hub, &replica);
        }
        let is_cut_off = tokio::select! {
            biased;
            () = replica.await_cut_off() => true,
            () = expire_sessions(&replica, &proposer, &hub, &mut moves, term) => false,
        };
        // Forget the timers, so that each session gets its whole timeout to reconnect once this
        // node leads a majority again.
        if is_cut_off || !leadership.borrow().mine {
            hub.clear();
        }
    }
}

/// Pauses and expires disconnected sessions until this node no longer leads in `term`.
async fn expire_sessions(
    replica: &Replica,
    proposer: &Proposer,
    hub: &Hub,
    moves: &mut watch::Receiver<u64>,
    term: u64,
) {
    let leadership = replica.leadership();
    // Compare terms: if leadership was lost and regained between two checks, sessions may have
    // attached elsewhere.
    while is_leader_in_term(&leadership, term) {
        if moves.has_changed().unwrap_or(false) {
            moves.mark_unchanged();
            adopt_sessions(hub, replica);
        }
        // Pause deliveries with a credit of 0; the next attach sets a new credit. If the
        // proposal fails, the session still expires later.
        let absent = hub.mute(Instant::now(), MUTE_AFTER).into_iter();
        let muted = absent
            .filter(|one| find_one_shot(replica, one.consumer).is_none())
            .map(|one| {
                let away = if one.was_here {
                    Away::Lost
                } else {
                    Away::Unheard
                }
                .into();
                let Absent {
                    consumer,
                    generation,
                    ..
                } = one;
                proposer.propose(Op::Credit(Credit {
                    consumer,
                    generation,
                    credit: 0,
                    away,
                }))
            });
        drop(join_all(muted).await);
        for Absent {
            consumer,
            generation,
            was_here,
        } in hub.timed_out_sessions(Instant::now())
        {
            // Just forget a session whose namespace a split has moved away. A command to end it
            // would be refused, and there can be many such sessions.
            if read::consumer_has_left(&replica.state().read(), consumer).unwrap_or(false) {
                hub.forget(consumer, generation);
                continue;
            }
            let died = match find_one_shot(replica, consumer) {
                Some(session) if may_be_processing(&session) => continue,
                Some(_) => false,
                None => was_here,
            };
            let end = || {
                Op::Detach(Detach {
                    consumer,
                    generation,
                    died,
                })
            };
            if buggify("node/sessions/end_twice") {
                let _ = proposer.propose(end()).await;
            }
            // On success, the entry's effect removes the session from the hub. An unknown
            // outcome is retried in the next round.
            if let Ok(Err(_)) = proposer.propose(end()).await {
                // The command was refused: the session has already ended, or was resumed under
                // another generation. Reload the sessions, to start the timer of any new
                // generation.
                hub.forget(consumer, generation);
                adopt_sessions(hub, replica);
            }
        }
        let soon = buggify("node/sessions/look_early");
        tokio::time::sleep(if soon {
            Duration::from_millis(1)
        } else {
            CHECK_INTERVAL
        })
        .await;
    }
}

fn find_one_shot(replica: &Replica, consumer: u64) -> Option<ConsumerInfo> {
    read::consumer(&replica.state().read(), consumer)
        .ok()
        .flatten()
        .filter(is_one_shot)
}

fn is_leader_in_term(leadership: &watch::Receiver<Leadership>, term: u64) -> bool {
    let now = leadership.borrow();
    now.mine && now.term == term
}

/// Starts the timers of sessions that have no stream here.
fn adopt_sessions(hub: &Hub, replica: &Replica) {
    let stored = match read::consumers(&replica.state().read()) {
        Ok(stored) => stored,
        Err(e) => return tracing::error!("failed to read consumer sessions: {e}"),
    };
    for session in stored {
        hub.register_absent(
            session.consumer,
            session.generation,
            session.session_timeout_ms,
        );
    }
}
