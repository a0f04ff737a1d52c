//! Node configuration and its validation.

mod kafka;
mod sharding;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_service::budgets::admission;
use quorate_service::shards::proposal;
use quorate_terms::limits::NODE_NAME_BYTES_MAX;
use quorate_tls::Identity;

pub use kafka::KafkaListeners;
pub use quorate_service::cluster::settings::{REPLICAS_PER_NODE_MAX, Sharding, split_addr};

/// Stands in for the first token's hash when the token file does not exist. It matches no token.
pub const MISSING_TOKEN: [u8; 32] = [0; 32];

/// A node's settings. Its dependencies are in [`crate::Components`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Stable name of the node, unique in the cluster.
    pub name: String,
    /// The directory for the node's identity, log and state.
    pub data_dir: PathBuf,
    /// `host:port` to serve clients on.
    pub client_addr: String,
    /// `host:port` to serve peers on.
    pub peer_addr: String,
    /// `host:port` of the HTTP port, for health probes and metrics.
    pub http_addr: String,
    /// `host:port` for the AMQP gateway. The gateway gets the bound listener from
    /// [`crate::Node::take_amqp_port`].
    pub amqp_addr: Option<String>,
    /// `host:port` for the MQTT gateway. The gateway gets the bound listener from
    /// [`crate::Node::take_mqtt_port`].
    pub mqtt_addr: Option<String>,
    /// `host:port` for the STOMP gateway. The gateway gets the bound listener from
    /// [`crate::Node::take_stomp_port`].
    pub stomp_addr: Option<String>,
    /// The ports of the Kafka gateway. The gateway gets the bound listeners from
    /// [`crate::Node::take_kafka_ports`].
    pub kafka: KafkaListeners,
    /// Settings of the HTTP API, which is served on `http_addr`.
    pub http: crate::http::Settings,
    /// `host:port` at which clients reach the node, if it differs from the listen address, as
    /// behind a load balancer or in a container.
    pub advertise_client_addr: Option<String>,
    /// `host:port` at which peers reach the node, if it differs from the listen address.
    pub advertise_peer_addr: Option<String>,
    /// The names and peer addresses of the cluster's initial members, in id order. May be empty for
    /// a node that is already a member.
    pub bootstrap: Vec<(String, String)>,
    /// Peer addresses of members, to which a new node sends its join request.
    pub join: Vec<String>,
    /// Whether to set aside a data directory that is damaged or has lost its log, and join as a new
    /// member.
    pub rejoin: bool,
    /// The UID of the node's Kubernetes pod, if any.
    pub pod_uid: Option<String>,
    /// The threshold for automatic compaction. As leader, this node compacts a member's state once
    /// its free pages exceed both this many bytes and its used pages. 0 disables automatic
    /// compaction.
    pub compact_above_bytes: u64,
    /// Zones, data nodes and the placement of data shards.
    pub sharding: Sharding,
    /// Timeouts and size limits of replication.
    pub raft: quorate_raft::Settings,
    /// The proposer's limits.
    pub proposal: proposal::Limits,
    /// The limit on request bodies that were read but not yet answered, in bytes.
    pub unanswered_bytes_max: usize,
    /// The limit on client connections. At the limit, a new connection evicts the longest-idle one.
    pub client_connections_max: usize,
    /// The number of file descriptors left over after those for client connections. If the replicas
    /// need more than this, the client connection limit is lowered.
    pub spare_descriptors: usize,
    /// Per-user limits on this node.
    pub user_limits: quorate_service::UserLimits,
    /// The maximum number of subscriptions that get their own metrics. Those with the largest
    /// backlog are chosen.
    pub metrics_subscriptions_max: usize,
    /// The memory limit for partially received requests, in bytes.
    pub half_read_bytes_max: usize,
    /// Publishes and other writes that add data are rejected when the volume of the log or the
    /// state has fewer free bytes than this. Unused pages in the log and state files count as free.
    /// The reserved space is left for operations that free space.
    pub disk_reserve_bytes: u64,
    /// The maximum size of the log's memory map and of each state's memory map, in bytes. The space
    /// is only reserved, not allocated.
    pub map_bytes_max: u64,
    /// The limit on log bytes queued for writing, which bounds memory use while the disk hangs.
    pub log_queue_bytes: u64,
    /// Certificates; without them nothing is encrypted.
    pub tls: Option<Tls>,
    /// The hash of the first token
    /// ([`Secret::hash`](quorate_service::access::credentials::Secret::hash)). While there are no
    /// users, this token grants full access and all other callers are rejected. With `None`,
    /// everyone has full access until the first user is created.
    pub first_token: Option<[u8; 32]>,
    /// The issuer whose JWTs are accepted.
    pub jwt: Option<quorate_service::access::jwt::Issuer>,
    /// Allows listening on non-loopback addresses without TLS and authentication.
    pub insecure: bool,
}

/// A node's certificate and the CAs that it trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// The certificate and key presented to clients and other nodes.
    pub identity: Identity,
    /// The CAs for client certificates. With `None`, clients need no certificate.
    pub client_ca: Option<PathBuf>,
    /// The CAs for member certificates.
    pub peer_ca: PathBuf,
}

/// The minimum map size, in bytes. With less, settles and deletes could run out of pages.
pub const MAP_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The maximum map size, in bytes. Several such maps fit in a process's address space.
pub const MAP_BYTES_MAX: u64 = 16 << 40;
/// The minimum disk reserve, in bytes.
pub const DISK_RESERVE_BYTES_MIN: u64 = 1024 * 1024;
/// The minimum of `raft.log_stall_after`. It is long enough for two periodic checks of the log's
/// progress. With a shorter time, every write would look like a stall.
pub const LOG_STALL_AFTER_MIN: Duration = Duration::from_millis(500);

/// The valid range of `raft.election_ms_max`. A shorter timeout expires before any network round
/// trip, and a longer one replaces a dead leader too late.
pub const ELECTION_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 20..=60_000;

/// An invalid setting.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
#[error("{key}: {problem}")]
pub struct Invalid {
    /// The setting.
    pub key: &'static str,
    /// The problem, and the valid values.
    pub problem: String,
}

impl Config {
    /// Creates a configuration with default settings.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: name.into(),
            data_dir: data_dir.into(),
            client_addr: "127.0.0.1:7400".into(),
            peer_addr: "127.0.0.1:7401".into(),
            http_addr: "127.0.0.1:7402".into(),
            amqp_addr: None,
            mqtt_addr: None,
            stomp_addr: None,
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
            user_limits: quorate_service::UserLimits {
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

    /// Each address to listen on, with the name of its setting.
    fn addresses(&self) -> Vec<(&'static str, &String)> {
        let mut addresses = vec![
            ("client-addr", &self.client_addr),
            ("peer-addr", &self.peer_addr),
            ("http-addr", &self.http_addr),
        ];
        addresses.extend(self.amqp_addr.iter().map(|addr| ("amqp-addr", addr)));
        addresses.extend(self.mqtt_addr.iter().map(|addr| ("mqtt-addr", addr)));
        addresses.extend(self.stomp_addr.iter().map(|addr| ("stomp-addr", addr)));
        addresses.extend(self.kafka.addrs.iter().map(|addr| ("kafka-addr", addr)));
        addresses
    }

    /// Validates the settings without any I/O.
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
        check_no_conflicts(&addresses)?;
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
        sharding::check(&self.sharding)?;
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

    /// Rejects non-loopback addresses without TLS and authentication, unless `insecure` is set.
    fn check_exposure(&self, addresses: &[(&'static str, &String)]) -> Result<(), Invalid> {
        let is_secured = self
            .tls
            .as_ref()
            .is_some_and(|tls| tls.client_ca.is_some() || self.first_token.is_some());
        let is_exposed = |addr: &str| split_addr(addr).is_some_and(|(host, _)| !is_loopback(host));
        match addresses.iter().find(|(_, addr)| is_exposed(addr)) {
            Some((key, addr)) if !is_secured && !self.insecure => {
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
        // At less than 1 MiB/s, sending the largest row of a snapshot could take so long that the
        // receiver times out.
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

    /// Checks the disk reserve against the size of the data directory's volume.
    pub(crate) fn check_volume(
        &self,
        volume: &quorate_storage::disk::Volume,
    ) -> Result<(), Invalid> {
        if volume.total_bytes == 0 || self.disk_reserve_bytes < volume.total_bytes {
            return Ok(()); // a volume of unknown size admits no writes until it is known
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

    /// Whether the bootstrap list names this node. If not, the node joins the listed members, so
    /// all nodes can share the same settings.
    pub fn is_a_first_member(&self) -> bool {
        self.bootstrap.iter().any(|(name, _)| *name == self.name)
    }

    /// Checks that this node's advertised peer address matches its bootstrap entry. The other
    /// initial members connect to the address in that entry.
    pub(crate) fn check_bootstrap_address(&self) -> Result<(), Invalid> {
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
            None => self.check_bootstrap_port(),
        }
    }

    /// Checks that the peer listen port matches the port in this node's bootstrap entry. Used when
    /// no advertised peer address is set.
    fn check_bootstrap_port(&self) -> Result<(), Invalid> {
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

    /// The peer addresses of other nodes, to which a new node sends its join request.
    pub fn seeds(&self) -> Vec<String> {
        let listed = self
            .bootstrap
            .iter()
            .filter(|(name, _)| *name != self.name)
            .map(|(_, addr)| addr);
        self.join.iter().chain(listed).cloned().collect()
    }

    /// The peer address to advertise: the configured one, else the bootstrap entry, else the listen
    /// address (`None` if that is a wildcard). The bootstrap entry dates from the first start, and
    /// may be outdated. It is ignored if the node now listens on a specific host with a different
    /// port.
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

    /// The client address to advertise. A wildcard host is replaced by the host that peers use.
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

    pub(crate) fn admission(&self) -> admission::Limits {
        admission::Limits {
            unanswered_bytes_max: self.unanswered_bytes_max,
        }
    }
}

/// Whether a host name or address is a loopback address.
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

/// Whether listening on the same port of both hosts would conflict.
fn hosts_overlap(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|host| {
        if host == "localhost" {
            "127.0.0.1"
        } else {
            host
        }
    });
    is_wildcard(one) || is_wildcard(other) || one == other
}

/// Checks that no two listen addresses conflict.
fn check_no_conflicts(addresses: &[(&'static str, &String)]) -> Result<(), Invalid> {
    for (nth, (key, addr)) in addresses.iter().enumerate() {
        let Some((host, port)) = split_addr(addr).filter(|(_, port)| *port != 0) else {
            continue;
        };
        let is_same = |other: &&(_, &String)| {
            split_addr(other.1).is_some_and(|(other, of)| of == port && hosts_overlap(host, other))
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
