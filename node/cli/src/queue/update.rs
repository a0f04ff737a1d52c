//! `quorate queue update`: changes the given settings of a queue and keeps the rest.

use std::time::Duration;

use quorate_client::{Client, QueueInfo};
use serde_json::json;

use super::compression::{self, CompressionArg};
use super::retain::{self, Rule, rule};
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};
use crate::partition;
use crate::sub::settings::{FullArg, SubFlags};
use crate::sub::update::update_sub;
use crate::units::{duration, size};

const REMAPPING: &str = "most keys move to another partition, while their stored messages stay. A key keeps its \
    order only if you stop the producers and drain the queue first. Ids are not deduplicated against messages \
    in a former partition, and local KV keys and fencing tokens do not follow their message keys";

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Allow more time and more attempts per message:
    quorate queue update orders --lease 2m --max-attempts 10
  Reject publishes once the backlog reaches a million messages:
    quorate queue update orders --max-length 1000000 --on-full reject
  Replace the queue's routes:
    quorate queue update orders --route 'orders.*.paid' --route 'bills.>'
  Raise the number of partitions of a drained queue:
    quorate queue update shipping --partitions 4 --shards 1 --remap-keys
")]
pub(crate) struct Args {
    /// The queue.
    name: String,
    /// Default message TTL, counted from when a message becomes due; 0: never expire. Applies only
    /// to messages published from now on.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    ttl: Option<Duration>,
    /// Enable or disable message priorities.
    #[arg(long, value_name = "BOOL")]
    priorities: Option<bool>,
    /// Maximum backlog of any one subscription, in messages; 0: no limit.
    #[arg(long, value_name = "N")]
    max_length: Option<u64>,
    /// Maximum backlog of any one subscription, in bytes; 0: no limit.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<u64>,
    /// Overflow policy when --max-length or --max-bytes is reached.
    #[arg(long, value_enum)]
    on_full: Option<FullArg>,
    /// Retention rule: until-done, for:7d, size:10GiB, count:1000000 or latest-per-key; may be
    /// repeated. Replaces the current rules, except that latest-per-key is fixed at creation.
    /// Without until-done, the other rules (such as for:7d alone) also drop unread messages. To
    /// keep acknowledged messages for a week and never drop unread ones, use
    /// `--retain until-done --retain for:7d`.
    #[arg(long, value_name = "RULE", value_parser = rule)]
    retain: Vec<Rule>,
    /// Route messages whose subject matches this pattern into the queue; may be repeated. Replaces
    /// all current routes.
    #[arg(long, value_name = "PATTERN")]
    route: Vec<String>,
    /// Remove all routes.
    #[arg(long, conflicts_with = "route")]
    no_routes: bool,
    /// Size of the message history kept for `quorate trace`, 64KiB to 1GiB; 0: no tracing.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    trace: Option<u64>,
    /// How batches of 4 KiB or more are stored and replicated from now on.
    #[arg(long, value_enum)]
    compression: Option<CompressionArg>,
    /// Raise the number of partitions, up to 1024; requires --remap-keys. It can never be lowered.
    #[arg(long, value_name = "P", value_parser = partition::count())]
    partitions: Option<u32>,
    /// Accept that keys move to other partitions, while their stored messages, ids and local KV
    /// keys stay.
    #[arg(long, requires = "partitions")]
    remap_keys: bool,
    /// Use at most this many shards, 1 to 64, if the namespace needs more partitions. 1 keeps them
    /// in the namespace's own shard [default: a data shard for each].
    #[arg(long, value_name = "N", value_parser = partition::shards(), requires = "partitions")]
    shards: Option<u32>,
    #[command(flatten)]
    default_subscription: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.connect().await?;
    let remaps = remaps(&client, &args).await?;
    let limits = args.max_length.is_some() || args.max_bytes.is_some() || args.on_full.is_some();
    let routes = args.no_routes || !args.route.is_empty();
    let others = args.ttl.is_some() || args.priorities.is_some() || args.trace.is_some();
    if others || limits || !args.retain.is_empty() || routes {
        let QueueInfo {
            mut settings,
            revision,
            ..
        } = client.queues().show(&args.name).await?;
        // Zero removes the setting.
        settings.ttl = args.ttl.or(settings.ttl).filter(|ttl| !ttl.is_zero());
        settings.priorities = args.priorities.unwrap_or(settings.priorities);
        settings.max_length = args
            .max_length
            .or(settings.max_length)
            .filter(|limit| *limit != 0);
        settings.max_bytes = args
            .max_bytes
            .or(settings.max_bytes)
            .filter(|limit| *limit != 0);
        settings.trace_bytes = args
            .trace
            .or(settings.trace_bytes)
            .filter(|limit| *limit != 0);
        let limited = settings.max_length.is_some() || settings.max_bytes.is_some();
        settings.on_full = FullArg::changed(args.on_full, limited, settings.on_full);
        if !args.retain.is_empty() {
            let mut given = retain::all(&args.retain)?;
            given.latest_per_key |= settings.retain.latest_per_key; // fixed at creation
            settings.retain = given;
        }
        if routes {
            settings.routes = args.route;
        }
        client
            .queues()
            .update(&args.name, &settings, revision)
            .await?;
    }
    compression::apply(args.compression, &client, &args.name).await?;
    if args.default_subscription.is_given() {
        update_sub(&client, &args.name, "default", &args.default_subscription).await?;
    }
    // Last, because the other options may remove what a partitioned queue cannot have.
    if let Some(partitions) = args.partitions.filter(|count| *count > 1) {
        let queues = client.queues();
        let shards = args.shards.unwrap_or(0);
        partition::warn_on_first_data_shard(
            &client,
            queues.repartition(&args.name, partitions, shards, args.remap_keys),
        )
        .await?;
    }
    if remaps {
        warn(REMAPPING);
    }
    super::check::warn_about(&client, &args.name).await;
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "updated": true })),
        Format::Table => print_line(&format!("updated {}", args.name)),
    }
}

/// Whether the number of partitions rises. Refuses what is not allowed before anything is changed.
async fn remaps(client: &Client, args: &Args) -> Result<bool, Failure> {
    let Some(wanted) = args.partitions else {
        return Ok(false);
    };
    let name = &args.name;
    let now = client.queues().partitions(&args.name).await?.max(1);
    if wanted < now {
        return Err(Failure::new(
            format!("queue {name:?} has {now} partitions, and their number cannot be lowered"),
            "create another queue, and fill it with `quorate copy`",
        ));
    }
    if wanted > 1 {
        args.default_subscription.limits.check_partitioned()?;
    }
    if wanted > now && !args.remap_keys {
        return Err(Failure::usage(
            format!("with {wanted} partitions instead of {now}, {REMAPPING}"),
            "add --remap-keys to accept that",
        ));
    }
    Ok(wanted > now)
}
