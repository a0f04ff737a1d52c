//! Provides small or stalling disks for tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A private tmpfs mount. Drop it only after every process that uses it has exited.
pub struct SmallVolume(TempDir);

impl SmallVolume {
    /// Mounts a volume of `mib` MiB. Needs root.
    pub fn mount(mib: u32) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir.path())
            .output();
        assert!(
            mounted.is_ok_and(|output| output.status.success()),
            "this test needs root to mount a tmpfs"
        );
        Self(dir)
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Uses up all free space with a filler file.
    pub fn fill(&self) {
        let filler = Command::new("dd")
            .args(["if=/dev/zero", "bs=64k", "status=none"])
            .arg(format!("of={}", self.path().join("filler").display()))
            .output();
        let filler = filler.expect("dd runs");
        assert!(!filler.status.success(), "it ends because the disk is full");
    }

    /// Removes the filler file.
    pub fn free_space(&self) {
        fs::remove_file(self.path().join("filler")).expect("the filler is removed");
    }
}

impl Drop for SmallVolume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

/// An `LD_PRELOAD` library that blocks every sync and synchronous write while a marker file exists.
/// With `NO_DIRECT` set, it rejects `O_DIRECT`, as tmpfs does before Linux 6.6.
pub struct Stall {
    dir: TempDir,
}

const SOURCE: &str = include_str!("stall.c");

impl Stall {
    /// Compiles the library.
    pub fn build() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let source = dir.path().join("stall.c");
        fs::write(&source, SOURCE).expect("a file is written");
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", "-o"])
            .arg(dir.path().join("stall.so"))
            .arg(&source)
            .output();
        assert!(
            built.is_ok_and(|output| output.status.success()),
            "this test needs a C compiler, as `cc`"
        );
        Self { dir }
    }

    /// The environment variables that load the library into a node.
    pub fn env(&self, node: &str) -> Vec<(String, String)> {
        let text = |path: PathBuf| path.to_str().expect("a path in UTF-8").to_owned();
        let library = (
            "LD_PRELOAD".to_owned(),
            text(self.dir.path().join("stall.so")),
        );
        vec![
            library,
            ("STALL_FILE".to_owned(), text(self.marker_file(node))),
        ]
    }

    /// Makes the node's syncs hang.
    pub fn begin(&self, node: &str) {
        fs::write(self.marker_file(node), "").expect("a file is written");
    }

    /// Lets the node's syncs continue.
    pub fn end(&self, node: &str) {
        fs::remove_file(self.marker_file(node)).expect("a file is removed");
    }

    fn marker_file(&self, node: &str) -> PathBuf {
        self.dir.path().join(node)
    }
}
