//! Clients that keep running through cluster faults and record a [`History`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_client::{Client, Error, Message, Start};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::history::{History, Lease, Order, Outcome};
use super::{Cluster, poll_until, runtime, s};

/// The number of keys, which is also the number of publishers and of workers.
const KEYS: u8 = 4;
/// The pause between two calls by a publisher or the reader, long enough for the workers to keep
/// up.
const PAUSE: Duration = Duration::from_millis(20);
/// A healthy cluster completes any operation within this time.
const WAIT_TIMEOUT: Duration = s(90);

/// Publishers, workers and a reader that run in the background.
pub struct Load {
    workload: Arc<Workload>,
    publishers: Vec<JoinHandle<()>>,
    runtime: Runtime,
}

struct Workload {
    endpoints: String,
    namespace: String,
    began: Instant,
    is_stopped: AtomicBool,
    history: Mutex<History>,
}

impl Load {
    /// Creates the queues and starts the clients. `endpoints` is a comma-separated list.
    pub fn start(cluster: &Cluster, endpoints: &str) -> Self {
        let create =
            "queue create orders --order key --lease 2s --backoff 10ms..100ms --max-attempts 1000";
        for command in [create, "sub create orders kept", "queue create done"] {
            cluster
                .quorate(&command.split(' ').collect::<Vec<_>>())
                .ok();
        }
        let (is_stopped, history) = Default::default();
        let workload = Arc::new(Workload {
            endpoints: endpoints.into(),
            namespace: cluster.namespace().into(),
            began: Instant::now(),
            is_stopped,
            history,
        });
        let runtime = runtime();
        let publishers = (0..KEYS)
            .map(|key| runtime.spawn(workload.clone().publish(key)))
            .collect();
        (0..KEYS).for_each(|_| drop(runtime.spawn(workload.clone().run_worker())));
        runtime.spawn(workload.clone().poll_last_position());
        let load = Self {
            workload,
            publishers,
            runtime,
        };
        load.measure_gap(|| ());
        load
    }

    /// Runs `act`, then waits until every publisher and at least one worker succeed again. Returns
    /// the longest gap between receipts.
    pub fn measure_gap(&self, act: impl FnOnce()) -> Duration {
        let Workload { began, history, .. } = &*self.workload;
        let from = began.elapsed();
        act();
        let (publishes, leases) = {
            let history = history.lock();
            (history.publishes.len(), history.leases.len())
        };
        poll_until("the work to go on", WAIT_TIMEOUT, || {
            let history = history.lock();
            let stored = history.publishes[publishes..]
                .iter()
                .filter(|one| matches!(one.2, Outcome::At(_)));
            let is_back = |key| {
                stored
                    .clone()
                    .filter(|(_, order, _)| order.0 == key)
                    .count()
                    >= 5
            };
            let is_settled = history.leases[leases..]
                .iter()
                .any(|lease| lease.is_settled);
            ((0..KEYS).all(is_back) && is_settled).then_some(())
        });
        let history = history.lock();
        let ends = history
            .receipts()
            .rev()
            .map(|(time, _)| time.end)
            .take_while(|end| *end > from);
        let ends: Vec<Duration> = ends.chain([from]).collect();
        ends.windows(2)
            .map(|pair| pair[0] - pair[1])
            .max()
            .unwrap_or_default()
    }

    /// Stops publishing, waits for the backlog to drain, and checks the history and the replicas.
    pub fn verify(self, cluster: &Cluster) {
        let Self {
            workload,
            publishers,
            runtime,
        } = self;
        workload.is_stopped.store(true, Ordering::SeqCst);
        publishers
            .into_iter()
            .for_each(|publisher| runtime.block_on(publisher).expect("no panic"));
        poll_until("all orders to be done", WAIT_TIMEOUT, || {
            (cluster.stat("orders", "length") == 0).then_some(())
        });
        let [stored, done] =
            ["orders", "done"].map(|queue| runtime.block_on(workload.read_all(queue)));
        drop(runtime);
        let done = done.into_iter().map(|(_, order)| order).collect();
        let history = History {
            stored,
            done,
            ..std::mem::take(&mut *workload.history.lock())
        };
        assert_eq!(history.check(), Ok(()));
        cluster.await_convergence();
        let stored = history.stored.len();
        let leases = history.leases.len();
        let reads = history.reads.len();
        println!(
            "judged: {} publishes, {stored} stored, {leases} deliveries, {reads} reads",
            history.publishes.len()
        );
    }
}

impl Workload {
    fn client(&self) -> Client {
        Client::builder()
            .endpoints(self.endpoints.split(','))
            .namespace(&self.namespace)
            .timeout(s(30))
            .build()
            .expect("a client")
    }

    async fn publish(self: Arc<Self>, key: u8) {
        let queue = self.client().queue::<Order>("orders");
        let mut producer = None;
        for number in (0..).take_while(|_| !self.is_stopped.load(Ordering::SeqCst)) {
            sleep(PAUSE).await;
            let Some(open) = &producer else {
                producer = queue.producer().open().await.ok();
                continue;
            };
            let began = self.began.elapsed();
            let message = Message::new((key, number)).key(vec![key]);
            let outcome = match async { open.send(message).await?.await }.await {
                Ok(receipt) => Outcome::At(receipt.position),
                Err(Error::Refused(_)) => Outcome::Refused,
                Err(_) => Outcome::Unknown,
            };
            producer.take_if(|_| !matches!(outcome, Outcome::At(_)));
            self.history.lock().publishes.push((
                began..self.began.elapsed(),
                (key, number),
                outcome,
            ));
        }
    }

    async fn run_worker(self: Arc<Self>) {
        let client = self.client();
        let [orders, done] = ["orders", "done"].map(|name| client.queue::<Order>(name));
        loop {
            sleep(PAUSE).await;
            let Ok(mut consumer) = orders.consumer().credit(1).attach().await else {
                continue;
            };
            while let Some(Ok(delivery)) = consumer.next().await {
                let order = delivery.value;
                let position = delivery.position;
                let token = delivery.token;
                let is_settled = client
                    .transaction()
                    .ack(&delivery)
                    .publish(&done, order)
                    .commit()
                    .await
                    .is_ok();
                self.history.lock().leases.push(Lease {
                    order,
                    position,
                    token,
                    is_settled,
                });
                if !is_settled {
                    sleep(PAUSE).await;
                }
            }
        }
    }

    async fn poll_last_position(self: Arc<Self>) {
        let queues = self.client().queues();
        loop {
            sleep(PAUSE).await;
            let began = self.began.elapsed();
            if let Ok(stat) = queues.stat("orders", "kept").await {
                self.history
                    .lock()
                    .reads
                    .push((began..self.began.elapsed(), stat.last_position));
            }
        }
    }

    async fn read_all(&self, queue: &str) -> Vec<(u64, Order)> {
        let mut reader = self
            .client()
            .queues()
            .read(queue, Start::Earliest, 0, false);
        let mut all = Vec::new();
        while let Some(message) = reader.next().await {
            let message = message.expect("a cluster without faults answers");
            all.push((message.position, message.json().expect("an order")));
        }
        all
    }
}
