//! Consumer tasks of a benchmark run: receive, verify and acknowledge messages.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use crate::broker::Consumer;
use crate::payload::Payload;
use crate::phase::Phase;
use crate::tally::Tally;
use crate::tracker::LastSeen;

/// Pause after a receive error, since some errors repeat immediately.
const PAUSE: Duration = Duration::from_millis(10);

/// The running consumer tasks.
#[derive(Default)]
pub(crate) struct Consumers {
    tasks: JoinSet<Tally>,
    /// One stop signal per consumer. A shared channel, polled for every message, would contend on
    /// its lock.
    over: Vec<oneshot::Sender<()>>,
}

impl Consumers {
    pub(crate) fn start<C: Consumer>(&mut self, consumer: C, phase: Arc<Phase>) {
        let (over, ending) = oneshot::channel();
        let one = ConsumerTask {
            consumer,
            phase,
            seen: Vec::new(),
            acks_sent: 0,
            tally: Tally::default(),
        };
        self.tasks.spawn(one.run(ending));
        self.over.push(over);
    }

    pub(crate) async fn end(self) -> Tally {
        let Self { tasks, over } = self;
        drop(over);
        collect_tallies(tasks).await
    }
}

/// Waits for the tasks and adds up what they counted.
pub(crate) async fn collect_tallies(mut tasks: JoinSet<Tally>) -> Tally {
    let mut total = Tally::default();
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(tally) => total.add(tally),
            Err(error) => total.failed("measuring", &error),
        }
    }
    total
}

/// Returns the element at `index`, growing the vector if needed.
fn get_or_grow<T: Default>(all: &mut Vec<T>, index: u32) -> &mut T {
    let index = index as usize;
    if index >= all.len() {
        all.resize_with(index + 1, T::default);
    }
    &mut all[index]
}

struct ConsumerTask<C: Consumer> {
    consumer: C,
    phase: Arc<Phase>,
    /// The last message seen, by partition and producer, if the broker reports positions.
    seen: Vec<Vec<LastSeen>>,
    /// The number of acknowledgements sent.
    acks_sent: u64,
    tally: Tally,
}

impl<C: Consumer> ConsumerTask<C> {
    /// Consumes until the sender of `ending` is dropped.
    async fn run(mut self, mut ending: oneshot::Receiver<()>) -> Tally {
        let clock = self.phase.clock;
        // Acknowledgement counts at the start and end of the measurement window.
        let mut before = None;
        let mut after = None;
        let mut mark = pin!(sleep_until(clock.from));
        let mut batch = Vec::new();
        loop {
            let next = tokio::select! {
                biased;
                () = &mut mark, if after.is_none() => {
                    if before.is_none() {
                        before = Some(self.acknowledged_count());
                        mark.as_mut().reset(clock.to);
                    } else {
                        after = Some(self.acknowledged_count());
                    }
                    continue;
                }
                _ = &mut ending => break,
                next = self.consumer.next(&mut batch) => next,
            };
            if !batch.is_empty()
                && let Err(error) = self.process_batch(&mut batch).await
            {
                self.tally.failed("acknowledging", &error);
                break;
            }
            match next {
                Ok(true) => {}
                Ok(false) => {
                    if self.tally.errors == 0 {
                        self.tally
                            .failed("receiving", &"the consumer ended unexpectedly");
                    }
                    break;
                }
                Err(error) => {
                    self.tally.failed("receiving", &error);
                    sleep(PAUSE).await;
                }
            }
        }
        self.end(before, after).await
    }

    /// Records a batch and acknowledges it.
    async fn process_batch(&mut self, batch: &mut Vec<C::Delivery>) -> Result<(), C::Error> {
        // Read the clock once per batch.
        let now = Instant::now();
        let mut fresh = 0;
        for delivery in &*batch {
            fresh += usize::from(self.record_delivery(delivery, now));
        }
        if let Some(waiting) = &self.phase.waiting {
            waiting.add_permits(fresh);
        }
        self.acks_sent += batch.len() as u64;
        self.consumer.ack(batch).await
    }

    /// Records a delivery. Returns true unless the message was delivered before.
    fn record_delivery(&mut self, delivery: &C::Delivery, now: Instant) -> bool {
        let phase = &*self.phase;
        let payload = Payload::decode(C::body(delivery));
        let Some(payload) = payload.filter(|payload| payload.producer < phase.load.producers)
        else {
            self.tally.failed(
                "receiving",
                &"received a message that this run did not publish",
            );
            return false;
        };
        if !phase.tracker.record_received(payload.producer, payload.seq) {
            return false;
        }
        if let Some(position) = C::position(delivery) {
            let seen = get_or_grow(
                get_or_grow(&mut self.seen, C::partition(delivery)),
                payload.producer,
            );
            if !seen.record_and_check_order(position, payload.seq) {
                phase.tracker.record_out_of_order(payload.producer);
            }
        }
        if let Some(key) = C::key(delivery) {
            phase
                .tracker
                .check_key_order(payload.producer, key, payload.seq);
        }
        if phase.clock.counts(now) {
            self.tally
                .record(now.saturating_duration_since(phase.clock.start + payload.sent));
        }
        true
    }

    fn acknowledged_count(&self) -> u64 {
        self.consumer.answered().unwrap_or(self.acks_sent)
    }

    async fn end(mut self, before: Option<u64>, after: Option<u64>) -> Tally {
        match self.consumer.settle().await {
            Ok(failures) => {
                self.tally.failed_settles += failures.len() as u64;
                for failure in failures {
                    self.tally.failed("acknowledging", &failure);
                }
            }
            Err(error) => self.tally.failed("acknowledging", &error),
        }
        self.tally.messages =
            after.unwrap_or_else(|| self.acknowledged_count()) - before.unwrap_or(0);
        if let Err(error) = self.consumer.finish().await {
            self.tally.failed("closing a consumer", &error);
        }
        self.tally
    }
}
