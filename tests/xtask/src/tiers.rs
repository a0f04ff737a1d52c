//! The test tiers for local editing and for CI. Tests marked `ignore` run only in the full tier.

use std::process::Command;

use crate::run::{PRODUCT, SIMULATOR, both, cargo, command, succeeds};
use crate::summary::{run_tests, step, tests_run};
use crate::unchanged::skip_or_run;
use crate::{clients, lint};

/// Excludes xtask, whose tests are the source rules that `tidy` runs.
const PACKAGES: &str = "--workspace --exclude xtask --locked";
/// The simulations that `test` runs. `suites` runs the others.
const SHORT_SIMULATIONS: [&str; 3] = [
    "determinism::short",
    "drills::failover",
    "regressions::torn_batches",
];
/// Paths that the simulator neither builds nor reads, so changes there need no rerun.
const NOT_SIMULATED: &[&str] = &[
    "bench",
    "client/binding",
    "client/python",
    "client/typescript",
    "helm",
    "node/cli",
    "node/console",
    "node/protocols/http",
    "tests/amqp",
    "tests/blackbox",
    "tests/conformance",
    "tests/kafka",
    "tests/released",
    "CHANGELOG.md",
];

pub fn tidy() -> bool {
    step("source rules", || {
        cargo_tests("test --quiet --locked --package xtask")
    })
}

/// The quick checks to run while editing. They select the whole workspace, to get the same features
/// as `test` and share its build.
pub fn check() -> bool {
    // The skipped test fills entries to their limits, which takes a minute.
    let mut tests = runner(
        PRODUCT,
        "check",
        "--lib --bins --test machine --test model -- --skip within_the_row_access_limit",
    );
    tests.env("QUORATE_CASES", "64");
    lint::format() && tidy() && step("unit and state-machine tests", || run_tests(tests))
}

/// Runs the tests that need only Rust, a C compiler and curl. Continues after a failed step, to
/// show every failure.
pub fn test() -> bool {
    if !succeeds("curl --version") {
        eprintln!("the tests need curl");
        return false;
    }
    let product = || {
        // nextest does not run doc tests, so run them separately. They are selected by name,
        // because `--doc` would rebuild the node.
        let doc_tests = !has_nextest()
            || step("doc tests", || {
                cargo_tests(&format!("test --quiet {PACKAGES} -- .rs"))
            });
        doc_tests & tests("product tests", PRODUCT, "--exclude quorate-chart-tests")
    };
    let short = format!("-- {}", SHORT_SIMULATIONS.join(" "));
    tidy()
        & (build(PRODUCT) && product())
        & (build(SIMULATOR) && tests("short simulations", SIMULATOR, &short))
}

/// Runs the Rust tests whose names contain one of `parts`.
pub fn named(parts: &[&str]) -> bool {
    let of = |name, manifest| build(manifest) && tests(name, manifest, &parts.join(" "));
    let done = of("product tests", PRODUCT) & of("simulator tests", SIMULATOR);
    if done && tests_run() == 0 {
        eprintln!("no test outside the full tier matches {parts:?}");
        return false;
    }
    done
}

/// The suites that CI runs in addition to `test`. The clients' tests mostly wait, so the
/// simulations run in parallel with them.
pub fn suites() -> bool {
    let others = format!("-- --skip {}", SHORT_SIMULATIONS.join(" --skip "));
    clients::build()
        && build(SIMULATOR)
        && step("CI cache", || {
            cargo_tests("test --quiet --locked --package xtask -- --ignored")
        }) & tests("chart", PRODUCT, "--test chart")
            & both(clients::test, || {
                let name = "simulator tests";
                skip_or_run(name, NOT_SIMULATED, || tests(name, SIMULATOR, &others))
            })
}

pub fn sim(args: &[&str]) -> bool {
    cargo(
        &format!("run --quiet --locked --manifest-path {SIMULATOR} --"),
        args,
    )
}

pub fn soak(seeds: &str) -> bool {
    sim(&["sweep", "--seeds", seeds, "--seconds", "30"])
}

fn tests(name: &str, manifest: &str, args: &str) -> bool {
    step(name, || run_tests(runner(manifest, "default", args)))
}

fn cargo_tests(args: &str) -> bool {
    let mut cargo = command("cargo");
    cargo.args(args.split(' '));
    run_tests(cargo)
}

fn packages(manifest: &str) -> String {
    format!(
        "{} --manifest-path {manifest}",
        if manifest == PRODUCT {
            PACKAGES
        } else {
            "--locked"
        }
    )
}

/// Builds the tests, and the examples that they run.
pub fn build(manifest: &str) -> bool {
    let name = if manifest == PRODUCT {
        "build the product"
    } else {
        "build the simulator"
    };
    step(name, || {
        cargo(&format!("test --no-run {}", packages(manifest)), &[])
    })
}

pub fn has_nextest() -> bool {
    succeeds("cargo nextest --version")
}

/// The test command: nextest with a profile from `.config/nextest.toml` if it is installed,
/// otherwise `cargo test`.
pub fn runner(manifest: &str, profile: &str, args: &str) -> Command {
    let runner = match has_nextest() {
        true => format!("nextest run --no-tests=warn --profile {profile}"),
        false => "test --no-fail-fast".to_owned(),
    };
    // Simulations use virtual time, so they can run at a lower priority than tests with real
    // deadlines.
    let mut cargo = command("nice");
    cargo.args([
        "-n",
        if manifest == SIMULATOR { "15" } else { "0" },
        "cargo",
    ]);
    cargo.args(format!("{runner} {} {args}", packages(manifest)).split_whitespace());
    cargo
}
