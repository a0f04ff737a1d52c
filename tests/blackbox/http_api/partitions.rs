//! Tests the HTTP API on a queue with four partitions.

use std::collections::BTreeSet;
use std::thread::{scope, sleep};

use quorate_terms::partitions::of_key;
use serde_json::{Value, json};

use super::{
    BATCH, admin_token, api_of, create_user_client, pluck, single_node, stats, text, with_token,
};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, Command, poll_until, s};

const SUB: &str = "/v1/queues/q/subscriptions/default";

/// Starts one node with a partitioned queue `q`. `more` holds the queue's other settings.
fn start_partitioned_node(more: &str) -> (Cluster, Curl) {
    single_node(&[], &format!(r#"{{"partitions":4,"shards":1{more}}}"#))
}

/// Publishes a message to each of these partitions, with the partition's number as its body.
fn publish(api: &Curl, partitions: &[u32]) {
    let messages: Vec<_> = partitions
        .iter()
        .map(|k| json!({ "partition": k, "body": k.to_string() }))
        .collect();
    let answer = api.header(BATCH).ok(
        "POST /v1/queues/q/messages",
        json!({ "messages": messages }).to_string(),
    );
    // On a busy machine, an election can delay relaying until the request stops waiting. In that
    // case, wait here for the messages to reach their partitions.
    if answer["reason"] == "IN_TRANSIT" {
        let has_arrived = || api.call(&format!("GET {SUB}"), "").json()["stats"]["in_transit"] == 0;
        poll_until("their arrival", s(60), || has_arrived().then_some(()));
    }
}

fn receive(api: &Curl, request: &str) -> Vec<Value> {
    api.ok("POST /v1/queues/q/receive", request)["messages"]
        .as_array()
        .expect("messages")
        .clone()
}

/// Leases `count` messages, and returns them by partition.
pub(super) fn lease(api: &Curl, count: usize) -> Vec<Value> {
    let mut all: Vec<_> = (0..count)
        .flat_map(|_| receive(api, r#"{"wait_ms":30000}"#))
        .collect();
    assert_eq!(all.len(), count);
    all.sort_by_key(|one| one["partition"].as_u64());
    all
}

pub(super) fn settle(api: &Curl, messages: &[Value], outcome: &str) -> Value {
    let leases: Value = messages
        .iter()
        .map(|it| json!({ "lease": it["lease"], "outcome": outcome }))
        .collect();
    api.ok("POST /v1/queues/q/settle", leases.to_string())["results"].take()
}

pub(super) fn stat_by_partition(api: &Curl, figure: &str) -> Vec<Value> {
    pluck(
        &pluck(&api.get(SUB)["by_partition"], "stats").into(),
        figure,
    )
}

pub(super) fn key_in(partition: u32) -> String {
    (0..)
        .map(|nth| format!("key-{nth}"))
        .find(|key| of_key(key.as_bytes(), 4) == partition)
        .expect("a key")
}

#[test]
fn every_publish_endpoint_stores_a_message_once_in_the_right_partition() {
    let (_cluster, api) = start_partitioned_node(r#","routes":["a"]"#);
    let keyed = |partition| api.header(&format!("Quorate-Key: {}", key_in(partition)));
    assert_eq!(
        keyed(0).ok("POST /v1/queues/q/messages", "x"),
        json!({ "position": 1, "duplicate": false })
    );
    for _ in 0..2 {
        let receipt = keyed(1)
            .header("Idempotency-Key: once")
            .ok("POST /v1/queues/q/messages", "x");
        assert_eq!(receipt, json!({ "duplicate": false }));
    }
    keyed(1)
        .header("Quorate-Partition: 2")
        .ok("POST /v1/queues/q/messages", "x");
    keyed(2).ok("POST /v1/publish/a", "x");
    let event = json!({ "specversion": "1.0", "id": "1", "source": "s", "type": "t", "partitionkey": key_in(3) });
    api.header("Content-Type: application/cloudevents+json")
        .ok("POST /v1/queues/q/events", event.to_string());
    api.header("Content-Type: application/cloudevents-batch+json")
        .ok("POST /v1/queues/q/events", "[]");
    assert_eq!(
        keyed(3).ok("POST /v1/queues/q/messages?partition=3", "x")["position"],
        2
    );
    api.header("Quorate-Partition: 4")
        .call("POST /v1/queues/q/messages", "x")
        .fails(400, "partition");
    for wrong in ["x", "", "1024"] {
        api.call(&format!("GET /v1/queues?partition={wrong}"), "")
            .fails(400, "partition");
    }
    api.call("GET /v1/queues/q?partition=4", "")
        .fails(404, "UNKNOWN_");
    assert_eq!(stat_by_partition(&api, "length"), [1, 1, 2, 2]);
}

#[test]
fn receive_draws_from_every_partition_and_leases_only_the_messages_it_returns() {
    let (_cluster, api) = start_partitioned_node(r#","lease_ms":600000"#);
    publish(&api, &[[0; 40], [1; 40], [2; 40], [3; 40]].concat());
    let taken = lease(&api, 32);
    assert!(
        taken
            .iter()
            .all(|it| text(&it["body"]).parse().ok() == it["partition"].as_u64())
    );
    assert_eq!(
        taken
            .iter()
            .map(|it| it["partition"].as_u64())
            .collect::<BTreeSet<_>>()
            .len(),
        4
    );
    assert_eq!(
        (&stats(&api)["leased"], &stats(&api)["ready"]),
        (&json!(32), &json!(128))
    );
    let consumers = api.get("/v1/consumers")["consumers"].take();
    assert_eq!(
        pluck(&consumers, "partition"),
        pluck(&taken.clone().into(), "partition")
    );
    // The results keep the order of the request, in which partitions alternate.
    let mut mixed = taken;
    mixed.sort_by_key(|it| it["position"].as_u64());
    let results = settle(&api, &mixed, "ack");
    assert_eq!(
        pluck(&results, "lease"),
        pluck(&mixed.clone().into(), "lease")
    );
    assert_eq!(
        (pluck(&results, "settled"), &stats(&api)["acknowledged"]),
        (vec![json!(true); 32], &json!(32))
    );
    assert_eq!(
        settle(&api, &mixed, "ack")[31]["error"]["reason"],
        "STALE_LEASE"
    );
    api.call("POST /v1/queues/q/receive", r#"{"count":513}"#)
        .fails(400, "count");
}

#[test]
fn long_polls_wake_on_a_publish_to_any_partition() {
    let (_cluster, api) = start_partitioned_node(r#","auto_ack":true"#);
    assert_eq!(
        api.ok("POST /v1/queues/q/receive", r#"{"wait_ms":300}"#),
        json!({ "messages": [] })
    );
    let mut bodies = scope(|scope| {
        let polls = [(); 3].map(|()| scope.spawn(|| lease(&api, 1).remove(0)["body"].clone()));
        sleep(s(1));
        publish(&api, &[0, 1, 2, 3]);
        polls.map(|poll| poll.join().expect("a message")).to_vec()
    });
    assert_eq!(stats(&api)["ready"], 1);
    bodies.push(receive(&api, "").remove(0)["body"].clone());
    bodies.sort_by_key(Value::to_string);
    assert_eq!(bodies, ["0", "1", "2", "3"]);
    api.header("Quorate-Partition: 2")
        .header("Quorate-Delay-Ms: 1000")
        .ok("POST /v1/queues/q/messages", "late");
    assert_eq!(lease(&api, 1)[0]["body"], "late");
}

#[test]
fn long_poll_gets_the_next_message_with_the_same_key_once_the_previous_is_acked() {
    let (_cluster, api) = start_partitioned_node(r#","order":"key","lease_ms":600000"#);
    let keyed = api.header(&format!("Quorate-Key: {}", key_in(2)));
    ["first", "second"]
        .into_iter()
        .for_each(|body| _ = keyed.ok("POST /v1/queues/q/messages", body));
    let first = lease(&api, 1);
    assert!(receive(&api, r#"{"wait_ms":500}"#).is_empty());
    let second = scope(|scope| {
        let poll = scope.spawn(|| lease(&api, 1).remove(0));
        sleep(s(1));
        settle(&api, &first, "ack");
        poll.join().expect("a message")
    });
    assert_eq!(
        [&first[0]["body"], &second["body"], &second["attempt"]],
        [&json!("first"), &json!("second"), &json!(1)]
    );
}

#[test]
fn transaction_runs_in_the_partition_of_the_messages_it_settles() {
    let (_cluster, api) = start_partitioned_node("");
    api.ok("PUT /v1/queues/plain", "");
    publish(&api, &[0, 1, 2]);
    let leases: Vec<_> = lease(&api, 3)
        .iter()
        .map(|it| json!({ "lease": it["lease"] }))
        .collect();
    assert_eq!(leases[2]["lease"], "q/default@2:1:1");
    let transact =
        |query: &str, body: Value| api.call(&format!("POST /v1/transact{query}"), body.to_string());
    let put = json!([{ "key": "k", "value": "v" }]);
    transact("", json!({ "settle": leases })).fails(400, "CROSS_PARTITION");
    transact("", json!({ "settle": [leases[0]], "put": put })).fails(400, "CROSS_PARTITION");
    transact("?partition=2", json!({ "settle": [leases[1]] })).fails(400, "CROSS_PARTITION");
    api.call(
        "POST /v1/queues/q/settle?partition=2",
        json!([leases[1]]).to_string(),
    )
    .fails(400, "CROSS_PARTITION");
    assert_eq!(
        transact("?partition=1", json!({ "settle": [leases[1]], "put": put })).status,
        200
    );
    assert_eq!(api.get("/v1/kv/k?partition=1")["value"], "v");
    api.call("GET /v1/kv/k", "").fails(404, "UNKNOWN_KEY");
    let step = json!({ "settle": [leases[2]], "publish": [{ "queue": "plain", "message": { "body": "x" } }] });
    api.header("Idempotency-Key: step")
        .header("Idempotency-Key: other")
        .call("POST /v1/transact", step.to_string())
        .fails(422, "INVALID");
    for is_repeat in [false, true] {
        let reply = api
            .header("Idempotency-Key: step")
            .call("POST /v1/transact", step.to_string());
        assert_eq!(
            (reply.status, reply.head.contains("idempotency-replayed")),
            (200, is_repeat),
            "{reply:?}"
        );
    }
    assert_eq!(stat_by_partition(&api, "leased"), [1, 0, 0, 0]);
    assert_eq!(
        api.get("/v1/queues/plain")["subscriptions"][0]["stats"]["length"],
        1
    );
}

#[test]
fn statistics_and_searches_cover_all_partitions() {
    let (_cluster, api) = start_partitioned_node("");
    api.ok("PUT /v1/queues/plain", "");
    (0..2).for_each(|_| _ = api.ok("POST /v1/queues/plain/messages", "3"));
    assert_eq!(
        api.get(&format!("{SUB}/explain"))["obstacles"]
            .to_string()
            .matches("empty")
            .count(),
        1
    );
    publish(&api, &[0, 2, 3, 3]);
    let queue = api.get("/v1/queues/q");
    assert_eq!(
        (
            &queue["settings"]["partitions"],
            &queue["subscriptions"][0]["stats"]["length"]
        ),
        (&json!(4), &json!(4))
    );
    assert_eq!(
        api.get("/v1/queues/q/subscriptions")["subscriptions"][0]["stats"]["in_transit"],
        0
    );
    assert_eq!(api.get(&format!("{SUB}?partition=3"))["stats"]["length"], 2);
    // Partition 0 alone has fewer messages than the other queue.
    let top = api.get("/v1/queues?sort=length&limit=1")["queues"][0].take();
    assert_eq!(
        [&top["name"], &top["partitions"], &top["stats"]["length"]],
        [&json!("q"), &json!(4), &json!(4)]
    );
    assert_eq!(api.get("/v1/overview")["totals"]["length"], 6);
    assert_eq!(api.get("/api/queues/%2F/q")["messages"], 4);
    assert_eq!(pluck(&api.get("/api/queues"), "messages"), [2, 4]);
    assert_eq!(api.get("/api/overview")["queue_totals"]["messages"], 6);
    api.get("/v1/queues/q/options");
    let obstacles = api.get(&format!("{SUB}/explain"))["obstacles"].take();
    assert!(
        pluck(&obstacles, "kind").contains(&json!("no_consumer"))
            && !obstacles.to_string().contains("empty")
    );
    let found = api.get("/v1/search?text=3")["subscriptions"].take();
    assert_eq!(pluck(&found, "partition"), [Value::Null, json!(3)]);
    for (path, length) in [(format!("{SUB}/rates"), 4), ("/v1/rates".into(), 6)] {
        let last = || {
            api.get(&path)["points"]
                .as_array()?
                .last()
                .map(|point| point["length"].clone())
        };
        poll_until("a sample of all partitions", s(30), || {
            (last()? == length).then_some(())
        });
    }
    let by_position = [
        "messages",
        "messages/1",
        "messages/1/body",
        "messages/1/trace",
        "messages?follow=true",
    ];
    for path in by_position.into_iter().chain([
        "subscriptions/default/messages",
        "subscriptions/default/parked",
    ]) {
        api.call(&format!("GET /v1/queues/q/{path}"), "")
            .fails(400, "PARTITION_REQUIRED");
    }
    assert_eq!(
        pluck(
            &api.get("/v1/queues/q/messages?partition=3")["messages"],
            "body"
        ),
        ["3", "3"]
    );
}

#[test]
fn redrive_pause_seek_and_purge_apply_to_all_partitions() {
    let (_cluster, api) = start_partitioned_node(r#","retain":{"count":100}"#);
    api.ok(
        &format!("PUT {SUB}/options"),
        r#"{"keep_status_ms":600000}"#,
    );
    publish(&api, &[0, 1, 2, 3]);
    settle(&api, &lease(&api, 4), "park");
    let unpark = |action: &str, body: &str| api.call(&format!("POST {SUB}/parked/{action}"), body);
    unpark("redrive", r#"{"positions":[1]}"#).fails(400, "PARTITION_REQUIRED");
    assert_eq!(
        unpark("discard", r#"{"dry_run":true}"#).json()["messages"],
        4
    );
    assert_eq!(unpark("discard?partition=1", "").json()["messages"], 1);
    assert_eq!(unpark("redrive", "").json()["messages"], 3);
    api.ok(&format!("POST {SUB}/pause"), "");
    assert!(receive(&api, "").is_empty());
    api.ok(&format!("POST {SUB}/resume"), "");
    assert_eq!(stat_by_partition(&api, "ready"), [1, 0, 1, 1]);
    api.call(&format!("POST {SUB}/seek"), r#"{"to":1}"#)
        .fails(400, "PARTITION_REQUIRED");
    api.ok(
        &format!("POST {SUB}/seek"),
        r#"{"to":"2001-01-01T00:00:00Z"}"#,
    );
    poll_until("all messages again", s(30), || {
        (stat_by_partition(&api, "ready") == [1, 1, 1, 1]).then_some(())
    });
    api.ok("POST /v1/queues/q/purge", "");
    poll_until("no messages", s(30), || {
        (stats(&api)["length"] == 0).then_some(())
    });

    // Choose a key that maps to a different partition than the id does, so that the lookup by id
    // has to search the other partitions.
    let partition = (of_key(b"job", 4) + 1) % 4;
    api.header("Quorate-Id: job")
        .header(&format!("Quorate-Key: {}", key_in(partition)))
        .ok("POST /v1/queues/q/messages", "x");
    assert_eq!(api.get("/v1/queues/q/ids/job")["partition"], partition);
    let outcome = scope(|scope| {
        let waited =
            scope.spawn(|| api.get("/v1/queues/q/ids/job?wait_ms=30000")["outcome"].take());
        api.ok("DELETE /v1/queues/q/ids/job", "");
        waited.join().expect("a status")
    });
    assert_eq!(outcome, "cancelled");
    for method in ["GET", "DELETE"] {
        api.call(&format!("{method} /v1/queues/q/ids/other"), "")
            .fails(404, "UNKNOWN_MESSAGE");
    }
}

#[test]
fn adding_partitions_requires_the_partitions_endpoint_and_the_remap_keys_option() {
    let (_cluster, api) = start_partitioned_node("");
    let admin = with_token(&api, &admin_token(&api));
    let grants = |permission: &str| json!([{ "namespace": "default", "pattern": "*", "permissions": [permission] }]);
    let manager = create_user_client(&api, &admin, "manager", &grants("manage"));
    manager
        .call("PUT /v1/queues/wide", r#"{"partitions":5}"#)
        .fails(409, "TOO_FEW_PARTITIONS");
    manager
        .call(
            "PUT /v1/queues/total",
            r#"{"partitions":2,"order":"total"}"#,
        )
        .fails(400, "order");
    manager
        .call("POST /v1/queues/q/receive", "")
        .fails(403, "PERMISSION_DENIED");
    assert_eq!(
        admin.ok(
            "PUT /v1/namespaces/default/partitions",
            r#"{"partitions":5,"shards":1}"#
        )["partitions"],
        5
    );
    assert_eq!(
        manager
            .call("PUT /v1/queues/wide", r#"{"partitions":5}"#)
            .status,
        201
    );
    let update = |body: &str| manager.header("If-Match: *").call("PUT /v1/queues/q", body);
    update(r#"{"partitions":5}"#).fails(400, "/partitions");
    assert_eq!(
        update(&manager.get("/v1/queues/q")["settings"].to_string()).status,
        200
    );
    admin
        .call("PUT /v1/queues/q/partitions", r#"{"partitions":5}"#)
        .fails(400, "remap");
    admin.ok(
        "PUT /v1/queues/q/partitions",
        r#"{"partitions":6,"shards":1,"remap_keys":true}"#,
    );
    assert_eq!(
        admin.get("/v1/namespaces")["namespaces"][0]["partition_shards"],
        json!([0, 0, 0, 0, 0, 0])
    );
    publish(&admin, &[5]);
    let worker = create_user_client(&api, &admin, "worker", &grants("consume"));
    assert_eq!(
        settle(&worker, &lease(&worker, 1), "ack")[0]["settled"],
        true
    );
}

/// Creates `q` with partitions 1 and 3 in shard 1, and gives the two shards different leaders.
/// Returns three node names: the leader of shard 0, the leader of shard 1, and a node that leads
/// neither.
pub(super) fn spread_over_shards(api: &Curl) -> [String; 3] {
    assert_eq!(
        api.call(
            "PUT /v1/queues/q",
            r#"{"partitions":4,"shards":2,"lease_ms":600000}"#
        )
        .status,
        201
    );
    api.ok("PUT /v1/cluster/balancing", r#"{"paused":true}"#);
    poll_until("different leaders", s(60), || {
        let layout = api.get("/v1/shards");
        let [first, second] = [0, 1].map(|shard| {
            layout["shards"][shard]["leader"]
                .as_str()
                .map(str::to_owned)
        });
        let first = first?;
        let second = second?;
        let idle = pluck(&layout["nodes"], "name")
            .into_iter()
            .find(|it| *it != first && *it != second)?;
        if first == second {
            api.call("POST /v1/cluster/leader?shard=1", "");
            return None;
        }
        Some([first, second, text(&idle).to_owned()])
    })
}

fn index_of(cluster: &Cluster, name: &str) -> usize {
    cluster
        .nodes()
        .iter()
        .position(|node| node.name == name)
        .expect("a node")
}

#[test]
fn client_certificate_authenticates_requests_that_a_follower_forwards_to_any_shard() {
    let mut cluster = Cluster::prepare(3, &[]);
    let dir = cluster.path("tls");
    let tls = |args: &[&str]| {
        Command::new("", &[&["tls"], args, &["--dir", &dir]].concat())
            .run()
            .ok()
    };
    let file = |name: &str| format!("{dir}/{name}");
    tls(&["init"]);
    tls(&["issue", "root", "--client"]);
    for index in 0..3 {
        let name = cluster.nodes()[index].name.clone();
        tls(&["issue", &name]);
        let files = [
            ("cert", format!("{name}.crt")),
            ("key", format!("{name}.key")),
            ("peer-ca", "ca.crt".into()),
        ];
        let files = files.into_iter().chain([("client-ca", "ca.crt".into())]);
        let flags = files.map(|(flag, name)| format!("--tls-{flag}={}", file(&name)));
        let flags = cluster.nodes()[index]
            .flags()
            .iter()
            .cloned()
            .chain(flags)
            .collect();
        cluster.node(index).set_flags(flags);
        cluster.node(index).start();
    }
    (0..3).for_each(|index| cluster.node(index).wait_ready());
    let through = |index: usize| {
        let api = Curl::new(&format!("https://{}", cluster.nodes()[index].http_addr));
        api.with(&[
            "--cacert",
            &file("ca.crt"),
            "--cert",
            &file("root.crt"),
            "--key",
            &file("root.key"),
        ])
    };
    poll_until("a leader", s(60), || {
        (through(0).call("GET /v1/queues", "").status == 200).then_some(())
    });
    through(0).ok("PUT /v1/users/root", super::ADMIN);
    let api = through(index_of(&cluster, &spread_over_shards(&through(0))[2]));
    publish(&api, &[0, 1, 2, 3]);
    assert_eq!(stat_by_partition(&api, "ready"), [1, 1, 1, 1]);
    assert_eq!(
        pluck(&settle(&api, &lease(&api, 4), "ack"), "settled"),
        [true; 4]
    );
    let woken = scope(|scope| {
        let poll = scope.spawn(|| lease(&api, 1).remove(0));
        sleep(s(1));
        publish(&api, &[3]);
        poll.join().expect("a message")
    });
    api.ok(
        "POST /v1/transact",
        json!({ "settle": [{ "lease": woken["lease"] }] }).to_string(),
    );
    assert_eq!(api.get("/v1/overview")["totals"]["acknowledged"], 5);
}

#[test]
fn unavailable_shard_is_reported_while_other_shards_keep_delivering_messages() {
    let mut cluster = Cluster::start(3, &["--voters-max", "3"]);
    let data_node = cluster.add("n4");
    cluster.restart(data_node);
    poll_until("the node is ready", s(60), || {
        (cluster.nodes()[data_node].get("/readyz").0 == 200).then_some(())
    });
    let api = api_of(&cluster, cluster.leader());
    let [leader, ..] = spread_over_shards(&api);
    let hosts = api.get("/v1/shards")["shards"][1]["nodes"].take();
    let hosts: Vec<_> = hosts.as_array().expect("nodes").iter().map(text).collect();
    assert!(
        hosts.contains(&"n4"),
        "a new shard uses the node that has none: {hosts:?}"
    );
    let other = index_of(
        &cluster,
        hosts
            .iter()
            .find(|it| ![&*leader, "n4"].contains(it))
            .expect("a member"),
    );
    let api = api_of(&cluster, index_of(&cluster, &leader));
    publish(&api, &[0, 1, 2, 3]);
    let mut held = lease(&api, 4);
    held.truncate(2);
    api.ok("PUT /v1/workflows/w", r#"{"partitions":2}"#);
    for key in ["anna", "bert", "carl", "dora"] {
        api.ok(&format!("PUT /v1/workflows/w/runs/{key}?key={key}"), "");
    }
    let runs = api.get("/v1/workflows/w/runs")["runs"].take();
    let reachable = pluck(&runs, "partition")
        .iter()
        .filter(|it| **it == 0)
        .count();
    assert!((1..4).contains(&reachable), "{runs}");
    [data_node, other]
        .into_iter()
        .for_each(|index| cluster.kill(index));

    let reply = api
        .header("Quorate-Partition: 1")
        .call("POST /v1/queues/q/messages", "waits");
    reply.fails(202, "IN_TRANSIT");
    assert_eq!(reply.json()["retry"], false);
    for path in [
        "/v1/queues/q",
        "/v1/queues",
        "/v1/overview",
        "/v1/workflows/w/runs",
        "/api/queues/%2F/q",
    ] {
        let reply = api.call(&format!("GET {path}"), "");
        assert!(
            reply.status >= 500 && reply.json()["details"]["partition"] == "1",
            "{path}: {reply:?}"
        );
    }
    let runs = api.get("/v1/workflows/w/runs?partial=true");
    assert_eq!(
        (&runs["unavailable_partitions"], &runs["counts"]["queued"]),
        (&json!([1]), &json!(reachable))
    );
    let listed = cluster
        .quorate(&["workflow", "list", "w", "-o", "json", "--timeout", "3s"])
        .ok();
    assert_eq!(listed.lines().len(), reachable);
    assert!(
        listed.stderr.contains("partition 1 of w is left out"),
        "{}",
        listed.stderr
    );
    let sub = api.get(&format!("{SUB}?partial=true"));
    assert_eq!(
        (&sub["unavailable_partitions"], &sub["stats"]["in_transit"]),
        (&json!([1, 3]), &json!(1))
    );
    assert_eq!(sub["by_partition"][1], json!({ "partition": 1 }));
    assert_eq!(
        api.get("/v1/queues?partial=true")["queues"][0]["unavailable_partitions"],
        json!([1, 3])
    );
    assert_eq!(
        api.get(&format!("{SUB}/explain"))["obstacles"][0]["kind"],
        "unavailable"
    );
    assert_eq!(
        api.ok("POST /v1/queues/q/receive", "")["unavailable_partitions"],
        json!([1, 3])
    );
    assert_eq!(pluck(&settle(&api, &held, "ack"), "settled"), [true, false]);
    publish(&api, &[0, 2]);
    assert_eq!(pluck(&lease(&api, 2).into(), "partition"), [0, 2]);
    api.call("POST /v1/queues/q/purge", "")
        .fails(504, "only 2 of the partitions");
    [data_node, other]
        .into_iter()
        .for_each(|index| cluster.restart(index));
    assert_eq!(lease(&api, 1)[0]["body"], "waits");
}

#[test]
fn consumer_of_all_partitions_is_counted_once() {
    let (cluster, api) = start_partitioned_node("");
    let runtime = crate::harness::runtime();
    let queue = cluster.client(s(60)).queue::<u32>("q");
    let _consumer = runtime.block_on(queue.consumer().attach()).unwrap();
    crate::harness::poll_until("it attaches to several partitions", s(60), || {
        let listed = api.get("/v1/queues/q/subscriptions/default/consumers");
        listed["consumers"].get(1).map(drop)
    });
    assert_eq!(stats(&api)["consumers"], 1);
    assert_eq!(api.get("/v1/queues")["queues"][0]["stats"]["consumers"], 1);
}

#[test]
fn long_poll_wakes_when_a_retry_is_due_or_its_subscription_is_resumed() {
    let (_cluster, api) = start_partitioned_node(r#","lease_ms":600000,"backoff_first_ms":1500"#);
    publish(&api, &[2]);
    settle(&api, &lease(&api, 1), "retry");
    let second = lease(&api, 1);
    assert_eq!(second[0]["attempt"], 2);
    api.ok("POST /v1/queues/q/subscriptions/default/pause", "");
    settle(&api, &second, "release");
    scope(|scope| {
        let poll = scope.spawn(|| lease(&api, 1));
        sleep(s(1));
        api.ok("POST /v1/queues/q/subscriptions/default/resume", "");
        assert_eq!(poll.join().expect("a message")[0]["body"], "2");
    });
}
