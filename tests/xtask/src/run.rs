//! Runs programs in the root of the repository.

use std::path::Path;
use std::process::Command;

/// The manifests of the workspaces. The simulator builds the product separately.
pub const PRODUCT: &str = "Cargo.toml";
pub const SIMULATOR: &str = "sim/Cargo.toml";

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("tests/xtask is two below the root")
}

/// Runs cargo with these space-separated arguments, and then `more`.
pub fn cargo(args: &str, more: &[&str]) -> bool {
    run(command("cargo").args(args.split(' ')).args(more))
}

pub fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    // Remove the variables that `cargo run` sets for xtask. Otherwise the nested cargo would rerun
    // build scripts that depend on them.
    let is_own =
        |name: &String| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for name in std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(is_own)
    {
        command.env_remove(name);
    }
    command
}

pub fn run(command: &mut Command) -> bool {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    println!(
        "$ {}",
        words
            .map(|word| word.to_string_lossy())
            .collect::<Vec<_>>()
            .join(" ")
    );
    let status = command.status();
    status
        .map_err(|e| eprintln!("cannot run {}: {e}", command.get_program().display()))
        .is_ok_and(|s| s.success())
}

/// Whether a shell command succeeds. It prints nothing.
pub fn succeeds(script: &str) -> bool {
    shell_output(script).is_some()
}

/// A shell command's standard output, or `None` if it fails.
pub fn shell_output(script: &str) -> Option<String> {
    let output = command("sh")
        .args(["-c", script])
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs two jobs in parallel, and returns whether both succeeded.
pub fn run_in_parallel(one: impl FnOnce() -> bool, other: impl FnOnce() -> bool + Send) -> bool {
    std::thread::scope(|scope| {
        let other = scope.spawn(other);
        one() & other.join().unwrap_or(false)
    })
}
