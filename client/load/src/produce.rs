//! Producer tasks of a benchmark run: publish messages and time their confirmations.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

use crate::alarm::Alarms;
use crate::broker::Producer;
use crate::payload::Payload;
use crate::phase::Phase;
use crate::tally::Tally;

/// Runs one producer until the load ends and every sent message is confirmed or has failed.
pub(crate) async fn run<P: Producer>(
    mut producer: P,
    id: u32,
    phase: Arc<Phase>,
    alarms: Option<Alarms>,
) -> Tally {
    let mut tally = Tally::default();
    let window = phase
        .load
        .window
        .map(|window| Semaphore::new(window as usize));
    // Bounded by the window, since confirmed messages are removed immediately.
    #[expect(clippy::disallowed_methods, reason = "the window bounds what is sent")]
    let (sent, confirms) = mpsc::unbounded_channel();
    let (refused, ()) = tokio::join!(
        send(&mut producer, id, &phase, window.as_ref(), alarms, sent),
        await_confirmations(id, &phase, window.as_ref(), confirms, &mut tally)
    );
    if let Some(error) = refused {
        tally.failed("publishing", &error);
    }
    if let Err(error) = producer.finish().await {
        tally.failed("closing a producer", &error);
    }
    tally
}

/// Sends until the load ends. With a rate, latency counts from when a message was due, even if the
/// send window was full. A broker that falls behind therefore shows higher latency. Without a rate,
/// latency counts from when the message entered the window.
async fn send<P: Producer>(
    producer: &mut P,
    id: u32,
    phase: &Phase,
    window: Option<&Semaphore>,
    alarms: Option<Alarms>,
    sent: mpsc::UnboundedSender<(Instant, P::Confirm)>,
) -> Option<P::Error> {
    let to = phase.clock.to;
    let limits = [window, phase.waiting.as_ref()];
    let may_wait = limits.iter().any(Option::is_some);
    let mut now = Instant::now();
    for seq in 0..phase.message_quota(id) {
        let due = phase.due(id, seq);
        if let Some((due, alarms)) = due.zip(alarms.as_ref()) {
            if due >= to {
                return None;
            }
            alarms.wait(id, due).await;
        }
        for semaphore in limits.into_iter().flatten() {
            if !acquire_permit(semaphore, to).await {
                return None;
            }
        }
        if may_wait {
            now = Instant::now();
        }
        if now >= to {
            return None;
        }
        let begun = due.unwrap_or(now);
        let payload = Payload {
            producer: id,
            seq,
            sent: begun - phase.clock.start,
        };
        let body = producer.body(payload, phase.load.size);
        let confirm = match producer.send(body).await {
            Ok(confirm) => confirm,
            Err(error) => return Some(error),
        };
        if window.is_none() {
            now = Instant::now();
        }
        // Latency starts when the message was due or, without a rate, when it entered the send
        // window. If the producer has its own window, the message entered it when `send` returned.
        sent.send((due.unwrap_or(now), confirm)).ok()?;
    }
    None
}

/// Acquires a permit, or returns false at the deadline `to`. A permit is usually free, and no timer
/// is needed then.
async fn acquire_permit(semaphore: &Semaphore, to: Instant) -> bool {
    let permit = match semaphore.try_acquire() {
        Ok(permit) => Some(permit),
        Err(_) => timeout_at(to, semaphore.acquire())
            .await
            .ok()
            .and_then(Result::ok),
    };
    permit.map(|permit| permit.forget()).is_some()
}

/// Awaits confirmations in send order. Brokers confirm in nearly that order, and waiting only for
/// the oldest is cheapest.
async fn await_confirmations<F, E>(
    id: u32,
    phase: &Phase,
    window: Option<&Semaphore>,
    mut confirms: mpsc::UnboundedReceiver<(Instant, F)>,
    tally: &mut Tally,
) where
    F: Future<Output = Result<(), E>> + Unpin,
    E: Display,
{
    let mut now = Instant::now();
    for seq in 0_u64.. {
        let Some((from, confirm)) = await_and_update_now(pin!(confirms.recv()), &mut now).await
        else {
            return;
        };
        let confirmed = await_and_update_now(confirm, &mut now).await;
        if now < from {
            // The cached `now` predates this message's send time, so read the clock again.
            now = Instant::now();
        }
        match confirmed {
            Ok(()) => {
                phase.tracker.record_confirmed(id, seq);
                if phase.clock.counts(now) {
                    tally.messages += 1;
                    tally.record(now - from);
                }
            }
            Err(error) => tally.failed("publishing", &error),
        }
        if let Some(window) = window {
            window.add_permits(1);
        }
    }
}

/// Awaits `future`, and updates `now` only if it had to wait, so a burst of confirmations costs one
/// clock read.
async fn await_and_update_now<F: Future + Unpin>(mut future: F, now: &mut Instant) -> F::Output {
    if let Some(output) = (&mut future).now_or_never() {
        return output;
    }
    let output = future.await;
    *now = Instant::now();
    output
}
