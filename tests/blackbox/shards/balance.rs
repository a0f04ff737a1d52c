//! Tests pinned shards, and the shard splits that the balancer proposes. The simulator tests the
//! replica moves that balance load.

use quorate_client::Message;
use serde_json::{Value, json};

use super::{assigned_nodes, create_in_data_shard, run, shards, start};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, runtime, s};

const PARTITIONS: u32 = 8;

fn rebalance(cluster: &Cluster, mode: &str) -> Value {
    let line = format!("cluster rebalance {mode} -o json");
    run(cluster, &line).ok().json()
}

/// Publishes `rounds` large messages to each of the first `partitions` partitions of `q`.
fn publish(cluster: &Cluster, partitions: u32, rounds: usize) {
    runtime().block_on(async {
        let client = cluster.client(s(60));
        let producer = client.raw_queue("q").producer().open().await;
        let producer = producer.expect("a producer");
        for partition in (0..rounds).flat_map(|_| 0..partitions) {
            let message = Message::new(vec![b'x'; 1 << 19].into()).partition(partition);
            producer.publish(message).await.expect("it is stored");
        }
    });
}

#[test]
fn busy_shard_is_split_only_when_asked() {
    let cluster = start(3, &[]);
    let create = format!("queue create q --partitions {PARTITIONS} --shards 1 --compression none");
    run(&cluster, &create).ok();
    assert_eq!(rebalance(&cluster, "--split")["new_shards"], json!([]));

    let mut rounds = 0;
    let load = poll_until("a proposal", s(120), || {
        publish(&cluster, PARTITIONS, 2);
        rounds += 2;
        let load = rebalance(&cluster, "--dry-run")["load"].take();
        let nodes = load["nodes"].as_array()?;
        // Wait until the traffic is well above the split threshold, so that it is still above the
        // threshold when the next command runs.
        let is_high = |node: &Value| node["traffic"].as_u64() > Some(3 << 20);
        nodes.iter().any(is_high).then_some(load)
    });
    assert_ne!(load["splits"], json!([]), "{load}");
    assert_eq!(shards(&cluster).len(), 1);
    let api = Curl::new(&format!("http://{}", cluster.nodes()[4].http_addr));
    let listed = api.get("/v1/cluster/load")["namespaces"].take();
    assert_eq!(listed.as_array().map(Vec::len), Some(PARTITIONS as usize));

    let split = run(&cluster, "cluster rebalance --split").ok();
    assert!(split.stderr.contains("cannot be undone"));
    let all = shards(&cluster);
    assert!(all.len() > 1, "{}", split.stdout);
    assert_eq!(all[1]["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(assigned_nodes(&cluster, 1), [3, 4, 5]);
    let stat = run(&cluster, "stat q -o json").ok().json();
    assert_eq!(stat["length"], rounds * PARTITIONS);
}

#[test]
fn partition_that_no_split_can_divide_is_named() {
    let cluster = start(0, &[]);
    run(
        &cluster,
        "queue create q --partitions 2 --shards 1 --compression none",
    )
    .ok();
    let load = poll_until("a hot partition", s(120), || {
        publish(&cluster, 1, 8);
        let load = rebalance(&cluster, "--dry-run")["load"].take();
        (load["hot"] != json!([])).then_some(load)
    });
    assert_eq!(load["hot"], json!(["default"]));
    assert_eq!(load["splits"], json!([]));
}

#[test]
fn moves_by_hand_stay_until_they_are_unpinned() {
    let cluster = start(3, &[]);
    let shard = create_in_data_shard(&cluster, "shop");
    run(&cluster, "cluster rebalance --wait").ok();
    assert_eq!(assigned_nodes(&cluster, shard), [3, 4, 5]);
    // Add a second shard to even out the replica counts, so that the manual move below makes them
    // uneven.
    create_in_data_shard(&cluster, "mail");
    run(&cluster, "cluster rebalance --wait").ok();
    run(&cluster, "shard move 1 --from n4 --to n1").ok();
    run(&cluster, "cluster transfer-leader n1 --shard 1").ok();
    run(&cluster, "cluster rebalance --wait").ok();
    let pinned = &shards(&cluster)[1];
    assert_eq!(assigned_nodes(&cluster, shard), [0, 4, 5]);
    assert_eq!(
        [
            &pinned["pinned"],
            &pinned["pinned_leader"],
            &pinned["leader"]
        ],
        [&json!(true), &json!("n1"), &json!("n1")]
    );

    let unpinned = run(&cluster, "shard unpin 1 -o json").ok().json();
    assert_eq!(unpinned, json!({ "shard": 1, "pinned": false }));
    let free = &shards(&cluster)[1];
    assert_eq!([free.get("pinned"), free.get("pinned_leader")], [None; 2]);
    run(&cluster, "shard unpin 7").fails(1, &["shard 7"]);
}
