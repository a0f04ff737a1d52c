//! `quorate queue create`: creates a queue with its default subscription.

use quorate_client::{Compression, CreatedQueue, QueueInfo, QueueSpec, Queues, Reason, Retain};

use super::flags::CreateFlags;
use super::to_json;
use crate::Failure;
use crate::choices::{CompressionArg, OrderArg};
use crate::failure::differs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition;
use crate::sub::settings::{self, SubFlags};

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
    #[command(flatten)]
    settings: CreateFlags,
    #[command(flatten)]
    schema: crate::schema::QueueSchema,
    /// Delivery order of the default subscription.
    #[arg(long, value_enum, default_value_t = OrderArg::None)]
    order: OrderArg,
    /// Divide the queue into this many partitions, up to 1024, which can be on different nodes. A
    /// message's key chooses its partition, or else its id. Limits and ids apply to each partition
    /// [default: 1, but an existing queue may have more].
    #[arg(long, value_name = "P", value_parser = partition::count_parser())]
    partitions: Option<u32>,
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
    queue_options: super::options::OptionFlags,
    #[command(flatten)]
    default_subscription: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let default_subscription = args.default_subscription.settings(args.order)?;
    args.default_subscription
        .limits
        .check(default_subscription.order)?;
    args.queue_options.check_key_level()?;
    let partitions = args.partitions.filter(|count| *count > 1).unwrap_or(0);
    if partitions > 0 {
        args.default_subscription.limits.check_partitioned()?;
        args.queue_options.check_partitioned()?;
    }
    let new = args
        .settings
        .spec()?
        .default_subscription(default_subscription);
    let mut new = new.partitions(partitions).shards(args.shards.unwrap_or(0));
    let client = args.options.connect().await?;
    let registered = args
        .schema
        .register_for_new_queue(&client, &args.name)
        .await?;
    new.schema_id = registered.or(new.schema_id);
    let queues = client.queues();
    let later = defer_compression(&queues, &args.name, &mut new).await;
    let is_declared = partitions == 0
        && args
            .queue_options
            .declare(&client, &args.name, &new)
            .await?;
    let create = queues.create_from(&args.name, &new);
    let created = if partitions > 0 {
        partition::warn_on_first_data_shard(&client, create).await
    } else {
        create.await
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
        args.queue_options
            .set_on_partitioned_queue(&client, &args.name)
            .await?;
    }
    let has_new_limits = args
        .default_subscription
        .limits
        .apply(&client, &args.name, "default")
        .await?;
    let has_new_compression = apply_compression(&queues, &args.name, later).await?;
    let has_new_topics = args.queue_options.bind_topics(&client, &args.name).await?;
    let updated = match (has_new_limits, has_new_compression) {
        (false, false) if has_new_topics => Some("bindings were"),
        (true, true) => Some("limits and compression were"),
        (true, false) => Some("limits were"),
        (false, true) => Some("compression was"),
        (false, false) => None,
    };
    if new.default_subscription.forward != quorate_client::Forward::default() {
        super::check::print_warnings(&client, &args.name).await;
    }
    answer.created |= is_declared;
    // Look up the partition count if the queue already existed and the request specified none. The
    // cluster accepts such a request whatever the queue's count is.
    let has = if answer.created || partitions > 0 {
        partitions
    } else {
        partition::count_partitions(&client, &args.name).await?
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

/// Takes the compression setting out of `spec` and returns it, for the caller to apply after every
/// other check has passed. The setting stays in `spec` only if the queue is new and the compression
/// is not the default.
async fn defer_compression(
    queues: &Queues,
    name: &str,
    spec: &mut QueueSpec,
) -> Option<Compression> {
    let is_deferred =
        spec.compression? == Compression::default() || queues.partitions(name).await.is_ok();
    spec.compression.take_if(|_| is_deferred)
}

/// Sets a queue's compression if the queue still has the default. Fails if the queue has a
/// different explicit compression. Returns whether the queue changed.
async fn apply_compression(
    queues: &Queues,
    name: &str,
    wanted: Option<Compression>,
) -> Result<bool, Failure> {
    let Some(wanted) = wanted else {
        return Ok(false);
    };
    let existing = queues.details(name).await?.compression;
    if ![Compression::default(), wanted].contains(&existing) {
        let existing = CompressionArg::name(existing);
        return Err(Failure::new(
            format!("queue {name:?} already exists with compression {existing}"),
            "change it with `quorate queue update --compression`",
        ));
    }
    Ok(queues.set_compression(name, wanted).await?)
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
fn requested_queue(new: QueueSpec, existing: &QueueInfo) -> QueueInfo {
    let default_subscription = new.default_subscription.clone();
    let mut settings = quorate_client::QueueSettings::from(new);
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
