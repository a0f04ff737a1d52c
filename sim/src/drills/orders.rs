//! An order-processing application that runs during scripted scenarios (drills) and immediately
//! detects lost, duplicated or reordered messages.
//!
//! It publishes numbered orders and consumes them, and counts both steps transactionally in the
//! key-value store. A second queue, the archive, keeps copies of recent orders.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{
    Client, DeliveryOrder, Error, KvEntry, OnFull, QueueSettings, Start, SubscriptionSettings,
};
use tokio::time::sleep;

/// How many orders the archive keeps.
const ARCHIVED: u64 = 100;
/// The pause between orders and between retries.
const PAUSE: Duration = Duration::from_millis(100);

/// Tracks how many orders the cluster has confirmed as published and as settled. Only a drill that
/// loses data may lower these counts.
#[derive(Default)]
pub(super) struct OrderLedger {
    pub published: Cell<u64>,
    pub settled: Cell<u64>,
    /// While set, no more orders are published.
    pub is_closed: Cell<bool>,
    /// The first violation found.
    pub broken: RefCell<Option<String>>,
    position: Cell<u64>,
    token: Cell<u64>,
    version: Cell<u64>,
}

/// An order's body, which is large enough to stay in the Raft log instead of being copied into the
/// state machine.
pub(super) fn body(number: u64) -> Bytes {
    format!("{number:08}").repeat(256).into()
}

/// Creates the queues if they do not exist.
pub(super) async fn create_queues(client: Client) -> Result<(), Error> {
    let lease = Some(Duration::from_secs(1));
    let backoff = Some((PAUSE, PAUSE));
    let in_turn = SubscriptionSettings {
        order: DeliveryOrder::Total,
        lease,
        backoff,
        ..Default::default()
    };
    client.queues().create("orders", in_turn).await?;
    let last = QueueSettings {
        max_length: Some(ARCHIVED),
        on_full: Some(OnFull::DropOldest),
        ..Default::default()
    };
    client.queues().create("archive", last).await.map(drop)
}

/// Reads the bodies of all messages in a queue.
pub(super) async fn read_bodies(client: &Client, queue: &str) -> Result<Vec<Bytes>, Error> {
    let mut reader = client.queues().read(queue, Start::Earliest, 0, false);
    let mut all = Vec::new();
    while let Some(message) = reader.next().await {
        all.push(message?.body);
    }
    Ok(all)
}

impl OrderLedger {
    /// Runs the workload forever. A failed call leaves the counts unchanged.
    pub async fn work(self: Rc<Self>, client: Client) {
        let publishing = async {
            loop {
                sleep(PAUSE).await;
                if !self.is_closed.get() {
                    drop(self.publish(&client).await);
                }
            }
        };
        let settling = async {
            loop {
                sleep(PAUSE).await;
                drop(self.settle(&client).await);
            }
        };
        Box::pin(futures::future::join(publishing, settling)).await;
    }

    /// Returns whether all orders are settled. If so, checks that the archive has the latest ones.
    pub async fn balance(self: Rc<Self>, client: Client) -> Result<bool, Error> {
        let (settled, _) = self
            .read_checked_count(&client, "settled", &self.settled)
            .await?;
        let archive = read_bodies(&client, "archive").await?;
        let (published, _) = self
            .read_checked_count(&client, "published", &self.published)
            .await?;
        let last = (published.saturating_sub(ARCHIVED) + 1..=published).map(body);
        self.ensure(settled < published || last.eq(archive), || {
            "the archive lacks orders".into()
        });
        Ok(settled == published)
    }

    async fn publish(&self, client: &Client) -> Result<(), Error> {
        let (last, seen) = self
            .read_checked_count(client, "published", &self.published)
            .await?;
        let counted = client
            .transaction()
            .require_unchanged("published", seen.as_ref())
            .put_json("published", &(last + 1));
        let [orders, archive] = ["orders", "archive"].map(|name| client.raw_queue(name));
        let done = counted
            .publish(&orders, body(last + 1))
            .publish(&archive, body(last + 1))
            .commit()
            .await?;
        self.published.set(last + 1);
        self.check_increasing(
            "position",
            &self.position,
            done.published[0].receipts[0].position,
        );
        self.check_increasing("version", &self.version, done.versions[0]);
        Ok(())
    }

    /// Consumes orders. Each is acknowledged and counted in one transaction.
    async fn settle(&self, client: &Client) -> Result<(), Error> {
        let consumer = client
            .raw_queue("orders")
            .consumer()
            .credit(1)
            .session_timeout(Duration::from_secs(2));
        let mut consumer = consumer.attach().await?;
        while let Some(Ok(order)) = consumer.next().await {
            let (last, seen) = self
                .read_checked_count(client, "settled", &self.settled)
                .await?;
            let counted = client
                .transaction()
                .require_unchanged("settled", seen.as_ref());
            counted
                .put_json("settled", &(last + 1))
                .ack(&order)
                .commit()
                .await?;
            self.ensure(order.value == body(last + 1), || {
                format!(
                    "a different order was delivered in place of order {}",
                    last + 1
                )
            });
            self.settled.set(last + 1);
            self.check_increasing("token", &self.token, order.token);
        }
        Ok(())
    }

    async fn read_checked_count(
        &self,
        client: &Client,
        key: &str,
        known: &Cell<u64>,
    ) -> Result<(u64, Option<KvEntry>), Error> {
        let before = known.get();
        let seen = client.kv().get(key).await?;
        let count = seen.as_ref().map_or(Ok(0), KvEntry::json)?;
        let least = before.min(known.get());
        self.ensure(count >= least, || {
            format!("{least} orders were {key}, but the stored count is {count}")
        });
        Ok((count, seen))
    }

    fn check_increasing(&self, what: &str, last: &Cell<u64>, next: u64) {
        let last = last.replace(next);
        self.ensure(next > last, || {
            format!("{what} did not increase: {next} follows {last}")
        });
    }

    fn ensure(&self, holds: bool, otherwise: impl FnOnce() -> String) {
        if !holds {
            self.broken.borrow_mut().get_or_insert_with(otherwise);
        }
    }
}
