//! Tests the load generator against in-memory queues, both correct and deliberately faulty.

use std::collections::VecDeque;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{Backlog, Broker, Consumer, Findings, Load, Producer, Run};

/// An in-memory queue that confirms immediately, with an optional fault.
#[derive(Clone, Default)]
struct Memory {
    queue: Arc<Mutex<Queue>>,
    came: Arc<Notify>,
    fault: Option<Fault>,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<(u64, Bytes)>,
    last: u64,
    /// The peak queue length.
    longest: usize,
}

/// The fault injected at the tenth message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Lose,
    Repeat,
    Swap,
    Refuse,
    /// The consumers' streams end unexpectedly.
    End,
}
const TENTH: u64 = 10;

impl Memory {
    fn ended(&self) -> bool {
        self.fault == Some(Fault::End) && self.queue.lock().last >= TENTH
    }
}

impl Broker for Memory {
    type Error = &'static str;
    type Producer = Self;
    type Consumer = Self;

    async fn producer(&self, _index: usize) -> Result<Self, &'static str> {
        Ok(self.clone())
    }

    async fn consumer(&self, _index: usize) -> Result<Self, &'static str> {
        Ok(self.clone())
    }
}

impl Producer for Memory {
    type Error = &'static str;
    type Confirm = Ready<Result<(), &'static str>>;

    async fn send(&mut self, body: Bytes) -> Result<Self::Confirm, &'static str> {
        let mut queue = self.queue.lock();
        queue.last += 1;
        let at = queue.last;
        match self.fault.filter(|_| at == TENTH) {
            Some(Fault::Refuse) => return Err("full"),
            Some(Fault::Lose) => {}
            Some(Fault::Repeat) => queue.messages.extend([(at, body.clone()), (at, body)]),
            // Deliver the message in order, but give it position 1, so that it appears to precede
            // earlier messages.
            Some(Fault::Swap) => queue.messages.push_back((1, body)),
            Some(Fault::End) | None => queue.messages.push_back((at, body)),
        }
        queue.longest = queue.longest.max(queue.messages.len());
        self.came.notify_one();
        Ok(ready(Ok(())))
    }

    async fn finish(self) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Consumer for Memory {
    type Error = &'static str;
    type Delivery = (u64, Bytes);

    async fn next(&mut self, batch: &mut Vec<(u64, Bytes)>) -> Result<bool, &'static str> {
        loop {
            if self.ended() {
                return Ok(false);
            }
            batch.extend(self.queue.lock().messages.drain(..));
            if !batch.is_empty() {
                return Ok(true);
            }
            self.came.notified().await;
        }
    }

    fn body((_, body): &(u64, Bytes)) -> &[u8] {
        body
    }

    fn position((position, _): &(u64, Bytes)) -> Option<u64> {
        Some(*position)
    }

    async fn ack(&mut self, batch: &mut Vec<(u64, Bytes)>) -> Result<(), &'static str> {
        batch.clear();
        Ok(())
    }

    async fn finish(self) -> Result<(), &'static str> {
        Ok(())
    }
}

fn faulty_queue(fault: Fault) -> Memory {
    Memory {
        fault: Some(fault),
        ..Memory::default()
    }
}

/// Parameters for a short benchmark run.
fn load() -> Load {
    Load {
        producers: 2,
        consumers: 1,
        window: Some(4),
        size: 64,
        rate: None,
        waiting: Some(8),
        warmup: Duration::from_millis(10),
        measured: Duration::from_millis(100),
        // Generous, because a busy machine may stall and messages would then count as lost.
        patience: Duration::from_millis(500),
    }
}

#[tokio::test]
async fn load_generator_finds_no_violation_in_a_correct_queue() {
    let memory = Memory::default();
    let run = Run::pipeline(&memory, load()).await.unwrap();
    let outcome = run.finish().await;
    assert_eq!(
        (outcome.published.error, outcome.received.error),
        (None, None)
    );
    assert!(
        outcome.findings.exactly_once_in_order(0),
        "{:?}",
        outcome.findings
    );
    let published = outcome.published.messages;
    let received = outcome.received.messages;
    assert!(published > 0 && received > 0 && outcome.findings.confirmed >= published.min(received));
    assert!(
        memory.queue.lock().longest <= 8,
        "producers hold back: {}",
        memory.queue.lock().longest
    );
}

#[tokio::test]
async fn load_generator_detects_lost_duplicated_and_reordered_messages() {
    let found = async |fault| {
        let outcome = Run::pipeline(&faulty_queue(fault), load())
            .await
            .unwrap()
            .finish()
            .await;
        assert_eq!((outcome.published.errors, outcome.received.errors), (0, 0));
        Findings {
            confirmed: 0,
            ..outcome.findings
        }
    };
    assert_eq!(
        found(Fault::Lose).await,
        Findings {
            missing: 1,
            ..Findings::default()
        }
    );
    assert_eq!(
        found(Fault::Repeat).await,
        Findings {
            repeated: 1,
            ..Findings::default()
        }
    );
    let swapped = found(Fault::Swap).await;
    assert!(
        swapped.disordered > 0 && !swapped.exactly_once_in_order(0),
        "{swapped:?}"
    );
}

#[tokio::test]
async fn load_generator_reports_rejected_publishes_and_ended_streams_as_errors() {
    let outcome = Run::publish(&faulty_queue(Fault::Refuse), load())
        .await
        .unwrap()
        .finish()
        .await;
    assert_eq!(
        (outcome.published.errors, outcome.published.error.as_deref()),
        (1, Some("publishing: full"))
    );
    let outcome = Run::pipeline(&faulty_queue(Fault::End), load())
        .await
        .unwrap()
        .finish()
        .await;
    assert_eq!(
        outcome.received.error.as_deref(),
        Some("receiving: the consumer ended unexpectedly")
    );
    assert!(outcome.findings.missing > 0);
}

#[tokio::test]
async fn backlog_reaches_the_requested_length_and_drains() {
    // Run without the load generator's send window, so that the producers apply their own
    // backpressure.
    let memory = Memory::default();
    let load = Load {
        window: None,
        producers: 3,
        ..load()
    };
    let backlog = Backlog::make(&memory, load, 1001).await.unwrap();
    assert_eq!(memory.queue.lock().messages.len(), 1001);
    let mut run = backlog.drain(&memory).await.unwrap();
    run.arrived().await;
    assert!(memory.queue.lock().messages.is_empty());
    let outcome = run.finish().await;
    assert_eq!(
        (outcome.published.messages, outcome.received.messages),
        (1001, 1001)
    );
    assert!(
        outcome.findings.exactly_once_in_order(0),
        "{:?}",
        outcome.findings
    );
}

#[tokio::test]
async fn load_runs_at_the_requested_rate() {
    let memory = Memory::default();
    let load = Load {
        rate: Some(1000),
        ..load()
    };
    let run = Run::publish(&memory, load).await.unwrap();
    let clock = run.clock();
    assert_eq!(
        (clock.from - clock.start, clock.to - clock.from),
        (load.warmup, load.measured)
    );
    let outcome = run.finish().await;
    let confirmed = outcome.findings.confirmed;
    // Allow fewer than were due, because a busy machine may send the last messages too late.
    assert!(
        (1..=110).contains(&confirmed),
        "110 were due within 110 ms: {confirmed}"
    );
    assert!(
        outcome
            .published
            .percentiles()
            .is_some_and(|times| times.p50 >= 1)
    );
}
