//! Tests that queues refuse bodies that do not match their schemas.

#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::fmt::Debug;

use quorate_client::{
    Client, Cron, Error, Forward, Message, QueueSpec, Reason, Schema, SchemaFormat,
    SubscriptionSettings,
};
use quorate_testing::TestCluster;
use serde_json::{Value, json};

/// Registers a schema in which the field `n` is at most `maximum`.
async fn register(client: &Client, maximum: u32) -> u64 {
    let text = json!({ "properties": { "n": { "maximum": maximum } } }).to_string();
    let schema = Schema::new(SchemaFormat::Json, text);
    let subject = format!("up-to-{maximum}");
    let registered = client.schemas().register(&subject, &schema).await;
    registered.unwrap().id.into()
}

/// Creates the queue `q` with the routing subject `a` and a schema that limits the field `n` to 5.
async fn create(client: &Client, partitions: u32) {
    let mut spec = QueueSpec::new().schema_id(register(client, 5).await);
    spec.routes = vec!["a".into()];
    let spec = spec.partitions(partitions).shards(1);
    client.queues().create_from("q", &spec).await.unwrap();
}

fn body(n: u32) -> Value {
    json!({ "n": n })
}

async fn length(client: &Client) -> u64 {
    client.queues().stat("q", "").await.unwrap().length
}

#[track_caller]
fn assert_invalid<T: Debug>(result: Result<T, Error>, text: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::Invalid), "{error}");
    assert!(error.to_string().contains(text), "{error}");
}

#[track_caller]
fn assert_violation<T: Debug>(result: Result<T, Error>) {
    assert_invalid(result, "the body does not match the schema of \"q\": /n:");
}

#[tokio::test]
async fn producer_loses_only_the_invalid_message_of_a_batch() {
    for partitions in [0, 3] {
        let cluster = TestCluster::start().await;
        let client = cluster.client();
        create(&client, partitions).await;
        let producer = client.queue::<Value>("q").producer().open().await.unwrap();
        let mut pending = Vec::new();
        for n in [1, 2, 6, 3, 4, 5] {
            let message = Message::new(body(n)).key("k");
            pending.push((n, producer.send(message).await.unwrap()));
        }
        for (n, receipt) in pending {
            match n {
                6 => assert_violation(receipt.await),
                _ => drop(receipt.await.unwrap()),
            }
        }
        assert_eq!(length(&client).await, 5);
    }
}

#[tokio::test]
async fn transaction_with_an_invalid_body_stores_nothing_in_any_partition() {
    for (partitions, entry) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let cluster = TestCluster::start().await;
        let client = cluster.client();
        create(&client, partitions).await;
        let wide = QueueSpec::new().partitions(2).shards(1);
        client.queues().create_from("wide", &wide).await.unwrap();
        let local = client.partition(entry);
        for queue in ["q", ""] {
            let queue = client.queue::<Value>(queue);
            let commit = |last| {
                let all = local.transaction().put("seen", format!("{last}"));
                let all = all.publish(&queue, Message::new(body(1)).subject("a"));
                all.publish(&queue, Message::new(body(last)).subject("a"))
                    .commit()
            };
            commit(5).await.unwrap();
            assert_invalid(commit(6).await, "the body of message 1 does not match");
        }
        assert_eq!(length(&client).await, 4);
        assert_eq!(local.kv().get("seen").await.unwrap().unwrap().value, "5");
    }
}

#[tokio::test]
async fn partition_that_lacks_the_queue_applies_a_new_rule_at_once() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let queues = client.queues();
    let wide = QueueSpec::new().partitions(2).shards(2);
    queues.create_from("wide", &wide).await.unwrap();
    queues.create_from("q", &QueueSpec::new()).await.unwrap();
    let queue = client.queue::<Value>("q");
    let commit = |n| {
        client
            .partition(1)
            .transaction()
            .publish(&queue, body(n))
            .commit()
    };
    commit(6).await.unwrap();
    let id = register(&client, 5).await;
    queues.modify("q", |it| Ok(it.schema_id(id))).await.unwrap();
    assert_violation(commit(6).await);
    commit(5).await.unwrap();
    assert_eq!(length(&client).await, 2);

    queues.delete("q").await.unwrap();
    queues.create_from("q", &QueueSpec::new()).await.unwrap();
    commit(6).await.unwrap();
}

#[tokio::test]
async fn new_leader_applies_a_rule_that_was_set_just_before() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    create(&client, 0).await;
    let producer = client.queue::<Value>("q").producer().open().await.unwrap();
    producer.publish(body(5)).await.unwrap();
    let id = register(&client, 2).await;
    let queues = client.queues();
    queues.modify("q", |it| Ok(it.schema_id(id))).await.unwrap();
    cluster.kill_leader().await;
    assert_violation(producer.publish(body(5)).await);
    producer.publish(body(2)).await.unwrap();
    assert_eq!(length(&client).await, 2);
}

#[tokio::test]
async fn rule_needs_its_schema() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let unknown = QueueSpec::new().schema_id(9);
    let error = client
        .queues()
        .create_from("q", &unknown)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("no schema has the id 9"),
        "{error}"
    );

    let elsewhere = client.in_namespace("missing").queues();
    let error = elsewhere.create_from("q", &unknown).await.unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::UnknownNamespace), "{error}");

    create(&client, 0).await;
    let schemas = client.schemas();
    let (_, same) = schemas.get("up-to-5", None).await.unwrap();
    schemas.register("copy", &same).await.unwrap();
    schemas.delete("copy", None).await.unwrap();
    schemas.delete_permanently("copy", None).await.unwrap();
    let error = schemas.delete("up-to-5", None).await.unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::InUse), "{error}");
    let producer = client.queue::<Value>("q").producer().open().await.unwrap();
    assert_violation(producer.publish(body(6)).await);
}

#[tokio::test]
async fn deleted_version_no_longer_passes() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let spec = QueueSpec::new().schema_prefix(true).partitions(2).shards(2);
    client.queues().create_from("q", &spec).await.unwrap();
    let schemas = client.schemas();
    let schema = Schema::new(SchemaFormat::Json, "{}");
    let id = schemas.register("q-value", &schema).await.unwrap().id;
    let body = [&[0][..], &id.to_be_bytes(), b"1"].concat();
    let commit = |partition| {
        let all = client.partition(partition).transaction();
        all.publish(&client.raw_queue("q"), Message::new(body.clone().into()))
            .commit()
    };
    for partition in 0..2 {
        commit(partition).await.unwrap();
    }
    schemas.delete("q-value", None).await.unwrap();
    for partition in 0..2 {
        assert_invalid(commit(partition).await, "no version of \"q-value\"");
    }
}

#[tokio::test]
async fn settings_that_could_never_deliver_are_refused() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let queues = client.queues();
    create(&client, 0).await;
    let forwarding = |to: &str| {
        let forward = Forward {
            parked: Some(to.into()),
            ..Forward::default()
        };
        QueueSpec::new().default_subscription(SubscriptionSettings {
            forward,
            ..SubscriptionSettings::default()
        })
    };
    let created = queues.create_from("source", &forwarding("q")).await;
    assert_invalid(created, "copies are not validated");
    queues.create_from("dead", &QueueSpec::new()).await.unwrap();
    let spec = forwarding("dead");
    queues.create_from("source", &spec).await.unwrap();
    let id = register(&client, 5).await;
    let changed = queues.modify("dead", |it| Ok(it.schema_id(id))).await;
    assert_invalid(changed, "a forward rule");

    let queue = client.queue::<Value>("q");
    let schedules = client.schedules();
    assert_violation(
        schedules
            .put("s", &Cron::new("0 0 * * *"), &queue, body(6))
            .await,
    );
}

#[tokio::test]
async fn protobuf_queue_keeps_its_message_type() {
    let cluster = TestCluster::start().await;
    let queues = cluster.client().queues();
    queues.create_from("q", &QueueSpec::new()).await.unwrap();
    let file = |text| Schema::new(SchemaFormat::Protobuf, text);
    let first = file("message Order {}");
    queues.enforce_schema("q", &first).await.unwrap();
    let above = file("message Address {} message Order {}");
    let changed = queues.enforce_schema("q", &above).await;
    assert_invalid(changed, "from Order to Address");
}
