//! Tests clients of a partitioned queue while one partition is unreachable.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Connector, Job, TcpConnector};
use tokio::sync::watch;

use super::*;

/// A connector that can cut all connections but the first. A client has one connection per shard,
/// and opens the one to shard 0 first.
#[derive(Clone, Default)]
pub(super) struct Cut {
    has_first: Arc<AtomicBool>,
    pub(super) cut: watch::Sender<bool>,
}

impl Connector for Cut {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let connecting = TcpConnector.connect(host, port);
        let mut cut = self.cut.subscribe();
        if !self.has_first.swap(true, Ordering::Relaxed) {
            return connecting;
        }
        Box::pin(async move {
            let is_cut = *cut.borrow();
            if is_cut {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let mut server = connecting.await?;
            let (ours, mut theirs) = tokio::io::duplex(65_536);
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = cut.changed() => {}
                    _ = tokio::io::copy_bidirectional(&mut server, &mut theirs) => {}
                }
            });
            Ok(Box::new(ours) as BoxedIo)
        })
    }
}

#[tokio::test]
async fn unreachable_partition_is_reported_in_stats_and_does_not_block_the_others() {
    let cluster = TestCluster::start().await;
    let cut = Cut::default();
    let (subscription, settings) = Default::default();
    cluster
        .client()
        .queues()
        .create_partitioned("q", 2, 0, subscription, settings)
        .await
        .unwrap();
    let builder = Client::builder()
        .endpoints(cluster.endpoints())
        .timeout(Duration::from_secs(3));
    let client = builder.connector(cut.clone()).build().unwrap();
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    let mut consumer = attach(&client, 1).await;
    cut.cut.send_replace(true);

    let lost = producer.send(Message::new(0).partition(1)).await.unwrap();
    let queues = client.queues();
    let (failed, stat, details) = tokio::join!(lost, queues.stat("q", ""), queues.details("q"));
    assert!(failed.unwrap_err().is_no_leader() && stat.unwrap_err().is_no_leader());
    let details = details.unwrap();
    assert!(details.queue.stat.is_none() && matches!(details.unavailable[..], [(1, _)]));
    assert!(
        producer.send(Message::new(0).partition(1)).await.is_err(),
        "nothing follows a gap"
    );
    for n in 1..5 {
        producer.publish(n).await.unwrap();
        let delivery = next(&mut consumer).await;
        assert_eq!((delivery.value, delivery.partition()), (n, Some(0)));
        delivery.ack().await.unwrap();
    }
    assert!(producer.flush().await.is_err());
    attach(&client, 1).await.detach().await.unwrap();
}

#[tokio::test]
async fn new_producer_and_consumer_work_around_a_partition_that_is_down() {
    let cluster = TestCluster::start().await;
    let cut = Cut::default();
    let (subscription, settings) = Default::default();
    cluster
        .client()
        .queues()
        .create_partitioned("q", 2, 0, subscription, settings)
        .await
        .unwrap();
    cut.cut.send_replace(true);
    let client = Client::builder()
        .endpoints(cluster.endpoints())
        .connector(cut)
        .build()
        .unwrap();
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    let mut consumer = attach(&client, 8).await;
    for n in 0..8 {
        producer.publish(n).await.unwrap();
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.value, n);
        delivery.ack().await.unwrap();
    }
    producer.close().await.unwrap();
}

#[tokio::test]
async fn messages_without_a_key_are_refused_only_when_every_partition_is_full() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    create_with_full_partition(&client, "q", 8).await;
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    for n in 0..8 {
        let mut pending = producer.send(n).await.unwrap();
        producer.flush().await.unwrap();
        assert_eq!(length(&client, "q").await, 9 + u64::from(n));
        assert_eq!((&mut pending).await.unwrap().position, 1 + u64::from(n));
        assert_eq!(pending.partition(), Some(0));
    }
    assert_refused(producer.publish(8).await, &Reason::QueueFull);
    producer.close().await.unwrap();
}

#[tokio::test]
async fn closing_does_not_wait_for_a_partition_that_went_down_after_it_was_used() {
    let cluster = TestCluster::start().await;
    let cut = Cut::default();
    let (subscription, settings) = Default::default();
    cluster
        .client()
        .queues()
        .create_partitioned("q", 2, 0, subscription, settings)
        .await
        .unwrap();
    let builder = Client::builder()
        .endpoints(cluster.endpoints())
        .timeout(2 * TEST_TIMEOUT);
    let client = builder.connector(cut.clone()).build().unwrap();
    let producer = client.queue::<u32>("q").producer().open().await.unwrap();
    let mut consumer = attach(&client, 8).await;
    for partition in 0..2 {
        producer
            .publish(Message::new(0).partition(partition))
            .await
            .unwrap();
        next(&mut consumer).await.ack().await.unwrap();
    }
    cut.cut.send_replace(true);
    within_timeout(producer.close()).await.unwrap();
    within_timeout(consumer.detach()).await.unwrap();
}

#[tokio::test]
async fn steps_that_wait_for_their_own_full_partition_do_not_stop_the_others() {
    for prefetch in [0, 5] {
        let cluster = TestCluster::start().await;
        let client = cluster.client();
        let lease = Duration::from_secs(6);
        let settings = SubscriptionSettings {
            lease: Some(lease),
            ..SubscriptionSettings::default()
        };
        client
            .queues()
            .create_partitioned("q", 2, 1, settings, QueueSettings::default())
            .await
            .unwrap();
        create_with_full_partition(&client, "next", 8).await;
        fill(&client, 2, 16).await;
        let target = client.queue::<u32>("next");
        let runs = Arc::new(AtomicU32::new(0));
        let counted = runs.clone();
        let worker = client
            .queue::<u32>("q")
            .worker()
            .concurrency(1)
            .prefetch(prefetch);
        let worker = worker.start(move |job: Job<u32>| {
            counted.fetch_add(1, Ordering::Relaxed);
            std::future::ready(
                job.transaction()
                    .publish(&target, Message::new(0).partition(job.value % 2)),
            )
        });
        until(async || length(&client.partition(0), "next").await == 8).await;
        assert_eq!(length(&client.partition(1), "q").await, 8);
        tokio::time::sleep(lease).await; // it is renewed meanwhile
        assert_eq!(
            runs.load(Ordering::Relaxed),
            9,
            "the concurrency still holds within a partition"
        );

        client.queues().purge("next").await.unwrap();
        until(async || length(&client, "q").await == 0).await;
        assert_eq!(runs.load(Ordering::Relaxed), 16);
        worker.stop().await.unwrap();
    }
}

#[tokio::test]
async fn step_whose_partition_goes_down_does_not_stop_the_others() {
    let cluster = TestCluster::start().await;
    let cut = Cut::default();
    let direct = cluster.client();
    direct
        .queues()
        .create_partitioned("q", 2, 0, Default::default(), Default::default())
        .await
        .unwrap();
    let builder = Client::builder()
        .endpoints(cluster.endpoints())
        .timeout(2 * TEST_TIMEOUT);
    let client = builder.connector(cut.clone()).build().unwrap();
    let mut is_cut = cut.cut.subscribe();
    let _worker = client
        .queue::<u32>("q")
        .worker()
        .concurrency(1)
        .start(move |job: Job<u32>| {
            cut.cut.send_replace(true);
            async move {
                tokio::time::sleep(Duration::from_millis(10)).await; // the connection closes
                job.local().transaction().put("done", "1")
            }
        });
    publish(&direct, [Message::new(1).partition(1)]).await;
    within_timeout(is_cut.changed()).await.unwrap();
    publish(&direct, [Message::new(0).partition(0)]).await;
    until(async || length(&direct.partition(0), "q").await == 0).await;
    assert_eq!(length(&direct.partition(1), "q").await, 1);
}

#[tokio::test]
async fn batch_that_waits_for_its_own_full_partition_does_not_stop_the_others() {
    let (_cluster, client) = start(2).await;
    create_with_full_partition(&client, "next", 8).await;
    publish(&client, (0..8).map(|n| Message::new(n).key(key_in(1, 2)))).await;
    let target = client.queue::<u32>("next");
    let has_run = AtomicBool::new(false);
    let handler = |jobs: Vec<Job<u32>>| {
        has_run.store(true, Ordering::Relaxed);
        let copy = |job: &Job<u32>| Message::new(job.value).partition(job.partition().unwrap());
        std::future::ready(jobs.iter().fold(client.transaction(), |all, job| {
            all.publish(&target, copy(job))
        }))
    };
    let test = async {
        until(async || has_run.load(Ordering::Relaxed)).await;
        publish(&client, [Message::new(0).partition(0)]).await;
        until(async || length(&client.partition(0), "next").await == 1).await;
        client.queues().purge("next").await.unwrap();
        until(async || length(&client, "q").await == 0).await;
    };
    let worker = client.queue::<u32>("q").worker().batches(4, Duration::ZERO);
    within_timeout(worker.run_until(Box::pin(test), handler))
        .await
        .unwrap();
    let mut consumer = target.consumer().attach().await.unwrap();
    for value in 0..8 {
        let delivery = next(&mut consumer).await;
        assert_eq!(delivery.value, value);
        delivery.ack().await.unwrap();
    }
}

#[tokio::test]
async fn request_without_a_key_avoids_a_partition_that_is_down_or_full() {
    let cluster = TestCluster::start().await;
    let settings = quorate_client::QueueSettings {
        max_length: Some(1),
        ..Default::default()
    };
    cluster
        .client()
        .queues()
        .create_partitioned("q", 2, 0, Default::default(), settings)
        .await
        .unwrap();
    let whole = cluster.client().queue::<u32>("q");
    let worker = whole
        .worker()
        .start(async |job: Job<u32>| job.reply(&job.partition()));
    publish(
        &cluster.client(),
        [Message::new(0)
            .partition(1)
            .delay(Duration::from_secs(3600))],
    )
    .await;

    let cut = Cut::default();
    cut.cut.send_replace(true);
    let client = Client::builder()
        .endpoints(cluster.endpoints())
        .connector(cut)
        .build()
        .unwrap();
    for queue in [whole, client.queue("q")] {
        for n in 0..16 {
            assert_eq!(queue.request::<u32>(n, TEST_TIMEOUT).await.unwrap(), 0);
        }
    }
    worker.stop().await.unwrap();
}

#[tokio::test]
async fn request_reports_the_full_partition_if_the_other_is_down() {
    let cluster = TestCluster::start().await;
    let settings = quorate_client::QueueSettings {
        max_length: Some(1),
        ..Default::default()
    };
    cluster
        .client()
        .queues()
        .create_partitioned("q", 2, 0, Default::default(), settings)
        .await
        .unwrap();
    publish(&cluster.client(), [Message::new(0).partition(0)]).await;
    let cut = Cut::default();
    cut.cut.send_replace(true);
    let client = Client::builder()
        .endpoints(cluster.endpoints())
        .connector(cut)
        .build()
        .unwrap();
    let error = client
        .queue::<u32>("q")
        .request::<u32>(1u32, Duration::from_secs(2))
        .await
        .unwrap_err();
    assert!(error.is_backpressure(), "{error}");
}
