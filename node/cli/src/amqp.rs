//! `quorate amqp import`: creates the exchanges, queues and bindings of RabbitMQ's definitions.

use std::fs::File;

use quorate_amqp::declare::definitions::Definitions;
use quorate_terms::text;
use serde_json::json;

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line, warn};

const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(clap::Subcommand)]
#[command(after_help = "\
Examples:
  Check RabbitMQ's exported definitions, then import them:
    quorate amqp import definitions.json --dry-run
    quorate amqp import definitions.json
")]
pub(super) enum Cmd {
    /// Create the vhosts, exchanges, queues and bindings of RabbitMQ's definitions. Can be repeated.
    Import(Import),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List what is not supported:
    quorate amqp import definitions.json --dry-run
  Create what is missing:
    quorate amqp import definitions.json
")]
pub(super) struct Import {
    /// The output of `rabbitmqctl export_definitions`, or - for standard input.
    file: String,
    /// Check the file, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
}

pub(super) fn read(file: &str) -> Result<Definitions, String> {
    let text = match file {
        "-" => text::read(std::io::stdin(), FILE_BYTES_MAX),
        _ => File::open(file).map_err(text::Error::Io).and_then(|file| text::read(file, FILE_BYTES_MAX)),
    };
    let parsed = text.map_err(|why| why.to_string()).and_then(|text| Definitions::parse(&text));
    parsed.map_err(|why| format!("failed to read {file}: {why}"))
}

pub(super) async fn run(Cmd::Import(args): Cmd) -> Result<(), Failure> {
    let definitions = read(&args.file).map_err(|why| {
        Failure::usage(why, "correct it, or pass the file that `rabbitmqctl export_definitions` writes")
    })?;
    let imported = definitions.import(&args.options.client()?, args.dry_run).await;
    imported
        .map_err(|problems| Failure::new(problems.join("\n"), "correct that, then run the command again"))?;
    definitions.warnings().iter().for_each(|warning| warn(warning));
    let ([exchanges, queues, bindings], done) =
        (definitions.counts(), if args.dry_run { "checked" } else { "imported" });
    match args.options.output {
        Format::Json => {
            print_json(&json!({ "exchanges": exchanges, "queues": queues, "bindings": bindings }))
        }
        Format::Table => {
            let [exchanges, queues, bindings] =
                [(exchanges, "exchange"), (queues, "queue"), (bindings, "binding")]
                    .map(|(count, what)| super::units::many(count as u64, what));
            print_line(&format!("{done} {exchanges}, {queues} and {bindings}"))
        }
    }
}
