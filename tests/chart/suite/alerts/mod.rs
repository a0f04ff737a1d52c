//! Tests that every alert fires and resolves, with a real Prometheus scraping real nodes.
//!
//! Five clusters run concurrently: `members`, `disk_space`, `queues`, `shards` and `relays`.
//! `rules` shortens all durations by one factor. An alert that is never triggered fails the test.
//! `promql.rs` uses synthetic series to check when alerts must not fire.

mod cluster;
mod disk_space;
mod host_faults;
mod members;
mod prometheus;
mod queues;
mod relays;
mod rules;
mod shards;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, thread};

use chart::{last_words, program};
use serde_json::json;
use tempfile::TempDir;

use prometheus::Prometheus;
use relays::Relays;

/// The test's temporary directory. Prints the logs if the test fails.
struct Files(TempDir);

impl Drop for Files {
    fn drop(&mut self) {
        if thread::panicking() {
            last_words(&self.0.path().join("logs"));
        }
    }
}

/// Copies the binary, and patches a different version number into it.
fn copy_with_other_version(program: &Path, dir: &Path) -> PathBuf {
    let own = env!("CARGO_PKG_VERSION");
    let other = env!("CARGO_PKG_VERSION").replace(char::is_numeric, "9");
    let mut bytes = fs::read(program).expect("the program");
    let places = bytes
        .windows(own.len())
        .enumerate()
        .filter(|(_, bytes)| *bytes == own.as_bytes());
    let places: Vec<usize> = places.map(|(at, _)| at).collect();
    places
        .into_iter()
        .for_each(|at| bytes[at..at + own.len()].copy_from_slice(other.as_bytes()));
    let path = dir.join("quorate-of-another-version");
    fs::copy(program, &path).expect("a copy, which may be run");
    fs::write(&path, bytes).expect("its bytes");
    let printed = Command::new(&path)
        .arg("--version")
        .output()
        .expect("it runs");
    assert!(
        String::from_utf8_lossy(&printed.stdout).contains(&other),
        "its version is {other}: {printed:?}"
    );
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: needs Prometheus"]
async fn every_alert_fires_and_resolves_in_a_running_cluster() {
    let program = program();
    Command::new("prometheus")
        .arg("--version")
        .output()
        .expect("this test needs prometheus");
    let files = Files(tempfile::tempdir().expect("a directory"));
    let dir = files.0.path();
    fs::create_dir(dir.join("logs")).expect("a directory");
    host_faults::build(dir);
    let other = copy_with_other_version(&program, dir);
    let members = members::prepare(dir, &program);
    let room = disk_space::prepare(dir, &program);
    let queues = queues::prepare(dir, &program).await;
    let shards = shards::prepare(dir, &program);
    let relays = Relays::prepare(dir, &program);
    let jobs = [
        (members::JOB, &members, json!({})),
        (disk_space::JOB, &room, json!({})),
        (queues::JOB, &queues, queues::settings(dir)),
        (shards::JOB, &shards, json!({})),
        (relays::JOB, &relays.cluster, relays.settings()),
    ];
    let prometheus = Prometheus::start(dir, &jobs);
    tokio::join!(
        Box::pin(members::run(&prometheus, &members, &other)),
        Box::pin(disk_space::run(&prometheus, &room, dir)),
        Box::pin(queues::run(&prometheus, &queues, dir)),
        Box::pin(shards::run(&prometheus, &shards)),
        Box::pin(relays.run(&prometheus, dir)),
    );
    for cluster in [&members, &room, &shards] {
        cluster.assert_no_duplicate_series().await;
    }
    prometheus.check_coverage_and_log();
}
