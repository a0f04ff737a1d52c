//! `quorate consumers`: lists the consumers attached to a subscription.

use quorate_client::{Client, ConsumerStat};
use serde_json::{Value, json};

use super::watch::Watched;
use crate::Failure;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::table::{Cell, pass_fail_cell, table};
use crate::partition::{call_each, with_partition};
use crate::units::{format_age, human_size, ms};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the consumers and their in-flight messages:
    quorate consumers orders
  Watch the consumers of another subscription:
    quorate consumers orders --sub billing --watch
")]
pub(crate) struct Args {
    #[command(flatten)]
    of: Watched,
}

pub(crate) async fn run(Args { of }: Args) -> Result<(), Failure> {
    let client = of.connect().await?;
    let render = async |frame: &mut Frame| {
        let parts = of.partitions_to_query(&client).await?;
        let ask = async |client: &Client| client.subscriptions(&of.queue).consumers(&of.sub).await;
        let mut out = table(&["NAME", "CONNECTED", "LEASED", "CREDIT", "BYTES", "SESSION"])
            .partitioned(&parts)
            .optional_columns(&["SESSION", "BYTES"]);
        for (part, consumers) in parts.iter().zip(call_each(&parts, ask).await) {
            for consumer in &consumers? {
                match frame.format {
                    Format::Json => frame.json(&with_partition(part.number, to_json(consumer)))?,
                    Format::Table => out.add_row_in(part, table_row(consumer)),
                }
            }
        }
        if frame.format == Format::Json {
            Ok(())
        } else {
            frame.table(&out)
        }
    };
    of.show(render).await
}

fn table_row(consumer: &ConsumerStat) -> [Cell; 6] {
    [
        if consumer.name.is_empty() {
            "-"
        } else {
            &consumer.name
        }
        .into(),
        pass_fail_cell(
            if consumer.connected { "yes" } else { "NO" },
            consumer.connected,
        ),
        consumer.leased.to_string().into(),
        consumer.credit.to_string().into(),
        human_size(consumer.leased_bytes).into(),
        format_age(consumer.session_timeout).into(),
    ]
}

fn to_json(consumer: &ConsumerStat) -> Value {
    json!({
        "name": consumer.name,
        "connected": consumer.connected,
        "leased": consumer.leased,
        "leased_bytes": consumer.leased_bytes,
        "credit": consumer.credit,
        "credit_bytes": consumer.credit_bytes,
        "session_timeout_ms": ms(consumer.session_timeout),
    })
}
