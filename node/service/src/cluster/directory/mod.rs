//! What a node knows of the whole cluster: the newest catalogue that it has seen, and its own
//! replicas.
//!
//! The catalogue comes from the state of a local replica, or from the leader of shard 0, to which
//! every node reports (`report`). That leader changes the layout (`edit`, `admin`) and waits for
//! changes to spread (`applied`). A data shard's leader copies the catalogue into its shard
//! (`sync`). `leaders` finds a shard's leader, even without a local replica, and `placements`
//! manages the namespaces in data shards.
//!
//! A cluster that has never had a data shard or a data node is at catalogue revision 0, and its
//! nodes send no reports.

mod admin;
mod applied;
mod edit;
mod error;
mod leaders;
mod placements;
mod report;
mod splits;
mod sync;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prost::Message as _;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::Layout;
use quorate_machine::read;
use quorate_raft::directory::{Links, ShardRequest};
use quorate_raft::peers::Me;
use quorate_raft::service::PeerApi;
use quorate_raft::transport::Transport;
use quorate_simpoint::{Bug, planted};
use quorate_storage::identity::DATA_NODE;
use tokio::sync::watch;
use tokio::time::Instant;

use super::planner::Sizes;
use crate::cluster::settings::Sharding;
use crate::shards::error::Unavailable;
use crate::shards::{FIRST, Shard, ShardId};

pub(super) use edit::entry_of;
pub use edit::peer_of;
pub use error::CatalogueError;
pub use leaders::{Host, hosts};
pub(super) use report::LastReport;

/// The dependencies of a [`Directory`].
pub struct Setup {
    /// The node's settings.
    pub settings: Sharding,
    /// Peer addresses that the node was started with.
    pub seeds: Vec<String>,
    /// Opens connections to other nodes.
    pub transport: Arc<dyn Transport>,
    /// The node's side of the peer API, which records whether the node is drained.
    pub peer_api: PeerApi,
    /// Whether the node listens for Kafka clients.
    pub serves_kafka: bool,
    /// Disk space above the reserve.
    pub free_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The wall clock.
    pub wall_ms: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// A node's view of the cluster. Clones share the same state.
#[derive(Clone)]
pub struct Directory(Arc<Inner>);

struct Inner {
    setup: Setup,
    links: Links,
    /// Connections for relays between partitions. They are separate from `links`, so that relays do
    /// not delay the node's reports to shard 0.
    relay_links: Links,
    gateway_links: Links,
    /// The node's identity in shard 0, which is its identity in the cluster.
    me: OnceLock<Me>,
    replicas: RwLock<BTreeMap<ShardId, Shard>>,
    known: watch::Sender<Arc<Catalogue>>,
    /// The cached wire encoding of the catalogue, with its revision.
    encoded: Mutex<(u64, Bytes)>,
    started: Instant,
    /// When the leader of shard 0 last confirmed that the catalogue is current.
    confirmed: watch::Sender<Option<Instant>>,
    is_caught_up: AtomicBool,
    /// Signals that this node's report has changed.
    report_changed: watch::Sender<()>,
    /// On the leader of shard 0: the last report of each node.
    reports: watch::Sender<BTreeMap<String, LastReport>>,
    /// The free disk space, shard sizes and traffic that shard 0's leader last sent to this node.
    /// While this node leads shard 0 itself, only the traffic is used.
    sizes: Mutex<Sizes>,
    leaders: leaders::Cache,
    /// Held while the layout is changed.
    editing: tokio::sync::Mutex<()>,
    /// Held while a new namespace is assigned to a shard.
    placing: tokio::sync::Mutex<()>,
    /// When the pending revocation of a user's access began to wait for a lagging shard.
    revoking_since: Mutex<Option<Instant>>,
}

impl Directory {
    /// Creates a directory with an empty catalogue.
    pub fn new(setup: Setup) -> Self {
        Self(Arc::new(Inner {
            links: Links::new(setup.transport.clone()),
            relay_links: Links::new(setup.transport.clone()),
            gateway_links: Links::new(setup.transport.clone()),
            setup,
            me: OnceLock::new(),
            replicas: RwLock::default(),
            known: watch::Sender::default(),
            encoded: Mutex::default(),
            started: Instant::now(),
            confirmed: watch::Sender::default(),
            is_caught_up: AtomicBool::new(false),
            report_changed: watch::Sender::default(),
            reports: watch::Sender::default(),
            sizes: Mutex::default(),
            leaders: leaders::Cache::default(),
            editing: tokio::sync::Mutex::default(),
            placing: tokio::sync::Mutex::default(),
            revoking_since: Mutex::default(),
        }))
    }

    /// Sets the node's identity, once it is part of a cluster.
    pub fn set_identity(&self, me: Me) {
        let _ = self.0.me.set(me);
    }

    /// The node's identity in the cluster.
    pub fn me(&self) -> Result<&Me, Unavailable> {
        self.0.me.get().ok_or(Unavailable::Forming)
    }

    /// Whether the node is part of a cluster without being a member of shard 0.
    pub fn is_data_node(&self) -> bool {
        self.me().is_ok_and(|me| me.joined_at == DATA_NODE)
            && !self.0.replicas.read().contains_key(&FIRST)
    }

    /// The node's settings.
    pub fn settings(&self) -> &Sharding {
        &self.0.setup.settings
    }

    /// Whether the node has a Kafka listener.
    pub(crate) fn serves_kafka(&self) -> bool {
        self.0.setup.serves_kafka
    }

    /// The node's side of the peer API.
    pub fn peer_api(&self) -> &PeerApi {
        &self.0.setup.peer_api
    }

    /// Registers a running replica, and adopts its catalogue if that is newer.
    pub fn add(&self, shard: Shard) {
        self.adopt_from(&shard);
        self.0.replicas.write().insert(shard.id(), shard);
        self.0.report_changed.send_replace(());
    }

    /// Unregisters a replica that is stopping.
    pub fn remove(&self, shard: ShardId) {
        self.0.replicas.write().remove(&shard);
        self.0.report_changed.send_replace(());
    }

    /// All running replicas, by shard.
    pub fn replicas(&self) -> Vec<Shard> {
        self.0.replicas.read().values().cloned().collect()
    }

    /// The local replica of a shard, if it belongs to the Raft group that the catalogue names.
    pub fn replica(&self, id: ShardId) -> Option<Shard> {
        let shard = self.0.replicas.read().get(&id).cloned()?;
        is_listed(&self.catalogue(), &shard).then_some(shard)
    }

    /// The newest catalogue that the node has seen.
    pub fn catalogue(&self) -> Arc<Catalogue> {
        self.0.known.borrow().clone()
    }

    /// Like [`Self::catalogue`], but first adopts this replica's copy if that is newer.
    pub fn catalogue_with(&self, shard: &Shard) -> Arc<Catalogue> {
        if shard.id() == FIRST || !planted(Bug::OlderCatalogueApplied) {
            self.adopt_from(shard);
        }
        self.catalogue()
    }

    /// The cluster's layout. If none is stored yet, builds one that lists the members of shard 0.
    pub fn layout(&self) -> Layout {
        let catalogue = self.catalogue();
        match self.replica(FIRST).filter(|_| catalogue.revision == 0) {
            Some(first) => {
                let stored = read::layout(&first.state().read()).unwrap_or_default();
                let layout = Layout {
                    voters: stored.voters,
                    ..Layout::default()
                };
                self.with_current_nodes(&first, layout)
            }
            None => catalogue.layout.clone(),
        }
    }

    /// Subscribes to catalogue updates.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Catalogue>> {
        self.0.known.subscribe()
    }

    /// The catalogue's revision and its encoding.
    pub fn encoded(&self) -> (u64, Bytes) {
        let catalogue = self.adopt_newest_local_catalogue();
        let mut encoded = self.0.encoded.lock();
        if encoded.0 < catalogue.revision {
            *encoded = (catalogue.revision, catalogue.encode_to_vec().into());
        }
        encoded.clone()
    }

    /// The time since the catalogue was last confirmed as current, or else since the node started.
    pub fn age(&self) -> Duration {
        let confirmed = *self.0.confirmed.borrow();
        confirmed.unwrap_or(self.0.started).elapsed()
    }

    /// Whether this node's catalogue is so old that it may lack revocations of access. Data shards
    /// then have to refuse requests.
    pub fn is_outdated(&self) -> bool {
        self.settings()
            .catalogue_max_age
            .is_some_and(|limit| !self.is_confirmed_within(limit))
    }

    /// Whether the catalogue was confirmed as current at most `limit` ago.
    pub fn is_confirmed_within(&self, limit: Duration) -> bool {
        let confirmed = *self.0.confirmed.borrow();
        confirmed.is_some_and(|at| at.elapsed() <= limit)
    }

    /// Whether the node's replicas have applied everything that was committed when it started.
    pub fn is_caught_up(&self) -> bool {
        self.0.is_caught_up.load(Ordering::Relaxed)
    }

    /// Records that the node has caught up; see [`Self::is_caught_up`].
    pub fn mark_caught_up(&self) {
        self.0.is_caught_up.store(true, Ordering::Relaxed);
        self.0.report_changed.send_replace(());
    }

    /// The replicated time of some local replica, or else the wall clock.
    pub fn now_ms(&self) -> u64 {
        let time = self
            .0
            .replicas
            .read()
            .values()
            .next()
            .map(|shard| shard.time.clone());
        time.map_or_else(&self.0.setup.wall_ms, |time| time.likely_ms())
    }

    /// Returns once the leader of shard 0 has confirmed that this node belongs to the cluster.
    pub async fn await_confirmed(&self) {
        drop(self.0.confirmed.subscribe().wait_for(Option::is_some).await);
    }

    /// Whether a replica holds another cluster's data. That can happen when a data directory is
    /// reused.
    pub fn is_foreign(&self, shard: &Shard) -> bool {
        !is_listed(&self.catalogue(), shard)
            && read::layout(&shard.state().read()).is_ok_and(|layout| {
                !layout.cluster_id.is_empty() && !self.is_cluster(&layout.cluster_id)
            })
    }

    /// Identifies a data shard's last recorded forced recovery. Returns that recovery's
    /// `numbers_from`: the lowest position or lease token issued after it. 0 means that there was
    /// no recovery.
    pub fn last_recovery(&self, id: ShardId) -> u64 {
        self.catalogue()
            .layout
            .shard(id)
            .map_or(0, |entry| entry.numbers_from)
    }

    /// Whether a replica's state lacks its shard's last recorded forced recovery. Such a replica
    /// must not confirm writes, because they would be lost when the recovered replica returns.
    pub fn lacks_recovery(&self, replica: &quorate_raft::Replica) -> bool {
        let recorded = self.last_recovery(replica.me().shard);
        recorded > 0 && read::numbers_from(&replica.state().read()).is_ok_and(|own| own < recorded)
    }

    /// Whether this is the id of the node's cluster.
    pub fn is_cluster(&self, cluster_id: &[u8]) -> bool {
        self.me().is_ok_and(|me| me.cluster_id == cluster_id)
    }

    fn cluster_id(&self) -> Bytes {
        self.me()
            .map(|me| Bytes::copy_from_slice(&me.cluster_id))
            .unwrap_or_default()
    }

    fn shard_request(&self, shard: ShardId, names: Vec<String>) -> ShardRequest {
        ShardRequest {
            cluster_id: self.cluster_id(),
            shard,
            names,
        }
    }

    /// Adopts the newest catalogue among the local replicas.
    fn adopt_newest_local_catalogue(&self) -> Arc<Catalogue> {
        self.replicas()
            .iter()
            .for_each(|shard| drop(self.catalogue_with(shard)));
        self.catalogue()
    }

    /// Adopts a replica's catalogue if it is newer. Read errors are ignored here, because a storage
    /// failure stops the replica anyway.
    fn adopt_from(&self, shard: &Shard) {
        let revision = self.catalogue().revision;
        let state = shard.state().read();
        if read::catalogue_progress(&state)
            .is_ok_and(|copy| copy.is_whole() && copy.complete > revision)
            && read::layout(&state).is_ok_and(|layout| self.is_cluster(&layout.cluster_id))
            && let Ok(catalogue) = read::catalogue(&state)
        {
            drop(state);
            self.adopt(catalogue);
        }
    }

    fn adopt(&self, catalogue: Catalogue) {
        let is_new = self.0.known.send_if_modified(|known| {
            let is_new = catalogue.revision > known.revision;
            if is_new {
                *known = Arc::new(catalogue);
            }
            is_new
        });
        if is_new {
            self.0.report_changed.send_replace(());
        }
    }
}

/// Whether a replica belongs to the Raft group that the catalogue names for its shard.
pub fn is_listed(catalogue: &Catalogue, shard: &Shard) -> bool {
    let me = shard.replica.me();
    me.shard == FIRST
        || catalogue
            .layout
            .shard(me.shard)
            .is_some_and(|it| it.cluster_id == me.cluster_id[..])
}
