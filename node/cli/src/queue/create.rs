//! `quorate queue create`: creates a queue with its default subscription.

use std::time::Duration;

use quorate_client::{CreatedQueue, NewQueue, QueueInfo, QueueSettings, Reason, Retain};

use super::compression::{self, CompressionArg};
use super::retain::{self, Rule, rule};
use super::to_json;
use crate::Failure;
use crate::differs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition;
use crate::sub::settings::{self, FullArg, OrderArg, SubFlags};
use crate::units::{duration, size};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Create a work queue:
    quorate queue create orders
  Keep order per key; after five failures, park the message and its key:
    quorate queue create payments --order key --max-attempts 5 \\
      --on-exhausted park-key
  Divide a queue by key; without --shards 1, each partition gets a shard:
    quorate queue create clicks --order key --partitions 9 --shards 1
  Keep a one-week log of these subjects; older messages go even if unread:
    quorate queue create journal --retain for:7d --route 'orders.>'
")]
pub(crate) struct Args {
    /// Queue name: 1 to 240 bytes, without control characters or a space at either end.
    name: String,
    /// Default message TTL, counted from when a message becomes due; 0: never expire [default: 0].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    ttl: Option<Duration>,
    /// Enable message priorities; requires --order none.
    #[arg(long)]
    priorities: bool,
    /// Maximum backlog of any one subscription, in messages; at least 1 [default: no limit].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_length: Option<u64>,
    /// Maximum backlog of any one subscription, in bytes, such as 10GiB [default: no limit].
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<u64>,
    /// Overflow policy; requires --max-length or --max-bytes [default: reject].
    #[arg(long, value_enum)]
    on_full: Option<FullArg>,
    /// Retention rule: until-done, for:7d, size:10GiB, count:1000000 or latest-per-key; may be
    /// repeated. until-done keeps a message until every subscription has finished with it. Without
    /// until-done, the other rules (such as for:7d alone) also drop unread messages. To keep
    /// acknowledged messages for a week and never drop unread ones, use
    /// `--retain until-done --retain for:7d` [default: until-done].
    #[arg(long, value_name = "RULE", value_parser = rule)]
    retain: Vec<Rule>,
    /// Route messages whose subject matches this pattern into the queue, such as orders.*.created
    /// or orders.>; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    route: Vec<String>,
    /// Size of the message history kept for `quorate trace`, 64KiB to 1GiB [default: no tracing].
    #[arg(long, value_name = "SIZE", value_parser = size)]
    trace: Option<u64>,
    /// How batches of 4 KiB or more are stored and replicated. Limits count uncompressed bytes
    /// [default: lz4].
    #[arg(long, value_enum)]
    compression: Option<CompressionArg>,
    /// Delivery order of the default subscription.
    #[arg(long, value_enum, default_value_t = OrderArg::None)]
    order: OrderArg,
    /// Divide the queue into this many partitions, up to 1024, which can be on different nodes. A
    /// message's key chooses its partition, or else its id. Limits and ids apply to each partition
    /// [default: 1, but an existing queue may have more].
    #[arg(long, value_name = "P", value_parser = partition::count())]
    partitions: Option<u32>,
    /// Use at most this many shards, 1 to 64, if the namespace needs more partitions. 1 keeps them
    /// in the namespace's own shard [default: a data shard for each].
    #[arg(long, value_name = "N", value_parser = partition::shards(), requires = "partitions")]
    shards: Option<u32>,
    #[command(flatten)]
    queue_options: super::options::OptionFlags,
    #[command(flatten)]
    default_subscription: SubFlags,
    #[command(flatten)]
    options: Options,
}

impl Args {
    fn settings(&self) -> Result<QueueSettings, Failure> {
        Ok(QueueSettings {
            ttl: self.ttl.filter(|ttl| !ttl.is_zero()),
            priorities: self.priorities,
            max_length: self.max_length,
            max_bytes: self.max_bytes,
            on_full: self.on_full.map(FullArg::setting),
            retain: retain::all(&self.retain)?,
            routes: self.route.clone(),
            trace_bytes: self.trace,
        })
    }
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let default_subscription = args.default_subscription.settings(args.order)?;
    args.default_subscription
        .limits
        .check(default_subscription.order)?;
    let partitions = args.partitions.filter(|count| *count > 1).unwrap_or(0);
    if partitions > 0 {
        args.default_subscription.limits.check_partitioned()?;
        args.queue_options.check_partitioned()?;
    }
    let new = NewQueue {
        settings: args.settings()?,
        default_subscription,
    };
    let client = args.options.connect().await?;
    let is_declared = partitions == 0
        && args
            .queue_options
            .declare(&client, &args.name, &new)
            .await?;
    let queues = client.queues();
    let created = if partitions > 0 {
        let NewQueue {
            settings,
            default_subscription,
        } = new.clone();
        let shards = args.shards.unwrap_or(0);
        let create = queues.create_partitioned(
            &args.name,
            partitions,
            shards,
            default_subscription,
            settings,
        );
        partition::warn_on_first_data_shard(&client, create).await
    } else {
        queues.create(&args.name, new.clone()).await
    };
    let mut answer = match created {
        Err(error) if error.reason() == Some(&Reason::QueueExists) => {
            let failure = Failure::from(error);
            return Err(match queues.details(&args.name).await {
                Ok(existing) => differs::add_differences(
                    failure,
                    to_json(&requested_queue(new, &existing.queue), partitions),
                    to_json(
                        &QueueInfo {
                            stat: None,
                            ..existing.queue
                        },
                        existing.partitions,
                    ),
                ),
                Err(_) => failure,
            });
        }
        answer => answer?,
    };
    if partitions > 0 {
        args.queue_options.add_to(&client, &args.name).await?;
    }
    let has_new_limits = args
        .default_subscription
        .limits
        .apply(&client, &args.name, "default")
        .await?;
    let has_new_compression = compression::on_create(args.compression, &client, &args.name).await?;
    let updated = match (has_new_limits, has_new_compression) {
        (true, true) => Some("limits and compression were"),
        (true, false) => Some("limits were"),
        (false, true) => Some("compression was"),
        (false, false) => None,
    };
    if new.default_subscription.forward != quorate_client::Forward::default() {
        super::check::warn_about(&client, &args.name).await;
    }
    answer.created |= is_declared;
    // Without a partition count, the cluster accepts an existing queue with any count.
    let has = if answer.created || partitions > 0 {
        partitions
    } else {
        partition::count_of(&client, &args.name).await?
    };
    if has > 0 && args.partitions == Some(1) {
        let what = format!("queue {:?} already exists with {has} partitions", args.name);
        return Err(Failure::new(
            what,
            "omit --partitions, or choose another name",
        ));
    }
    report(&answer, has, updated, args.options.output)
}

fn report(
    answer: &CreatedQueue,
    partitions: u32,
    updated: Option<&str>,
    output: Format,
) -> Result<(), Failure> {
    let queue = &answer.queue;
    match output {
        Format::Json => {
            let mut object = to_json(queue, partitions);
            object["created"] = answer.created.into();
            print_json(&object)
        }
        Format::Table if answer.created && partitions > 0 => print_line(&format!(
            "created {} with {partitions} partitions",
            queue.name
        )),
        Format::Table if answer.created => print_line(&format!("created {}", queue.name)),
        Format::Table if let Some(what) = updated => print_line(&format!(
            "{} already exists; its {what} updated",
            queue.name
        )),
        Format::Table if partitions > 0 => print_line(&format!(
            "{} already exists with {partitions} partitions, and otherwise the same settings",
            queue.name
        )),
        Format::Table => print_line(&format!(
            "{} already exists with the same settings",
            queue.name
        )),
    }
}

/// The queue that this request would have created, for comparison with the existing one.
fn requested_queue(new: NewQueue, existing: &QueueInfo) -> QueueInfo {
    let NewQueue {
        mut settings,
        default_subscription,
    } = new;
    let has_bounds = Retain {
        until_done: false,
        ..settings.retain
    } != Retain::default();
    settings.retain.until_done |= !has_bounds;
    QueueInfo {
        settings,
        default_subscription: Some(settings::with_defaults(default_subscription)),
        stat: None,
        ..existing.clone()
    }
}
