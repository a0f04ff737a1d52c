//! `quorate cluster restore`: creates the data directory of a new cluster's first node from a
//! backup.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_node::offline::{self, Later, Restored, Until};
use quorate_node::{Config, StartError};
use quorate_raft::hex;
use quorate_storage::Error;
use serde_json::json;

use super::place::Place;
use crate::output::{Format, print_json, print_line};
use crate::units::{human_size, ms, parse_time, rfc3339};
use crate::{Failure, stopped};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Create the first node of a new cluster:
    quorate cluster backup monday.backup
    quorate cluster restore monday.backup --name n1 --data-dir ./restored

Start the node with `quorate serve`. The other nodes join it with empty data
directories.
")]
pub(crate) struct Args {
    /// The backup: a file, s3://BUCKET/KEY, or - for standard input.
    path: Place,
    /// Data directory to create. It must not contain a node's data.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of the node that will use the directory.
    #[arg(long, default_value = "n1")]
    name: String,
    /// After restoring the backup, replay the log in this data directory, which belongs to a
    /// stopped node of the old cluster.
    #[arg(long, value_name = "DIR")]
    log_from: Option<PathBuf>,
    /// Last log entry to replay [default: the end of the log].
    #[arg(long, value_name = "INDEX", requires = "log_from")]
    to_index: Option<u64>,
    /// Replay the log only up to this time, such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", requires = "log_from", conflicts_with = "to_index", value_parser = parse_time)]
    to_time: Option<SystemTime>,
    /// Restore only this data shard, into the directory of a stopped node of the same cluster. Then
    /// start the node, and run `quorate shard refound`.
    #[arg(long, value_name = "ID", conflicts_with_all = ["log_from", "name"], value_parser = clap::value_parser!(u32).range(1..))]
    shard: Option<u32>,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    // Read the start of the backup first, so that a mistyped path leaves no data directory behind.
    let mut backup = args.path.read();
    let first = backup
        .try_next()
        .await
        .map_err(|why| Failure::new(why, args.path.access_hint()))?;
    let backup = stream::iter(first.map(Ok)).chain(backup).boxed();
    if let Some(id) = args.shard {
        let config = Config::new("", &args.data_dir);
        let restored =
            offline::restore_shard(&config, &stopped::offline_components(), backup, id).await;
        let Restored {
            identity, time_ms, ..
        } = restored.map_err(|e| restore_failure(&e))?;
        let name = identity.name;
        let time = rfc3339(time_ms);
        return match args.output {
            Format::Json => print_json(&json!({ "name": name, "shard": id, "time": time })),
            Format::Table => print_line(&format!(
                "restored shard {id} as of {time}. Start {name}, then run:\n  quorate shard refound {id} --on {name}"
            )),
        };
    }
    let former = match &args.log_from {
        Some(dir) => Some(stopped::open(dir, 0).await?),
        None => None,
    };
    let until = match (args.to_index, args.to_time) {
        (Some(index), _) => Until::Index(index),
        (None, Some(time)) => Until::Time(time.duration_since(UNIX_EPOCH).map_or(0, ms)),
        (None, None) => Until::End,
    };
    let config = Config::new(&args.name, &args.data_dir);
    let later = former.as_ref().map(|node| Later { node, until });
    let restored = offline::restore(&config, &stopped::offline_components(), backup, later).await;
    if let Some(former) = former {
        former.close().await;
    }
    print(
        &restored.map_err(|e| restore_failure(&e))?,
        &config,
        args.output,
    )
}

pub(super) fn print(
    Restored {
        identity,
        backup,
        index,
        time_ms,
    }: &Restored,
    config: &Config,
    output: Format,
) -> Result<(), Failure> {
    let cluster_id = hex(&identity.cluster_id);
    let former = hex(&backup.head.cluster_id);
    let time = rfc3339(*time_ms);
    let name = &config.name;
    let dir = config.data_dir.display();
    match output {
        Format::Json => print_json(&json!({
            "name": name,
            "cluster_id": cluster_id,
            "former_cluster_id": former,
            "index": index,
            "time": time,
        })),
        Format::Table => print_line(&format!(
            "restored cluster {former} into {dir}, up to entry {index} at {time}; later changes are not \
             included.\n\
             {name} is the only member of the new cluster {cluster_id}. Start it, then join the other \
             nodes:\n  \
             quorate serve --name {name} --data-dir {dir}"
        )),
    }
}

pub(super) fn restore_failure(error: &StartError) -> Failure {
    const FREE_SPACE_HINT: &str = "free up space on the disk of --data-dir, and restore again";
    match error {
        StartError::Config(_) => Failure::usage(error.to_string(), ""),
        StartError::Storage(Error::Identity { path, what }) if what.contains("already") => {
            Failure::new(
                format!("{} already contains a node's data", path.display()),
                "keep it, and set --data-dir to another, empty directory",
            )
        }
        StartError::Storage(Error::NoSpaceForSnapshot {
            needed_bytes,
            free_bytes,
            ..
        }) => {
            let [needed, free] = [*needed_bytes, *free_bytes].map(human_size);
            Failure::new(
                format!("the backup needs about {needed} of disk space, but only {free} is free"),
                FREE_SPACE_HINT,
            )
        }
        StartError::Storage(Error::Closed) => Failure::new("the disk is full", FREE_SPACE_HINT),
        StartError::Storage(Error::BadBackup { .. }) => {
            Failure::new(error.to_string(), "use another backup")
        }
        _ => Failure::new(error.to_string(), ""),
    }
}
