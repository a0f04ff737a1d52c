//! Tests the command line on partitioned queues.

use std::collections::BTreeSet;

use quorate_client::{Quotas, Reason, partition_of};
use serde_json::{Value, json};

use super::{add_node, pin_shard, run, shards, start};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, runtime, s};

const FIRST_SHARD: &str = "now has a data shard";

fn json_rows(cluster: &Cluster, line: &str) -> Vec<Value> {
    run(cluster, &format!("{line} -o json")).ok().lines()
}

fn json_row(cluster: &Cluster, line: &str) -> Value {
    run(cluster, &format!("{line} -o json")).ok().json()
}

fn column(rows: &[Value], name: &str) -> Vec<u64> {
    rows.iter()
        .map(|row| {
            row[name]
                .as_u64()
                .unwrap_or_else(|| panic!("no {name} in {row}"))
        })
        .collect()
}

fn stdout_of(cluster: &Cluster, line: &str) -> String {
    run(cluster, line).ok().stdout
}

/// One node with a queue `q` that has two messages in each of three partitions, and a plain queue.
fn cluster_with_messages() -> Cluster {
    let cluster = Cluster::start(1, &[]);
    let created = run(
        &cluster,
        "queue create q --partitions 3 --shards 1 --trace 1MiB --keep-status 1h",
    )
    .ok();
    assert_eq!(
        (&*created.stdout, &*created.stderr),
        ("created q with 3 partitions\n", "")
    );
    run(&cluster, "queue create plain").ok();
    for (partition, position) in (0..3).flat_map(|partition| [(partition, 1), (partition, 2)]) {
        let body = format!("m{partition}{position}");
        let stored = stdout_of(
            &cluster,
            &format!("publish q {body} --id {body} --partition {partition}"),
        );
        assert_eq!(
            stored,
            format!("stored at position {position} in partition {partition}\n")
        );
    }
    cluster
}

#[test]
fn message_listings_cover_all_partitions_and_show_each_messages_partition() {
    let cluster = cluster_with_messages();
    for line in ["peek q", "read q", "read q --follow --count 6"] {
        let mut partitions = column(&json_rows(&cluster, line), "partition");
        partitions.sort_unstable();
        assert_eq!(partitions, [0, 0, 1, 1, 2, 2], "{line}");
    }
    assert_eq!(
        stdout_of(&cluster, "read q --count 3"),
        "0:1\t\tm01\n0:2\t\tm02\n1:1\t\tm11\n"
    );
    assert!(
        run(&cluster, "peek q --count 4")
            .ok()
            .stderr
            .contains("only the first 4")
    );
    assert_eq!(
        json_row(&cluster, "peek q --from 2 --partition 1")["body"],
        "m12"
    );
    assert_eq!(json_row(&cluster, "message status q m21")["partition"], 2);
    assert_eq!(
        json_rows(&cluster, "trace q 1 --partition 2")[0]["partition"],
        2
    );
    assert_eq!(
        column(&json_rows(&cluster, "explain q"), "partition"),
        [0, 1, 2]
    );

    assert_eq!(
        stdout_of(&cluster, "receive q --partition 1 --count 1"),
        "1:1\t\tm11\n"
    );
    let shown = json_row(&cluster, "queue show q");
    let sub = json_row(&cluster, "sub show q default");
    for stat in [&json_row(&cluster, "stat q"), &shown["stat"], &sub["stat"]] {
        let lengths = column(
            stat["by_partition"].as_array().expect("a breakdown"),
            "length",
        );
        assert_eq!((&stat["length"], lengths), (&json!(5), vec![2, 1, 2]));
    }
    assert_eq!(
        (
            &shown["partitions"],
            &json_row(&cluster, "stat q --partition 1")["length"]
        ),
        (&json!(3), &json!(1))
    );
    let table = stdout_of(&cluster, "stat q");
    assert_eq!(
        table
            .lines()
            .last()
            .expect("a total")
            .split_whitespace()
            .take(2)
            .collect::<Vec<_>>(),
        ["all", "5"]
    );

    // What `read` prints can be published again, and a plain queue shows no partitions.
    let file = cluster.file("left", stdout_of(&cluster, "read q -o json"));
    run(
        &cluster,
        &format!("publish plain --file {file} --format jsonl"),
    )
    .ok();
    assert!(
        json_rows(&cluster, "peek plain")
            .iter()
            .all(|message| message.get("partition").is_none())
    );
    let received = json_rows(&cluster, "receive q --count 5");
    assert_eq!(BTreeSet::from_iter(column(&received, "partition")).len(), 3);
}

#[test]
fn commands_that_take_a_position_require_the_partition_flag_on_a_partitioned_queue() {
    let cluster = cluster_with_messages();
    for line in [
        "peek q --from 2",
        "read q --from 2",
        "read q --to 2",
        "copy q plain --to 2",
        "trace q 1",
        "sub seek q default --to 2",
        "delayed cancel q 1",
        "delayed reschedule q 1 --delay 1h",
        "parked list q --where position=1",
        "parked discard q --where position=1",
        "parked move q plain --where position=1",
        "transact --ack q:1:1",
        "transact --publish plain=x --require-tail q=2",
    ] {
        run(&cluster, line).fails(1, &["PARTITION_REQUIRED", "give --partition, from 0 to 2"]);
    }
    run(&cluster, "peek q --partition 3").fails(1, &["no partition 3", "0 to 2"]);
    run(&cluster, "publish plain x --partition 1").fails(1, &["has no partitions"]);
    run(&cluster, "stat nothing --partition 1").fails(1, &["UNKNOWN_QUEUE"]);
    run(&cluster, "kv get a --partition 3").fails(1, &["default (partition 3)"]);
    for line in ["stat q --namespace default@1", "namespace show default@1"] {
        run(&cluster, line).fails(2, &["--partition 1"]);
    }
    assert_eq!(cluster.stat("q", "length"), 6);
}

#[test]
fn modifying_commands_apply_to_all_partitions_unless_one_is_specified() {
    let cluster = cluster_with_messages();
    assert_eq!(
        json_row(&cluster, "copy q plain --partition 2 --to 1")["copied"],
        1
    );
    assert_eq!(stdout_of(&cluster, "copy q plain"), "5 messages copied\n");
    assert_eq!(json_row(&cluster, "copy q plain")["copied"], 0);

    run(&cluster, "receive q --count 6 --park").ok();
    assert_eq!(
        column(&json_rows(&cluster, "parked list q"), "partition"),
        [0, 0, 1, 1, 2, 2]
    );
    assert_eq!(
        json_row(
            &cluster,
            "parked discard q --where position=1 --partition 1"
        )["messages"],
        1
    );
    assert_eq!(
        json_row(
            &cluster,
            "parked move q plain --where position=2 --partition 2 --body new"
        )["messages"],
        1
    );
    assert_eq!(
        json_row(&cluster, "parked redrive q --dry-run")["messages"],
        4
    );
    assert_eq!(json_row(&cluster, "parked redrive q")["messages"], 4);
    run(&cluster, "receive q --count 4 --park").ok();
    assert_eq!(json_row(&cluster, "parked move q plain")["messages"], 4);

    let partition = partition_of(b"anna", 3);
    let stored = json_row(&cluster, "publish q later --key anna --id late --delay 1h");
    assert_eq!(
        (&stored["partition"], &stored["first_position"]),
        (&json!(partition), &json!(3))
    );
    run(
        &cluster,
        &format!("delayed reschedule q 3 --delay 2h --partition {partition}"),
    )
    .ok();
    run(&cluster, "delayed reschedule q --id late --delay 3h").ok();
    run(&cluster, "delayed cancel q --id late").ok();

    let file = cluster.file(
        "lines",
        (0..30)
            .map(|n| format!("{{\"n\":{n}}}\n"))
            .collect::<String>(),
    );
    let publish = format!("publish q --file {file} --key-field /n");
    assert_eq!(stdout_of(&cluster, &publish), "30 messages stored\n");
    assert_eq!(
        column(
            &json_rows(&cluster, "sub seek q default --to latest"),
            "partition"
        ),
        [0, 1, 2]
    );
    assert_eq!(cluster.stat("q", "length"), 0);
    run(&cluster, &publish).ok();
    run(&cluster, "queue purge q").ok();
    assert_eq!(cluster.stat("q", "length"), 0);

    let responder = cluster
        .command(&[
            "receive", "q", "--count", "1", "--reply", "yes", "--wait", "60s",
        ])
        .start();
    let key = (0..)
        .map(|n| format!("k{n}"))
        .find(|key| partition_of(key.as_bytes(), 3) == 2)
        .expect("a key");
    assert_eq!(
        stdout_of(&cluster, &format!("request q hello --key {key}")),
        "\"yes\"\n"
    );
    responder.wait().ok();
}

#[test]
fn each_partition_has_its_own_key_value_store() {
    let cluster = cluster_with_messages();
    let holder = cluster
        .command(&[
            "receive",
            "q",
            "--partition",
            "2",
            "--no-ack",
            "--follow",
            "-o",
            "json",
        ])
        .start();
    let held = crate::harness::poll_until("a delivery", s(60), || {
        serde_json::from_str::<Value>(holder.output().lines().next()?).ok()
    });
    assert_eq!(
        column(&json_rows(&cluster, "consumers q"), "partition"),
        [2]
    );
    let ack = format!(
        "transact --ack q/default@2:{}:{}",
        held["position"], held["token"]
    );
    run(&cluster, &format!("{ack} --partition 1")).fails(2, &["one partition"]);
    let committed = stdout_of(&cluster, &format!("{ack} --put a=two --publish plain=x"));
    assert!(
        committed.starts_with("committed in partition 2; 1 stored in other partitions"),
        "{committed}"
    );
    holder.kill();

    assert!(
        run(&cluster, "kv put a zero")
            .ok()
            .stderr
            .contains("keys of partition 0")
    );
    let local = run(&cluster, "kv get a --partition 2").ok();
    assert_eq!((&*local.stdout, &*local.stderr), ("two\n", ""));
    assert_eq!(
        column(&json_rows(&cluster, "kv list a"), "partition"),
        [0, 2]
    );
    assert_eq!(
        json_row(&cluster, "kv delete a --prefix --partition 2")["deleted"],
        1
    );
    assert_eq!(json_row(&cluster, "kv list a")["value"], "zero");
    run(&cluster, "kv put a one --partition 1").ok();
    assert_eq!(json_row(&cluster, "kv delete a --prefix")["deleted"], 2);
}

#[test]
fn new_partitions_name_the_message_that_they_wait_for_until_they_are_released() {
    let cluster = Cluster::start(1, &[]);
    run(&cluster, "queue create q --order key").ok();
    run(&cluster, "publish q old --key a").ok();
    run(&cluster, "queue update q --release").fails(1, &["no partitions"]);
    let updated = run(&cluster, "queue update q --partitions 2 --shards 1").ok();
    assert!(updated.stderr.contains("position 1") && updated.stderr.contains("--release"));
    run(&cluster, "publish q new --partition 1").ok();
    let kinds = |cluster: &Cluster| {
        let found = json_rows(cluster, "explain q --partition 1");
        Vec::from_iter(found.into_iter().map(|mut it| it["kind"].take()))
    };
    assert!(kinds(&cluster).contains(&json!("partitioning")));

    assert_eq!(run(&cluster, "queue update q --release").ok().stderr, "");
    assert!(!kinds(&cluster).contains(&json!("partitioning")));
    let received = stdout_of(&cluster, "receive q --partition 1 --count 1 --body");
    assert_eq!(received.trim(), "new");
}

#[test]
fn adding_partitions_requires_the_remap_keys_flag() {
    let cluster = cluster_with_messages();
    run(&cluster, "queue update q --partitions 4 --ttl 1h")
        .fails(2, &["order", "Ids", "KV keys", "--remap-keys"]);
    run(
        &cluster,
        "queue update q --partitions 2 --remap-keys --ttl 1h",
    )
    .fails(1, &["cannot be lowered"]);
    assert_eq!(json_row(&cluster, "queue show q")["ttl_ms"], 0);
    run(&cluster, "queue create q --partitions 2 --trace 1MiB")
        .fails(1, &["partitions=3 (you asked for 2)"]);
    let again = "queue create q --trace 1MiB";
    assert!(stdout_of(&cluster, again).contains("exists with 3 partitions"));
    run(&cluster, &format!("{again} --partitions 1")).fails(1, &["3 partitions"]);
    run(&cluster, "queue create r --partitions 2 --rate 5").fails(2, &["--rate"]);
    run(&cluster, "queue create r --partitions 2 --auto-delete").fails(2, &["--auto-delete"]);
    run(&cluster, "queue create r --partitions 2 --order total").fails(1, &["INVALID"]);
    run(&cluster, "sub create q slow --max-concurrency 1").fails(2, &["--max-concurrency"]);
    assert_eq!(
        (
            json_rows(&cluster, "queue list").len(),
            json_rows(&cluster, "sub list q").len()
        ),
        (2, 1)
    );

    assert!(
        run(
            &cluster,
            "queue update q --partitions 4 --shards 1 --remap-keys"
        )
        .ok()
        .stderr
        .contains("KV keys")
    );
    assert_eq!(
        run(&cluster, "queue update q --partitions 4").ok().stderr,
        ""
    );
    assert_eq!(
        json_row(&cluster, "namespace show default")["partition_shards"],
        json!([0, 0, 0, 0])
    );
    assert_eq!(
        (
            &json_row(&cluster, "queue show q")["partitions"],
            cluster.stat("q", "length")
        ),
        (&json!(4), 6)
    );
    run(&cluster, "namespace update default --partitions 3").fails(1, &["cannot be lowered"]);
}

#[test]
fn queue_show_warns_about_undelivered_dead_letters_per_partition() {
    let cluster = cluster_with_messages();
    run(&cluster, "queue create dead --partitions 3 --max-length 1").ok();
    run(&cluster, "queue update q --forward parked=dead").ok();
    for partition in [0, 2] {
        run(
            &cluster,
            &format!("publish dead full --partition {partition}"),
        )
        .ok();
        run(
            &cluster,
            &format!("receive q --count 1 --park --partition {partition}"),
        )
        .ok();
    }
    let warned = run(&cluster, "queue show q").ok().stderr;
    assert!(
        warned.contains("each of partitions 0, 2: ") && warned.contains("pending copies"),
        "{warned}"
    );
}

#[test]
fn permission_error_for_adding_partitions_says_who_may_add_them() {
    let cluster = cluster_with_messages();
    let root = cluster.path("root");
    let team = cluster.path("team");
    run(
        &cluster,
        &format!("user create root --admin --token t --to {root}"),
    )
    .ok();
    run(
        &cluster,
        &format!("user create team --token t --to {team} --token-file {root}"),
    )
    .ok();
    run(
        &cluster,
        &format!("grant add team manage * --token-file {root}"),
    )
    .ok();
    run(
        &cluster,
        &format!("queue create fits --partitions 3 --token-file {team}"),
    )
    .ok();
    run(
        &cluster,
        &format!("queue create big --partitions 4 --token-file {team}"),
    )
    .fails(1, &["PERMISSION_DENIED", "can add partitions"]);
}

#[test]
fn export_and_import_preserve_partition_counts_and_shard_placement() {
    let old = Cluster::start(1, &[]);
    let new = Cluster::start(1, &[]);
    assert!(
        run(&old, "queue create q --partitions 4 --shards 2")
            .ok()
            .stderr
            .contains(FIRST_SHARD)
    );
    assert_eq!(
        run(&old, "namespace create shop --partitions 3 --shards 2")
            .ok()
            .stderr,
        ""
    );
    assert_eq!(
        run(
            &old,
            "queue create q --partitions 2 --label a=b --namespace shop"
        )
        .ok()
        .stderr,
        ""
    );
    run(&old, "sub create q audit --namespace shop").ok();
    assert_eq!(shards(&old)[2]["partitions"], json!({ "shop": [0, 2] }));
    let listed = stdout_of(&old, "shard list");
    assert!(
        listed.contains("shop (partitions 0, 2)") && !listed.contains('@'),
        "{listed}"
    );

    let exported = stdout_of(&old, "export");
    let import = format!("import {}", new.file("definitions", &exported));
    assert!(run(&new, &import).ok().stderr.contains(FIRST_SHARD));
    assert_eq!(
        (stdout_of(&new, "export"), &*stdout_of(&new, &import)),
        (exported, "0 changes made\n")
    );
    let placed =
        |name| json_row(&new, &format!("namespace show {name}"))["partition_shards"].clone();
    assert_eq!(
        (placed("default"), placed("shop")),
        (json!([0, 1, 0, 1]), json!([2, 3, 2]))
    );
    let shown = json_row(&new, "queue show q --namespace shop");
    assert_eq!(
        (&shown["partitions"], &shown["options"]["labels"]),
        (&json!(2), &json!({ "a": "b" }))
    );

    let more = new.file(
        "more",
        "namespaces: {default: {queues: {q: {partitions: 5}}}}",
    );
    run(&new, &format!("import {more}")).fails(1, &["from 4 to 5", "queue update"]);
}

#[test]
fn an_unavailable_partition_is_reported_and_not_counted_as_empty() {
    let mut cluster = start(0, &[]);
    (0..3).for_each(|_| drop(add_node(&mut cluster, &[])));
    run(&cluster, "queue create q --partitions 2 --timeout 60s").ok();
    run(&cluster, "publish q x --partition 0").ok();
    pin_shard(&cluster, 1, [3, 4, 5]);
    (3..6).for_each(|index| cluster.kill(index));
    for verb in ["stat q", "peek q", "consumers q"] {
        let failed = run(&cluster, &format!("{verb} --timeout 2s"));
        assert!(
            failed.code != 0 && failed.stderr.contains("partition 1: "),
            "{verb}: {}",
            failed.stderr
        );
    }
    assert_eq!(
        json_row(&cluster, "stat q --partition 0 --timeout 2s")["length"],
        1
    );
    for verb in ["queue list", "queue show q"] {
        let queue = json_row(&cluster, &format!("{verb} --timeout 2s"));
        assert_eq!(
            (queue.get("stat"), &queue["unavailable_partitions"]),
            (None, &json!([1])),
            "{verb}"
        );
    }
    let shown = stdout_of(&cluster, "queue show q --timeout 2s");
    assert!(
        shown.contains("unavailable: partition 1 of 2") && !shown.contains(" all "),
        "{shown}"
    );
    let received = run(&cluster, "receive q --wait 2s --timeout 4s").ok();
    assert!(
        received.stderr.contains("no answer from partition 1"),
        "{}",
        received.stderr
    );
    assert!(stdout_of(&cluster, "explain q --timeout 2s").contains("partition 1: unavailable"));
}

#[test]
fn bench_commands_pass_verification_on_partitioned_queues_and_leave_no_data_behind() {
    let cluster = Cluster::start(1, &[]);
    let shape =
        "--partitions 3 --shards 1 --producers 2 --consumers 2 --size 32 --seconds 1 --warmup 0";
    for work in [
        "publish",
        "pipeline",
        "pipeline --keys 50",
        "receive --messages 500 --keys 50",
        "transact",
        "transact --keys 50 --kv-keys 64",
    ] {
        let report = json_row(&cluster, &format!("bench {work} {shape}"));
        assert_eq!(
            (&report["verified"], &report["errors"]),
            (&json!(true), &json!(0)),
            "{work}"
        );
    }
    assert_eq!(
        json_row(&cluster, "namespace show default")["partition_shards"],
        json!([0, 0, 0])
    );
    assert!(
        json_rows(&cluster, "queue list").is_empty() && json_rows(&cluster, "kv list").is_empty()
    );
}

#[test]
fn offline_inspect_command_reads_one_partition_at_a_time() {
    let mut cluster = cluster_with_messages();
    cluster.node(0).stop();
    let inspect = format!("inspect {}", cluster.nodes()[0].data_dir.display());
    let subscriptions = json_row(&cluster, &inspect)["subscriptions"]
        .as_array()
        .expect("a list")
        .clone();
    assert_eq!(column(&subscriptions[1..], "partition"), [0, 1, 2]);
    run(&cluster, &format!("{inspect} --queue q")).fails(1, &["give --partition, from 0 to 2"]);
    assert_eq!(
        json_rows(&cluster, &format!("{inspect} --queue q --partition 1"))[0]["body"],
        "m11"
    );
}

#[test]
fn offline_inspect_command_prints_what_a_data_shard_has_in_transit() {
    let mut cluster = Cluster::start(1, &[]);
    run(&cluster, "queue create q --partitions 2 --max-length 1").ok();
    run(&cluster, "publish q full --partition 0").ok();
    let http = Curl::new(&cluster.nodes()[0].http_addr);
    for body in ["first", "second"] {
        let publish =
            json!({ "publish": [{ "queue": "q", "message": { "body": body, "partition": 0 } }] });
        assert_eq!(
            http.call("POST /v1/transact?partition=1", publish.to_string())
                .status,
            202
        );
    }
    cluster.node(0).stop();

    let inspect = format!(
        "inspect {} --shard 1",
        cluster.nodes()[0].data_dir.display()
    );
    assert_eq!(json_row(&cluster, &inspect)["in_transit"], 2);
    let waiting = json_rows(&cluster, &format!("{inspect} --in-transit --queue q"));
    assert_eq!(
        Vec::from_iter(waiting.iter().map(|row| &row["body"])),
        ["first", "second"]
    );
    assert!(json_rows(&cluster, &format!("{inspect} --in-transit --queue other")).is_empty());
    run(&cluster, &format!("{inspect} --queue q"))
        .fails(1, &["holds partition 1 of", "give --partition"]);

    let file = cluster.dir().join("waiting.jsonl");
    std::fs::write(
        &file,
        stdout_of(&cluster, &format!("{inspect} --in-transit --queue q")),
    )
    .expect("a file");
    cluster.restart(0);
    run(&cluster, "queue create saved").ok();
    run(
        &cluster,
        &format!("publish saved --file {} --format jsonl", file.display()),
    )
    .ok();
    assert_eq!(
        stdout_of(&cluster, "receive saved --count 2 --body"),
        "first\nsecond\n"
    );
}

#[test]
fn repeating_an_interrupted_quota_update_reaches_every_partition() {
    let cluster = Cluster::start(1, &[]);
    run(
        &cluster,
        "namespace update default --partitions 64 --shards 1 --timeout 120s",
    )
    .ok();
    runtime().block_on(async {
        let namespaces = cluster.client(s(120)).namespaces();
        let show = async |name| namespaces.show(name).await.expect("a namespace");
        let revision = show("default").await.revision;
        let quotas = Quotas {
            queues: 7,
            ..Quotas::default()
        };
        let update = || namespaces.update("default", quotas, Some(revision));
        let has_begun = async { while show("default@0").await.revision == revision {} };
        tokio::select! {
            biased;
            _ = update() => {}
            () = has_begun => {}
        }

        let conflict = update().await.expect_err("the revision has changed");
        assert_eq!(conflict.reason(), Some(&Reason::RevisionChanged));
        assert_eq!(show("default@1").await.quotas, quotas);
    });
}
