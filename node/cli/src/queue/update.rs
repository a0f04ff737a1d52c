//! `quorate queue update`: changes the given settings of a queue and keeps the rest.

use std::time::Duration;

use quorate_client::QueueInfo;
use serde_json::json;

use super::retain::{self, Rule, rule};
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::sub::settings::{FullArg, SubFlags};
use crate::sub::update::update_sub;
use crate::units::{duration, size};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Allow more time and more attempts per message:
    quorate queue update orders --lease 2m --max-attempts 10
  Reject publishes once the backlog reaches a million messages:
    quorate queue update orders --max-length 1000000 --on-full reject
  Replace the queue's routes:
    quorate queue update orders --route 'orders.*.paid' --route 'bills.>'
")]
pub(crate) struct Args {
    /// The queue.
    name: String,
    /// Default message TTL, counted from when a message becomes due; 0: never expire. Applies only to
    /// messages published from now on.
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
    /// Retention rule: until-done, for:7d, size:10GiB, count:1000000 or latest-per-key; may be repeated.
    /// Replaces the current rules, except that latest-per-key is fixed at creation. Without until-done, the
    /// other rules (such as for:7d alone) also drop unread messages. To keep acknowledged messages for a week
    /// and never drop unread ones, use `--retain until-done --retain for:7d`.
    #[arg(long, value_name = "RULE", value_parser = rule)]
    retain: Vec<Rule>,
    /// Route messages whose subject matches this pattern into the queue; may be repeated. Replaces all
    /// current routes.
    #[arg(long, value_name = "PATTERN")]
    route: Vec<String>,
    /// Remove all routes.
    #[arg(long, conflicts_with = "route")]
    no_routes: bool,
    /// Size of the message history kept for `quorate trace`, 64KiB to 1GiB; 0: no tracing.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    trace: Option<u64>,
    #[command(flatten)]
    default_subscription: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.client()?;
    let limits = args.max_length.is_some() || args.max_bytes.is_some() || args.on_full.is_some();
    let routes = args.no_routes || !args.route.is_empty();
    let others = args.ttl.is_some() || args.priorities.is_some() || args.trace.is_some();
    if others || limits || !args.retain.is_empty() || routes {
        let QueueInfo { mut settings, revision, .. } = client.queues().show(&args.name).await?;
        // A zero takes away what there was.
        settings.ttl = args.ttl.or(settings.ttl).filter(|ttl| !ttl.is_zero());
        settings.priorities = args.priorities.unwrap_or(settings.priorities);
        settings.max_length = args.max_length.or(settings.max_length).filter(|most| *most != 0);
        settings.max_bytes = args.max_bytes.or(settings.max_bytes).filter(|most| *most != 0);
        settings.trace_bytes = args.trace.or(settings.trace_bytes).filter(|most| *most != 0);
        let limited = settings.max_length.is_some() || settings.max_bytes.is_some();
        settings.on_full = FullArg::changed(args.on_full, limited, settings.on_full);
        if !args.retain.is_empty() {
            let mut given = retain::all(&args.retain)?;
            given.latest_per_key |= settings.retain.latest_per_key; // it stays as it was set
            settings.retain = given;
        }
        if routes {
            settings.routes = args.route;
        }
        client.queues().update(&args.name, &settings, revision).await?;
    }
    if args.default_subscription.is_given() {
        update_sub(&client, &args.name, "default", &args.default_subscription).await?;
    }
    super::check::warn_about(&client.queues(), &args.name).await;
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "updated": true })),
        Format::Table => print_line(&format!("updated {}", args.name)),
    }
}
