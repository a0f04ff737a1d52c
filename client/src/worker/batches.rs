//! Batch workers, which pass several messages to each handler call.

use std::collections::BTreeSet;
use std::future::{Future, pending};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, maybe_done, select_all};
use quorate_terms::limits::SETTLE_MESSAGES_MAX;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;

use super::handle::{WorkItem, panic_reason, warn_if_late, with_acks};
use super::handled::{Handled, is_conflict_or_no_leader};
use super::job::{HandlerExit, Job};
use super::rate_limit::RateLimiter;
use super::reruns::{Conflicts, Reruns};
use super::run::{RENEWAL_MIN, Run, await_cancelled};
use super::stalls::Stalls;
use super::timeout;
use super::{Worker, attach};
use crate::codec::Codec;
use crate::consumer::{Delivery, Outcome, ReceiveError};
use crate::error::Error;
use crate::transaction::Transaction;

/// A worker whose handler receives several messages at once, such as rows for a bulk insert. See
/// [`Worker::batches`].
///
/// - A batch holds one or more messages in subscription order. Each worker handles one batch at a
///   time; run more workers for parallelism. All messages of a batch are from one partition.
/// - The handler's return value applies to the whole batch; see [`Handled`]. A transaction
///   acknowledges every message in it.
/// - If a batch fails, its messages are handled again in batches of one, so only the faulty ones
///   count a failed attempt.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, Job};
/// # async fn insert(rows: &[u64]) -> Result<(), std::io::Error> { Ok(()) }
/// # async fn example(client: Client) -> Result<(), Error> {
/// let clicks = client.queue::<u64>("clicks").worker().batches(500, Duration::from_millis(100));
/// clicks
///     .run(async |jobs: Vec<Job<u64>>| {
///         let rows: Vec<u64> = jobs.iter().map(|job| job.value).collect();
///         insert(&rows).await
///     })
///     .await
/// # }
/// ```
#[must_use = "a worker does nothing until it is run"]
pub struct Batches<T, C> {
    worker: Worker<T, C>,
    size: usize,
    linger: Duration,
}

impl<T, C> Worker<T, C> {
    /// Calls the handler with up to `size` messages at once, 1 to 512. After its first message, a
    /// batch waits up to `linger` for more, capped at a quarter of the lease; zero takes only what
    /// has already arrived. [`Worker::concurrency`] then has no effect, and [`Worker::rate_limit`]
    /// counts calls.
    pub fn batches(self, size: usize, linger: Duration) -> Batches<T, C> {
        Batches {
            worker: self.concurrency(size),
            size,
            linger,
        }
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Batches<T, C> {
    /// Runs until a fatal error occurs.
    ///
    /// # Errors
    /// Same as [`Worker::run`].
    pub async fn run<H, F>(self, handler: H) -> Result<(), Error>
    where
        H: Fn(Vec<Job<T>>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        self.run_until(pending::<()>(), handler).await
    }

    /// Runs until `stop` resolves; see [`Worker::run_until`].
    ///
    /// # Errors
    /// Same as [`Worker::run`].
    pub async fn run_until<H, F>(self, stop: impl Future, handler: H) -> Result<(), Error>
    where
        H: Fn(Vec<Job<T>>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let Self {
            worker,
            size,
            linger,
        } = self;
        if size as u64 > SETTLE_MESSAGES_MAX {
            return Err(Error::Config(format!(
                "batch size must be 1 to {SETTLE_MESSAGES_MAX}"
            )));
        }
        let credit = worker.validated_credit()?;
        let pace = RateLimiter::new(worker.rate)?;
        let Worker {
            core,
            consumer,
            grace,
            rules,
            ..
        } = worker;
        let mut stop = std::pin::pin!(maybe_done(stop.map(drop)));
        let consumer = consumer.credit(credit).credit_floor(size as u32);
        let Some(consumer) = attach(consumer, stop.as_mut()).await? else {
            return Ok(());
        };
        let linger = linger.min(consumer.lease() / 4);
        let mut run = Run::new(core, consumer, rules, pace, grace);
        let ended = run.handle_batches(stop, size, linger, &handler).await;
        run.finish(ended).await
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Run<T, C> {
    /// Handles batches until it is told to stop, or the consumer ends.
    async fn handle_batches<H, F>(
        &mut self,
        stop: impl Future,
        size: usize,
        linger: Duration,
        handler: &H,
    ) -> Result<(), Error>
    where
        H: Fn(Vec<Job<T>>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        tokio::pin!(stop);
        let mut linger = Linger {
            time: linger,
            served: BTreeSet::new(),
        };
        loop {
            self.log_failed_settles();
            let mut batch = Vec::new();
            let gathered = tokio::select! {
                biased;
                _ = &mut stop => Ok(false),
                gathered = async {
                    self.consumer.renewing_prefetched(self.reruns.pace.wait()).await;
                    self.fill_batch(&mut batch, size, &mut linger).await
                } => gathered.map(|()| true),
            };
            if !matches!(gathered, Ok(true)) {
                batch
                    .iter()
                    .for_each(|delivery| delivery.settle_shared(Outcome::release()));
                return gathered.map(drop);
            }
            let work = self.handle_with_fallback(batch, handler);
            tokio::pin!(work);
            tokio::select! {
                biased;
                () = self.consumer.renewing_prefetched(&mut work) => {}
                _ = &mut stop => {
                    // Messages unfinished after the grace period are released when the session
                    // ends.
                    let work = self.consumer.renewing_prefetched(work);
                    let _ = tokio::time::timeout(self.grace(), work).await;
                    return Ok(());
                }
            }
        }
    }

    /// Waits for the first message of a batch. Meanwhile, it renews the leases of prefetched
    /// messages, which may be waiting behind a stalled commit.
    async fn next_batch_start(&mut self) -> Option<Result<Delivery<T>, ReceiveError>> {
        while !self.background.is_empty() {
            self.consumer.extend_untaken();
            let renewal = Instant::now() + (self.consumer.lease() / 4).max(RENEWAL_MIN);
            if let Ok(next) = timeout_at(renewal, self.consumer.next()).await {
                return next;
            }
        }
        self.consumer.next().await
    }

    /// Waits for the first message, then lingers for more.
    async fn fill_batch(
        &mut self,
        batch: &mut Vec<Arc<Delivery<T>>>,
        size: usize,
        linger: &mut Linger,
    ) -> Result<(), Error> {
        let first = loop {
            let next = match self.next_batch_start().now_or_never() {
                Some(prefetched) => prefetched,
                None => {
                    linger.served.clear();
                    self.next_batch_start().await
                }
            };
            self.consumer.extend_untaken();
            if let Some(delivery) = self.extract_delivery(next)? {
                break delivery;
            }
        };
        let partition = first.partition().unwrap_or(0);
        let until = Instant::now() + linger.time_for(partition);
        let mut next = Some(first);
        loop {
            if let Some(delivery) = next {
                delivery.allow_unsettled_drop(); // the worker settles it, unless the lease is lost
                batch.push(Arc::new(delivery));
            }
            if batch.len() >= size {
                return Ok(());
            }
            let more = renewing_leases(batch, self.consumer.next_in(partition));
            let Ok(more) = timeout_at(until, more).await else {
                linger.served.insert(partition);
                return Ok(());
            };
            next = self.extract_delivery(more)?;
        }
    }

    /// Handles a whole batch and, if that fails, each message separately.
    async fn handle_with_fallback<H, F>(&self, batch: Vec<Arc<Delivery<T>>>, handler: &H)
    where
        H: Fn(Vec<Job<T>>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        // Messages released after their batch failed are handled one at a time.
        if batch.len() > 1
            && !batch
                .iter()
                .any(|delivery| self.reruns.was_released(delivery))
        {
            let mut endings = Vec::new();
            self.reruns.pace.take_token();
            let failed = self.handle_batch(&batch, handler, &mut endings).await;
            let Some(why) = failed else { return };
            tracing::warn!(
                messages = batch.len(),
                "batch failed; handling its messages one at a time: {why}"
            );
            if batch.iter().any(|delivery| delivery.has_lane()) {
                renewing_leases(&batch, await_cancelled(endings, self.grace())).await;
            }
            if renewing_leases(&batch, self.reruns.needs_lease(&self.core.calls, &batch[0])).await {
                return release(&self.reruns, &batch);
            }
        }
        for (index, delivery) in batch.iter().enumerate() {
            let rest = &batch[index + 1..];
            if renewing_leases(rest, Box::pin(self.handle_one(delivery, handler)))
                .await
                .is_none()
            {
                return release(&self.reruns, rest);
            }
        }
    }

    /// Handles one message as a batch of one. Returns `None` if its commit has stalled.
    async fn handle_one<H, F>(&self, delivery: &Arc<Delivery<T>>, handler: &H) -> Option<()>
    where
        H: Fn(Vec<Job<T>>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        if delivery.is_lost() {
            return Some(());
        }
        renewing_leases(std::slice::from_ref(delivery), self.reruns.pace.acquire()).await;
        let mut message = Some(WorkItem {
            delivery: delivery.clone(),
            conflicts: self.reruns.take_conflicts(delivery),
        });
        while let Some(again) = message {
            let stalls = Stalls::new(1);
            let (work, ending) = self.call_handler(again, &|job| handler(vec![job]), &stalls);
            message = self
                .background
                .unless_stalled(&stalls, Box::pin(work))
                .await?;
            if delivery.has_lane() {
                await_cancelled(vec![ending], self.grace()).await;
            }
        }
        // Wait for the settle. It may revoke later messages of the batch, and those must be marked
        // as lost before their handlers would start.
        self.log_failures(self.consumer.settled().await.unwrap_or_default());
        Some(())
    }

    /// Calls the handler with the whole batch. If the batch must be handled again, returns the
    /// reason.
    async fn handle_batch<H, F>(
        &self,
        batch: &[Arc<Delivery<T>>],
        handler: &H,
        endings: &mut Vec<HandlerExit>,
    ) -> Option<String>
    where
        H: Fn(Vec<Job<T>>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let (jobs, new): (Vec<_>, Vec<_>) = batch
            .iter()
            .map(|delivery| Job::new(delivery.clone(), self.core.clone()))
            .unzip();
        endings.extend(new);
        let first = &batch[0];
        let queue = first.queue();
        let subscription = first.subscription();
        let messages = batch.len();
        let span = tracing::info_span!("handle_batch", queue, subscription, messages);
        let work =
            span.in_scope(|| catch_unwind(AssertUnwindSafe(|| Box::pin(handler(jobs.clone())))));
        let work = async move {
            match work {
                Ok(work) => {
                    let handled = work.await.into();
                    jobs.iter()
                        .fold(handled, |handled, job| job.on_handler_return(handled))
                }
                Err(panic) => resume_unwind(panic),
            }
        };
        let work =
            AssertUnwindSafe(timeout::run_with_timeout(self.rules.timeout, work)).catch_unwind();
        let kept = batch
            .iter()
            .map(|delivery| Box::pin(delivery.while_held(pending::<()>())));
        let done = tokio::select! {
            biased;
            _ = select_all(kept) => return Some("a lease was lost".into()),
            done = work.instrument(span) => done,
        };
        match done {
            Ok(Handled::Settle(outcome)) => {
                batch
                    .iter()
                    .for_each(|delivery| delivery.settle_shared(outcome.clone()));
                None
            }
            Ok(Handled::Commit(transaction)) => {
                let stalls = Stalls::new(1);
                let work = commit_or_release(
                    *transaction,
                    batch.to_vec(),
                    stalls.clone(),
                    self.reruns.clone(),
                );
                self.background
                    .unless_stalled(&stalls, Box::pin(work))
                    .await?
            }
            Ok(Handled::Fail(why) | Handled::Again(why)) => Some(why),
            Err(panic) => Some(panic_reason(&*panic)),
        }
    }
}

/// Tracks how long a batch may wait for more messages. Each batch comes from one partition, and all
/// partitions share one linger period, so that their waits do not add up.
struct Linger {
    time: Duration,
    /// The partitions that have had a batch since the worker last lingered. Empty if the last
    /// linger ended early because its batch filled up.
    served: BTreeSet<u32>,
}

impl Linger {
    /// How long the next batch of a partition may wait.
    fn time_for(&mut self, partition: u32) -> Duration {
        if !self.served.is_empty() && self.served.insert(partition) {
            // This partition's messages already waited while another partition's batch lingered.
            return Duration::ZERO;
        }
        self.served.clear();
        self.time
    }
}

/// Renews the leases of waiting messages during `work`.
async fn renewing_leases<T, R>(waiting: &[Arc<Delivery<T>>], work: impl Future<Output = R>) -> R {
    let renew = async {
        join_all(
            waiting
                .iter()
                .map(|delivery| delivery.while_held(pending::<()>())),
        )
        .await;
        pending().await
    };
    tokio::select! {
        biased;
        done = work => done,
        never = renew => never,
    }
}

/// Releases a batch's messages. If they are redelivered to this worker, it handles them one at a
/// time.
fn release<T>(reruns: &Reruns, batch: &[Arc<Delivery<T>>]) {
    // Release in reverse order. Releasing an earlier message first would revoke the leases behind
    // it.
    for delivery in batch.iter().rev().filter(|delivery| !delivery.is_lost()) {
        reruns.release(delivery, Conflicts::default());
    }
}

/// Like [`commit`], but releases the batch if the commit stalls and is then refused.
async fn commit_or_release<T>(
    transaction: Transaction,
    batch: Vec<Arc<Delivery<T>>>,
    stalls: Stalls,
    reruns: Arc<Reruns>,
) -> Option<String> {
    let renewed = if batch[0].partition().is_some() {
        &batch[..]
    } else {
        &[]
    };
    let mut commit = Box::pin(renewing_leases(renewed, commit(transaction, &batch)));
    let (refused, stall) = stalls.await_tracking_stall(&batch, commit.as_mut()).await;
    if refused.is_some() && stall.is_some() {
        release(&reruns, &batch);
        return None;
    }
    refused
}

/// Commits a transaction that acknowledges all of a batch. Returns why it was refused, if it was.
async fn commit<T>(transaction: Transaction, batch: &[Arc<Delivery<T>>]) -> Option<String> {
    let error = with_acks(transaction, batch)
        .try_commit()
        .await
        .inspect(warn_if_late)
        .err()?;
    if !is_conflict_or_no_leader(&error) && (error.is_no_leader() || error.is_out_of_time()) {
        tracing::warn!(%error, "transaction outcome unknown; releasing the lease");
        // If the transaction was applied, the leases have ended and the release is rejected.
        batch
            .iter()
            .for_each(|delivery| delivery.settle_shared(Outcome::release()));
        return None;
    }
    Some(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_wait_once_per_round() {
        let mut linger = Linger {
            time: Duration::from_secs(1),
            served: BTreeSet::new(),
        };
        let waits = [0, 1, 2, 0, 2, 1, 1].map(|partition| {
            let time = linger.time_for(partition);
            linger.served.insert(partition);
            time.as_secs()
        });
        assert_eq!(waits, [1, 0, 0, 1, 0, 0, 1]);
    }
}
