//! Tests through a follower that every route in the OpenAPI spec requires its expected permission.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{admin_token, api_of, create_user_client, with_token};
use crate::harness::curl::{Curl, Reply};
use crate::harness::{Cluster, poll_until, s};
use Needs::{Admin, AnyGrant, Anyone, Filtered, Grant, PeekOrConsume, ReadAndWrite, User};

#[derive(Clone, Copy)]
enum Needs {
    Anyone,
    User,
    /// Any user may call the route, but sees only what their grants cover.
    Filtered,
    AnyGrant,
    Grant(&'static str),
    /// Needs `peek` or `consume`, because a worker reads the workflow journals that it replays.
    PeekOrConsume,
    /// Needs both `peek` and `publish`.
    ReadAndWrite,
    Admin,
}

const PERMISSIONS: [&str; 5] = ["publish", "consume", "peek", "redrive", "manage"];
const EVENT: &str = r#"{"specversion":"1.0","id":"1","source":"s","type":"t"}"#;
const SCHEDULE: &str = r#"{"cron":"0 0 1 1 *","queue":"q","message":{"body":""}}"#;

#[rustfmt::skip]
const ROUTES: &[(&str, &str, Needs)] = &[
    ("GET /v1/openapi.json", "", Anyone),
    ("GET /v1/cluster", "", User),
    ("GET /v1/shards", "", User),
    ("GET /v1/session", "", User),
    ("POST /v1/session", "", User),
    ("DELETE /v1/session", "", User),
    ("GET /v1/queues", "", Filtered),
    ("GET /v1/overview", "", Filtered),
    ("GET /v1/rates", "", Filtered),
    ("GET /v1/search", "", Filtered),
    ("GET /v1/consumers", "", Filtered),
    ("GET /v1/namespaces", "", Filtered),
    ("GET /v1/queues/{queue}", "", AnyGrant),
    ("GET /v1/queues/{queue}/subscriptions", "", AnyGrant),
    ("GET /v1/queues/{queue}/subscriptions/{subscription}", "", AnyGrant),
    ("GET /v1/queues/{queue}/subscriptions/{subscription}/explain", "", AnyGrant),
    ("GET /v1/queues/{queue}/subscriptions/{subscription}/consumers", "", AnyGrant),
    ("GET /v1/queues/{queue}/subscriptions/{subscription}/rates", "", AnyGrant),
    ("GET /v1/queues/{queue}/options", "", AnyGrant),
    ("GET /v1/exchanges", "", AnyGrant),
    ("GET /v1/exchanges/{exchange}/bindings", "", AnyGrant),
    ("GET /v1/schedules", "", AnyGrant),
    ("GET /v1/connections", "", AnyGrant),
    ("GET /v1/kafka-groups", "", AnyGrant),
    ("POST /v1/queues/{queue}/messages", "x", Grant("publish")),
    ("POST /v1/queues/{queue}/events", EVENT, Grant("publish")),
    ("POST /v1/publish/{subject}", "x", Grant("publish")),
    ("POST /v1/transact", r#"{"put":[{"key":"k","value":""}]}"#, Grant("publish")),
    ("POST /v1/events/{name}", "1", Grant("publish")),
    ("PUT /v1/kv/{key}", "x", Grant("publish")),
    ("DELETE /v1/kv/{key}", "", Grant("publish")),
    ("DELETE /v1/kv", "", ReadAndWrite),
    ("PUT /v1/schedules/{schedule}", SCHEDULE, Grant("publish")),
    ("POST /v1/schedules/{schedule}/pause", "", Grant("publish")),
    ("POST /v1/schedules/{schedule}/resume", "", Grant("publish")),
    ("DELETE /v1/schedules/{schedule}", "", Grant("publish")),
    ("POST /v1/queues/{queue}/receive", "", Grant("consume")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/receive", "", Grant("consume")),
    ("POST /v1/queues/{queue}/settle", r#"[{"lease":"q:1:1"}]"#, Grant("consume")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/settle", r#"[{"lease":"q:1:1"}]"#, Grant("consume")),
    ("GET /v1/queues/{queue}/messages", "", Grant("peek")),
    ("GET /v1/queues/{queue}/ids/{id}", "", Grant("peek")),
    ("DELETE /v1/queues/{queue}/ids/{id}", "", Grant("manage")),
    ("PUT /v1/queues/{queue}/subscriptions/{subscription}/options", "{}", Grant("manage")),
    ("GET /v1/queues/{queue}/subscriptions/{subscription}/messages", "", Grant("peek")),
    ("GET /v1/queues/{queue}/subscriptions/{subscription}/parked", "", Grant("peek")),
    ("GET /v1/queues/{queue}/messages/{position}", "", Grant("peek")),
    ("GET /v1/queues/{queue}/messages/{position}/body", "", Grant("peek")),
    ("GET /v1/queues/{queue}/messages/{position}/trace", "", Grant("peek")),
    ("GET /v1/kv", "", Grant("peek")),
    ("GET /v1/kv/{key}", "", Grant("peek")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/parked/redrive", "", Grant("redrive")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/parked/discard", "", Grant("redrive")),
    ("GET /v1/producers", "", Grant("manage")),
    ("PATCH /v1/queues/{queue}/messages/{position}", r#"{"deliver_at":"2001-01-01T00:00:00Z"}"#, Grant("manage")),
    ("DELETE /v1/queues/{queue}/messages/{position}", "", Grant("manage")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/pause", "", Grant("manage")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/resume", "", Grant("manage")),
    ("POST /v1/queues/{queue}/subscriptions/{subscription}/seek", r#"{"to":"latest"}"#, Grant("manage")),
    ("PUT /v1/queues/{queue}/subscriptions/{subscription}", "", Grant("manage")),
    ("DELETE /v1/queues/{queue}/subscriptions/{subscription}", "", Grant("manage")),
    ("POST /v1/queues/{queue}/purge", "", Grant("manage")),
    ("PUT /v1/queues/{queue}", "", Grant("manage")),
    ("PUT /v1/queues/{queue}/partitions", r#"{"partitions":2,"remap_keys":true}"#, Grant("manage")),
    ("DELETE /v1/queues/{queue}", "", Grant("manage")),
    ("PUT /v1/workflows/{workflow}", "", Grant("manage")),
    ("PUT /v1/workflows/{workflow}/runs/{id}", "", Grant("publish")),
    ("GET /v1/workflows/{workflow}/runs", "", Grant("peek")),
    ("GET /v1/workflows/{workflow}/runs/{id}", "", PeekOrConsume),
    ("POST /v1/workflows/{workflow}/runs/{id}/events/{event}", "", Grant("publish")),
    ("POST /v1/workflows/{workflow}/runs/{id}/resume", "", Grant("redrive")),
    ("POST /v1/workflows/{workflow}/runs/{id}/cancel", "", Grant("manage")),
    ("GET /v1/audit", "", Admin),
    ("GET /v1/cluster/load", "", Admin),
    ("DELETE /v1/shards/{shard}/pin", "", Admin),
    ("PUT /v1/cluster/balancing", r#"{"paused":false}"#, Admin),
    ("POST /v1/shards/{shard}/move", r#"{"from":"a","to":"b"}"#, Admin),
    ("POST /v1/cluster/leader", "", Admin),
    ("PATCH /v1/cluster/members/{member}", r#"{"drained":false}"#, Admin),
    ("DELETE /v1/cluster/members/{member}", "", Admin),
    ("PUT /v1/namespaces/{name}", "", Admin),
    ("PUT /v1/namespaces/{name}/partitions", r#"{"partitions":2,"shards":1}"#, Admin),
    ("DELETE /v1/namespaces/{name}", "", Admin),
    ("GET /v1/users", "", Admin),
    ("PUT /v1/users/{user}", "", Admin),
    ("GET /v1/users/{user}", "", Admin),
    ("PATCH /v1/users/{user}", r#"{"password":"long enough"}"#, Admin),
    ("POST /v1/users/{user}/tokens", r#"{"name":"t"}"#, Admin),
    ("DELETE /v1/users/{user}/tokens/{token}", "", Admin),
    ("DELETE /v1/users/{user}", "", Admin),
];

fn call(api: &Curl, route: &str, body: &str) -> Reply {
    let part = |part: &str| match part {
        "{queue}" => "q".to_owned(),
        "{subscription}" => "default".into(),
        "{position}" | "{shard}" => "1".into(),
        "{exchange}" => "amq.topic".into(),
        _ => part.replace(['{', '}'], ""),
    };
    let api = if body == EVENT {
        api.header("Content-Type: application/cloudevents+json")
    } else {
        api.clone()
    };
    let query = match route {
        "DELETE /v1/kv" => "?prefix=k",
        "GET /v1/search" => "?text=x",
        _ => "",
    };
    api.call(
        &(route.split('/').map(part).collect::<Vec<_>>().join("/") + query),
        body,
    )
}

fn grants(namespace: &str, permissions: &[&str]) -> Value {
    let grant = |resource: &str, pattern: &str, allowed: &[&str]| {
        let given: Vec<_> = permissions
            .iter()
            .filter(|one| allowed.contains(one))
            .collect();
        let grant = json!({ "namespace": namespace, "resource": resource, "pattern": pattern, "permissions": given });
        (!given.is_empty()).then_some(grant)
    };
    let all = [
        grant("queue", "*", &PERMISSIONS),
        grant("subject", ">", &["publish"]),
        grant("key", "*", &["publish", "peek"]),
    ];
    all.into_iter().flatten().collect()
}

/// The routes in the OpenAPI spec.
fn documented_routes(api: &Curl) -> BTreeSet<String> {
    let paths = api.get("/v1/openapi.json")["paths"].take();
    let routes = paths
        .as_object()
        .expect("paths")
        .iter()
        .flat_map(|(path, item)| {
            item.as_object()
                .expect("methods")
                .keys()
                .map(move |method| format!("{} {path}", method.to_uppercase()))
        });
    routes.collect()
}

/// Creates resources, so that the routes that filter their results by permission have something to
/// return.
fn populate_cluster(admin: &Curl) {
    admin.ok(
        "PUT /v1/queues/q",
        r#"{"trace_bytes":65536,"routes":["subject"],"lease_ms":600000}"#,
    );
    admin.ok("POST /v1/queues/q/messages", "x");
    admin.ok("POST /v1/queues/q/receive", "");
    poll_until("a sample", s(30), || {
        has_visible_items(&admin.get("/v1/rates")).then_some(())
    });
}

fn has_visible_items(answer: &Value) -> bool {
    let answer = answer.to_string();
    ["\"q\"", "\"default\"", "\"length\":1"]
        .iter()
        .any(|sign| answer.contains(sign))
}

#[test]
fn every_route_needs_its_permission() {
    let cluster = Cluster::start(3, &[]);
    let api = api_of(&cluster, cluster.follower());
    assert_eq!(
        ROUTES
            .iter()
            .map(|(route, ..)| (*route).to_owned())
            .collect::<BTreeSet<_>>(),
        documented_routes(&api)
    );
    let admin = with_token(&api, &admin_token(&api));
    populate_cluster(&admin);
    let stranger = create_user_client(&api, &admin, "stranger", &grants("elsewhere", &PERMISSIONS));
    let all = create_user_client(&api, &admin, "all", &grants("default", &PERMISSIONS));
    let with_and_without = BTreeMap::from(PERMISSIONS.map(|one| {
        let others: Vec<&str> = PERMISSIONS
            .into_iter()
            .filter(|other| *other != one)
            .collect();
        let with = create_user_client(&api, &admin, one, &grants("default", &[one]));
        (
            one,
            (
                with,
                create_user_client(
                    &api,
                    &admin,
                    &format!("no-{one}"),
                    &grants("default", &others),
                ),
            ),
        )
    }));
    for &(route, body, needs) in ROUTES {
        let (allowed, denied) = match needs {
            Anyone => (&api, vec![]),
            User | Filtered => (&stranger, vec![]),
            AnyGrant => (&with_and_without["redrive"].0, vec![&stranger]),
            Grant(one) => (
                &with_and_without[one].0,
                vec![&stranger, &with_and_without[one].1],
            ),
            PeekOrConsume => (
                &with_and_without["peek"].0,
                vec![
                    &stranger,
                    &with_and_without["publish"].0,
                    &with_and_without["manage"].0,
                ],
            ),
            ReadAndWrite => (&all, vec![&stranger, &with_and_without["peek"].1]),
            Admin => (&admin, vec![&all]),
        };
        if !matches!(needs, Anyone) {
            assert_eq!(call(&api, route, body).status, 401, "{route}");
        }
        denied
            .into_iter()
            .for_each(|caller| assert_eq!(call(caller, route, body).status, 403, "{route}"));
        // Name an unknown member: a real transfer would make the later routes wait for the new
        // leader.
        let body = if route.ends_with("/leader") {
            r#"{"to":"nobody"}"#
        } else {
            body
        };
        let reply = call(allowed, route, body);
        assert_matches!(reply.status, 200..300 | 404 | 409, "{route}: {reply:?}");
        if matches!(needs, Filtered) {
            assert!(
                !has_visible_items(&reply.json())
                    && has_visible_items(&call(&all, route, body).json()),
                "{route}"
            );
        }
    }
}

#[test]
fn discarding_parked_messages_by_reason_needs_peek_and_redrive_permissions() {
    let (_cluster, api) = super::single_node(&[], "");
    let admin = with_token(&api, &admin_token(&api));
    let statuses = [&["peek"][..], &["redrive"], &["peek", "redrive"]].map(|permissions| {
        let caller = create_user_client(
            &api,
            &admin,
            &permissions.concat(),
            &grants("default", permissions),
        );
        caller
            .call(
                "POST /v1/queues/q/subscriptions/default/parked/discard",
                r#"{"reason":""}"#,
            )
            .status
    });
    assert_eq!(statuses, [403, 403, 200]);
}
