//! Tests conditional requests (RFC 9110), CloudEvents, event streams without a leader, and quotas
//! on KV keys.

use std::io::{Read as _, Write as _};

use serde_json::json;

use super::{admin_token, api_of, single_node, with_token};
use crate::harness::curl::{Curl, Reply};
use crate::harness::{Cluster, poll_until, s};

fn etag(reply: &Reply) -> &str {
    reply
        .head
        .lines()
        .find_map(|line| line.strip_prefix("etag: "))
        .expect("an ETag")
}

#[test]
fn etag_of_a_deleted_queue_does_not_match_the_recreated_queue() {
    let (_cluster, api) = single_node(&[], "");
    let old = api.call("GET /v1/queues/q", "");
    api.ok("DELETE /v1/queues/q", "");
    let new = api.call("PUT /v1/queues/q", "");
    let update = |tags: &str| {
        api.header(&format!("If-Match: {tags}"))
            .call("PUT /v1/queues/q", r#"{"max_length":7}"#)
    };
    update(etag(&old)).fails(412, "deleted queue");
    assert_eq!(
        update(&format!("\"99\", {}", etag(&new))).json()["revision"],
        2
    );
    assert_eq!(update("\"2\"").status, 200, "a bare revision is a tag too");
}

#[test]
fn conditional_kv_requests_accept_etag_lists_and_wildcards() {
    let (_cluster, api) = single_node(&[], "");
    let put = |tags: &str| {
        api.header(&format!("If-Match: {tags}"))
            .call("PUT /v1/kv/k", "w")
    };
    put("*").fails(412, "PRECONDITION_FAILED");
    let first = api.call("PUT /v1/kv/k", "v");
    let get = || {
        api.header(&format!("If-None-Match: {}", etag(&first)))
            .call("GET /v1/kv/k", "")
            .status
    };
    assert_eq!(get(), 304);
    assert_eq!(
        (
            put(&format!("\"999\", {}", etag(&first))).status,
            put("*").status,
            get()
        ),
        (200, 200, 200)
    );
    put(etag(&first)).fails(412, "PRECONDITION_FAILED");
    let chunked = api.header("Transfer-Encoding: chunked");
    chunked
        .call("DELETE /v1/kv/k", "something")
        .fails(400, "no body");
    assert_eq!(
        chunked.with(&["-d", ""]).call("DELETE /v1/kv/k", "").status,
        204
    );
    api.header("Content-Encoding: gzip")
        .call("PUT /v1/kv/k", "v")
        .fails(415, "Content-Encoding");
}

#[test]
fn client_that_sends_a_whole_oversized_body_before_reading_still_gets_the_413() {
    let (cluster, _) = single_node(&[], "");
    let mut socket =
        std::net::TcpStream::connect(&cluster.nodes()[0].http_addr).expect("a connection");
    let length = 8 << 20;
    let mut response = [0; 12];
    write!(
        socket,
        "PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
    )
    .expect("sent");
    socket
        .write_all(&vec![0; length])
        .expect("the node reads the body");
    socket.read_exact(&mut response).expect("a response");
    assert_eq!(&response, b"HTTP/1.1 413");
}

#[test]
fn cloudevents_are_deduplicated_only_if_source_and_id_both_match() {
    let (_cluster, api) = single_node(&[], "");
    let is_duplicate = |source: &str, id: &str| {
        let event = api.header("ce-specversion: 1.0").header("ce-type: t");
        let event = event
            .header(&format!("ce-source: {source}"))
            .header(&format!("ce-id: {id}"));
        event.ok("POST /v1/queues/q/events", "x")["duplicate"] == true
    };
    let seen = [
        ("/s", "1"),
        ("/s", r#""\1""#),
        ("/shop%20eu", "7"),
        ("/shop", "eu 7"),
    ];
    assert_eq!(
        seen.map(|(source, id)| is_duplicate(source, id)),
        [false, true, false, false]
    );
    let batch = api.header("Content-Type: application/cloudevents-batch+json");
    assert_eq!(
        batch.ok("POST /v1/queues/q/events", "[]"),
        json!({ "receipts": [] })
    );
    batch
        .call("POST /v1/queues/none/events", "[]")
        .fails(404, "UNKNOWN_QUEUE");
}

#[test]
fn server_sent_event_stream_reports_an_error_event_when_there_is_no_leader() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let path = "GET /v1/queues/q/messages";
    let api = api_of(&cluster, (leader + 1) % 3);
    cluster.kill(leader);
    cluster.kill((leader + 2) % 3);
    poll_until("the node to miss its leader", s(30), || {
        (api.call(path, "").status == 503).then_some(())
    });
    let stream = api.header("Accept: text/event-stream").call(path, "");
    assert!(
        stream.status == 200 && stream.body.contains("event: problem\ndata: {"),
        "{stream:?}"
    );
}

#[test]
fn session_cookie_is_secure_behind_a_proxy_with_tls() {
    let (_cluster, api) = single_node(&[], "");
    let admin = with_token(&api, &admin_token(&api));
    let is_secure = |api: &Curl| api.call("POST /v1/session", "").head.contains("; secure");
    assert!(!is_secure(&admin) && is_secure(&admin.header("X-Forwarded-Proto: https")));
}

#[test]
fn kv_entries_and_idempotency_keys_have_separate_quotas() {
    let (cluster, api) = single_node(&[], "");
    let quotas = |body: &str| {
        api.header("If-Match: *")
            .ok("PUT /v1/namespaces/default", body)
    };
    quotas(r#"{"keys":2,"idempotency_keys":1}"#);
    quotas(r#"{"queues":9}"#); // as an older client would
    let once = |key: &str| {
        api.header(&format!("Idempotency-Key: {key}"))
            .call("POST /v1/queues/q/messages", "x")
    };
    for key in ["a/1", "a/2"] {
        api.ok(&format!("PUT /v1/kv/{key}"), "v");
    }
    assert!(api.call("PUT /v1/kv/b", "v").body.contains("QUOTA_REACHED"));
    assert_eq!((once("one").status, once("one").status), (201, 201));
    assert!(once("two").body.contains("QUOTA_REACHED"));
    let metrics = api.call("GET /metrics", "").body;
    for name in ["used", "limit"] {
        let line = format!(
            r#"quorate_namespace_{name}{{shard="0",queue_namespace="default",resource="keys"}} 2"#
        );
        assert!(metrics.contains(&line), "{metrics}");
    }
    cluster
        .quorate(&["namespace", "update", "default", "--max-keys", "100000000"])
        .ok();
    api.ok("PUT /v1/kv/b", "v");
    let shown = cluster.json(&["namespace", "show", "default"]);
    assert_eq!(
        (&shown["keys"], &shown["quotas"]["idempotency_keys"]),
        (&json!(3), &json!(1))
    );
}

#[test]
fn kv_prefix_delete_removes_only_matching_keys_across_several_batches() {
    let (cluster, api) = single_node(&[], "");
    for batch in 0..6 {
        let prefix = ["a", "b"][batch % 2];
        let puts: Vec<_> = (0..200)
            .map(|n| json!({ "key": format!("{prefix}/{batch}/{n}"), "value": "v" }))
            .collect();
        api.ok("POST /v1/transact", json!({ "put": puts }).to_string());
    }
    api.ok("PUT /v1/kv/c", "v");
    api.call("DELETE /v1/kv?prefix=", "").fails(400, "prefix");
    assert_eq!(
        api.ok("DELETE /v1/kv?prefix=a/", ""),
        json!({ "deleted": 600, "more": false })
    );
    assert_eq!(
        cluster.json(&["kv", "delete", "--prefix", "b/"])["deleted"],
        600
    );
    assert_eq!(super::pluck(&api.get("/v1/kv")["entries"], "key"), ["c"]);
}

#[test]
fn key_watches_count_against_the_connection_quota() {
    let (_cluster, api) = single_node(&[], "");
    api.ok("PUT /v1/namespaces/small", r#"{"connections":1}"#);
    let watch = || api.call("GET /v1/kv/k?namespace=small&version=0&wait_ms=30000", "");
    let replies = std::thread::scope(|scope| {
        let watches = [scope.spawn(watch), scope.spawn(watch)];
        poll_until("one to be refused", s(20), || {
            watches.iter().any(|one| one.is_finished()).then_some(())
        });
        api.ok("PUT /v1/kv/k?namespace=small", "v");
        watches.map(|one| one.join().expect("a reply"))
    });
    assert_eq!(
        replies
            .iter()
            .filter(|reply| reply.body.contains("QUOTA_REACHED"))
            .count(),
        1,
        "{replies:?}"
    );
}
