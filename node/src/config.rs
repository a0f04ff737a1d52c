//! Node configuration and its validation.

mod kafka;
mod sharding;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_terms::limits::NODE_NAME_BYTES_MAX;
use quorate_tls::Identity;

use crate::{service, shards::proposal};

pub use kafka::KafkaListeners;
pub use sharding::{REPLICAS_PER_NODE_MAX, Sharding};

/// Stands for the hash of the first token if its file does not exist. No token has it.
pub const MISSING_TOKEN: [u8; 32] = [0; 32];

/// Everything that a node is told. What it is made of is in [`crate::Components`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Stable name of the node, unique in the cluster.
    pub name: String,
    /// Where it keeps its identity, log and state.
    pub data_dir: PathBuf,
    /// `host:port` to serve clients on.
    pub client_addr: String,
    /// `host:port` to serve peers on.
    pub peer_addr: String,
    /// `host:port` to serve health on, over HTTP.
    pub http_addr: String,
    /// `host:port` for the AMQP gateway, which takes its listener with [`crate::Node::take_amqp_port`].
    pub amqp_addr: Option<String>,
    /// The ports of the Kafka gateway, which takes them with [`crate::Node::take_kafka_ports`].
    pub kafka: KafkaListeners,
    /// Settings of the HTTP API, which is served there too.
    pub http: crate::http::Settings,
    /// `host:port` at which clients reach it, if that is not where it listens: behind a load balancer, or in
    /// a container.
    pub advertise_client_addr: Option<String>,
    /// The same for its peers.
    pub advertise_peer_addr: Option<String>,
    /// The first members of the cluster with their peer addresses, in the order of their ids; empty for a
    /// node that is a member already.
    pub bootstrap: Vec<(String, String)>,
    /// Peer addresses of members: a new node asks them to be taken in.
    pub join: Vec<String>,
    /// A data directory that is damaged or lost its log is set aside, and the node joins as a new member.
    pub rejoin: bool,
    /// UID of the pod in which the node runs, if it does.
    pub pod_uid: Option<String>,
    /// While this node leads, it has a member compacted whose state has more than so many bytes of free
    /// pages, and more free ones than used ones; 0: never.
    pub compact_above_bytes: u64,
    /// Zones, data nodes and the placement of data shards.
    pub sharding: Sharding,
    /// Times and sizes of replication.
    pub raft: quorate_raft::Settings,
    /// Bounds of the proposer.
    pub proposal: proposal::Limits,
    /// Bodies that were read and not answered yet, in bytes.
    pub unanswered_bytes_max: usize,
    /// Most connections of clients; beyond it the one goes that has had no call for longest.
    pub client_connections_max: usize,
    /// File descriptors beyond those of the clients. Replicas that need more take them from the clients.
    pub spare_descriptors: usize,
    /// What each user may have of the node.
    pub user_limits: service::UserLimits,
    /// Most subscriptions that have metrics of their own: the longest ones.
    pub metrics_subscriptions_max: usize,
    /// What requests may hold of which not everything has come yet, in bytes.
    pub half_read_bytes_max: usize,
    /// Publishing, and whatever else stores something new, stops when the volume of the log or of the state
    /// has less than this left, in bytes; unused pages of their files count as left. The rest is for what
    /// makes room.
    pub disk_reserve_bytes: u64,
    /// Size that the map of the log, and of each state, may grow to, in bytes. It is reserved, not used.
    pub map_bytes_max: u64,
    /// What the log takes before it is on disk, in bytes: what a disk that hangs costs in memory.
    pub log_queue_bytes: u64,
    /// Certificates; without them nothing is encrypted.
    pub tls: Option<Tls>,
    /// Hash of a token ([`Secret::hash`](crate::service::access::credentials::Secret::hash)). As long as
    /// there are no users, whoever shows it may do everything, and nobody else anything; `None`: everybody.
    pub first_token: Option<[u8; 32]>,
    /// Whose signed tokens are accepted.
    pub jwt: Option<service::access::jwt::Issuer>,
    /// Listens where others than this host reach it, even if everybody may connect.
    pub insecure: bool,
}

/// Certificates of a node, and whose it accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// What clients and other nodes are shown.
    pub identity: Identity,
    /// Clients need a certificate signed by one of these; `None`: they need none.
    pub client_ca: Option<PathBuf>,
    /// Who signs the certificates of members.
    pub peer_ca: PathBuf,
}

/// Smallest map, in bytes: with less, what settles and deletes would find no pages.
pub const MAP_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// Largest map, in bytes: what the address space of a process has, with room for several.
pub const MAP_BYTES_MAX: u64 = 16 << 40;
/// Smallest reserve of the disk, in bytes.
pub const DISK_RESERVE_BYTES_MIN: u64 = 1024 * 1024;
/// Least time after which a log counts as stalled: two looks at it, or every write would be a stall.
pub const LOG_STALL_AFTER_MIN: Duration = Duration::from_millis(500);

/// What `raft.election_ms_max` may be: a shorter one is over before any network has answered, with a longer
/// one nobody replaces a dead leader in time.
pub const ELECTION_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 20..=60_000;

/// A setting that cannot be used.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
#[error("{key}: {problem}")]
pub struct Invalid {
    /// The setting.
    pub key: &'static str,
    /// What is wrong with it, and what it may be.
    pub problem: String,
}

impl Config {
    /// A node with everything at its default.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: name.into(),
            data_dir: data_dir.into(),
            client_addr: "127.0.0.1:7400".into(),
            peer_addr: "127.0.0.1:7401".into(),
            http_addr: "127.0.0.1:7402".into(),
            amqp_addr: None,
            kafka: KafkaListeners::default(),
            http: crate::http::Settings::default(),
            advertise_client_addr: None,
            advertise_peer_addr: None,
            bootstrap: Vec::new(),
            join: Vec::new(),
            rejoin: false,
            pod_uid: None,
            compact_above_bytes: 0,
            sharding: Sharding::default(),
            raft: quorate_raft::Settings::default(),
            proposal: proposal::Limits::default(),
            unanswered_bytes_max: 256 * 1024 * 1024,
            client_connections_max: 4096,
            spare_descriptors: usize::MAX,
            user_limits: service::UserLimits {
                requests_per_second: 0,
                connections_max: 3072,
            },
            metrics_subscriptions_max: 1000,
            half_read_bytes_max: 128 * 1024 * 1024,
            disk_reserve_bytes: 256 * 1024 * 1024,
            map_bytes_max: 1 << 40,
            log_queue_bytes: 32 * 1024 * 1024,
            tls: None,
            first_token: None,
            jwt: None,
            insecure: false,
        }
    }

    /// Each address to listen on, with its setting.
    fn addresses(&self) -> Vec<(&'static str, &String)> {
        let mut addresses = vec![
            ("client-addr", &self.client_addr),
            ("peer-addr", &self.peer_addr),
            ("http-addr", &self.http_addr),
        ];
        addresses.extend(self.amqp_addr.iter().map(|addr| ("amqp-addr", addr)));
        addresses.extend(self.kafka.addrs.iter().map(|addr| ("kafka-addr", addr)));
        addresses
    }

    /// Checks what can be checked without touching anything.
    pub fn check(&self) -> Result<(), Invalid> {
        let invalid = |key, problem: &str| {
            Err(Invalid {
                key,
                problem: problem.into(),
            })
        };
        if self.name.is_empty() || self.name.len() > NODE_NAME_BYTES_MAX {
            return invalid(
                "name",
                &format!("must be 1 to {NODE_NAME_BYTES_MAX} bytes long"),
            );
        }
        if !quorate_terms::names::is_name(&self.name) {
            let problem = format!(
                "{:?} must contain only a-z A-Z 0-9 . _ - and start with a letter or digit",
                self.name
            );
            return invalid("name", &problem);
        }
        if self.data_dir.as_os_str().is_empty() {
            return invalid("data-dir", "must not be empty");
        }
        let addresses = self.addresses();
        self.kafka.check()?;
        for &(key, addr) in &addresses {
            if split_addr(addr).is_none() {
                return invalid(key, &format!("{addr:?} is not host:port"));
            }
        }
        apart(&addresses)?;
        if self.client_connections_max == 0 {
            return invalid("client-connections-max", "must be at least 1");
        }
        if self.user_limits.connections_max == 0 {
            return invalid("user-connections-max", "must be at least 1");
        }
        for (name, addr) in &self.bootstrap {
            if !quorate_terms::names::is_name(name)
                || split_addr(addr).is_none_or(|(_, port)| port == 0)
            {
                return invalid("bootstrap", &format!("{name}={addr} is not name=host:port"));
            }
        }
        if !self.bootstrap.is_empty() && !self.is_a_first_member() && self.join.is_empty() {
            let problem = format!(
                "does not list this node, {:?}; add it, or use --join",
                self.name
            );
            return invalid("bootstrap", &problem);
        }
        let advertised = [
            ("advertise-client-addr", &self.advertise_client_addr),
            ("advertise-peer-addr", &self.advertise_peer_addr),
        ];
        for (key, addr) in advertised {
            let is_reached = |(host, port)| port != 0 && !is_wildcard(host);
            if let Some(addr) = addr
                .as_ref()
                .filter(|addr| !split_addr(addr).is_some_and(is_reached))
            {
                return invalid(
                    key,
                    &format!("{addr:?} is not a host:port that others can connect to"),
                );
            }
        }
        for addr in &self.join {
            if split_addr(addr).is_none_or(|(_, port)| port == 0) {
                return invalid("join", &format!("{addr:?} is not host:port"));
            }
        }
        self.check_sizes()?;
        self.sharding.check()?;
        let joins = !self.join.is_empty() || self.rejoin;
        if joins && self.advertised_peer_addr(1).is_none() {
            let problem = "other nodes cannot connect to a wildcard address; use a specific host, or set \
                 --advertise-peer-addr";
            return invalid("peer-addr", problem);
        }
        if self.rejoin && self.seeds().is_empty() {
            return invalid(
                "rejoin",
                "requires --bootstrap or --join with another node's address",
            );
        }
        self.check_exposure(&addresses)
    }

    /// Refuses to listen where strangers may connect, unless that is asked for.
    fn check_exposure(&self, addresses: &[(&'static str, &String)]) -> Result<(), Invalid> {
        let is_closed = self
            .tls
            .as_ref()
            .is_some_and(|tls| tls.client_ca.is_some() || self.first_token.is_some());
        let is_outside = |addr: &str| split_addr(addr).is_some_and(|(host, _)| !is_loopback(host));
        match addresses.iter().find(|(_, addr)| is_outside(addr)) {
            Some((key, addr)) if !is_closed && !self.insecure => {
                let problem = format!(
                    "refusing to listen on non-loopback address {addr} without TLS and authentication; set \
                     --tls-cert, --tls-key, --tls-peer-ca and either --first-token-file or --tls-client-ca, \
                     or use --insecure on a trusted network"
                );
                Err(Invalid { key, problem })
            }
            _ => Ok(()),
        }
    }

    fn check_sizes(&self) -> Result<(), Invalid> {
        let invalid = |key, problem: String| Err(Invalid { key, problem });
        let mib = |bytes: u64| format!("{}MiB", bytes >> 20);
        if !(MAP_BYTES_MIN..=MAP_BYTES_MAX).contains(&self.map_bytes_max) {
            let least = mib(MAP_BYTES_MIN);
            let most = MAP_BYTES_MAX >> 30;
            return invalid(
                "map-bytes-max",
                format!("must be from {least} to {most}GiB"),
            );
        }
        if self.disk_reserve_bytes < DISK_RESERVE_BYTES_MIN {
            let least = mib(DISK_RESERVE_BYTES_MIN);
            return invalid(
                "disk-reserve",
                format!("must be at least {least}: acks and deletes also need disk space"),
            );
        }
        // The longest row has to arrive before its receiver gives up.
        if (1..1 << 20).contains(&self.raft.snapshot_bytes_per_second) {
            return invalid(
                "snapshot-rate",
                "must be at least 1MiB, or 0 for no limit".into(),
            );
        }
        if self.raft.log_stall_after < LOG_STALL_AFTER_MIN {
            let least = LOG_STALL_AFTER_MIN.as_millis();
            return invalid(
                "log-stall-after",
                format!("must be at least {least}ms, or normal disk writes would count as stalls"),
            );
        }
        let heartbeat_ms = self.raft.heartbeat_ms;
        let least_ms = self.raft.election_ms_min;
        if !ELECTION_TIMEOUT_MS.contains(&self.raft.election_ms_max) {
            let least = ELECTION_TIMEOUT_MS.start();
            let most = ELECTION_TIMEOUT_MS.end() / 1000;
            return invalid(
                "election-timeout",
                format!("must be from {least}ms to {most}s"),
            );
        }
        if heartbeat_ms == quorate_raft::Settings::default().heartbeat_ms
            && heartbeat_ms >= least_ms
        {
            let problem = format!(
                "must be more than twice the heartbeat ({heartbeat_ms}ms); raise it, or lower --heartbeat"
            );
            return invalid("election-timeout", problem);
        }
        if !(1..least_ms).contains(&heartbeat_ms) {
            return invalid(
                "heartbeat",
                format!(
                    "must be more than 0 and less than {least_ms}ms (half of election-timeout), got \
                     {heartbeat_ms}ms"
                ),
            );
        }
        if self.raft.log_bytes_max == 0 {
            return invalid("log-bytes-max", "must be more than 0".into());
        }
        Ok(())
    }

    /// Checks what only the volume of the data directory can tell.
    pub(crate) fn check_volume(
        &self,
        volume: &quorate_storage::disk::Volume,
    ) -> Result<(), Invalid> {
        if volume.total_bytes == 0 || self.disk_reserve_bytes < volume.total_bytes {
            return Ok(()); // one that does not say how large it is admits nothing until it does
        }
        let reserve = self.disk_reserve_bytes >> 20;
        let total = volume.total_bytes >> 20;
        let problem = format!(
            "is {reserve}MiB, but the data directory's disk is only {total}MiB, so every publish would be \
             rejected; lower the reserve or use a larger disk"
        );
        Err(Invalid {
            key: "disk-reserve",
            problem,
        })
    }

    /// Whether the list of the first members names this node. Where it does not, the node joins them: so all
    /// nodes can have the same settings.
    pub fn is_a_first_member(&self) -> bool {
        self.bootstrap.iter().any(|(name, _)| *name == self.name)
    }

    /// The first members know each other by the list: whoever forms a cluster must be where it says.
    pub(crate) fn check_founding(&self) -> Result<(), Invalid> {
        let is_listed = |addr| {
            self.bootstrap
                .iter()
                .any(|(name, listed)| *name == self.name && listed == addr)
        };
        match &self.advertise_peer_addr {
            Some(addr) if !is_listed(addr) => Err(Invalid {
                key: "advertise-peer-addr",
                problem: format!("{addr} does not match this node's address in --bootstrap"),
            }),
            Some(_) => Ok(()),
            None => self.check_founding_port(),
        }
    }

    /// Nobody said that others reach another port than the one that the node listens on.
    fn check_founding_port(&self) -> Result<(), Invalid> {
        let port = |addr: &str| split_addr(addr).map_or(0, |(_, port)| port);
        let listed = self.bootstrap.iter().find(|(name, _)| *name == self.name);
        match listed {
            Some((_, listed)) if ![0, port(listed)].contains(&port(&self.peer_addr)) => {
                Err(Invalid {
                    key: "peer-addr",
                    problem: format!(
                        "the port of {} differs from this node's --bootstrap address {listed}; set \
                     --advertise-peer-addr if other nodes reach it at that address",
                        self.peer_addr
                    ),
                })
            }
            _ => Ok(()),
        }
    }

    /// Peer addresses of the others: whom a new node asks to be taken in.
    pub fn seeds(&self) -> Vec<String> {
        let listed = self
            .bootstrap
            .iter()
            .filter(|(name, _)| *name != self.name)
            .map(|(_, addr)| addr);
        self.join.iter().chain(listed).cloned().collect()
    }

    /// Where the others reach the peer API: as it was told, as the bootstrap list has it, or where it
    /// listens. `None` if that is a wildcard. The list is that of the first start: a node that listens at
    /// another port of a host has moved.
    pub fn advertised_peer_addr(&self, bound_port: u16) -> Option<String> {
        if self.advertise_peer_addr.is_some() {
            return self.advertise_peer_addr.clone();
        }
        let listens = split_addr(&self.peer_addr).filter(|(host, _)| !is_wildcard(host));
        let listens = listens.map(|(host, _)| format!("{host}:{bound_port}"));
        let listed = self
            .bootstrap
            .iter()
            .find(|(name, _)| *name == self.name)
            .map(|(_, addr)| addr.clone());
        let is_old = |addr: &String| split_addr(addr).is_some_and(|(_, port)| port != bound_port);
        match listed {
            Some(addr) if listens.is_some() && is_old(&addr) => listens,
            Some(addr) => Some(addr),
            None => listens,
        }
    }

    /// The client address that others are told: a wildcard is replaced by the host that peers use.
    pub fn advertised_client_addr(&self, bound_port: u16) -> String {
        if let Some(addr) = &self.advertise_client_addr {
            return addr.clone();
        }
        let host = split_addr(&self.client_addr).map_or("127.0.0.1", |(host, _)| host);
        let own = self.bootstrap.iter().find(|(name, _)| *name == self.name);
        let own = own.map_or(&self.peer_addr, |(_, addr)| addr);
        let own = self.advertise_peer_addr.as_ref().unwrap_or(own);
        let peer_host = split_addr(own)
            .map(|(host, _)| host)
            .filter(|host| !is_wildcard(host));
        let host = if is_wildcard(host) {
            peer_host.unwrap_or("127.0.0.1")
        } else {
            host
        };
        format!("{host}:{bound_port}")
    }

    pub(crate) fn admission(&self) -> service::admission::Limits {
        service::admission::Limits {
            unanswered_bytes_max: self.unanswered_bytes_max,
        }
    }
}

/// Whether a host name or address stands for this machine.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host
            .trim_matches(['[', ']'])
            .parse::<IpAddr>()
            .is_ok_and(|addr| addr.is_loopback())
}

fn is_wildcard(host: &str) -> bool {
    matches!(host, "0.0.0.0" | "[::]")
}

/// Whether who listens on both hosts would need two ports.
fn overlap(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|host| {
        if host == "localhost" {
            "127.0.0.1"
        } else {
            host
        }
    });
    is_wildcard(one) || is_wildcard(other) || one == other
}

/// No two ports of a node are one.
fn apart(addresses: &[(&'static str, &String)]) -> Result<(), Invalid> {
    for (nth, (key, addr)) in addresses.iter().enumerate() {
        let Some((host, port)) = split_addr(addr).filter(|(_, port)| *port != 0) else {
            continue;
        };
        let is_same = |other: &&(_, &String)| {
            split_addr(other.1).is_some_and(|(other, of)| of == port && overlap(host, other))
        };
        if let Some((other, _)) = addresses[..nth].iter().find(is_same) {
            return Err(Invalid {
                key,
                problem: format!("{addr} conflicts with {other}; use a different port"),
            });
        }
    }
    Ok(())
}

/// Splits `host:port`.
pub fn split_addr(addr: &str) -> Option<(&str, u16)> {
    let (host, port) = addr.rsplit_once(':')?;
    if host.is_empty() {
        None
    } else {
        Some((host, port.parse().ok()?))
    }
}
