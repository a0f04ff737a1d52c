//! Tests one-shot HTTP receives and their leases.

use std::io::Write as _;
use std::net::TcpStream;
use std::thread::sleep;

use serde_json::{Value, json};

use super::{api_of, pluck, single_node, stats};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, s};

fn publish(api: &Curl, count: usize) {
    (1..=count).for_each(|nth| _ = api.ok("POST /v1/queues/q/messages", nth.to_string()));
}

fn receive(api: &Curl, request: &str) -> Value {
    api.ok("POST /v1/queues/q/receive", request)["messages"].take()
}

fn settle(api: &Curl, leases: &Value) -> Value {
    api.ok("POST /v1/queues/q/settle", leases.to_string())["results"].take()
}

fn until_no_consumers(api: &Curl) {
    poll_until("the end of the sessions", s(30), || {
        (stats(api)["consumers"] == 0).then_some(())
    });
}

#[test]
fn receive_of_ready_messages_takes_one_log_entry_and_leases_nothing_later() {
    let (cluster, api) = single_node(&[], r#"{"lease_ms":600000}"#);
    let entries = (0..5).map(|_| {
        publish(&api, 1);
        let before = cluster.replica(0).last;
        assert_eq!(pluck(&receive(&api, r#"{"count":9}"#), "body"), ["1"]);
        cluster.replica(0).last - before
    });
    // Take the minimum over several tries, because a timer may add a log entry of its own.
    assert_eq!(entries.min(), Some(1));
}

#[test]
fn caller_that_disconnects_during_the_attach_leaves_no_lease() {
    let cluster = Cluster::start(3, &["--election-timeout", "5s"]);
    let leader = cluster.leader();
    let api = api_of(&cluster, leader);
    let node = &cluster.nodes()[leader];
    api.ok("PUT /v1/queues/q", r#"{"lease_ms":600000}"#);
    publish(&api, 1);
    // Without its followers, the leader cannot commit the attach.
    let followers = || (0..3).filter(|index| *index != leader);
    followers().for_each(|index| cluster.nodes()[index].freeze());
    let mut socket = TcpStream::connect(&node.http_addr).expect("a connection");
    let request =
        "POST /v1/queues/q/receive HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}";
    socket.write_all(request.as_bytes()).expect("it is sent");
    sleep(s(1) / 2);
    drop(socket);
    sleep(s(1) / 2);
    followers().for_each(|index| cluster.nodes()[index].thaw());
    assert_eq!(pluck(&receive(&api, r#"{"wait_ms":20000}"#), "body"), ["1"]);
}

#[test]
fn lease_taken_over_http_can_be_acked_after_a_leader_failover() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let api = api_of(&cluster, cluster.follower());
    api.ok("PUT /v1/queues/q", r#"{"lease_ms":600000}"#);
    publish(&api, 3);
    let held = receive(&api, r#"{"count":2}"#);
    assert_eq!(pluck(&held, "body"), ["1", "2"]);
    // Wait longer than a consumer session without a stream would normally last.
    sleep(s(2));
    cluster.kill(leader);
    poll_until("a new leader", s(30), || {
        (api.call("GET /v1/queues/q", "").status == 200).then_some(())
    });
    sleep(s(2));
    assert_eq!(pluck(&receive(&api, r#"{"count":9}"#), "body"), ["3"]);
    let results = settle(
        &api,
        &json!([{ "lease": held[0]["lease"] }, { "lease": "q:2:77" }, { "lease": held[1]["lease"] }]),
    );
    assert_eq!(pluck(&results, "settled"), [true, false, true]);
    assert_eq!(results[1]["error"]["reason"], "STALE_LEASE");
    assert_eq!(
        (&stats(&api)["acknowledged"], &stats(&api)["consumers"]),
        (&json!(2), &json!(1))
    );
}

#[test]
fn expired_http_lease_counts_as_a_delivery_attempt() {
    let (_cluster, api) = single_node(
        &[],
        r#"{"lease_ms":600000,"max_attempts":2,"backoff_first_ms":1}"#,
    );
    publish(&api, 1);
    let first = receive(&api, r#"{"lease_ms":1500}"#);
    let second = receive(&api, r#"{"wait_ms":30000}"#);
    assert_eq!(
        (&first[0]["attempt"], &second[0]["attempt"]),
        (&json!(1), &json!(2))
    );
    let results = settle(
        &api,
        &json!([{ "lease": first[0]["lease"] }, { "lease": second[0]["lease"], "outcome": "retry" }]),
    );
    assert_eq!(
        (&results[0]["settled"], &results[1]["instead"]),
        (&json!(false), &json!("parked"))
    );
    until_no_consumers(&api);
}

#[test]
fn totally_ordered_queue_delivers_the_next_message_only_after_the_previous_is_settled() {
    let (_cluster, api) = single_node(&[], r#"{"order":"total"}"#);
    publish(&api, 3);
    let first = receive(&api, "");
    assert_eq!(
        receive(&api, ""),
        json!([]),
        "nothing overtakes a held message"
    );
    settle(&api, &json!([{ "lease": first[0]["lease"] }]));
    let second = receive(&api, "");
    api.ok(
        "POST /v1/transact",
        json!({ "settle": [{ "lease": second[0]["lease"] }] }).to_string(),
    );
    assert_eq!(pluck(&receive(&api, ""), "body"), ["3"]);
}

#[test]
fn a_long_poll_that_was_abandoned_takes_no_message() {
    let cluster = Cluster::start(3, &[]);
    let api = api_of(&cluster, cluster.follower());
    api.ok("PUT /v1/queues/q", r#"{"lease_ms":600000}"#);
    assert_eq!(
        api.with(&["-m", "1"])
            .call("POST /v1/queues/q/receive", r#"{"wait_ms":60000}"#)
            .status,
        0
    );
    until_no_consumers(&api);
    publish(&api, 1);
    assert_eq!(pluck(&receive(&api, ""), "attempt"), [1]);
}

#[test]
fn auto_ack_receive_returns_acknowledged_messages_without_leases() {
    let (_cluster, api) = single_node(&[], r#"{"auto_ack":true}"#);
    publish(&api, 2);
    assert_eq!(
        pluck(&receive(&api, r#"{"count":5}"#), "lease"),
        [Value::Null, Value::Null]
    );
    assert_eq!(stats(&api)["acknowledged"], 2);
    until_no_consumers(&api);
}

#[test]
fn settle_request_with_a_duplicate_lease_or_a_lease_from_another_queue_is_rejected() {
    let (_cluster, api) = single_node(&[], "");
    api.ok("PUT /v1/queues/other", "");
    publish(&api, 1);
    receive(&api, "");
    api.call("POST /v1/queues/other/settle", r#"[{"lease":"q:1:1"}]"#)
        .fails(400, "is not of other/default");
    api.call(
        "POST /v1/queues/q/settle",
        r#"[{"lease":"q:1:1"},{"lease":"q:1:1"}]"#,
    )
    .fails(400, "twice");
    assert_eq!(stats(&api)["leased"], 1);
}
