//! `quorate transactions`: lists and aborts the transactions of Kafka producers.

use quorate_client::KafkaTransaction;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::table::table;
use crate::output::{Format, note, print_json, print_line, print_table};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Find what holds up the read_committed consumers of a topic:
    quorate transactions
  Abort the open transaction of a producer:
    quorate transactions --abort billing-1
")]
pub(crate) struct Args {
    /// Abort the transaction of this transactional id, as its timeout would
    #[arg(long, value_name = "ID")]
    abort: Option<String>,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let queues = args.options.connect().await?.queues();
    let Some(id) = args.abort else {
        let (all, more) = queues.kafka_transactions().await?;
        if more {
            note("only the oldest transactions are listed");
        }
        return show(all, args.options.output);
    };
    if !queues.abort_kafka_transaction(&id).await? {
        return Err(Failure::new(
            format!("{id:?} has no undecided transaction"),
            "list them with `quorate transactions`",
        ));
    }
    match args.options.output {
        Format::Json => print_json(&json!({ "aborted": id })),
        Format::Table => print_line(&format!("aborted the transaction of {id:?}")),
    }
}

fn show(all: Vec<KafkaTransaction>, format: Format) -> Result<(), Failure> {
    let mut out = table(&["ID", "STATE", "AGE", "TIMEOUT", "TOPICS"]);
    for KafkaTransaction {
        id,
        state,
        age,
        timeout,
        topics,
        ..
    } in all
    {
        if format == Format::Json {
            let [age, timeout] = [age, timeout].map(|it| it.as_millis() as u64);
            print_json(
                &json!({ "id": id, "state": state, "age_ms": age, "timeout_ms": timeout, "topics": topics }),
            )?;
        } else {
            let [age, timeout] = [age, timeout].map(|it| format!("{}s", it.as_secs()));
            out.add_row([
                id.escape_debug().to_string(),
                state,
                age,
                timeout,
                topics.join(", "),
            ]);
        }
    }
    if format == Format::Json {
        Ok(())
    } else {
        print_table(&out)
    }
}
