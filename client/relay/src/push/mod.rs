//! Posts a subscription's messages to an HTTP endpoint. ADR 28 has the design.

mod endpoint;
mod headers;
mod pause;
mod signature;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use quorate_client::{Client, Handled, Job, Outcome};
use quorate_terms::limits::RESULT_BYTES_MAX;
use quorate_terms::workflows::STEP_HEADER;
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{Error, Monitor};
pub use endpoint::Endpoint;
use endpoint::Reply;
use pause::Pause;
pub use signature::Secrets;

/// The shortest wait of a message that found the endpoint unavailable. Should the message itself be
/// the cause, the others are delivered meanwhile.
const SNOOZE: Duration = Duration::from_secs(1);
const SUSPECTS_MAX: usize = 100_000;

/// What is pushed, and where.
pub struct Settings {
    /// The queue.
    pub queue: String,
    /// Its subscription.
    pub subscription: String,
    /// The most requests at once.
    pub concurrency: usize,
    /// Their target.
    pub endpoint: Endpoint,
    /// Their signing keys.
    pub secrets: Secrets,
}

/// Pushes messages until `stop` is cancelled, and then waits for the open requests.
///
/// # Errors
/// The subscription is missing, or may not be consumed.
pub async fn run(
    client: &Client,
    settings: Settings,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let worker = client
        .raw_queue(&settings.queue)
        .worker()
        .name("quorate push")
        .subscription(&settings.subscription)
        .concurrency(settings.concurrency)
        // Rate limits count leases, so each request must follow its lease at once.
        .prefetch(0)
        .grace(settings.endpoint.timeout + SNOOZE);
    let origin = settings.endpoint.origin();
    let signed = if settings.secrets.is_empty() {
        "unsigned"
    } else {
        "signed"
    };
    tracing::info!("pushing {} to {origin}, {signed}", settings.queue);
    let pusher = Arc::new(Pusher {
        settings,
        stop: stop.clone(),
        pause: Pause::new().into(),
        suspects: Mutex::default(),
        requests: monitor.register("push_requests", "Requests, by what became of the message"),
        is_down: monitor.register(
            "push_endpoint_down",
            "1 if the last request found it unavailable",
        ),
    });
    monitor.report(None);
    let handler = |job| pusher.clone().handle(job);
    Ok(Box::pin(worker.run_until(stop.cancelled(), handler)).await?)
}

struct Pusher {
    settings: Settings,
    stop: CancellationToken,
    pause: Mutex<Pause>,
    /// The messages that were unanswered as the endpoint went down, and may have crashed it.
    suspects: Mutex<HashSet<String>>,
    requests: Family<[(&'static str, &'static str); 1], Counter>,
    is_down: Gauge,
}

impl Pusher {
    async fn handle(self: Arc<Self>, job: Job<Bytes>) -> Handled {
        let paused_until = self.pause.lock().until();
        if let Some(until) = paused_until {
            self.stop.run_until_cancelled(sleep_until(until)).await;
            // It is leased again, so that the end of a pause keeps to the rate limit.
            return Outcome::release().into();
        }
        let sent = Instant::now();
        let reply = self.send(&job).await;
        if !matches!(reply, Reply::Unavailable(..) | Reply::Unanswered(_)) {
            self.pause.lock().reset();
            if self.is_down.set(0) == 1 {
                tracing::info!("the endpoint is available again");
            }
        }
        let (outcome, handled) = match reply {
            Reply::Accepted(body) => ("acknowledged", accept(&job, body.as_deref())),
            Reply::Truncated(_) if !is_step(&job) => ("acknowledged", ().into()),
            Reply::Declined(reason) if is_step(&job) => ("declined", job.fail(&reason).into()),
            Reply::Declined(reason) | Reply::Rejected(reason) => {
                tracing::warn!("the message is parked: {reason}");
                ("parked", Outcome::park(reason).into())
            }
            Reply::Truncated(reason) => ("retried", Handled::Fail(reason)),
            Reply::Failed(reason, after) => {
                tracing::warn!("the request has failed: {reason}");
                ("retried", Outcome::Retry { after, reason }.into())
            }
            Reply::Unanswered(reason) => ("postponed", self.postpone(&reason, sent, None)),
            Reply::Unavailable(reason, after) => ("postponed", self.postpone(&reason, sent, after)),
        };
        self.requests.get_or_create(&[("outcome", outcome)]).inc();
        handled
    }

    /// Posts a message. If no handler answers although the endpoint is alive, the message has
    /// failed; otherwise it could pause all others for ever.
    async fn send(&self, job: &Job<Bytes>) -> Reply {
        let Settings {
            endpoint, secrets, ..
        } = &self.settings;
        let id = headers::webhook_id(job);
        let is_suspect = self.suspects.lock().remove(&id);
        let was_alive = is_suspect && endpoint.is_alive().await;
        let headers = headers::of(job, &id, secrets);
        let reply = endpoint.post(headers, job.value.clone()).await;
        let stays_suspect = match reply {
            Reply::Unanswered(reason) if was_alive || endpoint.is_alive().await => {
                return Reply::Failed(reason, None);
            }
            Reply::Unanswered(_) => true,
            _ => false,
        };
        let mut suspects = self.suspects.lock();
        if suspects.len() >= SUSPECTS_MAX {
            suspects.clear();
        }
        suspects.extend(stays_suspect.then_some(id));
        reply
    }

    /// Pauses delivery, and returns the message without counting an attempt.
    fn postpone(&self, reason: &str, sent: Instant, retry_after: Option<Duration>) -> Handled {
        self.pause.lock().begin(sent, retry_after);
        if self.is_down.set(1) == 0 {
            tracing::warn!("delivery is paused, because the endpoint is unavailable: {reason}");
        }
        Outcome::snooze(retry_after.unwrap_or(SNOOZE)).into()
    }
}

fn is_step(job: &Job<Bytes>) -> bool {
    job.meta.header(STEP_HEADER).is_some()
}

/// Acknowledges a message. The response is its result: JSON as it is, and other text as a string.
fn accept(job: &Job<Bytes>, body: Option<&[u8]>) -> Handled {
    let text = body.and_then(|body| str::from_utf8(body).ok());
    let text = text.map(|text| text.trim_start_matches('\u{feff}'));
    if text == Some("") || job.meta.id.is_empty() {
        return ().into();
    }
    let json = |text| RawValue::from_string(String::from(text)).or_else(|_| to_raw_value(text));
    let result = text.and_then(|text| json(text).ok());
    match result.filter(|json| json.get().len() <= RESULT_BYTES_MAX) {
        Some(result) => job.result(&result).into(),
        // The workflow must not continue with a wrong result.
        None if is_step(job) => Outcome::park(format!(
            "the step has succeeded, but its response is not text of at most {RESULT_BYTES_MAX} bytes"
        ))
        .into(),
        None => ().into(),
    }
}
