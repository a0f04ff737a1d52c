//! Makes a running data node a member of shard 0, when the catalogue asks for that.

use std::sync::Arc;
use std::time::Duration;

use quorate_machine::catalogue::Catalogue;
use quorate_raft::peers::Me;
use quorate_raft::{End, Fatal, Joiner};
use quorate_service::cluster::directory::hosts;
use quorate_service::cluster::planner::keep_planning;
use quorate_service::cluster::{self, Inbox, Members};
use quorate_service::shards::FIRST;
use quorate_storage::identity::DATA_NODE;
use quorate_storage::{DataDir, left_out};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Base, Running};
use crate::disk;
use crate::start_error::StartError;

/// An attempt to join shard 0 restarts after this long, with the catalogue's latest addresses.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What a data node needs to start a replica of shard 0.
pub(crate) struct Promotion {
    pub(crate) base: Base,
    pub(crate) dir: DataDir,
    pub(crate) me: Me,
    /// Stops the node after a fatal error.
    pub(crate) end: End,
    /// Cancelled when the node begins to stop.
    pub(crate) draining: CancellationToken,
}

impl Promotion {
    /// Waits to be promoted, and then runs the replica until the node stops.
    pub(crate) async fn run(self, members: Members, mut inbox: Inbox) {
        let joined_at = tokio::select! {
            biased;
            () = self.base.stop.cancelled() => return,
            joined_at = self.join() => joined_at,
            () = cluster::redirect_joins(self.base.service.directory(), &mut inbox) => return,
            () = self.save_member_addresses() => return,
        };
        let mut running = match Box::pin(self.start(joined_at, inbox)).await {
            Ok(running) => running,
            Err(e) => {
                let why = format!("failed to start the replica of shard 0: {e}");
                return self.end.because(Fatal::Failed(why));
            }
        };
        let replica = running.shard.replica.clone();
        tokio::select! {
            biased;
            () = self.base.stop.cancelled() => {}
            why = replica.ended() => self.end.because(why),
            () = self.serve(&mut running, members) => {}
        }
        drop(replica);
        self.base.stop.cancelled().await;
        running.close(&self.base).await;
    }

    /// Keeps the addresses of shard 0's members saved on disk, and never returns. The next start
    /// may need them, because the nodes in `--join` and `--bootstrap` may all be gone by then.
    async fn save_member_addresses(&self) {
        let directory = self.base.service.directory();
        let mut catalogue = directory.subscribe();
        let mut saved = Vec::new();
        loop {
            let layout = catalogue.borrow_and_update().layout.clone();
            let members = Vec::from_iter(hosts(&layout, FIRST).map(|it| it.peer_addr.clone()));
            if !members.is_empty() && members != saved {
                let path = self.dir.path().to_owned();
                let save = move || left_out::save_seeds(&path, &members).map(|()| members);
                match disk::run_blocking(&self.base.parts, save).await {
                    Ok(members) => saved = members,
                    Err(e) => tracing::warn!("failed to save the members' addresses: {e}"),
                }
            }
            if catalogue.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Joins shard 0 once the catalogue asks for it. Returns the log index of a Raft membership
    /// entry that includes this node.
    async fn join(&self) -> u64 {
        let directory = self.base.service.directory();
        // Also join if the layout already lists this node as a member of shard 0. The leader may
        // have added the node just before a crash.
        let is_wanted = |known: &Arc<Catalogue>| {
            let own = known.layout.node(&self.me.name);
            own.is_some_and(|it| it.id == self.me.node_id && (it.changes_role || !it.is_data_node))
        };
        let joiner = Joiner {
            name: self.me.name.clone(),
            incarnation: self.me.incarnation,
            peer_addr: self.me.place.peer_addr.clone(),
            client_addr: self.me.place.client_addr.clone(),
            versions: self.me.versions,
            transport: self.base.parts.transport.clone(),
            shard: Some((FIRST, self.me.cluster_id.to_vec().into())),
        };
        loop {
            drop(directory.subscribe().wait_for(is_wanted).await);
            // Join only if shard 0 has recently confirmed that this node is still in the cluster.
            // Otherwise a removed node would be admitted as a new one.
            if directory.is_confirmed_within(JOIN_TIMEOUT) {
                match timeout(JOIN_TIMEOUT, joiner.join(&directory.seeds(FIRST))).await {
                    Ok(Ok(it)) if it.node_id == self.me.node_id && it.joined_at != DATA_NODE => {
                        return it.joined_at;
                    }
                    Ok(Err(refused)) => tracing::warn!("{refused}"),
                    _ => {}
                }
            }
            sleep(RETRY).await;
        }
    }

    async fn start(&self, joined_at: u64, inbox: Inbox) -> Result<Running, StartError> {
        let Base { config, parts, .. } = &self.base;
        tracing::info!("this data node becomes a member of shard 0");
        let dir = self.dir.clone();
        let identity = disk::run_blocking(parts, move || dir.promote(joined_at)).await?;
        let me = self.base.member(FIRST, identity);
        let files = disk::open_in_background(config, parts, &self.dir, FIRST).await?;
        let mut running = self.base.start(me.clone(), files).await?;
        self.base.peer_api.set_identity(me);
        if let Err(e) = running.supervise(&self.base, &self.dir, inbox) {
            running.close(&self.base).await;
            return Err(e);
        }
        Ok(running)
    }

    /// Starts serving the new replica once it has caught up; until then, the node answers like a
    /// data node. Never returns.
    async fn serve(&self, running: &mut Running, members: Members) {
        let shard = running.shard.clone();
        while shard.replica.applied_membership().0 < shard.replica.me().joined_at {
            sleep(POLL_INTERVAL).await;
        }
        let service = &self.base.service;
        self.base.serve(&shard, members);
        running.spawn(keep_planning(service.directory().clone(), shard.clone()));
        if let Some(backups) = self.base.parts.backups.clone() {
            let backups = backups.run(service.clone(), shard);
            self.draining.run_until_cancelled(backups).await;
        }
        std::future::pending().await
    }
}
