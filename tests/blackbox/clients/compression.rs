//! Tests producers that compress their batches.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Client, Connector, TcpConnector};
use tokio_util::io::InspectWriter;

use crate::harness::{Cluster, runtime};

/// Counts the bytes that a client sends.
#[derive(Clone, Default)]
struct Counting(Arc<AtomicUsize>);

impl Connector for Counting {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let connecting = TcpConnector.connect(host, port);
        let sent = self.0.clone();
        Box::pin(async move {
            let count = move |bytes: &[u8]| _ = sent.fetch_add(bytes.len(), Ordering::Relaxed);
            Ok(Box::new(InspectWriter::new(connecting.await?, count)) as BoxedIo)
        })
    }
}

#[test]
fn compressed_batches_are_smaller_and_arrive_unchanged() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let bodies = Vec::from_iter((0..200).map(|nth| format!("order {nth}, ").repeat(100)));
    let plain_bytes: usize = bodies.iter().map(String::len).sum();
    runtime().block_on(async {
        // The default is not to compress on loopback.
        for compress in [None, Some(true)] {
            let counting = Counting::default();
            let client = Client::builder().endpoints([cluster.endpoints()]);
            let client = client.connector(counting.clone()).build().unwrap();
            let queue = client.queue::<String>("q");
            let mut producer = queue.producer().linger(Duration::from_secs(1));
            if let Some(compress) = compress {
                producer = producer.compress(compress);
            }
            let producer = producer.open().await.unwrap();
            for body in &bodies {
                drop(producer.send(body.clone()).await.unwrap());
            }
            producer.close().await.unwrap();
            let sent = counting.0.load(Ordering::Relaxed);
            assert_eq!(sent < plain_bytes / 4, compress.is_some(), "{sent}");

            let mut consumer = queue.consumer().attach().await.unwrap();
            for body in &bodies {
                let delivery = futures::StreamExt::next(&mut consumer)
                    .await
                    .unwrap()
                    .unwrap();
                assert_eq!(delivery.value, *body);
                delivery.ack_later();
            }
            consumer.detach().await.unwrap();
        }
    });
}
