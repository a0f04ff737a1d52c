//! `quorate sub create`: adds a subscription to a queue.

use quorate_client::{Reason, Start};

use super::settings::{SubFlags, to_json, with_defaults};
use crate::Failure;
use crate::choices::OrderArg;
use crate::failure::differs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::units::parse_start;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Start at the oldest stored message:
    quorate sub create orders audit
  Receive only new messages with a matching subject:
    quorate sub create orders eu --filter 'orders.eu.>' --from latest
  Receive messages with a given header, starting at a time:
    quorate sub create orders gold --filter-header tier=gold \\
      --from 2026-01-01T00:00:00Z
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// Subscription name: 1 to 128 characters from a-z A-Z 0-9 . _ -, starting with a letter or
    /// digit.
    name: String,
    /// Start at the oldest stored message, after the newest, at a position, at a time, or a
    /// duration ago.
    #[arg(
        long,
        value_name = "earliest|latest|POSITION|TIME|1h",
        default_value = "earliest",
        value_parser = parse_start
    )]
    from: Start,
    /// Delivery order.
    #[arg(long, value_enum, default_value_t = OrderArg::None)]
    order: OrderArg,
    #[command(flatten)]
    flags: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let settings = args.flags.settings(args.order)?;
    args.flags.limits.check(settings.order)?;
    let client = args.options.connect().await?;
    if args.flags.limits.has_delivery_limits()
        && crate::partition::count_partitions(&client, &args.queue).await? > 0
    {
        args.flags.limits.check_partitioned()?;
    }
    let subs = client.subscriptions(&args.queue);
    let answer = match subs.create(&args.name, &settings, args.from).await {
        Err(error) if error.reason() == Some(&Reason::SubscriptionExists) => {
            let failure = Failure::from(error);
            let listed = subs.list().await.unwrap_or_default();
            let existing = listed.into_iter().find(|sub| sub.name == args.name);
            return Err(match existing {
                Some(existing) => differs::add_differences(
                    failure,
                    to_json(&with_defaults(settings)),
                    to_json(&existing.settings),
                ),
                None => failure,
            });
        }
        answer => answer?,
    };
    let has_new_limits = args
        .flags
        .limits
        .apply(&client, &args.queue, &args.name)
        .await?;
    if answer.settings.forward != quorate_client::Forward::default() {
        crate::queue::check::print_warnings(&client, &args.queue).await;
    }
    match args.options.output {
        Format::Json => {
            let mut object = to_json(&answer.settings);
            object["queue"] = args.queue.into();
            object["name"] = args.name.into();
            object["created"] = answer.created.into();
            print_json(&object)
        }
        Format::Table if answer.created => {
            print_line(&format!("created {} of {}", args.name, args.queue))
        }
        Format::Table if has_new_limits => print_line(&format!(
            "{} already exists; its limits were updated",
            args.name
        )),
        Format::Table => print_line(&format!(
            "{} already exists with the same settings",
            args.name
        )),
    }
}
