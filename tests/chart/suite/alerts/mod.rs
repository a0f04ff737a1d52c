//! Each alert of the chart as it will be met: a real Prometheus scrapes real nodes, something happens to
//! them, the alert fires, the cause is mended, and the alert ends.
//!
//! There are three clusters, since much can happen at once: `members`, `room` and `queues`. Only the times of
//! the rules are shorter, by one factor (`rules`). An alert of the file that no cluster brings about fails
//! the test. What must not fire is in `promql.rs`, on series that are made up.

mod cluster;
mod machine;
mod members;
mod prometheus;
mod queues;
mod room;
mod rules;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, thread};

use chart::{last_words, program};
use serde_json::json;
use tempfile::TempDir;

use prometheus::Prometheus;

/// For all files of the test. Shows the logs if it fails.
struct Files(TempDir);

impl Drop for Files {
    fn drop(&mut self) {
        if thread::panicking() {
            last_words(&self.0.path().join("logs"));
        }
    }
}

/// The program with another version written into it.
fn of_another_version(program: &Path, dir: &Path) -> PathBuf {
    let (own, other) = (env!("CARGO_PKG_VERSION"), env!("CARGO_PKG_VERSION").replace(char::is_numeric, "9"));
    let mut bytes = fs::read(program).expect("the program");
    let places = bytes.windows(own.len()).enumerate().filter(|(_, bytes)| *bytes == own.as_bytes());
    let places: Vec<usize> = places.map(|(at, _)| at).collect();
    places.into_iter().for_each(|at| bytes[at..at + own.len()].copy_from_slice(other.as_bytes()));
    let path = dir.join("quorate-of-another-version");
    fs::copy(program, &path).expect("a copy, which may be run");
    fs::write(&path, bytes).expect("its bytes");
    let said = Command::new(&path).arg("--version").output().expect("it runs");
    assert!(String::from_utf8_lossy(&said.stdout).contains(&other), "its version is {other}: {said:?}");
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: needs Prometheus"]
async fn every_alert_fires_in_a_running_cluster_and_ends() {
    let program = program();
    Command::new("prometheus").arg("--version").output().expect("this test needs prometheus");
    let files = Files(tempfile::tempdir().expect("a directory"));
    let dir = files.0.path();
    fs::create_dir(dir.join("logs")).expect("a directory");
    machine::build(dir);
    let other = of_another_version(&program, dir);
    let members = members::prepare(dir, &program);
    let room = room::prepare(dir, &program);
    let queues = queues::prepare(dir, &program).await;
    let jobs = [
        (members::JOB, &members, json!({})),
        (room::JOB, &room, json!({})),
        (queues::JOB, &queues, queues::settings(dir)),
    ];
    let prometheus = Prometheus::start(dir, &jobs);
    tokio::join!(
        Box::pin(members::run(&prometheus, &members, &other)),
        Box::pin(room::run(&prometheus, &room, dir)),
        Box::pin(queues::run(&prometheus, &queues, dir)),
    );
    for cluster in [&members, &room] {
        cluster.each_series_comes_once().await;
    }
    prometheus.finish();
}
