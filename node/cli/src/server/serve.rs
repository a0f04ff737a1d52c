//! `quorate serve`: runs one node.

use std::sync::Arc;
use std::time::Duration;

use quorate_node::config::Invalid;
use quorate_node::descriptors;
use quorate_node::service::traces::Traces;
use quorate_node::{Components, Config, Node, StartError, pod};
use quorate_raft::Fatal;
use quorate_storage::disk::{DiskRunner as _, Threads};
use quorate_storage::{DataDir, left_out, shard_dirs};
use tokio::time::Instant;

pub use super::flags::Args;
use super::gateways::{GatewayConfig, Gateways};
use super::recent::Recent;
use super::settings::{self, Settings};
use super::stop::{NodeStop, start_exit_deadline};
use super::traces::Collector;
use super::{log, systemd};
use crate::Failure;
use crate::output::print_line;

/// Exit code of a node that was removed from the cluster. Restarting it does not help.
const REMOVED: u8 = 8;
/// Exit code of a node whose release is too old or too new for the cluster's data format.
const UNREADABLE: u8 = 7;
/// Exit code of a node whose state has diverged from the other replicas. The node should not be
/// restarted automatically, because that would hide the divergence from alerts.
const DIFFERS: u8 = 9;

/// How long a stopped node may take to release its data directory.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves until SIGTERM or SIGINT.
pub async fn run(mut args: Args) -> Result<(), Failure> {
    let print_config = args.print_config;
    let first = args.first.take();
    let gather = move || Settings::gather(args.flags(), args.config.as_deref());
    let settings = first.unwrap_or_else(&gather).map_err(invalid_settings)?;
    if print_config {
        return print_line(settings.print().trim_end());
    }
    let mut config = settings.config().map_err(invalid_settings)?;
    settings.threads().map_err(invalid_settings)?;
    let mut gateways = settings
        .gateways()
        .map_err(|e| invalid_settings(e.into()))?;
    let kafka = settings.kafka().map_err(|e| invalid_settings(e.into()))?;
    let transport = settings
        .transport()
        .map_err(|e| invalid_settings(e.into()))?;
    // Precompute openraft's 26 MB of histogram tables on another thread. Computing them takes as
    // long as opening the log.
    let tables = async { drop(base2histogram::Histogram::<()>::new()) };
    drop(Threads.run("quorate-tables", Box::pin(tables)));
    let backups = settings.backups().map_err(invalid_settings)?;
    let first_backup = settings.place("restore-from").map_err(invalid_settings)?;
    let collector = settings
        .otlp_endpoint()
        .map(|endpoint| Collector::at(endpoint, &config.name));
    let collector = collector
        .transpose()
        .map_err(|e| invalid_settings(e.into()))?
        .map(Arc::new);
    let levels = log::init_stderr_logging(settings.log().map_err(invalid_settings)?);
    warn_of_dev_directory(&config);
    cap_connections_to_file_limit(&mut config, 1);
    gateways.cap_connections(&config);
    let name = config.name.clone();
    let stop = NodeStop::listen(move || match gather().and_then(|settings| settings.log()) {
        Ok(_) if log::env_levels().is_some() => {
            tracing::info!("SIGHUP: log levels unchanged because RUST_LOG overrides them")
        }
        Ok(log) => {
            levels.set(log.levels);
            tracing::info!("SIGHUP: reloaded the log levels");
        }
        Err(e) => tracing::warn!("SIGHUP: failed to reload the log levels: {e}"),
    })
    .await?;
    let traces = collector
        .clone()
        .map(|collector| collector as Arc<dyn Traces>);
    let first_backup = first_backup.map(|place| Arc::new(move || place.read()) as _);
    let fetch_keys = Some(Arc::new(super::jwks::fetch) as _);
    let http_api = Some(quorate_http::routes as _);
    let parts = Components {
        transport,
        traces,
        first_backup,
        backups,
        fetch_keys,
        http_api,
        commit: crate::build_info::COMMIT,
        ..Components::system()
    };
    let recent = Arc::new(Recent {
        settings: settings.print(),
    });
    let _watchdog = systemd::spawn_watchdog();
    let ended = loop {
        let ended = serve(&config, &parts, &gateways, &kafka, recent.clone(), &stop).await?;
        if ended.as_ref().is_err_and(|why| should_rejoin(why, &config)) {
            retry_while_in_use(async || {
                DataDir::open(&config.data_dir)
                    .map(drop)
                    .map_err(StartError::from)
            })
            .await?;
            continue;
        }
        let Err(Fatal::Recovers { .. }) = &ended else {
            break ended;
        };
        retry_while_in_use(|| quorate_node::offline::recover(&config, &parts)).await?;
        tracing::warn!("{name} is now the only member, recovered from its own log");
    };
    if let Some(collector) = collector {
        Threads
            .run("quorate-traces", Box::pin(async move { collector.flush() }))
            .join()
            .await;
    }
    match ended {
        Ok(()) => Ok(()),
        Err(why) => handle_fatal(&config, &why).await,
    }
}

/// Returns the failure for a fatal error. If the node was removed from the cluster and now runs in
/// a new pod, first prepares its data directory for rejoining.
async fn handle_fatal(config: &Config, why: &Fatal) -> Result<(), Failure> {
    let begin_anew = async || pod::begin_anew(config).map_err(StartError::from);
    if matches!(why, Fatal::Removed { .. }) && retry_while_in_use(begin_anew).await? {
        return Err(Failure::new(
            why.to_string(),
            "restart the node: in this pod it will join as a new member",
        ));
    }
    Err(fatal_failure(config, why))
}

/// Whether this node should restart as a new node, because a recovery or a demotion excluded it.
fn should_rejoin(why: &Fatal, config: &Config) -> bool {
    matches!(why, Fatal::Removed { .. }) && left_out::is_to_rejoin(&config.data_dir)
}

fn warn_of_dev_directory(config: &Config) {
    let first = config.data_dir.join("n1");
    if DataDir::is_at(&first) && !DataDir::is_at(&config.data_dir) {
        let first = first.display();
        tracing::warn!(
            "starting without data; to use the data in {first}, run `quorate dev` instead"
        );
    }
}

/// Runs the node until a stop signal or a fatal error.
async fn serve(
    config: &Config,
    parts: &Components,
    gateways: &GatewayConfig,
    kafka: &quorate_kafka::Config,
    recent: Arc<Recent>,
    stop: &NodeStop,
) -> Result<Result<(), Fatal>, Failure> {
    let node = tokio::select! {
        biased;
        () = stop.requested() => return Ok(Ok(())),
        started = Node::start(config.clone(), parts.clone()) => {
            started.map_err(|e| start_failure(&e))?
        }
    };
    node.service().runs_in(recent);
    let gateways = Gateways::start(&node, config, gateways);
    let _kafka = quorate_kafka::Gateway::start(&node, kafka.clone());
    print_line(&format!(
        "ready {} serves clients on {}",
        config.name,
        node.client_addr()
    ))?;
    systemd::notify_ready();
    let ended = tokio::select! {
        biased;
        () = stop.requested() => Ok(()),
        why = node.ended() => Err(why),
    };
    // Start the exit deadline only if the process is about to exit. A node that restarts within
    // this process needs time to close its files.
    if matches!(&ended, Err(why) if !matches!(why, Fatal::Recovers { .. }) && !should_rejoin(why, config))
    {
        start_exit_deadline();
    }
    tracing::info!("stopping");
    gateways.stop().await;
    if ended.is_ok() {
        systemd::notify_stopping();
        node.drain().await;
    }
    node.shutdown().await;
    Ok(ended)
}

/// Retries an operation while a stopped node's data directory is still in use. An in-flight
/// response may keep the directory open briefly after shutdown.
async fn retry_while_in_use<T>(
    attempt: impl AsyncFn() -> Result<T, StartError>,
) -> Result<T, Failure> {
    let until = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match attempt().await {
            Err(StartError::Storage(quorate_storage::Error::InUse { .. }))
                if Instant::now() < until =>
            {
                tokio::time::sleep(RELEASE_TIMEOUT / 100).await;
            }
            done => return done.map_err(|e| start_failure(&e)),
        }
    }
}

/// Lowers a node's client connection limit to fit the open file limit. `nodes` is the number of
/// nodes in this process that share the open file limit.
pub(super) fn cap_connections_to_file_limit(config: &mut Config, nodes: u64) {
    let wanted = config.client_connections_max;
    let all = descriptors::raise();
    config.client_connections_max = descriptors::for_clients(wanted, all, nodes);
    let client_connections_max = config.client_connections_max;
    config.spare_descriptors =
        descriptors::for_clients(usize::MAX, all, nodes) - client_connections_max;
    if client_connections_max < wanted {
        tracing::warn!(
            client_connections_max,
            wanted,
            "the open file limit reduces the maximum number of client connections"
        );
    }
}

fn invalid_settings(e: settings::Error) -> Failure {
    let action = match &e {
        settings::Error::File { .. } => {
            "correct the --config file; `quorate serve --help` lists the settings".into()
        }
        settings::Error::Invalid(Invalid { key, .. }) => {
            let variable = settings::env_variable_name(key);
            format!(
                "set --{key}, the environment variable {variable}, or {key} in the --config file; \
                 --print-config shows the effective settings"
            )
        }
    };
    Failure::usage(e.to_string(), action)
}

/// Appended to hints that tell the user to stop using a data directory.
const KEEP_DIRECTORY_HINT: &str = "Keep the old directory: it may hold the last copy of messages, unless `quorate cluster status` \
                    shows all voters of every shard and none was recovered or restored since. `quorate inspect` \
                    can extract them";

/// The hint for a node that was removed.
fn removal_hint(config: &Config) -> String {
    if config.pod_uid.is_some() {
        return "to add it back, delete its pod, but not its volume: the new pod joins as a new member"
            .into();
    }
    let rejoin = "to add it back, start it with --join and another, empty data directory";
    if left_out::is_marked(&config.data_dir) {
        format!(
            "{rejoin}. Keep this one: a recovery left it out, so it may hold the last copy of messages, which \
             `quorate inspect` can extract"
        )
    } else if shard_dirs::list(&config.data_dir).is_ok_and(|ids| ids.is_empty()) {
        rejoin.into()
    } else {
        format!("{rejoin}. {KEEP_DIRECTORY_HINT}")
    }
}

/// Maps a fatal error to a failure, with its exit code and hint.
fn fatal_failure(config: &Config, why: &Fatal) -> Failure {
    let name = &config.name;
    if let Fatal::Removed { .. } = why {
        return Failure {
            code: REMOVED,
            ..Failure::new(why.to_string(), removal_hint(config))
        };
    }
    if let Fatal::Unreadable { .. } = why {
        let action =
            "restart the node with the version that the other nodes run; its data is unchanged";
        return Failure {
            code: UNREADABLE,
            ..Failure::new(format!("{name} has stopped: {why}"), action)
        };
    }
    if let Fatal::Differs { .. } = why {
        let action = format!(
            "check its memory and disk, then start it with another, empty data directory. {KEEP_DIRECTORY_HINT}"
        );
        return Failure {
            code: DIFFERS,
            ..Failure::new(format!("{name} has stopped: {why}"), action)
        };
    }
    if let Fatal::TooLarge { .. } = why {
        let action = "restart it: it will follow the newly elected leader. Report this as a bug, since no \
             entry should be this large";
        return Failure::new(format!("{name} has stopped: {why}"), action);
    }
    let action = "check the disk, and keep the directory. If its data is corrupt, start the node with --rejoin, \
                  which sets only the damaged replica aside";
    Failure::new(format!("{name} has stopped: {why}"), action)
}

/// Maps a start error to a failure. Errors with several possible remedies carry their own hint.
pub(super) fn start_failure(e: &StartError) -> Failure {
    match e {
        StartError::Config(_) | StartError::NoCluster => Failure::usage(e.to_string(), ""),
        StartError::Restore(why) if why.starts_with("failed to read") => Failure::new(
            e.to_string(),
            "check that the backup exists and is readable; for S3, also check the AWS_… variables",
        ),
        StartError::OtherName { .. } => Failure::new(
            e.to_string(),
            "use the original --name, or another --data-dir",
        ),
        StartError::Storage(quorate_storage::Error::Disk { .. }) => Failure::new(
            e.to_string(),
            "check that --data-dir is a writable directory on a working disk",
        ),
        StartError::Storage(quorate_storage::Error::NewerFormat { .. })
        | StartError::Raft(
            quorate_raft::Error::NewerState { .. } | quorate_raft::Error::Unreadable(_),
        ) => Failure {
            code: UNREADABLE,
            ..Failure::new(e.to_string(), "")
        },
        _ => Failure::new(e.to_string(), ""),
    }
}
