//! Runs the static checks: formatting, Clippy, rustdoc, the web console and licences.

use crate::run::{PRODUCT, SIMULATOR, cargo, command, root, run, run_in_parallel};
use crate::summary::step;

const WORKSPACES: [&str; 2] = [PRODUCT, SIMULATOR];
/// Makes rustdoc warnings errors, but allows links to private items. The client crate denies such
/// links itself.
const RUSTDOC: &str =
    r#"build.rustdocflags=["-D","warnings","-A","rustdoc::private_intra_doc_links"]"#;

fn cargo_in_each_workspace(args: &str, more: &[&str]) -> bool {
    WORKSPACES
        .iter()
        .all(|manifest| cargo(&format!("{args} --manifest-path {manifest}"), more))
}

pub fn format() -> bool {
    step("formatting", || {
        cargo_in_each_workspace("fmt --all", &["--", "--check"])
    })
}

/// What CI checks before the tests.
pub fn lint() -> bool {
    let clippy = || {
        cargo_in_each_workspace(
            "clippy --profile test --workspace --all-targets --locked",
            &["--", "-D", "warnings"],
        )
    };
    // Clippy often compiles only one crate at a time, so other checks run in parallel with it.
    format()
        && run_in_parallel(
            || step("Clippy", clippy),
            || {
                step("ShellCheck", || run(&mut command("tests/shellcheck.sh")))
                    & step("console", check_console)
                    & crate::clients::lint()
            },
        )
}

/// Lints and type-checks the console, and compares its committed bundle with a fresh build.
fn check_console() -> bool {
    let npm = |args: &str| {
        run(command("npm")
            .args(args.split(' '))
            .current_dir(root().join("node/console")))
    };
    npm("ci --no-audit --no-fund") && npm("run check")
}

/// The additional static checks that `cargo xtask full` runs.
pub fn run_full_tier_lints() -> bool {
    // Select the whole workspace, so that dependencies keep their features and are not rebuilt.
    let client_only = "clippy --workspace --no-default-features --bins --locked -- -D warnings";
    let simulator = format!("doc --no-deps --locked --manifest-path {SIMULATOR} --config");
    let example =
        "clippy -p quorate-client --example outbox --features postgres --locked -- -D warnings";
    step("client-only build", || cargo(client_only, &[]) && cargo(example, &[]))
        && step("documentation", || cargo("doc --workspace --no-deps --locked --config", &[RUSTDOC]))
        && step("simulator documentation", || cargo(&simulator, &[RUSTDOC]))
        // Skip the advisories check, which needs a database that not every machine can reach.
        && step("licences and bans", || cargo_in_each_workspace("deny", &["check", "bans", "licenses", "sources"]))
}

pub fn fix() -> bool {
    cargo_in_each_workspace("fmt --all", &[])
        && cargo_in_each_workspace("clippy --fix --allow-dirty --workspace --all-targets", &[])
}
