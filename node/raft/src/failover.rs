//! Fast failover: when the leader's process exits, elects a new leader without waiting for the old
//! leader's lease to expire.
//!
//! Each follower holds a connection to the leader and reconnects when it breaks. A *refused*
//! connection means that the host is up and the process is not, so the follower drops the leader's
//! lease and starts an election. A leader that merely stops responding refuses no connections, so
//! it is replaced only after the normal election timeout.
//!
//! This is safe: votes are still persisted, the longer log still wins, and a pre-vote still needs a
//! majority of nodes that each check the leader themselves. Only the lease is dropped, and no read
//! relies on it. A spurious refusal, for example from a firewall, costs one unnecessary election,
//! because a follower reacts only once per leader and term.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::io::AsyncReadExt as _;

use crate::leadership::Leadership;
use crate::replica::Replica;
use crate::transport::{BoxedIo, Transport};
use crate::types::Vote;

/// The timeout of an attempt to connect to the leader. A timeout counts as an unreachable host, not
/// as a refused connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The reconnect delay if the leader's host was unreachable, or if the last connection lasted no
/// longer than this delay.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(5);
/// The reconnect delay after an established connection to the leader breaks. A dying process closes
/// its sockets one by one, so an immediate reconnect might still be accepted.
const RECONNECT_INTERVAL_FIRST: Duration = Duration::from_millis(1);
/// The longest reconnect delay while the leader's host is unreachable or its name does not resolve.
/// Retries back off to this delay, because such failures do not show that the leader's process has
/// exited, and each attempt costs a DNS lookup and a connection.
const UNREACHABLE_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// How often to look up the leader's address while the members are unknown.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(50);
/// After the leader has exited, how long the follower with the lowest id waits before it starts an
/// election.
const STAGGER_FIRST: Duration = Duration::from_millis(2);
/// The delay between the elections that successive followers start, in id order. It avoids split
/// votes.
const STAGGER: Duration = Duration::from_millis(15);
/// The time between two election attempts after the leader has exited.
const ROUND_INTERVAL: Duration = Duration::from_millis(25);
/// How much longer a full, stalled or drained node waits before it starts an election.
const UNFIT_CANDIDATE_DELAY: Duration = Duration::from_millis(250);
/// After this many election attempts, the normal election timers take over.
const ROUNDS_MAX: u32 = 20;

/// Monitors the current leader's process, and starts an election when it exits. Runs until the
/// replica stops.
pub async fn run(replica: Replica, transport: Arc<dyn Transport>) {
    let mut leadership = replica.leadership();
    loop {
        let Ok(led) = leadership
            .wait_for(|l| l.leader.is_some() && !l.mine)
            .await
            .map(|l| l.clone())
        else {
            return;
        };
        let gone = async {
            // In a cluster that has just formed the leader is known before the members are.
            let addr = loop {
                match replica.peer_addr_of(led.leader) {
                    Some(addr) => break addr,
                    None => tokio::time::sleep(MEMBERS_INTERVAL).await,
                }
            };
            wait_until_refused(transport.as_ref(), &addr).await;
        };
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = gone => {
                tracing::warn!("the leader process (id {}) is down", led.leader.unwrap_or(0));
                // A full, stalled or drained node gives the other nodes time to win the election.
                // It still drops the old leader's lease first, so that it can vote for them.
                if replica.health().report().is_in_need(replica.settings().log_stall_after) {
                    let vote = replica.raft().server_metrics().borrow_watched().vote;
                    let is_its = vote.committed && vote.leader_id.term == led.term;
                    if is_its && !drop_lease(&replica, vote, &led).await {
                        return;
                    }
                    tokio::time::sleep(UNFIT_CANDIDATE_DELAY).await;
                }
                campaign(&replica, &led).await;
                // Wait for the next term or leader, so that a leader's exit triggers at most one
                // early election.
                if leadership.wait_for(|l| *l != led).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Stays connected to `addr`, and returns once a reconnect is refused: the process has exited.
async fn wait_until_refused(transport: &dyn Transport, addr: &str) {
    let mut unreachable = RECONNECT_INTERVAL;
    loop {
        match tokio::time::timeout(CONNECT_TIMEOUT, transport.connect(addr.to_owned())).await {
            Ok(Ok(_)) if buggify("raft/failover/doubt") => return,
            Ok(Ok(connection)) => {
                let since = tokio::time::Instant::now();
                wait_until_closed(connection).await;
                unreachable = RECONNECT_INTERVAL;
                let has_held = since.elapsed() > RECONNECT_INTERVAL;
                tokio::time::sleep(if has_held {
                    RECONNECT_INTERVAL_FIRST
                } else {
                    RECONNECT_INTERVAL
                })
                .await;
            }
            Ok(Err(e))
                if e.kind() == ErrorKind::ConnectionRefused && !planted(Bug::RefusalIgnored) =>
            {
                return;
            }
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep(unreachable).await;
                unreachable = (2 * unreachable).min(UNREACHABLE_INTERVAL_MAX);
            }
        }
    }
}

async fn wait_until_closed(mut connection: BoxedIo) {
    let mut ignored = [0; 256];
    while connection
        .read(&mut ignored)
        .await
        .is_ok_and(|read| read > 0)
    {}
}

/// Drops the lease of the dead leader in `led`. Then starts elections until there is a new leader,
/// at most [`ROUNDS_MAX`] times.
async fn campaign(replica: &Replica, led: &Leadership) {
    let Some(rank) = replica.rank_among_followers(led.leader) else {
        return;
    };
    let mut others = None;
    for round in 0..ROUNDS_MAX {
        let vote: Vote = replica.raft().server_metrics().borrow_watched().vote;
        if vote.committed
            && (Some(vote.leader_id.node_id) != led.leader || vote.leader_id.term != led.term)
        {
            return; // there is a new leader
        }
        if !vote.committed && others != Some(vote) {
            // This node has voted, perhaps for itself. Give that election time to finish, then
            // retry. Without the retry, a split vote would last until the next election timeout.
            others = Some(vote);
            tokio::time::sleep(ROUND_INTERVAL + STAGGER * rank).await;
            continue;
        }
        // Drop the old leader's lease first. While the lease holds, this node also refuses to vote
        // for other candidates.
        if !drop_lease(replica, vote, led).await {
            return;
        }
        if round == 0 {
            tokio::time::sleep(STAGGER_FIRST + STAGGER * rank).await;
            if replica.leadership().borrow().term != led.term {
                continue; // another candidate was faster
            }
        }
        if replica.raft().trigger().elect(true).await.is_err() {
            return;
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// Makes this node forget the lease of the leader in `led`, by passing openraft a fake leadership
/// transfer. The transfer does not name this node as the successor, so it has no other effect.
/// Returns false if the replica has stopped.
async fn drop_lease(replica: &Replica, vote: Vote, led: &Leadership) -> bool {
    let handed_over = TransferLeaderRequest::new(vote, led.leader.unwrap_or_default(), None);
    replica
        .raft()
        .handle_transfer_leader(handed_over)
        .await
        .is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io;
    use std::sync::Mutex;

    use futures::future::BoxFuture;

    use super::*;
    use crate::transport::Listener;

    /// Fails with each scripted error the given number of times, and counts the attempts.
    struct Failing(Mutex<(VecDeque<(ErrorKind, u32)>, u32)>);

    impl Transport for Failing {
        fn connect(&self, _addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
            let mut told = self.0.lock().expect("nobody panicked");
            told.1 += 1;
            let kind = match told.0.front_mut() {
                Some((kind, times)) if *times > 1 => {
                    *times -= 1;
                    *kind
                }
                _ => told.0.pop_front().expect("another try was not expected").0,
            };
            Box::pin(async move { Err(io::Error::from(kind)) })
        }

        fn listen(&self, _addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
            Box::pin(async { Err(io::Error::from(ErrorKind::Unsupported)) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_crash_probe_retries_on_unreachable_host_and_stops_on_connection_refused() {
        for away in [
            ErrorKind::HostUnreachable,
            ErrorKind::NetworkUnreachable,
            ErrorKind::NotFound,
        ] {
            let began = tokio::time::Instant::now();
            let steps = VecDeque::from([(away, 126), (ErrorKind::ConnectionRefused, 1)]);
            let transport = Failing(Mutex::new((steps, 0)));
            wait_until_refused(&transport, "host:1").await;
            assert_eq!(transport.0.lock().expect("nobody panicked").1, 127);
            assert!(
                began.elapsed() > Duration::from_secs(58),
                "126 tries take a minute: {:?}",
                began.elapsed()
            );
        }
    }
}
