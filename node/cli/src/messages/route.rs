//! `quorate route`: publishes a message to every queue with a route that matches its subject.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Message, Placed, Receipt};
use quorate_terms::partitions::of_message;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition::{count_partitions, partition_suffix, with_partition};
use crate::units::{duration, parse_header};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Add a route to a queue, then publish to a matching subject:
    quorate queue update orders --route 'orders.>'
    quorate route orders.eu.created '{\"id\":7}'
  Publish with a key, and print the receiving queues as JSON:
    quorate route orders.us.paid '{\"id\":8}' --key anna -o json
")]
pub(crate) struct Args {
    /// Message subject, such as orders.eu.created.
    subject: String,
    /// Message body, at most 16 MiB.
    body: String,
    /// Message key.
    #[arg(long, default_value = "", hide_default_value = true)]
    key: String,
    /// Message header; may be repeated.
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    header: Vec<(String, String)>,
    /// Deduplication id.
    #[arg(long, default_value = "", hide_default_value = true)]
    id: String,
    /// Delay delivery by this long after publishing [default: no delay].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delay: Option<Duration>,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let mut message = Message::new(Bytes::from(args.body))
        .subject(args.subject)
        .key(args.key)
        .id(args.id);
    for (name, value) in args.header {
        message = message.header(name, value);
    }
    message.meta.delay = args.delay;
    let client = args.options.connect().await?;
    let key = message.meta.key.clone();
    let id = message.meta.id.clone();
    let committed = client.transaction().route_raw(message).commit().await?;
    for Placed { queue, receipts } in &committed.published {
        // The message is stored, so a failed lookup must not fail the command.
        let partitions = count_partitions(&client, queue).await.unwrap_or(0);
        for &Receipt {
            position,
            duplicate,
        } in receipts
        {
            // The publish was sent to partition 0. Position 0 means that the message belongs in
            // another partition and was relayed there.
            let partition = if position == 0 {
                of_message(&key, &id, partitions)
            } else {
                Some(0)
            };
            let partition = partition.filter(|_| partitions > 0);
            let place = if position == 0 && partition.is_none() {
                " in a partition".into()
            } else {
                partition_suffix(partition)
            };
            match args.options.output {
                Format::Json => {
                    let object =
                        json!({ "queue": queue, "position": position, "duplicate": duplicate });
                    print_json(&with_partition(partition, object))
                }
                Format::Table if position == 0 => print_line(&format!("stored{place} of {queue}")),
                Format::Table => {
                    print_line(&format!("stored at position {position}{place} of {queue}"))
                }
            }?;
        }
    }
    Ok(())
}
