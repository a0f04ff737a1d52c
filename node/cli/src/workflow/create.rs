//! `quorate workflow create`: creates a workflow with explicit settings.

use std::time::Duration;

use quorate_client::{Forward, QueueSpec, SubscriptionSettings};
use serde_json::json;

use super::Untyped;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::units::{duration, parse_duration_range, size};
use crate::{Failure, partition};

#[derive(clap::Args)]
#[command(after_help = "\
A workflow is a queue, so `quorate queue update`, `queue show` and `queue delete` apply to it.

Examples:
  Keep finished runs for a month, and park a run after three failures of a step:
    quorate workflow create refunds --keep-runs 30d --max-attempts 3
  Spread the runs over partitions:
    quorate workflow create imports --partitions 4 --shards 1
")]
pub(crate) struct Args {
    /// The workflow's name.
    name: String,
    /// How long a finished run is kept. Its id cannot be reused during that time [default: 7d].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    keep_runs: Option<Duration>,
    /// Failures of a step, or of the workflow's code, after which a run parks [default: 10].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,
    /// The first and the longest delay before retrying a failure [default: 1s..60s].
    #[arg(long, value_name = "FIRST..LAST", value_parser = parse_duration_range)]
    backoff: Option<(Duration, Duration)>,
    /// How long a worker that stops responding keeps its runs [default: 30s].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lease: Option<Duration>,
    /// The queue that receives signals which a run never consumed.
    #[arg(long, value_name = "QUEUE")]
    unread: Option<String>,
    /// A run parks once its journal has this many entries [default: 25000].
    #[arg(long, value_name = "N")]
    journal_entries: Option<u64>,
    /// A run parks once its journal has this size [default: 64MiB].
    #[arg(long, value_name = "SIZE", value_parser = size)]
    journal_bytes: Option<u64>,
    /// Spread the runs over this many partitions, by key or else by id. It cannot be changed later
    /// [default: 1].
    #[arg(long, value_name = "P", value_parser = partition::count_parser())]
    partitions: Option<u32>,
    /// Use at most this many shards, if the namespace needs more partitions [default: a data shard
    /// for each].
    #[arg(
        long,
        value_name = "N",
        value_parser = partition::shard_count_parser(),
        requires = "partitions"
    )]
    shards: Option<u32>,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let subscription = SubscriptionSettings {
        max_attempts: args.max_attempts,
        backoff: args.backoff,
        lease: args.lease,
        forward: Forward {
            dropped: args.unread,
            ..Forward::default()
        },
        ..SubscriptionSettings::default()
    };
    let partitions = args.partitions.filter(|count| *count > 1).unwrap_or(0);
    let mut spec = QueueSpec::new()
        .default_subscription(subscription)
        .partitions(partitions)
        .shards(args.shards.unwrap_or(0));
    spec.keep_runs = args.keep_runs;
    spec.journal_entries = args.journal_entries;
    spec.journal_bytes = args.journal_bytes;
    let client = args.options.connect().await?;
    let workflow: Untyped = client.workflow_ref(&args.name);
    let created = match partitions {
        0 => workflow.create(&spec).await?,
        _ => partition::warn_on_first_data_shard(&client, workflow.create(&spec)).await?,
    };
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "created": created.created })),
        Format::Table if created.created => print_line(&format!("created {}", args.name)),
        Format::Table => print_line(&format!(
            "{} already exists with the same settings",
            args.name
        )),
    }
}
