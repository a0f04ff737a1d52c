//! Tests requests to a queue whose partitions are all full.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Connector, QueueSettings, TcpConnector};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Counts the bytes that the client sends.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicUsize>);

impl Connector for Counter {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let connecting = TcpConnector.connect(host, port);
        let sent = self.0.clone();
        Box::pin(async move {
            let (from_server, mut to_server) = tokio::io::split(connecting.await?);
            let (ours, mut theirs) = tokio::io::duplex(65_536);
            tokio::spawn(async move {
                let mut buffer = vec![0; 65_536];
                while let length @ 1.. = theirs.read(&mut buffer).await? {
                    sent.fetch_add(length, Ordering::Relaxed);
                    to_server.write_all(&buffer[..length]).await?;
                }
                io::Result::Ok(())
            });
            Ok(Box::new(tokio::io::join(from_server, ours)) as BoxedIo)
        })
    }
}

#[tokio::test]
async fn refused_request_is_not_resent_beyond_its_deadline_or_one_mebibyte() {
    let cluster = TestCluster::start().await;
    let settings = QueueSettings {
        max_length: Some(1),
        ..Default::default()
    };
    cluster
        .client()
        .queues()
        .create_partitioned("q", 8, 1, Default::default(), settings)
        .await
        .unwrap();
    publish(
        &cluster.client(),
        (0..8).map(|partition| Message::new(0).partition(partition)),
    )
    .await;
    let counter = Counter::default();
    let client = Client::builder()
        .endpoints(cluster.endpoints())
        .connector(counter.clone())
        .build()
        .unwrap();
    let queue = client.queue::<String>("q");

    for (size, timeout, copies) in [
        (100_000, TEST_TIMEOUT, 8),
        (400_000, TEST_TIMEOUT, 3),
        (100_000, Duration::from_millis(1), 1),
    ] {
        let error = queue
            .request_bytes("x".repeat(size), timeout)
            .await
            .unwrap_err();
        assert!(error.is_backpressure(), "{error}");
        assert_eq!(counter.0.swap(0, Ordering::Relaxed) / size, copies);
    }
}
