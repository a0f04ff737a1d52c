//! Layering rules for the node. Cargo prevents cycles between crates; these rules cover the rest.

use super::dependencies::dependencies;
use super::sources::{assert_none, find_uses, sources};

/// The places in a folder of the service crate that import from outside `allowed`.
fn imports_outside(folder: &str, allowed: &[&str]) -> Vec<String> {
    let dir = format!("node/service/src/{folder}/");
    let mut found = Vec::new();
    for source in sources().iter().filter(|it| it.path.starts_with(&dir)) {
        for (number, line) in source.code_lines() {
            for rest in line.split("crate::").skip(1) {
                let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
                if !allowed.contains(&words.next().unwrap_or_default()) {
                    found.push(format!("{}:{number}: {rest}", source.path));
                }
            }
        }
    }
    found
}

#[test]
fn cluster_and_shards_import_only_lower_layers() {
    for (folder, allowed) in [
        ("cluster", ["cluster", "shards"]),
        ("shards", ["shards", "clock"]),
    ] {
        assert_none(
            &imports_outside(folder, &allowed),
            "the service uses the cluster, and both use the shards",
        );
        assert!(
            !imports_outside(folder, &[]).is_empty(),
            "the rule sees {folder}"
        );
    }
}

#[test]
fn protocols_use_only_the_service() {
    let below = [
        "quorate_service::shards",
        "quorate_service::cluster",
        "quorate_storage",
    ];
    let mut found = find_uses(&below, &[]);
    assert!(!found.is_empty(), "the rule sees the server's imports");
    found.retain(|place| place.starts_with("node/net/") || place.starts_with("node/protocols/"));
    assert_none(
        &found,
        "a protocol translates: ask the service for the rest",
    );
    for protocol in ["amqp", "gateway", "grpc", "http", "kafka", "mqtt", "stomp"] {
        let needs = dependencies(&format!("node/protocols/{protocol}"));
        assert!(
            !needs.contains("quorate-node"),
            "{protocol} depends on the server"
        );
    }
}

#[test]
fn protocols_neither_merge_partitions_nor_create_budgets() {
    let mut found = find_uses(
        &[
            "merge::changed",
            "merge::latest",
            "merge::consumers",
            "Budget::new",
        ],
        &[],
    );
    assert!(!found.is_empty(), "the rule sees the service's code");
    found.retain(|place| place.starts_with("node/protocols/"));
    assert_none(&found, "use the service's `fanout` module and its budgets");
}

#[test]
fn replica_state_imports_no_request_handler() {
    assert_none(
        &imports_outside("served", &["budgets", "cluster", "error", "shards"]),
        "the handlers use `served`, so an import in the other direction is a cycle",
    );
}

#[test]
fn service_knows_no_protocol() {
    let needs = dependencies("node/service");
    for name in ["tonic", "quorate-proto", "axum", "http"] {
        assert!(!needs.contains(name), "the service depends on {name}");
    }
}
