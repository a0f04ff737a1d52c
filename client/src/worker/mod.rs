//! Workers: run a handler for each message, concurrently but within the subscription's ordering.

mod batches;
mod handle;
mod handled;
mod job;
mod rate_limit;
mod reruns;
mod rules;
mod run;
mod stalls;
mod timeout;

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::maybe_done;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::codec::Codec;
use crate::consumer::{Consumer, ConsumerBuilder};
use crate::core::Core;
use crate::error::Error;

pub use batches::Batches;
pub(crate) use handle::panic_reason;
pub use handled::Handled;
pub(crate) use handled::downcast;
pub use job::Job;
use rate_limit::RateLimiter;
use rules::Rules;
pub use rules::{OnConflict, OnUndecodable};
use run::Run;

/// Maximum concurrent handlers.
const CONCURRENCY_MAX: usize = 32_768;
/// How long a worker keeps waiting for a pending attach after it is told to stop. The wait lets it
/// detach cleanly, or report a refused attach.
const ATTACH_GRACE: Duration = Duration::from_secs(2);

/// Processes a subscription's messages: [`Worker::run`] calls a handler for each one.
///
/// - Leases are renewed while a message waits for a handler and while the handler runs. If a lease
///   is lost anyway, the handler is cancelled at its next `await`, because another consumer may
///   have the message.
/// - The handler's return value settles the message, or commits a transaction with the
///   acknowledgement; see [`Handled`]. A panic counts as a failure.
/// - A transaction conflict or an unavailable leader does not count as an attempt: the handler runs
///   again ([`Worker::on_conflict`]).
/// - Failures are logged and stored with the message. A warning is logged if a handler blocks its
///   thread or runs for minutes.
/// - One handler runs at a time in `total` order, and one per key in `key` order. After a retry or
///   release, later messages in the same order wait for that message. After a cancellation or
///   timeout, they wait for up to [`Worker::grace`] while a clone of the [`Job`] exists, such as in
///   a blocking task.
/// - The worker reconnects automatically after disconnects and leader changes.
///
/// ```no_run
/// use quorate_client::{Client, Error, Job};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Order {
///     id: u64,
/// }
///
/// async fn reserve(order: &Order) -> Result<(), std::io::Error> {
///     Ok(())
/// }
///
/// # async fn example(client: Client) -> Result<(), Error> {
/// let orders = client.queue::<Order>("orders");
/// let charges = client.queue::<Order>("charges");
/// let worker = orders.worker().concurrency(32);
/// worker
///     .run_until(shutdown(), move |job: Job<Order>| {
///         let charges = charges.clone();
///         async move {
///             reserve(&job.value).await?; // an error: retried after a while, with its text as the reason
///             let id = job.value.id;
///             // Acknowledged, published and written in one step, or not at all.
///             let key = format!("order/{id}");
///             let done = job.transaction().publish(&charges, Order { id }).put(&key, "reserved");
///             Ok::<_, std::io::Error>(done)
///         }
///     })
///     .await?;
/// # Ok(())
/// # }
/// # async fn shutdown() {}
/// ```
#[must_use = "a worker does nothing until it is run"]
pub struct Worker<T, C> {
    core: Core,
    consumer: ConsumerBuilder<T, C>,
    concurrency: usize,
    prefetch: Option<u32>,
    grace: Duration,
    rate: Option<u32>,
    rules: Rules,
}

impl<T, C> Worker<T, C> {
    pub(crate) fn new(core: Core, consumer: ConsumerBuilder<T, C>) -> Self {
        let grace = Duration::from_secs(15);
        let rules = Rules::default();
        Self {
            core,
            consumer,
            concurrency: 16,
            prefetch: None,
            grace,
            rate: None,
            rules,
        }
    }

    /// Sets the subscription to consume from. Default `default`.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.consumer = self.consumer.subscription(name);
        self
    }

    /// Sets the maximum number of concurrent handlers, 1 to 32,768. Default 16. Ordering may allow
    /// fewer.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.concurrency = handlers;
        self
    }

    /// Sets how many extra messages are leased while all handlers are busy, 0 to 32,768. Default:
    /// the concurrency. Prefetched messages are unavailable to other workers, so use 0 for slow
    /// handlers.
    pub fn prefetch(mut self, messages: u32) -> Self {
        self.prefetch = Some(messages);
        self
    }

    /// Sets the shutdown grace period, after which running handlers are cancelled. It also limits
    /// how long a cancelled handler holds up its key. Default 15 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets the policy for messages whose body cannot be decoded. Default [`OnUndecodable::Park`].
    pub fn on_undecodable(mut self, policy: OnUndecodable) -> Self {
        self.rules.on_undecodable = policy;
        self
    }

    /// Sets the policy for transaction conflicts. Default [`OnConflict::RunAgain`].
    pub fn on_conflict(mut self, policy: OnConflict) -> Self {
        self.rules.on_conflict = policy;
        self
    }

    /// Sets the handler timeout. A handler that exceeds it is cancelled and counts as failed.
    /// Default: no timeout, with a warning after one minute.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.rules.timeout = Some(timeout);
        self
    }

    /// Limits handler starts per second, 1 to 1,000,000, with bursts of up to a tenth of the limit.
    /// Reruns count too. Default: unlimited.
    pub fn rate_limit(mut self, handlers_per_second: u32) -> Self {
        self.rate = Some(handlers_per_second);
        self
    }

    /// Sets how long the session survives a disconnect, 1 s to 1 h. Default 10 s.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.consumer = self.consumer.session_timeout(timeout);
        self
    }

    /// Sets the display name shown in consumer listings, at most 128 bytes.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.consumer = self.consumer.name(name);
        self
    }

    /// Makes the worker fail with reason `INVALID` if the subscription uses auto-ack, now or later.
    #[doc(hidden)]
    pub fn needs_leases(mut self) -> Self {
        self.consumer = self.consumer.needs_leases();
        self
    }

    /// Marks the worker as one whose messages are workflow runs. Its handler must open an
    /// `Execution` for each.
    #[doc(hidden)]
    pub fn executes_runs(mut self) -> Self {
        self.consumer = self.consumer.executes_runs();
        self.rules.executes_runs = true;
        // Default to no prefetch, because a prefetched workflow run counts as interrupted if the
        // worker dies.
        self.prefetch.get_or_insert(0);
        self
    }

    fn validated_credit(&self) -> Result<u32, Error> {
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(Error::Config(format!(
                "concurrency must be 1 to {CONCURRENCY_MAX}"
            )));
        }
        let handlers = u32::try_from(self.concurrency).unwrap_or(u32::MAX);
        let prefetch = self.prefetch.unwrap_or(handlers);
        if prefetch as usize > CONCURRENCY_MAX {
            return Err(Error::Config(format!(
                "prefetch must be 0 to {CONCURRENCY_MAX}"
            )));
        }
        Ok(handlers + prefetch)
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Worker<T, C> {
    /// Spawns the worker as a background task that runs until [stopped](Working::stop).
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, Job};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let numbers = client.queue::<u64>("numbers");
    /// let worker = numbers.worker().start(async |job: Job<u64>| println!("{}", job.value));
    /// # async fn shutdown() {}
    /// shutdown().await;
    /// worker.stop().await
    /// # }
    /// ```
    pub fn start<H, F>(self, handler: H) -> Working
    where
        H: Fn(Job<T>) -> F + Send + Sync + 'static,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        Working::spawn(|stopped| self.run_until(stopped, handler))
    }

    /// Runs until a fatal error occurs. Dropping the future cancels the handlers, and their
    /// messages are released after the session timeout.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is out of range; the errors of [`ConsumerBuilder::attach`];
    /// any fatal error of the [`crate::Consumer`].
    pub async fn run<H, F>(self, handler: H) -> Result<(), Error>
    where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        self.run_until(std::future::pending::<()>(), handler).await
    }

    /// Runs until `stop` resolves, for example `tokio::signal::ctrl_c()`, then shuts down
    /// gracefully. No new handlers start, prefetched messages are released immediately, running
    /// handlers get [`Worker::grace`] to finish, and all messages are settled before this returns.
    ///
    /// # Errors
    /// Same as [`Worker::run`] and [`crate::Consumer::detach`].
    pub async fn run_until<H, F>(self, stop: impl Future, handler: H) -> Result<(), Error>
    where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let credit = self.validated_credit()?;
        let pace = RateLimiter::new(self.rate)?;
        let Self {
            core,
            consumer,
            concurrency,
            grace,
            rules,
            ..
        } = self;
        let mut stop = pin!(maybe_done(stop.map(drop)));
        let Some(consumer) = attach(consumer.credit(credit), stop.as_mut()).await? else {
            return Ok(());
        };
        let mut run = Run::new(core, consumer, rules, pace, grace);
        let ended = run.dispatch(stop, concurrency, &handler).await;
        run.finish(ended).await
    }
}

/// Handle to a worker running in the background. Dropping it starts a graceful shutdown without
/// waiting.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Job};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let worker = client.queue::<u64>("orders").worker().start(|_: Job<u64>| async {});
/// worker.stop().await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "WorkerHandle")]
#[must_use = "a worker whose handle is dropped stops"]
#[derive(Debug)]
pub struct Working {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

impl Working {
    /// Spawns a worker. `run` receives a future that resolves when the worker should stop.
    pub(crate) fn spawn<F>(run: impl FnOnce(oneshot::Receiver<()>) -> F) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (stop, stopped) = oneshot::channel();
        Self {
            stop,
            task: tokio::spawn(run(stopped)),
        }
    }

    /// Stops the worker gracefully: running handlers get [`Worker::grace`] to finish. Waits until
    /// all messages are settled.
    ///
    /// # Errors
    /// The error with which the worker ended; see [`Worker::run`].
    pub async fn stop(self) -> Result<(), Error> {
        drop(self.stop);
        self.task.await.unwrap_or(Err(Error::Closed("worker")))
    }

    /// Whether the worker has exited on its own because of an error. [`Working::stop`] returns that
    /// error.
    pub fn is_over(&self) -> bool {
        self.task.is_finished()
    }
}

/// Attaches the worker's consumer. Returns `None` if the worker was stopped and the cluster does
/// not respond.
async fn attach<T, C>(
    consumer: ConsumerBuilder<T, C>,
    stop: impl Future<Output = ()>,
) -> Result<Option<Consumer<T, C>>, Error> {
    tokio::select! {
        biased;
        attached = consumer.attach() => attached.map(Some),
        () = stop.then(|()| tokio::time::sleep(ATTACH_GRACE)) => Ok(None),
    }
}
