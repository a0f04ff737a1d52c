//! Tests partitioned queues against a real server.

#![allow(clippy::unwrap_used)] // a test fails by panicking

mod admin;
mod draining;
mod flow;
mod join_order;
mod joins;
mod outage;
mod raising;
mod requests;
mod spec;
mod steps;
mod transit;
mod workflows;

use std::future::Future;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_client::{
    Client, Consumer, Delivery, DeliveryOrder, Error, Json, Message, QueueSettings, Reason,
    SubscriptionSettings, partition_of,
};
use quorate_testing::TestCluster;

/// The test timeout. A consumer of an unpartitioned queue looks for new partitions only after 30 s,
/// so the timeout must be longer than that.
const TEST_TIMEOUT: Duration = Duration::from_secs(90);

/// A cluster with the queue `q`, which is ordered by key and has all its partitions in one shard.
async fn start(partitions: u32) -> (TestCluster, Client) {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create(&client, "q", partitions).await;
    (cluster, client)
}

async fn create(client: &Client, name: &str, partitions: u32) {
    let by_key = SubscriptionSettings {
        order: DeliveryOrder::Key,
        ..SubscriptionSettings::default()
    };
    client
        .queues()
        .create_partitioned(name, partitions, 1, by_key, QueueSettings::default())
        .await
        .unwrap();
}

/// Creates a queue with two partitions that each hold at most `length` messages, and fills
/// partition 1.
async fn create_with_full_partition(client: &Client, name: &str, length: u64) {
    let settings = QueueSettings {
        max_length: Some(length),
        ..QueueSettings::default()
    };
    client
        .queues()
        .create_partitioned(name, 2, 1, SubscriptionSettings::default(), settings)
        .await
        .unwrap();
    let producer = client.queue::<u32>(name).producer().open().await.unwrap();
    for _ in 0..length {
        producer
            .publish(Message::new(u32::MAX).partition(1))
            .await
            .unwrap();
    }
}

/// A key that belongs to this partition.
fn key_in(partition: u32, partitions: u32) -> String {
    (0..)
        .map(|n| format!("k{n}"))
        .find(|key| partition_of(key.as_bytes(), partitions) == partition)
        .unwrap()
}

async fn publish(client: &Client, messages: impl IntoIterator<Item = Message<u32>>) {
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    let mut pending = Vec::new();
    for message in messages {
        pending.push(producer.send(message).await.unwrap());
    }
    producer.close().await.unwrap();
    for receipt in pending {
        assert_ne!(receipt.await.unwrap().position, 0, "it was sent directly");
    }
}

/// Publishes the numbers below `count`, each to partition `number % partitions`.
async fn fill(client: &Client, partitions: u32, count: u32) {
    publish(
        client,
        (0..count).map(|n| Message::new(n).partition(n % partitions)),
    )
    .await;
}

async fn attach(client: &Client, credit: u32) -> Consumer<u32, Json> {
    client
        .queue::<u32>("q")
        .consumer()
        .credit(credit)
        .attach()
        .await
        .unwrap()
}

async fn next(consumer: &mut Consumer<u32, Json>) -> Delivery<u32> {
    within_timeout(consumer.next()).await.unwrap().unwrap()
}

fn within_timeout<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    tokio::time::timeout(TEST_TIMEOUT, Box::pin(work)).map(Result::unwrap)
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    within_timeout(async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

async fn length(client: &Client, queue: &str) -> u64 {
    client.queues().stat(queue, "").await.unwrap().length
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Error>, reason: &Reason) {
    let error = result.err().unwrap();
    assert_eq!(error.reason(), Some(reason), "{error}");
}
