//! `quorate consumers`: lists the consumers attached to a subscription.

use quorate_client::ConsumerStat;
use serde_json::{Value, json};

use super::Failure;
use super::frame::Frame;
use super::output::Format;
use super::table::{Cell, table, verdict};
use super::units::{age, bytes_for_people, ms};
use super::watch::Watched;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the consumers and their in-flight messages:
    quorate consumers orders
  Watch the consumers of another subscription:
    quorate consumers orders --sub billing --watch
")]
pub(super) struct Args {
    #[command(flatten)]
    of: Watched,
}

pub(super) async fn run(Args { of }: Args) -> Result<(), Failure> {
    let subs = of.client()?.subscriptions(&of.queue);
    let look = async |frame: &mut Frame| {
        let consumers = subs.consumers(&of.sub).await?;
        if frame.format == Format::Json {
            return consumers.iter().try_for_each(|consumer| frame.json(&to_json(consumer)));
        }
        let mut out = table(&["NAME", "CONNECTED", "LEASED", "CREDIT", "BYTES", "SESSION"])
            .sparing(&["SESSION", "BYTES"]);
        for consumer in &consumers {
            let name = if consumer.name.is_empty() { "-" } else { &consumer.name };
            let connected = verdict(if consumer.connected { "yes" } else { "NO" }, consumer.connected);
            let rest = [
                consumer.leased.to_string(),
                consumer.credit.to_string(),
                bytes_for_people(consumer.leased_bytes),
                age(consumer.session_timeout),
            ];
            out.add_row([name.into(), connected].into_iter().chain(rest.map(Cell::from)));
        }
        frame.table(&out)
    };
    of.show(look).await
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
