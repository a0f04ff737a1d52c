//! Tests storage maintenance: compaction, scrubbing and offline inspection.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::harness::{Cluster, poll_until, runtime, s};
use crate::storage::backups::create_ballast;

/// Lists the files in each subdirectory of `dir` that has a name starting with `part`.
fn files_in_subdirs(dir: &Path, part: &str) -> Vec<PathBuf> {
    let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let parts = list(dir).filter(|entry| entry.file_name().to_string_lossy().starts_with(part));
    parts
        .flat_map(|part| list(&part.path()))
        .map(|file| file.path())
        .collect()
}

/// The disk space that each node's state uses, in MiB.
fn state_disk_mib(cluster: &Cluster) -> Vec<u64> {
    let bytes = |path: PathBuf| path.metadata().map_or(0, |meta| meta.blocks() * 512);
    cluster
        .nodes()
        .iter()
        .map(|node| {
            files_in_subdirs(&node.data_dir, "state-")
                .into_iter()
                .map(bytes)
                .sum::<u64>()
                >> 20
        })
        .collect()
}

fn wait_for_all(cluster: &Cluster, figure: &str, holds: impl Fn(u64) -> bool) {
    poll_until(figure, s(90), || {
        let status = cluster
            .quorate(&["cluster", "status", "-o", "json"])
            .lines();
        (status.len() == 3
            && status
                .iter()
                .all(|one| one[figure].as_u64().is_some_and(&holds)))
        .then_some(())
    });
}

/// Publishes one message, and leaves 12 MB of free pages in each node's state.
fn create_free_pages(cluster: &Cluster) {
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "kept"]).ok();
    let client = cluster.client(s(30));
    let runtime = runtime();
    let value = "v".repeat(60_000);
    let keys: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    for key in &keys {
        runtime
            .block_on(client.transaction().put(key, value.clone()).commit())
            .expect("it is written");
    }
    wait_for_all(cluster, "state_bytes", |bytes| bytes > 12_000_000);
    for key in &keys {
        runtime
            .block_on(client.transaction().delete(key).commit())
            .expect("it is deleted");
    }
}

#[test]
fn compaction_frees_disk_space_while_the_cluster_serves_traffic() {
    let mut cluster = Cluster::start(3, &[]);
    create_free_pages(&cluster);
    wait_for_all(&cluster, "state_free_bytes", |bytes| bytes > 11_000_000);
    let before = state_disk_mib(&cluster);
    let leader = cluster.leader();
    let load = cluster
        .command(&[
            "bench",
            "pipeline",
            "--rate",
            "200",
            "--seconds",
            "3",
            "-o",
            "json",
        ])
        .start();
    let done = cluster
        .quorate(&["cluster", "compact", "-o", "json"])
        .ok()
        .lines();
    assert!(
        done.len() == 3
            && done
                .iter()
                .all(|one| one["freed_bytes"].as_u64() > Some(10_000_000)),
        "{done:?}"
    );
    let after = state_disk_mib(&cluster);
    assert!(
        before
            .iter()
            .zip(&after)
            .all(|(before, after)| after + 5 < *before),
        "{before:?} to {after:?}"
    );
    assert_ne!(cluster.leader(), leader, "it let another one lead");
    assert_eq!(load.wait().ok().json()["verified"], true);
    assert!(
        !cluster
            .quorate(&["cluster", "status"])
            .ok()
            .stdout
            .contains("drained")
    );
    cluster.kill_all();
    cluster.start_all();
    cluster.await_convergence();
    assert_eq!(
        cluster.quorate(&["read", "q", "--body"]).ok().stdout,
        "kept\n"
    );
    cluster
        .quorate(&["cluster", "compact", "n9"])
        .fails(1, &["UNKNOWN_MEMBER"]);
}

#[test]
fn members_compact_their_state_automatically_above_the_size_threshold() {
    let cluster = Cluster::start(3, &["--compact-above", "10MB"]);
    create_free_pages(&cluster);
    wait_for_all(&cluster, "state_bytes", |bytes| bytes < 5_000_000);
}

#[test]
fn scrub_finds_a_bit_flip_and_the_node_resyncs_from_peers() {
    let mut cluster = Cluster::start(3, &["--rejoin"]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    for body in ["one", "a body that will rot", "three"] {
        cluster.quorate(&["publish", "q", body]).ok();
    }
    assert_eq!(
        cluster
            .quorate(&["cluster", "scrub", "-o", "json"])
            .ok()
            .lines()
            .len(),
        3
    );
    cluster.await_convergence();
    let rotten = cluster.follower();
    let name = cluster.nodes()[rotten].name.clone();
    let dir = cluster.nodes()[rotten].data_dir.clone();
    flip_bit(&dir, "log", b"that will rot");
    cluster
        .quorate(&["cluster", "scrub", &name])
        .fails(1, &["MEMBER_UNFIT", "corrupt"]);
    poll_until("the node to end", s(30), || {
        (!cluster.node(rotten).is_running()).then_some(())
    });
    cluster.node(rotten).reap();
    assert!(cluster.nodes()[rotten].log_tail().contains("is corrupt"));
    cluster
        .quorate(&["cluster", "scrub"])
        .fails(1, &[&name, "is unreachable"]);
    cluster
        .node(rotten)
        .start_expecting_exit()
        .fails(1, &["was moved to"]);
    cluster.restart(rotten);
    cluster.await_convergence();
    cluster.quorate(&["cluster", "scrub", &name]).ok();
}

#[test]
fn scrub_stops_blocking_compaction_once_its_client_gives_up() {
    let cluster = Cluster::start(1, &[]);
    create_ballast(&cluster, 5);
    let members = cluster.client(s(30)).cluster();
    let runtime = runtime();
    let waited =
        runtime.block_on(async { tokio::time::timeout(s(2), members.scrub("n1", Some(1))).await });
    assert!(waited.is_err(), "it takes more than a minute");
    assert!(
        runtime
            .block_on(members.compact("n1"))
            .is_err_and(|error| error.to_string().contains("busy"))
    );
    poll_until("a compaction", s(30), || {
        runtime.block_on(members.compact("n1")).ok()
    });
}

/// Flips a bit in every occurrence of `bytes` in the first MiB of each file that
/// [`files_in_subdirs`] finds.
fn flip_bit(dir: &Path, part: &str, bytes: &[u8]) {
    let mut found = 0;
    for path in files_in_subdirs(dir, part) {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(path)
            .expect("a file");
        let mut content = vec![0; 1 << 20];
        let length = file.read_at(&mut content, 0).expect("it is read");
        for at in (0..length).filter(|at| content[*at..].starts_with(bytes)) {
            file.write_all_at(&[bytes[0] ^ 1], at as u64)
                .and_then(|()| file.sync_all())
                .expect("it is written");
            found += 1;
        }
    }
    assert!(found > 0, "they are in {part}");
}

#[test]
fn offline_inspection_reads_past_corruption() {
    let mut cluster = Cluster::start(1, &[]);
    let dir = cluster.nodes()[0].data_dir.display().to_string();
    let file = cluster.path("backup");
    let restored = cluster.path("restored");
    cluster
        .quorate(&["inspect", &dir])
        .fails(1, &["stop its node first"]);
    cluster
        .quorate(&["inspect", &cluster.path("")])
        .fails(1, &["not a node's data directory"]);
    cluster
        .quorate(&["queue", "create", "q", "--retain", "for:1h"])
        .ok();
    for body in ["done", "rotten body", "waits"] {
        cluster.quorate(&["publish", "q", body, "--key", "k"]).ok();
    }
    cluster.quorate(&["cluster", "backup", &file]).ok();
    cluster.quorate(&["receive", "q", "--count", "1"]).ok();
    let stored = cluster.quorate(&["read", "q", "-o", "json"]).ok().lines();
    cluster.quorate(&["kv", "put", "in the log", "only"]).ok();
    cluster.kill(0);
    assert_eq!(
        cluster.json(&["inspect", &dir])["subscriptions"][0]["length"],
        2
    );
    assert_eq!(
        cluster
            .quorate(&["inspect", &dir, "--queue", "q"])
            .ok()
            .lines(),
        stored
    );
    assert_eq!(
        cluster
            .quorate(&["inspect", &dir, "--queue", "q", "--sub", "default"])
            .ok()
            .lines(),
        stored[1..]
    );
    assert_eq!(cluster.json(&["inspect", &dir, "--kv"])["value"], "only");
    cluster
        .quorate(&["inspect", &dir, "--queue", "none"])
        .fails(1, &["none"]);
    cluster.restart(0);
    assert_eq!(cluster.stat("q", "length"), 2);

    cluster
        .quorate(&["cluster", "restore", &file, "--data-dir", &restored])
        .ok();
    flip_bit(Path::new(&restored), "state-", b"rotten body");
    for _once_it_is_marked_too in 0..2 {
        let around = cluster.quorate(&["inspect", &restored, "--queue", "q"]);
        assert_eq!(
            (around.code, around.lines()),
            (1, vec![stored[0].clone(), stored[2].clone()]),
            "{}",
            around.stderr
        );
    }
}

/// A new member knows no other members until its snapshot arrives. Meanwhile it must leave status
/// requests to other nodes.
#[test]
fn new_member_receiving_a_throttled_snapshot_does_not_report_a_lost_quorum() {
    let mut cluster = Cluster::start(1, &["--snapshot-rate", "1MiB"]);
    create_ballast(&cluster, 6);
    // A restored node has no log to replay, so a new member needs a snapshot.
    let file = cluster.path("backup");
    let dir = cluster.nodes()[0].data_dir.display().to_string();
    cluster.quorate(&["cluster", "backup", &file]).ok();
    cluster.destroy();
    cluster
        .quorate(&["cluster", "restore", &file, "--data-dir", &dir])
        .ok();
    cluster.restart(0);
    let new = cluster.add("n2");
    let began = Instant::now();
    cluster.restart(new);
    // The new node knows no members until the snapshot arrives. `cluster status` must not report
    // that as a lost quorum.
    let endpoint = format!("http://{}", cluster.nodes()[new].client_addr);
    assert_eq!(
        cluster
            .quorate(&["cluster", "status", "-o", "json", "--endpoint", &endpoint])
            .ok()
            .lines()
            .len(),
        2
    );
    cluster.await_convergence();
    assert!(began.elapsed() > s(5), "{:?}", began.elapsed());
}
