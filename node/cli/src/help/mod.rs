//! Layout and colours of the `--help` output.

pub(crate) mod completions;
pub(crate) mod man;

use clap::builder::StyledStr;
use clap::builder::styling::{AnsiColor, Styles};
use clap::{ColorChoice, Command, CommandFactory as _};

use super::Cli;
use crate::output::terminal::is_plain;

/// The heading that starts a help text's examples.
pub(super) const EXAMPLES: &str = "Examples:\n";

/// The subcommands as the top-level help lists them, grouped by task.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Servers", &["dev", "serve", "tls"]),
    (
        "Messages",
        &[
            "publish", "route", "schedule", "receive", "request", "peek", "read", "copy", "trace",
            "parked", "message", "delayed", "transact", "signal", "kv",
        ],
    ),
    ("Workflows", &["workflow", "outbox", "push"]),
    (
        "Queues",
        &[
            "queue",
            "sub",
            "exchange",
            "schema",
            "stat",
            "explain",
            "consumers",
            "producers",
            "groups",
            "transactions",
            "namespace",
            "export",
            "import",
            "amqp",
        ],
    ),
    (
        "Cluster",
        &[
            "cluster", "shard", "health", "backup", "inspect", "debug", "bench",
        ],
    ),
    ("Testing", &["chaos", "test-cluster"]),
    (
        "Access control",
        &["login", "user", "token", "grant", "whoami", "can", "audit"],
    ),
    ("Command line", &["context", "completions", "man", "help"]),
];

const STYLES: Styles = Styles::styled()
    .header(AnsiColor::Yellow.on_default().bold())
    .usage(AnsiColor::Yellow.on_default().bold())
    .literal(AnsiColor::Cyan.on_default())
    .placeholder(AnsiColor::Green.on_default());

/// Builds the argument parser, with the help layout and colours.
pub(super) fn command() -> Command {
    let plain = is_plain();
    let command = Cli::command().styles(STYLES);
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}{{options}}{{after-help}}",
        subcommand_list(&command)
    );
    let command = style_examples(command).help_template(template);
    command.color(if plain {
        ColorChoice::Never
    } else {
        ColorChoice::Auto
    })
}

/// The grouped list of subcommands with their summaries, followed by the options heading.
fn subcommand_list(command: &Command) -> StyledStr {
    use std::fmt::Write as _;
    let header = STYLES.get_header();
    let literal = STYLES.get_literal();
    let mut text = StyledStr::new();
    for (group, names) in GROUPS {
        // A client-only build lacks some subcommands.
        let is_there = |name: &&&str| **name == "help" || command.find_subcommand(**name).is_some();
        let names: Vec<&&str> = names.iter().filter(is_there).collect();
        if names.is_empty() {
            continue;
        }
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{header}{group}:{header:#}");
        for name in names {
            let about = command
                .find_subcommand(name)
                .and_then(|subcommand| subcommand.get_about());
            let about = about.map_or_else(
                || "Show help for a command, such as: quorate help publish".into(),
                ToString::to_string,
            );
            let _ = writeln!(text, "  {literal}{name:<13}{literal:#}{about}");
        }
        let _ = writeln!(text);
    }
    let _ = writeln!(text, "{header}Options:{header:#}");
    text
}

/// Styles the examples heading like the other headings, in all subcommands.
fn style_examples(command: Command) -> Command {
    let header = STYLES.get_header();
    let text = command.get_after_help().map(ToString::to_string);
    let command = match text.as_deref().and_then(|text| text.strip_prefix(EXAMPLES)) {
        Some(examples) => command.after_help(format!("{header}Examples:{header:#}\n{examples}")),
        None => command,
    };
    command.mut_subcommands(style_examples)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_subcommand_is_in_one_help_group() {
        let grouped: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        let command = Cli::command();
        let mut verbs = command
            .get_subcommands()
            .map(Command::get_name)
            .chain(["help"])
            .collect::<BTreeSet<_>>();
        if !cfg!(feature = "node") {
            verbs.extend(["dev", "serve", "chaos", "test-cluster"]);
        }
        assert_eq!(grouped.iter().copied().collect::<BTreeSet<_>>(), verbs);
        assert_eq!(grouped.len(), verbs.len(), "one group each");
    }
}
