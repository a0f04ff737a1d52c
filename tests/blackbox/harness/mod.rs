//! The test harness: clusters of real processes, command runners and polling with deadlines.

mod cluster;
mod command;
pub mod curl;
mod dev;
mod disk;
pub mod frames;
pub mod history;
pub mod identity;
mod load;
pub mod network;
pub mod orders;
pub mod pages;
pub mod ports;
mod postgres;
mod process;
pub mod python;
mod s3;
mod terminal;
mod tree;
pub mod wire;

pub use cluster::Cluster;
pub use command::{Command, Output, Running};
pub use dev::Dev;
pub use disk::{SmallVolume, Stall};
pub use load::Load;
pub use postgres::Postgres;
pub use process::Node;
pub use s3::S3;
pub use terminal::Terminal;
pub use tree::{Page, pages, pages_with};

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

/// The command under test.
pub const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
/// The shortest and the longest pause between two checks of a condition.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(200);

/// The root of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the member is node/cli")
}

/// Polls until `check` returns something. After `timeout` it panics, and names `what` it waited
/// for.
pub fn poll_until<T>(what: &str, timeout: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        // Read the clock before the check, so that a slow machine gets one last check after the
        // timeout.
        let waited = began.elapsed();
        if let Some(found) = check() {
            return found;
        }
        assert!(
            waited < timeout,
            "timed out after {timeout:?} waiting for: {what}"
        );
        // Poll ever more slowly: many checks start a process, which takes CPU time from the cluster
        // under test.
        thread::sleep((waited / 8).clamp(POLL_MIN, POLL_MAX));
    }
}

/// A multi-threaded runtime, so that tasks keep running while the test blocks on processes.
pub fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime for the test")
}

/// Seconds, to keep call sites short.
pub const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
