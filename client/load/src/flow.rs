//! Benchmark scenarios: a timed run, and building then draining a backlog.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::alarm::Alarms;
use crate::broker::{Broker, Producer};
use crate::consume::{Consumers, collect_tallies};
use crate::phase::{Clock, Load, Phase, due_at};
use crate::produce;
use crate::tally::Tally;
use crate::tracker::Findings;

/// How often to check whether all messages have arrived.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Minimum poll interval per producer, since checking thousands of producers is itself slow.
const POLL_INTERVAL_PER_PRODUCER: Duration = Duration::from_micros(5);

/// A running benchmark. Dropping it stops all its tasks.
pub struct Run {
    phase: Arc<Phase>,
    /// The running producer tasks.
    producers: JoinSet<Tally>,
    /// Totals of the producers that have finished.
    published: Tally,
    /// `None` in a run without consumers.
    consumers: Option<Consumers>,
    arrived: bool,
}

/// Results of a run.
pub struct Outcome {
    /// Totals of all producers.
    pub published: Tally,
    /// Totals of all consumers.
    pub received: Tally,
    /// Results of the delivery check.
    pub findings: Findings,
}

impl Run {
    /// Starts only producers, which run for the configured duration.
    ///
    /// # Errors
    /// Fails if a producer cannot connect.
    pub async fn publish<B: Broker>(broker: &B, load: Load) -> Result<Self, B::Error> {
        let producers = connect_producers(broker, load.producers).await?;
        // Start the clock only once everything is connected.
        Ok(Self::start_producers(
            Arc::new(Phase::new(load, Clock::timed(&load))),
            producers,
        ))
    }

    /// Starts producers and consumers.
    ///
    /// # Errors
    /// Fails if a producer or consumer cannot connect.
    pub async fn pipeline<B: Broker>(broker: &B, load: Load) -> Result<Self, B::Error> {
        let mut connected = Vec::new();
        for index in 0..load.consumers as usize {
            connected.push(broker.consumer(index).await?);
        }
        let producers = connect_producers(broker, load.producers).await?;
        let waiting = load.waiting.map(|waiting| Semaphore::new(waiting as usize));
        let phase = Arc::new(Phase {
            waiting,
            ..Phase::new(load, Clock::timed(&load))
        });
        let mut consumers = Consumers::default();
        for consumer in connected {
            consumers.start(consumer, phase.clone());
        }
        Ok(Self {
            consumers: Some(consumers),
            ..Self::start_producers(phase, producers)
        })
    }

    fn start_producers<P: Producer>(phase: Arc<Phase>, producers: Vec<P>) -> Self {
        let Load {
            rate,
            producers: count,
            ..
        } = phase.load;
        let start = phase.clock.start;
        let alarms = rate
            .map(|rate| Alarms::start(count, move |id, seq| due_at(start, rate, count, id, seq)));
        let mut running = JoinSet::new();
        for (id, producer) in (0..).zip(producers) {
            running.spawn(produce::run(producer, id, phase.clone(), alarms.clone()));
        }
        Self {
            phase,
            producers: running,
            published: Tally::default(),
            consumers: None,
            arrived: false,
        }
    }

    /// The run's start time and measurement window.
    pub fn clock(&self) -> Clock {
        self.phase.clock
    }

    /// Waits until the producers finish and every confirmed message is received, or deliveries time
    /// out.
    pub async fn arrived(&mut self) {
        self.published
            .add(collect_tallies(std::mem::take(&mut self.producers)).await);
        if self.consumers.is_some() {
            self.wait_until_all_received().await;
        }
        self.arrived = true;
    }

    async fn wait_until_all_received(&self) {
        let Phase { tracker, load, .. } = &*self.phase;
        let interval = POLL_INTERVAL.max(POLL_INTERVAL_PER_PRODUCER * load.producers);
        let mut count = tracker.received_count();
        let mut moved = Instant::now();
        while !tracker.is_complete() && moved.elapsed() < load.patience {
            sleep(interval).await;
            let now = tracker.received_count();
            if now != count {
                count = now;
                moved = Instant::now();
            }
        }
    }

    /// Stops the consumers once everything has [arrived](Self::arrived), and returns the results.
    pub async fn finish(mut self) -> Outcome {
        if !self.arrived {
            self.arrived().await;
        }
        let received = match self.consumers {
            Some(consumers) => consumers.end().await,
            None => Tally::default(),
        };
        Outcome {
            published: self.published,
            received,
            findings: self.phase.tracker.findings(),
        }
    }
}

/// A backlog of published messages waiting to be consumed.
pub struct Backlog(Run);

impl Backlog {
    /// Publishes this many messages across all producers and waits for their confirmations.
    ///
    /// # Errors
    /// Fails if a producer cannot connect.
    pub async fn make<B: Broker>(broker: &B, load: Load, messages: u64) -> Result<Self, B::Error> {
        let producers = connect_producers(broker, load.producers).await?;
        let phase = Phase {
            total: Some(messages),
            ..Phase::new(load, Clock::open_ended())
        };
        let mut run = Run::start_producers(Arc::new(phase), producers);
        run.published
            .add(collect_tallies(std::mem::take(&mut run.producers)).await);
        Ok(Self(run))
    }

    /// Starts consumers. Each starts as soon as it connects, because some brokers deliver
    /// immediately.
    ///
    /// # Errors
    /// Fails if a consumer cannot connect.
    pub async fn drain<B: Broker>(self, broker: &B) -> Result<Run, B::Error> {
        let Self(run) = self;
        let mut consumers = Consumers::default();
        for index in 0..run.phase.load.consumers as usize {
            consumers.start(broker.consumer(index).await?, run.phase.clone());
        }
        Ok(Run {
            consumers: Some(consumers),
            ..run
        })
    }
}

async fn connect_producers<B: Broker>(
    broker: &B,
    count: u32,
) -> Result<Vec<B::Producer>, B::Error> {
    let mut connected = Vec::new();
    for index in 0..count as usize {
        connected.push(broker.producer(index).await?);
    }
    Ok(connected)
}
