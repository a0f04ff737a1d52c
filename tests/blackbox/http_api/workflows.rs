//! Tests workflows through HTTP and the command line. Also tests that workflows survive a backup
//! and an export.

use quorate_client::{Run, RunError};
use serde_json::{Value, json};

use super::{admin_token, api_of, create_user_client, pluck, single_node, with_token};
use crate::fixture;
use crate::harness::{Cluster, poll_until, runtime, s};

const RUNS: &str = "/v1/workflows/checkout/runs";

#[test]
fn runs_are_started_signalled_and_cancelled_through_any_node() {
    let cluster = Cluster::start(3, &[]);
    let api = api_of(&cluster, cluster.follower());
    api.ok(
        "PUT /v1/workflows/checkout",
        r#"{"partitions":3,"shards":1}"#,
    );
    let runtime = runtime();
    let _worker =
        runtime.block_on(async { fixture::checkout(&cluster.client(s(30))).worker().start() });
    for (id, status) in [
        ("a%2F1?key=anna", 201),
        ("a%2F1?key=anna", 200),
        ("b?key=bert", 201),
    ] {
        assert_eq!(api.call(&format!("PUT {RUNS}/{id}"), "5").status, status);
    }
    api.ok(
        &format!("POST {RUNS}/a%2F1/events/payment"),
        "18446744073709551615",
    );
    let done = api.get(&format!("{RUNS}/a%2F1?wait_ms=30000"));
    assert_eq!(
        (&done["state"], &done["result"]),
        (&json!("completed"), &json!(u64::MAX))
    );
    api.call(&format!("POST {RUNS}/a%2F1/events/payment"), "")
        .fails(409, "RUN_FINISHED");
    api.call(&format!("POST {RUNS}/typo/events/payment"), "")
        .fails(404, "UNKNOWN_RUN");
    api.call(&format!("PUT {RUNS}/c"), "not JSON")
        .fails(400, "JSON");
    for is_repeat in [false, true] {
        let receipt = api
            .header("Idempotency-Key: once")
            .ok(&format!("POST {RUNS}/b/events/note"), "");
        assert_eq!(receipt["duplicate"], is_repeat);
    }
    api.ok(&format!("POST {RUNS}/b/cancel"), "");
    assert_eq!(
        api.get(&format!("{RUNS}/b?wait_ms=30000"))["state"],
        "cancelled"
    );
    assert_eq!(pluck(&api.get(RUNS)["runs"], "id"), ["b", "a/1"]);
}

#[test]
fn an_http_consumer_serves_a_step_with_a_result_or_an_error() {
    let (cluster, api) = single_node(&[], "");
    let client = cluster.client(s(30));
    let queue = client.queue::<u64>("q");
    let workflow = client.workflow("w", move |run: Run, cents: u64| async move {
        let receipt = run.call(&queue, cents).await?;
        Ok::<_, RunError>((
            receipt,
            run.call(&queue, cents).await.unwrap_err().to_string(),
        ))
    });
    let runtime = runtime();
    let _worker = runtime.block_on(async { workflow.worker().start() });
    cluster
        .quorate(&["workflow", "start", "w", "--id", "a", "5"])
        .ok();
    for mut settlement in [json!({ "result": "paid" }), json!({ "error": "declined" })] {
        let mut received = api.ok("POST /v1/queues/q/receive", r#"{"wait_ms":30000}"#);
        settlement["lease"] = received["messages"][0]["lease"].take();
        api.ok("POST /v1/queues/q/settle", json!([settlement]).to_string());
    }
    let result = cluster.json(&["workflow", "result", "w", "a"]);
    assert_eq!(result, json!(["paid", "q#2 failed: declined"]));
}

#[test]
fn a_run_parks_if_its_worker_may_not_publish_a_step() {
    let (cluster, api) = single_node(&[], "");
    let admin = with_token(&api, &admin_token(&api));
    admin.ok("PUT /v1/workflows/w", r#"{"max_attempts":1}"#);
    let grants = json!([{ "namespace": "default", "resource": "queue", "pattern": "w", "permissions": ["consume"] }]);
    create_user_client(&api, &admin, "worker", &grants);
    let token = admin.ok("POST /v1/users/worker/tokens", r#"{"name":"own"}"#);
    let builder = quorate_client::Client::builder().endpoints([cluster.endpoints()]);
    let runtime = runtime();
    let _entered = runtime.enter();
    let client = builder
        .token(super::text(&token["token"]))
        .build()
        .expect("a client");
    let queue = client.queue::<()>("q");
    let workflow = client.workflow("w", move |run: Run, (): ()| async move {
        run.call(&queue, ()).await
    });
    let _worker = workflow.worker().start();
    admin.ok("PUT /v1/workflows/w/runs/a", "");
    let parked = admin.get("/v1/workflows/w/runs/a?wait_ms=30000");
    assert_eq!(parked["state"], "parked");
    assert!(
        super::text(&parked["error"]).contains("publish"),
        "{parked}"
    );
}

#[test]
fn a_waiting_run_continues_after_a_restore() {
    let cluster = Cluster::start(1, &[]);
    let runtime = runtime();
    runtime.block_on(fixture::add_runs(&cluster.client(s(30))));
    let show = |cluster: &Cluster| {
        cluster.json(&["workflow", "show", "checkout", "o-7"])["timeline"].take()
    };
    let backup = cluster.path("backup");
    cluster.quorate(&["cluster", "backup", &backup]).ok();

    let mut restored = Cluster::prepare(1, &[]);
    restored
        .quorate(&[
            "cluster",
            "restore",
            &backup,
            "--data-dir",
            &restored.path("n1"),
        ])
        .ok();
    restored.start_all();
    assert_eq!(show(&restored), show(&cluster));
    assert_eq!(
        restored.json(&["workflow", "start", "checkout", "--id", "o-1"])["duplicate"],
        true
    );
    let _worker =
        runtime.block_on(async { fixture::checkout(&restored.client(s(30))).worker().start() });
    restored
        .quorate(&["workflow", "signal", "checkout", "o-7", "payment", "7"])
        .ok();
    assert_eq!(restored.json(&["workflow", "result", "checkout", "o-7"]), 7);
}

#[test]
fn an_export_keeps_the_settings_of_a_workflow() {
    let [source, target] = [(); 2].map(|()| Cluster::start(1, &[]));
    source.quorate(&["queue", "create", "unread"]).ok();
    let create =
        "workflow create w --keep-runs 30d --journal-entries 500 --max-attempts 3 --unread unread";
    source.quorate(&Vec::from_iter(create.split(' '))).ok();
    let exported = source.quorate(&["export"]).ok().stdout;
    target
        .quorate(&["import", &target.file("definitions", &exported)])
        .ok();
    assert_eq!(target.quorate(&["export"]).ok().stdout, exported);
    let settings = api_of(&target, 0).get("/v1/queues/w").to_string();
    assert!(settings.contains(r#""journal_entries":500"#), "{settings}");
}

#[test]
fn the_command_line_says_what_holds_a_run_up() {
    let cluster = Cluster::start(1, &[]);
    for id in ["first", "second"] {
        cluster
            .quorate(&["workflow", "start", "checkout", "--id", id, "--key", "anna"])
            .ok();
    }
    let show = |id| cluster.json(&["workflow", "show", "checkout", id]);
    assert!(show("first")["blocked"].to_string().contains("worker"));
    let runtime = runtime();
    let _worker =
        runtime.block_on(async { fixture::checkout(&cluster.client(s(30))).worker().start() });
    poll_until("a waiting run", s(30), || {
        (show("first")["waiting_for"] == "event payment").then_some(())
    });
    assert_eq!(show("second")["behind"], Value::from("first"));
    let api = api_of(&cluster, 0);
    assert_eq!(api.get("/v1/overview")["attention"], json!([]));
    assert_eq!(api.get("/v1/queues")["queues"][0]["workflow"], true);
    assert!(
        !cluster
            .quorate(&["explain", "checkout"])
            .stdout
            .contains("retr")
    );
    cluster
        .quorate(&["workflow", "cancel", "checkout", "first", "--force"])
        .ok();
    cluster
        .quorate(&["workflow", "result", "checkout", "first"])
        .fails(1, &["cancelled"]);
    cluster
        .quorate(&["receive", "checkout", "--count", "1"])
        .fails(1, &["workflow"]);
}
