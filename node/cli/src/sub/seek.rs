//! `quorate sub seek`: moves a subscription to another position in its queue.

use quorate_client::Start;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition::{OfQueue, partition_suffix, with_partition};
use crate::units::parse_start;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Replay all stored messages:
    quorate sub seek orders billing --to earliest
  Continue from a position, or from a time:
    quorate sub seek orders billing --to 3
    quorate sub seek orders billing --to 2026-01-01T00:00:00Z
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// The subscription.
    name: String,
    /// Continue at the oldest stored message, after the newest, at a position, at a time, or a
    /// duration ago.
    #[arg(long, value_name = "earliest|latest|POSITION|TIME|1h", value_parser = parse_start)]
    to: Start,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(
    Args {
        queue,
        name,
        to,
        part,
        options,
    }: Args,
) -> Result<(), Failure> {
    for part in part
        .select_partitions(
            &options.connect().await?,
            &queue,
            matches!(to, Start::Position(_)),
        )
        .await?
    {
        let position = part
            .client
            .subscriptions(&queue)
            .seek(&name, to)
            .await
            .map_err(|why| part.to_failure(why))?;
        match options.output {
            Format::Json => print_json(&with_partition(
                part.number,
                json!({ "queue": queue, "name": name, "position": position }),
            )),
            Format::Table => print_line(&format!(
                "{name} of {queue} continues at position {position}{}",
                partition_suffix(part.number)
            )),
        }?;
    }
    Ok(())
}
