//! Tests that a producer and a worker keep order and lose nothing across repeated leader changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{
    Client, DeliveryOrder, Job, Message, NewQueue, QueueSettings, Receipt, Retain, Start,
    SubscriptionSettings, Working,
};
use tokio::task::JoinHandle;

use crate::harness::{Cluster, poll_until, runtime, s};

const LEADERS: usize = 20;
const KEYS: u64 = 5;

/// A queue with a running producer and worker.
struct Pipeline {
    queue: &'static str,
    order: DeliveryOrder,
    /// Positions and values, in the order in which their handlers started.
    handled: Arc<Mutex<Vec<(u64, u64)>>>,
    should_stop: Arc<AtomicBool>,
    producing: JoinHandle<Vec<Receipt>>,
    working: Working,
}

fn key(value: u64) -> String {
    format!("key {}", value % KEYS)
}

impl Pipeline {
    async fn start(client: &Client, queue: &'static str, order: DeliveryOrder) -> Self {
        // Retain all messages, so that they can be compared with the receipts at the end.
        let retain = Retain {
            until_done: true,
            age: Some(s(3600)),
            ..Retain::default()
        };
        let default_subscription = SubscriptionSettings {
            order,
            ..Default::default()
        };
        let settings = QueueSettings {
            retain,
            ..Default::default()
        };
        let new = NewQueue {
            settings,
            default_subscription,
        };
        client.queues().create(queue, new).await.expect("a queue");

        let should_stop = Arc::new(AtomicBool::new(false));
        let producing = tokio::spawn(produce(client.clone(), queue, should_stop.clone()));
        let handled = Arc::new(Mutex::new(Vec::new()));
        let list = handled.clone();
        let working =
            client
                .queue::<u64>(queue)
                .worker()
                .concurrency(8)
                .start(move |job: Job<u64>| {
                    list.lock().push((job.position, job.value));
                    async {}
                });
        Self {
            queue,
            order,
            handled,
            should_stop,
            producing,
            working,
        }
    }

    fn progress(&self) -> usize {
        self.handled.lock().len()
    }

    /// Stops the producer, lets the worker finish, and compares the messages sent, stored and
    /// handled.
    async fn finish(self, client: &Client, cluster: &Cluster) {
        self.should_stop.store(true, Ordering::SeqCst);
        let receipts = self.producing.await.expect("no send failed");
        // A busy machine leaves a long backlog, so fail only if progress stops.
        let mut left = u64::MAX;
        while left > 0 {
            left = poll_until("progress", s(60), || {
                Some(cluster.stat(self.queue, "length")).filter(|now| *now < left)
            });
        }
        self.working
            .stop()
            .await
            .expect("no error reached the worker");

        let sent = receipts.len() as u64;
        let values: BTreeMap<u64, u64> = (0..)
            .zip(&receipts)
            .map(|(value, receipt)| (receipt.position, value))
            .collect();
        assert_eq!(values.len() as u64, sent, "two receipts name one position");
        let positions: Vec<u64> = receipts.iter().map(|receipt| receipt.position).collect();
        assert_eq!(
            positions,
            (1..=sent).collect::<Vec<_>>(),
            "the order of sending, without gaps"
        );

        let mut stored = client
            .queues()
            .read(self.queue, Start::Earliest, sent + 1, false);
        let mut found = BTreeMap::new();
        while let Some(message) = stored.next().await {
            let message = message.expect("it can be read");
            let value: u64 = serde_json::from_slice(&message.body).expect("a number");
            assert_eq!(message.meta.key, key(value));
            found.insert(message.position, value);
        }
        assert_eq!(
            found, values,
            "each receipt's position holds what was sent; nothing else is stored"
        );

        let handled = self.handled.lock().clone();
        let again = assert_in_order(&handled, self.order);
        assert!(
            handled
                .iter()
                .all(|(position, value)| values.get(position) == Some(value))
        );
        println!(
            "{}: {sent} sent, stored and handled in order; {again} handled again",
            self.queue
        );
    }
}

/// Publishes consecutive numbers until it is told to stop. Every send must succeed.
async fn produce(
    client: Client,
    queue: &'static str,
    should_stop: Arc<AtomicBool>,
) -> Vec<Receipt> {
    let producer = client
        .queue::<u64>(queue)
        .producer()
        .window(64)
        .open()
        .await
        .expect("a session");
    let (pending, mut waiting) = tokio::sync::mpsc::unbounded_channel();
    let receipts = tokio::spawn(async move {
        let mut receipts = Vec::new();
        while let Some(one) = waiting.recv().await {
            let one: quorate_client::Pending = one;
            receipts.push(one.await.expect("a receipt"));
        }
        receipts
    });
    for value in 0.. {
        if should_stop.load(Ordering::SeqCst) {
            break;
        }
        let message = Message::new(value).key(key(value));
        pending
            .send(producer.send(message).await.expect("no error"))
            .expect("it waits for receipts");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    drop(pending);
    producer.close().await.expect("an orderly end");
    receipts.await.expect("all of them came")
}

/// Asserts that no message was started before its predecessors in `order`. Redeliveries are
/// allowed, and their count is returned.
fn assert_in_order(handled: &[(u64, u64)], order: DeliveryOrder) -> usize {
    let mut last: BTreeMap<String, u64> = BTreeMap::new();
    let mut again = 0;
    for (_, value) in handled {
        let (lane, step) = match order {
            DeliveryOrder::Total => (String::new(), 1),
            _ => (key(*value), KEYS),
        };
        let next = last.get(&lane).map_or(value % step, |last| last + step);
        assert!(*value <= next, "{value} was begun before {next}");
        if *value == next {
            last.insert(lane, *value);
        } else {
            again += 1;
        }
    }
    again
}

#[test]
#[ignore = "full tier: slow; the conformance suite kills leaders in every run"]
fn producer_and_worker_survive_twenty_leader_changes() {
    let mut cluster = Cluster::start(3, &[]);
    let client = cluster.client(s(60));
    let runtime = runtime();
    let lines = runtime.block_on(async {
        [
            Pipeline::start(&client, "total", DeliveryOrder::Total).await,
            Pipeline::start(&client, "keyed", DeliveryOrder::Key).await,
        ]
    });
    let mut terms = vec![
        cluster
            .status()
            .iter()
            .map(|replica| replica.term)
            .max()
            .expect("members"),
    ];
    for round in 0..LEADERS {
        let before = lines.each_ref().map(Pipeline::progress);
        poll_until("work to go on", s(30), || {
            lines
                .iter()
                .zip(before)
                .all(|(line, before)| line.progress() > before + 20)
                .then_some(())
        });
        let leader = cluster.leader();
        match round % 3 {
            0 => cluster.kill(leader),
            1 => assert_eq!(cluster.node(leader).stop(), 0, "an orderly end"),
            _ => cluster.nodes()[leader].freeze(),
        }
        let next = poll_until("another leader", s(30), || {
            let status = cluster.quorate(&["cluster", "status", "-o", "json", "--timeout", "5s"]);
            let lines = if status.code == 0 {
                status.lines()
            } else {
                Vec::new()
            };
            let newest = lines
                .iter()
                .filter_map(|line| line["term"].as_u64())
                .max()?;
            let leads = lines
                .iter()
                .any(|l| l["role"] == "leader" && l["term"].as_u64() == Some(newest));
            (leads && terms.last().is_some_and(|last| newest > *last)).then_some(newest)
        });
        terms.push(next);
        match round % 3 {
            2 => cluster.nodes()[leader].thaw(),
            _ => cluster.restart(leader),
        }
    }
    assert!(
        terms.windows(2).all(|pair| pair[0] < pair[1]) && terms.len() > LEADERS,
        "{terms:?}"
    );
    runtime.block_on(async {
        for line in lines {
            line.finish(&client, &cluster).await;
        }
    });
    cluster.await_convergence();
    for node in cluster.nodes() {
        let log = node.log_tail();
        assert!(
            !log.contains("lost data"),
            "a node that starts or stops has lost nothing: {log}"
        );
    }
}
