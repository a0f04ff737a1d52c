//! Tests publishing over HTTP: concurrent single messages, exact bodies, and CloudEvents.

use serde_json::json;

use super::{BATCH, pluck, single_node, stats};

#[test]
fn concurrent_http_publishes_each_get_their_own_position_or_error() {
    let (_cluster, api) = single_node(&[], r#"{"max_length":300}"#);
    // The queue has no priorities, so every fiftieth message is rejected.
    let request = |nth: usize| {
        (
            vec![format!("Quorate-Priority: {}", u8::from(nth % 50 == 49))],
            nth.to_string(),
        )
    };
    let answers = api.post_all("/v1/queues/q/messages", (0..400).map(request));
    let stored = api.get("/v1/queues/q/messages?count=1000")["messages"].take();
    assert_eq!(stats(&api)["published"], 300);
    for (nth, answer) in answers.iter().enumerate() {
        match answer["position"].as_u64() {
            Some(position) => assert_eq!(stored[position as usize - 1]["body"], nth.to_string()),
            None if nth % 50 == 49 => assert!(
                answer["status"] == 400 || answer["status"] == 409,
                "{answer}"
            ),
            None => assert_eq!(answer["reason"], "QUEUE_FULL"),
        }
    }
    assert_eq!(
        answers
            .iter()
            .filter(|answer| answer["position"].is_u64())
            .count(),
        300
    );
}

#[test]
fn published_bodies_and_metadata_are_read_back_unchanged() {
    let (cluster, api) = single_node(&[], "");
    let json = r#"{ "n": 9007199254740993, "n": 1.10 }"#;
    // Send the JSON with a byte order mark and CRLF, as Windows saves a file.
    api.header(BATCH).ok(
        "POST /v1/queues/q/messages",
        format!("\u{feff}{{\"messages\":\r\n[{{\"json\":{json}}}]}}\r\n"),
    );
    let raw = api
        .header("Quorate-Key: ключ")
        .header("Quorate-Header-Tier: gold")
        .header("Content-Type: image/png");
    raw.ok("POST /v1/queues/q/messages", [0xff, 0, 1]);
    let stored = api.get("/v1/queues/q/messages")["messages"].take();
    assert_eq!(
        (&stored[0]["body"], &stored[0]["content_type"]),
        (&json!(json), &json!("application/json"))
    );
    assert_eq!(stored[1]["content_type"], "image/png");
    let by_cli = &cluster.quorate(&["read", "q", "-o", "json"]).ok().lines()[1];
    for (field, value) in [
        ("body_base64", json!("/wAB")),
        ("key", json!("ключ")),
        ("headers", json!({ "tier": "gold" })),
    ] {
        assert_eq!((&stored[1][field], &by_cli[field]), (&value, &value));
    }
    assert_eq!(stored[1]["published_at"], by_cli["published_at"]);
}

#[test]
fn the_three_modes_of_cloudevents_store_the_same_message() {
    let (_cluster, api) = single_node(&[], "");
    let event = |id| {
        format!(
            r#"{{"specversion":"1.0","id":"{id}","source":"/a b","type":"order.paid","partitionkey":"k","data":{{"n":1}}}}"#
        )
    };
    let attributes = [
        "specversion: 1.0",
        "id: 1",
        "source: /a%20b",
        "type: order.paid",
        "partitionkey: k",
    ];
    let binary = attributes
        .iter()
        .fold(api.clone(), |api, one| api.header(&format!("ce-{one}")));
    binary
        .header("Content-Type: application/json")
        .ok("POST /v1/queues/q/events", r#"{"n":1}"#);
    api.header("Content-Type: application/cloudevents+json")
        .ok("POST /v1/queues/q/events", event(2));
    let batch = api.header("Content-Type: application/cloudevents-batch+json");
    let receipts = batch.ok(
        "POST /v1/queues/q/events",
        format!("[{},{}]", event(1), event(3)),
    );
    assert_eq!(pluck(&receipts["receipts"], "duplicate"), [true, false]);
    let stored = api.get("/v1/queues/q/messages")["messages"].take();
    assert_eq!(pluck(&stored, "id"), ["/a%20b 1", "/a%20b 2", "/a%20b 3"]);
    for (field, value) in [
        ("body", r#"{"n":1}"#),
        ("key", "k"),
        ("subject", "order.paid"),
        ("content_type", "application/json"),
    ] {
        assert_eq!(pluck(&stored, field), [value; 3]);
    }
    api.call("POST /v1/queues/q/events", "x")
        .fails(400, "ce-specversion");
}

#[test]
fn unsupported_headers_parameters_and_json_fields_are_rejected_instead_of_ignored() {
    let (_cluster, api) = single_node(&[], "");
    api.ok("POST /v1/queues/q/messages", "kept");
    api.header("Quorate-Delay: 5")
        .call("POST /v1/queues/q/messages", "x")
        .fails(400, "Delay-Ms");
    api.header(BATCH)
        .header("Quorate-Key: k")
        .call("POST /v1/queues/q/messages", "{}")
        .fails(400, "raw body");
    api.header(BATCH)
        .call(
            "POST /v1/queues/q/messages",
            r#"{"messages":[{"body":"","ttl":1}]}"#,
        )
        .fails(400, "messages[0].ttl");
    api.header(BATCH)
        .call("POST /v1/queues/q/messages", b"\xff\xfe{\0}\0")
        .fails(400, "UTF-16");
    api.call("POST /v1/queues/q/purge?dry_run=true", "")
        .fails(400, "dry_run");
    api.call("POST /v1/queues/q/purge", r#"{"dry_run":true}"#)
        .fails(400, "no body");
    api.call("DELETE /v1/queues/q?namespace=", "")
        .fails(400, "namespace");
    api.header("If-Match: \"9\"")
        .call("DELETE /v1/queues/q", "")
        .fails(400, "If-Match");
    api.header("If-Match: *")
        .call("PUT /v1/queues/q", r#"{"lease_ms":5000}"#)
        .fails(400, "subscription");
    for selection in [
        r#"{"key":null}"#,
        r#"{"subject":""}"#,
        r#"{"to_position":0}"#,
        "null",
        "[]",
    ] {
        api.call(
            "POST /v1/queues/q/subscriptions/default/parked/discard",
            selection,
        )
        .fails(400, "INVALID");
    }
    assert_eq!(stats(&api)["length"], 1);
}
