//! A long poll over all partitions of a queue.
//!
//! The poll asks which partitions have ready messages, and then receives from one partition at a
//! time. Waiting in a receive at every partition would lease more messages than the response can
//! hold. With `auto_ack`, the extra messages would be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use quorate_terms::partitions::of_key;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::{AskError, IfUnavailable, Question, TIMEOUT};
use crate::error::reason::Reason;
use crate::error::{CommandError, Unavailable};
use crate::messages::ready::CountsDigest;

/// How many partitions a long poll probes for ready messages in advance, while it receives from the
/// current partition.
const PROBES_AHEAD: usize = 8;
/// If a partition takes longer than this to say whether it has ready messages, the long poll moves
/// on to the next partition.
const SLOW_PROBE_AFTER: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delays before a partition is probed again after an empty receive, or after a failure.
const PAUSE_EMPTY: Duration = Duration::from_millis(25);
const PAUSE_FAILED: Duration = Duration::from_millis(500);
const STOPPING: CommandError = CommandError::Unavailable(Unavailable::ShuttingDown);

/// The arguments of [`Service::await_ready`](crate::Service::await_ready), which answers a probe.
#[derive(Clone, Copy, Default)]
pub struct Probe {
    /// How long to wait for a ready message.
    pub wait_ms: u64,
    /// A digest of the subscription's message counts, taken when a receive last returned nothing
    /// although messages seemed ready.
    pub tried: Option<CountsDigest>,
}

/// The result of a long poll for messages over all partitions.
pub enum Polled<T> {
    /// The messages of the first partition that had any.
    Messages(T),
    /// No message arrived in time.
    Empty {
        /// The partitions that did not respond.
        unavailable: Vec<u32>,
    },
}

type WatchLock = tokio::sync::Mutex<()>;

/// The long polls over partitioned queues that this node serves.
#[derive(Default)]
pub(crate) struct Polls {
    count: AtomicU64,
    /// One lock per subscription, so that only one long poll at a time watches the subscription's
    /// partitions. Otherwise one message would make every poll attempt a receive, and each receive
    /// writes to the Raft log.
    watch_locks: Mutex<BTreeMap<[String; 3], Weak<WatchLock>>>,
}

impl Polls {
    /// Picks the partition at which a long poll starts. The poll counter is hashed. With plain
    /// round robin, a caller that alternates between queues could always start at the same
    /// partition.
    fn first_partition(&self, partitions: u32) -> u32 {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        of_key(&count.to_le_bytes(), partitions)
    }

    fn watch_lock(&self, key: [String; 3]) -> Arc<WatchLock> {
        let mut locks = self.watch_locks.lock();
        locks.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lock = Arc::default();
            locks.retain(|_, lock| lock.strong_count() > 0);
            locks.insert(key, Arc::downgrade(&lock));
            lock
        })
    }
}

/// Long polls over partitions. The underlying request receives from one partition without waiting.
/// It yields `None` if that partition has no messages.
impl<T: Send + 'static, E: AskError> Question<(), Option<T>, E> {
    /// Waits up to `wait` for messages in any partition.
    ///
    /// # Errors
    /// A partition refused the request, or the node is stopping.
    pub async fn receive_any(
        self,
        probe: Question<Probe, Option<CountsDigest>, E>,
        queue: String,
        subscription: String,
        partitions: u32,
        wait: Duration,
    ) -> Result<Polled<T>, E> {
        let service = self.service.clone();
        let polls = &service.0.polls;
        let key = [self.namespace.to_string(), queue, subscription];
        let deadline = Instant::now() + wait;
        let mut poll = Poll {
            probe,
            receive: self,
            partitions,
            deadline,
            tried: BTreeMap::new(),
            unavailable: BTreeSet::new(),
        };
        let found = async {
            if let Some(messages) = poll
                .try_each_partition(polls.first_partition(partitions))
                .await?
            {
                return Ok(Some(messages));
            }
            let watch_lock = polls.watch_lock(key);
            match timeout_at(deadline, watch_lock.lock()).await {
                Ok(_turn) if Instant::now() < deadline => poll.poll_until_deadline().await,
                _ => Ok(None),
            }
        };
        let found = service.0.stopping.run_until_cancelled(found).await;
        Ok(match found.ok_or(STOPPING)?? {
            Some(messages) => Polled::Messages(messages),
            None => Polled::Empty {
                unavailable: poll.unavailable.into_iter().collect(),
            },
        })
    }
}

struct Poll<T, E> {
    probe: Question<Probe, Option<CountsDigest>, E>,
    receive: Question<(), Option<T>, E>,
    partitions: u32,
    deadline: Instant,
    tried: BTreeMap<u32, CountsDigest>,
    unavailable: BTreeSet<u32>,
}

impl<T: Send + 'static, E: AskError> Poll<T, E> {
    /// Tries to receive from each partition once, starting with `first`.
    async fn try_each_partition(&mut self, first: u32) -> Result<Option<T>, E> {
        let probe = self.probe.clone();
        let partitions = self.partitions;
        let mut slow = Vec::new();
        // Run each probe as a task, so that it is always polled. An unpolled probe could block the
        // connection to the leader, and the receive needs the same connection.
        let start = move |step| {
            let partition = (first + step) % partitions;
            let now = Instant::now();
            let task = tokio::spawn(probe.ask_with_deadline(
                partition,
                Probe::default(),
                now + PROBE_TIMEOUT,
            ));
            std::future::ready((partition, now + SLOW_PROBE_AFTER, task))
        };
        let mut probes = stream::iter(0..partitions)
            .map(start)
            .buffered(PROBES_AHEAD)
            .boxed();
        while let Some((partition, slow_at, mut task)) = probes.next().await {
            let Ok(probed) = timeout_at(slow_at, &mut task).await else {
                slow.push(async move { (partition, task.await.unwrap_or(Ok(None))) });
                continue;
            };
            let probed = probed.unwrap_or(Ok(None));
            if let Some(messages) = self.receive_if_ready(partition, probed).await? {
                return Ok(Some(messages));
            }
        }
        // Wait for the slow partitions here only if no time remains for a long poll. Otherwise the
        // long poll covers them.
        if Instant::now() + SLOW_PROBE_AFTER >= self.deadline {
            let mut slow: stream::FuturesUnordered<_> = slow.into_iter().collect();
            while let Some((partition, probed)) = slow.next().await {
                if let Some(messages) = self.receive_if_ready(partition, probed).await? {
                    return Ok(Some(messages));
                }
            }
        }
        Ok(None)
    }

    /// Long-polls all partitions until the deadline.
    async fn poll_until_deadline(&mut self) -> Result<Option<T>, E> {
        let question = self.probe.clone();
        let deadline = self.deadline;
        let wait = move |partition, pause: Duration, tried: Option<&CountsDigest>| {
            let question = question.clone();
            let tried = tried.copied();
            async move {
                sleep(pause).await;
                let left = deadline.saturating_duration_since(Instant::now());
                let wait_ms = left.as_millis() as u64;
                let probe = Probe { wait_ms, tried };
                let probed = question.ask_with_deadline(partition, probe, deadline + TIMEOUT);
                (partition, probed.await)
            }
        };
        let mut probes = JoinSet::new();
        for partition in 0..self.partitions {
            probes.spawn(wait(partition, Duration::ZERO, self.tried.get(&partition)));
        }
        while let Ok(Some(Ok((partition, probed)))) = timeout_at(deadline, probes.join_next()).await
        {
            if let Some(messages) = self.receive_if_ready(partition, probed).await? {
                return Ok(Some(messages));
            }
            let pause = if self.unavailable.contains(&partition) {
                PAUSE_FAILED
            } else {
                PAUSE_EMPTY
            };
            probes.spawn(wait(partition, pause, self.tried.get(&partition)));
        }
        Ok(None)
    }

    async fn receive_if_ready(
        &mut self,
        partition: u32,
        probed: Result<Option<CountsDigest>, E>,
    ) -> Result<Option<T>, E> {
        let taken = match probed {
            Ok(Some(digest)) => {
                self.tried.insert(partition, digest);
                self.receive.ask(partition, ()).await
            }
            other => other.map(|_| None),
        };
        let is_missing = |error: &E| {
            matches!(
                error.reason(),
                Reason::UnknownQueue | Reason::UnknownSubscription
            )
        };
        let taken = match taken {
            // The caller has hit a limit, which does not make the partition unavailable.
            Err(error) if error.reason() == Reason::Overloaded => return Err(error),
            // Treat a missing queue or subscription as empty. It may be new, and not have spread
            // from partition 0 to this partition yet.
            Err(error) if partition > 0 && is_missing(&error) => None,
            taken => IfUnavailable::Skip.skip_or_fail(taken)?,
        };
        match taken {
            None => self.unavailable.insert(partition),
            Some(_) => self.unavailable.remove(&partition),
        };
        Ok(taken.flatten())
    }
}
