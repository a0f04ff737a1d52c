//! Manages the node's replicas of data shards. It founds or joins the shards that the catalogue
//! assigns to this node, and deletes a replica when another member confirms its removal.
//!
//! A replica is never deleted just because the catalogue omits it, since it may still be needed for
//! a majority. A replica of a Raft group that the catalogue does not know is set aside with its
//! files, and so is a replica that a forced recovery left out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::{ShardEntry, Split, SplitState};
use quorate_net::listen::descriptors::Budget;
use quorate_raft::types::Peer;
use quorate_raft::{End, Fatal, Joiner, TakenIn};
use quorate_service::cluster;
use quorate_service::cluster::directory::{Directory, is_listed};
use quorate_service::shards::{Shard, ShardId};
use quorate_simpoint::{Bug, planted};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::{DataDir, Error, left_out, shard_dirs};
use tokio::time::{Instant, sleep, timeout};

use super::{Base, Running};
use crate::start_error::StartError;
use crate::{disk, offline};

/// The pause after a replica could not be created or deleted.
const RETRY: Duration = Duration::from_secs(2);
/// An attempt to join a shard restarts after this long, with the catalogue's latest addresses.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The member id of a shard's founder.
const FOUNDER: u64 = 1;

/// Manages the node's replicas of data shards. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Keeper(Arc<Inner>);

struct Inner {
    base: Base,
    root: DataDir,
    /// Stops the node after a fatal error.
    end: End,
    descriptors: Budget,
    /// The shards whose replica has caught up since the node started.
    caught_up: Mutex<BTreeSet<ShardId>>,
}

/// What to do with a replica's files after it has stopped.
enum Disposal {
    Keep,
    Delete,
    SetAside,
    Recover,
}

impl Keeper {
    pub(crate) fn new(base: Base, root: DataDir, end: End, descriptors: Budget) -> Self {
        Self(Arc::new(Inner {
            base,
            root,
            end,
            descriptors,
            caught_up: Mutex::default(),
        }))
    }

    /// Starts the replicas that are on disk. With `--rejoin`, a damaged one is set aside.
    pub(crate) async fn open_all(&self) -> Result<BTreeMap<ShardId, Option<Running>>, StartError> {
        let config = &self.0.base.config;
        let mut all = BTreeMap::new();
        shard_dirs::sweep(&config.data_dir)?;
        let ids = shard_dirs::list(&config.data_dir)?;
        self.0.descriptors.resize_for(ids.len(), 0);
        for id in ids {
            match self.open(id, false).await {
                Ok(running) => drop(all.insert(id, running)),
                Err(StartError::Storage(problem)) if config.rejoin && problem.is_loss() => {
                    let aside = shard_dirs::set_aside(&config.data_dir, id)?;
                    tracing::warn!(
                        shard = id,
                        "{problem} The replica was moved to {}",
                        aside.display()
                    );
                }
                Err(e) => {
                    for running in all.into_values().flatten() {
                        running.close(&self.0.base).await;
                    }
                    return Err(e);
                }
            }
        }
        Ok(all)
    }

    /// Runs the `opened` replicas, and starts others as the catalogue assigns them. Closes them all
    /// when the node stops.
    pub(crate) async fn run(self, opened: BTreeMap<ShardId, Option<Running>>) {
        let stop = self.0.base.stop.clone();
        let mut known = self.directory().subscribe();
        let mut ids: BTreeSet<ShardId> = opened.keys().copied().collect();
        let spawn = |id, running| tokio::spawn(self.clone().manage_replica(id, running));
        let mut tasks: FuturesUnordered<_> = opened
            .into_iter()
            .map(|(id, running)| spawn(id, running))
            .collect();
        loop {
            let catalogue = known.borrow_and_update().clone();
            let wanted = catalogue
                .layout
                .shards
                .iter()
                .filter(|entry| entry.wants(&self.0.base.config.name));
            tasks.extend(
                wanted
                    .filter(|entry| ids.insert(entry.id))
                    .map(|entry| spawn(entry.id, None)),
            );
            self.0
                .descriptors
                .resize_for(ids.len(), catalogue.layout.nodes.len());
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(ended) = tasks.next() => match ended {
                    Ok(id) => drop(ids.remove(&id)),
                    Err(e) => self.0.end.because(Fatal::Failed(format!("a replica's task failed: {e}"))),
                },
                _ = known.changed() => {}
            }
        }
        while tasks.next().await.is_some() {}
    }

    /// Waits until this node's replicas of active shards have caught up, except those that are
    /// still moving here.
    pub(crate) async fn await_caught_up(&self) {
        let name = &self.0.base.config.name;
        let is_behind = |entry: &ShardEntry| {
            entry.is_active
                && entry.wants(name)
                && entry.to != *name
                && !self.0.caught_up.lock().contains(&entry.id)
        };
        while !planted(Bug::ReadyBeforeAllReplicas)
            && self
                .directory()
                .catalogue()
                .layout
                .shards
                .iter()
                .any(is_behind)
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn directory(&self) -> &Directory {
        self.0.base.service.directory()
    }

    /// Manages one shard's replica on this node. Returns once its files are removed or set aside,
    /// or the node stops.
    fn manage_replica(
        self,
        id: ShardId,
        mut opened: Option<Running>,
    ) -> BoxFuture<'static, ShardId> {
        Box::pin(async move {
            let stop = self.0.base.stop.clone();
            loop {
                let opening = async {
                    if let Some(running) = opened.take() {
                        Ok(Some(running))
                    } else {
                        self.open(id, true).await
                    }
                };
                let disposal = match opening.await {
                    Ok(Some(running)) => self.serve(running).await,
                    // The replica's directory has no member identity, so it holds no data.
                    Ok(None) => Disposal::Delete,
                    Err(e) => {
                        tracing::warn!(shard = id, "failed to start a replica, will retry: {e}");
                        stop.run_until_cancelled(sleep(RETRY)).await;
                        if stop.is_cancelled() {
                            return id;
                        } else {
                            continue;
                        }
                    }
                };
                let is_gone = !matches!(disposal, Disposal::Recover);
                if matches!(disposal, Disposal::Keep)
                    || stop
                        .run_until_cancelled(self.dispose(id, disposal))
                        .await
                        .is_none()
                {
                    stop.cancelled().await;
                    return id;
                }
                if is_gone {
                    return id;
                }
            }
        })
    }

    /// Starts a replica. If the replica has no member identity yet and `may_create` is set, this
    /// node first founds or joins the shard.
    async fn open(&self, id: ShardId, may_create: bool) -> Result<Option<Running>, StartError> {
        let Base {
            config,
            parts,
            peer_api,
            stop,
            ..
        } = &self.0.base;
        let path = shard_dirs::path(&config.data_dir, id);
        let root = self.0.root.clone();
        let open = move || {
            // Fail if the node's data directory was deleted. Otherwise opening the replica would
            // recreate that directory without the node's identity.
            root.check_exists()?;
            DataDir::open_to_restore(&path)
        };
        let dir = disk::run_blocking(parts, open).await?;
        let incarnation = dir
            .identity()
            .map_or_else(|| parts.random.id(), |identity| identity.incarnation);
        let (join, members, inbox) = cluster::channel();
        peer_api.open_shard(id, incarnation, join);
        let opening = async {
            if dir.identity().is_none()
                && may_create
                && let Some(Some(TakenIn {
                    cluster_id,
                    node_id,
                    joined_at,
                })) = stop
                    .run_until_cancelled(self.bootstrap_or_join(id, incarnation))
                    .await
            {
                let name = config.name.clone();
                let dir = dir.clone();
                let identity = Identity {
                    format_version: FORMAT,
                    cluster_id,
                    node_id,
                    name,
                    incarnation,
                    joined_at,
                    voted: false,
                };
                disk::run_blocking(parts, move || dir.create(identity)).await?;
            }
            let Some(identity) = dir.identity() else {
                return Ok(None);
            };
            if identity.name != config.name {
                return Err(StartError::OtherName {
                    found: identity.name,
                    name: config.name.clone(),
                });
            }
            let me = self.0.base.member(id, identity);
            peer_api.set_identity(me.clone());
            let files = disk::open_in_background(config, parts, &dir, id).await?;
            let mut running = self.0.base.start(me, files).await?;
            self.0.base.serve(&running.shard, members);
            if let Err(e) = async {
                bootstrap_if_new(&running.shard).await?;
                running.supervise(&self.0.base, &dir, inbox)
            }
            .await
            {
                running.close(&self.0.base).await;
                return Err(e);
            }
            Ok(Some(running))
        };
        let opened = opening.await;
        if !matches!(opened, Ok(Some(_))) {
            peer_api.close_shard(id);
        }
        opened
    }

    /// Obtains a member identity by founding or joining the shard. `None` if the catalogue no
    /// longer assigns the shard to this node.
    async fn bootstrap_or_join(&self, id: ShardId, incarnation: [u8; 16]) -> Option<TakenIn> {
        let Base {
            config,
            parts,
            place,
            ..
        } = &self.0.base;
        let mut known = self.directory().subscribe();
        loop {
            let catalogue = known.borrow_and_update().clone();
            let entry = catalogue
                .layout
                .shard(id)
                .filter(|entry| entry.wants(&config.name))?;
            if entry.nodes[0] == config.name
                && (entry.cluster_id.is_empty() || planted(Bug::ShardFoundedTwice))
            {
                // Create the shard's Raft group only once the catalogue is confirmed as current.
                // While this node replays the log of shard 0, an outdated catalogue can show a
                // running shard as not yet created.
                if !self.directory().is_confirmed_within(Duration::MAX) {
                    self.directory().await_confirmed().await;
                    continue;
                }
                return Some(TakenIn {
                    cluster_id: parts.random.id(),
                    node_id: FOUNDER,
                    joined_at: 0,
                });
            }
            let joiner = Joiner {
                name: config.name.clone(),
                incarnation,
                peer_addr: place.peer_addr.clone(),
                client_addr: place.client_addr.clone(),
                versions: parts.versions,
                transport: parts.transport.clone(),
                shard: Some((id, entry.cluster_id.clone())),
            };
            let seeds = self.directory().seeds(id);
            let has_changed = |now: &Arc<Catalogue>| now.layout.shard(id) != Some(entry);
            let changed = async { drop(known.wait_for(has_changed).await) };
            tokio::select! {
                biased;
                joined = timeout(JOIN_TIMEOUT, joiner.join(&seeds)), if !entry.cluster_id.is_empty() => match joined {
                    Ok(Ok(taken_in)) => return Some(taken_in),
                    Ok(Err(refused)) => {
                        tracing::warn!(shard = id, "{refused}");
                        sleep(RETRY).await;
                    }
                    Err(_) => {}
                },
                () = changed => {}
            }
        }
    }

    /// Runs the replica until it stops, and returns what to do with its files.
    async fn serve(&self, mut running: Running) -> Disposal {
        let shard = running.shard.clone();
        let base = &self.0.base;
        running.spawn(self.directory().clone().keep_copy(shard.clone()));
        let keeper = self.clone();
        let replica = shard.replica.clone();
        running.spawn(async move {
            cluster::caught_up(replica.me(), &replica, &keeper.0.base.parts.transport).await;
            keeper.0.caught_up.lock().insert(replica.me().shard);
        });
        let path = shard_dirs::path(&base.config.data_dir, shard.id());
        let disposal = tokio::select! {
            biased;
            () = base.stop.cancelled() => Disposal::Keep,
            why = shard.replica.ended() => match why {
                Fatal::Removed { .. } if left_out::is_marked(&path) => Disposal::SetAside,
                Fatal::Removed { .. } => Disposal::Delete,
                Fatal::Recovers { .. } => Disposal::Recover,
                why => {
                    self.0.end.because(why);
                    Disposal::Keep
                }
            },
            disposal = self.await_superseded(&shard) => disposal,
            Some(()) = self.await_old_majority_return(&shard) => Disposal::SetAside,
        };
        self.0.caught_up.lock().remove(&shard.id());
        drop(shard);
        running.close(base).await;
        disposal
    }

    /// Watches a replica that was recovered by force. Returns `Some` if the shard's former members
    /// elect a leader again before the recovery is recorded.
    async fn await_old_majority_return(&self, shard: &Shard) -> Option<()> {
        let directory = self.directory();
        while shard.replica.membership().members.len() <= 1 {
            let is_unrecorded = || {
                directory.has_unrecorded_recovery(shard) && directory.is_confirmed_within(2 * RETRY)
            };
            if is_unrecorded()
                && directory
                    .ask_hosts(shard.id())
                    .await
                    .is_some_and(|host| host.leads)
                && is_unrecorded()
            {
                return Some(());
            }
            sleep(RETRY).await;
        }
        None
    }

    /// Returns once the cluster no longer uses this replica's Raft group.
    async fn await_superseded(&self, shard: &Shard) -> Disposal {
        let directory = self.directory();
        let id = shard.id();
        let mut known = self.directory().subscribe();
        loop {
            let catalogue = known.borrow_and_update().clone();
            if catalogue.revision == 0 || is_listed(&catalogue, shard) {
                if catalogue.revision > 0
                    && !directory.is_wanted(id)
                    && planted(Bug::DeletedOnCatalogueAlone)
                {
                    return Disposal::Delete;
                }
                let _ = known.changed().await;
                continue;
            }
            let has_failed = |it: &Split| it.target == id && it.state() == SplitState::Failed;
            if catalogue.layout.split.as_ref().is_some_and(has_failed) {
                return Disposal::Delete;
            }
            let is_superseded = match catalogue.layout.shard(id) {
                None => id <= catalogue.layout.last_shard,
                // Keep this replica until the Raft group named in the catalogue has a leader. This
                // replica may be a restored copy from which the shard will be recreated.
                Some(entry) => {
                    !entry.cluster_id.is_empty()
                        && directory.ask_hosts(id).await.is_some_and(|it| it.leads)
                }
            };
            if is_superseded || directory.is_foreign(shard) {
                return Disposal::SetAside;
            }
            let _ = timeout(RETRY, known.changed()).await;
        }
    }

    /// Deletes, sets aside or recovers a stopped replica's files. It retries until it succeeds,
    /// because an in-flight response may keep the files open briefly after the replica has stopped.
    async fn dispose(&self, id: ShardId, disposal: Disposal) {
        let Base { config, parts, .. } = &self.0.base;
        let began = Instant::now();
        loop {
            let root = config.data_dir.clone();
            let recorded = self.directory().last_recovery(id);
            let done = match disposal {
                Disposal::Keep => return,
                Disposal::Delete => {
                    disk::run_blocking(parts, move || shard_dirs::remove(&root, id))
                        .await
                        .map_err(Into::into)
                        .map(|()| {
                            tracing::info!(
                                shard = id,
                                "deleted the replica: it has moved to another node"
                            );
                        })
                }
                Disposal::SetAside => {
                    disk::run_blocking(parts, move || shard_dirs::set_aside(&root, id))
                        .await
                        .map_err(Into::into)
                        .map(|aside| {
                            tracing::warn!(
                                shard = id,
                                "moved a replica that the cluster does not use to {}",
                                aside.display()
                            );
                        })
                }
                Disposal::Recover => {
                    offline::recover_shard_above_floor(config, parts, id, recorded)
                        .await
                        .map(|()| {
                            tracing::warn!(
                                shard = id,
                                "{} is now the only member, recovered from its own log",
                                config.name
                            );
                        })
                }
            };
            match done {
                Ok(()) => return,
                Err(StartError::Storage(Error::InUse { .. })) if began.elapsed() < RETRY => {
                    sleep(POLL_INTERVAL).await
                }
                Err(e) => {
                    tracing::warn!(
                        shard = id,
                        "failed to clean up after a replica, will retry: {e}"
                    );
                    sleep(RETRY).await;
                }
            }
        }
    }
}

/// Makes a founder the only member of its new group, even if a crash interrupted an earlier
/// attempt.
async fn bootstrap_if_new(shard: &Shard) -> Result<(), StartError> {
    let me = shard.replica.me().clone();
    if me.node_id != FOUNDER || shard.replica.is_initialized().await? {
        return Ok(());
    }
    let peer_addr = me.place.peer_addr;
    let client_addr = me.place.client_addr;
    let peer = Peer {
        name: me.name,
        incarnation: me.incarnation,
        peer_addr,
        client_addr,
        versions: me.versions,
    };
    Ok(shard.replica.initialize([(FOUNDER, peer)].into()).await?)
}
