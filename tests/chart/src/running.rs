//! Helpers for tests that run the `quorate` binary.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use tokio::time::Instant;

/// The environment variable that names the binary under test. The default is the one built with the
/// tests.
const PROGRAM: &str = "QUORATE_PROGRAM";
/// How often to poll a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The program under test.
pub fn program() -> PathBuf {
    let given = env::var_os(PROGRAM).map(PathBuf::from);
    let own = env::current_exe().expect("the path of this program");
    // Cargo puts test binaries below `build/`, and the `quorate` binary next to that directory.
    let built = own
        .ancestors()
        .find(|directory| directory.ends_with("build"))
        .expect("Cargo has built this program")
        .with_file_name("quorate");
    let program = given.unwrap_or(built);
    assert!(
        program.is_file(),
        "there is no {}: build it, or name one in {PROGRAM}",
        program.display()
    );
    program
}

/// Polls `look` until it returns a value. Panics if that takes longer than `patience`.
pub async fn until<T>(what: &str, patience: Duration, look: impl AsyncFn() -> Option<T>) -> T {
    let deadline = Instant::now() + patience;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(
            Instant::now() < deadline,
            "waited {patience:?} in vain for this: {what}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Shows the last lines of every file in a directory of logs.
pub fn last_words(logs: &Path) {
    const LINES: usize = 25;
    for entry in fs::read_dir(logs).into_iter().flatten().flatten() {
        let printed = fs::read(entry.path()).unwrap_or_default();
        let printed = String::from_utf8_lossy(&printed).into_owned();
        let lines: Vec<&str> = printed.lines().collect();
        let last = lines[lines.len().saturating_sub(LINES)..].join("\n");
        eprintln!("--- {}\n{last}", entry.file_name().display());
    }
}
