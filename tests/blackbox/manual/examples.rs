//! Checks that each program in `client/examples/` prints its documented output on repeated runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rusqlite::Connection;

use crate::harness::pages::fenced_blocks;
use crate::harness::root;
use crate::harness::{Command, Dev, Postgres};

const LINES_MAX: usize = 120;

/// An example program.
pub struct Example {
    /// The name to pass to `cargo run --example`.
    pub name: String,
    /// Its source.
    pub source: String,
}

/// All examples, sorted by name.
pub fn load_examples() -> Vec<Example> {
    let files = fs::read_dir(root().join("client/examples")).expect("a directory of examples");
    let mut paths: Vec<PathBuf> = files.map(|file| file.expect("an entry").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
    paths.sort();
    assert!(paths.len() >= 9, "the examples are found: {paths:?}");
    let read = |path: PathBuf| {
        let name = path
            .file_stem()
            .expect("a file has a name")
            .to_string_lossy()
            .into_owned();
        Example {
            name,
            source: fs::read_to_string(path).expect("a source file"),
        }
    };
    paths.into_iter().map(read).collect()
}

/// The path of an example's binary, which is built first if necessary. Plain `cargo test` does not
/// build the client's examples.
pub fn ensure_built(name: &str) -> PathBuf {
    up_to_date_binary(name).unwrap_or_else(|| {
        let profile = if cfg!(debug_assertions) {
            "test"
        } else {
            "release"
        };
        let mut cargo = std::process::Command::new(env!("CARGO"));
        cargo
            .args(["build", "--locked", "--profile", profile, "--example", name])
            .args(["--workspace", "--exclude", "xtask"]);
        // Remove the variables that Cargo set for this test. Otherwise the nested Cargo would rerun
        // the build scripts that watch those variables.
        let own = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        for (key, _) in
            std::env::vars().filter(|(key, _)| own.iter().any(|own| key.starts_with(own)))
        {
            cargo.env_remove(key);
        }
        assert!(
            cargo
                .current_dir(root())
                .status()
                .expect("cargo runs")
                .success(),
            "building {name} failed"
        );
        up_to_date_binary(name).expect("cargo has built it")
    })
}

/// The example's binary, unless it is missing or older than its sources.
fn up_to_date_binary(name: &str) -> Option<PathBuf> {
    let examples = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("examples");
    let program = examples.join(name);
    let made_of = examples.join(format!("{name}.d"));
    let changed = |path: &Path| fs::metadata(path).and_then(|found| found.modified());
    let built = changed(&program).unwrap_or(SystemTime::UNIX_EPOCH);
    // Cargo's dep-info format: the binary, a colon, then the sources of all workspace crates in it.
    let sources = fs::read_to_string(made_of)
        .unwrap_or_default()
        .replace("\\ ", "\0");
    let sources: Vec<PathBuf> = sources
        .split_whitespace()
        .skip(1)
        .map(|path| path.replace('\0', " ").into())
        .collect();
    let own = format!("{name}.rs");
    let fresh = |source: &PathBuf| changed(source).is_ok_and(|changed| changed <= built);
    (sources.iter().any(|source| source.ends_with(&own)) && sources.iter().all(fresh))
        .then_some(program)
}

impl Example {
    /// The example's leading `//!` comment.
    fn doc_comment(&self) -> String {
        let lines = self
            .source
            .lines()
            .map_while(|line| line.strip_prefix("//!"));
        lines
            .map(|line| line.strip_prefix(' ').unwrap_or(line))
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// The documented output, which follows the line that says how to run the example.
    fn documented_output(&self) -> Option<Vec<String>> {
        let call = format!("`cargo run -p quorate-client --example {}", self.name);
        let head = self.doc_comment();
        let (_, after) = head.split_once(&call)?;
        let (_, after) = after.split_once("It prints:\n\n")?;
        let block = after
            .starts_with("```text\n")
            .then(|| fenced_blocks(after).swap_remove(0))?;
        (!block.lines.is_empty()).then_some(block.lines)
    }
}

#[test]
fn examples_are_short_and_document_their_output() {
    let broken: Vec<String> = load_examples()
        .iter()
        .filter(|example| {
            example.source.lines().count() >= LINES_MAX || example.documented_output().is_none()
        })
        .map(|example| example.name.clone())
        .collect();
    assert!(
        broken.is_empty(),
        "{broken:?}: fewer than {LINES_MAX} lines, and in the first comment how to run it and a block of what it prints"
    );
}

#[test]
fn the_readme_names_every_example() {
    let readme = fs::read_to_string(root().join("client/examples/README.md")).expect("README.md");
    let missing: Vec<String> = load_examples()
        .into_iter()
        .map(|example| example.name)
        .filter(|name| {
            !readme
                .lines()
                .any(|line| line.starts_with(&format!("| `{name}` | ")))
        })
        .collect();
    assert!(
        missing.is_empty(),
        "README.md: give each of {missing:?} a line in the table of examples"
    );
}

/// The example that needs a database.
const OUTBOX: &str = "outbox";

fn run_twice(examples: &[Example], database: Option<&str>) {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(3, &["--ephemeral"], scratch.path());
    let outbox = |verb, address| {
        Command::of(
            env!("CARGO_BIN_EXE_quorate"),
            &dev.endpoints,
            &["outbox", verb, "--postgres", address],
        )
    };
    let _relay = database.map(|address| {
        outbox("init", address).run().ok();
        outbox("run", address).start()
    });
    for time in ["first", "second"] {
        for example in examples {
            let ran = Command::of(
                &ensure_built(&example.name).to_string_lossy(),
                &dev.endpoints,
                database.as_slice(),
            )
            .run()
            .ok();
            let printed: Vec<&str> = ran.stdout.lines().collect();
            let expected = example
                .documented_output()
                .expect("a block of what it prints");
            assert_eq!(printed, expected, "{}, the {time} time", example.name);
            assert_eq!(ran.stderr, "", "{}, the {time} time", example.name);
        }
    }
}

#[test]
fn examples_print_their_documented_output_on_every_run() {
    run_twice(
        &load_examples()
            .into_iter()
            .filter(|example| example.name != OUTBOX)
            .collect::<Vec<_>>(),
        None,
    );
}

#[test]
#[ignore = "full tier: needs PostgreSQL"]
fn outbox_example_prints_its_documented_output_on_every_run() {
    let database = Postgres::start();
    let outbox = load_examples()
        .into_iter()
        .find(|example| example.name == OUTBOX)
        .expect("the example");
    run_twice(&[outbox], Some(&database.address()));
    database.stop();
}

/// Guarantee P4, applied to the user's own database: the row keeps the current lease holder's
/// write, and a later write by the former holder is rejected.
#[test]
fn fencing_token_rejects_a_late_database_write() {
    let program = ensure_built("fencing");
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let file = scratch.path().join("accounts.db");
    let dev = Dev::start(1, &["--ephemeral"], scratch.path());
    let mut before = 0;
    for time in 1..=2 {
        let args = [&*file.to_string_lossy()];
        Command::of(&program.to_string_lossy(), &dev.endpoints, &args)
            .run()
            .ok();
        let database = Connection::open(&file).expect("the database of the example");
        let row = database.query_row(
            "SELECT balance, token FROM account WHERE id = 'anna'",
            [],
            |row| Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?)),
        );
        let (balance, token) = row.expect("the row of the account");
        assert_eq!(
            balance,
            100 + 20 * time,
            "each amount is in it once, though two workers wrote it"
        );
        assert!(
            token > before + 1,
            "the second lease wrote it: token {token} after {before}"
        );
        before = token;
    }
}
