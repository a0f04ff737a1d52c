//! Helpers that run each simulation in its own child process. A simulation is reproducible from its
//! seed only if nothing else in the process has used random numbers first.

use std::path::Path;
use std::process::{Command, ExitCode, Output};

use libtest_mimic::Trial;

/// The environment variable that names a scenario to run instead of the tests.
const SCENARIO: &str = "QUORATE_SIM_SCENARIO";

pub fn scenario() -> Option<String> {
    std::env::var(SCENARIO).ok()
}

/// Runs a scenario in this process, and prints its result.
pub fn conclude(run: impl FnOnce(&Path) -> Result<String, String>) -> ExitCode {
    let dir = tempfile::tempdir().expect("a directory for the disks");
    let result = run(dir.path());
    let (Ok(text) | Err(text)) = &result;
    println!("{text}");
    if result.is_ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs a scenario in a child process.
pub fn scenario_output(scenario: &str) -> Output {
    let program = std::env::current_exe().expect("this program has a path");
    Command::new(program)
        .env(SCENARIO, scenario)
        .output()
        .expect("it runs")
}

/// Runs a scenario that must pass in a child process, and returns its output.
pub fn run_scenario(scenario: &str) -> String {
    let output = scenario_output(scenario);
    assert!(
        output.status.success(),
        "{SCENARIO}='{scenario}' {}: {}",
        output.status,
        text(&output)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs `quorate-sim` with these space-separated arguments. `--profile` takes the rest of the line.
pub fn sim(args: &str) -> Output {
    run(Path::new(env!("CARGO_BIN_EXE_quorate-sim")), args)
}

/// Like [`sim`], but runs any program.
pub fn run(program: &Path, args: &str) -> Output {
    let (args, profile) = args
        .split_once(" --profile ")
        .map_or((args, None), |(args, rest)| (args, Some(rest)));
    let mut command = Command::new(program);
    command
        .args(args.split(' '))
        .args(profile.map(|words| format!("--profile={}", words.trim_matches('\''))));
    command.output().expect("quorate-sim runs")
}

/// Like [`sim`], but asserts success and returns the output.
pub fn sim_ok(args: &str) -> String {
    let output = sim(args);
    assert!(
        output.status.success(),
        "quorate-sim {args}: {}",
        text(&output)
    );
    text(&output)
}

pub fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// A test that fails by panicking.
pub fn test<T>(name: impl AsRef<str>, run: impl FnOnce() -> T + Send + 'static) -> Trial {
    Trial::test(name.as_ref().replace([' ', '-'], "_"), || {
        run();
        Ok(())
    })
}

/// A slow test, which runs only in `cargo xtask full`.
pub fn slow_test<T>(name: impl AsRef<str>, run: impl FnOnce() -> T + Send + 'static) -> Trial {
    test(name, run).with_ignored_flag(true)
}

/// Splits each line of a list file in `sim/` into words, and skips comments.
pub fn listed(list: &'static str) -> impl Iterator<Item = Vec<&'static str>> {
    list.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| line.split_whitespace().collect())
}
