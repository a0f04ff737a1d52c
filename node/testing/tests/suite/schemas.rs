//! Tests that queues refuse bodies that do not match their schemas.

#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::fmt::Debug;

use quorate_client::{Client, Error, Message, QueueSpec, Reason, Schema, SchemaFormat};
use quorate_testing::TestCluster;
use serde_json::{Value, json};

/// Registers a schema whose `n` is at most `maximum`.
async fn register(client: &Client, maximum: u32) -> u64 {
    let text = json!({ "properties": { "n": { "maximum": maximum } } }).to_string();
    let schema = Schema::new(SchemaFormat::Json, text);
    let subject = format!("up-to-{maximum}");
    let registered = client.schemas().register(&subject, &schema).await;
    registered.unwrap().id.into()
}

/// Creates the queue `q`, which takes an `n` of at most 5, and the subject `a`.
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
fn assert_violation<T: Debug>(result: Result<T, Error>, index: u32) {
    let error = result.unwrap_err();
    let text = format!("message {index} does not match the schema of \"q\": /n:");
    assert_eq!(error.reason(), Some(&Reason::Invalid), "{error}");
    assert!(error.to_string().contains(&text), "{error}");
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
                6 => assert_violation(receipt.await, 0),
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
            assert_violation(commit(6).await, 1);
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
    assert_violation(commit(6).await, 0);
    commit(5).await.unwrap();
    assert_eq!(length(&client).await, 2);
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
    assert_violation(producer.publish(body(5)).await, 0);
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

    create(&client, 0).await;
    let schemas = client.schemas();
    schemas.delete("up-to-5", None).await.unwrap();
    let error = schemas
        .delete_permanently("up-to-5", None)
        .await
        .unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::InUse), "{error}");
    let producer = client.queue::<Value>("q").producer().open().await.unwrap();
    assert_violation(producer.publish(body(6)).await, 0);
}
