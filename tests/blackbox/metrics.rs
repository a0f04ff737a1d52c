//! Tests the Prometheus `/metrics` endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::harness::root;
use crate::harness::{Cluster, poll_until, s};

/// The values on a metrics page, by series.
fn parse_series(page: &str) -> BTreeMap<String, f64> {
    let lines = page.lines().filter(|line| !line.starts_with('#'));
    let read = |line: &str| {
        let (name, value) = line.rsplit_once(' ').expect("a figure");
        (name.to_owned(), value.parse().expect("a number"))
    };
    lines.map(read).collect()
}

/// The metric names declared by a page's `# TYPE` lines.
fn declared_names(page: &str) -> BTreeSet<String> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let name = |of: &str| {
        let (name, kind) = of.split_once(' ').expect("a type");
        if kind == "counter" {
            format!("{name}_total")
        } else {
            name.to_owned()
        }
    };
    types.map(name).collect()
}

#[test]
fn every_node_exports_the_documented_metrics() {
    let cluster = Cluster::start(3, &[]);
    cluster
        .quorate(&[
            "queue",
            "create",
            "orders",
            "--max-length",
            "3",
            "--max-bytes",
            "1MiB",
        ])
        .ok();
    cluster
        .command(&["publish", "orders", "--file", "-"])
        .stdin(b"a\nb\nc\n")
        .run()
        .ok();
    cluster
        .quorate(&["publish", "orders", "d"])
        .fails(1, &["QUEUE_FULL"]);
    cluster
        .quorate(&["queue", "purge", "none"])
        .fails(1, &["UNKNOWN_QUEUE"]);
    cluster.quorate(&["receive", "orders", "--count", "1"]).ok();
    cluster.quorate(&["kv", "put", "key", "value"]).ok();
    cluster
        .quorate(&["queue", "create", "checkout", "--workflow"])
        .ok();
    let leader = cluster.leader();
    let (status, page) = cluster.nodes()[leader].get("/metrics");
    assert_eq!(status, 200);
    assert!(page.ends_with("# EOF\n"), "{page}");
    let documented = fs::read_to_string(root().join("docs/metrics.md")).expect("the page");
    let rows = documented
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    // This metric needs a Kafka group: `tests/kafka/protocol/test_lag.py` checks it.
    let rows = rows.filter(|name| *name != "quorate_kafka_group_lag");
    assert_eq!(
        declared_names(&page),
        rows.map(str::to_owned).collect(),
        "left: the node's; right: documented"
    );

    let found = parse_series(&page);
    let figure = |name: &str| {
        *found
            .get(name)
            .unwrap_or_else(|| panic!("no {name} in {page}"))
    };
    let of = r#"{shard="0",queue_namespace="default",queue="orders",subscription="default"}"#;
    assert_eq!(figure(&format!("quorate_queue_length{of}")), 2.0);
    assert_eq!(figure(&format!("quorate_queue_ready{of}")), 2.0);
    assert_eq!(
        figure(&format!("quorate_queue_acknowledged_total{of}")),
        1.0
    );
    assert_eq!(figure(&format!("quorate_queue_failed_total{of}")), 0.0);
    let of = r#"{shard="0",queue_namespace="default",queue="orders"}"#;
    assert_eq!(figure(&format!("quorate_queue_published_total{of}")), 3.0);
    assert_eq!(figure(&format!("quorate_queue_length_max{of}")), 3.0);
    assert_eq!(
        figure(&format!("quorate_queue_max_bytes{of}")),
        1024.0 * 1024.0
    );
    assert_eq!(figure("quorate_published_messages_total"), 3.0);
    assert!(
        found
            .iter()
            .any(|(name, used)| name.contains(r#"resource="keys""#) && *used == 1.0),
        "{page}"
    );
    assert_eq!(
        figure(r#"quorate_connections{port="http"}"#),
        1.0,
        "this one"
    );
    assert_eq!(
        figure(r#"quorate_refused_batches_total{reason="QUEUE_FULL"}"#),
        1.0
    );
    // The failed purge command made three calls, and all were refused: the purge itself, a check
    // whether only one partition lacks the queue, and a check that the server supports workflows.
    assert_eq!(
        figure(r#"quorate_refused_calls_total{reason="UNKNOWN_QUEUE"}"#),
        3.0
    );
    assert_eq!(figure("quorate_delivery_seconds_count"), 1.0);
    assert_eq!(figure(r#"quorate_leader{shard="0"}"#), 1.0);
    assert_eq!(figure(r#"quorate_members{shard="0",role="voter"}"#), 3.0);
    assert_eq!(
        figure(r#"quorate_publish_seconds_bucket{le="+Inf"}"#),
        figure("quorate_publish_seconds_count")
    );
    let (_, follower) = cluster.nodes()[cluster.follower()].get("/metrics");
    assert!(
        !follower.contains("queue="),
        "the leader alone tells of queues"
    );
    assert_eq!(parse_series(&follower)[r#"quorate_leader{shard="0"}"#], 0.0);
}

#[test]
fn leader_metrics_show_an_unresponsive_member() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let dead = cluster.follower();
    let of = format!(
        r#"{{shard="0",member="{}",role="voter"}}"#,
        cluster.nodes()[dead].name
    );
    let answers = |cluster: &Cluster| {
        parse_series(&cluster.nodes()[leader].get("/metrics").1)
            [&format!("quorate_member_answers{of}")]
    };
    assert_eq!(answers(&cluster), 1.0);
    cluster.kill(dead);
    poll_until("the leader to miss it", s(10), || {
        (answers(&cluster) == 0.0).then_some(())
    });
}

#[test]
fn elections_and_changes_of_the_leader_are_counted() {
    let cluster = Cluster::start(3, &[]);
    let counted = |index: usize| {
        let found = parse_series(&cluster.nodes()[index].get("/metrics").1);
        ["elections", "leader_changes"]
            .map(|name| found[&format!(r#"quorate_{name}_total{{shard="0"}}"#)])
    };
    let next = cluster.follower();
    let before = [0, 1, 2].map(counted);
    cluster
        .quorate(&["cluster", "transfer-leader", &cluster.nodes()[next].name])
        .ok();
    poll_until("all to have seen it", s(10), || {
        let now = [0, 1, 2].map(counted);
        let grew = |index: usize, of: usize| now[index][of] > before[index][of];
        (grew(next, 0) && (0..3).all(|index| grew(index, 1))).then_some(())
    });
}

/// The number of series is capped, so that many queues do not make scrapes expensive.
#[test]
fn subscriptions_with_the_largest_backlogs_get_metric_series() {
    let cluster = Cluster::start(1, &["--metrics-subscriptions-max", "2"]);
    for (queue, length) in [("one", 1), ("three", 3), ("none", 0), ("two", 2)] {
        cluster
            .quorate(&["queue", "create", queue, "--max-length", "9"])
            .ok();
        (0..length).for_each(|_| drop(cluster.quorate(&["publish", queue, "m"]).ok()));
    }
    let (_, page) = cluster.nodes()[0].get("/metrics");
    let found = parse_series(&page);
    assert_eq!(
        found[r#"quorate_queues{shard="0"}"#], 4.0,
        "all are counted"
    );
    let lengths = found
        .iter()
        .filter(|(name, _)| name.starts_with("quorate_queue_length{"));
    assert_eq!(
        lengths.map(|(_, length)| *length).collect::<Vec<_>>(),
        [3.0, 2.0]
    );
    assert!(!page.contains("queue=\"one\""), "{page}");
    let others = ["subscriptions", "length", "parked"];
    let others = others.map(|what| found[&format!(r#"quorate_other_{what}{{shard="0"}}"#)]);
    assert_eq!(others, [2.0, 1.0, 0.0]);
}

/// Once users exist, anonymous callers see node metrics but no queue metrics.
#[test]
fn queue_metrics_respect_permissions() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "secret"]).ok();
    cluster.quorate(&["queue", "create", "open"]).ok();
    let node = &cluster.nodes()[0];
    assert!(node.get("/metrics").1.contains("secret"));
    let admin =
        cluster.json(&["user", "create", "ada", "--admin", "--token", "t"])["token"].clone();
    let (status, page) = node.get("/metrics");
    assert_eq!(
        (
            status,
            page.contains("secret"),
            page.contains("quorate_ready")
        ),
        (200, false, true)
    );
    let with =
        |token: &str| node.get_with("/metrics", &[("authorization", &format!("Bearer {token}"))]);
    assert_eq!(with("qrt_wrong").0, 401);
    let admin = admin.as_str().expect("a token").to_owned();
    assert!(with(&admin).1.contains("secret"));
    let file = cluster.file("admin.token", &admin);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("a mode");
    let as_admin = |args: &[&str]| {
        cluster
            .quorate(&[args, &["--token-file", &file, "-o", "json"]].concat())
            .ok()
    };
    let watcher =
        as_admin(&["user", "create", "prometheus", "--token", "t"]).json()["token"].clone();
    as_admin(&["grant", "add", "prometheus", "peek", "open"]);
    // Expired and revoked tokens are rejected like unknown ones.
    let token = |name: &str, ttl: &str| {
        let made = as_admin(&["token", "create", "prometheus", name, "--ttl", ttl]).json()["token"]
            .clone();
        made.as_str().expect("a token").to_owned()
    };
    let over = token("over", "1s");
    let revoked = token("revoked", "1h");
    assert_eq!((with(&over).0, with(&revoked).0), (200, 200));
    as_admin(&["token", "revoke", "prometheus", "revoked"]);
    assert_eq!(with(&revoked).0, 401);
    poll_until("the end of a token", s(10), || {
        (with(&over).0 == 401).then_some(())
    });
    let page = with(watcher.as_str().expect("a token")).1;
    assert_eq!(
        (page.contains("secret"), page.contains("queue=\"open\"")),
        (false, true)
    );
}
