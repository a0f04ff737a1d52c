//! `quorate queue create`: creates a queue with its default subscription.

use std::time::Duration;

use quorate_client::{NewQueue, QueueInfo, QueueSettings, Reason, Retain};

use super::retain::{self, Rule, rule};
use super::to_json;
use crate::Failure;
use crate::differs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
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
  Deliver in strict order, with a longer lease and backoff:
    quorate queue create ledger --order total --lease 1m --backoff 1s..10m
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
    /// Retention rule: until-done, for:7d, size:10GiB, count:1000000 or latest-per-key; may be repeated.
    /// until-done keeps a message until every subscription has finished with it. Without until-done, the
    /// other rules (such as for:7d alone) also drop unread messages. To keep acknowledged messages for a week
    /// and never drop unread ones, use `--retain until-done --retain for:7d` [default: until-done].
    #[arg(long, value_name = "RULE", value_parser = rule)]
    retain: Vec<Rule>,
    /// Route messages whose subject matches this pattern into the queue, such as orders.*.created or
    /// orders.>; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    route: Vec<String>,
    /// Size of the message history kept for `quorate trace`, 64KiB to 1GiB [default: no tracing].
    #[arg(long, value_name = "SIZE", value_parser = size)]
    trace: Option<u64>,
    /// Delivery order of the default subscription.
    #[arg(long, value_enum, default_value_t = OrderArg::None)]
    order: OrderArg,
    #[command(flatten)]
    queue_options: super::options::OptionFlags,
    #[command(flatten)]
    default_subscription: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let default_subscription = args.default_subscription.settings(args.order)?;
    args.default_subscription.limits.check(default_subscription.order)?;
    let settings = QueueSettings {
        ttl: args.ttl.filter(|ttl| !ttl.is_zero()),
        priorities: args.priorities,
        max_length: args.max_length,
        max_bytes: args.max_bytes,
        on_full: args.on_full.map(FullArg::setting),
        retain: retain::all(&args.retain)?,
        routes: args.route,
        trace_bytes: args.trace,
    };
    let new = NewQueue { settings, default_subscription };
    let client = args.options.client()?;
    let (is_declared, queues) =
        (args.queue_options.declare(&client, &args.name, &new).await?, client.queues());
    let mut answer = match queues.create(&args.name, new.clone()).await {
        Err(error) if error.reason() == Some(&Reason::QueueExists) => {
            let failure = Failure::from(error);
            return Err(match queues.show(&args.name).await {
                Ok(there) => differs::told(
                    failure,
                    to_json(&meant(new, &there)),
                    to_json(&QueueInfo { stat: None, ..there }),
                ),
                Err(_) => failure,
            });
        }
        answer => answer?,
    };
    let has_new_limits = args.default_subscription.limits.apply(&client, &args.name, "default").await?;
    if new.default_subscription.forward != quorate_client::Forward::default() {
        super::check::warn_about(&queues, &args.name).await;
    }
    answer.created |= is_declared;
    let queue = &answer.queue;
    match args.options.output {
        Format::Json => {
            let mut object = to_json(queue);
            object["created"] = answer.created.into();
            print_json(&object)
        }
        Format::Table if answer.created => print_line(&format!("created {}", queue.name)),
        Format::Table if has_new_limits => {
            print_line(&format!("{} already exists; its limits were updated", queue.name))
        }
        Format::Table => print_line(&format!("{} already exists with the same settings", queue.name)),
    }
}

/// The queue as it would be, if it were not there already.
fn meant(new: NewQueue, there: &QueueInfo) -> QueueInfo {
    let NewQueue { mut settings, default_subscription } = new;
    let has_bounds = Retain { until_done: false, ..settings.retain } != Retain::default();
    settings.retain.until_done |= !has_bounds;
    QueueInfo {
        settings,
        default_subscription: Some(settings::filled(default_subscription)),
        stat: None,
        ..there.clone()
    }
}
