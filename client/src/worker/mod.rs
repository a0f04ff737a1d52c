//! Working on messages: a handler for each, many at once, in order where there is one.

mod batches;
mod handle;
mod handled;
mod job;
mod rate_limit;
mod rules;
mod run;
mod timeout;

use std::future::Future;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::codec::Codec;
use crate::consumer::ConsumerBuilder;
use crate::core::Core;
use crate::error::Error;

pub use batches::Batches;
pub use handled::Handled;
pub use job::Job;
use rate_limit::RateLimiter;
use rules::Rules;
pub use rules::{OnConflict, OnUndecodable};
use run::Run;

/// Most handlers at once.
const CONCURRENCY_MAX: usize = 32_768;

/// Works on the messages of a subscription: [`Worker::run`] calls a handler for each.
///
/// - The lease of a message is extended while its handler runs, and while it waits for one. A handler whose
///   lease is lost all the same is cancelled: its future is dropped at its next `await`, since somebody else
///   may be at the message.
/// - What the handler returns settles the message, or commits a transaction with its acknowledgement: see
///   [`Handled`]. A handler that panics is one that failed.
/// - What is nobody's fault counts no attempt: a transaction that lost a race, or no leader to ask, has the
///   handler run again ([`Worker::on_conflict`]).
/// - A failure is logged here and kept with the message. So is a handler that keeps its thread busy, or runs
///   for minutes.
/// - In order `total` one handler runs at a time, in order `key` one for each key; the next begins when the
///   one before has returned. After a retry or release nothing that is behind it in its order is begun before
///   it.
/// - The worker stays attached whatever becomes of leaders and connections.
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
        let (grace, rules) = (Duration::from_secs(15), Rules::default());
        Self { core, consumer, concurrency: 16, prefetch: None, grace, rate: None, rules }
    }

    /// The subscription. Default `default`.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.consumer = self.consumer.subscription(name);
        self
    }

    /// Most handlers at once, 1 to 32,768. Default 16. Where there is an order, it may allow fewer.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.concurrency = handlers;
        self
    }

    /// How many messages are leased ahead of a free handler, 0 to 32,768. Default: as many as there are
    /// handlers. What waits here is kept from other workers, as long as it takes: take 0 where handlers take
    /// long.
    pub fn prefetch(mut self, messages: u32) -> Self {
        self.prefetch = Some(messages);
        self
    }

    /// How long handlers that run may take to finish when the worker is told to stop; then they are
    /// cancelled. Default 15 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// What to do with a message whose body cannot be decoded. Default [`OnUndecodable::Park`].
    pub fn on_undecodable(mut self, policy: OnUndecodable) -> Self {
        self.rules.on_undecodable = policy;
        self
    }

    /// What to do when a handler's transaction lost a race. Default [`OnConflict::RunAgain`].
    pub fn on_conflict(mut self, policy: OnConflict) -> Self {
        self.rules.on_conflict = policy;
        self
    }

    /// How long a handler may take. One that takes longer is cancelled and has failed. Default: as long as it
    /// likes; a warning says so after a minute.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.rules.timeout = Some(timeout);
        self
    }

    /// Begins at most so many handlers a second, 1 to 1,000,000; as many as a tenth of a second allows may
    /// begin together. Default: as many as there are messages.
    pub fn rate_limit(mut self, handlers_per_second: u32) -> Self {
        self.rate = Some(handlers_per_second);
        self
    }

    /// How long the session outlives its stream, 1 s to 1 h. Default 10 s.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.consumer = self.consumer.session_timeout(timeout);
        self
    }

    /// Shown to people where consumers are listed; at most 128 bytes.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.consumer = self.consumer.name(name);
        self
    }

    fn credit(&self) -> Result<u32, Error> {
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(Error::Config(format!("concurrency: 1 to {CONCURRENCY_MAX} handlers")));
        }
        let handlers = u32::try_from(self.concurrency).unwrap_or(u32::MAX);
        let prefetch = self.prefetch.unwrap_or(handlers);
        if prefetch as usize > CONCURRENCY_MAX {
            return Err(Error::Config(format!("prefetch: 0 to {CONCURRENCY_MAX} messages")));
        }
        Ok(handlers + prefetch)
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Worker<T, C> {
    /// Works in a task of its own, until it is [stopped](Working::stop).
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
        let (stop, stopped) = oneshot::channel();
        let stopped = async move { drop(stopped.await) };
        Working { stop, task: tokio::spawn(self.run_until(stopped, handler)) }
    }

    /// Works until an error comes that no retry mends. Dropping the future cancels the handlers; their
    /// messages are released when the session's timeout has passed.
    ///
    /// # Errors
    /// [`Error::Config`] for a setting out of its range; as [`ConsumerBuilder::attach`]; what ends a
    /// [`crate::Consumer`].
    pub async fn run<H, F>(self, handler: H) -> Result<(), Error>
    where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        self.run_until(std::future::pending::<()>(), handler).await
    }

    /// Works until `stop` is over, whatever it returns: `tokio::signal::ctrl_c()` will do. Then nothing new
    /// is begun, what was leased ahead is given back at once, handlers that run may finish within
    /// [`Worker::grace`], and everything is settled before this returns.
    ///
    /// # Errors
    /// As [`Worker::run`]; as [`crate::Consumer::detach`].
    pub async fn run_until<H, F>(self, stop: impl Future, handler: H) -> Result<(), Error>
    where
        H: Fn(Job<T>) -> F,
        F: Future<Output: Into<Handled>> + Send + 'static,
    {
        let (credit, pace) = (self.credit()?, RateLimiter::new(self.rate)?);
        let Self { core, consumer, concurrency, grace, rules, .. } = self;
        let consumer = consumer.credit(credit).attach().await?;
        let mut run = Run::new(core, consumer, rules);
        let ended = run.take(stop, (concurrency, pace), &handler).await;
        run.finish(grace, ended).await
    }
}

/// A worker in a task of its own. Dropping it stops the worker in an orderly way, without waiting for it.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Job};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let worker = client.queue::<u64>("orders").worker().start(|_: Job<u64>| async {});
/// worker.stop().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a worker whose handle is dropped stops"]
#[derive(Debug)]
pub struct Working {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

impl Working {
    /// Begins nothing new, lets handlers finish as [`Worker::grace`] says, and waits until everything is
    /// settled.
    ///
    /// # Errors
    /// What the worker ended with: see [`Worker::run`].
    pub async fn stop(self) -> Result<(), Error> {
        drop(self.stop);
        self.task.await.unwrap_or(Err(Error::Closed("worker")))
    }

    /// Whether it has ended by itself, which is with an error: [`Working::stop`] gives it.
    pub fn is_over(&self) -> bool {
        self.task.is_finished()
    }
}
