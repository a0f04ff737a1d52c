//! Tests that the README's quick start works as written.

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::root;
use crate::harness::{Command, Dev, QUORATE, s};

/// The prefix with which the README runs `quorate`.
const COMMAND_PREFIX: &str = "cargo run -- ";
/// The command that starts the README's cluster.
const START_COMMAND: &str = "cargo run -- dev";

/// The lines of all `sh` blocks, in order.
fn shell_lines() -> Vec<String> {
    let readme = fs::read_to_string(root().join("README.md"))
        .expect("a README.md at the root of the workspace");
    let mut lines = Vec::new();
    let mut inside = false;
    for line in readme.lines() {
        match line.trim_end() {
            "```sh" => inside = true,
            "```" => inside = false,
            command if inside && !command.is_empty() => lines.push(command.to_owned()),
            _ => {}
        }
    }
    lines
}

/// The only difference from the README is that `dev` is ephemeral and uses free ports.
#[test]
fn the_quick_start_runs_as_written() {
    let lines = shell_lines();
    let tests = "cargo xtask test".to_owned();
    assert!(
        lines.contains(&START_COMMAND.to_owned()),
        "one command starts the cluster: {START_COMMAND}"
    );
    assert!(
        lines.contains(&tests),
        "one command passes the tests: {tests}"
    );
    let calls: Vec<&String> = lines
        .iter()
        .filter(|line| line.contains(COMMAND_PREFIX) && *line != START_COMMAND)
        .collect();
    assert!(
        calls.len() >= 3,
        "publish and receive in a second terminal: {lines:?}"
    );

    let scratch = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(3, &["--ephemeral"], scratch.path());
    for call in calls {
        run(call, &dev.endpoints, scratch.path());
    }
    let curls: Vec<&String> = lines
        .iter()
        .filter(|line| line.starts_with("curl "))
        .collect();
    assert!(
        curls.len() >= 3,
        "publish, receive and acknowledge with curl: {lines:?}"
    );
    for curl in curls {
        let line = curl
            .replace("http://localhost:7402/", &dev.console())
            .replacen("curl", "curl -sf", 1);
        let output = Command::of("sh", "", &["-c", &line]).run().ok().stdout;
        assert!(
            !output.contains(r#""settled":false"#) && !output.contains(r#""messages":[]"#),
            "{curl}: {output}"
        );
    }
    dev.interrupt().ok();
}

/// Runs a line in a shell, with the built command in place of the one that cargo would build.
fn run(line: &str, endpoints: &str, dir: &Path) {
    let built: PathBuf = QUORATE.into();
    let line = line.replace(COMMAND_PREFIX, &format!("'{}' ", built.display()));
    Command::of("sh", endpoints, &["-e", "-c", &line])
        .current_dir(dir)
        .timeout(s(60))
        .run()
        .ok();
}

/// Each guarantee has its own table row.
#[test]
fn guarantees_page_lists_every_guarantee() {
    let page = fs::read_to_string(root().join("docs/guarantees.md")).expect("the page");
    for number in 1..=14 {
        assert!(
            page.contains(&format!("\n| P{number} ")),
            "docs/guarantees.md has no row for P{number}"
        );
    }
}
