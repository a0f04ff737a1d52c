//! The test tiers for local editing and for CI. Tests marked `ignore` run only in the full tier.

use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use crate::run::{PRODUCT, SIMULATOR, cargo, command, run_in_parallel, succeeds};
use crate::summary::{run_tests, runs_started, step, tests_run};
use crate::unchanged::skip_or_run;
use crate::{clients, lint};

/// Cargo's arguments for the packages to test. They exclude xtask, because its tests are the source
/// rules, and `tidy` runs those.
const PACKAGES: &str = "--workspace --exclude xtask --locked";
const POLL: Duration = Duration::from_millis(200);
const NO_CHART: &str = "--exclude quorate-chart-tests";
/// The simulations that `test` runs. `suites` runs the others.
const SHORT_SIMULATIONS: [&str; 3] = [
    "determinism::short",
    "drills::failover",
    "regressions::torn_batches",
];
/// The modules of the slowest tests with real processes. `suites` runs them instead of `test`.
const SLOW_MODULES: [&str; 5] = [
    "http_api::",
    "manual::",
    "overload::",
    "shards::",
    "storage::",
];
/// The packages that contain or use the gateways and the HTTP API, as a nextest filter.
const GATEWAY_PACKAGES: &str = "rdeps(quorate-gateway)+rdeps(quorate-http)+rdeps(quorate-kafka)";
/// Paths that can affect only the tests of `GATEWAY_PACKAGES`. The tests of other packages neither
/// build nor read these paths.
const ABOVE_THE_CORE: &[&str] = &[
    "node/cli/src",
    "node/console",
    "node/protocols/amqp/src",
    "node/protocols/http/src",
    "node/protocols/kafka/src",
    "node/protocols/gateway/src",
    "node/protocols/mqtt/src",
    "node/protocols/stomp/src",
    "sim/src",
    "sim/tests",
    "tests/blackbox",
    "CHANGELOG.md",
];
/// Paths that the simulator neither builds nor reads, so changes there need no rerun.
const NOT_SIMULATED: &[&str] = &[
    "bench",
    "client/binding",
    "client/python",
    "client/typescript",
    "helm",
    "node/cli",
    "tests/amqp",
    "tests/blackbox",
    "tests/conformance",
    "tests/kafka",
    "tests/released",
    "CHANGELOG.md",
];

pub fn tidy() -> bool {
    step("source rules", || {
        run_cargo_test("test --quiet --locked --package xtask")
    })
}

/// The quick checks to run while editing. They select the whole workspace, so that Cargo resolves
/// the same features as for `test` and can reuse that build.
pub fn check() -> bool {
    // The skipped test fills entries to their limits, which takes a minute.
    let mut tests = test_command(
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
    let short = format!("-- {}", SHORT_SIMULATIONS.join(" "));
    tidy()
        & (build(PRODUCT) && run_doc_tests() & build_simulator_during(run_product_tests))
        & (build(SIMULATOR) && run_test_step("short simulations", SIMULATOR, &short))
}

/// nextest does not run doc tests. They are selected by name, because `--doc` rebuilds the node.
fn run_doc_tests() -> bool {
    !has_nextest()
        || step("doc tests", || {
            run_cargo_test(&format!("test --quiet {PACKAGES} -- .rs"))
        })
}

fn run_product_tests() -> bool {
    let args = format!("{NO_CHART} -- --skip {}", SLOW_MODULES.join(" --skip "));
    let mut has_run = false;
    let passed = skip_or_run("core tests", ABOVE_THE_CORE, || {
        has_run = true;
        run_test_step("product tests", PRODUCT, &args)
    });
    match (has_run, has_nextest()) {
        (true, _) => passed,
        (false, true) => run_test_step(
            "product tests",
            PRODUCT,
            &format!("-E {GATEWAY_PACKAGES} {args}"),
        ),
        (false, false) => run_test_step("product tests", PRODUCT, &args),
    }
}

/// Builds the simulator at a low priority while `tests` runs. The product's tests often wait, which
/// leaves CPU time free. A build failure is ignored here; the later, regular build reports it.
fn build_simulator_during(tests: impl FnOnce() -> bool) -> bool {
    let before = runs_started();
    let (running, ended) = mpsc::sync_channel::<()>(0);
    let build = move || {
        // Wait until the tests are running. Until then they are being built, and that build needs
        // Cargo's lock on the build directory.
        while runs_started() == before && ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout)
        {
        }
        let args = format!(
            "-n 15 cargo test --quiet --no-run {}",
            package_arguments(SIMULATOR)
        );
        let _ = command("nice").args(args.split(' ')).output();
        true
    };
    let run = move || {
        let _running = running;
        tests()
    };
    run_in_parallel(run, build)
}

/// Runs the Rust tests whose names contain one of `parts`.
pub fn run_matching_tests(parts: &[&str]) -> bool {
    let of = |name, manifest| build(manifest) && run_test_step(name, manifest, &parts.join(" "));
    let done = of("product tests", PRODUCT) & of("simulator tests", SIMULATOR);
    if done && tests_run() == 0 {
        eprintln!("no test outside the full tier matches {parts:?}");
        return false;
    }
    done
}

/// Runs the suites that CI needs in addition to `test`. The suites with real processes spend much
/// time waiting, so the simulations run in parallel with them.
pub fn run_suites() -> bool {
    let slow = format!("{NO_CHART} -- {}", SLOW_MODULES.join(" "));
    let processes = || run_test_step("slow product tests", PRODUCT, &slow) & clients::test();
    let others = format!("-- --skip {}", SHORT_SIMULATIONS.join(" --skip "));
    let simulations = || {
        let name = "simulator tests";
        skip_or_run(name, NOT_SIMULATED, || {
            run_test_step(name, SIMULATOR, &others)
        })
    };
    build(PRODUCT)
        && clients::build()
        && build(SIMULATOR)
        && step("CI cache", || {
            run_cargo_test("test --quiet --locked --package xtask -- --ignored")
        }) & run_test_step("chart", PRODUCT, "--test chart")
            & run_in_parallel(processes, simulations)
}

pub fn run_simulator(args: &[&str]) -> bool {
    cargo(
        &format!("run --quiet --locked --manifest-path {SIMULATOR} --"),
        args,
    )
}

pub fn soak(seeds: &str) -> bool {
    run_simulator(&["sweep", "--seeds", seeds, "--seconds", "30"])
}

fn run_test_step(name: &str, manifest: &str, args: &str) -> bool {
    step(name, || run_tests(test_command(manifest, "default", args)))
}

fn run_cargo_test(args: &str) -> bool {
    let mut cargo = command("cargo");
    cargo.args(args.split(' '));
    run_tests(cargo)
}

fn package_arguments(manifest: &str) -> String {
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
        cargo(
            &format!("test --no-run {}", package_arguments(manifest)),
            &[],
        )
    })
}

pub fn has_nextest() -> bool {
    succeeds("cargo nextest --version")
}

/// The test command: nextest with a profile from `.config/nextest.toml` if it is installed,
/// otherwise `cargo test`.
pub fn test_command(manifest: &str, profile: &str, args: &str) -> Command {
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
    cargo.args(format!("{runner} {} {args}", package_arguments(manifest)).split_whitespace());
    cargo
}
