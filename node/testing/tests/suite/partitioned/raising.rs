//! Tests raising the partition count while producers and workers are running.

use std::collections::BTreeMap;

use quorate_client::{Job, Obstacle, Quotas, Start, Transaction};

use super::*;

/// The partition and position of each stored number.
async fn stored_positions(client: &Client) -> BTreeMap<u32, (u32, u64)> {
    let mut all = BTreeMap::new();
    let mut reader = client.queues().read("q", Start::Earliest, 0, false);
    while let Some(message) = reader.next().await {
        let message = message.unwrap();
        let place = (reader.partition().unwrap(), message.position);
        assert!(all.insert(message.json().unwrap(), place).is_none());
    }
    all
}

#[tokio::test]
async fn running_producer_follows_a_raise_with_true_receipts_and_keeps_each_key_in_order() {
    for (before, session) in [(0, None), (4, None), (4, Some("named"))] {
        let (_cluster, client) = start(before).await;
        let builder = client.queue::<u32>("q").producer();
        let producer = session
            .into_iter()
            .fold(builder, |it, name| it.session(name))
            .open()
            .await
            .unwrap();
        client.queues().repartition("q", 6, 1, true).await.unwrap();
        let mut sent = Vec::new();
        let mut send_round = async || {
            for key in 0..20 {
                let message = Message::new(sent.len() as u32).key(format!("k{key}"));
                sent.push(producer.send(message).await.unwrap());
            }
        };
        until(async || {
            send_round().await;
            producer.partitions() == 6
        })
        .await;
        send_round().await;
        producer.close().await.unwrap();
        let stored = stored_positions(&client).await;
        let last_round = sent.len() as u32 - 20;
        for (n, mut pending) in (0..).zip(sent) {
            let receipt = (&mut pending).await.unwrap();
            let (partition, position) = stored[&n];
            assert!(
                pending.partition().is_none_or(|named| named == partition),
                "{n} from {before}"
            );
            assert!(
                n < 20 || stored[&(n - 20)] < (partition, position),
                "{n} from {before}"
            );
            if n >= last_round {
                assert_eq!(pending.partition(), Some(partition));
                assert!(
                    session.is_some() || receipt.position == position,
                    "it is sent directly"
                );
            }
        }
    }
}

#[tokio::test]
async fn queue_is_not_partitioned_while_its_workers_use_keys() {
    let (_cluster, client) = start(0).await;
    let worker = client
        .queue::<u32>("q")
        .worker()
        .start(async |job: Job<u32>| job.transaction().put("paid", "1"));
    publish(&client, [Message::new(1)]).await;
    until(async || length(&client, "q").await == 0).await;
    for remap_keys in [false, true] {
        let queues = client.queues();
        let error = queues.repartition("q", 4, 1, remap_keys).await.unwrap_err();
        assert!(
            error.reason() == Some(&Reason::Invalid) && error.to_string().contains("job.local()"),
            "{error}"
        );
    }
    assert_eq!(client.queues().partitions("q").await.unwrap(), 0);
    worker.stop().await.unwrap();
    client.queues().repartition("q", 4, 1, true).await.unwrap();
}

#[tokio::test]
async fn new_leader_does_not_partition_a_queue_whose_workers_may_use_keys() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    create(&client, "q", 0).await;
    let _worker = client
        .queue::<u32>("q")
        .worker()
        .start(async |job: Job<u32>| job.transaction().put("paid", "1"));
    publish(&client, [Message::new(1)]).await;
    until(async || length(&client, "q").await == 0).await;
    cluster.kill_leader().await;
    assert_refused(
        client.queues().repartition("q", 4, 1, true).await,
        &Reason::Invalid,
    );
}

#[tokio::test]
async fn raise_does_not_take_the_local_keys_from_the_workers_of_another_queue() {
    let (_cluster, client) = start(2).await;
    create(&client, "other", 2).await;
    let step = async |job: Job<u32>| job.local().transaction().put("paid", "1");
    let worker = client.queue::<u32>("q").worker().start(step);
    fill(&client, 2, 2).await;
    until(async || length(&client, "q").await == 0).await;
    assert_refused(
        client.queues().repartition("other", 4, 1, true).await,
        &Reason::Invalid,
    );
    client.queues().repartition("q", 4, 1, true).await.unwrap();
    client
        .queues()
        .repartition("other", 4, 1, true)
        .await
        .unwrap();
    worker.stop().await.unwrap();
}

#[tokio::test]
async fn backlog_is_partitioned_in_order_under_a_running_producer_and_consumer() {
    const KEYS: u32 = 8;
    let (_cluster, client) = start(0).await;
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    let send_round = async |round: u32| {
        for key in 0..KEYS {
            let message = Message::new(round * KEYS + key).key(format!("k{key}"));
            producer.publish(message).await.unwrap();
        }
    };
    send_round(0).await;
    let mut consumer = attach(&client, 64).await;
    let mut held = Vec::new();
    for _ in 0..KEYS {
        held.push(next(&mut consumer).await);
    }

    client.queues().repartition("q", 4, 1, false).await.unwrap();
    send_round(1).await;
    let subscriptions = client.subscriptions("q");
    // The server must end the consumer's stream, or the consumer would look for new partitions only
    // after 30 s.
    let last = client.partition(3).queues();
    let is_attached = until(async || last.stat("q", "").await.unwrap().consumers == 1);
    tokio::time::timeout(Duration::from_secs(20), is_attached)
        .await
        .unwrap();
    let stat = client.queues().stat("q", "").await.unwrap();
    assert_eq!((stat.leased, stat.length), (KEYS.into(), (2 * KEYS).into()));
    let obstacles = subscriptions.explain("").await.unwrap();
    let is_wait = |it: &&Obstacle| matches!(it, Obstacle::Partitioning { .. });
    let waits = Vec::from_iter(obstacles.iter().filter(is_wait));
    assert_eq!(waits, [&Obstacle::Partitioning { position: 1 }]);

    let last_token = held.iter().map(|it| it.token).max().unwrap();
    // These leases were granted before the queue was partitioned. Settle one in a transaction, and
    // the rest directly.
    let step = held.pop().unwrap();
    client.transaction().ack(&step).commit().await.unwrap();
    for delivery in held {
        delivery.ack().await.unwrap();
    }
    for _ in 0..KEYS {
        let delivery = next(&mut consumer).await;
        assert!(delivery.value >= KEYS && delivery.token > last_token);
        assert_eq!(delivery.attempt, 1);
        delivery.ack().await.unwrap();
    }
}

#[tokio::test]
async fn backlog_gets_all_of_the_credit_until_the_new_partitions_deliver() {
    const CREDIT: u32 = 8;
    let (_cluster, client) = start(0).await;
    let old = (0..CREDIT).map(|n| Message::new(n).key(format!("k{n}")));
    publish(&client, old).await;
    client.queues().repartition("q", 4, 1, false).await.unwrap();
    publish(&client, [Message::new(CREDIT).key(key_in(3, 4))]).await;
    let mut consumer = attach(&client, CREDIT).await;
    let mut held = Vec::new();
    for _ in 0..CREDIT {
        held.push(next(&mut consumer).await);
    }
    for delivery in held {
        delivery.ack().await.unwrap();
    }
    assert_eq!(next(&mut consumer).await.value, CREDIT);
}

#[tokio::test]
async fn requests_are_answered_before_the_requester_knows_the_partitions() {
    let (cluster, client) = start(0).await;
    let queue = client.queue::<u32>("q");
    let echo = async |job: Job<u32>| job.transaction().reply(&job, &job.value);
    let _worker = queue.worker().start(echo);
    let ask = |n: u32| queue.request::<u32>(Message::new(n).key(format!("k{n}")), TEST_TIMEOUT);
    assert_eq!(ask(0).await.unwrap(), 0);
    let admin = cluster.client().queues();
    admin.repartition("q", 4, 1, false).await.unwrap();
    let answers = futures::future::try_join_all((0..12).map(ask)).await;
    assert_eq!(answers.unwrap(), Vec::from_iter(0..12));
}

async fn assert_not_partitioned_in_order(client: &Client, queue: &str, why: &str) {
    let queues = client.queues();
    let error = queues.repartition(queue, 2, 1, false).await.unwrap_err();
    assert!(error.to_string().contains(why), "{error}");
    queues.repartition(queue, 2, 1, true).await.unwrap();
}

#[tokio::test]
async fn queue_that_other_partitions_publish_to_is_not_partitioned_in_order() {
    let (_cluster, client) = start(2).await;
    create(&client, "next", 0).await;
    fill(&client, 2, 2).await;
    let mut consumer = attach(&client, 2).await;
    for _ in 0..2 {
        let step = client.transaction().ack(&next(&mut consumer).await);
        let step = step.publish(&client.queue::<u32>("next"), 1);
        step.commit().await.unwrap();
    }
    until(async || length(&client, "next").await == 2).await;
    assert_not_partitioned_in_order(&client, "next", "other partitions have published").await;
}

#[tokio::test]
async fn limited_queue_that_feeds_itself_is_not_partitioned_in_order() {
    let (_cluster, client) = start(0).await;
    let limited = QueueSettings {
        max_length: Some(9),
        ..QueueSettings::default()
    };
    let by_key = SubscriptionSettings {
        order: DeliveryOrder::Key,
        ..SubscriptionSettings::default()
    };
    let queues = client.queues();
    queues.delete("q").await.unwrap();
    let created = queues.create_partitioned("q", 0, 1, by_key, limited);
    created.await.unwrap();
    publish_one_and_ack_in_transaction(&client, |step| step.publish(&client.queue::<u32>("q"), 2))
        .await;
    assert_not_partitioned_in_order(&client, "q", "its workers publish to it").await;
}

#[tokio::test]
async fn new_leader_does_not_partition_a_queue_that_may_feed_itself() {
    let cluster = TestCluster::of(3).await;
    let client = cluster.client();
    let queues = client.queues();
    let create_keyed = async |name, max_length| {
        let by_key = SubscriptionSettings {
            order: DeliveryOrder::Key,
            ..SubscriptionSettings::default()
        };
        let limits = QueueSettings {
            max_length,
            ..QueueSettings::default()
        };
        let created = queues.create_partitioned(name, 0, 1, by_key, limits);
        created.await.unwrap();
    };
    create_keyed("q", Some(9)).await;
    create_keyed("unlimited", None).await;
    create_keyed("next", None).await;
    publish_one_and_ack_in_transaction(&client, |step| step.publish(&client.queue::<u32>("q"), 2))
        .await;
    cluster.kill_leader().await;

    let error = queues.repartition("q", 2, 1, false).await.unwrap_err();
    assert!(error.to_string().contains("Retry in"), "{error}");
    queues.repartition("unlimited", 2, 1, false).await.unwrap();
    // The queue `unlimited` is now partitioned, and its partitions could have published to `next`.
    assert_not_partitioned_in_order(&client, "next", "Retry in").await;
    // A new queue can be partitioned at once, because the current leader has seen every use of it.
    create_keyed("new", Some(9)).await;
    queues.repartition("new", 2, 1, false).await.unwrap();
}

#[tokio::test]
async fn queues_are_partitioned_one_after_another_without_a_wait() {
    let (_cluster, client) = start(0).await;
    create(&client, "next", 0).await;
    for queue in ["next", "q"] {
        publish(&client, [Message::new(1).key("k")]).await;
        let queues = client.queues();
        queues.repartition(queue, 2, 1, false).await.unwrap();
    }
}

#[tokio::test]
async fn lag_limit_and_byte_quota_count_as_limits() {
    for (max_lag, bytes) in [(Some(9), 0), (None, 1 << 30)] {
        let (_cluster, client) = start(0).await;
        let by_key = SubscriptionSettings {
            order: DeliveryOrder::Key,
            max_lag,
            ..SubscriptionSettings::default()
        };
        let queues = client.queues();
        queues.delete("q").await.unwrap();
        let created = queues.create_partitioned("q", 0, 1, by_key, QueueSettings::default());
        created.await.unwrap();
        let quotas = Quotas {
            bytes,
            ..Quotas::default()
        };
        let namespaces = client.namespaces();
        namespaces.update("default", quotas, None).await.unwrap();
        publish_one_and_ack_in_transaction(&client, |step| {
            step.publish(&client.queue::<u32>("q"), 2)
        })
        .await;
        assert_not_partitioned_in_order(&client, "q", "its workers publish to it").await;
    }
}

#[tokio::test]
async fn queue_whose_workers_have_just_used_keys_is_not_partitioned_in_order() {
    let (_cluster, client) = start(0).await;
    publish_one_and_ack_in_transaction(&client, |step| step.put("paid", "1")).await;
    assert_not_partitioned_in_order(&client, "q", "have used KV keys").await;
}

/// Publishes one message, and acknowledges it in a transaction that `add` extends. Detaches the
/// consumer afterwards.
async fn publish_one_and_ack_in_transaction(
    client: &Client,
    add: impl FnOnce(Transaction) -> Transaction,
) {
    publish(client, [Message::new(1)]).await;
    let mut consumer = attach(client, 1).await;
    let step = client.transaction().ack(&next(&mut consumer).await);
    add(step).commit().await.unwrap();
    consumer.detach().await.unwrap();
}

#[tokio::test]
async fn lowered_quota_does_not_block_the_definitions() {
    let (_cluster, client) = start(2).await;
    create(&client, "other", 0).await;
    let quotas = Quotas {
        queues: 1,
        subscriptions: 1,
        ..Quotas::default()
    };
    let namespaces = client.namespaces();
    namespaces.update("default", quotas, None).await.unwrap();
    let queues = client.queues();
    queues.repartition("other", 2, 1, false).await.unwrap();
    assert_eq!(length(&client.partition(1), "other").await, 0);
}
