//! Measures the gap in publish confirmations when the queue's leader is killed or stopped.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_load::{Load, Payload, Producer, Tally};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::broker::Cluster;
use crate::flow::{add_verdict, await_queue_length};

/// How long the publisher runs before the kill.
const BEFORE: Duration = Duration::from_secs(2);
/// How long the publisher continues after recovery, since some brokers stall twice.
const AFTER: Duration = Duration::from_secs(3);
/// How long to wait for recovery.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// How long to wait for a confirmation before sending the next message. Some brokers hold a message
/// until there is a new leader, and then confirm it well within this time.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after an error.
const PAUSE: Duration = Duration::from_millis(10);

/// Measures the gap with one message in flight. Where possible, the publisher connects to a
/// surviving node.
pub async fn run<C: Cluster>(
    cluster: &C,
    load: Load,
    pids: &[i32],
    signal: Signal,
) -> Result<Value> {
    let leader = cluster.leader().await?;
    let pid = pids
        .get(leader)
        .with_context(|| format!("no process of node {}", leader + 1))?;
    let victim = Pid::from_raw(*pid).context("a process id")?;
    let survivor = (leader + 1) % pids.len();
    let mut publisher = OneInFlight {
        producer: cluster.producer(survivor).await?,
        size: load.size,
        began: Instant::now(),
        sent: 0,
        confirmed: Vec::new(),
        tally: Tally::default(),
    };
    publisher
        .publish_until(|publisher| publisher.began.elapsed() >= BEFORE)
        .await;
    ensure!(
        !publisher.confirmed.is_empty(),
        "nothing was confirmed before the kill"
    );
    kill_process(victim, signal).with_context(|| format!("killing process {pid}"))?;
    let killed = Instant::now();
    publisher
        .publish_until(|publisher| {
            publisher.has_recovered(killed) || killed.elapsed() >= RECOVERY_MAX
        })
        .await;
    let recovered = publisher
        .confirmed
        .last()
        .is_some_and(|last| *last > killed);
    ensure!(
        recovered,
        "nothing was confirmed within {} s after the kill",
        RECOVERY_MAX.as_secs()
    );
    if signal == Signal::STOP {
        kill_process(victim, Signal::CONT).with_context(|| format!("waking process {pid}"))?;
        sleep(AFTER).await; // let it catch up before it is queried
    }
    let confirmed = publisher.confirmed.len() as u64;
    let missing = confirmed.saturating_sub(await_queue_length(cluster, survivor, confirmed).await?);
    let mut report = json!({
        "gap_ms": (publisher.longest_gap_duration(killed).as_secs_f64() * 10_000.0).round() / 10.0,
        "leader": leader + 1,
        "messages": confirmed,
    });
    // Errors are expected after a kill. Only lost messages fail the run.
    let errors = (publisher.tally.errors, publisher.tally.error.take());
    publisher.tally.errors = 0;
    add_verdict(&mut report, &[&publisher.tally], missing, 0);
    report["errors"] = json!(errors.0);
    report["error"] = json!(errors.1);
    Ok(report)
}

struct OneInFlight<P> {
    producer: P,
    /// The body size in bytes.
    size: usize,
    began: Instant,
    sent: u64,
    /// The arrival time of each confirmation.
    confirmed: Vec<Instant>,
    tally: Tally,
}

impl<P: Producer> OneInFlight<P> {
    async fn publish_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            let payload = Payload {
                producer: 0,
                seq: self.sent,
                sent: self.began.elapsed(),
            };
            self.sent += 1;
            let body = payload.encode(self.size);
            match timeout(WAIT_TIMEOUT, async {
                self.producer.send(body).await?.await
            })
            .await
            {
                Ok(Ok(())) => self.confirmed.push(Instant::now()),
                Ok(Err(error)) => {
                    self.tally.failed("publishing", &error);
                    sleep(PAUSE).await;
                }
                Err(_) => {}
            }
        }
    }

    /// Whether confirmations have continued for [`AFTER`] since the longest gap so far.
    fn has_recovered(&self, killed: Instant) -> bool {
        let (Some(last), Some(end)) = (self.confirmed.last(), self.end_of_gap(killed)) else {
            return false;
        };
        end.elapsed() >= AFTER && last.elapsed() < WAIT_TIMEOUT
    }

    /// The longest interval between two consecutive confirmations. Intervals that ended before the
    /// kill are ignored.
    fn longest_gap_duration(&self, killed: Instant) -> Duration {
        self.longest_gap(killed)
            .map_or(Duration::ZERO, |(before, after)| after - before)
    }

    fn end_of_gap(&self, killed: Instant) -> Option<Instant> {
        self.longest_gap(killed).map(|(_, after)| after)
    }

    fn longest_gap(&self, killed: Instant) -> Option<(Instant, Instant)> {
        let after_kill = self.confirmed.partition_point(|at| *at <= killed).max(1);
        let pairs = self.confirmed[after_kill - 1..]
            .windows(2)
            .map(|pair| (pair[0], pair[1]));
        pairs.max_by_key(|(before, after)| *after - *before)
    }
}
