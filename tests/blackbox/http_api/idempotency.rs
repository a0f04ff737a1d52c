//! Tests the `Idempotency-Key` header.

use serde_json::json;

use super::{admin_token, create_user_client, single_node, stats, with_token};
use crate::harness::{poll_until, s};

const PUBLISH: &str = "POST /v1/queues/q/messages";

#[test]
fn idempotent_retry_replays_the_original_response_even_when_the_queue_is_full() {
    let (cluster, api) = single_node(&[], r#"{"max_length":1}"#);
    let a = api.header("Idempotency-Key: a");
    let b = api.header("Idempotency-Key: b");
    let first = a.call(PUBLISH, "x");
    let again = a.call(PUBLISH, "x");
    assert_eq!((again.status, &again.body), (201, &first.body));
    assert!(again.head.contains("idempotency-replayed: true") && !first.head.contains("replayed"));
    a.call(PUBLISH, "y").fails(422, "different request");
    a.header("Quorate-Key: k")
        .call(PUBLISH, "x")
        .fails(422, "different request");

    b.call(PUBLISH, "z").fails(409, "QUEUE_FULL");
    api.ok("POST /v1/queues/q/purge", "");
    assert_eq!(
        b.ok(PUBLISH, "z")["position"],
        2,
        "a rejected request leaves its key unused"
    );

    let create = api.header("Idempotency-Key: c").header("If-None-Match: *");
    assert_eq!(
        create.ok("PUT /v1/kv/k", "v"),
        create.ok("PUT /v1/kv/k", "v")
    );
    api.header("If-None-Match: *")
        .call("PUT /v1/kv/k", "v")
        .fails(412, "PRECONDITION_FAILED");
    assert_eq!(
        cluster
            .quorate(&["kv", "list", "-o", "json"])
            .ok()
            .lines()
            .len(),
        1,
        "records are hidden"
    );
    api.call("PUT /v1/kv/%F4%8F%BF%BFonce/0", "v")
        .fails(400, "reserved");
    a.call("POST /v1/queues/q/receive", "")
        .fails(422, "not supported");
}

#[test]
fn idempotency_keys_are_scoped_per_user_and_do_not_bypass_permissions() {
    let (_cluster, api) = single_node(&[], "");
    let admin = with_token(&api, &admin_token(&api));
    let may_publish =
        json!([{ "namespace": "default", "pattern": "q", "permissions": ["publish"] }]);
    let ada = create_user_client(&api, &admin, "ada", &may_publish).header("Idempotency-Key: same");
    assert_eq!(
        admin.header("Idempotency-Key: same").ok(PUBLISH, "x")["position"],
        1
    );
    assert_eq!(ada.ok(PUBLISH, "x")["position"], 2);
    for part in [
        r#"{"put":[{"key":"k","value":"v"}]}"#,
        r#"{"require":[{"key":"k","version":0}]}"#,
        r#"{"settle":[{"lease":"q:1:1"}]}"#,
        r#"{"cancel":[{"queue":"q","position":1}]}"#,
        r#"{"take_parked":[{"queue":"q","position":1}]}"#,
        r#"{"publish":[{"queue":"other","message":{"body":""}}]}"#,
        r#"{"publish":[{"message":{"subject":"a.b","body":""}}]}"#,
    ] {
        ada.call("POST /v1/transact", part)
            .fails(403, "PERMISSION_DENIED");
    }
}

#[test]
fn idempotency_key_expires_after_its_window() {
    let (_cluster, api) = single_node(&["--idempotency-window", "1s"], "");
    let keyed = api.header("Idempotency-Key: a");
    keyed.ok(PUBLISH, "x");
    let usage = || api.get("/v1/namespaces")["namespaces"][0].take();
    poll_until("the record and its session", s(30), || {
        (usage()["keys"] == 0 && usage()["producers"] == 0).then_some(())
    });
    assert_eq!(keyed.ok(PUBLISH, "x")["position"], 2);
}

#[test]
fn idempotency_key_deduplicates_concurrent_retries_across_thousands_of_requests() {
    let (_cluster, api) = single_node(&[], "");
    let requests = (0..4200).map(|nth| {
        (
            vec![format!("Idempotency-Key: {}", nth / 2)],
            "x".to_owned(),
        )
    });
    let receipts = api.post_all("/v1/queues/q/messages", requests);
    assert!(
        receipts
            .chunks(2)
            .all(|pair| pair[0]["position"].is_u64() && pair[0] == pair[1])
    );
    assert_eq!(stats(&api)["published"], 2100);
    assert_eq!(
        api.header("Idempotency-Key: 0").ok(PUBLISH, "x"),
        receipts[0]
    );
}
