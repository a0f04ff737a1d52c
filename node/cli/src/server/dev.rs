//! `quorate dev`: runs a whole cluster in one process, for development and for testing
//! applications.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_node::config::Invalid;
use quorate_node::{Components, Config, Node, StartError};
use quorate_raft::transport::Reserved;
use quorate_storage::DataDir;

use super::gateways::{GatewayConfig, Gateways};
use super::log::{self, Log};
use super::secured::Secured;
use super::serve::{cap_connections_to_file_limit, start_failure};
use crate::output::terminal::quoted;
use crate::output::{note, print_line, warn};
use crate::stop::Stop;
use crate::{Failure, build_info};

/// Distance between the ports of two nodes.
const PORTS_PER_NODE: u16 = 10;
/// Ports that each node uses: for clients, peers and HTTP.
const PORTS_USED: usize = 3;

const SPREAD_TIMEOUT: Duration = Duration::from_secs(60);

const DATA_DIR: &str = "./quorate-data";
/// The log filter of `dev`. It silences modules that would report peer failures when all nodes stop
/// together.
const LOG: &str = "warn,quorate_raft::failover=error,openraft::raft::raft_inner=off";

/// The peer ports always listen here, because all nodes are in one process.
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Flags of `dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  Run three nodes until Ctrl-C; their data is kept for the next start:
    quorate dev
  Run one node and delete its data on exit:
    quorate dev --nodes 1 --ephemeral
  Use free ports and print them, for automated tests:
    quorate dev --nodes 1 --ephemeral --port-base 0
  Enable TLS and authentication, and print how to connect:
    quorate dev --secure --data-dir secured
")]
pub struct Args {
    /// Number of nodes, 1 to 9
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Directory for the nodes' data, reused at the next start
    #[arg(long, default_value = DATA_DIR, value_name = "DIR")]
    data_dir: PathBuf,
    /// First port. Node i listens for clients on PORT + 10·(i−1), and uses the next two ports for
    /// peers and HTTP. 0 picks free ports and prints them
    #[arg(long, value_name = "PORT", default_value_t = 7400, value_parser = clap::value_parser!(u16).range(0..=65_000))]
    port_base: u16,
    /// Keep the data in a temporary directory that is deleted on exit
    #[arg(long)]
    ephemeral: bool,
    /// Enable TLS and authentication. An administrator's token is written to the data directory
    #[arg(long)]
    secure: bool,
    /// IP address for clients of every protocol, such as 0.0.0.0 in a container. An address beyond
    /// loopback needs --secure or --insecure. Certificates cover localhost and this address, so
    /// with --secure give the one that clients use
    #[arg(long, value_name = "IP", default_value_t = LOOPBACK, value_parser = parse_ip)]
    listen: IpAddr,
    /// Allow --listen beyond loopback without TLS. Until there are users, anyone who connects has
    /// full access
    #[arg(long, conflicts_with = "secure")]
    insecure: bool,
    /// Host names under which a cluster without users answers HTTP requests, besides localhost and
    /// addresses
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    http_hosts: Vec<String>,
    /// Origins whose pages may call the HTTP API and open WebSockets, such as http://localhost:5173
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',')]
    http_cors_origins: Vec<String>,
    /// Serve AMQP 0-9-1 on the first node, on port 5672 unless another is given. Log in as
    /// guest/guest
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "5672", value_parser = clap::value_parser!(u16).range(1..))]
    amqp: Option<u16>,
    /// Serve MQTT on the first node, also over WebSocket, on port 1883 unless another is given
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "1883", value_parser = clap::value_parser!(u16).range(1..))]
    mqtt: Option<u16>,
    /// Serve STOMP on the first node, also over WebSocket, on port 61613 unless another is given
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "61613", value_parser = clap::value_parser!(u16).range(1..))]
    stomp: Option<u16>,
    /// Serve Kafka clients, on one port for each node from 9092 or the given one. 0 chooses free
    /// ports
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "9092", value_parser = clap::value_parser!(u16).range(..65_500))]
    kafka: Option<u16>,
}

fn parse_ip(text: &str) -> Result<IpAddr, &'static str> {
    let problem = "expected an IP address such as 0.0.0.0 or ::1; --port-base sets the ports";
    if text == "localhost" {
        Ok(LOOPBACK)
    } else {
        text.trim_matches(['[', ']'])
            .parse()
            .map(|ip: IpAddr| ip.to_canonical())
            .or(Err(problem))
    }
}

impl Args {
    fn check_listen(&self) -> Result<(), Failure> {
        if !self.listen.is_loopback() && !self.secure && !self.insecure {
            return Err(Failure::usage(
                format!(
                    "refusing to listen on {} without TLS and authentication",
                    self.listen
                ),
                "add --secure for TLS and an administrator, or --insecure on a trusted network",
            ));
        }
        if self.listen != LOOPBACK && self.port_base == 0 {
            return Err(Failure::usage(
                format!("--port-base 0 picks free ports only on {LOOPBACK}"),
                "choose a port with --port-base, or leave out --listen",
            ));
        }
        if self.insecure && !self.listen.is_loopback() {
            warn(&format!(
                "listening on {} without TLS; until there are users, access is open",
                self.listen
            ));
        }
        if self.secure && self.listen.is_unspecified() {
            warn(
                "the certificates cover only localhost; for other hosts, give --listen the address that they use",
            );
        }
        Ok(())
    }

    fn check_data_dir(&self) -> Result<(), Failure> {
        let dir = self.data_dir.display();
        let stored = (1..=9)
            .rfind(|node| self.data_dir.join(format!("n{node}")).exists())
            .unwrap_or(0);
        // Refuse the directory of a single node, such as a restored one. `dev` would start a new,
        // empty cluster beside it, and the backup would seem to be empty.
        if !self.ephemeral && stored == 0 && DataDir::is_at(&self.data_dir) {
            return Err(Failure::usage(
                format!("{dir} is the data directory of a single node, which `dev` cannot run"),
                "start it with `quorate serve --name NAME --data-dir DIR`, or give another --data-dir",
            ));
        }
        if self.ephemeral && self.data_dir != Path::new(DATA_DIR) {
            warn(&format!("--ephemeral keeps no data, so {dir} is not used"));
        } else if !self.ephemeral && stored > self.nodes {
            warn(&format!(
                "{dir} holds {stored} nodes, and the cluster starts only if a majority runs; \
                 use --nodes {stored}, or another --data-dir"
            ));
        }
        Ok(())
    }

    /// The IP address that a client on this host connects to.
    fn host(&self) -> IpAddr {
        if self.listen.is_unspecified() {
            LOOPBACK
        } else {
            self.listen
        }
    }
}

/// Removes the data of an ephemeral cluster at the end.
struct Ephemeral(PathBuf);

impl Drop for Ephemeral {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_dir_all(&self.0)
            && self.0.exists()
        {
            warn(&format!("failed to remove {}: {e}", self.0.display()));
        }
    }
}

/// Runs until Ctrl-C or SIGTERM, or until its terminal is closed.
pub async fn run(args: Args) -> Result<(), Failure> {
    args.check_listen()?;
    args.check_data_dir()?;
    let log = Log {
        levels: log::resolve_levels(LOG).map_err(invalid_log_levels)?,
        is_json: false,
    };
    log::init_stderr_logging(log);
    let mut parts = Components {
        http_api: Some(quorate_http::routes),
        commit: build_info::COMMIT,
        ..Components::system()
    };
    let (dir, _ephemeral) = data_dir(&args, &parts);
    let is_new = !dir.join("n1").exists();
    let ports = choose_ports(&args, &mut parts).await?;
    let mut configs = build_node_configs(&args, &ports, &dir);
    configs
        .iter_mut()
        .for_each(|config| cap_connections_to_file_limit(config, args.nodes.into()));
    add_gateways(&args, &mut configs);
    let secured = args
        .secure
        .then(|| prepare_tls_and_token(&dir, &parts))
        .transpose()?;
    for config in &mut configs {
        secured
            .as_ref()
            .map_or(Ok(()), |secured| secured.apply(config, args.host()))?;
    }
    let local = |port| SocketAddr::new(args.host(), port).to_string();
    let health: Vec<String> = ports_by_node(&ports).map(|ports| local(ports[2])).collect();
    let mut stop = Stop::with_hangup()?;
    let first = configs[0].clone();
    let starting =
        futures::future::try_join_all(configs.into_iter().map(|c| Node::start(c, parts.clone())));
    let nodes = tokio::select! {
        biased;
        () = stop.requested() => return Ok(()),
        nodes = starting => nodes.map_err(|e| dev_start_failure(&e))?,
    };
    let gateways = Gateways::start(&nodes[0], &first, &GatewayConfig::default());
    let kafka = Vec::from_iter(
        nodes
            .iter()
            .filter_map(|it| quorate_kafka::Gateway::start(it, Default::default())),
    );
    let mut leadership = nodes[0].shard().leadership.clone();
    // Drop the watch's read guard right away. Holding it would block other users of the leadership
    // channel.
    let led = async { leadership.wait_for(|l| l.leader.is_some()).await.is_ok() };
    tokio::select! {
        biased;
        () = stop.requested() => {}
        _ = led => {
            let scheme = if secured.is_some() { "https" } else { "http" };
            let endpoints: Vec<String> =
                nodes.iter().map(|n| format!("{scheme}://{}", n.client_addr())).collect();
            if is_new && args.kafka.is_some() {
                spread_partitions(&nodes).await;
            }
            let commands = match &secured {
                Some(secured) => secured.ensure_admin(&endpoints).await?.to_vec(),
                None if args.host() == LOOPBACK => Vec::new(),
                None => vec![format!("export QUORATE_ENDPOINT={}", quoted(&endpoints[0]))],
            };
            print_line(&format!("ready {}", endpoints.join(",")))?;
            if args.port_base == 0 {
                print_line(&format!("  health and metrics at {}", health.join(",")))?;
            }
            commands.iter().try_for_each(|command| print_line(&format!("  {command}")))?;
            // Print the other addresses to standard error, because scripts parse standard output.
            note(&format!("console and HTTP API at {scheme}://{}/", health[0]));
            let login = if secured.is_some() { "amqps://USER:TOKEN" } else { "amqp://guest:guest" };
            args.amqp.inspect(|port| note(&format!("AMQP at {login}@{}/", local(*port))));
            args.mqtt.inspect(|port| note(&format!("MQTT at {}", local(*port))));
            args.stomp.inspect(|port| note(&format!("STOMP at {}", local(*port))));
            kafka.first().inspect(|first| note(&format!("Kafka at {}", first.addr())));
            build_info::warn_if_unoptimised();
            warn_if_old_format(&nodes, is_new);
            stop.requested().await;
        }
    }
    gateways.stop().await;
    futures::future::join_all(nodes.into_iter().map(Node::shutdown)).await;
    Ok(())
}

fn data_dir(args: &Args, parts: &Components) -> (PathBuf, Option<Ephemeral>) {
    if args.ephemeral {
        let name = format!("quorate-dev-{}", quorate_raft::hex(&parts.random.id()));
        let dir = std::env::temp_dir().join(name);
        (dir.clone(), Some(Ephemeral(dir)))
    } else {
        (args.data_dir.clone(), None)
    }
}

fn warn_if_old_format(nodes: &[Node], is_new: bool) {
    let replicas = nodes
        .iter()
        .flat_map(|node| node.service().directory().replicas());
    let active = replicas.map(|shard| shard.replica.written_version()).max();
    if let Some(version) =
        active.filter(|version| !is_new && *version < quorate_machine::FORMAT_VERSION)
    {
        warn(&format!(
            "the data has the older format version {version}; run `quorate cluster upgrade finalize`"
        ));
    }
}

/// Gives the namespace `default` one shard per node, so that a Kafka topic's partitions have
/// different leaders.
async fn spread_partitions(nodes: &[Node]) {
    let count = nodes.len() as u32;
    let spread = async {
        // Only the leader can add partitions, and it must wait until all nodes have joined.
        for service in nodes.iter().map(Node::service).cycle() {
            if let Ok(context) = service.admit_node(String::new())
                && nodes.iter().all(|node| node.service().is_member())
                && service
                    .add_partitions(&context, "", count, count)
                    .await
                    .is_ok_and(|it| it >= count)
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if tokio::time::timeout(SPREAD_TIMEOUT, Box::pin(spread))
        .await
        .is_err()
    {
        warn(&format!(
            "topics may have one leader; run `quorate namespace update default --partitions {count}`"
        ));
    }
}

fn add_gateways(args: &Args, configs: &mut [Config]) {
    let addr = |port| SocketAddr::new(args.listen, port).to_string();
    configs[0].amqp_addr = args.amqp.map(addr);
    configs[0].mqtt_addr = args.mqtt.map(addr);
    configs[0].stomp_addr = args.stomp.map(addr);
    for (nth, config) in (0..).zip(configs) {
        let port = args
            .kafka
            .map(|first| if first == 0 { 0 } else { first + nth });
        config
            .kafka
            .addrs
            .extend(port.map(|port| SocketAddr::new(args.listen, port).to_string()));
    }
}

fn prepare_tls_and_token(dir: &Path, parts: &Components) -> Result<Secured, Failure> {
    let [first, second] = [parts.random.id(), parts.random.id()];
    std::fs::create_dir_all(dir).map_err(|e| {
        Failure::new(
            format!("{}: {e}", dir.display()),
            "choose another --data-dir",
        )
    })?;
    Secured::prepare(
        dir,
        std::array::from_fn(|at| if at < 16 { first[at] } else { second[at - 16] }),
    )
}

/// Returns three ports per node: counted from `--port-base`, or free ones if that is 0.
async fn choose_ports(args: &Args, parts: &mut Components) -> Result<Vec<u16>, Failure> {
    if args.port_base != 0 {
        let of_node = |node| {
            let first = args.port_base + PORTS_PER_NODE * node;
            (first..).take(PORTS_USED)
        };
        return Ok((0..args.nodes).flat_map(of_node).collect());
    }
    let reserved = Reserved::new(parts.transport.clone());
    let mut ports = Vec::new();
    for _ in 0..usize::from(args.nodes) * PORTS_USED {
        let addr = reserved.reserve().await;
        let addr = addr.map_err(|e| {
            Failure::new(
                format!("there are no free ports: {e}"),
                "choose ports with --port-base",
            )
        })?;
        ports.push(addr.port());
    }
    parts.transport = Arc::new(reserved);
    Ok(ports)
}

fn invalid_log_levels(e: Invalid) -> Failure {
    Failure::usage(e.to_string(), "correct the RUST_LOG environment variable")
}

/// Like the start failure of `serve`, but the hints refer to ports, because `dev` takes no
/// addresses.
fn dev_start_failure(e: &StartError) -> Failure {
    match e {
        StartError::Listen { addr, source, .. }
            if source.kind() == std::io::ErrorKind::AddrNotAvailable =>
        {
            Failure::new(
                format!("cannot listen on {addr}: {source}"),
                "give --listen an address of this host",
            )
        }
        StartError::Listen {
            what: what @ ("AMQP" | "MQTT" | "STOMP"),
            ..
        } => Failure::new(
            e.to_string(),
            format!(
                "choose another port with --{} PORT, or stop the broker that uses this one",
                what.to_lowercase()
            ),
        ),
        StartError::Listen { what: "Kafka", .. } => Failure::new(
            e.to_string(),
            "choose other ports with --kafka PORT, or stop the broker that uses this one",
        ),
        StartError::Listen { addr, what, source } => Failure::new(
            format!("cannot listen on {addr} for {what}: {source}"),
            "choose other ports with --port-base, or stop the process that uses them, such as another \
             `quorate dev`",
        ),
        e => start_failure(e),
    }
}

fn ports_by_node(ports: &[u16]) -> impl Iterator<Item = &[u16; PORTS_USED]> {
    ports.as_chunks().0.iter()
}

/// Builds the nodes' configurations. `ports` has each node's client, peer and HTTP port.
fn build_node_configs(args: &Args, ports: &[u16], dir: &Path) -> Vec<Config> {
    let addr = |ip, port| SocketAddr::new(ip, port).to_string();
    let nodes = || {
        ports_by_node(ports)
            .zip(1..)
            .map(|(ports, number)| (format!("n{number}"), ports))
    };
    let bootstrap: Vec<_> = nodes()
        .map(|(name, ports)| (name, addr(LOOPBACK, ports[1])))
        .collect();
    let config = |(name, ports): (String, &[u16; PORTS_USED])| {
        let mut config = Config::new(&name, dir.join(&name));
        config.client_addr = addr(args.listen, ports[0]);
        config.peer_addr = addr(LOOPBACK, ports[1]);
        config.http_addr = addr(args.listen, ports[2]);
        config.insecure = args.insecure;
        // Always list a host, because that turns on the `Host` header check. The check is needed in
        // a container too: its port is often published on the host's loopback address, where DNS
        // rebinding could reach it.
        config.http.hosts = [&args.http_hosts[..], &["localhost".into()]].concat();
        config.http.cors_origins.clone_from(&args.http_cors_origins);
        config.bootstrap = bootstrap.clone();
        config
    };
    nodes().map(config).collect()
}
