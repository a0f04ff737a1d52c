//! A long poll over all partitions of a queue.
//!
//! Waiting in a receive at each partition would lease messages that the response cannot hold, and lose them
//! with `auto_ack`. So the poll asks which partitions have ready messages, and receives from one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::Json;
use axum::http::Method;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures::{StreamExt as _, stream};
use quorate_machine::reply::Refusal;
use quorate_node::service::error::{CommandError, Unavailable};
use quorate_node::service::kv::WAIT_MS_MAX;
use quorate_node::service::reason::Reason;
use quorate_terms::partitions::of_key;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Ask, Partial, escape};
use crate::extract::{Caller, Path, Query};
use crate::problem::{Problem, Result};

/// How many partitions are probed ahead of their turn.
const LOOK_AHEAD: usize = 8;
/// A partition whose probe takes longer than this loses its turn.
const PATIENCE: Duration = Duration::from_millis(250);
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a partition's leader checks for ready messages. With more partitions than this, the interval is 1 ms per partition, which bounds the reads for an idle queue.
const INTERVAL_MS_MIN: u32 = 25;
/// The delays before a partition is probed again after an empty receive, or after a failure.
const PAUSE_EMPTY: Duration = Duration::from_millis(25);
const PAUSE_FAILED: Duration = Duration::from_millis(500);
/// When to retry with unchanged counts, since a message can become deliverable without changing them.
const RETRY_UNCHANGED: Duration = Duration::from_secs(2);
const STOPPING: CommandError = CommandError::Unavailable(Unavailable::ShuttingDown);
const NO_MESSAGES: &str = r#"{"messages":[]}"#;

/// A digest of a subscription's counts. Messages that wait behind their key count as ready, so a receive may return nothing. Since a receive writes to the log, it is not repeated until the counts change.
type Mark = u64;
type Line = tokio::sync::Mutex<()>;

/// The polls that this node serves.
#[derive(Default)]
pub struct Polls {
    count: AtomicU64,
    /// Only the first poll that waits for a subscription watches its partitions. Otherwise one message would make every poll write to the log.
    lines: Mutex<BTreeMap<[String; 3], Weak<Line>>>,
}

impl Polls {
    fn line(&self, key: [String; 3]) -> Arc<Line> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let line = Arc::default();
            lines.retain(|_, line| line.strong_count() > 0);
            lines.insert(key, Arc::downgrade(&line));
            line
        })
    }
}

struct Poll {
    look: Ask,
    /// The receive request, with no wait.
    take: Ask,
    partitions: u32,
    deadline: Instant,
    tried: BTreeMap<u32, Mark>,
    unavailable: BTreeSet<u32>,
}

/// Returns the response of the first partition that has messages, or else the partitions that did not respond.
pub async fn receive(
    caller: &Caller,
    queue: String,
    subscription: String,
    take: Ask,
    partitions: u32,
    wait: Duration,
) -> Result<Result<Response, Vec<u32>>> {
    let path = format!(
        "/internal/ready/{}/{}",
        escape(&queue),
        escape(&subscription)
    );
    let look = caller
        .ask(Method::GET, path)
        .with("interval_ms", partitions.max(INTERVAL_MS_MIN));
    let deadline = Instant::now() + wait;
    let mut poll = Poll {
        look,
        take,
        partitions,
        deadline,
        tried: BTreeMap::new(),
        unavailable: BTreeSet::new(),
    };
    // Hashed, because a caller that alternates between queues would otherwise always start at the same partition.
    let first = of_key(
        &caller
            .node
            .polls
            .count
            .fetch_add(1, Ordering::Relaxed)
            .to_le_bytes(),
        partitions,
    );
    let found = async {
        if let Some(response) = poll.sweep(first).await? {
            return Ok(Some(response));
        }
        let line = caller
            .node
            .polls
            .line([caller.context.namespace().into(), queue, subscription]);
        match timeout_at(deadline, line.lock()).await {
            Ok(_turn) if Instant::now() < deadline => poll.watch().await,
            _ => Ok(None),
        }
    };
    let found = caller
        .service()
        .until_stopping()
        .run_until_cancelled_owned(found)
        .await;
    let found = found.ok_or(STOPPING)??;
    Ok(found.ok_or_else(|| poll.unavailable.into_iter().collect()))
}

impl Poll {
    /// Tries each partition once.
    async fn sweep(&mut self, first: u32) -> Result<Option<Response>> {
        let look = self.look.clone();
        let partitions = self.partitions;
        let mut slow = Vec::new();
        // Probes are spawned, because one that is not polled could block the link that the receive needs.
        let start = move |step| {
            let partition = (first + step) % partitions;
            let task = tokio::spawn(
                look.clone()
                    .within(LOOK_TIMEOUT)
                    .get::<Option<Mark>>(partition),
            );
            std::future::ready((partition, Instant::now() + PATIENCE, task))
        };
        let mut looks = stream::iter(0..partitions)
            .map(start)
            .buffered(LOOK_AHEAD)
            .boxed();
        while let Some((partition, patience, mut task)) = looks.next().await {
            match timeout_at(patience, &mut task).await {
                Ok(looked) => match self.take_if(partition, looked.unwrap_or(Ok(None))).await? {
                    None => {}
                    found => return Ok(found),
                },
                Err(_) => slow.push(async move { (partition, task.await.unwrap_or(Ok(None))) }),
            }
        }
        // If there is time to watch afterwards, the slow partitions are covered then.
        if Instant::now() + PATIENCE >= self.deadline {
            let mut slow: stream::FuturesUnordered<_> = slow.into_iter().collect();
            while let Some((partition, looked)) = slow.next().await {
                if let Some(response) = self.take_if(partition, looked).await? {
                    return Ok(Some(response));
                }
            }
        }
        Ok(None)
    }

    /// Long-polls all partitions until the deadline.
    async fn watch(&mut self) -> Result<Option<Response>> {
        let look = self.look.clone();
        let deadline = self.deadline;
        let mut looks = JoinSet::new();
        let wait = move |partition, pause: Duration, tried: Option<Mark>| {
            let look = tried
                .into_iter()
                .fold(look.clone(), |look, mark| look.with("tried", mark));
            async move {
                sleep(pause).await;
                let left = deadline.saturating_duration_since(Instant::now());
                let looked = look
                    .with("wait_ms", left.as_millis())
                    .waiting(left)
                    .get(partition)
                    .await;
                (partition, looked)
            }
        };
        for partition in 0..self.partitions {
            looks.spawn(wait(
                partition,
                Duration::ZERO,
                self.tried.get(&partition).copied(),
            ));
        }
        while let Ok(Some(Ok((partition, looked)))) = timeout_at(deadline, looks.join_next()).await
        {
            if let Some(response) = self.take_if(partition, looked).await? {
                return Ok(Some(response));
            }
            let pause = if self.unavailable.contains(&partition) {
                PAUSE_FAILED
            } else {
                PAUSE_EMPTY
            };
            looks.spawn(wait(partition, pause, self.tried.get(&partition).copied()));
        }
        Ok(None)
    }

    async fn take_if(
        &mut self,
        partition: u32,
        looked: Result<Option<Mark>>,
    ) -> Result<Option<Response>> {
        let taken = match looked {
            Ok(Some(mark)) => {
                self.tried.insert(partition, mark);
                self.take
                    .clone()
                    .waiting(Duration::ZERO)
                    .send(partition)
                    .await
                    .map(Some)
            }
            other => other.map(|_| None),
        };
        let is_missing = |it: &Problem| {
            matches!(
                it.reason(),
                Reason::UnknownQueue | Reason::UnknownSubscription
            )
        };
        let taken = match taken {
            // The caller has hit a limit, which does not make the partition unavailable.
            Err(problem) if problem.reason() == Reason::Overloaded => return Err(problem),
            // Partition 0 gets a new queue or subscription before the others do.
            Err(problem) if partition > 0 && is_missing(&problem) => None,
            taken => Partial::YES.accept(taken)?,
        };
        match taken {
            None => self.unavailable.insert(partition),
            Some(_) => self.unavailable.remove(&partition),
        };
        let empty = NO_MESSAGES.len().to_string();
        Ok(taken.flatten().filter(|it| {
            it.headers()
                .get(CONTENT_LENGTH)
                .is_none_or(|length| *length != *empty)
        }))
    }
}

#[derive(Deserialize)]
pub(super) struct Waiting {
    #[serde(default)]
    wait_ms: u64,
    interval_ms: u32,
    /// The digest of the counts at which a receive last returned nothing.
    tried: Option<Mark>,
}

/// Waits until a receive in this partition may get a message, and returns the digest of the counts.
pub(super) async fn ready(
    caller: Caller,
    Path((queue, name)): Path<(String, String)>,
    Query(Waiting {
        wait_ms,
        interval_ms,
        tried,
    }): Query<Waiting>,
) -> Result<Json<Option<Mark>>> {
    Refusal::unless_at_most("wait_ms", wait_ms, WAIT_MS_MAX, "ms")?;
    let _counted = if wait_ms > 0 {
        caller.count_connection()?
    } else {
        Vec::new()
    };
    let service = caller.service();
    let context = &caller.context;
    let begun = Instant::now();
    let stopping = service.until_stopping();
    let deadline = begun + Duration::from_millis(wait_ms);
    loop {
        let (stat, _) = service.stat(context, &queue, name.clone()).await?;
        let counts = [
            stat.ready,
            stat.leased,
            stat.length,
            stat.published,
            stat.counts.failed,
        ];
        let mark = counts
            .into_iter()
            .fold(0, |mark: Mark, count| mark.rotate_left(13) ^ count);
        if stat.ready > 0
            && (tried != Some(mark) || begun.elapsed() >= RETRY_UNCHANGED)
            && service
                .subs(context, &queue)
                .await?
                .0
                .iter()
                .any(|sub| sub.name == name && !sub.paused)
        {
            return Ok(Json(Some(mark)));
        }
        if Instant::now() >= deadline {
            return Ok(Json(None));
        }
        let next = Instant::now() + Duration::from_millis(interval_ms.max(INTERVAL_MS_MIN).into());
        stopping
            .run_until_cancelled(sleep_until(next.min(deadline)))
            .await
            .ok_or(STOPPING)?;
    }
}
