//! The clients and the suites outside Rust, each of which has a `check.sh`.

use std::path::PathBuf;
use std::time::SystemTime;

use crate::run::{cargo, command, root, run};
use crate::summary::step;
use crate::unchanged::skip_or_run;

const PYTHON: &str = "client/python";
const TYPESCRIPT: &str = "client/typescript";
pub const CONFORMANCE: &str = "tests/conformance";
pub const AMQP: &str = "tests/amqp";
pub const KAFKA: &str = "tests/kafka";
pub const CHAOS: &str = "tests/chaos";
pub const OVERLOAD: &str = "tests/overload";
pub const KUBERNETES: &str = "tests/kubernetes";
/// The client crate and those that it needs.
const CRATES: &str =
    "-p quorate-simpoint -p quorate-terms -p quorate-proto -p quorate-tls -p quorate-client";
/// What none of the suites builds or reads.
const UNREAD: &[&str] = &["sim/src", "sim/tests", "tests/blackbox", "CHANGELOG.md"];

pub fn lint() -> bool {
    let folders = [
        PYTHON,
        TYPESCRIPT,
        AMQP,
        KAFKA,
        CHAOS,
        OVERLOAD,
        KUBERNETES,
        "tests/release",
        "docs",
    ];
    !folders.map(|folder| check(folder, "lint")).contains(&false)
}

/// Needs [`build`].
pub fn test() -> bool {
    ![PYTHON, TYPESCRIPT, CONFORMANCE, AMQP, KAFKA, CHAOS]
        .map(|folder| skip_or_run(folder, UNREAD, || check(folder, "test")))
        .contains(&false)
}

pub fn packages() -> bool {
    build() && check(PYTHON, "package") & check(TYPESCRIPT, "package") & crates()
}

pub fn dist(parts: &[&str]) -> bool {
    run(command("tests/release/build.sh").args(parts))
}

/// Cargo caches packaged crates by version and target directory, and would verify against an
/// earlier run's.
fn crates() -> bool {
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

/// With `--tests`, dependencies have the same features as for the Rust tests, and are built once.
pub fn build() -> bool {
    step("native modules", || {
        cargo(
            "build --profile test --workspace --exclude xtask --locked --lib --bins --tests",
            &[],
        )
    })
}

/// The directory of a profile's output.
pub fn built(profile: &str) -> PathBuf {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    root().join(target).join(profile)
}

pub fn check(folder: &str, what: &str) -> bool {
    check_with("debug", folder, what)
}

/// The same with the server of another profile.
pub fn check_with(profile: &str, folder: &str, what: &str) -> bool {
    let mut script = command(&format!("{folder}/check.sh"));
    script
        .arg(what)
        .env("QUORATE_BIN", built(profile).join("quorate"));
    script.env("QUORATE_NATIVE_DIR", built("debug"));
    step(&format!("{folder} {what}"), || run(&mut script))
}
