//! Tests `.ci/cached` on a small repository.

use crate::run::{command, root};

/// Asserts that a shell script succeeds in a new repository. The script can call the shell function
/// `cached` to run a command through `.ci/cached`.
fn assert_script_passes(name: &str, script: &str) {
    let dir = std::env::temp_dir().join(format!("quorate ci {name} {}", std::process::id()));
    let setup = r#"
        mkdir -p "$2/clone"; cd "$2/clone"; git init -q
        export QUORATE_CI_CACHE="$2/cache"; script=$1
        cached() { bash "$script" sh -exc "$1"; }
        commit() { git add -A; git -c user.name=test -c user.email=test@localhost commit -qm change; }
        echo 1 | tee same changed removed; commit
        cached 'mkdir target; touch target/built stray'
    "#;
    let mut bash = command("bash");
    bash.args(["-exc", &format!("{setup}{script}"), "-"])
        .arg(root().join(".ci/cached"))
        .arg(&dir);
    let output = bash
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .output()
        .expect("bash runs");
    std::fs::remove_dir_all(dir).expect("the script made it");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
#[ignore = "needs Git: `cargo xtask suites`"]
fn ci_cache_holds_only_files_committed_to_git_and_earlier_build_output() {
    let script = r#"
        echo 2 >changed; rm removed; commit; echo 3 | tee changed untracked
        cached 'test "$(echo *)" = "changed same target"; grep 2 changed; test -e target/built; echo 4 >changed'
        cached 'grep 2 changed; stat -c %y same >target/time'
        cached 'stat -c %y same | cmp target/time'
        status=0; cached 'exit 7' || status=$?; test $status = 7
    "#;
    assert_script_passes("exact", script);
}

#[test]
#[ignore = "needs Git: `cargo xtask suites`"]
fn a_damaged_or_oversized_cache_is_replaced() {
    let script = r#"
        cached 'touch .git/index.lock'
        cached 'test ! -e target; grep 1 same'
        QUORATE_CI_CACHE_MIB=2 cached 'mkdir target; head -c 3000000 /dev/urandom >target/large'
        test "$(du -sm "$QUORATE_CI_CACHE" | cut -f1)" -le 2
        cached 'grep 1 same'
    "#;
    assert_script_passes("replaced", script);
}
