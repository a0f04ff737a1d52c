//! The three tiers of tests. A test belongs to `full` by being marked `ignore`.

use std::process::Command;
use std::time::SystemTime;

use crate::run::{PRODUCT, SIMULATOR, cargo, command, run, step, succeeds};
use crate::{clients, fuzz, lint, tools};

/// xtask's own tests are the source rules, which `tidy` runs.
const PACKAGES: &str = "--workspace --exclude xtask --locked";

pub fn tidy() -> bool {
    step("source rules", || cargo("test --quiet --locked --package xtask", &[]))
}

/// The edit loop. It selects the whole workspace, so that it shares its features and builds with `test`.
pub fn check() -> bool {
    // The one that is skipped fills entries to their limits, which takes a minute.
    let tests = "--lib --bins --test machine --test model -- --skip touches_more_rows_than";
    lint::format()
        && tidy()
        && step("unit and state-machine tests", || {
            run(runner(PRODUCT, "check").args(tests.split(' ')).env("QUORATE_CASES", "64"))
        })
}

/// `filters` are parts of test names.
pub fn test(filters: &[&str]) -> bool {
    let tests = |manifest| run(runner(manifest, "default").args(filters));
    let doc_tests = || cargo(&format!("test --doc {PACKAGES}"), &[]);
    // The later steps run although one fails, so that one run shows every failure.
    let done = [
        !filters.is_empty() || tidy(),
        build(PRODUCT) && step("product tests", || tests(PRODUCT)),
        // Only nextest leaves them out.
        !filters.is_empty() || !has_nextest() || step("doc tests", doc_tests),
        !filters.is_empty() || clients::build() && clients_while_the_simulator_builds(),
        build(SIMULATOR) && step("simulator tests", || tests(SIMULATOR)),
    ];
    !done.contains(&false)
}

/// The clients' tests mostly wait.
fn clients_while_the_simulator_builds() -> bool {
    std::thread::scope(|scope| {
        scope.spawn(|| build(SIMULATOR));
        clients::test()
    })
}

/// Everything that `test` leaves out.
pub fn full() -> bool {
    let only = if has_nextest() { "--run-ignored only" } else { "--tests -- --ignored --skip ::how_" };
    let ignored = |manifest| run(runner(manifest, "full").args(only.split(' ')));
    if !step("tools", tools::install) {
        return false;
    }
    let done = [
        lint::everything_else(),
        build(PRODUCT) && step("slow product tests", || ignored(PRODUCT)),
        clients::full(),
        step("more model cases", || {
            run(runner(PRODUCT, "full").args(["--test", "model"]).env("QUORATE_CASES", "1000"))
        }),
        build(SIMULATOR) && step("slow simulator tests", || ignored(SIMULATOR)),
        step("fresh seeds", || soak(&fresh_seeds(40))),
        step("fuzzers", || fuzz::run("10")),
    ];
    !done.contains(&false)
}

pub fn sim(args: &[&str]) -> bool {
    cargo(&format!("run --quiet --locked --manifest-path {SIMULATOR} --"), args)
}

pub fn soak(seeds: &str) -> bool {
    sim(&["sweep", "--seeds", seeds, "--seconds", "30"])
}

/// A range that no earlier run has used. From 2^40 on, every third seed upgrades from format version 1.
fn fresh_seeds(count: u64) -> String {
    let first = (1 << 40) + SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs()) * count;
    format!("{first}..{}", first + count)
}

fn packages(manifest: &str) -> String {
    format!("{} --manifest-path {manifest}", if manifest == PRODUCT { PACKAGES } else { "--locked" })
}

/// Builds the tests, and the examples that they run.
fn build(manifest: &str) -> bool {
    step(&format!("build {manifest}"), || cargo(&format!("test --no-run {}", packages(manifest)), &[]))
}

fn has_nextest() -> bool {
    succeeds("cargo nextest --version")
}

/// nextest with a profile of `.config/nextest.toml`, or else `cargo test`.
fn runner(manifest: &str, profile: &str) -> Command {
    let args = match has_nextest() {
        true => format!("nextest run --no-tests=warn --profile {profile}"),
        false => "test --no-fail-fast".to_owned(),
    };
    let mut cargo = command("cargo");
    cargo.args(args.split(' ')).args(packages(manifest).split(' '));
    cargo
}
