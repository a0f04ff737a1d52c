//! Tests access to the HTTP health routes. [`crate::security::users`] covers gRPC.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::harness::Cluster;
use crate::harness::root;

/// The routes that are open to health probes without credentials. Each is listed with the JSON
/// fields that it returns.
const OPEN: [(&str, &[&str]); 3] = [
    ("/livez", &["failing", "ok"]),
    ("/readyz", &["failing", "ok"]),
    ("/startupz", &["failing", "ok"]),
];

#[test]
fn unauthenticated_routes_expose_only_health_status() {
    let source = fs::read_to_string(root().join("node/net/src/http/health.rs")).expect("the edge");
    let offered = source
        .split(".route(\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next());
    let known = OPEN.iter().map(|(route, _)| *route).chain(["/metrics"]); // see `metrics.rs`
    assert_eq!(
        offered.collect::<BTreeSet<_>>(),
        known.collect(),
        "left: the routes; right: those of which this test knows who may use them"
    );

    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&["user", "create", "ada", "--admin", "--token", "t"])
        .ok();
    let node = &cluster.nodes()[0];
    for (route, expected) in OPEN {
        let (status, body) = node.get(route);
        let body: Value = serde_json::from_str(&body).expect("JSON");
        let fields: Vec<&str> = body
            .as_object()
            .expect("an object")
            .keys()
            .map(String::as_str)
            .collect();
        assert_eq!((status, &*fields), (200, expected), "{route}");
    }
    assert_eq!(node.get("/queues").0, 404);
}
