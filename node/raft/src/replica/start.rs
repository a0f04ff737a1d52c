//! Starts a replica and its background tasks.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_storage::state::State;
use tokio::sync::watch;

use super::{Inner, Parts, Replica};
use crate::addresses::Addresses;
use crate::digest_check::Comparison;
use crate::disk_health::Health;
use crate::error::Error;
use crate::fatal::Fatal;
use crate::gate::Gate;
use crate::inflight_snapshots::InflightSnapshots;
use crate::leadership::{self, Leadership};
use crate::log_store::LogStore;
use crate::network::{Connections, Network};
use crate::peers::Confirmed;
use crate::reports::{Heard, Reports};
use crate::resets::Resets;
use crate::state_machine::{Raft, StateMachine};
use crate::transport::Transport;
use crate::{failover, health, retention};

impl Replica {
    /// Recovers the replica from its log and state, and starts it.
    // Boxed, so that openraft is compiled here, and not in every crate that starts a replica.
    pub fn start(parts: Parts) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::start_unboxed(parts))
    }

    async fn start_unboxed(parts: Parts) -> Result<Self, Error> {
        let Parts {
            me,
            settings,
            log,
            state,
            transport,
            applied,
            gate,
            wall_ms,
        } = parts;
        check_and_record_version(&state, &gate)?;
        let machine = StateMachine::new(state.clone(), applied, gate.clone());
        let checkpoints = machine.checkpoints();
        let under_way = Arc::new(InflightSnapshots::default());
        let reports = Arc::<Reports>::default();
        let resets = Arc::<Resets>::default();
        let network = Arc::new(Network {
            me: me.clone(),
            shard: me.shard,
            transport: transport.clone(),
            members: OnceLock::new(),
            addresses: Arc::new(Addresses::of(me.node_id, me.place.clone())),
            confirmed: Arc::new(Confirmed::default()),
            state: state.clone(),
            log: log.clone(),
            snapshot_stall: settings.snapshot_stall,
            snapshot_rate: settings.snapshot_bytes_per_second,
            under_way: under_way.clone(),
            peer_message_bytes_max: settings.peer_message_bytes_max,
            reports: reports.clone(),
            resets: resets.clone(),
            stuck: (settings.report_ttl(), settings.log_stall_after),
            gate: gate.clone(),
            meters: machine.meters(),
            wall_ms: wall_ms.clone(),
            clocks: Default::default(),
            comparison: Comparison::new(me.node_id, checkpoints.clone()),
        });
        let raft = Raft::new(
            me.node_id,
            settings.config()?,
            Connections(network.clone()),
            LogStore::new(log.clone(), gate.clone()),
            machine,
        );
        let raft = raft.await.map_err(|e| startup_error(&gate, &e))?;
        let _ = network.members.set(raft.server_metrics()); // set only here
        let (told, leadership) = watch::channel(Leadership::default());
        let heard = Arc::<Heard>::default();
        let end = gate.end().clone();
        let meters = network.meters.clone();
        let watcher =
            leadership::watch(raft.clone(), me.node_id, heard.leader(), told, end, meters);
        let health = Health::new(log.clone(), state.clone(), settings.report_ttl());
        let replica = Self(Arc::new(Inner {
            shard: me.shard,
            me,
            settings,
            raft,
            log,
            state,
            leadership,
            gate,
            checkpoints,
            network,
            health,
            reports,
            heard,
            resets,
            refusal: watch::Sender::new(None),
            is_cut_off: watch::Sender::new(false),
            // Spawn the leadership watcher as a chained task, which runs on the thread that wakes
            // it. On a follower every append wakes the watcher, so this saves many thread switches.
            tasks: Mutex::new(vec![quorate_chain::spawn(watcher)]),
            is_shut_down: watch::Sender::new(false),
            under_way,
            arriving: Default::default(),
            upkeep: watch::Sender::new(None),
            upkeep_asked_at: Mutex::new(tokio::time::Instant::now()),
            wall_ms,
        }));
        replica.spawn_tasks(transport);
        Ok(replica)
    }

    fn spawn_tasks(&self, transport: Arc<dyn Transport>) {
        self.0.tasks.lock().extend([
            tokio::spawn(retention::run(self.clone())),
            tokio::spawn(failover::run(self.clone(), transport)),
            tokio::spawn(health::run(self.clone())),
            tokio::spawn(self.clone().run_maintenance()),
        ]);
    }
}

/// Checks that this build reads the state's active version, and records it in the gate.
fn check_and_record_version(state: &State, gate: &Gate) -> Result<(), Error> {
    let active = quorate_machine::read::active_version(&state.read());
    let active = active.map_err(|e| Error::Stopped(e.to_string()))?;
    if !gate.versions().read(active) {
        return Err(Error::NewerState {
            active,
            reads_to: gate.versions().reads_to,
        });
    }
    gate.note_active_version(active);
    Ok(())
}

/// Builds the error for a failed start. If `gate` has recorded corrupt or unreadable data, the
/// error describes that data. openraft's own error `e` would be vaguer.
fn startup_error(gate: &Gate, e: &impl ToString) -> Error {
    match gate.end().why() {
        Some(Fatal::Damaged(e)) => Error::Damaged(e),
        Some(why @ Fatal::Unreadable { .. }) => Error::Unreadable(why.to_string()),
        _ => Error::Stopped(e.to_string()),
    }
}
