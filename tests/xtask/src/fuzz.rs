//! Builds and runs the fuzz targets of `tests/fuzz`.

use std::path::Path;
use std::process::Command;

/// Compiler flags that instrument branches and comparisons for libFuzzer.
const WATCHED: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                       -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
                       -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Runs each fuzz target for `seconds`. Inputs that reach new code are added to the target's
/// corpus, whose seed inputs are committed. A failing input is saved in `tests/fuzz`.
pub fn run(seconds: &str) -> bool {
    let dir = Path::new("tests/fuzz");
    let host = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    // An explicit `--target` keeps build scripts from being instrumented.
    let build = [
        "build",
        "--release",
        "--locked",
        "--manifest-path",
        "tests/fuzz/Cargo.toml",
        "--target",
        &host,
    ];
    println!("> RUSTFLAGS='{WATCHED}' cargo {}", build.join(" "));
    let built = Command::new("cargo")
        .args(build)
        .env("RUSTFLAGS", WATCHED)
        .status();
    let Ok(targets) = std::fs::read_dir(dir.join("src/bin")) else {
        return false;
    };
    let mut names: Vec<_> = targets
        .flatten()
        .filter_map(|file| Some(file.path().file_stem()?.to_str()?.to_owned()))
        .collect();
    names.sort();
    built.is_ok_and(|status| status.success())
        && names.iter().all(|name| {
            let corpus = format!("corpus/{name}");
            let program = format!("target/{host}/release/{name}");
            let limits = [
                format!("-max_total_time={seconds}"),
                "-timeout=10".into(),
                "-rss_limit_mb=2048".into(),
            ];
            println!(
                "> cd tests/fuzz && ../../{program} {corpus} {}",
                limits.join(" ")
            );
            let made = std::fs::create_dir_all(dir.join(&corpus));
            let run = Command::new(Path::new(&program).canonicalize().unwrap_or_default())
                .current_dir(dir)
                .arg(corpus)
                .args(limits)
                .status();
            made.is_ok() && run.is_ok_and(|status| status.success())
        })
}
