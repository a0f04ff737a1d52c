//! Tests transactions, partition-local KV keys and request-reply on partitioned queues.

use quorate_client::{Job, REPLY_PARTITION, REPLY_TO};

use super::*;

#[tokio::test]
async fn transaction_is_confined_to_the_partition_of_the_message_it_acks() {
    let (_cluster, client) = start(3).await;
    create(&client, "plain", 0).await;
    publish(&client, [1, 2].map(|n| Message::new(n).partition(n))).await;
    let mut consumer = attach(&client, 8).await;
    let a = next(&mut consumer).await;
    let b = next(&mut consumer).await;
    for crossing in [
        client.transaction().ack(&a).ack(&b),
        client.transaction().ack(&a).ack_with_result(&b, &1),
        client.transaction().ack(&a).put("stock", "1"),
        client
            .transaction()
            .require_held(&a)
            .require_absent("stock"),
        client.transaction().ack(&a).cancel_if_delayed("q", "id"),
        client
            .transaction()
            .ack(&a)
            .ack_lease("q", "", b.position, b.token),
        client.local_to(&b).transaction().ack(&a),
    ] {
        assert_refused(crossing.commit().await, &Reason::CrossPartition);
    }
    client.report_progress(&a, &50).await.unwrap();
    client
        .transaction()
        .ack(&a)
        .publish(&client.queue::<u32>("plain"), 7)
        .commit()
        .await
        .unwrap();
    client
        .local_to(&b)
        .transaction()
        .ack(&b)
        .put("mine", "1")
        .commit()
        .await
        .unwrap();
    assert_eq!(
        (length(&client, "q").await, length(&client, "plain").await),
        (0, 1)
    );
    assert!(
        client
            .local_to(&b)
            .kv()
            .get("mine")
            .await
            .unwrap()
            .is_some()
    );
    assert!(client.kv().get("mine").await.unwrap().is_none());
    // All clients bound to this partition must have shared one producer session.
    assert_eq!(
        client
            .local_to(&b)
            .queues()
            .producers()
            .await
            .unwrap()
            .len(),
        1
    );
    client
        .local_to(&b)
        .transaction()
        .put("mine", "2")
        .commit()
        .await
        .unwrap();
    assert_eq!(
        client
            .local_to(&b)
            .queues()
            .producers()
            .await
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test]
async fn reply_reaches_the_requester_in_any_partition() {
    let (_cluster, client) = start(3).await;
    let queue = client.queue::<u32>("q");
    let worker = queue
        .worker()
        .start(async |job: Job<u32>| job.reply(&job.partition()));
    for partition in 0..3 {
        let request = Message::new(1).key(key_in(partition, 3));
        assert_eq!(
            queue.request::<u32>(request, TEST_TIMEOUT).await.unwrap(),
            partition
        );
        assert!(queue.request::<u32>(1, TEST_TIMEOUT).await.unwrap() < 3);
    }
    worker.stop().await.unwrap();
    let astray = Message::new(1).partition(1).header(REPLY_TO, "reply/1");
    publish(
        &client,
        [astray.clone(), astray.header(REPLY_PARTITION, "2")],
    )
    .await;
    let mut consumer = attach(&client, 8).await;
    for _ in 0..2 {
        let delivery = next(&mut consumer).await;
        assert_refused(
            client.transaction().reply(&delivery, &1).commit().await,
            &Reason::CrossPartition,
        );
    }
}

#[tokio::test]
async fn two_extensions_of_a_lease_at_once_both_succeed() {
    let (_cluster, client) = start(2).await;
    fill(&client, 2, 1).await;
    let mut consumer = attach(&client, 8).await;
    let delivery = next(&mut consumer).await;
    tokio::try_join!(delivery.extend(None), delivery.extend(None)).unwrap();
}
