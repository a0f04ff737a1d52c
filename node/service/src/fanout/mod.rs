//! Sends a request to the leaders of several partitions, and merges their answers.
//!
//! A protocol describes the request as a [`Question`]: how this node answers it, and how it is sent
//! to another node. Each protocol supplies its own wire format, because nodes of older releases
//! understand no other. This module chooses the leaders, and bounds the time and concurrency.

mod changes;
pub mod explain;
mod history;
mod lookups;
pub mod queue;
pub mod receive;
mod runs;
pub mod search;
pub mod stats;
pub mod summaries;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use quorate_simpoint::{Bug, planted};
use quorate_terms::merge::PartitionError;
use quorate_terms::partitions::{bind, split};
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::describe::{Describe, Description};
use crate::error::reason::Reason;
use crate::error::{CommandError, Overload, QueryError};
use crate::shards::ShardId;
use crate::{Service, Target};
pub use changes::{UnparkCursor, UnparkPage};

/// The total time for all partitions to answer, unless the request is itself a long poll.
pub const TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENCY: usize = 16;
/// How long a request is retried while it looks for a new leader, and the delay between attempts.
const LEADER_WAIT: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Whether a request to a partition changes anything. If it does, a timeout means that the outcome
/// is unknown.
#[derive(Clone, Copy, PartialEq)]
pub enum Effect {
    /// The request only reads.
    Read,
    /// The request changes state, and may have taken effect even if it timed out.
    Change,
}

/// Why a request that was to be forwarded to another node got no answer.
pub enum ForwardError<E> {
    /// Nothing was sent, so this node handles the request itself. It either leads by now, or
    /// answers that it is not the leader.
    Unsent,
    /// The leader refused the request, or the request or its answer was lost.
    Failed(E),
}

impl<E> From<E> for ForwardError<E> {
    fn from(error: E) -> Self {
        Self::Failed(error)
    }
}

/// The deadline of a request to a partition has passed.
pub enum Late {
    /// The request was never sent.
    Unasked,
    /// The request was sent, but no answer arrived in time.
    Unanswered(Effect),
}

impl Describe for Late {
    fn describe(&self) -> Description {
        let silent = "its leader did not answer in time";
        match self {
            Self::Unasked => {
                Description::new(Reason::NoQuorum, "other partitions took too long to answer")
            }
            Self::Unanswered(Effect::Read) => Description::new(Reason::NoQuorum, silent),
            Self::Unanswered(Effect::Change) => Description::new(Reason::Unknown, silent),
        }
    }
}

/// A protocol's error type, for requests that go to several partitions and whose answers are
/// merged.
pub trait AskError:
    PartitionError
    + From<Late>
    + From<QueryError>
    + From<CommandError>
    + From<Overload>
    + Clone
    + Send
    + 'static
{
    /// The error's reason code.
    fn reason(&self) -> Reason;

    /// Whether the same request may succeed later.
    fn is_temporary(&self) -> bool;

    /// The same error, naming the partition that it came from.
    #[must_use]
    fn in_partition(self, partition: u32) -> Self;
}

/// What to do about a partition that is temporarily unavailable.
#[derive(Clone, Copy, PartialEq)]
pub enum IfUnavailable {
    /// Leave the partition out of the result.
    Skip,
    /// Fail the request.
    Fail,
}

impl IfUnavailable {
    /// Turns a temporarily unavailable partition's error into `None`, if such partitions are to be
    /// skipped.
    fn skip_or_fail<T, E: AskError>(self, answer: Result<T, E>) -> Result<Option<T>, E> {
        match answer {
            Err(error) if self == Self::Skip && error.is_temporary() => Ok(None),
            answer => answer.map(Some),
        }
    }
}

type Answer<I, T, E> = dyn Fn(Target, I) -> BoxFuture<'static, Result<T, E>> + Send + Sync;
type Forward<I, T, E> =
    dyn Fn(Target, ShardId, I) -> BoxFuture<'static, Result<T, ForwardError<E>>> + Send + Sync;

/// A request that can be sent to the leader of any partition, with input type `I` and answer type
/// `T`.
pub struct Question<I, T, E> {
    service: Service,
    /// The namespace's name, without a partition suffix.
    namespace: Arc<str>,
    effect: Effect,
    answer: Arc<Answer<I, T, E>>,
    forward: Arc<Forward<I, T, E>>,
    is_retried: fn(&E) -> bool,
}

impl<I, T, E> Clone for Question<I, T, E> {
    fn clone(&self) -> Self {
        Self {
            service: self.service.clone(),
            namespace: Arc::clone(&self.namespace),
            answer: Arc::clone(&self.answer),
            forward: Arc::clone(&self.forward),
            ..*self
        }
    }
}

impl<I, T, E> Question<I, T, E>
where
    I: Clone + Send + 'static,
    T: Send + 'static,
    E: From<Late> + Send + 'static,
{
    /// Creates a request that runs `answer` if this node leads the target's shard, and `forward`
    /// otherwise.
    pub fn new<A, F>(
        service: &Service,
        namespace: &str,
        effect: Effect,
        answer: impl Fn(Target, I) -> A + Send + Sync + 'static,
        forward: impl Fn(Target, ShardId, I) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: Future<Output = Result<T, E>> + Send + 'static,
        F: Future<Output = Result<T, ForwardError<E>>> + Send + 'static,
    {
        Self {
            service: service.clone(),
            namespace: split(namespace).0.into(),
            effect,
            answer: Arc::new(move |target, input| answer(target, input).boxed()),
            forward: Arc::new(move |target, shard, input| forward(target, shard, input).boxed()),
            is_retried: |_| false,
        }
    }

    /// Retries the request for a short time after errors that `is_retried` identifies as a leader
    /// change.
    #[must_use]
    pub fn retry_if(self, is_retried: fn(&E) -> bool) -> Self {
        Self { is_retried, ..self }
    }

    /// Returns the same request, with `convert` applied to each answer.
    pub fn map<U: Send + 'static>(self, convert: fn(T) -> U) -> Question<I, U, E> {
        let Self {
            answer, forward, ..
        } = self;
        Question {
            answer: Arc::new(move |target, input| answer(target, input).map_ok(convert).boxed()),
            forward: Arc::new(move |target, shard, input| {
                forward(target, shard, input).map_ok(convert).boxed()
            }),
            service: self.service,
            namespace: self.namespace,
            effect: self.effect,
            is_retried: self.is_retried,
        }
    }

    /// Asks the leader of the target's shard. Without a `deadline`, the request must enforce its
    /// own timeout.
    pub fn ask_leader(
        &self,
        target: Target,
        input: I,
        deadline: Option<Instant>,
    ) -> BoxFuture<'static, Result<T, E>> {
        let question = self.clone();
        Box::pin(async move {
            let Some(deadline) = deadline else {
                return question.ask_with_retries(target, input).await;
            };
            if Instant::now() >= deadline {
                return Err(Late::Unasked.into());
            }
            let late = Late::Unanswered(question.effect);
            let answer = timeout_at(deadline, question.ask_with_retries(target, input)).await;
            answer.unwrap_or_else(|_| Err(late.into()))
        })
    }

    async fn ask_with_retries(self, target: Target, input: I) -> Result<T, E> {
        let retry_until = Instant::now() + LEADER_WAIT;
        loop {
            let shard = self.service.shard_for(&target);
            let forwarded = match self.service.is_follower(shard) {
                true => (self.forward)(target.clone(), shard, input.clone()).await,
                false => Err(ForwardError::Unsent),
            };
            let answer = match forwarded {
                Ok(answer) => Ok(answer),
                Err(ForwardError::Failed(error)) => Err(error),
                Err(ForwardError::Unsent) => (self.answer)(target.clone(), input.clone()).await,
            };
            if !answer.as_ref().is_err_and(self.is_retried) || Instant::now() >= retry_until {
                return answer;
            }
            sleep(RETRY_AFTER).await;
        }
    }
}

impl<Item, T, E> Question<Vec<Item>, T, E>
where
    Item: Clone + Send + 'static,
    T: Send + 'static,
    E: From<Late> + Send + 'static,
{
    /// Groups `items` by shard, and sends one request to each shard. Each item comes with its
    /// partition's namespace. All shards are asked concurrently, so a stalled shard delays no
    /// other.
    pub fn ask_each_shard(
        &self,
        items: impl IntoIterator<Item = (String, Item)>,
    ) -> BoxFuture<'static, Vec<Result<T, E>>> {
        let mut by_shard = BTreeMap::new();
        for (namespace, item) in items {
            let target = Target::Namespace(namespace);
            let (_, group) = by_shard
                .entry(self.service.shard_for(&target))
                .or_insert_with(|| (target, Vec::new()));
            group.push(item);
        }
        let ask = |(target, group)| self.ask_leader(target, group, None);
        futures::future::join_all(by_shard.into_values().map(ask)).boxed()
    }
}

impl<I: Clone + Send + 'static, T: Send + 'static, E: AskError> Question<I, T, E> {
    /// Asks one partition.
    pub fn ask(&self, partition: u32, input: I) -> BoxFuture<'static, Result<T, E>> {
        self.ask_with_deadline(partition, input, Instant::now() + TIMEOUT)
    }

    fn ask_with_deadline(
        &self,
        partition: u32,
        input: I,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<T, E>> {
        let target = Target::Namespace(bind(&self.namespace, partition));
        self.ask_leader(target, input, Some(deadline))
            .map_err(move |error| error.in_partition(partition))
            .boxed()
    }

    /// Sends the request to each partition in the range, and yields the answers in partition order.
    fn ask_each(&self, partitions: Range<u32>, input: I) -> Answers<T, E> {
        self.ask_each_until(partitions, input, Instant::now() + TIMEOUT)
    }

    fn ask_each_until(
        &self,
        mut partitions: Range<u32>,
        input: I,
        deadline: Instant,
    ) -> Answers<T, E> {
        if planted(Bug::LastPartitionUnasked) {
            partitions.next_back();
        }
        let question = self.clone();
        concurrently(partitions, move |partition| {
            question.ask_with_deadline(partition, input.clone(), deadline)
        })
    }
}

type Answers<T, E> = BoxStream<'static, (u32, Result<T, E>)>;

/// Runs `ask` for a bounded number of partitions at a time, and yields the results in order.
fn concurrently<T: Send + 'static, E: Send + 'static>(
    partitions: impl Iterator<Item = u32> + Send + 'static,
    mut ask: impl FnMut(u32) -> BoxFuture<'static, Result<T, E>> + Send + 'static,
) -> Answers<T, E> {
    stream::iter(partitions)
        .map(move |partition| ask(partition).map(move |answer| (partition, answer)))
        .buffered(CONCURRENCY)
        .boxed()
}

async fn collect<T, E>(answers: Answers<T, E>) -> Vec<Result<T, E>> {
    answers.map(|(_, answer)| answer).collect().await
}
