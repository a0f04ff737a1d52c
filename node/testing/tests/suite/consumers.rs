use std::time::Duration;

use quorate_client::{Error, Reason, Start, SubscriptionSettings};
use quorate_testing::TestCluster;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[tokio::test]
async fn an_idle_consumer_learns_that_its_subscription_was_deleted() -> Outcome {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let settings = SubscriptionSettings::default();
    client.queues().create("q", settings.clone()).await?;
    client
        .subscriptions("q")
        .create("s", &settings, Start::Earliest)
        .await?;
    let mut consumer = client
        .queue::<u32>("q")
        .consumer()
        .subscription("s")
        .attach()
        .await?;
    client.subscriptions("q").delete("s").await?;
    let next = tokio::time::timeout(Duration::from_secs(20), consumer.next()).await?;
    let error = Error::from(next.and_then(Result::err).ok_or("no error")?);
    assert_eq!(error.reason(), Some(&Reason::UnknownSubscription));
    Ok(())
}

#[tokio::test]
async fn auto_ack_consumer_can_detach_while_it_has_unread_messages() -> Outcome {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    client
        .queues()
        .create(
            "q",
            SubscriptionSettings {
                auto_ack: true,
                ..Default::default()
            },
        )
        .await?;
    let queue = client.queue::<u32>("q");
    (0..100_u32)
        .fold(client.transaction(), |all, number| {
            all.publish(&queue, number)
        })
        .commit()
        .await?;
    let mut consumer = queue.consumer().attach().await?;
    assert_eq!(consumer.next().await.ok_or("no message")??.value, 0);
    consumer.detach().await?;
    assert_eq!(client.queues().stat("q", "").await?.consumers, 0);
    Ok(())
}

#[tokio::test]
async fn a_worker_that_needs_leases_takes_nothing_from_an_auto_ack_subscription() -> Outcome {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let settings = SubscriptionSettings {
        auto_ack: true,
        ..Default::default()
    };
    client.queues().create("q", settings).await?;
    let queue = client.queue::<u32>("q");
    client.transaction().publish(&queue, 7).commit().await?;

    let worker = queue.worker().needs_leases().run(|_| async {});
    let ended = tokio::time::timeout(Duration::from_secs(20), worker).await?;
    let error = ended.err().ok_or("no error")?;
    assert_eq!(error.reason(), Some(&Reason::Invalid));
    assert_eq!(client.queues().stat("q", "").await?.consumers, 0);
    let mut consumer = queue.consumer().attach().await?;
    let delivery = consumer.next().await.ok_or("no message")??;
    assert_eq!((delivery.value, delivery.attempt), (7, 1));
    Ok(())
}
