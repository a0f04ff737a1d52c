//! Tests what commands report while a shard is down, a move is blocked, or a partition lacks a
//! queue.

use quorate_client::partition_of;
use serde_json::json;

use super::disasters::wipe;
use super::{add_node, create_in_data_shard, pin_shard, run, start};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, runtime, s};

/// The queue `q` of `default`, with partition 1 in shard 1, on the data nodes n4 to n6.
fn start_partitioned_cluster() -> Cluster {
    let cluster = start(3, &[]);
    run(&cluster, "queue create q --partitions 2 --timeout 60s").ok();
    pin_shard(&cluster, 1, [3, 4, 5]);
    cluster
}

#[test]
fn commands_name_the_shard_that_is_down() {
    let mut cluster = start_partitioned_cluster();
    for partition in [0, 1] {
        run(
            &cluster,
            &format!("publish q x --id twice --partition {partition}"),
        )
        .ok();
    }
    [4, 5].into_iter().for_each(|index| cluster.kill(index));
    let api = Curl::new(&cluster.nodes()[0].http_addr);
    poll_until("no quorum", s(60), || {
        (api.get("/v1/shards")["shards"][1]["tolerance"] == -1).then_some(())
    });
    let runtime = runtime();
    let client = runtime.block_on(async { cluster.client(s(30)) });
    let is_leaderless = || {
        runtime
            .block_on(client.namespaces().leaderless_shards("default"))
            .is_ok_and(|it| it == [1])
    };
    poll_until("no leader with a majority", s(60), || {
        is_leaderless().then_some(())
    });
    let key = (0..)
        .map(|n| format!("k{n}"))
        .find(|key| partition_of(key.as_bytes(), 2) == 1)
        .expect("a key");
    let publish = format!("publish q x --key {key}");
    let backup = format!("cluster backup {}", cluster.dir().join("backup").display());
    for (line, code) in [
        ("queue show q", 0),
        ("queue list", 0),
        ("explain q", 0),
        ("stat q", 4),
        ("consumers q", 4),
        ("peek q", 4),
        ("sub list q", 4),
        ("message status q twice", 4),
        ("message cancel q never", 4),
        (&*publish, 4),
        (&*backup, 4),
        ("kv get a --partition 1", 4),
        ("sub create q audit", 3),
        ("sub pause q audit --timeout 5s", 3),
        ("queue delete q", 3),
    ] {
        if line == "queue delete q" {
            for request in [
                "GET /v1/queues/q/ids/twice",
                "GET /v1/search?text=twice",
                "DELETE /v1/queues/q/ids/never",
            ] {
                let reply = api.call(request, "");
                assert!(
                    reply.status >= 500 && reply.json()["details"]["partition"] == "1",
                    "{request}: {reply:?}"
                );
            }
        }
        let ended = run(&cluster, line);
        let stderr = &ended.stderr;
        assert_eq!(ended.code, code, "{line}: {stderr}");
        let shard =
            "shard 1, which holds partition 1 of default, has no quorum (unreachable: n5, n6)";
        assert!(
            stderr.contains(shard) && stderr.contains("recover plan --shard 1"),
            "{line}: {stderr}"
        );
        assert!(
            !stderr.contains("quorate dev") && !stderr.contains("within 30 s"),
            "{line}: {stderr}"
        );
        assert_eq!(
            stderr.contains("is committed"),
            code == 3,
            "{line}: {stderr}"
        );
        assert!(code != 3 || !stderr.contains("unknown"), "{line}: {stderr}");
    }
}

#[test]
fn removal_and_balancing_name_the_node_that_lacks_disk_space() {
    let mut cluster = start(0, &[]);
    for name in ["shop", "bank"] {
        create_in_data_shard(&cluster, name);
    }
    // The new node has no replica, so its disk space is known only from its status reports.
    let volume = rustix::fs::statvfs(cluster.dir()).expect("the volume");
    let reserve = (volume.f_blocks * volume.f_frsize - (1 << 20)).to_string();
    add_node(&mut cluster, &["--disk-reserve", &reserve]);
    let is_blocked = || {
        Some(run(&cluster, "cluster rebalance --wait").ok().stdout)
            .filter(|it| it.contains("blocked"))
    };
    let plan = poll_until("a reason", s(60), is_blocked);
    assert!(
        plan.contains("n4 has 0 MiB of disk space") && !plan.contains("is balanced"),
        "{plan}"
    );

    let removal = cluster
        .command(&["cluster", "remove", "n3"])
        .timeout(s(300))
        .start();
    let reason = "no node can take the replica of n3: n4 has 0 MiB of disk space";
    poll_until("the reason", s(60), || {
        removal.error_output().contains(reason).then_some(())
    });
    assert!(run(&cluster, "shard list").ok().stdout.contains(reason));
    let sample = "quorate_shards_blocked{reason=\"no_space\"} 2.0\n";
    let has_sample = || {
        cluster
            .nodes()
            .iter()
            .any(|node| node.get("/metrics").1.contains(sample))
    };
    poll_until("the metric", s(60), || has_sample().then_some(()));

    // Once n4 is removed as well, the shards shrink and the blocked removal can finish.
    run(&cluster, "cluster remove n4").ok();
    removal.wait().ok();
    assert_eq!(
        run(&cluster, "cluster rebalance -o json")
            .ok()
            .json()
            .get("blocked"),
        None
    );
}

#[test]
fn queue_that_a_restored_partition_lacks_is_reported_with_its_repair() {
    let mut cluster = start_partitioned_cluster();
    (3..6).for_each(|index| wipe(&mut cluster, index));
    poll_until("an empty shard", s(60), || {
        (run(&cluster, "shard refound 1 --on n1").code == 0).then_some(())
    });
    let repair = "run `quorate queue update q --partitions 2`";
    let listed = run(&cluster, "queue list -o json --timeout 60s").ok();
    assert_eq!(
        (
            listed.json().get("stat"),
            &listed.json()["unavailable_partitions"]
        ),
        (None, &json!([1]))
    );
    for stderr in [listed.stderr, run(&cluster, "queue show q").ok().stderr] {
        assert!(
            stderr.contains("lacks the queue")
                && stderr.contains(repair)
                && !stderr.contains("no answer"),
            "{stderr}"
        );
    }
    run(&cluster, "stat q").fails(1, &["a partition lacks", repair]);
    let key = (0..)
        .map(|n| format!("k{n}"))
        .find(|key| partition_of(key.as_bytes(), 2) == 1)
        .expect("a key");
    let stderr = run(&cluster, &format!("publish q x --key {key} --timeout 5s")).stderr;
    assert!(stderr.contains("its partition lacks the queue"), "{stderr}");
    let shown = Curl::new(&cluster.nodes()[0].http_addr).get("/v1/queues/q");
    assert!(
        shown["warnings"][0]
            .as_str()
            .is_some_and(|it| it.contains(repair)),
        "{shown}"
    );

    run(&cluster, "queue update q --partitions 2").ok();
    let listed = run(&cluster, "queue list -o json").ok();
    assert_eq!(
        (&listed.json()["stat"]["length"], &*listed.stderr),
        (&json!(0), "")
    );
}

#[test]
fn queue_that_only_partition_0_lacks_is_reported_with_its_repair() {
    let mut cluster = start(3, &[]);
    run(
        &cluster,
        "namespace create shop --partitions 2 --timeout 60s",
    )
    .ok();
    run(&cluster, "queue create q --partitions 2 --namespace shop").ok();
    pin_shard(&cluster, 1, [3, 4, 5]);
    super::move_to(&cluster, 2, [0, 1, 2]);
    (3..6).for_each(|index| wipe(&mut cluster, index));
    poll_until("an empty shard", s(60), || {
        (run(&cluster, "shard refound 1 --on n1").code == 0).then_some(())
    });
    let repair = "run `quorate queue create q --partitions 2`";
    let list = || {
        run(&cluster, "queue list --namespace shop --timeout 60s")
            .ok()
            .stderr
    };
    let stderr = poll_until("a warning", s(60), || {
        Some(list()).filter(|stderr| !stderr.is_empty())
    });
    assert!(
        stderr.contains("nobody receives") && stderr.contains(repair),
        "{stderr}"
    );
    run(&cluster, "queue show q --namespace shop").fails(1, &[repair]);
}

#[test]
fn data_node_without_replicas_exits_when_its_directory_is_removed() {
    let mut cluster = start(1, &[]);
    crate::storage::disks::remove(&cluster.nodes()[3].data_dir);
    let ended = cluster.node(3).wait_exit(s(30));
    ended.fails(5, &["changed while in use", "missing"]);
}
