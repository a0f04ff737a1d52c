//! Tests which partition receives an HTTP publish, and partitioning a queue that is in use.

use serde_json::json;

use super::partitions::{key_in, lease, settle, spread_over_shards, stat_by_partition};
use super::{api_of, single_node};
use crate::harness::{Cluster, poll_until, s};

#[test]
fn publish_with_a_key_enters_at_its_partition_through_any_node() {
    let cluster = Cluster::start(3, &[]);
    let api = api_of(&cluster, 0);
    spread_over_shards(&api);
    api.ok("POST /v1/queues/q/subscriptions/default/pause", "");
    let limit = r#"{"partitions":4,"max_length":3}"#;
    api.header("If-Match: *").ok("PUT /v1/queues/q", limit);
    let key = format!("Quorate-Key: {}", key_in(1));
    for node in 0..3 {
        let receipt = api_of(&cluster, node)
            .header(&key)
            .ok("POST /v1/queues/q/messages", "x");
        // The receipt must have no position. A caller would mistake it for a position in partition
        // 0.
        assert_eq!(receipt, json!({ "duplicate": false }));
    }
    assert_eq!(stat_by_partition(&api, "length"), [0, 3, 0, 0]);
    // The publish must go directly to its full partition, and be rejected. If it went to partition
    // 0 instead, it would be accepted there and wait to be relayed.
    for node in 0..3 {
        api_of(&cluster, node)
            .header(&key)
            .call("POST /v1/queues/q/messages", "x")
            .fails(409, "QUEUE_FULL");
    }
    let once = api.header(&key).header("Idempotency-Key: a");
    assert_eq!(once.call("POST /v1/queues/q/messages", "x").status, 202);
}

#[test]
fn leases_from_before_the_partitions_are_settled_and_release_them() {
    let (_cluster, api) = single_node(&[], r#"{"order":"key","lease_ms":600000}"#);
    let publish = |partition, body| {
        let keyed = api.header(&format!("Quorate-Key: {}", key_in(partition)));
        keyed.ok("POST /v1/queues/q/messages", body);
    };
    (1..=3).for_each(|partition| publish(partition, "old"));
    let old = lease(&api, 3);
    let change = "PUT /v1/queues/q/partitions";
    api.call(change, r#"{"partitions":4,"release":true}"#)
        .fails(400, "current number");
    api.ok(change, r#"{"partitions":4,"shards":1}"#);
    publish(1, "new");
    assert_eq!(settle(&api, &old[..1], "ack")[0]["settled"], true);
    let with_result = json!([{ "lease": old[1]["lease"], "result": 1 }]);
    let settled = api.ok("POST /v1/queues/q/settle", with_result.to_string());
    assert_eq!(settled["results"][0]["settled"], true);
    assert_eq!(stat_by_partition(&api, "length"), [1, 1, 0, 0]);
    let received = api.ok("POST /v1/queues/q/receive", r#"{"wait_ms":1500}"#);
    assert_eq!(received["messages"], json!([]));

    let step = json!({ "settle": [{ "lease": old[2]["lease"] }] });
    let once = api.header("Idempotency-Key: step");
    once.ok("POST /v1/transact", step.to_string());
    assert_eq!(lease(&api, 1)[0]["body"], "new");
}

#[test]
fn waiting_receive_finds_the_partitions_that_its_queue_gets() {
    let (_cluster, api) = single_node(&[], r#"{"order":"key"}"#);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| api.ok("POST /v1/queues/q/receive", r#"{"wait_ms":20000}"#));
        poll_until("the receive waits", s(20), || {
            let listed = api.ok("GET /v1/queues/q/subscriptions/default/consumers", "");
            listed["consumers"].get(0).cloned()
        });
        api.ok(
            "PUT /v1/queues/q/partitions",
            r#"{"partitions":4,"shards":1}"#,
        );
        api.header(&format!("Quorate-Key: {}", key_in(2)))
            .ok("POST /v1/queues/q/messages", "new");
        let received = waiting.join().expect("an answer");
        assert_eq!(received["messages"][0]["partition"], 2, "{received}");
    });
}
