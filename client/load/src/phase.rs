//! The load of a run, its clock, and what its tasks share.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::tracker::Tracker;

/// Longer than any run takes.
const FOR_EVER: Duration = Duration::from_secs(24 * 60 * 60);

/// What is asked of a broker.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How many producers.
    pub producers: u32,
    /// How many consumers, where there are any.
    pub consumers: u32,
    /// Most messages that a producer has without a confirmation. `None` where the producers see to that
    /// themselves: theirs let `send` wait.
    pub window: Option<u32>,
    /// Bytes of a body, at least [`crate::BYTES_MIN`].
    pub size: usize,
    /// Messages a second, all producers together; `None` as fast as it goes.
    pub rate: Option<u64>,
    /// Producers with consumers hold back while so many messages are on their way; `None` never.
    pub waiting: Option<u32>,
    /// How long the load runs before it is measured.
    pub warmup: Duration,
    /// How long it is measured.
    pub measured: Duration,
    /// How long nothing may arrive before what is missing counts as lost.
    pub patience: Duration,
}

/// When a run begins, when it begins to count, and when it ends.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The load begins.
    pub start: Instant,
    /// The measured part begins.
    pub from: Instant,
    /// It ends, and so does the load.
    pub to: Instant,
}

impl Clock {
    /// Of a load that ends with its time.
    pub(crate) fn timed(load: &Load) -> Self {
        let start = Instant::now();
        let from = start + load.warmup;
        Self { start, from, to: from + load.measured }
    }

    /// Of a load that ends when it is done.
    pub(crate) fn open_end() -> Self {
        let start = Instant::now();
        Self { start, from: start, to: start + FOR_EVER }
    }

    /// Whether what happens now is measured.
    pub fn counts(&self, at: Instant) -> bool {
        at >= self.from && at < self.to
    }
}

/// What the tasks of a run share.
pub(crate) struct Phase {
    pub(crate) load: Load,
    pub(crate) clock: Clock,
    pub(crate) tracker: Tracker,
    /// Room for messages on their way to a consumer; `None` where nobody holds back.
    pub(crate) waiting: Option<Semaphore>,
    /// How many messages all producers send together; `None` as many as time allows.
    pub(crate) total: Option<u64>,
}

impl Phase {
    pub(crate) fn new(load: Load, clock: Clock) -> Self {
        Self { load, clock, tracker: Tracker::new(load.producers), waiting: None, total: None }
    }

    /// How many messages a producer sends at most.
    pub(crate) fn share(&self, producer: u32) -> u64 {
        let (producer, producers) = (u64::from(producer), u64::from(self.load.producers));
        self.total.map_or(u64::MAX, |total| total / producers + u64::from(producer < total % producers))
    }

    /// When a message is due, where the load has a rate. Producers take turns rather than send together.
    pub(crate) fn due(&self, producer: u32, seq: u64) -> Option<Instant> {
        self.load.rate.map(|rate| due_at(self.clock.start, rate, self.load.producers, producer, seq))
    }
}

/// See [`Phase::due`].
pub(crate) fn due_at(start: Instant, rate: u64, producers: u32, producer: u32, seq: u64) -> Instant {
    let turn = f64::from(producer) / f64::from(producers);
    start + Duration::from_secs_f64(f64::from(producers) / rate as f64 * (turn + seq as f64))
}
