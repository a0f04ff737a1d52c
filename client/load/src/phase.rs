//! Load parameters, timing and the state shared by a run's tasks.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::tracker::Tracker;

/// Longer than any run takes.
const FOREVER: Duration = Duration::from_secs(24 * 60 * 60);

/// Parameters of a benchmark run.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Number of producers.
    pub producers: u32,
    /// Number of consumers, in scenarios that use them.
    pub consumers: u32,
    /// Maximum unconfirmed messages per producer. `None` if the producer applies its own
    /// backpressure in `send`.
    pub window: Option<u32>,
    /// Body size in bytes, at least [`crate::BYTES_MIN`].
    pub size: usize,
    /// Total messages per second across all producers; `None` means unlimited.
    pub rate: Option<u64>,
    /// In runs with consumers, producers pause while this many messages are undelivered; `None`
    /// means no limit.
    pub waiting: Option<u32>,
    /// Warm-up time before measurement starts.
    pub warmup: Duration,
    /// Duration of the measurement.
    pub measured: Duration,
    /// Idle timeout after which undelivered messages count as lost.
    pub patience: Duration,
}

/// Start time and measurement window of a run.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Start of the run.
    pub start: Instant,
    /// Start of the measurement.
    pub from: Instant,
    /// End of the measurement and of the run.
    pub to: Instant,
}

impl Clock {
    /// The clock for a load that runs for a fixed time.
    pub(crate) fn timed(load: &Load) -> Self {
        crate::payload::fill_pool();
        let start = Instant::now();
        let from = start + load.warmup;
        Self {
            start,
            from,
            to: from + load.measured,
        }
    }

    /// The clock for a load that runs until all its messages are done.
    pub(crate) fn open_ended() -> Self {
        crate::payload::fill_pool();
        let start = Instant::now();
        Self {
            start,
            from: start,
            to: start + FOREVER,
        }
    }

    /// Whether `at` is within the measurement window.
    pub fn counts(&self, at: Instant) -> bool {
        at >= self.from && at < self.to
    }
}

/// State shared by the tasks of a run.
pub(crate) struct Phase {
    pub(crate) load: Load,
    pub(crate) clock: Clock,
    pub(crate) tracker: Tracker,
    /// Permits for messages not yet delivered to a consumer; `None` if unlimited.
    pub(crate) waiting: Option<Semaphore>,
    /// Total messages across all producers; `None` means as many as time allows.
    pub(crate) total: Option<u64>,
}

impl Phase {
    pub(crate) fn new(load: Load, clock: Clock) -> Self {
        Self {
            load,
            clock,
            tracker: Tracker::new(load.producers),
            waiting: None,
            total: None,
        }
    }

    /// How many messages a producer sends at most.
    pub(crate) fn message_quota(&self, producer: u32) -> u64 {
        let producer = u64::from(producer);
        let producers = u64::from(self.load.producers);
        self.total.map_or(u64::MAX, |total| {
            total / producers + u64::from(producer < total % producers)
        })
    }

    /// When a message is due, if the load has a rate. Producers are staggered so that they do not
    /// send together.
    pub(crate) fn due(&self, producer: u32, seq: u64) -> Option<Instant> {
        self.load
            .rate
            .map(|rate| due_at(self.clock.start, rate, self.load.producers, producer, seq))
    }
}

/// When message `seq` of `producer` is due, for a total of `rate` messages per second. Producers
/// are staggered, as in [`Phase::due`].
pub(crate) fn due_at(
    start: Instant,
    rate: u64,
    producers: u32,
    producer: u32,
    seq: u64,
) -> Instant {
    let turn = f64::from(producer) / f64::from(producers);
    start + Duration::from_secs_f64(f64::from(producers) / rate as f64 * (turn + seq as f64))
}
