//! Tests the schema registry through Confluent's API and the command line.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{admin_token, api_of, create_user_client, pluck, with_token};
use crate::harness::curl::{Curl, Reply};
use crate::harness::{Cluster, poll_until, s};
use crate::shards::run;

fn registry_of(cluster: &Cluster, node: usize, namespace: &str) -> Curl {
    let address = &cluster.nodes()[node].http_addr;
    Curl::new(&format!("{address}/registry/{namespace}"))
}

fn single_node() -> (Cluster, Curl) {
    let cluster = Cluster::start(1, &[]);
    let registry = registry_of(&cluster, cluster.leader(), "default");
    (cluster, registry)
}

/// An Avro record of `int` fields without defaults, as the body of a request.
fn avro_record_request(name: &str, fields: &[&str]) -> Value {
    let fields = Vec::from_iter(fields.iter().map(|it| json!({ "name": it, "type": "int" })));
    let schema = json!({ "type": "record", "name": name, "fields": fields });
    json!({ "schema": schema.to_string() })
}

/// A record with a field of the type `Money`, from version 1 of the subject `money`.
fn order_schema_request() -> Value {
    let fields = json!([{ "name": "total", "type": "Money" }]);
    let schema = json!({ "type": "record", "name": "Order", "fields": fields });
    let reference = json!({ "name": "Money", "subject": "money", "version": 1 });
    json!({ "schema": schema.to_string(), "references": [reference] })
}

fn post(registry: &Curl, subject: &str, body: &Value) -> Reply {
    registry.call(
        &format!("POST /subjects/{subject}/versions"),
        body.to_string(),
    )
}

#[track_caller]
fn register(registry: &Curl, subject: &str, body: &Value) -> u64 {
    let reply = post(registry, subject, body);
    reply.json()["id"]
        .as_u64()
        .unwrap_or_else(|| panic!("{reply:?}"))
}

#[track_caller]
fn assert_code(reply: &Reply, code: u64) {
    let status = if code < 1000 { code } else { code / 100 };
    let found = (u64::from(reply.status), reply.json()["error_code"].as_u64());
    assert_eq!(found, (status, Some(code)), "{reply:?}");
}

#[track_caller]
fn assert_error(reply: &Reply, code: u64, text: &str) {
    assert_code(reply, code);
    assert!(reply.body.contains(text), "{reply:?}");
}

#[test]
fn equal_schemas_share_an_id_across_spellings_and_subjects() {
    let cluster = Cluster::start(3, &[]);
    let registry = registry_of(&cluster, cluster.follower(), "default");
    let plain = json!({ "schema": r#"{"type":"array","items":"int"}"# });
    let saved =
        json!({ "schema": "\u{feff}{\r\n \"items\": \"int\",\r\n \"type\": \"array\"\r\n}\r\n" });
    poll_until("the follower knows its leader", s(30), || {
        (registry.call("GET /subjects", "").status == 200).then_some(())
    });
    assert_eq!(register(&registry, "a", &plain), 1);
    assert_eq!(register(&registry, "a", &saved), 1);
    assert_eq!(register(&registry, "b%2F%C3%A9", &saved), 1);
    assert_eq!(registry.get("/subjects?unknown=1"), json!(["a", "b/é"]));
    assert_eq!(registry.get("/subjects/a/versions"), json!([1]));
    assert_eq!(registry.get("/schemas/ids/1"), plain);
    assert_eq!(registry.get("/schemas/ids/1/subjects"), json!(["a", "b/é"]));
    let found = registry.ok("POST /subjects/a?normalize=False", saved.to_string());
    assert_eq!(found, registry.get("/subjects/a/versions/latest"));

    for (request, code) in [
        ("GET /subjects/c/versions", 40401),
        ("GET /subjects/a/versions/2", 40402),
        ("GET /subjects/a/versions/0", 42202),
        ("GET /schemas/ids/2", 40403),
        ("GET /config/a", 40408),
        ("GET /associations/resources/-/a", 404),
    ] {
        assert_code(&registry.call(request, ""), code);
    }
    let mistyped = registry_of(&cluster, cluster.follower(), "shpo");
    let refused = mistyped.call("GET /subjects/a/versions", "");
    assert_error(&refused, 422, "UNKNOWN_NAMESPACE");
}

#[test]
fn level_decides_which_versions_a_change_must_fit() {
    let (_cluster, registry) = single_node();
    register(&registry, "s", &avro_record_request("R", &["a"]));
    let wider = avro_record_request("R", &["a", "b"]);
    assert_error(
        &post(&registry, "s", &wider),
        409,
        "cannot read version 1: /b",
    );
    let check = "POST /compatibility/subjects/s/versions/latest?verbose=True";
    assert_eq!(
        registry.ok(check, wider.to_string())["is_compatible"],
        false
    );

    registry.ok("PUT /config", r#"{"compatibility":"FORWARD"}"#);
    assert_eq!(registry.ok(check, wider.to_string())["is_compatible"], true);
    assert_eq!(register(&registry, "s", &wider), 2);

    let only_b = avro_record_request("R", &["b"]);
    registry.ok(
        "PUT /config/s",
        r#"{"compatibility":"BACKWARD_TRANSITIVE"}"#,
    );
    assert_error(&post(&registry, "s", &only_b), 409, "version 1");
    registry.ok("PUT /config/s", r#"{"compatibility":"BACKWARD"}"#);
    assert_eq!(register(&registry, "s", &only_b), 3);
    assert_code(
        &registry.call("PUT /config", r#"{"compatibility":"SOME"}"#),
        42203,
    );
}

#[test]
fn unsupported_and_oversized_requests_store_nothing() {
    let (_cluster, registry) = single_node();
    let with_doc = |bytes: usize| {
        let schema = json!({ "description": "é".repeat(bytes / 2) });
        json!({ "schemaType": "JSON", "schema": schema.to_string() })
    };
    let from_file = json!({ "schemaType": "JSON", "schema": r#"{"$ref":"file:///etc/hostname"}"# });
    let with_rules =
        json!({ "schema": "\"int\"", "ruleSet": { "domainRules": [{ "name": "pii" }] } });
    for body in [
        json!({ "schema": "{" }),
        order_schema_request(),
        with_doc(256 << 10),
        from_file,
        with_rules,
    ] {
        assert_code(&post(&registry, "s", &body), 42201);
    }
    assert_error(
        &post(&registry, ":.context:s", &avro_record_request("R", &[])),
        400,
        "contexts",
    );
    assert_eq!(registry.get("/subjects?deleted=true"), json!([]));

    // This schema is so large that it is split across four KV keys. The splits fall inside
    // multi-byte characters.
    let large = with_doc(255 << 10);
    assert_eq!(register(&registry, "s", &large), 1);
    assert_eq!(registry.get("/schemas/ids/1"), large);
}

#[test]
fn deletion_respects_references_and_never_frees_an_id() {
    let (cluster, _) = single_node();
    run(&cluster, "namespace create shop").ok();
    let registry = registry_of(&cluster, 0, "shop");
    register(
        &registry,
        "money",
        &avro_record_request("Money", &["cents"]),
    );
    register(&registry, "orders", &order_schema_request());
    assert_eq!(
        registry.get("/subjects/money/versions/1/referencedby"),
        json!([2])
    );
    assert_code(&registry.call("DELETE /subjects/money", ""), 42206);
    assert_code(
        &registry.call("DELETE /subjects/orders?permanent=true", ""),
        40405,
    );

    assert_eq!(
        registry.ok("DELETE /subjects/orders/versions/latest", ""),
        1
    );
    assert_eq!(registry.ok("DELETE /subjects/money", ""), json!([1]));
    assert_eq!(registry.get("/subjects"), json!([]));
    assert_eq!(registry.get("/schemas/ids/2"), order_schema_request());
    assert_code(
        &registry.call("DELETE /subjects/money?permanent=true", ""),
        42206,
    );
    assert_ne!(run(&cluster, "namespace delete shop").code, 0);

    registry.ok("DELETE /subjects/orders?permanent=true", "");
    registry.ok("DELETE /subjects/money?permanent=true", "");
    assert_code(&registry.call("GET /schemas/ids/2", ""), 40403);
    assert_eq!(
        register(
            &registry,
            "money",
            &avro_record_request("Money", &["cents"])
        ),
        3
    );
    run(&cluster, "schema delete money --permanent --namespace shop").ok();
    run(&cluster, "namespace delete shop").ok();
}

#[test]
fn import_keeps_ids_and_needs_its_mode() {
    let (_cluster, registry) = single_node();
    let numbered = |name: &str, id: u32, version: u32| json!({ "schema": avro_record_request(name, &[])["schema"], "id": id, "version": version });
    assert_code(&post(&registry, "s", &numbered("A", 100, 7)), 42205);
    registry.ok("PUT /mode/s", r#"{"mode":"IMPORT"}"#);
    for _ in 0..2 {
        assert_eq!(register(&registry, "s", &numbered("A", 100, 7)), 100);
    }
    assert_eq!(register(&registry, "s", &numbered("B", 50, 3)), 50);
    for body in [
        numbered("C", 100, 8),
        numbered("C", 101, 7),
        avro_record_request("C", &[]),
    ] {
        assert_code(&post(&registry, "s", &body), 42205);
    }
    assert_eq!(registry.get("/subjects/s/versions"), json!([3, 7]));
    assert_eq!(
        register(&registry, "other", &avro_record_request("C", &[])),
        101
    );

    registry.ok("PUT /mode", r#"{"mode":"READONLY"}"#);
    assert_code(
        &post(&registry, "third", &avro_record_request("D", &[])),
        42205,
    );
    assert_code(&registry.call("DELETE /subjects/other", ""), 42205);
}

#[test]
fn grants_of_a_queue_cover_its_subjects_and_changes_are_audited() {
    let (cluster, registry) = single_node();
    let api = api_of(&cluster, 0);
    let token = admin_token(&api);
    let admin = with_token(&api, &token);
    let login = |name: &str, namespace: &str, permission: &str| {
        let grant =
            json!({ "namespace": namespace, "pattern": "orders", "permissions": [permission] });
        create_user_client(&registry, &admin, name, &json!([grant]))
    };
    let writer = login("writer", "default", "publish");
    let reader = login("reader", "default", "consume");
    let stranger = login("stranger", "other", "manage");

    let schema = avro_record_request("R", &[]);
    register(&writer, "orders-value", &schema);
    writer.ok(
        "PUT /config/orders-value",
        r#"{"compatibility":"BACKWARD"}"#,
    );
    assert_eq!(reader.get("/schemas/ids/1"), schema);
    assert_code(&registry.call("GET /schemas/ids/1", ""), 401);
    let imported = json!({ "schema": schema["schema"], "id": 9 });
    for refused in [
        stranger.call("GET /schemas/ids/1", ""),
        post(&reader, "orders-key", &schema),
        post(&writer, "bills-value", &schema),
        post(&writer, "orders-key", &imported),
        writer.call("PUT /config/orders-value", r#"{"compatibility":"NONE"}"#),
        writer.call("PUT /config/orders-key", r#"{"compatibility":"NONE"}"#),
        writer.call("PUT /config", r#"{"compatibility":"NONE"}"#),
        writer.call("DELETE /subjects/orders-value", ""),
    ] {
        assert_code(&refused, 403);
    }
    admin
        .call("PUT /v1/kv/%24kafka%2Fschema%2Fstate", "x")
        .fails(400, "reserved");

    // The user `writer` only set the compatibility level that was already the default. That request
    // must not have given the subject a setting of its own.
    assert_code(&writer.call("GET /config/orders-value", ""), 40408);
    let owner = login("owner", "default", "manage");
    owner.ok("PUT /config/orders-value", r#"{"compatibility":"NONE"}"#);
    owner.ok("DELETE /subjects/orders-value", "");
    let audit = admin.get("/v1/audit");
    let mut actions = pluck(&audit["records"], "action");
    actions.retain(|it| it.to_string().contains("schema"));
    assert_eq!(
        actions,
        ["register-schema", "configure-schemas", "delete-schema"]
    );
}

#[test]
fn quota_refuses_new_schemas_but_not_known_ones_or_deletions() {
    let (cluster, registry) = single_node();
    register(&registry, "s", &avro_record_request("R", &["a"]));
    run(&cluster, "namespace update default --max-bytes 1").ok();
    assert_error(
        &post(&registry, "t", &avro_record_request("T", &[])),
        422,
        "QUOTA_REACHED",
    );
    assert_eq!(
        register(&registry, "s", &avro_record_request("R", &["a"])),
        1
    );
    run(&cluster, "schema delete s --permanent").ok();
}

#[test]
fn racing_registrations_get_different_ids_across_leader_kills() {
    const RACERS: usize = 6;
    const EACH: usize = 12;
    let mut cluster = Cluster::start(3, &[]);
    let registries = Vec::from_iter((0..3).map(|node| registry_of(&cluster, node, "default")));
    let race = |racer: usize| {
        let register = |nth: usize| {
            let schema = avro_record_request(&format!("R{racer}_{nth}"), &[]);
            let id = poll_until("a registration", s(60), || {
                let try_node =
                    |it: &Curl| post(it, &format!("s{racer}-{nth}"), &schema).json()["id"].as_u64();
                registries
                    .iter()
                    .cycle()
                    .skip(racer)
                    .take(3)
                    .find_map(try_node)
            });
            (id, schema)
        };
        Vec::from_iter((0..EACH).map(register))
    };
    let confirmed: BTreeMap<u64, Value> = std::thread::scope(|scope| {
        let racers = Vec::from_iter((0..RACERS).map(|racer| scope.spawn(move || race(racer))));
        for _ in 0..2 {
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.restart(leader);
        }
        racers
            .into_iter()
            .flat_map(|it| it.join().expect("a racer"))
            .collect()
    });
    assert_eq!(confirmed.len(), RACERS * EACH);
    let registry = &registries[cluster.leader()];
    for (id, schema) in confirmed {
        assert_eq!(registry.get(&format!("/schemas/ids/{id}")), schema);
    }
}

#[test]
fn registry_moves_with_its_namespace() {
    let (cluster, _) = single_node();
    run(&cluster, "namespace create shop").ok();
    let registry = registry_of(&cluster, 0, "shop");
    register(
        &registry,
        "money",
        &avro_record_request("Money", &["cents"]),
    );
    run(&cluster, "shard split shop").ok();
    assert_eq!(register(&registry, "orders", &order_schema_request()), 2);
}

#[test]
fn restored_cluster_does_not_repeat_a_lost_id() {
    let (mut cluster, registry) = single_node();
    register(&registry, "kept", &avro_record_request("A", &[]));
    let backup = cluster.path("backup");
    run(&cluster, &format!("cluster backup {backup}")).ok();
    let lost = register(&registry, "lost", &avro_record_request("B", &[]));

    cluster.destroy();
    let data = cluster.nodes()[0].data_dir.display();
    run(
        &cluster,
        &format!("cluster restore {backup} --data-dir {data} --name n1"),
    )
    .ok();
    cluster.start_all();
    cluster.leader();
    assert_eq!(registry.get("/subjects"), json!(["kept"]));
    let next = register(&registry, "new", &avro_record_request("C", &[]));
    assert!(lost < next && next < 1 << 31, "{next}");
}

#[test]
fn export_and_import_keep_ids_references_and_deletions() {
    let (source, registry) = single_node();
    register(&registry, "gone", &avro_record_request("Gone", &[]));
    register(
        &registry,
        "money",
        &avro_record_request("Money", &["cents"]),
    );
    // `bills` refers to `money` but sorts before it, so name order is not dependency order.
    register(&registry, "bills", &order_schema_request());
    run(&source, "schema delete gone").ok();
    run(&source, "schema compatibility full --subject money").ok();
    run(&source, "queue create bills --schema-id 3").ok();
    let exported = run(&source, "export").ok().stdout;

    let (taken, other) = single_node();
    register(&other, "other", &avro_record_request("Other", &[]));
    let file = taken.file("definitions.yaml", &exported);
    run(&taken, &format!("import {file} --dry-run")).fails(1, &["belongs to another schema"]);

    let (target, copy) = single_node();
    let file = target.file("definitions.yaml", &exported);
    run(&target, &format!("import {file}")).ok();
    assert_eq!(run(&target, "export").ok().stdout, exported);
    assert_eq!(copy.get("/schemas/ids/3"), order_schema_request());
    assert_eq!(copy.get("/subjects"), json!(["bills", "money"]));
    assert_eq!(
        run(&target, &format!("import {file}")).ok().stdout,
        "0 changes made\n"
    );
}

#[test]
fn check_names_the_field_and_registers_nothing() {
    let (cluster, _) = single_node();
    let first = cluster.file("a.JSON", "\u{feff}{\"required\": [\"sku\"]}\r\n");
    let stricter = cluster.file("b.json", r#"{"required": ["sku", "price"]}"#);
    let looser = cluster.file("c.json", "{}");
    run(&cluster, &format!("schema register orders-value {first}")).ok();
    let refused = run(&cluster, &format!("schema check orders-value {stricter}"));
    refused.fails(1, &["not BACKWARD compatible", "price"]);
    let check = |subject: &str| {
        run(
            &cluster,
            &format!("schema check {subject} {looser} -o json"),
        )
        .ok()
        .json()
    };
    assert_eq!(check("orders-value")["new_subject"], false);
    assert_eq!(check("ordres-value")["new_subject"], true);
    run(&cluster, &format!("schema check orders {looser}")).fails(1, &["orders-value"]);
    let listed = run(&cluster, "schema list -o json").ok().lines();
    assert_eq!(
        BTreeSet::from_iter(listed.iter().map(|it| it["id"].as_u64())),
        [Some(1)].into()
    );
}

#[test]
fn peek_decodes_the_bodies_that_have_a_schema() {
    let (cluster, registry) = single_node();
    register(
        &registry,
        "money",
        &avro_record_request("Money", &["cents"]),
    );
    register(&registry, "q-value", &order_schema_request());
    let api = api_of(&cluster, 0);
    api.ok("PUT /v1/queues/q", "");
    let bodies: [&[u8]; 4] = [
        b"\0\0\0\0\x02\x0e",
        b"\0\0\0\0\x02",
        b"\0\0\0\0\x09\x0e",
        b"text",
    ];
    for body in bodies {
        api.ok("POST /v1/queues/q/messages", body);
    }
    let peeked = run(&cluster, "peek q -o json").ok().lines();
    let decoded = json!([{ "total": { "cents": 7 } }, null, null, null]);
    assert_eq!(Value::from(pluck(&peeked.into(), "decoded")), decoded);
    assert!(
        run(&cluster, "peek q")
            .ok()
            .stdout
            .contains(r#"{"total":{"cents":7}}"#)
    );

    run(&cluster, "queue create plain --schema-id 1").ok();
    api.ok("POST /v1/queues/plain/messages", b"\x0e".as_slice());
    let peeked = run(&cluster, "peek plain -o json").ok().json();
    assert_eq!(peeked["decoded"], json!({ "cents": 7 }));
    let read = run(&cluster, "read plain --decode --body").ok().json();
    assert_eq!(read, json!({ "cents": 7 }));
    let body = json!({ "queue": "plain", "body": "Dg==" }).to_string();
    let decoded = registry.call("POST /decode", body).json();
    assert_eq!(decoded["json"], r#"{"cents":7}"#);
}

#[test]
fn queue_with_a_schema_file_refuses_other_bodies() {
    let cluster = Cluster::start(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let file = folder.path().join("order.schema.json");
    let set = |command: &str, required: &str| {
        let text = format!("\u{feff}{{\r\n\"required\": [{required}]}}\r\n");
        std::fs::write(&file, text).expect("the file is written");
        run(
            &cluster,
            &format!("queue {command} orders --schema {}", file.display()),
        )
        .ok();
    };
    let api = api_of(&cluster, 0);
    let publish = |body: &str| api.call("POST /v1/queues/orders/messages", body);

    set("create", r#""sku", "count""#);
    let refused = publish(r#"{"sku":1}"#);
    assert_eq!(refused.status, 422, "{refused:?}");
    assert!(
        refused.json()["detail"].to_string().contains("count"),
        "{refused:?}"
    );
    let refused = run(&cluster, "publish orders {}").stderr;
    assert!(refused.contains("does not match the schema"), "{refused}");

    set("update", r#""sku""#);
    assert_eq!(publish(r#"{"sku":1}"#).status, 201);
    run(&cluster, "queue update orders --schema-id 0").ok();
    assert_eq!(publish("no JSON").status, 201);
}

#[test]
fn deepest_schema_does_not_overflow_the_stack() {
    let (_cluster, registry) = single_node();
    let mut defs = serde_json::Map::from_iter([("9".into(), json!({}))]);
    for index in 0..9 {
        let next = json!({ "$ref": format!("#/$defs/{}", index + 1) });
        let link = (0..60).fold(next, |inner, _| json!({ "items": inner }));
        defs.insert(index.to_string(), link);
    }
    let schema = json!({ "$defs": defs, "$ref": "#/$defs/0" }).to_string();
    let body = json!({ "schemaType": "JSON", "schema": schema });
    assert_eq!(register(&registry, "deep", &body), 1);
}
