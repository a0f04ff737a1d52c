//! Settles each message by the endpoint's reply.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use quorate_client::{Client, Handled, Job, OnExhausted, Outcome, SubscriptionOptions};
use quorate_terms::limits::RESULT_BYTES_MAX;
use reqwest::StatusCode;
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::endpoint::Reply;
use super::history::{History, Place, Postponed};
use super::pacer::Pacer;
use super::pause::{LONGEST, Pause};
use super::{Settings, headers};
use crate::Monitor;

/// After a repeatedly refused message has caused a pause, only other messages are sent for this
/// long. Retries are delivered first, so they could otherwise use every request between two pauses.
const TURN: Duration = Duration::from_secs(1);

pub(super) struct Pusher {
    pub(super) settings: Settings,
    client: Client,
    pause: Mutex<Pause>,
    history: Mutex<History>,
    pacer: Mutex<Pacer>,
    requests: Family<[(&'static str, &'static str); 1], Counter>,
    is_down: Gauge,
}

impl Pusher {
    pub(super) fn new(client: &Client, settings: Settings, monitor: &Monitor) -> Self {
        Self {
            settings,
            client: client.clone(),
            pause: Pause::new().into(),
            history: Mutex::default(),
            pacer: Mutex::default(),
            requests: monitor.register("push_requests", "Requests, by what became of the message"),
            is_down: monitor.register(
                "push_endpoint_down",
                "1 if the last request found it unavailable",
            ),
        }
    }

    pub(super) async fn handle(
        self: Arc<Self>,
        job: Job<Bytes>,
        stop: CancellationToken,
    ) -> Handled {
        let id = headers::webhook_id(&job);
        let place = place_of(&job);
        let yielded = self.history.lock().yield_delay(&id, place);
        if let Some(wait) = yielded {
            return Outcome::snooze(wait).into();
        }
        if !self.await_rate_limit(&stop).await || !self.await_pause(&stop).await {
            return Outcome::release().into();
        }
        let is_repeat = self.history.lock().was_refused_before(&id, place);
        let before = self.history.lock().take_postponed(&id);
        let sent = Instant::now();
        let (outcome, handled) = match self.send(&job, &id, before).await {
            Reply::Accepted(body, is_text) => {
                self.history.lock().record_success(sent);
                match Box::pin(ack_with_response(&job, &body, is_text)).await {
                    Ok(handled) => ("acknowledged", handled),
                    Err(reason) => Box::pin(self.give_up(&job, reason)).await,
                }
            }
            Reply::Truncated(_) if !job.is_step() => ("acknowledged", ().into()),
            Reply::Declined(reason) if job.is_step() => ("declined", job.fail(&reason).into()),
            Reply::Declined(reason) | Reply::Rejected(reason, _) => {
                Box::pin(self.give_up(&job, reason)).await
            }
            Reply::Truncated(reason) => ("retried", Handled::Fail(reason)),
            Reply::Failed(reason, after) => {
                tracing::warn!("the request has failed: {reason}");
                ("retried", Outcome::Retry { after, reason }.into())
            }
            reply => {
                self.count_request("postponed");
                // Reset the backoff if this is the message's first refusal and the endpoint still
                // serves a probe. An outage is unlikely in that case.
                let is_brief = !is_repeat && Box::pin(self.is_busy_but_serves_probe(&reply)).await;
                if is_brief {
                    self.pause.lock().reset();
                }
                let wait = self.postpone(id, place, before, &reply, sent);
                if is_repeat {
                    let paused_until = self.pause.lock().until();
                    self.history.lock().yield_until = paused_until.map(|until| until + TURN);
                }
                return Outcome::snooze(wait).into();
            }
        };
        self.pause.lock().reset();
        if self.is_down.set(0) == 1 {
            tracing::info!("the endpoint is available again");
        }
        self.count_request(outcome);
        handled
    }

    /// Whether the refusal has no `Retry-After` and the endpoint still serves a `HEAD` request.
    async fn is_busy_but_serves_probe(&self, reply: &Reply) -> bool {
        let is_served =
            |status: StatusCode| !matches!(status.as_u16(), 429 | 502..=504 | 520..=530);
        matches!(reply, Reply::Busy(_, None))
            && self
                .settings
                .endpoint
                .probe_status()
                .await
                .is_some_and(is_served)
    }

    /// Waits until the rate limit allows a request. Returns false if the relay stops meanwhile.
    async fn await_rate_limit(&self, stop: &CancellationToken) -> bool {
        loop {
            let Err(due) = self.pacer.lock().take_token() else {
                return true;
            };
            // Sleep in bounded steps, because the rate limit may be raised meanwhile.
            let end = due.min(Instant::now() + LONGEST);
            if stop.run_until_cancelled(sleep_until(end)).await.is_none() {
                return false;
            }
        }
    }

    /// Waits while delivery is paused. Returns false if the message must be released and leased
    /// again. Leasing it again makes the rate limit apply after the pause, and lets another relay
    /// take it. The worker stays attached, because detaching could delete a queue that expires
    /// without consumers.
    async fn await_pause(&self, stop: &CancellationToken) -> bool {
        let leased = Instant::now();
        loop {
            let Some(until) = self.pause.lock().until() else {
                return true;
            };
            // Each new lease counts against the subscription's rate limit. Hold each message long
            // enough that releasing and leasing it again stays within the limit.
            let pace = self.history.lock().pace;
            let longest = LONGEST.max(pace.saturating_mul(self.settings.concurrency as u32));
            let end = leased
                .checked_add(longest)
                .map_or(until, |it| it.min(until));
            stop.run_until_cancelled(sleep_until(end)).await;
            if stop.is_cancelled() || leased.elapsed() >= pace {
                return false;
            }
        }
    }

    /// Applies the subscription's current rate limit, and forgets overdue retries. Call it every
    /// few seconds.
    pub(super) fn set_rate_limit(&self, options: &SubscriptionOptions, is_total: bool) {
        let mut history = self.history.lock();
        history.set_rate_limit(options);
        history.forget_overdue();
        self.pacer
            .lock()
            .set_rate_limit(is_total.then_some(options));
    }

    /// Parks a message. If the subscription's `on_exhausted` is `Block`, this fails the message
    /// instead. Parking it directly would not block later messages; only exhausting its attempts
    /// does.
    async fn give_up(&self, job: &Job<Bytes>, reason: String) -> (&'static str, Handled) {
        // Reread `on_exhausted`, which may have changed since the relay started.
        let partition = self.client.partition(place_of(job).0);
        let current = super::subscription_settings(&partition, &self.settings).await;
        if !current.is_ok_and(|it| it.on_exhausted != Some(OnExhausted::Block)) {
            return ("retried", Handled::Fail(reason));
        }
        tracing::warn!("the message is parked: {reason}");
        ("parked", Outcome::park(reason).into())
    }

    fn count_request(&self, outcome: &'static str) {
        self.requests.get_or_create(&[("outcome", outcome)]).inc();
    }

    /// Posts a message. After an ambiguous failure, decides whether the message or the endpoint is
    /// at fault.
    async fn send(&self, job: &Job<Bytes>, id: &str, before: Postponed) -> Reply {
        let Settings {
            endpoint, secrets, ..
        } = &self.settings;
        let is_singled_out = || self.history.lock().others_succeeded_since(before);
        let blame = || self.history.lock().try_blame_message(id);
        let sent = Instant::now();
        let is_outage = |status, probed| self.history.lock().is_outage(status, probed, sent);
        let was_alive = before.is_suspect && endpoint.is_alive().await;
        let headers = headers::for_delivery(job, id, secrets);
        match endpoint.post(headers, job.value.clone()).await {
            Reply::Unanswered(reason) if (was_alive || endpoint.is_alive().await) && blame() => {
                Reply::Failed(reason, None)
            }
            // A wrong URL, or an ingress without its service, refuses every request. If a probe
            // gets the same status, the endpoint may be at fault.
            Reply::Rejected(reason, status)
                if matches!(status.as_u16(), 403 | 404 | 405 | 410)
                    && is_outage(status, endpoint.probe_status().await)
                    && !blame() =>
            {
                Reply::Denied(reason, None)
            }
            Reply::Denied(reason, after) if is_singled_out() => {
                let mut history = self.history.lock();
                history.postpone(id.into(), place_of(job), before.times, false);
                Reply::Failed(reason, after)
            }
            reply @ Reply::Declined(_) => {
                self.history.lock().record_verdict(sent);
                reply
            }
            reply => reply,
        }
    }

    /// Pauses delivery if the endpoint seems to be the cause. Returns how long the message waits.
    fn postpone(
        &self,
        id: String,
        place: Place,
        before: Postponed,
        reply: &Reply,
        sent: Instant,
    ) -> Duration {
        let (reason, retry_after) = reply.failure();
        let mut history = self.history.lock();
        let mut pause = self.pause.lock();
        let is_singled_out = history.others_succeeded_since(before);
        if !(matches!(reply, Reply::Busy(..)) && is_singled_out) {
            pause.begin(sent, retry_after);
            if self.is_down.set(1) == 0 {
                tracing::warn!("delivery is paused, because the endpoint is unavailable: {reason}");
            }
        }
        let paused = pause.until().map(|until| until - Instant::now());
        let wait = paused.max(retry_after).unwrap_or_default();
        if matches!(reply, Reply::Unreachable(_)) {
            history.restore(id, before);
            return wait;
        }
        let is_suspect = matches!(reply, Reply::Unanswered(_));
        let times = before
            .times
            .saturating_add((is_singled_out || before.times > 0).into());
        history.postpone(id.clone(), place, times, is_suspect);
        history.schedule_retry(&id, wait)
    }
}

fn place_of(job: &Job<Bytes>) -> Place {
    (job.partition().unwrap_or(0), job.position)
}

/// Acknowledges a message, with the response body as its result. An `Err` holds the reason to park
/// the message instead.
async fn ack_with_response(
    job: &Job<Bytes>,
    body: &[u8],
    is_text: bool,
) -> Result<Handled, String> {
    if body.is_empty() || job.meta.id.is_empty() {
        return Ok(().into());
    }
    match body_to_result(body, is_text) {
        Some(result) if job.is_step() => return Ok(job.result(&result).into()),
        Some(result) => {
            // If the result cannot be stored, acknowledge without it. Otherwise a namespace at its
            // byte quota could never drain.
            if let Err(error) = job.result(&result).commit().await {
                tracing::warn!("the result is not stored: {error}");
            }
        }
        // The workflow must not continue with a wrong result.
        None if job.is_step() => {
            return Err(format!(
                "the step has succeeded, but its response is not text of at most {RESULT_BYTES_MAX} bytes"
            ));
        }
        None => {}
    }
    Ok(().into())
}

/// Converts a response body to a message result: JSON stays as it is, and other text becomes a
/// string. A body declared as text counts as JSON only if it is an object, array or string. A bare
/// number may be an id, so it becomes a string.
fn body_to_result(body: &[u8], is_text: bool) -> Option<Box<RawValue>> {
    let text = str::from_utf8(body)
        .ok()
        .filter(|text| text.len() <= RESULT_BYTES_MAX)?;
    let text = text.trim_start_matches('\u{feff}');
    let json = RawValue::from_string(text.into()).ok();
    let json = json.filter(|json| !is_text || json.get().starts_with(['{', '[', '"']));
    let result = json.or_else(|| to_raw_value(text).ok());
    result.filter(|json| json.get().len() <= RESULT_BYTES_MAX)
}
