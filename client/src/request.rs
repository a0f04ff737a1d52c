//! Request-reply messaging in which at most one reply is accepted.
//!
//! The requester generates a KV key and sends it in a header. The consumer writes the reply to that
//! key in the transaction that acknowledges the request, so only the holder of the current lease
//! can reply. No setup or cleanup is needed: both request and reply expire by TTL.

use std::time::Duration;

use bytes::Bytes;
use futures::future::select_ok;
use quorate_terms::partitions::REPLY_PREFIX;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::codec::Codec;
use crate::consumer::Delivery;
use crate::core::Core;
use crate::error::Error;
use crate::kv::{Kv, KvEntry};
use crate::message::{Message, Meta};
use crate::partitioned::{cross_partition_error, destination};
use crate::queue::Queue;
use crate::transaction::Transaction;

/// Name of the header that carries the KV key for the reply. The key must begin with `reply/`.
pub const REPLY_TO: &str = "quorate-reply-to";

/// Name of the header that carries the partition in which the requester waits. Absent means 0.
pub const REPLY_PARTITION: &str = "quorate-reply-partition";

/// Name of the header sent instead of `REPLY_PARTITION` if the requester believes that the queue is
/// not partitioned. Its value is the queue's name. The requester then waits in whichever partition
/// stores the request.
const REPLY_QUEUE: &str = "quorate-reply-queue";

/// TTL of a reply: longer than any gap between the polls of a waiting requester.
const REPLY_TTL: Duration = Duration::from_secs(60);
/// How long to wait for a partition to answer a probe before probing further partitions.
const PROBE_DELAY: Duration = Duration::from_millis(50);
/// The minimum TTL of a request, because 0 would mean no expiry.
const TTL_MIN: Duration = Duration::from_millis(1);
/// Minimum publish timeout, even if the request has less time left.
const PUBLISH_MIN: Duration = Duration::from_secs(1);
/// Limits the total bytes sent for one request. When a full partition rejects the request, another
/// partition is tried only below this limit.
const RESENT_BYTES_MAX: usize = 1 << 20;

impl<T, C: Codec<T>> Queue<T, C> {
    /// Publishes a request and waits up to `at_most`, with millisecond precision, for the reply.
    /// The consumer replies with [`Transaction::reply`]. The request's TTL is the time that is left
    /// when it is sent. Publishing is retried for that time, or one second if that is longer. The
    /// reply is a JSON value of at most 64 KiB.
    ///
    /// # Errors
    /// [`Error::OutOfTime`] if no reply arrives in time: the request may have been processed, or
    /// may still be in progress. The errors of [`Transaction::commit`] if publishing fails;
    /// [`Error::WrongType`] if the reply cannot be decoded as `R`.
    pub async fn request<R: DeserializeOwned>(
        &self,
        message: impl Into<Message<T>>,
        at_most: Duration,
    ) -> Result<R, Error> {
        self.send_and_await_reply(message.into(), at_most)
            .await?
            .json()
    }

    /// Like [`Queue::request`], but returns the reply as raw bytes.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use bytes::Bytes;
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let sums = client.raw_queue("sums");
    /// let answer = sums.request_bytes(Bytes::from("[20,22]"), Duration::from_secs(10)).await?;
    /// assert_eq!(answer, "42");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Same as [`Queue::request`], except for [`Error::WrongType`].
    pub async fn request_bytes(
        &self,
        message: impl Into<Message<T>>,
        at_most: Duration,
    ) -> Result<Bytes, Error> {
        Ok(self
            .send_and_await_reply(message.into(), at_most)
            .await?
            .value)
    }

    /// The partitions that can take a request, in the order of preference. Empty if the queue is
    /// not partitioned.
    async fn candidate_partitions(&self, meta: &Meta, end: Instant) -> Result<Vec<u32>, Error> {
        let core = with_deadline(end, self.core());
        let partitions = core.counts().get(&core.calls, self.name()).await?;
        if partitions == 0 {
            return Ok(Vec::new());
        }
        let bound = core
            .calls
            .bound_partition()
            .filter(|bound| *bound < partitions);
        if let Some(partition) = destination(meta, partitions).or(bound) {
            return Ok(vec![partition]);
        }
        let first = (core.calls.router.random().next_u64() % u64::from(partitions)) as u32;
        Ok((first..partitions).chain(0..first).collect())
    }

    /// Publishes a request, and returns a client for each partition that may get its reply.
    async fn send_request(
        &self,
        body: Bytes,
        mut meta: Meta,
        key: &str,
        end: Instant,
    ) -> Result<Vec<Core>, Error> {
        meta.headers
            .retain(|(name, _)| name != REPLY_PARTITION && name != REPLY_QUEUE);
        let mut candidates = self.candidate_partitions(&meta, end).await?;
        let mut full = None;
        let mut sent_bytes = 0;
        loop {
            let mut core = self.core().unbound();
            let mut meta = meta.clone();
            let partition = match full.take() {
                None if candidates.len() <= 1 => candidates.pop(),
                None => {
                    Some(take_reachable(&with_deadline(end, &core), &mut candidates, key).await?)
                }
                Some(refusal) => {
                    match timeout_at(end, take_reachable(&core, &mut candidates, key)).await {
                        Ok(Ok(partition)) if Instant::now() + TTL_MIN < end => Some(partition),
                        _ => return Err(refusal),
                    }
                }
            };
            if let Some(partition) = partition {
                // Set the partition explicitly, so that the request stays in it even if the queue
                // has just gained partitions.
                meta.set_partition(Some(partition));
                meta.headers
                    .push((REPLY_PARTITION.into(), partition.to_string().into()));
                core = self.core().partition(partition);
            } else {
                let name = self.name().to_owned();
                meta.headers.push((REPLY_QUEUE.into(), name.into()));
            }
            meta.ttl = Some(end.saturating_duration_since(Instant::now()).max(TTL_MIN));
            sent_bytes += body.len();
            let may_resend = !candidates.is_empty() && sent_bytes < RESENT_BYTES_MAX;
            // Stop retrying at the deadline: a later publish would restart the request's TTL after
            // the caller has stopped waiting.
            let sender = with_deadline(end, &core);
            let transaction = Transaction::new(sender).push(
                self.name(),
                Ok(body.clone()),
                self.codec.content_type(),
                meta,
            );
            match transaction.commit().await {
                Err(error) if error.is_backpressure() && may_resend => full = Some(error),
                Ok(done)
                    if core.calls.bound_partition().is_none()
                        && done.receipts().any(|it| it.position == 0) =>
                {
                    // The queue has just been partitioned and the request was relayed, so the reply
                    // may arrive in any partition.
                    core.counts().forget(self.name());
                    let calls = &with_deadline(end, &core).calls;
                    let count = core.counts().get(calls, self.name()).await;
                    let all = 0..count.map_err(Error::unknown)?.max(1);
                    return Ok(all.map(|partition| core.partition(partition)).collect());
                }
                done => return done.map(|_| vec![core]),
            }
        }
    }

    async fn send_and_await_reply(
        &self,
        message: Message<T>,
        at_most: Duration,
    ) -> Result<KvEntry, Error> {
        let end = Instant::now() + at_most;
        let mut random_id = [0; 16];
        self.core().calls.router.random().fill(&mut random_id);
        let key = format!(
            "{REPLY_PREFIX}{}",
            random_id.map(|byte| format!("{byte:02x}")).concat()
        );
        let Message { value, meta } = message.header(REPLY_TO, key.clone());
        let body = self.codec.encode(&value).map_err(Error::Encode)?;
        let cores = Box::pin(self.send_request(body, meta, &key, end)).await?;
        let left = end.saturating_duration_since(Instant::now());
        let wait = async |core: Core| Kv::new(core.calls).wait(&key, 0, left).await;
        let first = select_ok(cores.into_iter().map(|core| Box::pin(wait(core))));
        let answer = match timeout_at(end, first).await {
            Ok(waited) => waited?.0,
            Err(_) => None,
        };
        answer.ok_or_else(|| Error::OutOfTime {
            waited: at_most,
            last: "no reply received".into(),
        })
    }
}

/// Returns a client whose calls time out at `end`, or after [`PUBLISH_MIN`] if that is later.
fn with_deadline(end: Instant, core: &Core) -> Core {
    let left = end.saturating_duration_since(Instant::now());
    let mut limited = core.clone();
    limited.calls.timeout = core.calls.timeout.min(left.max(PUBLISH_MIN));
    limited
}

/// Removes and returns the first candidate partition that answers a read. Probing with the publish
/// itself would be unsafe: a partition that does not answer might still store the request.
async fn take_reachable(core: &Core, candidates: &mut Vec<u32>, key: &str) -> Result<u32, Error> {
    let probe = |(index, partition): (usize, u32)| {
        Box::pin(async move {
            if index > 0 {
                // Stagger the probes, so that each round covers twice as many partitions.
                tokio::time::sleep(PROBE_DELAY * (index + 1).ilog2()).await;
            }
            Kv::new(core.calls.partition(partition))
                .get(key)
                .await
                .map(|_| index)
        })
    };
    let (index, _) = select_ok(candidates.iter().copied().enumerate().map(probe)).await?;
    Ok(candidates.remove(index))
}

impl<T> Delivery<T> {
    /// Whether the publisher expects a reply; see [`Transaction::reply`].
    pub fn wants_reply(&self) -> bool {
        self.reply_to().is_some()
    }

    fn reply_to(&self) -> Option<&str> {
        let header = self
            .meta
            .headers
            .iter()
            .rfind(|(name, _)| name == REPLY_TO)?;
        // Accept only keys under `reply/`. Otherwise a publisher could make the consumer write any
        // KV key.
        std::str::from_utf8(&header.1)
            .ok()
            .filter(|key| key.starts_with(REPLY_PREFIX))
    }

    fn reply_partition(&self) -> u32 {
        let header = self
            .meta
            .headers
            .iter()
            .rfind(|(name, _)| name == REPLY_PARTITION);
        header
            .and_then(|(_, value)| std::str::from_utf8(value).ok()?.parse().ok())
            .unwrap_or(0)
    }
}

impl Transaction {
    /// Acknowledges a request and replies with a JSON value of at most 64 KiB. The transaction
    /// fails if the lease is stale or a reply already exists. The message is only acknowledged if
    /// it expects no reply, or if its reply key does not begin with `reply/`. The transaction fails
    /// with `CROSS_PARTITION` if the requester and the delivery are in different partitions. That
    /// can happen after a request was forwarded.
    pub fn reply<T>(self, delivery: &Delivery<T>, answer: &impl Serialize) -> Self {
        let mut acked = if self.acks(delivery) {
            self
        } else {
            self.ack(delivery)
        };
        let Some(key) = delivery.reply_to() else {
            return acked;
        };
        let there = delivery.reply_partition();
        let here = delivery.partition().unwrap_or(0);
        let waits_here = delivery
            .meta
            .header(REPLY_QUEUE)
            .is_some_and(|it| it == delivery.queue().as_bytes());
        if there != here && !waits_here && acked.build_error.is_none() {
            acked.build_error = Some(cross_partition_error(
                format!(
                    "the requester waits in partition {there}, but the request is in partition {here}"
                ),
                "send requests directly to the queue that answers them, with a current client",
            ));
        }
        acked
            .require_absent(key)
            .put_json_for(key, answer, Some(REPLY_TTL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_expects_a_reply_only_if_its_reply_to_header_has_the_reply_prefix() {
        let asks = |key: &'static str| {
            Delivery::<u8>::by_hand(Message::new(1).header(REPLY_TO, key)).wants_reply()
        };
        assert!(asks("reply/1f") && !asks("order/7/paid") && !asks("replyx"));
    }
}
