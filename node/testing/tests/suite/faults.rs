//! Tests the faults of `TestCluster`.

use std::time::Duration;

use quorate_client::{Client, QueueSettings};
use quorate_testing::TestCluster;

async fn publish(client: &Client, value: u32) {
    client
        .queues()
        .create("orders", QueueSettings::default())
        .await
        .expect("the cluster works");
    client
        .queue::<u32>("orders")
        .producer()
        .open()
        .await
        .expect("the cluster works")
        .publish(value)
        .await
        .expect("the cluster works");
}

async fn length(client: &Client) -> u64 {
    client
        .queues()
        .stat("orders", "default")
        .await
        .expect("the cluster works")
        .length
}

#[tokio::test]
async fn killed_leader_is_replaced_and_rejoins_with_its_data() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    // Each killed node must be restarted, or the second kill would leave no majority.
    for round in 1..=3 {
        publish(&client, round).await;
        let before = cluster.leader().await;
        assert_eq!(cluster.kill_leader().await, before);
        assert_ne!(cluster.leader().await, before);
        assert_eq!(length(&client).await, u64::from(round));
    }
}

#[tokio::test]
async fn advanced_test_clock_survives_a_node_restart() {
    let cluster = TestCluster::start().await;
    publish(&cluster.client(), 1).await;
    let before = cluster.now();
    let day = Duration::from_secs(24 * 3600);
    cluster.advance(day).await;
    assert_eq!(cluster.kill_leader().await, "n1");
    publish(&cluster.client(), 2).await;
    let orders = cluster.client().queue::<u32>("orders");
    let mut consumer = orders.consumer().attach().await.unwrap();
    let first = consumer.next().await.unwrap().unwrap();
    let second = consumer.next().await.unwrap().unwrap();
    let days = Duration::from_millis(second.published_at_ms - first.published_at_ms).as_secs()
        / day.as_secs();
    assert!(
        days == 1 && cluster.now() >= before + day,
        "{first:?} {second:?}"
    );
}

#[tokio::test]
async fn isolated_leader_is_replaced_and_rejoins_the_quorum_once_the_network_heals() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    // The second round shows that `heal` works: a majority then needs the node that the first round
    // isolated.
    for round in 1..=2 {
        let old = cluster.leader().await;
        cluster.partition(&[&old]);
        assert_ne!(cluster.leader().await, old);
        publish(&client, round).await;
        cluster.heal();
    }
    assert_eq!(length(&client).await, 2);
}

#[tokio::test]
async fn ack_after_lease_expiry_fails_and_the_message_is_redelivered() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    publish(&client, 7).await;
    let mut consumer = client
        .queue::<u32>("orders")
        .consumer()
        .attach()
        .await
        .unwrap();
    let stale = consumer.next().await.unwrap().unwrap();
    cluster.expire_leases().await;
    assert!(stale.ack().await.is_err());
    let again = consumer.next().await.unwrap().unwrap();
    assert_eq!((again.value, again.attempt), (7, 2));
}

#[tokio::test]
async fn new_cluster_survives_a_fault_before_its_first_write() {
    let cluster = TestCluster::of(3).await;
    cluster.kill_leader().await;
    publish(&cluster.client(), 1).await;
}

#[tokio::test]
async fn open_producer_keeps_working_after_the_clock_advances_by_minutes_or_a_year() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    publish(&client, 0).await;
    let producer = client
        .queue::<u32>("orders")
        .producer()
        .open()
        .await
        .unwrap();
    for (times, minutes) in [(12, 10), (1, 24 * 60), (1, 365 * 24 * 60)] {
        for _ in 0..times {
            cluster.advance(Duration::from_secs(60 * minutes)).await;
        }
        producer.publish(1_u32).await.unwrap();
    }
    assert_eq!(length(&client).await, 4);
}
