//! Copies the stored messages of one queue to another, exactly once.
//!
//! Progress is checkpointed in the transaction that publishes the copies, so an interrupted run
//! resumes after the last copied message.

use std::future::Future;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::calls::Caller;
use crate::core::Core;
use crate::error::Error;
use crate::kv::{Kv, KvEntry};
use crate::message::Meta;
use crate::queues::Queues;
use crate::reader::{Log, StoredMessage};
use crate::select::Start;
use crate::transaction::Transaction;

/// Maximum messages per transaction; slightly below the server's limit.
const BATCH_MESSAGES: usize = 1000;
/// Maximum bytes of bodies and headers per transaction. A single message may exceed it.
const BATCH_BYTES: usize = 1024 * 1024;
/// At most this many ranges of missed positions are kept.
const MISSED_MAX: usize = 1000;
/// Transactions per second when a rate limit is set.
const BATCHES_PER_SECOND: u32 = 10;

/// A predicate on stored messages.
type Predicate = Box<dyn FnMut(&StoredMessage) -> bool + Send>;

/// Builder that copies a queue's stored messages, acknowledged or not, to another queue exactly
/// once. The source queue is unchanged.
///
/// A copy keeps the key, id, headers, subject, priority and delivery time of the original. Its TTL
/// restarts. A message whose id already exists in the target queue is not stored again. Cancelled
/// and expired messages are copied like acknowledged ones, as long as the source stores them.
///
/// Progress is checkpointed in the KV key `copy/FROM/TO`, or [`Copying::progress_key`]. The next
/// run, in any process, resumes after the last copied message, however the previous run ended.
/// Delete the key to copy everything again. Copying also restarts if the target queue was deleted
/// and recreated.
///
/// A partitioned source is copied partition by partition. A client that is bound to one partition
/// copies only that partition. The progress key is always stored in partition 0, and holds a
/// position for each partition. [`Copying::take_while`] and [`Copying::missed`] then apply to each
/// partition, and the positions in [`Copied`] are sums.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # use std::time::{Duration, SystemTime};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let yesterday = SystemTime::now() - Duration::from_secs(24 * 60 * 60);
/// let mut copying = client.copy("orders", "orders-again").since(yesterday);
/// copying = copying.filter(|stored| stored.meta.key == "customer-7").progress_key("copied/customer-7");
/// copying.run().await?;
/// println!("{} messages", copying.copied().messages);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "CopyBuilder")]
#[must_use = "nothing is copied before `run`"]
pub struct Copying {
    core: Core,
    from: String,
    to: String,
    since: Option<SystemTime>,
    is_one: Predicate,
    goes_on: Predicate,
    rate: Option<u32>,
    progress_key: String,
    copied: Copied,
    missed: Vec<Range<u64>>,
}

/// Statistics of the last [`Copying`] run.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) {
/// let mut copying = client.copy("orders", "orders-again");
/// if let Err(error) = copying.run().await {
///     println!("{error}; it goes on after position {}", copying.copied().position);
/// }
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Messages published to the target queue.
    pub messages: u64,
    /// Messages skipped because their id already existed in the target queue.
    pub duplicates: u64,
    /// Position of the last message copied by any run; 0 if none.
    pub position: u64,
    /// Position that earlier runs had reached; 0 if there were none.
    pub position_before: u64,
}

/// The checkpoint stored in the KV store.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct Progress {
    /// Position of the last message copied.
    position: u64,
    /// Creation time of the target queue, in Unix milliseconds. If it changes, the queue was
    /// recreated, so copying starts over.
    queue_created_at_ms: u64,
    /// Position of the last message copied from each partition, starting at partition 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    partitions: Vec<u64>,
}

impl Progress {
    fn position_mut(&mut self, partition: u32) -> &mut u64 {
        let Some(index) = (partition as usize).checked_sub(1) else {
            return &mut self.position;
        };
        self.partitions
            .resize(self.partitions.len().max(index + 1), 0);
        &mut self.partitions[index]
    }

    fn position_sum(&self) -> u64 {
        self.partitions
            .iter()
            .fold(self.position, |sum, position| sum.saturating_add(*position))
    }
}

impl Copying {
    pub(crate) fn new(core: Core, from: &str, to: &str) -> Self {
        Self {
            core,
            from: from.to_owned(),
            to: to.to_owned(),
            since: None,
            is_one: Box::new(|_| true),
            goes_on: Box::new(|_| true),
            rate: None,
            progress_key: ["copy", from, to]
                .map(|part| part.replace('%', "%25").replace('/', "%2F"))
                .join("/"),
            copied: Copied::default(),
            missed: Vec::new(),
        }
    }

    /// Starts at the first message published at or after this time. Default: the oldest message.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.since = Some(time);
        self
    }

    /// Copies only messages that match the predicate. Filtering runs in the client, so use
    /// [`Copying::since`] to avoid transferring all of a long queue. Give each filter its own
    /// [`Copying::progress_key`].
    pub fn filter(mut self, is_one: impl FnMut(&StoredMessage) -> bool + Send + 'static) -> Self {
        self.is_one = Box::new(is_one);
        self
    }

    /// Stops before the first message that does not match the predicate. Default: at the end of the
    /// queue.
    pub fn take_while(
        mut self,
        goes_on: impl FnMut(&StoredMessage) -> bool + Send + 'static,
    ) -> Self {
        self.goes_on = Box::new(goes_on);
        self
    }

    /// Sets a rate limit in messages per second, at least 1. Default: unlimited.
    pub fn rate(mut self, messages: u32) -> Self {
        self.rate = Some(messages);
        self
    }

    /// Sets the KV key that stores the progress, 1 to 200 bytes. Default `copy/FROM/TO`.
    pub fn progress_key(mut self, key: impl Into<String>) -> Self {
        self.progress_key = key.into();
        self
    }

    /// Statistics of the last run, even if it failed.
    pub fn copied(&self) -> Copied {
        self.copied
    }

    /// Positions that the last run could not copy, because the source no longer stored them. At
    /// most 1,000 ranges are kept. Further gaps extend the last range, so it may include positions
    /// that were copied.
    pub fn missed(&self) -> &[Range<u64>] {
        &self.missed
    }

    fn record_gaps(&mut self, gaps: impl IntoIterator<Item = Range<u64>>) {
        for gap in gaps {
            match self.missed.get_mut(MISSED_MAX - 1) {
                Some(last) => last.end = gap.end,
                None => self.missed.push(gap),
            }
        }
    }

    /// Copies up to the end of the source queue.
    ///
    /// # Errors
    /// - [`Error::Config`] if source and target are the same or the rate is 0.
    /// - [`Error::Refused`] with reason `UNKNOWN_QUEUE`, or `PRECONDITION_FAILED` if a concurrent
    ///   run uses the same progress key.
    /// - The errors of [`Transaction::commit`].
    ///
    /// Running again never copies a message twice.
    pub async fn run(&mut self) -> Result<(), Error> {
        self.run_until(std::future::pending::<()>()).await.map(drop)
    }

    /// Like [`Copying::run`], but stops early when `stop` resolves. Returns whether the copy
    /// completed.
    ///
    /// # Errors
    /// Same as [`Copying::run`].
    pub async fn run_until(&mut self, stop: impl Future) -> Result<bool, Error> {
        if self.from == self.to {
            return Err(Error::Config("a queue cannot be copied into itself".into()));
        }
        if self.rate == Some(0) {
            return Err(Error::Config(
                "rate must be at least 1 message per second".into(),
            ));
        }
        (self.copied, self.missed) = Default::default();
        let mut run = Run::open(self).await?;
        let mut stop = pin!(stop);
        let calls = self.core.calls.clone();
        let partitions = match self.copy(&mut run, calls.clone(), stop.as_mut()).await {
            Err(error) => error.partitions().ok_or(error)?,
            done => return done,
        };
        for partition in 0..partitions {
            if !Box::pin(self.copy(&mut run, calls.partition(partition), stop.as_mut())).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Copies an unpartitioned queue, or one partition.
    async fn copy(
        &mut self,
        run: &mut Run,
        source: Caller,
        mut stop: Pin<&mut impl Future>,
    ) -> Result<bool, Error> {
        let mut reader = run.begin_partition(self, source);
        loop {
            // Stop only between transactions, since an interrupted one would have an unknown
            // outcome.
            let next = tokio::select! {
                biased;
                _ = &mut stop => return Ok(false),
                next = async {
                    tokio::time::sleep_until(run.next_at).await;
                    reader.next().await
                } => next.transpose()?,
            };
            match &next {
                Some(stored) => self.record_gaps(stored.missing.iter().cloned()),
                None => self.record_gaps(reader.missing()),
            }
            let Some(stored) = next.filter(|stored| (self.goes_on)(stored)) else {
                break;
            };
            // Check `since` here too: the checkpoint of a previous run may lie before that time.
            let is_new = self
                .since
                .is_none_or(|since| published_at(&stored) >= since);
            if is_new && (self.is_one)(&stored) {
                run.add(self, stored).await?;
            }
        }
        run.publish(self).await.map(|()| true)
    }
}

/// The state of one copy run.
struct Run {
    /// The client state, not bound to a partition, since the checkpoint is stored in partition 0.
    core: Core,
    progress: Progress,
    /// The partition that is being copied.
    partition: u32,
    /// Version of the progress key.
    version: u64,
    /// Whether the target queue supports priorities.
    has_priorities: bool,
    batch: Vec<StoredMessage>,
    batch_bytes: usize,
    batch_messages_max: usize,
    /// Earliest time of the next transaction under the rate limit.
    next_at: Instant,
}

impl Run {
    async fn open(copying: &mut Copying) -> Result<Self, Error> {
        let core = copying.core.unbound();
        let target = Queues::new(core.calls.clone())
            .read_definition(&copying.to)
            .await?
            .queue;
        let seen = Kv::new(core.calls.clone())
            .get(&copying.progress_key)
            .await?;
        let before = seen.as_ref().map(KvEntry::json::<Progress>).transpose()?;
        let before = before.filter(|before| before.queue_created_at_ms == target.created_at_ms);
        let progress = Progress {
            queue_created_at_ms: target.created_at_ms,
            ..before.unwrap_or_default()
        };
        let position = progress.position_sum();
        copying.copied = Copied {
            position,
            position_before: position,
            ..Copied::default()
        };
        let batch_messages_max = copying.rate.map_or(BATCH_MESSAGES, |rate| {
            usize::try_from(rate / BATCHES_PER_SECOND)
                .unwrap_or(BATCH_MESSAGES)
                .clamp(1, BATCH_MESSAGES)
        });
        Ok(Self {
            core,
            progress,
            partition: 0,
            version: seen.map_or(0, |seen| seen.version),
            has_priorities: target.settings.priorities,
            batch: Vec::new(),
            batch_bytes: 0,
            batch_messages_max,
            next_at: Instant::now(),
        })
    }

    /// Switches to the partition of `source` and clears the batch. Returns a reader from that
    /// partition's checkpoint to its current end.
    fn begin_partition(&mut self, copying: &Copying, source: Caller) -> Log {
        self.partition = source.bound_partition().unwrap_or(0);
        self.batch = Vec::new();
        self.batch_bytes = 0;
        let start = match *self.progress.position_mut(self.partition) {
            0 => copying.since.map_or(Start::Earliest, Start::Time),
            position => Start::Position(position + 1),
        };
        Log::new(source, &copying.from, start, 0, false)
    }

    async fn add(&mut self, copying: &mut Copying, stored: StoredMessage) -> Result<(), Error> {
        let more = message_bytes(&stored);
        let is_full =
            self.batch.len() == self.batch_messages_max || self.batch_bytes + more > BATCH_BYTES;
        if is_full {
            self.publish(copying).await?;
        }
        self.batch_bytes += more;
        self.batch.push(stored);
        Ok(())
    }

    /// Publishes the batch and writes the checkpoint in one transaction.
    async fn publish(&mut self, copying: &mut Copying) -> Result<(), Error> {
        let Some(position) = self.batch.last().map(|stored| stored.position) else {
            return Ok(());
        };
        let mut progress = self.progress.clone();
        *progress.position_mut(self.partition) = position;
        let key = &copying.progress_key;
        let mut transaction = Transaction::new(self.core.clone());
        if !planted(Bug::CopyUnguarded) {
            transaction = transaction.require_version(key, self.version);
        }
        let count = self.batch.len() as u64;
        for stored in std::mem::take(&mut self.batch) {
            let content_type = stored.content_type.clone();
            let (meta, body) = to_republish(stored, self.has_priorities);
            transaction = transaction.push(&copying.to, Ok(body), &content_type, meta);
        }
        self.batch_bytes = 0;
        // Boxed to keep the futures of callers small.
        let done = Box::pin(transaction.put_json(key, &progress).commit()).await?;
        let known = done.receipts().filter(|receipt| receipt.duplicate).count() as u64;
        copying.copied.duplicates += known;
        copying.copied.messages += count - known;
        copying.copied.position = progress.position_sum();
        self.version = done.versions.last().copied().unwrap_or_default();
        self.progress = progress;
        if let Some(rate) = copying.rate {
            let took = Duration::from_secs(1) * u32::try_from(count).unwrap_or(u32::MAX) / rate;
            self.next_at = self.next_at.max(Instant::now()) + took;
        }
        Ok(())
    }
}

fn published_at(stored: &StoredMessage) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(stored.published_at_ms)
}

fn message_bytes(stored: &StoredMessage) -> usize {
    let headers = stored
        .meta
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum::<usize>();
    stored.body.len() + stored.meta.key.len() + headers
}

/// Converts a stored message for republishing.
fn to_republish(stored: StoredMessage, has_priorities: bool) -> (Meta, Bytes) {
    let published_at = published_at(&stored);
    let StoredMessage { mut meta, body, .. } = stored;
    if let Some(delay) = meta.delay.take() {
        // The delay counts from the original publish.
        meta.deliver_at = Some(published_at + delay);
    }
    if !has_priorities {
        meta.priority = 0;
    }
    meta.set_partition(None);
    (meta, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_message_keeps_its_delivery_time() {
        let meta = Meta {
            id: "i".into(),
            key: "k".into(),
            delay: Some(Duration::from_secs(5)),
            priority: 7,
            ..Meta::default()
        };
        let stored = StoredMessage {
            position: 3,
            published_at_ms: 1_000,
            missing: Vec::new(),
            meta: meta.clone(),
            content_type: "text/plain".into(),
            body: "b".into(),
        };
        let due = Some(UNIX_EPOCH + Duration::from_secs(6));
        let expected = Meta {
            delay: None,
            deliver_at: due,
            ..meta
        };
        assert_eq!(to_republish(stored.clone(), true).0, expected);
        assert_eq!(
            to_republish(stored, false).0,
            Meta {
                priority: 0,
                ..expected
            }
        );
    }
}
