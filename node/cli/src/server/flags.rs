//! The flags of `quorate serve`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tokio::runtime::{Builder, Runtime};

use super::settings::{self, Settings};

/// Flags of `serve`. Each but `--config` and `--print-config` is also a key of the file and a
/// `QUORATE_…` variable.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  Start a single-node cluster:
    quorate serve --name n1 --data-dir ./n1 --bootstrap n1=127.0.0.1:7401
  Add a node to a running cluster, such as one started by `quorate dev`:
    quorate serve --name n4 --data-dir ./n4 --join 127.0.0.1:7401 \\
      --client-addr 127.0.0.1:7430 --peer-addr 127.0.0.1:7431 \\
      --http-addr 127.0.0.1:7432
  Show the effective settings and their sources:
    quorate serve --config quorate.toml --print-config
")]
pub struct Args {
    /// Stable name of the node, unique in the cluster
    #[arg(long)]
    name: Option<String>,
    /// Directory for the node's identity, log and state
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Listen address (host:port) for clients [default: 127.0.0.1:7400]
    #[arg(long, value_name = "ADDR")]
    client_addr: Option<String>,
    /// Listen address (host:port) for the other nodes [default: 127.0.0.1:7401]
    #[arg(long, value_name = "ADDR")]
    peer_addr: Option<String>,
    /// Listen address (host:port) for the HTTP API, the console, metrics and health checks
    /// [default: 127.0.0.1:7402]
    #[arg(long, value_name = "ADDR")]
    http_addr: Option<String>,
    /// Serve only metrics and health checks on --http-addr
    #[arg(long)]
    no_http_api: bool,
    /// Comma-separated host names, besides localhost, under which a cluster without users serves
    /// the HTTP API
    #[arg(long, value_name = "NAMES")]
    http_hosts: Option<String>,
    /// Comma-separated origins, such as `https://app.example.com`, whose pages may call the HTTP
    /// API
    #[arg(long, value_name = "ORIGINS")]
    http_cors_origins: Option<String>,
    /// How long the HTTP API remembers an Idempotency-Key [default: 1h]
    #[arg(long, value_name = "DURATION")]
    idempotency_window: Option<String>,
    /// Listen address (host:port) for AMQP 0-9-1 clients, with the TLS settings of --client-addr
    /// [default: none]
    #[arg(long, value_name = "ADDR")]
    amqp_addr: Option<String>,
    /// RabbitMQ definitions (JSON) whose policies give arguments to AMQP queues and exchanges
    #[arg(long, value_name = "FILE")]
    amqp_policy: Option<String>,
    /// Maximum number of AMQP connections. Each also counts as up to two client connections
    /// [default: 1024]
    #[arg(long, value_name = "N")]
    amqp_connections_max: Option<String>,
    /// Listen address (host:port) for MQTT clients, also over WebSocket, with the TLS settings of
    /// --client-addr [default: none]
    #[arg(long, value_name = "ADDR")]
    mqtt_addr: Option<String>,
    /// Maximum number of MQTT connections to this node [default: 16384]
    #[arg(long, value_name = "N")]
    mqtt_connections_max: Option<String>,
    /// Listen address (host:port) for STOMP clients, also over WebSocket, with the TLS settings of
    /// --client-addr. AMQP's policies and its limit on connections apply to it too [default: none]
    #[arg(long, value_name = "ADDR")]
    stomp_addr: Option<String>,
    /// Listen addresses (host:port, separated by commas) for Kafka clients, with the TLS settings
    /// of --client-addr. Set it on every node [default: none]
    #[arg(long, value_name = "ADDRS")]
    kafka_addr: Option<String>,
    /// Addresses that Kafka clients use to reach this node, one for each of --kafka-addr
    /// [default: the listen addresses]
    #[arg(long, value_name = "ADDRS")]
    advertise_kafka_addr: Option<String>,
    /// Namespace of Kafka clients whose SASL user name does not start with NAMESPACE: [default:
    /// default]
    #[arg(long, value_name = "NAME")]
    kafka_namespace: Option<String>,
    /// Partitions of a Kafka topic that is created without a count [default: 1]
    #[arg(long, value_name = "N")]
    kafka_partitions: Option<String>,
    /// Whether Kafka clients create missing topics by using them: true or false [default: true]
    #[arg(long, value_name = "BOOL")]
    kafka_auto_create: Option<String>,
    /// Address (host:port) that clients use to reach this node, if it differs from the listen
    /// address, as in a container. Each node needs its own, also behind a load balancer
    #[arg(long, value_name = "ADDR")]
    advertise_client_addr: Option<String>,
    /// Address (host:port) that other nodes use to reach this node, if it differs from the listen
    /// address
    #[arg(long, value_name = "ADDR")]
    advertise_peer_addr: Option<String>,
    /// Second host name to try for a peer whose own name does not resolve or respond, such as
    /// {}-peer.example. {} stands for the first label of the peer's host name
    #[arg(long, value_name = "TEMPLATE")]
    peer_fallback_host: Option<String>,
    /// Initial members of a new cluster: n1=host:7401,n2=host:7401,n3=host:7401. Only new nodes
    /// form a cluster; the list is ignored afterwards. With --join, a node that is not in the list
    /// joins those members
    #[arg(long, value_name = "NAME=ADDR,…")]
    bootstrap: Option<String>,
    /// Peer addresses of an existing cluster to join: host:7401,… Ignored once the node is a member
    #[arg(long, value_name = "ADDR,…")]
    join: Option<String>,
    /// If the data directory is corrupt or has lost its log, move it aside and join as a new member
    #[arg(long)]
    rejoin: bool,
    /// UID of the Kubernetes pod that runs the node. A removed member exits; when started in a
    /// different pod, it deletes its old data and joins as a new member
    #[arg(long, value_name = "UID")]
    pod_uid: Option<String>,
    /// Failure domain of this node. With three or more zones, none holds a majority of a data shard
    /// [default: none]
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// The number of voters in shard 0 of a new cluster; further nodes become data nodes. auto
    /// means 3, or 5 if five or more nodes bootstrap it. 0 means no limit [default: auto]
    #[arg(long, value_name = "N")]
    voters_max: Option<String>,
    /// Replicas of each data shard, 3 or 5 [default: 3]
    #[arg(long, value_name = "N")]
    replicas: Option<String>,
    /// Replace a node's replicas of data shards when it has been silent for this long, at least 5s
    /// [default: 15m]
    #[arg(long, value_name = "DURATION")]
    replace_after: Option<String>,
    /// Move leaders and replicas off a node that has had too much traffic or data for this long, at
    /// least 5s [default: 10m]
    #[arg(long, value_name = "DURATION")]
    balance_after: Option<String>,
    /// New namespaces share existing data shards once there are this many per node [default: 4]
    #[arg(long, value_name = "N")]
    shards_per_node: Option<String>,
    /// Data shards refuse requests on this node when it has not reached the leader of shard 0 for
    /// this long, at least 5s. 0 means never [default: 0]
    #[arg(long, value_name = "DURATION")]
    catalogue_max_age: Option<String>,
    /// Purge old Raft log entries when the log exceeds both this size and the size that queued
    /// messages need [default: 512MiB]
    #[arg(long, value_name = "SIZE")]
    log_bytes_max: Option<String>,
    /// Size limit for the log and, separately, the state; publishing stops at 90% of it [default:
    /// 1024GiB]
    #[arg(long, value_name = "SIZE")]
    map_bytes_max: Option<String>,
    /// Maximum number of client connections, also capped by the open file limit. Beyond it, the
    /// connection that has been idle longest is closed [default: 4096]
    #[arg(long, value_name = "N")]
    client_connections_max: Option<String>,
    /// Maximum number of connections with producers or consumers per user [default: 3072]
    #[arg(long, value_name = "N")]
    user_connections_max: Option<String>,
    /// Rate limit per user, in calls, batches and transactions per second. 0 means no limit
    /// [default: 0]
    #[arg(long, value_name = "N")]
    user_requests_per_second: Option<String>,
    /// Maximum number of subscriptions with their own metrics; those with the longest backlogs are
    /// chosen [default: 1000]
    #[arg(long, value_name = "N")]
    metrics_subscriptions_max: Option<String>,
    /// Disk space reserved for acknowledgements, purges and deletes. Publishing stops when the disk
    /// of the log or the state has less than this free [default: 256MiB]
    #[arg(long, value_name = "SIZE")]
    disk_reserve: Option<String>,
    /// Worker threads for clients and consensus, up to 1024. 0 means one per core. With 1, a slow
    /// disk read delays everything [default: 0]
    #[arg(long, value_name = "N")]
    threads: Option<String>,
    /// Interval between the leader's heartbeats to its followers [default: 100ms]
    #[arg(long, value_name = "DURATION")]
    heartbeat: Option<String>,
    /// Raft election timeout. An unresponsive leader is replaced within twice this time [default:
    /// 800ms]
    #[arg(long, value_name = "DURATION")]
    election_timeout: Option<String>,
    /// The leader transfers leadership if pending log writes make no progress for this long; at
    /// least 500ms [default: 5s]
    #[arg(long, value_name = "DURATION")]
    log_stall_after: Option<String>,
    /// Rate limit in bytes per second for sending a snapshot to a member that is catching up, at
    /// least 1MiB. 0 means no limit [default: 0]
    #[arg(long, value_name = "SIZE")]
    snapshot_rate: Option<String>,
    /// Automatically compact a member when the free space in its state file exceeds both this size
    /// and the space in use. 0 means never [default: 0]
    #[arg(long, value_name = "SIZE")]
    compact_above: Option<String>,
    /// Destination of scheduled backups, which the leader writes: a directory or s3://BUCKET/FOLDER
    /// [default: none]
    #[arg(long, value_name = "DIR|URL")]
    backup_to: Option<String>,
    /// Interval between scheduled backups, at least 1s [default: 1h]
    #[arg(long, value_name = "DURATION")]
    backup_every: Option<String>,
    /// Number of scheduled backups to keep. 0 keeps all [default: 24]
    #[arg(long, value_name = "N")]
    backup_keep: Option<String>,
    /// Rate limit for scheduled backups in bytes per second, at least 64KiB. 0 means no limit
    /// [default: 64MiB]
    #[arg(long, value_name = "SIZE")]
    backup_rate: Option<String>,
    /// Initialize the cluster from this backup if all --bootstrap nodes are new; ignored otherwise
    #[arg(long, value_name = "FILE|URL")]
    restore_from: Option<String>,
    /// The node's TLS certificate, for client and peer connections. It must have the URI name
    /// quorate://CLUSTER/node/NAME; `quorate tls issue` creates one. TLS files are reloaded when
    /// they change
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// Private key of the node's TLS certificate
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// CA certificates for mutual TLS: clients must present a certificate signed by one of them
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<String>,
    /// CA certificates for verifying the other nodes of the cluster
    #[arg(long, value_name = "FILE")]
    tls_peer_ca: Option<String>,
    /// File with a bootstrap token, a line of at least 32 characters. Until the first user exists,
    /// all requests require this token; use it to create the first administrator. The file is not
    /// needed afterwards
    #[arg(long, value_name = "FILE")]
    first_token_file: Option<String>,
    /// Accept JSON Web Tokens (JWT) from this issuer, matched against the `iss` claim
    #[arg(long, value_name = "NAME")]
    jwt_issuer: Option<String>,
    /// Required JWT audience, matched against the `aud` claim
    #[arg(long, value_name = "NAME")]
    jwt_audience: Option<String>,
    /// The issuer's public keys as a JWK set (JWKS): an https URL, or a file, which is reloaded
    /// when it changes
    #[arg(long, value_name = "FILE|URL")]
    jwt_keys: Option<String>,
    /// JWT claim that holds the user name, such as `email` [default: sub]
    #[arg(long, value_name = "CLAIM")]
    jwt_user_claim: Option<String>,
    /// Allow listening on non-loopback addresses even though anyone who can reach the node can
    /// connect
    #[arg(long)]
    insecure: bool,
    /// Log level: error, warn, info, debug or trace, optionally per module, as in
    /// info,quorate_raft=debug. SIGHUP reloads it from the configuration file [default: info]
    #[arg(long, value_name = "LEVELS")]
    log: Option<String>,
    /// Log format: text, or json for one object per line [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// OpenTelemetry collector to export traces to by OTLP over gRPC, such as
    /// http://127.0.0.1:4317. A message gets spans only if its publisher samples the trace
    /// [default: none]
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// TOML configuration file with any of these settings
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Print the effective settings and their sources, then exit
    #[arg(long)]
    pub(super) print_config: bool,
    /// The settings that [`Args::runtime`] read, cached because their file may be a pipe, which can
    /// be read only once.
    #[arg(skip)]
    pub(super) first: Option<Result<Settings, settings::Error>>,
}

impl Args {
    /// Builds the runtime that the settings specify. Invalid settings are reported later by
    /// [`super::serve::run`].
    pub fn runtime(&mut self) -> std::io::Result<Runtime> {
        let settings = self
            .first
            .insert(Settings::gather(self.flags(), self.config.as_deref()));
        let threads = settings.as_ref().map_or(Ok(0), Settings::threads);
        let mut runtime = Builder::new_multi_thread();
        match threads {
            Ok(0) | Err(_) => {}
            Ok(1) => return Builder::new_current_thread().enable_all().build(),
            Ok(threads) => _ = runtime.worker_threads(threads),
        }
        // Disable tokio's LIFO slot: a task in it cannot be stolen while its worker blocks in a
        // disk read.
        #[cfg(tokio_unstable)]
        runtime.disable_lifo_slot();
        runtime.enable_all().build()
    }

    pub(super) fn flags(&self) -> BTreeMap<&'static str, String> {
        let given = [
            ("name", &self.name),
            ("data-dir", &self.data_dir),
            ("client-addr", &self.client_addr),
            ("peer-addr", &self.peer_addr),
            ("http-addr", &self.http_addr),
            ("no-http-api", &self.no_http_api.then(|| "true".to_owned())),
            ("http-hosts", &self.http_hosts),
            ("http-cors-origins", &self.http_cors_origins),
            ("idempotency-window", &self.idempotency_window),
            ("amqp-addr", &self.amqp_addr),
            ("amqp-policy", &self.amqp_policy),
            ("amqp-connections-max", &self.amqp_connections_max),
            ("mqtt-addr", &self.mqtt_addr),
            ("mqtt-connections-max", &self.mqtt_connections_max),
            ("stomp-addr", &self.stomp_addr),
            ("kafka-addr", &self.kafka_addr),
            ("advertise-kafka-addr", &self.advertise_kafka_addr),
            ("kafka-namespace", &self.kafka_namespace),
            ("kafka-partitions", &self.kafka_partitions),
            ("kafka-auto-create", &self.kafka_auto_create),
            ("advertise-client-addr", &self.advertise_client_addr),
            ("advertise-peer-addr", &self.advertise_peer_addr),
            ("peer-fallback-host", &self.peer_fallback_host),
            ("bootstrap", &self.bootstrap),
            ("join", &self.join),
            ("rejoin", &self.rejoin.then(|| "true".to_owned())),
            ("pod-uid", &self.pod_uid),
            ("zone", &self.zone),
            ("voters-max", &self.voters_max),
            ("replicas", &self.replicas),
            ("replace-after", &self.replace_after),
            ("balance-after", &self.balance_after),
            ("shards-per-node", &self.shards_per_node),
            ("catalogue-max-age", &self.catalogue_max_age),
            ("log-bytes-max", &self.log_bytes_max),
            ("map-bytes-max", &self.map_bytes_max),
            ("client-connections-max", &self.client_connections_max),
            ("user-connections-max", &self.user_connections_max),
            ("user-requests-per-second", &self.user_requests_per_second),
            ("metrics-subscriptions-max", &self.metrics_subscriptions_max),
            ("disk-reserve", &self.disk_reserve),
            ("threads", &self.threads),
            ("heartbeat", &self.heartbeat),
            ("election-timeout", &self.election_timeout),
            ("log-stall-after", &self.log_stall_after),
            ("snapshot-rate", &self.snapshot_rate),
            ("compact-above", &self.compact_above),
            ("backup-to", &self.backup_to),
            ("backup-every", &self.backup_every),
            ("backup-keep", &self.backup_keep),
            ("backup-rate", &self.backup_rate),
            ("restore-from", &self.restore_from),
            ("tls-cert", &self.tls_cert),
            ("tls-key", &self.tls_key),
            ("tls-client-ca", &self.tls_client_ca),
            ("tls-peer-ca", &self.tls_peer_ca),
            ("first-token-file", &self.first_token_file),
            ("jwt-issuer", &self.jwt_issuer),
            ("jwt-audience", &self.jwt_audience),
            ("jwt-keys", &self.jwt_keys),
            ("jwt-user-claim", &self.jwt_user_claim),
            ("insecure", &self.insecure.then(|| "true".to_owned())),
            ("log", &self.log),
            ("log-format", &self.log_format),
            ("otlp-endpoint", &self.otlp_endpoint),
        ];
        given
            .into_iter()
            .filter_map(|(key, value)| Some((key, value.clone()?)))
            .collect()
    }
}
