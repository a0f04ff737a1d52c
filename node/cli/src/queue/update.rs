//! `quorate queue update`: changes the given settings of a queue and keeps the rest.

use quorate_client::Client;
use serde_json::json;

use super::flags::UpdateFlags;
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};
use crate::partition;
use crate::sub::settings::SubFlags;
use crate::sub::update::update_sub;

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
  Partition a running queue, in order:
    quorate queue update shipping --partitions 2 --shards 1
")]
pub(crate) struct Args {
    /// The queue.
    name: String,
    #[command(flatten)]
    settings: UpdateFlags,
    #[command(flatten)]
    schema: crate::schema::QueueSchema,
    /// Divide the queue into up to 1024 partitions, keeping order. Raising the number later
    /// requires --remap-keys, and it can never be lowered.
    #[arg(long, value_name = "P", value_parser = partition::count_parser())]
    partitions: Option<u32>,
    /// Accept that keys move to other partitions, while their stored messages, ids and local KV
    /// keys stay.
    #[arg(long, requires = "partitions")]
    remap_keys: bool,
    /// Let new partitions deliver although older messages are left, and let parked ones be
    /// redriven. Their keys lose their order.
    #[arg(long, conflicts_with = "partitions")]
    release: bool,
    /// Use at most this many shards, 1 to 64, if the namespace needs more partitions. 1 keeps them
    /// in the namespace's own shard [default: a data shard for each].
    #[arg(
        long,
        value_name = "N",
        value_parser = partition::shard_count_parser(),
        requires = "partitions"
    )]
    shards: Option<u32>,
    #[command(flatten)]
    default_subscription: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.connect().await?;
    let remaps = check_repartition(&client, &args).await?;
    args.settings.apply(&client, &args.name).await?;
    set_schema(&client, &args).await?;
    if args.default_subscription.is_given() {
        update_sub(&client, &args.name, "default", &args.default_subscription).await?;
    }
    // Partition the queue last, because the other options may remove settings that a partitioned
    // queue cannot have.
    if let Some(partitions) = args.partitions.filter(|count| *count > 1) {
        let queues = client.queues();
        let shards = args.shards.unwrap_or(0);
        partition::warn_on_first_data_shard(
            &client,
            queues.repartition(&args.name, partitions, shards, args.remap_keys),
        )
        .await?;
    }
    if args.release {
        release_new_partitions(&client, &args.name).await?;
    }
    if remaps {
        warn(REMAPPING);
    }
    super::check::print_warnings(&client, &args.name).await;
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "updated": true })),
        Format::Table => print_line(&format!("updated {}", args.name)),
    }
}

async fn set_schema(client: &Client, args: &Args) -> Result<(), Failure> {
    if args.schema == Default::default() {
        return Ok(());
    }
    // Check that the queue exists first, so that a mistyped name registers no schema.
    let queues = client.queues();
    queues.partitions(&args.name).await?;
    let id = args.schema.register(client, &args.name).await?;
    let set = |mut spec: quorate_client::QueueSpec| {
        spec.schema_id = id;
        Ok(spec)
    };
    queues.modify(&args.name, set).await?;
    Ok(())
}

async fn release_new_partitions(client: &Client, name: &str) -> Result<(), Failure> {
    if client.queues().partitions(name).await? == 0 {
        return Err(Failure::new(
            format!("queue {name:?} has no partitions, so nothing waits"),
            "leave out --release",
        ));
    }
    Ok(client.queues().release_partitions(name).await?)
}

/// Validates `--partitions` before anything is changed. Returns whether keys will move to other
/// partitions at once. If they do, per-key order is not preserved.
async fn check_repartition(client: &Client, args: &Args) -> Result<bool, Failure> {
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
    if wanted > now && now > 1 && !args.remap_keys {
        return Err(Failure::usage(
            format!("with {wanted} partitions instead of {now}, {REMAPPING}"),
            "add --remap-keys to accept that",
        ));
    }
    Ok(wanted > now && args.remap_keys)
}
