//! Tests that output is coloured only on terminals with colour enabled.

use std::path::Path;

use crate::harness::{Cluster, Terminal, s};

/// Returns what a command writes to a terminal, given these environment variables.
fn terminal_output(endpoints: &str, args: &[&str], env: &[(&str, &str)]) -> String {
    Terminal::start(endpoints, args, 40, env).wait_exit(s(20)).1
}

#[test]
fn colours_are_used_only_on_supporting_terminals() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let endpoints = cluster.endpoints();
    let file = cluster.file("lines.txt", "a\nb\n".repeat(2000));
    for (args, coloured) in [
        (&["cluster", "status"][..], "\x1b[1m"),       // a table
        (&["stat", "nowhere"], "\x1b[1;31merror:"),    // an error
        (&["help"], "\x1b["),                          // clap's own help
        (&["queue", "create", "--help"], "\x1b["),     // a subcommand's help, with examples
        (&["stat"], "\x1b["),                          // clap's own errors
        (&["publish", "q", "--file", &file], "\x1b["), // a progress bar
    ] {
        let output = terminal_output(&endpoints, args, &[]);
        assert!(
            output.contains(coloured),
            "{args:?} on a terminal: {output:?}"
        );
        for env in [("NO_COLOR", "1"), ("TERM", "dumb")] {
            let output = terminal_output(&endpoints, args, &[env]);
            assert!(
                !output.is_empty() && !output.contains('\x1b'),
                "{args:?} with {env:?}: {output:?}"
            );
        }
        let output = terminal_output(&endpoints, args, &[("NO_COLOR", "")]);
        assert!(
            output.contains(coloured),
            "an empty NO_COLOR objects to nothing: {args:?}: {output:?}"
        );
        let elsewhere = cluster.command(args).env("TERM", Path::new("xterm")).run();
        assert!(
            !elsewhere.stdout.contains('\x1b') && !elsewhere.stderr.contains('\x1b'),
            "{args:?} in a pipe"
        );
    }
}

/// Watch mode moves the cursor only on terminals that also get colours.
#[test]
fn watch_mode_prints_no_escape_codes_when_colours_are_disabled() {
    let cluster = Cluster::start(1, &[]);
    for env in [("NO_COLOR", "1"), ("TERM", "dumb")] {
        let args = ["cluster", "status", "--watch", "100ms"];
        let mut terminal = Terminal::start(&cluster.endpoints(), &args, 40, &[env]);
        let three = |output: &str| output.matches("every 100ms").count() >= 3;
        let output = crate::harness::poll_until("three frames", s(10), || {
            Some(terminal.output()).filter(|output| three(output))
        });
        assert!(!output.contains('\x1b'), "{env:?}: {output:?}");
        terminal.interrupt();
        assert_eq!(terminal.wait_exit(s(10)).0, 0);
    }
    let json = ["cluster", "status", "-o", "json", "--watch", "100ms"];
    let mut terminal = Terminal::start(&cluster.endpoints(), &json, 40, &[]);
    terminal.wait_for("\"role\"", s(10));
    assert!(
        !terminal.output().contains('\x1b'),
        "JSON is for programs, wherever it goes"
    );
    terminal.interrupt();
    assert_eq!(terminal.wait_exit(s(10)).0, 0);
}
