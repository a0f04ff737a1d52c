//! Records the commit and the optimisation level for `src/build_info.rs`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    let given = std::env::var("QUORATE_COMMIT")
        .ok()
        .filter(|commit| !commit.is_empty());
    let commit = given
        .or_else(head_commit)
        .unwrap_or_else(|| "unknown".into());
    println!("cargo::rustc-env=QUORATE_BUILD_COMMIT={commit:.9}");
    println!(
        "cargo::rustc-env=QUORATE_BUILD_OPT_LEVEL={}",
        std::env::var("OPT_LEVEL").unwrap_or_default()
    );
}

fn head_commit() -> Option<String> {
    // Check that the Git repository is Quorate's own. An unpacked source archive may lie inside
    // another project's repository.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "node/cli/")?;
    let branch = git(&["symbolic-ref", "HEAD"]);
    for file in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", file])?;
        // Cargo would treat a missing file as changed, and rerun this script in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(args)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
