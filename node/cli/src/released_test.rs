//! Tests that every released subcommand, argument, variable and setting is still accepted.

#[path = "../../../tests/released/check.rs"]
mod check;

use clap::{Arg, Command, CommandFactory as _};

/// Lists a command's arguments and subcommands, under its name and each alias.
fn list_interface(above: &str, command: &Command, lines: &mut Vec<String>) {
    for name in command.get_all_aliases().chain([command.get_name()]) {
        let path = format!("{above} {name}").trim_start().to_owned();
        let required: Vec<String> = command
            .get_arguments()
            .filter(|arg| arg.is_required_set())
            .map(argument_name)
            .collect();
        lines.extend([
            path.clone(),
            format!("{path} requires [{}]", required.join(" ")),
        ]);
        lines.extend(
            command
                .get_arguments()
                .flat_map(argument_lines)
                .map(|line| format!("{path} {line}")),
        );
        command
            .get_subcommands()
            .for_each(|subcommand| list_interface(&path, subcommand, lines));
    }
}

fn argument_name(arg: &Arg) -> String {
    arg.get_index().map_or_else(
        || format!("--{}", arg.get_long().unwrap_or_default()),
        |index| format!("#{index}"),
    )
}

fn argument_lines(arg: &Arg) -> Vec<String> {
    let value = if arg.get_action().takes_values() {
        " VALUE"
    } else {
        ""
    };
    let aliases = arg
        .get_all_aliases()
        .unwrap_or_default()
        .into_iter()
        .map(|alias| format!("--{alias}"));
    let names = aliases
        .chain(arg.get_short().map(|short| format!("-{short}")))
        .chain([argument_name(arg)]);
    let mut lines: Vec<String> = names.map(|name| name + value).collect();
    lines.extend(
        arg.get_env()
            .map(|name| format!("{} ${}", argument_name(arg), name.display())),
    );
    lines.extend(
        arg.get_default_values()
            .iter()
            .map(|value| format!("{} default {}", argument_name(arg), value.display())),
    );
    for value in arg.get_possible_values() {
        lines.extend(
            value
                .get_name_and_aliases()
                .map(|name| format!("{}={name}", argument_name(arg))),
        );
    }
    lines
}

#[test]
fn subcommands_and_options_of_earlier_releases_still_exist() {
    let mut command = crate::Cli::command().disable_help_subcommand(true);
    let mut lines = Vec::new();
    command.build();
    list_interface("", &command, &mut lines);
    check::assert_kept("cli", lines);
}

#[test]
fn server_settings_of_earlier_releases_still_exist() {
    check::assert_kept("settings", crate::server::SETTINGS.map(str::to_owned));
}
