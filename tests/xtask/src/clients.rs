//! Checks the non-Rust clients and test suites, each through its `check.sh`.

use std::path::PathBuf;
use std::time::SystemTime;

use crate::run::{cargo, command, root, run, run_in_parallel};
use crate::summary::step;
use crate::unchanged::skip_or_run;

const PYTHON: &str = "client/python";
const TYPESCRIPT: &str = "client/typescript";
pub const CONFORMANCE: &str = "tests/conformance";
pub const AMQP: &str = "tests/amqp";
pub const KAFKA: &str = "tests/kafka";
pub const CHAOS: &str = "tests/chaos";
pub const RELAYS: &str = "tests/relays";
pub const OVERLOAD: &str = "tests/overload";
pub const KUBERNETES: &str = "tests/kubernetes";
/// The client crate and the workspace crates it depends on.
const CRATES: &str =
    "-p quorate-simpoint -p quorate-terms -p quorate-proto -p quorate-tls -p quorate-client";
/// Paths that none of these suites builds or reads, so changes there need no rerun.
const UNREAD: &[&str] = &["sim/src", "sim/tests", "tests/blackbox", "CHANGELOG.md"];

pub fn lint() -> bool {
    let folders = [
        PYTHON,
        TYPESCRIPT,
        AMQP,
        KAFKA,
        CHAOS,
        RELAYS,
        OVERLOAD,
        KUBERNETES,
        "tests/release",
        "docs",
    ];
    !folders.map(|folder| check(folder, "lint")).contains(&false)
}

/// Runs the non-Rust suites, two at a time. Call [`build`] first.
pub fn test() -> bool {
    let all = |folders: &[&str]| {
        let run = |folder: &&str| skip_or_run(folder, UNREAD, || check(folder, "test"));
        folders
            .iter()
            .map(run)
            .fold(true, |all, passed| all & passed)
    };
    // The first five suites run in sequence, because they share the files of the native modules.
    run_in_parallel(
        || all(&[PYTHON, TYPESCRIPT, CONFORMANCE, CHAOS, RELAYS]),
        || all(&[AMQP, KAFKA]),
    )
}

pub fn check_packages() -> bool {
    build() && check(PYTHON, "package") & check(TYPESCRIPT, "package") & package_client_crates()
}

pub fn build_release(parts: &[&str]) -> bool {
    run(command("tests/release/build.sh").args(parts))
}

/// Packages the client crates in a fresh target directory. Cargo caches packaged crates by version
/// and target directory, and would otherwise verify against an earlier run's packages.
fn package_client_crates() -> bool {
    let target = format!(
        "target/package-{}",
        SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_secs()
    );
    let package = format!("package --allow-dirty {CRATES} --target-dir {target}");
    step("client crates", || cargo(&package, &[]))
        && std::fs::remove_dir_all(root().join(target)).is_ok()
}

/// Builds the native modules of the Python and TypeScript clients. `--tests` gives dependencies the
/// same features as in the Rust tests, so that the dependencies are built only once.
pub fn build() -> bool {
    step("native modules", || {
        cargo(
            "build --profile test --workspace --exclude xtask --locked --lib --bins --tests",
            &[],
        )
    })
}

/// The output directory of a Cargo profile.
pub fn profile_dir(profile: &str) -> PathBuf {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    root().join(target).join(profile)
}

pub fn check(folder: &str, what: &str) -> bool {
    check_with("debug", folder, what)
}

/// Runs `check.sh` in `folder` against the server built with `profile`.
pub fn check_with(profile: &str, folder: &str, what: &str) -> bool {
    let mut script = command(&format!("{folder}/check.sh"));
    script
        .arg(what)
        .env("QUORATE_BIN", profile_dir(profile).join("quorate"));
    script.env("QUORATE_NATIVE_DIR", profile_dir("debug"));
    // The AMQP and Kafka suites run in parallel with the others, so give them their own port range.
    // Otherwise another suite could take the port of a killed node.
    if [AMQP, KAFKA].contains(&folder) {
        script.env("TEST_FIRST_PORT", "20000");
    }
    step(&format!("{folder} {what}"), || run(&mut script))
}
