//! Connects the load generator to a cluster: producers and consumers, spread over the benchmark's
//! queues.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Map;
use quorate_client::{Client, Delivery, Error, Message, Pending, Raw, Receipt};
use quorate_load::{Broker, Consumer, Orders, Payload, Producer};

use super::{Args, Body};
use crate::Failure;

/// Maximum number of connections for the producers. The consumers get as many again.
const CONNECTIONS_MAX: u32 = 64;
/// Maximum deliveries taken at once. Small batches keep acknowledgements flowing.
pub(super) const BATCH: u32 = 32;

/// Separate clients of one cluster, which act like independent applications.
pub(super) struct Cluster {
    producing: Vec<Client>,
    consuming: Vec<Client>,
    queues: Vec<String>,
    /// Maximum unconfirmed messages per producer.
    window: u32,
    /// Credit per consumer.
    credit: u32,
    batch: u32,
    keys: Option<Keys>,
    orders: Option<Arc<Orders>>,
    /// Partitions per queue; 0 if the queues are not partitioned.
    pub(super) partitions: u32,
}

/// Generates message keys. All producers cycle through the same set.
#[derive(Clone)]
struct Keys {
    count: u32,
    next: Arc<AtomicU64>,
}

impl Cluster {
    pub(super) fn new(args: &Args, queues: &[String]) -> Result<Self, Failure> {
        // Enough credit to keep a consumer busy for a round trip, capped to bound the client's
        // memory.
        let share = u64::from(args.window) * u64::from(args.producers) / u64::from(args.consumers);
        let credit = u32::try_from((share * 2).clamp(256, 16_384)).unwrap_or(16_384);
        let producing = create_clients(args)?;
        let consuming = create_clients(args)?;
        let keys = args.keys.map(|count| Keys {
            count,
            next: Arc::default(),
        });
        Ok(Self {
            producing,
            consuming,
            queues: queues.to_vec(),
            window: args.window,
            credit,
            batch: BATCH,
            keys,
            orders: (args.body == Body::Json).then(|| Orders::new(args.size).into()),
            partitions: args.partitions(),
        })
    }

    /// Sets how many deliveries a consumer takes at once.
    pub(super) fn with_batch(self, batch: u32) -> Self {
        Self {
            batch,
            credit: self.credit.max(2 * batch),
            ..self
        }
    }

    /// The connection of the consumer with this index.
    pub(super) fn consumer_client(&self, index: usize) -> &Client {
        &self.consuming[index % self.consuming.len()]
    }

    fn queue(&self, index: usize) -> &str {
        &self.queues[index % self.queues.len()]
    }
}

/// One client per producer or consumer. Beyond `CONNECTIONS_MAX`, they share clients.
fn create_clients(args: &Args) -> Result<Vec<Client>, Failure> {
    (0..args.producers.max(args.consumers).min(CONNECTIONS_MAX))
        .map(|_| args.options.client())
        .collect()
}

impl Broker for Cluster {
    type Error = Error;
    type Producer = Publisher;
    type Consumer = Subscriber;

    async fn producer(&self, index: usize) -> Result<Publisher, Error> {
        let client = &self.producing[index % self.producing.len()];
        let queue = client.raw_queue(self.queue(index));
        Ok(Publisher(
            queue.producer().window(self.window).open().await?,
            self.keys.clone(),
            self.orders.clone(),
        ))
    }

    async fn consumer(&self, index: usize) -> Result<Subscriber, Error> {
        let queue = self.consumer_client(index).raw_queue(self.queue(index));
        Ok(Subscriber(
            queue.consumer().credit(self.credit).attach().await?,
            self.batch as usize,
        ))
    }
}

/// The benchmark's [`Producer`], with optional key and JSON body generators.
pub(super) struct Publisher(
    quorate_client::Producer<Bytes, Raw>,
    Option<Keys>,
    Option<Arc<Orders>>,
);

impl Producer for Publisher {
    type Error = Error;
    type Confirm = Map<Pending, fn(Result<Receipt, Error>) -> Result<(), Error>>;

    fn body(&self, payload: Payload, size: usize) -> Bytes {
        self.2
            .as_ref()
            .map_or_else(|| payload.encode(size), |orders| orders.encode(payload))
    }

    async fn send(&mut self, body: Bytes) -> Result<Self::Confirm, Error> {
        let mut message = Message::new(body);
        if let Some(Keys { count, next }) = &self.1 {
            message =
                message.key((next.fetch_add(1, Ordering::Relaxed) % u64::from(*count)).to_string());
        }
        let pending = self.0.send(message).await?;
        Ok(pending.map(|receipt| receipt.map(drop)))
    }

    async fn finish(self) -> Result<(), Error> {
        self.0.close().await
    }
}

/// The benchmark's [`Consumer`], with its batch size.
pub(super) struct Subscriber(quorate_client::Consumer<Bytes, Raw>, usize);

impl Consumer for Subscriber {
    type Error = Error;
    type Delivery = Delivery<Bytes>;

    async fn next(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<bool, Error> {
        let Some(first) = self.0.next().await else {
            return Ok(false);
        };
        batch.push(first?);
        while batch.len() < self.1
            && let Some(delivery) = self.0.try_next()
        {
            batch.push(delivery?);
        }
        Ok(true)
    }

    fn body(delivery: &Delivery<Bytes>) -> &[u8] {
        &delivery.value
    }

    fn position(delivery: &Delivery<Bytes>) -> Option<u64> {
        Some(delivery.position)
    }

    fn partition(delivery: &Delivery<Bytes>) -> u32 {
        delivery.partition().unwrap_or(0)
    }

    /// The key to verify order by. `None` without partitions, where positions already show the
    /// order.
    fn key(delivery: &Delivery<Bytes>) -> Option<u64> {
        delivery
            .partition()
            .and_then(|_| std::str::from_utf8(&delivery.meta.key).ok()?.parse().ok())
    }

    async fn ack(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<(), Error> {
        batch.drain(..).for_each(Delivery::ack_later);
        Ok(())
    }

    fn answered(&self) -> Option<u64> {
        Some(self.0.settled_count())
    }

    async fn settle(&mut self) -> Result<Vec<Error>, Error> {
        Ok(self
            .0
            .settled()
            .await?
            .into_iter()
            .map(|failed| failed.error)
            .collect())
    }

    async fn finish(self) -> Result<(), Error> {
        self.0.detach().await
    }
}
