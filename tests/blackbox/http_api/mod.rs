//! Tests the HTTP API and the console on real processes.

mod browsers;
mod conformance;
mod external_suites;
mod failover;
mod idempotency;
mod inspect;
mod limits;
mod page;
mod partition_entry;
mod partitions;
mod permissions;
mod publish;
mod receive;
mod registry;
mod search;
mod status;
mod workflows;

use serde_json::Value;

use crate::harness::Cluster;
use crate::harness::curl::Curl;

const BATCH: &str = "Content-Type: application/vnd.quorate.batch+json";
const ADMIN: &str = r#"{"password":"correct horse","grants":[{"namespace":"*","pattern":"*","permissions":["admin"]}]}"#;

fn api_of(cluster: &Cluster, node: usize) -> Curl {
    Curl::new(&cluster.nodes()[node].http_addr)
}

/// One node, with the queue `q`.
fn single_node(flags: &[&str], settings: &str) -> (Cluster, Curl) {
    let cluster = Cluster::start(1, flags);
    let api = api_of(&cluster, cluster.leader());
    api.ok("PUT /v1/queues/q", settings);
    (cluster, api)
}

/// Creates the first user, and returns its token.
fn admin_token(api: &Curl) -> String {
    api.ok("PUT /v1/users/root", ADMIN);
    let made = api
        .with(&["-u", "root:correct horse"])
        .ok("POST /v1/users/root/tokens", r#"{"name":"t"}"#);
    text(&made["token"]).into()
}

fn with_token(api: &Curl, token: &str) -> Curl {
    api.header(&format!("Authorization: Bearer {token}"))
}

/// Creates a user with these grants and returns a client authenticated as that user.
fn create_user_client(api: &Curl, admin: &Curl, name: &str, grants: &Value) -> Curl {
    admin.ok(
        &format!("PUT /v1/users/{name}"),
        serde_json::json!({ "grants": grants }).to_string(),
    );
    with_token(
        api,
        text(&admin.ok(&format!("POST /v1/users/{name}/tokens"), r#"{"name":"t"}"#)["token"]),
    )
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// One field of each item of an array.
#[track_caller]
fn pluck(items: &Value, field: &str) -> Vec<Value> {
    items
        .as_array()
        .expect("an array")
        .iter()
        .map(|item| item[field].clone())
        .collect()
}

fn stats(api: &Curl) -> Value {
    api.get("/v1/queues/q/subscriptions/default")["stats"].take()
}
