//! One partition is unreachable.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Connector, TcpConnector};
use tokio::sync::watch;

use super::*;

/// Cuts all connections but the first. Each shard has its own, and the first is that of shard 0.
#[derive(Clone, Default)]
struct Cut {
    has_first: Arc<AtomicBool>,
    cut: watch::Sender<bool>,
}

impl Connector for Cut {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let (connecting, mut cut) = (TcpConnector.connect(host, port), self.cut.subscribe());
        if !self.has_first.swap(true, Ordering::Relaxed) {
            return connecting;
        }
        Box::pin(async move {
            let is_cut = *cut.borrow();
            if is_cut {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (mut server, (ours, mut theirs)) = (connecting.await?, tokio::io::duplex(65_536));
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
    let (cluster, cut) = (TestCluster::start().await, Cut::default());
    let (subscription, settings) = Default::default();
    cluster.client().queues().create_partitioned("q", 2, 0, subscription, settings).await.unwrap();
    let builder = Client::builder().endpoints(cluster.endpoints()).timeout(Duration::from_secs(3));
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
    assert!(producer.send(Message::new(0).partition(1)).await.is_err(), "nothing follows a gap");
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
    let (cluster, cut) = (TestCluster::start().await, Cut::default());
    let (subscription, settings) = Default::default();
    cluster.client().queues().create_partitioned("q", 2, 0, subscription, settings).await.unwrap();
    cut.cut.send_replace(true);
    let client = Client::builder().endpoints(cluster.endpoints()).connector(cut).build().unwrap();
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
    refused(producer.publish(8).await, &Reason::QueueFull);
    producer.close().await.unwrap();
}
