//! `quorate producers`: lists the producer sessions that the cluster tracks for deduplication.

use quorate_client::{Client, ProducerSession};
use serde_json::{Value, json};

use super::watch::Watch;
use crate::Failure;
use crate::options::Options;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::table::table;
use crate::partition::{OfNamespace, call_each, with_partition};
use crate::units::{format_age, ms, rfc3339};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List recent producers and their sequence numbers:
    quorate producers
  Print JSON every five seconds:
    quorate producers -o json --watch 5s
")]
pub(crate) struct Args {
    #[command(flatten)]
    part: OfNamespace,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.watch.connect(&args.options).await?;
    let render = async |frame: &mut Frame| {
        let parts = args.part.select_partitions(&client).await?;
        let ask = async |client: &Client| client.queues().producers().await;
        let mut out = table(&["NAME", "EPOCH", "LAST", "ACKED", "USED", "TTL"]).partitioned(&parts);
        for (part, sessions) in parts.iter().zip(call_each(&parts, ask).await) {
            for session in &sessions? {
                match frame.format {
                    Format::Json => frame.json(&with_partition(part.number, to_json(session)))?,
                    Format::Table => out.add_row_in(part, table_row(session)),
                }
            }
        }
        if frame.format == Format::Json {
            Ok(())
        } else {
            frame.table(&out)
        }
    };
    args.watch.show(&args.options, render).await
}

fn table_row(session: &ProducerSession) -> [String; 6] {
    [
        session.name.clone(),
        session.epoch.to_string(),
        session.last_seq.to_string(),
        session.acked_seq.to_string(),
        rfc3339(session.used_at_ms),
        format_age(session.ttl),
    ]
}

fn to_json(session: &ProducerSession) -> Value {
    json!({
        "name": session.name,
        "epoch": session.epoch,
        "last_seq": session.last_seq,
        "acked_seq": session.acked_seq,
        "used_at": rfc3339(session.used_at_ms),
        "ttl_ms": ms(session.ttl),
    })
}
