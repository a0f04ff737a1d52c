//! Tests `export` and `import` of a cluster's definitions.

use serde_json::{Value, json};

use crate::harness::{Cluster, Output};

/// Commands that give every setting a non-default value.
const SETUP: [&str; 9] = [
    "namespace create shop --max-queues 9 --max-bytes 1GiB",
    "queue create no --namespace shop --priorities --ttl 90s --trace 1MiB --auto-ack",
    "queue create z-dead --retain latest-per-key",
    "queue create orders --order key --lease 1500ms --backoff 2s..1h --jitter 0 --max-attempts 3 --on-exhausted park-key \
     --max-deaths 7 --per-key-inflight 2 --forward exhausted,expired=z-dead --route bills.* --route orders.>",
    "sub create orders audit --filter orders.* --filter-header a=1 --max-lag 50 --on-lag drop-oldest",
    "queue create 1e3 --max-length 5 --max-bytes 1000001 --on-full drop-oldest --retain for:7d --retain size:1GiB \
     --retain count:9 --retain until-done",
    "sub create 1e3 only --order total",
    "sub delete 1e3 default",
    "queue create plain",
];

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.quorate(&line.split(' ').collect::<Vec<_>>())
}

fn import(cluster: &Cluster, text: &str, more: &[&str]) -> Output {
    cluster
        .command(&[&["import", "-", "-o", "json"], more].concat())
        .stdin(text.as_bytes())
        .run()
}

/// The settings as the `list` commands show them.
fn listed_settings(cluster: &Cluster) -> Vec<Value> {
    let lists = [
        "namespace list",
        "queue list",
        "queue list --namespace shop",
        "sub list orders",
        "sub list 1e3",
    ];
    let mut all = lists
        .map(|list| run(cluster, &format!("{list} -o json")).ok().lines())
        .concat();
    for one in &mut all {
        one["created_at"].take();
        one["revision"].take();
    }
    all
}

#[test]
fn import_recreates_exported_definitions_and_is_idempotent() {
    let mut cluster = Cluster::start(1, &[]);
    SETUP.iter().for_each(|line| drop(run(&cluster, line).ok()));
    let before = listed_settings(&cluster);
    assert_eq!(
        cluster.json(&["export"])["namespaces"]["default"]["queues"]["plain"],
        json!({ "subscriptions": { "default": {} } })
    );
    for text in ["export", "export -o json"].map(|line| run(&cluster, line).ok().stdout) {
        cluster.destroy();
        cluster.start_all();
        let planned = import(&cluster, &text, &["--dry-run"]).ok().lines();
        assert_eq!(run(&cluster, "queue list -o json").ok().stdout, "");
        assert_eq!(
            import(&cluster, &text, &[]).ok().lines().len(),
            planned.len()
        );
        assert_eq!(listed_settings(&cluster), before, "{text}");
        assert_eq!(import(&cluster, &text, &[]).ok().stdout, "");
    }
}

#[test]
fn import_validates_the_whole_file_before_applying_changes() {
    let cluster = Cluster::start(1, &[]);
    run(&cluster, "queue create q --ttl 1h --max-length 5").ok();
    run(&cluster, "queue create unnamed").ok();
    let file = |queues: &str| format!("namespaces: {{ default: {{ queues: {{ {queues} }} }} }}");
    import(&cluster, &file("a: {}, q: { tll: 1h }"), &[]).fails(2, &["tll"]);
    import(&cluster, &file("a: {}, q: { ttl: soon }"), &[]).fails(2, &["soon"]);
    import(
        &cluster,
        &file("a: {}, q: { subscriptions: { default: { order: key } } }"),
        &[],
    )
    .fails(1, &["cannot be changed"]);
    // Spelling out a default value is not a change.
    let changed = import(
        &cluster,
        &file("q: { ttl: 120m, subscriptions: { default: { lease: 30s } } }"),
        &[],
    )
    .ok()
    .json();
    let changes = ["- max-length: 5", "- ttl: 1h", "+ ttl: 2h"];
    assert_eq!(
        changed,
        json!({ "action": "update", "kind": "queue", "name": "default/q", "changes": changes, "done": true })
    );
    assert_eq!(run(&cluster, "queue list -o json").ok().lines().len(), 2);
    let warned = import(&cluster, &file("q: { subscriptions: { work: {} } }"), &[])
        .ok()
        .stderr;
    assert!(
        warned.contains("default/q/default is not in the file"),
        "{warned}"
    );
}

#[test]
fn import_applies_grants_without_locking_anyone_out() {
    let cluster = Cluster::start(1, &[]);
    let file = |permissions: &str| {
        format!(
            "users: {{ shop: {{ grants: [{{ pattern: 'order*', permissions: [{permissions}] }}] }} }}"
        )
    };
    import(&cluster, &file("publish"), &[]).fails(1, &["nobody could log in"]);
    let token = cluster.path("ada.token");
    cluster
        .quorate(&[
            "user", "create", "ada", "--admin", "--token", "laptop", "--to", &token,
        ])
        .ok();
    let as_ada = ["--token-file", &token];
    import(&cluster, &file("publish, peek"), &as_ada).ok();
    import(&cluster, &file("consume, publish"), &as_ada).ok();
    let exported = cluster.json(&["export", "--token-file", &token]);
    let grant = json!({ "namespace": "default", "pattern": "order*", "permissions": ["publish", "consume"] });
    assert_eq!(exported["users"]["shop"], json!({ "grants": [grant] }));
    assert!(!exported.to_string().contains("laptop"));
    assert_eq!(
        import(&cluster, &exported.to_string(), &as_ada).ok().stdout,
        ""
    );
}

#[test]
fn import_refuses_what_a_partitioned_queue_cannot_have_before_any_change() {
    let cluster = Cluster::start(1, &[]);
    for (setting, named) in [
        ("subscriptions: {default: {limits: {rate: 5}}}", "rate"),
        (
            "subscriptions: {audit: {limits: {max-concurrency: 1}}}",
            "max-concurrency",
        ),
        ("subscriptions: {audit: {order: total}}", "total order"),
        ("options: {auto-delete: true}", "auto-delete"),
        ("options: {expires: 1h}", "expires"),
        ("options: {single-active: true}", "single-active"),
        ("options: {zero-length: true}", "ready-limit"),
        (
            "options: {dead-letter-exchange: dead}",
            "dead-letter-exchange",
        ),
    ] {
        let file = format!(
            "namespaces: {{shop: {{partitions: 2, queues: {{q: {{partitions: 2, {setting}}}}}}}}}"
        );
        for flags in [&["--dry-run"][..], &[]] {
            import(&cluster, &file, flags)
                .fails(1, &["shop/q", "a partitioned queue cannot have", named]);
        }
    }
    assert_eq!(run(&cluster, "shard list -o json").ok().lines().len(), 1);
}

#[test]
fn a_workflow_that_relies_on_its_defaults_imports_twice() {
    let cluster = Cluster::start(1, &[]);
    let file = "namespaces: { default: { queues: { w: { workflow: true, subscriptions: { default: { lease: 1m } } } } } }";
    import(&cluster, file, &[]).ok();
    assert_eq!(import(&cluster, file, &[]).ok().stdout, "");
}
