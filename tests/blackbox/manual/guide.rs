//! Checks the guide, recipes and migration pages: their commands must run, and their Rust snippets
//! and manifest must match the examples.

use std::fs;

use crate::harness::Dev;
use crate::harness::pages::{Block, Fenced, command_blocks, create_bin_dir, fenced_blocks};
use crate::harness::root;
use crate::manual::examples::{Example, ensure_built, load_examples};

const PAGE: &str = "docs/guide.md";
/// Pages whose commands share one cluster.
const OTHER_PAGES: [&str; 4] = [
    "docs/from-rabbitmq.md",
    "docs/from-kafka.md",
    "docs/from-sqs.md",
    "docs/recipes.md",
];
/// The commands that start the guide's cluster.
const START_COMMANDS: &str = "cargo build\ntarget/debug/quorate dev";
/// The command prefix with which the guide runs an example.
const EXAMPLE_PREFIX: &str = "cargo run -q -p quorate-client --example ";

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).expect(name)
}

fn guide_page() -> String {
    read(PAGE)
}

#[test]
fn the_guide_runs_as_written() {
    let mut blocks = command_blocks(&guide_page());
    assert_eq!(
        blocks.remove(0).commands,
        START_COMMANDS,
        "the first commands start the cluster"
    );
    assert!(blocks.len() >= 8, "{} blocks of commands", blocks.len());
    run_pages(vec![(PAGE, blocks)]);
}

/// The pages run in sequence on one cluster, as they would for a reader who leaves it running.
#[test]
fn recipes_and_migration_guides_run_as_written() {
    let pages = OTHER_PAGES.map(|name| (name, command_blocks(&read(name))));
    for (name, blocks) in &pages {
        assert!(
            blocks.len() >= 3,
            "{name}: {} blocks of commands",
            blocks.len()
        );
    }
    run_pages(pages.into());
}

/// Runs the pages' commands with two changes: `dev` is ephemeral and uses free ports, and the
/// examples are prebuilt.
fn run_pages(mut pages: Vec<(&str, Vec<Block>)>) {
    for block in pages.iter_mut().flat_map(|(_, blocks)| blocks) {
        for call in block
            .commands
            .clone()
            .lines()
            .filter(|line| line.starts_with(EXAMPLE_PREFIX))
        {
            let program = ensure_built(call.trim_start_matches(EXAMPLE_PREFIX));
            block.commands = block
                .commands
                .replace(call, &format!("'{}'", program.display()));
        }
        assert!(
            !block.commands.contains("cargo "),
            "cargo runs examples only: {}",
            block.commands
        );
    }
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(3, &["--ephemeral"], scratch.path());
    let bin = create_bin_dir(scratch.path());
    let blocks = pages
        .iter()
        .flat_map(|(name, blocks)| blocks.iter().map(move |block| (name, block)));
    let wrong: Vec<String> = blocks
        .filter_map(|(name, block)| block.run(name, &dev.endpoints, &bin))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// The trimmed, non-empty lines of `text`.
fn trimmed_lines(text: &str) -> Vec<&str> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect()
}

#[test]
fn rust_snippets_in_the_docs_match_the_examples() {
    let of_testing = "node/testing/tests/suite/reservation.rs";
    let source = fs::read_to_string(root().join(of_testing)).expect(of_testing);
    let mut examples = load_examples();
    examples.push(Example {
        name: of_testing.into(),
        source,
    });
    let is_there = |block: &Fenced| {
        let text = block.lines.join("\n");
        let wanted = trimmed_lines(&text);
        let has = |source: &str| {
            trimmed_lines(source)
                .windows(wanted.len())
                .any(|some| some == wanted)
        };
        !wanted.is_empty() && examples.iter().any(|example| has(&example.source))
    };
    let others = OTHER_PAGES.map(|name| (name, 1));
    let own = [(PAGE, 8), ("docs/testing.md", 2)];
    for (name, blocks) in own.into_iter().chain(others) {
        let rust: Vec<Fenced> = fenced_blocks(&read(name))
            .into_iter()
            .filter(|block| block.language == "rust")
            .collect();
        assert!(
            rust.len() >= blocks,
            "{name}: {} blocks of Rust",
            rust.len()
        );
        let strange: Vec<String> = rust
            .iter()
            .filter(|block| !is_there(block))
            .map(|block| format!("line {}: {}", block.line, block.lines.join("\n")))
            .collect();
        assert!(
            strange.is_empty(),
            "{name}: no example has this:\n{}",
            strange.join("\n\n")
        );
    }
}

/// The tests select code blocks by language, so a block in an unknown language would go unchecked.
#[test]
fn every_code_block_in_the_docs_is_tagged_with_a_known_language() {
    let kinds = ["rust", "sh", "text", "toml"];
    for name in OTHER_PAGES.into_iter().chain([PAGE]) {
        let strange: Vec<usize> = fenced_blocks(&read(name))
            .iter()
            .filter(|block| !kinds.contains(&block.language.as_str()))
            .map(|block| block.line)
            .collect();
        assert!(
            strange.is_empty(),
            "{name}: rust, sh, text or toml, at the lines {strange:?}"
        );
    }
}

#[test]
fn cargo_toml_in_the_guide_matches_the_workspace_dependency_versions() {
    let text = fs::read_to_string(root().join("Cargo.toml")).expect("the root's Cargo.toml");
    let ours: toml::Table = text.parse().expect("a manifest");
    let ours = &ours["workspace"]["dependencies"];
    let blocks = fenced_blocks(&guide_page());
    let block = blocks
        .iter()
        .find(|block| block.language == "toml")
        .expect("a manifest in the guide");
    let theirs: toml::Table = block.lines.join("\n").parse().expect("a manifest");
    let theirs = theirs["dependencies"].as_table().expect("dependencies");
    let version = |of: &toml::Value| {
        of.as_str()
            .or_else(|| of.get("version")?.as_str())
            .map(str::to_owned)
    };
    for (name, wanted) in theirs {
        match wanted.get("path").and_then(toml::Value::as_str) {
            Some(path) => {
                assert!(path.ends_with(ours[name.as_str()]["path"].as_str().expect("a member")))
            }
            None => assert_eq!(
                version(wanted),
                version(&ours[name.as_str()]),
                "the version of {name}"
            ),
        }
    }
    assert!(
        theirs.contains_key("quorate-client") && theirs.len() > 3,
        "{theirs:?}"
    );
}
