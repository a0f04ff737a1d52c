//! Tests producers, consumers, workers and readers on partitioned queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use quorate_client::{Job, Start};

use super::*;

/// Adds a second subscription, so that acknowledged messages stay stored for readers.
async fn add_idle_subscription(client: &Client) {
    let settings = SubscriptionSettings::default();
    client
        .subscriptions("q")
        .create("idle", &settings, Start::Earliest)
        .await
        .unwrap();
}

#[tokio::test]
async fn messages_with_the_same_key_go_to_one_partition_in_order() {
    let (_cluster, client) = start(4).await;
    publish(
        &client,
        (0..400).map(|n| Message::new(n).key(format!("k{}", n % 20))),
    )
    .await;
    let mut consumer = attach(&client, 64).await;
    let mut last = BTreeMap::new();
    assert_eq!(consumer.partitions(), 4);
    for _ in 0..400 {
        let delivery = next(&mut consumer).await;
        assert_eq!(
            delivery.partition(),
            Some(partition_of(&delivery.meta.key, 4))
        );
        assert!(last.insert(delivery.meta.key.clone(), delivery.value) < Some(delivery.value));
        delivery.extend(None).await.unwrap();
        delivery.ack_later();
    }
    assert!(consumer.settled().await.unwrap().is_empty());
    assert_eq!(
        (consumer.settled_count(), length(&client, "q").await),
        (400, 0)
    );
    consumer.detach().await.unwrap();
    assert_eq!(client.queues().stat("q", "").await.unwrap().consumers, 0);
}

#[tokio::test]
async fn messages_without_a_key_are_spread_evenly_across_partitions() {
    let (_cluster, client) = start(3).await;
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    let mut placed = Vec::new();
    for n in 0..9 {
        let pending = producer.send(n).await.unwrap();
        placed.push((
            pending.partition().unwrap(),
            pending.await.unwrap().position,
        ));
    }
    placed.sort_unstable();
    assert_eq!(
        placed,
        Vec::from_iter((0..9).map(|n| (n / 3, u64::from(n % 3) + 1)))
    );
    assert_refused(
        producer.publish(Message::new(9).partition(3)).await,
        &Reason::Invalid,
    );
}

#[tokio::test]
async fn named_producer_reaches_all_partitions_with_one_sequence_counter() {
    let (_cluster, client) = start(3).await;
    let open = || client.queue::<u32>("q").producer().session("import").open();
    let producer = open().await.unwrap();
    for partition in 0..3 {
        let receipt = producer
            .publish(Message::new(1).key(key_in(partition, 3)))
            .await
            .unwrap();
        assert_eq!(receipt.position, u64::from(partition == 0));
        assert_eq!(length(&client.partition(partition), "q").await, 1);
    }
    assert_eq!(open().await.unwrap().last_seq(), 3);
}

#[tokio::test]
async fn consumer_with_a_credit_of_one_receives_from_all_partitions_fairly() {
    let (_cluster, client) = start(4).await;
    fill(&client, 4, 40).await;
    let mut consumer = attach(&client, 1).await;
    let first = next(&mut consumer).await;
    let is_withdrawn = async || {
        let sessions = client.subscriptions("q").consumers("").await.unwrap();
        sessions
            .iter()
            .all(|one| u64::from(one.credit) == one.leased)
            && sessions.iter().map(|one| one.leased).sum::<u64>() == 1
    };
    assert!(
        tokio::time::timeout(Duration::from_millis(50), consumer.next())
            .await
            .is_err()
    );
    until(is_withdrawn).await;
    let mut served = vec![first.value];
    first.ack().await.unwrap();
    while served.len() < 40 {
        let delivery = next(&mut consumer).await;
        assert!(delivery.attempt == 1 && consumer.try_next().is_none());
        served.push(delivery.value);
        // Leak the delivery instead of dropping it. The transaction's acknowledgement alone must
        // give the consumer its credit back.
        client.transaction().ack(&delivery).commit().await.unwrap();
        std::mem::forget(delivery);
    }
    assert_eq!(
        BTreeSet::from_iter(served[..16].iter().map(|n| n % 4)).len(),
        4,
        "{served:?}"
    );
    assert!(
        (0..4).all(|it| served.iter().filter(|n| *n % 4 == it).is_sorted()),
        "{served:?}"
    );
}

#[tokio::test]
async fn credit_set_on_a_consumer_limits_its_total_leases_across_partitions() {
    let (_cluster, client) = start(3).await;
    fill(&client, 3, 30).await;
    let consumer = attach(&client, 0).await;
    assert_eq!(client.queues().stat("q", "").await.unwrap().leased, 0);
    consumer.set_credit(8);
    until(async || client.queues().stat("q", "").await.unwrap().leased == 8).await;
    consumer.retire().await;
    consumer.detach().await.unwrap();
    assert_eq!(client.queues().stat("q", "").await.unwrap().ready, 30);
}

#[tokio::test]
async fn worker_batches_are_full_and_never_mix_partitions() {
    let (_cluster, client) = start(4).await;
    fill(&client, 4, 80).await;
    let batches = Mutex::new(Vec::new());
    let handler = |jobs: Vec<Job<u32>>| {
        batches
            .lock()
            .unwrap()
            .push(Vec::from_iter(jobs.iter().map(|job| job.partition())));
        std::future::ready(jobs[0].transaction())
    };
    let worker = client
        .queue::<u32>("q")
        .worker()
        .batches(10, Duration::from_secs(2));
    Box::pin(worker.run_until(until(async || length(&client, "q").await == 0), handler))
        .await
        .unwrap();
    let batches = batches.into_inner().unwrap();
    assert!(
        batches.iter().all(|batch| batch == &[batch[0]; 10]) && batches.len() == 8,
        "{batches:?}"
    );
}

#[tokio::test]
async fn running_worker_and_reader_discover_newly_added_partitions() {
    let (_cluster, client) = start(2).await;
    add_idle_subscription(&client).await;
    fill(&client, 2, 2).await;
    let worker = client
        .queue::<u32>("q")
        .worker()
        .start(async |_: Job<u32>| {});
    until(async || length(&client, "q").await == 0).await;
    let mut reader = client.queues().read("q", Start::Latest, 1, true);
    assert!(
        tokio::time::timeout(Duration::from_secs(1), reader.next())
            .await
            .is_err()
    );
    assert_refused(
        client.queues().repartition("q", 4, 1, false).await,
        &Reason::Invalid,
    );
    client.queues().repartition("q", 4, 1, true).await.unwrap();
    publish(&client, [Message::new(7).partition(3)]).await;
    assert_eq!(
        within_timeout(reader.next())
            .await
            .unwrap()
            .unwrap()
            .json::<u32>()
            .unwrap(),
        7
    );
    assert!(reader.partition() == Some(3) && reader.next().await.is_none());
    until(async || length(&client, "q").await == 0).await;
    worker.stop().await.unwrap();
}

#[tokio::test]
async fn lease_stays_valid_when_an_unpartitioned_queue_becomes_partitioned() {
    let (_cluster, client) = start(0).await;
    publish(&client, [Message::new(1)]).await;
    let mut consumer = attach(&client, 8).await;
    let before = next(&mut consumer).await;
    assert_eq!((before.partition(), consumer.partitions()), (None, 0));
    client.queues().repartition("q", 3, 1, true).await.unwrap();
    client
        .transaction()
        .ack(&before)
        .put("seen", "1")
        .commit()
        .await
        .unwrap();
    // Changing this setting makes the consumer attach again, now to all partitions.
    consumer.set_discard_parked(true);
    fill(&client, 3, 3).await;
    for _ in 0..3 {
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.partition(), Some(delivery.value));
        delivery.ack().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "full tier: an unpartitioned queue is counted only every 30 s"]
async fn idle_consumer_and_reader_notice_when_their_queue_becomes_partitioned() {
    let (_cluster, client) = start(0).await;
    add_idle_subscription(&client).await;
    publish(&client, [Message::new(1)]).await;
    let mut consumer = attach(&client, 8).await;
    let mut reader = client.queues().read("q", Start::Earliest, 0, true);
    next(&mut consumer).await.ack().await.unwrap();
    within_timeout(reader.next()).await.unwrap().unwrap();
    client.queues().repartition("q", 2, 1, true).await.unwrap();
    publish(&client, [Message::new(2).partition(1)]).await;
    assert_eq!(next(&mut consumer).await.partition(), Some(1));
    assert_eq!(
        within_timeout(reader.next()).await.unwrap().unwrap().body,
        "2"
    );
}

#[tokio::test]
async fn consumer_ends_when_its_queue_is_deleted() {
    let (_cluster, client) = start(3).await;
    let mut consumer = attach(&client, 8).await;
    client.queues().delete("q").await.unwrap();
    assert_refused(
        within_timeout(consumer.next())
            .await
            .unwrap()
            .map_err(Error::from),
        &Reason::UnknownQueue,
    );
    assert!(consumer.next().await.is_none());
}

#[tokio::test]
async fn client_can_open_more_consumer_sessions_than_fit_on_one_connection() {
    let (_cluster, client) = start(128).await;
    let mut consumers = Vec::new();
    for _ in 0..9 {
        consumers.push(attach(&client, 128).await);
    }
    until(async || client.subscriptions("q").consumers("").await.unwrap().len() == 9 * 128).await;
}
