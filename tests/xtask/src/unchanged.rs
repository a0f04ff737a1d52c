//! Skips a suite if the CI cache records that it passed on identical inputs.
//!
//! Every committed file is an input, except under the paths that the suite declares it never reads.
//! Omitting a path from that list only makes the suite run more often.

use std::fs;
use std::path::Path;

use crate::run::{command, root};
use crate::summary::record_skip;

/// The environment variable that names the directory of recorded passes. Only `.ci/cached` sets it.
const RECORDS: &str = "QUORATE_CI_PASSED";

/// Runs `suite`, unless it has passed and only files under the paths `unread` have changed since.
pub fn skip_or_run(name: &str, unread: &[&str], suite: impl FnOnce() -> bool) -> bool {
    match std::env::var_os(RECORDS) {
        Some(records) => skip_or_run_in(root(), Path::new(&records), name, unread, suite),
        None => suite(),
    }
}

fn skip_or_run_in(
    checkout: &Path,
    records: &Path,
    name: &str,
    unread: &[&str],
    suite: impl FnOnce() -> bool,
) -> bool {
    let record = records.join(name.replace('/', "-"));
    let before = fingerprint_inputs(checkout, unread);
    if before.is_some() && fs::read(&record).ok() == before {
        record_skip(name, "passed on identical inputs");
        return true;
    }
    let passed = suite();
    let tested = fingerprint_inputs(checkout, unread)
        .filter(|after| passed && before.as_ref() == Some(after));
    fs::create_dir_all(records)
        .and_then(|()| fs::write(record, tested.unwrap_or_default()))
        .expect("the cache is writable");
    passed
}

/// The suite's inputs: file hashes, tool versions and test environment variables. `None` if the
/// checkout has uncommitted changes.
fn fingerprint_inputs(checkout: &Path, unread: &[&str]) -> Option<Vec<u8>> {
    let script = r#"
        test -z "$(git status --porcelain)"
        git ls-files --stage -- "$@"
        rustc --version; python3 --version; node --version
        env | grep -E '^(QUORATE_|PROPTEST_|RUSTFLAGS|PYTEST_)' | sort | git hash-object --stdin
    "#;
    let output = command("sh")
        .current_dir(checkout)
        .args(["-ec", script, "sh", "."])
        .args(unread.iter().map(|path| format!(":!{path}")))
        .output()
        .ok()?;
    output.status.success().then_some(output.stdout)
}

#[test]
#[ignore = "needs Git: `cargo xtask suites`"]
fn suite_is_skipped_only_after_it_passed_on_the_same_inputs() {
    let dir = std::env::temp_dir().join(format!("quorate-unchanged-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a folder");
    let commit =
        "commit() { git add -A; git -c user.name=t -c user.email=t@localhost commit -qm c; }";
    for (change, passes, should_run) in [
        ("git init -q; touch read unread; commit", false, true),
        (":", true, true),
        (":", true, false),
        ("echo 1 >unread; commit", true, false),
        ("echo 1 >read; commit", true, true),
        ("touch new; commit", true, true),
        ("echo 2 >read", true, true),
        (":", true, true),
    ] {
        let mut shell = command("sh");
        shell
            .current_dir(&dir)
            .env("GIT_CONFIG_GLOBAL", "/dev/null");
        assert!(crate::run::run(
            shell.args(["-ec", &format!("{commit}; {change}")])
        ));
        let mut has_run = false;
        let passed = skip_or_run_in(&dir, &dir.join(".git/passed"), "suite", &["unread"], || {
            has_run = true;
            passes
        });
        assert_eq!((passed, has_run), (passes, should_run), "{change}");
    }
    fs::remove_dir_all(dir).expect("the folder");
}
