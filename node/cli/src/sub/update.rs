//! `quorate sub update`: changes the given settings of a subscription and keeps the rest.

use quorate_client::Client;
use serde_json::json;

use super::find;
use super::settings::SubFlags;
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Allow more time per message:
    quorate sub update orders billing --lease 5m
  Discard messages that have failed five times:
    quorate sub update orders billing --max-attempts 5 \\
      --on-exhausted discard
  Deliver at most 100 messages a minute to each tenant:
    quorate sub update orders billing --rate 100/1m --limit-per tenant
  Stop forwarding parked messages to another queue:
    quorate sub update orders billing --forward parked=
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// The subscription.
    name: String,
    #[command(flatten)]
    flags: SubFlags,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.connect().await?;
    let revision = update_sub(&client, &args.queue, &args.name, &args.flags).await?;
    crate::queue::check::print_warnings(&client, &args.queue).await;
    match args.options.output {
        Format::Json => {
            print_json(&json!({ "queue": args.queue, "name": args.name, "revision": revision }))
        }
        Format::Table => print_line(&format!("updated {} of {}", args.name, args.queue)),
    }
}

/// Applies the given options to a subscription's current settings. Fails if the settings were
/// changed concurrently.
pub(crate) async fn update_sub(
    client: &Client,
    queue: &str,
    name: &str,
    flags: &SubFlags,
) -> Result<u64, Failure> {
    let sub = find(client, queue, name).await?;
    let mut settings = sub.settings;
    flags.apply_to(&mut settings);
    let revision = client
        .subscriptions(queue)
        .update(&sub.name, &settings, sub.revision)
        .await?;
    flags.limits.apply(client, queue, &sub.name).await?;
    Ok(revision)
}
