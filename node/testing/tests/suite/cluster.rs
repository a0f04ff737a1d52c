//! Tests `TestCluster` as an application's tests would use it.

use std::time::Duration;

use quorate_client::{Message, Outcome, QueueSettings};
use quorate_testing::TestCluster;

const DAY: Duration = Duration::from_secs(24 * 3600);

#[tokio::test]
async fn concurrent_test_clusters_are_isolated() {
    let (first, second) = tokio::join!(TestCluster::start(), TestCluster::start());
    first
        .client()
        .queues()
        .create("orders", QueueSettings::default())
        .await
        .unwrap();
    assert_eq!(first.client().queues().list().await.unwrap().len(), 1);
    assert!(second.client().queues().list().await.unwrap().is_empty());
}

#[tokio::test]
async fn test_can_advance_the_clock_by_days() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    client
        .queues()
        .create("reminders", QueueSettings::default())
        .await
        .unwrap();
    let reminders = client.queue::<String>("reminders");
    let producer = reminders.producer().open().await.unwrap();
    for days in 1..=3 {
        producer
            .publish(Message::new(&*format!("day {days}")).delay(days * DAY))
            .await
            .unwrap();
    }
    for days in 1..=3 {
        cluster.advance(DAY).await;
        let mut consumer = reminders.consumer().attach().await.unwrap();
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!(delivery.value, format!("day {days}"));
        delivery.ack().await.unwrap();
        let stat = client.queues().stat("reminders", "default").await.unwrap();
        assert_eq!(stat.delayed, u64::from(3_u32 - days), "and no other");
        consumer.detach().await.unwrap();
    }
}

/// The lease of a hung handler or a killed worker expires when its time is up.
#[tokio::test]
async fn advancing_the_clock_expires_leases() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .queues()
        .create("orders", QueueSettings::default())
        .await
        .unwrap();
    let orders = client.queue::<String>("orders");
    orders
        .producer()
        .open()
        .await
        .unwrap()
        .publish("one")
        .await
        .unwrap();
    let mut first = orders.consumer().attach().await.unwrap();
    let held = first.next().await.unwrap().unwrap();
    let mut second = orders.consumer().attach().await.unwrap();
    cluster.advance(Duration::from_secs(60)).await;
    let next = tokio::select! {
        biased;
        next = first.next() => next,
        next = second.next() => next,
    };
    let next = next.unwrap().unwrap();
    assert!(next.token > held.token, "leased anew");
    assert!(
        held.settle(Outcome::Ack).await.is_err(),
        "the old lease is over"
    );
    next.ack().await.unwrap();
}

/// Pausing Tokio's time in a test does not affect the cluster.
#[tokio::test(start_paused = true)]
async fn test_cluster_works_while_tokio_time_is_paused() {
    let cluster = TestCluster::start().await;
    cluster.advance(DAY).await;
}

#[test]
fn test_cluster_cleans_up_without_blocking_the_test() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let cluster = runtime.block_on(TestCluster::start());
    let client = cluster.client();
    runtime
        .block_on(client.queues().create("orders", QueueSettings::default()))
        .unwrap();
    let consumer = runtime
        .block_on(client.queue::<String>("orders").consumer().attach())
        .unwrap();
    drop(cluster); // its consumer is still attached on this thread
    let listed = runtime.block_on(async {
        client
            .with_timeout(Duration::from_millis(500))
            .queues()
            .list()
            .await
    });
    assert!(listed.is_err(), "the node has stopped");
    drop(consumer);
}
