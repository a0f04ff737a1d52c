//! A simulated host that runs a Quorate node.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use quorate_machine::Versions;
use quorate_node::backups::Schedule;
use quorate_node::config::{Config, Sharding};
use quorate_node::service::Service;
use quorate_node::shards::Shard;
use quorate_node::{Components, Node, StartError, offline, pod};
use tokio::sync::{Notify, mpsc};

use super::clock::NodeClock;
use super::links::Links;
use super::net::node_name;
use super::orders::{Order, run_node_commands};
use super::phase::{Cause, Ended, Phase};
use super::random::Seeded;
use super::reachability::Reach;
use super::runner::SlowRunner;
use super::{DiskSpeed, Gate, HostClock, TICK, WorldOptions};
use crate::disk::{Disks, Image, Loss, Medium, Space};
use crate::seed::Rng;

/// The limit on a log's unwritten bytes. It is small because a run writes little.
pub(crate) const LOG_QUEUE_BYTES: u64 = 64 << 10;

/// The next release, which reads and writes one more format version.
pub(crate) const NEXT: Versions = Versions {
    reads_from: Versions::OWN.reads_from,
    reads_to: Versions::OWN.reads_to + 1,
    writes: Versions::OWN.writes + 1,
};

/// A node's host: its clock, its disk and its process, if one is running.
pub(crate) struct NodeHost {
    id: usize,
    options: WorldOptions,
    pub(crate) clock: Arc<HostClock>,
    pub(crate) speed: Arc<Mutex<DiskSpeed>>,
    pub(crate) space: Arc<Space>,
    rng: RefCell<Rng>,
    lives: Cell<u32>,
    /// The format versions of the release that runs from the next start on.
    program: Cell<Versions>,
    /// A backup to restore the next time that this node creates a cluster.
    pub(crate) backup: RefCell<Option<Vec<Bytes>>>,
    /// A shard to restore from a backup before the next start.
    pub(crate) shard_backup: RefCell<Option<(u32, Vec<Bytes>)>>,
    /// Whether the node serves Kafka clients from its next start on.
    pub(crate) has_kafka: Cell<bool>,
    /// Whether the node serves the HTTP API from its next start on.
    pub(crate) has_http: Cell<bool>,
    /// The backup schedule that the node follows from its next start on.
    pub(crate) scheduled_backups: RefCell<Option<Schedule>>,
    /// The runtime of the current process.
    runtime: Cell<Option<tokio::runtime::Id>>,
    phase: RefCell<Phase>,
    /// The fatal storage error that ended the process, if any.
    fatal: Arc<Mutex<Option<Ended>>>,
    gate: RefCell<Gate>,
    medium: RefCell<Rc<RefCell<Medium>>>,
    /// The disk's contents while no process runs.
    image: RefCell<Option<Image>>,
    /// The replica of shard 0 and the service, while the node runs.
    service: RefCell<Option<Service>>,
    stop: RefCell<Rc<Notify>>,
    orders: RefCell<Option<mpsc::UnboundedSender<Order>>>,
    reach: Arc<Reach>,
    /// The other members that this process's `--bootstrap` option lists, each with its peer port.
    listed: RefCell<Vec<(usize, u16)>>,
}

impl NodeHost {
    pub(super) fn new(
        id: usize,
        options: &WorldOptions,
        disks: &Disks,
        reach: Arc<Reach>,
        rng: Rng,
    ) -> Rc<Self> {
        let root = options.dir.join(node_name(id)).join("0");
        std::fs::create_dir_all(&root).expect("the simulation's directory can be written");
        let medium = disks
            .mount(&root, None)
            .expect("the simulation's directory can be read");
        Rc::new(NodeHost {
            id,
            options: options.clone(),
            clock: Arc::default(),
            speed: Arc::new(Mutex::new(options.disk)),
            space: Arc::new(Space::new(options.thin_disks.contains(&id))),
            rng: RefCell::new(rng),
            lives: Cell::new(0),
            program: Cell::new(options.program),
            backup: RefCell::default(),
            shard_backup: RefCell::default(),
            has_kafka: Cell::new(false),
            has_http: Cell::new(false),
            scheduled_backups: RefCell::default(),
            runtime: Cell::new(None),
            phase: RefCell::new(Phase::Down),
            fatal: Arc::default(),
            gate: RefCell::default(),
            medium: RefCell::new(medium),
            image: RefCell::new(Some(Image::default())),
            service: RefCell::new(None),
            stop: RefCell::default(),
            orders: RefCell::default(),
            reach,
            listed: RefCell::default(),
        })
    }

    /// How many times the host's process has started.
    pub(crate) fn start_count(&self) -> u32 {
        self.lives.get()
    }

    /// The runtime of the current process.
    pub(crate) fn runtime(&self) -> Option<tokio::runtime::Id> {
        self.runtime.get()
    }

    /// Whether the caller runs on this host.
    pub(crate) fn is_current_host(&self) -> bool {
        let caller = tokio::runtime::Handle::try_current()
            .ok()
            .map(|handle| handle.id());
        caller.is_some() && caller == self.runtime.get()
    }

    /// Whether the node restarts in a new pod each time.
    pub(crate) fn is_in_pods(&self) -> bool {
        self.options.pods
    }

    pub(crate) fn name(&self) -> String {
        node_name(self.id)
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase.borrow().clone()
    }

    pub(crate) fn is_running(&self) -> bool {
        *self.phase.borrow() == Phase::Running
    }

    /// Whether the node has a process, even one that is still starting.
    pub(crate) fn is_up(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Starting | Phase::Running)
    }

    /// The running node's replica of shard 0.
    pub(crate) fn shard(&self) -> Option<Shard> {
        self.service()?.directory().replica(0)
    }

    /// The running node's service, which knows all its replicas.
    pub(crate) fn service(&self) -> Option<Service> {
        self.service.borrow().clone()
    }

    /// The current process's data directory.
    pub(crate) fn root(&self) -> PathBuf {
        self.options
            .dir
            .join(self.name())
            .join(self.lives.get().to_string())
    }

    /// The current process's disk.
    pub(crate) fn medium(&self) -> Rc<RefCell<Medium>> {
        Rc::clone(&self.medium.borrow())
    }

    /// Accesses the disk's contents. Returns `None` while a process is running.
    pub(crate) fn with_image<T>(&self, look: impl FnOnce(&mut Image) -> T) -> Option<T> {
        self.image.borrow_mut().as_mut().map(look)
    }

    /// Stalls or resumes the log's device. A restart clears the stall.
    pub(crate) fn stall_log(&self, stalled: bool) {
        self.gate.borrow().stall_log(stalled);
    }

    /// Stalls or resumes the whole disk. Pending operations block while the process keeps running.
    /// A restart clears the stall.
    pub(crate) fn stall_disk(&self, stalled: bool) {
        self.gate.borrow().stall_disk(stalled);
    }

    /// Deletes all files while the process is using them.
    pub(crate) fn remove_files(&self) {
        let root = self.root();
        match crate::interpose::bypass_hook(|| std::fs::remove_dir_all(root)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {} // it is gone already
            removed => removed.expect("the simulation's directory can be removed"),
        }
    }

    /// Whether the node still waits to join, and every peer address that it was given is out of
    /// date.
    pub(crate) fn has_only_stale_peer_addresses(&self) -> bool {
        let listed = self.listed.borrow();
        let has_moved = |(id, port): &(usize, u16)| self.reach.ports(*id).1 != *port;
        let is_member = crate::interpose::bypass_hook(|| self.root().join("identity.a").exists());
        self.phase() == Phase::Starting
            && !is_member
            && !listed.is_empty()
            && listed.iter().all(has_moved)
    }

    /// Gives the node new addresses from its next start on.
    pub(crate) fn relocate(&self) {
        self.reach.relocate(self.id);
    }

    /// Whether the node is running and not paused, and its disk is not stalled, slow or full.
    pub(crate) fn is_healthy(&self) -> bool {
        let gate = self.gate.borrow();
        let is_slow = *self.speed.lock() != self.options.disk;
        let in_trouble = gate.is_paused() || self.is_log_stalled() || is_slow;
        self.is_running() && !in_trouble && !self.is_full()
    }

    /// Whether log writes are stalled.
    pub(crate) fn is_log_stalled(&self) -> bool {
        let gate = self.gate.borrow();
        gate.is_log_stalled() || gate.is_disk_stalled()
    }

    /// Whether the node's disk is full, so that its files cannot grow.
    pub(crate) fn is_full(&self) -> bool {
        self.space.left_bytes() == 0
    }

    /// The Raft settings of this world's nodes.
    pub(crate) fn raft_settings(&self) -> &quorate_raft::Settings {
        &self.options.raft
    }

    /// Pauses or resumes the process. It keeps its connections while paused.
    pub(crate) fn pause(&self, paused: bool) {
        self.gate.borrow().pause(paused);
    }

    /// Installs another release, which runs from the next start on.
    pub(crate) fn install(&self, program: Versions) {
        self.program.set(program);
    }

    /// Asks the process to shut down gracefully.
    pub(crate) fn ask_to_stop(&self) {
        self.stop.borrow().notify_one();
    }

    /// Sends a command to the node. It is ignored unless the node is running.
    pub(crate) fn send_order(&self, order: Order) {
        if let Some(orders) = self.orders.borrow().as_ref() {
            let _ = orders.send(order); // the node may be shutting down
        }
    }

    /// Whether the process has lost power or exited. It runs until the end of the tick, but its
    /// writes and messages are discarded.
    pub(crate) fn is_process_dead(&self) -> bool {
        self.gate.borrow().is_closed()
    }

    /// Prepares a new process. Returns `false` if one is already running.
    pub(super) fn prepare_process(&self, disks: &Disks) -> bool {
        let Some(image) = self.image.borrow_mut().take() else {
            return false;
        };
        self.lives.set(self.lives.get() + 1);
        let root = self.root();
        image
            .restore(&root)
            .expect("the simulation's directory can be written");
        let medium = disks
            .mount(&root, Some(&image))
            .expect("the simulation's directory can be read");
        medium.borrow_mut().reseed(self.rng.borrow_mut().fork());
        medium.borrow_mut().space = Arc::clone(&self.space);
        let gate = Gate::of_host(Arc::clone(&medium.borrow().dead));
        *self.gate.borrow_mut() = gate;
        *self.medium.borrow_mut() = medium;
        *self.fatal.lock() = None;
        *self.stop.borrow_mut() = Rc::default();
        *self.phase.borrow_mut() = Phase::Starting;
        self.listed.take();
        true
    }

    /// If the process died in this tick, returns which unsynced writes its disk loses.
    pub(super) fn loss_if_dead(&self) -> Option<Loss> {
        if self.image.borrow().is_some() {
            return None;
        }
        let gate = self.gate.borrow();
        let medium = self.medium();
        if gate.is_dead() {
            return Some(medium.borrow().power_loss().unwrap_or(Loss::Torn));
        }
        // After a storage failure, some pages look written but are not durable. Only a power loss
        // reveals that, so cut the power half of the time.
        let from_store_error = self.fatal.lock().is_some();
        let after_failure = || match from_store_error && self.rng.borrow_mut().percent(50) {
            true => Loss::Unsynced,
            false => Loss::Nothing,
        };
        gate.has_aborted().then(after_failure)
    }

    /// Records the end of the process and saves its disk image. Returns `false` if none was
    /// running.
    pub(super) fn end_process(&self, disks: &Disks, loss: Loss) -> bool {
        if self.image.borrow().is_some() {
            return false;
        }
        let medium = self.medium();
        // Note whether the power was already off. Errors that follow a power failure do not count
        // as the cause of the exit.
        let by_power = medium.borrow().power_loss().is_some();
        // This keeps the earlier crash image if the power was already off.
        medium.borrow_mut().lose_power(loss);
        // A disk whose files were deleted has no crash image, so it restarts empty.
        *self.image.borrow_mut() = Some(medium.borrow_mut().take_image().unwrap_or_default());
        disks.unmount(&self.root());
        *self.service.borrow_mut() = None;
        *self.orders.borrow_mut() = None;
        let fatal = self.fatal.lock().take();
        let mut phase = self.phase.borrow_mut();
        let reason = match (fatal, &*phase) {
            _ if by_power => None,
            (Some(fatal), _) => Some(fatal),
            (None, Phase::Ended(ended)) => Some(ended.clone()),
            (None, _) => None,
        };
        // Remove the simulation's directory from the error message, because the path differs
        // between runs.
        let root = self.root().display().to_string();
        *phase = reason.map_or(Phase::Down, |Ended { cause, says }| {
            Phase::Ended(Ended {
                cause,
                says: says.replace(&root, &self.name()),
            })
        });
        true
    }

    /// The host's main task: runs the process once, and then idles until the next start.
    pub(super) async fn run_process(self: Rc<Self>) -> turmoil::Result {
        self.runtime
            .set(Some(tokio::runtime::Handle::current().id()));
        if *self.phase.borrow() == Phase::Starting {
            let (config, parts) = self.config_and_components();
            let stop = Rc::clone(&self.stop.borrow());
            if let Err(reason) = self.run(config, parts, &stop).await {
                *self.phase.borrow_mut() = Phase::Ended(reason);
            }
            self.gate.borrow().abort();
        }
        pending().await
    }

    async fn run(&self, config: Config, parts: Components, stop: &Notify) -> Result<(), Ended> {
        if let Some((shard, pieces)) = self.shard_backup.take() {
            let backup = futures::stream::iter(pieces).map(Ok).boxed();
            let restoring = Box::pin(offline::restore_shard(&config, &parts, backup, shard));
            restoring.await.map_err(|e| Ended::from_start_error(&e))?;
        }
        let node = Node::start(config.clone(), parts.clone())
            .await
            .map_err(|e| Ended::from_start_error(&e))?;
        let _kafka = quorate_kafka::Gateway::start(&node, Default::default());
        *self.service.borrow_mut() = Some(node.service().clone());
        *self.phase.borrow_mut() = Phase::Running;
        #[expect(clippy::disallowed_methods, reason = "the plan bounds the orders")]
        let (give, orders) = mpsc::unbounded_channel();
        *self.orders.borrow_mut() = Some(give);
        let ended = tokio::select! {
            biased;
            () = stop.notified() => Ok(()),
            why = node.ended() => Err(Ended::from_fatal(&why)),
            () = run_node_commands(node.service().clone(), orders) => Ok(()),
        };
        *self.service.borrow_mut() = None;
        if ended.is_ok() {
            node.drain().await;
        }
        node.shutdown().await;
        if quorate_storage::left_out::is_demoted(&config.data_dir) {
            return Ok(()); // the node was demoted, and restarts as a data node
        }
        if ended
            .as_ref()
            .is_err_and(|ended| ended.cause == Cause::Removed)
        {
            // Ignore a disk error here. The same error shows up again at the node's next start.
            drop(pod::begin_anew(&config));
        }
        while ended
            .as_ref()
            .is_err_and(|ended| ended.cause == Cause::Recovers)
        {
            match offline::recover(&config, &parts).await {
                Err(StartError::Storage(quorate_storage::Error::InUse { .. })) => {
                    tokio::time::sleep(TICK).await
                }
                done => return done.map_err(|e| Ended::from_start_error(&e)),
            }
        }
        ended
    }

    fn remember_bootstrap_list(&self, members: usize) {
        let others = (0..members).filter(|id| *id != self.id);
        self.listed
            .replace(others.map(|id| (id, self.reach.ports(id).1)).collect());
    }

    fn config_and_components(&self) -> (Config, Components) {
        let (clients, peers) = self.reach.ports(self.id);
        let listed = |id| {
            (
                node_name(id),
                format!("{}:{}", node_name(id), self.reach.ports(id).1),
            )
        };
        let members = self.options.voters_max.unwrap_or(self.options.nodes);
        self.remember_bootstrap_list(members);
        let config = Config {
            client_addr: format!("0.0.0.0:{clients}"),
            peer_addr: format!("0.0.0.0:{peers}"),
            http_addr: format!("0.0.0.0:{}", super::HTTP_PORT),
            insecure: true,
            kafka: quorate_node::config::KafkaListeners {
                addrs: self
                    .has_kafka
                    .get()
                    .then(|| format!("0.0.0.0:{}", super::KAFKA_PORT))
                    .into_iter()
                    .collect(),
                advertised: Vec::new(),
            },
            bootstrap: (0..members).map(listed).collect(),
            join: (0..members)
                .filter(|_| self.id >= members)
                .map(|id| listed(id).1)
                .collect(),
            advertise_peer_addr: (self.id >= members).then(|| listed(self.id).1),
            sharding: self
                .options
                .voters_max
                .map_or_else(Sharding::default, |voters_max| Sharding {
                    zone: format!("z{}", self.id / 2),
                    voters_max,
                    keeps_voters: self.options.keeps_voters,
                    replace_after: Duration::from_secs(10),
                    balance_after: Duration::from_secs(10),
                    ..Sharding::default()
                }),
            raft: self.options.raft.clone(),
            disk_reserve_bytes: self.options.disk_reserve_bytes,
            map_bytes_max: self.options.map_bytes_max,
            log_queue_bytes: LOG_QUEUE_BYTES,
            unanswered_bytes_max: self.options.unanswered_bytes_max as usize,
            rejoin: self.options.rejoin,
            pod_uid: self.options.pods.then(|| self.lives.get().to_string()),
            ..Config::new(self.name(), self.root())
        };
        let gate = self.gate.borrow().clone();
        let fatal = Arc::clone(&self.fatal);
        let rng = || self.rng.borrow_mut().fork();
        let on_fatal_gate = gate.clone();
        let parts = Components {
            commit: "simulated",
            clock: Arc::new(NodeClock(Arc::clone(&self.clock))),
            random: Arc::new(Seeded::new(rng())),
            transport: Arc::new(Links {
                gate: gate.clone(),
                reach: Arc::clone(&self.reach),
                host: self.id,
            }),
            disk: Arc::new(SlowRunner {
                speed: Arc::clone(&self.speed),
                gate,
                rng: Arc::new(Mutex::new(rng())),
                space: Arc::clone(&self.space),
            }),
            on_fatal: Arc::new(move |error| {
                fatal
                    .lock()
                    .get_or_insert_with(|| Ended::from_store_error(error));
                on_fatal_gate.abort();
            }),
            traces: None,
            interceptor: None,
            first_backup: self.backup.borrow().clone().map(|pieces| {
                Arc::new(move || futures::stream::iter(pieces.clone()).map(Ok).boxed()) as _
            }),
            versions: self.program.get(),
            fetch_keys: None,
            http_api: self.has_http.get().then_some(quorate_http::routes),
            backups: self.scheduled_backups.borrow().clone(),
        };
        (config, parts)
    }
}
