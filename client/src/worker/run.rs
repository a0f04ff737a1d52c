//! The worker's main loop: receives messages, spawns handlers and ensures that every message is
//! settled.

use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::Instrument as _;

use super::handle::{Handling, WorkItem};
use super::handled::Handled;
use super::job::{HandlerExit, Job};
use super::rate_limit::RateLimiter;
use super::reruns::Reruns;
use super::rules::{OnUndecodable, Rules};
use super::stalls::{Background, Slot, Stalls};
use super::timeout;
use crate::codec::Codec;
use crate::consumer::{Consumer, Delivery, FailedSettle, Lane, Outcome, ReceiveError, Undecodable};
use crate::core::Core;
use crate::error::Error;
use crate::trace::TraceContext;

/// How often to check for failed settles.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between lease renewal checks for prefetched messages.
pub(super) const RENEWAL_MIN: Duration = Duration::from_millis(10);

/// Returns the next message once the rate limit allows another handler to start.
async fn next_paced<T, C: Codec<T>>(
    pace: &RateLimiter,
    consumer: &mut Consumer<T, C>,
) -> Option<Result<Delivery<T>, ReceiveError>> {
    loop {
        pace.wait().await;
        // Check the rate limit at every poll, because a rerun may use up the allowance while this
        // waits for a message.
        let mut next = pin!(consumer.next());
        let due = poll_fn(|cx| {
            if pace.is_due() {
                next.as_mut().poll(cx).map(Some)
            } else {
                Poll::Ready(None)
            }
        });
        if let Some(next) = due.await {
            return next;
        }
    }
}

/// Runs `work` in the message's trace context, which the handler's publishes inherit.
async fn in_context<R>(context: Option<TraceContext>, work: impl Future<Output = R>) -> R {
    match context {
        Some(context) => context.scope(work).await,
        None => work.await,
    }
}

/// The state of a running worker.
pub(super) struct Run<T, C> {
    pub(super) core: Core,
    pub(super) consumer: Consumer<T, C>,
    running: Running<T>,
    pub(super) rules: Rules,
    pub(super) reruns: Arc<Reruns>,
    pub(super) background: Background,
}

/// Running handlers, and the lanes (keys, or the whole queue in `total` order) that they block.
struct Running<T> {
    tasks: JoinSet<Option<WorkItem<T>>>,
    occupied: HashMap<Id, (Lane, HandlerExit)>,
    /// One task per cancelled handler. The task unblocks the handler's key once the handler has
    /// ended or the grace period is over.
    cancelled: JoinSet<()>,
    grace: Duration,
}

/// How a handler's task ended.
type Ended<T> = Result<(Id, Option<WorkItem<T>>), JoinError>;

impl<T> Running<T> {
    /// Cleans up after a handler task. If the handler must run again, returns its message and its
    /// `Lane`. The `Lane` keeps later messages in the same order blocked.
    fn on_task_end(&mut self, ended: Ended<T>) -> Option<(WorkItem<T>, Option<Lane>)> {
        let (id, again) = ended.unwrap_or_else(|error| (error.id(), None));
        let occupied = self.occupied.remove(&id);
        if let Some(again) = again {
            return Some((again, occupied.map(|(lane, _)| lane)));
        }
        let (lane, mut ending) = occupied?;
        if ending.has_exited() {
            lane.vacate();
        } else {
            while self.cancelled.try_join_next().is_some() {}
            let grace = self.grace;
            self.cancelled.spawn(async move {
                await_cancelled(vec![ending], grace).await;
                lane.vacate();
            });
        }
        None
    }
}

/// Waits until cancelled handlers have ended, for at most the grace period.
pub(super) async fn await_cancelled(mut handlers: Vec<HandlerExit>, grace: Duration) {
    handlers.retain_mut(|ending| !ending.has_exited());
    if tokio::time::timeout(grace, join_all(handlers.into_iter().map(HandlerExit::wait)))
        .await
        .is_err()
    {
        tracing::warn!(
            "a cancelled handler is still running after {grace:?}; later messages start beside it"
        );
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Run<T, C> {
    pub(super) fn new(
        core: Core,
        consumer: Consumer<T, C>,
        rules: Rules,
        pace: RateLimiter,
        grace: Duration,
    ) -> Self {
        let running = Running {
            tasks: JoinSet::new(),
            occupied: HashMap::new(),
            cancelled: JoinSet::new(),
            grace,
        };
        Self {
            core,
            consumer,
            running,
            rules,
            reruns: Arc::new(Reruns::new(pace)),
            background: Background::default(),
        }
    }

    pub(super) fn grace(&self) -> Duration {
        self.running.grace
    }

    /// Starts handlers until `stop` resolves or the consumer ends.
    pub(super) async fn dispatch<H, F>(
        &mut self,
        stop: impl Future,
        concurrency: usize,
        handler: &H,
    ) -> Result<(), Error>
    where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        tokio::pin!(stop);
        let mut failures = tokio::time::interval(FAILURE_POLL_INTERVAL);
        let mut renewal = tokio::time::interval((self.consumer.lease() / 4).max(RENEWAL_MIN));
        failures.set_missed_tick_behavior(MissedTickBehavior::Delay);
        renewal.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stalls = Stalls::new(concurrency);
        let mut stalled = stalls.subscribe();
        loop {
            let has_slot = self.running.tasks.len() < concurrency + *stalled.borrow_and_update();
            tokio::select! {
                biased;
                _ = &mut stop => return Ok(()),
                Some(ended) = self.running.tasks.join_next_with_id() => {
                    if let Some((again, lane)) = self.running.on_task_end(ended) {
                        self.spawn_handler(again, lane, handler, &stalls);
                    }
                }
                _ = stalled.changed(), if !has_slot => {}
                _ = failures.tick() => self.log_failed_settles(),
                _ = renewal.tick() => self.consumer.extend_untaken(),
                next = next_paced(&self.reruns.pace, &mut self.consumer), if has_slot => {
                    if let Some(delivery) = self.extract_delivery(next)? {
                        self.reruns.pace.take_token();
                        self.start_handler(delivery, handler, &stalls);
                    }
                }
            }
        }
    }

    /// Extracts the delivery from the consumer's result, if there is one. Settles undecodable
    /// messages, logs transient errors and returns fatal ones.
    pub(super) fn extract_delivery(
        &self,
        next: Option<Result<Delivery<T>, ReceiveError>>,
    ) -> Result<Option<Delivery<T>>, Error> {
        match next {
            Some(Ok(delivery)) => return Ok(Some(delivery)),
            Some(Err(ReceiveError::Undecodable(broken))) => self.settle_undecodable(broken),
            Some(Err(ReceiveError::Session(error)))
                if error.is_no_leader() || error.is_out_of_time() =>
            {
                tracing::warn!(%error, "worker is disconnected; retrying");
            }
            Some(Err(ReceiveError::Session(error))) => return Err(error),
            None => return Err(Error::Closed("consumer")),
        }
        Ok(None)
    }

    fn start_handler<H, F>(&mut self, delivery: Delivery<T>, handler: &H, stalls: &Stalls)
    where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let lane = delivery.occupy_lane();
        delivery.allow_unsettled_drop(); // the worker settles it, unless the lease is lost
        let conflicts = self.reruns.take_conflicts(&delivery);
        self.spawn_handler(
            WorkItem {
                delivery: Arc::new(delivery),
                conflicts,
            },
            lane,
            handler,
            stalls,
        );
    }

    /// Runs the handler for a message, the first time or after a conflict.
    fn spawn_handler<H, F>(
        &mut self,
        message: WorkItem<T>,
        lane: Option<Lane>,
        handler: &H,
        stalls: &Stalls,
    ) where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let (work, ending) = self.call_handler(message, handler, stalls);
        let task = self.running.tasks.spawn(work);
        if let Some(lane) = lane {
            self.running.occupied.insert(task.id(), (lane, ending));
        }
    }

    /// Calls the handler for a message. The returned future drives the handler and settles the
    /// message.
    pub(super) fn call_handler<F>(
        &self,
        message: WorkItem<T>,
        handler: &dyn Fn(Job<T>) -> F,
        stalls: &Stalls,
    ) -> (
        impl Future<Output = Option<WorkItem<T>>> + Send + 'static + use<T, C, F>,
        HandlerExit,
    )
    where
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let delivery = &message.delivery;
        let span = tracing::info_span!(
            "handle",
            queue = delivery.queue(),
            subscription = delivery.subscription(),
            partition = delivery.partition(),
            position = delivery.position,
            attempt = delivery.attempt,
            trace_id = tracing::field::Empty,
        );
        let context = delivery.trace_context();
        if let Some(context) = &context {
            span.record(
                "trace_id",
                tracing::field::display(format_args!("{:032x}", context.trace_id)),
            );
            self.core.tracer.follow(&span, context);
        }
        let context = context.map(|context| context.child(self.core.calls.router.random()));
        let (job, ending) = Job::new(delivery.clone(), self.core.clone());
        let lends = self.rules.executes_runs && delivery.partition().is_some();
        let slot = lends.then(|| Slot::new(stalls));
        let job = job.with_slot(slot.as_ref());
        // Box the handler's future: each wrapper below would otherwise double its size, and
        // overflow the stack in debug builds.
        let work =
            span.in_scope(|| catch_unwind(AssertUnwindSafe(|| Box::pin(handler(job.clone())))));
        let work = in_context(context, async move {
            let _slot = slot;
            match work {
                Ok(work) => job.on_handler_return(work.await.into()),
                Err(panic) => resume_unwind(panic), // treat it like a panic during a poll
            }
        });
        let core = self.core.clone();
        let rules = self.rules;
        let handling = Handling {
            message,
            core,
            on_conflict: rules.on_conflict,
            reruns: self.reruns.clone(),
            stalls: stalls.clone(),
        };
        let work = timeout::run_with_timeout(rules.timeout, work);
        (handling.run(work).instrument(span), ending)
    }

    fn settle_undecodable(&self, broken: Undecodable) {
        tracing::warn!(
            position = broken.position(),
            problem = broken.problem(),
            "failed to decode message"
        );
        let outcome = match self.rules.on_undecodable {
            OnUndecodable::Park => Outcome::park(broken.reason()),
            OnUndecodable::Retry => Outcome::retry().because(broken.reason()),
            // Park a workflow step instead of discarding it. An acknowledgement would tell the
            // workflow that the step succeeded.
            OnUndecodable::Discard if broken.is_step() => Outcome::park(broken.reason()),
            OnUndecodable::Discard => Outcome::Ack,
        };
        broken.take().settle_later(outcome);
    }

    /// Logs the failures of background settles, which nobody awaits.
    pub(super) fn log_failed_settles(&self) {
        self.log_failures(self.consumer.failures());
    }

    pub(super) fn log_failures(&self, failures: Vec<FailedSettle>) {
        for failed in failures {
            let position = failed.position;
            let error = failed.error;
            tracing::warn!(position, %error, "settle failed; the message may be redelivered");
        }
    }

    /// Releases prefetched messages, waits for the handlers, and ends the session.
    pub(super) async fn finish(mut self, ended: Result<(), Error>) -> Result<(), Error> {
        self.consumer.set_credit(0);
        self.consumer.release_untaken();
        let end = Instant::now() + self.grace();
        let handlers = async {
            while let Ok(Some(over)) =
                tokio::time::timeout_at(end, self.running.tasks.join_next_with_id()).await
            {
                if let Some((again, _)) = self.running.on_task_end(over) {
                    again.delivery.settle_shared(Outcome::release());
                }
            }
            self.running.tasks.shutdown().await;
            let _ = tokio::time::timeout_at(end, self.background.finish()).await;
        };
        // Keep renewing the buffered messages that wait behind a stalled commit or a running
        // handler.
        self.consumer.renewing_prefetched(handlers).await;
        // Release any messages that arrived meanwhile. If they are workflow runs, detaching without
        // a release would mark them as interrupted.
        self.consumer.release_untaken();
        if ended.is_ok() {
            let _ = self.consumer.settled().await; // `detach` reports a closed consumer
            self.log_failed_settles();
        }
        ended.and(self.consumer.detach().await)
    }
}

impl<T, C> Consumer<T, C> {
    /// Renews the leases in the buffer while `work` runs.
    pub(super) async fn renewing_prefetched<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        loop {
            self.extend_untaken();
            if let Ok(done) =
                tokio::time::timeout((self.lease() / 4).max(RENEWAL_MIN), &mut work).await
            {
                return done;
            }
        }
    }
}
