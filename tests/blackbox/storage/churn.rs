//! Tests that disk usage depends on the current backlog, not on past traffic (guarantee P12).

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use crate::harness::Cluster;

/// The number of warm-up rounds in which the files grow to their steady size.
const WARMUP_ROUNDS: usize = 4;
/// The minimum number of rounds. A slow machine runs more, until the traffic is twice the log's
/// size.
const ROUNDS: usize = 12;
const MIB: u64 = 1 << 20;

/// Publishes and acknowledges a few hundred thousand messages. The log must reuse its segments, and
/// the state database its pages.
#[test]
#[ignore = "full tier: slow"]
fn disk_usage_stops_growing_under_steady_publishing_and_consuming() {
    let cluster = Cluster::start(1, &["--log-bytes-max", "8MiB"]);
    let dir = &cluster.nodes()[0].data_dir;
    let used = |part: &str| {
        let files = fs::read_dir(dir.join(part)).expect("a part of the data directory");
        // Count allocated blocks, not file lengths. A file may be deleted during the scan.
        files
            .filter_map(|file| Some(file.ok()?.metadata().ok()?.blocks() * 512))
            .sum::<u64>()
    };
    let mut sizes: Vec<(u64, u64)> = Vec::new();
    let mut messages: u64 = 0;
    while sizes.len() < ROUNDS || messages * 1024 <= 2 * sizes[WARMUP_ROUNDS - 1].0 {
        let load = [
            "--producers",
            "2",
            "--consumers",
            "2",
            "--window",
            "128",
            "--size",
            "1KiB",
        ];
        // Fix the publish rate, because the rate determines how far the log grows between two
        // checks of the log's size.
        let time = ["--seconds", "1", "--warmup", "0s", "--rate", "8000"];
        let report = cluster.json(&[&["bench", "pipeline"], &load[..], &time].concat());
        assert_eq!(report["verified"], true, "{report}");
        messages += report["messages"].as_u64().expect("a figure");
        sizes.push((used("log"), used("state-0")));
    }
    let (log, state) = sizes[WARMUP_ROUNDS - 1];
    let (log_after, state_after) = sizes[sizes.len() - 1];
    assert!(
        log_after <= log + log / 4 + 4 * MIB,
        "the log grew: {sizes:?}"
    );
    assert!(
        state_after <= state + state / 4 + 4 * MIB,
        "the state grew: {sizes:?}"
    );
}
