//! The publish, pipeline and drain workloads, with their results and CPU cost.

use std::time::Duration;

use anyhow::Result;
use quorate_load::{Backlog, Clock, Load, Outcome, Run, Tally};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use crate::broker::Cluster;
use crate::cost::Sample;

/// How long to wait for a broker's message count to reach the number of confirmed publishes. Some
/// brokers update the count late.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to poll a broker's message count.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause between building a backlog and draining it.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs only producers, for a fixed time.
pub async fn publish<C: Cluster>(cluster: &C, load: Load, pids: &[i32]) -> Result<Value> {
    let run = Run::publish(cluster, load).await?;
    let samples = sample_cpu(run.clock(), pids).await?;
    let Outcome {
        published,
        findings,
        ..
    } = run.finish().await;
    let missing = findings
        .confirmed
        .saturating_sub(await_queue_length(cluster, 0, findings.confirmed).await?);
    let mut report = json!({ "confirm_us": percentiles(&published) });
    add_verdict(&mut report, &[&published], missing, 0);
    add_rates(
        &mut report,
        &load,
        published.messages,
        load.measured.as_secs_f64(),
    );
    report["cpu"] = samples.1.since(&samples.0, published.messages);
    Ok(report)
}

/// Runs producers and consumers for a fixed time.
pub async fn pipeline<C: Cluster>(cluster: &C, load: Load, pids: &[i32]) -> Result<Value> {
    let run = Run::pipeline(cluster, load).await?;
    let samples = sample_cpu(run.clock(), pids).await?;
    let Outcome {
        published,
        received,
        findings,
    } = run.finish().await;
    let mut report =
        json!({ "confirm_us": percentiles(&published), "end_to_end_us": percentiles(&received) });
    add_verdict(
        &mut report,
        &[&published, &received],
        findings.missing,
        findings.repeated,
    );
    add_rates(
        &mut report,
        &load,
        received.messages,
        load.measured.as_secs_f64(),
    );
    report["cpu"] = samples.1.since(&samples.0, received.messages);
    Ok(report)
}

/// Builds a backlog, then measures how fast consumers drain it.
pub async fn drain<C: Cluster>(
    cluster: &C,
    load: Load,
    messages: u64,
    pids: &[i32],
) -> Result<Value> {
    let backlog = Backlog::make(cluster, load, messages).await?;
    sleep(PAUSE).await;
    // Start measuring before the consumers connect, since some brokers deliver immediately.
    let before = Sample::take(pids)?;
    let began = Instant::now();
    let mut run = backlog.drain(cluster).await?;
    run.arrived().await;
    let seconds = began.elapsed().as_secs_f64();
    let after = Sample::take(pids)?;
    let Outcome {
        published,
        received,
        findings,
    } = run.finish().await;
    let mut report = json!({});
    add_verdict(
        &mut report,
        &[&published, &received],
        findings.missing,
        findings.repeated,
    );
    add_rates(&mut report, &load, received.messages, seconds);
    report["cpu"] = after.since(&before, received.messages);
    Ok(report)
}

/// Samples CPU usage at the start and end of the measured interval.
pub async fn sample_cpu(clock: Clock, pids: &[i32]) -> Result<(Sample, Sample)> {
    sleep_until(clock.from).await;
    let before = Sample::take(pids)?;
    sleep_until(clock.to).await;
    Ok((before, Sample::take(pids)?))
}

/// The queue's length, once it reaches `confirmed` or the wait times out.
pub async fn await_queue_length<C: Cluster>(
    cluster: &C,
    node: usize,
    confirmed: u64,
) -> Result<u64> {
    let began = Instant::now();
    loop {
        let stored = cluster.fetch_queue_length(node).await?;
        if stored >= confirmed || began.elapsed() >= COUNT_TIMEOUT {
            return Ok(stored);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Adds the errors and the counts of missing and repeated messages to a report.
pub fn add_verdict(report: &mut Value, tallies: &[&Tally], missing: u64, repeated: u64) {
    let errors: u64 = tallies.iter().map(|tally| tally.errors).sum();
    report["errors"] = json!(errors);
    report["error"] = json!(tallies.iter().find_map(|tally| tally.error.as_ref()));
    report["missing"] = json!(missing);
    report["repeated"] = json!(repeated);
    report["verified"] = json!(errors == 0 && missing == 0);
}

/// Latency percentiles, or null if nothing was timed.
pub fn percentiles(tally: &Tally) -> Value {
    tally.percentiles().map_or(
        Value::Null,
        |of| json!({ "p50": of.p50, "p99": of.p99, "p999": of.p999, "max": of.max }),
    )
}

/// Adds the count and the throughput to a report.
pub fn add_rates(report: &mut Value, load: &Load, messages: u64, seconds: f64) {
    let rate = messages as f64 / seconds;
    report["messages"] = json!(messages);
    report["seconds"] = json!((seconds * 1000.0).round() / 1000.0);
    report["msgs_per_second"] = json!(rate.round());
    report["mb_per_second"] = json!((rate * load.size as f64 / 1e4).round() / 100.0);
}
