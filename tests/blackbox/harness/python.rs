//! Creates Python virtual environments in the target directory.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Command, s};
use crate::harness::root;

const NEEDED: &str = "this test needs Python 3.10 or newer with venv and pip, found as `python3`: \
                      install python3, python3-venv and python3-pip, or take it from python.org";

/// Returns the Python interpreter of a virtual environment with these requirements. Creates the
/// environment if it is missing or out of date.
pub fn ensure_venv(requirements: &str, name: &str) -> PathBuf {
    let wanted = fs::read_to_string(root().join(requirements)).expect("the requirements");
    let check =
        "import sys, venv, ensurepip; assert sys.version_info >= (3, 9); print(sys.version)";
    let found = std::process::Command::new("python3")
        .args(["-c", check])
        .output();
    let version = match found {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
        Ok(output) => panic!("{NEEDED}\n{}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => panic!("{NEEDED}\n{error}"),
    };
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // Tests run in separate processes, and only one may install at a time.
    let lock = fs::File::create(dir.with_extension("lock")).expect("a lock file");
    lock.lock().expect("the lock");
    let python = dir.join("bin/python");
    let marker = dir.join("installed");
    let content = format!("{version}{wanted}");
    if fs::read_to_string(&marker).is_ok_and(|installed| installed == content) {
        return python;
    }
    let text = |path: &Path| path.to_str().expect("a path in UTF-8").to_owned();
    let list = text(&root().join(requirements));
    let run = |program: &str, args: &[&str]| {
        Command::of(program, "", args).timeout(s(300)).run().ok();
    };
    run("python3", &["-m", "venv", "--clear", &text(&dir)]);
    run(
        &text(&python),
        &[
            "-m",
            "pip",
            "install",
            "--quiet",
            "--only-binary",
            ":all:",
            "-r",
            &list,
        ],
    );
    fs::write(&marker, content).expect("a note of what is installed");
    python
}
