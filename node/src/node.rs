//! Node startup and shutdown: wires the components together and stops them in order.

use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use quorate_machine::read;
use quorate_proto::peer::v1::AdoptRequest;
use quorate_raft::peers::{HELLO_TIMEOUT, Me};
use quorate_raft::service::{Join, LocalNode, PeerApi};
use quorate_raft::transport::{Listener, Transport};
use quorate_raft::{Formation, Founding, Gate, Joiner, Place, Replica, TakenIn};
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::data_dir::{Contents, DataDir};
use quorate_storage::identity::Identity;
use quorate_storage::log::Log;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::{self, Members};
use crate::components::Components;
use crate::config::{Config, Invalid, MISSING_TOKEN};
use crate::edge::issuer;
use crate::edge::local::GatewayPort;
use crate::servers::{self, Listeners};
use crate::service::access::Proofs;
use crate::service::access::jwt::{Fetched, Jwt};
use crate::service::access::passwords::Passwords;
use crate::service::admission::Admission;
use crate::service::consume::FINISH_TIMEOUT;
use crate::service::metrics::Gathered;
use crate::service::{RateLimiter, Service};
use crate::shards::Shard;
use crate::shards::delivery::{self, Hub};
use crate::shards::proposal::{LeaderTime, Proposer};
use crate::start_error::StartError;
use crate::tls::Ports;
use crate::{disk, offline, pod};

/// The only shard so far; it will hold the catalogue.
const SHARD: u32 = 0;

/// A running node.
pub struct Node {
    client_addr: String,
    shard: Shard,
    log: Log,
    service: Service,
    peer_api: PeerApi,
    /// Cancelled first: streams and requests are told to go elsewhere.
    draining: CancellationToken,
    /// Cancelled when nothing is to be served any more.
    stop: CancellationToken,
    servers: Vec<JoinHandle<()>>,
    tasks: Vec<JoinHandle<()>>,
    amqp: Mutex<Option<GatewayPort>>,
}

/// Cancels the servers if the start is given up half way.
struct Started {
    stop: CancellationToken,
    servers: Mutex<Vec<JoinHandle<()>>>,
    place: Place,
    amqp: Mutex<Option<GatewayPort>>,
    service: Service,
    peer_api: PeerApi,
    draining: CancellationToken,
}

impl Drop for Started {
    fn drop(&mut self) {
        if !self.servers.lock().is_empty() {
            self.stop.cancel();
        }
    }
}

impl Node {
    /// Starts a node and returns when it is a member that can take part; a new node first waits for the
    /// others of its `bootstrap` list.
    // Boxed here and below: what a future does is compiled here, and not in every program with a node.
    pub fn start(config: Config, parts: Components) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::begin(config, parts))
    }

    async fn begin(config: Config, parts: Components) -> Result<Self, StartError> {
        config.check()?;
        let ports = Ports::new(&config, parts.transport, parts.clock.now_ms())?;
        let parts = Components { transport: ports.peers.clone(), ..parts };
        let dir = open_dir(&config, &parts)?;
        let incarnation = dir.identity().map_or_else(|| parts.random.id(), |identity| identity.incarnation);
        let (adopt, mut adoptions) = mpsc::channel(1);
        let (join, members, inbox) = cluster::channel();
        let found = dir.identity().filter(|_| !planted(Bug::MemberSaysNew));
        let started = listen_and_serve(&config, &parts, &ports, (incarnation, found), (adopt, join)).await?;
        if buggify("node/node/asked_while_starting") {
            // On real threads the servers answer while the start goes on. This is long enough to be asked.
            tokio::time::sleep(2 * HELLO_TIMEOUT).await;
        }
        let formation = Formation {
            name: config.name.clone(),
            incarnation,
            bootstrap: config.bootstrap.clone(),
            transport: parts.transport.clone(),
        };
        let identity = resolve_identity(&config, &parts, &dir, &started, &formation, &mut adoptions).await?;
        let me = as_member(identity, &parts, &started.place);
        started.peer_api.set_identity(me.clone());
        let (log, shard, mut tasks) = match start_shard(&config, &parts, &dir, &me, &started, members).await {
            Ok(running) => running,
            Err(StartError::Storage(problem)) if config.rejoin && problem.is_loss() => {
                drop(dir);
                return Err(set_aside(&config, &problem));
            }
            Err(e) => return Err(e),
        };
        let is_founder =
            config.bootstrap.first().is_some_and(|(name, _)| *name == config.name) && me.node_id == 1;
        if is_founder && !shard.replica.is_initialized().await? {
            let members = formation.adopt_all(&me, &started.place.client_addr).await?;
            shard.replica.initialize(members).await?;
        }
        started.service.admission().heed(shard.replica.refusal());
        tasks.push(disk::watch(&dir, &shard.replica, &parts, started.stop.clone())?);
        tasks.push(tokio::spawn(say_when_up_to_date(&config, &started, &parts, (me.clone(), &dir), &shard)));
        let changing = cluster::Parts {
            me,
            replica: shard.replica.clone(),
            proposer: shard.proposer.clone(),
            time: shard.time.clone(),
            seeds: config.seeds(),
            transport: parts.transport.clone(),
            stop: started.stop.clone(),
        };
        tasks.push(cluster::start(changing, inbox));
        let servers = std::mem::take(&mut *started.servers.lock());
        Ok(Self {
            client_addr: started.place.client_addr.clone(),
            shard,
            log,
            service: started.service.clone(),
            peer_api: started.peer_api.clone(),
            draining: started.draining.clone(),
            stop: started.stop.clone(),
            servers,
            tasks,
            amqp: Mutex::new(started.amqp.lock().take()),
        })
    }

    /// `host:port` of the client API, as clients are told.
    pub fn client_addr(&self) -> &str {
        &self.client_addr
    }

    /// The port of [`Config::amqp_addr`], once.
    pub fn take_amqp_port(&self) -> Option<GatewayPort> {
        self.amqp.lock().take()
    }

    /// The shard that this node serves.
    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// What this node can be asked, without any protocol.
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Before a planned stop of one node: clients are told to go elsewhere, and leadership is handed over.
    pub async fn drain(&self) {
        self.draining.cancel();
        self.shard.replica.drain(true).await;
        // Entries in flight are answered once the next leader commits them, which needs the peer port.
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.service.join()).await;
    }

    /// Stops the node in the order of the flow: servers, shell, replica, state, log.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.end())
    }

    async fn end(self) {
        self.draining.cancel();
        self.stop.cancel();
        // Nobody makes room for a node that stops.
        self.log.stop_waiting_for_space();
        self.shard.state().stop_waiting_for_space();
        for task in self.servers.into_iter().chain(self.tasks) {
            if let Err(e) = task.await {
                tracing::error!("background task failed: {e}");
            }
        }
        self.service.join().await;
        self.peer_api.clear();
        self.shard.replica.shutdown().await;
        if let Err(e) = self.shard.state().clone().close().await {
            tracing::warn!("failed to flush the state at shutdown, will replay the log on restart: {e}");
        }
        self.log.close().await;
    }
}

fn open_dir(config: &Config, parts: &Components) -> Result<DataDir, StartError> {
    let open = if parts.first_backup.is_some() { DataDir::open_to_restore } else { DataDir::open };
    let dir = match open(&config.data_dir) {
        Err(problem) if config.rejoin && problem.is_loss() => return Err(set_aside(config, &problem)),
        opened => opened?,
    };
    config.check_volume(&parts.disk.volume(dir.path()))?;
    Ok(dir)
}

/// Lets the node count as ready once it has what was committed when it came back.
fn say_when_up_to_date(
    config: &Config,
    started: &Started,
    parts: &Components,
    (me, dir): (Me, &DataDir),
    shard: &Shard,
) -> impl Future<Output = ()> + use<> {
    let (service, replica) = (started.service.clone(), shard.replica.clone());
    let (transport, stop) = (parts.transport.clone(), started.stop.clone());
    let (dir, pod) = (dir.clone(), config.pod_uid.clone());
    let is_token_missing = config.first_token == Some(MISSING_TOKEN);
    async move {
        if stop.run_until_cancelled(cluster::caught_up(&me, &replica, &transport)).await.is_some() {
            pod::note(&dir, pod.as_deref());
            service.mark_caught_up();
            if is_token_missing && read::revision_of(&replica.state().read(), 0).is_ok_and(|it| it == 0) {
                tracing::error!(
                    "nobody can log in: the cluster has no users, and the --first-token-file does not exist; \
                     create the file and restart the node"
                );
            }
        }
    }
}

/// Binds both addresses first, so that a port in use is the first thing that is said.
async fn listen_and_serve(
    config: &Config,
    parts: &Components,
    ports: &Ports,
    (incarnation, found): ([u8; 16], Option<Identity>),
    (adopt, join): (mpsc::Sender<AdoptRequest>, mpsc::Sender<Join>),
) -> Result<Started, StartError> {
    let clients = bind(&*ports.clients, &config.client_addr, "clients").await?;
    let peers = bind(&*ports.peers, &config.peer_addr, "peers").await?;
    let health = bind(&*ports.http, &config.http_addr, "HTTP").await?;
    let amqp = OptionFuture::from(config.amqp_addr.as_ref().map(|addr| bind(&*ports.clients, addr, "AMQP")));
    let amqp = amqp.await.transpose()?;
    let peer_port = peers.local_addr().map_err(|e| listen_error(&config.peer_addr, "peers", e))?.port();
    let port = clients.local_addr().map_err(|e| listen_error(&config.client_addr, "clients", e))?.port();
    let place = Place {
        peer_addr: config.advertised_peer_addr(peer_port).unwrap_or_default(),
        client_addr: config.advertised_client_addr(port),
    };
    let (draining, stop) = (CancellationToken::new(), CancellationToken::new());
    let admission = Admission::new(&config.admission());
    let random = parts.random.clone();
    let jwt = config.jwt.clone().map(Jwt::new).transpose();
    let refused = |e: quorate_tls::Error| Invalid { key: "jwt-keys", problem: e.to_string() };
    let jwt = jwt.map_err(refused)?;
    let to_fetch = jwt.as_ref().and_then(Jwt::to_fetch);
    let passwords = Passwords::new(parts.disk.clone(), move || random.id());
    let proofs = Proofs { passwords, first_token: config.first_token, jwt, random: parts.random.clone() };
    let service = Service::new(
        parts.transport.clone(),
        admission,
        proofs,
        RateLimiter::new(config.user_limits),
        Gathered::new(config.metrics_subscriptions_max).of_build(parts.commit, parts.versions),
        parts.traces.clone(),
        draining.clone(),
    );
    let node =
        LocalNode { name: config.name.clone(), incarnation, place: place.clone(), versions: parts.versions };
    let peer_api = PeerApi::new(node, found.map(|found| as_member(found, parts, &place)), adopt, join);
    let listeners = Listeners { clients, peers, http: health };
    let (mut servers, node) =
        servers::start(config, parts, ports, listeners, (&service, &peer_api), &stop).await?;
    if let Some(to_fetch) = to_fetch {
        servers.push(keep_jwt_keys(parts, to_fetch, stop.clone())?);
    }
    let servers = Mutex::new(servers);
    let amqp = Mutex::new(amqp.map(|listener| GatewayPort { listener, node }));
    Ok(Started { amqp, stop, servers, place, service, peer_api, draining })
}

fn keep_jwt_keys(
    parts: &Components,
    (url, fetched): (String, Arc<Fetched>),
    stop: CancellationToken,
) -> Result<JoinHandle<()>, Invalid> {
    let problem = "cannot be a URL in this program; use a file".into();
    let fetch = parts.fetch_keys.clone().ok_or(Invalid { key: "jwt-keys", problem })?;
    Ok(tokio::spawn(stop.run_until_cancelled_owned(issuer::keep(url, fetch, fetched)).map(drop)))
}

async fn bind(port: &dyn Transport, addr: &str, what: &'static str) -> Result<Box<dyn Listener>, StartError> {
    port.listen(addr.to_owned()).await.map_err(|e| listen_error(addr, what, e))
}

fn listen_error(addr: &str, what: &'static str, source: io::Error) -> StartError {
    StartError::Listen { addr: addr.into(), what, source }
}

fn as_member(identity: Identity, parts: &Components, place: &Place) -> Me {
    let Identity { cluster_id, node_id, incarnation, name, joined_at, .. } = identity;
    Me { cluster_id, node_id, incarnation, name, joined_at, versions: parts.versions, place: place.clone() }
}

/// Who this node is: from its directory, or from the cluster that forms.
async fn resolve_identity(
    config: &Config,
    parts: &Components,
    dir: &DataDir,
    started: &Started,
    formation: &Formation,
    adoptions: &mut mpsc::Receiver<AdoptRequest>,
) -> Result<Identity, StartError> {
    if let Contents::Member(identity) = dir.contents() {
        return match identity.name == config.name {
            true => Ok(identity),
            false => Err(StartError::OtherName { found: identity.name, name: config.name.clone() }),
        };
    }
    if config.bootstrap.is_empty() && config.join.is_empty() {
        return Err(StartError::NoCluster);
    }
    // Whoever had data founds nothing: it would be a cluster that forgot.
    let founding = match !config.is_a_first_member() || dir.has_set_aside() {
        true => Founding::Late,
        false => {
            config.check_founding()?;
            tracing::info!("waiting for the other --bootstrap nodes");
            formation.decide(adoptions).await?
        }
    };
    if let (Founding::Found, Some(backup)) = (&founding, &parts.first_backup) {
        tracing::info!("all --bootstrap nodes are new: restoring the cluster from the backup");
        let restored =
            offline::restore_into(dir, formation.incarnation, config, parts, backup(), None).await?;
        return Ok(restored.identity);
    }
    let TakenIn { cluster_id, node_id, joined_at } = match founding {
        Founding::Found => TakenIn { cluster_id: parts.random.id(), node_id: 1, joined_at: 0 },
        Founding::Adopted { .. } if parts.first_backup.is_some() => {
            let problem = "cannot restore: the first --bootstrap node is creating an empty cluster; \
                           start all nodes with empty data directories and --restore-from";
            return Err(StartError::Restore(problem.into()));
        }
        Founding::Adopted { cluster_id, node_id } => TakenIn { cluster_id, node_id, joined_at: 0 },
        Founding::Late => join(config, parts, started, formation.incarnation).await?,
    };
    let identity = Identity {
        format_version: quorate_storage::identity::FORMAT,
        cluster_id,
        node_id,
        name: config.name.clone(),
        incarnation: formation.incarnation,
        joined_at,
        voted: false,
    };
    dir.create(identity.clone())?;
    Ok(identity)
}

/// Asks the cluster to take this node in.
async fn join(
    config: &Config,
    parts: &Components,
    started: &Started,
    incarnation: [u8; 16],
) -> Result<TakenIn, StartError> {
    tracing::info!("requesting to join the cluster as a new member");
    let Place { peer_addr, client_addr } = started.place.clone();
    let joiner = Joiner {
        name: config.name.clone(),
        incarnation,
        peer_addr,
        client_addr,
        versions: parts.versions,
        transport: parts.transport.clone(),
    };
    Ok(joiner.join(&config.seeds()).await?)
}

/// Puts data that cannot be used out of the way, for a node that is to come back as a new member.
fn set_aside(config: &Config, problem: &quorate_storage::Error) -> StartError {
    match DataDir::set_aside(&config.data_dir) {
        Ok(aside) => {
            StartError::SetAside { problem: problem.to_string(), aside: aside.display().to_string() }
        }
        Err(e) => StartError::Storage(e),
    }
}

async fn start_shard(
    config: &Config,
    parts: &Components,
    dir: &DataDir,
    me: &Me,
    started: &Started,
    members: Members,
) -> Result<(Log, Shard, Vec<JoinHandle<()>>), StartError> {
    let log = Log::open(dir, disk::log_options(config, parts), &parts.disk)?;
    let (shard_log, state) = match disk::open_state(config, parts, dir, &log) {
        Ok(opened) => opened,
        Err(e) => {
            log.close().await; // nobody may have the directory when its data is set aside
            return Err(e.into());
        }
    };
    #[expect(clippy::disallowed_methods, reason = "the hub takes each at once and waits for nobody")]
    let (applied_tx, applied) = mpsc::unbounded_channel();
    let replica = Replica::start(quorate_raft::Parts {
        me: me.clone(),
        shard: SHARD,
        settings: config.raft.clone(),
        log: shard_log,
        state,
        transport: parts.transport.clone(),
        applied: applied_tx,
        gate: Gate::new(parts.versions),
        wall_ms: {
            let clock = parts.clock.clone();
            Arc::new(move || clock.now_ms())
        },
    })
    .await?;
    let stop = started.stop.clone();
    let time = Arc::new(LeaderTime::new(replica.clone(), parts.clock.clone()));
    let (proposer, packer) = Proposer::start(replica.clone(), time.clone(), config.proposal, stop.clone());
    let hub = Arc::new(Hub::default());
    let shell = delivery::Parts {
        replica: replica.clone(),
        proposer: proposer.clone(),
        time: time.clone(),
        hub: hub.clone(),
        applied,
        stop,
    };
    let mut tasks = delivery::start(shell);
    tasks.push(packer);
    let shard = Shard { leadership: replica.leadership(), replica: replica.clone(), proposer, time, hub };
    started.peer_api.add_replica(SHARD, replica);
    started.service.serve(me.clone(), members, shard.clone());
    started.service.keep_schedules(shard.clone());
    if parts.http_api.is_some() && config.http.is_enabled {
        started.service.keep_rates(shard.clone());
    }
    started.service.keep_compact(config.compact_above_bytes);
    if let Some(backups) = parts.backups.clone() {
        let running = backups.run(started.service.clone(), shard.clone());
        tasks.push(tokio::spawn(started.draining.clone().run_until_cancelled_owned(running).map(drop)));
    }
    Ok((log, shard, tasks))
}
