//! `quorate bench`: measures throughput and latency, and verifies delivery guarantees during the
//! run.

mod cluster;
mod report;
mod workflow;

use std::time::Duration;

use quorate_client::{Client, DeliveryOrder, NewQueue, QueueSpec, Random as _, SystemRandom};
use quorate_load::{BYTES_MIN, Backlog, Load, ORDER_BYTES_MIN, Run};
use quorate_terms::limits::{BODY_BYTES_MAX, PRODUCER_WINDOW_MAX, TRANSACTION_PARTS_MAX};
use tokio::time::Instant;

use super::Failure;
use super::choices::CompressionArg;
use super::options::Options;
use super::partition::{self, Part};
use super::stop::Stop;
use super::units::{duration, size};
use cluster::Cluster;
use report::Report;
use workflow::{Shape, Workflow};

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Benchmark publishing, without consumers.
    #[command(after_help = "\
Examples:
  Run four producers with small messages:
    quorate bench publish --producers 4 --size 100 --seconds 2
  Measure confirm latency at 1,000 messages per second:
    quorate bench publish --rate 1000 --seconds 2
")]
    Publish(Args),
    /// Publish a backlog, then benchmark receiving and acknowledging it.
    #[command(after_help = "\
Examples:
  Measure how fast a backlog drains:
    quorate bench receive --messages 20000
  Use one consumer, and print JSON:
    quorate bench receive --messages 5000 --consumers 1 -o json
")]
    Receive {
        /// Number of messages in the backlog.
        #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
        messages: u64,
        #[command(flatten)]
        args: Args,
    },
    /// Benchmark publishing, receiving and acknowledging at the same time.
    #[command(after_help = "\
Examples:
  Run four producers and four consumers on one queue:
    quorate bench pipeline --producers 4 --consumers 4 --seconds 2
  Measure end-to-end latency at a fixed rate, over two queues:
    quorate bench pipeline --rate 2000 --queues 2 --seconds 2
  Measure one queue that is ordered by key, with four partitions in one shard:
    quorate bench pipeline --keys 1000 --partitions 4 --shards 1 --seconds 2
")]
    Pipeline(Args),
    /// Benchmark transactions: each one acknowledges a message, writes a key and publishes a
    /// follow-up message.
    #[command(after_help = "\
Examples:
  Run eight workers:
    quorate bench transact --seconds 2
  Measure the latency of one transaction at a time:
    quorate bench transact --producers 1 --window 1 --consumers 1 --seconds 2

  Update 10,000 keys with a version check, in order by key:
    quorate bench transact --kv-keys 10000 --keys 10000 --seconds 2
")]
    Transact {
        #[command(flatten)]
        shape: Shape,
        #[command(flatten)]
        args: Args,
    },
}

/// The lowest backlog limit in `bench transact`. Producers pause when the backlog reaches twice
/// `--depth` per worker, or this many messages if that is more.
const WAITING_MIN: u32 = 512;

/// If consumers receive nothing for this long, the missing messages count as lost.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Load settings. The benchmark creates its own queues and deletes them at the end.
#[derive(clap::Args, Clone)]
pub(super) struct Args {
    /// Number of producers, 1 to 10000.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    producers: u32,
    /// Number of consumers, 1 to 10000, at least one per queue; ignored by `publish`.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    consumers: u32,
    /// Maximum unconfirmed messages per producer and partition, 1 to 262144.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=i64::from(PRODUCER_WINDOW_MAX)))]
    window: u32,
    /// Message body size, at most 16MiB.
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = parse_body_size)]
    size: usize,
    /// Content of the message bodies.
    #[arg(long, value_name = "KIND", value_enum, default_value_t = Body::Random)]
    body: Body,
    /// Compression of the benchmark's queues [default: lz4].
    #[arg(long, value_enum)]
    compression: Option<CompressionArg>,
    /// The id of a registered schema that the queues validate bodies with.
    #[arg(long, value_name = "N")]
    schema_id: Option<u64>,
    /// Number of queues to spread the load over, 1 to 10000.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    queues: u32,
    /// Cycle through this many message keys, and deliver in order by key [default: no keys].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keys: Option<u32>,
    /// Divide each queue into this many partitions, up to 1024. The namespace keeps the partitions
    /// and shards that this adds, so use one for benchmarks. Transactions keep their message's key
    /// and write the KV keys of its partition [default: 1].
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
    /// Total publish rate of all producers, in messages per second [default: no limit].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Length of the measurement in seconds; `receive` instead runs until the backlog is empty.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Warm-up time before the measurement starts.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    warmup: Duration,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq)]
enum Body {
    /// Incompressible bytes.
    Random,
    /// Varied shop orders, as JSON.
    Json,
}

impl Args {
    /// The number of partitions per queue; 0 for unpartitioned queues.
    fn partitions(&self) -> u32 {
        self.partitions.filter(|count| *count > 1).unwrap_or(0)
    }

    fn load(&self) -> Load {
        Load {
            producers: self.producers,
            consumers: self.consumers,
            // The client's producer enforces its own window.
            window: None,
            size: self.size,
            rate: self.rate,
            waiting: None,
            warmup: self.warmup,
            measured: Duration::from_secs(self.seconds),
            patience: WAIT_TIMEOUT,
        }
    }
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    let (args, work) = match subcommand {
        Cmd::Publish(args) => (args, Work::Publish),
        Cmd::Receive { messages, args } => (args, Work::Receive(messages)),
        Cmd::Pipeline(args) => (args, Work::Pipeline),
        Cmd::Transact { shape, args } => (args, Work::Transact(shape)),
    };
    if work != Work::Publish && args.consumers < args.queues {
        return Err(Failure::usage(
            format!(
                "{} consumers cannot drain {} queues",
                args.consumers, args.queues
            ),
            "each queue needs at least one consumer: raise --consumers or lower --queues",
        ));
    }
    if args.body == Body::Json && args.size < ORDER_BYTES_MIN {
        let what = format!("a JSON body has at least {ORDER_BYTES_MIN} bytes");
        return Err(Failure::usage(what, "raise --size, or use --body random"));
    }
    if let Work::Transact(shape) = work {
        shape.check(args.consumers)?;
    }
    let client = args.options.client()?;
    crate::build_info::warn_if_unoptimised();
    let prefix = format!("bench-{:08x}", SystemRandom.next_u64() >> 32);
    let mut names: Vec<String> = (0..args.queues).map(|i| format!("{prefix}-{i}")).collect();
    if matches!(work, Work::Transact(_)) {
        names.push(format!("{prefix}-next"));
    }
    let mut stop = Stop::listen()?;
    let outcome = tokio::select! {
        biased;
        () = stop.requested() => Err(Failure::new("interrupted", "")),
        outcome = measure(&client, &args, &names, work) => outcome,
    };
    let cleaned = clean_up(&client, &args, &names, work).await;
    let report = outcome?;
    report.print(args.options.output)?;
    cleaned?;
    report.check_passed()
}

/// The workload to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Publish,
    /// Drains a backlog of this many messages.
    Receive(u64),
    Pipeline,
    /// Commits a transaction per message, which publishes a follow-up to the benchmark's last
    /// queue.
    Transact(Shape),
}

async fn measure(
    client: &Client,
    args: &Args,
    names: &[String],
    work: Work,
) -> Result<Report, Failure> {
    let mut queue = NewQueue::default();
    if args.keys.is_some() {
        queue.default_subscription.order = DeliveryOrder::Key;
    }
    for name in names {
        let NewQueue {
            settings,
            default_subscription: sub,
        } = queue.clone();
        let queues = client.queues();
        let create = queues.create_partitioned(
            name,
            args.partitions(),
            args.shards.unwrap_or(0),
            sub,
            settings,
        );
        if args.partitions() > 0 {
            partition::warn_on_first_data_shard(client, create).await?
        } else {
            create.await?
        };
        if let Some(compression) = args.compression {
            client
                .queues()
                .set_compression(name, compression.into())
                .await?;
        }
    }
    if let Some(id) = args.schema_id {
        for name in &names[..args.queues as usize] {
            let validate = |spec: QueueSpec| Ok(spec.schema_id(id));
            client.queues().modify(name, validate).await?;
        }
    }
    match work {
        Work::Receive(messages) => drain(args, names, messages).await,
        Work::Transact(shape) => run_transactions(client, args, names, shape).await,
        Work::Publish | Work::Pipeline => run_timed(client, args, names, work).await,
    }
}

/// Runs the publish or pipeline workload for a fixed time.
async fn run_timed(
    client: &Client,
    args: &Args,
    names: &[String],
    work: Work,
) -> Result<Report, Failure> {
    let cluster = Cluster::new(args, names)?;
    let run = match work {
        Work::Pipeline => Run::pipeline(&cluster, args.load()).await?,
        _ => Run::publish(&cluster, args.load()).await?,
    };
    let outcome = run.finish().await;
    let confirmed = outcome.findings.confirmed;
    let mut report = Report::new(work, args.size, args.seconds as f64, outcome);
    if work == Work::Publish {
        report.verified = count_stored(client, names).await? >= confirmed
            && (report.errors > 0 || count_stored(client, names).await? == confirmed);
    }
    Ok(report)
}

/// Runs the workload whose consumers commit a transaction per message.
async fn run_transactions(
    client: &Client,
    args: &Args,
    names: &[String],
    shape: Shape,
) -> Result<Report, Failure> {
    let Some((next, names)) = names.split_last() else {
        return Err(Failure::new("no queues", ""));
    };
    let from = Instant::now() + args.warmup;
    let workflow = Workflow::new(
        Cluster::new(args, names)?.with_batch(shape.depth),
        args.consumers,
        shape,
        next,
        from,
    );
    // Producers are faster than transactions: without a backlog limit, messages would spend most of
    // their time waiting.
    let load = Load {
        waiting: Some((2 * shape.depth * args.consumers).max(WAITING_MIN)),
        ..args.load()
    };
    let outcome = Run::pipeline(&workflow, load).await?.finish().await;
    let (steps, commit) = workflow.commit_stats();
    let mut report = Report::new(
        Work::Transact(shape),
        args.size,
        args.seconds as f64,
        outcome,
    );
    report.commit = commit;
    let published = count_stored(client, std::slice::from_ref(next)).await?;
    report.verified &= published >= steps && (report.errors > 0 || published == steps);
    Ok(report)
}

/// Publishes a backlog, then measures how fast it drains.
async fn drain(args: &Args, names: &[String], messages: u64) -> Result<Report, Failure> {
    let backlog = Backlog::make(&Cluster::new(args, names)?, args.load(), messages).await?;
    let cluster = Cluster::new(args, names)?;
    let began = Instant::now();
    let outcome = backlog.drain(&cluster).await?.finish().await;
    Ok(Report::new(
        Work::Receive(messages),
        args.size,
        began.elapsed().as_secs_f64(),
        outcome,
    ))
}

/// Counts the messages in the queues with linearizable reads.
async fn count_stored(client: &Client, names: &[String]) -> Result<u64, Failure> {
    let mut length = 0;
    for name in names {
        length += client.queues().stat(name, "").await?.length;
    }
    Ok(length)
}

/// Deletes the workers' KV keys and the benchmark's queues. This includes any queue whose creation
/// had an unknown outcome.
async fn clean_up(
    client: &Client,
    args: &Args,
    names: &[String],
    work: Work,
) -> Result<(), Failure> {
    let queues = client.queues();
    let mut result = Ok(());
    if let (Work::Transact(_), Some(next), 1..) = (work, names.last(), args.partitions()) {
        let parts: Vec<Part> = (0..args.partitions())
            .map(|number| Part::new(client, Some(number)))
            .collect();
        let delete = async |client: &Client| client.kv().delete_prefix(&format!("{next}/")).await;
        if let Some(failure) = partition::call_each(&parts, delete)
            .await
            .into_iter()
            .find_map(Result::err)
        {
            result = Err(failure.about(&format!("failed to delete the keys under {next}/")));
        }
    } else if let (Work::Transact(shape), Some(next)) = (work, names.last()) {
        let keys: Vec<String> = (0..shape.keys(args.consumers))
            .map(|index| workflow::key(next, index))
            .collect();
        for some in keys.chunks(TRANSACTION_PARTS_MAX) {
            if let Err(error) = some
                .iter()
                .fold(client.transaction(), |all, key| all.delete(key))
                .commit()
                .await
            {
                result =
                    Err(Failure::from(error)
                        .about(&format!("failed to delete the keys under {next}/")));
                break;
            }
        }
    }
    for name in names {
        match queues.delete(name).await {
            Err(error) if error.reason() != Some(&quorate_client::Reason::UnknownQueue) => {
                result = Err(Failure::from(error).about(&format!("failed to delete queue {name}")));
            }
            _ => {}
        }
    }
    result
}

fn parse_body_size(text: &str) -> Result<usize, String> {
    let bytes = usize::try_from(size(text)?).map_err(|_| "too large".to_owned())?;
    if (BYTES_MIN..=BODY_BYTES_MAX).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!(
            "{text} is out of range: {} to 16MiB (each benchmark message carries its origin)",
            BYTES_MIN
        ))
    }
}
