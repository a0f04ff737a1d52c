//! Tests oversized, deeply nested and slow requests, and the limits that all protocols share.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::json;

use super::{BATCH, admin_token, api_of, pluck, single_node, stats, with_token};
use crate::harness::frames::{self, DATA, END_HEADERS, HEADERS, frame};
use crate::harness::{Cluster, Node, poll_until, s};

const PUBLISH: &str = "POST /v1/queues/q/messages";

fn connect_and_send(node: &Node, bytes: &str) -> TcpStream {
    let mut connection = TcpStream::connect(&node.http_addr).expect("it listens");
    connection.set_read_timeout(Some(s(60))).expect("a socket");
    connection.write_all(bytes.as_bytes()).expect("it reads");
    connection
}

fn request_head(request: &str, length: usize) -> String {
    format!("{request} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n")
}

fn status_line(mut connection: &TcpStream) -> String {
    let mut line = [0; 12];
    connection.read_exact(&mut line).map_or_else(
        |error| error.kind().to_string(),
        |()| String::from_utf8_lossy(&line).into(),
    )
}

fn peak_mib(node: &Node) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("the process");
    let kib = status.lines().find_map(|line| {
        line.strip_prefix("VmHWM:")?
            .trim()
            .strip_suffix(" kB")?
            .parse::<u64>()
            .ok()
    });
    kib.expect("its peak memory") / 1024
}

#[test]
fn oversized_or_deeply_nested_request_bodies_are_rejected_using_bounded_memory() {
    let (cluster, api) = single_node(&[], "");
    let node = &cluster.nodes()[0];
    let before = peak_mib(node);
    assert_eq!(
        status_line(&connect_and_send(node, &request_head(PUBLISH, 1 << 40))),
        "HTTP/1.1 413",
        "before the body is sent"
    );
    api.header("Transfer-Encoding: chunked")
        .call("PUT /v1/kv/k", vec![b'x'; 70_000])
        .fails(413, "65536 bytes");
    let nested = format!("{}{}", "[".repeat(200_000), "]".repeat(200_000));
    api.call("PUT /v1/queues/deep", &nested)
        .fails(400, "INVALID");
    api.header(BATCH)
        .call(PUBLISH, format!(r#"{{"messages":[{{"json":{nested}}}]}}"#))
        .fails(400, "nested");
    let many = |item: &str| format!("{item},").repeat((20 << 20) / (item.len() + 1));
    api.header(BATCH)
        .call(PUBLISH, format!(r#"{{"messages":[{}]}}"#, many("{}")))
        .fails(400, "more than 1024");
    api.call(
        "POST /v1/transact",
        format!(r#"{{"require":[{}]}}"#, many("{}")),
    )
    .fails(400, "more than 256");
    let headers = format!(
        r#"{{"messages":[{{"headers":{{"a":[{}]}}}}]}}"#,
        many(r#""""#)
    );
    api.header(BATCH)
        .call(PUBLISH, headers)
        .fails(400, "more than 96");
    assert!(
        peak_mib(node) < before + 100,
        "from {before} to {} MiB",
        peak_mib(node)
    );
    assert_eq!(stats(&api)["published"], 0);
}

#[test]
fn unfinished_chunked_uploads_leave_enough_memory_for_a_large_publish() {
    let (cluster, api) = single_node(&[], "");
    let head =
        format!("{PUBLISH} HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n");
    let begun = format!("{head}{:x}\r\n{}\r\n", 90_000, "x".repeat(90_000));
    let uploads: Vec<TcpStream> = (0..12)
        .map(|_| connect_and_send(&cluster.nodes()[0], &begun))
        .collect();
    api.ok(PUBLISH, vec![b'x'; 9 << 20]);
    for mut upload in &uploads {
        upload.write_all(b"0\r\n\r\n").expect("it reads");
        assert_eq!(status_line(upload), "HTTP/1.1 201");
    }
}

#[test]
fn largest_message_round_trips_through_a_follower() {
    let cluster = Cluster::start(3, &[]);
    let api = api_of(&cluster, cluster.follower());
    api.ok("PUT /v1/queues/q", "");
    let body = "0123456789abcdef".repeat(1 << 20);
    api.ok(PUBLISH, &body);
    assert!(api.call("GET /v1/queues/q/messages/1/body", "").body == body);
    api.call(PUBLISH, body + "x").fails(400, "body");
}

#[test]
fn stalled_requests_time_out_without_blocking_others() {
    let cluster = Cluster::start(3, &[]);
    let nodes = [cluster.leader(), cluster.follower()];
    let api = api_of(&cluster, nodes[1]);
    api.ok("PUT /v1/queues/q", "");
    let stall = |bytes: &str| nodes.map(|node| connect_and_send(&cluster.nodes()[node], bytes));
    let heads = stall("POST /v1/queues/q/messages HTTP/1.1\r\nho");
    let bodies = stall(&(request_head(PUBLISH, 20 << 20) + "x"));
    api.ok(PUBLISH, "meanwhile");
    assert_eq!(bodies.each_ref().map(status_line), ["HTTP/1.1 408"; 2]);
    assert_eq!(
        heads.each_ref().map(status_line),
        ["unexpected end of file"; 2]
    );
    assert_eq!(stats(&api)["published"], 1);
}

#[test]
fn long_polls_count_as_client_connections_and_do_not_block_health_probes() {
    let (cluster, api) = single_node(&["--client-connections-max", "80"], "");
    let node = &cluster.nodes()[0];
    let poll = request_head("POST /v1/queues/q/receive", 17) + r#"{"wait_ms":60000}"#;
    let mut polls = Vec::new();
    poll_until("the limit", s(60), || {
        polls.extend((0..8).map(|_| connect_and_send(node, &poll)));
        (api.call("GET /v1/queues", "").status == 429).then_some(())
    });
    assert!(polls.len() >= 80);
    assert_eq!(node.get("/readyz").0, 200);
    drop(polls);
    poll_until("free slots", s(30), || {
        (api.call("GET /v1/queues", "").status == 200).then_some(())
    });
}

#[test]
fn quotas_and_audit_logging_apply_to_requests_sent_to_a_follower() {
    let cluster = Cluster::start(3, &[]);
    let api = api_of(&cluster, cluster.follower());
    let admin = with_token(&api, &admin_token(&api));
    admin.ok(
        "PUT /v1/namespaces/shop",
        r#"{"connections":1,"messages_per_second":1}"#,
    );
    admin.ok("PUT /v1/queues/q?namespace=shop", "");
    let records = admin.get("/v1/audit?user=root")["records"].take();
    assert_eq!(
        records.as_array().unwrap().last().unwrap()["action"],
        "create-queue"
    );

    let waiting = admin.clone();
    let receive = "POST /v1/queues/q/receive?namespace=shop";
    let poll = std::thread::spawn(move || waiting.ok(receive, r#"{"wait_ms":60000}"#));
    poll_until("the poll", s(30), || {
        admin.get("/v1/consumers?namespace=shop")["consumers"]
            .get(0)
            .cloned()
    });
    admin.call(receive, "").fails(409, "QUOTA_REACHED");
    let batch = format!(r#"{{"messages":[{}]}}"#, [r#"{"body":""}"#; 100].join(","));
    let publish = "POST /v1/queues/q/messages?namespace=shop";
    let batches = admin.header(BATCH);
    batches.ok(publish, batch.clone());
    batches.call(publish, batch).fails(429, "rate limit");
    // The batch has overdrawn the rate limit, but that must not block small requests.
    admin.ok(publish, "x");
    poll.join().unwrap();
}

/// The node's memory budget has space for only 2,048 responses. An idle reader must therefore not
/// reserve memory for a response.
#[test]
fn thousands_of_idle_streaming_readers_do_not_block_deliveries() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit {
        current: limit.maximum,
        ..limit
    };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).unwrap();
    let (cluster, api) = single_node(&[], "");
    api.ok("PUT /v1/queues/news", "");
    let follow = |_| {
        let stream = connect_and_send(
            &cluster.nodes()[0],
            &request_head("GET /v1/queues/news/messages?follow=true", 0),
        );
        assert_eq!(status_line(&stream), "HTTP/1.1 200");
        BufReader::new(stream)
    };
    let mut streams: Vec<_> = (0..2100).map(follow).collect();
    api.ok(PUBLISH, "order");
    assert_eq!(
        api.ok("POST /v1/queues/q/receive", "")["messages"][0]["body"],
        "order"
    );

    let mut all_get = |text: &str| {
        for stream in &mut streams {
            // Read only a limited number of lines. The stream sends keep-alive comments forever, so
            // the search would otherwise never end if `text` is missing.
            assert!(
                stream
                    .lines()
                    .take(48)
                    .any(|line| line.unwrap().contains(text)),
                "{text}"
            );
        }
    };
    api.ok("POST /v1/queues/news/messages", "headline");
    all_get("headline");
    api.ok("DELETE /v1/queues/news", "");
    all_get("UNKNOWN_QUEUE");
}

/// The messages fit the node's send budget, but their responses do not: JSON escapes each body byte
/// as six bytes, so two unread responses exceed the budget.
#[test]
fn auto_ack_receive_delays_the_ack_until_memory_for_the_response_is_available() {
    let (cluster, api) = single_node(&[], r#"{"auto_ack":true}"#);
    let receive = || {
        api.ok(PUBLISH, vec![1; 6_500_000]);
        connect_and_send(
            &cluster.nodes()[0],
            &request_head("POST /v1/queues/q/receive", 0),
        )
    };
    let unread = receive();
    assert_eq!(status_line(&unread), "HTTP/1.1 200");
    let waiting = receive();
    waiting.set_read_timeout(Some(s(5))).unwrap();
    assert!(waiting.peek(&mut [0]).is_err(), "{}", status_line(&waiting));
    assert_eq!(stats(&api)["length"], 1);
    drop(unread);
    waiting.set_read_timeout(Some(s(60))).unwrap();
    assert_eq!(status_line(&waiting), "HTTP/1.1 200");
    assert_eq!(stats(&api)["length"], 0);
}

/// Each request reads the state several times and waits between the reads, so many requests hold
/// memory at the same time.
#[test]
fn simultaneous_reads_of_large_messages_stay_within_the_send_budget() {
    for path in [
        "messages",
        "messages/1?max_body_bytes=1",
        "subscriptions/default/messages",
    ] {
        let (cluster, api) = single_node(&[], "");
        for bytes in [(4 << 20) - 1024, 2048] {
            api.ok(PUBLISH, vec![b'x'; bytes]);
        }
        assert_simultaneous_reads_are_bounded(
            &cluster.nodes()[0],
            &format!("/v1/queues/q/{path}"),
            128,
        );
    }
}

/// A search holds the headers of all matching messages in memory. Here that is 7 MB per search,
/// from eight subscriptions.
#[test]
fn simultaneous_searches_of_all_queues_stay_within_the_send_budget() {
    let (cluster, api) = single_node(&[], "");
    for nth in 1..8 {
        api.ok(&format!("PUT /v1/queues/q/subscriptions/s{nth}"), "");
    }
    let message = json!({ "headers": { "a": "x".repeat(60_000) }, "body": "order" });
    api.header(BATCH).ok(
        PUBLISH,
        json!({ "messages": vec![message; 15] }).to_string(),
    );
    assert_eq!(
        pluck(&api.get("/v1/search?text=order")["subscriptions"], "queue"),
        ["q"; 8]
    );
    assert_simultaneous_reads_are_bounded(&cluster.nodes()[0], "/v1/search?text=order", 48);
}

fn assert_simultaneous_reads_are_bounded(node: &Node, path: &str, count: usize) {
    let before = peak_mib(node);
    let request = request_head(&format!("GET {path}"), 0);
    let (start, end) = request.split_at(request.len() - 1);
    let mut readers: Vec<_> = (0..count).map(|_| connect_and_send(node, start)).collect();
    readers
        .iter_mut()
        .for_each(|reader| reader.write_all(end.as_bytes()).expect("it reads"));
    for mut reader in &readers {
        let status = status_line(reader);
        if !status.ends_with("200") && !status.ends_with("429") {
            let mut rest = [0; 1024];
            let length = reader.read(&mut rest).unwrap_or(0);
            panic!("{path}: {status}{}", rest[..length].escape_ascii());
        }
    }
    let grown = peak_mib(node) - before;
    assert!(grown < 256, "{path}: the node took {grown} MiB");
}

#[test]
fn an_http2_upload_that_is_reset_halfway_is_not_stored() {
    const RST_STREAM: u8 = 3;
    const END_STREAM: u8 = 1;
    let cluster = Cluster::start(3, &["--http-hosts", "quorate"]);
    let api = api_of(&cluster, cluster.leader());
    api.ok("PUT /v1/queues/q", "");
    let upload = |stream, flags, body: &str| {
        let head = frame(
            HEADERS,
            END_HEADERS,
            stream,
            &frames::headers("/v1/queues/q/messages", &[]),
        );
        [head, frame(DATA, flags, stream, body.as_bytes())].concat()
    };
    let stored = || pluck(&api.get("/v1/queues/q/messages")["messages"], "body");
    let mut whole = Vec::new();
    for node in cluster.nodes() {
        let mut connection = frames::connect(&node.http_addr).unwrap();
        // Follow each frame with a complete upload on the same connection. Once the upload is
        // stored, the node must have read the frame before it.
        for (step, stream) in [
            (upload(1, 0, "half"), 3),
            (frame(RST_STREAM, 0, 1, &[0; 4]), 5),
        ] {
            connection
                .write_all(&[step, upload(stream, END_STREAM, "whole")].concat())
                .unwrap();
            whole.push("whole");
            poll_until("the complete upload", s(30), || {
                (stored().len() >= whole.len()).then_some(())
            });
        }
    }
    assert_eq!(stored(), whole);
}

#[test]
fn write_request_with_a_quorate_header_unsupported_by_the_endpoint_is_rejected() {
    let (_cluster, api) = single_node(&[], "");
    api.ok(PUBLISH, "order");
    api.header("Quorate-Namespace: test")
        .call("POST /v1/queues/q/purge", "")
        .fails(400, "quorate-namespace");
    api.header("Quorate-Ttl-Ms: 100")
        .call("PUT /v1/kv/key", "value")
        .fails(400, "quorate-ttl-ms");
    assert_eq!(stats(&api)["length"], 1);
}
