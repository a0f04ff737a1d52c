//! Tests statuses, results, cancellation and limits over HTTP. Also tests input that other tools
//! commonly send.

use serde_json::{Value, json};

use super::{pluck, single_node, text};
use crate::harness::curl::Curl;

const OPTIONS: &str = "PUT /v1/queues/q/subscriptions/default/options";

fn settle_next(api: &Curl, mut how: Value) -> Value {
    how["lease"] =
        api.ok("POST /v1/queues/q/receive", r#"{"wait_ms":5000}"#)["messages"][0]["lease"].take();
    assert_eq!(
        api.ok("POST /v1/queues/q/settle", json!([how]).to_string())["results"][0]["settled"],
        true
    );
    how["lease"].take()
}

#[test]
fn message_status_shows_failures_progress_and_the_result() {
    let (_cluster, api) = single_node(&[], "");
    api.header("Quorate-Id: eu/1042")
        .ok("POST /v1/queues/q/messages", "x");
    api.call("GET /v1/queues/q/ids/eu/1042?wait_ms=1", "")
        .fails(400, "keep_status_ms");
    api.ok(OPTIONS, r#"{"keep_status_ms": 600000.0}"#);
    settle_next(
        &api,
        json!({ "outcome": "retry", "delay_ms": 1, "reason": "é".repeat(200), "stack": "at pay" }),
    );
    let lease = settle_next(
        &api,
        json!({ "outcome": "extend", "progress": { "done": 1 } }),
    );
    assert_eq!(
        api.get("/v1/queues/q/ids/eu/1042")["progress"],
        json!({ "done": 1 })
    );
    let ack = json!([{ "lease": lease, "result": 12345678901234567891u64 }]).to_string();
    let status = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| api.get("/v1/queues/q/ids/eu/1042?wait_ms=60000"));
        api.ok("POST /v1/queues/q/settle", &ack);
        waiting.join().expect("no panic")
    });
    assert_eq!(
        (text(&status["outcome"]), status["result"].as_u64()),
        ("acknowledged", Some(12345678901234567891))
    );
    let failure = &status["failures"][0];
    assert_eq!(
        (text(&failure["reason"]), text(&failure["stack"])),
        (&*"é".repeat(128), "at pay")
    );
    assert_eq!(
        api.ok("POST /v1/queues/q/settle", &ack)["results"][0]["error"]["reason"],
        "STALE_LEASE"
    );
    api.call("GET /v1/queues/q/ids/other", "")
        .fails(404, "no status is known");
}

#[test]
fn long_poll_for_message_status_returns_when_the_message_is_parked() {
    let (_cluster, api) = single_node(&[], "");
    api.ok(OPTIONS, r#"{"keep_status_ms":600000}"#);
    api.header("Quorate-Id: 7")
        .ok("POST /v1/queues/q/messages", "x");
    settle_next(&api, json!({ "outcome": "park", "reason": "no address" }));
    assert_eq!(
        api.get("/v1/queues/q/ids/7?wait_ms=60000")["state"],
        "parked"
    );
    api.ok("DELETE /v1/queues/q/ids/7", "");
    assert_eq!(api.get("/v1/queues/q/ids/7")["outcome"], "cancelled");
    assert_eq!(api.call("DELETE /v1/queues/q/ids/7", "").status, 404);
}

#[test]
fn explain_endpoint_names_the_tenant_that_reached_its_rate_limit() {
    let (_cluster, api) = single_node(&[], "");
    api.call(OPTIONS, r#"{"limit_per":"tenant"}"#)
        .fails(400, "requires a rate or concurrency limit");
    assert_eq!(
        api.ok(
            OPTIONS,
            r#"{"rate":1,"rate_period_ms":3600000,"limit_per":"tenant"}"#
        )["burst"],
        1
    );
    for tenant in ["a", "a", "b"] {
        api.header(&format!("Quorate-Header-Tenant: {tenant}"))
            .ok("POST /v1/queues/q/messages", tenant);
    }
    assert_eq!(
        pluck(
            &api.ok("POST /v1/queues/q/receive", r#"{"count":9}"#)["messages"],
            "body"
        ),
        ["a", "b"]
    );
    let found = api.get("/v1/queues/q/subscriptions/default/explain")["obstacles"].take();
    let limit = found
        .as_array()
        .expect("a list")
        .iter()
        .find(|one| one["kind"] == "rate_limit")
        .expect("a limit");
    assert_eq!(
        (text(&limit["header"]), text(&limit["key"]), &limit["count"]),
        ("tenant", "a", &json!(1))
    );
}

#[test]
fn message_key_header_must_be_utf8_or_base64() {
    let (cluster, api) = single_node(&[], "");
    let latin1 = cluster.dir().join("latin1");
    std::fs::write(&latin1, b"Quorate-Key: M\xfcller").expect("a file");
    api.header(&format!("@{}", latin1.display()))
        .call("POST /v1/queues/q/messages", "x")
        .fails(400, "UTF-8");
    for header in ["Quorate-Key: Müller", "Quorate-Key-Base64: TcO8bGxlcg=="] {
        api.header(header).ok("POST /v1/queues/q/messages", "x");
    }
    assert_eq!(
        pluck(&api.get("/v1/queues/q/messages")["messages"], "key"),
        ["Müller"; 2]
    );
}

#[test]
fn retry_with_a_different_traceparent_header_is_still_deduplicated() {
    let (_cluster, api) = single_node(&[], "");
    let parent = |span| format!("00-0af7651916cd43dd8448eb211c80319c-b7ad6b716920333{span}-01");
    for span in [1, 2] {
        let traced = api
            .header("Idempotency-Key: k")
            .header(&format!("traceparent: {}", parent(span)));
        traced.ok("POST /v1/queues/q/messages", "x");
    }
    assert_eq!(
        pluck(&api.get("/v1/queues/q/messages")["messages"], "headers"),
        [json!({ "traceparent": parent(1) })]
    );
}

#[test]
fn creating_an_existing_queue_with_different_settings_fails_and_lists_the_differences() {
    let (_cluster, api) = single_node(&[], r#"{"order":"key","ttl_ms":5000}"#);
    api.call("PUT /v1/queues/q", r#"{"order":"key","max_deaths":9}"#)
        .fails(409, "(max_deaths, ttl_ms)");
    api.call(
        "PUT /v1/queues/q/subscriptions/default",
        r#"{"order":"key","lease_ms":900}"#,
    )
    .fails(409, "(lease_ms)");
}

#[test]
fn paused_schedule_has_no_next_time_until_it_is_resumed() {
    let (_cluster, api) = single_node(&[], "");
    let put = || {
        api.ok(
            "PUT /v1/schedules/s",
            r#"{"cron":"0 0 1 1 *","queue":"q","message":{"body":""}}"#,
        )
    };
    let next = put()["next_at"].take();
    api.ok("POST /v1/schedules/s/pause", "");
    assert_eq!(
        (&put()["paused"], &put()["next_at"]),
        (&json!(true), &Value::Null)
    );
    api.ok("POST /v1/schedules/s/resume", "");
    assert_eq!(api.get("/v1/schedules")["schedules"][0]["next_at"], next);
}
