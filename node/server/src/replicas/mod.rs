//! Starts and stops one replica with all its tasks. `keeper` starts and stops replicas of data
//! shards as the catalogue changes, and `promotion` starts one of shard 0 on a data node.

mod keeper;
mod promotion;

use std::sync::Arc;

use quorate_raft::peers::Me;
use quorate_raft::service::PeerApi;
use quorate_raft::{Gate, Place, Replica};
use quorate_service::cluster::{self, Inbox, Members};
use quorate_service::shards::delivery::{self, Hub};
use quorate_service::shards::proposal::{LeaderTime, Proposer};
use quorate_service::shards::{Shard, ShardId};
use quorate_service::{Chores, Service};
use quorate_storage::identity::Identity;
use quorate_storage::log::Log;
use quorate_storage::{DataDir, Watch};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::components::Components;
use crate::config::Config;
use crate::disk;
use crate::start_error::StartError;

pub(crate) use keeper::Keeper;
pub(crate) use promotion::Promotion;

/// The parts of a node that its replicas share.
#[derive(Clone)]
pub(crate) struct Base {
    pub(crate) config: Config,
    pub(crate) parts: Components,
    pub(crate) place: Place,
    pub(crate) service: Service,
    pub(crate) peer_api: PeerApi,
    /// Cancelled when the node stops serving.
    pub(crate) stop: CancellationToken,
}

/// A running replica.
pub(crate) struct Running {
    pub(crate) shard: Shard,
    log: Log,
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

impl Base {
    /// Builds this node's identity as a member of a shard.
    pub(crate) fn member(&self, shard: ShardId, identity: Identity) -> Me {
        as_member(shard, identity, &self.parts, &self.place)
    }

    /// Starts a replica on its open files. Clients cannot use it before [`Self::serve`].
    pub(crate) async fn start(&self, me: Me, files: disk::Files) -> Result<Running, StartError> {
        let disk::Files { log, state } = files;
        let config = &self.config;
        let parts = &self.parts;
        let stop = self.stop.child_token();
        #[expect(
            clippy::disallowed_methods,
            reason = "the hub takes each at once and waits for nobody"
        )]
        let (applied_tx, applied) = mpsc::unbounded_channel();
        let clock = parts.clock.clone();
        let replica = Replica::start(quorate_raft::Parts {
            settings: disk::raft_settings(config, me.shard),
            me,
            log: log.clone(),
            state,
            transport: parts.transport.clone(),
            applied: applied_tx,
            gate: Gate::new(parts.versions),
            wall_ms: Arc::new(move || clock.now_ms()),
        })
        .await?;
        let time = Arc::new(LeaderTime::new(replica.clone(), parts.clock.clone()));
        let sharding = config.sharding.clone();
        let (proposer, packer) = Proposer::start(
            replica.clone(),
            time.clone(),
            config.proposal,
            Box::new(move |nodes| sharding.first_voters(nodes)),
            stop.clone(),
        );
        let hub = Arc::new(Hub::default());
        let mut tasks = delivery::start(delivery::Parts {
            replica: replica.clone(),
            proposer: proposer.clone(),
            time: time.clone(),
            hub: hub.clone(),
            applied,
            interceptor: parts.interceptor.clone(),
            stop: stop.clone(),
        });
        tasks.push(packer);
        let leadership = replica.leadership();
        let interceptor = parts.interceptor.clone();
        let shard = Shard {
            leadership,
            replica: replica.clone(),
            proposer,
            time,
            hub,
            throttle: Arc::default(),
            traffic: Arc::new(quorate_service::shards::Traffic::new(
                config.sharding.traffic_window(),
            )),
            interceptor,
        };
        self.peer_api.add_replica(replica);
        Ok(Running {
            shard,
            log,
            stop,
            tasks,
        })
    }

    pub(crate) fn serve(&self, shard: &Shard, members: Members) {
        let chores = Chores {
            samples_rates: self.parts.http_api.is_some() && self.config.http.is_enabled,
            compact_above_bytes: self.config.compact_above_bytes,
        };
        self.service.serve(shard.clone(), members, chores);
    }
}

impl Running {
    /// Starts the tasks that watch the replica's disk and change its membership.
    pub(crate) fn supervise(
        &mut self,
        base: &Base,
        dir: &DataDir,
        inbox: Inbox,
    ) -> Result<(), StartError> {
        let Shard {
            replica,
            proposer,
            time,
            ..
        } = self.shard.clone();
        let watch = Watch::start(dir, replica.log(), replica.state(), &base.parts.disk)?;
        self.tasks
            .push(disk::watch(watch, &base.parts, self.stop.clone()));
        let parts = cluster::Parts {
            me: replica.me().clone(),
            replica,
            path: dir.path().to_owned(),
            proposer,
            time,
            directory: base.service.directory().clone(),
            transport: base.parts.transport.clone(),
            stop: self.stop.clone(),
        };
        self.tasks.push(cluster::start(parts, inbox));
        Ok(())
    }

    /// Runs a task until the replica stops.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.push(tokio::spawn(async move {
            stop.run_until_cancelled(task).await.unwrap_or(())
        }));
    }

    /// Stops the replica's tasks. Its state can still be read.
    pub(crate) async fn halt(&mut self) {
        self.stop.cancel();
        // Nothing frees disk space for a stopping replica, so it must not wait for any.
        self.log.stop_waiting_for_space();
        self.shard.state().stop_waiting_for_space();
        join_tasks(std::mem::take(&mut self.tasks)).await;
    }

    /// Stops the replica in data-flow order: tasks, Raft, state, log.
    pub(crate) async fn close(mut self, base: &Base) {
        base.service.stop_serving(self.shard.id());
        self.halt().await;
        base.peer_api.close_shard(self.shard.id());
        self.shard.replica.shutdown().await;
        if let Err(e) = self.shard.state().clone().close().await {
            tracing::warn!(
                "failed to flush the state at shutdown, will replay the log on restart: {e}"
            );
        }
        self.log.close().await;
    }
}

pub(crate) fn as_member(
    shard: ShardId,
    identity: Identity,
    parts: &Components,
    place: &Place,
) -> Me {
    let Identity {
        cluster_id,
        node_id,
        incarnation,
        name,
        joined_at,
        ..
    } = identity;
    Me {
        cluster_id,
        node_id,
        incarnation,
        name,
        joined_at,
        versions: parts.versions,
        place: place.clone(),
        shard,
    }
}

pub(crate) async fn join_tasks(tasks: Vec<JoinHandle<()>>) {
    for task in tasks {
        if let Err(e) = task.await {
            tracing::error!("background task failed: {e}");
        }
    }
}
