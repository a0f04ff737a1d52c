//! `quorate groups`: lists the offsets and lag of Kafka consumer groups.

use quorate_client::KafkaOffset;
use serde_json::json;

use super::watch::Watch;
use crate::Failure;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::table::table;
use crate::output::{Format, note};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the offsets and lag of all groups:
    quorate groups
  Print one group as JSON every five seconds:
    quorate groups billing -o json --watch 5s
")]
pub(crate) struct Args {
    /// Only this group
    group: Option<String>,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.watch.connect(&args.options).await?;
    let render = async |frame: &mut Frame| {
        let (offsets, more) = client.queues().kafka_offsets(args.group.as_deref()).await?;
        let mut out = table(&["GROUP", "TOPIC", "PARTITION", "OFFSET", "END", "LAG"]);
        let known =
            |number: Option<u64>| number.map_or_else(|| "unavailable".into(), |it| it.to_string());
        for KafkaOffset {
            group,
            topic,
            partition,
            offset,
            end,
            lag,
            ..
        } in offsets
        {
            match frame.format {
                Format::Json => frame.json(&json!({
                    "group": group, "topic": topic, "partition": partition, "offset": offset, "end": end, "lag": lag,
                }))?,
                Format::Table => { let numbers = [partition.to_string(), offset.to_string(), known(end), known(lag)];
 out.add_row([group, topic].into_iter().chain(numbers)); }
            }
        }
        if more {
            note("there are more offsets; name a group");
        }
        if frame.format == Format::Json {
            Ok(())
        } else {
            frame.table(&out)
        }
    };
    args.watch.show(&args.options, render).await
}
