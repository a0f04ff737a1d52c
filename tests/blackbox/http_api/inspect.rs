//! Tests the inspection endpoints: lists, searches, parked messages, rates and streams.

use serde_json::{Value, json};

use super::{BATCH, pluck, single_node, stats};
use crate::harness::curl::Curl;
use crate::harness::{poll_until, s};

const SUB: &str = "/v1/queues/q/subscriptions/default";

fn publish(api: &Curl, messages: impl Iterator<Item = Value>) {
    let batch = json!({ "messages": messages.collect::<Vec<_>>() });
    api.header(BATCH)
        .ok("POST /v1/queues/q/messages", batch.to_string());
}

#[test]
fn discarding_parked_messages_by_reason_removes_exactly_what_the_dry_run_counted() {
    let (_cluster, api) = single_node(&[], "");
    publish(
        &api,
        (0..500).map(|nth| json!({ "body": "", "key": (nth % 2).to_string() })),
    );
    publish(
        &api,
        (500..600).map(|nth| json!({ "body": "", "key": (nth % 2).to_string() })),
    );
    for _ in 0..2 {
        let held = api.ok("POST /v1/queues/q/receive", r#"{"count":300}"#)["messages"].take();
        let park =
            |one: &Value| json!({ "lease": one["lease"], "outcome": "park", "reason": one["key"] });
        api.ok(
            "POST /v1/queues/q/settle",
            held.as_array()
                .unwrap()
                .iter()
                .map(park)
                .collect::<Value>()
                .to_string(),
        );
    }
    assert_eq!(
        pluck(&api.get(&format!("{SUB}/parked"))["reasons"], "messages"),
        [300, 300]
    );
    assert_eq!(api.get("/v1/overview")["attention"][0]["trouble"], "parked");
    let discard = |body: Value| api.ok(&format!("POST {SUB}/parked/discard"), body.to_string());
    assert_eq!(
        discard(json!({ "reason": "1", "dry_run": true }))["messages"],
        300
    );
    assert_eq!(stats(&api)["parked"], 600);
    let first = discard(json!({ "reason": "1" }));
    let rest = discard(json!({ "reason": "1", "resume": first["next"] }));
    assert_eq!(
        (&first["messages"], &rest["messages"], &rest["next"]),
        (&json!(256), &json!(44), &Value::Null)
    );
    let left = api.get(&format!("{SUB}/parked"))["reasons"].take();
    assert_eq!(
        (pluck(&left, "reason"), pluck(&left, "messages")),
        (vec![json!("0")], vec![json!(300)])
    );
}

#[test]
fn search_paginates_and_truncates_bodies_at_character_boundaries() {
    let (_cluster, api) = single_node(&[], "");
    publish(
        &api,
        (1..=100).map(|nth| json!({ "body": format!("é{nth}"), "key": (nth % 40).to_string() })),
    );
    let page = api.get(&format!("{SUB}/messages?key=7&count=2&max_body_bytes=1"));
    assert_eq!(pluck(&page["messages"], "position"), [7, 47]);
    assert_eq!(
        (
            pluck(&page["messages"], "body"),
            pluck(&page["messages"], "body_bytes")
        ),
        (vec![json!(""); 2], vec![json!(3), json!(4)])
    );
    let rest = api.get(&format!(
        "{SUB}/messages?key=7&count=2&from={}",
        page["next"]
    ));
    assert_eq!(
        (pluck(&rest["messages"], "position"), &rest["next"]),
        (vec![json!(87)], &Value::Null)
    );
    assert_eq!(
        pluck(
            &api.get(&format!("{SUB}/messages?contains=%C3%A910"))["messages"],
            "position"
        ),
        [10, 100]
    );
    api.call("GET /v1/queues/q/messages/101", "")
        .fails(404, "UNKNOWN_MESSAGE");
}

#[test]
fn queues_are_filtered_sorted_and_paged_on_the_server() {
    let (_cluster, api) = single_node(&[], "");
    for (name, length) in [
        ("a-1", 1),
        ("a-2", 0),
        ("a-3", 0),
        ("a-4", 0),
        ("A-5", 2),
        ("b", 3),
    ] {
        api.ok(&format!("PUT /v1/queues/{name}"), "");
        (0..length).for_each(|_| _ = api.ok(&format!("POST /v1/queues/{name}/messages"), "x"));
    }
    let list = |query: &str| {
        let page = api.get(&format!("/v1/queues?{query}"));
        json!([pluck(&page["queues"], "name"), page["more"]])
    };
    assert_eq!(list("sort=length&limit=1"), json!([["b"], true]));
    assert_eq!(
        list("sort=length&limit=2&contains=a-"),
        json!([["A-5", "a-1"], true])
    );
    assert_eq!(list("after=a-4&limit=2"), json!([["b", "q"], false]));
    assert_eq!(api.get("/v1/overview")["totals"]["ready"], 6);
}

#[test]
fn publish_rate_history_shows_a_nonzero_rate_after_publishing() {
    let (_cluster, api) = single_node(&[], "");
    poll_until("a rate", s(60), || {
        api.ok("POST /v1/queues/q/messages", "x");
        let rates = pluck(
            &api.get(&format!("{SUB}/rates"))["points"],
            "published_per_second",
        );
        rates
            .iter()
            .any(|rate| rate.as_f64() > Some(0.0))
            .then_some(())
    });
    assert!(stats(&api)["published_per_second"].as_f64() > Some(0.0));
}

#[test]
fn server_sent_event_stream_resumes_after_the_last_event_id() {
    let (_cluster, api) = single_node(&[], "");
    publish(
        &api,
        ["one", "two"]
            .into_iter()
            .map(|body| json!({ "body": body })),
    );
    let follower = api
        .header("Accept: text/event-stream")
        .header("Last-Event-ID: 1");
    let stream = std::thread::spawn(move || follower.call("GET /v1/queues/q/messages?count=2", ""));
    api.ok("POST /v1/queues/q/messages", "line\n\nevent: forged");
    let stream = stream.join().unwrap();
    let data = stream
        .body
        .lines()
        .filter_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok());
    assert_eq!(
        pluck(&data.collect::<Vec<Value>>().into(), "body"),
        ["two", "line\n\nevent: forged"]
    );
}
