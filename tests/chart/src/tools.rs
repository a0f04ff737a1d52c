//! Locates the external tools and files that the chart tests need.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The paths of Helm and the Kubernetes schemas.
#[derive(Debug)]
pub struct Tools {
    /// The Helm binary.
    pub helm: PathBuf,
    /// Contains a directory for each Kubernetes version.
    pub schemas: PathBuf,
}

/// The root of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the member is tests/chart")
}

/// The tools, downloaded when a test first needs them.
pub fn tools() -> &'static Tools {
    static FOUND: OnceLock<Tools> = OnceLock::new();
    FOUND.get_or_init(fetch)
}

fn fetch() -> Tools {
    let dir = root().join("target/chart-tools");
    fs::create_dir_all(&dir).expect("a directory for the tools");
    // Tests run in separate processes, and only one of them may download.
    let lock = File::create(dir.join("lock")).expect("a lock file");
    lock.lock().expect("the lock");
    let output = Command::new("sh")
        .arg(root().join("helm/tools.sh"))
        .arg(&dir)
        .output()
        .expect("sh");
    let problem = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "this test needs Helm 4, and helm/tools.sh failed:\n{problem}"
    );
    let helm = String::from_utf8_lossy(&output.stdout)
        .lines()
        .last()
        .expect("the path of helm")
        .into();
    Tools {
        helm,
        schemas: dir.join("schemas"),
    }
}
