//! Implements openraft's state machine interface over [`State`] and the pure state machine.
//!
//! Creating a snapshot costs only a flush, because its rows are read from the state when they are
//! sent. A follower may therefore install a newer state than openraft requested. That is safe: the
//! newer state also results from committed entries only, and the transfer's header names its last
//! entry.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, SnapshotMeta};
use quorate_machine::ApplyError;
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::state::{Arrived, State};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::digest_check::Checkpoints;
use crate::gate::Gate;
use crate::meters::Meters;
use crate::types::{
    Answers, LogId, Members, Types, log_id_from_store, log_id_to_store, members_from_bytes,
    members_to_bytes,
};

/// The delay that a simulation injects between committing and applying an entry.
const SLOW: Duration = Duration::from_millis(20);

/// The openraft instance for this state machine.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// Notifies the node of an applied entry.
#[derive(Debug)]
pub struct Applied {
    /// Index of the entry.
    pub index: u64,
    /// Side effects for the leader to perform.
    pub effects: Vec<quorate_machine::effect::Effect>,
    /// The ids of the queues that the entry may have changed. A change to a subscription counts as
    /// a change to its queue.
    pub queues: Vec<u64>,
    /// When time-driven work, such as expiry, is next due, in milliseconds of replicated time.
    pub next_deadline_ms: Option<u64>,
}

/// What openraft passes around as a snapshot.
pub enum SnapshotData {
    /// This node's own state, read when it is sent.
    Local(State),
    /// Rows received from the leader, checked and on disk, ready to become the state.
    Received(Box<Arrived>),
}

/// The state of one shard, for openraft.
#[derive(Clone)]
pub struct StateMachine {
    state: State,
    applied: mpsc::UnboundedSender<Applied>,
    gate: Gate,
    checkpoints: Checkpoints,
    meters: Arc<Meters>,
}

impl StateMachine {
    /// Wraps a shard's state. Unreadable data is reported to `gate`. A notification of every
    /// applied entry is sent to `applied`. That channel can be unbounded because its reader only
    /// forwards the notifications, and so never falls far behind.
    pub fn new(state: State, applied: mpsc::UnboundedSender<Applied>, gate: Gate) -> Self {
        Self {
            state,
            applied,
            gate,
            checkpoints: Checkpoints::default(),
            meters: Arc::default(),
        }
    }

    /// The digests of the state at its last checkpoints.
    pub(crate) fn checkpoints(&self) -> Checkpoints {
        self.checkpoints.clone()
    }

    pub(crate) fn meters(&self) -> Arc<Meters> {
        self.meters.clone()
    }

    /// The underlying state.
    pub fn state(&self) -> &State {
        &self.state
    }

    fn apply_commands(
        &self,
        id: &LogId,
        entry: &bytes::Bytes,
    ) -> io::Result<Vec<quorate_machine::reply::Outcome>> {
        quorate_simpoint::touched(0, entry.len());
        let began = Instant::now();
        let mut writer = self.state.write_entry(id.index, entry);
        let outcome = writer.apply(self.gate.versions(), entry).map_err(|e| {
            if let ApplyError::Unreadable(why) = &e {
                self.gate
                    .stop_as_unreadable(format!("the entry at index {}", id.index), why);
            }
            io::Error::other(e)
        })?;
        self.gate
            .check_storage_result(writer.commit(log_id_to_store(id), None))?;
        if let Some(version) = outcome.version {
            self.gate.note_active_version(version);
        }
        self.meters
            .applied
            .note(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX));
        self.meters.entries.note(entry.len() as u64);
        self.record_applied(id, Some(entry));
        // The node owns the receiver, and does not need the effects while it shuts down.
        let _ = self.applied.send(Applied {
            index: id.index,
            effects: outcome.effects,
            queues: outcome.queues,
            next_deadline_ms: outcome.next_deadline_ms,
        });
        Ok(outcome.replies)
    }

    fn apply_non_command_entry(
        &self,
        id: &LogId,
        membership: Option<bytes::Bytes>,
    ) -> io::Result<()> {
        let writer = self.state.write();
        self.gate
            .check_storage_result(writer.commit(log_id_to_store(id), membership))?;
        self.record_applied(id, None);
        Ok(())
    }

    /// Records the state's digest if this index is a checkpoint, and reports the applied entry to
    /// the simulator.
    fn record_applied(&self, id: &LogId, entry: Option<&bytes::Bytes>) {
        self.checkpoints.record_if_due(id.index, || {
            quorate_machine::read::digest(&self.state.read()).ok()
        });
        quorate_simpoint::applied(quorate_simpoint::Applied {
            data_dir: self.state.data_dir(),
            shard: self.state.shard(),
            term: id.leader_id.term,
            index: id.index,
            rows: quorate_simpoint::rows_touched(),
            entry: entry.map(|bytes| &bytes[..]),
            digest: &|| quorate_machine::read::digest(&self.state.read()).ok(),
        });
    }

    /// The snapshot of the state as of its last flush. No rows are read until it is sent.
    fn current_snapshot(&self) -> io::Result<SnapshotOf<Types, SnapshotData>> {
        let _blocking = quorate_chain::blocking();
        let snapshot = self.gate.check_storage_result(self.state.as_flushed())?;
        let last_membership = members_from_bytes(&snapshot.membership())?;
        let last = if planted(Bug::PurgeAboveFlushed) {
            self.state.applied().last
        } else {
            snapshot.applied()
        };
        let meta = SnapshotMeta {
            last_log_id: last.map(log_id_from_store),
            last_membership,
        };
        Ok(Snapshot {
            meta,
            snapshot: SnapshotData::Local(self.state.clone()),
        })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Members)> {
        let applied = self.state.applied();
        Ok((
            applied.last.map(log_id_from_store),
            members_from_bytes(&applied.membership)?,
        ))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            self.state.ready().await;
            if buggify("raft/state_machine/slow") {
                tokio::time::sleep(SLOW).await;
            }
            let answers = match &entry.payload {
                EntryPayload::Normal(commands) => {
                    self.apply_commands(&entry.log_id, &commands.0)?
                }
                EntryPayload::Blank => {
                    self.apply_non_command_entry(&entry.log_id, None)?;
                    Vec::new()
                }
                EntryPayload::Membership(membership) => {
                    let members = Members::new(Some(entry.log_id), membership.clone());
                    self.apply_non_command_entry(&entry.log_id, Some(members_to_bytes(&members)))?;
                    Vec::new()
                }
            };
            let spent = quorate_simpoint::spend();
            if !spent.is_zero() {
                tokio::time::sleep(spent).await;
            }
            if buggify("raft/state_machine/flush_each_entry") {
                let _ = self.state.flush().await; // the next entry reports any error
            }
            if let Some(responder) = responder {
                responder.send(Answers(answers));
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        data: SnapshotData,
    ) -> io::Result<()> {
        let SnapshotData::Received(received) = data else {
            return Ok(()); // a local snapshot is already installed
        };
        let last = meta
            .last_log_id
            .as_ref()
            .ok_or_else(|| io::Error::other("the snapshot has no log id"))?;
        let membership = members_to_bytes(&meta.last_membership);
        self.gate
            .check_storage_result(received.install(log_id_to_store(last), membership).await)?;
        self.meters.count_snapshot_installed();
        let (active, next_deadline_ms) = {
            let state = self.state.read();
            let active = quorate_machine::read::active_version(&state).map_err(io::Error::other)?;
            (
                active,
                quorate_machine::read::next_deadline(&state).map_err(io::Error::other)?,
            )
        };
        // Check the format version again, now from the installed rows, in case the snapshot's
        // header was wrong.
        self.gate
            .check(active, "the snapshot")
            .map_err(io::Error::other)?;
        self.gate.note_active_version(active);
        let _ = self.applied.send(Applied {
            index: last.index,
            effects: Vec::new(),
            queues: Vec::new(),
            next_deadline_ms,
        });
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, SnapshotData>>> {
        // Do not flush here, because every startup would wait for the flush. A snapshot as of the
        // last flush is recent enough: the log still has all later entries.
        Ok(Some(self.current_snapshot()?).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, SnapshotData>> {
        self.gate
            .check_storage_result(self.state.snapshot().await)?;
        self.current_snapshot()
    }
}
