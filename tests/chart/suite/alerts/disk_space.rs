//! Triggers the alerts for low disk space.

use std::fs;
use std::future::ready;
use std::path::Path;
use std::time::Duration;

use super::cluster::Cluster;
use super::prometheus::Prometheus;

/// The name of the Prometheus job.
pub const JOB: &str = "room";
/// The pause between publishes. A node checks its free disk space four times a second.
const PAUSE: Duration = Duration::from_millis(200);

/// Configures the node without starting it.
pub fn prepare(dir: &Path, program: &Path) -> Cluster {
    for (name, bytes) in [("little", 20_000), ("much", 2_000_000)] {
        fs::write(dir.join(name), "x".repeat(bytes)).expect("a message");
    }
    Cluster::prepare(dir, JOB, program, 1, &["--map-bytes-max", "64MiB"])
}

/// Triggers and resolves each alert.
pub async fn run(prometheus: &Prometheus, cluster: &Cluster, dir: &Path) {
    let [little, much] =
        ["little", "much"].map(|name| format!("publish q --file {}", dir.join(name).display()));
    cluster.start(&[0]).await;
    cluster.quorate("queue create q --compression none").await;
    let alert = ["QuorateDiskFills"];
    repeat_until(
        cluster,
        &little,
        prometheus.assert_fires(JOB, &alert, ready(())),
    )
    .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("queue purge q"))
        .await;

    let alert = ["QuorateDiskLow"];
    tokio::select! {
        biased;
        () = prometheus.assert_fires(JOB, &alert, ready(())) => {}
        () = keep_almost_full(cluster, &much) => {}
    }
    // Keep publishing until nothing more fits.
    let alert = ["QuorateNewBytesRefused"];
    repeat_until(
        cluster,
        &much,
        prometheus.assert_fires(JOB, &alert, ready(())),
    )
    .await;
    prometheus
        .assert_resolves(
            JOB,
            &["QuorateDiskLow", "QuorateNewBytesRefused"],
            cluster.quorate("queue purge q"),
        )
        .await;

    // These alerts fire without a publish, because the leader knows that no majority has disk
    // space.
    let alerts = ["QuorateNewBytesRefused", "QuorateDiskShort"];
    prometheus
        .assert_fires(
            JOB,
            &alerts,
            restart(cluster, &["--disk-reserve", &oversized_reserve(dir)]),
        )
        .await;
    prometheus
        .assert_resolves(JOB, &alerts, restart(cluster, &[]))
        .await;
}

/// Repeats a command, ignoring failures, until `done` completes.
async fn repeat_until(cluster: &Cluster, line: &str, done: impl Future<Output = ()>) {
    let repeat = async {
        loop {
            cluster.command(line).status().await.expect("a process");
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = done => {}
        () = repeat => {}
    }
}

/// Keeps the disk almost full, by publishing whenever free space is at least twice the reserve. One
/// publish is not enough: a node that is low on space purges its Raft log at once, and that frees
/// space again.
async fn keep_almost_full(cluster: &Cluster, publish: &str) {
    let node = &cluster.nodes[0];
    let reserve = node
        .metric("quorate_reserve_bytes")
        .await
        .expect("its reserve");
    loop {
        if node.metric("quorate_room_bytes").await.expect("its room") >= 2.0 * reserve {
            cluster.quorate(publish).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A disk reserve that is larger than this disk's free space but below its size, so that a node
/// considers the disk full.
fn oversized_reserve(dir: &Path) -> String {
    let disk = rustix::fs::statvfs(dir).expect("the disk");
    (disk.f_frsize * u64::midpoint(disk.f_bavail, disk.f_blocks)).to_string()
}

async fn restart(cluster: &Cluster, options: &[&str]) {
    cluster.nodes[0].kill().await;
    cluster.nodes[0].start(&cluster.program, options);
    cluster.retry_until_success("health").await;
}
