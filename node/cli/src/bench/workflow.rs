//! The `bench transact` workload: for each message, a worker acknowledges it, records its progress
//! in a key and publishes a follow-up message, all in one transaction.

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_client::{Client, Delivery, Error, Message};
use quorate_load::{Broker, Consumer, Percentiles, Tally};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cluster::{BATCH, Cluster, Publisher, Subscriber};
use crate::Failure;

/// The options of `bench transact`: transactions in flight, and the KV keys that they write.
#[derive(clap::Args, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Maximum transactions in flight per worker, 1 to 1024.
    #[arg(long, value_name = "N", default_value_t = BATCH, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) depth: u32,
    /// Cycle through this many KV keys, up to 500000, with a version check on each write [default:
    /// one key per worker, no check].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=500_000))]
    kv_keys: Option<u32>,
}

impl Shape {
    /// The total number of KV keys that the workers write.
    pub(super) fn keys(self, workers: u32) -> usize {
        self.kv_keys.unwrap_or(workers) as usize
    }

    /// Validates `--kv-keys`. Concurrent transactions must not check the version of the same key,
    /// or all but one would be refused.
    pub(super) fn check(self, workers: u32) -> Result<(), Failure> {
        let in_flight = self.depth * workers;
        match self.kv_keys {
            Some(keys) if keys < in_flight => Err(Failure::usage(
                format!("{keys} KV keys are too few for {in_flight} transactions in flight"),
                "raise --kv-keys, or lower --depth or --consumers",
            )),
            _ => Ok(()),
        }
    }
}

/// A cluster whose consumers commit one transaction per message.
pub(super) struct Workflow {
    cluster: Cluster,
    steps: WorkerSettings,
    tallies: mpsc::Receiver<Tally>,
}

/// The settings that all workers share.
#[derive(Clone)]
struct WorkerSettings {
    /// The queue for follow-up messages.
    next: String,
    shape: Shape,
    workers: u32,
    /// The end of the warm-up. Transactions that start earlier are not timed.
    from: Instant,
    done: mpsc::Sender<Tally>,
}

impl Workflow {
    /// Creates a workflow whose workers publish to the queue `next`. Timing starts at `from`.
    pub(super) fn new(
        cluster: Cluster,
        workers: u32,
        shape: Shape,
        next: &str,
        from: Instant,
    ) -> Self {
        let (done, tallies) = mpsc::channel(workers as usize);
        Self {
            cluster,
            steps: WorkerSettings {
                next: next.to_owned(),
                shape,
                workers,
                from,
                done,
            },
            tallies,
        }
    }

    /// Returns the number of commits and their latency. Call it after all workers have finished.
    pub(super) fn commit_stats(mut self) -> (u64, Percentiles) {
        let mut total = Tally::default();
        while let Ok(tally) = self.tallies.try_recv() {
            total.add(tally);
        }
        (total.messages, total.percentiles().unwrap_or_default())
    }
}

/// The name of a KV key in which workers record their progress.
pub(super) fn key(next: &str, index: usize) -> String {
    format!("{next}/{index}")
}

impl Broker for Workflow {
    type Error = Error;
    type Producer = Publisher;
    type Consumer = Worker;

    async fn producer(&self, index: usize) -> Result<Publisher, Error> {
        self.cluster.producer(index).await
    }

    async fn consumer(&self, index: usize) -> Result<Worker, Error> {
        let WorkerSettings {
            next,
            shape,
            workers,
            ..
        } = &self.steps;
        let own = (index..shape.keys(*workers)).step_by(*workers as usize);
        let client = self.cluster.consumer_client(index);
        let clients = match self.cluster.partitions {
            0 => vec![client.clone()],
            count => (0..count).map(|number| client.partition(number)).collect(),
        };
        Ok(Worker {
            messages: self.cluster.consumer(index).await?,
            keys: own.map(|index| key(next, index)).collect(),
            turn: 0,
            versions: vec![Vec::new(); clients.len()],
            clients,
            steps: self.steps.clone(),
            tally: Tally::default(),
        })
    }
}

/// A consumer that commits one transaction per message, concurrently within each batch.
pub(super) struct Worker {
    messages: Subscriber,
    /// One client per partition.
    clients: Vec<Client>,
    keys: Vec<String>,
    /// Index of the key to write next.
    turn: usize,
    /// Key versions, indexed by partition and key. An unwritten key has version 0, or no entry.
    versions: Vec<Vec<u64>>,
    steps: WorkerSettings,
    tally: Tally,
}

impl Consumer for Worker {
    type Error = Error;
    type Delivery = Delivery<Bytes>;

    async fn next(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<bool, Error> {
        self.messages.next(batch).await
    }

    fn body(delivery: &Delivery<Bytes>) -> &[u8] {
        Subscriber::body(delivery)
    }

    fn position(delivery: &Delivery<Bytes>) -> Option<u64> {
        Subscriber::position(delivery)
    }

    fn partition(delivery: &Delivery<Bytes>) -> u32 {
        Subscriber::partition(delivery)
    }

    fn key(delivery: &Delivery<Bytes>) -> Option<u64> {
        Subscriber::key(delivery)
    }

    async fn ack(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<(), Error> {
        let began = Instant::now();
        let is_versioned = self.steps.shape.kv_keys.is_some();
        let count = batch.len();
        let step = |(nth, delivery): (usize, Delivery<Bytes>)| {
            let at = Self::partition(&delivery) as usize;
            let nth = (self.turn + nth) % self.keys.len();
            let client = &self.clients[at];
            let key = &self.keys[nth];
            let mut step = client
                .transaction()
                .ack(&delivery)
                .put(key, delivery.position.to_string());
            if is_versioned {
                step = step.require_version(key, self.versions[at].get(nth).copied().unwrap_or(0));
            }
            // Give the follow-up message the delivery's key, so that the follow-up stays in the
            // same partition.
            let kept = delivery
                .partition()
                .map(|_| delivery.meta.key.clone())
                .unwrap_or_default();
            let message = Message::new(delivery.value).key(kept);
            step.publish(&client.raw_queue(&self.steps.next), message)
                .commit()
                .map(move |done| (at, nth, done))
        };
        let mut steps: FuturesUnordered<_> = batch.drain(..).enumerate().map(step).collect();
        while let Some((at, nth, done)) = steps.next().await {
            let versions = &mut self.versions[at];
            versions.resize(versions.len().max(nth + 1), 0);
            versions[nth] = done?.versions.first().copied().unwrap_or(0);
            self.tally.messages += 1;
            if began >= self.steps.from {
                self.tally.record(began.elapsed());
            }
        }
        self.turn = (self.turn + count) % self.keys.len();
        Ok(())
    }

    fn answered(&self) -> Option<u64> {
        Some(self.tally.messages)
    }

    async fn finish(self) -> Result<(), Error> {
        // The receiver is gone if the run was aborted.
        let _ = self.steps.done.try_send(self.tally);
        self.messages.finish().await
    }
}
