//! One replica of one shard: the non-generic API that the rest of the node uses.

mod keep_up;
mod start;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, InitializeError, LinearizableReadError, RaftError};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_machine::Versions;
use quorate_machine::limits::ENTRY_BYTES_MAX;
use quorate_machine::reply::Outcome;
use quorate_simpoint::{Bug, planted};
use quorate_storage::log::Log;
use quorate_storage::state::State;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

pub use status::Follower;

use crate::addresses::Addresses;
use crate::arriving::IncomingSnapshot;
use crate::digest_check::Checkpoints;
use crate::disk_health::Health;
use crate::error::Error;
use crate::fatal::Fatal;
use crate::gate::Gate;
use crate::inflight_snapshots::InflightSnapshots;
use crate::leadership::Leadership;
use crate::meters::Meters;
use crate::network::Network;
use crate::peers::Me;
use crate::reports::{Heard, Reports, Shortage};
use crate::resets::Resets;
use crate::settings::Settings;
use crate::state_machine::{Applied, Raft};
use crate::transport::Transport;
use crate::types::{Commands, Done, LeaderId, Peer, WriteResult};

/// How long a leader that stops, or is to be removed, waits for another to take over.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a proposal or a read failed.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum NotDone {
    /// Another node leads; nothing happened here.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's id, if known.
        leader: Option<u64>,
    },
    /// This node leads but cannot reach a majority; nothing happened.
    #[error("a majority of the members is unreachable")]
    NoQuorum,
    /// The entry exceeds the size that peers accept; nothing happened.
    #[error("a log entry can have at most {limit} bytes, got {bytes}")]
    TooLarge {
        /// The entry's length, in bytes.
        bytes: usize,
        /// The size limit, in bytes.
        limit: usize,
    },
    /// The outcome is unknown: leadership was lost, or the replica stopped, after the entry was
    /// accepted.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
}

/// What a replica is built from.
pub struct Parts {
    /// This node.
    pub me: Me,
    /// Timeouts and size limits.
    pub settings: Settings,
    /// The shard's log.
    pub log: Log,
    /// The shard's state.
    pub state: State,
    /// Opens connections to peers.
    pub transport: Arc<dyn Transport>,
    /// Notified of every applied entry.
    pub applied: mpsc::UnboundedSender<Applied>,
    /// The format versions that this build supports, and the stop signal.
    pub gate: Gate,
    /// The wall clock, in milliseconds since 1970. Used only for comparison with other nodes'
    /// clocks.
    pub wall_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
}

/// A running replica. Clones share it.
#[derive(Clone)]
pub struct Replica(Arc<Inner>);

struct Inner {
    shard: u32,
    me: Me,
    settings: Settings,
    raft: Raft,
    log: Log,
    state: State,
    leadership: watch::Receiver<Leadership>,
    gate: Gate,
    checkpoints: Checkpoints,
    network: Arc<Network>,
    health: Health,
    /// The peers' disk reports.
    reports: Arc<Reports>,
    /// The last leader that this node heard from.
    heard: Arc<Heard>,
    resets: Arc<Resets>,
    /// Why new data is being rejected, if it is.
    refusal: watch::Sender<Option<Shortage>>,
    /// See [`Replica::is_cut_off`].
    is_cut_off: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    under_way: Arc<InflightSnapshots>,
    arriving: IncomingSnapshot,
    /// Whether the replica was shut down.
    is_shut_down: watch::Sender<bool>,
    upkeep: watch::Sender<crate::upkeep::Last>,
    upkeep_asked_at: Mutex<tokio::time::Instant>,
    wall_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl Replica {
    /// Gives a new cluster its first members; does nothing if the shard has members already.
    pub async fn initialize(&self, members: BTreeMap<u64, Peer>) -> Result<(), Error> {
        let members = members.into_iter().map(|(id, peer)| (id, Arc::new(peer)));
        match self.0.raft.initialize(BTreeMap::from_iter(members)).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(e) => Err(Error::Stopped(e.to_string())),
        }
    }

    /// Whether the shard has members.
    pub async fn is_initialized(&self) -> Result<bool, Error> {
        self.0
            .raft
            .is_initialized()
            .await
            .map_err(|e| Error::Stopped(e.to_string()))
    }

    /// Proposes `entry`, which holds the given number of `commands`. Waits while the log's write
    /// buffer is full. Entries are appended in the order of the calls. `done` is called exactly
    /// once, from inside openraft, and must not block.
    pub async fn propose(
        &self,
        entry: Bytes,
        commands: usize,
        done: impl FnOnce(Result<Vec<Outcome>, NotDone>) + Send + 'static,
    ) {
        let bytes = entry.len();
        if bytes > ENTRY_BYTES_MAX && !planted(Bug::EntryCapIgnored) {
            return done(Err(NotDone::TooLarge {
                bytes,
                limit: ENTRY_BYTES_MAX,
            }));
        }
        // Wait for space in the log's write buffer. A leader with a stalled disk still commits
        // through its followers, so nothing else bounds its backlog. Also stop waiting if
        // leadership is lost: during a stall, openraft does not notice a new leader.
        let mut leadership = self.leadership();
        tokio::select! {
            biased;
            leads = leadership.wait_for(|l| !l.mine) => {
                let leader = leads.map_or(None, |l| l.leader);
                return done(Err(NotDone::NotLeader { leader }));
            }
            () = self.0.log.ready() => {}
        }
        let responder = Done::new(move |result| done(to_outcomes(result, commands)));
        // A stopped core drops the responder, which reports `NotDone::Unknown`.
        let _ = self
            .0
            .raft
            .client_write_ff(Commands(entry), Some(responder))
            .await;
    }

    /// Like [`propose`](Replica::propose) for one command, but only if this node has led
    /// continuously in `term`. Only the leader changes the membership, so the caller's view of the
    /// membership still holds when the entry is written.
    pub async fn propose_in(&self, term: u64, entry: Bytes) -> Result<Outcome, NotDone> {
        let (send, receive) = oneshot::channel();
        let responder = Done::new(move |result| drop(send.send(to_outcomes(result, 1))));
        let leader = LeaderId {
            term,
            node_id: self.0.me.node_id,
        };
        let written = self
            .0
            .raft
            .write(Commands(entry))
            .with_leader(leader)
            .responder(responder)
            .await;
        written.map_err(|_| NotDone::Unknown)?;
        let mut outcomes = receive.await.unwrap_or(Err(NotDone::Unknown))?;
        outcomes.pop().ok_or(NotDone::Unknown)
    }

    /// Waits until the state includes every write acknowledged before the call, so that a read is
    /// linearizable. Uses ReadIndex, and succeeds only on the leader.
    pub async fn read_barrier(&self, timeout: Duration) -> Result<(), NotDone> {
        let deadline = tokio::time::Instant::now() + timeout;
        let policy = if planted(Bug::LeaseRead) {
            ReadPolicy::LeaseRead
        } else {
            ReadPolicy::ReadIndex
        };
        let linearizer = self.0.raft.get_read_linearizer(policy);
        let linearizer = tokio::time::timeout_at(deadline, linearizer)
            .await
            .map_err(|_| NotDone::NoQuorum)?;
        let linearizer = linearizer.map_err(|e| match e {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(to))
                if to.leader_id.is_some() =>
            {
                NotDone::NotLeader {
                    leader: to.leader_id,
                }
            }
            RaftError::APIError(_) => NotDone::NoQuorum,
            RaftError::Fatal(_) => NotDone::Unknown,
        })?;
        if planted(Bug::StaleRead) {
            return Ok(());
        }
        let left = deadline.saturating_duration_since(tokio::time::Instant::now());
        match linearizer.try_await_ready(&self.0.raft, Some(left)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(NotDone::NoQuorum),
            Err(_) => Err(NotDone::Unknown),
        }
    }

    /// The id of this node.
    pub fn node_id(&self) -> u64 {
        self.0.me.node_id
    }

    /// This node's identity in the shard.
    pub fn me(&self) -> &Me {
        &self.0.me
    }

    /// Subscribes to leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Waits until the replica hits a fatal condition, and returns it. The process must not keep
    /// running without this replica.
    pub async fn ended(&self) -> Fatal {
        self.0.gate.end().reached().await
    }

    /// Resolves when the replica is shut down. Used to end inbound calls. A call from a leader that
    /// has vanished never ends by itself, and would keep the replica's files open.
    pub(crate) fn wait_for_shutdown(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_shut_down = self.0.is_shut_down.subscribe();
        async move { drop(is_shut_down.wait_for(|it| *it).await) }
    }

    /// Stops the replica because this node was removed from the cluster.
    pub fn end_as_removed(&self) {
        let Me { name, node_id, .. } = &self.0.me;
        self.0.gate.end().because(Fatal::Removed {
            name: name.clone(),
            id: *node_id,
        });
    }

    /// Stops the replica so that this node can restart as the only member after losing the
    /// majority.
    pub fn end_to_recover(&self) {
        self.0.gate.end().because(Fatal::Recovers {
            name: self.0.me.name.clone(),
        });
    }

    /// The active version in this replica's applied state.
    pub fn active_version(&self) -> u32 {
        self.0.gate.active()
    }

    /// The version in which this node writes entries now.
    pub fn written_version(&self) -> u32 {
        self.0.gate.versions().write(self.0.gate.active())
    }

    /// The format versions that a member declared when this node began to replicate to it.
    pub fn declared_versions(&self, id: u64) -> Option<Versions> {
        self.0.network.confirmed.declared(id)
    }

    /// The replica's metrics.
    pub fn meters(&self) -> &Meters {
        &self.0.network.meters
    }

    /// For each other replica, the last index at which its state digest matched this leader's.
    pub fn agreed(&self) -> BTreeMap<u64, u64> {
        self.0.network.comparison.matched_checkpoints()
    }

    pub(crate) fn addresses(&self) -> &Addresses {
        &self.0.network.addresses
    }

    pub(crate) fn incoming_snapshot(&self) -> &IncomingSnapshot {
        &self.0.arriving
    }

    pub(crate) fn gate(&self) -> &Gate {
        &self.0.gate
    }

    pub(crate) fn checkpoints(&self) -> &Checkpoints {
        &self.0.checkpoints
    }

    pub(crate) fn health(&self) -> &Health {
        &self.0.health
    }

    pub(crate) fn reports(&self) -> &Reports {
        &self.0.reports
    }

    pub(crate) fn heard(&self) -> &Heard {
        &self.0.heard
    }

    pub(crate) fn resets(&self) -> &Resets {
        &self.0.resets
    }

    /// The best voter to take over from this leader. Only voters that responded recently count.
    /// Healthy ones are preferred, and among those the one with the longest log.
    pub fn successor(&self) -> Option<u64> {
        let me = self.0.me.node_id;
        // Full, stalled and drained nodes rank last.
        let reports = self.0.reports.within(self.0.settings.report_ttl());
        let stall_after = self.0.settings.log_stall_after;
        let is_well = |id: &u64| {
            reports
                .get(id)
                .is_some_and(|report| !report.is_in_need(stall_after))
        };
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: Vec<u64> = metrics
            .membership_config
            .voter_ids()
            .filter(|id| *id != me)
            .collect();
        let matched = metrics.replication.iter().flatten();
        let matched = matched.filter(|(id, _)| voters.contains(id) && reports.contains_key(id));
        matched
            .max_by_key(|(id, last)| (is_well(id), *last))
            .map(|(id, _)| *id)
    }

    /// Transfers leadership to the best successor, if this node leads and there is one. Returns
    /// once another node leads or the deadline passes, after which normal elections decide.
    pub async fn hand_over(&self, deadline: Duration) {
        if let Some(best) = self.successor() {
            self.hand_over_to(best, deadline).await;
        }
    }

    /// Drains this node of leadership, or undoes the drain. A drained node stands for election only
    /// if no other node does. Returns once another node leads or [`HAND_OVER_TIMEOUT`] has passed.
    pub async fn drain(&self, drained: bool) {
        self.0.health.set_drained(drained);
        if drained {
            self.hand_over(HAND_OVER_TIMEOUT).await;
        }
    }

    /// Hands leadership to the voter `to`, if this node leads. Returns once another node leads or
    /// the deadline has passed.
    pub async fn hand_over_to(&self, to: u64, deadline: Duration) {
        let mut leadership = self.leadership();
        if leadership.borrow().mine && self.0.raft.trigger().transfer_leader(to).await.is_ok() {
            let moved = leadership.wait_for(|l| !l.mine && l.leader.is_some());
            let _ = tokio::time::timeout(deadline, moved).await;
        }
    }

    /// Stops the replica and its tasks. Pending proposals fail with [`NotDone::Unknown`].
    pub async fn shutdown(&self) {
        self.0.is_shut_down.send_replace(true);
        if let Err(e) = self.0.raft.shutdown().await {
            tracing::error!("a replica task failed: {e}");
        }
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        for task in tasks {
            task.abort();
            let _ = task.await; // aborted on purpose
        }
    }

    /// The shard's state.
    pub fn state(&self) -> &State {
        &self.0.state
    }

    /// The shard's log.
    pub fn log(&self) -> &Log {
        &self.0.log
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// The last index of the oldest snapshot that this node is sending. The receiver needs the
    /// entries after that index.
    pub fn inflight_snapshots(&self) -> Option<u64> {
        self.0.under_way.oldest()
    }
}

/// Converts openraft's write result into one outcome for each of the entry's `commands` commands.
fn to_outcomes(result: Option<WriteResult>, commands: usize) -> Result<Vec<Outcome>, NotDone> {
    match result {
        Some(Ok(answer)) if answer.data.0.len() == commands => Ok(answer.data.0),
        Some(Err(ClientWriteError::ForwardToLeader(to))) => Err(NotDone::NotLeader {
            leader: to.leader_id,
        }),
        Some(_) | None => Err(NotDone::Unknown),
    }
}
