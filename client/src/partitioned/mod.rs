//! Common code for partitioned queues: discovering the partitions and calling each of them.
//!
//! A call first goes out as for an unpartitioned queue. If the queue has partitions, the server
//! refuses it and says how many, so unpartitioned queues cost no extra call. Producers, consumers
//! and readers have one session per partition; their own modules manage those sessions.

mod closing;
mod turns;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use quorate_proto::unary::Unary;
use quorate_proto::v1;
use quorate_terms::merge::{self, Failure, PartitionError};
use quorate_terms::partitions::{PARTITIONS_MAX, of_key, of_message};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::calls::Caller;
use crate::error::{Error, Reason, Refusal};
use crate::message::Meta;

pub(crate) use closing::{Closing, close_all};
pub(crate) use turns::{Load, Turns};

/// How often a queue's partition count is refreshed, to find added partitions.
const RECOUNT: Duration = Duration::from_secs(5);
/// The refresh interval for an unpartitioned queue. Longer, because such queues are common and few
/// ever get partitions.
const RECOUNT_UNPARTITIONED: Duration = Duration::from_secs(30);
/// Timeout of a refresh. If it fails, the known count is kept.
pub(crate) const RECOUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call waits for a queue or subscription definition to propagate from partition 0.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of cached partition counts.
const COUNTS_MAX: usize = 1024;

/// The partition of a key in a queue with this many partitions. The result matches that of Kafka's
/// Java client.
///
/// ```
/// assert_eq!(quorate_client::partition_of(b"foobar", 9), 0);
/// ```
pub fn partition_of(key: &[u8], partitions: u32) -> u32 {
    of_key(key, partitions)
}

/// The partition that a message must go to; `None` if any will do.
pub(crate) fn destination(meta: &Meta, partitions: u32) -> Option<u32> {
    meta.partition()
        .or_else(|| of_message(&meta.key, &meta.id, partitions))
}

/// A `CROSS_PARTITION` error that the client detects locally.
pub(crate) fn cross_partition_error(message: impl Into<String>, action: &str) -> Error {
    Error::Refused(Refusal {
        reason: Reason::CrossPartition,
        message: message.into(),
        action: action.into(),
        retry: false,
        details: Default::default(),
        unmet: None,
    })
}

/// Whether the error may only mean that a new queue or subscription has not yet propagated from
/// partition 0.
pub(crate) fn lacks_definition(error: &Error) -> bool {
    matches!(
        error.reason(),
        Some(Reason::UnknownNamespace | Reason::UnknownQueue | Reason::UnknownSubscription)
    )
}

/// Reads a queue's partition count. Returns 0 if the queue is not partitioned, or if the server is
/// too old to support partitions.
pub(crate) async fn read_partition_count(
    calls: &Caller,
    queue: &str,
    deadline: Instant,
) -> Result<u32, Error> {
    let namespace = calls.namespace();
    let name = queue.into();
    let request = v1::ShowQueueRequest {
        namespace,
        name,
        check: false,
        partitions_only: true,
    };
    let shown = calls.read_with_deadline(deadline, request).await?;
    Ok(shown
        .queue
        .map_or(0, |queue| queue.partitions.min(PARTITIONS_MAX)))
}

/// When to call [`recount`] next.
pub(crate) fn recount_at(partitions: u32) -> Instant {
    Instant::now()
        + if partitions == 0 {
            RECOUNT_UNPARTITIONED
        } else {
            RECOUNT
        }
}

/// Best-effort [`read_partition_count`], with a short timeout.
pub(crate) async fn recount(calls: &Caller, queue: &str) -> Option<u32> {
    Box::pin(read_partition_count(
        calls,
        queue,
        Instant::now() + RECOUNT_TIMEOUT,
    ))
    .await
    .ok()
}

/// Cached partition counts by queue, for the few operations that must know them in advance.
#[derive(Default)]
pub(crate) struct Counts(Mutex<BTreeMap<String, (u32, Instant)>>);

impl Counts {
    pub(crate) async fn get(&self, calls: &Caller, queue: &str) -> Result<u32, Error> {
        let known = self.0.lock().get(queue).copied();
        let partitions = match known {
            Some((partitions, until)) if Instant::now() < until => return Ok(partitions),
            Some((partitions, _)) => {
                // Leave most of the timeout to the operation itself, even while partition 0 is
                // down.
                let deadline = Instant::now() + RECOUNT_TIMEOUT.min(calls.timeout / 4);
                Box::pin(read_partition_count(&calls.unbound(), queue, deadline))
                    .await
                    .unwrap_or(partitions)
            }
            None => match read_partition_count(&calls.unbound(), queue, calls.deadline()).await {
                Ok(partitions) => partitions,
                Err(error) if error.is_no_leader() || error.is_out_of_time() => return Err(error),
                // Ignore the error. If the queue or a permission is missing, the caller's own
                // request fails with a better error.
                Err(_) => return Ok(0),
            },
        };
        let mut all = self.0.lock();
        if all.len() == COUNTS_MAX {
            all.clear();
        }
        all.insert(queue.into(), (partitions, recount_at(partitions)));
        Ok(partitions)
    }

    pub(crate) fn forget(&self, queue: &str) {
        self.0.lock().remove(queue);
    }
}

/// A caller for each partition.
pub(crate) fn partition_callers(calls: &Caller, partitions: u32) -> impl Iterator<Item = Caller> {
    (0..partitions).map(|partition| calls.partition(partition))
}

/// Makes a call in one partition, and retries while a new queue or subscription may still be
/// propagating to it.
pub(crate) async fn retry_until_defined<T, F: Future<Output = Result<T, Error>>>(
    calls: Caller,
    call: impl Fn(Caller) -> F,
) -> Result<T, Error> {
    let until = Instant::now() + DEFINITION_TIMEOUT.min(calls.timeout);
    let mut backoff = Backoff::new();
    loop {
        match call(calls.clone()).await {
            Err(error)
                if lacks_definition(&error)
                    && calls.bound_partition() != Some(0)
                    && Instant::now() < until => {}
            done => return done,
        }
        tokio::time::sleep(backoff.wait(calls.router.random())).await;
    }
}

/// Reads from a queue, or from each of its partitions. `request` builds each request from the
/// namespace name, including any partition suffix.
pub(crate) async fn read_all<Q: Unary>(
    calls: &Caller,
    request: impl Fn(String) -> Q,
) -> Result<Vec<Q::Answer>, Error> {
    let partitions = match calls.read(request(calls.namespace())).await {
        Ok(answer) => return Ok(vec![answer]),
        Err(error) => error.partitions().ok_or(error)?,
    };
    let read = |calls: Caller| {
        let request = request(calls.namespace());
        async move { calls.read(request).await }
    };
    try_join_all(partition_callers(calls, partitions).map(|calls| retry_until_defined(calls, read)))
        .await
}

/// Sends a removal to a queue, or to each of its partitions. `request` builds each request from the
/// namespace name and the total number of requests.
pub(crate) async fn remove_in_all<Q: Unary>(
    calls: &Caller,
    request: impl Fn(String, u32) -> Q,
) -> Result<Vec<Q::Answer>, Error> {
    let partitions = match calls.remove(request(calls.namespace(), 1)).await {
        Ok(answer) => return Ok(vec![answer]),
        Err(error) => error.partitions().ok_or(error)?,
    };
    let change = |calls: Caller| {
        let request = request(calls.namespace(), partitions);
        async move { calls.remove(request).await }
    };
    let results = join_all(
        partition_callers(calls, partitions).map(|calls| retry_until_defined(calls, change)),
    )
    .await;
    merge::changed_all(results)
}

impl PartitionError for Error {
    fn failure(&self) -> Failure {
        match (self, self.reason()) {
            (Error::Unknown { .. }, _) => Failure::Unknown,
            (Error::Refused(_), Some(Reason::UnknownQueue)) => Failure::NoQueue,
            (Error::Refused(_), Some(Reason::UnknownMessage)) => Failure::NoMessage,
            (Error::Refused(_), Some(Reason::NotDelayed)) => Failure::NotDelayed,
            _ => Failure::Other,
        }
    }

    fn after_partial_change(self, _: usize) -> Self {
        self.unknown()
    }
}
