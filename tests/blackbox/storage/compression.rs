//! Tests compression with real processes.

use serde_json::json;

use crate::harness::curl::Curl;
use crate::harness::{Cluster, orders};

fn run(cluster: &Cluster, line: &str) -> String {
    cluster
        .quorate(&line.split(' ').collect::<Vec<_>>())
        .ok()
        .stdout
}

#[test]
fn queue_with_mixed_compression_keeps_its_messages_after_a_crash_or_restore() {
    let mut cluster = Cluster::start(3, &[]);
    let lines = orders::file(2000);
    // Publish whole batches over HTTP. A producer would form its own batches, and their sizes would
    // depend on timing.
    let messages: Vec<_> = lines.lines().map(|line| json!({ "body": line })).collect();
    let api = Curl::new(&cluster.nodes()[0].http_addr);
    let api = api.header("Content-Type: application/vnd.quorate.batch+json");
    run(&cluster, "queue create q --compression none");
    let mut sizes = vec![(0, 0)];
    for setting in ["none", "lz4", "zstd"] {
        run(&cluster, &format!("queue update q --compression {setting}"));
        assert_eq!(
            cluster.json(&["queue", "show", "q"])["compression"],
            setting
        );
        for batch in messages.chunks(500) {
            api.ok(
                "POST /v1/queues/q/messages",
                json!({ "messages": batch }).to_string(),
            );
        }
        sizes.push((
            cluster.stat("q", "bytes"),
            cluster.stat("q", "stored_bytes"),
        ));
    }
    let [none, lz4, zstd] = [1, 2, 3].map(|at| sizes[at].1 - sizes[at - 1].1);
    assert_eq!(
        (none, 3 * none),
        (sizes[1].0, sizes[3].0),
        "`bytes` counts plain messages"
    );
    assert!(2 * lz4 < none && zstd < lz4, "{sizes:?}");
    assert!(run(&cluster, "stat q").contains("STORED"));

    cluster.kill_all();
    cluster.start_all();
    cluster.await_convergence();
    let backup = cluster.path("backup");
    run(&cluster, &format!("cluster backup {backup}"));
    assert!(std::fs::metadata(&backup).expect("a backup").len() < sizes[3].0 * 3 / 4);
    assert!(run(&cluster, "receive q --count 6000 --body") == lines.repeat(3));
    assert_eq!(cluster.stat("q", "stored_bytes"), 0);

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
    assert_eq!(restored.stat("q", "stored_bytes"), sizes[3].1);
    assert!(run(&restored, "receive q --count 6000 --body") == lines.repeat(3));
}

#[test]
fn compression_setting_survives_unrelated_queue_updates_and_reimport() {
    let cluster = Cluster::start(1, &[]);
    let api = Curl::new(&cluster.nodes()[0].http_addr);
    let setting = |queue: &str| cluster.json(&["queue", "show", queue])["compression"].take();
    api.ok(
        "PUT /v1/queues/q",
        json!({ "compression": "zstd" }).to_string(),
    );
    api.call(
        "PUT /v1/queues/r",
        json!({ "compression": "gzip" }).to_string(),
    )
    .fails(400, "compression");
    run(&cluster, "queue create q");
    cluster
        .quorate(&["queue", "create", "q", "--compression", "none"])
        .fails(1, &["with compression zstd"]);
    run(&cluster, "queue create usual");
    run(&cluster, "queue update q --ttl 1h");
    api.header("If-Match: *").ok("PUT /v1/queues/q", "{}");
    assert_eq!(api.get("/v1/queues/q")["settings"]["compression"], "zstd");

    run(
        &cluster,
        "queue create split --partitions 2 --shards 1 --compression none",
    );
    run(
        &cluster,
        &format!(
            "publish split --partition 1 --file {}",
            cluster.file("orders", orders::file(500))
        ),
    );
    assert_eq!(
        cluster.stat("split", "stored_bytes"),
        cluster.stat("split", "bytes")
    );

    let exported = cluster.file("definitions", run(&cluster, "export"));
    run(&cluster, "queue delete q");
    run(&cluster, "queue update split --compression lz4");
    run(&cluster, "queue update usual --compression none");
    run(&cluster, &format!("import {exported}"));
    assert_eq!(
        ["q", "split", "usual"].map(setting),
        ["zstd", "none", "lz4"]
    );
}

#[test]
fn create_changes_the_default_compression_of_an_existing_queue_only_if_it_succeeds() {
    let cluster = Cluster::start(1, &[]);
    let create = |flags: &str| {
        let line = format!("queue create q --partitions 2 --shards 1 {flags}");
        cluster.quorate(&Vec::from_iter(line.split(' ')))
    };
    let setting = || cluster.json(&["queue", "show", "q"])["compression"].take();
    create("--label a=b").ok();
    create("--label a=c --compression zstd").fails(1, &["different options"]);
    assert_eq!(setting(), "lz4");
    create("--label a=b --compression zstd").ok();
    assert_eq!(setting(), "zstd");
    create("--ttl 1s --compression none").fails(1, &["QUEUE_EXISTS"]);
}
