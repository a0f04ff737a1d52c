//! The `bench transact` workload: for each message, a worker acknowledges it, records its progress in a key
//! and publishes a follow-up message, all in one transaction.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_client::{Client, Delivery, Error};
use quorate_load::{Broker, Consumer, Percentiles, Tally};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cluster::{Cluster, Publisher, Subscriber};

/// A cluster whose consumers work by transactions.
pub(super) struct Workflow {
    cluster: Cluster,
    steps: Steps,
    tallies: mpsc::Receiver<Tally>,
}

/// What each worker knows of the steps.
#[derive(Clone)]
struct Steps {
    /// The queue that they publish to.
    next: String,
    /// What was committed before is not timed.
    from: Instant,
    done: mpsc::Sender<Tally>,
}

impl Workflow {
    /// Steps of so many workers that publish to the queue `next` and are timed from that moment on.
    pub(super) fn new(cluster: Cluster, workers: u32, next: &str, from: Instant) -> Self {
        let (done, tallies) = mpsc::channel(workers as usize);
        Self { cluster, steps: Steps { next: next.to_owned(), from, done }, tallies }
    }

    /// How many steps were committed, and how long a commit took; once all workers have finished.
    pub(super) fn committed(mut self) -> (u64, Percentiles) {
        let mut total = Tally::default();
        while let Ok(tally) = self.tallies.try_recv() {
            total.add(tally);
        }
        (total.messages, total.percentiles().unwrap_or_default())
    }
}

/// Where the worker of this index writes down how far it is.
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
        Ok(Worker {
            messages: self.cluster.consumer(index).await?,
            client: self.cluster.consuming(index).clone(),
            key: key(&self.steps.next, index),
            steps: self.steps.clone(),
            tally: Tally::default(),
        })
    }
}

/// Commits a transaction for each message, side by side for those that came together.
pub(super) struct Worker {
    messages: Subscriber,
    client: Client,
    key: String,
    steps: Steps,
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

    async fn ack(&mut self, batch: &mut Vec<Delivery<Bytes>>) -> Result<(), Error> {
        let began = Instant::now();
        let next = self.client.raw_queue(&self.steps.next);
        let step = |delivery: Delivery<Bytes>| {
            let body = delivery.value.clone();
            let position = delivery.position.to_string();
            self.client.transaction().ack(&delivery).put(&self.key, position).publish(&next, body).commit()
        };
        let mut steps: FuturesUnordered<_> = batch.drain(..).map(step).collect();
        while let Some(step) = steps.next().await {
            step?;
            self.tally.messages += 1;
            if began >= self.steps.from {
                self.tally.record(began.elapsed());
            }
        }
        Ok(())
    }

    fn answered(&self) -> Option<u64> {
        Some(self.tally.messages)
    }

    async fn finish(self) -> Result<(), Error> {
        // Nobody listens any more where the run was given up.
        let _ = self.steps.done.try_send(self.tally);
        self.messages.finish().await
    }
}
