//! Tests that a consumer that is cut off from the cluster uses its own clock to detect that its
//! leases have expired.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::{Client, DeliveryOrder, Raw, SubscriptionSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::harness::{Cluster, runtime, s};

const LEASE: Duration = Duration::from_millis(600);
const MESSAGES: u64 = 40;

type Consumer = quorate_client::Consumer<Bytes, Raw>;

/// Copies bytes from `from` to `to`, pausing while `stopped` is set.
async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut stopped: watch::Receiver<bool>,
) {
    let mut chunk = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        if stopped.wait_for(|stopped| !*stopped).await.is_err()
            || to.write_all(&chunk[..count]).await.is_err()
        {
            return;
        }
    }
}

/// Starts a pausable TCP proxy for a node and returns its address.
async fn start_pausable_proxy(node: String, stopped: watch::Receiver<bool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let Ok(node) = TcpStream::connect(&node).await else {
                continue;
            };
            let (from_client, to_client) = client.into_split();
            let (from_node, to_node) = node.into_split();
            tokio::spawn(forward(from_client, to_node, stopped.clone()));
            tokio::spawn(forward(from_node, to_client, stopped.clone()));
        }
    });
    address
}

async fn attach(client: &Client, queue: &str) -> Consumer {
    let consumer = client
        .raw_queue(queue)
        .consumer()
        .credit(MESSAGES as u32)
        .session_timeout(s(60));
    consumer.attach().await.expect("a session")
}

/// Receives messages until `end`, pausing for `each` after each one. Returns the time and token of
/// each position's first delivery.
async fn receive_until(
    consumer: &mut Consumer,
    end: Instant,
    each: Duration,
) -> BTreeMap<u64, (Instant, u64)> {
    let mut taken = BTreeMap::new();
    while Instant::now() < end {
        match tokio::time::timeout(Duration::from_millis(50), consumer.next()).await {
            Ok(Some(Ok(delivery))) => {
                taken
                    .entry(delivery.position)
                    .or_insert_with(|| (Instant::now(), delivery.token));
                delivery.leave();
                tokio::time::sleep(each).await;
            }
            Ok(None) => break,
            Err(_) | Ok(Some(Err(_))) => {}
        }
    }
    taken
}

/// A disconnected consumer's messages go to another consumer once their leases expire. The
/// disconnected consumer still has most of those messages in its buffer, and must no longer yield
/// them.
#[test]
fn disconnected_consumer_stops_yielding_buffered_messages_once_their_leases_expire() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(10));
    runtime().block_on(async {
        for order in [DeliveryOrder::None, DeliveryOrder::Total] {
            let queue = format!("cut-off-{order:?}").to_lowercase();
            let settings = SubscriptionSettings {
                order,
                lease: Some(LEASE),
                ..Default::default()
            };
            client
                .queues()
                .create(&queue, settings)
                .await
                .expect("a queue");
            let (stop, stopped) = watch::channel(false);
            let node = cluster.endpoints().trim_start_matches("http://").to_owned();
            let between = start_pausable_proxy(node, stopped).await;
            let behind = Client::builder()
                .endpoints([format!("http://{between}")])
                .timeout(s(10))
                .build();
            let producer = client
                .raw_queue(&queue)
                .producer()
                .open()
                .await
                .expect("a session");
            for _ in 0..MESSAGES {
                drop(producer.send(Bytes::from_static(b"m")).await.expect("room"));
            }
            producer.flush().await.expect("receipts");
            // Attach this consumer only after publishing, so that all messages reach its buffer
            // together.
            let mut cut_off = attach(&behind.expect("a client"), &queue).await;
            let first = tokio::time::timeout(s(10), cut_off.next())
                .await
                .expect("in time");
            first.expect("a session").expect("a delivery").leave();
            let from = Instant::now();
            stop.send_replace(true);
            let mut other = attach(&client, &queue).await;
            let end = from + 4 * LEASE;
            let (late, theirs) = tokio::join!(
                receive_until(&mut cut_off, end, LEASE / 12),
                receive_until(&mut other, end, Duration::ZERO)
            );
            // Keep only deliveries under the original leases, which have the lowest tokens. The
            // client may have reached the node by another route and got new leases, and yielding
            // those is correct.
            let first: BTreeMap<u64, (Instant, u64)> = late
                .into_iter()
                .filter(|(_, (_, token))| *token <= MESSAGES)
                .collect();
            let over: Vec<u64> = first
                .iter()
                .filter(|(_, (at, _))| *at > from + LEASE)
                .map(|(at, _)| *at)
                .collect();
            assert_eq!(
                over,
                Vec::<u64>::new(),
                "{order:?}: handed out when they were over"
            );
            for (position, (at, _)) in &first {
                let twice = theirs.get(position).filter(|(since, _)| since < at);
                assert!(
                    twice.is_none(),
                    "{order:?}: message {position} was another's by then"
                );
            }
            assert!(
                !first.is_empty() && first.len() < MESSAGES as usize,
                "{order:?}: {} taken",
                first.len()
            );
            assert!(
                cut_off.lost_count() > 0,
                "{order:?}: what was over is counted"
            );
            // With `total` order, the disconnected consumer stays the active one until its session
            // ends.
            assert!(
                order == DeliveryOrder::Total || !theirs.is_empty(),
                "they came to the other"
            );
        }
    });
}
