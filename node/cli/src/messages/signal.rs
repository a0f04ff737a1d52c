//! `quorate signal`: signals an event that a transaction waits for.

use serde_json::json;
use serde_json::value::RawValue;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

#[derive(clap::Args)]
#[command(after_help = "\
Prints the outcome: delivered, kept (nobody waits yet), late (the waiter has timed out), duplicate or relayed.

Examples:
  Approve an order:
    quorate signal approved-7 '{\"by\": \"anna\"}'
  Signal without a value, and read the outcome in a script:
    quorate signal paid/8 -o json
")]
pub(crate) struct Args {
    /// The event's name.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Its value, at most 4 KiB of JSON.
    #[arg(default_value = "null", value_parser = parse_json)]
    value: Box<RawValue>,
    #[command(flatten)]
    options: Options,
}

pub(crate) fn parse_json(text: &str) -> Result<Box<RawValue>, String> {
    serde_json::from_str(text)
        .map_err(|error| format!("not JSON ({error}); put text in double quotes"))
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.connect().await?;
    let (_, outcomes) = client
        .transaction()
        .signal(&args.name, &args.value)
        .commit_with_outcomes()
        .await?;
    let outcome = outcomes
        .first()
        .map_or("unknown", |outcome| outcome.as_str());
    match args.options.output {
        Format::Table => print_line(outcome),
        Format::Json => print_json(&json!({ "outcome": outcome })),
    }
}
