//! Node startup and shutdown: wires the components together and stops them in order.

use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use quorate_machine::read;
use quorate_net::issuer;
use quorate_net::kafka::{KafkaHost, KafkaPort};
use quorate_net::listen::descriptors::Budget;
use quorate_net::local::GatewayPort;
use quorate_proto::peer::v1::AdoptRequest;
use quorate_raft::peers::{HELLO_TIMEOUT, Me};
use quorate_raft::service::{Join, LocalNode, PeerApi};
use quorate_raft::transport::{Listener, Transport};
use quorate_raft::{End, Fatal, Formation, Founding, Joiner, Place, TakenIn};
use quorate_service::access::Proofs;
use quorate_service::access::jwt::{Fetched, Jwt};
use quorate_service::access::passwords::Passwords;
use quorate_service::budgets::admission::Admission;
use quorate_service::cluster::directory::{Directory, Setup};
use quorate_service::cluster::planner::keep_planning;
use quorate_service::cluster::{self, Inbox, Members};
use quorate_service::messages::consume::FINISH_TIMEOUT;
use quorate_service::metrics::Gathered;
use quorate_service::shards::{FIRST, Shard, ShardId};
use quorate_service::{RateLimiter, Service};
use quorate_simpoint::{Bug, buggify, planted};
use quorate_storage::data_dir::{Contents, DataDir};
use quorate_storage::identity::Identity;
use quorate_storage::{Watch, left_out, shard_dirs};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::components::Components;
use crate::config::{Config, Invalid, MISSING_TOKEN};
use crate::replicas::{self, Base, Keeper, Promotion, Running, as_member};
use crate::servers::{self, Listeners};
use crate::start_error::StartError;
use crate::tls::Ports;
use crate::{disk, offline, pod};

/// A running node.
pub struct Node {
    base: Base,
    /// The node's replica of shard 0, unless it started as a data node.
    first: Option<Running>,
    /// Signals a fatal condition of a data node or of a data shard's replica.
    end: End,
    /// Cancelled first at shutdown, to redirect streams and requests to other nodes.
    draining: CancellationToken,
    servers: Vec<JoinHandle<()>>,
    tasks: Vec<JoinHandle<()>>,
    gateways: Mutex<GatewayPorts>,
    /// Keeps other processes out of the data directory.
    _dir: DataDir,
}

/// The ports that the gateways have not taken yet.
#[derive(Default)]
struct GatewayPorts {
    amqp: Option<GatewayPort>,
    mqtt: Option<GatewayPort>,
    stomp: Option<GatewayPort>,
    kafka: Vec<KafkaPort>,
}

/// The servers and other components that already run during startup. If startup fails partway,
/// dropping this value stops the servers.
struct Started {
    stop: CancellationToken,
    servers: Mutex<Vec<JoinHandle<()>>>,
    place: Place,
    gateways: Mutex<GatewayPorts>,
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
    /// Starts a node, and returns once it is a working member. A new node first waits for the other
    /// nodes in its `bootstrap` list.
    // The future is boxed, so that it is compiled once in this crate instead of in every caller.
    pub fn start(
        config: Config,
        parts: Components,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_unboxed(config, parts))
    }

    async fn start_unboxed(config: Config, parts: Components) -> Result<Self, StartError> {
        config.check()?;
        let ports = Ports::new(&config, parts.transport, parts.clock.now_ms())?;
        let parts = Components {
            transport: ports.peers.clone(),
            ..parts
        };
        let dir = open_dir(&config, &parts)?;
        let incarnation = dir
            .identity()
            .map_or_else(|| parts.random.id(), |identity| identity.incarnation);
        let (adopt, mut adoptions) = mpsc::channel(1);
        let (join, members, inbox) = cluster::channel();
        let found = dir.identity().filter(|_| !planted(Bug::MemberSaysNew));
        let (started, budget) =
            listen_and_serve(&config, &parts, &ports, incarnation, found, adopt, join).await?;
        if buggify("node/node/asked_while_starting") {
            // On real threads, the servers handle requests while startup continues. This delay lets
            // such a request arrive in simulation.
            tokio::time::sleep(2 * HELLO_TIMEOUT).await;
        }
        let formation = Formation {
            name: config.name.clone(),
            incarnation,
            bootstrap: config.bootstrap.clone(),
            transport: parts.transport.clone(),
        };
        let identity =
            resolve_identity(&config, &parts, &dir, &started, &formation, &mut adoptions).await?;
        let base = Base {
            config,
            parts,
            place: started.place.clone(),
            service: started.service.clone(),
            peer_api: started.peer_api.clone(),
            stop: started.stop.clone(),
        };
        let me = base.member(FIRST, identity);
        base.peer_api.set_identity(me.clone());
        let directory = base.service.directory().clone();
        directory.set_identity(me.clone());
        let mut tasks = Vec::new();
        let end = End::default();
        let first = if directory.is_data_node() {
            let promotion = Promotion {
                base: base.clone(),
                dir: dir.clone(),
                me: me.clone(),
                end: end.clone(),
                draining: started.draining.clone(),
            };
            tasks.push(tokio::spawn(promotion.run(members, inbox)));
            None
        } else {
            match start_shard_zero(&base, &dir, &formation, me.clone(), members, inbox).await {
                Err(StartError::Storage(problem)) if base.config.rejoin && problem.is_loss() => {
                    drop(dir);
                    return Err(set_aside(&base.config, &problem));
                }
                running => Some(running?),
            }
        };
        let keeper = Keeper::new(base.clone(), dir.clone(), end.clone(), budget);
        tasks.push(tokio::spawn(keeper.clone().run(keeper.open_all().await?)));
        // The replica of shard 0 normally watches the data directory. A data node has no such
        // replica, so it starts a separate watcher.
        if first.is_none() {
            let watch = Watch::start_without_replica(&dir, &base.parts.disk);
            tasks.push(disk::watch(watch, &base.parts, base.stop.clone()));
        }
        base.service.open();
        let shard = first.as_ref().map(|first| first.shard.clone());
        tasks.push(spawn_until(
            &base.stop,
            mark_ready_when_caught_up(base.clone(), dir.clone(), shard.clone(), keeper),
        ));
        if let Some((backups, shard)) = base.parts.backups.clone().zip(shard) {
            tasks.push(spawn_until(
                &started.draining,
                backups.run(base.service.clone(), shard),
            ));
        }
        let removal = end.clone();
        let root = dir.path().to_owned();
        let reporting = async move { removal.because(directory.keep_reporting(&me, &root).await) };
        tasks.push(spawn_until(&base.stop, reporting));
        let servers = std::mem::take(&mut *started.servers.lock());
        let gateways = std::mem::take(&mut *started.gateways.lock()).into();
        Ok(Self {
            base,
            first,
            end,
            draining: started.draining.clone(),
            servers,
            tasks,
            gateways,
            _dir: dir,
        })
    }

    /// The advertised `host:port` of the client API.
    pub fn client_addr(&self) -> &str {
        &self.base.place.client_addr
    }

    /// Takes the port of [`Config::amqp_addr`]. Later calls return `None`.
    pub fn take_amqp_port(&self) -> Option<GatewayPort> {
        self.gateways.lock().amqp.take()
    }

    /// Takes the port of [`Config::mqtt_addr`]. Later calls return `None`.
    pub fn take_mqtt_port(&self) -> Option<GatewayPort> {
        self.gateways.lock().mqtt.take()
    }

    /// Takes the port of [`Config::stomp_addr`]. Later calls return `None`.
    pub fn take_stomp_port(&self) -> Option<GatewayPort> {
        self.gateways.lock().stomp.take()
    }

    /// Takes the ports of [`Config::kafka`]. Later calls return none.
    pub fn take_kafka_ports(&self) -> Vec<KafkaPort> {
        std::mem::take(&mut self.gateways.lock().kafka)
    }

    /// The node's replica of shard 0.
    ///
    /// # Panics
    /// If the node started as a data node. See [`Self::replica`].
    pub fn shard(&self) -> &Shard {
        &self
            .first
            .as_ref()
            .expect("a data node has no replica of shard 0")
            .shard
    }

    /// The node's replica of a shard, if it has one.
    pub fn replica(&self, id: ShardId) -> Option<Shard> {
        self.base.service.directory().replica(id)
    }

    /// The node's protocol-independent service layer.
    pub fn service(&self) -> &Service {
        &self.base.service
    }

    /// Waits for a fatal condition, and returns it.
    pub async fn ended(&self) -> Fatal {
        let first_ended =
            OptionFuture::from(self.first.as_ref().map(|first| first.shard.replica.ended()));
        let why = tokio::select! {
            biased;
            Some(why) = first_ended => why,
            why = self.end.reached() => why,
        };
        let is_demoted = left_out::is_demoted(&self.base.config.data_dir);
        if matches!(why, Fatal::Removed { .. } | Fatal::Recovers { .. }) && !is_demoted {
            tracing::error!("{why}");
        }
        why
    }

    /// Prepares for a planned stop: redirects clients to other nodes and hands over leadership.
    pub async fn drain(&self) {
        self.draining.cancel();
        self.base.peer_api.drain_all(true).await;
        // Wait for the requests in flight. Their entries are committed by the next leader, so the
        // peer port must stay open until the requests are answered.
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.base.service.join()).await;
    }

    /// Stops the node in data-flow order: servers, background tasks, replica, state, log.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.shutdown_unboxed())
    }

    async fn shutdown_unboxed(mut self) {
        self.draining.cancel();
        self.base.stop.cancel();
        OptionFuture::from(self.first.as_mut().map(Running::halt)).await;
        replicas::join_tasks(self.servers).await;
        replicas::join_tasks(self.tasks).await;
        self.base.service.join().await;
        OptionFuture::from(self.first.map(|first| first.close(&self.base))).await;
    }
}

impl KafkaHost for Node {
    fn take_kafka_ports(&self) -> Vec<KafkaPort> {
        self.take_kafka_ports()
    }

    fn service(&self) -> &Service {
        self.service()
    }
}

fn spawn_until(
    stop: &CancellationToken,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(stop.clone().run_until_cancelled_owned(task).map(drop))
}

fn open_dir(config: &Config, parts: &Components) -> Result<DataDir, StartError> {
    if left_out::is_demoted(&config.data_dir) {
        left_out::discard(&config.data_dir)?;
        if planted(Bug::DemotionDeletesDataShards) {
            let mut ids = shard_dirs::list(&config.data_dir)?.into_iter();
            ids.try_for_each(|id| shard_dirs::remove(&config.data_dir, id))?;
        }
    } else if left_out::is_to_rejoin(&config.data_dir) {
        let aside = left_out::set_aside(&config.data_dir)?;
        tracing::warn!(
            "a recovery left this node out: it keeps its data shards and rejoins as a new member; its former \
             replica of shard 0 is in {}",
            aside.display()
        );
    }
    let open = if parts.first_backup.is_some() {
        DataDir::open_to_restore
    } else {
        DataDir::open
    };
    let dir = match open(&config.data_dir) {
        Err(problem) if config.rejoin && problem.is_loss() => {
            return Err(set_aside(config, &problem));
        }
        opened => opened?,
    };
    config.check_volume(&parts.disk.volume(dir.path()))?;
    Ok(dir)
}

/// Marks the node as ready once its replicas have applied everything that was committed when it
/// started.
async fn mark_ready_when_caught_up(base: Base, dir: DataDir, first: Option<Shard>, keeper: Keeper) {
    let directory = base.service.directory();
    let note_pod = || pod::record_uid(&dir, base.config.pod_uid.as_deref());
    match &first {
        // Stop again if the node already learned of its removal before this start. It might not
        // learn of the removal a second time: if its stored membership has no other voter, it
        // contacts no other node.
        Some(first) if left_out::is_marked(dir.path()) => return first.replica.end_as_removed(),
        Some(first) => {
            cluster::caught_up(first.replica.me(), &first.replica, &base.parts.transport).await;
            directory.catalogue_with(first);
            note_pod();
        }
        None => drop(
            directory
                .subscribe()
                .wait_for(|known| known.revision > 0)
                .await,
        ),
    }
    let ready = async {
        keeper.await_caught_up().await;
        directory.mark_caught_up();
    };
    if first.is_none() {
        // Record the pod's UID only after shard 0 has confirmed that this node is still in the
        // cluster. A data node may have been removed while it was down, and its stored catalogue
        // would not show that.
        return futures::future::join(directory.await_confirmed().map(|()| note_pod()), ready)
            .map(drop)
            .await;
    }
    ready.await;
    let has_no_users =
        |first: Shard| read::revision_of(&first.state().read(), 0).is_ok_and(|it| it == 0);
    if base.config.first_token == Some(MISSING_TOKEN) && first.is_some_and(has_no_users) {
        tracing::error!(
            "nobody can log in: the cluster has no users, and the --first-token-file does not exist; create the \
             file and restart the node"
        );
    }
}

/// Starts the servers. Binds all addresses first, so that a port in use is the first error
/// reported.
async fn listen_and_serve(
    config: &Config,
    parts: &Components,
    ports: &Ports,
    incarnation: [u8; 16],
    found: Option<Identity>,
    adopt: mpsc::Sender<AdoptRequest>,
    join: mpsc::Sender<Join>,
) -> Result<(Started, Budget), StartError> {
    let listeners = Listeners {
        clients: bind(&*ports.clients, &config.client_addr, "clients").await?,
        peers: bind(&*ports.peers, &config.peer_addr, "peers").await?,
        http: bind(&*ports.http, &config.http_addr, "HTTP").await?,
    };
    let amqp = bind_if_given(ports, config.amqp_addr.as_deref(), "AMQP").await?;
    let mqtt = bind_if_given(ports, config.mqtt_addr.as_deref(), "MQTT").await?;
    let stomp = bind_if_given(ports, config.stomp_addr.as_deref(), "STOMP").await?;
    let kafka = config
        .kafka
        .addrs
        .iter()
        .map(|addr| bind(&*ports.clients, addr, "Kafka"));
    let kafka = futures::future::try_join_all(kafka).await?;
    let place = advertised_addresses(config, &listeners)?;
    let draining = CancellationToken::new();
    let stop = CancellationToken::new();
    let admission = Admission::new(&config.admission());
    let proofs = build_credential_verifiers(config, parts)?;
    let to_fetch = proofs.jwt.as_ref().and_then(Jwt::to_fetch);
    let node = LocalNode {
        name: config.name.clone(),
        incarnation,
        place: place.clone(),
        versions: parts.versions,
    };
    let peer_api = PeerApi::new(
        node,
        found.map(|found| as_member(FIRST, found, parts, &place)),
        adopt,
        join,
    );
    let service = Service::new(
        (
            parts.transport.clone(),
            build_directory(config, parts, peer_api.clone()),
        ),
        admission,
        proofs,
        RateLimiter::new(config.user_limits),
        Gathered::new(config.metrics_subscriptions_max).of_build(parts.commit, parts.versions),
        parts.traces.clone(),
        draining.clone(),
    );
    let (mut servers, node, budget) =
        servers::start(config, parts, ports, listeners, &service, &peer_api, &stop).await?;
    if let Some((url, fetched)) = to_fetch {
        servers.push(spawn_jwt_key_refresh(parts, url, fetched, stop.clone())?);
    }
    let kafka = kafka.into_iter().enumerate().map(|(nth, listener)| {
        let port = listener.local_addr().map_or(0, |addr| addr.port());
        let advertised = config.kafka.advertised(nth, port, &place.client_addr);
        KafkaPort {
            advertised,
            listener,
            slots: budget.clients.clone(),
        }
    });
    let port = |listener| GatewayPort {
        listener,
        node: node.clone(),
    };
    let gateways = Mutex::new(GatewayPorts {
        amqp: amqp.map(port),
        mqtt: mqtt.map(port),
        stomp: stomp.map(port),
        kafka: kafka.collect(),
    });
    Ok((
        Started {
            gateways,
            stop,
            servers: Mutex::new(servers),
            place,
            service,
            peer_api,
            draining,
        },
        budget,
    ))
}

/// The addresses that this node advertises, given the ports that it has bound.
fn advertised_addresses(config: &Config, listeners: &Listeners) -> Result<Place, StartError> {
    let peer_port = listeners
        .peers
        .local_addr()
        .map_err(|e| listen_error(&config.peer_addr, "peers", e))?
        .port();
    let client_port = listeners
        .clients
        .local_addr()
        .map_err(|e| listen_error(&config.client_addr, "clients", e))?
        .port();
    Ok(Place {
        peer_addr: config.advertised_peer_addr(peer_port).unwrap_or_default(),
        client_addr: config.advertised_client_addr(client_port),
    })
}

/// Sets up the verifiers of passwords, the first token and JWTs.
fn build_credential_verifiers(config: &Config, parts: &Components) -> Result<Proofs, Invalid> {
    let random = parts.random.clone();
    let jwt = config.jwt.clone().map(Jwt::new).transpose();
    let refused = |e: quorate_tls::Error| Invalid {
        key: "jwt-keys",
        problem: e.to_string(),
    };
    let jwt = jwt.map_err(refused)?;
    Ok(Proofs {
        passwords: Passwords::new(parts.disk.clone(), move || random.id()),
        first_token: config.first_token,
        jwt,
        random: parts.random.clone(),
    })
}

fn spawn_jwt_key_refresh(
    parts: &Components,
    url: String,
    fetched: Arc<Fetched>,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, Invalid> {
    let problem = "cannot be a URL in this program; use a file".into();
    let fetch = parts.fetch_keys.clone().ok_or(Invalid {
        key: "jwt-keys",
        problem,
    })?;
    Ok(tokio::spawn(
        stop.run_until_cancelled_owned(issuer::keep(url, fetch, fetched))
            .map(drop),
    ))
}

async fn bind(
    port: &dyn Transport,
    addr: &str,
    what: &'static str,
) -> Result<Box<dyn Listener>, StartError> {
    port.listen(addr.to_owned())
        .await
        .map_err(|e| listen_error(addr, what, e))
}

async fn bind_if_given(
    ports: &Ports,
    addr: Option<&str>,
    what: &'static str,
) -> Result<Option<Box<dyn Listener>>, StartError> {
    let bound = addr.map(|addr| bind(&*ports.gateways, addr, what));
    OptionFuture::from(bound).await.transpose()
}

fn listen_error(addr: &str, what: &'static str, source: io::Error) -> StartError {
    StartError::Listen {
        addr: addr.into(),
        what,
        source,
    }
}

/// Reads the node's identity from its directory, or obtains one by founding or joining a cluster.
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
            false => Err(StartError::OtherName {
                found: identity.name,
                name: config.name.clone(),
            }),
        };
    }
    // Try the seeds saved by a recovery first, because the configured seeds may be nodes that were
    // lost.
    let seeds = [left_out::seeds(dir.path()), config.seeds()].concat();
    if config.bootstrap.is_empty() && seeds.is_empty() {
        return Err(StartError::NoCluster);
    }
    // A node whose data was set aside must not found a cluster. The new cluster would silently
    // start empty.
    let founding = match !config.is_a_first_member() || dir.has_set_aside() {
        true => Founding::Late,
        false => {
            config.check_bootstrap_address()?;
            tracing::info!("waiting for the other --bootstrap nodes");
            formation.decide(adoptions).await?
        }
    };
    if let (Founding::Found, Some(backup)) = (&founding, &parts.first_backup) {
        tracing::info!("all --bootstrap nodes are new: restoring the cluster from the backup");
        let restored =
            offline::restore_into(dir, formation.incarnation, config, parts, backup(), None)
                .await?;
        return Ok(restored.identity);
    }
    let TakenIn {
        cluster_id,
        node_id,
        joined_at,
    } = match founding {
        Founding::Found => TakenIn {
            cluster_id: parts.random.id(),
            node_id: 1,
            joined_at: 0,
        },
        Founding::Adopted { .. } if parts.first_backup.is_some() => {
            let problem = "cannot restore: the first --bootstrap node is creating an empty cluster; \
                           start all nodes with new data directories and --restore-from";
            return Err(StartError::Restore(problem.into()));
        }
        Founding::Adopted {
            cluster_id,
            node_id,
        } => TakenIn {
            cluster_id,
            node_id,
            joined_at: 0,
        },
        Founding::Late => join(parts, started, formation, &seeds).await?,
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
    left_out::clear(dir.path())?;
    dir.create(identity.clone())?;
    Ok(identity)
}

/// Asks the cluster to add this node as a member.
async fn join(
    parts: &Components,
    started: &Started,
    formation: &Formation,
    seeds: &[String],
) -> Result<TakenIn, StartError> {
    tracing::info!("requesting to join the cluster as a new member");
    let Place {
        peer_addr,
        client_addr,
    } = started.place.clone();
    let joiner = Joiner {
        name: formation.name.clone(),
        incarnation: formation.incarnation,
        peer_addr,
        client_addr,
        versions: parts.versions,
        transport: parts.transport.clone(),
        shard: None,
    };
    let taken_in = joiner.join(seeds).await?;
    if taken_in.joined_at == quorate_storage::identity::DATA_NODE {
        tracing::info!("shard 0 has all its voters, so this node joins as a data node");
    }
    Ok(taken_in)
}

/// Sets unusable data aside, so that the node can rejoin as a new member.
fn set_aside(config: &Config, problem: &quorate_storage::Error) -> StartError {
    match DataDir::set_aside(&config.data_dir) {
        Ok(aside) => StartError::SetAside {
            problem: problem.to_string(),
            aside: aside.display().to_string(),
        },
        Err(e) => StartError::Storage(e),
    }
}

/// Starts the replica of shard 0, and forms the cluster if this node is its founder.
async fn start_shard_zero(
    base: &Base,
    dir: &DataDir,
    formation: &Formation,
    me: Me,
    members: Members,
    inbox: Inbox,
) -> Result<Running, StartError> {
    let Base { config, parts, .. } = base;
    let files = disk::open(config, parts, dir, FIRST).await?;
    let mut first = base.start(me.clone(), files).await?;
    base.serve(&first.shard, members);
    let is_founder = config
        .bootstrap
        .first()
        .is_some_and(|(name, _)| *name == config.name)
        && me.node_id == 1;
    if is_founder && !first.shard.replica.is_initialized().await? {
        // Only the first `count` bootstrap nodes become voters. The others find the cluster already
        // formed, and join it as data nodes.
        let count = config.sharding.first_voters(config.bootstrap.len());
        let count = count.unwrap_or(usize::MAX);
        let members = formation
            .adopt_first(&me, &base.place.client_addr, count)
            .await?;
        first.shard.replica.initialize(members).await?;
    }
    first.supervise(base, dir, inbox)?;
    first.spawn(keep_planning(
        base.service.directory().clone(),
        first.shard.clone(),
    ));
    Ok(first)
}

fn build_directory(config: &Config, parts: &Components, peer_api: PeerApi) -> Directory {
    let disk = parts.disk.clone();
    let clock = parts.clock.clone();
    let path = config.data_dir.clone();
    let reserve = config.disk_reserve_bytes;
    Directory::new(Setup {
        settings: config.sharding.clone(),
        seeds: [left_out::seeds(&config.data_dir), config.seeds()].concat(),
        transport: parts.transport.clone(),
        peer_api,
        serves_kafka: !config.kafka.addrs.is_empty(),
        free_bytes: Box::new(move || disk.volume(&path).free_bytes.saturating_sub(reserve)),
        wall_ms: Box::new(move || clock.now_ms()),
    })
}
