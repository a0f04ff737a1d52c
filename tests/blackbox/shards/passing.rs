//! Tests two kinds of message while one partition is full or down: messages that are relayed
//! through partition 0, and messages without a key.

use serde_json::json;

use super::{pin_shard, run, start};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, s};

/// Starts a cluster in which the queue `mail` is full in partition 1, and does not exist in
/// partition 3.
fn cluster_with_full_partition() -> (Cluster, Curl) {
    let cluster = Cluster::start(1, &[]);
    run(
        &cluster,
        "namespace update default --partitions 4 --shards 1",
    )
    .ok();
    run(
        &cluster,
        "queue create mail --partitions 2 --max-length 400",
    )
    .ok();
    let lines = cluster.file("lines", "old\n".repeat(400));
    run(
        &cluster,
        &format!("publish mail --partition 1 --file {lines}"),
    )
    .ok();
    let http = Curl::new(&cluster.nodes()[0].http_addr);
    (cluster, http)
}

/// Publishes from partition 3, and returns the HTTP status.
fn publish_from_partition_3(http: &Curl, queue: &str, partition: u32, body: &str) -> u16 {
    let publish = json!({ "publish": [{ "queue": queue, "message": { "body": body, "partition": partition } }] });
    http.call("POST /v1/transact?partition=3", publish.to_string())
        .status
}

#[test]
fn message_for_a_full_partition_delays_no_other_that_passes_through_partition_0() {
    let (cluster, http) = cluster_with_full_partition();
    assert_eq!(publish_from_partition_3(&http, "mail", 1, "stuck"), 202);
    // Send more messages than one relay batch holds.
    for number in 0..300 {
        assert_eq!(
            publish_from_partition_3(&http, "mail", 0, &number.to_string()),
            200,
            "message {number}"
        );
    }
    run(&cluster, "receive mail --partition 1 --count 400").ok();
    assert_eq!(
        run(&cluster, "receive mail --partition 1 --count 1 --body")
            .ok()
            .stdout,
        "stuck\n"
    );
    assert_eq!(cluster.stat("mail", "length"), 300);
}

#[test]
fn acknowledged_message_does_not_return_when_its_queue_is_created_again() {
    let (cluster, http) = cluster_with_full_partition();
    publish_from_partition_3(&http, "mail", 1, "stuck");
    publish_from_partition_3(&http, "mail", 0, "invoice");
    assert_eq!(
        run(&cluster, "receive mail --partition 0 --count 1 --body")
            .ok()
            .stdout,
        "invoice\n"
    );
    run(&cluster, "queue delete mail --yes").ok();
    run(&cluster, "queue create mail --partitions 2").ok();
    assert_eq!(publish_from_partition_3(&http, "mail", 0, "new"), 200);
    assert_eq!(cluster.stat("mail", "length"), 1);
}

#[test]
fn namespace_deletion_names_the_missing_queue_that_messages_wait_for() {
    let mut cluster = Cluster::start(1, &[]);
    run(&cluster, "namespace create shop --partitions 2 --shards 1").ok();
    cluster.use_namespace("shop");
    run(&cluster, "queue create mail --max-length 1").ok();
    let http = Curl::new(&cluster.nodes()[0].http_addr);
    let publish =
        json!({ "publish": [{ "queue": "mail", "message": { "body": "x" } }] }).to_string();
    for status in [200, 202] {
        assert_eq!(
            http.call("POST /v1/transact?namespace=shop&partition=1", &publish)
                .status,
            status
        );
    }
    run(&cluster, "queue delete mail --yes").ok();
    run(&cluster, "namespace delete shop").fails(1, &["\"mail\"", "Create that queue"]);
    run(&cluster, "queue create mail").ok();
    assert_eq!(
        run(&cluster, "receive mail --count 1 --body").ok().stdout,
        "x\n"
    );
    run(&cluster, "queue delete mail --yes").ok();
    poll_until("the deletion", s(30), || {
        (run(&cluster, "namespace delete shop").stderr.is_empty()).then_some(())
    });
}

#[test]
fn messages_without_a_key_avoid_a_partition_whose_shard_is_down() {
    let mut cluster = start(2, &[]);
    run(
        &cluster,
        "namespace update default --partitions 2 --timeout 60s",
    )
    .ok();
    pin_shard(&cluster, 1, [0, 3, 4]);
    for queue in ["first", "second"] {
        run(&cluster, &format!("queue create {queue} --partitions 2")).ok();
    }
    cluster.kill(3);
    cluster.kill(4);
    let http = Curl::new(&cluster.nodes()[0].http_addr);
    let publish = |queue: &str| {
        http.call(&format!("POST /v1/queues/{queue}/messages"), "x")
            .status
    };
    // Publish twice to the unreachable partition. Once relaying has stalled twice, the leader has
    // noticed the outage.
    for _ in 0..2 {
        let assigned = json!({ "publish": [{ "queue": "first", "message": { "body": "x", "partition": 1 } }] });
        assert_eq!(
            http.call("POST /v1/transact", assigned.to_string()).status,
            202
        );
    }
    // Messages without a key must avoid the unreachable partition. That includes messages to the
    // queue `second`, although relaying has never stalled for that queue.
    for queue in ["first", "second"] {
        assert_eq!([queue; 4].map(publish), [201; 4]);
    }
}
