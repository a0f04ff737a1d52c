//! Quorate, driven through its Rust client, which finds the leader itself.

use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Map;
use quorate_client::Role;
use quorate_client::{Client, Delivery, Pending, QueueSettings, Raw, Receipt};
use quorate_load::{Broker, Consumer, Producer};

use crate::broker::Cluster;

/// Maximum unacknowledged messages per consumer.
const CREDIT: u32 = 256;
/// The most deliveries that a consumer takes at once.
const CHUNK: usize = 64;

/// A Quorate cluster and the queue to measure.
pub struct Quorate {
    /// `host:port` of the nodes `n1`, `n2` and `n3`, in that order.
    pub nodes: Vec<String>,
    /// Name of the queue.
    pub queue: String,
    /// Maximum unconfirmed messages.
    pub window: u32,
}

impl Quorate {
    fn build_client(&self, node: usize) -> Result<Client> {
        let mut endpoints: Vec<String> = self
            .nodes
            .iter()
            .map(|node| format!("http://{node}"))
            .collect();
        let count = endpoints.len();
        endpoints.rotate_left(node % count);
        Ok(Client::builder()
            .endpoints(endpoints)
            .timeout(Duration::from_secs(30))
            .build()?)
    }
}

impl Broker for Quorate {
    type Error = Error;
    type Producer = Publisher;
    type Consumer = Subscriber;

    async fn producer(&self, node: usize) -> Result<Publisher> {
        let queue = self.build_client(node)?.raw_queue(&self.queue);
        Ok(Publisher(
            queue.producer().window(self.window).open().await?,
        ))
    }

    async fn consumer(&self, node: usize) -> Result<Subscriber> {
        let queue = self.build_client(node)?.raw_queue(&self.queue);
        Ok(Subscriber(queue.consumer().credit(CREDIT).attach().await?))
    }
}

impl Cluster for Quorate {
    async fn create(&self) -> Result<()> {
        self.build_client(0)?
            .queues()
            .create(&self.queue, QueueSettings::default())
            .await?;
        Ok(())
    }

    async fn leader(&self) -> Result<usize> {
        let replicas = self.build_client(0)?.cluster().status().await?;
        let leader = replicas.iter().find(|replica| replica.role == Role::Leader);
        let name = &leader.context("no node says that it leads")?.name;
        let number: usize = name
            .trim_start_matches('n')
            .parse()
            .with_context(|| format!("node {name}"))?;
        number.checked_sub(1).context("nodes are named from n1")
    }

    async fn fetch_queue_length(&self, node: usize) -> Result<u64> {
        Ok(self
            .build_client(node)?
            .queues()
            .stat(&self.queue, "")
            .await?
            .length)
    }

    async fn delete(&self) -> Result<()> {
        Ok(self.build_client(0)?.queues().delete(&self.queue).await?)
    }
}

/// Implements the load generator's [`Producer`] for Quorate.
pub struct Publisher(quorate_client::Producer<Bytes, Raw>);

impl Producer for Publisher {
    type Error = Error;
    type Confirm = Map<Pending, fn(Result<Receipt, quorate_client::Error>) -> Result<()>>;

    async fn send(&mut self, body: Bytes) -> Result<Self::Confirm> {
        let pending = self.0.send(body).await?;
        Ok(pending.map(|receipt| Ok(receipt.map(drop)?)))
    }

    async fn finish(self) -> Result<()> {
        Ok(self.0.close().await?)
    }
}

/// Implements the load generator's [`Consumer`] for Quorate.
pub struct Subscriber(quorate_client::Consumer<Bytes, Raw>);

/// An acknowledgement is counted when it is submitted, as it is for the other brokers.
impl Consumer for Subscriber {
    type Error = Error;
    type Delivery = Delivery<Bytes>;

    async fn next(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<bool> {
        let Some(first) = self.0.next().await else {
            return Ok(false);
        };
        batch.push(first?);
        while batch.len() < CHUNK
            && let Some(delivery) = self.0.try_next()
        {
            batch.push(delivery?);
        }
        Ok(true)
    }

    fn body(delivery: &Delivery<Bytes>) -> &[u8] {
        &delivery.value
    }

    async fn ack(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<()> {
        batch.drain(..).for_each(Delivery::ack_later);
        Ok(())
    }

    async fn settle(&mut self) -> Result<Vec<Error>> {
        let failed = self.0.settled().await?.into_iter();
        Ok(failed
            .map(|failed| Error::new(failed.error).context(format!("message {}", failed.position)))
            .collect())
    }

    async fn finish(self) -> Result<()> {
        Ok(self.0.detach().await?)
    }
}
