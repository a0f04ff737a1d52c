//! `quorate amqp`: imports RabbitMQ's definitions, and manages policies.

use std::fs::File;

use quorate_amqp::declare::definitions::Definitions;
use quorate_amqp::declare::{change_policies, policies};
use quorate_terms::text;
use serde_json::json;

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line, print_table, warn};
use super::units::pluralize;
use crate::output::table::{multiline_cell, table};

const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(clap::Subcommand)]
#[command(after_help = "\
Examples:
  Check RabbitMQ's exported definitions, then import them:
    quorate amqp import definitions.json --dry-run
    quorate amqp import definitions.json
")]
pub(super) enum Cmd {
    /// Create the vhosts, policies, exchanges, queues and bindings of RabbitMQ's definitions. Safe
    /// to rerun.
    Import(Import),
    /// List the namespace's policies. `amqp import` adds and replaces them.
    #[command(after_help = "\
Examples:
  List them:
    quorate amqp policies
  Print JSON:
    quorate amqp policies -o json
")]
    Policies(Options),
    /// Delete a policy, if it exists, and remove its arguments from queues and exchanges.
    #[command(after_help = "\
Examples:
  Delete a policy, and list the rest:
    quorate amqp delete-policy limits
    quorate amqp policies
")]
    DeletePolicy {
        /// Name of the policy.
        name: String,
        #[command(flatten)]
        options: Options,
    },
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

pub(super) fn read_definitions(file: &str) -> Result<Definitions, String> {
    let text = match file {
        "-" => text::read(std::io::stdin(), FILE_BYTES_MAX),
        _ => File::open(file)
            .map_err(text::Error::Io)
            .and_then(|file| text::read(file, FILE_BYTES_MAX)),
    };
    let parsed = text
        .map_err(|why| why.to_string())
        .and_then(|text| Definitions::parse(&text));
    parsed.map_err(|why| format!("failed to read {file}: {why}"))
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Import(args) => import(args).await,
        Cmd::Policies(options) => list(&options).await,
        Cmd::DeletePolicy { name, options } => {
            let removed = [name.clone()];
            let changed = change_policies(&options.connect().await?, &removed, &[])
                .await
                .map_err(problems_failure)?;
            match options.output {
                Format::Json => print_json(&json!({ "name": name, "changed": changed })),
                Format::Table => print_line(&format!(
                    "there is no policy {name} now; {}",
                    pluralize(changed, "change")
                )),
            }
        }
    }
}

pub(super) fn problems_failure(problems: impl AsRef<[String]>) -> Failure {
    Failure::new(
        problems.as_ref().join("\n"),
        "correct that, then run the command again",
    )
}

async fn list(options: &Options) -> Result<(), Failure> {
    let mut out = table(&["NAME", "PATTERN", "APPLIES TO", "PRIORITY", "DEFINITION"]);
    let text = |value: &serde_json::Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    for policy in policies(&options.connect().await?)
        .await
        .map_err(|why| problems_failure([why.to_string()]))?
    {
        let policy = json!(policy);
        if options.output == Format::Json {
            print_json(&policy)?;
        }
        let [name, pattern, target, priority] =
            ["name", "pattern", "apply-to", "priority"].map(|key| text(&policy[key]).into());
        let definition = policy["definition"].as_object().into_iter().flatten();
        out.add_row([
            name,
            pattern,
            target,
            priority,
            multiline_cell(definition.map(|(key, value)| format!("{key}: {}", text(value)))),
        ]);
    }
    if options.output == Format::Json {
        Ok(())
    } else {
        print_table(&out)
    }
}

async fn import(args: Import) -> Result<(), Failure> {
    let definitions = read_definitions(&args.file).map_err(|why| {
        Failure::usage(
            why,
            "correct it, or pass the file that `rabbitmqctl export_definitions` writes",
        )
    })?;
    let imported = definitions
        .import(&args.options.connect().await?, args.dry_run)
        .await;
    imported
        .map_err(problems_failure)?
        .iter()
        .chain(&definitions.warnings())
        .for_each(|warning| warn(warning));
    let [exchanges, queues, bindings] = definitions.counts();
    let done = if args.dry_run { "checked" } else { "imported" };
    match args.options.output {
        Format::Json => print_json(
            &json!({ "exchanges": exchanges, "queues": queues, "bindings": bindings, "policies": definitions.policy_count() }),
        ),
        Format::Table => {
            let [exchanges, queues, bindings] = [
                (exchanges, "exchange"),
                (queues, "queue"),
                (bindings, "binding"),
            ]
            .map(|(count, what)| pluralize(count as u64, what));
            let policies = match definitions.policy_count() {
                0 => String::new(),
                1 => ", with 1 policy".into(),
                count => format!(", with {count} policies"),
            };
            print_line(&format!(
                "{done} {exchanges}, {queues} and {bindings}{policies}"
            ))
        }
    }
}
