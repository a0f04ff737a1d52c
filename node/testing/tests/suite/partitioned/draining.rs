//! Tests that a transaction that frees space in a full queue commits, even if it completes a fan-in
//! whose message has to wait for that space.

use quorate_client::{Queue, Quotas};

use super::*;

fn message_of_size(bytes: usize, partition: u32) -> Message<String> {
    Message::new("x".repeat(bytes)).key(key_in(partition, 2))
}

/// Creates an unordered queue with two partitions, each limited to one message.
async fn create_short_queue(client: &Client) -> (Queue<String, Json>, Consumer<String, Json>) {
    let settings = QueueSettings {
        max_length: Some(1),
        ..QueueSettings::default()
    };
    let queues = client.queues();
    queues
        .create_partitioned("short", 2, 1, SubscriptionSettings::default(), settings)
        .await
        .unwrap();
    let queue = client.queue::<String>("short");
    let consumer = queue.consumer().credit(8).attach().await.unwrap();
    (queue, consumer)
}

async fn take(consumer: &mut Consumer<String, Json>) -> Delivery<String> {
    within_timeout(consumer.next()).await.unwrap().unwrap()
}

#[tokio::test]
async fn step_does_not_wait_for_a_continuation_that_needs_its_place() {
    let (_cluster, client) = start(2).await;
    let (queue, mut consumer) = create_short_queue(&client).await;
    client
        .transaction()
        .publish(&queue, message_of_size(1, 1))
        .commit()
        .await
        .unwrap();
    let first = take(&mut consumer).await;
    let step = client
        .transaction()
        .ack(&first)
        .publish(&queue, message_of_size(2, 1));
    step.fan_in("f", (0, 1), &queue, message_of_size(4, 1))
        .commit()
        .await
        .unwrap();
    let second = take(&mut consumer).await;
    client
        .transaction()
        .ack(&second)
        .publish(&queue, message_of_size(3, 1))
        .commit()
        .await
        .unwrap();
    for bytes in [3, 4] {
        let delivery = take(&mut consumer).await;
        assert_eq!(delivery.value.len(), bytes);
        delivery.ack().await.unwrap();
    }
}

#[tokio::test]
async fn child_commits_while_its_siblings_are_a_large_backlog_in_transit() {
    let (_cluster, client) = start(2).await;
    let (queue, mut consumer) = create_short_queue(&client).await;
    client
        .transaction()
        .publish(&queue, message_of_size(1, 1))
        .commit()
        .await
        .unwrap();
    let child = take(&mut consumer).await;
    client
        .transaction()
        .publish(&queue, message_of_size(1, 0))
        .commit()
        .await
        .unwrap();
    let parent = take(&mut consumer).await;
    let siblings = (0..10).fold(client.transaction(), |step, _| {
        step.publish(&queue, message_of_size(900_000, 1))
    });
    siblings.ack(&parent).commit().await.unwrap();
    client
        .transaction()
        .ack(&child)
        .fan_in("f", (0, 11), &queue, message_of_size(1, 0))
        .commit()
        .await
        .unwrap();
    assert_eq!(take(&mut consumer).await.value.len(), 900_000);
}

#[tokio::test]
async fn first_child_commits_although_it_fills_the_quota_of_its_partition() {
    let (_cluster, client) = start(2).await;
    let (queue, mut consumer) = create_short_queue(&client).await;
    client
        .transaction()
        .publish(&queue, message_of_size(4000, 1))
        .commit()
        .await
        .unwrap();
    client
        .namespaces()
        .update(
            "default",
            Quotas {
                bytes: 2000,
                ..Quotas::default()
            },
            None,
        )
        .await
        .unwrap();
    let child = take(&mut consumer).await;
    client
        .transaction()
        .ack(&child)
        .fan_in("f", (0, 1), &queue, message_of_size(1, 0))
        .commit()
        .await
        .unwrap();
    assert_eq!(take(&mut consumer).await.value, "x");
}

#[tokio::test]
async fn stopping_worker_keeps_the_leases_behind_a_stalled_commit() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let lease = Duration::from_secs(4);
    let settings = SubscriptionSettings {
        lease: Some(lease),
        ..SubscriptionSettings::default()
    };
    client
        .queues()
        .create_partitioned("q", 2, 1, settings, QueueSettings::default())
        .await
        .unwrap();
    create_with_full_partition(&client, "next", 1).await;
    publish(
        &client,
        (0..3).map(|value| Message::new(value).partition(1)),
    )
    .await;
    let target = client.queue::<u32>("next");
    let step =
        |job: quorate_client::Job<u32>| std::future::ready(job.transaction().publish(&target, 1));
    let worker = client
        .queue::<u32>("q")
        .worker()
        .concurrency(1)
        .prefetch(7)
        .grace(lease * 3 / 2);
    within_timeout(worker.run_until(tokio::time::sleep(lease / 2), step))
        .await
        .unwrap();
    let mut consumer = attach(&client, 8).await;
    for _ in 0..3 {
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.attempt, 1);
        delivery.ack().await.unwrap();
    }
}
