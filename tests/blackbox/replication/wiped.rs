//! Tests that a wiped member catches up by snapshot in bounded memory, even if it crashes midway.
//! Afterwards the cluster must list that member only once (guarantees P8 and P12).

use std::fs;

use bytes::Bytes;
use quorate_client::{Compression, QueueSettings};

use crate::harness::{Cluster, poll_until, runtime, s};

const MIB: u64 = 1024 * 1024;
const BODY: usize = 16 * 1024;
/// More data than a node may hold in memory.
const BACKLOG: u64 = 256 * MIB;
/// The `RLIMIT_DATA` of the rejoining node.
const LIMIT: u64 = 256 * MIB;
/// How much more anonymous memory the rejoining node may use than the others.
const EXTRA_MEMORY_MAX: u64 = 64 * MIB;

/// A process's resident anonymous memory in bytes. Mapped files are excluded, since they are page
/// cache.
fn anonymous_memory(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is there");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .expect("Linux says it");
    let kib: u64 = line
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .expect("a number");
    kib * 1024
}

fn fill(cluster: &Cluster) {
    let client = cluster.client(s(60));
    runtime().block_on(async {
        client
            .queues()
            .create("backlog", QueueSettings::default())
            .await
            .expect("a queue");
        client
            .queues()
            .set_compression("backlog", Compression::None)
            .await
            .expect("it keeps its size");
        let producer = client
            .raw_queue("backlog")
            .producer()
            .open()
            .await
            .expect("a session");
        for _ in 0..BACKLOG / BODY as u64 {
            drop(
                producer
                    .send(Bytes::from(vec![b'x'; BODY]))
                    .await
                    .expect("room"),
            );
        }
        producer.close().await.expect("all of it is stored");
    });
}

#[test]
fn repeatedly_wiped_member_catches_up_with_bounded_memory() {
    let mut cluster = Cluster::start(3, &["--log-bytes-max", "4MiB"]);
    // Consumed traffic is purged from the start of the log, so a new member needs a snapshot.
    cluster.quorate(&["queue", "create", "passing"]).ok();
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
    let time = ["--seconds", "3", "--warmup", "0s", "--rate", "8000"];
    cluster.json(&[&["bench", "pipeline"], &load[..], &time].concat());
    poll_until("the log's beginning to be gone", s(60), || {
        cluster
            .purged_indexes()
            .iter()
            .all(|(_, purged)| *purged > 0)
            .then_some(())
    });
    fill(&cluster);
    let wiped = cluster.follower();
    let name = cluster.nodes()[wiped].name.clone();
    let dir = cluster.nodes()[wiped].data_dir.clone();
    let wipe = || {
        fs::remove_dir_all(&dir)
            .and_then(|()| fs::create_dir(&dir))
            .expect("it is emptied")
    };
    cluster.node(wiped).limit_data(LIMIT);
    for round in 0..3 {
        assert_eq!(cluster.node(wiped).stop(), 0);
        wipe();
        if round == 1 {
            // Kill the node while it receives the snapshot, and wipe it again.
            cluster.node(wiped).start();
            poll_until("a snapshot to arrive", s(60), || {
                dir.join("state-0.1.new").exists().then_some(())
            });
            cluster.kill(wiped);
            wipe();
        }
        cluster.restart(wiped);
        cluster.await_convergence();
        poll_until("a vote for it", s(60), || {
            let status = cluster.status();
            let of_name: Vec<_> = status
                .iter()
                .filter(|replica| replica.name == name)
                .collect();
            matches!(of_name[..], [one] if one.role == "follower").then_some(())
        });
        assert!(
            dir.join("state-0.1").exists() && !dir.join("state-0").exists(),
            "it came by snapshot"
        );
        let memory: Vec<u64> = cluster
            .nodes()
            .iter()
            .map(|node| anonymous_memory(node.pid()) / MIB)
            .collect();
        println!("round {round}: the nodes have {memory:?} MiB, {name} was wiped");
        let others = memory
            .iter()
            .enumerate()
            .filter(|(node, _)| *node != wiped)
            .map(|(_, mib)| mib);
        let peak = *others.max().expect("others");
        assert!(
            memory[wiped] <= peak + EXTRA_MEMORY_MAX / MIB,
            "{name} has {} MiB, the others {peak}",
            memory[wiped]
        );
    }
    assert_eq!(cluster.stat("backlog", "length"), BACKLOG / BODY as u64);
    let received = cluster
        .quorate(&["receive", "backlog", "--count", "3", "--body"])
        .ok();
    assert_eq!(received.stdout.len(), 3 * (BODY + 1));
}
