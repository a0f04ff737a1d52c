//! Tests transactions whose messages wait to be relayed to a full partition.

use quorate_client::{Job, QueueInfo, Tolerance};

use super::*;

/// Enough transactions that waiting 2 s for each would exceed [`TEST_TIMEOUT`].
const STEPS: u32 = 60;

/// Starts a cluster in which `q` has numbered messages in partition 0, and partition 1 of `next` is
/// full.
async fn start_with_full_target() -> (TestCluster, Client) {
    let (cluster, client) = start(2).await;
    create_with_full_partition(&client, "next", 1).await;
    publish(
        &client,
        (0..STEPS).map(|n| Message::new(n).key(key_in(0, 2))),
    )
    .await;
    (cluster, client.with_timeout(2 * TEST_TIMEOUT))
}

fn follow_up_message(n: u32) -> Message<u32> {
    Message::new(n).key(key_in(1, 2))
}

async fn assert_arrive_in_order(client: &Client) {
    let mut consumer = client
        .queue::<u32>("next")
        .consumer()
        .attach()
        .await
        .unwrap();
    assert_eq!(
        client
            .queues()
            .stat_with_transit("next", "")
            .await
            .unwrap()
            .1,
        u64::from(STEPS)
    );
    let QueueInfo {
        settings, revision, ..
    } = client.queues().show("next").await.unwrap();
    client
        .queues()
        .update(
            "next",
            &QueueSettings {
                max_length: Some(1000),
                ..settings
            },
            revision,
        )
        .await
        .unwrap();
    for n in std::iter::once(u32::MAX).chain(0..STEPS) {
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.value, n);
        delivery.ack_later();
    }
}

#[tokio::test]
async fn step_in_transit_frees_its_handler_and_keeps_its_order() {
    let (_cluster, client) = start_with_full_target().await;
    let target = client.queue::<u32>("next");
    let step = |job: Job<u32>| {
        std::future::ready(
            job.transaction()
                .publish(&target, follow_up_message(job.value)),
        )
    };
    let is_done = until(async || length(&client, "q").await == 0);
    Box::pin(
        client
            .queue::<u32>("q")
            .worker()
            .concurrency(1)
            .run_until(is_done, step),
    )
    .await
    .unwrap();
    assert_arrive_in_order(&client).await;
}

#[tokio::test]
async fn explicit_commit_of_a_step_does_not_wait_for_a_full_partition() {
    let (_cluster, client) = start_with_full_target().await;
    let mut consumer = attach(&client, 8).await;
    within_timeout(async {
        for _ in 0..STEPS {
            let delivery = next(&mut consumer).await;
            let step = client
                .local_to(&delivery)
                .transaction()
                .ack(&delivery)
                .put("done", "1");
            let done = step
                .publish(
                    &client.queue::<u32>("next"),
                    follow_up_message(delivery.value),
                )
                .commit()
                .await
                .unwrap();
            assert_eq!((done.versions.len(), done.receipts().count()), (1, 1));
        }
    })
    .await;
    assert_arrive_in_order(&client).await;
}

#[tokio::test]
async fn transaction_without_a_lease_waits_and_then_reports_that_it_is_committed() {
    let (_cluster, client) = start_with_full_target().await;
    let hasty = client.with_timeout(Duration::from_secs(3));
    let plain = hasty
        .transaction()
        .publish(&client.queue::<u32>("next"), follow_up_message(0));
    let error = plain.commit().await.unwrap_err();
    assert!(error.is_committed() && !error.retryable(), "{error:?}");
    assert!(
        error.to_string().starts_with("the request is committed"),
        "{error}"
    );
    // Publish as the AMQP gateway does.
    let routed = Message::new("1".into()).key(key_in(1, 2)).subject("next");
    let tolerant = hasty
        .transaction()
        .publish_via("", routed, "application/json");
    assert!(
        tolerant
            .commit_skipping(Tolerance::Rejected)
            .await
            .unwrap()
            .1
            .rejected
            .is_empty()
    );
    assert_eq!(
        client
            .queues()
            .stat_with_transit("next", "")
            .await
            .unwrap()
            .1,
        2
    );
}

#[tokio::test]
async fn waiting_transaction_does_not_hold_up_the_later_ones_of_its_client() {
    let (_cluster, client) = start_with_full_target().await;
    let waiting = client
        .transaction()
        .publish(&client.queue::<u32>("next"), follow_up_message(0))
        .commit();
    // A producer session limits how far its newest transaction may be ahead of its oldest
    // unfinished one. Commit enough transactions to exceed that limit.
    let later = async {
        for _ in 0..42 {
            let some = (0..100).map(|_| client.transaction().put("key", "1").commit());
            futures::future::try_join_all(some).await.unwrap();
        }
    };
    let (waited, ()) = within_timeout(async { tokio::join!(waiting, later) }).await;
    assert!(waited.unwrap_err().is_committed());
}
