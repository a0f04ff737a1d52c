//! Tests the order of messages that fan-ins and events publish across partitions, while the target
//! queue or its namespace is full.

use quorate_client::{Job, Quotas, Transaction};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);
/// The number of transactions committed before the fan-in or event. It is large enough that the
/// final message would overtake the earlier ones if order were not enforced.
const EARLIER: u32 = 12;

/// Commits transactions in partition 1 that publish to the full queue `next`, then one that
/// completes a fan-in or receives an event. Asserts that the message of the fan-in or event arrives
/// last.
async fn assert_join_message_arrives_last(client: &Client, key: String, is_event: bool) {
    let target = client.queue::<u32>("next");
    let keyed = move |value| Message::new(value).key(key.clone());
    client
        .transaction()
        .publish(&target, keyed(0))
        .commit()
        .await
        .unwrap();
    if is_event {
        client.transaction().signal("e", &1).commit().await.unwrap();
    }
    publish(
        client,
        (1..=EARLIER + 2).map(|n| Message::new(n).key(key_in(1, 3))),
    )
    .await;
    create(client, "other", 0).await;
    let full = target.clone();
    let other = client.queue::<u32>("other");
    let _worker = client
        .queue::<u32>("q")
        .worker()
        .start(move |job: Job<u32>| {
            std::future::ready(match job.value {
                ..=EARLIER => job.transaction().publish(&full, keyed(job.value)),
                last if last == EARLIER + 2 => job.transaction().fan_in("g", (0, 1), &other, last),
                _ if is_event => {
                    job.transaction()
                        .wait_for_event("e", DAY, &full, keyed(job.value))
                }
                _ => job
                    .transaction()
                    .fan_in("f", (0, 1), &full, keyed(job.value)),
            })
        });
    let mut other = client
        .queue::<u32>("other")
        .consumer()
        .attach()
        .await
        .unwrap();
    assert_eq!(
        next(&mut other).await.value,
        EARLIER + 2,
        "other names go on"
    );
    let mut consumer = target.consumer().attach().await.unwrap();
    for value in 0..=EARLIER + 1 {
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.value, value);
        delivery.ack().await.unwrap();
    }
}

async fn start_with_short_queue(partitions: u32) -> (TestCluster, Client) {
    let (cluster, client) = start(3).await;
    let short = QueueSettings {
        max_length: Some(1),
        ..QueueSettings::default()
    };
    let queues = client.queues();
    queues
        .create_partitioned(
            "next",
            partitions,
            1,
            SubscriptionSettings::default(),
            short,
        )
        .await
        .unwrap();
    (cluster, client)
}

#[tokio::test]
async fn fan_in_follows_messages_that_wait_for_a_full_partition() {
    let (_cluster, client) = start_with_short_queue(3).await;
    assert_join_message_arrives_last(&client, key_in(2, 3), false).await;
}

#[tokio::test]
async fn fan_in_follows_messages_that_wait_for_a_full_unpartitioned_queue() {
    let (_cluster, client) = start_with_short_queue(0).await;
    assert_join_message_arrives_last(&client, "k".into(), false).await;
}

#[tokio::test]
async fn waiter_follows_messages_that_wait_for_partition_0() {
    let (_cluster, client) = start_with_short_queue(3).await;
    assert_join_message_arrives_last(&client, key_in(0, 3), true).await;
}

#[tokio::test]
async fn steps_drain_a_namespace_that_fan_ins_took_over_its_quota() {
    const NAMES: u32 = 40;
    for partitions in [0, 2] {
        let (_cluster, client) = start(partitions).await;
        create(&client, "end", partitions).await;
        let quotas = Quotas {
            bytes: 100_000,
            ..Quotas::default()
        };
        client
            .namespaces()
            .update("default", quotas, None)
            .await
            .unwrap();
        let source = client.queue::<(u32, String)>("q");
        let end = client.queue::<u32>("end");
        for (child, n) in (0..2).flat_map(|child| (0..NAMES).map(move |n| (child, n))) {
            let large = Message::new((n, "x".repeat(40_000))).key(key_in(1, 2));
            let step = client.with_timeout(Duration::from_secs(1)).transaction();
            let committed = step
                .fan_in(&format!("f{n}"), (child, 2), &source, large)
                .commit()
                .await;
            assert!(
                committed.is_ok() || committed.unwrap_err().reason() == Some(&Reason::InTransit)
            );
        }
        let mut consumer = end.consumer().attach().await.unwrap();
        let _worker = source.worker().start(move |job: Job<(u32, String)>| {
            let n = job.value.0;
            let small = Message::new(n).key(key_in(1, 2));
            std::future::ready(match n % 2 {
                0 => job
                    .transaction()
                    .fan_in(&format!("g{n}"), (0, 1), &end, small),
                _ => job.transaction().publish(&end, small),
            })
        });
        for _ in 0..NAMES {
            next(&mut consumer).await.ack().await.unwrap();
        }
    }
}

#[tokio::test]
async fn step_over_the_quota_adds_no_more_bytes_or_names_than_it_removes() {
    let (_cluster, client) = start(0).await;
    let queue = client.queue::<String>("q");
    for _ in 0..2 {
        client
            .transaction()
            .publish(&queue, "x".repeat(1000))
            .commit()
            .await
            .unwrap();
    }
    let quotas = Quotas {
        bytes: 10,
        ..Quotas::default()
    };
    client
        .namespaces()
        .update("default", quotas, None)
        .await
        .unwrap();
    let mut consumer = queue.consumer().attach().await.unwrap();
    let delivery = within_timeout(consumer.next()).await.unwrap().unwrap();
    let step = || {
        client
            .transaction()
            .ack_lease("q", "", delivery.position, delivery.token)
    };
    let one_name = || step().fan_in("a", (0, 2), &queue, String::new());
    assert_refused(
        step().publish(&queue, "x".repeat(1100)).commit().await,
        &Reason::QuotaReached,
    );
    assert_refused(
        one_name()
            .fan_in("b", (0, 2), &queue, String::new())
            .commit()
            .await,
        &Reason::QuotaReached,
    );
    one_name().commit().await.unwrap();
}

#[tokio::test]
async fn fan_in_does_not_wait_for_messages_at_the_byte_quota() {
    let (_cluster, client) = start(2).await;
    create(&client, "next", 0).await;
    let target = client.queue::<String>("next");
    let quotas = Quotas {
        bytes: 10_000,
        ..Quotas::default()
    };
    client
        .namespaces()
        .update("default", quotas, None)
        .await
        .unwrap();
    let keyed = |value: String| Message::new(value).key("k");
    client
        .transaction()
        .put_json("result", &"x".repeat(8000))
        .commit()
        .await
        .unwrap();
    let step = client
        .with_timeout(Duration::from_secs(1))
        .partition(1)
        .transaction();
    let step = step.publish(&target, keyed("x".repeat(5000))).fan_in(
        "f",
        (0, 1),
        &target,
        keyed("done".into()),
    );
    assert_refused(step.commit().await, &Reason::InTransit);
    // The fan-in's message must be delivered although the quota is full. Handling that message is
    // what would delete the large result and free the quota.
    let mut consumer = target.consumer().attach().await.unwrap();
    assert_eq!(
        within_timeout(consumer.next())
            .await
            .unwrap()
            .unwrap()
            .value,
        "done"
    );
}

#[tokio::test]
async fn loop_of_fan_ins_stops_when_its_keys_fill_the_quota() {
    let (_cluster, client) = start(0).await;
    let queue = client.queue::<String>("q");
    let quotas = Quotas {
        bytes: 100_000,
        ..Quotas::default()
    };
    client
        .namespaces()
        .update("default", quotas, None)
        .await
        .unwrap();
    let large = || Message::new("x".repeat(40_000)).key("k");
    client
        .transaction()
        .publish(&queue, large())
        .commit()
        .await
        .unwrap();
    let mut consumer = queue.consumer().attach().await.unwrap();
    for round in 0..10 {
        let delivery = within_timeout(consumer.next()).await.unwrap().unwrap();
        let name = round.to_string();
        let step = client
            .transaction()
            .ack_lease("q", "", delivery.position, delivery.token);
        let step = step.put_json(&name, &"x".repeat(30_000));
        let step =
            step.fan_in(&name, (0, 2), &queue, large())
                .fan_in(&name, (1, 2), &queue, large());
        if let Err(error) = step.commit().await {
            assert_eq!(error.reason(), Some(&Reason::QuotaReached));
            return;
        }
    }
    panic!("the keys have three times the quota");
}

#[tokio::test]
async fn step_that_does_not_grow_commits_while_keys_alone_exceed_the_quota() {
    let (_cluster, client) = start(0).await;
    let queue = client.queue::<String>("q");
    let text = |bytes| "x".repeat(bytes);
    let fill = client.transaction().put_json("old", &text(20_000));
    fill.publish(&queue, text(1000)).commit().await.unwrap();
    let quotas = Quotas {
        bytes: 10_000,
        ..Quotas::default()
    };
    client
        .namespaces()
        .update("default", quotas, None)
        .await
        .unwrap();
    let mut consumer = queue.consumer().attach().await.unwrap();
    let delivery = within_timeout(consumer.next()).await.unwrap().unwrap();
    let step = |key_bytes| {
        client
            .transaction()
            .ack_lease("q", "", delivery.position, delivery.token)
            .publish(&queue, text(1))
            .put_json("new", &text(key_bytes))
    };
    assert_refused(step(2000).commit().await, &Reason::QuotaReached);
    step(100).commit().await.unwrap();
}

#[tokio::test]
async fn fan_in_commits_while_failure_records_alone_exceed_the_quota() {
    let (_cluster, client) = start(0).await;
    let queue = client.queue::<String>("q");
    let mut consumer = queue.consumer().attach().await.unwrap();
    let mut receive = async || {
        let publish = client.transaction().publish(&queue, "x".repeat(1000));
        publish.commit().await.unwrap();
        within_timeout(consumer.next()).await.unwrap().unwrap()
    };
    for _ in 0..20 {
        receive().await.park("x".repeat(200)).await.unwrap();
    }
    let delivery = receive().await;
    let quotas = Quotas {
        bytes: 2000,
        ..Quotas::default()
    };
    client
        .namespaces()
        .update("default", quotas, None)
        .await
        .unwrap();
    let step = client
        .transaction()
        .ack_lease("q", "", delivery.position, delivery.token);
    step.fan_in("f", (0, 2), &queue, String::new())
        .commit()
        .await
        .unwrap();
}

/// Commits a transaction in partition 1 with a short timeout, and asserts that it is reported as
/// committed but still in transit.
async fn commit_in_transit(client: &Client, build: impl FnOnce(Transaction) -> Transaction) {
    let source = client.with_timeout(Duration::from_secs(5)).partition(1);
    let done = build(source.transaction()).commit().await;
    assert_refused(done, &Reason::InTransit);
}

#[tokio::test]
async fn signal_follows_messages_that_wait_for_a_full_partition() {
    let (_cluster, client) = start_with_short_queue(3).await;
    let target = client.queue::<u32>("next");
    let keyed = |value| Message::new(value).key(key_in(2, 3));
    let wait = client
        .partition(1)
        .transaction()
        .wait_for_event("e", DAY, &target, keyed(EARLIER));
    wait.commit().await.unwrap();
    let publish = |step: Transaction, value| step.publish(&target, keyed(value));
    commit_in_transit(&client, |step| (0..EARLIER).fold(step, publish)).await;
    commit_in_transit(&client, |step| step.signal("e", &1)).await;
    let mut consumer = target.consumer().attach().await.unwrap();
    for value in 0..=EARLIER {
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.value, value);
        delivery.ack().await.unwrap();
    }
}
