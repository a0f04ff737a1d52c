//! `quorate delayed cancel|reschedule`: manages delayed messages that are not due yet.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::Which;
use serde_json::json;

use crate::Failure;
use crate::clock::now_ms;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition::{OfQueue, Part, partition_suffix, with_partition};
use crate::units::{duration, parse_time};

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Remove a delayed message from the queue before it is due.
    Cancel(Cancel),
    /// Change the delivery time of a delayed message before it is due.
    Reschedule(Reschedule),
}

/// Selects a message by position or id.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Named {
    /// Position of the message.
    position: Option<u64>,
    /// Id of the message.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
}

impl Named {
    fn which(&self) -> Which {
        match &self.id {
            Some(id) => Which::Id(id.clone()),
            None => Which::At(self.position.unwrap_or_default()), // clap requires one of the two
        }
    }
}

#[derive(clap::Args)]
#[command(
    override_usage = "quorate delayed cancel [OPTIONS] <QUEUE> <POSITION|--id <ID>>",
    after_help = "\
Examples:
  Cancel by the position that `publish` printed:
    quorate delayed cancel orders 7
  Cancel by message id:
    quorate delayed cancel orders --id remind-8
"
)]
pub(crate) struct Cancel {
    /// The queue.
    queue: String,
    #[command(flatten)]
    message: Named,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(
    override_usage = "quorate delayed reschedule [OPTIONS] <--delay <DURATION>|--at <TIME>> <QUEUE> <POSITION|--id <ID>>",
    after_help = "\
Examples:
  Deliver one hour from now:
    quorate delayed reschedule orders 7 --delay 1h
  Deliver at a specific time:
    quorate delayed reschedule orders --id remind-8 \\
      --at 2035-12-24T18:00:00Z
"
)]
pub(crate) struct Reschedule {
    /// The queue.
    queue: String,
    #[command(flatten)]
    message: Named,
    /// New delivery time, such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time, required_unless_present = "delay", conflicts_with = "delay")]
    at: Option<SystemTime>,
    /// New delay, counted from now on this machine's clock.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delay: Option<Duration>,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Cancel(args) => {
            let part = args
                .part
                .bind(&args.options.connect().await?, &args.queue)
                .await?;
            part.client
                .queues()
                .cancel(&args.queue, args.message.which())
                .await?;
            print_result(
                &args.queue,
                &part,
                &args.message,
                "cancelled",
                &args.options,
            )
        }
        Cmd::Reschedule(args) => {
            let part = args
                .part
                .bind(&args.options.connect().await?, &args.queue)
                .await?;
            let now = UNIX_EPOCH + Duration::from_millis(now_ms());
            let at = args
                .at
                .unwrap_or_else(|| now + args.delay.unwrap_or_default());
            part.client
                .queues()
                .reschedule(&args.queue, args.message.which(), at)
                .await?;
            print_result(
                &args.queue,
                &part,
                &args.message,
                "rescheduled",
                &args.options,
            )
        }
    }
}

fn print_result(
    queue: &str,
    part: &Part,
    message: &Named,
    what: &str,
    options: &Options,
) -> Result<(), Failure> {
    match options.output {
        Format::Json => {
            let mut object = json!({ "queue": queue });
            match message.which() {
                Which::At(position) => object["position"] = position.into(),
                Which::Id(id) => object["id"] = id.into(),
            }
            object[what] = true.into();
            print_json(&with_partition(part.number, object))
        }
        Format::Table => match message.which() {
            Which::At(position) => print_line(&format!(
                "{what} {position}{} of {queue}",
                partition_suffix(part.number)
            )),
            Which::Id(id) => print_line(&format!("{what} {id} of {queue}")),
        },
    }
}
