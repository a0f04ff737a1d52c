//! A long poll over all partitions of a queue.
//!
//! Waiting in a receive at each partition would lease messages that the response cannot hold, and
//! lose them with `auto_ack`. So the poll asks which partitions have ready messages, and receives
//! from one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use axum::Json;
use axum::http::Method;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures::{StreamExt as _, stream};
use quorate_service::error::reason::Reason;
use quorate_service::error::{CommandError, Unavailable};
use quorate_service::messages::ready::CountsDigest;
use quorate_terms::partitions::of_key;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Partial, Subrequest, escape};
use crate::extract::{Caller, Path, Query};
use crate::problem::{Problem, Result};

/// How many partitions are probed ahead of their turn.
const PROBES_AHEAD: usize = 8;
/// A partition whose probe takes longer than this loses its turn.
const SLOW_PROBE_AFTER: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader of an older release polls at this interval, or at 1 ms per partition if that is more.
const INTERVAL_MS_MIN: u32 = 25;
/// The delays before a partition is probed again after an empty receive, or after a failure.
const PAUSE_EMPTY: Duration = Duration::from_millis(25);
const PAUSE_FAILED: Duration = Duration::from_millis(500);
const STOPPING: CommandError = CommandError::Unavailable(Unavailable::ShuttingDown);
const NO_MESSAGES: &str = r#"{"messages":[]}"#;

type WatchLock = tokio::sync::Mutex<()>;

/// The polls that this node serves.
#[derive(Default)]
pub struct Polls {
    count: AtomicU64,
    /// Only the first poll that waits for a subscription watches its partitions. Otherwise one
    /// message would make every poll write to the log.
    watch_locks: Mutex<BTreeMap<[String; 3], Weak<WatchLock>>>,
}

impl Polls {
    fn watch_lock(&self, key: [String; 3]) -> Arc<WatchLock> {
        let mut watch_locks = self
            .watch_locks
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        watch_locks
            .get(&key)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let watch_lock = Arc::default();
                watch_locks.retain(|_, watch_lock| watch_lock.strong_count() > 0);
                watch_locks.insert(key, Arc::downgrade(&watch_lock));
                watch_lock
            })
    }
}

struct Poll {
    probe: Subrequest,
    /// The receive request, with no wait.
    request: Subrequest,
    partitions: u32,
    deadline: Instant,
    tried: BTreeMap<u32, CountsDigest>,
    unavailable: BTreeSet<u32>,
}

/// Returns the response of the first partition that has messages, or else the partitions that did
/// not respond.
pub async fn receive(
    caller: &Caller,
    queue: String,
    subscription: String,
    request: Subrequest,
    partitions: u32,
    wait: Duration,
) -> Result<Result<Response, Vec<u32>>> {
    let path = format!(
        "/internal/ready/{}/{}",
        escape(&queue),
        escape(&subscription)
    );
    let probe = caller
        .subrequest(Method::GET, path)
        .with_query("interval_ms", partitions.max(INTERVAL_MS_MIN));
    let deadline = Instant::now() + wait;
    let mut poll = Poll {
        probe,
        request,
        partitions,
        deadline,
        tried: BTreeMap::new(),
        unavailable: BTreeSet::new(),
    };
    // Hashed, because a caller that alternates between queues would otherwise always start at the
    // same partition.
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
        let watch_lock =
            caller
                .node
                .polls
                .watch_lock([caller.context.namespace().into(), queue, subscription]);
        match timeout_at(deadline, watch_lock.lock()).await {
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
        let probe = self.probe.clone();
        let partitions = self.partitions;
        let mut slow = Vec::new();
        // Probes are spawned, because one that is not polled could block the link that the receive
        // needs.
        let start = move |step| {
            let partition = (first + step) % partitions;
            let task = tokio::spawn(
                probe
                    .clone()
                    .with_timeout(PROBE_TIMEOUT)
                    .get::<Option<CountsDigest>>(partition),
            );
            std::future::ready((partition, Instant::now() + SLOW_PROBE_AFTER, task))
        };
        let mut probes = stream::iter(0..partitions)
            .map(start)
            .buffered(PROBES_AHEAD)
            .boxed();
        while let Some((partition, slow_at, mut task)) = probes.next().await {
            match timeout_at(slow_at, &mut task).await {
                Ok(probed) => match self
                    .receive_if_ready(partition, probed.unwrap_or(Ok(None)))
                    .await?
                {
                    None => {}
                    found => return Ok(found),
                },
                Err(_) => slow.push(async move { (partition, task.await.unwrap_or(Ok(None))) }),
            }
        }
        // If there is time to watch afterwards, the slow partitions are covered then.
        if Instant::now() + SLOW_PROBE_AFTER >= self.deadline {
            let mut slow: stream::FuturesUnordered<_> = slow.into_iter().collect();
            while let Some((partition, probed)) = slow.next().await {
                if let Some(response) = self.receive_if_ready(partition, probed).await? {
                    return Ok(Some(response));
                }
            }
        }
        Ok(None)
    }

    /// Long-polls all partitions until the deadline.
    async fn watch(&mut self) -> Result<Option<Response>> {
        let probe = self.probe.clone();
        let deadline = self.deadline;
        let mut probes = JoinSet::new();
        let wait = move |partition, pause: Duration, tried: Option<CountsDigest>| {
            let probe = tried.into_iter().fold(probe.clone(), |probe, digest| {
                probe.with_query("tried", digest)
            });
            async move {
                sleep(pause).await;
                let left = deadline.saturating_duration_since(Instant::now());
                let probed = probe
                    .with_query("wait_ms", left.as_millis())
                    .allow_wait(left)
                    .get(partition)
                    .await;
                (partition, probed)
            }
        };
        for partition in 0..self.partitions {
            probes.spawn(wait(
                partition,
                Duration::ZERO,
                self.tried.get(&partition).copied(),
            ));
        }
        while let Ok(Some(Ok((partition, probed)))) = timeout_at(deadline, probes.join_next()).await
        {
            if let Some(response) = self.receive_if_ready(partition, probed).await? {
                return Ok(Some(response));
            }
            let pause = if self.unavailable.contains(&partition) {
                PAUSE_FAILED
            } else {
                PAUSE_EMPTY
            };
            probes.spawn(wait(partition, pause, self.tried.get(&partition).copied()));
        }
        Ok(None)
    }

    async fn receive_if_ready(
        &mut self,
        partition: u32,
        probed: Result<Option<CountsDigest>>,
    ) -> Result<Option<Response>> {
        let taken = match probed {
            Ok(Some(digest)) => {
                self.tried.insert(partition, digest);
                self.request
                    .clone()
                    .allow_wait(Duration::ZERO)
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
    /// The digest of the counts at which a receive last returned nothing.
    tried: Option<CountsDigest>,
}

/// Waits until a receive in this partition may get a message, and returns the digest of the counts.
pub(super) async fn ready(
    caller: Caller,
    Path((queue, name)): Path<(String, String)>,
    Query(Waiting { wait_ms, tried }): Query<Waiting>,
) -> Result<Json<Option<CountsDigest>>> {
    let _counted = if wait_ms > 0 {
        caller.count_connection()?
    } else {
        Vec::new()
    };
    let ready = caller
        .service()
        .await_ready(&caller.context, &queue, &name, tried, wait_ms);
    Ok(Json(ready.await?))
}
