//! `quorate serve`: one node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_node::config::Invalid;
use quorate_node::descriptors;
use quorate_node::service::traces::Traces;
use quorate_node::{Components, Config, Node, StartError, pod};
use quorate_raft::Fatal;
use quorate_storage::disk::{DiskRunner as _, Threads};
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use super::recent::Recent;
use super::settings::{self, Settings};
use super::stop::{NodeStop, end_in_time};
use super::traces::Collector;
use super::{log, systemd};
use crate::Failure;
use crate::output::print_line;

/// Exit code of a node that is no member any more: starting it again does not help.
const REMOVED: u8 = 8;
/// Exit code of a node whose program is too old, or too new, for what the cluster writes.
const UNREADABLE: u8 = 7;
/// Exit code of a node whose state is not that of the others: started again, it would hide that from alerts.
const DIFFERS: u8 = 9;

/// A node that has been shut down has let go of its directory by then.
const LETS_GO_WITHIN: Duration = Duration::from_secs(5);

/// Flags of `serve`. Each but `--config` and `--print-config` is also a key of the file and a `QUORATE_…`
/// variable.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  A cluster of one node:
    quorate serve --name n1 --data-dir ./n1 --bootstrap n1=127.0.0.1:7401
  Another node for a cluster that runs, such as that of `quorate dev`:
    quorate serve --name n4 --data-dir ./n4 --join 127.0.0.1:7401 \\
      --client-addr 127.0.0.1:7430 --peer-addr 127.0.0.1:7431 \\
      --http-addr 127.0.0.1:7432
  Which settings apply, and where they come from:
    quorate serve --config quorate.toml --print-config
")]
pub struct Args {
    /// Stable name of the node, unique in the cluster
    #[arg(long)]
    name: Option<String>,
    /// Directory of the node's identity, log and state
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// host:port for clients [default: 127.0.0.1:7400]
    #[arg(long, value_name = "ADDR")]
    client_addr: Option<String>,
    /// host:port for the other nodes [default: 127.0.0.1:7401]
    #[arg(long, value_name = "ADDR")]
    peer_addr: Option<String>,
    /// host:port for health over HTTP: /livez, /startupz, /readyz [default: 127.0.0.1:7402]
    #[arg(long, value_name = "ADDR")]
    http_addr: Option<String>,
    /// host:port at which clients reach the node, if that is not where it listens: in a container, or behind
    /// a load balancer
    #[arg(long, value_name = "ADDR")]
    advertise_client_addr: Option<String>,
    /// host:port at which the other nodes reach it, if that is not where it listens
    #[arg(long, value_name = "ADDR")]
    advertise_peer_addr: Option<String>,
    /// First members: n1=host:7401,n2=host:7401,n3=host:7401. Only new nodes form a cluster; afterwards the
    /// list is not looked at. With --join, a node that is not named here joins them
    #[arg(long, value_name = "NAME=ADDR,…")]
    bootstrap: Option<String>,
    /// Members of the cluster to join: host:7401,… A new node joins it; afterwards the list is not looked at
    #[arg(long, value_name = "ADDR,…")]
    join: Option<String>,
    /// Set a data directory aside that is damaged or lost its log, and join as a new member
    #[arg(long)]
    rejoin: bool,
    /// UID of the pod in which the node runs, in Kubernetes. A member that was removed ends; in another pod
    /// it deletes what is left in its data directory, and joins again as a new member
    #[arg(long, value_name = "UID")]
    pod_uid: Option<String>,
    /// The log is purged when it holds more than this, and more than what messages in queues need [default:
    /// 512MiB]
    #[arg(long, value_name = "SIZE")]
    log_bytes_max: Option<String>,
    /// Most that the log may take of the disk, and the state; publishing stops at nine tenths [default:
    /// 1024GiB]
    #[arg(long, value_name = "SIZE")]
    map_bytes_max: Option<String>,
    /// Most connections of clients, within what the limit on open files leaves. Beyond it the one that was
    /// idle for longest is closed [default: 4096]
    #[arg(long, value_name = "N")]
    client_connections_max: Option<String>,
    /// Most connections on which a user has producers or consumers [default: 3072]
    #[arg(long, value_name = "N")]
    user_connections_max: Option<String>,
    /// Calls, batches and transactions of a user in a second; 0: no limit [default: 0]
    #[arg(long, value_name = "N")]
    user_requests_per_second: Option<String>,
    /// Most subscriptions that have metrics of their own: the longest ones [default: 1000]
    #[arg(long, value_name = "N")]
    metrics_subscriptions_max: Option<String>,
    /// Publishing stops when the disk of the log or of the state has less than this left: settling, purging
    /// and deleting need it [default: 256MiB]
    #[arg(long, value_name = "SIZE")]
    disk_reserve: Option<String>,
    /// Threads for clients and consensus, up to 1024; 0: one for each core. A quiet node uses one of them.
    /// With 1 a slow read of the disk delays everything [default: 0]
    #[arg(long, value_name = "N")]
    threads: Option<String>,
    /// The leader speaks to its followers this often [default: 100ms]
    #[arg(long, value_name = "DURATION")]
    heartbeat: Option<String>,
    /// A silent leader is replaced within twice this [default: 800ms]
    #[arg(long, value_name = "DURATION")]
    election_timeout: Option<String>,
    /// A leader hands over when something waits for its log's disk and for so long nothing gets there, at
    /// least 500ms [default: 5s]
    #[arg(long, value_name = "DURATION")]
    log_stall_after: Option<String>,
    /// Most bytes a second of a snapshot for a member that catches up, 1MiB or more; 0: no limit [default: 0]
    #[arg(long, value_name = "SIZE")]
    snapshot_rate: Option<String>,
    /// The leader has a member compacted whose state has more free pages than this, and than it uses;
    /// 0: never [default: 0]
    #[arg(long, value_name = "SIZE")]
    compact_above: Option<String>,
    /// The leader writes backups into this directory, or below s3://BUCKET/FOLDER [default: none]
    #[arg(long, value_name = "DIR|URL")]
    backup_to: Option<String>,
    /// Time from one of them to the next, 1s or more [default: 1h]
    #[arg(long, value_name = "DURATION")]
    backup_every: Option<String>,
    /// How many of them are kept; 0: all [default: 24]
    #[arg(long, value_name = "N")]
    backup_keep: Option<String>,
    /// Most bytes a second of one of them, 64KiB or more; 0: no limit [default: 64MiB]
    #[arg(long, value_name = "SIZE")]
    backup_rate: Option<String>,
    /// A cluster begins with this backup if all nodes of --bootstrap are new; otherwise it is not looked at
    #[arg(long, value_name = "FILE|URL")]
    restore_from: Option<String>,
    /// The node's certificate, for clients and other nodes. It has the name quorate://CLUSTER/node/NAME:
    /// `quorate tls issue` makes one. Files are read again when they change
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// Its key
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// Clients need a certificate that one of these signed
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<String>,
    /// Who signs the certificates of the cluster's nodes
    #[arg(long, value_name = "FILE")]
    tls_peer_ca: Option<String>,
    /// As long as there are no users, only who shows the token in this file may do anything: it makes the
    /// first administrator. Afterwards the file is not needed. Any line of 32 characters or more
    #[arg(long, value_name = "FILE")]
    first_token_file: Option<String>,
    /// Accept tokens that another service signs (JWT): who issues them, as their claim `iss` has it
    #[arg(long, value_name = "NAME")]
    jwt_issuer: Option<String>,
    /// For whom they are, as their claim `aud` has it
    #[arg(long, value_name = "NAME")]
    jwt_audience: Option<String>,
    /// The issuer's public keys, a JWK set: a file, which is read again when it changes, or the https address
    /// at which the issuer has them
    #[arg(long, value_name = "FILE|URL")]
    jwt_keys: Option<String>,
    /// Listen beyond this host although everybody who reaches the node may connect
    #[arg(long)]
    insecure: bool,
    /// What is logged: error, warn, info, debug or trace, also for single modules, as in
    /// info,quorate_raft=debug. SIGHUP reads it again from the file [default: info]
    #[arg(long, value_name = "LEVELS")]
    log: Option<String>,
    /// text, or json: an object a line [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// A collector of OpenTelemetry, such as http://127.0.0.1:4317, for traces by OTLP over gRPC. A message
    /// has spans if its publisher records the trace [default: none]
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// A TOML file with these settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Show the settings that apply and where they come from, and end
    #[arg(long)]
    print_config: bool,
    /// The settings as [`Args::runtime`] found them: their file may be a pipe, which can be read only once.
    #[arg(skip)]
    first: Option<Result<Settings, settings::Error>>,
}

impl Args {
    /// The runtime that the settings ask for. [`run`] reports what is wrong with them.
    pub fn runtime(&mut self) -> std::io::Result<Runtime> {
        let settings = self.first.insert(Settings::gather(self.flags(), self.config.as_deref()));
        let threads = settings.as_ref().map_or(Ok(0), Settings::threads);
        let mut runtime = Builder::new_multi_thread();
        match threads {
            Ok(0) | Err(_) => {}
            Ok(1) => return Builder::new_current_thread().enable_all().build(),
            Ok(threads) => _ = runtime.worker_threads(threads),
        }
        // No other worker can take a task from the LIFO slot of one that blocks in a disk read.
        #[cfg(tokio_unstable)]
        runtime.disable_lifo_slot();
        runtime.enable_all().build()
    }

    fn flags(&self) -> BTreeMap<&'static str, String> {
        let given = [
            ("name", &self.name),
            ("data-dir", &self.data_dir),
            ("client-addr", &self.client_addr),
            ("peer-addr", &self.peer_addr),
            ("http-addr", &self.http_addr),
            ("advertise-client-addr", &self.advertise_client_addr),
            ("advertise-peer-addr", &self.advertise_peer_addr),
            ("bootstrap", &self.bootstrap),
            ("join", &self.join),
            ("rejoin", &self.rejoin.then(|| "true".to_owned())),
            ("pod-uid", &self.pod_uid),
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
            ("insecure", &self.insecure.then(|| "true".to_owned())),
            ("log", &self.log),
            ("log-format", &self.log_format),
            ("otlp-endpoint", &self.otlp_endpoint),
        ];
        given.into_iter().filter_map(|(key, value)| Some((key, value.clone()?))).collect()
    }
}

/// Serves until SIGTERM or SIGINT.
pub async fn run(mut args: Args) -> Result<(), Failure> {
    let (print_config, first) = (args.print_config, args.first.take());
    let gather = move || Settings::gather(args.flags(), args.config.as_deref());
    let settings = first.unwrap_or_else(&gather).map_err(wrong)?;
    if print_config {
        return print_line(settings.print().trim_end());
    }
    let mut config = settings.config().map_err(wrong)?;
    settings.threads().map_err(wrong)?;
    // openraft's first histogram computes 26 MB of tables. That takes as long as opening the log.
    let tables = async { drop(base2histogram::Histogram::<()>::new()) };
    drop(Threads.run("quorate-tables", Box::pin(tables)));
    let backups = settings.backups().map_err(wrong)?;
    let first_backup = settings.place("restore-from").map_err(wrong)?;
    let collector = settings.otlp_endpoint().map(|endpoint| Collector::at(endpoint, &config.name));
    let collector = collector.transpose().map_err(|e| wrong(e.into()))?.map(Arc::new);
    let levels = log::to_stderr(settings.log().map_err(wrong)?);
    fit_descriptors(&mut config, 1);
    let name = config.name.clone();
    let stop = NodeStop::listen(move || match gather().and_then(|settings| settings.log()) {
        Ok(_) if log::by_variable().is_some() => tracing::info!("SIGHUP: RUST_LOG decides what is logged"),
        Ok(log) => {
            levels.set(log.levels);
            tracing::info!("SIGHUP: the levels of the log are as the settings have them now");
        }
        Err(e) => tracing::warn!("SIGHUP: the levels of the log stay as they are: {e}"),
    })
    .await?;
    let traces = collector.clone().map(|collector| collector as Arc<dyn Traces>);
    let first_backup = first_backup.map(|place| Arc::new(move || place.read()) as _);
    let parts = Components { traces, first_backup, backups, ..Components::system() };
    let recent = Arc::new(Recent { settings: settings.print() });
    let _watchdog = systemd::watchdog();
    let ended = loop {
        let ended = serve(&config, &parts, recent.clone(), &stop).await?;
        let Err(Fatal::Recovers { .. }) = &ended else { break ended };
        once_let_go(|| quorate_node::offline::recover(&config, &parts)).await?;
        tracing::warn!("{name} is the only member now, with the log that it had");
    };
    if let Some(collector) = collector {
        Threads.run("quorate-traces", Box::pin(async move { collector.flush() })).join().await;
    }
    let Err(why) = ended else { return Ok(()) };
    let begin_anew = async || pod::begin_anew(&config).map_err(StartError::from);
    if matches!(why, Fatal::Removed { .. }) && once_let_go(begin_anew).await? {
        return Err(Failure::new(why.to_string(), "start it again: in this pod it joins as a new member"));
    }
    Err(failed(&name, config.pod_uid.is_some(), &why))
}

/// Runs the node until it is to stop, or cannot go on.
async fn serve(
    config: &Config,
    parts: &Components,
    recent: Arc<Recent>,
    stop: &NodeStop,
) -> Result<Result<(), Fatal>, Failure> {
    let node = tokio::select! {
        biased;
        () = stop.asked() => return Ok(Ok(())),
        started = Node::start(config.clone(), parts.clone()) => started.map_err(|e| not_started(&e))?,
    };
    node.service().runs_in(recent);
    print_line(&format!("ready {} serves clients on {}", config.name, node.client_addr()))?;
    systemd::ready();
    let ended = tokio::select! {
        biased;
        () = stop.asked() => Ok(()),
        why = node.shard().replica.ended() => Err(why),
    };
    // Whoever is to go on needs the time to close its files.
    if matches!(&ended, Err(why) if !matches!(why, Fatal::Recovers { .. })) {
        end_in_time();
    }
    tracing::info!("stopping");
    if ended.is_ok() {
        systemd::stopping();
        node.drain().await;
    }
    node.shutdown().await;
    Ok(ended)
}

/// Does something to the directory of a node that was shut down, when the last thing that the node had begun
/// has let go of it: an answer that was on its way may hold it for a moment longer than the node.
async fn once_let_go<T>(attempt: impl AsyncFn() -> Result<T, StartError>) -> Result<T, Failure> {
    let until = Instant::now() + LETS_GO_WITHIN;
    loop {
        match attempt().await {
            Err(StartError::Storage(quorate_storage::Error::InUse { .. })) if Instant::now() < until => {
                tokio::time::sleep(LETS_GO_WITHIN / 100).await;
            }
            done => return done.map_err(|e| not_started(&e)),
        }
    }
}

/// Lets a node have as many connections of clients as it was told, and as the system gives it descriptors
/// for. `nodes` share them.
pub(super) fn fit_descriptors(config: &mut Config, nodes: u64) {
    let (wanted, all) = (config.client_connections_max, descriptors::raise());
    config.client_connections_max = descriptors::for_clients(wanted, all, nodes);
    let client_connections_max = config.client_connections_max;
    if client_connections_max < wanted {
        tracing::warn!(
            client_connections_max,
            wanted,
            "the limit on open files leaves fewer connections for clients"
        );
    }
}

fn wrong(e: settings::Error) -> Failure {
    let action = match &e {
        settings::Error::File { .. } => {
            "correct the file that --config names; `quorate serve --help` lists the settings".into()
        }
        settings::Error::Invalid(Invalid { key, .. }) => {
            let variable = settings::variable(key);
            format!(
                "give --{key}, the variable {variable}, or {key} in the file of --config; --print-config shows what applies"
            )
        }
    };
    Failure::usage(e.to_string(), action)
}

/// A node that cannot go on.
fn failed(name: &str, is_in_pod: bool, why: &Fatal) -> Failure {
    if let Fatal::Removed { .. } = why {
        let action = match is_in_pod {
            true => "if it is to be a member again, delete its pod: in the next one it joins as a new member",
            false => {
                "if it is to be a member again, give it an empty data directory and start it with --join"
            }
        };
        return Failure { code: REMOVED, ..Failure::new(why.to_string(), action) };
    }
    if let Fatal::Unreadable { .. } = why {
        let action = "start the node again with a program of the version that the other nodes run; its data is as it was";
        return Failure { code: UNREADABLE, ..Failure::new(format!("{name} has stopped: {why}"), action) };
    }
    if let Fatal::Differs { .. } = why {
        let action = "look at its memory and disk; remove the member and let it join as a new one, with an empty data directory";
        return Failure { code: DIFFERS, ..Failure::new(format!("{name} has stopped: {why}"), action) };
    }
    if let Fatal::TooLarge { .. } = why {
        let action = "start it again: it follows whom the others have elected. Report it, since no entry should be so large";
        return Failure::new(format!("{name} has stopped: {why}"), action);
    }
    let action = "look at the disk; if its data is damaged, remove the member and let it join as a new one. The other \
                  nodes have what was acknowledged";
    Failure::new(format!("{name} has stopped: {why}"), action)
}

/// A node that does not start. What to do stands in the error itself where there is more than one thing.
pub(super) fn not_started(e: &StartError) -> Failure {
    match e {
        StartError::Config(_) | StartError::NoCluster => Failure::usage(e.to_string(), ""),
        StartError::OtherName { .. } => {
            Failure::new(e.to_string(), "give --name as it was, or another --data-dir")
        }
        StartError::Storage(quorate_storage::Error::Disk { .. }) => Failure::new(
            e.to_string(),
            "check that --data-dir names a directory that may be written to, on a disk that works",
        ),
        StartError::Storage(quorate_storage::Error::NewerFormat { .. })
        | StartError::Raft(quorate_raft::Error::NewerState { .. } | quorate_raft::Error::Unreadable(_)) => {
            Failure { code: UNREADABLE, ..Failure::new(e.to_string(), "") }
        }
        _ => Failure::new(e.to_string(), ""),
    }
}
